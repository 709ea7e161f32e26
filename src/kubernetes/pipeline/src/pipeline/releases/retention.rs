//! How much of the history is kept. An apply makes room in its own transaction, so the bounds always hold.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use barque_store::{Key, Record, Snapshot};

use super::hooks::HOOKS;
use super::order::ORDER;
use super::record::{CONTENTS, Phase, RELEASES, Release, identity, undecided, with_prefix};
use crate::admission::NAMESPACES;

/// Revisions of one release.
const PER_RELEASE: usize = 10;
/// The same while its newest is progressing, and may take earlier ones with it if it fails.
const PER_PROGRESSING_RELEASE: usize = 50;
/// Revisions in one namespace.
const PER_NAMESPACE: usize = 500;
/// Revisions and their contents in one namespace. One that loses its contents stays listed, but cannot be undone.
const BYTES_PER_NAMESPACE: usize = 64 << 20;

/// What becomes of one namespace's history.
#[derive(Default)]
pub(in crate::pipeline) struct Trimmed {
    pub expired: Vec<Key>,
    /// What must stay exceeds a bound.
    pub is_full: bool,
}

fn contents<'a>(snapshot: &'a Snapshot, revision: &Record) -> Option<&'a Arc<Record>> {
    snapshot.find(CONTENTS, "", &revision.key().object.name)
}

fn hooks<'a>(snapshot: &'a Snapshot, revision: &Record) -> Option<&'a Arc<Record>> {
    HOOKS.record(snapshot, &revision.key().object.name)
}

/// How many of a release's newest revisions the leader may still need.
fn needed(revisions: &[Arc<Record>]) -> usize {
    let newest = |count: usize| -> Result<Vec<Release>, _> {
        revisions[revisions.len().saturating_sub(count)..].iter().map(|record| Release::decode(record)).collect()
    };
    match newest(1).as_deref() {
        Ok([head]) if head.phase != Phase::Progressing => 0,
        Ok([head]) if !head.policy.rollback => 1,
        // With the one that they go back to. What cannot be decoded may be undecided.
        _ => newest(PER_PROGRESSING_RELEASE - 1).map_or(PER_PROGRESSING_RELEASE, |all| undecided(&all).len() + 1),
    }
}

/// `all` are the revisions of one namespace, in the store's order.
fn trim(snapshot: &Snapshot, all: &[Arc<Record>]) -> Trimmed {
    // Each with whether it is needed, and the number of newer ones of its release.
    let mut ranked: Vec<(bool, usize, &Arc<Record>)> = Vec::new();
    for revisions in all.chunk_by(|a, b| identity(a) == identity(b)) {
        let needed = needed(revisions);
        ranked.extend(revisions.iter().rev().enumerate().map(|(age, record)| (age < needed, age, record)));
    }
    ranked.sort_by_key(|(is_needed, age, record)| (!is_needed, *age, Reverse(record.revision())));

    let (mut expired, mut optional, mut count, mut bytes) = (Vec::new(), Vec::new(), 0, 0);
    for (is_needed, age, record) in ranked {
        let (contents, hooks) = (contents(snapshot, record), hooks(snapshot, record));
        let size = record.bytes().len() + hooks.map_or(0, |hooks| hooks.bytes().len());
        // The newest revision says which objects are the release's.
        let fits = age < PER_RELEASE && count < PER_NAMESPACE && (age == 0 || bytes + size <= BYTES_PER_NAMESPACE);
        if is_needed {
            (count, bytes) = (count + 1, bytes + size + contents.map_or(0, |contents| contents.bytes().len()));
        } else if fits {
            (count, bytes) = (count + 1, bytes + size);
            optional.extend(contents);
        } else {
            expired.extend([record].into_iter().chain(contents).chain(hooks).map(|record| record.key().clone()));
        }
    }
    let is_full = count > PER_NAMESPACE || bytes > BYTES_PER_NAMESPACE;
    for contents in optional {
        bytes += contents.bytes().len();
        expired.extend((bytes > BYTES_PER_NAMESPACE).then(|| contents.key().clone()));
    }
    Trimmed { expired, is_full }
}

/// What must go from the history of the namespace with this uid, for it to be within the namespace's bounds.
pub(in crate::pipeline) fn make_room(snapshot: &Snapshot, namespace_uid: &str) -> Trimmed {
    let all = with_prefix(snapshot, &format!("{namespace_uid}."));
    let records = all.iter().chain(all.iter().filter_map(|revision| contents(snapshot, revision)));
    let records = records.chain(all.iter().filter_map(|revision| hooks(snapshot, revision)));
    let fits =
        all.len() <= PER_NAMESPACE && records.map(|record| record.bytes().len()).sum::<usize>() <= BYTES_PER_NAMESPACE;
    if fits { Trimmed::default() } else { trim(snapshot, &all) }
}

/// For a refusal.
pub(in crate::pipeline) fn bounds() -> String {
    format!("{PER_NAMESPACE} revisions or {} MiB", BYTES_PER_NAMESPACE >> 20)
}

