//! From a workload's status, Pods and Events to the one cause that is reported.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use barque_api::clock;
use barque_api::k8s_openapi::api::core::v1::{Node, Pod};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::manifest::PINNED;
use barque_api::stuck::Stuck;
use barque_api::upstream_wording::failed_webhook;
use barque_api::validation::Fields as _;
use barque_scheduler::ClusterState;
use barque_scheduler::moves::stranded;
use barque_scheduler::pod::PodInfo;
use barque_scheduler::profile::Profiles;
use barque_scheduler::shortage::Shortage;
use barque_store::{ObjectName, Record, Snapshot};
use serde_json::Value;

use super::cause::{Cause, GRACE, Kind, START_GRACE};
use super::config;
use super::pending::{self, Candidate, Claim};
use super::shortfall::{LOOP_RESTARTS, Replica, Workload, created_at, has_lasted, time};
use crate::cluster::findings::conditions::{self, NODE_UNFIT, NOT_READY};
use crate::cluster::findings::placement::STRANDED;

/// The Pods that are decoded for one workload.
const MAX_PODS: usize = 3;
/// The Events that are searched for one object.
const MAX_EVENTS: usize = 1024;
/// A failure that goes on is recorded at least every five minutes.
const EVENT_LIFETIME: Duration = Duration::from_mins(10);
/// After a run of this length, the agent forgets earlier crashes.
const LONG_RUN: Duration = Duration::from_mins(10);
/// Docker gives it to the containers that it finds dead when it starts.
const LOST_EXIT_CODE: i64 = 255;

pub struct Diagnosis<'a> {
    snapshot: &'a Snapshot,
    now: Timestamp,
    profiles: &'a Arc<Profiles>,
    scheduler: OnceCell<ClusterState>,
    nodes: OnceCell<Vec<Candidate>>,
    stranded: OnceCell<HashSet<String>>,
}

impl<'a> Diagnosis<'a> {
    pub fn new(snapshot: &'a Snapshot, now: Timestamp, profiles: &'a Arc<Profiles>) -> Self {
        Self { snapshot, now, profiles, scheduler: OnceCell::new(), nodes: OnceCell::new(), stranded: OnceCell::new() }
    }

    /// `None` while no cause has outlasted its grace, or if the Pods are meant not to run.
    pub fn of(&self, workload: &Workload<'_>) -> Option<Cause> {
        let (active, ended) = workload.pods.split_at(workload.pods.partition_point(Replica::is_active));
        let of_pod = |pod: &Replica<'_>| Some(blame_pin(self.of_pod(pod)?, workload, pod));
        let mut causes: Vec<Cause> = active.iter().take(MAX_PODS).filter_map(of_pod).collect();
        // A predecessor holds its resources and volumes until it has stopped.
        if ended.iter().any(Replica::is_terminating) {
            for cause in causes.iter_mut().filter(|it| matches!(it.kind, Kind::Capacity | Kind::Volume(_))) {
                cause.grace = START_GRACE;
            }
        }
        let refusal = workload.lacks_pods.then(|| self.refusal(workload)).flatten();
        let is_unexplained = active.is_empty() && refusal.is_none();
        let awaited = ended.iter().filter(|pod| is_unexplained || (pod.is_terminating() && pod.outline.may_be_unique));
        causes.extend(awaited.filter_map(|pod| self.node_of(pod).0));
        causes.extend(refusal);
        if is_unexplained {
            causes.push(unexplained(workload));
        }
        causes.retain(|it| has_lasted(self.now, it.since, it.grace));
        // If a Pod fails on a working node, no repair of another node brings the workload back.
        let is_own =
            |it: &Cause| matches!(it.kind, Kind::OutOfMemory | Kind::Crash | Kind::Pin(_) | Kind::Image | Kind::Config);
        causes.into_iter().min_by_key(|it| (!(workload.is_down() && is_own(it)), it.kind.clone()))
    }

