//! Which Pods of a dead machine are evicted before their default toleration ends:
//! those that a controller can replace at once, and whose author chose no time.

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::apps::v1::ReplicaSet;
use barque_api::k8s_openapi::api::batch::v1::Job;
use barque_api::k8s_openapi::api::core::v1::{Pod, PodTemplateSpec, ReplicationController, Taint};
use barque_api::tolerations::tolerates;
use barque_runtime::{Record, Snapshot, twins};

use super::taints::{Patience, patience};
use crate::indexes::{Typed, decode};
use crate::job::policy::replaces_only_failed;
use crate::owners::controller_of;

/// What admission gives a Pod, unless the operator has configured another time.
const DEFAULT_TOLERATION: Duration = Duration::from_mins(5);

/// Whether a Pod may leave a node with the `unreachable` taint early.
pub fn is_replaceable(pod: &Pod, taint: &Taint, snapshot: &Snapshot) -> bool {
    let spec = template(pod, snapshot).and_then(|template| template.spec);
    // Only the template tells a toleration of 300 s that was chosen from the default.
    patience(pod, taint) == Patience::For(DEFAULT_TOLERATION)
        && spec.is_some_and(|spec| !spec.tolerations.iter().flatten().any(|it| tolerates(it, taint)))
        && job(pod, snapshot).is_none_or(|job| survives_eviction(&job.value))
        && twins::exclusives(snapshot, pod).is_empty()
}

/// Whether its owner expects it to end before its replacement starts: a Job, or a Deployment without surge.
pub(super) fn must_end_first(pod: &Pod, snapshot: &Snapshot) -> bool {
    let strategy = || {
        let set = decode::<ReplicaSet>(owner(pod, "ReplicaSet", "replicasets.apps", snapshot)?)?;
        let deployment = controller_of(&set.value.metadata).filter(|it| it.kind == "Deployment")?;
        snapshot
            .find("deployments.apps", pod.metadata.namespace.as_deref()?, &deployment.name)?
            .field(&["spec", "strategy"])
    };
    job(pod, snapshot).is_some()
        || strategy().is_some_and(|it| {
            let surge = &it["rollingUpdate"]["maxSurge"];
            it["type"] == "Recreate" || *surge == 0 || *surge == "0%"
        })
}

fn owner(pod: &Pod, kind: &str, resource: &str, snapshot: &Snapshot) -> Option<Arc<Record>> {
    let owner = controller_of(&pod.metadata).filter(|owner| owner.kind == kind)?;
    snapshot.find(resource, pod.metadata.namespace.as_deref()?, &owner.name).filter(|it| it.uid() == owner.uid).cloned()
}

fn job(pod: &Pod, snapshot: &Snapshot) -> Option<Typed<Job>> {
    decode(owner(pod, "Job", "jobs.batch", snapshot)?)
}

/// `None` for other owners. A StatefulSet waits until its Pod is known to have
/// stopped, and a Pod without an owner would be lost to a mere reboot.
pub(super) fn template(pod: &Pod, snapshot: &Snapshot) -> Option<PodTemplateSpec> {
    if let Some(set) = owner(pod, "ReplicaSet", "replicasets.apps", snapshot) {
        decode::<ReplicaSet>(set)?.value.spec.clone()?.template
    } else if let Some(controller) = owner(pod, "ReplicationController", "replicationcontrollers", snapshot) {
        decode::<ReplicationController>(controller)?.value.spec.clone()?.template
    } else {
        Some(job(pod, snapshot)?.value.spec.clone()?.template)
    }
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
}
