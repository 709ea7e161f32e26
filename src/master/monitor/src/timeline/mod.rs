//! The storage of the cluster's timeline: one record for each entry, numbered in the order of writing. No I/O.
//!
//! Entries are evicted by size and never by age, so an idle cluster writes nothing, and a wrong clock deletes nothing.

use std::ops::RangeInclusive;

use barque_admin::timeline::{Entry, Kind, Timeline};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_store::tables::{Table, registry};
use barque_store::{Op, Precondition, Record, Snapshot};

const CLUSTER: Table<Entry> = Table::new(registry::TIMELINE);
/// What teams cause has a budget of its own, and so cannot evict the cluster's entries.
const TEAMS: Table<Entry> = Table::new(registry::TEAM_TIMELINE);
/// The budget of each table, as the storage quota counts. A full quota still admits 4 MiB in an internal table.
const TABLE_BYTES: u64 = 3_840 << 10;
/// What the quota adds to the weight of a record.
const OVERHEAD_BYTES: u64 = 512;
const MAX_TEXT_BYTES: usize = 600;
/// An entry may be dated before it was written, so this many of the oldest tell how far evictions have reached.
const HORIZON_ENTRIES: usize = 16;

fn number(record: &Record) -> Option<u64> {
    record.key().object.name.parse().ok()
}

/// Padded, so that the store lists records in order.
fn name(number: u64) -> String {
    format!("{number:012}")
}

fn shortened(entry: &Entry) -> Entry {
    let mut entry = entry.clone();
    if entry.text.len() > MAX_TEXT_BYTES {
        entry.text.truncate(entry.text.floor_char_boundary(MAX_TEXT_BYTES));
        entry.text.push('…');
    }
    entry
}

/// The parts of a transaction that stores up to 100 entries, and evicts the oldest to make room.
/// Its preconditions fail if another append to the same table has followed the snapshot.
pub fn append(snapshot: &Snapshot, entries: &[Entry]) -> (Vec<Precondition>, Vec<Op>) {
    let (teams, cluster): (Vec<&Entry>, Vec<&Entry>) =
        entries.iter().partition(|entry| matches!(entry.kind, Kind::Application | Kind::Release));
    let (mut preconditions, mut ops) = (Vec::new(), Vec::new());
    for (table, entries) in [(CLUSTER, cluster), (TEAMS, teams)] {
        if entries.is_empty() {
            continue;
        }
        let next = table.records(snapshot).filter_map(|record| number(record)).max().map_or(0, |last| last + 1);
        preconditions.push(Precondition::Absent(table.key(&name(next))));
        let mut bytes: u64 = table.records(snapshot).map(|record| record.weight() + OVERHEAD_BYTES).sum();
        for (number, entry) in (next..).zip(entries) {
            let op = table.put(&name(number), &shortened(entry));
            if let Op::Put(key, draft) = &op {
                bytes += draft.weight(key) + OVERHEAD_BYTES;
            }
            ops.push(op);
        }
        for oldest in table.records(snapshot) {
            if bytes <= TABLE_BYTES {
                break;
            }
            bytes -= oldest.weight() + OVERHEAD_BYTES;
            ops.push(Op::Delete(oldest.key().clone()));
        }
    }
    (preconditions, ops)
}

/// An outage is dated by its beginning, and belongs to every period that it reaches into.
fn end(time: Timestamp, entry: &Entry) -> i64 {
    time.as_second().saturating_add_unsigned(entry.seconds.filter(|_| entry.kind == Kind::Outage).unwrap_or(0))
}

/// The entries of a period, with warnings about those that may be missing.
pub fn read(snapshot: &Snapshot, period: RangeInclusive<Timestamp>) -> Timeline {
    let (mut timeline, mut all) = (Timeline::default(), Vec::new());
    let since = period.start().as_second();
    for (table, subject) in [(CLUSTER, "the cluster"), (TEAMS, "applications and releases")] {
        let decoded = table.records(snapshot).filter_map(|record| {
            let entry = table.decode(record).ok()?;
            Some((entry.time.parse::<Timestamp>().ok()?, record.revision(), entry))
        });
        let decoded: Vec<_> = decoded.collect();
        let undecodable = snapshot.count(table.resource()) - decoded.len();
        if undecodable > 0 {
            timeline.warnings.push(format!("{undecodable} of the entries about {subject} cannot be decoded"));
        }
        if table.record(snapshot, &name(0)).is_none()
            && let Some(horizon) = decoded.iter().take(HORIZON_ENTRIES).map(|(time, ..)| *time).max()
            && since <= horizon.as_second()
        {
            timeline.warnings.push(format!("entries about {subject} before {horizon} were dropped to make room"));
        }
        all.extend(decoded);
    }
    all.retain(|(time, _, entry)| since <= end(*time, entry) && time <= period.end());
    all.sort_by_key(|(time, revision, _)| (*time, *revision));
    timeline.entries.extend(all.into_iter().map(|(.., entry)| entry));
    timeline
}

#[cfg(test)]
mod tests;
