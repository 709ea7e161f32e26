//! The responses of `/barque/v1/volume-copies`: the copies of node-local volumes that are out of service.

use serde::{Deserialize, Serialize};

use crate::volume_backups::{age, size};

/// The response to `GET /barque/v1/volume-copies`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeCopyList {
    /// By namespace and claim.
    pub items: Vec<VolumeCopy>,
}

/// What a copy is to the one that its claim should have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// It is that one, but on another node than the volume.
    Current,
    /// Another copy has replaced it.
    Superseded,
    /// A restore has made it, and its dump was never loaded.
    NeverServed,
    /// Its claim is gone.
    Orphaned,
    /// Only a person can say. This also stands for the states of later versions.
    #[default]
    #[serde(other)]
    Undecided,
}

/// One directory on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeCopy {
    /// As the commands take it.
    pub id: String,
    /// The node that has it.
    pub node: String,
    /// The PersistentVolume that it is, or was, a copy of.
    pub volume: String,
    /// Of that volume's claim. Both are empty if that is not known.
    pub namespace: String,
    /// Its name.
    pub claim: String,
    /// See [`CopyState`].
    pub state: CopyState,
    /// `None` until the node has measured it.
    pub bytes: Option<u64>,
    /// The Unix time of its newest file.
    pub modified: Option<i64>,
    /// The Unix time at which it was set aside. `None` if it is still in the volume's place.
    pub set_aside: Option<i64>,
    /// The backup that has all its files. Without one, it may have writes that are nowhere else.
    pub backup: Option<String>,
    /// The Unix time at which it is deleted. `None` if that takes a request.
    pub expires: Option<i64>,
}

impl VolumeCopy {
    /// Its size for people.
    pub fn size(&self) -> String {
        self.bytes.map_or_else(|| "size unknown".to_owned(), size)
    }

    /// What it has, and how long it stays. `now` is Unix time.
    pub fn note(&self, now: i64) -> String {
        let content = match (self.state, &self.backup) {
            (CopyState::Current, _) => "it is the current copy".to_owned(),
            (CopyState::Undecided, _) => "it may be older or newer than the claim's data".to_owned(),
            (CopyState::NeverServed, _) => "its dump was not loaded".to_owned(),
            (_, Some(backup)) => format!("backup {backup} has all of it"),
            (_, None) => "it may have writes that are in no backup".to_owned(),
        };
        match self.expires {
            Some(time) => format!("{content}, and it is deleted within {}", age(now.min(time), time)),
            None => content,
        }
    }

    /// In one clause.
    pub fn describe(&self, now: i64) -> String {
        let written = self.modified.map(|time| format!(", last written {} ago", age(time.min(now), now)));
        format!("{}, {}{}; {}", self.id, self.size(), written.unwrap_or_default(), self.note(now))
    }

    /// In backticks.
    pub fn delete_command(&self) -> String {
        format!("`barque volume delete-copy {} --yes`", self.id)
    }

    /// In backticks.
    pub fn use_command(&self) -> String {
        let (claim, namespace) =
            if self.claim.is_empty() { ("CLAIM", "NAMESPACE") } else { (&*self.claim, &*self.namespace) };
        format!("`barque volume use-copy {claim} {} -n {namespace} --yes`", self.id)
    }
}
