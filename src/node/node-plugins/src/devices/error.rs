//! Why a plugin cannot register, or a container cannot get its devices.

use std::io;
use std::path::{Path, PathBuf};

use barque_process::files::FileError;

/// See the module.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or socket of the node cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// Another process serves the registration socket.
    #[error("{} is in use by a kubelet or another agent; stop it, or set kubeletDir", .0.display())]
    InUse(PathBuf),
    /// A plugin's socket does not accept connections.
    #[error("cannot connect to {}", .0.display())]
    Connect(PathBuf, #[source] tonic::transport::Error),
    /// A call to a plugin failed.
    #[error("{} failed: {:?}: {}", .0, .1.code(), .1.message())]
    Rpc(&'static str, tonic::Status),
    /// A plugin's request or response is not acceptable.
    #[error("{0}")]
    Invalid(String),
    /// The resource's plugin is not connected.
    #[error("its device plugin is not registered; check the plugin's Pod on this node")]
    NoPlugin,
    /// Earlier allocations of the resource have not ended.
    #[error("its device plugin is busy with other containers")]
    Busy,
    /// Too few devices are healthy and free.
    #[error("requested {requested}, but {available} healthy devices are free")]
    TooFew {
        /// The container's limit.
        requested: usize,
        /// How many it could have.
        available: usize,
    },
    /// One resource of a container cannot be allocated.
    #[error("cannot allocate {0}")]
    Allocate(String, #[source] Box<Error>),
    /// Work on a blocking thread panicked, or the agent is stopping.
    #[error("a file operation was interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
}

impl Error {
    pub(crate) fn file(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self::File(FileError { action, path: path.to_owned(), source })
    }

    /// The error with all its causes.
    pub fn text(&self) -> String {
        barque_process::errors::chain(self)
    }
}
