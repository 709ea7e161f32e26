//! Election timers and leases that follow the measured latency.
//!
//! openraft's timings are fixed when it starts, and each has two uses: the heartbeat
//! interval is also the deadline of a heartbeat, the shortest election timeout that of
//! a vote, and the longest is the lease. No setting suits both a fast failover and a
//! slow disk. So openraft gets generous deadlines and no timers, and this module decides
//! when to campaign and whom to refuse. Safety depends on none of it: openraft still
//! compares terms and logs, and no read relies on a lease.
//!
//! A silent leader is replaced after the followers' lease *plus* an election timeout:
//! a candidate that came earlier would be refused by those who heard the leader last.
//! Both are shorter while heartbeats have been regular, and the lease is longer under
//! packet loss: see [`regularity`].
//! `tests/it/ticks.rs` checks what this assumes of openraft.

pub(crate) mod regularity;
#[cfg(test)]
mod tests;
pub(crate) mod timeouts;
pub(crate) mod timer;

use barque_store::MasterId;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use openraft::type_config::alias::InstantOf;
use parking_lot::MutexGuard;
use tokio::time::Instant;

use crate::election::timeouts::{Latency, Timeouts};
use crate::election::timer::ElectionTimer;
use crate::store::Core;
use crate::types::{NOBODY, TypeConfig};

type C = TypeConfig;

impl Core {
    /// The timeouts for what needs a quorum.
    pub(crate) fn timeouts(&self) -> Timeouts {
        let voters = self.voters();
        let links = voters.iter().filter_map(|id| self.links.get(*id));
        let peers: Vec<Latency> = links.filter(|link| link.is_up()).map(|link| link.latency.get()).collect();
        // The sync in progress counts: it may be the first slow one.
        let sync = self.log.writing_for().max(self.log.sync_time().unwrap_or_default().expected());
        let timeouts = Timeouts::new(&self.timings, Latency::of_quorum(voters.len(), &peers, sync));
        if self.is_short_of_cpu() { timeouts.starved() } else { timeouts }
    }

    /// The timeouts for a leadership transfer. A slow disk counts only if both masters
    /// have one: writes must not wait for the disk that the transfer is to get away
    /// from, nor for a transferee that is slower than the leader.
    pub(crate) fn transfer_timeouts(&self, transferee: MasterId) -> Timeouts {
        let link = self.links.get(transferee);
        let (peer, peer_sync) = link.map(|link| (link.latency.get(), link.latency.last_sync())).unwrap_or_default();
        let sync = peer_sync.min(self.log.sync_time().unwrap_or_default().last);
        Timeouts::new(&self.timings, Latency { sync, ..peer })
    }

    /// The election timer, brought up to date.
    pub(crate) fn election_timer(&self) -> MutexGuard<'_, ElectionTimer> {
        let mut timer = self.election.lock();
        let heard = *self.followed.lock();
        timer.observe(Instant::now(), self.log.vote(), heard);
        timer
    }

    /// When this master's next pre-vote is due.
    pub(crate) fn election_deadline(&self, timeouts: &Timeouts, jitter: f64) -> Instant {
        let voters = self.voters();
        let timer = self.election_timer();
        let due = timer.deadline(timeouts, voters == [self.id], jitter);
        timer.early_deadline(timeouts, self.id, &voters).map_or(due, |early| early.min(due))
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.voters() == [self.id]
    }

    /// On a leader: when the last message was sent that a quorum has acknowledged.
    pub(crate) fn quorum_acknowledged(&self) -> Option<InstantOf<C>> {
        self.raft.metrics().borrow_watched().last_quorum_acked.map(|at| *at)
    }

    /// Whether this master has a quorum behind it. Without one it proposes nothing, so
    /// that writes fail with a definite result.
    pub(crate) fn has_quorum_lease(&self) -> bool {
        let age = self.quorum_acknowledged().map(|at| at.elapsed());
        // The first comparison spares most writes the second.
        age.is_some_and(|age| age < self.timings.election_max || age < self.timeouts().leader_lease())
            || self.is_sole_voter()
    }

    fn has_live_leader(&self) -> bool {
        let timeouts = self.timeouts();
        let is_leased = self.election_timer().is_leased(Instant::now(), &timeouts);
        is_leased || self.follows(self.id).is_some() && self.has_quorum_lease()
    }

    pub(crate) fn yield_to_candidate(&self) {
        let timeouts = self.timeouts();
        self.election_timer().yield_to_candidate(Instant::now(), &timeouts);
    }

    /// Starts a pre-vote, which disturbs nobody who hears a leader.
    pub(crate) async fn campaign(&self) -> Result<(), Fatal<C>> {
        self.election_timer().campaigned(Instant::now());
        let vote = self.vote();
        if vote.committed {
            // This only ends openraft's own lease. None but the transferee can refuse it.
            let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, NOBODY, None)).await?;
        }
        self.raft.trigger().elect(true).await
    }

    /// Answers a pre-vote by Raft's rules, with the adaptive lease in place of openraft's.
    pub(crate) async fn handle_pre_vote(&self, request: VoteRequest<C>) -> Result<VoteResponse<C>, RaftError<C>> {
        let (vote, last_log_id) = (request.vote, request.last_log_id);
        let own = self.raft.pre_vote(request).await?;
        let vote_granted = vote >= own.vote && last_log_id >= own.last_log_id && !self.has_live_leader();
        if vote_granted {
            self.yield_to_candidate();
        }
        Ok(VoteResponse { vote_granted, ..own })
    }

    /// The same for a vote. A leadership transfer overrides the lease of the leader that
    /// authorized it and of earlier ones. A delayed one never overrides a later leader's.
    pub(crate) async fn handle_vote(&self, request: VoteRequest<C>) -> Result<VoteResponse<C>, RaftError<C>> {
        let own = self.log.vote();
        let term = own.map_or(0, |vote| vote.leader_id.term);
        let is_authorized = request.leadership_transfer_from.is_some_and(|from| from.leader_id.term >= term);
        if !is_authorized && self.has_live_leader() {
            return Ok(VoteResponse { vote_granted: false, ..self.raft.pre_vote(request).await? });
        }
        // openraft waives its own lease for the vote that is named here, and changes no
        // other rule. So a leader that was accepted since `own` was read keeps its lease.
        self.raft.vote(VoteRequest { leadership_transfer_from: own, ..request }).await
    }
}
