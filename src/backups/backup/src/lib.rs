//! Backups that are enough to restore a cluster: the recovery key, the format that seals
//! the CA, keys and settings under it, and the client of S3-compatible storage.
//!
//! The objects themselves are encoded by `barque_raft_model::backup`. When backups are taken
//! is decided in `barque-cluster-backups`.

mod bundle;
mod format;
mod history;
mod key;
mod name;
pub mod restic;
mod s3;
pub mod stored_keys;

pub use bundle::Bundle;
pub use format::{Backup, FormatError, Sealer, Unsealed, verify};
pub use history::History;
pub use key::{KeyError, RecoveryKey};
pub use name::BackupName;
pub use s3::{Bucket, ImageStore, ImageStoreError, S3Error, Stored, StoredStream, StreamWriter};
