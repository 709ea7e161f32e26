//! A volume for a claim: a directory on the node that its Pod was given.

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::PersistentVolumeClaimSpec;
use barque_api::k8s_openapi::api::storage::v1::StorageClass;
use barque_api::node_volumes::{DIRECTORY, FINALIZER, NODE, PROVISIONER};
use barque_runtime::{EventType, Reconcile, ReconcileContext};
use serde_json::{Value, json};

use super::NODES;
use super::first_use::UNUSED;
use crate::binder::{CLAIMS, Claim, PROVISIONED_BY, SELECTED_NODE, VOLUMES, note, patched};
use crate::indexes::Typed;
use crate::patch;

/// Makes the volume if it is not there yet. The binder does the rest.
pub fn provision(
    context: &ReconcileContext,
    claim: &Claim,
    spec: &PersistentVolumeClaimSpec,
    class: &Typed<StorageClass>,
) -> Reconcile {
    let name = format!("pvc-{}", claim.record.uid());
    if context.snapshot.find(VOLUMES, "", &name).is_some() {
        return Reconcile::done();
    }
    let selected = claim.record.object().annotation(SELECTED_NODE);
    if selected.is_none() && class.value.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer") {
        return Reconcile::done();
    }
    if let Some(why) = unsupported(spec, &class.value) {
        return failed(claim, class, &why);
    }
    let Some(node) = selected else {
        return failed(claim, class, "the volumes of this provisioner need volumeBindingMode WaitForFirstConsumer");
    };
    let place = context.snapshot.find(NODES, "", node);
    let directory = place.and_then(|node| node.object().annotation(DIRECTORY)).filter(|path| !path.is_empty());
    let (Some(place), Some(directory)) = (place, directory) else {
        // The scheduler is to choose again.
        let why = if place.is_none() {
            format!("node {node:?} not found")
        } else {
            format!("node {node:?} does not offer volumes")
        };
        let mut reconcile = failed(claim, class, &why);
        let patch = json!({"metadata": {"annotations": {SELECTED_NODE: null}}});
        reconcile.writes.push(patched(CLAIMS, &claim.record, patch));
        return reconcile;
    };
    let hostname = place.object().label("kubernetes.io/hostname").unwrap_or(node);
    let object = claim.record.object();
    let key = &claim.record.key().object;
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {
            "name": name, "finalizers": [FINALIZER],
            "annotations": {PROVISIONED_BY: PROVISIONER, NODE: node, UNUSED: "true"},
        },
        "spec": {
            "capacity": {"storage": object.get(&["spec", "resources", "requests", "storage"])},
            "accessModes": spec.access_modes,
            "persistentVolumeReclaimPolicy": class.value.reclaim_policy.as_deref().unwrap_or("Delete"),
            "storageClassName": &*class.record.key().object.name,
            "volumeMode": "Filesystem",
            "local": {"path": format!("{}/{name}", directory.trim_end_matches('/'))},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                {"key": "kubernetes.io/hostname", "operator": "In", "values": [hostname]},
            ]}]}},
            "claimRef": {
                "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": &*key.namespace, "name": &*key.name,
                "uid": claim.record.uid(), "resourceVersion": claim.record.revision().to_string(),
            },
        },
    });
    let text = format!("Successfully provisioned volume {name}");
    Reconcile {
        writes: vec![patch::create(VOLUMES, Object::from_value(volume).unwrap_or_default())],
        events: vec![note(claim, EventType::Normal, "ProvisioningSucceeded", text)],
        ..Reconcile::default()
    }
}

/// What a claim or its class asks for that a directory cannot be.
fn unsupported(spec: &PersistentVolumeClaimSpec, class: &StorageClass) -> Option<String> {
    let shared =
        spec.access_modes.iter().flatten().find(|mode| !matches!(&***mode, "ReadWriteOnce" | "ReadWriteOncePod"));
    if let Some(mode) = shared {
        return Some(format!("access mode {mode} is not supported: the volume is a directory of one node"));
    }
    let problem = if spec.volume_mode.as_deref() == Some("Block") {
        "block volumes are not supported"
    } else if spec.selector.is_some() {
        "claim.spec.selector is not supported"
    } else if spec.data_source.is_some() || spec.data_source_ref.is_some() {
        "volumes cannot be made from another source"
    } else if spec.volume_attributes_class_name.as_ref().is_some_and(|name| !name.is_empty()) {
        "volume attributes classes are not supported"
    } else if class.mount_options.as_ref().is_some_and(|options| !options.is_empty()) {
        "mount options are not supported"
    } else if class.parameters.as_ref().is_some_and(|parameters| !parameters.is_empty()) {
        "the class has parameters, of which this provisioner knows none"
    } else {
        return None;
    };
    Some(problem.to_owned())
}

fn failed(claim: &Claim, class: &Typed<StorageClass>, why: &str) -> Reconcile {
    let class: Value = json!(&*class.record.key().object.name);
    let text = format!("failed to provision volume with StorageClass {class}: {why}");
    Reconcile { events: vec![note(claim, EventType::Warning, "ProvisioningFailed", text)], ..Reconcile::default() }
}
