//! What a Pod's status says about a rollout.

use std::sync::Arc;

use barque_api::compose::awaits_stopped;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::stuck::Stuck;
use barque_api::validation::Fields as _;
use barque_runtime::Outline;
use barque_store::{Record, Snapshot};
use serde_json::Value;

/// A container that ends again after so many restarts is in a crash loop.
const MAX_RESTARTS: i64 = 2;
/// How long a Pod may wait for its image, ConfigMaps and Secrets.
const START_GRACE_SECONDS: i64 = 20;
/// The most characters of a message that are quoted. The text is stored in a release.
const MAX_MESSAGE_CHARS: usize = 300;

pub(super) struct Pod {
    record: Arc<Record>,
    outline: Arc<Outline>,
    status: Value,
}

impl Pod {
    pub fn owned_by<'a>(snapshot: &'a Snapshot, owner: &'a Record) -> impl Iterator<Item = Self> + 'a {
        snapshot.list("pods", Some(&*owner.key().object.namespace)).filter_map(move |record| {
            let outline = Outline::of(record)?;
            if !outline.metadata.owner_references.iter().flatten().any(|it| it.uid == owner.uid()) {
                return None;
            }
            Self::of(record)
        })
    }

    pub fn of(record: &Arc<Record>) -> Option<Self> {
        let status = record.excerpt(|part, _| part == "status").object.remove(&["status"]).unwrap_or_default();
        Some(Self { record: Arc::clone(record), outline: Outline::of(record)?, status })
    }

    pub fn record(&self) -> &Arc<Record> {
        &self.record
    }

    pub fn status(&self) -> &Value {
        &self.status
    }

    pub fn into_record(self) -> Arc<Record> {
        self.record
    }

