//! The state of a release's workload, and whether it can be restarted.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::title;
use crate::manifest::{PINNED, describe};
use crate::names::image_tag;
use crate::routes::releases::Workload;
use crate::selector::LabelSelector;
use crate::validation::Fields as _;

/// A row of `barque ps`.
#[derive(Debug, Serialize, Deserialize)]
pub struct WorkloadStatus {
    /// `deployment/web`, or `deployments.apps/web` if it has been deleted.
    pub title: String,
    pub condition: Condition,
    /// The condition in words, or its reason.
    pub state: String,
    /// `None` if it has been deleted.
    pub live: Option<LiveWorkload>,
}

/// [`WorkloadStatus::state`] for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    Healthy,
    Waiting,
    Failed,
    /// It was scaled to 0.
    Stopped,
    /// Another object has its name now.
    Replaced,
    /// Only an earlier revision applied it.
    Dropped,
    Deleted,
    /// That of a later version.
    #[serde(other)]
    Other,
}

/// A workload that exists.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LiveWorkload {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// Its ready Pods; of a Job, those that have succeeded.
    pub ready: u64,
    pub wanted: u64,
    /// Of all containers of its present Pods.
    pub restarts: u64,
    pub pods: Vec<String>,
    pub nodes: BTreeSet<String>,
    pub images: Vec<Image>,
    /// See [`restart_obstacle`].
    pub restart_obstacle: Option<String>,
}

/// The image of a container.
#[derive(Debug, Serialize, Deserialize)]
pub struct Image {
    pub reference: String,
    /// For tables: without the digest beside a tag, if `barque apply` pins the workload's images.
    pub short: String,
}

impl Image {
    fn of(reference: &str, workload: &Value) -> Self {
        let is_pinned = workload["metadata"]["annotations"][PINNED] == "true";
        let pin = reference.split_once('@').filter(|_| is_pinned && !image_tag(reference).is_empty());
        Self { reference: reference.to_owned(), short: pin.map_or(reference, |(tagged, _)| tagged).to_owned() }
    }
}

/// Whether a Pod is one of a workload's. Only the Pod's namespace and labels count.
pub fn selects(workload: &Value, pod: &Value) -> bool {
    let (selector, none) = (LabelSelector::from_json(&workload["spec"]["selector"]), Map::new());
    workload["metadata"]["namespace"] == pod["metadata"]["namespace"]
        && selector.is_ok_and(|selector| selector.matches(pod["metadata"]["labels"].as_object().unwrap_or(&none)))
}

/// What a revision's `health` says of a workload; nothing if that is no longer in the files.
pub fn reported<'a>(health: &'a [Workload], workload: &Value) -> Option<&'a Workload> {
    let name = describe(workload.text("apiVersion"), workload.text("kind"), workload["metadata"].text("name"));
    health.iter().find(|entry| entry.name == name)
}

/// Why a new template would start no rollout, or none whose health the masters report. The text follows its title.
pub fn restart_obstacle(health: &[Workload], workload: &Value) -> Option<&'static str> {
    let spec = &workload["spec"];
    let is_unknown = reported(health, workload).is_none_or(|entry| entry.state == "Deleted");
    let cases = [
        (workload["kind"] == "Job", "is a Job, which `barque run` runs again"),
        (spec["paused"] == true, "is paused"),
        (spec["replicas"] == 0, "has no replicas"),
        (spec["updateStrategy"]["type"] == "OnDelete", "has the strategy OnDelete"),
        (is_unknown, "is not of the newest revision"),
    ];
    cases.into_iter().find_map(|(applies, why)| applies.then_some(why))
}

fn judge(health: &[Workload], workload: &Value) -> (Condition, String) {
    let Some(known) = reported(health, workload) else {
        return (Condition::Dropped, "no longer in the files".to_owned());
    };
    let condition = match known.state.as_str() {
        "Deleted" => return (Condition::Replaced, "replaced since this revision".to_owned()),
        // To a rollout, a workload without replicas is complete.
        "Healthy" if workload["spec"]["replicas"] == 0 => return (Condition::Stopped, "stopped".to_owned()),
        "Healthy" => Condition::Healthy,
        "Waiting" => Condition::Waiting,
        "Failed" => Condition::Failed,
        _ => Condition::Other,
    };
    (condition, if known.message.is_empty() { known.state.to_lowercase() } else { known.message.clone() })
}

