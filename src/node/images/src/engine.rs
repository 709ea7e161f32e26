//! What this crate needs from a container engine.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;

use crate::keyring::Credentials;
use crate::reference::Reference;

/// An image store that can pull.
#[async_trait]
pub trait Engine: Send + Sync {
    /// The image with this name or id, if it is stored.
    async fn inspect(&self, name: &str) -> Result<Option<Image>, Error>;

    /// Pulls an image. Dropping the stream cancels the pull.
    fn pull(&self, image: &Reference, credentials: Option<&Credentials>) -> BoxStream<'_, Result<Progress, Error>>;

    /// Imports an archive. Returns the names of its images, or the ids of those without one.
    async fn load(&self, archive: &Path) -> Result<Vec<String>, Error>;
}

/// A stored image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// The engine's id, which unlike a tag always means the same content.
    pub id: String,
    /// Its tags and repository digests.
    pub names: Vec<Reference>,
    /// Size in bytes.
    pub size: i64,
    /// The user that it runs as; empty for root.
    pub user: String,
}

impl Image {
    /// Whether the engine lists this name, however it is abbreviated.
    pub(crate) fn has_name(&self, name: &Reference) -> bool {
        let name = name.to_string();
        self.names.iter().map(Reference::to_string).any(|own| own == name)
    }
}

/// One progress message of a pull.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The layer; empty for the image as a whole.
    pub layer: String,
    /// Docker's word for the stage, such as `Downloading`.
    pub status: String,
    /// How far the stage has come.
    pub current: i64,
}

/// Why an image is not available. Causes are text, because all Pods that share a pull get a copy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The engine or the registry failed.
    #[error("{0}")]
    Engine(String),
    /// The pull stalled.
    #[error("the pull made no progress for {}s", .0.as_secs())]
    Stalled(Duration),
    /// An id names no registry.
    #[error("an image id cannot be pulled, and this Pod has access to no such image on the node")]
    Id,
    /// The image was gone right after it arrived.
    #[error("the engine reported success, but does not have the image")]
    Vanished,
    /// The depot lacks files of a shipped image.
    #[error("the image's files on this node are incomplete")]
    Incomplete,
    /// The copy that this node offers is not the image that was asked for.
    #[error("the image on node {0} has another digest")]
    Digest(String),
    /// The Pod's credentials give no access to this node's copy.
    #[error("this Pod may not use the image on node {0}")]
    Denied(String),
    /// A copy cannot run here.
    #[error("the image is for {image}, and this node is {node}")]
    Platform {
        /// The copy's platform.
        image: String,
        /// The engine's.
        node: String,
    },
    /// The pull records cannot be read or written.
    #[error("cannot use the image pull records: {0}")]
    Records(String),
    /// The task ended without a result.
    #[error("the pull was interrupted")]
    Interrupted,
}
