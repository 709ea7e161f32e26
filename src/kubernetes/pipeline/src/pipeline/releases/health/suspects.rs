//! Which container's output best explains a failed rollout. Pure.

use std::sync::Arc;

use barque_api::validation::Fields as _;
use barque_store::{Record, Snapshot};
use serde_json::Value;

use super::pods::{Pod, exit_code};
use super::{JOBS, PODS, Rollout};

/// A container of a workload's current template that has ended, or is not ready.
pub struct Suspect {
    /// Its Pod.
    pub pod: Arc<Record>,
    /// Its name.
    pub container: String,
    /// The log that matters is that of its previous run.
    pub previous: bool,
    /// The message of its last failed probe.
    pub probe: Option<String>,
}

/// A later one explains more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Symptom {
    Ended,
    Unready,
    Restarted,
    Crashed,
}

fn has_run_before(container: &Value) -> bool {
    container.at("lastState").given("terminated").is_some()
}

/// A Job's container counts as ready while it hangs.
fn symptom(container: &Value, is_init: bool, is_job: bool) -> Option<Symptom> {
    let is_running = container.at("state").given("running").is_some();
    match exit_code(container) {
        Some(0) => (!is_init).then_some(Symptom::Ended),
        Some(_) => Some(Symptom::Crashed),
        None if has_run_before(container) => Some(Symptom::Restarted),
        None => (is_running && (is_job || !container.flag("ready"))).then_some(Symptom::Unready),
    }
}

/// The container with the worst symptom, and of those the one in the newest Pod. `None` if none has a log that
/// would explain anything, as when an image is missing.
pub fn suspect(snapshot: &Snapshot, workloads: &[Arc<Record>]) -> Option<Suspect> {
    let mut found = Vec::new();
    for workload in workloads {
        let resource: &str = &workload.key().resource;
        let pods: Vec<Pod> = match resource {
            PODS => Pod::of(workload).into_iter().collect(),
            JOBS => Pod::owned_by(snapshot, workload).collect(),
            _ => Rollout::of(snapshot, workload).pods,
        };
        for pod in &pods {
            for (list, is_init) in [("initContainerStatuses", true), ("containerStatuses", false)] {
                for container in pod.status().list(list) {
                    let Some(symptom) = symptom(container, is_init, resource == JOBS) else { continue };
                    let suspect = Suspect {
                        pod: Arc::clone(pod.record()),
                        container: container.text("name").to_owned(),
                        previous: has_run_before(container) && container.at("state").given("terminated").is_none(),
                        probe: None,
                    };
                    found.push(((symptom, pod.created()), suspect));
                }
            }
        }
    }
    let (_, worst) = found.into_iter().max_by(|one, other| one.0.cmp(&other.0))?;
    let probe = failed_probe(snapshot, &worst.pod, &worst.container);
    Some(Suspect { probe, ..worst })
}

/// The agent reports a probe's output in an Event, whose field path is such as `spec.containers{web}`.
fn failed_probe(snapshot: &Snapshot, pod: &Record, container: &str) -> Option<String> {
    let path_end = format!("{{{container}}}");
    let events = snapshot.list("events", Some(&*pod.key().object.namespace)).filter(|event| {
        event.text(&["involvedObject", "uid"]) == pod.uid()
            && event.text(&["reason"]) == "Unhealthy"
            && event.text(&["involvedObject", "fieldPath"]).ends_with(&path_end)
    });
    events.max_by_key(|event| event.revision()).map(|event| event.text(&["message"]))
}
