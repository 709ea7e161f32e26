//! What can be measured about replication: durations as they happen, and the
//! state of the replica whenever somebody looks.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use barque_store::{Leadership, MasterId, StoreError, Term};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use crate::store::Core;

/// Changes of leadership that are remembered.
pub(crate) const CHANGES: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Write {
    way: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Failure {
    reason: &'static str,
}

/// Durations, of the whole process.
pub(crate) struct Metrics {
    syncs: Histogram,
    group: Histogram,
    writes: Family<Write, Histogram, fn() -> Histogram>,
    failures: Family<Failure, Counter>,
    reads: Histogram,
}

/// From 50 µs to 26 s.
fn durations() -> Histogram {
    Histogram::new(exponential_buckets(0.000_05, 2.0, 20))
}

pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    syncs: durations(),
    group: Histogram::new(exponential_buckets(1.0, 2.0, 12)),
    writes: Family::new_with_constructor(durations),
    failures: Family::default(),
    reads: durations(),
});

impl Metrics {
    /// A group of so many requests was written to the log and synced.
    pub(crate) fn synced(&self, took: Duration, requests: usize) {
        self.syncs.observe(took.as_secs_f64());
        self.group.observe(requests as f64);
    }

    /// A transaction was applied.
    pub(crate) fn wrote(&self, forwarded: bool, took: Duration) {
        let way = if forwarded { "forwarded" } else { "local" };
        self.writes.get_or_create(&Write { way }).observe(took.as_secs_f64());
    }

    /// A transaction was not applied, or nobody knows.
    pub(crate) fn failed(&self, error: &StoreError) {
        let reason = match error {
            StoreError::OutcomeUnknown => "outcome_unknown",
            StoreError::NoLeader => "no_leader",
            StoreError::Overloaded => "overloaded",
            _ if error.quota_refusal().is_some() => "storage_quota",
            StoreError::DiskFull(_) => "disk_full",
            StoreError::TooLarge { .. } => "too_large",
            _ => "other",
        };
        self.failures.get_or_create(&Failure { reason }).inc();
    }

    /// A linearizable read was confirmed.
    pub(crate) fn read(&self, took: Duration) {
        self.reads.observe(took.as_secs_f64());
    }
}

/// A change of who leads, as this master saw it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderChange {
    /// How long ago.
    pub age: Duration,
    /// The new leader's term.
    pub term: Term,
    /// The new leader.
    pub leader: MasterId,
    /// Who led before, if that is known.
    pub previous: Option<MasterId>,
    /// How long no leader was known in between.
    pub without: Duration,
}

/// The changes of leadership that this master saw since it started.
pub(crate) struct Changes(Mutex<State>);

struct State {
    last: Option<MasterId>,
    /// Since when no leader is known.
    lost: Option<Instant>,
    leaderless: Leaderless,
    count: u64,
    ring: VecDeque<(Instant, LeaderChange)>,
}

impl Default for Changes {
    fn default() -> Self {
        let now = Instant::now();
        let leaderless = Leaderless::new(now);
        Self(Mutex::new(State { last: None, lost: Some(now), leaderless, count: 0, ring: VecDeque::new() }))
    }
}

impl Changes {
    /// Takes in what is known about leadership now.
    pub(crate) fn note(&self, now: Leadership) {
        let mut state = self.0.lock();
        let at = Instant::now();
        let Some(leader) = now.leader else {
            state.lost.get_or_insert(at);
            return;
        };
        let without = state.lost.take().map_or(Duration::ZERO, |lost| at - lost);
        if state.ring.back().is_some_and(|(_, change)| change.leader == leader && change.term == now.term) {
            return;
        }
        let change = LeaderChange { age: Duration::ZERO, term: now.term, leader, previous: state.last, without };
        state.last = Some(leader);
        state.count += 1;
        if state.ring.len() >= CHANGES {
            state.ring.pop_front();
        }
        state.ring.push_back((at, change));
    }

    /// All of them, the oldest first.
    pub(crate) fn list(&self) -> Vec<LeaderChange> {
        self.0.lock().ring.iter().map(|(at, change)| LeaderChange { age: at.elapsed(), ..*change }).collect()
    }

    fn totals(&self) -> (u64, Duration) {
        let state = self.0.lock();
        (state.count, state.leaderless.total(Instant::now()))
    }
}

/// Adds up the time without a leader that has a quorum.
struct Leaderless {
    is_lost: bool,
    /// When `is_lost` last changed.
    since: Instant,
    /// Of the periods that have ended.
    ended: Duration,
}

impl Leaderless {
    fn new(now: Instant) -> Self {
        Self { is_lost: true, since: now, ended: Duration::ZERO }
    }

