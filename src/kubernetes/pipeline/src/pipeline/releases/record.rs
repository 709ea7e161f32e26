//! What the store holds for each revision of a release: a small record that the leader updates,
//! and the objects before and after, which are written once.
//!
//! Both are named `NAMESPACE-UID.NAME.REVISION`, outside any namespace: the namespace controller
//! would wait for them forever.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use barque_api::manifest::RevisionDetails;
use barque_api::migrate;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Key, ObjectName, Op, Record, Snapshot};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::admission::NAMESPACES;
use crate::auth::User;
use crate::auth::proof::Proof;

const REVISIONS: Table<Release> = Table::new(registry::RELEASES);
const CHANGES: Table<Vec<Changed>> = Table::new(registry::RELEASE_CONTENTS);
/// The internal resource of [`Release`] records.
pub const RELEASES: &str = REVISIONS.resource();
/// The internal resource that holds a list of [`Changed`] under the name of its [`Release`].
pub const CONTENTS: &str = CHANGES.resource();
/// The key of an applier's [`Proof`].
const PROOF: &str = "barque.dev/proof";

/// One revision of a release.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Release {
    /// Where it is recorded. Its objects may be elsewhere.
    pub namespace: String,
    /// A namespace that is created again does not inherit the history.
    pub namespace_uid: String,
    /// A DNS label.
    pub name: String,
    /// The field manager of the apply.
    pub field_manager: String,
    /// Why it is in its phase.
    pub message: String,
    /// Counts from 1.
    pub revision: u64,
    /// Unix time in seconds.
    pub created: i64,
    /// An automatic rollback has this user's rights.
    pub user: Applier,
    /// How it is watched.
    pub policy: Policy,
    /// Where it stands.
    pub phase: Phase,
    /// For a rollback, the newest revision that it undid.
    pub undoes: Option<u64>,
    /// False if its contents were too large to record.
    pub restorable: bool,
    /// How many objects it created, changed or deleted.
    pub changed: usize,
    /// The objects that belong to the release.
    pub objects: Vec<Member>,
    /// Objects that a rollback or pruning left alone, each with the reason.
    pub kept: Vec<String>,
    /// The objects that it pruned.
    pub pruned: Vec<String>,
    /// What its message says, for programs.
    pub details: RevisionDetails,
}

/// Who applied a revision: a stored [`User`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Applier {
    /// See [`User::name`].
    pub name: String,
    /// See [`User::uid`].
    pub uid: String,
    /// See [`User::groups`].
    pub groups: Vec<String>,
    /// See [`User::extra`].
    pub extra: BTreeMap<String, Vec<String>>,
}

impl From<&User> for Applier {
    fn from(user: &User) -> Self {
        let User { name, uid, groups, extra } = user.clone();
        Self { name, uid, groups, extra }
    }
}

impl From<&Applier> for User {
    fn from(applier: &Applier) -> Self {
        let Applier { name, uid, groups, mut extra } = applier.clone();
        extra.remove(PROOF);
        Self { name, uid, groups, extra }
    }
}

impl Applier {
    /// A user who has shown this credential. It goes into [`Applier::extra`].
    pub(in crate::pipeline) fn new(user: &User, proof: Option<&Proof>) -> Self {
        let mut applier = Self::from(user);
        applier.extra.remove(PROOF);
        applier.extra.extend(proof.map(|proof| (PROOF.to_owned(), vec![json!(proof).to_string()])));
        applier
    }

    pub(in crate::pipeline) fn proof(&self) -> Result<Option<Proof>, serde_json::Error> {
        self.extra.get(PROOF).map(|texts| serde_json::from_str(&texts.concat())).transpose()
    }
}

/// How the leader watches a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Policy {
    /// Undo it if it fails. Such a revision is called *armed*.
    pub rollback: bool,
    /// How long its workloads may take to become healthy.
    pub timeout_seconds: u64,
    /// How long they must stay healthy.
    pub stable_seconds: u64,
}

impl Policy {
    /// The longest timeout.
    pub const MAX_TIMEOUT_SECONDS: u64 = 86_400;
    /// The longest time to stay healthy.
    pub const MAX_STABLE_SECONDS: u64 = 3_600;
}

impl Default for Policy {
    fn default() -> Self {
        Self { rollback: false, timeout_seconds: 300, stable_seconds: 15 }
    }
}

