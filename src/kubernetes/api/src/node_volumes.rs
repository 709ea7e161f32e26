//! Volumes that are directories of nodes: what the controller that makes them,
//! the masters' sessions and the agents must agree on.
//!
//! Such a volume carries a finalizer. When the volume is to go with its data,
//! the masters show it to the agent of its node; the agent deletes the
//! directory and says so, and only then the object goes.

use k8s_openapi::api::core::v1::Pod;

use crate::object::Object;

/// The provisioner, as storage classes name it.
pub const PROVISIONER: &str = "barque.dev/node-local";
/// Annotation of a node: the directory in which its agent keeps volumes.
pub const DIRECTORY: &str = "barque.dev/volumes-directory";
/// Annotation of a volume: name of its node.
pub const NODE: &str = "barque.dev/node";
/// Finalizer of a volume whose directory is still there.
pub const FINALIZER: &str = "barque.dev/node-local-data";
/// Annotation of a volume that no Pod has used yet. Only then may its agent create it empty.
pub const UNUSED: &str = "barque.dev/unused";
/// Annotation of a class, which its new volumes inherit: with `true`, the
/// capacity is a limit wherever the file system has project quotas.
pub const ENFORCE_SIZE: &str = "barque.dev/enforce-size";

/// Whether a Pod's stored status shows that its volumes were set up. Its agent
/// starts no container on an [`UNUSED`] volume before that.
#[must_use]
pub fn shows_use(pod: &Pod) -> bool {
    let Some(status) = &pod.status else { return false };
    let mut containers = [&status.init_container_statuses, &status.container_statuses].into_iter().flatten().flatten();
    let mut conditions = status.conditions.iter().flatten();
    containers.any(|container| container.container_id.is_some())
        || conditions.any(|condition| condition.type_ == "PodReadyToStartContainers" && condition.status == "True")
}

/// The name of the volume that is provisioned for a claim, and of its directory.
#[must_use]
pub fn volume_name(claim_uid: &str) -> String {
    format!("pvc-{claim_uid}")
}

/// The node of a volume that is a directory there; `None` for all others.
#[must_use]
pub fn node(volume: &Object) -> Option<&str> {
    volume.annotation(NODE).filter(|node| !node.is_empty())
}

/// The node whose agent is to delete the volume's data now: it is being
/// deleted, that is its policy, and nobody else holds it back. Also for [NFS volumes](crate::nfs_volumes).
#[must_use]
pub fn to_be_emptied(volume: &Object) -> Option<&str> {
    let deletes = volume.text(&["spec", "persistentVolumeReclaimPolicy"]) == "Delete";
    let free = volume.text(&["status", "phase"]) != "Bound" && volume.finalizers() == [FINALIZER];
    node(volume)
        .filter(|_| volume.is_terminating() && deletes && free)
        .or_else(|| crate::nfs_volumes::to_be_emptied(volume))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn data_goes_only_when_nobody_needs_it() {
        let volume = |policy: &str, phase: &str, finalizers: &[&str], deleted: bool| {
            let mut volume = crate::testing::object(json!({
                "metadata": {"name": "v", "annotations": {NODE: "n"}, "finalizers": finalizers},
                "spec": {"persistentVolumeReclaimPolicy": policy}, "status": {"phase": phase},
            }));
            if deleted {
                volume.set(&["metadata", "deletionTimestamp"], json!("2026-01-01T00:00:00Z"));
            }
            to_be_emptied(&volume).map(ToOwned::to_owned)
        };
        assert_eq!(volume("Delete", "Released", &[FINALIZER], true).as_deref(), Some("n"));
        assert_eq!(volume("Delete", "Released", &[FINALIZER], false), None);
        assert_eq!(volume("Retain", "Released", &[FINALIZER], true), None);
        assert_eq!(volume("Delete", "Bound", &[FINALIZER], true), None);
        assert_eq!(volume("Delete", "Released", &["kubernetes.io/pv-protection", FINALIZER], true), None);
    }
}