    /// A loss is noticed late: `lost_for` says how long ago it began.
    fn note(&mut self, now: Instant, lost_for: Option<Duration>) {
        if self.is_lost != lost_for.is_some() {
            let unnoticed = lost_for.map_or(Duration::ZERO, |it| it.min(now - self.since));
            *self = Self { is_lost: lost_for.is_some(), since: now, ended: self.total(now) + unnoticed };
        }
    }

    fn total(&self, now: Instant) -> Duration {
        if self.is_lost { self.ended + (now - self.since) } else { self.ended }
    }
}

impl Core {
    /// Returns whether this master has a leader with a quorum, and counts the time without one.
    ///
    /// Raft names the last leader until there is a new term, and without a quorum no pre-vote leads to one.
    pub(crate) fn sample_leader(&self, leadership: Leadership) -> bool {
        let unconfirmed = {
            let (contact, now) = (self.contact.lock(), Instant::now());
            // A leader without a quorum is still heard by its minority, but confirms no read.
            contact.silence(now).max(contact.reads_failing(now))
        };
        let is_lost = leadership.leader.is_none() || unconfirmed > self.timeouts().leader_change();
        self.changes.0.lock().leaderless.note(Instant::now(), is_lost.then_some(unconfirmed));
        !is_lost
    }
}

/// Shows the metrics of a replica.
pub(crate) fn register(core: &Arc<Core>, registry: &mut Registry) {
    let metrics = &*METRICS;
    let name = "barque_raft_log_sync_duration_seconds";
    registry.register(name, "Time to write a group to the log and sync it", metrics.syncs.clone());
    let name = "barque_raft_log_group_requests";
    registry.register(name, "Requests that share one sync of the log", metrics.group.clone());
    let name = "barque_raft_write_duration_seconds";
    registry.register(name, "Time from a transaction to its outcome", metrics.writes.clone());
    let name = "barque_raft_write_failures";
    registry.register(name, "Transactions without a known outcome", metrics.failures.clone());
    let name = "barque_raft_read_index_duration_seconds";
    registry.register(name, "Time to confirm a linearizable read", metrics.reads.clone());
    registry.register_collector(Box::new(Replica(Arc::downgrade(core))));
}

/// Looks at the replica when somebody asks.
struct Replica(Weak<Core>);

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Replica")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Peer {
    /// Bounded by the number of members.
    member: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Machines {
    member: String,
    original: String,
    copy: String,
}

/// The encoder does not escape label values, and one bad line fails the whole scrape.
fn label(value: &str) -> String {
    value.replace(['"', '\\', '\n'], "_")
}

fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

