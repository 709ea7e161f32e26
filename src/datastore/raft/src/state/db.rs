//! The state's database. One batch holds everything that applying some
//! entries changed, with the index of the last one: after a crash the
//! database is the state at some earlier index, and the log leads on from
//! there. It therefore needs no log of its own and no syncs; it is flushed
//! before a snapshot counts as durable and before the Raft log is purged.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use barque_faults::Bug;
use barque_raft_model::envelope;
use barque_raft_model::envelope::seal;
use barque_raft_model::vault::Vault;
use barque_store::{
    Archived, Delta, DeltaError, Event, EventKind, Key, Record, Remembered, RememberedOutcome, Restored, Revision,
};
use bytes::Bytes;
use rocksdb::{
    BlockBasedOptions, DB, DBCompressionType, FlushOptions, IteratorMode, MemtableFactory, Options, WriteBatch,
    WriteOptions,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::info;

use crate::error::OpenError;
use crate::preflight::Scan;
use crate::state::digest::Digest;
use crate::state::ranges;
use crate::types::{LogId, Membership};
use crate::{database, records};

pub(super) const META_KEY: &[u8] = b"meta";
const OBJECT_PREFIX: u8 = b'o';
pub(super) const HISTORY_PREFIX: u8 = b'h';
pub(super) const REMEMBERED_PREFIX: u8 = b'r';
const FLOOR_PREFIX: u8 = b'f';
const ARCHIVE_FLOOR_PREFIX: u8 = b'a';
/// From feature level 4 on: a [`DeltaRow`] by revision.
pub(super) const DELTA_PREFIX: u8 = b'd';
/// Sorts before the deltas, and is legible: a version that does not know them prints the
/// first such key when it refuses the data.
const DELTA_FLOOR_PREFIX: &[u8] = b"change log of feature level 4: ";
/// Bytes of values that are encrypted anew in one write.
const RENEW_BYTES: usize = 4 << 20;
/// Size of the blocks in files. They are read one after the other, when the
/// database is opened: large ones have less around them.
const BLOCK_BYTES: usize = 64 << 10;

/// What the state is the state of.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// The last applied entry.
    #[serde(with = "crate::format")]
    pub applied: Option<LogId>,
    /// The last applied membership.
    #[serde(with = "crate::format")]
    pub membership: Membership,
    /// The store's revision.
    pub revision: Revision,
    /// Checksum of all objects.
    pub digest: Digest,
    /// Oldest revision of resources that have dropped no history.
    pub base_floor: Revision,
}

/// An event of the history as it is stored. The first three forms, which every
/// version reads, hold the object before and after the change.
///
/// The others leave out the object after it, which is there anyway: as the
/// object before its next change, or as the live object. That halves what a
/// new object writes; see [`Successors`].
///
/// From feature level 3 on, a row stays when its change moves to the archive: it
/// is then at or below the floor of its resource.
#[derive(Serialize, Deserialize)]
pub(super) enum HistoryRow {
    Added(Arc<Record>, Option<Arc<Record>>),
    Modified(Arc<Record>, Option<Arc<Record>>),
    Deleted(Arc<Record>, Option<Arc<Record>>),
    LeanAdded(Key),
    LeanModified(Arc<Record>),
    LeanDeleted(Arc<Record>),
    Gap(Key),
}

impl HistoryRow {
    pub fn of_archived(change: Archived) -> Self {
        match change {
            Archived::Added(key) => Self::LeanAdded(key),
            Archived::Modified(previous) => Self::LeanModified(previous),
            Archived::Deleted(previous) => Self::LeanDeleted(previous),
            Archived::Gap(key) => Self::Gap(key),
        }
    }

    fn archived(&self) -> Archived {
        match self {
            Self::Added(record, _) => Archived::Added(record.key().clone()),
            Self::LeanAdded(key) => Archived::Added(key.clone()),
            Self::Modified(_, Some(previous)) | Self::LeanModified(previous) => {
                Archived::Modified(Arc::clone(previous))
            }
            Self::Deleted(_, Some(previous)) | Self::LeanDeleted(previous) => Archived::Deleted(Arc::clone(previous)),
            Self::Modified(record, None) | Self::Deleted(record, None) => Archived::Gap(record.key().clone()),
            Self::Gap(key) => Archived::Gap(key.clone()),
        }
    }

