//! What masters and nodes agree on about `rbd` volumes. See `docs/rfd/0029-ceph.md`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// `spec.attacher` of the VolumeAttachments, which the attach/detach controller completes itself.
pub const ATTACHER: &str = "rbd.barque.dev";
/// The provisioner of StorageClasses whose images the leader creates.
pub const PROVISIONER: &str = "barque.dev/rbd";
/// Annotation of a provisioned PersistentVolume: Ceph's id of its image. Another image of that name has another.
pub const IMAGE_ID: &str = "barque.dev/rbd-image-id";
/// The key of a volume's Secret that holds the Ceph user's key.
pub const SECRET_KEY: &str = "key";
/// The optional key of that Secret whose comma-separated monitors replace the volume's, which cannot be changed.
pub const SECRET_MONITORS: &str = "monitors";
/// The same for the user.
pub const SECRET_USER: &str = "user";
/// The Secret of provisioned volumes, which the leader keeps equal to `volumes.ceph`.
pub const SECRET_NAME: &str = "barque-ceph";
/// Its namespace.
pub const SECRET_NAMESPACE: &str = "kube-system";
/// The route that returns the cluster's [`Ownership`] to a node.
pub const OWNERSHIP_PATH: &str = "/barque/v1/ceph/ownership";

/// Identifies an image, whichever monitor leads to it.
pub fn handle(pool: &str, image: &str) -> String {
    format!("{pool}/{image}")
}

/// Whether the leader has created a PersistentVolume's image.
pub fn is_provisioned(volume: &crate::Object) -> bool {
    volume.annotation("pv.kubernetes.io/provisioned-by") == Some(PROVISIONER) && volume.get(&["spec", "rbd"]).is_some()
}

/// A cluster between two restores. An image's metadata names the one that may write to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The UID of the namespace `kube-system`, which a restore keeps.
    pub cluster: String,
    /// The store's epoch, which each restore and recovery raises.
    pub epoch: u32,
}

impl Owner {
    /// That of a cluster in an epoch.
    pub fn new(cluster: impl Into<String>, epoch: u32) -> Self {
        Self { cluster: cluster.into(), epoch }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "cluster {} in epoch {}", self.cluster, self.epoch)
    }
}

/// Which images a cluster may map for writing, grow and delete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ownership {
    /// The cluster itself.
    pub owner: Owner,
    /// An administrator has declared that its earlier epochs have ended.
    pub has_adopted: bool,
}

/// Why an image is not this cluster's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotOwned {
    /// It belongs to an earlier epoch.
    #[error(
        "the image belongs to the cluster from which this one was restored; \
         if that one has ended, run `barque volume adopt`"
    )]
    Predecessor,
    /// It belongs to a later epoch.
    #[error("a cluster that was restored from this one has adopted the image")]
    Successor,
    /// It belongs to an unrelated cluster.
    #[error("the image belongs to {0}; if that no longer uses it, run `rbd image-meta remove IMAGE barque.owner`")]
    Stranger(Owner),
}

impl Ownership {
    /// That of a cluster.
    pub fn new(owner: Owner, has_adopted: bool) -> Self {
        Self { owner, has_adopted }
    }

    /// Whether the cluster may use an image whose metadata names `found`.
    pub fn check(&self, found: &Owner) -> Result<(), NotOwned> {
        if found.cluster != self.owner.cluster {
            Err(NotOwned::Stranger(found.clone()))
        } else if found.epoch > self.owner.epoch {
            Err(NotOwned::Successor)
        } else if found.epoch < self.owner.epoch && !self.has_adopted {
            Err(NotOwned::Predecessor)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_pass_only_to_a_later_epoch_that_has_adopted_them() {
        let check = |has_adopted: bool, cluster: &str, epoch: u32| {
            Ownership::new(Owner::new("a", 5), has_adopted).check(&Owner::new(cluster, epoch))
        };
        assert_eq!(check(false, "a", 5), Ok(()));
        assert_eq!(check(false, "a", 0), Err(NotOwned::Predecessor));
        assert_eq!(check(true, "a", 0), Ok(()));
        assert_eq!(check(true, "a", 6), Err(NotOwned::Successor));
        assert_eq!(check(true, "b", 0), Err(NotOwned::Stranger(Owner::new("b", 0))));
    }
}
