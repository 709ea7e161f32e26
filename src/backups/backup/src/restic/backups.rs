//! A repository's backups, as restic lists them. Pure.

use std::path::Path;

use barque_model::k8s_openapi::jiff::Timestamp;
use serde::Deserialize;

pub(crate) const SEQUENCE_TAG: &str = "sequence=";
pub(crate) const CONSISTENCY_TAG: &str = "consistency=";
pub(crate) const TASK_TAG: &str = "task=";

/// How a backup was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// No Pod used the volume.
    Stopped,
    /// Between the Pod's commands.
    Hooks,
    /// It is the output of the Pod's command.
    Command,
    /// A Pod may have written meanwhile.
    Live,
}

impl Consistency {
    /// As tags and users have it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Hooks => "hooks",
            Self::Command => "command",
            Self::Live => "live",
        }
    }
}

/// A snapshot that Barque has made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// In hexadecimal. restic takes any unique start of it.
    pub id: String,
    /// Unix time.
    pub time: i64,
    /// Rises with each backup in the repository.
    pub sequence: u64,
    /// The claim.
    pub claim_uid: String,
    /// How it was taken.
    pub consistency: Consistency,
    /// The name of its one file or directory.
    pub entry: String,
    /// The task that took it. Those of 0.3.0 name none.
    pub task: Option<String>,
}

#[derive(Deserialize)]
struct Snapshot {
    id: String,
    time: String,
    #[serde(default)]
    hostname: String,
    #[serde(default)]
    tags: Option<Vec<String>>,
    paths: Vec<String>,
}

/// From `restic snapshots --json`, the newest first. Snapshots that somebody else has made are left out.
pub(crate) fn parse(json: &[u8]) -> serde_json::Result<Vec<Backup>> {
    let backup = |snapshot: Snapshot| {
        let tag = |prefix: &str| snapshot.tags.iter().flatten().find_map(|tag| tag.strip_prefix(prefix));
        let known = [Consistency::Stopped, Consistency::Hooks, Consistency::Command];
        Some(Backup {
            time: snapshot.time.parse::<Timestamp>().ok()?.as_second(),
            sequence: tag(SEQUENCE_TAG)?.parse().ok()?,
            consistency: known
                .into_iter()
                .find(|it| tag(CONSISTENCY_TAG) == Some(it.name()))
                .unwrap_or(Consistency::Live),
            entry: Path::new(snapshot.paths.first()?).file_name()?.to_str()?.to_owned(),
            task: tag(TASK_TAG).map(str::to_owned),
            claim_uid: snapshot.hostname,
            id: snapshot.id,
        })
    };
    let snapshots: Option<Vec<Snapshot>> = serde_json::from_slice(json)?;
    let mut all: Vec<Backup> = snapshots.into_iter().flatten().filter_map(backup).collect();
    all.sort_by_key(|backup| std::cmp::Reverse((backup.sequence, backup.time)));
    Ok(all)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_sequence_decides_whatever_the_clock_said() {
        let snapshots = [
            (1, "2027-01-01T10:00:00Z", "gone"),
            (2, "2027-01-02T10:00:00Z", "a"),
            (3, "2027-01-03T09:00:00Z", "a"),
            (4, "2027-01-03T10:00:00Z", "a"),
            (5, "2099-01-01T00:00:00.5+01:00", "a"),
            (6, "2027-01-04T09:00:00Z", "a"),
            (7, "2027-01-04T10:00:00Z", "a"),
        ];
        let snapshot = |(sequence, time, host): (u64, &str, &str)| {
            let tags = [format!("sequence={sequence}")];
            json!({"id": sequence.to_string(), "time": time, "hostname": host, "tags": tags, "paths": ["/x/data"]})
        };
        let mut listed = snapshots.map(snapshot).to_vec();
        listed.push(json!({"id": "foreign", "time": "2027-01-01T10:00:00Z", "paths": ["/"]}));
        let all = parse(json!(listed).to_string().as_bytes()).unwrap();
        assert_eq!((all.len(), all[0].id.as_str(), all[0].consistency), (7, "7", Consistency::Live));
        assert_eq!(all.iter().map(|backup| backup.id.as_str()).collect::<String>(), "7654321");
    }
}
