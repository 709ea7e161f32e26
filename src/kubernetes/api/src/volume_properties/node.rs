//! What a node reports about its storage.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};

use super::mounts::MountReport;

/// The file system of an automount point. In [`NodeStorage::shares`] it stands for whatever is mounted there on demand.
pub const AUTOMOUNT: &str = "autofs";

/// The distribution's programs that mount a type of volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Client {
    /// For `rbd` volumes.
    Rbd,
    /// For `cephfs` volumes.
    CephFs,
    /// For `glusterfs` volumes.
    GlusterFs,
    /// For `iscsi` volumes.
    Iscsi,
}

impl Client {
    /// All of them.
    pub fn all() -> impl Iterator<Item = Self> {
        [Self::Rbd, Self::CephFs, Self::GlusterFs, Self::Iscsi].into_iter()
    }

    /// The type of its volumes, as a spec names it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rbd => "rbd",
            Self::CephFs => "cephfs",
            Self::GlusterFs => "glusterfs",
            Self::Iscsi => "iscsi",
        }
    }

    /// The Debian package that installs it.
    pub fn package(self) -> &'static str {
        match self {
            Self::Rbd | Self::CephFs => "ceph-common",
            Self::GlusterFs => "glusterfs-client",
            Self::Iscsi => "open-iscsi",
        }
    }

    /// Whether a machine has it, given which programs it has.
    pub fn is_installed(self, has: impl Fn(&str) -> bool) -> bool {
        match self {
            Self::Rbd => has("rbd") && has("ceph"),
            Self::CephFs => has("mount.ceph") || has("ceph-fuse"),
            Self::GlusterFs => has("mount.glusterfs"),
            Self::Iscsi => has("iscsiadm"),
        }
    }
}

/// What a node found a host path on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Backing {
    /// A file system that is not known to be shared.
    OwnDisk,
    /// The share with this [name](super::share_name).
    Share(String),
}

/// A node's report. A node without one is not known to have or to lack anything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeStorage {
    /// The [names](Client::name) of its clients.
    pub clients: BTreeSet<String>,
    /// The [names](super::share_name) of the shares that the host has mounted, by mount point.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub shares: BTreeMap<String, String>,
    /// The host paths in which fenced Pods have kept data. They outlast those Pods, and the mounts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<String, Backing>,
    /// Its Pods' volumes that the masters need to know about.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub mounts: BTreeSet<MountReport>,
    /// Its Ceph programs cannot decode a key of the type `aes256k`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_aes256k: bool,
}

impl NodeStorage {
    /// The annotation of a Node that holds the report, as JSON.
    pub const ANNOTATION: &'static str = "barque.dev/storage";

    /// `None` if the node's agent reports nothing that this version can decode.
    pub fn of(node: &Node) -> Option<Self> {
        serde_json::from_str(node.metadata.annotations.as_ref()?.get(Self::ANNOTATION)?).ok()
    }

    /// The value of [`Self::ANNOTATION`].
    pub fn encode(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Whether the node has a client.
    pub fn has(&self, client: Client) -> bool {
        self.clients.contains(client.name())
    }

    /// The share that is mounted at or above a path, or [`AUTOMOUNT`].
    pub fn share_at(&self, path: &str) -> Option<&str> {
        Path::new(path).ancestors().find_map(|point| self.shares.get(point.to_str()?)).map(String::as_str)
    }

    /// Whether a fenced Pod has kept its data in this path on the node's own disk.
    pub fn is_on_own_disk(&self, path: &str) -> bool {
        self.data.get(path) == Some(&Backing::OwnDisk)
    }

    /// Whether a Pod finds the data here that was written to `path` on `backing`.
    pub fn reaches(&self, path: &str, backing: &Backing) -> bool {
        let was_here = self.data.get(path) == Some(backing);
        match (backing, self.share_at(path)) {
            (Backing::OwnDisk, _) => was_here,
            (Backing::Share(name), Some(found)) => found == name.as_str() || found == AUTOMOUNT,
            // A symbolic link may lead to it.
            (Backing::Share(name), None) => {
                was_here && self.shares.values().any(|found| found == name || found == AUTOMOUNT)
            }
        }
    }
}
