//! What a replica is told when it is opened.

use std::path::PathBuf;
use std::time::Duration;

use barque_faults::Bug;
use barque_raft_model::FEATURE_LEVEL;
use barque_raft_model::options::{Member, Placement};
use barque_raft_model::vault::Vault;
use barque_store::{Limits, MasterId};

use crate::error::OpenError;
use crate::features::FIRST_LEVEL;
use crate::peers::wire::Wiring;

/// Options of [`crate::RaftStore::open`].
#[derive(Clone)]
pub struct Options {
    /// This master's id, never reused within a cluster.
    pub id: MasterId,
    /// This master's name.
    pub name: String,
    /// Failure zone that it stands in, "" for none.
    pub zone: String,
    /// `host:port` at which peers reach it; `None` leaves what the membership
    /// says.
    pub address: Option<String>,
    /// Where clients reach it; `None` leaves what the membership says.
    pub url: Option<String>,
    /// A witness keeps no objects; a data directory serves one of both only.
    pub witness: bool,
    /// The cluster; data of another one are refused.
    pub cluster_id: String,
    /// Where the databases live.
    pub data_dir: PathBuf,
    /// Addresses that are known from configuration. They win over what the
    /// membership says, so that addresses may change at a restart.
    pub peers: Vec<Member>,
    /// How peers are reached, usually by certificates over TCP.
    pub wiring: Wiring,
    /// Limits of the state machine: the same on all masters.
    pub limits: Limits,
    /// Timings of Raft.
    pub timings: Timings,
    /// Bounds of queues, batches, caches and disk.
    pub bounds: Bounds,
    /// Where leadership shall be.
    pub placement: Placement,
    /// Keys for what is stored; all masters need the same, for snapshots.
    pub vault: Vault,
    /// The highest feature level that this master reads: less than it could
    /// holds the whole group back.
    pub reads: u32,
}

impl Options {
    /// Options with defaults for everything that has one.
    pub fn new(
        id: MasterId,
        name: impl Into<String>,
        cluster_id: impl Into<String>,
        data_dir: impl Into<PathBuf>,
        wiring: impl Into<Wiring>,
    ) -> Self {
        Self {
            id,
            name: name.into(),
            zone: String::new(),
            address: None,
            url: None,
            witness: false,
            cluster_id: cluster_id.into(),
            data_dir: data_dir.into(),
            peers: Vec::new(),
            wiring: wiring.into(),
            limits: Limits::default(),
            timings: Timings::default(),
            bounds: Bounds::default(),
            placement: Placement::default(),
            vault: Vault::default(),
            reads: FEATURE_LEVEL,
        }
    }
}

/// Timings of Raft. The timeouts of elections and connections are lower bounds: they
/// grow with the measured round trips and syncs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timings {
    /// Between two heartbeats of a leader.
    pub heartbeat: Duration,
    /// Shortest time without a leader before an election.
    pub election_min: Duration,
    /// Longest such time; also the leader's lease.
    pub election_max: Duration,
    /// The transfer of a snapshot is given up after so long without progress.
    pub install_snapshot: Duration,
    /// For connecting to a peer, TLS included.
    pub connect: Duration,
    /// Between two pings on an idle connection to a peer.
    pub keep_alive_interval: Duration,
    /// Without an answer to a ping for that long, a connection is given up.
    pub keep_alive_timeout: Duration,
    /// A leader whose disk does not finish a write for that long hands over, if a quorum is faster.
    pub slow_disk: Duration,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
            install_snapshot: Duration::from_mins(5),
            connect: Duration::from_secs(1),
            keep_alive_interval: Duration::from_secs(1),
            keep_alive_timeout: Duration::from_secs(2),
            slow_disk: Duration::from_secs(2),
        }
    }
}

impl Timings {
    fn check(&self) -> Result<(), OpenError> {
        let Self { heartbeat, election_min, election_max, .. } = self;
        if heartbeat < election_min && election_min < election_max {
            return Ok(());
        }
        Err(OpenError::Options(format!(
            "the timeouts must satisfy heartbeat ({heartbeat:?}) < election_min ({election_min:?}) < election_max ({election_max:?})"
        )))
    }
}

