//! The state of a volume's restore from a backup; see docs/rfd/0020-volume-backups.md.
//!
//! All of it is one annotation of the PersistentVolume, which the leader advances by conditional writes:
//!
//! ```text
//! in place:    Copying ─► Switching ─► (none)          either may end in Failed, with the data untouched
//! lost node:   Awaiting ─► Unplaced ─► Filling ─► (none)     without Unplaced if a machine takes the lost one's place
//! new claim:                           Filling ─► (none)
//! ```
//!
//! A volume that is not node-local is restored only in place, from a dump. It keeps its files and its Pods.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::node_volumes::{NODE, UNUSED};
use crate::object::Object;

/// Annotation of a volume: a [`Restore`] as JSON.
pub const RESTORE: &str = "barque.dev/restore";
/// Annotation of a claim or namespace: `false` if it is not to be backed up.
pub const BACKUP: &str = "barque.dev/backup";
/// Label of a node whose agent takes and restores backups.
pub const NODE_LABEL: &str = "barque.dev/volume-backups";
/// The `apiGroup` of a claim's `dataSourceRef` that names a backup, as `CLAIM` or `CLAIM@ID`.
pub const SOURCE_GROUP: &str = "barque.dev";
/// Its `kind`.
pub const SOURCE_KIND: &str = "VolumeBackup";

/// How far a restore has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// A copy is written beside the volume, whose Pods run on.
    Copying,
    /// The copy is verified. The Pods are stopped, and it takes the volume's place.
    Switching,
    /// It has been given up.
    Failed,
    /// The volume's node was absent when the cluster was restored, and may return with the data.
    Awaiting,
    /// The volume has no node. It goes where its next Pod is scheduled.
    Unplaced,
    /// The volume has no data yet, and its Pods wait.
    Filling,
}

/// Why a restore does not advance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The node's disk is too small.
    NoRoom,
    /// The repository is missing, or has nothing of the claim.
    NoBackup,
    /// No machine has taken the lost node's place.
    NoMachine,
    /// The data was in no backup, and nobody has accepted its loss.
    Unsaved,
    /// Either of two backups may be the right one, and nobody has chosen.
    Undecided,
    /// The dump did not load, and the former data was put back.
    LoadFailed,
    /// Anything else, including the causes of later versions.
    #[serde(other)]
    Other,
}

/// A restore that has not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// Unique. The node stores it beside the copy.
    pub id: String,
    /// How far it has come.
    pub phase: Phase,
    /// The [repository] that has the backup. Without one, the volume is created empty.
    pub repository: String,
    /// The backup's id. Without one, the leader chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// Only backups of the claim with this UID count as the newest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of_claim: Option<String>,
    /// Why the last attempt failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Of `error`. Records that 0.4.0 or earlier stored have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cause: Option<Cause>,
}

/// The name of a claim's repository. A namespace that is created again under its name gets other repositories.
pub fn repository(namespace: &Object, claim: &str) -> String {
    let id: String = namespace.uid().chars().filter(char::is_ascii_alphanumeric).take(12).collect();
    format!("{}/{claim}/{id}", namespace.name())
}

impl Restore {
    /// Of the repository's newest backup.
    pub fn new(id: String, phase: Phase, repository: String) -> Self {
        Self { id, phase, repository, backup: None, of_claim: None, error: None, cause: None }
    }

    /// The restore of a volume, if it has a valid one.
    pub fn of(volume: &Object) -> Option<Self> {
        serde_json::from_str(volume.annotation(RESTORE)?).ok()
    }

    /// The phase in a typed volume's annotations. One that cannot be read keeps Pods from starting.
    pub fn phase_in(annotations: Option<&BTreeMap<String, String>>) -> Option<Phase> {
        let restore = serde_json::from_str::<Self>(annotations?.get(RESTORE)?);
        Some(restore.map_or(Phase::Filling, |restore| restore.phase))
    }

    /// The same restore in another phase.
    pub fn at(&self, phase: Phase) -> Self {
        Self { phase, error: None, cause: None, ..self.clone() }
    }

    /// The same restore with an error. Without a cause, [`Restore::cause`] reads one from its text.
    pub fn with_error(self, cause: Option<Cause>, error: String) -> Self {
        Self { error: Some(error), cause, ..self }
    }

    /// The cause of its error, if it has an error.
    pub fn cause(&self) -> Option<Cause> {
        let error = self.error.as_ref()?;
        Some(self.cause.unwrap_or_else(|| crate::migrate::restore_cause(error)))
    }

    /// The volume with this restore recorded. If that is `Unplaced`, the volume is on no node.
    pub fn applied_to(&self, volume: &Object) -> Object {
        let mut volume = volume.clone();
        volume.set(&["metadata", "annotations", RESTORE], Value::String(json!(self).to_string()));
        if self.phase == Phase::Unplaced {
            volume.set(&["spec", "nodeAffinity"], affinity(NODE_LABEL, "true"));
            volume.set(&["metadata", "annotations", NODE], json!(""));
        }
        if matches!(self.phase, Phase::Switching | Phase::Unplaced | Phase::Filling) {
            // No agent may create it empty.
            volume.remove(&["metadata", "annotations", UNUSED]);
        }
        volume
    }