impl WorkloadStatus {
    pub(super) fn deleted(title: &str) -> Self {
        Self { title: title.to_owned(), condition: Condition::Deleted, state: "deleted".to_owned(), live: None }
    }

    pub(super) fn of(object: &Value, pods: &[Value], health: &[Workload]) -> Self {
        let count = |pointer: &str| object.pointer(pointer).and_then(Value::as_u64);
        let (ready, wanted) = match object.text("kind") {
            "DaemonSet" => (count("/status/numberReady"), count("/status/desiredNumberScheduled")),
            "Job" => (count("/status/succeeded"), count("/spec/completions")),
            _ => (count("/status/readyReplicas"), count("/spec/replicas")),
        };
        let own: Vec<&Value> = pods.iter().filter(|pod| selects(object, pod)).collect();
        let statuses = own.iter().flat_map(|pod| pod["status"].list("containerStatuses"));
        let containers = object["spec"]["template"]["spec"].list("containers");
        let live = LiveWorkload {
            kind: object.text("kind").to_owned(),
            namespace: object["metadata"].text("namespace").to_owned(),
            name: object["metadata"].text("name").to_owned(),
            ready: ready.unwrap_or(0),
            wanted: wanted.unwrap_or(1),
            restarts: statuses.filter_map(|status| status["restartCount"].as_u64()).sum(),
            pods: own.iter().map(|pod| pod["metadata"].text("name").to_owned()).collect(),
            nodes: own.iter().filter_map(|pod| pod["spec"]["nodeName"].as_str()).map(str::to_owned).collect(),
            images: containers.iter().map(|container| Image::of(container.text("image"), object)).collect(),
            restart_obstacle: restart_obstacle(health, object).map(str::to_owned),
        };
        let (condition, state) = judge(health, object);
        Self { title: title(object), condition, state, live: Some(live) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_workload_that_the_masters_call_healthy_and_that_has_replicas_is_healthy() {
        let (name, outdated) = ("deployment.apps/web", Some("is not of the newest revision"));
        for (name, state, message, replicas, expected) in [
            (name, "Healthy", "", 1, (Condition::Healthy, "healthy", None)),
            (name, "Healthy", "", 0, (Condition::Stopped, "stopped", Some("has no replicas"))),
            (name, "Failed", "it crashes", 1, (Condition::Failed, "it crashes", None)),
            (name, "Novel", "", 1, (Condition::Other, "novel", None)),
            (name, "Deleted", "", 1, (Condition::Replaced, "replaced since this revision", outdated)),
            ("deployment.apps/db", "Healthy", "", 1, (Condition::Dropped, "no longer in the files", outdated)),
        ] {
            let object = json!({
                "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"replicas": replicas},
            });
            let health = [Workload { name: name.to_owned(), state: state.to_owned(), message: message.to_owned() }];
            let row = WorkloadStatus::of(&object, &[], &health);
            let obstacle = row.live.unwrap().restart_obstacle;
            assert_eq!((row.condition, row.state.as_str(), obstacle.as_deref()), expected);
        }
    }

    #[test]
    fn only_the_short_form_hides_a_digest_and_only_that_of_a_pin() {
        let marked = json!({"metadata": {"annotations": {"barque.dev/pinned-images": "true"}}});
        let [pinned, untagged] = ["web:1", "r.test:5000/web"].map(|name| format!("{name}@sha256:{}", "a".repeat(64)));
        assert_eq!(Image::of(&pinned, &marked).short, "web:1");
        assert_eq!(Image::of(&pinned, &json!({})).short, pinned);
        assert_eq!(Image::of(&pinned, &marked).reference, pinned);
        assert_eq!(Image::of(&untagged, &marked).short, untagged);
    }
}
