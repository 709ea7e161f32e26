//! What the provisioners of network volumes share, also with those in other crates.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec};
use barque_api::k8s_openapi::api::storage::v1::StorageClass;
use barque_api::node_volumes::UNUSED;
use barque_runtime::{EventNote, EventType, Reconcile, Snapshot};
use serde_json::{Value, json};

use super::provision;
pub use super::provision::unsupported_claim;
pub use crate::binder::{CLAIMS, CLASSES, VOLUMES, patched};
use crate::binder::{Claim, class, class_of_claim};
use crate::indexes::decode;
use crate::patch::delete;
pub use crate::patch::{create, delete_with, note};

/// Annotation of a class that the leader created. It replaces no other.
const FROM_SETTING: &str = "barque.dev/from-setting";

/// A claim that needs its volume now.
pub struct Request {
    /// Of the claim.
    pub spec: PersistentVolumeClaimSpec,
    /// Of its class.
    pub parameters: BTreeMap<String, String>,
    /// Its volume, still without a source.
    pub volume: Object,
    /// The event once that is created.
    pub success: EventNote,
    /// The event otherwise. The cause is to be appended to its message.
    pub failure: EventNote,
}

/// Those for one provisioner, whose volumes get this finalizer.
pub fn requests(snapshot: &Snapshot, provisioner: &str, finalizer: &str) -> Vec<Request> {
    if snapshot.list(CLASSES, None).all(|class| class.object().text(&["provisioner"]) != provisioner) {
        return Vec::new();
    }
    let request = |claim: Claim| {
        let spec = claim.value.spec.as_ref().filter(|spec| spec.volume_name.as_deref().is_none_or(str::is_empty))?;
        let class = class(snapshot, class_of_claim(&claim)?).filter(|it| it.value.provisioner == provisioner)?;
        if claim.value.metadata.deletion_timestamp.is_some() || !provision::is_due(snapshot, &claim, &class.value) {
            return None;
        }
        let mut volume = provision::new_volume(&claim, spec, &class, provisioner, finalizer);
        // Only the first use of a directory is tracked.
        volume.remove(&["metadata", "annotations", UNUSED]);
        apply_class(&mut volume, &class.value);
        let (success, failure) = (provision::success(&claim), provision::failure(&claim, &class, ""));
        let parameters = class.value.parameters.clone().unwrap_or_default();
        Some(Request { spec: spec.clone(), parameters, volume, success, failure })
    };
    // The binder annotates a claim once it has found that no existing volume fits.
    let handed_over = snapshot
        .list(CLAIMS, None)
        .filter(|claim| claim.object().annotation("volume.kubernetes.io/storage-provisioner") == Some(provisioner));
    handed_over.filter_map(|record| request(decode::<PersistentVolumeClaim>(Arc::clone(record))?)).collect()
}

/// Gives a volume its class's `mountOptions`, and its `allowedTopologies`: the nodes that can reach the storage.
pub(super) fn apply_class(volume: &mut Object, class: &StorageClass) {
    if let Some(options) = &class.mount_options {
        volume.set(&["spec", "mountOptions"], json!(options));
    }
    let terms = class.allowed_topologies.iter().flatten().map(|term| {
        let labels = term.match_label_expressions.iter().flatten();
        let expressions: Vec<Value> =
            labels.map(|label| json!({"key": label.key, "operator": "In", "values": label.values})).collect();
        json!({"matchExpressions": expressions})
    });
    let terms: Vec<Value> = terms.collect();
    if !terms.is_empty() {
        volume.set(&["spec", "nodeAffinity"], json!({"required": {"nodeSelectorTerms": terms}}));
    }
}

/// Creates the class that a setting stands for, or replaces its parameters. Users' other changes to it stay.
/// `wanted` has at least its name and provisioner, and `value` is the setting's, for an event.
pub fn keep_class(
    snapshot: &Snapshot,
    wanted: Value,
    setting: &str,
    value: &str,
    is_current: impl FnOnce(&StorageClass) -> bool,
) -> Reconcile {
    let mut wanted = Object::from_value(wanted).unwrap_or_default();
    let Some(existing) = class(snapshot, wanted.name()) else {
        wanted.set(&["apiVersion"], json!("storage.k8s.io/v1"));
        wanted.set(&["kind"], json!("StorageClass"));
        wanted.set(&["metadata", "annotations"], json!({FROM_SETTING: setting}));
        wanted.set(&["reclaimPolicy"], json!("Delete"));
        wanted.set(&["volumeBindingMode"], json!("Immediate"));
        wanted.set(&["allowVolumeExpansion"], json!(true));
        return Reconcile::write(create(CLASSES, wanted));
    };
    let object = existing.record.object();
    let has_provisioner = existing.value.provisioner == wanted.text(&["provisioner"]);
    if (has_provisioner && is_current(&existing.value)) || object.is_terminating() {
        return Reconcile::done();
    }
    if !has_provisioner || object.annotation(FROM_SETTING) != Some(setting) {
        let text =
            format!("{setting} is {value}, but this class was not created from it; delete the class to apply it");
        let events = vec![note(CLASSES, &existing.record, EventType::Warning, "SettingIgnored", text)];
        return Reconcile { events, ..Reconcile::default() };
    }
    // Parameters are immutable.
    let mut replacement = Object::clone(object);
    replacement.metadata_mut().retain(|field, _| matches!(field.as_str(), "name" | "labels" | "annotations"));
    replacement.set(&["parameters"], json!(wanted.get(&["parameters"])));
    Reconcile { writes: vec![delete(CLASSES, &existing.record), create(CLASSES, replacement)], ..Reconcile::default() }
}
