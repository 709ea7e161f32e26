//! The requests and responses of `/barque/v1/volume-backups`.

use std::fmt;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::volume_restore::Restore;
use barque_api::world::format_time;
use serde::{Deserialize, Serialize};

/// The response to `GET /barque/v1/volume-backups`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimBackupsList {
    /// Whether the cluster backs volumes up.
    pub enabled: bool,
    /// By namespace and claim.
    pub items: Vec<ClaimBackups>,
}

/// The backups of one claim, which may have been deleted.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimBackups {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub claim: String,
    /// `None` if it does not exist.
    pub claim_uid: Option<String>,
    /// The name of its repository, as `NAMESPACE/CLAIM/ID`.
    pub repository: String,
    /// `None` if it is not backed up on a schedule.
    pub every_minutes: Option<u64>,
    /// The newest first, including those of earlier claims of this name.
    pub backups: Vec<VolumeBackup>,
    /// The node that is taking one.
    pub running_on: Option<String>,
    /// How many were asked for.
    pub requested: u64,
    /// How many of those requests have been carried out, or have failed.
    pub served: u64,
    /// Why the last attempt failed.
    pub failure: Option<String>,
    /// What is wrong, which includes that.
    pub problem: Option<String>,
    /// Its unfinished restore.
    pub restore: Option<Restore>,
    /// The id of the last restore that has finished.
    pub restored: Option<String>,
    /// Which of its backups is the right one.
    pub lineage: ClaimLineage,
}

/// Which backup is the right one for a claim, and whether it can be relied on.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimLineage {
    /// The last good backup that the present data descends from. It may be another claim's.
    pub current: Option<VolumeBackup>,
    /// Set while a restore has to name its backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub choice: Option<BackupChoice>,
    /// How many backups a restore has left behind, which stay until somebody accepts that.
    pub undecided: usize,
    /// The cluster was restored, and has not read the bucket yet, which may have a later one.
    pub is_provisional: bool,
    /// The folder in the bucket that gets its backups.
    pub folder: String,
    /// When its backups were last read back without a fault, as Unix time.
    pub verified: Option<i64>,
    /// A verification that was asked for has not ended.
    pub is_verifying: bool,
    /// Why the last one could not be done, or the corruption that is known.
    pub verification_failure: Option<String>,
    /// The dump that its Pod's restore command is yet to load.
    pub loading: Option<String>,
    /// It has a Pod that names that command.
    pub has_loader: bool,
    /// How often the command has failed.
    pub load_failures: u32,
    /// Of a restore in place. With none left, it has failed for good.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load_attempts_left: Option<u32>,
    /// Its former data goes back into service if that happens.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_fallback: bool,
    /// Its node does not have its current copy in place.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_current_copy: bool,
    /// That is because it is switching to another of its copies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_switching: bool,
    /// It holds no data, and only keeps the services of a Compose project on one node.
    pub is_anchor: bool,
    /// What to do about [`ClaimBackups::problem`].
    pub remedy: Option<String>,
}

/// Two backups of a claim, of which either may be the right one.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupChoice {
    /// The last one of the claim, or of the later claim.
    pub newest: VolumeBackup,
    /// It may have what that one lacks.
    pub earlier: VolumeBackup,
    /// Why the newest is not simply taken.
    pub reason: ChoiceReason,
}

/// See [`BackupChoice`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChoiceReason {
    /// The backups have shrunk.
    Shrunk,
    /// The newest was taken while a restored dump may not have been loaded.
    BeforeLoad,
    /// The newest is of a claim that the restored cluster does not know.
    LaterClaim,
    /// The claim has begun without the data of a deleted claim of its name. If it has no backup, both are that one's.
    /// A backup of an earlier namespace has an empty id, unless the user is an administrator.
    EarlierClaim,
    /// That of a later version.
    #[default]
    #[serde(other)]
    Other,
}

