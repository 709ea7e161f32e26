//! What duties ask of every Pod, without decoding every Pod.
//!
//! A new leader looks at all Pods before it schedules, and a decoded one takes
//! many times its bytes. So duties share an [`Outline`] of each, which skips
//! most of it, and what takes the whole spec to work out is worked out for one
//! of the Pods that are [`Alike`].

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use barque_api::json::{mask_reserved, member, without_managed_fields};
use barque_api::k8s_openapi::api::core::v1::{Pod, PodCondition};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use barque_api::{fencing, uniqueness};
use barque_store::Record;
use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use serde_json::Error;
use serde_json::value::RawValue;
use tracing::error;

/// Kinds of Pods that an [`Alike`] remembers. Those of one owner mostly come one
/// after another.
const REMEMBERED: usize = 4_096;

/// Annotation: the cost of deleting a Pod, compared with its siblings.
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// A digest of what [`Alike`] Pods have in common.
type Likeness = [u64; 2];

/// The few fields of a Pod that are asked for at a glance.
#[derive(Debug)]
pub struct Outline {
    /// Only namespace, generation, labels, owners, finalizers, and the times of
    /// creation and deletion.
    pub metadata: ObjectMeta,
    /// `spec.nodeName`, "" if unset.
    pub node_name: String,
    /// Has volumes that are claims, ephemeral or not.
    pub mounts_claims: bool,
    /// If false, [`barque_api::uniqueness::exclusives`] finds nothing.
    pub may_be_unique: bool,
    /// Has claims for devices, its own or one for extended resources.
    pub claims_devices: bool,
    /// `status.phase`, "" if unset.
    pub phase: String,
    /// `status.conditions`.
    pub conditions: Vec<PodCondition>,
    /// `status.nominatedNodeName`, "" if unset.
    pub nominated_node_name: String,
    /// `status.startTime`.
    pub start_time: Option<Time>,
    /// The annotation `pod-deletion-cost`, 0 if it is unset or invalid.
    pub deletion_cost: i32,
    /// The highest restart count among the containers.
    pub restarts: i32,
    /// The highest restart count among the sidecars.
    pub sidecar_restarts: i32,
    likeness: Likeness,
}

/// The members of a JSON object, as texts.
type Members<'a> = BTreeMap<&'a str, &'a RawValue>;

#[derive(Deserialize)]
struct Stored<'a> {
    #[serde(borrow)]
    metadata: Metadata<'a>,
    #[serde(borrow)]
    spec: Option<Members<'a>>,
    #[serde(borrow)]
    status: Option<Status<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    namespace: Option<String>,
    generation: Option<i64>,
    labels: Option<BTreeMap<String, String>>,
    #[serde(borrow)]
    annotations: Option<&'a RawValue>,
    owner_references: Option<Vec<OwnerReference>>,
    finalizers: Option<Vec<String>>,
    creation_timestamp: Option<Time>,
    deletion_timestamp: Option<Time>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status<'a> {
    phase: Option<String>,
    conditions: Option<Vec<PodCondition>>,
    nominated_node_name: Option<String>,
    start_time: Option<Time>,
    #[serde(borrow)]
    allocated_resources: Option<&'a RawValue>,
    #[serde(borrow)]
    resources: Option<&'a RawValue>,
    #[serde(borrow)]
    container_statuses: Option<Vec<Given<'a>>>,
    #[serde(borrow)]
    init_container_statuses: Option<Vec<Given<'a>>>,
    #[serde(borrow)]
    resource_claim_statuses: Option<&'a RawValue>,
    #[serde(borrow)]
    extended_resource_claim_status: Option<&'a RawValue>,
}

/// What a container has been given.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Given<'a> {
    #[serde(borrow)]
    name: Option<&'a RawValue>,
    #[serde(borrow)]
    allocated_resources: Option<&'a RawValue>,
    #[serde(borrow)]
    resources: Option<&'a RawValue>,
    /// No part of the likeness.
    #[serde(skip_serializing)]
    restart_count: Option<i32>,
}

fn most_restarts<'a, 'b: 'a>(statuses: impl Iterator<Item = &'a Given<'b>>) -> i32 {
    statuses.filter_map(|status| status.restart_count).max().unwrap_or(0)
}

