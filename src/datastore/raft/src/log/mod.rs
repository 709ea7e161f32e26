//! The Raft log: entries, vote and committed index, over RocksDB with one
//! group-committing flusher. Everything that peers and the state machine
//! usually read is in memory.

pub(crate) mod cache;
pub(crate) mod db;
pub(crate) mod flusher;
mod milestones;
pub mod tail;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use barque_faults::{Bug, Place};
use barque_raft_model::epoch::Epoch;
use barque_raft_model::vault::Vault;
use barque_store::aside;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rocksdb::{DB, Direction, IteratorMode};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::trace;

use crate::disk::DiskGuard;
use crate::error::{OpenError, io_error};
use crate::format::{self, Decoded};
use crate::log::cache::{Cache, size_of};
use crate::log::db::{Contents, Paths, VoteRow, entry_key};
use crate::log::flusher::Command;
use crate::log::milestones::Milestones;
use crate::measure::{Delays, Measured, Smoothed};
use crate::options::Bounds;
use crate::preflight::Scan;
use crate::types::{Entry, LogId, TypeConfig, Vote, term_of};

struct Memory {
    purged: Option<LogId>,
    last: Option<LogId>,
    vote: Option<VoteRow>,
    committed: Option<LogId>,
    synced_next: u64,
    cache: Cache,
    milestones: Milestones,
}

impl Memory {
    fn first_index(&self) -> u64 {
        self.purged.as_ref().map_or(0, |purged| purged.index + 1)
    }

    fn next_index(&self) -> u64 {
        self.last.as_ref().map_or(0, |last| last.index + 1)
    }
}

/// How a log stands to its bound, at one moment.
pub(crate) struct Growth {
    /// Entries before this one are purged.
    pub first_index: u64,
    /// Of a log that has outgrown its bytes: the last entry that should go.
    pub excess: Option<u64>,
    /// Whether it has gone on growing well beyond them.
    pub is_overgrown: bool,
}

/// What readers, writers and the flusher share.
pub(crate) struct LogShared {
    database: RwLock<Option<DB>>,
    memory: RwLock<Memory>,
    disk: Arc<DiskGuard>,
    path: PathBuf,
    vault: Vault,
    write_buffer_bytes: usize,
    cache_bytes: usize,
    append_bytes: usize,
    stopping: AtomicBool,
    writing_since: Mutex<Option<Instant>>,
    last_write_failed: AtomicBool,
    syncs: Smoothed,
    slow_syncs: Mutex<Delays>,
    closed: CancellationToken,
}

