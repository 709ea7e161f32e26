//! Which volume a claim gets: the smallest that satisfies it.

use barque_api::k8s_openapi::api::core::v1::{PersistentVolumeClaimSpec, PersistentVolumeSpec};
use barque_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use barque_api::quantity::Quantity as Amount;

use super::{Claim, Volume, class_of_claim, class_of_volume, is_for, reference};
use crate::labels;

fn amount(quantity: Option<&Quantity>) -> Option<Amount> {
    Amount::parse(&quantity?.0).ok()
}

/// How much a volume holds.
fn capacity(spec: &PersistentVolumeSpec) -> Option<Amount> {
    amount(spec.capacity.as_ref()?.get("storage"))
}

fn is_large_enough(spec: &PersistentVolumeSpec, claim: &PersistentVolumeClaimSpec) -> bool {
    let requests = claim.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    match amount(requests.and_then(|requests| requests.get("storage"))) {
        None => true,
        Some(wanted) => capacity(spec).is_some_and(|capacity| capacity >= wanted),
    }
}

fn mode(mode: Option<&String>) -> &str {
    mode.map_or("Filesystem", String::as_str)
}

fn attributes(class: Option<&String>) -> &str {
    class.map(String::as_str).unwrap_or_default()
}

fn offers_modes(spec: &PersistentVolumeSpec, claim: &PersistentVolumeClaimSpec) -> bool {
    claim.access_modes.iter().flatten().all(|mode| spec.access_modes.iter().flatten().any(|other| other == mode))
}

/// Why a volume that a claim names cannot be the claim's.
pub fn mismatch(volume: &Volume, claim: &Claim) -> Option<String> {
    let (Some(spec), Some(wanted)) = (&volume.value.spec, &claim.value.spec) else {
        return Some("it has no spec".to_owned());
    };
    let text = if !is_large_enough(spec, wanted) {
        "requested PV is too small"
    } else if class_of_volume(volume) != class_of_claim(claim).unwrap_or_default() {
        "storageClassName does not match"
    } else if attributes(spec.volume_attributes_class_name.as_ref())
        != attributes(wanted.volume_attributes_class_name.as_ref())
    {
        "volumeAttributesClassName does not match"
    } else if mode(spec.volume_mode.as_ref()) != mode(wanted.volume_mode.as_ref()) {
        "incompatible volumeMode"
    } else if !offers_modes(spec, wanted) {
        "incompatible accessMode"
    } else {
        return None;
    };
    Some(text.to_owned())
}

/// The volume that a claim gets, of those that refer to it and those that refer
/// to none. One that is `late` gets only a volume that was meant for it: the
/// scheduler chooses it together with the node of the first Pod.
pub fn best(volumes: Vec<Volume>, claim: &Claim, late: bool) -> Option<Volume> {
    let wanted = claim.value.spec.as_ref()?;
    let mut best: Option<(Amount, Volume)> = None;
    for volume in volumes {
        let Some(spec) = &volume.value.spec else { continue };
        if mode(spec.volume_mode.as_ref()) != mode(wanted.volume_mode.as_ref())
            || volume.value.metadata.deletion_timestamp.is_some()
            || !is_large_enough(spec, wanted)
        {
            continue;
        }
        if is_for(&volume, claim) {
            return Some(volume);
        }
        let phase = volume.value.status.as_ref().and_then(|status| status.phase.as_deref());
        let selected = wanted
            .selector
            .as_ref()
            .is_none_or(|selector| labels::matches(selector, volume.value.metadata.labels.as_ref()));
        if late || reference(&volume).is_some() || phase != Some("Available") || !selected {
            continue;
        }
        if mismatch(&volume, claim).is_some() {
            continue;
        }
        let Some(size) = capacity(spec) else { continue };
        if best.as_ref().is_none_or(|(smallest, _)| size < *smallest) {
            best = Some((size, volume));
        }
    }
    best.map(|(_, volume)| volume)
}
