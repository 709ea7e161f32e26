//! The requests and responses of `/barque/v1/volumes`, the routes for node-local volumes.

use serde::{Deserialize, Serialize};

/// The response to `GET /barque/v1/volumes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeList {
    /// By namespace and claim.
    pub items: Vec<VolumeReport>,
}

/// One node-local volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeReport {
    /// The namespace of its claim.
    pub namespace: String,
    /// Its claim, which may have been deleted.
    pub claim: String,
    /// The PersistentVolume.
    pub volume: String,
    /// The node that has its directory.
    pub node: String,
    /// The PersistentVolume's phase, `Terminating`, or how far its move has come.
    pub status: String,
    /// Its capacity.
    pub size_bytes: u64,
    /// `None` if the node did not report it.
    pub used_bytes: Option<u64>,
    /// Whether a quota keeps it within its size. `None` if the node did not report it.
    pub enforced: Option<bool>,
    /// Why something is unknown, or a requested limit is not enforced.
    pub problem: Option<String>,
}

/// The body of `POST /barque/v1/volumes/NAME/check`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CheckMove {
    /// The target node.
    pub to: String,
}

/// One line of the response to `copy` or `cleanup`. A response without a final line was interrupted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "camelCase")]
pub enum Progress {
    /// Sent every second.
    Running {
        /// Copied so far.
        bytes: u64,
    },
    /// Final: it has succeeded.
    Done,
    /// Final: the volume is still in use, so try again shortly.
    Busy {
        /// By what.
        message: String,
    },
    /// Final: it has failed.
    Failed {
        /// Why.
        message: String,
    },
}

/// The body of `POST /barque/v1/volume-imports/NAMESPACE`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ImportPlan {
    /// They all get one node.
    pub claims: Vec<PlannedClaim>,
    /// It must be this one.
    pub node: Option<String>,
    /// It must be one of these.
    pub allowed: Option<Vec<String>>,
}

/// A claim that is to be filled.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedClaim {
    /// As it is stored, or would be.
    pub claim: serde_json::Map<String, serde_json::Value>,
    /// The room that its files take.
    pub bytes: u64,
}

/// The response to that.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ImportPlace {
    /// Of those that can take the claims, the one with the most room.
    pub node: String,
}

/// The response to `PUT /barque/v1/volume-imports/NAMESPACE/CLAIM`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportProgress {
    /// How much of the stream the node has taken. A chunk that it has not taken is sent again.
    pub offset: u64,
    /// The files are verified and in place.
    pub is_done: bool,
}

/// The response to `POST /barque/v1/ceph/adoption`: the state before it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Adoption {
    /// The cluster was restored or recovered, and has not adopted since.
    pub is_needed: bool,
    /// Inline volumes are adopted too, but not listed.
    pub volumes: Vec<AdoptedVolume>,
    /// The nodes that have not reported since, and so keep their volumes.
    #[serde(default)]
    pub awaited_nodes: Vec<String>,
}

/// The response to `GET /barque/v1/ceph/images`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CephImageList {
    /// By pool and name.
    pub items: Vec<CephImage>,
}

/// An RBD image.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CephImage {
    /// Its pool.
    pub pool: String,
    /// Its name.
    pub name: String,
    /// The PersistentVolume that names it. A Pod may use an image without one, inline.
    pub volume: Option<String>,
    /// As `NAMESPACE/NAME`: that volume's claim, or else the one that the image records.
    pub claim: Option<String>,
    /// Read only for an image without a volume.
    pub size_bytes: Option<u64>,
    /// It has no volume, and belongs to the cluster from which this one was restored.
    pub is_inherited: bool,
    /// A PersistentVolume and claim for an image that has none, if this cluster has created it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manifest: Option<serde_json::Value>,
}

/// An `rbd` PersistentVolume of an earlier epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptedVolume {
    /// Its name.
    pub name: String,
    /// `NAMESPACE/NAME`
    pub claim: Option<String>,
}

impl AdoptedVolume {
    /// Describes a PersistentVolume.
    pub fn of(volume: &barque_api::Object) -> Self {
        let [namespace, claim] = ["namespace", "name"].map(|field| volume.text(&["spec", "claimRef", field]));
        Self { name: volume.name().to_owned(), claim: (!claim.is_empty()).then(|| format!("{namespace}/{claim}")) }
    }
}