/// Bounds of queues, batches, caches and disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bounds {
    /// Largest transaction, in bytes of objects.
    pub txn_bytes: usize,
    /// Transactions in one log entry, and in one request to the leader. An entry
    /// that is not full takes the next request whole.
    pub entry_txns: usize,
    /// The same in bytes, unless a single transaction is larger.
    pub entry_bytes: usize,
    /// Log entries proposed and not yet applied.
    pub entries_in_flight: usize,
    /// As long as fewer log entries are under way, the next one leaves at once;
    /// then it waits a few milliseconds for more transactions, unless it is full.
    /// Under load, when entries hold several transactions, one counts for all. The
    /// same for requests to the leader. From 1 to `entries_in_flight`. A controller's
    /// write also waits for those that its thread is about to add.
    pub prompt_entries: usize,
    /// Transactions that wait to be proposed; more are refused.
    pub waiting_txns: usize,
    /// Bytes of entries sent to a peer in one message.
    pub append_bytes: usize,
    /// Entries sent to a peer in one message.
    pub append_entries: u64,
    /// Recent log entries kept in memory, in bytes.
    pub log_cache_bytes: usize,
    /// A snapshot is made after so many entries, or up to a quarter earlier.
    pub snapshot_entries: u64,
    /// Entries kept behind a snapshot for lagging peers.
    pub keep_entries: u64,
    /// A log of so many bytes is halved, behind a snapshot, however few entries it
    /// has. That of a witness too, except while it leads. Any other leader
    /// waits for a peer that it sends what is to go, until the log is half as large
    /// again.
    pub log_bytes: usize,
    /// Below so much free space, in bytes, only deletes are accepted. Small
    /// file systems get an eighth of their size instead.
    pub disk_reserve_bytes: u64,
    /// Memory for writes in each database, in bytes, or up to a quarter less.
    pub write_buffer_bytes: usize,
    /// The storage quota that this master asks for, in bytes; the smallest of the
    /// voters' applies.
    pub storage_quota_bytes: Option<u64>,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            txn_bytes: 8 << 20,
            entry_txns: 1024,
            entry_bytes: 1 << 20,
            entries_in_flight: 16,
            prompt_entries: 3,
            waiting_txns: 16_384,
            append_bytes: 2 << 20,
            append_entries: 512,
            log_cache_bytes: 32 << 20,
            snapshot_entries: 10_000,
            keep_entries: 2_000,
            log_bytes: 1 << 30,
            disk_reserve_bytes: 64 << 20,
            write_buffer_bytes: 16 << 20,
            storage_quota_bytes: None,
        }
    }
}

/// How much a member lets pile up before it does a chore: up to a quarter less than
/// `most`. All have the same log, so they would do it together otherwise; and writes
/// wait if the processors and disks of a majority are busy at once.
pub(crate) fn staggered(most: u64, id: MasterId) -> u64 {
    most - most / 16 * (id.0 % 5)
}

impl Bounds {
    fn check(&self) -> Result<(), OpenError> {
        let Self { entries_in_flight, prompt_entries, .. } = self;
        if (1..=*entries_in_flight).contains(prompt_entries) {
            return Ok(());
        }
        let text = format!("prompt_entries is {prompt_entries}, not from 1 to entries_in_flight, {entries_in_flight}");
        Err(OpenError::Options(text))
    }
}

/// How long openraft waits for the response to a heartbeat, at least.
const HEARTBEAT_DEADLINE: Duration = Duration::from_secs(2);
/// The same for a vote. Longer than any adaptive lease.
const VOTE_DEADLINE: Duration = Duration::from_secs(15);

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Entries that a witness keeps behind its snapshots, at least.
const WITNESS_KEEPS: u64 = 50_000;

impl Options {
    pub(crate) fn raft_config(&self) -> Result<openraft::Config, OpenError> {
        let timings = &self.timings;
        let bounds = &self.bounds;
        if !(FIRST_LEVEL..=FEATURE_LEVEL).contains(&self.reads) {
            let text =
                format!("this version reads feature levels {FIRST_LEVEL} to {FEATURE_LEVEL}, not {}", self.reads);
            return Err(OpenError::Options(text));
        }
        bounds.check()?;
        timings.check()?;
        let vote_deadline = millis(timings.election_max.max(VOTE_DEADLINE));
        // A witness has nothing but its log to bring a straggler up to date.
        let keep_entries = if self.witness { bounds.keep_entries.max(WITNESS_KEEPS) } else { bounds.keep_entries };
        let config = openraft::Config {
            cluster_name: self.cluster_id.clone(),
            // With both timers off, the next three are only deadlines; see `crate::election`.
            enable_tick: false,
            enable_elect: false,
            heartbeat_interval: millis(timings.heartbeat.max(HEARTBEAT_DEADLINE)),
            election_timeout_min: vote_deadline,
            election_timeout_max: vote_deadline.saturating_add(1),
            install_snapshot_timeout: millis(timings.install_snapshot),
            max_payload_entries: bounds.append_entries,
            replication_lag_threshold: bounds.snapshot_entries.saturating_mul(2),
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(staggered(
                bounds.snapshot_entries.max(1),
                self.id,
            )),
            max_in_snapshot_log_to_keep: keep_entries,
            purge_batch_size: (bounds.snapshot_entries / 4).max(1),
            enable_pre_vote: Some(true),
            // With this a restarted leader would campaign at once, without a pre-vote,
            // and disrupt its successor.
            enable_leader_restore: Some(barque_faults::bug(Bug::TermGoesOn)),
            // A follower that finds an older copy of its data must not take the
            // leader with it.
            allow_log_reversion: Some(true),
            broadcast_submitted_on_append: Some(true),
            backoff: Some("10ms 20ms 40ms ..100ms".to_owned()),
            ..openraft::Config::default()
        };
        config.validate().map_err(|error| OpenError::Options(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_members_do_their_chores_at_different_times() {
        let periods = [1, 2, 3, 4, 5].map(|id| staggered(10_000, MasterId(id)));
        assert_eq!(periods, [9_375, 8_750, 8_125, 7_500, 10_000]);
    }

    #[test]
    fn some_entries_but_not_more_than_all_are_prompt() {
        let most = Bounds::default().entries_in_flight;
        for (prompt_entries, valid) in [(0, false), (1, true), (most, true), (most + 1, false)] {
            let bounds = Bounds { prompt_entries, ..Bounds::default() };
            assert_eq!(bounds.check().is_ok(), valid, "{prompt_entries} of {most}");
        }
        assert!(Bounds::default().check().is_ok());
    }
}
