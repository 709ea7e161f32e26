//! The loop that follows the store's history of changes.
//!
//! A cursor is written with each batch of entries, and only then. The next leader reads on from there, so it neither
//! loses nor repeats an entry, and an idle cluster writes nothing.

use std::collections::HashMap;
use std::time::Duration;

use barque_admin::findings::Severity::{Info, Warning};
use barque_admin::timeline::Kind;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_runtime::{Loop, LoopError, Pass};
use barque_store::tables::{Table, registry};
use barque_store::{HistoryError, Op, Precondition, Revision, Snapshot, StoreError, Term, View};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::batch::{Batch, Pending};
use super::changes::{SOURCES, fact};
use super::fact::Fact;

pub const CURSORS: Table<Cursor> = Table::new(registry::TIMELINE_CURSORS);
const CURSOR: &str = "changes";
/// How long the Pods of a node are collected for one entry.
const LINGER: Duration = Duration::from_secs(10);
/// No more changes are read while this many facts wait.
const MAX_PENDING: usize = 10_000;
const DISK_FULL_PAUSE: Duration = Duration::from_secs(10);
/// The least time between two entries about missed changes.
const GAP_PAUSE: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// All changes up to `revision` are recorded, and so is the election of `term`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Cursor {
    revision: Revision,
    term: Term,
}

/// How far this leader is beyond the stored cursor. No I/O.
pub struct Progress {
    stored: Option<Cursor>,
    term: Term,
    /// Changes up to here have been read.
    position: Revision,
    /// By revision.
    pending: Vec<Pending>,
}

impl Progress {
    /// Without a cursor, the timeline begins at `newest`.
    pub fn resume(
        stored: Option<Cursor>,
        newest: Revision,
        term: Term,
        election: Option<&str>,
        now: Timestamp,
    ) -> Self {
        let position = stored.map_or(newest, |cursor| cursor.revision.min(newest));
        let opening = match stored {
            None => Some((Kind::Operation, Info, "the timeline begins")),
            Some(cursor) if cursor.term.epoch() != term.epoch() => {
                Some((Kind::Operation, Warning, "the cluster was restored from a backup, or recovered from one master"))
            }
            Some(_) => None,
        };
        let election = election.filter(|_| stored.is_none_or(|cursor| cursor.term != term));
        let facts = opening.into_iter().chain(election.map(|text| (Kind::Leader, Info, text)));
        let pending =
            facts.map(|(kind, severity, text)| (position, now, Fact::Single(kind, severity, text.to_owned())));
        Self { stored, term, position, pending: pending.collect() }
    }

    /// Reads the changes up to the snapshot. False if some had left the history.
    pub fn read(&mut self, view: &View, snapshot: &Snapshot, now: Timestamp) -> bool {
        let mut is_complete = true;
        for resource in SOURCES {
            let mut after = self.position;
            // The floor rises with each round, and ends the loop when it passes the snapshot.
            while after < snapshot.changed(resource) {
                match view.changes(resource, after, usize::MAX) {
                    Ok((events, _)) => {
                        let events = events.iter().take_while(|event| event.revision() <= snapshot.revision());
                        self.pending.extend(events.filter_map(|it| Some((it.revision(), now, fact(it, snapshot)?))));
                        break;
                    }
                    Err(HistoryError::Compacted { floor, .. }) => (after, is_complete) = (floor, false),
                    Err(HistoryError::Future { .. }) => break,
                }
            }
        }
        self.pending.sort_by_key(|(revision, ..)| *revision);
        self.position = snapshot.revision();
        is_complete
    }

    /// The next batch, the cursor after it, and the transaction that stores both.
    pub fn plan(
        &self,
        snapshot: &Snapshot,
        failovers: HashMap<String, usize>,
    ) -> (Batch, Cursor, Vec<Precondition>, Vec<Op>) {
        let batch = Batch::of(&self.pending, failovers);
        let revision = if batch.facts < self.pending.len() { self.pending[batch.facts - 1].0 } else { self.position };
        let cursor = Cursor { revision, term: self.term };
        let (mut preconditions, mut ops) = barque_monitor::timeline::append(snapshot, &batch.entries);
        preconditions.push(CURSORS.unchanged(snapshot, CURSOR));
        ops.push(CURSORS.put(CURSOR, &cursor));
        (batch, cursor, preconditions, ops)
    }
}

