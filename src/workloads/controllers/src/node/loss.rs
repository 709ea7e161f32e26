//! What the controllers would write if some nodes died together, staged on a private snapshot.
//!
//! The nodes stay, tainted. Their evicted Pods stay too, terminating, because no agent confirms their end.
//! Unique Pods are taken as released, by fencing or by an administrator. Nothing here chooses a node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::api::batch::v1::Job;
use barque_api::k8s_openapi::api::core::v1::{Node, NodeCondition, Pod};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_runtime::{Event, EventKind, Key, ObjectName, Outline, Record, Snapshot, twins};
use barque_store::{Draft, Op};
use serde_json::{Value, json};

use super::taints::{self, Patience, patience};
use super::{NODES, UNREACHABLE, all_nodes};
use crate::job::policy::replaces_only_failed;
use crate::pods;
use crate::resource_claims::{CLAIMS as DEVICE_CLAIMS, has_claims};

const PODS: &str = "pods";
const VOLUME_CLAIMS: &str = "persistentvolumeclaims";
/// When the loss happens. Replacements queue behind the Pods that are pending today.
const FUTURE: &str = "2200-01-01T00:00:00Z";

/// Why no Pod would be created in place of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unreplaced {
    /// It has no owner, or belongs to its node.
    NoController,
    /// It is never evicted.
    Tolerates,
    /// Its template sets `nodeName`.
    NamesNode,
    /// Its Job replaces only Pods that have ended.
    JobWaits,
    /// Its Job exceeds `backoffLimit`, and stops its other Pods too.
    JobFails,
    /// Its Job retries no index.
    IndexFails,
    /// Its StatefulSet starts Pods in order.
    Predecessor,
}

impl fmt::Display for Unreplaced {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::NoController => "no controller would recreate it",
            Self::Tolerates => "it tolerates an unreachable node without a time limit",
            Self::NamesNode => "its template names the node",
            Self::JobWaits => "its Job would wait until the Pod is known to have ended",
            Self::JobFails => "its Job would exceed its backoffLimit",
            Self::IndexFails => "its Job would exceed its backoffLimitPerIndex",
            Self::Predecessor => "its StatefulSet would wait for an earlier Pod",
        })
    }
}

/// A cluster after the loss of some nodes.
pub struct NodeLoss {
    snapshot: Snapshot,
    /// What has been staged since the last [`Self::reconcile`].
    changes: Vec<Event>,
    /// The Pods to replace, each with the name of the real Pod that it stands for.
    stopped: Vec<(ObjectName, Arc<Object>)>,
    /// How many Pods were stopped, by their owner's uid.
    failures: BTreeMap<String, i32>,
    replacements: BTreeMap<ObjectName, Result<ObjectName, Unreplaced>>,
}

impl NodeLoss {
    /// Taints the nodes and evicts their Pods. [`crate::Brake::after_loss`] tells whether that would be held back.
    pub fn new(snapshot: &Snapshot, lost: &BTreeSet<&str>) -> Self {
        let mut loss = Self {
            snapshot: snapshot.clone(),
            changes: Vec::new(),
            stopped: Vec::new(),
            failures: BTreeMap::new(),
            replacements: BTreeMap::new(),
        };
        let taint = taints::new(UNREACHABLE, "NoExecute", Timestamp::UNIX_EPOCH);
        for node in all_nodes(snapshot).iter().filter(|node| lost.contains(&*node.record.key().object.name)) {
            let silent = NodeCondition { type_: "Ready".into(), status: "Unknown".into(), ..NodeCondition::default() };
            let (mut typed, mut object) = (Node::clone(&node.value), Object::clone(&node.record.object_once()));
            object.set(&["status", "conditions"], json!([silent]));
            typed.status.get_or_insert_default().conditions = Some(vec![silent]);
            typed.spec.get_or_insert_default().taints.get_or_insert_default().push(taint.clone());
            object.set(&["spec", "taints"], json!(taints::wanted(&typed, Timestamp::UNIX_EPOCH)));
            loss.put(NODES, &object);
        }
        for record in snapshot.list(PODS, None) {
            let Some(pod) = Outline::of(record).filter(|pod| lost.contains(pod.node_name.as_str())) else { continue };
            let name = &record.key().object;
            if twins::may_be_writing(snapshot, record) {
                loss.delete_pod(name);
            } else if pods::is_active(&*pod) {
                if record.typed_once::<Pod>().is_ok_and(|pod| patience(&pod, &taint) == Patience::Endless) {
                    let is_owned = record.object_once().controller().is_some();
                    let why = if is_owned { Unreplaced::Tolerates } else { Unreplaced::NoController };
                    loss.replacements.insert(name.clone(), Err(why));
                    continue;
                }
                let mut evicted = Object::clone(&record.object_once());
                evicted.set(&["metadata", "deletionTimestamp"], json!(FUTURE));
                loss.put(PODS, &evicted);
                loss.stop(name.clone(), record.object_once());
            }
        }
        loss
    }

