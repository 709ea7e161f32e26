//! Which copy of a node-local volume is the current one; see docs/rfd/0032-volume-copies.md.
//!
//! Whenever a volume's data is restored, moved or put back into service, the result is a copy with a new [`Identity`].
//! That names the copies which it replaces, so any two can be compared without a clock, and also by a cluster that was
//! restored to an earlier time. A node stores the identity beside the copy, and the PersistentVolume has the [`Current`] one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::node_volumes::{self, UNUSED};
use crate::object::Object;
use crate::volume_restore;

/// Annotation of a volume: its [`Current`] copy as JSON.
pub const CURRENT: &str = "barque.dev/current-copy";
/// A copy that is more replacements away is [`Relation::Unknown`].
pub const MAX_REPLACED: usize = 32;
const ID_CHARS: usize = 8;

/// A copy's id from a random UID, short enough to be typed.
pub fn new_id(uid: &str) -> String {
    let digits: Vec<char> = uid.chars().filter(char::is_ascii_hexdigit).collect();
    digits[digits.len().saturating_sub(ID_CHARS)..].iter().collect()
}

/// Of one copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Unique.
    pub id: String,
    /// The copies that were current before it, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<String>,
}

/// What one copy is to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// They are one.
    Same,
    /// It has replaced the other.
    Newer,
    /// The other has replaced it.
    Superseded,
    /// Only a person can say which is right.
    Unknown,
}

impl Identity {
    /// Of a copy that replaces these, and all that they have replaced.
    pub fn new<'a>(id: String, predecessors: impl IntoIterator<Item = &'a Self> + Clone) -> Self {
        let direct = predecessors.clone().into_iter().map(|predecessor| &predecessor.id);
        let mut replaces: Vec<String> = Vec::new();
        for replaced in direct.chain(predecessors.into_iter().flat_map(|predecessor| &predecessor.replaces)) {
            if !replaces.contains(replaced) && replaces.len() < MAX_REPLACED {
                replaces.push(replaced.clone());
            }
        }
        Self { id, replaces }
    }

    /// As it was stored or sent.
    pub fn from_parts(id: String, replaces: Vec<String>) -> Self {
        Self { id, replaces }
    }

    /// What this copy is to `other`.
    pub fn relation_to(&self, other: &Self) -> Relation {
        if self.id == other.id {
            Relation::Same
        } else if other.replaces.contains(&self.id) {
            Relation::Superseded
        } else if self.replaces.contains(&other.id) {
            Relation::Newer
        } else {
            Relation::Unknown
        }
    }

    /// Whether it is `other`, or has replaced that.
    pub fn is_at_least(&self, other: &Self) -> bool {
        matches!(self.relation_to(other), Relation::Same | Relation::Newer)
    }
}

/// The copy that a node is to put into service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Source {
    /// The PersistentVolume that it was a copy of, which may be an earlier claim's.
    pub volume: String,
    /// Its id so far.
    pub id: String,
    /// The backup that it was last saved as, or restored from.
    pub backup: Option<String>,
}

/// The cluster's record of a volume's current copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Current {
    /// Of that copy.
    #[serde(flatten)]
    pub identity: Identity,
    /// The volume's node when this was written.
    pub node: String,
    /// That node is not known to have the copy, so a directory there that has no identity cannot pass for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_elsewhere: bool,
    /// Set while the volume switches to another of its copies, which gets this identity. No Pod starts meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Source>,
}

impl Current {
    /// A copy that is in service on this node.
    pub fn new(identity: Identity, node: &str) -> Self {
        Self { identity, node: node.to_owned(), is_elsewhere: false, from: None }
    }

    /// The record of a volume, if it has a valid one.
    pub fn of(volume: &Object) -> Option<Self> {
        serde_json::from_str(volume.annotation(CURRENT)?).ok()
    }

    /// As [`Self::of`], for a typed volume's annotations.
    pub fn in_annotations(annotations: Option<&BTreeMap<String, String>>) -> Option<Self> {
        serde_json::from_str(annotations?.get(CURRENT)?).ok()
    }

    /// False if the volume has got its `node` since this was written, as by a version without identities. The recorded
    /// copy may then be stale.
    pub fn is_up_to_date(&self, node: &str) -> bool {
        self.node == node
    }

