//! Why an import fails.

use std::io;

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;
use barque_operations::volume::VolumeError;

use crate::cmd::docker::DockerError;
use crate::cmd::remedy::Remedy;

/// Paths are relative to the source's top directory, unless they are of this computer.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Engine(#[from] DockerError),
    #[error("the master sent an invalid response")]
    Response(#[from] serde_json::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    #[error("cannot read {path:?}")]
    Read {
        path: String,
        #[source]
        source: io::Error,
    },
    #[error("{0:?} has changed while it was read; stop what writes to it")]
    Changed(String),
    #[error("the source is not a directory")]
    NotDirectory,
    #[error("{path:?} cannot be imported: {why}")]
    Unsupported { path: String, why: &'static str },
    #[error("the source is not a valid, uncompressed tar archive")]
    Archive(#[source] io::Error),
    #[error("the archive is incomplete or compressed; check the command that writes it")]
    Truncated,
    #[error("the archive has no entries; the command that writes it may have failed")]
    EmptyArchive,
    #[error("cannot run docker")]
    NoDocker(#[source] io::Error),
    /// Docker's own message.
    #[error("Docker cannot read the files: {0}")]
    Docker(String),
    #[error("Docker needs an image to read a volume, and has none; run `docker pull busybox`")]
    NoImage,
    #[error("this Docker remaps users, so its files have other owners than its containers see")]
    RemappedUsers,
    /// The upload has failed, and says why.
    #[error("the upload has ended")]
    Closed(#[source] io::Error),
    #[error("claim {0} has a volume already, and an import fills only a new claim")]
    HasVolume(String),
    #[error("claim {0} has been deleted, or changed by another command")]
    Superseded(String),
    #[error("the claim has its files, but no volume yet; see `{}`", Remedy::new("kubectl -n {} describe pvc {}", &[.namespace, .claim]))]
    Unbound { namespace: String, claim: String },
    #[error("claim {0} is still being deleted; a Pod may be using it")]
    NotDeleted(String),
    #[error("the size of an archive is not known in advance; pass --size")]
    NoSize,
    #[error("the claim exists with another size; leave out --size, or run `{}`", Remedy::new("kubectl -n {} delete pvc {}", &[.namespace, .claim]))]
    OtherSize { namespace: String, claim: String },
    #[error("the import has failed, and no Pod starts on the claim until you repeat it or delete the claim")]
    Unfinished(#[source] Box<Self>),
}

impl ImportError {
    pub(super) fn unsupported(path: &[u8], why: &'static str) -> Self {
        Self::Unsupported { path: shown(path), why }
    }
}

pub(super) fn shown(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}