    pub fn of(event: &Event, lean: bool) -> Self {
        let record = || Arc::clone(&event.record);
        match (event.kind, &event.previous) {
            (EventKind::Added, None) if lean => Self::LeanAdded(event.record.key().clone()),
            (EventKind::Modified, Some(previous)) if lean => Self::LeanModified(Arc::clone(previous)),
            (EventKind::Deleted, Some(previous)) if lean => Self::LeanDeleted(Arc::clone(previous)),
            (EventKind::Added, previous) => Self::Added(record(), previous.clone()),
            (EventKind::Modified, previous) => Self::Modified(record(), previous.clone()),
            (EventKind::Deleted, previous) => Self::Deleted(record(), previous.clone()),
        }
    }
}

/// A change in a delta log: its resource, and its encoding.
pub(super) type DeltaRow = (Arc<str>, Bytes);

/// Finds the objects that [`HistoryRow`] leaves out. Asked about the newest
/// event first, it knows what each object was before the events it has seen.
struct Successors<'a> {
    /// Sorted by key, as the database has them.
    live: &'a [Arc<Record>],
    /// `None` of objects that did not exist.
    before: HashMap<Key, Option<Arc<Record>>>,
}

impl Successors<'_> {
    /// The object after an event at a revision.
    fn take(&self, key: &Key, revision: Revision) -> Option<Arc<Record>> {
        let found = match self.before.get(key) {
            Some(known) => known.clone(),
            None => {
                let at = self.live.binary_search_by(|record| record.key().cmp(key));
                at.ok().map(|at| Arc::clone(&self.live[at]))
            }
        };
        found.filter(|record| record.revision() == revision)
    }

    /// The whole event; `None` if what it needs is not there.
    fn event(&mut self, row: HistoryRow, revision: Revision) -> Option<Event> {
        let (kind, record, previous) = match row {
            HistoryRow::Added(record, previous) => (EventKind::Added, record, previous),
            HistoryRow::Modified(record, previous) => (EventKind::Modified, record, previous),
            HistoryRow::Deleted(record, previous) => (EventKind::Deleted, record, previous),
            HistoryRow::LeanAdded(key) => (EventKind::Added, self.take(&key, revision)?, None),
            HistoryRow::LeanModified(previous) => {
                (EventKind::Modified, self.take(previous.key(), revision)?, Some(previous))
            }
            HistoryRow::LeanDeleted(previous) => {
                (EventKind::Deleted, Arc::new(previous.reseal(revision)), Some(previous))
            }
            HistoryRow::Gap(_) => return None,
        };
        self.before.insert(record.key().clone(), previous.clone());
        Some(Event::new(kind, record, previous))
    }
}

pub(super) fn object_key(key: &Key) -> Vec<u8> {
    let parts = [&key.resource, &key.object.namespace, &key.object.name];
    let mut out = Vec::with_capacity(3 + parts.iter().map(|p| p.len()).sum::<usize>());
    out.push(OBJECT_PREFIX);
    out.extend_from_slice(parts[0].as_bytes());
    for part in &parts[1..] {
        out.push(0);
        out.extend_from_slice(part.as_bytes());
    }
    out
}

pub(super) fn number_key(prefix: u8, number: u64) -> [u8; 9] {
    let mut key = [prefix; 9];
    key[1..].copy_from_slice(&number.to_be_bytes());
    key
}

pub(super) fn floor_key(resource: &str) -> Vec<u8> {
    let mut key = vec![FLOOR_PREFIX];
    key.extend_from_slice(resource.as_bytes());
    key
}

pub(super) fn archive_floor_key(resource: &str) -> Vec<u8> {
    [&[ARCHIVE_FLOOR_PREFIX], resource.as_bytes()].concat()
}

pub(super) fn delta_floor_key(resource: &str) -> Vec<u8> {
    [DELTA_FLOOR_PREFIX, resource.as_bytes()].concat()
}

/// The rows of a state that is written from scratch.
pub(crate) struct Rows {
    vault: Vault,
    batch: WriteBatch,
}

impl Rows {
    /// No rows yet.
    pub fn new(vault: Vault) -> Self {
        Self { vault, batch: WriteBatch::default() }
    }

    /// A live object.
    pub fn object(&mut self, record: &Arc<Record>) {
        let key = object_key(record.key());
        self.batch.put(&key, self.vault.seal(&key, record));
    }

