//! The state of a node-local volume's move to another node.
//!
//! All of it is one annotation of the PersistentVolume. So each step is one conditional
//! write, and any command on any master can continue after an interruption:
//!
//! ```text
//! (none) ─► Copying ─► Switched ─► (none)     the source is deleted in between
//!              └─────► Cancelled ─► (none)    the copy is deleted in between
//! ```
//!
//! While it is `Copying`, no Pod may start on the volume. The write that makes it `Switched`
//! also changes its node, path and affinity, which are immutable otherwise. A switch and a
//! cancellation exclude each other, so exactly one of the two directories is ever deleted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::node_volumes::{NODE, UNUSED};
use crate::object::Object;

/// Annotation of a volume: a [`Move`] as JSON.
pub const MOVE: &str = "barque.dev/move";

/// How far a move has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The volume is on the source, and no Pod may start on it.
    Copying,
    /// The volume is on the target. The source's directory is to be deleted.
    Switched,
    /// The volume stays on the source. The target's copy is to be deleted.
    Cancelled,
}

/// A move that has not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Move {
    /// Unique. The target stores it beside the copy.
    pub id: String,
    /// Rises before each copy. Only the latest may be switched to, and the target
    /// refuses earlier ones, so a delayed request cannot replace a volume in use.
    pub attempt: u64,
    /// How far it has come.
    pub phase: Phase,
    /// The source node.
    pub from: String,
    /// The directory on the source.
    pub from_path: String,
    /// Identifies that directory. No other is read or deleted.
    pub from_identity: String,
    /// The target node.
    pub to: String,
    /// The directory on the target.
    pub to_path: String,
    /// The target's label `kubernetes.io/hostname`.
    pub to_hostname: String,
}

impl Move {
    /// The move of a volume, if it has a valid one.
    pub fn of(volume: &Object) -> Option<Self> {
        serde_json::from_str(volume.annotation(MOVE)?).ok()
    }

    /// As [`Self::of`], for a typed volume's annotations.
    pub fn in_annotations(annotations: Option<&BTreeMap<String, String>>) -> Option<Self> {
        serde_json::from_str(annotations?.get(MOVE)?).ok()
    }

    /// Whether a Pod must not start on the volume on this node.
    pub fn holds_pods_on(&self, node: &str) -> bool {
        self.phase == Phase::Copying || (self.phase == Phase::Switched && node == self.from)
    }

    /// The volume with this move recorded. If that is `Switched`, the volume is on the target.
    pub fn applied_to(&self, volume: &Object) -> Object {
        let mut volume = volume.clone();
        volume.set(&["metadata", "annotations", MOVE], Value::String(json!(self).to_string()));
        if self.phase == Phase::Switched {
            let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [self.to_hostname]});
            let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}});
            volume.set(&["spec", "nodeAffinity"], affinity);
            volume.set(&["spec", "local", "path"], json!(self.to_path));
            volume.set(&["metadata", "annotations", NODE], json!(self.to));
            // The source must not create it again.
            volume.remove(&["metadata", "annotations", UNUSED]);
        }
        volume
    }
}

/// Whether an update is exactly the switch of the move that `old` records.
pub fn is_switch(new: &Object, old: &Object) -> bool {
    let Some(copying) = Move::of(old).filter(|it| it.phase == Phase::Copying) else { return false };
    let switched = Move { phase: Phase::Switched, ..copying };
    let expected = switched.applied_to(old);
    // Whoever may update the volume can write the record, and must not reach just any directory by it.
    let is_own_directory = switched.to_path.strip_suffix(old.name()).is_some_and(|parent| parent.ends_with('/'));
    old.get(&["spec", "local"]).is_some()
        && is_own_directory
        && new.get(&["spec"]) == expected.get(&["spec"])
        && new.annotation(NODE) == expected.annotation(NODE)
        && Move::of(new) == Some(switched)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_phase(phase: Phase) -> Move {
        Move {
            id: "1".to_owned(),
            attempt: 1,
            phase,
            from: "a".to_owned(),
            from_path: "/a/v".to_owned(),
            from_identity: "7 7".to_owned(),
            to: "b".to_owned(),
            to_path: "/b/v".to_owned(),
            to_hostname: "host-b".to_owned(),
        }
    }

    #[test]
    fn only_the_recorded_move_may_change_a_volumes_place() {
        let plain = crate::testing::object(json!({
            "metadata": {"name": "v", "annotations": {NODE: "a", UNUSED: "true"}},
            "spec": {"local": {"path": "/a/v"}},
        }));
        let copying = in_phase(Phase::Copying).applied_to(&plain);
        let switched = in_phase(Phase::Switched).applied_to(&copying);
        assert!(is_switch(&switched, &copying));
        assert_eq!((switched.annotation(NODE), switched.annotation(UNUSED)), (Some("b"), None));
        assert!(!is_switch(&switched, &plain));
        let to_etc = |phase| Move { to_path: "/etc".to_owned(), ..in_phase(phase) }.applied_to(&plain);
        assert!(!is_switch(&to_etc(Phase::Switched), &to_etc(Phase::Copying)));
        assert!(!is_switch(&switched, &in_phase(Phase::Cancelled).applied_to(&plain)));
        assert!(!is_switch(&switched, &Move { attempt: 2, ..in_phase(Phase::Copying) }.applied_to(&plain)));
        let mut elsewhere = switched;
        elsewhere.set(&["spec", "local", "path"], json!("/c/v"));
        assert!(!is_switch(&elsewhere, &copying));
    }

    #[test]
    fn pods_start_only_where_the_data_stays() {
        let held = |phase| ["a", "b"].map(|node| in_phase(phase).holds_pods_on(node));
        assert_eq!(held(Phase::Copying), [true, true]);
        assert_eq!(held(Phase::Switched), [true, false]);
        assert_eq!(held(Phase::Cancelled), [false, false]);
    }
}
