//! A volume's phases: available, bound, released.

use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::PersistentVolumeClaim;
use barque_runtime::{EventType, Reconcile, ReconcileContext};
use serde_json::json;

use super::{BOUND_BY_CONTROLLER, CLAIMS, Claim, PROVISIONED_BY, VOLUMES, Volume, patched, reference, status};
use crate::indexes::decode;
use crate::patch;

pub fn reconcile(context: &ReconcileContext, volume: &Volume) -> Reconcile {
    let Some(refers) = reference(volume) else { return phase(volume, "Available", None) };
    let uid = refers.uid.as_deref().unwrap_or_default();
    if uid.is_empty() {
        // Kept for a claim that is yet to come, or to be bound.
        return phase(volume, "Available", None);
    }
    let (namespace, name) = (refers.namespace.as_deref(), refers.name.as_deref());
    let claim = context.snapshot.find(CLAIMS, namespace.unwrap_or_default(), name.unwrap_or_default());
    let claim = claim.and_then(|record| decode::<PersistentVolumeClaim>(Arc::clone(record)));
    match claim.filter(|claim| claim.record.uid() == uid) {
        None => released(volume),
        Some(claim) => claimed(volume, &claim),
    }
}

fn phase(volume: &Volume, phase: &str, message: Option<&str>) -> Reconcile {
    let wanted = json!({"phase": phase, "message": message, "reason": null});
    let writes = status(VOLUMES, &volume.record, wanted);
    Reconcile { writes: writes.into_iter().collect(), ..Reconcile::default() }
}

fn claimed(volume: &Volume, claim: &Claim) -> Reconcile {
    let named = claim.value.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
    if named.is_empty() {
        // The claim's own pass goes on with the binding.
        return Reconcile::done();
    }
    if named == &*volume.record.key().object.name {
        return phase(volume, "Bound", None);
    }
    // The claim is bound to another one: this volume is free again.
    if volume.record.object().annotation(BOUND_BY_CONTROLLER).is_none() {
        let claim_ref = json!({"uid": null, "resourceVersion": null});
        return Reconcile::write(patched(VOLUMES, &volume.record, json!({"spec": {"claimRef": claim_ref}})));
    }
    let patch = json!({"metadata": {"annotations": {BOUND_BY_CONTROLLER: null}}, "spec": {"claimRef": null}});
    Reconcile::write(patched(VOLUMES, &volume.record, patch))
}

/// The claim is gone: what now happens to the volume is its own policy.
fn released(volume: &Volume) -> Reconcile {
    let now = volume.value.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default();
    if !matches!(now, "Released" | "Failed") {
        return phase(volume, "Released", None);
    }
    let spec = volume.value.spec.as_ref();
    let policy = spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()).unwrap_or("Retain");
    let name = &volume.record.key().object.name;
    let provisioned = volume.record.object().annotation(PROVISIONED_BY).is_some();
    let (reason, text) = match policy {
        // Who made a volume deletes it.
        "Delete" if !provisioned => (
            "VolumeFailedDelete",
            format!("error getting deleter volume plugin for volume {name:?}: no volume plugin matched"),
        ),
        "Recycle" => ("VolumeFailedRecycle", "No recycler plugin found for the volume!".to_owned()),
        _ => return Reconcile::done(),
    };
    let mut reconcile = phase(volume, "Failed", Some(&text));
    if !reconcile.writes.is_empty() {
        reconcile.events.push(patch::note(VOLUMES, &volume.record, EventType::Warning, reason, text));
    }
    reconcile
}