    /// An answer to a request.
    pub fn remembered(&mut self, remembered: &Remembered) {
        let key = number_key(REMEMBERED_PREFIX, remembered.sequence);
        self.batch.put(key, self.vault.seal(&key, remembered));
    }

    /// Bytes gathered so far.
    pub fn bytes(&self) -> usize {
        self.batch.size_in_bytes()
    }

    /// What was gathered so far.
    pub fn take(&mut self) -> WriteBatch {
        std::mem::take(&mut self.batch)
    }

    /// The rest, and what all of it is the state of.
    pub fn finish(mut self, meta: &Meta) -> WriteBatch {
        self.batch.put(META_KEY, seal(META_KEY, meta));
        self.batch
    }
}

fn options(path: &Path, write_buffer_bytes: usize, vault: &Vault) -> Options {
    let mut options = database::options(path, write_buffer_bytes);
    // What is encrypted does not get smaller.
    let compression = if vault.encrypts() { DBCompressionType::None } else { DBCompressionType::Lz4 };
    options.set_compression_type(compression);
    let mut table = BlockBasedOptions::default();
    table.set_block_size(BLOCK_BYTES);
    table.set_format_version(database::TABLE_FORMAT);
    // No block is read twice.
    table.disable_cache();
    options.set_block_based_table_factory(&table);
    options.create_if_missing(true);
    options.set_max_write_buffer_number(4);
    options.set_max_open_files(256);
    // What is written is read again only when the database is opened or copied:
    // it is sorted when it goes to disk, and not as it comes.
    options.set_memtable_factory(MemtableFactory::Vector);
    options.set_allow_concurrent_memtable_write(false);
    options
}

/// Opens the database, whose values are the vault's.
pub fn open(path: &Path, write_buffer_bytes: usize, vault: &Vault) -> Result<DB, OpenError> {
    if path.join("CURRENT").exists() {
        records::check_manifest(path)?;
    }
    DB::open(&options(path, write_buffer_bytes, vault), path).map_err(|error| OpenError::database(path, error))
}

/// Reads the meta row of a database that nobody writes, as of a checkpoint.
pub fn read_checkpoint_meta(path: &Path) -> Result<Meta, OpenError> {
    let db =
        DB::open_for_read_only(&Options::default(), path, true).map_err(|error| OpenError::database(path, error))?;
    let stored = db.get(META_KEY).map_err(|error| OpenError::database(path, error))?;
    stored.map_or_else(|| Ok(Meta::default()), |stored| value(path, META_KEY, &stored))
}

/// Reads the meta row of a state that nobody uses at the moment.
pub(crate) fn read_resting_meta(path: &Path) -> Result<Meta, OpenError> {
    records::check_manifest(path)?;
    let db =
        DB::open_for_read_only(&Options::default(), path, false).map_err(|error| OpenError::database(path, error))?;
    let stored = db.get(META_KEY).map_err(|error| OpenError::database(path, error))?;
    stored.map_or_else(|| Ok(Meta::default()), |stored| value(path, META_KEY, &stored))
}

/// Writes a batch. It is in memory then, and on disk after [`flush`].
pub fn write(db: &DB, batch: WriteBatch) -> Result<(), rocksdb::Error> {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    db.write_opt(batch, &options)
}

/// Makes everything written so far durable.
pub fn flush(db: &DB) -> Result<(), rocksdb::Error> {
    let mut options = FlushOptions::default();
    options.set_wait(true);
    db.flush_opt(&options)
}

fn value<T: DeserializeOwned>(path: &Path, key: &[u8], stored: &[u8]) -> Result<T, OpenError> {
    envelope::open(key, stored).map_err(|source| OpenError::value(path, named(key), source))
}

fn named(key: &[u8]) -> String {
    format!("state record {:?}", String::from_utf8_lossy(key))
}

/// Whether the value under a key is the vault's.
fn is_secret(key: &[u8]) -> bool {
    matches!(key.first(), Some(&(OBJECT_PREFIX | HISTORY_PREFIX | DELTA_PREFIX | REMEMBERED_PREFIX)))
}