impl LogShared {
    pub fn database(&self) -> RwLockReadGuard<'_, Option<DB>> {
        self.database.read()
    }

    pub fn database_mut(&self) -> RwLockWriteGuard<'_, Option<DB>> {
        self.database.write()
    }

    pub fn disk(&self) -> &DiskGuard {
        &self.disk
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn vault(&self) -> &Vault {
        &self.vault
    }

    pub fn write_buffer_bytes(&self) -> usize {
        self.write_buffer_bytes
    }

    pub fn committed(&self) -> Option<LogId> {
        self.memory.read().committed
    }

    /// The vote. No candidate hears of one before it is here.
    pub fn vote(&self) -> Option<Vote> {
        self.memory.read().vote.map(|row| row.vote)
    }

    /// The last entry.
    pub fn last(&self) -> Option<LogId> {
        self.memory.read().last
    }

    /// One more than the index of the last entry.
    pub fn next_index(&self) -> u64 {
        self.memory.read().next_index()
    }

    /// One more than the index of the last entry that is known to be synced.
    pub fn synced_next(&self) -> u64 {
        self.memory.read().synced_next
    }

    /// How far it has grown.
    pub fn growth(&self) -> Growth {
        let memory = self.memory.read();
        Growth {
            first_index: memory.first_index(),
            excess: memory.milestones.excess(),
            is_overgrown: memory.milestones.is_overgrown(),
        }
    }

    /// The epoch of what is here.
    pub fn epoch(&self) -> Epoch {
        let memory = self.memory.read();
        let voted = memory.vote.map_or(0, |row| row.vote.leader_id.term);
        Epoch::of(voted.max(memory.last.as_ref().map_or(0, term_of)))
    }

    /// Completes when the database is closed.
    pub async fn closed(&self) {
        self.closed.cancelled().await;
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    pub fn write_began(&self) {
        *self.writing_since.lock() = Some(Instant::now());
    }

    pub fn write_ended(&self, synced: bool) {
        let began = self.writing_since.lock().take();
        if let Some(began) = began.filter(|_| synced) {
            let now = Instant::now();
            self.slow_syncs.lock().note(now, now - began);
            self.syncs.note(now - began);
        }
    }

    /// The longest of the recent syncs and the write in progress.
    pub fn peak_sync(&self) -> Duration {
        let writing = self.writing_for();
        self.slow_syncs.lock().recent(Instant::now()).fold(writing, Duration::max)
    }

    /// How long synced writes and probes take.
    pub fn sync_time(&self) -> Option<Measured> {
        self.syncs.get()
    }

    /// Whether the last write, or probe of the disk, has failed.
    pub fn has_failed(&self) -> bool {
        self.last_write_failed.load(Ordering::Relaxed)
    }

    /// For how long the write under way has been under way.
    pub fn writing_for(&self) -> Duration {
        self.writing_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub fn synced(&self, next_index: u64) {
        let mut memory = self.memory.write();
        // Entries may have been truncated while they were being synced.
        memory.synced_next = next_index.min(memory.next_index());
        let synced_next = memory.synced_next;
        memory.cache.evict(self.cache_bytes, synced_next);
    }

    /// Takes in that entries up to this one are committed: the state, which was
    /// opened after the log, has them.
    pub fn know_committed(&self, last: Option<LogId>) {
        let mut memory = self.memory.write();
        memory.committed = memory.committed.max(last.min(memory.last));
    }

    fn read(&self, start: u64, end: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        let (mut entries, start, first_cached) = {
            let memory = self.memory.read();
            let start = start.max(memory.first_index());
            let end = end.min(memory.next_index());
            let entries: Vec<Entry> = memory.cache.range(start, end).cloned().collect();
            let first_cached = memory.cache.first().clamp(start, end.max(start));
            (entries, start, first_cached)
        };
        if start < first_cached {
            let mut older = aside(|| self.read_stored(start, first_cached, max_bytes))?;
            let complete = older.last().is_some_and(|last| last.index() + 1 == first_cached);
            if complete || older.is_empty() {
                older.append(&mut entries);
            }
            entries = older;
        }
        let mut bytes = 0;
        let fitting = entries
            .iter()
            .take_while(|entry| {
                let fits = bytes == 0 || bytes + size_of(entry) <= max_bytes;
                bytes += size_of(entry);
                fits
            })
            .count();
        entries.truncate(fitting);
        Ok(entries)
    }

    fn read_stored(&self, start: u64, end: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        barque_faults::check(Place::LogRead)?;
        let database = self.database();
        let db = database.as_ref().ok_or_else(|| io::Error::other("the log is closed"))?;
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        let mut expected = start;
        let from = entry_key(start);
        for item in db.iterator(IteratorMode::From(&from, Direction::Forward)) {
            let (key, stored) = item.map_err(io_error)?;
            if key.len() != 9 || *key >= entry_key(end)[..] || bytes >= max_bytes {
                break;
            }
            let Decoded::<Entry>(entry) = self.vault.open(&key, &stored).map_err(io_error)?;
            if entry.index() != expected {
                // What was purged meanwhile may be missing at the front.
                let purged = entries.is_empty() && entry.index() <= self.memory.read().first_index();
                if !purged {
                    return Err(io::Error::other(format!("the log lacks entry {expected}")));
                }
            }
            bytes += size_of(&entry);
            expected = entry.index() + 1;
            entries.push(entry);
        }
        Ok(entries)
    }
}

/// openraft's view of the log.
pub struct LogStore {
    shared: Arc<LogShared>,
    flusher: flusher::Handle,
}

impl LogStore {
    /// Opens the log in a data directory and checks all of it.
    pub fn open(
        data_dir: &Path,
        bounds: &Bounds,
        vault: Vault,
        disk: Arc<DiskGuard>,
        may_create: bool,
    ) -> Result<Self, OpenError> {
        Self::open_scanned(data_dir, bounds, vault, disk, may_create, None)
    }

    /// As [`LogStore::open`], without reading again what a scan has checked.
    pub(crate) fn open_scanned(
        data_dir: &Path,
        bounds: &Bounds,
        vault: Vault,
        disk: Arc<DiskGuard>,
        may_create: bool,
        scan: Option<Scan<Contents>>,
    ) -> Result<Self, OpenError> {
        let paths = Paths::new(data_dir);
        let (database, tail, contents) = db::open(&paths, bounds.write_buffer_bytes, may_create, &vault, scan)?;
        let next = contents.last.as_ref().map_or(0, |last| last.index + 1);
        let mut milestones = Milestones::within(bounds.log_bytes);
        for (index, bytes) in (contents.first_index..).zip(contents.sizes) {
            milestones.append(index, bytes);
        }
        let shared = Arc::new(LogShared {
            database: RwLock::new(Some(database)),
            memory: RwLock::new(Memory {
                purged: contents.purged,
                last: contents.last,
                vote: contents.vote,
                // What was lost from an unsynced end must not count as committed.
                committed: contents.committed.min(contents.last),
                synced_next: next,
                cache: Cache::starting_at(next),
                milestones,
            }),
            disk,
            path: paths.database.clone(),
            vault,
            write_buffer_bytes: bounds.write_buffer_bytes,
            cache_bytes: bounds.log_cache_bytes,
            append_bytes: bounds.append_bytes,
            stopping: AtomicBool::new(false),
            writing_since: Mutex::new(None),
            last_write_failed: AtomicBool::new(false),
            syncs: Smoothed::default(),
            slow_syncs: Mutex::default(),
            closed: CancellationToken::new(),
        });
        let flusher = flusher::start(Arc::clone(&shared), tail)
            .map_err(|error| OpenError::io("start the flusher of", &paths.database, error))?;
        Ok(Self { shared, flusher })
    }

    pub(crate) fn shared(&self) -> Arc<LogShared> {
        Arc::clone(&self.shared)
    }

    async fn saved(&self, make: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Command) -> io::Result<()> {
        let (done, saved) = oneshot::channel();
        self.flusher.send(make(done))?;
        saved.await.map_err(|_| io::Error::other("the log flusher has stopped"))?
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Relaxed);
        aside(|| {
            self.flusher.stop();
            *self.shared.database_mut() = None;
        });
        self.shared.closed.cancel();
    }
}

/// Reads the log.
#[derive(Clone)]
pub struct LogReader {
    shared: Arc<LogShared>,
}

/// A checksum, to compare the same entry of two logs.
fn content_of(entry: &Entry) -> u32 {
    crc32c::crc32c(&format::encode(entry))
}

/// Whether the leader of a term needs an entry before it can do anything: its
/// first one, which is blank, and all before that.
fn begins(term: u64, entry: &Entry) -> bool {
    matches!(entry.payload, EntryPayload::Blank) || term_of(&entry.log_id()) < term
}

fn bounds_of(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = bounds_of(&range);
        self.shared.read(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.vote())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let mut entries = self.shared.read(start, end, self.shared.append_bytes)?;
        // They are sent as those that follow the entry before `start`. Of a range whose
        // beginning was purged meanwhile Raft gets none, and sends a heartbeat.
        if entries.first().is_some_and(|first| first.index() != start) {
            entries.clear();
        }
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let memory = self.shared.memory.read();
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: memory.last })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader { shared: Arc::clone(&self.shared) }
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        barque_faults::check(Place::VoteSave)?;
        let row = {
            let mut memory = self.shared.memory.write();
            if let Some(VoteRow { vote: saved, .. }) = memory.vote {
                assert!(vote.leader_id.term >= saved.leader_id.term, "the vote goes back from {saved} to {vote}");
                // The winner of a term replaces a vote for a loser.
                let is_new_term = vote.leader_id.term > saved.leader_id.term;
                assert!(is_new_term || vote.committed || *vote == saved, "a second vote in a term: {saved}, {vote}");
            }
            let same = memory.vote.filter(|row| row.vote.leader_id == vote.leader_id && vote.committed);
            if let Some(row) = same.filter(|_| !barque_faults::bug(Bug::TermGoesOn)) {
                // That a candidate has won binds nobody beyond the vote itself, which
                // is on disk: nothing has to be synced between an election and the
                // first write. After a restart the vote counts as one for a candidate.
                memory.vote = Some(VoteRow { vote: *vote, ..row });
                return Ok(());
            }
            let count = memory.vote.map_or(0, |row| row.count) + 1;
            let row = VoteRow { vote: *vote, count };
            memory.vote = Some(row);
            row
        };
        self.saved(|done| Command::Vote { row, done }).await?;
        barque_faults::check(Place::VoteSaved)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // Goes to disk with the next group: it only speeds up a restart.
        let mut memory = self.shared.memory.write();
        let (before, after) = (memory.committed.map(|id| id.index), committed.map(|id| id.index));
        assert!(after >= before, "the commit index goes back from {before:?} to {after:?}");
        assert!(after < Some(memory.next_index()), "the commit index {after:?} is beyond the log");
        memory.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.committed())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        barque_faults::check(Place::LogAppend)?;
        let entries: Vec<Entry> = entries.into_iter().collect();
        let urgent = {
            let mut memory = self.shared.memory.write();
            for entry in &entries {
                let id = entry.log_id();
                // openraft's storage suite starts an empty log at any index.
                assert!(memory.last.is_none_or(|last| last.index + 1 == id.index), "{id} follows {:?}", memory.last);
                trace!(index = id.index, term = term_of(&id), content = content_of(entry), "appended");
                memory.cache.push(entry.clone());
                memory.milestones.append(id.index, size_of(entry));
                memory.last = Some(entry.log_id());
            }
            let term = memory.vote.map_or(0, |row| row.vote.leader_id.term);
            entries.iter().any(|entry| begins(term, entry))
        };
        self.flusher.send(Command::Append { entries, urgent, done: callback })
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        barque_faults::check(Place::LogTruncate)?;
        let (from, to) = {
            let mut memory = self.shared.memory.write();
            let from = last_log_id.as_ref().map_or(0, |last| last.index + 1);
            let next = memory.next_index();
            if from >= next {
                return Ok(());
            }
            let committed = memory.committed;
            assert!(committed.is_none_or(|id| id.index < from), "truncation from {from} with {committed:?} committed");
            assert!(from >= memory.first_index(), "truncation from {from} with {:?} purged", memory.purged);
            memory.cache.truncate_from(from);
            memory.milestones.truncate_from(from);
            memory.last = last_log_id;
            memory.synced_next = memory.synced_next.min(from);
            (from, next - 1)
        };
        self.saved(|done| Command::Truncate { from, to, last: last_log_id, done }).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        barque_faults::check(Place::LogPurge)?;
        let from = {
            let mut memory = self.shared.memory.write();
            let from = memory.first_index();
            if memory.purged.as_ref().is_some_and(|purged| *purged >= upto) {
                return Ok(());
            }
            memory.purged = Some(upto);
            if memory.last.as_ref().is_none_or(|last| last.index < upto.index) {
                memory.last = Some(upto);
            }
            memory.cache.purge_to(upto.index);
            memory.milestones.purge_to(upto.index);
            memory.synced_next = memory.synced_next.max(upto.index + 1);
            from
        };
        self.flusher.send(Command::Purge { from, upto })
    }
}