    /// In Unix seconds.
    pub fn created(&self) -> i64 {
        self.outline.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second())
    }

    /// When a container last started, in Unix seconds. Not before the Pod's creation, whatever its node's clock says.
    pub fn started(&self, container: &str) -> Option<i64> {
        let state = self.containers().find(|it| it.text("name") == container)?.at("state");
        let time: Timestamp = state.given("running").or(state.given("terminated"))?.text("startedAt").parse().ok()?;
        Some(time.as_second().max(self.created()))
    }

    pub fn spec(&self) -> Value {
        self.record.field(&["spec"]).unwrap_or_default()
    }

    /// Empty if it is not set.
    pub fn label(&self, key: &str) -> &str {
        self.outline.metadata.labels.as_ref().and_then(|labels| labels.get(key)).map_or("", String::as_str)
    }

    /// Neither terminating nor finished.
    pub fn is_active(&self) -> bool {
        self.outline.metadata.deletion_timestamp.is_none()
            && !matches!(self.outline.phase.as_str(), "Succeeded" | "Failed")
    }

    pub fn is_ready(&self) -> bool {
        self.outline.conditions.iter().any(|it| it.type_ == "Ready" && it.status == "True")
    }

    pub fn restarts(&self) -> u64 {
        self.containers().map(|container| restarts(container).unsigned_abs()).sum()
    }

    /// Whether all containers have ended with code 0 and stay so. `restart` is the annotation
    /// `barque.dev/restart`.
    pub fn has_completed(&self, restart: &str) -> bool {
        let containers = self.status.list("containerStatuses");
        !restart.is_empty() && !containers.is_empty() && containers.iter().all(|it| exit_code(it) == Some(0))
    }

    pub fn is_running(&self) -> bool {
        self.status.list("containerStatuses").iter().any(|it| it.at("state").given("running").is_some())
    }

    /// How it has completed.
    pub fn ended(&self) -> String {
        self.status.list("containerStatuses").first().map(|container| self.describe(container)).unwrap_or_default()
    }

    /// Why it is not expected to become ready.
    pub fn failure(&self, restart: &str, now: i64) -> Option<String> {
        // Time behind a scheduling gate does not count.
        let started = self.outline.start_time.as_ref().map_or_else(|| self.created(), |time| time.0.as_second());
        let allowed_restarts = match restart {
            "no" => 0,
            _ => restart.strip_prefix("on-failure:").and_then(|most| most.parse().ok()).unwrap_or(MAX_RESTARTS),
        };
        let has_failed = |container: &&Value| match Stuck::of_container(container) {
            Some(stuck) if stuck.is_permanent() => true,
            Some(stuck) if stuck.awaits_input() => now.saturating_sub(started) >= START_GRACE_SECONDS,
            reason => {
                // Without the annotation, a container that keeps ending with code 0 is in a loop too.
                let is_looping = reason == Some(Stuck::CrashLoopBackOff) && restart.is_empty();
                let has_crashed = is_looping || exit_code(container).is_some_and(|code| code != 0);
                has_crashed && restarts(container) >= allowed_restarts.min(MAX_RESTARTS)
            }
        };
        self.containers().find(has_failed).map(|container| self.describe(container))
    }

    /// Why it cannot start until someone scales up a Compose service. Its condition lags behind that.
    pub fn stopped_dependency(&self, snapshot: &Snapshot) -> Option<String> {
        let unscheduled = super::condition(&self.status, "PodScheduled", "False")?;
        let (own, message) = (&self.record.key().object, unscheduled.text("message"));
        let is_awaited = unscheduled.text("reason") == "SchedulingGated"
            && snapshot.list(super::DEPLOYMENTS, Some(&*own.namespace)).any(|deployment| {
                message == awaits_stopped(&own.namespace, &deployment.key().object.name)
                    && deployment.object().integer(&["spec", "replicas"]) == Some(0)
            });
        is_awaited.then(|| format!("Pod {}: {message}", own.name))
    }

    /// What keeps it from being ready, unless it is only starting.
    pub fn obstacle(&self) -> Option<String> {
        if let Some(unscheduled) = super::condition(&self.status, "PodScheduled", "False") {
            return Some(format!("Pod {}: {}", self.record.key().object.name, explain(unscheduled)));
        }
        let is_blocked = |container: &&Value| {
            !matches!(waiting(container).text("reason"), "" | "ContainerCreating" | "PodInitializing")
                || exit_code(container).is_some_and(|code| code != 0)
        };
        self.containers().find(is_blocked).map(|container| self.describe(container))
    }

    fn containers(&self) -> impl Iterator<Item = &Value> {
        self.status.list("initContainerStatuses").iter().chain(self.status.list("containerStatuses"))
    }

    fn describe(&self, container: &Value) -> String {
        let subject = format!("Pod {}, container {}", self.record.key().object.name, container.text("name"));
        let Some(end) = termination(container) else { return format!("{subject}: {}", explain(waiting(container))) };
        let looping =
            if Stuck::of_container(container) == Some(Stuck::CrashLoopBackOff) { "CrashLoopBackOff: " } else { "" };
        let (reason, code) = (end.text("reason"), end.int("exitCode").unwrap_or(0));
        format!("{subject}: {looping}exit code {code} ({reason}), restarts: {}", restarts(container))
    }
}

/// The reason and message of a condition or container state.
pub(super) fn explain(state: &Value) -> String {
    let (reason, message) = (state.text("reason"), state.text("message"));
    let message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
    if message.is_empty() { reason.to_owned() } else { format!("{reason}: {message}") }
}

fn restarts(container: &Value) -> i64 {
    container.int("restartCount").unwrap_or(0)
}

fn waiting(container: &Value) -> &Value {
    container.at("state").at("waiting")
}

/// How a container has ended, if it has not been started again.
fn termination(container: &Value) -> Option<&Value> {
    let field = if Stuck::of_container(container) == Some(Stuck::CrashLoopBackOff) { "lastState" } else { "state" };
    container.at(field).given("terminated")
}

pub(super) fn exit_code(container: &Value) -> Option<i64> {
    termination(container).map(|end| end.int("exitCode").unwrap_or(0))
}
