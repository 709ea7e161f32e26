//! The state machine as openraft drives it: [`Replica`] in memory, its changes
//! in a database, checkpoints of that as snapshots.

pub(crate) mod awaited;
pub mod changes;
pub mod db;
pub mod digest;
mod ranges;
pub mod snapshot;

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use barque_faults::{Bug, Place};
use barque_raft_model::vault::Vault;
use barque_store::{Limits, Replica, Revision, Term, TxnOutcome, View, aside};
use futures::{FutureExt, Stream, StreamExt, TryFutureExt};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::{Mutex, MutexGuard, RwLock};
use rocksdb::DB;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{info, trace, warn};

use crate::disk::DiskGuard;
use crate::error::{OpenError, chain, io_error, is_out_of_space};
use crate::features;
use crate::preflight::Scan;
use crate::retention::Retention;
use crate::state::awaited::Awaited;
use crate::state::changes::{Changes, Increment};
use crate::state::db::{Loaded, Meta, Rows};
use crate::state::digest::Digest;
use crate::state::snapshot::SnapshotDir;
use crate::types::{Entry, LogId, Membership, Reply, SnapshotMeta, TypeConfig, term_of};

type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotDir>;

/// Bytes and entries that are applied before they are made visible.
const BATCH_BYTES: usize = 4 << 20;
const BATCH_ENTRIES: usize = 1024;
/// Bytes that are applied before the other tasks of the thread have their turn,
/// heartbeats among them: the work of a few milliseconds.
const TURN_BYTES: usize = 256 << 10;
/// So many increments fill `write_buffer_bytes`. Large ones save little, and each
/// needs memory that the kernel has to clear first: with 32 MiB that was a fifth
/// of a busy replica's time.
const INCREMENTS_IN_BUFFER: usize = 32;
/// The digest is remembered at log indexes divisible by this.
const DIGEST_INTERVAL: u64 = 64;
/// Digests remembered.
const DIGESTS: usize = 64;
/// Between two attempts to write while the disk is full.
const FULL_RETRY: Duration = Duration::from_millis(200);

/// How far the state is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AppliedPoint {
    /// Log index of the last entry applied and visible, plus one.
    pub next_index: u64,
    /// That entry's term.
    pub term: u64,
}

impl AppliedPoint {
    fn of(applied: Option<&LogId>) -> Self {
        applied.map_or_else(Self::default, |id| Self { next_index: id.index + 1, term: term_of(id) })
    }
}

/// What others ask about the state. It is told with every write, hence without the
/// names and addresses in [`Meta`].
#[derive(Debug, Clone, Copy)]
pub struct StateSummary {
    /// The last applied entry.
    pub applied: Option<LogId>,
    /// The store's revision.
    pub revision: Revision,
    /// Checksum of all objects.
    pub digest: Digest,
}

impl StateSummary {
    fn of(meta: &Meta) -> Self {
        Self { applied: meta.applied, revision: meta.revision, digest: meta.digest }
    }
}

struct Database {
    db: RwLock<Option<DB>>,
    path: PathBuf,
}

/// What others may know of the state machine.
pub struct StateShared {
    database: Database,
    /// What is to go into the database, the oldest first.
    unwritten: Mutex<VecDeque<Arc<Increment>>>,
    /// Held by whoever changes the database.
    writing: Mutex<()>,
    snapshots: PathBuf,
    current: Mutex<Option<Snapshot>>,
    applied: watch::Sender<AppliedPoint>,
    awaited: Arc<Awaited>,
    retention: Arc<Retention>,
    summary: Mutex<StateSummary>,
    digests: Mutex<VecDeque<(u64, Digest)>>,
    serial: AtomicU64,
    disk: Arc<DiskGuard>,
    stopping: AtomicBool,
    closed: CancellationToken,
    failure: OnceLock<String>,
    vault: Vault,
    write_buffer_bytes: usize,
    /// Nothing is applied but how far it is, and who is a member.
    hollow: bool,
    /// The highest feature level that is read.
    reads: u32,
}

impl StateShared {
    /// How far the state is, with changes.
    pub fn applied(&self) -> watch::Receiver<AppliedPoint> {
        self.applied.subscribe()
    }

    /// Callers on this master who wait for what others were asked to write.
    pub(crate) fn awaited(&self) -> &Arc<Awaited> {
        &self.awaited
    }

    /// What peers that are behind hold back.
    pub(crate) fn retention(&self) -> &Arc<Retention> {
        &self.retention
    }

    /// The state in short.
    pub fn summary(&self) -> StateSummary {
        *self.summary.lock()
    }

