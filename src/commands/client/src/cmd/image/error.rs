//! Why an image was not shipped, listed or removed.

use std::io;
use std::path::PathBuf;

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;
use barque_images::saved::SavedError;
use barque_images::shipped::{Invalid, Name};
use barque_process::run::RunError;

#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("`docker {step}` failed: {}", .error.message())]
    Docker { step: &'static str, error: RunError },
    #[error("`docker image inspect` printed an invalid description")]
    Description(#[source] serde_json::Error),
    #[error("cannot save the image to a temporary file in {} ($TMPDIR names another directory)", .directory.display())]
    Save { directory: PathBuf, source: io::Error },
    #[error("cannot read the saved image")]
    Read(#[from] io::Error),
    #[error("the image is for {image}, but the cluster's nodes are {nodes}; {remedy}")]
    Platform { image: String, nodes: String, remedy: String },
    #[error("the cluster lacks a layer of the image, which this Docker compresses differently")]
    Encoding,
    #[error("the upload to {node} makes no progress")]
    Stalled { node: String },
    #[error("timed out while waiting for the cluster: {progress}")]
    TimedOut { progress: String },
    #[error("there is no shipped image {0}")]
    NotFound(Name),
    #[error(transparent)]
    Saved(#[from] SavedError),
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
}

impl ImageError {
    /// Whether Docker has answered that it lacks the image. Its command has one exit code for all failures.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Docker { error, .. } if error.stderr().to_lowercase().contains("no such image"))
    }

    /// Whether a node has refused an upload that another may take, as for lack of room.
    pub(super) fn is_conflict(&self) -> bool {
        matches!(self, Self::Call(CallError::Refused { code: 409, .. }))
    }

    /// Whether to begin the upload again, perhaps on another node. A 404 means that its record is gone.
    pub(super) fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::Stalled { .. }
                | Self::Call(CallError::Http { .. } | CallError::Refused { code: 404 | 408 | 429 | 502..=504, .. })
        )
    }
}
