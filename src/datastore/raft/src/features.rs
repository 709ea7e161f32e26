//! The feature level: which formats a group writes. Each version reads all
//! levels up to its own, [`FEATURE_LEVEL`]; a group is at the level that a
//! record in its store names. The leader raises it once every member, without
//! exception, says that it reads the next one. As the record travels in the
//! log and in snapshots, a version that is too old for them says so before it
//! reads what it cannot understand.
//!
//! | level | what may be written from then on |
//! |---|---|
//! | 1 | everything that the first version wrote |
//! | 2 | large log entries are compressed; stored history leaves out objects that are found elsewhere |
//! | 3 | history has one budget in bytes over all resources, and an archive; remembered responses are bounded in bytes; revocations; `masternames.barque` and `joinednodes.barque` records |
//! | 4 | changes that leave a history ring are kept as deltas, within the same budget |
//!
//! Whoever changes a format adds a level here, reads both forms, and writes
//! the new one only at that level.

use std::sync::Arc;
use std::time::Duration;

use barque_store::tables::{Table, registry};
use barque_store::{FEATURES, Key, Record, RequestId, Snapshot, StoreError, Term, Txn, TxnOutcome};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tracing::info;

use crate::store::Core;

/// The level of a new group.
pub(crate) const FIRST_LEVEL: u32 = 1;
/// From this level on large log entries are compressed.
pub(crate) const COMPRESSED_ENTRIES: u32 = 2;
/// From this level on history is stored without the objects that are found
/// elsewhere.
pub(crate) const LEAN_HISTORY: u32 = 2;

const LEVELS: Table<Level> = Table::new(registry::FEATURES);
const LEVEL: &str = "level";
/// For all members to say what they read.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

/// Data of a higher level than a master reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data has feature level {level}, and this master supports at most {reads}: start the version that wrote it, or a newer one"
)]
pub struct TooNew {
    /// The level of the data.
    pub level: u32,
    /// The highest level that the master reads.
    pub reads: u32,
}

#[derive(Serialize, Deserialize)]
struct Level {
    level: u32,
}

#[cfg(test)]
pub(crate) fn key() -> Key {
    LEVELS.key(LEVEL)
}

/// Whether a key is that of the record.
pub(crate) fn is_level(key: &Key) -> bool {
    *key.resource == *FEATURES
}

fn level_of(record: Option<&Arc<Record>>) -> u32 {
    let Some(record) = record else { return FIRST_LEVEL };
    // A record that is not understood was written by somebody newer.
    record.outline(|record| LEVELS.decode(record)).map_or(u32::MAX, |it| it.level)
}

/// The level that a group is at.
#[must_use]
pub fn feature_level(snapshot: &Snapshot) -> u32 {
    level_of(snapshot.find(FEATURES, "", LEVEL))
}

fn judge(level: u32, reads: u32) -> Result<(), TooNew> {
    if level > reads { Err(TooNew { level, reads }) } else { Ok(()) }
}

/// Refuses data that are too new.
pub(crate) fn check(snapshot: &Snapshot, reads: u32) -> Result<(), TooNew> {
    judge(feature_level(snapshot), reads)
}

/// As [`check`], for objects that are no state yet.
pub(crate) fn check_objects(objects: &[Arc<Record>], reads: u32) -> Result<(), TooNew> {
    judge(level_of(objects.iter().find(|record| is_level(record.key()))), reads)
}

/// The level to which a group can go; `None` if it stays where it is. Of each
/// member what it reads is needed: one that is silent may be an old one.
fn next(now: u32, members: impl IntoIterator<Item = Option<u32>>) -> Option<u32> {
    let all: Option<Vec<u32>> = members.into_iter().collect();
    all?.into_iter().min().filter(|level| *level > now)
}

/// The transaction that raises the level, unless somebody else did.
fn raise(snapshot: &Snapshot, to: u32, term: Term) -> Txn {
    Txn {
        request_id: RequestId(rand::random()),
        actor_term: Some(term),
        preconditions: vec![LEVELS.unchanged(snapshot, LEVEL)],
        ops: vec![LEVELS.put(LEVEL, &Level { level: to })],
    }
}

impl Core {
    /// The level that the group is at, as far as is known here.
    pub(crate) fn level(&self) -> u32 {
        feature_level(&self.view.snapshot())
    }

    /// On the leader: raises the level if all members read a higher one.
    pub(crate) async fn raise_level(self: &Arc<Self>, term: Term, wait: Duration) -> Result<(), StoreError> {
        let now = self.level();
        if self.reads_level <= now {
            return Ok(());
        }
        // Not what was told a while ago: a process may have been replaced.
        let Ok(told) = timeout(self.timeouts().request(ANSWER_TIMEOUT), self.describe_all()).await else {
            return Ok(());
        };
        let Some(to) = next(now, told.values().map(|told| told.as_ref().map(|told| told.feature_level))) else {
            return Ok(());
        };
        if let TxnOutcome::Committed { .. } = self.propose(raise(&self.view.snapshot(), to, term), wait).await? {
            info!(from = now, to, "raising the feature level: all members support it");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use barque_store::{Limits, Replica};

    use super::*;

    #[test]
    fn the_level_rises_when_all_read_it_and_never_falls() {
        assert_eq!(next(1, [Some(2), Some(3), Some(2)]), Some(2));
        assert_eq!(next(1, [Some(2), Some(1), Some(2)]), None, "one is old");
        assert_eq!(next(1, [Some(2), None, Some(2)]), None, "one is silent");
        assert_eq!(next(2, [Some(1), Some(1)]), None);
        assert_eq!(next(2, [Some(2), Some(2)]), None);
    }

    #[test]
    fn a_group_has_the_level_that_its_record_names() {
        let mut replica = Replica::new(Limits::default());
        assert_eq!(feature_level(replica.state()), FIRST_LEVEL);
        let to_three = raise(replica.state(), 3, Term(1));
        let late = raise(replica.state(), 2, Term(1));
        replica.apply(Term(1), &[to_three, late]);
        assert_eq!(feature_level(replica.state()), 3, "the second one had seen an older record");
        check(replica.state(), 3).expect("it is read");
        let refused = check(replica.state(), 2).expect_err("it is too new");
        assert_eq!(refused, TooNew { level: 3, reads: 2 });
        replica.apply(Term(2), &[raise(replica.state(), 4, Term(2))]);
        assert_eq!(feature_level(replica.state()), 4);
    }
}