    /// Digests at recent log indexes.
    pub fn digests(&self) -> Vec<(u64, Digest)> {
        self.digests.lock().iter().copied().collect()
    }

    /// The last entry in the current snapshot.
    pub fn snapshot(&self) -> Option<LogId> {
        self.current.lock().as_ref().and_then(|snapshot| snapshot.meta.last_log_id)
    }

    /// A name for a new directory beside the snapshots.
    pub fn new_snapshot_path(&self, kind: &str) -> PathBuf {
        let serial = self.serial.fetch_add(1, Ordering::Relaxed);
        self.snapshots.join(format!("{kind}-{}-{serial}", std::process::id()))
    }

    /// Completes when the database is closed.
    pub async fn closed(&self) {
        self.closed.cancelled().await;
    }

    /// Why entries or a snapshot could not be applied. Raft may miss the error and
    /// report a plain stop, if it finds its worker gone first.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    fn note_failure(&self, error: &io::Error) {
        // A deliberate stop closes the log under the worker, and ends its wait for disk space.
        if !self.stopping.load(Ordering::Relaxed) {
            self.failure.get_or_init(|| chain(error));
        }
    }

    /// Lets a writer that waits for disk space give up.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Brings the database up to date with all increments. One that fails stays
    /// the next.
    fn write(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        loop {
            let Some(increment) = self.unwritten.lock().front().cloned() else { return Ok(()) };
            barque_faults::check(Place::ApplyWrite)?;
            let database = self.database.db.read();
            let db = database.as_ref().ok_or_else(|| io::Error::other("the state is closed"))?;
            db::write(db, increment.batch(&self.vault)).map_err(io_error)?;
            barque_faults::reach(Place::ApplyWritten);
            self.unwritten.lock().pop_front();
        }
    }

    /// Does some work with the disk on a thread that may wait, and again until
    /// there is room for it: a replica does not end for want of space.
    async fn with_room<T: Send + 'static>(self: Arc<Self>, work: fn(&Self) -> io::Result<T>) -> io::Result<T> {
        loop {
            let shared = Arc::clone(&self);
            let done = tokio::task::spawn_blocking(move || work(&shared)).await;
            match done.map_err(|error| io::Error::other(error.to_string())).flatten() {
                Err(error) if is_out_of_space(&error) && !self.stopping.load(Ordering::Relaxed) => {
                    // RocksDB resumes by itself when there is room.
                    warn!(%error, "no disk space for the state database; waiting");
                    aside(|| self.disk.write_failed());
                    tokio::time::sleep(FULL_RETRY).await;
                }
                done => return done,
            }
        }
    }

    /// Makes a snapshot of the state as of the last increment.
    fn build(&self) -> io::Result<Snapshot> {
        barque_faults::check(Place::SnapshotBuild)?;
        self.write()?;
        let path = self.new_snapshot_path("built");
        let (meta, dir) = match &*self.database.db.read() {
            Some(db) => snapshot::build(db, path).map_err(io_error)?,
            None => return Err(io::Error::other("the state is closed")),
        };
        barque_faults::reach(Place::SnapshotBuilt);
        let snapshot = Snapshot { meta: snapshot_meta(&meta), snapshot: dir };
        let current = self.current.lock();
        // A newer one may have been installed meanwhile.
        if current.as_ref().is_none_or(|held| held.meta.last_log_id < snapshot.meta.last_log_id) {
            set_current(current, Some(snapshot.clone()));
        }
        Ok(snapshot)
    }

    fn replace(&self, dir: &SnapshotDir) -> io::Result<Loaded> {
        barque_faults::check(Place::SnapshotInstall)?;
        let path = &self.database.path;
        let new = path.with_extension("new");
        remove(&new)?;
        if self.hollow {
            let meta = db::read_checkpoint_meta(dir.path()).map_err(io_error)?;
            let db = db::open(&new, self.write_buffer_bytes, &self.vault).map_err(io_error)?;
            let meta = Meta { revision: Revision::default(), digest: Digest::default(), ..meta };
            let batch = Rows::new(self.vault.clone()).finish(&meta);
            db::write(&db, batch).and_then(|()| db::flush(&db)).map_err(io_error)?;
        } else {
            snapshot::materialize(dir.path(), &new)?;
        }
        let _writing = self.writing.lock();
        let mut slot = self.database.db.write();
        // Look before leaping: a snapshot that cannot be read replaces nothing.
        let db = db::open(&new, self.write_buffer_bytes, &self.vault).map_err(io_error)?;
        let loaded = db::load(&db, &new, &self.vault).map_err(io_error)?;
        features::check_objects(&loaded.restored.objects, self.reads).map_err(io_error)?;
        if loaded.needs_renewal {
            db::renew(&db, &new, &self.vault).map_err(io_error)?;
        }
        drop(db);
        *slot = None;
        self.unwritten.lock().clear();
        let old = path.with_extension("old");
        remove(&old)?;
        fs::rename(path, &old)?;
        barque_faults::reach(Place::SnapshotSwap);
        fs::rename(&new, path)?;
        sync_parent(path)?;
        barque_faults::reach(Place::SnapshotInstalled);
        remove(&old)?;
        *slot = Some(db::open(path, self.write_buffer_bytes, &self.vault).map_err(io_error)?);
        Ok(loaded)
    }

    /// Shows how far the state is. Callers are told what became of their
    /// transactions first: a reply of the leader that is kept until here is for
    /// those who were not.
    fn advance(&self, meta: &Meta, callers: Callers) {
        *self.summary.lock() = StateSummary::of(meta);
        for (caller, outcome) in callers {
            // It may have given up.
            let _ = caller.send(outcome);
        }
        self.applied.send_replace(AppliedPoint::of(meta.applied.as_ref()));
    }
}