    /// The fault of the Pod's node, and when the node's readiness last changed.
    fn node_of(&self, pod: &Replica<'_>) -> (Option<Cause>, Option<Timestamp>) {
        let name = &pod.outline.node_name;
        let node = self.snapshot.find("nodes", "", name).and_then(|record| record.typed::<Node>().ok());
        let Some(node) = node else { return (None, None) };
        let fault = conditions::obstacle(&node).map(|code| Cause::of_node(code, name).began(pod.since()));
        (fault, conditions::changed_at(&node, "Ready"))
    }

    fn of_pod(&self, pod: &Replica<'_>) -> Option<Cause> {
        let name = &pod.record.key().object;
        let status = pod.record.field(&["status"]).unwrap_or_default();
        let main = status.list("containerStatuses");
        let init = status.list("initContainerStatuses").iter().filter(|it| !has_completed(it));
        let containers: Vec<&Value> = init.chain(main).collect();
        let crash_loop = containers.iter().find_map(|it| crash_loop(it, self.now));
        if pod.is("Ready") {
            return crash_loop;
        }
        let Ok(typed) = pod.record.typed_once::<Pod>() else {
            return Some(Kind::Unknown.because(format!("Pod {name} cannot be decoded")));
        };
        let info = Arc::new(PodInfo::of(&typed));
        let shape = &info.shape;
        let claims = shape.claims.iter().filter_map(|it| Claim::find(self.snapshot, &name.namespace, &it.name));
        let claims: Vec<_> = claims.collect();
        // A Compose service with `restart: "no"` or `on-failure` stays ended.
        let may_end = !pod.record.text(&["metadata", "annotations", "barque.dev/restart"]).is_empty();
        if (may_end && !main.is_empty() && main.iter().all(has_completed)) || claims.iter().any(Claim::is_held) {
            return None;
        }
        if pod.outline.node_name.is_empty() {
            // No cause counts earlier, and the scheduler's state is costly.
            if !has_lasted(self.now, pod.since(), GRACE) {
                return None;
            }
            let state = || ClusterState::of(self.snapshot, self.profiles);
            let shortage = || Shortage::of(self.scheduler.get_or_init(state), &info);
            let nodes = self.nodes.get_or_init(|| Candidate::all(self.snapshot));
            let cause = pending::cause(self.snapshot, nodes, pod, shape, &claims, self.now, shortage);
            return Some(cause.began(pod.since()));
        }
        let (fault, node_changed) = self.node_of(pod);
        if fault.as_ref().is_some_and(|it| matches!(it.kind, Kind::Node(NOT_READY | NODE_UNFIT, _))) {
            return fault;
        }
        crash_loop.or_else(|| {
            let failure = containers.iter().find_map(|it| failure(it)).or(fault).or_else(|| self.setup(pod, &claims));
            let mut cause = failure.unwrap_or_else(|| starting(pod, &containers));
            let list = || stranded(self.snapshot, self.now).into_values().flatten().collect();
            if cause.kind == Kind::Image && self.stranded.get_or_init(list).contains(&name.to_string()) {
                cause.kind = Kind::Node(STRANDED, pod.outline.node_name.clone());
            }
            Some(cause.began(pod.since().max(node_changed)))
        })
    }

