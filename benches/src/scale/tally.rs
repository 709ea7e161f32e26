//! What watches show of many Deployments: which writes there were, and how far
//! the Deployments have come.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;
use serde::de::IgnoredAny;

/// A change, as far as it matters here. Everything else is passed over, so that
/// reading keeps pace with the masters.
#[derive(Deserialize)]
pub struct Change {
    #[serde(rename = "type")]
    kind: String,
    object: Object,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Object {
    metadata: Metadata,
    spec: Spec,
    status: Status,
    source: Source,
    message: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    uid: String,
    generation: i64,
    deletion_timestamp: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: Option<IgnoredAny>,
    replicas: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    phase: String,
    observed_generation: i64,
    replicas: i64,
    updated_replicas: i64,
    available_replicas: i64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Source {
    component: String,
}

#[derive(Default, Clone, Copy, PartialEq)]
struct Pod {
    bound: bool,
    running: bool,
    ending: bool,
}

/// The resources that are watched: path under the namespace, and what writes of
/// them are called.
pub const WATCHED: [&str; 4] = ["pods", "replicasets", "deployments", "events"];

/// See the module's documentation.
#[derive(Default)]
pub struct Tally {
    /// Number of writes by what they did, and who did it.
    writes: BTreeMap<String, u64>,
    pods: HashMap<String, Pod>,
    /// Generations of ReplicaSets and Deployments.
    generations: HashMap<String, i64>,
    /// Deployments that are as they should be, with their generation.
    settled: HashMap<String, i64>,
    /// The generations of the last part of the measurement.
    passed: HashMap<String, i64>,
}

impl Tally {
    /// Takes in a change of a resource of [`WATCHED`].
    pub fn take(&mut self, resource: &str, line: &[u8]) -> Result<(), String> {
        let change: Change =
            serde_json::from_slice(line).map_err(|error| format!("a change of {resource}: {error}"))?;
        if change.kind == "ERROR" {
            return Err(format!("the watch of {resource} ended: {}", change.object.message.unwrap_or_default()));
        }
        let what = match resource {
            "pods" => self.pod(&change),
            "events" => format!("events: {}", change.object.source.component),
            _ => self.workload(resource, &change),
        };
        *self.writes.entry(what).or_default() += 1;
        Ok(())
    }

    /// Pods that were created in this part of the measurement.
    pub fn pods_created(&self) -> u64 {
        sum(&self.writes, "pods: created")
    }

    fn pod(&mut self, change: &Change) -> String {
        let Change { kind, object } = change;
        let before = self.pods.get(&object.metadata.uid).copied().unwrap_or_default();
        let now = Pod {
            bound: object.spec.node_name.is_some(),
            running: object.status.phase == "Running",
            ending: object.metadata.deletion_timestamp.is_some(),
        };
        let what = match kind.as_str() {
            "ADDED" => "created by its ReplicaSet's controller",
            "DELETED" => "removed",
            _ if now.ending && !before.ending => "marked for deletion",
            _ if now.ending => "its end, says its node",
            _ if now.bound && !before.bound => "bound by the scheduler",
            _ if now.running && !before.running => "running, says its node",
            _ if !now.running => "not running yet, says its node",
            _ => "another status",
        };
        if kind == "DELETED" {
            self.pods.remove(&object.metadata.uid);
        } else {
            self.pods.insert(object.metadata.uid.clone(), now);
        }
        format!("pods: {what}")
    }

    fn workload(&mut self, resource: &str, change: &Change) -> String {
        let Change { kind, object } = change;
        let Metadata { uid, generation, .. } = &object.metadata;
        let before = self.generations.insert(uid.clone(), *generation);
        if resource == "deployments" {
            let (wanted, status) = (object.spec.replicas, &object.status);
            let numbers = [status.replicas, status.updated_replicas, status.available_replicas];
            let is_new = self.passed.get(uid).is_none_or(|passed| generation > passed);
            let observed = status.observed_generation == *generation;
            if is_new && observed && numbers.iter().all(|number| *number == wanted) {
                self.settled.insert(uid.clone(), *generation);
            } else {
                self.settled.remove(uid);
            }
        }
        let what = match kind.as_str() {
            "ADDED" => "created",
            "DELETED" => "removed",
            _ if before != Some(*generation) => "specification",
            _ => "status and annotations",
        };
        format!("{resource}: {what}")
    }

    /// Deployments that have all their Pods, and have changed since the last
    /// part of the measurement.
    pub fn settled(&self) -> usize {
        self.settled.len()
    }

    /// Ends a part of the measurement; gives its counts.
    pub fn end_part(&mut self) -> BTreeMap<String, u64> {
        self.passed.extend(self.settled.drain());
        std::mem::take(&mut self.writes)
    }

    /// Pods that run.
    pub fn running(&self) -> usize {
        self.pods.values().filter(|pod| pod.running).count()
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (settled, running, pods, writes) = (self.settled(), self.running(), self.pods.len(), sum(&self.writes, ""));
        write!(f, "{settled} Deployments done, {running} of {pods} Pods run, {writes} writes in this part")
    }
}

/// The kinds of writes in which the names begin alike.
pub fn sum(writes: &BTreeMap<String, u64>, prefix: &str) -> u64 {
    writes.iter().filter(|(what, _)| what.starts_with(prefix)).map(|(_, count)| count).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn take(tally: &mut Tally, resource: &str, kind: &str, object: Value) {
        tally.take(resource, json!({"type": kind, "object": object}).to_string().as_bytes()).unwrap();
    }

    #[test]
    fn a_pods_writes_are_told_apart() {
        let mut tally = Tally::default();
        let pod =
            |spec: Value, phase: &str| json!({"metadata": {"uid": "p"}, "spec": spec, "status": {"phase": phase}});
        take(&mut tally, "pods", "ADDED", pod(json!({}), "Pending"));
        take(&mut tally, "pods", "MODIFIED", pod(json!({"nodeName": "n"}), "Pending"));
        take(&mut tally, "pods", "MODIFIED", pod(json!({"nodeName": "n"}), "Running"));
        assert_eq!(tally.to_string(), "0 Deployments done, 1 of 1 Pods run, 3 writes in this part");
        let expected = [
            "pods: bound by the scheduler",
            "pods: created by its ReplicaSet's controller",
            "pods: running, says its node",
        ];
        let writes = tally.end_part();
        assert!(writes.keys().eq(expected), "{writes:?}");
        assert_eq!((sum(&writes, "pods"), sum(&writes, "events")), (3, 0));
        assert!(tally.take("pods", br#"{"type":"ERROR","object":{"message":"too old"}}"#).is_err());
    }

    #[test]
    fn a_deployment_is_settled_when_all_its_pods_are_new_and_available() {
        let mut tally = Tally::default();
        let deployment = |generation: i64, updated: i64| {
            let status =
                json!({"observedGeneration": 2, "replicas": 3, "updatedReplicas": updated, "availableReplicas": 3});
            json!({"metadata": {"uid": "d", "generation": generation}, "spec": {"replicas": 3}, "status": status})
        };
        for (generation, updated, settled) in [(2, 3, 1), (3, 3, 0), (2, 2, 0), (2, 3, 1)] {
            take(&mut tally, "deployments", "MODIFIED", deployment(generation, updated));
            assert_eq!(tally.settled(), settled, "{generation} {updated}");
        }
        tally.end_part();
        take(&mut tally, "deployments", "MODIFIED", deployment(2, 3));
        assert_eq!(tally.settled(), 0, "nothing has been asked of it since");
    }
}
