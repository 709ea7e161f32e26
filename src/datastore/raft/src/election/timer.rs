//! When a follower campaigns, and when a leader without a quorum falls silent.
//! Pure state machines: time and randomness are arguments.

use std::time::Duration;

use barque_store::MasterId;
use tokio::time::Instant;

use crate::election::regularity::Regularity;
use crate::election::timeouts::Timeouts;
use crate::types::Vote;

/// What a master is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Any leader: it has just started.
    Started,
    /// The next message of its leader.
    Following,
    /// The successor of a leader that has given up its lease.
    Released,
    /// The result of an election, after so many that had none.
    Electing { failed: u32 },
}

/// The election timer and the follower's lease.
#[derive(Debug)]
pub(crate) struct ElectionTimer {
    vote: Option<Vote>,
    phase: Phase,
    /// The last change of the vote, or message of the leader.
    since: Instant,
    /// The last pre-vote after that.
    campaigned: Option<Instant>,
    /// Until when another candidate goes first.
    yields_until: Option<Instant>,
    pub regularity: Regularity,
}

impl ElectionTimer {
    pub fn new(now: Instant, vote: Option<Vote>) -> Self {
        Self {
            vote,
            phase: Phase::Started,
            since: now,
            campaigned: None,
            yields_until: None,
            regularity: Regularity::new(now),
        }
    }

    /// Takes in the current vote, and when the leader was last heard.
    pub fn observe(&mut self, now: Instant, vote: Option<Vote>, heard: Option<Instant>) {
        if vote != self.vote {
            let phase = match self.phase {
                _ if vote.is_some_and(|vote| vote.committed) => Phase::Following,
                Phase::Electing { failed } => Phase::Electing { failed: failed.saturating_add(1) },
                _ => Phase::Electing { failed: 0 },
            };
            (self.vote, self.phase) = (vote, phase);
            (self.since, self.campaigned, self.yields_until) = (now, None, None);
        }
        if let Some(heard) = heard.filter(|heard| *heard > self.since) {
            (self.since, self.campaigned, self.yields_until) = (heard, None, None);
            if self.phase == Phase::Started {
                self.phase = Phase::Following;
            }
        }
    }

    /// Ends the lease of a leader that transfers leadership, or whose process is gone.
    pub fn release(&mut self, leader: &Vote) {
        if self.phase == Phase::Following && self.vote.as_ref() == Some(leader) {
            self.phase = Phase::Released;
        }
    }

    /// The follower lease, unless heartbeats have been regular.
    pub fn full_lease(&self, timeouts: &Timeouts) -> Duration {
        if self.regularity.is_lossy(self.vote) { timeouts.lossy_lease() } else { timeouts.follower_lease() }
    }

    /// Whether candidates are refused because there is a leader.
    pub fn is_leased(&self, now: Instant, timeouts: &Timeouts) -> bool {
        let short = timeouts.short_lease().filter(|_| self.regularity.is_regular(self.vote));
        self.phase == Phase::Following && now < self.since + short.unwrap_or_else(|| self.full_lease(timeouts))
    }

    /// When the first pre-vote is due if regular heartbeats have stopped. Followers
    /// go in the order of the `voters`: random times this close would split votes.
    pub fn early_deadline(&self, timeouts: &Timeouts, id: MasterId, voters: &[MasterId]) -> Option<Instant> {
        if self.phase != Phase::Following || self.campaigned.is_some() || !self.regularity.is_regular(self.vote) {
            return None;
        }
        let leader = MasterId(self.vote?.leader_id.voted_for);
        let followers = || voters.iter().copied().filter(|voter| *voter != leader);
        let turn = followers().position(|voter| voter == id)? as f64 / followers().count() as f64;
        Some(self.after_yielding(self.since + timeouts.early_pre_vote(turn)?, timeouts, turn))
    }

    /// When the next pre-vote is due. Pre-votes that fail cause no backoff: they
    /// disturb nobody, and a healed partition should have a leader soon.
    pub fn deadline(&self, timeouts: &Timeouts, is_sole_voter: bool, jitter: f64) -> Instant {
        let due = match (self.campaigned, self.phase) {
            (Some(at), _) => at + timeouts.pre_vote(jitter),
            (None, Phase::Electing { failed }) => self.since + timeouts.election(failed, jitter),
            (None, _) if is_sole_voter => self.since,
            (None, Phase::Following) => self.since + self.full_lease(timeouts) + timeouts.pre_vote(jitter),
            (None, Phase::Started | Phase::Released) => self.since + timeouts.pre_vote(jitter),
        };
        self.after_yielding(due, timeouts, jitter)
    }

    fn after_yielding(&self, due: Instant, timeouts: &Timeouts, jitter: f64) -> Instant {
        self.yields_until.map_or(due, |until| due.max(until + timeouts.head_start().mul_f64(jitter)))
    }

    /// Gives a candidate that this master backs a head start, or the vote would split.
    /// Only the first gets one: a candidate that cannot win must not block the others.
    pub fn yield_to_candidate(&mut self, now: Instant, timeouts: &Timeouts) {
        self.yields_until.get_or_insert(now + timeouts.head_start());
    }

    pub fn is_yielding(&self, now: Instant) -> bool {
        self.yields_until.is_some_and(|until| now < until)
    }

    pub fn campaigned(&mut self, now: Instant) {
        self.campaigned = Some(now);
    }
}

/// Raft's check-quorum rule. A leader that is heard but hears nobody would keep its
/// followers from electing another. So it pauses its heartbeats for as long as they
/// need to start an election, probes for as long, and so on.
#[derive(Debug, Default)]
pub(crate) struct QuorumCheck<A> {
    acknowledged: A,
    /// When that was first seen: time in which the leader did not run, and so sent
    /// nothing, is not held against its followers.
    since: Option<Instant>,
}

impl<A: PartialEq> QuorumCheck<A> {
    /// Whether to send a heartbeat, given the last one that a quorum has acknowledged.
    pub fn sends(&mut self, now: Instant, acknowledged: A, timeouts: &Timeouts) -> bool {
        if acknowledged != self.acknowledged {
            *self = Self { acknowledged, since: None };
        }
        let silence = now - *self.since.get_or_insert(now) + timeouts.heartbeat;
        let pause = timeouts.follower_lease() + timeouts.pre_vote(1.0);
        silence.checked_sub(timeouts.leader_lease()).is_none_or(|lost| lost.as_nanos() / pause.as_nanos() % 2 == 1)
    }
}