/// Where a revision stands. All but the first are final, except that any revision can be rolled back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Phase {
    /// The leader is watching it.
    #[default]
    Progressing,
    /// Its workloads became healthy and stayed so.
    Healthy,
    /// They did not, and it is still in place.
    Failed,
    /// A later revision undid it.
    RolledBack,
    /// The next revision came before it was decided.
    Superseded,
}

/// An object of a release.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// The storage name of its resource, such as `deployments.apps`.
    pub storage: String,
    /// Empty if it is cluster-scoped.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Another object of the same name is not a member.
    pub uid: String,
    /// As kubectl names it: `deployment.apps/web`.
    pub display: String,
    /// False if only an earlier revision applied it, so that pruning would delete it.
    pub applied: bool,
}

impl Member {
    /// Where the object is stored.
    pub fn key(&self) -> Key {
        Key::new(self.storage.as_str(), self.namespace.as_str(), self.name.as_str())
    }
}

/// An object that a revision created, changed or deleted, without its status and bookkeeping.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Changed {
    /// Which object.
    pub member: Member,
    /// `None` if it was created.
    pub before: Option<Value>,
    /// `None` if it was deleted.
    pub after: Option<Value>,
    /// The field manager that changed it.
    pub manager: String,
    /// The `managedFields` to put back: the manager's, or for a deleted object everybody's.
    pub fields: Option<Value>,
}

impl Release {
    /// Where it is stored.
    pub fn key(&self) -> Key {
        REVISIONS.key(&self.record_name())
    }

    /// Padded, so that the store lists revisions in order.
    pub(super) fn record_name(&self) -> String {
        format!("{}.{}.{:010}", self.namespace_uid, self.name, self.revision)
    }

    /// The value in a record of [`RELEASES`].
    pub fn decode(record: &Record) -> Result<Self, DecodeError> {
        let mut release = REVISIONS.decode(record)?;
        if record.field(&["value", "details"]).is_none() {
            release.details = migrate::revision_details(&release.message);
        }
        Ok(release)
    }

    /// The operation that stores it.
    pub fn put(&self) -> Op {
        REVISIONS.put(&self.record_name(), self)
    }

    /// The operation that stores what it changed.
    pub(in crate::pipeline) fn put_contents(&self, contents: &Vec<Changed>) -> Op {
        CHANGES.put(&self.record_name(), contents)
    }

    /// What it changed; `None` if that is not recorded in a form that can be undone.
    pub fn contents(&self, snapshot: &Snapshot) -> Option<Vec<Changed>> {
        if self.changed == 0 {
            return Some(Vec::new());
        }
        let contents = CHANGES.get(snapshot, &self.record_name());
        contents.inspect_err(|error| tracing::error!(%error, "a revision cannot be undone")).ok()?
    }
}

