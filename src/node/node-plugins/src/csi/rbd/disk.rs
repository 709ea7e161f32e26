//! An `rbd` volume's fields, and the client that they describe. No I/O.

use std::path::PathBuf;

use barque_api::k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, PersistentVolume, Pod, RBDPersistentVolumeSource, RBDVolumeSource, SecretReference,
};
use barque_api::rbd::{ATTACHER, IMAGE_ID, SECRET_KEY, SECRET_MONITORS, SECRET_USER, handle};
use barque_ceph::{Client, Credential, Image};
use serde::{Deserialize, Serialize};

use crate::csi::Strings;
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::fields::{given, read_only_and_shared, secret_of};
use crate::csi::builtin::filesystem::FILE_SYSTEMS;
use crate::csi::volume::digest;

/// Part of the mount state on disk. Pods share a mount only if all of it is equal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Disk {
    pub monitors: Vec<String>,
    pub pool: String,
    pub image: String,
    /// The id that the image must have.
    pub image_id: Option<String>,
    pub user: String,
    /// Used if there is no Secret.
    pub keyring: String,
    /// The Secret's namespace and name.
    pub secret: Option<(String, String)>,
    pub fs_type: String,
    /// No Pod may write.
    pub read_only: bool,
    /// Other nodes may write at the same time.
    pub shared: bool,
    /// The PersistentVolume through which it is written.
    pub volume: Option<String>,
}

impl Disk {
    pub fn inline(pod: &Pod, source: &RBDVolumeSource) -> Self {
        let RBDVolumeSource { fs_type, image, keyring, monitors, pool, read_only, secret_ref, user } = source.clone();
        let secret_ref = secret_ref.map(|secret| SecretReference { name: Some(secret.name), namespace: None });
        Self::new(
            pod,
            RBDPersistentVolumeSource { fs_type, image, keyring, monitors, pool, read_only, secret_ref, user },
        )
    }

    /// `None` for other types of volume.
    pub fn persistent(pod: &Pod, volume: &PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        let mut disk = Self::new(pod, spec.rbd.clone()?);
        (disk.read_only, disk.shared) = read_only_and_shared(spec, disk.read_only);
        disk.image_id = volume.metadata.annotations.as_ref().and_then(|all| all.get(IMAGE_ID)).cloned();
        disk.volume = volume.metadata.name.clone().filter(|_| !disk.read_only);
        Some(disk)
    }

    fn new(pod: &Pod, source: RBDPersistentVolumeSource) -> Self {
        let or = |text: Option<String>, default: &str| given(text).unwrap_or_else(|| default.to_owned());
        Self {
            monitors: source.monitors,
            pool: or(source.pool, "rbd"),
            image: source.image,
            image_id: None,
            user: or(source.user, "admin"),
            keyring: or(source.keyring, "/etc/ceph/keyring"),
            secret: source.secret_ref.map(|secret| secret_of(pod, secret)),
            fs_type: or(source.fs_type, "ext4"),
            read_only: source.read_only == Some(true),
            shared: false,
            volume: None,
        }
    }

    /// The driver and handle by which the manager and the attach/detach controller know it.
    pub fn as_csi(&self) -> CSIPersistentVolumeSource {
        CSIPersistentVolumeSource {
            driver: ATTACHER.to_owned(),
            volume_handle: handle(&self.pool, &self.image),
            ..CSIPersistentVolumeSource::default()
        }
    }

    /// The name of its directory on the node.
    pub fn name(&self) -> String {
        digest(&[&handle(&self.pool, &self.image)])
    }

    /// The Secret's monitors, or else the volume's.
    pub fn current_monitors(&self, secret: &Strings) -> Vec<String> {
        match secret.get(SECRET_MONITORS) {
            Some(list) => list.split(',').map(|monitor| monitor.trim().to_owned()).collect(),
            None => self.monitors.clone(),
        }
    }

    /// An image that Barque has created returns the space of deleted files to the pool. A later option overrides that.
    pub fn mount_options(&self, given: &[String]) -> Vec<String> {
        let discard = if self.fs_type == "btrfs" { "discard=async" } else { "discard" };
        let own = (self.image_id.is_some() && !self.read_only).then(|| discard.to_owned());
        own.into_iter().chain(given.iter().cloned()).collect()
    }

    /// Checks every field.
    pub fn open(&self, secret: &Strings) -> Result<Image, Failure> {
        let invalid = |field, value: &str, expected| Failure::RbdField { field, value: value.to_owned(), expected };
        if !FILE_SYSTEMS.contains(&self.fs_type.as_str()) {
            return Err(invalid("fsType", self.fs_type.as_str(), "ext2, ext3, ext4, xfs or btrfs"));
        }
        // Ceph would split the path into a list, and expand variables in it.
        let is_plain = |it: char| it.is_alphanumeric() || "/._-@+".contains(it);
        let credential = if self.secret.is_some() {
            Credential::Key(secret.get(SECRET_KEY).ok_or(Failure::NoRbdKey)?.clone())
        } else if self.keyring.starts_with('/') && self.keyring.chars().all(is_plain) {
            Credential::Keyring(PathBuf::from(&self.keyring))
        } else {
            return Err(invalid("keyring", self.keyring.as_str(), "an absolute path of letters, digits and ._-@+"));
        };
        let user = secret.get(SECRET_USER).unwrap_or(&self.user);
        let client = Client::new(&self.current_monitors(secret), user, credential)?;
        Ok(Image::new(client, &self.pool, &self.image)?)
    }
}