/// The files of the former snapshot are deleted without the lock, which the thread
/// of heartbeats takes too.
fn set_current(mut current: MutexGuard<'_, Option<Snapshot>>, snapshot: Option<Snapshot>) {
    let former = std::mem::replace(&mut *current, snapshot);
    drop(current);
    drop(former);
}

fn snapshot_meta(meta: &Meta) -> SnapshotMeta {
    SnapshotMeta { last_log_id: meta.applied, last_membership: meta.membership.clone() }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

/// Finishes or undoes a replacement that a crash interrupted.
pub(crate) fn settle(path: &Path) -> Result<(), OpenError> {
    let (new, old) = (path.with_extension("new"), path.with_extension("old"));
    let settle = || {
        if !path.exists() && new.join("CURRENT").exists() {
            // Complete and synced, or the old one would not have been moved.
            fs::rename(&new, path)?;
            sync_parent(path)?;
        }
        remove(&new)?;
        remove(&old)
    };
    settle().map_err(|error| OpenError::io("settle", path, error))
}

/// See the module's documentation.
pub struct StateMachine {
    replica: Replica,
    meta: Meta,
    /// What has been applied since the last increment.
    changes: Changes,
    /// Whether anything has been applied since then.
    is_ahead: bool,
    /// Whether it is in the middle of some entries or of a snapshot. If it stops
    /// there, memory is not the state at any log index, and must not be written.
    is_torn: bool,
    /// Bytes applied since other tasks were last given a turn.
    turn_bytes: usize,
    /// Writes increments behind the back of `apply`.
    writer: Option<JoinHandle<io::Result<()>>>,
    shared: Arc<StateShared>,
}

impl StateMachine {
    /// Opens the state in a data directory and checks all of it.
    pub fn open(
        data_dir: &Path,
        limits: Limits,
        vault: Vault,
        disk: Arc<DiskGuard>,
        write_buffer_bytes: usize,
        hollow: bool,
        reads: u32,
    ) -> Result<Self, OpenError> {
        Self::open_scanned(data_dir, limits, vault, disk, write_buffer_bytes, hollow, reads, None)
    }

    /// As [`StateMachine::open`], without reading again what a scan has checked.
    pub(crate) fn open_scanned(
        data_dir: &Path,
        limits: Limits,
        vault: Vault,
        disk: Arc<DiskGuard>,
        write_buffer_bytes: usize,
        hollow: bool,
        reads: u32,
        scan: Option<Scan<Loaded>>,
    ) -> Result<Self, OpenError> {
        let path = data_dir.join("state");
        settle(&path)?;
        let snapshots = data_dir.join("snapshots");
        // Checkpoints are made anew after a restart: the state itself is
        // durable as far as the log was purged.
        remove(&snapshots).map_err(|error| OpenError::io("remove", &snapshots, error))?;
        fs::create_dir_all(&snapshots).map_err(|error| OpenError::io("create", &snapshots, error))?;
        let db = db::open(&path, write_buffer_bytes, &vault)?;
        let Loaded { meta, restored, needs_renewal } = db::load_scanned(&db, &path, &vault, scan)?;
        let mut replica = Replica::new(limits);
        replica.restore(restored);
        features::check(replica.state(), reads)
            .map_err(|source| OpenError::TooNew { path: data_dir.to_owned(), source })?;
        if needs_renewal {
            db::renew(&db, &path, &vault)?;
        }
        let shared = Arc::new(StateShared {
            database: Database { db: RwLock::new(Some(db)), path },
            unwritten: Mutex::default(),
            writing: Mutex::default(),
            snapshots,
            current: Mutex::new(None),
            applied: watch::Sender::new(AppliedPoint::of(meta.applied.as_ref())),
            awaited: Arc::default(),
            retention: Arc::default(),
            summary: Mutex::new(StateSummary::of(&meta)),
            digests: Mutex::default(),
            serial: AtomicU64::new(0),
            disk,
            stopping: AtomicBool::new(false),
            closed: CancellationToken::new(),
            failure: OnceLock::new(),
            vault,
            write_buffer_bytes,
            hollow,
            reads,
        });
        let changes = Changes::since(meta.revision);
        Ok(Self { replica, meta, changes, is_ahead: false, is_torn: false, turn_bytes: 0, writer: None, shared })
    }

    /// What others may know.
    pub fn shared(&self) -> Arc<StateShared> {
        Arc::clone(&self.shared)
    }

    /// The read side.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(self.replica.view())
    }

    /// Hands what has been applied to whoever writes the database next.
    fn close_increment(&mut self) {
        if !self.is_torn && std::mem::take(&mut self.is_ahead) {
            let increment = self.changes.close(&self.replica, self.meta.clone());
            self.shared.unwritten.lock().push_back(Arc::new(increment));
        }
    }

    /// Has the database written when it lacks enough. A disk that has not even
    /// taken the last increment by then holds `apply` up: memory stays bounded.
    async fn write_behind(&mut self) -> io::Result<()> {
        let is_due = self.changes.bytes() >= self.shared.write_buffer_bytes / INCREMENTS_IN_BUFFER;
        if let Some(writer) = self.writer.take_if(|writer| is_due || writer.is_finished()) {
            writer.await.map_err(|error| io::Error::other(error.to_string())).flatten()?;
        }
        if is_due {
            self.close_increment();
            let written = Arc::clone(&self.shared).with_room(StateShared::write);
            // Raft learns of it with the next entry only.
            let written = written.inspect_err(|error| warn!(%error, "cannot write the state"));
            self.writer = Some(tokio::spawn(written));
        }
        Ok(())
    }

    fn apply_entry(&mut self, entry: &Entry, answers: &mut Answers) -> io::Result<Reply> {
        (self.is_ahead, self.is_torn) = (true, true);
        barque_faults::check(Place::ApplyEntry)?;
        let id = entry.log_id();
        // Not by one: openraft's storage suite skips indexes.
        assert!(
            self.meta.applied.is_none_or(|last| last.index < id.index),
            "{id} is applied after {:?}",
            self.meta.applied
        );
        let reply = match &entry.payload {
            EntryPayload::Blank => Reply::default(),
            EntryPayload::Normal(_) if self.shared.hollow => Reply::default(),
            EntryPayload::Normal(batch) => {
                let txns = batch.take_txns().map_err(|source| {
                    let log = self.shared.database.path.with_file_name("log");
                    io_error(OpenError::value(log, format!("log entry {}", id.index), source.into()))
                })?;
                let mut applied = self.replica.apply(Term(term_of(&id)), &txns);
                assert_eq!(applied.outcomes.len(), txns.len(), "each transaction has an outcome");
                if applied.events.iter().any(|event| features::is_level(event.record.key())) {
                    features::check(self.replica.state(), self.shared.reads).map_err(io_error)?;
                }
                for event in &applied.events {
                    self.meta.digest.change(event);
                }
                for (txn, outcome) in txns.iter().zip(&applied.outcomes) {
                    let caller = self.shared.awaited.take(txn.request_id);
                    answers.callers.extend(caller.map(|caller| (caller, outcome.clone())));
                }
                let outcomes = std::mem::take(&mut applied.outcomes);
                if !barque_faults::rarely(Bug::SplitBatch) {
                    self.changes.add(applied);
                }
                Reply { outcomes }
            }
            EntryPayload::Membership(membership) => {
                self.meta.membership = Membership::new(Some(id), membership.clone());
                Reply::default()
            }
        };
        self.meta.applied = Some(id);
        self.meta.revision = self.replica.state().revision();
        trace!(
            index = id.index,
            term = term_of(&id),
            digest = self.meta.digest.0,
            revision = self.meta.revision.0,
            "applied"
        );
        if id.index.is_multiple_of(DIGEST_INTERVAL) && !self.shared.hollow {
            let mut digests = self.shared.digests.lock();
            digests.push_back((id.index, self.meta.digest));
            if digests.len() > DIGESTS {
                digests.pop_front();
            }
        }
        Ok(reply)
    }

    async fn apply_all<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut answers = Answers::default();
        let (mut applied, mut before) = (0, self.changes.bytes());
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            if self.turn_bytes >= TURN_BYTES {
                self.turn_bytes = 0;
                tokio::task::yield_now().await;
            }
            let noted = self.changes.bytes();
            let reply = self.apply_entry(&entry, &mut answers)?;
            self.turn_bytes += self.changes.bytes() - noted;
            applied += 1;
            if let Some(responder) = responder {
                answers.responders.push((responder, reply));
            }
            if applied >= BATCH_ENTRIES || self.changes.bytes() - before >= BATCH_BYTES {
                self.commit(std::mem::take(&mut answers)).await?;
                (applied, before) = (0, self.changes.bytes());
            }
        }
        if applied > 0 {
            self.commit(answers).await?;
        }
        Ok(())
    }

    async fn commit(&mut self, answers: Answers) -> io::Result<()> {
        self.replica.publish();
        self.is_torn = false;
        barque_faults::reach(Place::ApplyPublished);
        self.shared.advance(&self.meta, answers.callers);
        // Last: they look at how far the state is, and need not wait for it then.
        for (responder, reply) in answers.responders {
            responder.send(reply);
        }
        self.write_behind().await
    }
}

