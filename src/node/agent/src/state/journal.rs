//! The journal's format: one encrypted record on each line. The first has all objects, and
//! each further one a batch of changes. The encryption's tag is the checksum.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Entry, from_json, status, to_json};
use crate::assignments::{Assignments, Held, Key, PODS};
use crate::state_key::StateKey;

/// Version of this format.
pub(super) const FORMAT: u32 = 1;

/// The places that a batch has changed, with what they held before.
pub(super) type Replaced = BTreeMap<Key, Option<Held>>;

/// Resource, namespace and name.
type Place = (String, String, String);

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    /// Random. After a power cut, a file may show blocks of an earlier journal.
    journal: u64,
    sequence: u64,
    /// How many records had been synced before this one was written.
    synced: u64,
    cluster_id: String,
    highest_term: u64,
    version: u64,
    fenced: bool,
    upserts: Vec<Entry>,
    /// Pods, each with its revision and status.
    statuses: Vec<(Place, u64, Value)>,
    removals: Vec<Place>,
}

/// A journal that this process has started. No other is appended to, so a torn tail stays the tail.
pub(super) struct Journal {
    id: u64,
    records: u64,
    synced: u64,
    /// Size of all records before encryption.
    pub bytes: usize,
    /// It holds a Secret that was deleted or changed since.
    pub has_old_secret: bool,
}

impl Journal {
    /// A new journal, and its first line.
    pub fn start(state: &Assignments, key: &StateKey) -> (Self, String) {
        let mut journal = Self { id: rand::random(), records: 0, synced: 0, bytes: 0, has_old_secret: false };
        let line = journal.line(Record { upserts: Entry::all(state), ..Record::default() }, state, true, key);
        (journal, line)
    }

    /// The line for a batch that led to `state`, and whether it must be synced.
    pub fn append(
        &mut self,
        state: &Assignments,
        replaced: &Replaced,
        mut needs_sync: bool,
        key: &StateKey,
    ) -> (String, bool) {
        let mut record = Record::default();
        for (at, old) in replaced {
            let place = (at.resource.clone(), at.namespace.clone(), at.name.clone());
            let new = state.objects.get(at);
            if let Some((old, new)) = old.as_ref().zip(new).filter(|_| at.resource == PODS)
                && let Some(change) = status::change(old, new)
            {
                needs_sync |= change.needs_sync;
                record.statuses.push((place, new.revision, change.status));
                continue;
            }
            needs_sync = true;
            self.has_old_secret |= at.resource == "secrets" && old.is_some();
            match new.and_then(|held| Entry::of(at, held)) {
                Some(entry) => record.upserts.push(entry),
                None => record.removals.push(place),
            }
        }
        (self.line(record, state, needs_sync, key), needs_sync)
    }

    fn line(&mut self, changes: Record, state: &Assignments, is_synced: bool, key: &StateKey) -> String {
        let record = Record {
            journal: self.id,
            sequence: self.records,
            synced: self.synced,
            cluster_id: state.cluster_id.clone(),
            highest_term: state.highest_term,
            version: state.version,
            fenced: state.fenced,
            ..changes
        };
        let json = to_json(&record);
        self.bytes += json.len();
        self.records += 1;
        if is_synced {
            self.synced = self.records;
        }
        key.encrypt(json) + "\n"
    }
}

/// The state after the last record that has no gap before it. `None` if a record is unreadable
/// that is known to have been synced: that is corruption or a lost key, and no torn tail.
pub(super) fn replay(text: &[u8], key: &StateKey) -> Result<Option<Assignments>, serde_json::Error> {
    let (mut state, mut id, mut next) = (Assignments::default(), None, 0);
    for json in String::from_utf8_lossy(text).lines().filter_map(|line| key.decrypt(line)) {
        let record: Record = from_json(&json)?;
        if *id.get_or_insert(record.journal) != record.journal {
            continue;
        }
        if record.synced > next {
            return Ok(None);
        }
        if record.sequence == next {
            record.apply(&mut state);
            next += 1;
        }
    }
    Ok((next > 0).then_some(state))
}

impl Record {
    fn apply(self, state: &mut Assignments) {
        let key = |(resource, namespace, name): Place| Key { resource, namespace, name };
        state.cluster_id = self.cluster_id;
        (state.highest_term, state.version, state.fenced) = (self.highest_term, self.version, self.fenced);
        for place in self.removals {
            state.objects.remove(&key(place));
        }
        state.objects.extend(self.upserts.into_iter().map(Entry::into_object));
        for (place, revision, new) in self.statuses {
            if let Some(held) = state.objects.get_mut(&key(place))
                && let Some(changed) = status::apply(held, revision, new)
            {
                *held = changed;
            }
        }
    }
}
