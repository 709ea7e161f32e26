//! The one thread that writes the log. It takes everything that waits, writes
//! it as one batch, syncs once, and completes the callbacks in order: group
//! commit. Entries that come while it syncs form the next group.
//!
//! A full disk does not fail it: it holds back what it has, acknowledges
//! nothing, and goes on when there is room. Any other failed write ends it,
//! and with it this replica.
//!
//! What an election needs does not wait for room, nor does what was queued
//! before it. Nothing is written out of order: to Raft a synced vote means that
//! everything before it is synced, and it acknowledges entries accordingly.
//! Votes that overtook them would gain nothing either, since a new leader is of
//! use only when its first entry is on the disks of those who elected it.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use barque_faults::{Bug, Place};
use barque_raft_model::envelope::seal;
use openraft::entry::RaftEntry;
use openraft::storage::IOFlushed;
use rocksdb::{WriteBatch, WriteOptions};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::error::{chain, is_out_of_space};
use crate::format::Format;
use crate::log::LogShared;
use crate::log::cache::size_of;
use crate::log::db::{self, COMMITTED_KEY, PURGED_KEY, VOTE_KEY, VoteRow, entry_key};
use crate::log::tail::{Tail, TailMark};
use crate::metrics::METRICS;
use crate::types::{Entry, LogId, TypeConfig, term_of};

/// Largest group, in bytes of entries.
const GROUP_BYTES: usize = 8 << 20;
/// Housekeeping when nothing happens.
const IDLE: Duration = Duration::from_millis(200);
/// Between two probes of the disk while nothing else is written.
const PROBE_PERIOD: Duration = Duration::from_secs(2);
/// Between two syncs of the tail marker.
const MARKER_SYNC_INTERVAL: Duration = Duration::from_millis(200);
/// Between two attempts while the disk is full.
const FULL_RETRY: Duration = Duration::from_millis(200);
/// For so long a look at the disk holds that found it not low: from the reserve
/// down to an exhausted disk it takes longer.
const LOOK_HOLDS: Duration = Duration::from_millis(50);
/// Attempts with the database at hand before it is reopened.
const ATTEMPTS_BEFORE_REOPEN: u32 = 3;

pub(crate) enum Command {
    Append {
        entries: Vec<Entry>,
        /// A new leader needs them before it can do anything.
        urgent: bool,
        done: IOFlushed<TypeConfig>,
    },
    Vote {
        row: VoteRow,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Removes entries from `from` to `to`, both inclusive; `last` remains.
    Truncate {
        from: u64,
        to: u64,
        last: Option<LogId>,
        done: oneshot::Sender<io::Result<()>>,
    },
    Purge {
        from: u64,
        upto: LogId,
    },
    Stop,
}

impl Command {
    /// Whether nobody may be able to lead before it is written. Raft does
    /// nothing else, not even vote, while it waits for a truncation.
    fn is_urgent(&self) -> bool {
        match self {
            Self::Append { urgent, .. } => *urgent,
            Self::Vote { .. } | Self::Truncate { .. } => true,
            Self::Purge { .. } | Self::Stop => false,
        }
    }
}

enum Done {
    Flushed(IOFlushed<TypeConfig>),
    Saved(oneshot::Sender<io::Result<()>>),
}

impl Done {
    /// Whether it tells Raft how far the log is synced.
    fn is_progress(&self) -> bool {
        matches!(self, Self::Flushed(IOFlushed::Notify(_)))
    }
}

pub(crate) struct Handle {
    commands: Sender<Command>,
    /// Urgent commands that are not written yet.
    urgent: Arc<AtomicUsize>,
    thread: Option<JoinHandle<()>>,
}

impl Handle {
    /// Queues a command. An urgent one wakes a flusher that waits for room.
    pub fn send(&self, command: Command) -> io::Result<()> {
        let urgent = command.is_urgent();
        if urgent {
            self.urgent.fetch_add(1, Ordering::Relaxed);
        }
        self.commands.send(command).map_err(|_| io::Error::other("the log flusher has stopped"))?;
        if urgent && let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
        Ok(())
    }