    /// Removes a Pod that is known to have ended, such as the victim of a preemption.
    pub fn delete_pod(&mut self, name: &ObjectName) {
        let Some(record) = self.snapshot.find(PODS, &name.namespace, &name.name).cloned() else { return };
        self.snapshot.stage(&Op::Delete(record.key().clone()));
        let pod = record.object_once();
        if has_claims(&record) {
            self.release_devices(&pod);
        }
        if !pod.is_terminating() {
            let replaced = self.replacements.iter().find(|(_, new)| new.as_ref() == Ok(name));
            let original = replaced.map_or(name, |(original, _)| original).clone();
            self.stop(original, pod);
        }
        self.changes.push(Event::new(EventKind::Deleted, record, None));
    }

    /// Creates the replacements that are due, and returns all changes since the last call.
    pub fn reconcile(&mut self, is_running: impl Fn(&ObjectName) -> bool) -> Vec<Event> {
        // The caller has not seen these changes yet.
        let changed = self.changes.iter().map(|event| event.record.key()).filter(|key| &*key.resource == PODS);
        let changed: BTreeSet<ObjectName> = changed.map(|key| key.object.clone()).collect();
        for (original, pod) in std::mem::take(&mut self.stopped) {
            let obstacle = self.obstacle(&pod, |name| !changed.contains(name) && is_running(name));
            let replacement = obstacle.map_or_else(|| Ok(self.replace(&pod)), Err);
            self.replacements.insert(original.clone(), replacement);
            if obstacle == Some(Unreplaced::Predecessor) {
                self.stopped.push((original, pod));
            }
        }
        std::mem::take(&mut self.changes)
    }

    /// The name of the replacement of each Pod that would stop.
    pub fn into_replacements(self) -> BTreeMap<ObjectName, Result<ObjectName, Unreplaced>> {
        self.replacements
    }

    fn put(&mut self, resource: &str, object: &Object) {
        let key = Key::new(resource, object.namespace(), object.name());
        self.snapshot.stage(&Op::Put(key.clone(), Draft::encode(object)));
        self.changes.extend(self.snapshot.get(&key).map(|it| Event::new(EventKind::Added, Arc::clone(it), None)));
    }

    fn stop(&mut self, original: ObjectName, pod: Arc<Object>) {
        if let Some(owner) = pod.controller() {
            *self.failures.entry(owner.uid).or_default() += 1;
        }
        self.stopped.push((original, pod));
    }

    /// An owner of an unknown kind is expected to replace its Pods.
    fn obstacle(&self, pod: &Object, is_running: impl Fn(&ObjectName) -> bool) -> Option<Unreplaced> {
        let Some(owner) = pod.controller() else { return Some(Unreplaced::NoController) };
        let resource = match owner.kind.as_str() {
            "DaemonSet" | "Node" => return Some(Unreplaced::NoController),
            "ReplicaSet" => "replicasets.apps",
            "ReplicationController" => "replicationcontrollers",
            "StatefulSet" => "statefulsets.apps",
            "Job" => "jobs.batch",
            _ => return None,
        };
        let record = self.snapshot.find(resource, pod.namespace(), &owner.name)?;
        let spec = record.field(&["spec"])?;
        if !spec.at("template").at("spec").text("nodeName").is_empty() {
            return Some(Unreplaced::NamesNode);
        }
        match owner.kind.as_str() {
            "Job" => self.job_obstacle(pod, record),
            "StatefulSet" if spec.text("podManagementPolicy") != "Parallel" => {
                let (set, ordinal) = pod.name().rsplit_once('-')?;
                let mut earlier = spec.at("ordinals").int("start").unwrap_or(0)..ordinal.parse::<i64>().ok()?;
                let waits = earlier.any(|it| !is_running(&ObjectName::new(pod.namespace(), format!("{set}-{it}"))));
                waits.then_some(Unreplaced::Predecessor)
            }
            _ => None,
        }
    }

