//! Why a service refuses a step of an upgrade.

use std::io;
use std::path::{Path, PathBuf};

use barque_process::files::FileError;

/// Why a step was not taken. The command puts the member's name in front.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The machine's file does not allow it.
    #[error("upgrades are switched off: set upgrades.enabled in its own configuration file and restart it")]
    Disabled,
    /// Nothing would start the service again.
    #[error("it is not the main process of a systemd service with Restart=always, which a rollback needs")]
    Unsupervised,
    /// A package manager owns the installed binary.
    #[error("{} belongs to a package: upgrade the package, then use --restart-only", .0.display())]
    Packaged(PathBuf),
    /// The data directory is too full.
    #[error("its data directory needs {needed_mib} MiB of free space, and has {free_mib}")]
    NoSpace {
        /// For the binary, and the service's own writes.
        needed_mib: u64,
        /// What is left.
        free_mib: u64,
    },
    /// A chunk does not fit the upload.
    #[error("the upload is out of order: another upgrade may be running")]
    OutOfOrder,
    /// The upload is incomplete or corrupt.
    #[error("the uploaded binary does not match its checksum: run the command again")]
    Corrupt,
    /// No such binary was uploaded.
    #[error("the binary is not staged: run the command again")]
    NotStaged,
    /// The binary does not run here, or refuses the configuration.
    #[error("the new binary fails its check: {0}")]
    Check(String),
    /// There is no proven binary to go back to.
    #[error("it does not run its installed binary, so it could not roll back")]
    NotInstalled,
    /// The binary has not proved itself.
    #[error("it has not been running the new binary: run the command again")]
    NotRunning,
    /// systemd refused.
    #[error("cannot restart its service: {0}")]
    Restart(String),
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

/// Names the operation and the path of an I/O error.
pub(crate) fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError + use<> {
    let path = path.to_owned();
    move |source| FileError { action, path, source }
}
