//! What the state's database lacks. Applying an entry only takes notes here;
//! many entries later they become one batch of rows, on another thread, so that
//! no writer waits for it. An object that changed ten times meanwhile is written
//! once. Until then the log has it all.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};

use barque_raft_model::envelope::seal;
use barque_raft_model::vault::Vault;
use barque_store::{
    Applied, ArchiveEdit, Archived, Delta, DeltaEdit, Event, EventKind, Key, Record, Remembered, Replica, Revision,
    Snapshot,
};
use bytes::Bytes;
use rocksdb::WriteBatch;

use crate::features::{LEAN_HISTORY, feature_level};
use crate::state::db::{
    DELTA_PREFIX, DeltaRow, HISTORY_PREFIX, HistoryRow, META_KEY, Meta, REMEMBERED_PREFIX, archive_floor_key,
    delta_floor_key, floor_key, number_key, object_key,
};

/// What a transaction counts for besides its objects, in bytes.
const TXN_BYTES: usize = 256;

/// Notes on what was applied. They hold no objects that may have been decoded,
/// which takes many times their bytes.
#[derive(Default)]
pub struct Changes {
    /// The revision at which they begin.
    since: Revision,
    /// Objects that changed, some of them several times, and what they became unless they
    /// were deleted: most need not be looked up again.
    objects: Vec<(Key, Option<Weak<Record>>)>,
    /// Events of before that have left the history.
    dropped: BTreeSet<Revision>,
    /// Archived changes for which the database has no row yet.
    archived: BTreeMap<Revision, Archived>,
    archive_floors: BTreeMap<Arc<str>, Revision>,
    /// Delta-encoded changes for which the database has no row yet.
    deltas: BTreeMap<Revision, (Arc<str>, Delta)>,
    /// Those that have a row, and are gone.
    dropped_deltas: Vec<Revision>,
    delta_floors: BTreeMap<Arc<str>, Revision>,
    floors: BTreeMap<Arc<str>, Revision>,
    remembered: VecDeque<Remembered>,
    /// Answers of before that are forgotten, the oldest first.
    forgotten: Vec<u64>,
    bytes: usize,
}

impl Changes {
    /// None yet, for a database that has everything up to a revision.
    pub fn since(revision: Revision) -> Self {
        Self { since: revision, ..Self::default() }
    }

    /// Takes note of what one entry changed.
    pub fn add(&mut self, applied: Applied) {
        for event in &applied.events {
            let version = (event.kind != EventKind::Deleted).then(|| Arc::downgrade(&event.record));
            self.objects.push((event.record.key().clone(), version));
            self.bytes += event.record.bytes().len();
        }
        for event in &applied.dropped_events {
            self.floors.insert(Arc::clone(&event.record.key().resource), event.revision());
            if event.revision() <= self.since {
                self.dropped.insert(event.revision());
            }
        }
        for edit in applied.archive {
            self.edit_archive(edit);
        }
        for edit in applied.deltas {
            self.edit_deltas(edit);
        }
        self.bytes += applied.remembered.len() * TXN_BYTES;
        self.remembered.extend(applied.remembered);
        for sequence in applied.forgotten {
            if self.remembered.pop_front_if(|oldest| oldest.sequence == sequence).is_none() {
                self.forgotten.push(sequence);
            }
        }
    }

    fn edit_archive(&mut self, edit: ArchiveEdit) {
        match edit {
            ArchiveEdit::Insert(revision, change) => {
                let has_row = self.dropped.remove(&revision);
                if !has_row || matches!(change, Archived::Gap(_)) {
                    self.archived.insert(revision, change);
                }
            }
            ArchiveEdit::Remove(revision) => {
                self.archived.remove(&revision);
                if revision <= self.since {
                    self.dropped.insert(revision);
                }
            }
            ArchiveEdit::Floor(resource, floor) => {
                self.archive_floors.insert(resource, floor);
            }
        }
    }

    fn edit_deltas(&mut self, edit: DeltaEdit) {
        match edit {
            DeltaEdit::Insert(revision, resource, delta) => {
                self.deltas.insert(revision, (resource, delta));
            }
            DeltaEdit::Remove(revision) => {
                if self.deltas.remove(&revision).is_none() {
                    self.dropped_deltas.push(revision);
                }
            }
            DeltaEdit::Floor(resource, floor) => {
                self.delta_floors.insert(resource, floor);
            }
        }
    }

