//! `storage`: disk use and encryption at rest.

use std::num::NonZeroU32;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Disk use.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct StorageConfig {
    /// Writes are refused when less than this is free, in MiB.
    pub reserve_mib: u64,
    /// Growth is refused once all objects take this much, in MiB. The default
    /// follows from the master's memory; the smallest of the voters' applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota_mib: Option<NonZeroU32>,
    /// A snapshot is made and the log cut after this many entries.
    pub snapshot_entries: u64,
    /// File of keys under which everything stored is encrypted; see
    /// `barque_raft_model::vault::KeyRing::parse` for its form. The same for all masters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption_keys: Option<PathBuf>,
    /// The highest feature level that this master reads, if that is to be less
    /// than its version could: it holds the cluster back, so that an upgrade
    /// can be taken back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_feature_level: Option<u32>,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self {
            reserve_mib: 64,
            quota_mib: None,
            snapshot_entries: 10_000,
            encryption_keys: None,
            max_feature_level: None,
        }
    }
}
