//! Whether a workload's rollout has succeeded, is under way, or has failed. Pure.
//!
//! Success is what `kubectl rollout status` waits for. Failure is detected earlier than there, from
//! the Pods of the current template.

pub(in crate::pipeline) mod configuration;
pub(in crate::pipeline) mod exits;
mod pods;
pub(in crate::pipeline) mod ports;
mod revisions;
pub(in crate::pipeline) mod serving;
#[cfg(test)]
mod serving_tests;
mod suspects;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_store::{Record, Snapshot};
use serde_json::Value;

pub use self::configuration::stale_configuration;
use self::pods::{Pod, explain};
pub use self::serving::Unserved;
pub use self::suspects::{Suspect, suspect};

const DEPLOYMENTS: &str = "deployments.apps";
const STATEFUL_SETS: &str = "statefulsets.apps";
const DAEMON_SETS: &str = "daemonsets.apps";
const PODS: &str = "pods";
const SERVICES: &str = "services";
pub(crate) const INGRESSES: &str = "ingresses.networking.k8s.io";
pub(crate) const JOBS: &str = "jobs.batch";
/// Storage names of the resources whose health is watched.
pub const WORKLOADS: [&str; 4] = [DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS, JOBS];
/// Those that keep their Pods running.
const LASTING: [&str; 3] = [DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS];

/// The label with the revision of a StatefulSet's or DaemonSet's Pod.
const REVISION_LABEL: &str = "controller-revision-hash";

/// The state of a workload's rollout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// It is complete, or nothing will roll out by itself.
    Healthy {
        /// The restarts of all containers of the current template. A crash changes it.
        restarts: u64,
    },
    /// It is under way. The text says how far, and what it waits for.
    Waiting(String),
    /// It is not expected to complete. The text says why.
    Failed(String),
}

/// Whether [`health`] can judge the objects of a resource.
pub fn has_health(storage: &str) -> bool {
    storage == PODS || WORKLOADS.contains(&storage)
}

/// The health of a Pod or of one of the [`WORKLOADS`]; any other object is healthy.
///
/// `since` is the start of the rollout and `now` the present, in Unix seconds. An older Pod or
/// progress deadline can keep a rollout waiting, but does not fail it, unless the Pod waits for a stopped service.
pub fn health(snapshot: &Snapshot, workload: &Record, since: i64, now: i64) -> Health {
    let resource: &str = &workload.key().resource;
    let object: &Object = workload.object();
    if resource == PODS {
        return bare_pod(snapshot, workload, now);
    }
    let spec = object.at("spec");
    if !WORKLOADS.contains(&resource) || spec.flag("paused") || spec.flag("suspend") || is_on_delete(object) {
        return Health::Healthy { restarts: 0 };
    }
    if resource == JOBS {
        return job(snapshot, workload);
    }
    if !is_observed(object) {
        return Health::Waiting("the controller has not seen the change yet".to_owned());
    }
    let rollout = Rollout::of(snapshot, workload);
    let restart = exits::restart_policy(spec);
    let is_recent = |pod: &Pod| pod.created() >= since;
    if let Some(failure) = rollout.pods.iter().filter(|pod| is_recent(pod)).find_map(|pod| pod.failure(restart, now)) {
        return Health::Failed(failure);
    }
    if let Some(why) = rollout.pods.iter().find_map(|pod| pod.stopped_dependency(snapshot)) {
        return Health::Failed(why);
    }
    let mut completed: Vec<&Pod> = rollout.pods.iter().filter(|pod| pod.has_completed(restart)).collect();
    if !completed.is_empty()
        && let Some(why) = exits::against_ending(snapshot, workload)
    {
        if let Some(pod) = completed.iter().find(|pod| is_recent(pod)) {
            return Health::Failed(format!("{}; {why}", pod.ended()));
        }
        completed.clear();
    }
    let Some(progress) = rollout.progress(completed.len() as i64) else {
        return Health::Healthy { restarts: rollout.pods.iter().map(Pod::restarts).sum() };
    };
    let status = object.at("status");
    let refusal = condition(status, "ReplicaFailure", "True").map(explain);
    let text = with_cause(progress, refusal.or_else(|| rollout.pods.iter().find_map(Pod::obstacle)));
    let has_timed_out = condition(status, "Progressing", "False").is_some_and(|progressing| {
        let updated = progressing.text("lastUpdateTime").parse::<Timestamp>();
        progressing.text("reason") == "ProgressDeadlineExceeded" && updated.is_ok_and(|time| time.as_second() >= since)
    });
    if has_timed_out { Health::Failed(format!("ProgressDeadlineExceeded: {text}")) } else { Health::Waiting(text) }
}

/// Whether some Pod of a Deployment, StatefulSet or DaemonSet is available.
pub(in crate::pipeline) fn is_available(workload: &Record) -> bool {
    let count = |field: &str| workload.object().integer(&["status", field]).unwrap_or(0);
    count("availableReplicas") + count("numberAvailable") > 0
}

/// A StatefulSet's unready Pods of an outdated revision. Its controller waits for them forever,
/// so a rollback has to delete them.
pub fn stuck_pods(snapshot: &Snapshot, workload: &Record) -> Vec<Arc<Record>> {
    let object: &Object = workload.object();
    let status = object.at("status");
    let (current, update) = (status.text("currentRevision"), status.text("updateRevision"));
    if &*workload.key().resource != STATEFUL_SETS || !is_observed(object) || is_on_delete(object) || update.is_empty() {
        return Vec::new();
    }
    // Otherwise a Pod of the current revision may come back as it was, and be deleted again.
    let replaces_all = partition(object) == Some(0);
    let is_outdated = |revision: &str| revision != update && (replaces_all || revision != current);
    let pods = Pod::owned_by(snapshot, workload);
    let stuck = pods.filter(|pod| pod.is_active() && !pod.is_ready() && is_outdated(pod.label(REVISION_LABEL)));
    stuck.map(Pod::into_record).collect()
}

