//! Requests and responses about shipped and pinned images (RFD 0027).

use barque_images::shipped::{Contents, Digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The shipped images of a namespace, or of all.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageList {
    /// By name.
    pub items: Vec<ShippedImage>,
    /// Their size. A file counts once in each namespace.
    pub used_bytes: u64,
    /// The namespace's limit for that, if it has one.
    pub limit_bytes: Option<u64>,
    /// The platforms of the nodes that can hold images, such as `linux/amd64`.
    pub platforms: Vec<String>,
    /// Always set: without it, commands of 0.6.0 do not compress layers.
    pub accepts_compressed: bool,
    /// The names of those that are yet to be written to the bucket.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub awaiting_backup: Vec<String>,
}

/// An image that is about to be shipped.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewImage {
    /// Its name and files.
    pub contents: Contents,
    /// Its id in the sender's Docker, which spares the next command reading it from Docker.
    pub source_id: String,
    /// How to ship it again, for a person: `barque apply in the project shop`. One short line, without secrets.
    pub command: String,
    /// Nodes that have failed to take it during this command, and are tried last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub avoid: Vec<String>,
}

impl NewImage {
    /// One that avoids no node.
    pub fn new(contents: Contents, source_id: String, command: String) -> Self {
        Self { contents, source_id, command, avoid: Vec::new() }
    }
}

/// An image that the cluster has a record of.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ShippedImage {
    /// As it was sent.
    #[serde(flatten)]
    pub image: NewImage,
    /// Who shipped it last.
    pub user: String,
    /// When, in RFC 3339.
    pub shipped_at: String,
    /// Whether its upload was completed.
    pub is_uploaded: bool,
    /// The ready nodes that hold it.
    pub nodes: Vec<String>,
    /// Some of the workloads and releases that keep it, such as `deployment/web`.
    pub used_by: Vec<String>,
}

impl ShippedImage {
    /// One whose upload has not ended.
    pub fn new(image: NewImage, user: String, shipped_at: String) -> Self {
        Self { image, user, shipped_at, is_uploaded: false, nodes: Vec::new(), used_by: Vec::new() }
    }
}

/// What the client must send.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Upload {
    /// The node that takes the files. Empty in a dry run.
    pub node: String,
    /// What that node lacks.
    pub missing: Vec<Position>,
    /// For the user.
    pub warnings: Vec<String>,
    /// The one of `warnings` that says that some nodes have another architecture. A master of 0.6.0 does not set it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub architecture_warning: Option<String>,
}

/// How much of a file a node has.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Position {
    /// The file.
    pub file: Digest,
    /// Where the next chunk begins.
    pub offset: u64,
}

/// How far the cluster is with an uploaded image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Replication {
    /// Docker has accepted it, and it has all its copies.
    pub is_done: bool,
    /// The nodes that hold it.
    pub nodes: Vec<String>,
    /// What is going on, for a person.
    pub progress: String,
    /// For the user.
    pub warnings: Vec<String>,
}

/// The cluster's settings that commands follow.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageDefaults {
    /// `images.pinComposeProjects`.
    pub pin_compose_projects: bool,
    /// `ports.allAddresses`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all_addresses: bool,
    /// The ingress add-on runs, and Traefik's CRDs are installed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub serves_middlewares: bool,
}

/// Where a tag is looked up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TagSource {
    /// On the nodes, then in the present pin, and then in the registry.
    #[default]
    IfNotPresent,
    /// In the registry alone.
    Always,
    /// On the nodes, and then in the present pin.
    Never,
}

/// A tag to resolve, as a Pod of the namespace would.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TagQuery {
    /// Without a digest.
    pub image: String,
    /// Where to look.
    pub source: TagSource,
    /// The digest that the workload is pinned to now, with `sha256:`.
    pub pinned: Option<String>,
    /// Its pull Secrets count if `pull_secrets` is empty. Empty for `default`.
    pub service_account: String,
    /// The Pod's `imagePullSecrets`.
    pub pull_secrets: Vec<String>,
    /// Secrets that are about to be applied, which stand in for the stored ones of their names.
    pub new_secrets: Vec<Value>,
}

/// What a tag stands for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", content = "value", rename_all = "camelCase")]
pub enum Resolution {
    /// This digest, with `sha256:`.
    Digest(String),
    /// Nodes have the image, but not every node could get it by a digest, for this reason.
    Unpinnable(String),
    /// No node has it, and the registry refused or did not respond, with this message.
    Unavailable(String),
    /// No node could be asked, for this reason.
    Unknown(String),
    /// All nodes are simulated, so images mean nothing.
    Simulated,
}