impl fmt::Display for BackupChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [newest, earlier] = [&self.newest, &self.earlier].map(|backup| {
            let taken = Timestamp::from_second(backup.time).map(format_time).unwrap_or_default();
            format!("{} ({taken}, {})", backup.id, backup.bytes.map_or_else(|| "size unknown".to_owned(), size))
        });
        match self.reason {
            ChoiceReason::Shrunk => write!(
                f,
                "its backups have shrunk; the newest backup is {newest}, and the last one before that happened is {earlier}"
            ),
            ChoiceReason::BeforeLoad => {
                write!(
                    f,
                    "the restored dump {earlier} may not have been loaded when its newest backup {newest} was taken"
                )
            }
            ChoiceReason::LaterClaim => write!(
                f,
                "it was replaced after the cluster's backup; the replacement's last backup is {newest}, and its own is {earlier}"
            ),
            ChoiceReason::EarlierClaim => {
                f.write_str("it has begun without the data of a deleted claim of its name; ")?;
                if self.newest.id != self.earlier.id {
                    write!(f, "its own newest backup is {newest}, and ")?;
                }
                if self.earlier.id.is_empty() {
                    f.write_str(
                        "an administrator can list and restore that claim's backups, which are of an earlier namespace",
                    )
                } else {
                    write!(f, "that claim's last backup is {earlier}")
                }
            }
            ChoiceReason::Other => write!(f, "either {newest} or {earlier} may be the right backup"),
        }
    }
}

impl ClaimBackups {
    /// See [`ClaimLineage::choice`].
    pub fn choice(&self) -> Option<&BackupChoice> {
        self.lineage.choice.as_ref()
    }

    /// The backup that a restore takes unless another is named, or there is a [choice](Self::choice).
    pub fn current(&self) -> Option<&VolumeBackup> {
        self.lineage.current.as_ref()
    }

    /// The newest backup of this claim itself, and not of an earlier one with its name.
    pub fn newest(&self) -> Option<&VolumeBackup> {
        self.backups.iter().find(|backup| self.claim_uid.as_ref().is_none_or(|uid| *uid == backup.claim_uid))
    }
}

/// One backup of a claim.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeBackup {
    /// The start of restic's id of the snapshot.
    pub id: String,
    /// When it began, as Unix time.
    pub time: i64,
    /// The claim that it was taken of.
    pub claim_uid: String,
    /// `stopped`, `hooks`, `command` or `live`.
    pub consistency: String,
    /// The size of its files, if that is known.
    pub bytes: Option<u64>,
    /// Set in responses, and absent where masters store a backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lineage: Option<BackupLineage>,
}

/// Where a backup comes from, and what speaks against it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupLineage {
    /// The epoch of the cluster that took it.
    pub epoch: u32,
    /// The nearest backup that its data descends from.
    pub parent: Option<String>,
    /// Its repository's folder in the bucket.
    pub folder: String,
    /// When that was last read back with this backup in it, as Unix time.
    pub verified: Option<i64>,
    /// Any of `shrunk`, `before load`, `foreign`, `left behind`, `corrupt`, `repaired` and `inherited`.
    pub notes: Vec<String>,
}

/// How long ago a Unix time was, for people, such as `5 min`.
pub fn age(time: i64, now: i64) -> String {
    match now.saturating_sub(time) / 60 {
        ..-1 => "future".to_owned(),
        minutes @ ..120 => format!("{} min", minutes.max(0)),
        minutes @ ..2_880 => format!("{} h", minutes / 60),
        minutes => format!("{} d", minutes / 1_440),
    }
}

/// A size in binary units.
pub fn size(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = count as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{count} B") } else { format!("{value:.1} {}", UNITS[unit]) }
}

impl VolumeBackup {
    /// See [`BackupLineage::notes`].
    pub fn notes(&self) -> &[String] {
        self.lineage.as_ref().map_or(&[], |lineage| &lineage.notes)
    }

    /// Its age for people, such as `5 min`.
    pub fn age(&self, now: i64) -> String {
        age(self.time, now)
    }

    /// As in "the backup is `5 min old`".
    pub fn ago(&self, now: i64) -> String {
        let age = self.age(now);
        if age == "future" { "from the future".to_owned() } else { format!("{age} old") }
    }

    /// What its consistency means.
    pub fn explanation(&self) -> &'static str {
        match self.consistency.as_str() {
            "stopped" => "the files, while no Pod used them",
            "hooks" => "the files, between the Pod's commands",
            "command" => "the output of the Pod's command, not the files",
            _ => "the files, while a Pod used them; a database may not start from this",
        }
    }
}

/// The body of `POST /barque/v1/volume-backups/NAMESPACE/CLAIM/restore`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoreRequest {
    /// The id of a backup of any claim in the namespace. With `abandon`, empty is the claim's current one, or none for an anchor.
    pub backup: String,
    /// An administrator declares that the volume's machine is off. The volume goes to another node.
    #[serde(default)]
    pub abandon: bool,
}

/// The response to `DELETE /barque/v1/volume-backups/NAMESPACE/CLAIM`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Deleted {
    /// Nothing is left.
    pub done: bool,
}