    /// Failures before the sandbox runs appear only in Events.
    fn setup(&self, pod: &Replica<'_>, claims: &[Claim<'_>]) -> Option<Cause> {
        if pod.is("PodReadyToStartContainers") {
            return None;
        }
        let event = self.newest_event(pod.record, |reason| Stuck::parse(reason).is_some_and(Stuck::is_setup))?;
        let message = event.text(&["message"]);
        let is_config = config::is_missing(self.snapshot, pod.record);
        let kind = if Stuck::parse(&event.text(&["reason"])) == Some(Stuck::FailedCreatePodSandBox) {
            Kind::Node(STRANDED, pod.outline.node_name.clone())
        } else {
            claims.first().filter(|_| !is_config).map_or(Kind::Config, |claim| Kind::Volume(claim.class()))
        };
        Some(kind.because(message))
    }

    fn refusal(&self, workload: &Workload<'_>) -> Option<Cause> {
        let (message, since) = if matches!(workload.kind, "StatefulSet" | "DaemonSet") {
            let event = self.newest_event(workload.record, |reason| reason == "FailedCreate")?;
            let last: Option<Timestamp> = event.text(&["lastTimestamp"]).parse().ok();
            if workload.pods.iter().any(|pod| created_at(pod.record) > last) {
                return None;
            }
            (event.text(&["message"]), event.text(&["firstTimestamp"]).parse().ok())
        } else {
            let all = workload.record.field(&["status", "conditions"])?;
            let is_refusal = |it: &&Value| matches!(it.text("reason"), "FailedCreate" | "ReplicaSetCreateError");
            let refusal = all.as_array()?.iter().find(is_refusal)?;
            (refusal.text("message").to_owned(), time(refusal, "lastTransitionTime"))
        };
        // Users can write Events, and a refusal may quote their text.
        let webhook = failed_webhook(&message).filter(|name| self.has_webhook(name)).map(str::to_owned);
        Some(webhook.map_or(Kind::Refused, Kind::Webhook).because(format!("Pods are refused: {message}")).began(since))
    }

    fn has_webhook(&self, name: &str) -> bool {
        ["mutating", "validating"].into_iter().any(|kind| {
            let resource = format!("{kind}webhookconfigurations.admissionregistration.k8s.io");
            let mut lists = self.snapshot.list(&resource, None).filter_map(|it| it.field(&["webhooks"]));
            lists.any(|list| list.as_array().into_iter().flatten().any(|it| it.text("name") == name))
        })
    }

    /// An Event's name begins with that of its object.
    fn newest_event(&self, about: &Record, is_wanted: fn(&str) -> bool) -> Option<&'a Record> {
        let (namespace, prefix) = (&*about.key().object.namespace, format!("{}.", about.key().object.name));
        let start = ObjectName::new(namespace, prefix.as_str());
        let newest = self
            .snapshot
            .list_after("events", Some(namespace), Some(&start))
            .take_while(|it| it.key().object.name.starts_with(&prefix))
            .take(MAX_EVENTS)
            .filter(|it| is_wanted(&it.text(&["reason"])))
            .filter(|it| it.text(&["involvedObject", "uid"]) == about.uid())
            .max_by_key(|it| it.revision())?;
        (!has_lasted(self.now, newest.text(&["lastTimestamp"]).parse().ok(), EVENT_LIFETIME)).then_some(&**newest)
    }
}

/// Barque has chosen a pin, so the application is not to blame if nothing supplies it. A user's own digest is.
fn blame_pin(cause: Cause, workload: &Workload<'_>, pod: &Replica<'_>) -> Cause {
    if cause.kind != Kind::Image || workload.record.text(&["metadata", "annotations", PINNED]) != "true" {
        return cause;
    }
    let [spec, status] = ["spec", "status"].map(|part| pod.record.field(&[part]).unwrap_or_default());
    let mut statuses = status.list("initContainerStatuses").iter().chain(status.list("containerStatuses"));
    let stuck = statuses.find(|it| Stuck::of_container(it).is_some_and(Stuck::is_image)).map(|it| it.text("name"));
    let mut containers = spec.list("initContainers").iter().chain(spec.list("containers"));
    let image = containers.find(|it| Some(it.text("name")) == stuck).map_or("", |it| it.text("image"));
    let Some((name, digest)) = image.split_once("@sha256:") else { return cause };
    let short = format!("{name}@{digest:.12}");
    let detail = format!("no node or registry supplies the pinned image {short}: {}", cause.detail);
    Kind::Pin(short).because(detail).began(cause.since)
}

