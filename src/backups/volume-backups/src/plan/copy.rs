//! Cuts a copy of a cluster off from the storage and the names of its original. Pure.

use std::collections::BTreeSet;

use barque_api::{Object, node_volumes, rbd};
use barque_backup::History;
use barque_store::tables::{DecodeError, registry};
use barque_store::{Op, Snapshot};
use serde_json::{Value, json};

use super::PlanRequest;
use crate::claims::VOLUMES;
use crate::record::message;
use crate::uncovered;

/// With these, the copy would delete or detach what the original uses. The plan puts the bound volumes back.
const DROPPED: [&str; 5] = [
    VOLUMES,
    "volumeattachments.storage.k8s.io",
    "volumesnapshotcontents.snapshot.storage.k8s.io",
    registry::PUBLISHED_NAMES.resource,
    registry::PUBLISHED_HOOKS.resource,
];
const KEPT_FIELDS: [&str; 6] =
    ["accessModes", "capacity", "claimRef", "persistentVolumeReclaimPolicy", "storageClassName", "volumeMode"];

pub fn changes(snapshot: &Snapshot, request: &PlanRequest) -> Result<Vec<Op>, DecodeError> {
    let mut history = History::of(snapshot)?;
    history.copy_of = Some(request.config.s3.as_ref().map_or_else(String::new, |s3| s3.location()));
    let dropped = DROPPED.iter().flat_map(|resource| snapshot.list(resource, None));
    let dropped = dropped.chain(snapshot.find("secrets", rbd::SECRET_NAMESPACE, rbd::SECRET_NAME));
    Ok(dropped.map(|record| Op::Delete(record.key().clone())).chain([history.put()]).collect())
}

/// Storage that Pods name themselves cannot be replaced.
pub fn warnings(snapshot: &Snapshot) -> Vec<String> {
    let places = snapshot.list("pods", None).flat_map(|pod| uncovered::places(&pod.object_once()));
    let shared: BTreeSet<String> = places.filter(|place| !place.starts_with('/')).collect();
    shared
        .iter()
        .map(|it| format!("Pods mount {} without a claim: keep the copy from reaching it", message(it)))
        .collect()
}

/// A volume on network storage as a node-local one that has no node yet.
pub fn as_node_local(volume: &Object) -> Object {
    let kept =
        KEPT_FIELDS.iter().filter_map(|field| Some(((*field).to_owned(), volume.get(&["spec", field])?.clone())));
    let mut local = volume.clone();
    local.set(&["spec"], Value::Object(kept.collect()));
    local.set(&["spec", "local", "path"], json!(format!("/{}", volume.name())));
    local.set(&["metadata", "finalizers"], json!([node_volumes::FINALIZER, "kubernetes.io/pv-protection"]));
    local.set(&["metadata", "annotations"], json!({"pv.kubernetes.io/provisioned-by": node_volumes::PROVISIONER}));
    // They may tie it to a zone.
    local.remove(&["metadata", "labels"]);
    local
}