#[cfg(test)]
mod tests {
    use openraft::type_config::TypeConfigExt;

    use super::*;
    use crate::disk::{Space, SpaceProbe, system_probe};
    use crate::types::Batch;

    /// Keeps out a sync on every master between an election and the first write.
    #[tokio::test]
    async fn who_has_won_is_not_written_down_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let open = |may_create| {
            let disk = Arc::new(DiskGuard::new(dir.path(), 0, system_probe()));
            LogStore::open(dir.path(), &Bounds::default(), Vault::default(), disk, may_create).expect("it opens")
        };
        let mut store = open(true);
        store.save_vote(&Vote::new(7, 1)).await.expect("is written");
        store.flusher.stop();
        store.save_vote(&Vote::new_committed(7, 1)).await.expect("needs no disk");
        let vote = store.get_log_reader().await.read_vote().await.expect("is known");
        assert_eq!(vote, Some(Vote::new_committed(7, 1)));
        assert!(store.save_vote(&Vote::new_committed(8, 2)).await.is_err(), "who had not voted so has to write");
        drop(store);
        let vote = open(false).get_log_reader().await.read_vote().await.expect("is known");
        assert_eq!(vote, Some(Vote::new(7, 1)));
    }

    async fn log_with_five_entries(dir: &Path) -> LogStore {
        let disk = Arc::new(DiskGuard::new(dir, 0, system_probe()));
        let mut store = LogStore::open(dir, &Bounds::default(), Vault::default(), disk, true).expect("it opens");
        let entries = (0..5).map(|index| Entry::new_blank(LogId::new_term_index(1, index)));
        store.append(entries, IOFlushed::noop()).await.expect("is queued");
        store
    }

    #[tokio::test]
    #[should_panic(expected = "truncation from 3")]
    async fn committed_entries_are_never_truncated() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = log_with_five_entries(dir.path()).await;
        store.save_committed(Some(LogId::new_term_index(1, 3))).await.expect("is noted");
        store.truncate_after(Some(LogId::new_term_index(1, 3))).await.expect("the last entry is not committed");
        store.truncate_after(Some(LogId::new_term_index(1, 2))).await.expect("it panics first");
    }

    #[tokio::test]
    #[should_panic(expected = "a second vote in a term")]
    async fn a_term_has_one_vote() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = log_with_five_entries(dir.path()).await;
        store.save_vote(&Vote::new(2, 1)).await.expect("is written");
        store.save_vote(&Vote::new(2, 3)).await.expect("it panics first");
    }

    /// Keeps out a hole in the log of a follower.
    #[tokio::test]
    async fn entries_for_a_peer_begin_where_they_are_asked_for_or_there_are_none() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = Arc::new(DiskGuard::new(dir.path(), 0, system_probe()));
        let mut store = LogStore::open(dir.path(), &Bounds::default(), Vault::default(), disk, true).expect("it opens");
        let id = |index| LogId::new_term_index(1, index);
        store.append((0..10).map(id).map(Entry::new_blank), IOFlushed::noop()).await.expect("is queued");
        store.purge(id(4)).await.expect("is queued");
        let mut reader = store.get_log_reader().await;
        assert_eq!(reader.limited_get_log_entries(5, 10).await.expect("is read").len(), 5);
        assert!(reader.limited_get_log_entries(4, 10).await.expect("is read").is_empty());
    }

    /// Keeps out masters that cannot vote because entries before the vote wait
    /// for room, and votes that are synced without those entries.
    #[tokio::test]
    async fn votes_and_first_entries_do_not_wait_for_room() {
        let dir = tempfile::tempdir().expect("a directory");
        let probe: SpaceProbe = Arc::new(|_| Ok(Space { free: 7 << 20, total: 1 << 40 }));
        let disk = Arc::new(DiskGuard::new(dir.path(), 64 << 20, probe));
        assert!(disk.is_exhausted());
        let mut store = LogStore::open(dir.path(), &Bounds::default(), Vault::default(), disk, true).expect("it opens");
        let normal = |term, index| Entry::new_normal(LogId::new_term_index(term, index), Batch::new(Vec::new()));
        store.save_vote(&Vote::new(1, 1)).await.expect("is written");
        store.append([normal(1, 0)], IOFlushed::noop()).await.expect("is queued");
        let vote = Vote::new(2, 2);
        let voting = tokio::time::timeout(Duration::from_secs(30), store.save_vote(&vote));
        voting.await.expect("does not wait for room").expect("is written");
        assert_eq!(store.shared.synced_next(), 1, "what was queued before a vote is synced before it");

        let (done, flushed) = TypeConfig::oneshot();
        store.append([normal(1, 1)], IOFlushed::noop()).await.expect("is queued");
        let first = Entry::new_blank(LogId::new_term_index(2, 2));
        store.append([first], IOFlushed::signal(done)).await.expect("is queued");
        let flushing = tokio::time::timeout(Duration::from_secs(30), flushed);
        flushing.await.expect("does not wait for room").expect("is answered").expect("is written");
        store.append([normal(2, 3)], IOFlushed::noop()).await.expect("is queued");
        assert_eq!(store.shared.synced_next(), 3, "whatever else a leader sends waits");
    }
}
