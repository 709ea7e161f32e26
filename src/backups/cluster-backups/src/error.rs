//! Why a backup was not taken or uploaded.

use std::io;
use std::path::PathBuf;

use barque_api::StatusError;
use barque_backup::{FormatError, S3Error};
use barque_process::errors::chain;
use barque_process::files::FileError;
use barque_store::StoreError;
use tokio::task::JoinError;

/// Why a backup was not taken or uploaded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A quorum did not confirm it.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A key file, or the directory.
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Seal(#[from] FormatError),
    #[error(transparent)]
    Bucket(#[from] S3Error),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error("cannot write a backup into {}", directory.display())]
    Write {
        directory: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the backup that was written into {} cannot be read back", directory.display())]
    Unreadable {
        directory: PathBuf,
        #[source]
        source: FormatError,
    },
    #[error(
        "a backup in {} would leave too little space for the cluster's data: free some, or set backup.directory",
        .0.display()
    )]
    NoRoom(PathBuf),
    #[error("only backups under a recovery key are uploaded: run `barque cluster recovery-key`, and keep the key")]
    NoRecoveryKey,
    #[error("this cluster is a copy, and writes nothing to its original's bucket: set another backup.s3.prefix")]
    Copy,
    #[error(transparent)]
    Record(#[from] barque_store::tables::DecodeError),
}

impl From<Error> for StatusError {
    fn from(error: Error) -> Self {
        match error {
            Error::Store(error) => barque_pipeline::pipeline::store_error(&error),
            other => Self::internal(chain(&other)),
        }
    }
}
