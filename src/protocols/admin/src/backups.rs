//! The responses of `/barque/v1/backups`. They hold no secrets. Times are RFC 3339.

use serde::{Deserialize, Serialize};

/// A backup that a master has written and verified on request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Taken {
    /// The master's name.
    pub master: String,
    /// The path on that master.
    pub file: String,
    /// When it was taken.
    pub taken_at: String,
    /// The store's revision.
    pub revision: u64,
    /// Its size.
    pub bytes: u64,
    /// Whether it holds the CA, keys and settings under the recovery key.
    pub sealed: bool,
    /// The `s3://` URL of its verified copy.
    pub uploaded: Option<String>,
    /// Why it is not in the configured bucket.
    pub upload_error: Option<String>,
}

/// The backups of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupList {
    /// The id of the recovery key, if there is one.
    pub recovery_key_id: Option<String>,
    /// All masters except witnesses.
    pub masters: Vec<MasterBackups>,
    /// The responding master's bucket, if it has one and the request asked for it.
    pub bucket: Option<BucketBackups>,
    /// What fails, as in the cluster's status.
    pub problems: Vec<String>,
}

/// The backups on one master.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MasterBackups {
    /// Its name.
    pub name: String,
    /// Why its backups are not listed.
    pub error: Option<String>,
    /// The interval of its scheduled backups, if it takes any.
    pub every_minutes: Option<u64>,
    /// Where it writes them.
    pub directory: String,
    /// The `s3://` URL that it uploads to.
    pub bucket: Option<String>,
    /// The time of the newest backup that it has seen there.
    pub newest_upload: Option<String>,
    /// The newest first.
    pub backups: Vec<BackupFile>,
}

/// The backups in a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BucketBackups {
    /// Its `s3://` URL, with the prefix.
    pub location: String,
    /// Why its backups are not listed.
    pub error: Option<String>,
    /// The newest first.
    pub backups: Vec<BackupFile>,
}

/// One backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupFile {
    /// Its file name, or its whole key in a bucket.
    pub name: String,
    /// Who took it.
    pub master: String,
    /// When.
    pub taken_at: String,
    /// The store's revision.
    pub revision: u64,
    /// Its size.
    pub bytes: u64,
}