/// Encrypts anew what is not under the vault's first key. It is on disk when
/// this returns: what was there before must not linger.
pub fn renew(db: &DB, path: &Path, vault: &Vault) -> Result<(), OpenError> {
    let failed = |error| OpenError::database(path, error);
    let (mut batch, mut renewed) = (WriteBatch::default(), 0_usize);
    for item in db.iterator(IteratorMode::Start) {
        let (key, stored) = item.map_err(failed)?;
        if !is_secret(&key) {
            continue;
        }
        let fresh = vault.renew(&key, &stored).map_err(|source| OpenError::value(path, named(&key), source))?;
        let Some(fresh) = fresh else { continue };
        batch.put(&key, fresh);
        renewed += 1;
        if batch.size_in_bytes() >= RENEW_BYTES {
            write(db, std::mem::take(&mut batch)).map_err(failed)?;
        }
    }
    if renewed == 0 {
        return Ok(());
    }
    write(db, batch).and_then(|()| flush(db)).map_err(failed)?;
    db.compact_range(None::<&[u8]>, None::<&[u8]>);
    info!(values = renewed, path = %path.display(), "stored values were re-encrypted");
    Ok(())
}

fn secret<T: DeserializeOwned>(path: &Path, key: &[u8], stored: &[u8], vault: &Vault) -> Result<T, OpenError> {
    vault.open(key, stored).map_err(|source| OpenError::value(path, named(key), source))
}

/// All that is in a database.
pub struct Loaded {
    /// What it is the state of.
    pub meta: Meta,
    /// Objects, history and answers.
    pub restored: Restored,
    /// Whether there is work for [`renew`], which reads everything once more.
    pub needs_renewal: bool,
}

/// The checked rows of a range of keys.
#[derive(Default)]
struct Part {
    meta: Option<Meta>,
    objects: Vec<Arc<Record>>,
    /// Of `objects`.
    digest: Digest,
    history: Vec<(Revision, HistoryRow)>,
    remembered: Vec<Remembered>,
    floors: HashMap<Arc<str>, Revision>,
    archive_floors: HashMap<Arc<str>, Revision>,
    deltas: HashMap<Arc<str>, Vec<(Revision, Delta)>>,
    delta_floors: HashMap<Arc<str>, Revision>,
    needs_renewal: bool,
}

impl Part {
    fn take(&mut self, path: &Path, key: &[u8], stored: &[u8], vault: &Vault) -> Result<(), OpenError> {
        self.needs_renewal |= is_secret(key) && vault.would_renew(stored);
        match key {
            META_KEY => self.meta = Some(value(path, key, stored)?),
            [OBJECT_PREFIX, ..] => {
                let mut record: Record = secret(path, key, stored, vault)?;
                if let Some(last) = self.objects.last() {
                    record.share_texts(last.key());
                }
                self.digest.add(&record);
                self.objects.push(Arc::new(record));
            }
            [HISTORY_PREFIX, revision @ ..] if revision.len() == 8 => {
                let revision = u64::from_be_bytes(revision.try_into().expect("eight bytes"));
                self.history.push((Revision(revision), secret(path, key, stored, vault)?));
            }
            [REMEMBERED_PREFIX, ..] => {
                let mut remembered: Remembered = secret(path, key, stored, vault)?;
                if let RememberedOutcome::Committed { results, .. } = &mut remembered.outcome
                    && let Some((first, others)) = results.split_first_mut()
                {
                    for result in others {
                        result.key.share_texts(&first.key);
                    }
                }
                self.remembered.push(remembered);
            }
            [FLOOR_PREFIX, resource @ ..] => {
                let resource = String::from_utf8_lossy(resource);
                self.floors.insert(Arc::from(&*resource), value(path, key, stored)?);
            }
            [ARCHIVE_FLOOR_PREFIX, resource @ ..] => {
                let resource = String::from_utf8_lossy(resource);
                self.archive_floors.insert(Arc::from(&*resource), value(path, key, stored)?);
            }
            [DELTA_PREFIX, revision @ ..] if revision.len() == 8 => {
                let revision = u64::from_be_bytes(revision.try_into().expect("eight bytes"));
                let (resource, delta): DeltaRow = secret(path, key, stored, vault)?;
                self.deltas.entry(resource).or_default().push((Revision(revision), Delta::from(&delta[..])));
            }
            _ if key.starts_with(DELTA_FLOOR_PREFIX) => {
                let resource = String::from_utf8_lossy(&key[DELTA_FLOOR_PREFIX.len()..]);
                self.delta_floors.insert(Arc::from(&*resource), value(path, key, stored)?);
            }
            _ => return Err(OpenError::unknown_key(path, named(key), key, stored)),
        }
        Ok(())
    }

