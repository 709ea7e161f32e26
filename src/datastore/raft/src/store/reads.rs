//! Coalesced read indexes: all readers that wait when a round starts share
//! it, and nobody joins a round that has started. On a follower a round is
//! one question to the leader, and the question is the follower's
//! acknowledgement: it names the term in which it follows the leader. The
//! leader asks only as many other voters as are missing from a majority: none,
//! if there are three.
//!
//! Why no answer is too old: the leader takes the index of the last committed
//! entry, one of its own term, while its vote is still for itself. That covers
//! everything that was acknowledged before the readers joined, unless somebody
//! else had been elected in a later term by then, with the votes of a majority.
//! But the masters that count as following this leader are a majority, too (in a
//! joint membership of each set), and two majorities share a voter. Each of them
//! had its vote for this leader in this term after the readers had joined, and
//! votes never go back: none had voted for anybody later.
//!
//! So it does not matter how late a question arrives, or how often: it tells of
//! the time when it was asked, and the answer serves only readers who had joined
//! before that. A master names the vote in its log, which is there before a
//! candidate hears of it, and not what is published about leaders, which lags.
//! Learners, and those who have not heard of the term yet, may ask, but do not
//! count.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use barque_faults::{Bug, Place};
use barque_proto::v1::ReadIndexRequest;
use barque_raft_model::epoch::Epoch;
use barque_raft_model::majority;
use barque_store::trace::{self, SpanContext};
use barque_store::{MasterId, Revision, StoreError};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::raft::linearizable_read::LinearizerOption;
use openraft::{RaftState, ServerState};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::debug;

use crate::store::Core;
use crate::store::company::Company;
use crate::store::propose::traces_header;
use crate::types::{Membership, TypeConfig, term_of};

/// Rounds under way at once. With fewer of them readers wait longer for theirs
/// to start, and more of them share it.
const ROUNDS_IN_FLIGHT: usize = 4;
/// Readers that wait for a round to start.
const WAITING_READERS: usize = 65_536;
/// Longest wait of a round for readers who are about to join.
const COMPANY_PATIENCE: Duration = Duration::from_millis(2);
/// Pause before the next attempt, unless the leader changes sooner.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// For one round on one site.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a round waits for a connection to the leader.
const CONNECT_PATIENCE: Duration = Duration::from_millis(50);
/// How long a leader waits for the few voters that it needs, before it asks all
/// of them.
const ANSWER_PATIENCE: Duration = Duration::from_millis(10);
/// How long a round waits for this replica to catch up, before its readers
/// ask again.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Somebody who waits for a round.
pub(crate) struct Reader {
    /// Is told whether the state here is new enough.
    answer: oneshot::Sender<bool>,
    trace: Option<SpanContext>,
}

/// The readers that wait.
pub(crate) struct Rounds {
    queue: mpsc::Sender<Reader>,
    company: Company,
    /// Voters that did not answer in time, the last one at the end.
    late: Mutex<Vec<u64>>,
}

impl Rounds {
    pub fn new() -> (Self, mpsc::Receiver<Reader>) {
        let (queue, readers) = mpsc::channel(WAITING_READERS);
        (Self { queue, company: Company::within(COMPANY_PATIENCE), late: Mutex::default() }, readers)
    }

    /// Takes part in the next round; if it succeeds, the state here is new
    /// enough.
    async fn join(&self) -> bool {
        let (answer, answered) = oneshot::channel();
        let reader = Reader { answer, trace: trace::current() };
        self.company.announce();
        self.queue.send(reader).await.is_ok() && answered.await.unwrap_or(false)
    }

    /// Voters in the order in which they are asked: a slow one delays only the
    /// rounds that find out.
    fn in_turn(&self, voters: impl Iterator<Item = u64>) -> Vec<u64> {
        let mut voters: Vec<u64> = voters.collect();
        let late = self.late.lock();
        voters.sort_by_key(|id| late.iter().position(|other| other == id));
        voters
    }

    fn ask_last(&self, silent: &[u64]) {
        let mut late = self.late.lock();
        late.retain(|id| !silent.contains(id));
        late.extend(silent);
    }
}