/// The namespace's uid and the release's name in the key of a revision.
pub(super) fn identity(record: &Record) -> (&str, &str) {
    let mut parts = record.key().object.name.split('.');
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

fn stored(snapshot: &Snapshot, namespace: &str, name: Option<&str>) -> Vec<Arc<Record>> {
    let Some(uid) = snapshot.find(NAMESPACES, "", namespace).map(|record| record.uid()) else { return Vec::new() };
    let prefix = name.map_or_else(|| format!("{uid}."), |name| format!("{uid}.{name}."));
    with_prefix(snapshot, &prefix)
}

pub(super) fn with_prefix(snapshot: &Snapshot, prefix: &str) -> Vec<Arc<Record>> {
    let following = snapshot.list_after(RELEASES, None, Some(&ObjectName::new("", prefix)));
    following.take_while(|record| record.key().object.name.starts_with(prefix)).cloned().collect()
}

/// The revisions of one release or of all in a namespace, by name and then ascending.
pub fn read_list(snapshot: &Snapshot, namespace: &str, name: Option<&str>) -> Result<Vec<Release>, DecodeError> {
    stored(snapshot, namespace, name).iter().map(|record| Release::decode(record)).collect()
}

/// The newest revision of a release.
pub fn read_head(snapshot: &Snapshot, namespace: &str, name: &str) -> Result<Option<Release>, DecodeError> {
    stored(snapshot, namespace, Some(name)).last().map(|record| Release::decode(record)).transpose()
}

/// The newest revision of every release whose namespace exists.
pub fn read_heads(snapshot: &Snapshot) -> Vec<Result<Release, DecodeError>> {
    let namespaces: HashSet<&str> = snapshot.list(NAMESPACES, None).map(|record| record.uid()).collect();
    let mut newest: BTreeMap<(&str, &str), &Record> = BTreeMap::new();
    for record in REVISIONS.records(snapshot).filter(|record| namespaces.contains(identity(record).0)) {
        newest.insert(identity(record), record);
    }
    newest.into_values().map(Release::decode).collect()
}

/// As [`read_heads`], but fails if one cannot be decoded.
pub(crate) fn all_heads(snapshot: &Snapshot) -> Result<Vec<Release>, DecodeError> {
    read_heads(snapshot).into_iter().collect()
}

/// The revisions that stand or fall with the last one: itself and, if it is armed, the armed ones
/// just before it that were never decided.
pub fn undecided(revisions: &[Release]) -> &[Release] {
    let Some((last, earlier)) = revisions.split_last() else { return revisions };
    let joins = |it: &&Release| last.policy.rollback && it.policy.rollback && it.phase == Phase::Superseded;
    &revisions[earlier.len() - earlier.iter().rev().take_while(joins).count()..]
}

/// What ascending revisions did to each object, newest first.
///
/// # Errors
/// The number of a revision whose contents are not recorded.
pub fn changes(snapshot: &Snapshot, revisions: &[Release]) -> Result<BTreeMap<Key, Vec<Changed>>, u64> {
    let mut changes: BTreeMap<Key, Vec<Changed>> = BTreeMap::new();
    for release in revisions.iter().rev() {
        for changed in release.contents(snapshot).ok_or(release.revision)? {
            changes.entry(changed.member.key()).or_default().push(changed);
        }
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_revisions_of_releases_are_read_with_their_details() {
        let mut detailed = 0;
        for (_, snapshot) in crate::released::clusters() {
            assert!(!crate::released::values(&REVISIONS, &snapshot).is_empty());
            detailed += REVISIONS.records(&snapshot).filter_map(|record| record.field(&["value", "details"])).count();
        }
        assert!(detailed > 0, "no release has stored details");
    }

    #[test]
    fn the_message_counts_only_where_no_details_are_stored() {
        let (release, mut snapshot) =
            (Release { message: "removal".to_owned(), ..Release::default() }, Snapshot::default());
        let without =
            Table::<Value>::new(registry::RELEASES).put(&release.record_name(), &json!({"message": "removal"}));
        for (op, is_removal) in [(without, true), (release.put(), false)] {
            snapshot.stage(&op);
            let details = RevisionDetails { is_removal, ..RevisionDetails::default() };
            assert_eq!(
                Release::decode(snapshot.get(&release.key()).unwrap()),
                Ok(Release { details, ..release.clone() })
            );
        }
    }

    #[test]
    fn only_armed_revisions_that_were_never_decided_fall_with_the_newest() {
        let count = |revisions: &[(bool, Phase)]| {
            let release = |&(rollback, phase): &(bool, Phase)| Release {
                policy: Policy { rollback, ..Policy::default() },
                phase,
                ..Release::default()
            };
            undecided(&revisions.iter().map(release).collect::<Vec<_>>()).len()
        };
        let (open, armed) = ((true, Phase::Superseded), (true, Phase::Progressing));
        assert_eq!(count(&[]), 0);
        assert_eq!(count(&[open, (true, Phase::Healthy), open, open, armed]), 3);
        assert_eq!(count(&[open, (false, Phase::Superseded), armed]), 1);
        assert_eq!(count(&[open, (false, Phase::Progressing)]), 1);
    }

    #[test]
    fn details_keep_their_stored_form() {
        let mut stored = serde_json::to_value(Release::default()).unwrap();
        stored["details"] = json!({
            "isRemoval": true, "returnsTo": 2, "isPreexisting": true, "isUnwatched": true, "warnings": ["a"],
        });
        assert_eq!(serde_json::to_value(Release::deserialize(&stored).unwrap()).unwrap(), stored);
        stored["details"]["output"] =
            json!({"namespace": "n", "pod": "p", "container": "c", "log": "l", "logError": "e", "probe": "h"});
        assert_eq!(serde_json::to_value(Release::deserialize(&stored).unwrap()).unwrap(), stored);
    }
}
