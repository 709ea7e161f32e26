//! Which Pods may move, and the surge Pod that begins a move.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Pod, PodCondition, Volume};
use barque_api::k8s_openapi::api::policy::v1::PodDisruptionBudget;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::pod_move::{FAILED_MOVE, REBALANCE, REPLACES, keeps_node, keeps_pod};
use barque_api::{Object, clock};
use barque_runtime::{EventNote, EventType, Outline, Record, Snapshot, twins};
use serde_json::{Value, json};

use crate::budget::Budget;
use crate::pod::{MOVE_TO, PodInfo};

pub const BUDGETS: &str = "poddisruptionbudgets.policy";

/// Why a Pod stays where it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// It is unique, tied to its node, in a gang, or has devices.
    #[error("the Pod cannot be replaced on another node while it exists")]
    Irreplaceable,
    /// It has a volume whose content would stay behind.
    #[error("the Pod has local data")]
    LocalData,
    /// Its workload must not have an extra Pod.
    #[error("the workload's strategy allows no extra Pod")]
    NoSurge,
    /// Its workload is changing.
    #[error("the workload is paused, scaling or rolling out")]
    Changing,
    /// The annotation says so.
    #[error("the workload has opted out")]
    OptedOut,
    /// The annotation has an unknown value.
    #[error("the annotation barque.dev/rebalance must be \"true\" or \"false\"; the Pods are not moved")]
    InvalidAnnotation,
    /// Even with one more Pod, a budget would allow no eviction.
    #[error("Cannot evict pod as it would violate the pod's disruption budget.")]
    Budget,
    /// A Pod of its workload is not ready.
    #[error("not all Pods of the workload are ready")]
    NotReady,
    /// Its replacement would bypass the scheduler.
    #[error("the workload's template sets nodeName")]
    Pinned,
    /// An annotation of its node says so.
    #[error("the Pod's node has opted out")]
    NodeOptedOut,
    /// The new Pod of an earlier move did not work.
    #[error("an earlier move of the workload failed")]
    FailedMove,
}

/// A stored Pod.
#[derive(Clone)]
pub struct Replica<'a> {
    pub record: &'a Record,
    pub outline: Arc<Outline>,
}

impl<'a> Replica<'a> {
    /// All that are not being deleted.
    pub fn all(snapshot: &'a Snapshot) -> impl Iterator<Item = Self> {
        let pods = snapshot.list("pods", None);
        pods.filter_map(|record| Some(Self { record, outline: Outline::of(record)? }))
            .filter(|pod| pod.outline.metadata.deletion_timestamp.is_none())
    }

    pub fn name(&self) -> &str {
        &self.record.key().object.name
    }

    pub fn node(&self) -> &str {
        &self.outline.node_name
    }

    pub fn owner(&self) -> Option<&OwnerReference> {
        self.outline.metadata.owner_references.iter().flatten().find(|it| it.controller == Some(true))
    }

    pub fn replaces(&self) -> Option<&str> {
        self.outline.metadata.labels.as_ref()?.get(REPLACES).map(String::as_str)
    }

    /// Empty if it is unset.
    pub fn annotation(&self, key: &str) -> String {
        self.record.text(&["metadata", "annotations", key])
    }

    pub fn has_ended(&self) -> bool {
        matches!(self.outline.phase.as_str(), "Succeeded" | "Failed")
    }

    /// A Pod is also `Pending` while only some of its containers run. Init containers that have completed do not count.
    pub fn has_never_run(&self) -> bool {
        if self.outline.phase != "Pending" {
            return false;
        }
        let status = self.record.field(&["status"]).unwrap_or_default();
        let [mut init, mut main] =
            ["initContainerStatuses", "containerStatuses"].map(|list| status[list].as_array().into_iter().flatten());
        let waits = |it: &Value| it["state"].get("waiting").is_some() && it["lastState"].get("terminated").is_none();
        init.all(|it| waits(it) || it["state"]["terminated"]["exitCode"] == 0) && main.all(waits)
    }

    fn condition(&self, kind: &str) -> Option<&PodCondition> {
        self.outline.conditions.iter().find(|it| it.type_ == kind)
    }

    pub fn is(&self, condition: &str) -> bool {
        self.condition(condition).is_some_and(|it| it.status == "True")
    }

    /// Whether a condition has not changed for so long.
    pub fn has_kept(&self, condition: &str, length: Duration, now: Timestamp) -> bool {
        let since = self.condition(condition).and_then(|it| it.last_transition_time.as_ref());
        since.is_none_or(|since| clock::pause_left(now, since.0, length).is_zero())
    }