pub struct Recorder {
    /// The line about this leader's election.
    election: Option<String>,
    progress: Option<Progress>,
    /// From when missed changes get an entry. Unset until the first read: the former leader read beyond its cursor,
    /// so what has left the history by then was not missed.
    reports_gaps_from: Option<Instant>,
    lingers_since: Option<Instant>,
    /// The number of entries about each node since `day`.
    failovers: HashMap<String, usize>,
    day: Instant,
}

impl Recorder {
    pub fn new(election: Option<String>) -> Self {
        let (failovers, day) = (HashMap::new(), Instant::now());
        Self { election, progress: None, reports_gaps_from: None, lingers_since: None, failovers, day }
    }
}

impl Loop for Recorder {
    const NAME: &'static str = "timeline";
    const WATCHES: &'static [&'static str] = SOURCES;
    const REST: Duration = Duration::from_millis(250);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let context = pass.context;
        let (snapshot, now) = (context.store.view().snapshot(), context.world.now());
        let stored = CURSORS.get(&snapshot, CURSOR)?;
        // The cursor differs if a write with an unknown outcome was committed.
        let known = self.progress.take().filter(|progress| progress.stored == stored);
        let is_first = known.is_none();
        let (term, election) = (context.token.term(), self.election.as_deref());
        let progress = known.unwrap_or_else(|| Progress::resume(stored, snapshot.revision(), term, election, now));
        let progress = self.progress.insert(progress);
        if is_first {
            // A new leader has more urgent work than the history.
            pass.again_after(Self::REST);
        } else if progress.pending.len() < MAX_PENDING {
            let is_complete = progress.read(context.store.view(), &snapshot, now);
            if !is_complete && self.reports_gaps_from.is_some_and(|from| from <= Instant::now()) {
                let text = "the timeline fell behind the cluster's changes; entries may be missing".to_owned();
                progress.pending.push((progress.position, now, Fact::Single(Kind::Problem, Info, text)));
                self.reports_gaps_from = Some(Instant::now() + GAP_PAUSE);
            }
            self.reports_gaps_from.get_or_insert_with(Instant::now);
        }
        if progress.pending.is_empty() {
            self.lingers_since = None;
            return Ok(());
        }
        pass.again_after(Self::REST);
        let has_departures = progress.pending.iter().any(|(.., fact)| !matches!(fact, Fact::Single(..)));
        if has_departures && self.lingers_since.get_or_insert_with(Instant::now).elapsed() < LINGER {
            return Ok(());
        }
        if self.day.elapsed() >= DAY {
            (self.failovers, self.day) = (HashMap::new(), Instant::now());
        }
        let (batch, cursor, preconditions, ops) = progress.plan(&snapshot, self.failovers.clone());
        match context.commit(preconditions, ops).await {
            Ok(true) => {
                progress.pending.drain(..batch.facts);
                (progress.stored, self.failovers) = (Some(cursor), batch.failovers);
                self.lingers_since = self.lingers_since.filter(|_| !progress.pending.is_empty());
            }
            // Another loop has appended meanwhile.
            Ok(false) => {}
            // The status reports the disk already.
            Err(StoreError::DiskFull(_)) => sleep(DISK_FULL_PAUSE).await,
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cursor_of_a_release_is_resumed() {
        for (_, snapshot) in crate::released::clusters() {
            let cursor = crate::released::values(&CURSORS, &snapshot)[0];
            let (stored, newest) = (CURSORS.get(&snapshot, CURSOR).unwrap(), Revision(cursor.revision.0 + 1));
            let progress = Progress::resume(stored, newest, cursor.term, Some("m1 leads"), Timestamp::UNIX_EPOCH);
            assert_eq!((progress.position, progress.pending.len()), (cursor.revision, 0));
        }
    }
}