/// Without an active Pod to date it, it counts from the last change of the workload or of an ended Pod.
fn unexplained(workload: &Workload<'_>) -> Cause {
    let mut since = created_at(workload.record);
    for (path, field) in [(["metadata", "managedFields"], "time"), (["status", "conditions"], "lastUpdateTime")] {
        let list = workload.record.field(&path).unwrap_or_default();
        since = list.as_array().into_iter().flatten().map(|it| time(it, field)).fold(since, Ord::max);
    }
    for pod in &workload.pods {
        since = since.max(pod.since()).max(pod.outline.metadata.deletion_timestamp.as_ref().map(|it| it.0));
    }
    let detail = match workload.pods.last() {
        Some(pod) if pod.is_terminating() => format!("Pod {} does not terminate", pod.record.key().object.name),
        Some(pod) => format!("a Pod ended and was not replaced: {}", pod.record.text(&["status", "message"])),
        None => "the cause is unknown".to_owned(),
    };
    Kind::Unknown.because(detail).began(since)
}

fn has_completed(container: &Value) -> bool {
    container.at("state").given("terminated").is_some_and(|end| end.int("exitCode").unwrap_or(0) == 0)
}

fn exited(container: &Value, end: &Value) -> Cause {
    let (name, reason, code) = (container.text("name"), end.text("reason"), end.int("exitCode").unwrap_or(0));
    let kind = if reason == "OOMKilled" { Kind::OutOfMemory } else { Kind::Crash };
    let restarts = container.int("restartCount").unwrap_or(0);
    kind.because(format!("container {name} ended with exit code {code} ({reason}), restarts: {restarts}"))
}

/// It has no start: each restart resets the Pod's times. The restarts are its grace.
fn crash_loop(container: &Value, now: Timestamp) -> Option<Cause> {
    let end = container.at("state").given("terminated").or_else(|| container.at("lastState").given("terminated"))?;
    let (started, finished) = (time(end, "startedAt")?, time(end, "finishedAt")?);
    let is_recent_and_short = !has_lasted(now, Some(finished), LONG_RUN) && clock::since(finished, started) < LONG_RUN;
    let is_interruption =
        end.text("reason") == barque_api::stuck::INTERRUPTED || end.int("exitCode") == Some(LOST_EXIT_CODE);
    (is_recent_and_short && !is_interruption && container.int("restartCount")? >= i64::from(LOOP_RESTARTS))
        .then(|| exited(container, end))
}

fn describe_wait(container: &Value) -> Option<String> {
    let state = container.at("state").given("waiting")?;
    let text = format!("container {}: {}: {}", container.text("name"), state.text("reason"), state.text("message"));
    Some(text.trim_end_matches(": ").to_owned())
}

fn failure(container: &Value) -> Option<Cause> {
    let kind = match Stuck::of_container(container) {
        Some(stuck) if stuck.is_image() => Kind::Image,
        Some(stuck) if stuck.is_container() => Kind::Config,
        Some(Stuck::CrashLoopBackOff) => {
            return container.at("lastState").given("terminated").map(|end| exited(container, end));
        }
        _ => return container.at("state").given("terminated").map(|end| exited(container, end)),
    };
    Some(kind.because(describe_wait(container)?))
}

fn starting(pod: &Replica<'_>, containers: &[&Value]) -> Cause {
    let name = &pod.record.key().object.name;
    match containers.iter().find_map(|it| describe_wait(it)) {
        Some(wait) => Kind::Unknown.because(format!("Pod {name} does not start: {wait}")),
        None if containers.is_empty() => Kind::Unknown.because(format!("no node has reported on Pod {name}")),
        None => {
            let why = pod.condition("Ready").and_then(|it| it.message.as_deref()).unwrap_or("no reason was given");
            Kind::Probe.because(format!("Pod {name} runs, but is not ready: {why}"))
        }
    }
}