/// Runs the rounds.
pub(crate) async fn run(core: Arc<Core>, mut readers: mpsc::Receiver<Reader>) {
    let slots = Arc::new(Semaphore::new(ROUNDS_IN_FLIGHT));
    let mut was_shared = false;
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Some(first) = readers.recv().await else { return };
        if was_shared {
            core.reads.company.come().await;
        }
        let mut waiting = vec![first];
        while let Ok(next) = readers.try_recv() {
            waiting.push(next);
        }
        was_shared = waiting.len() > 1;
        let core = Arc::clone(&core);
        // The leader's part shows in one of the traces that share it.
        let trace = waiting.iter().find_map(|reader| reader.trace);
        tokio::spawn(async move {
            barque_faults::reach(Place::ReadRound);
            core.contact.lock().begin_read(Instant::now());
            let asked = core.leadership.borrow().leader;
            let mut watched = core.leadership.subscribe();
            let index = tokio::select! {
                index = core.round(trace) => index,
                () = core.round_expired() => None,
                // A leader that was overtaken may never answer.
                _ = watched.wait_for(|now| now.leader.is_some() && now.leader != asked) => None,
            };
            barque_faults::reach(Place::ReadConfirmed);
            let index = index.map(|index| barque_faults::earlier(Bug::ReusedReadIndex, index));
            drop(slot);
            // One look at the state for all of them, not one for each.
            let is_fresh = match index {
                Some(_) if barque_faults::bug(Bug::ReadNotApplied) => true,
                Some(next) => core.wait_applied(next, Instant::now() + CATCH_UP).await,
                None => false,
            };
            core.contact.lock().end_read(Instant::now(), is_fresh);
            for reader in waiting {
                // It may have given up.
                let _ = reader.answer.send(is_fresh);
            }
        });
    }
}

/// What a leader finds in its core.
struct Lead {
    term: u64,
    /// One more than the index of the last committed entry.
    next: u64,
    membership: Arc<Membership>,
}

impl Lead {
    /// `None` if this master does not lead, or does not know yet what is
    /// committed: a new leader learns that with the first entry of its term.
    fn of(state: &RaftState<TypeConfig>, id: MasterId) -> Option<Self> {
        let vote = state.vote_ref();
        let committed = state.local_committed()?;
        // After a restart the vote alone would not say that it leads.
        let leads = state.server_state == ServerState::Leader && vote.committed && vote.leader_id.voted_for == id.0;
        (leads && term_of(committed) == vote.leader_id.term).then(|| Self {
            term: vote.leader_id.term,
            next: committed.index + 1,
            membership: Arc::clone(state.membership_state.effective()),
        })
    }
}

/// Those of the `voters`, the first ones if possible, that make a majority of
/// each set together with the masters that are `known` to follow.
fn missing(sets: &[BTreeSet<u64>], known: &[u64], voters: Vec<u64>) -> Vec<u64> {
    let mut missing: Vec<u64> = Vec::new();
    for voter in voters.into_iter().filter(|id| !known.contains(id)) {
        let lacks = |set: &BTreeSet<u64>| {
            let follow = set.iter().filter(|id| known.contains(id) || missing.contains(id)).count();
            follow < majority(set.len())
        };
        if sets.iter().any(|set| set.contains(&voter) && lacks(set)) {
            missing.push(voter);
        }
    }
    missing
}

/// Strikes out those who answer that they follow; whether nobody is left.
async fn hear(answers: &mut FuturesUnordered<impl Future<Output = Option<u64>>>, silent: &mut Vec<u64>) -> bool {
    while let Some(follower) = answers.next().await {
        silent.retain(|id| Some(*id) != follower);
    }
    silent.is_empty()
}

impl Core {
    /// Completes when a round has taken too long. Only a slow round looks at the latency.
    async fn round_expired(&self) {
        sleep(ROUND_TIMEOUT).await;
        let timeouts = self.timeouts();
        sleep(timeouts.request(timeouts.pause).saturating_sub(ROUND_TIMEOUT)).await;
    }

    async fn round(&self, trace: Option<SpanContext>) -> Option<u64> {
        let leader = self.leadership.borrow().leader?;
        if leader == self.id {
            return self.read_index(None).await;
        }
        let link = self.links.get(leader)?;
        if !link.comes_up(CONNECT_PATIENCE).await {
            return None;
        }
        let request = ReadIndexRequest { follows_term: self.follows(leader) };
        match link.read_index(request, traces_header(&[trace])).await {
            // In another epoch the numbers mean something else.
            Ok(reply) if Epoch::of(reply.term) != self.epoch => None,
            Ok(reply) => Some(reply.index),
            Err(status) => {
                debug!(%status, "the leader did not confirm a read");
                None
            }
        }
    }

    /// The term in which this master follows another one, by its vote.
    pub(crate) fn follows(&self, leader: MasterId) -> Option<u64> {
        let vote = self.log.vote()?;
        (vote.committed && vote.leader_id.voted_for == leader.0).then_some(vote.leader_id.term)
    }

