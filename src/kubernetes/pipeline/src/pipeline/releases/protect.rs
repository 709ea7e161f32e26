//! What pruning and rollbacks leave alone, because data would be lost or others rely on it.

use std::collections::HashMap;
use std::sync::Arc;

use barque_api::manifest::runs_first;
use barque_api::resource::split_api_version;
use barque_api::{Object, Registry, crd};
use barque_store::tables::DecodeError;
use barque_store::{Record, Snapshot};
use serde_json::Value;

use super::health::JOBS;
use super::record::all_heads;
use crate::admission::NAMESPACES;

pub const CLAIMS: &str = "persistentvolumeclaims";
const STATEFUL_SETS: &str = "statefulsets.apps";
const RESOURCE_POLICY: &str = "helm.sh/resource-policy";
const RETENTION: &str = "persistentVolumeClaimRetentionPolicy";

const SHARED: &str = "another release has applied it";

/// Whether a resource's objects run until they are removed.
pub fn is_lasting(storage: &str) -> bool {
    matches!(storage, "deployments.apps" | STATEFUL_SETS | "daemonsets.apps")
}

/// Whether a Job has completed or failed.
pub fn has_finished(job: &Object) -> bool {
    job.has_condition("Complete", "True") || job.has_condition("Failed", "True")
}

/// Why a rollback must not update an object, or create it again, if so.
pub fn against_writing(storage: &str, restored: &Object) -> Option<&'static str> {
    match storage {
        CLAIMS | "persistentvolumes" => Some("it holds data"),
        crd::STORAGE => Some("an earlier schema would drop fields of its objects"),
        JOBS => Some("a rollback runs no Job again"),
        "pods" if matches!(restored.text(&["spec", "restartPolicy"]), "Never" | "OnFailure") => {
            Some("a rollback runs no task again")
        }
        _ => None,
    }
}

/// Why a rollback must not restore a Compose service, if its data has since moved from an anonymous volume to a claim.
pub fn against_detaching(restored: &Object, live: &Object) -> Option<&'static str> {
    let source = ["spec", "template", "metadata", "annotations", barque_api::compose::POPULATE_FROM];
    let (before, volumes) = (restored.get(&["spec", "template"])?, live.get(&["spec", "template", "spec", "volumes"])?);
    let mut claims =
        volumes.as_array()?.iter().filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str());
    let has_moved = live.get(&source).is_some_and(|from| restored.get(&source) != Some(from));
    (has_moved && claims.any(|claim| !mentions(before, claim)))
        .then_some("its data has moved to a claim, and it would start without that")
}

/// Why a rollback must not delete what a revision has created, beyond [`against_deleting`].
pub fn against_undoing(storage: &str, live: &Object) -> Option<&'static str> {
    let has_started = live.get(&["status", "startTime"]).is_some() && !live.has_condition("Failed", "True");
    (storage == JOBS && has_started).then_some("it has started, and must not run twice")
}

/// Why the removal of a whole release must not delete an object, beyond [`against_deleting`].
pub fn against_removing(storage: &str, live: &Object) -> Option<&'static str> {
    let has_run =
        storage == JOBS && live.has_condition("Complete", "True") && runs_first(&Value::Object(live.0.clone()));
    has_run.then_some("it has run on the data that stays, and must not run again")
}

/// Why an object must not be deleted, as far as the object itself shows.
pub fn against_deleting(storage: &str, object: &Object) -> Option<&'static str> {
    match storage {
        NAMESPACES | crd::STORAGE => Some("it holds other objects"),
        CLAIMS
        | "persistentvolumes"
        | "volumesnapshots.snapshot.storage.k8s.io"
        | "volumesnapshotcontents.snapshot.storage.k8s.io" => Some("it holds data"),
        STATEFUL_SETS if object.text(&["spec", RETENTION, "whenDeleted"]) == "Delete" => {
            Some("its claims would be deleted with it")
        }
        _ if object.text(&["metadata", "annotations", RESOURCE_POLICY]).trim().eq_ignore_ascii_case("keep") => {
            Some("its helm.sh/resource-policy is keep")
        }
        _ => None,
    }
}

/// Keeps the size of a StatefulSet that would lose claims by being restored, and says why.
pub fn keep_size(storage: &str, restored: &mut Object, live: &Object) -> Option<&'static str> {
    let deletes = |set: &Object| set.text(&["spec", RETENTION, "whenScaled"]) == "Delete";
    let range = |set: &Object| {
        let start = set.integer(&["spec", "ordinals", "start"]).unwrap_or(0);
        (start, start + set.integer(&["spec", "replicas"]).unwrap_or(1))
    };
    let (new, old) = (range(restored), range(live));
    if storage != STATEFUL_SETS || !(deletes(restored) || deletes(live)) || (new.0 <= old.0 && new.1 >= old.1) {
        return None;
    }
    for field in ["replicas", "ordinals"] {
        match live.get(&["spec", field]) {
            Some(value) => restored.set(&["spec", field], value.clone()),
            None => drop(restored.remove(&["spec", field])),
        }
    }
    Some("it was not scaled down, which would delete claims")
}