    fn job_obstacle(&self, pod: &Object, record: &Record) -> Option<Unreplaced> {
        let job = record.typed_once::<Job>().ok()?;
        let spec = job.spec.as_ref()?;
        let failed = job.status.as_ref().and_then(|status| status.failed).unwrap_or(0);
        let failed = failed.saturating_add(*self.failures.get(record.uid())?);
        if replaces_only_failed(spec) && self.snapshot.find(PODS, pod.namespace(), pod.name()).is_some() {
            Some(Unreplaced::JobWaits)
        } else if spec.backoff_limit.is_some_and(|limit| failed > limit) {
            Some(Unreplaced::JobFails)
        } else {
            (spec.backoff_limit_per_index == Some(0)).then_some(Unreplaced::IndexFails)
        }
    }

    /// Copies the Pod and not its template, which lacks what admission adds.
    fn replace(&mut self, old: &Object) -> ObjectName {
        let keeps_name = old.controller().is_some_and(|owner| owner.kind == "StatefulSet");
        let name = if keeps_name { old.name().to_owned() } else { format!("{}-new", old.name()) };
        let mut pod = copy(old, &name);
        pod.remove(&["spec", "nodeName"]);
        for volume in old.at("spec").list("volumes").iter().filter(|it| it.given("ephemeral").is_some()) {
            let [from, to] = [old.name(), pod.name()].map(|pod| format!("{pod}-{}", volume.text("name")));
            let Some(mut claim) = self.copy_claim(VOLUME_CLAIMS, &from, &to, &pod) else { continue };
            let class = claim.text(&["spec", "storageClassName"]);
            let class = self.snapshot.find("storageclasses.storage.k8s.io", "", class);
            // Any other class is expected to provide a volume like the old one.
            if class.is_some_and(|it| it.text(&["volumeBindingMode"]) == "WaitForFirstConsumer") {
                claim.remove(&["metadata", "annotations"]);
                claim.remove(&["spec", "volumeName"]);
            }
            self.put(VOLUME_CLAIMS, &claim);
        }
        let mut statuses = old.at("status").list("resourceClaimStatuses").to_vec();
        for status in &mut statuses {
            let from = status.text("resourceClaimName");
            if let Some(claim) = self.copy_claim(DEVICE_CLAIMS, from, &format!("{from}-new"), &pod) {
                status["resourceClaimName"] = json!(claim.name());
                self.put(DEVICE_CLAIMS, &claim);
            }
        }
        pod.set(&["status"], json!({"phase": "Pending", "resourceClaimStatuses": statuses}));
        self.put(PODS, &pod);
        ObjectName::new(pod.namespace(), name)
    }

    fn copy_claim(&self, resource: &str, from: &str, to: &str, pod: &Object) -> Option<Object> {
        let mut claim = copy(&self.snapshot.find(resource, pod.namespace(), from)?.object_once(), to);
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": pod.name(), "uid": pod.uid()});
        claim.set(&["metadata", "ownerReferences"], json!([owner]));
        Some(claim)
    }

    /// A claim loses its devices with its last user.
    fn release_devices(&mut self, pod: &Object) {
        let claims: Vec<_> = self.snapshot.list(DEVICE_CLAIMS, Some(pod.namespace())).cloned().collect();
        for record in claims {
            let Some(Value::Array(mut users)) = record.field(&["status", "reservedFor"]) else { continue };
            let Some(at) = users.iter().position(|user| user.text("uid") == pod.uid()) else { continue };
            users.remove(at);
            let mut claim = Object::clone(&record.object_once());
            if users.is_empty() {
                claim.remove(&["status", "allocation"]);
            }
            claim.set(&["status", "reservedFor"], Value::Array(users));
            self.put(DEVICE_CLAIMS, &claim);
        }
    }
}

/// A newly created object like another.
fn copy(old: &Object, name: &str) -> Object {
    let mut new = old.clone();
    new.remove(&["status"]);
    new.set(&["metadata", "name"], json!(name));
    new.set(&["metadata", "uid"], json!(format!("{}-new", old.uid())));
    new.set(&["metadata", "creationTimestamp"], json!(FUTURE));
    new
}
