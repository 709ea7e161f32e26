//! A claim's way to its volume.

use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::PersistentVolume;
use barque_api::k8s_openapi::api::storage::v1::StorageClass;
use barque_runtime::{EventType, Reconcile, ReconcileContext, Write};
use serde_json::{Value, json};

use super::{
    BIND_COMPLETED, BOUND_BY_CONTROLLER, CLAIMS, CLASSES, Claim, DEFAULT_CLASS, NO_PROVISIONER, PROVISIONER,
    SELECTED_NODE, VOLUMES, Volume, class, class_of_claim, fit, is_for, note, patched, reference, status,
};
use crate::indexes::{Indexes, Typed, decode};
use crate::pods;

pub fn reconcile(context: &ReconcileContext, indexes: &Indexes, claim: &Claim) -> Reconcile {
    if let Some(write) = default_class(context, claim) {
        return Reconcile::write(write);
    }
    let named = claim.value.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
    let volume = context.snapshot.find(VOLUMES, "", named);
    let volume = volume.and_then(|record| decode::<PersistentVolume>(Arc::clone(record)));
    if claim.record.object().annotation(BIND_COMPLETED).is_some() {
        return bound(claim, named, volume);
    }
    if claim.value.metadata.deletion_timestamp.is_some() {
        return Reconcile::done();
    }
    if named.is_empty() { search(context, indexes, claim) } else { named_volume(claim, named, volume) }
}

fn pending(claim: &Claim) -> Reconcile {
    let writes = status(CLAIMS, &claim.record, json!({"phase": "Pending"}));
    Reconcile { writes: writes.into_iter().collect(), ..Reconcile::default() }
}

fn tell(mut reconcile: Reconcile, claim: &Claim, kind: EventType, reason: &'static str, text: String) -> Reconcile {
    reconcile.events.push(note(claim, kind, reason, text));
    reconcile
}

/// A claim that names no class gets the default one, also later.
fn default_class(context: &ReconcileContext, claim: &Claim) -> Option<Write> {
    let spec = claim.value.spec.as_ref()?;
    let chosen = class_of_claim(claim).is_some() || spec.volume_name.as_ref().is_some_and(|name| !name.is_empty());
    if chosen || claim.value.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let defaults =
        context.snapshot.list(CLASSES, None).filter(|record| record.object().annotation(DEFAULT_CLASS) == Some("true"));
    // The newest; among equals the first by name.
    let newest = defaults.filter_map(|record| decode::<StorageClass>(Arc::clone(record))).max_by(|a, b| {
        let created = |class: &Typed<StorageClass>| class.value.metadata.creation_timestamp.as_ref().map(|time| time.0);
        created(a).cmp(&created(b)).then_with(|| b.record.key().object.name.cmp(&a.record.key().object.name))
    })?;
    let name = &*newest.record.key().object.name;
    Some(patched(CLAIMS, &claim.record, json!({"spec": {"storageClassName": name}})))
}

/// Looks for a volume for a claim that names none.
fn search(context: &ReconcileContext, indexes: &Indexes, claim: &Claim) -> Reconcile {
    let name = class_of_claim(claim).unwrap_or_default();
    let class = class(&context.snapshot, name);
    let late =
        class.as_ref().and_then(|class| class.value.volume_binding_mode.as_deref()) == Some("WaitForFirstConsumer");
    let waits = late && claim.record.object().annotation(SELECTED_NODE).is_none();
    let name_of_claim = &claim.record.key().object;
    let mut volumes = indexes.volumes_for(context, Some(name_of_claim));
    volumes.extend(indexes.volumes_for(context, None));
    if let Some(volume) = fit::best(volumes, claim, late) {
        return bind(claim, &volume);
    }
    let normal = EventType::Normal;
    if waits {
        let (reason, text) = awaited(context, indexes, claim);
        return tell(pending(claim), claim, normal, reason, text);
    }
    if name.is_empty() {
        let text = "no persistent volumes available for this claim and no storage class is set".to_owned();
        return tell(pending(claim), claim, normal, "FailedBinding", text);
    }
    let Some(class) = class else {
        let text = format!("storageclass.storage.k8s.io {name:?} not found");
        return tell(pending(claim), claim, EventType::Warning, "ProvisioningFailed", text);
    };
    let provisioner = class.value.provisioner.as_str();
    if provisioner == NO_PROVISIONER {
        let text = format!("no volume plugin matched name: {provisioner}");
        return tell(pending(claim), claim, EventType::Warning, "ProvisioningFailed", text);
    }
    let mut reconcile = pending(claim);
    let asked = PROVISIONER.iter().all(|key| claim.record.object().annotation(key) == Some(provisioner));
    if !asked {
        let annotations: Value = PROVISIONER.iter().map(|key| ((*key).to_owned(), json!(provisioner))).collect();
        let patch = json!({"metadata": {"annotations": annotations}});
        reconcile.writes.insert(0, patched(CLAIMS, &claim.record, patch));
    }
    let text = format!(
        "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by the system administrator. If volume creation is delayed, please verify that the provisioner is running and correctly registered."
    );
    tell(reconcile, claim, normal, "ExternalProvisioning", text)
}

