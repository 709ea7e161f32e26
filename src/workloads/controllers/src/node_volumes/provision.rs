//! A volume for a claim: a directory on the node that its Pod was given.

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::PersistentVolumeClaimSpec;
use barque_api::k8s_openapi::api::storage::v1::StorageClass;
use barque_api::node_volumes::{DIRECTORY, ENFORCE_SIZE, FINALIZER, NODE, PROVISIONER, UNUSED};
use barque_api::volume_import::Import;
use barque_api::volume_restore::{self, Phase, Restore, SOURCE_GROUP, SOURCE_KIND};
use barque_runtime::{EventNote, EventType, Reconcile, ReconcileContext, Snapshot};
use serde_json::{Value, json};

use super::NODES;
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
    if !is_due(&context.snapshot, claim, &class.value) {
        return Reconcile::done();
    }
    let import = Import::of(claim.record.object());
    if import.as_ref().is_some_and(|import| import.filled.is_none()) {
        let why = "the import of its files has not ended; wait for it, repeat its command, or delete the claim";
        return failed(claim, class, why);
    }
    let selected = import.as_ref().map(|import| &*import.node).or(claim.record.object().annotation(SELECTED_NODE));
    let restore = match restore_of(context, claim, spec) {
        Ok(restore) => restore,
        Err(why) => return failed(claim, class, why),
    };
    let mut rest = spec.clone();
    if restore.is_some() {
        (rest.data_source, rest.data_source_ref) = (None, None);
    }
    if let Some(why) = unsupported(&rest, &class.value) {
        return failed(claim, class, &why);
    }
    let enforces_size = match class.record.object().annotation(ENFORCE_SIZE) {
        None | Some("false") => false,
        Some("true") => true,
        Some(other) => return failed(claim, class, &format!("{ENFORCE_SIZE} must be true or false, not {other:?}")),
    };
    let Some(node) = selected else {
        return failed(claim, class, "the volumes of this provisioner need volumeBindingMode WaitForFirstConsumer");
    };
    let place = context.snapshot.find(NODES, "", node);
    let directory = place.and_then(|node| node.object().annotation(DIRECTORY)).filter(|path| !path.is_empty());
    // Such a node would start the Pod on an empty directory.
    let cannot_restore =
        restore.is_some() && place.is_some_and(|it| it.object().label(volume_restore::NODE_LABEL).is_none());
    let (Some(place), Some(directory), false) = (place, directory, cannot_restore) else {
        // The scheduler is to choose again.
        let why = if place.is_none() {
            format!("node {node:?} not found")
        } else if cannot_restore {
            format!("node {node:?} cannot restore backups; upgrade its agent")
        } else {
            format!("node {node:?} does not offer volumes")
        };
        let mut reconcile = failed(claim, class, &why);
        // No other node has the imported files.
        if import.is_none() {
            let patch = json!({"metadata": {"annotations": {SELECTED_NODE: null}}});
            reconcile.writes.push(patched(CLAIMS, &claim.record, patch));
        }
        return reconcile;
    };
    let hostname = place.object().label("kubernetes.io/hostname").unwrap_or(node);
    let mut volume = new_volume(claim, spec, class, PROVISIONER, FINALIZER);
    let path = format!("{}/{}", directory.trim_end_matches('/'), volume.name());
    volume.set(&["metadata", "annotations", NODE], json!(node));
    if enforces_size {
        volume.set(&["metadata", "annotations", ENFORCE_SIZE], json!("true"));
    }
    volume.set(&["spec", "local"], json!({"path": path}));
    let on_node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [hostname]});
    let terms = json!([{"matchExpressions": [on_node]}]);
    volume.set(&["spec", "nodeAffinity"], json!({"required": {"nodeSelectorTerms": terms}}));
    if import.is_some() {
        // It has data, so no agent may create it empty.
        volume.remove(&["metadata", "annotations", UNUSED]);
    }
    if let Some(restore) = restore {
        volume = restore.applied_to(&volume);
    }
    create(claim, volume)
}

/// The restore that a claim's data source asks for. It can only name a claim of its own namespace.
fn restore_of(
    context: &ReconcileContext,
    claim: &Claim,
    spec: &PersistentVolumeClaimSpec,
) -> Result<Option<Restore>, &'static str> {
    let source = spec.data_source_ref.as_ref();
    let Some(source) = source.filter(|it| it.api_group.as_deref() == Some(SOURCE_GROUP) && it.kind == SOURCE_KIND)
    else {
        return Ok(None);
    };
    let (name, backup) = source.name.split_once('@').map_or((&*source.name, None), |(name, id)| (name, Some(id)));
    let is_id = |id: &str| (8..=64).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !barque_api::names::dns_subdomain(name).is_empty() || !backup.is_none_or(is_id) || source.namespace.is_some() {
        return Err("the name of a VolumeBackup must be CLAIM or CLAIM@ID, without a namespace");
    }
    let namespace = context.snapshot.find("namespaces", "", &claim.record.key().object.namespace);
    let repository = volume_restore::repository(namespace.ok_or("its namespace does not exist")?.object(), name);
    let mut restore = Restore::new(claim.record.uid().to_owned(), Phase::Filling, repository);
    restore.backup = backup.map(str::to_owned);
    Ok(Some(restore))
}