    pub fn is_older(&self, age: Duration, now: Timestamp) -> bool {
        self.outline.metadata.creation_timestamp.as_ref().is_none_or(|it| clock::pause_left(now, it.0, age).is_zero())
    }

    /// The disruption budgets that its deletion is yet to be charged to.
    pub fn budgets<'s>(&self, snapshot: &'s Snapshot) -> Vec<&'s Arc<Record>> {
        let labels = self.outline.metadata.labels.clone().unwrap_or_default();
        let protects = |budget: Budget| budget.selector.matches(&labels) && !budget.disrupted.contains(self.name());
        let all = snapshot.list(BUDGETS, Some(&*self.record.key().object.namespace));
        all.filter(|it| {
            self.is("Ready") && it.typed::<PodDisruptionBudget>().ok().is_none_or(|it| protects(Budget::of(&it)))
        })
        .collect()
    }
}

/// A ReplicaSet or ReplicationController with its active Pods.
pub struct Workload<'a> {
    pub snapshot: &'a Snapshot,
    pub resource: &'static str,
    pub set: &'a Record,
    pub pods: Vec<Replica<'a>>,
}

impl<'a> Workload<'a> {
    /// Those whose UID is `wanted`, by UID.
    pub fn all(snapshot: &'a Snapshot, wanted: impl Fn(&str) -> bool) -> BTreeMap<&'a str, Self> {
        let mut all = BTreeMap::new();
        for pod in Replica::all(snapshot).filter(|pod| !pod.has_ended()) {
            let Some(owner) = pod.owner().filter(|owner| wanted(&owner.uid)) else { continue };
            let resource = match owner.kind.as_str() {
                "ReplicaSet" => "replicasets.apps",
                "ReplicationController" => "replicationcontrollers",
                _ => continue,
            };
            let set = snapshot.find(resource, &pod.record.key().object.namespace, &owner.name);
            let Some(set) = set.filter(|set| set.uid() == owner.uid) else { continue };
            all.entry(set.uid()).or_insert_with(|| Self { snapshot, resource, set, pods: Vec::new() }).pods.push(pod);
        }
        all
    }

    pub fn namespace(&self) -> &'a str {
        &self.set.key().object.namespace
    }

    /// A number in the spec.
    pub fn number(&self, field: &str) -> Option<u64> {
        self.set.field(&["spec", field])?.as_u64()
    }

    /// How many Pods it has more than it wants.
    pub fn surplus(&self) -> i64 {
        self.pods.len() as i64 - self.number("replicas").unwrap_or(1) as i64
    }

    /// Whether it has all its Pods, and no move is under way.
    pub fn is_complete(&self) -> bool {
        self.pods.iter().all(|pod| pod.replaces().is_none()) && self.surplus() == 0
    }

    /// Whether its own template has the label, whose removal might orphan one Pod after the other.
    pub fn has_label_of_move(&self) -> bool {
        self.set.field(&["spec", "template", "metadata", "labels", REPLACES]).is_some()
    }

    pub fn is_ready(&self) -> bool {
        self.pods.iter().all(|pod| pod.is("Ready"))
    }