    /// The volume on a node, where it is to be filled.
    pub fn placed_on(&self, volume: &Object, node: &Object, directory: &str) -> Object {
        let mut volume = self.at(Phase::Filling).applied_to(volume);
        place(&mut volume, node, directory);
        volume
    }
}

/// Gives a volume another node, whose agent keeps volumes in `directory`.
pub(crate) fn place(volume: &mut Object, node: &Object, directory: &str) {
    let hostname = node.label("kubernetes.io/hostname").unwrap_or(node.name());
    let path = format!("{}/{}", directory.trim_end_matches('/'), volume.name());
    volume.set(&["spec", "nodeAffinity"], affinity("kubernetes.io/hostname", hostname));
    volume.set(&["spec", "local", "path"], json!(path));
    volume.set(&["metadata", "annotations", NODE], json!(node.name()));
}

impl Phase {
    /// Whether no Pod may start on the volume.
    pub fn holds_pods(self) -> bool {
        matches!(self, Self::Switching | Self::Unplaced | Self::Filling)
    }
}

fn affinity(label: &str, value: &str) -> Value {
    let expression = json!({"key": label, "operator": "In", "values": [value]});
    json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}})
}

/// Whether an update only takes a node-local volume off its node for a restore, or gives it a new one.
pub fn is_relocation(new: &Object, old: &Object) -> bool {
    let phase = |volume: &Object| Restore::of(volume).map(|restore| restore.phase);
    let is_step = matches!(
        (phase(old), phase(new)),
        (_, Some(Phase::Unplaced)) | (Some(Phase::Awaiting | Phase::Unplaced), Some(Phase::Filling))
    );
    is_step && changes_only_place(new, old)
}

pub(crate) fn changes_only_place(new: &Object, old: &Object) -> bool {
    // Whoever may update the volume can write the record, and must not reach just any directory by it.
    let parent = new.text(&["spec", "local", "path"]).strip_suffix(old.name());
    let rest = |volume: &Object| {
        let mut volume = volume.clone();
        volume.remove(&["spec", "nodeAffinity"]);
        volume.remove(&["spec", "local", "path"]);
        volume.get(&["spec"]).cloned()
    };
    old.annotation(NODE).is_some() && parent.is_some_and(|it| it.ends_with('/')) && rest(new) == rest(old)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    #[test]
    fn the_text_of_an_error_counts_only_without_a_cause() {
        let full = "there is no room for the copy: the disk ran short";
        for (cause, error, expected) in [
            (None, full, Cause::NoRoom),
            (Some("NoRoom"), "reworded", Cause::NoRoom),
            (Some("Other"), full, Cause::Other),
            (Some("OfALaterVersion"), full, Cause::Other),
        ] {
            let stored = json!({"id": "1", "phase": "Filling", "repository": "r", "error": error, "cause": cause});
            let restore: Restore = serde_json::from_value(stored).unwrap();
            assert_eq!((restore.cause(), restore.at(Phase::Unplaced).cause()), (Some(expected), None));
        }
    }

    #[test]
    fn only_an_unplaced_volume_changes_its_place() {
        let plain =
            object(json!({"metadata": {"name": "v", "annotations": {NODE: "a"}}, "spec": {"local": {"path": "/a/v"}}}));
        let node = object(json!({"metadata": {"name": "b"}}));
        let restore = Restore::new("1".to_owned(), Phase::Unplaced, "ns/data/1".to_owned());
        let unplaced = restore.applied_to(&plain);
        let placed = restore.placed_on(&unplaced, &node, "/b/");
        assert!(is_relocation(&unplaced, &plain) && is_relocation(&placed, &unplaced));
        assert_eq!([&unplaced, &placed].map(crate::node_volumes::node), [None, Some("b")]);
        assert!(!is_relocation(&placed, &plain));
        let mut elsewhere = placed.clone();
        elsewhere.set(&["spec", "local", "path"], json!("/etc"));
        assert!(!is_relocation(&elsewhere, &unplaced));
    }

    #[test]
    fn a_cause_keeps_its_stored_form() {
        let mut stored = json!({"id": "1", "phase": "Filling", "repository": "r", "error": "e"});
        assert_eq!(json!(Restore::deserialize(&stored).unwrap()), stored);
        for cause in ["NoRoom", "NoBackup", "NoMachine", "Unsaved", "Undecided", "LoadFailed", "Other"] {
            stored["cause"] = json!(cause);
            assert_eq!(json!(Restore::deserialize(&stored).unwrap()), stored);
        }
    }
}
