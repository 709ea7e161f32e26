//! How much of the history is kept.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use barque_store::{Key, Record, Snapshot};

use super::record::{CONTENTS, Phase, RELEASES, Release, identity};
use crate::admission::NAMESPACES;

/// Revisions of one release.
const PER_RELEASE: usize = 10;
/// The same while its newest is progressing, and may take earlier ones with it if it fails.
const PER_PROGRESSING_RELEASE: usize = 50;
/// Revisions in one namespace.
const PER_NAMESPACE: usize = 500;
/// Contents in one namespace. Revisions beyond it stay listed, but cannot be undone.
const CONTENT_BYTES_PER_NAMESPACE: usize = 64 << 20;

/// The records to delete: old revisions, and those of deleted namespaces.
pub fn expired(snapshot: &Snapshot) -> Vec<Key> {
    let namespaces: HashSet<&str> = snapshot.list(NAMESPACES, None).map(|record| record.uid()).collect();
    // By namespace: each revision with the number of newer ones of its release.
    let mut by_namespace: BTreeMap<&str, Vec<(usize, &Arc<Record>)>> = BTreeMap::new();
    let all: Vec<&Arc<Record>> = snapshot.list(RELEASES, None).collect();
    let mut progressing: HashSet<(&str, &str)> = HashSet::new();
    for revisions in all.chunk_by(|a, b| identity(a) == identity(b)) {
        let head = revisions[revisions.len() - 1];
        // One that cannot be decoded may be progressing.
        let has_ended = || Release::decode(head).is_ok_and(|head| head.phase != Phase::Progressing);
        progressing.extend(Some(identity(head)).filter(|(uid, _)| namespaces.contains(uid) && !has_ended()));
        by_namespace.entry(identity(revisions[0]).0).or_default().extend(revisions.iter().rev().copied().enumerate());
    }

    let mut expired = Vec::new();
    for (namespace, mut revisions) in by_namespace {
        revisions.sort_by_key(|(age, record)| (*age, Reverse(record.revision())));
        let mut bytes = 0;
        for (position, (age, record)) in revisions.into_iter().enumerate() {
            let is_needed = progressing.contains(&identity(record)) && age < PER_PROGRESSING_RELEASE;
            let fits = namespaces.contains(namespace) && age < PER_RELEASE && position < PER_NAMESPACE;
            let contents = snapshot.find(CONTENTS, "", &record.key().object.name);
            if is_needed || fits {
                bytes += contents.map_or(0, |contents| contents.bytes().len());
            } else {
                expired.push(record.key().clone());
            }
            if !is_needed && (!fits || bytes > CONTENT_BYTES_PER_NAMESPACE) {
                expired.extend(contents.map(|contents| contents.key().clone()));
            }
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Op};
    use serde_json::json;

    use super::*;
    use crate::pipeline::releases::{read_head, read_heads, read_list};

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
                    phase,
                    ..Release::default()
                };
                snapshot.stage(&release.put());
                snapshot.stage(&release.put_contents(&Vec::new()));
            }
        }
        assert_eq!((read_list(&snapshot, "shop", None).unwrap().len(), read_heads(&snapshot).len()), (24, 2));

        for key in expired(&snapshot) {
            snapshot.stage(&Op::Delete(key));
        }

        assert_eq!((snapshot.count(RELEASES), snapshot.count(CONTENTS)), (22, 22));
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
