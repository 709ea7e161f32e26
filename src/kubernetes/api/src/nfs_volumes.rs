//! Volumes that are directories of an NFS export: what the controller, the masters'
//! sessions and the agents must agree on.
//!
//! Masters never mount. The node of a volume's first Pod creates its directory. To delete
//! it, the controller names a node in [`DELETE_ON`]; that agent gets the volume and reports
//! back as for a node-local one. The finalizer and the annotations are not those of node-local
//! volumes, so that masters and agents of earlier releases leave these volumes alone.

use k8s_openapi::api::core::v1::PersistentVolume;

use crate::object::Object;

/// The provisioner, as StorageClasses name it.
pub const PROVISIONER: &str = "barque.dev/nfs";
/// Finalizer of a volume whose directory may still exist.
pub const FINALIZER: &str = "barque.dev/nfs-data";
/// Annotation of a volume: the node that is to delete its directory.
pub const DELETE_ON: &str = "barque.dev/delete-on";
/// Annotation of a node whose agent creates and deletes these directories: `true`.
pub const SUPPORTED: &str = "barque.dev/nfs-volumes";

const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Keeps a directory's name within 255 bytes, beside a namespace of 63 and a volume's name of 40.
const MAX_CLAIM_CHARS: usize = 128;

/// The name of a volume's directory. No Kubernetes name contains the separator.
#[must_use]
pub fn directory_name(namespace: &str, claim: &str, volume: &str) -> String {
    let claim: String = claim.chars().take(MAX_CLAIM_CHARS).collect();
    format!("{namespace}_{claim}_{volume}")
}

/// The directory must be named after the volume. Neither name nor path can be edited, so
/// no annotation makes a volume delete an export, or a copy delete its original's data.
fn owns_directory(provisioner: Option<&str>, volume: &str, path: &str) -> bool {
    let named_after = path.rsplit_once('_').map(|(_, last)| last);
    provisioner == Some(PROVISIONER) && volume.starts_with("pvc-") && named_after == Some(volume)
}

/// Whether the volume's directory is one that this provisioner creates and deletes.
#[must_use]
pub fn is_provisioned(volume: &Object) -> bool {
    owns_directory(volume.annotation(PROVISIONED_BY), volume.name(), volume.text(&["spec", "nfs", "path"]))
}

/// [`is_provisioned`], for the typed view.
#[must_use]
pub fn is_provisioned_typed(volume: &PersistentVolume) -> bool {
    let source = volume.spec.as_ref().and_then(|spec| spec.nfs.as_ref());
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    source.is_some_and(|source| owns_directory(annotation(volume, PROVISIONED_BY), name, &source.path))
}

fn annotation<'a>(volume: &'a PersistentVolume, key: &str) -> Option<&'a str> {
    volume.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Whether the directory is to be deleted now: the volume is being deleted, that is
/// its policy, and nobody else holds it back.
#[must_use]
pub fn is_due(volume: &Object) -> bool {
    volume.is_terminating()
        && volume.finalizers() == [FINALIZER]
        && volume.text(&["spec", "persistentVolumeReclaimPolicy"]) == "Delete"
        && volume.text(&["status", "phase"]) != "Bound"
        && is_provisioned(volume)
}

/// The node whose agent is to delete the directory now.
#[must_use]
pub fn to_be_emptied(volume: &Object) -> Option<&str> {
    volume.annotation(DELETE_ON).filter(|node| !node.is_empty() && is_due(volume))
}

/// Whether [`to_be_emptied`] names a node, for the typed view. An agent also holds the volumes of its Pods.
#[must_use]
pub fn is_to_be_emptied(volume: &PersistentVolume) -> bool {
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    volume.metadata.deletion_timestamp.is_some()
        && volume.metadata.finalizers.as_ref().is_some_and(|all| *all == [FINALIZER])
        && policy == Some("Delete")
        && phase != Some("Bound")
        && is_provisioned_typed(volume)
        && annotation(volume, DELETE_ON).is_some_and(|node| !node.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Whether a volume that is due stays so after one change. Masters and agents must agree.
    fn is_deleted(path: &[&str], value: Value) -> bool {
        let mut volume = crate::testing::object(json!({
            "metadata": {
                "name": "pvc-1", "finalizers": [FINALIZER], "deletionTimestamp": "2026-01-01T00:00:00Z",
                "annotations": {PROVISIONED_BY: PROVISIONER, DELETE_ON: "n"},
            },
            "spec": {"persistentVolumeReclaimPolicy": "Delete", "nfs": {"server": "s", "path": "/srv/ns_c_pvc-1"}},
            "status": {"phase": "Released"},
        }));
        volume.set(path, value);
        let typed: PersistentVolume = crate::typed::from_value(Value::Object(volume.0.clone())).unwrap();
        assert_eq!(to_be_emptied(&volume).is_some(), is_to_be_emptied(&typed), "{path:?}");
        assert_eq!(to_be_emptied(&volume), crate::node_volumes::to_be_emptied(&volume));
        is_to_be_emptied(&typed)
    }

    #[test]
    fn only_the_directory_of_a_released_volume_is_deleted() {
        assert!(is_deleted(&["status", "phase"], json!("Released")));
        assert!(!is_deleted(&["status", "phase"], json!("Bound")));
        assert!(!is_deleted(&["spec", "persistentVolumeReclaimPolicy"], json!("Retain")));
        assert!(!is_deleted(&["metadata", "finalizers"], json!(["kubernetes.io/pv-protection", FINALIZER])));
        assert!(!is_deleted(&["metadata", "annotations", DELETE_ON], json!("")));
        assert!(!is_deleted(&["metadata", "annotations", PROVISIONED_BY], json!("example.com/nfs")));
        assert!(!is_deleted(&["metadata", "name"], json!("pvc-copy")));
        for path in ["/", "/srv", "/srv/pvc-1", "/srv/ns_c_pvc-1/..", "/srv/ns_c_pvc-1/data", "/srv/ns_c_pvc-11"] {
            assert!(!is_deleted(&["spec", "nfs", "path"], json!(path)), "{path}");
        }
    }

    #[test]
    fn the_longest_names_fit_a_directory() {
        let volume = format!("pvc-{}", "0".repeat(36));
        let name = directory_name(&"n".repeat(63), &"c".repeat(253), &volume);
        assert!(name.len() <= 255 && owns_directory(Some(PROVISIONER), &volume, &format!("/{name}")));
    }
}