    /// The rules that hold throughout a move. The less a Pod does, the fewer protect it.
    pub fn check(&self, replica: &Replica<'_>) -> Result<(), Obstacle> {
        let refuse = |applies: bool, obstacle: Obstacle| if applies { Err(obstacle) } else { Ok(()) };
        let pod = replica.record.typed_once::<Pod>().map_err(|_| Obstacle::Irreplaceable)?;
        let (set, info) = (self.set.object_once(), PodInfo::of(&pod));
        let is_irreplaceable = !twins::exclusives(self.snapshot, &pod).is_empty()
            || twins::tie(self.snapshot, &pod).is_some()
            || !set.text(&["spec", "template", "spec", "nodeName"]).is_empty()
            || info.shape.disks.iter().any(|disk| !disk.read_only)
            || info.shape.unique.is_some()
            || info.group.is_some()
            || replica.outline.claims_devices;
        refuse(is_irreplaceable, Obstacle::Irreplaceable)?;
        refuse(set.is_terminating(), Obstacle::Changing)?;
        if replica.has_never_run() {
            return Ok(());
        }
        refuse(pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).any(is_local), Obstacle::LocalData)?;
        // The strategy of any other controller is unknown.
        let deployment = set.controller().map(|owner| {
            let found = self.snapshot.find("deployments.apps", self.namespace(), &owner.name);
            found.filter(|it| it.uid() == owner.uid).map(|it| it.object_once()).ok_or(Obstacle::NoSurge)
        });
        let deployment = deployment.transpose()?;
        refuse(deployment.as_deref().is_some_and(forbids_surge), Obstacle::NoSurge)?;
        if !replica.is("Ready") {
            return Ok(());
        }
        // A ReplicaSet keeps the annotations that its Deployment has lost.
        check_opt_out(self.snapshot, Some(deployment.as_deref().unwrap_or(&set)), &pod)?;
        refuse(set.annotation(FAILED_MOVE).is_some(), Obstacle::FailedMove)?;
        refuse(deployment.as_deref().is_some_and(is_changing), Obstacle::Changing)
    }

    /// The Pod whose creation begins the move of `old` to a node.
    pub fn surge(&self, old: &Replica<'_>, node: &str) -> Result<Object, Obstacle> {
        self.check(old)?;
        for budget in old.budgets(self.snapshot) {
            let count = |field: &str| budget.object().integer(&["status", field]).unwrap_or(0);
            if count("currentHealthy") < count("desiredHealthy") {
                return Err(Obstacle::Budget);
            }
        }
        let template = self.set.field(&["spec", "template"]).ok_or(Obstacle::Irreplaceable)?;
        let prefix = format!("{}-", self.set.key().object.name);
        let mut metadata =
            json!({"generateName": prefix, "namespace": self.namespace(), "ownerReferences": [old.owner()]});
        for field in ["labels", "annotations", "finalizers"] {
            if let Some(value) = template["metadata"].get(field) {
                metadata[field] = value.clone();
            }
        }
        metadata["labels"][REPLACES] = json!(old.record.uid());
        metadata["annotations"][MOVE_TO] = json!(node);
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]});
        Object::from_value(pod).map_err(|_| Obstacle::Irreplaceable)
    }

    pub fn note(&self, kind: EventType, reason: &'static str, message: String) -> EventNote {
        let (object, uid) = (self.set.key().object.clone(), self.set.uid().to_owned());
        EventNote { resource: self.resource, object, uid, kind, reason, message, field_path: String::new() }
    }
}

/// Fails unless the annotations of a Pod, its workload and its node let it move. On the first two, Barque's own
/// annotation overrides those of other projects.
pub fn check_opt_out(snapshot: &Snapshot, workload: Option<&Object>, pod: &Pod) -> Result<(), Obstacle> {
    let node = pod.spec.as_ref().and_then(|spec| snapshot.find("nodes", "", spec.node_name.as_deref()?));
    if node.is_some_and(|node| keeps_node(|key| node.text(&["metadata", "annotations", key]))) {
        return Err(Obstacle::NodeOptedOut);
    }
    let annotations = pod.metadata.annotations.as_ref();
    let is_kept =
        keeps_pod(|key| annotations?.get(key).map(String::as_str)) || keeps_pod(|key| workload?.annotation(key));
    let of_workload = workload.and_then(|it| it.annotation(REBALANCE));
    let of_pod = annotations.and_then(|all| all.get(REBALANCE)).map(String::as_str);
    match of_workload.into_iter().chain(of_pod).find(|value| *value != "true") {
        None if is_kept && of_workload.or(of_pod).is_none() => Err(Obstacle::OptedOut),
        None => Ok(()),
        Some("false") => Err(Obstacle::OptedOut),
        Some(_) => Err(Obstacle::InvalidAnnotation),
    }
}

pub fn is_local(volume: &Volume) -> bool {
    volume.empty_dir.is_some()
        || volume.host_path.is_some()
        || volume.ephemeral.is_some()
        || volume.csi.as_ref().is_some_and(|it| it.read_only != Some(true))
}

fn forbids_surge(deployment: &Object) -> bool {
    let surge = deployment.get(&["spec", "strategy", "rollingUpdate", "maxSurge"]);
    deployment.text(&["spec", "strategy", "type"]) == "Recreate" || surge.is_some_and(|it| *it == 0 || *it == "0%")
}

fn is_changing(deployment: &Object) -> bool {
    let status = |field: &str| deployment.integer(&["status", field]).unwrap_or(0);
    let wanted = deployment.integer(&["spec", "replicas"]).unwrap_or(1);
    deployment.get(&["spec", "paused"]).and_then(Value::as_bool) == Some(true)
        || status("observedGeneration") < deployment.generation()
        || status("replicas") != wanted
        || status("updatedReplicas") != wanted
}