/// The records to delete: old revisions, and those of deleted namespaces.
pub fn expired(snapshot: &Snapshot) -> Vec<Key> {
    let namespaces: HashSet<&str> = snapshot.list(NAMESPACES, None).map(|record| record.uid()).collect();
    let (all, mut expired): (Vec<Arc<Record>>, _) = (snapshot.list(RELEASES, None).cloned().collect(), Vec::new());
    for revisions in all.chunk_by(|a, b| identity(a).0 == identity(b).0) {
        if namespaces.contains(identity(&revisions[0]).0) {
            expired.extend(trim(snapshot, revisions).expired);
        } else {
            let contents = revisions.iter().filter_map(|revision| contents(snapshot, revision));
            expired.extend(revisions.iter().chain(contents).map(|record| record.key().clone()));
        }
    }
    // Also those whose revision is gone.
    let orphans = HOOKS.records(snapshot).filter(|record| {
        !namespaces.contains(identity(record).0) || snapshot.find(RELEASES, "", &record.key().object.name).is_none()
    });
    let tickets = ORDER.records(snapshot).filter(|record| {
        !namespaces.contains(identity(record).0)
            || with_prefix(snapshot, &format!("{}.", record.key().object.name)).is_empty()
    });
    expired.extend(orphans.chain(tickets).map(|record| record.key().clone()));
    expired
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Op};
    use serde_json::json;

    use super::*;
    use crate::pipeline::releases::{Changed, Policy, Ticket, read_head, read_heads, read_list};

    #[test]
    fn only_what_a_rollback_needs_can_fill_a_namespace() {
        let contents = vec![Changed { manager: "x".repeat(7 << 20), ..Changed::default() }];
        for (rollback, first_full) in [(false, None), (true, Some(10))] {
            let (mut snapshot, policy) = (Snapshot::default(), Policy { rollback, ..Policy::default() });
            let full = (1..=12).find(|revision| {
                let release =
                    Release { namespace_uid: "n".to_owned(), revision: *revision, policy, ..Release::default() };
                snapshot.stage(&release.put());
                snapshot.stage(&release.put_contents(&contents));
                let trimmed = make_room(&snapshot, "n");
                for key in trimmed.expired {
                    snapshot.stage(&Op::Delete(key));
                }
                assert!(trimmed.is_full || snapshot.count(CONTENTS) <= 9);
                snapshot.stage(&Release { phase: Phase::Superseded, ..release }.put());
                trimmed.is_full
            });
            assert_eq!(full, first_full);
        }
    }

    #[test]
    fn old_revisions_and_those_of_deleted_namespaces_expire() {
        let mut snapshot = Snapshot::default();
        let namespace = Object::from_value(json!({"metadata": {"name": "shop", "uid": "new"}})).unwrap();
        snapshot.stage(&Op::Put(Key::new(NAMESPACES, "", "shop"), Draft::encode(&namespace)));
        let releases =
            [("new", "web", Phase::Healthy), ("new", "web-2", Phase::Progressing), ("old", "web", Phase::Progressing)];
        for (uid, name, phase) in releases {
            for revision in 1..=12 {
                let release = Release {
                    namespace: "shop".to_owned(),
                    namespace_uid: uid.to_owned(),
                    name: name.to_owned(),
                    revision,
                    phase: if revision < 12 && phase == Phase::Progressing { Phase::Superseded } else { phase },
                    policy: Policy { rollback: true, ..Policy::default() },
                    ..Release::default()
                };
                snapshot.stage(&release.put());
                snapshot.stage(&release.put_contents(&Vec::new()));
            }
        }
        assert_eq!((read_list(&snapshot, "shop", None).unwrap().len(), read_heads(&snapshot).len()), (24, 2));
        let ticket = Ticket::new(&snapshot, 0);
        for name in ["new.web", "new.we", "old.web"] {
            snapshot.stage(&ORDER.put(name, &ticket));
        }

        for key in expired(&snapshot) {
            snapshot.stage(&Op::Delete(key));
        }

        assert_eq!((snapshot.count(RELEASES), snapshot.count(CONTENTS)), (22, 22));
        assert_eq!(ORDER.all(&snapshot), Ok(vec![("new.web", ticket)]));
        assert_eq!(read_list(&snapshot, "shop", Some("web")).unwrap()[0].revision, 3);
        assert_eq!(read_head(&snapshot, "shop", "web").unwrap().unwrap().revision, 12);

        // An apply must not take such a release for a new one.
        let table = barque_store::tables::Table::new(barque_store::tables::registry::RELEASES);
        snapshot.stage(&table.put("new.web.0000000013", &json!({"phase": "Later"})));
        assert!(read_head(&snapshot, "shop", "web").is_err() && read_list(&snapshot, "shop", None).is_err());
        assert_eq!(read_heads(&snapshot).iter().map(Result::is_ok).collect::<Vec<_>>(), [false, true]);
        assert_eq!(expired(&snapshot), []);
    }
}