/// Whether a name occurs as a string in a value, as in a reference to a ConfigMap.
pub fn mentions(value: &Value, name: &str) -> bool {
    match value {
        Value::String(text) => text == name,
        Value::Array(items) => items.iter().any(|item| mentions(item, name)),
        Value::Object(fields) => fields.values().any(|field| mentions(field, name)),
        _ => false,
    }
}

/// The objects that other objects protect, by uid.
pub struct Protected {
    /// From deletion.
    reasons: HashMap<String, String>,
    /// When another release last applied each, in Unix seconds.
    shared: HashMap<String, i64>,
}

impl Protected {
    /// For the release of this namespace and name. It reads all claims and releases.
    pub fn new(snapshot: &Snapshot, registry: &Registry, namespace: &str, name: &str) -> Result<Self, DecodeError> {
        let mut reasons = HashMap::new();
        let mut dependents: Vec<Arc<Record>> =
            snapshot.list(CLAIMS, None).chain(snapshot.list(NAMESPACES, None)).cloned().collect();
        while let Some(dependent) = dependents.pop() {
            for owner in dependent.object_once().owner_references() {
                let (group, version) = split_api_version(&owner.api_version);
                let row = registry.by_kind(group, version, &owner.kind);
                // A Pod's own claims are ephemeral.
                if row.is_some_and(|row| &*row.storage == "pods") || reasons.contains_key(&owner.uid) {
                    continue;
                }
                if let Some(row) = row {
                    let namespace = if row.namespaced { &*dependent.key().object.namespace } else { "" };
                    dependents.extend(snapshot.find(&row.storage, namespace, &owner.name).cloned());
                }
                reasons.insert(owner.uid, "it owns a claim or a namespace".to_owned());
            }
        }
        let heads = all_heads(snapshot)?;
        let others = heads.into_iter().filter(|other| other.namespace != namespace || other.name != name);
        let mut shared = HashMap::new();
        for other in others {
            for member in other.objects.into_iter().filter(|member| member.applied) {
                let time = shared.entry(member.uid).or_insert(other.created);
                *time = other.created.max(*time);
            }
        }
        Ok(Self { reasons, shared })
    }

    /// Why a change to an object must not be undone, if so. `since` is the time of that change, if the release still
    /// has the object: one that applied it only earlier does not rely on the change.
    pub fn against_changing(&self, record: &Record, since: Option<i64>) -> Option<&'static str> {
        self.shared.get(record.uid()).filter(|time| Some(**time) >= since).map(|_| SHARED)
    }

    /// Why an object must not be deleted, if so.
    pub fn reason(&self, record: &Record) -> Option<&str> {
        against_deleting(&record.key().resource, &record.object_once())
            .or_else(|| self.reasons.get(record.uid()).map(String::as_str))
            .or_else(|| self.against_changing(record, None))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn set(replicas: u32, policy: &str) -> Object {
        let spec = json!({"replicas": replicas, RETENTION: {"whenScaled": policy, "whenDeleted": policy}});
        Object::from_value(json!({"spec": spec})).unwrap()
    }

    #[test]
    fn a_statefulset_that_deletes_its_claims_is_neither_deleted_nor_scaled_down() {
        for (restored, live, expected) in [
            (set(1, "Delete"), set(3, "Retain"), 3),
            (set(1, "Retain"), set(3, "Delete"), 3),
            (set(1, "Retain"), set(3, "Retain"), 1),
            (set(5, "Delete"), set(3, "Delete"), 5),
        ] {
            let mut restored = restored;
            assert_eq!(keep_size(STATEFUL_SETS, &mut restored, &live).is_some(), expected == 3);
            assert_eq!(restored.integer(&["spec", "replicas"]), Some(expected));
        }
        assert!(against_deleting(STATEFUL_SETS, &set(1, "Delete")).is_some());
        assert!(against_deleting(STATEFUL_SETS, &set(1, "Retain")).is_none());
        assert!(against_deleting(CLAIMS, &Object::default()).is_some());
        assert!(against_deleting("volumesnapshots.snapshot.storage.k8s.io", &Object::default()).is_some());
    }

    #[test]
    fn a_service_does_not_go_back_to_before_its_data_moved() {
        let service = |annotations: Value, volumes: Value| {
            let template = json!({"metadata": {"annotations": annotations}, "spec": {"volumes": volumes}});
            Object::from_value(json!({"spec": {"template": template}})).unwrap()
        };
        let (claim, before) =
            (json!([{"persistentVolumeClaim": {"claimName": "data"}}]), service(json!({}), json!([])));
        let moved = service(json!({barque_api::compose::POPULATE_FROM: "uid"}), claim.clone());
        assert!(against_detaching(&before, &moved).is_some());
        assert_eq!(against_detaching(&moved, &moved), None);
        assert_eq!(against_detaching(&before, &service(json!({}), claim)), None);
    }
}
