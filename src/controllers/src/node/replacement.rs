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
use crate::job::policy::replaces_only_failed;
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
        "Job" => {
            let job = decode::<Job>(find("jobs.batch")?).filter(|job| survives_eviction(&job.value))?;
            job.value.spec.clone()?.template
        }
        _ => return None,
    };
    template.spec
}

/// An evicted Pod counts as a failure, and a short partition must not fail a Job for good.
fn survives_eviction(job: &Job) -> bool {
    let failures =
        job.status.as_ref().map_or(1, |it| it.failed.unwrap_or(0).saturating_add(it.active.unwrap_or(0).max(1)));
    job.spec.as_ref().is_some_and(|spec| {
        !replaces_only_failed(spec)
            && spec.backoff_limit_per_index.is_none()
            && spec.backoff_limit.is_some_and(|limit| failures <= limit)
    })
}

/// `ReadOnlyMany` beside `ReadWriteOnce` still allows only one writer.
fn allows_sharing(modes: &[String]) -> bool {
    modes.iter().any(|mode| mode == "ReadWriteMany") || modes.iter().all(|mode| mode == "ReadOnlyMany")
}

/// A replacement could not use such a volume while the old Pod may still write to it.
fn has_exclusive_volume(pod: &Pod, snapshot: &Snapshot) -> bool {
    let is_shared = |name: &str| {
        let record = snapshot.find("persistentvolumeclaims", pod.metadata.namespace.as_deref()?, name)?;
        let claim = decode::<PersistentVolumeClaim>(Arc::clone(record))?;
        Some(allows_sharing(claim.value.spec.as_ref()?.access_modes.as_ref()?))
    };
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|it| it.persistent_volume_claim.as_ref()).any(|it| is_shared(&it.claim_name) != Some(true))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_job_is_spared_if_eviction_could_fail_it_or_bring_no_replacement() {
        for (mut spec, failed, active, expected) in [
            (json!({"backoffLimit": 6}), 5, 1, true),
            (json!({"backoffLimit": 6}), 6, 1, false),
            (json!({"backoffLimit": 6}), 0, 7, false),
            (json!({"backoffLimit": 0}), 0, 0, false),
            (json!({"backoffLimit": 6, "backoffLimitPerIndex": 0}), 0, 1, false),
            (json!({"backoffLimit": 6, "podReplacementPolicy": "Failed"}), 0, 1, false),
        ] {
            spec["template"] = json!({});
            let object = json!({"metadata": {}, "spec": spec, "status": {"failed": failed, "active": active}});
            let job: Job = barque_api::typed::from_value(object.clone()).unwrap();
            assert_eq!(survives_eviction(&job), expected, "{object}");
        }
    }

    #[test]
    fn a_claim_with_one_writer_is_not_shared() {
        for (text, expected) in [
            ("ReadWriteOnce ReadOnlyMany", false),
            ("ReadWriteOncePod", false),
            ("ReadWriteOnce ReadWriteMany", true),
            ("ReadOnlyMany", true),
        ] {
            let modes: Vec<String> = text.split(' ').map(str::to_owned).collect();
            assert_eq!(allows_sharing(&modes), expected, "{text}");
        }
    }
}
