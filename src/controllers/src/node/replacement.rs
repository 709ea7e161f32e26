//! Which Pods of a dead machine are evicted before their default toleration ends:
//! those that a controller can replace at once, and whose author chose no time.

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::apps::v1::ReplicaSet;
use barque_api::k8s_openapi::api::batch::v1::Job;
use barque_api::k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, PodSpec, ReplicationController, Taint};
use barque_api::tolerations::tolerates;
use barque_runtime::Snapshot;

use super::taints::{Patience, patience};
use crate::indexes::decode;
use crate::owners::controller_of;

/// What admission gives a Pod, unless the operator has configured another time.
const DEFAULT_TOLERATION: Duration = Duration::from_mins(5);

/// Whether a Pod may leave a node with the `unreachable` taint early.
pub fn is_replaceable(pod: &Pod, taint: &Taint, snapshot: &Snapshot) -> bool {
    // Only the template tells a toleration of 300 s that was chosen from the default.
    patience(pod, taint) == Patience::For(DEFAULT_TOLERATION)
        && template(pod, snapshot).is_some_and(|spec| !spec.tolerations.iter().flatten().any(|it| tolerates(it, taint)))
        && !has_exclusive_volume(pod, snapshot)
}

/// `None` for other owners. A StatefulSet waits until its Pod is known to have
/// stopped, and a Pod without an owner would be lost to a mere reboot.
fn template(pod: &Pod, snapshot: &Snapshot) -> Option<PodSpec> {
    let (owner, namespace) = (controller_of(&pod.metadata)?, pod.metadata.namespace.as_deref()?);
    let find = |resource| snapshot.find(resource, namespace, &owner.name).filter(|it| it.uid() == owner.uid).cloned();
    let template = match owner.kind.as_str() {
        "ReplicaSet" => decode::<ReplicaSet>(find("replicasets.apps")?)?.value.spec.clone()?.template?,
        "ReplicationController" => {
            decode::<ReplicationController>(find("replicationcontrollers")?)?.value.spec.clone()?.template?
        }
        "Job" => decode::<Job>(find("jobs.batch")?)?.value.spec.clone()?.template,
        _ => return None,
    };
    template.spec
}

/// A replacement could not use such a volume while the old Pod may still write to it.
fn has_exclusive_volume(pod: &Pod, snapshot: &Snapshot) -> bool {
    let is_shared = |name: &str| {
        let record = snapshot.find("persistentvolumeclaims", pod.metadata.namespace.as_deref()?, name)?;
        let claim = decode::<PersistentVolumeClaim>(Arc::clone(record))?;
        Some(claim.value.spec.as_ref()?.access_modes.as_ref()?.iter().any(|mode| mode.ends_with("Many")))
    };
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|it| it.persistent_volume_claim.as_ref()).any(|it| is_shared(&it.claim_name) != Some(true))
}
