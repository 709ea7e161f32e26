//! `audit`: the audit log.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The audit log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AuditConfig {
    /// An `audit.k8s.io/v1` Policy: what is recorded.
    pub policy_file: PathBuf,
    /// Where it is recorded, one line of JSON for each entry.
    pub log_file: PathBuf,
    /// The file is renamed and begun anew before it gets larger, in MiB.
    #[serde(default = "audit_size")]
    pub max_size_mib: u64,
    /// Renamed files kept; 0 keeps all.
    #[serde(default = "audit_backups")]
    pub max_backups: usize,
    /// Renamed files are removed after so many days; 0 keeps them.
    #[serde(default)]
    pub max_age_days: u32,
}

fn audit_size() -> u64 {
    100
}

fn audit_backups() -> usize {
    10
}