    /// With the range that follows.
    fn join(mut self, next: Self) -> Self {
        self.meta = self.meta.or(next.meta);
        self.objects.extend(next.objects);
        self.digest.join(next.digest);
        self.history.extend(next.history);
        self.remembered.extend(next.remembered);
        self.floors.extend(next.floors);
        self.archive_floors.extend(next.archive_floors);
        for (resource, deltas) in next.deltas {
            self.deltas.entry(resource).or_default().extend(deltas);
        }
        self.delta_floors.extend(next.delta_floors);
        self.needs_renewal |= next.needs_renewal;
        self
    }
}

/// As [`load`], without opening the database for writing.
pub(crate) fn scan(path: &Path, write_buffer_bytes: usize, vault: &Vault) -> Result<Scan<Loaded>, OpenError> {
    records::check_manifest(path)?;
    let db = database::open_read_only(&options(path, write_buffer_bytes, vault), path)?;
    Ok(Scan::new(&db, load(&db, path, vault)?))
}

/// As [`load`], without reading again what a scan has checked.
pub(crate) fn load_scanned(
    db: &DB,
    path: &Path,
    vault: &Vault,
    scan: Option<Scan<Loaded>>,
) -> Result<Loaded, OpenError> {
    scan.and_then(|scan| scan.if_current(db)).map_or_else(|| load(db, path, vault), Ok)
}

/// Reads and checks everything.
pub fn load(db: &DB, path: &Path, vault: &Vault) -> Result<Loaded, OpenError> {
    let parts = ranges::read(db, path, |part: &mut Part, key, stored| part.take(path, key, stored, vault))?;
    let Part {
        meta,
        objects,
        digest,
        history,
        remembered,
        floors,
        archive_floors,
        deltas,
        delta_floors,
        needs_renewal,
    } = parts.into_iter().reduce(Part::join).unwrap_or_default();
    let mut restored =
        Restored { objects, floors, archive_floors, deltas, delta_floors, remembered, ..Restored::default() };
    let mut successors = Successors { live: &restored.objects, before: HashMap::new() };
    for (revision, row) in history.into_iter().rev() {
        let change = row.archived();
        if restored.floors.get(&change.key().resource).is_some_and(|floor| revision <= *floor) {
            restored.archived.push((revision, change));
            continue;
        }
        let event = successors.event(row, revision).ok_or_else(|| {
            OpenError::damaged(path, format!("the object that was changed at revision {revision} is missing"))
        })?;
        restored.history.push(Arc::new(event));
    }
    let empty = restored.objects.is_empty() && restored.history.is_empty() && restored.remembered.is_empty();
    let meta = match meta {
        Some(meta) => meta,
        None if empty => Meta::default(),
        None => return Err(OpenError::damaged(path, "the state has no metadata")),
    };
    if digest != meta.digest {
        return Err(OpenError::damaged(path, "the checksum of the objects does not match the recorded one"));
    }
    restored.revision = meta.revision;
    if barque_faults::bug(Bug::RevisionBack) {
        restored.revision.0 = restored.revision.0.saturating_sub(1);
    }
    restored.base_floor = meta.base_floor;
    restored.check_deltas().map_err(|error| match error {
        DeltaError::Malformed(_) => OpenError::undecodable(path, "the history", error),
        DeltaError::Incomplete(_) => OpenError::damaged(path, error.to_string()),
    })?;
    Ok(Loaded { meta, restored, needs_renewal })
}

#[cfg(test)]
mod tests {
    use barque_model::Object;
    use barque_store::{Draft, Limits, Op, Replica, RequestId, Term, Txn};
    use serde_json::json;

    use super::*;

    fn txn(number: usize) -> Txn {
        let key = Key::new("configmaps", "default", "a");
        let object = Object::from_value(json!({"metadata": {"uid": "u"}, "data": number})).expect("an object");
        let op = Op::Put(key, Draft::encode(&object));
        Txn { request_id: RequestId(number as u128), actor_term: None, preconditions: vec![], ops: vec![op] }
    }