/// The newest template in a workload's history that differs from its present one.
pub fn previous_template(snapshot: &Snapshot, workload: &Record) -> Option<Value> {
    let present = workload.object().get(&["spec", "template"])?;
    revisions::newest_first(snapshot, workload).into_iter().filter_map(revisions::template).find(|it| it != present)
}

/// The numbers of a rollout.
struct Rollout {
    /// The active Pods of the current template.
    pods: Vec<Pod>,
    desired: i64,
    available: i64,
    /// Pods that have yet to be created from the current template.
    missing: i64,
    /// A Deployment's Pods of other templates.
    old: i64,
    /// Those of them that are available.
    old_available: i64,
}

impl Rollout {
    fn of(snapshot: &Snapshot, workload: &Record) -> Self {
        let object: &Object = workload.object();
        let status = object.at("status");
        let count = |field: &str| status.int(field).unwrap_or(0);
        let replicas = object.at("spec").int("replicas").unwrap_or(1);
        let newest = || revisions::newest_first(snapshot, workload).into_iter().next();
        let of_revision = |revision: &str| -> Vec<Pod> {
            let pods = Pod::owned_by(snapshot, workload);
            pods.filter(|pod| pod.is_active() && pod.label(REVISION_LABEL) == revision).collect()
        };
        match &*workload.key().resource {
            DEPLOYMENTS => {
                let set = newest();
                let available = set.and_then(|set| set.object().integer(&["status", "availableReplicas"])).unwrap_or(0);
                Self {
                    pods: set
                        .into_iter()
                        .flat_map(|set| Pod::owned_by(snapshot, set))
                        .filter(|pod| pod.is_active() && pod.label(barque_api::pod_move::REPLACES).is_empty())
                        .collect(),
                    desired: replicas,
                    available,
                    missing: replicas - count("updatedReplicas"),
                    old: count("replicas") - count("updatedReplicas"),
                    old_available: count("availableReplicas") - available,
                }
            }
            STATEFUL_SETS => Self {
                pods: of_revision(status.text("updateRevision")),
                desired: replicas,
                available: count("availableReplicas"),
                missing: replicas - partition(object).unwrap_or(0) - count("updatedReplicas"),
                old: 0,
                old_available: 0,
            },
            _ => Self {
                pods: newest().and_then(|it| it.object().label(REVISION_LABEL)).map(of_revision).unwrap_or_default(),
                desired: count("desiredNumberScheduled"),
                available: count("numberAvailable"),
                missing: count("desiredNumberScheduled") - count("updatedNumberScheduled"),
                old: 0,
                old_available: 0,
            },
        }
    }

    /// How far it is; `None` once it is complete. `completed` Pods count as available.
    fn progress(&self, completed: i64) -> Option<String> {
        if self.missing > 0 || self.available + completed < self.desired {
            let ready = self.pods.iter().filter(|pod| pod.is_ready()).count();
            return Some(format!("{ready} of {} ready", self.desired));
        }
        // To the controller a completed Pod is unavailable, so it keeps the old one. That matters only if it still runs.
        (self.old > 0 && (completed == 0 || self.old_available > 0)).then(|| format!("old Pods left: {}", self.old))
    }
}

fn bare_pod(snapshot: &Snapshot, record: &Record, now: i64) -> Health {
    let Some(pod) = snapshot.get(record.key()).and_then(Pod::of) else {
        return Health::Waiting("it is gone".to_owned());
    };
    match record.object().text(&["status", "phase"]) {
        "Succeeded" => Health::Healthy { restarts: 0 },
        "Failed" => Health::Failed(with_cause("it has failed".to_owned(), pod.obstacle())),
        _ if pod.is_ready() => Health::Healthy { restarts: pod.restarts() },
        _ => pod
            .failure("", now)
            .map_or_else(|| Health::Waiting(with_cause("not ready".to_owned(), pod.obstacle())), Health::Failed),
    }
}

fn job(snapshot: &Snapshot, workload: &Record) -> Health {
    let status = workload.object().at("status");
    if condition(status, "Complete", "True").is_some() {
        return Health::Healthy { restarts: 0 };
    }
    let mut active = Pod::owned_by(snapshot, workload).filter(Pod::is_active);
    if let Some(why) = active.find_map(|pod| pod.stopped_dependency(snapshot)) {
        return Health::Failed(why);
    }
    let newest = Pod::owned_by(snapshot, workload).filter(|pod| pod.obstacle().is_some()).max_by_key(Pod::created);
    let cause = newest.and_then(|pod| pod.obstacle());
    match condition(status, "Failed", "True") {
        Some(failed) => Health::Failed(with_cause(explain(failed), cause)),
        None => Health::Waiting(with_cause("not complete".to_owned(), cause)),
    }
}

fn with_cause(text: String, cause: Option<String>) -> String {
    match cause {
        Some(cause) => format!("{text}; {cause}"),
        None => text,
    }
}

fn condition<'a>(status: &'a Value, kind: &str, state: &str) -> Option<&'a Value> {
    status.list("conditions").iter().find(|it| it.text("type") == kind && it.text("status") == state)
}

fn is_observed(workload: &Object) -> bool {
    workload.integer(&["status", "observedGeneration"]).is_some_and(|observed| observed >= workload.generation())
}

fn is_on_delete(workload: &Object) -> bool {
    workload.text(&["spec", "updateStrategy", "type"]) == "OnDelete"
}

fn partition(workload: &Object) -> Option<i64> {
    workload.integer(&["spec", "updateStrategy", "rollingUpdate", "partition"])
}