    /// About how many bytes of the log they stand for.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Ends these notes and begins new ones. `meta` says how far the replica is.
    pub fn close(&mut self, replica: &Replica, meta: Meta) -> Increment {
        let (state, view) = (replica.state().clone(), replica.view());
        let changes = std::mem::replace(self, Self::since(state.revision()));
        let changed = state.changed_since(changes.since);
        let history = changed.into_iter().flat_map(|resource| view.kept(resource, changes.since)).collect();
        Increment { changes, state, history, meta }
    }
}

/// Everything that leads the database from one log index to a later one.
pub struct Increment {
    changes: Changes,
    state: Snapshot,
    /// The new events that are still in the history.
    history: Vec<Arc<Event>>,
    meta: Meta,
}

impl Increment {
    /// Its rows.
    pub fn batch(&self, vault: &Vault) -> WriteBatch {
        let Changes { objects, dropped, floors, remembered, forgotten, bytes, .. } = &self.changes;
        // A version is written as the object, and once more in the history when it ends.
        let mut batch = WriteBatch::with_capacity_bytes(2 * bytes);
        for (resource, floor) in floors {
            let key = floor_key(resource);
            batch.put(&key, seal(&key, floor));
        }
        for revision in dropped {
            batch.delete(number_key(HISTORY_PREFIX, revision.0));
        }
        for (resource, floor) in &self.changes.archive_floors {
            let key = archive_floor_key(resource);
            batch.put(&key, seal(&key, floor));
        }
        for (revision, change) in &self.changes.archived {
            let key = number_key(HISTORY_PREFIX, revision.0);
            batch.put(key, vault.seal(&key, &HistoryRow::of_archived(change.clone())));
        }
        for (resource, floor) in &self.changes.delta_floors {
            let key = delta_floor_key(resource);
            batch.put(&key, seal(&key, floor));
        }
        for revision in &self.changes.dropped_deltas {
            batch.delete(number_key(DELTA_PREFIX, revision.0));
        }
        for (revision, (resource, delta)) in &self.changes.deltas {
            let key = number_key(DELTA_PREFIX, revision.0);
            let row: DeltaRow = (Arc::clone(resource), Bytes::copy_from_slice(delta));
            batch.put(key, vault.seal(&key, &row));
        }
        // In the form that the group is at: snapshots go from one member to another.
        let lean = feature_level(&self.state) >= LEAN_HISTORY;
        for event in &self.history {
            let key = number_key(HISTORY_PREFIX, event.revision().0);
            batch.put(key, vault.seal(&key, &HistoryRow::of(event, lean)));
        }
        batch.put(META_KEY, seal(META_KEY, &self.meta));
        // The last change of each comes first, and stays.
        let mut objects: Vec<_> = objects.iter().rev().map(|change| (object_key(&change.0), change)).collect();
        objects.sort_by(|(one, _), (other, _)| one.cmp(other));
        objects.dedup_by(|(one, _), (other, _)| one == other);
        for (key, (name, version)) in objects {
            match version.as_ref().and_then(|version| version.upgrade().or_else(|| self.state.get(name).cloned())) {
                Some(record) => batch.put(&key, vault.seal(&key, &record)),
                None => batch.delete(&key),
            }
        }
        for sequence in forgotten {
            batch.delete(number_key(REMEMBERED_PREFIX, *sequence));
        }
        for answer in remembered {
            let key = number_key(REMEMBERED_PREFIX, answer.sequence);
            batch.put(key, vault.seal(&key, answer));
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use barque_model::Object;
    use barque_store::{Draft, Limits, Op, RequestId, Restored, Term, Txn};
    use proptest::prelude::*;
    use rocksdb::DB;
    use serde_json::{Value, json};
    use tempfile::TempDir;

    use super::*;
    use crate::features;
    use crate::state::db;

    const RESOURCES: [&str; 3] = ["configmaps", "pods", "features.barque"];

    /// A replica and its database.
    struct Both {
        replica: Replica,
        changes: Changes,
        meta: Meta,
        db: DB,
        dir: TempDir,
        requests: u128,
    }

    impl Both {
        fn new(limits: Limits) -> Self {
            let dir = tempfile::tempdir().expect("a directory");
            let db = db::open(&dir.path().join("state"), 1 << 20, &Vault::default()).expect("opened");
            let replica = Replica::new(limits);
            Self { replica, changes: Changes::default(), meta: Meta::default(), db, dir, requests: 0 }
        }

        fn apply(&mut self, op: Op) {
            self.requests += 1;
            let request_id = RequestId(self.requests);
            let txn = Txn { request_id, actor_term: None, preconditions: vec![], ops: vec![op] };
            let applied = self.replica.apply(Term(1), &[txn]);
            for event in &applied.events {
                self.meta.digest.change(event);
            }
            self.meta.revision = self.replica.state().revision();
            self.changes.add(applied);
            self.replica.publish();
        }

        /// Decides the form of the rows that are written next.
        fn turn_lean(&mut self, lean: bool) {
            self.apply(put(features::key(), json!({"level": LEAN_HISTORY - u32::from(!lean)})));
        }

        /// Gives the size of the batch.
        fn write(&mut self) -> usize {
            let batch = self.changes.close(&self.replica, self.meta.clone()).batch(&Vault::default());
            let bytes = batch.size_in_bytes();
            db::write(&self.db, batch).expect("written");
            bytes
        }

        fn load(&self) -> Restored {
            db::load(&self.db, self.dir.path(), &Vault::default()).expect("loaded").restored
        }
    }

    fn put(key: Key, content: Value) -> Op {
        Op::Put(key, Draft::encode(&Object::from_value(content).expect("an object")))
    }

    /// Everything that a replica tells its readers.
    fn told(replica: &Replica) -> String {
        let (state, view) = (replica.state(), replica.view());
        let of = |resource: &str| {
            let floor = view.floor(resource);
            let events = view.changes(resource, floor, usize::MAX).expect("from the floor on").0;
            let bytes = |event: &Arc<Event>| {
                (event.kind, event.record.bytes().clone(), event.previous.as_ref().map(|record| record.bytes().clone()))
            };
            let objects: Vec<_> = state.list(resource, None).map(|record| record.bytes().clone()).collect();
            let list =
                |at| view.resource_at(resource, Revision(at)).map(|map| map.values().cloned().collect::<Vec<_>>());
            let lists: Vec<_> = (0..state.revision().0).map(list).collect();
            let resume = |at| view.watch_batch(resource, Revision(at), 1).map(|batch| batch.events.first().map(bytes));
            let watches: Vec<_> = (0..state.revision().0).map(resume).collect();
            (floor, events.iter().map(bytes).collect::<Vec<_>>(), objects, lists, watches)
        };
        format!(
            "{:?}",
            (
                state.revision(),
                state.usage(),
                view.history_bytes(),
                RESOURCES.map(of),
                view.remembered(state.revision())
            )
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn a_state_is_read_as_it_was_however_seldom_it_is_written(
            steps in prop::collection::vec((0usize..6, any::<bool>(), any::<bool>(), any::<u8>()), 1..100),
            one_write_in in 1u8..12,
        ) {
            let limits = Limits { history_events_per_resource: 5, remembered_requests: 9, ..Limits::default() };
            let mut both = Both::new(limits.clone());
            let last = steps.len() - 1;
            for (number, (name, puts, lean, chance)) in steps.into_iter().enumerate() {
                let key = Key::new(RESOURCES[name / 4], "default", format!("n{name}"));
                both.apply(if puts { put(key, json!({"data": number})) } else { Op::Delete(key) });
                if chance.is_multiple_of(one_write_in) || number == last {
                    both.turn_lean(lean);
                    both.write();
                    let mut read = Replica::new(limits.clone());
                    read.restore(both.load());
                    prop_assert_eq!(told(&read), told(&both.replica));
                }
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 24,
            rng_seed: proptest::test_runner::RngSeed::Fixed(3),
            ..ProptestConfig::default()
        })]
        #[test]
        fn a_replica_that_restarts_evicts_the_same_as_one_that_does_not(
            steps in prop::collection::vec((0usize..8, 0usize..4, any::<u8>()), 60..120),
            one_restart_in in 3u8..20,
            history_bytes in 8_000usize..64_000,
            upgrade_at in 0usize..30,
            deltas_at in 30usize..50,
        ) {
            let limits =
                Limits { history_events_per_resource: 5, history_bytes, remembered_bytes: 2_000, ..Limits::default() };
            let (mut steady, mut restarted) = (Both::new(limits.clone()), Both::new(limits));
            for (number, (name, size, chance)) in steps.into_iter().enumerate() {
                let key = Key::new(RESOURCES[name / 4], "default", format!("n{name}"));
                let op = match size {
                    _ if number == upgrade_at => put(features::key(), json!({"level": barque_store::BUDGETED_HISTORY})),
                    _ if number == deltas_at => put(features::key(), json!({"level": barque_store::DELTA_HISTORY})),
                    0 => Op::Delete(key),
                    _ => put(key, json!({"data": number.to_string().repeat(20 * size)})),
                };
                steady.apply(op.clone());
                restarted.apply(op);
                if chance.is_multiple_of(one_restart_in) {
                    restarted.write();
                    let read = restarted.load();
                    restarted.replica.restore(read);
                    prop_assert_eq!(told(&restarted.replica), told(&steady.replica));
                }
            }
        }
    }

    /// Deltas of revisions 2 to 5, which all change one object, and a ring with revision 6.
    fn with_deltas() -> Both {
        let mut both = Both::new(Limits { history_events_per_resource: 1, ..Limits::default() });
        both.apply(put(features::key(), json!({"level": barque_store::DELTA_HISTORY})));
        for number in 0..5 {
            both.apply(put(Key::new("configmaps", "default", "a"), json!({"data": number})));
        }
        both.write();
        both
    }

    fn refusal(both: &Both) -> crate::OpenError {
        db::load(&both.db, both.dir.path(), &Vault::default()).err().expect("refused")
    }

    /// Keeps out a master that panics at every start, and a watch that skips a change.
    #[test]
    fn a_state_that_lacks_a_delta_is_corrupt() {
        let rows = [3, 5].map(|revision| number_key(DELTA_PREFIX, revision).to_vec());
        for key in rows.into_iter().chain([delta_floor_key("configmaps")]) {
            let both = with_deltas();
            both.db.delete(&key).expect("deleted");
            assert!(refusal(&both).is_damage(), "{key:?}");
        }
    }

    #[test]
    fn a_state_with_a_malformed_delta_is_refused_and_kept() {
        let both = with_deltas();
        let deltas = both.load().deltas.remove("configmaps").expect("there are deltas");
        let (revision, delta) = &deltas[2];
        let key = number_key(DELTA_PREFIX, revision.0);
        for length in 0..delta.len() {
            let row: DeltaRow = ("configmaps".into(), Bytes::copy_from_slice(&delta[..length]));
            both.db.put(key, Vault::default().seal(&key, &row)).expect("written");
            assert!(refusal(&both).is_unknown_format(), "cut at {length}");
        }
    }

    /// Keeps the content of a new object from being written twice.
    #[test]
    fn a_new_object_is_written_once() {
        let bytes = |lean| {
            let mut both = Both::new(Limits::default());
            both.turn_lean(lean);
            both.write();
            let content = json!({"metadata": {"name": "a"}, "data": "x".repeat(1024)});
            both.apply(put(Key::new("configmaps", "default", "a"), content));
            both.write()
        };
        let (whole, lean) = (bytes(false), bytes(true));
        println!("a new object of 1 KiB writes {lean} bytes, {whole} with the whole history");
        assert!(lean < 1024 + 512 && whole > 2048, "{lean} {whole}");
    }

    #[test]
    fn only_what_is_left_of_many_changes_is_written() {
        const OBJECT_BYTES: usize = 64 << 10;
        let mut both = Both::new(Limits { history_events_per_resource: 1, ..Limits::default() });
        both.turn_lean(true);
        let content = |number: usize| json!({"data": number.to_string().repeat(OBJECT_BYTES)});
        let key = Key::new("configmaps", "default", "a");
        both.apply(put(key.clone(), content(0)));
        assert_eq!(both.write() / OBJECT_BYTES, 1);
        for number in 1..10 {
            both.apply(put(key.clone(), content(number)));
        }
        assert_eq!(both.write() / OBJECT_BYTES, 2, "the object, and the version before it for the history");
    }
}