/// What a claim that is bound late waits for: a Pod, or a node for its Pods.
fn awaited(context: &ReconcileContext, indexes: &Indexes, claim: &Claim) -> (&'static str, String) {
    let users = indexes.pods_with_claim(context, &claim.record.key().object);
    let waiting = users.iter().filter(|pod| pods::node_name(&pod.value).is_empty() && !pods::is_terminal(&pod.value));
    let mut names: Vec<&str> = waiting.map(|pod| &*pod.record.key().object.name).collect();
    names.sort_unstable();
    names.dedup();
    let noun = match names.len() {
        0 => return ("WaitForFirstConsumer", "waiting for first consumer to be created before binding".to_owned()),
        1 => "pod",
        _ => "pods",
    };
    ("WaitForPodScheduled", format!("waiting for {noun} {} to be scheduled", names.join(",")))
}

/// A claim that names its volume.
fn named_volume(claim: &Claim, name: &str, volume: Option<Volume>) -> Reconcile {
    let Some(volume) = volume else { return pending(claim) };
    if reference(&volume).is_none() {
        if let Some(why) = fit::mismatch(&volume, claim) {
            let text = format!("Cannot bind to requested volume {name:?}: {why}");
            return tell(pending(claim), claim, EventType::Warning, "VolumeMismatch", text);
        }
        return bind(claim, &volume);
    }
    if is_for(&volume, claim) {
        return bind(claim, &volume);
    }
    let text = format!("volume {name:?} already bound to a different claim.");
    tell(pending(claim), claim, EventType::Warning, "FailedBinding", text)
}

/// A claim that was bound once stays bound, or is lost.
fn bound(claim: &Claim, name: &str, volume: Option<Volume>) -> Reconcile {
    let (reason, text) = match volume {
        _ if name.is_empty() => {
            ("ClaimLost", "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!")
        }
        None => ("ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!"),
        Some(volume) if reference(&volume).is_none() || is_for(&volume, claim) => return bind(claim, &volume),
        Some(_) => ("ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly"),
    };
    let lost = json!({"phase": "Lost", "capacity": null, "accessModes": null});
    let writes: Vec<_> = status(CLAIMS, &claim.record, lost).into_iter().collect();
    if writes.is_empty() {
        return Reconcile::done();
    }
    let events = vec![note(claim, EventType::Warning, reason, text)];
    Reconcile { writes, events, ..Reconcile::default() }
}

/// Binds both sides to each other: the volume first, so that a binding that is
/// cut short is found again.
fn bind(claim: &Claim, volume: &Volume) -> Reconcile {
    let mut reconcile = Reconcile::default();
    let (name, uid) = (&claim.record.key().object, claim.record.uid());
    let refers = reference(volume);
    if refers.and_then(|other| other.uid.as_deref()) != Some(uid) {
        let mut patch = json!({"spec": {"claimRef": {
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": &*name.namespace, "name": &*name.name,
            "uid": uid, "resourceVersion": claim.record.revision().to_string(),
        }}});
        if refers.is_none() {
            patch["metadata"] = json!({"annotations": {BOUND_BY_CONTROLLER: "yes"}});
        }
        reconcile.writes.push(patched(VOLUMES, &volume.record, patch));
    }
    reconcile.writes.extend(status(
        VOLUMES,
        &volume.record,
        json!({"phase": "Bound", "reason": null, "message": null}),
    ));
    let object = claim.record.object();
    let named = !object.text(&["spec", "volumeName"]).is_empty();
    if !named || object.annotation(BIND_COMPLETED).is_none() {
        let mut annotations = json!({BIND_COMPLETED: "yes"});
        if !named {
            annotations[BOUND_BY_CONTROLLER] = json!("yes");
        }
        let volume = &*volume.record.key().object.name;
        let patch = json!({"metadata": {"annotations": annotations}, "spec": {"volumeName": volume}});
        reconcile.writes.push(patched(CLAIMS, &claim.record, patch));
    }
    let spec = volume.record.object();
    // A CSI or RBD volume grows before its file system: the resizer or the node updates the claim.
    let is_disk = spec.get(&["spec", "csi"]).is_some() || spec.get(&["spec", "rbd"]).is_some();
    let resized_elsewhere = is_disk && object.text(&["status", "phase"]) == "Bound";
    let reported = object.get(&["status", "capacity"]).filter(|_| resized_elsewhere);
    let wanted = json!({
        "phase": "Bound",
        "accessModes": spec.get(&["spec", "accessModes"]),
        "capacity": reported.or(spec.get(&["spec", "capacity"])),
    });
    reconcile.writes.extend(status(CLAIMS, &claim.record, wanted));
    reconcile
}
