//! What the cluster remembers of a repository.

use barque_admin::volume_backups::VolumeBackup;
use barque_store::tables::{Table, registry};
use serde::{Deserialize, Serialize};

/// By the repository's name.
pub const RECORDS: Table<Record> = Table::new(registry::VOLUME_BACKUPS);
/// The most that a record lists.
pub const MAX_BACKUPS: usize = 300;
const MAX_MESSAGE_CHARS: usize = 600;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    /// The newest first. It repeats the lineage; see [`crate::migrate::record`].
    pub backups: Vec<VolumeBackup>,
    pub task: Option<Task>,
    /// The last one that has ended.
    pub last: Option<Task>,
    /// Tasks that have failed in a row, and why the last one has.
    pub failures: u32,
    pub failure: Option<String>,
    /// What has gone wrong beside the last backup.
    pub warning: Option<String>,
    /// Counts the requests for a backup.
    pub requested: u64,
    /// The repository is being deleted, so no task starts.
    pub is_deleting: bool,
    /// The id of the last restore that has finished.
    pub restored: Option<String>,
    /// A backup from before the present volume, of which the cluster knew nothing: it was restored to an earlier time.
    pub unrestored: Option<VolumeBackup>,
}

/// A backup that a node is to take.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Task {
    pub id: String,
    pub node: String,
    pub claim_uid: String,
    /// Unix time.
    pub started: i64,
    /// [`Record::requested`] at that time.
    pub serves: u64,
}

/// A node's text, for a record and a terminal.
pub fn message(text: &str) -> String {
    text.replace(char::is_control, " ").chars().take(MAX_MESSAGE_CHARS).collect()
}

impl Record {
    pub fn served(&self) -> u64 {
        self.last.as_ref().map_or(0, |task| task.serves)
    }

    pub fn failed(&self, why: &str) -> Self {
        let (last, failures) = (self.task.clone(), self.failures.saturating_add(1));
        Self { task: None, last, failures, failure: Some(message(why)), ..self.clone() }
    }
}