fn is_sidecar(status: &Given<'_>, init_containers: &[Members<'_>]) -> bool {
    init_containers.iter().any(|container| {
        let text = |field: &str| container.get(field).map(|text| text.get());
        text("restartPolicy") == Some("\"Always\"") && text("name") == status.name.map(|name| name.get())
    })
}

fn deletion_cost(annotations: &RawValue) -> Option<i32> {
    serde_json::from_slice::<String>(member(annotations.get().as_bytes(), DELETION_COST)?).ok()?.parse().ok()
}

/// Takes a member out and reads it; the default if it is missing or null.
fn take<'a, T: Deserialize<'a> + Default>(members: &mut Members<'a>, name: &str) -> Result<T, Error> {
    let Some(text) = members.remove(name) else { return Ok(T::default()) };
    serde_json::from_str::<Option<T>>(text.get()).map(Option::unwrap_or_default)
}

fn has(members: &Members<'_>, name: &str) -> bool {
    members.get(name).is_some_and(|text| text.get() != "null")
}

/// The store holds only validated objects, so a failure is a bug.
fn reported<T>(record: &Record, read: Result<T, Error>) -> Option<T> {
    read.inspect_err(|error| error!(object = %record.key(), %error, "a stored Pod cannot be decoded")).ok()
}

impl Outline {
    /// That of a Pod, read once for all duties; `None`, and reported, if it
    /// cannot be read.
    pub fn of(record: &Record) -> Option<Arc<Self>> {
        reported(record, record.outline(Self::read))
    }

    fn read(record: &Record) -> Result<Self, Error> {
        // To cut them out takes less than to have the decoder skip them.
        let shorter = without_managed_fields(record.bytes());
        let json = shorter.as_deref().unwrap_or(&record.bytes()[..]);
        // No outline has the name of a reserved key, so none needs unmasking.
        Self::parse(record, json).or_else(|_| Self::parse(record, &mask_reserved(json)))
    }

    fn parse(record: &Record, json: &[u8]) -> Result<Self, Error> {
        let text = std::str::from_utf8(json).map_err(Error::custom)?;
        let Stored { metadata, spec, status } = serde_json::from_str(text)?;
        let (mut spec, status) = (spec.unwrap_or_default(), status.unwrap_or_default());
        let node_name: String = take(&mut spec, "nodeName")?;
        let devices: Vec<&RawValue> = take(&mut spec, "resourceClaims")?;
        // The volume of its token has another name in each Pod.
        let mut volumes: Vec<Members<'_>> = take(&mut spec, "volumes")?;
        let mut containers: Vec<Members<'_>> = take(&mut spec, "containers")?;
        let mut init_containers: Vec<Members<'_>> = take(&mut spec, "initContainers")?;
        for volume in volumes.iter_mut().filter(|volume| !has(volume, "ephemeral")) {
            volume.remove("name");
        }
        for container in containers.iter_mut().chain(&mut init_containers) {
            if !container.get("volumeMounts").is_some_and(|mounts| mounts.get().contains("recursiveReadOnly")) {
                container.remove("volumeMounts");
            }
        }
        let ephemeral = volumes.iter().any(|volume| has(volume, "ephemeral"));
        let name = (ephemeral || !devices.is_empty()).then_some(&*record.key().object.name);
        let mut conditions = status.conditions.unwrap_or_default();
        conditions.shrink_to_fit();
        let resizing = conditions.iter().filter(|condition| condition.type_ == "PodResizePending");
        let resizing: Vec<_> = resizing.map(|condition| (&condition.status, &condition.reason)).collect();
        let common = serde_json::to_vec(&(
            (&metadata.namespace, name, &metadata.labels, metadata.annotations),
            (&spec, &devices, &volumes, &containers, &init_containers),
            (status.allocated_resources, status.resources, status.resource_claim_statuses, resizing),
            (&status.container_statuses, &status.init_container_statuses),
        ))?;
        // Its state is wider than both halves of the digest, so one pass serves them.
        let mut hasher = DefaultHasher::new();
        hasher.write(&common);
        let likeness = [0_u8, 1].map(|half| {
            hasher.write_u8(half);
            hasher.finish()
        });
        let restarts = most_restarts(status.container_statuses.iter().flatten());
        let init_statuses = status.init_container_statuses.iter().flatten();
        let sidecar_restarts = most_restarts(init_statuses.filter(|given| is_sidecar(given, &init_containers)));
        let has_claims = volumes.iter().any(|volume| has(volume, "persistentVolumeClaim"));
        let is_annotated =
            |key: &str| metadata.annotations.is_some_and(|all| member(all.get().as_bytes(), key).is_some());
        let may_be_unique = has_claims
            || [uniqueness::ANNOTATION, fencing::ANNOTATION].into_iter().any(is_annotated)
            || metadata.owner_references.iter().flatten().any(|owner| owner.kind == "StatefulSet");
        Ok(Self {
            metadata: ObjectMeta {
                namespace: metadata.namespace,
                generation: metadata.generation,
                labels: metadata.labels,
                owner_references: metadata.owner_references,
                finalizers: metadata.finalizers,
                creation_timestamp: metadata.creation_timestamp,
                deletion_timestamp: metadata.deletion_timestamp,
                ..ObjectMeta::default()
            },
            node_name,
            mounts_claims: ephemeral || has_claims,
            may_be_unique,
            claims_devices: !devices.is_empty() || status.extended_resource_claim_status.is_some(),
            phase: status.phase.unwrap_or_default(),
            conditions,
            nominated_node_name: status.nominated_node_name.unwrap_or_default(),
            start_time: status.start_time,
            deletion_cost: metadata.annotations.and_then(deletion_cost).unwrap_or(0),
            restarts,
            sidecar_restarts,
            likeness,
        })
    }
}