fn volume_name(claim: &Claim) -> String {
    barque_api::node_volumes::volume_name(claim.record.uid())
}

/// Whether the claim has no volume yet, and does not wait for its first Pod.
pub fn is_due(snapshot: &Snapshot, claim: &Claim, class: &StorageClass) -> bool {
    let waits = class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
        && claim.record.object().annotation(SELECTED_NODE).is_none();
    !waits && snapshot.find(VOLUMES, "", &volume_name(claim)).is_none()
}

/// An unused volume for the claim, still without a source.
pub fn new_volume(
    claim: &Claim,
    spec: &PersistentVolumeClaimSpec,
    class: &Typed<StorageClass>,
    provisioner: &str,
    finalizer: &str,
) -> Object {
    let object = claim.record.object();
    let key = &claim.record.key().object;
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {
            "name": volume_name(claim), "finalizers": [finalizer],
            "annotations": {PROVISIONED_BY: provisioner, UNUSED: "true"},
        },
        "spec": {
            "capacity": {"storage": object.get(&["spec", "resources", "requests", "storage"])},
            "accessModes": spec.access_modes,
            "persistentVolumeReclaimPolicy": class.value.reclaim_policy.as_deref().unwrap_or("Delete"),
            "storageClassName": &*class.record.key().object.name,
            "volumeMode": "Filesystem",
            "claimRef": {
                "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": &*key.namespace, "name": &*key.name,
                "uid": claim.record.uid(), "resourceVersion": claim.record.revision().to_string(),
            },
        },
    });
    Object::from_value(volume).unwrap_or_default()
}

/// Creates the claim's volume, with an event.
pub fn create(claim: &Claim, volume: Object) -> Reconcile {
    Reconcile { writes: vec![patch::create(VOLUMES, volume)], events: vec![success(claim)], ..Reconcile::default() }
}

pub fn success(claim: &Claim) -> EventNote {
    let text = format!("Successfully provisioned volume {}", volume_name(claim));
    note(claim, EventType::Normal, "ProvisioningSucceeded", text)
}

/// What a claim or its class asks for that a directory cannot be.
fn unsupported(spec: &PersistentVolumeClaimSpec, class: &StorageClass) -> Option<String> {
    let shared =
        spec.access_modes.iter().flatten().find(|mode| !matches!(&***mode, "ReadWriteOnce" | "ReadWriteOncePod"));
    if let Some(mode) = shared {
        return Some(format!("access mode {mode} is not supported: the volume is a directory of one node"));
    }
    let problem = if let Some(problem) = unsupported_claim(spec) {
        problem
    } else if class.mount_options.as_ref().is_some_and(|options| !options.is_empty()) {
        "mount options are not supported"
    } else if class.parameters.as_ref().is_some_and(|parameters| !parameters.is_empty()) {
        "this provisioner supports no StorageClass parameters"
    } else {
        return None;
    };
    Some(problem.to_owned())
}

/// What a claim asks for that no directory can be, wherever it is.
pub fn unsupported_claim(spec: &PersistentVolumeClaimSpec) -> Option<&'static str> {
    if spec.volume_mode.as_deref() == Some("Block") {
        Some("block volumes are not supported")
    } else if spec.selector.is_some() {
        Some("claim.spec.selector is not supported")
    } else if spec.data_source.is_some() || spec.data_source_ref.is_some() {
        Some("volume data sources are not supported")
    } else if spec.volume_attributes_class_name.as_ref().is_some_and(|name| !name.is_empty()) {
        Some("volume attributes classes are not supported")
    } else {
        None
    }
}

/// The event of a claim that gets no volume.
pub fn failed(claim: &Claim, class: &Typed<StorageClass>, why: &str) -> Reconcile {
    Reconcile { events: vec![failure(claim, class, why)], ..Reconcile::default() }
}

pub fn failure(claim: &Claim, class: &Typed<StorageClass>, why: &str) -> EventNote {
    let class: Value = json!(&*class.record.key().object.name);
    let text = format!("failed to provision volume with StorageClass {class}: {why}");
    note(claim, EventType::Warning, "ProvisioningFailed", text)
}