    /// Whether the volume's `node` may serve its directory, which has this identity or none.
    pub fn admits(&self, node: &str, found: Option<&Identity>) -> bool {
        match found {
            Some(found) => found.is_at_least(&self.identity),
            // It is from an earlier version, or an operator has put it there.
            None => self.from.is_none() && !(self.is_elsewhere && self.is_up_to_date(node)),
        }
    }

    /// The volume with this record.
    pub fn applied_to(&self, volume: &Object) -> Object {
        let mut volume = volume.clone();
        volume.set(&["metadata", "annotations", CURRENT], Value::String(json!(self).to_string()));
        volume
    }

    /// The volume with this record of a switch, on the node that has the copy. That ends any restore.
    pub fn switched_on(&self, volume: &Object, node: &Object, directory: &str) -> Object {
        let mut volume = self.applied_to(volume);
        if node_volumes::node(&volume) != Some(node.name()) {
            volume_restore::place(&mut volume, node, directory);
        }
        volume.remove(&["metadata", "annotations", volume_restore::RESTORE]);
        volume.remove(&["metadata", "annotations", UNUSED]);
        volume
    }
}

/// Whether an update only takes a node-local volume to the node of the copy that it switches to.
pub fn is_switch(new: &Object, old: &Object) -> bool {
    let begins = |current: Current| current.from.is_some() && Current::of(old) != Some(current);
    Current::of(new).is_some_and(begins) && volume_restore::changes_only_place(new, old)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_volumes::NODE;
    use crate::testing::object;

    fn chain(length: usize) -> Vec<Identity> {
        let mut all: Vec<Identity> = Vec::new();
        for number in 0..length {
            all.push(Identity::new(number.to_string(), all.last()));
        }
        all
    }

    #[test]
    fn copies_are_ordered_only_by_what_they_have_replaced() {
        let all = chain(MAX_REPLACED + 2);
        let sibling = Identity::new("sibling".to_owned(), [&all[0]]);
        let relations = [&all[0], &all[1], &all[5], &sibling].map(|copy| copy.relation_to(&all[1]));
        assert_eq!(relations, [Relation::Superseded, Relation::Same, Relation::Newer, Relation::Unknown]);
        assert_eq!(all[0].relation_to(&all[MAX_REPLACED + 1]), Relation::Unknown);
        let merged = Identity::new("merged".to_owned(), [&all[MAX_REPLACED], &sibling]);
        assert_eq!(sibling.relation_to(&merged), Relation::Superseded);
    }

    #[test]
    fn a_node_serves_only_the_current_copy_or_its_successor() {
        let all = chain(3);
        let mut current = Current::new(all[1].clone(), "a");
        let admitted =
            |current: &Current| [None, Some(&all[0]), Some(&all[1]), Some(&all[2])].map(|it| current.admits("a", it));
        assert_eq!(admitted(&current), [true, false, true, true]);
        current.is_elsewhere = true;
        assert_eq!(admitted(&current), [false, false, true, true]);
    }

    #[test]
    fn a_record_keeps_its_stored_form() {
        let from = json!({"volume": "v", "id": "1", "backup": "b"});
        let stored = json!({"id": "2", "replaces": ["1"], "node": "a", "isElsewhere": true, "from": from});
        assert_eq!(json!(Current::deserialize(&stored).unwrap()), stored);
    }

    #[test]
    fn a_switch_reaches_only_the_volumes_own_directory() {
        let plain =
            object(json!({"metadata": {"name": "v", "annotations": {NODE: "a"}}, "spec": {"local": {"path": "/a/v"}}}));
        let mut current = Current::new(chain(1).remove(0), "b");
        let node = object(json!({"metadata": {"name": "b"}}));
        assert!(!is_switch(&current.switched_on(&plain, &node, "/b"), &plain));
        current.from = Some(Source::default());
        let mut switched = current.switched_on(&plain, &node, "/b");
        assert!(is_switch(&switched, &plain));
        switched.set(&["spec", "local", "path"], json!("/etc"));
        assert!(!is_switch(&switched, &plain));
    }
}