/// What has been worked out from one Pod and holds for all that are like it.
///
/// Pods are alike if they have the same
/// - namespace, labels and annotations;
/// - spec, but for `nodeName`, `volumeMounts` without `recursiveReadOnly`, and the
///   names of volumes that are not ephemeral;
/// - resources and claims in their status, and verdict about a resize;
/// - name, if they have ephemeral volumes or claims for devices.
pub struct Alike<T>(HashMap<Likeness, T>);

impl<T> Default for Alike<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T> Alike<T> {
    /// The outline of a Pod, and what `of` makes of it or has made of one that
    /// is like it; `None`, and reported, if it cannot be read.
    pub fn get(&mut self, record: &Record, of: fn(&Pod) -> T) -> Option<(Arc<Outline>, &T)> {
        let outline = Outline::of(record)?;
        let likeness = outline.likeness;
        if !self.0.contains_key(&likeness) {
            // Other controllers decode their Pods anyway; that of ReplicaSets reads outlines.
            let is_replica = outline.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "ReplicaSet");
            let pod = reported(record, if is_replica { record.typed_once::<Pod>() } else { record.typed::<Pod>() })?;
            if self.0.len() >= REMEMBERED {
                self.0.clear();
            }
            self.0.insert(likeness, of(&pod));
        }
        Some((outline, self.0.get(&likeness)?))
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Revision};
    use serde_json::{Value, json};

    use super::*;

    const TIME: &str = "2026-01-02T03:04:05Z";

    fn pod(name: &str) -> Value {
        let token = format!("kube-api-access-{name}");
        let container = json!({"name": "main", "image": "i", "volumeMounts": [{"name": token, "mountPath": "/t"}]});
        json!({
            "metadata": {
                "name": name, "namespace": "ns", "uid": name, "generation": 3, "labels": {"app": "\"web\""},
                "annotations": {"a": "b"}, "finalizers": ["f"],
                "creationTimestamp": TIME, "deletionTimestamp": "2026-02-02T03:04:05Z",
                "ownerReferences": [{"apiVersion": "v1", "kind": "X", "name": "x", "uid": "x", "controller": true}],
                "managedFields": [{"manager": "m", "fieldsV1": {"f:spec": {"f:nodeName": {}}}}],
            },
            "spec": {
                "nodeName": format!("node-{name}"), "containers": [container], "initContainers": [container],
                "volumes": [{"name": token, "projected": {"sources": [{"configMap": {"name": "ca"}}]}}],
            },
            "status": {
                "phase": "Running", "startTime": "2026-01-03T03:04:05Z", "nominatedNodeName": "other", "podIP": name,
                "conditions": [{"type": "Ready", "status": "True", "lastProbeTime": null, "lastTransitionTime": TIME}],
                "containerStatuses": [{"name": "main", "containerID": name, "allocatedResources": {"cpu": "1"}}],
            },
        })
    }

    fn record(pod: Value) -> Record {
        let object = Object::from_value(pod).unwrap();
        Record::seal(Key::new("pods", "ns", object.name()), &Draft::encode(&object), Revision(1))
    }

    #[test]
    fn a_pod_with_a_reserved_key_has_an_outline() {
        let mut pod = pod("a");
        let attributes = json!({"$serde_json::private::RawValue": "1"});
        pod["spec"]["volumes"] = json!([{"name": "v", "csi": {"driver": "d", "volumeAttributes": attributes}}]);
        assert_eq!(Outline::of(&record(pod)).unwrap().node_name, "node-a");
    }

    #[test]
    fn an_outline_says_what_the_whole_pod_says() {
        let record = record(pod("a"));
        let (outline, whole) = (Outline::of(&record).unwrap(), record.typed::<Pod>().unwrap());
        let metadata =
            ObjectMeta { name: None, uid: None, resource_version: None, annotations: None, ..whole.metadata.clone() };
        assert_eq!(outline.metadata, metadata);
        assert_eq!(outline.node_name, "node-a");
        let status = whole.status.clone().unwrap();
        assert_eq!(outline.phase, status.phase.unwrap());
        assert_eq!(outline.conditions, status.conditions.unwrap());
        assert_eq!(outline.nominated_node_name, status.nominated_node_name.unwrap());
        assert_eq!(outline.start_time, status.start_time);
    }

    #[test]
    fn restarts_do_not_make_pods_unlike() {
        let mut restarted = pod("a");
        restarted["status"]["containerStatuses"][0]["restartCount"] = json!(3);
        let [before, after] = [pod("a"), restarted].map(|pod| Outline::of(&record(pod)).unwrap());
        assert_eq!((before.restarts, after.restarts), (0, 3));
        assert_eq!(before.likeness, after.likeness);
    }

    #[test]
    fn an_outline_knows_of_claims() {
        for (part, field, value, expected) in [
            ("spec", "volumes", json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]), (true, false)),
            ("spec", "volumes", json!([{"name": "v", "ephemeral": {}}]), (true, false)),
            ("spec", "volumes", json!([{"name": "v", "ephemeral": null}]), (false, false)),
            ("spec", "resourceClaims", json!([{"name": "c"}]), (false, true)),
            ("spec", "resourceClaims", json!([]), (false, false)),
            ("spec", "resourceClaims", Value::Null, (false, false)),
            ("status", "extendedResourceClaimStatus", json!({"resourceClaimName": "c"}), (false, true)),
        ] {
            let mut pod = pod("a");
            pod[part][field] = value;
            let outline = Outline::of(&record(pod)).unwrap();
            assert_eq!((outline.mounts_claims, outline.claims_devices), expected, "{field}");
        }
    }

    #[test]
    fn a_pod_of_a_replica_set_does_not_stay_decoded() {
        for (owner, is_kept) in [("ReplicaSet", false), ("StatefulSet", true)] {
            let mut pod = pod("a");
            pod["metadata"]["ownerReferences"][0]["kind"] = json!(owner);
            let record = record(pod);
            assert!(Alike::<bool>::default().get(&record, |pod| pod.spec.is_some()).is_some_and(|found| *found.1));
            assert_eq!(record.is_typed(), is_kept, "{owner}");
        }
    }

    #[test]
    fn of_pods_that_are_alike_one_is_decoded() {
        let mut alike = Alike::<String>::default();
        let mut decoded = |pod: Value| {
            let found = alike.get(&record(pod), |pod| pod.metadata.name.clone().unwrap());
            found.unwrap().1.clone()
        };
        assert_eq!([decoded(pod("a")), decoded(pod("b"))], ["a", "a"]);
        let mut other = pod("c");
        other["spec"]["volumes"][0]["projected"]["sources"][0]["configMap"]["name"] = json!("another");
        assert_eq!(decoded(other), "c");
    }
}