    /// On the leader: the log index before which everything must be applied
    /// where somebody reads. `asker` is who asks for it, and the term in which it
    /// follows this master.
    pub(crate) async fn read_index(&self, asker: Option<(MasterId, u64)>) -> Option<u64> {
        let Some(lead) = self.lead().await else { return self.ask_all().await };
        let mut known = vec![self.id.0];
        known.extend(asker.filter(|(_, term)| *term == lead.term).map(|(id, _)| id.0));
        let voters = self.reads.in_turn(lead.membership.voter_ids());
        let mut silent = missing(lead.membership.get_joint_config(), &known, voters);
        if barque_faults::bug(Bug::OldAcknowledgement) && self.leadership.borrow().established {
            silent.clear();
        }
        let mut answers: FuturesUnordered<_> = silent.iter().map(|id| self.ask_whether(*id, lead.term)).collect();
        if let Ok(true) = timeout(ANSWER_PATIENCE, hear(&mut answers, &mut silent)).await {
            return Some(lead.next);
        }
        self.reads.ask_last(&silent);
        tokio::select! {
            true = hear(&mut answers, &mut silent) => Some(lead.next),
            index = self.ask_all() => index,
        }
    }

    async fn lead(&self) -> Option<Lead> {
        let (answer, answered) = oneshot::channel();
        let id = self.id;
        let look = move |state: &RaftState<TypeConfig>| {
            // Whoever asks may have given up.
            let _ = answer.send(Lead::of(state, id));
        };
        self.raft.external_request(look).await.ok()?;
        answered.await.ok().flatten()
    }

    /// Gives the voter back if it follows this master in a term.
    async fn ask_whether(&self, voter: u64, term: u64) -> Option<u64> {
        let reply = self.links.get(MasterId(voter))?.follows().await.ok()?;
        (reply.term == Some(term)).then_some(voter)
    }

    /// A read index for which Raft sends heartbeats to all.
    async fn ask_all(&self) -> Option<u64> {
        // No earlier acknowledgement counts, however recent.
        let fresh = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(self.timeouts().leader_lease());
        match self.raft.get_read_linearizer(fresh).await {
            Ok(linearizer) => Some(linearizer.read_log_id().index() + 1),
            Err(error) => {
                debug!(%error, "a read was not confirmed");
                None
            }
        }
    }

    /// See `Store::read_barrier`.
    pub(crate) async fn read_barrier(&self, wait: Duration) -> Result<Revision, StoreError> {
        let deadline = Instant::now() + wait;
        let mut leadership = self.leadership.subscribe();
        if barque_faults::bug(Bug::StaleRead) && leadership.borrow().leader != Some(self.id) {
            return Ok(self.view.revision());
        }
        loop {
            self.check_alive()?;
            leadership.borrow_and_update();
            match timeout_at(deadline, self.reads.join()).await {
                Ok(true) => return Ok(self.view.revision()),
                Ok(false) if Instant::now() < deadline => {
                    let pause = deadline.min(Instant::now() + RETRY_PAUSE);
                    let _ = timeout_at(pause, leadership.changed()).await;
                }
                _ => return Err(StoreError::ReadTimeout),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_those_are_asked_that_are_missing_from_a_majority() {
        let check = |sets: &[&[u64]], known: &[u64], expected: &[u64]| {
            let sets: Vec<BTreeSet<u64>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
            assert_eq!(missing(&sets, known, vec![1, 2, 3, 4, 5]), expected, "{known:?} follow, of {sets:?}");
        };
        check(&[&[1]], &[1], &[]);
        check(&[&[1, 2, 3]], &[1, 3], &[]);
        check(&[&[1, 2, 3]], &[1], &[2]);
        // A learner has no vote.
        check(&[&[1, 2, 3]], &[1, 9], &[2]);
        check(&[&[1, 2, 3, 4]], &[1, 2], &[3]);
        check(&[&[1, 2, 3, 4, 5]], &[1, 2], &[3]);
        check(&[&[1, 2, 3, 4, 5]], &[1], &[2, 3]);
        // A leader that is being removed has none either.
        check(&[&[2, 3, 4]], &[1, 2], &[3]);
        // A joint membership needs a majority of both sets.
        check(&[&[1, 2, 3], &[3, 4, 5]], &[1, 2], &[3, 4]);
    }

    #[test]
    fn who_was_late_is_asked_last() {
        let (rounds, _readers) = Rounds::new();
        assert_eq!(rounds.in_turn(1..=4), [1, 2, 3, 4]);
        rounds.ask_last(&[1]);
        rounds.ask_last(&[3]);
        assert_eq!(rounds.in_turn(1..=4), [2, 4, 1, 3]);
        rounds.ask_last(&[1]);
        assert_eq!(rounds.in_turn(1..=4), [2, 4, 3, 1]);
    }
}