    /// Writes what waits and ends the thread.
    pub fn stop(&mut self) {
        let _ = self.commands.send(Command::Stop);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            error!("the log's flusher panicked");
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.stop();
    }
}

pub(crate) fn start(shared: Arc<LogShared>, tail: Tail) -> io::Result<Handle> {
    let (commands, queue) = channel();
    let (marker_dirty, dirty) = sync_channel(1);
    let marker = tail.file();
    std::thread::Builder::new().name("log-marker".to_owned()).spawn(move || sync_marker(&marker, &dirty))?;
    let mark = tail.mark();
    let urgent = Arc::<AtomicUsize>::default();
    let flusher = Flusher {
        shared,
        tail,
        mark,
        queue,
        urgent: Arc::clone(&urgent),
        marker_dirty,
        written_commit: None,
        failed: None,
        looked: None,
        written_at: Instant::now(),
        stopping: false,
    };
    let thread = std::thread::Builder::new().name("log-flusher".to_owned()).spawn(move || flusher.run())?;
    Ok(Handle { commands, urgent, thread: Some(thread) })
}

struct Flusher {
    shared: Arc<LogShared>,
    tail: Tail,
    mark: TailMark,
    queue: Receiver<Command>,
    urgent: Arc<AtomicUsize>,
    marker_dirty: SyncSender<()>,
    written_commit: Option<LogId>,
    /// Why a group was not written. Nothing is, after that: the marker would count
    /// what is missing as synced.
    failed: Option<String>,
    /// When it last looked at the disk's space.
    looked: Option<Instant>,
    /// When the last write or probe ended.
    written_at: Instant,
    stopping: bool,
}

#[derive(Default)]
struct Group {
    batch: WriteBatch,
    sync: bool,
    bytes: usize,
    urgent: usize,
    done: Vec<Done>,
    truncated: bool,
}

impl Flusher {
    fn run(mut self) {
        loop {
            // Once all is noted as committed, nothing is to be noted before the next entry.
            let idle = if self.written_commit == self.shared.last() { PROBE_PERIOD } else { IDLE };
            let first = match self.queue.recv_timeout(idle) {
                Ok(command) => Some(command),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if let Some(command) = first {
                let mut group = Group::default();
                self.add(&mut group, command);
                while group.bytes < GROUP_BYTES && !group.truncated && !self.stopping {
                    let Ok(command) = self.queue.try_recv() else { break };
                    self.add(&mut group, command);
                }
                self.flush(group);
            } else if self.shared.committed() != self.written_commit {
                self.flush(Group::default());
            } else if self.written_at.elapsed() >= PROBE_PERIOD {
                self.probe();
            }
            if self.stopping {
                return;
            }
        }
    }

    fn add(&mut self, group: &mut Group, command: Command) {
        group.urgent += usize::from(command.is_urgent());
        match command {
            Command::Append { entries, done, .. } => {
                for entry in &entries {
                    let key = entry_key(entry.index());
                    let bytes = size_of(entry);
                    group.batch.put(key, self.shared.vault().seal_sized(&key, &entry.to_repr(), bytes));
                    group.bytes += bytes;
                }
                if let Some(last) = entries.last() {
                    self.mark.next_index = last.index() + 1;
                    self.mark.last_term = term_of(&last.log_id());
                }
                group.sync = true;
                group.done.push(Done::Flushed(done));
            }
            Command::Vote { row, done } => {
                group.batch.put(VOTE_KEY, seal(VOTE_KEY, &row));
                self.mark.votes = row.count;
                group.sync |= !barque_faults::bug(Bug::UnsyncedVote);
                group.done.push(Done::Saved(done));
            }
            Command::Truncate { from, to, last, done } => {
                for index in (from..=to).rev() {
                    group.batch.delete(entry_key(index));
                }
                self.mark.next_index = last.as_ref().map_or(0, |last| last.index + 1);
                self.mark.last_term = last.as_ref().map_or(0, term_of);
                group.sync = true;
                group.truncated = true;
                group.done.push(Done::Saved(done));
            }
            Command::Purge { from, upto } => {
                group.batch.put(PURGED_KEY, seal(PURGED_KEY, &upto.to_repr()));
                // The mark must hold whether or not this write survives.
                group.sync = true;
                if upto.index >= from {
                    group.batch.delete_range(entry_key(from), entry_key(upto.index + 1));
                }
                if self.mark.next_index <= upto.index {
                    self.mark.next_index = upto.index + 1;
                    self.mark.last_term = term_of(&upto);
                }
            }
            Command::Stop => self.stopping = true,
        }
    }

    fn flush(&mut self, mut group: Group) {
        let commit = self.shared.committed();
        if commit != self.written_commit
            && let Some(commit) = &commit
        {
            group.batch.put(COMMITTED_KEY, seal(COMMITTED_KEY, &commit.to_repr()));
        }
        if group.batch.is_empty() {
            return;
        }
        if barque_faults::bug(Bug::AcknowledgedEarly) {
            complete(std::mem::take(&mut group.done), &Ok(()));
            #[allow(clippy::disallowed_methods, reason = "the time between the answer and the write")]
            std::thread::sleep(IDLE / 8);
        }
        self.shared.write_began();
        let began = Instant::now();
        let may_write = self.failed.clone().map_or(Ok(()), |failure| Err(io::Error::other(failure)));
        let result = may_write.and_then(|()| barque_faults::check(Place::LogWrite)).and_then(|()| self.write(&group));
        barque_faults::reach(Place::LogSynced);
        self.urgent.fetch_sub(group.urgent, Ordering::Relaxed);
        if group.sync {
            METRICS.synced(began.elapsed(), group.done.len());
        }
        self.end_write(group.sync, &result);
        if result.is_ok() {
            self.written_commit = commit;
            self.shared.synced(self.mark.next_index);
            // The disk may begin to hang here too.
            self.shared.write_began();
            let has_moved = self.tail.mark() != self.mark;
            if let Err(error) = self.tail.write(self.mark) {
                warn!(%error, "cannot write the log's tail marker");
            }
            self.shared.write_ended(false);
            barque_faults::reach(Place::LogMark);
            // Noting the commit index leaves the mark as it is.
            if has_moved {
                // A full channel means that a sync is due anyway.
                let _ = self.marker_dirty.try_send(());
            }
        } else if let Err(error) = &result {
            self.failed.get_or_insert_with(|| error.to_string());
        }
        complete(group.done, &result);
    }

    /// An idle master would not notice that its disk hangs or fails. The marker is written in place, so this needs no room.
    fn probe(&mut self) {
        self.shared.write_began();
        let result = self.failed.clone().map_or_else(|| self.tail.rewrite(), |failure| Err(io::Error::other(failure)));
        if let (Err(error), false) = (&result, self.shared.has_failed()) {
            error!(%error, "the log's disk cannot be written");
        }
        self.end_write(true, &result);
    }

    fn end_write(&mut self, was_sync: bool, result: &io::Result<()>) {
        self.written_at = Instant::now();
        self.shared.write_ended(was_sync && result.is_ok());
        self.shared.last_write_failed.store(result.is_err(), Ordering::Relaxed);
    }

    fn write(&mut self, group: &Group) -> io::Result<()> {
        if group.truncated && self.mark.next_index < self.tail.mark().next_index {
            // The mark must hold whether or not the write below survives.
            self.tail.lower(self.mark)?;
        }
        let mut options = WriteOptions::default();
        options.set_sync(group.sync && !barque_faults::bug(Bug::UnsyncedLog));
        let mut attempts = 0;
        loop {
            // Votes are small and must get through: without them nobody leads,
            // and without a leader there are no reads either.
            if group.bytes > 0 {
                self.wait_for_room(group.bytes)?;
            } else if group.urgent > 0 && attempts == 0 {
                self.shared.disk().make_room_for_election(0);
            }
            // The batch is applied again as a whole: all its operations are
            // idempotent. The database must not be held while it is reopened.
            let written = self
                .shared
                .database()
                .as_ref()
                .map(|db| db.write_opt(WriteBatch::from_data(group.batch.data()), &options));
            let failure = match written {
                Some(Ok(())) => return Ok(()),
                Some(Err(error)) => error,
                None if self.shared.is_stopping() => return Err(io::Error::other("the log is closed")),
                // Reopening found no room.
                None => {
                    self.reopen_when_there_is_room()?;
                    continue;
                }
            };
            if barque_faults::bug(Bug::SyncErrorIgnored) {
                return Ok(());
            }
            if !is_out_of_space(&failure) {
                error!(error = %failure, "writing the log failed");
                return Err(io::Error::other(failure));
            }
            attempts += 1;
            warn!(error = %failure, attempts, "no disk space for the log; waiting");
            self.shared.disk().write_failed();
            self.pause()?;
            if attempts % ATTEMPTS_BEFORE_REOPEN == 0 && !self.shared.disk().is_exhausted() {
                self.reopen();
            }
        }
    }

    /// Holds a group back while the disk is exhausted, unless something urgent
    /// is in it or queued behind it.
    fn wait_for_room(&mut self, bytes: usize) -> io::Result<()> {
        let disk = self.shared.disk();
        if disk.is_low() || self.looked.is_none_or(|at| at.elapsed() >= LOOK_HOLDS) {
            disk.check();
            self.looked = Some(Instant::now());
        }
        let mut waited = false;
        while disk.is_exhausted() {
            if self.urgent.load(Ordering::Relaxed) > 0 && disk.make_room_for_election(bytes as u64) {
                info!(bytes, "the disk is full; using reserved space for an election");
                return Ok(());
            }
            if !waited {
                warn!("the disk is full; this replica stops acknowledging entries");
                waited = true;
            }
            self.pause()?;
            disk.check();
        }
        if waited {
            info!("disk space is available; resuming");
        }
        Ok(())
    }

    /// Until an urgent command comes, or it is time for another attempt.
    fn pause(&self) -> io::Result<()> {
        std::thread::park_timeout(FULL_RETRY);
        if self.shared.is_stopping() {
            return Err(io::Error::other("stopped while the disk was full"));
        }
        Ok(())
    }

    /// After a reopening that failed itself.
    fn reopen_when_there_is_room(&self) -> io::Result<()> {
        self.pause()?;
        self.shared.disk().check();
        if !self.shared.disk().is_exhausted() {
            self.reopen();
        }
        Ok(())
    }

    /// After a failed write RocksDB refuses further ones; what was synced is
    /// in its files, what was not is in this group.
    fn reopen(&self) {
        let mut database = self.shared.database_mut();
        *database = None;
        match db::open_database(self.shared.path(), self.shared.write_buffer_bytes(), db::Purpose::Reopen) {
            Ok(db) => *database = Some(db),
            Err(error) => error!(error = %chain(&error), "cannot reopen the log"),
        }
    }
}

/// Tells all who wait how it went, in order. Of the progress that Raft is told,
/// only the latest counts, and each may wake it: one per group is enough.
fn complete(waiting: Vec<Done>, result: &io::Result<()>) {
    let latest = waiting.iter().rposition(Done::is_progress);
    for (at, done) in waiting.into_iter().enumerate() {
        if result.is_ok() && done.is_progress() && Some(at) != latest {
            continue;
        }
        let result = result.as_ref().map_err(|error| io::Error::other(error.to_string())).copied();
        match done {
            Done::Flushed(callback) => callback.io_completed(result),
            Done::Saved(sender) => {
                let _ = sender.send(result);
            }
        }
    }
}

/// Syncs the tail marker behind the flusher's back. Late is fine: an older
/// mark only claims less.
fn sync_marker(marker: &File, dirty: &Receiver<()>) {
    while dirty.recv().is_ok() {
        if let Err(error) = marker.sync_data() {
            warn!(%error, "cannot sync the log's tail marker");
        }
        #[allow(clippy::disallowed_methods, reason = "a thread of its own that limits how often it syncs")]
        std::thread::sleep(MARKER_SYNC_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use openraft::type_config::TypeConfigExt;

    use super::*;

    /// Keeps out callers that wait for ever because another of their group was told.
    #[tokio::test]
    async fn all_who_wait_for_an_answer_get_one() {
        for fails in [false, true] {
            let (first, first_told) = TypeConfig::oneshot();
            let (second, second_told) = TypeConfig::oneshot();
            let (saved, saved_told) = oneshot::channel();
            let waiting = vec![
                Done::Flushed(IOFlushed::signal(first)),
                Done::Flushed(IOFlushed::signal(second)),
                Done::Saved(saved),
            ];
            let result = if fails { Err(io::Error::other("broken")) } else { Ok(()) };
            complete(waiting, &result);
            assert_eq!(first_told.await.expect("is answered").is_err(), fails);
            assert_eq!(second_told.await.expect("is answered").is_err(), fails);
            assert_eq!(saved_told.await.expect("is answered").is_err(), fails);
        }
    }
}
