//! Timeouts as a pure function of the configuration and of measured latency.
//!
//! The configured values are lower bounds. On one site with fast disks they apply
//! unchanged. The defaults also allow an early election after regular heartbeats.

use std::time::Duration;

use barque_model::backoff::Backoff;

use crate::options::Timings;

/// Longer round trips are a fault, and stretch no timeout further.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);
/// The same for syncs of the log.
const MAX_SYNC: Duration = Duration::from_secs(5);
/// The pause that a master allows for while it is short of CPU time. It would be no better a leader.
const STARVED_PAUSE: Duration = Duration::from_secs(3);
/// Failed elections double the election timeout at most so often.
const MAX_DOUBLINGS: u32 = 4;
/// Backoff alone makes no election timeout longer than this.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// The follower lease under packet loss. It outlasts three TCP retransmission timeouts
/// in a row: 200, 400 and 800 ms.
const LOSSY_LEASE: Duration = Duration::from_millis(1500);
/// A change of the leader may take this long even where elections are quick: machines pause.
const MIN_LEADER_CHANGE: Duration = Duration::from_secs(3);

/// The latency of one peer, or of a quorum. Zero where nothing was measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Latency {
    /// The median of the recent round trips.
    pub round_trip: Duration,
    /// The longest of them.
    pub peak_round_trip: Duration,
    /// The expected duration of a sync of the log.
    pub sync: Duration,
    /// A recent round trip took far longer than the median. Of a quorum: the peers
    /// without such delays are too few for a majority with this master.
    pub delayed: bool,
}

impl Latency {
    /// What it takes to hear from a majority of the `voters` even if one of the
    /// `peers` fails. Slower peers than that do not count.
    pub fn of_quorum(voters: usize, peers: &[Self], own_sync: Duration) -> Self {
        let needed = |field: fn(&Self) -> Duration| {
            let mut values: Vec<Duration> = peers.iter().map(field).collect();
            values.sort_unstable();
            values.get(voters / 2).or(values.last()).copied().unwrap_or_default()
        };
        Self {
            round_trip: needed(|peer| peer.round_trip),
            peak_round_trip: needed(|peer| peer.peak_round_trip),
            sync: needed(|peer| peer.sync).max(own_sync),
            delayed: peers.iter().filter(|peer| !peer.delayed).count() < voters / 2,
        }
    }
}

/// The timeouts that apply at one moment. Every `jitter` is from 0 to 1.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    pub heartbeat: Duration,
    /// How long a master may be silent for lack of CPU time.
    pub pause: Duration,
    election_min: Duration,
    election_max: Duration,
    round_trip: Duration,
    peak_round_trip: Duration,
    sync: Duration,
    delayed: bool,
}

impl Timeouts {
    pub fn new(timings: &Timings, latency: Latency) -> Self {
        Self {
            heartbeat: timings.heartbeat,
            pause: Duration::ZERO,
            election_min: timings.election_min,
            election_max: timings.election_max,
            round_trip: latency.round_trip.min(MAX_ROUND_TRIP),
            peak_round_trip: latency.peak_round_trip.min(MAX_ROUND_TRIP),
            sync: latency.sync.min(MAX_SYNC),
            delayed: latency.delayed,
        }
    }

    /// The same on a master that is short of CPU time.
    pub fn starved(self) -> Self {
        Self { pause: STARVED_PAUSE, ..self }
    }

    /// For a request that needs no disk, or a new connection; `floor` on one site.
    pub fn request(&self, floor: Duration) -> Duration {
        floor.max(self.round_trip * 4)
    }

    /// For two syncs in turn on different masters, as in a vote, with one to spare
    /// for a write that is in progress.
    pub fn durable(&self, floor: Duration) -> Duration {
        floor.max(self.round_trip * 2 + self.sync * 3)
    }

    /// Between two campaigns, so that the second candidate learns of the first.
    pub fn stagger(&self, floor: Duration) -> Duration {
        floor.max(self.round_trip * 2)
    }

    /// From backing a candidate until its vote request arrives: it syncs its own vote first.
    pub fn head_start(&self) -> Duration {
        (self.round_trip + self.sync) * 2
    }

    /// After a message of its leader, a follower refuses other candidates so long.
    pub fn follower_lease(&self) -> Duration {
        self.election_max.max(self.round_trip * 3).max(self.pause)
    }

    /// The follower lease while the leader's messages are often late. It is longer only if
    /// this master's other links have delays too: otherwise another leader would do better.
    pub fn lossy_lease(&self) -> Duration {
        if self.delayed { self.follower_lease().max(LOSSY_LEASE) } else { self.follower_lease() }
    }

    /// The follower lease after regular heartbeats. `None` with tuned timings: they
    /// allow for pauses that may be too rare to measure.
    pub fn short_lease(&self) -> Option<Duration> {
        let Timings { heartbeat, election_min, election_max, .. } = Timings::default();
        let is_default =
            (self.heartbeat, self.election_min, self.election_max) == (heartbeat, election_min, election_max);
        (is_default && self.pause.is_zero()).then(|| election_min.max(self.round_trip * 3))
    }

    /// From the last of regular heartbeats to a pre-vote, for a `turn` from 0 to 1. It
    /// outlasts the lease of a voter that got one heartbeat more. `None` also where
    /// elections are slow: a needless one would cost more than an early one saves.
    pub fn early_pre_vote(&self, turn: f64) -> Option<Duration> {
        let lease = self.short_lease().filter(|_| self.durable(Duration::ZERO) <= self.election_min)?;
        Some(lease + self.stagger(self.heartbeat) + self.request(self.heartbeat).mul_f64(turn))
    }

    /// How long a quorum's acknowledgement counts. It is two round trips old when the
    /// next one arrives, and a follower is silent while it syncs a vote or a
    /// truncation. The peak is used so that a sudden rise costs no election.
    pub fn leader_lease(&self) -> Duration {
        self.election_max.max(self.peak_round_trip * 4 + self.sync * 2).max(self.pause)
    }

    /// From the end of the lease to a pre-vote, and between two of them.
    pub fn pre_vote(&self, jitter: f64) -> Duration {
        self.stagger(self.election_min) + self.spread().mul_f64(jitter)
    }

    /// For an election to be decided, after so many `failed` ones in a row.
    pub fn election(&self, failed: u32, jitter: f64) -> Duration {
        let back_off = |base: Duration| Backoff::new(base, MAX_BACKOFF / 2).delay(failed.min(MAX_DOUBLINGS)).max(base);
        back_off(self.durable(self.election_min)) + back_off(self.spread().max(self.sync)).mul_f64(jitter)
    }

    /// From the last message of a leader to the first of its successor, with one split vote.
    pub fn leader_change(&self) -> Duration {
        let elections = self.election(0, 1.0) + self.election(1, 1.0);
        MIN_LEADER_CHANGE.max(self.lossy_lease() + self.pre_vote(1.0) + elections)
    }

    fn spread(&self) -> Duration {
        self.request(self.election_max.saturating_sub(self.election_min))
    }
}