    #[test]
    fn rows_of_the_first_version_are_read() {
        #[derive(Serialize)]
        struct First {
            kind: EventKind,
            record: Arc<Record>,
            previous: Option<Arc<Record>>,
        }
        let mut replica = Replica::new(Limits::default());
        replica.apply(Term(1), &[txn(1)]);
        let event = replica.apply(Term(1), &[txn(2)]).events.remove(0);
        let row = First { kind: event.kind, record: Arc::clone(&event.record), previous: event.previous.clone() };
        let row: HistoryRow = envelope::open(b"k", &seal(b"k", &row)).expect("read");
        assert!(
            matches!(row, HistoryRow::Modified(record, previous) if record == event.record && previous == event.previous)
        );
    }

    /// A state with objects of these names, each in a table of its own below level 0.
    fn tables(path: &Path, names: &[&str]) -> DB {
        let db = open(path, 1 << 20, &Vault::default()).expect("opened");
        let (mut rows, mut meta) = (Rows::new(Vault::default()), Meta::default());
        let draft = Draft::encode(&Object::default());
        for name in names {
            let record = Arc::new(Record::seal(Key::new("configmaps", "default", *name), &draft, Revision(1)));
            meta.digest.add(&record);
            rows.object(&record);
            write(&db, rows.take()).and_then(|()| flush(&db)).expect("written");
            let key = object_key(record.key());
            db.compact_range(Some(&key), Some(&key));
        }
        write(&db, rows.finish(&meta)).expect("written");
        db
    }

    #[test]
    fn a_state_in_many_tables_is_loaded_and_checked_as_one() {
        let dir = tempfile::tempdir().expect("a directory");
        let (path, names) = (dir.path().join("state"), ["a", "b", "c", "d", "e"]);
        let db = tables(&path, &names);
        assert!(ranges::read::<()>(&db, &path, |(), _, _| Ok(())).expect("read").len() > 1);
        let objects = load(&db, &path, &Vault::default()).expect("loaded").restored.objects;
        assert_eq!(objects.iter().map(|record| &*record.key().object.name).collect::<Vec<_>>(), names);
        db.delete(object_key(objects[4].key())).expect("deleted");
        assert!(load(&db, &path, &Vault::default()).is_err_and(|error| error.is_damage()));
    }

    #[test]
    fn tables_are_read_past_the_page_cache_where_they_are_written_so() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("state");
        drop(tables(&path, &[]));
        let mut files = std::fs::read_dir(&path).expect("listed").map(|item| item.expect("an item"));
        let options = files.find(|item| item.file_name().to_string_lossy().starts_with("OPTIONS-")).expect("recorded");
        let options = std::fs::read_to_string(options.path()).expect("read");
        assert_eq!(options.contains("use_direct_reads=true"), crate::disk::writes_directly(&path));
    }

    #[test]
    fn loaded_neighbours_share_resource_and_namespace() {
        let keys = [("pods", "m", "a"), ("pods", "m", "b"), ("pods", "n", "a"), ("secrets", "n", "a")];
        let keys = keys.map(|(resource, namespace, name)| Key::new(resource, namespace, name));
        let ops = keys.iter().map(|key| Op::Put(key.clone(), Draft::encode(&Object::default()))).collect();
        let applied = Replica::new(Limits::default()).apply(Term(1), &[Txn { ops, ..txn(1) }]);
        let (mut rows, mut meta) = (Rows::new(Vault::default()), Meta::default());
        for event in &applied.events {
            meta.digest.change(event);
            rows.object(&event.record);
        }
        rows.remembered(&applied.remembered[0]);
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("state");
        let db = tables(&path, &[]);
        write(&db, rows.finish(&meta)).expect("written");
        let restored = load(&db, &path, &Vault::default()).expect("loaded").restored;
        let RememberedOutcome::Committed { results, .. } = &restored.remembered[0].outcome else { panic!("refused") };
        let of_objects: Vec<&Key> = restored.objects.iter().map(|record| record.key()).collect();
        for loaded in [of_objects, results.iter().map(|result| &result.key).collect()] {
            assert_eq!(loaded, keys.each_ref());
            assert!(Arc::ptr_eq(&loaded[0].resource, &loaded[2].resource));
            assert!(Arc::ptr_eq(&loaded[0].object.namespace, &loaded[1].object.namespace));
        }
    }
}
