//! What the cluster remembers of a repository. The bucket has the truth, and each backup brings its list.

use barque_admin::volume_backups::VolumeBackup;
use barque_store::tables::{Table, registry};
use serde::{Deserialize, Serialize};

/// By the repository's name.
pub const RECORDS: Table<Record> = Table::new(registry::VOLUME_BACKUPS);
/// Older ones are listed by restic alone.
pub const MAX_BACKUPS: usize = 300;
const MAX_MESSAGE_CHARS: usize = 600;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    /// The newest first.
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

    /// The list lacks the restored backup if that is newer than the cluster's own.
    pub fn after_restore(&self, id: &str, of_repository: Vec<barque_proto::v1::VolumeBackup>) -> Self {
        let mut backups = self.succeeded(of_repository, "").backups;
        backups.retain(|backup| !self.knows(backup));
        backups.extend(self.backups.iter().cloned());
        Self { backups, restored: Some(id.to_owned()), unrestored: None, ..self.clone() }
    }

    pub fn knows(&self, backup: &VolumeBackup) -> bool {
        self.backups.iter().any(|known| known.id == backup.id)
    }

    pub fn succeeded(&self, listed: Vec<barque_proto::v1::VolumeBackup>, warning: &str) -> Self {
        let convert = |listed: barque_proto::v1::VolumeBackup| {
            let mut backup = VolumeBackup::default();
            let short = |text: &str| text.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(40).collect();
            backup.bytes = listed.bytes.or_else(|| self.backups.iter().find(|known| known.id == listed.id)?.bytes);
            (backup.id, backup.claim_uid, backup.consistency) =
                (short(&listed.id), short(&listed.claim_uid), short(&listed.consistency));
            backup.time = listed.time;
            backup
        };
        let backups = listed.into_iter().take(MAX_BACKUPS).map(convert).collect();
        let warning = (!warning.is_empty()).then(|| message(warning));
        Self { backups, task: None, last: self.task.clone(), failures: 0, failure: None, warning, ..self.clone() }
    }
}