impl Collector for Replica {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(core) = self.0.upgrade() else { return Ok(()) };
        let status = core.status();
        let leadership = *core.leadership.borrow();
        let has_leader = core.sample_leader(leadership);
        let own = core.id;
        let next = |index: Option<u64>| number(index.map_or(0, |index| index + 1));
        let flag = |yes: bool| i64::from(yes);
        let reached = status.members.iter().filter(|m| m.voter && m.connected).count();
        let space = core.disk.space();
        let survey = core.recent_survey();
        let gauges = [
            ("fit", "1 if this master syncs its log and is in sync with a majority", flag(survey.unfit(own).is_none())),
            (
                "failures_tolerated",
                "Further voters that can fail, whichever they are",
                number(survey.tolerates() as u64),
            ),
            ("term", "Current term", number(status.term.0)),
            ("leads", "1 if this master is the leader", flag(has_leader && leadership.leader == Some(own))),
            ("has_leader", "1 if this master knows a leader that has a quorum", flag(has_leader)),
            ("established", "1 if this master is the leader and runs the controllers", flag(leadership.established)),
            ("members", "Members of the group", number(status.members.len() as u64)),
            ("voters", "Members that vote", number(status.members.iter().filter(|m| m.voter).count() as u64)),
            ("voters_connected", "Voters that this master reaches, itself included", number(reached as u64)),
            ("next_log_index", "One more than the index of the last entry in the log", next(status.last_log_index)),
            ("next_applied_index", "One more than the last entry applied", next(status.applied_index)),
            ("next_snapshot_index", "One more than the last entry in the snapshot", next(status.snapshot_index)),
            ("next_purged_index", "One more than the last entry removed from the log", next(status.purged_index)),
            ("feature_level", "Feature level of the group: which formats are written", i64::from(core.level())),
            ("feature_level_read", "Highest feature level that this master reads", i64::from(core.reads_level)),
            ("diverged", "1 if the state differs from a peer's", flag(status.diverged)),
            (
                "next_compared_index",
                "One more than the last entry after which a peer had the same state",
                number(core.next_compared.load(Ordering::Relaxed)),
            ),
            ("disk_free_bytes", "Free space on the data directory's file system, in bytes", number(space.free)),
            ("disk_size_bytes", "Size of that file system, in bytes", number(space.total)),
            ("disk_full", "1 if writes that add data are refused for lack of space", flag(status.disk_full)),
            ("history_bytes", "Size of the watch history, in bytes", number(core.view.history_bytes() as u64)),
            ("stopped", "1 if this replica has stopped", flag(status.failure.is_some())),
        ];
        for (name, help, value) in gauges {
            gauge(&mut encoder, &format!("barque_raft_{name}"), help, value)?;
        }
        if let Some(usage) = core.storage_usage().filter(|_| !core.own.witness) {
            let help = "Size of all objects, as counted against the storage quota";
            gauge(&mut encoder, "barque_storage_used_bytes", help, number(usage.used_bytes))?;
            let help = "The storage quota: the smallest of any voter";
            gauge(&mut encoder, "barque_storage_quota_bytes", help, number(usage.quota_bytes))?;
        }
        let (changes, without) = core.changes.totals();
        counter(&mut encoder, "barque_raft_leader_changes", "Leader changes seen by this master", changes as f64)?;
        let help = "Time spent without a known leader that has a quorum";
        counter(&mut encoder, "barque_raft_without_leader_seconds", help, without.as_secs_f64())?;
        let duplicates = Family::<Machines, Gauge>::default();
        for duplicate in core.guard.duplicates() {
            let node = core.membership_node(duplicate.member);
            let member = node.map_or_else(|| duplicate.member.to_string(), |node| node.name);
            let [member, original, copy] = [member, duplicate.original, duplicate.copy].map(|it| label(&it));
            duplicates.get_or_create(&Machines { member, original, copy }).set(1);
        }
        let (name, help) = ("barque_raft_duplicate_master", "1 while a copy of the member tries to start");
        duplicates.encode(encoder.encode_descriptor(name, help, None, duplicates.metric_type())?)?;
        let connected = Family::<Peer, Gauge>::default();
        let lags = Family::<Peer, Gauge>::default();
        for member in &status.members {
            let peer = Peer { member: label(&member.member.name) };
            connected.get_or_create(&peer).set(flag(member.connected));
            if let Some(lag) = member.lag {
                lags.get_or_create(&peer).set(number(lag));
            }
        }
        let help = "1 if this master is connected with the member";
        family(&mut encoder, "barque_raft_member_connected", help, &connected)?;
        let help = "Replication lag of the member in log entries, as seen by the leader";
        family(&mut encoder, "barque_raft_member_lag_entries", help, &lags)
    }
}

fn gauge(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: i64) -> fmt::Result {
    let gauge = ConstGauge::new(value);
    gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)
}

fn counter(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: f64) -> fmt::Result {
    let counter = ConstCounter::new(value);
    counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)
}

fn family(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, family: &Family<Peer, Gauge>) -> fmt::Result {
    family.encode(encoder.encode_descriptor(name, help, None, family.metric_type())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led(term: u64, leader: Option<u64>) -> Leadership {
        Leadership { term: Term(term), leader: leader.map(MasterId), established: false }
    }

    #[test]
    fn an_outage_counts_from_its_start_and_only_once() {
        let start = Instant::now();
        let mut leaderless = Leaderless::new(start);
        // In seconds: the time, how long the leader has been lost, and the total.
        let steps =
            [(2, None, 2), (9, None, 2), (13, Some(3), 5), (20, Some(10), 12), (30, None, 22), (31, Some(99), 23)];
        for (at, lost_for, total) in steps {
            let now = start + Duration::from_secs(at);
            leaderless.note(now, lost_for.map(Duration::from_secs));
            assert_eq!(leaderless.total(now).as_secs(), total, "at {at}");
        }
    }

    #[tokio::test]
    async fn changes_of_leadership_are_remembered_once() {
        let changes = Changes::default();
        for step in [led(1, None), led(1, Some(2)), led(1, Some(2)), led(2, None), led(2, Some(2)), led(3, Some(1))] {
            changes.note(step);
        }
        let list = changes.list();
        let short: Vec<_> = list.iter().map(|c| (c.term.0, c.leader.0, c.previous.map(|id| id.0))).collect();
        assert_eq!(short, [(1, 2, None), (2, 2, Some(2)), (3, 1, Some(2))]);
        assert_eq!(list[2].without, Duration::ZERO, "the next leader was known at once");
        assert_eq!(changes.totals().0, 3);
        for term in 4..1_000 {
            changes.note(led(term, Some(1)));
        }
        assert_eq!(changes.list().len(), CHANGES);
        assert_eq!(changes.list().last().map(|c| c.term), Some(Term(999)));
    }
}
