//! What a node-local PersistentVolume demands of the Pods that mount it.

use std::hash::{Hash as _, Hasher};

use barque_api::k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use barque_api::node_volumes::ENFORCE_SIZE;
use barque_api::volume_copies::{CURRENT, Current};
use barque_api::volume_dumps::{self, LOADING, RESTORE_COMMAND};
use barque_api::volume_move::Move;
use barque_api::volume_restore::{NODE_LABEL, Phase, Restore};

use crate::quantity;

/// The capacity in bytes, if it is to be enforced.
pub(crate) fn size_limit(volume: &PersistentVolume) -> Option<u64> {
    volume.metadata.annotations.as_ref()?.get(ENFORCE_SIZE).filter(|value| *value == "true")?;
    let capacity = volume.spec.as_ref()?.capacity.as_ref()?.get("storage")?;
    u64::try_from(quantity::units(&capacity.0)?).ok()
}

/// Whether a move keeps the Pod from starting on the volume.
pub(crate) fn is_held(pod: &Pod, volume: &PersistentVolume) -> bool {
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
    Move::in_annotations(volume.metadata.annotations.as_ref()).is_some_and(|it| it.holds_pods_on(node))
}

/// The phase of a restore that keeps Pods from starting on the volume.
pub(crate) fn holding_restore(volume: &PersistentVolume) -> Option<Phase> {
    Restore::phase_in(volume.metadata.annotations.as_ref()).filter(|phase| phase.holds_pods())
}

/// Whether the Pod is yet to load a dump into the volume. Clients must not reach it meanwhile.
pub(crate) fn is_loading(pod: &Pod, volume: &PersistentVolume) -> bool {
    pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(RESTORE_COMMAND))
        && volume.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(LOADING))
}

/// Labels the node. Masters of 0.6.0 need both labels.
pub(crate) fn offer_backups(node: &mut Node) {
    let labels = [NODE_LABEL, volume_dumps::NODE_LABEL].map(|label| (label.to_owned(), "true".to_owned()));
    node.metadata.labels.get_or_insert_default().extend(labels);
}

/// Hashes what makes a Pod set up the volume again. Other volumes leave the hash as it is.
pub(crate) fn hash_settings(pod: &Pod, volume: &PersistentVolume, hasher: &mut impl Hasher) {
    let settings = (size_limit(volume), is_held(pod, volume) || holding_restore(volume).is_some());
    if settings != (None, false) {
        settings.hash(hasher);
    }
    if Current::in_annotations(volume.metadata.annotations.as_ref())
        .is_some_and(|it| it.is_elsewhere || it.from.is_some())
    {
        CURRENT.hash(hasher);
    }
    if is_loading(pod, volume) {
        LOADING.hash(hasher);
    }
}