/// Callers who had another master propose their transactions.
type Callers = Vec<(oneshot::Sender<TxnOutcome>, TxnOutcome)>;

/// What is told once applied entries can be seen.
#[derive(Default)]
struct Answers {
    /// To those who proposed the entries here.
    responders: Vec<(ApplyResponder<TypeConfig>, Reply)>,
    /// To those who had another master propose them.
    callers: Callers,
}

impl Drop for StateMachine {
    fn drop(&mut self) {
        // Saves replaying the log; a crash does without.
        self.close_increment();
        aside(|| {
            let written = self.shared.write();
            if let Some(db) = self.shared.database.db.write().take() {
                if let Err(error) = written.and_then(|()| db::flush(&db).map_err(io_error)) {
                    warn!(%error, "cannot write the state");
                }
                db.cancel_all_background_work(true);
            }
        });
        self.shared.closed.cancel();
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotDir;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), io::Error> {
        Ok((self.meta.applied, self.meta.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        // openraft would notice a panic of its worker only with the next entry.
        let outcome = AssertUnwindSafe(self.apply_all(entries)).catch_unwind().await;
        let result = outcome.unwrap_or_else(|_| {
            self.is_torn = true;
            Err(io::Error::other("the state machine panicked"))
        });
        result.inspect_err(|error| self.shared.note_failure(error))
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        // A snapshot makes room by and by, but needs some first.
        if !force && (self.shared.disk.is_exhausted() || !self.shared.retention.grants_snapshot()) {
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.close_increment();
        SnapshotBuilder { shared: Arc::clone(&self.shared) }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotDir) -> Result<(), io::Error> {
        // Whatever becomes of this, the notes may not fit the database any more.
        self.is_torn = true;
        let shared = Arc::clone(&self.shared);
        let dir = snapshot.clone();
        let hollow = shared.hollow;
        let replaced = tokio::task::spawn_blocking(move || {
            let loaded = shared.replace(&dir)?;
            if shared.hollow {
                // What was received holds objects, which a witness does not keep.
                set_current(shared.current.lock(), None);
                shared.build()?;
            }
            Ok(loaded)
        })
        .await;
        let replaced = replaced.map_err(|error| io::Error::other(error.to_string())).flatten();
        let Loaded { meta: inside, restored, .. } = replaced.inspect_err(|error| self.shared.note_failure(error))?;
        if inside.applied != meta.last_log_id {
            return Err(io::Error::other("the snapshot's content does not match its header"));
        }
        info!(applied = ?inside.applied, revision = %inside.revision, "installed a snapshot");
        self.meta = inside;
        aside(|| self.replica.restore(restored));
        self.changes = Changes::since(self.meta.revision);
        (self.is_ahead, self.is_torn) = (false, false);
        // How it went with the former database does not matter any more.
        self.writer = None;
        self.shared.digests.lock().clear();
        if !hollow {
            set_current(self.shared.current.lock(), Some(Snapshot { meta: meta.clone(), snapshot }));
        }
        // What callers wait for may be in there: the leader's reply will tell.
        self.shared.advance(&self.meta, Callers::new());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let current = self.shared.current.lock().clone();
        Ok(current)
    }
}

/// Makes snapshots while the state goes on changing.
pub struct SnapshotBuilder {
    shared: Arc<StateShared>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotDir;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        Arc::clone(&self.shared).with_room(StateShared::build).await
    }
}
