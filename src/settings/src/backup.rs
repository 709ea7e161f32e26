//! `backup`: scheduled backups.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Backups by the clock.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupConfig {
    /// Where this master's backups go; best on another disk.
    pub directory: PathBuf,
    /// A backup is made this often.
    #[serde(default = "an_hour")]
    pub every_minutes: u64,
    /// The newest so many are kept.
    #[serde(default = "two_days")]
    pub keep: usize,
    /// MiB a second at most; 0 is no limit.
    #[serde(default = "calm")]
    pub mib_per_second: u64,
}

fn an_hour() -> u64 {
    60
}

fn two_days() -> usize {
    48
}

fn calm() -> u64 {
    32
}
