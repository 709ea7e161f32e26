//! The way of a write, from a caller on any master into the log and back.
//!
//! A caller's loop finds the leader and hands the transaction to one of two
//! batchers: one makes log entries of everything that waits while earlier
//! entries are under way, the other forwards to the leading master. What is
//! surely not in any log is told apart from what may be; the latter is only
//! ever repeated under its request id, and `apply` settles it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use barque_faults::{Bug, Place};
use barque_model::backoff::Backoff;
use barque_proto::v1::Envelope;
use barque_store::trace::{self, SpanContext};
use barque_store::{MasterId, StoreError, Term, Txn, TxnOutcome, codec};
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tonic::metadata::{Ascii, MetadataValue};
use tracing::debug;

use crate::options::Bounds;
use crate::peers::network::content;
use crate::state::awaited::Place as Waiter;
use crate::store::Core;
use crate::store::company::Company;
use crate::store::pace::{Pace, Room};
use crate::store::quota::{Admission, InFlight, Reservation};
use crate::types::{Batch, size_of};

/// Delays before looking for the leader again, unless it changes sooner. A new
/// leader takes writes a moment after it is known.
const RETRY: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(10));
/// Longest wait of a batch for transactions that are about to join it.
const COMPANY_PATIENCE: Duration = Duration::from_millis(10);
/// Forwarded requests under way at once.
const FORWARDS_IN_FLIGHT: usize = 16;
/// Replies kept at once for callers whom the log has not told yet.
const REPLIES_KEPT: usize = 256;
/// How long a forwarded request waits for a connection.
const CONNECT_PATIENCE: Duration = Duration::from_millis(50);
/// What is left of the deadline is shortened by this for the leader, so that
/// its answer arrives in time.
const FORWARD_MARGIN: Duration = Duration::from_millis(5);

/// What became of one attempt.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Attempt {
    /// Applied; and the local state must contain the entry before this one
    /// (that is, one more than the entry's own index) to show it.
    Done(TxnOutcome, u64),
    /// Surely in no log.
    NotProposed,
    /// Perhaps in a log.
    Unknown,
    /// Surely in no log, and trying again there is pointless now.
    Refused(Refusal),
}

impl Attempt {
    /// The log index before which everything must be in the local state for a
    /// caller to go on; 0 if that does not matter.
    fn next_index(&self) -> u64 {
        match self {
            Self::Done(_, next_index) => *next_index,
            _ => 0,
        }
    }

    /// Without the objects, for a master that has them itself.
    pub fn lean(mut self) -> Self {
        match &mut self {
            Self::Done(TxnOutcome::Committed { results, .. }, _) => {
                for result in results {
                    result.record = None;
                }
            }
            Self::Done(TxnOutcome::PreconditionFailed { current, .. }, _) => *current = None,
            _ => {}
        }
        self
    }
}

/// Why an attempt was refused for good.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Refusal {
    Overloaded,
    DiskFull(String),
    ShuttingDown,
    Failed(String),
}

impl From<Refusal> for StoreError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Overloaded => Self::Overloaded,
            Refusal::DiskFull(text) => Self::DiskFull(text),
            Refusal::ShuttingDown => Self::ShuttingDown,
            Refusal::Failed(text) => Self::Internal(text),
        }
    }
}

/// Transactions on their way to the leader; the flag tells a repetition.
#[derive(Serialize, Deserialize)]
pub(crate) struct ForwardRequest {
    pub wait_ms: u64,
    pub txns: Vec<(Txn, bool)>,
}

/// One result per transaction.
#[derive(Serialize, Deserialize)]
pub(crate) struct ForwardReply {
    pub results: Vec<Attempt>,
}

const WAITING: u8 = 0;
const TAKEN: u8 = 1;
const CANCELLED: u8 = 2;

/// What waits in a batcher's queue: the transaction of a caller here, or those
/// that another master forwards together. These stay together, and are answered
/// at once.
pub(crate) struct Pending {
    /// The flag tells a repetition.
    txns: Vec<(Txn, bool)>,
    deadline: Instant,
    state: Arc<AtomicU8>,
    /// Where in a trace it belongs.
    trace: Option<SpanContext>,
    /// For one result per transaction.
    answer: oneshot::Sender<Vec<Attempt>>,
}

impl Pending {
    /// Whether the caller still waits; it cannot withdraw afterwards.
    fn take(&self) -> bool {
        self.state.compare_exchange(WAITING, TAKEN, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Gives the same result to all.
    fn answer(self, attempt: Attempt) {
        // The caller may have given up.
        let _ = self.answer.send(vec![attempt; self.txns.len()]);
    }

    /// Whether the scheduler, a controller or the session server writes. They propose
    /// several transactions in a row, such as a Pod's status and its Events, and the
    /// first would leave alone. A client's lone write has nothing to wait for.
    fn is_of_controller(&self) -> bool {
        self.txns.iter().any(|(txn, _)| txn.actor_term.is_some())
    }

    fn bytes(&self) -> usize {
        self.txns.iter().map(|(txn, _)| size_of(txn)).sum()
    }
}

/// The way into a batcher.
#[derive(Clone)]
pub(crate) struct Queue {
    /// Bounded by `room`.
    sender: mpsc::UnboundedSender<(Pending, OwnedSemaphorePermit)>,
    /// For transactions, however many come together.
    room: Arc<Semaphore>,
    company: Arc<Company>,
}

/// The batcher's end of a [`Queue`].
pub(crate) struct Arrivals {
    receiver: mpsc::UnboundedReceiver<(Pending, OwnedSemaphorePermit)>,
    room: Arc<Semaphore>,
    company: Arc<Company>,
    length: usize,
}

impl Queue {
    /// A queue for so many transactions.
    pub fn new(length: usize) -> (Self, Arrivals) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(length));
        let company = Arc::new(Company::within(COMPANY_PATIENCE));
        (
            Self { sender, room: Arc::clone(&room), company: Arc::clone(&company) },
            Arrivals { receiver, room, company, length },
        )
    }

    /// Takes all of it or nothing.
    fn push(&self, pending: Pending) -> Result<(), Refusal> {
        let count = u32::try_from(pending.txns.len()).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.room).try_acquire_many_owned(count).map_err(|_| Refusal::Overloaded)?;
        if pending.is_of_controller() {
            self.company.announce_anew();
        } else {
            self.company.announce();
        }
        self.sender.send((pending, room)).map_err(|_| Refusal::ShuttingDown)
    }
}

impl Arrivals {
    /// Waits until there are transactions, and until they may leave.
    async fn next_batch(&mut self, pace: &mut Pace, bounds: &Bounds) -> Option<(Vec<Pending>, Room)> {
        let (first, _) = self.receiver.recv().await?;
        // Not before: when nothing is to be written, all of it can be had.
        let room = pace.room(first.txns.len() + self.len()).await?;
        let waiting = first.txns.len() + self.len();
        if pace.wants_company(waiting) || (first.is_of_controller() && waiting < bounds.entry_txns) {
            self.company.come().await;
        }
        let batch = gather(first, self, bounds.entry_txns, bounds.entry_bytes);
        pace.left(batch.iter().map(|pending| pending.txns.len()).sum());
        Some((batch, room))
    }

    fn try_recv(&mut self) -> Option<Pending> {
        self.receiver.try_recv().ok().map(|(pending, _room)| pending)
    }

    /// Transactions that wait.
    fn len(&self) -> usize {
        self.length - self.room.available_permits()
    }
}

impl Core {
    /// See `Store::propose`.
    pub(crate) async fn propose(&self, txn: Txn, wait: Duration) -> Result<TxnOutcome, StoreError> {
        barque_faults::reach(Place::Propose);
        let deadline = Instant::now() + wait;
        let bytes = size_of(&txn);
        if bytes > self.bounds.txn_bytes {
            return Err(StoreError::TooLarge { bytes, limit: self.bounds.txn_bytes });
        }
        let mut perhaps = false;
        // Once another master has been asked, the outcome may come with the log.
        let mut place: Option<Waiter> = None;
        let mut leadership = self.leadership.subscribe();
        let mut pause = RETRY.initial;
        loop {
            if let Err(stopped) = self.check_alive() {
                // What may be in a log already must not be called undone.
                return Err(if perhaps { StoreError::OutcomeUnknown } else { stopped });
            }
            let now = *leadership.borrow_and_update();
            if let Some(stale) = stale_term(&txn, now.term)
                && !perhaps
            {
                return Ok(stale);
            }
            let attempt = match now.leader {
                Some(leader) => {
                    let queue = if leader == self.id { &self.local } else { &self.forward };
                    if leader != self.id && !self.own.witness {
                        place.get_or_insert_with(|| self.state.awaited().register(txn.request_id));
                    }
                    let attempt = attempt(queue, vec![(txn.clone(), perhaps)], deadline);
                    let mut watched = leadership.clone();
                    let overtaken = watched.wait_for(|l| l.term != now.term || l.leader != now.leader);
                    let answer = attempt.unless(async { drop(overtaken.await) });
                    tokio::select! {
                        biased;
                        outcome = applied_here(&mut place) => return Ok(outcome),
                        answers = answer => answers.into_iter().next().unwrap_or(Attempt::Unknown),
                    }
                }
                None => Attempt::NotProposed,
            };
            match attempt {
                Attempt::Done(outcome, next_index) => {
                    let caught_up = tokio::select! {
                        biased;
                        outcome = applied_here(&mut place) => return Ok(outcome),
                        caught_up = self.wait_applied(next_index, deadline) => caught_up,
                    };
                    if !caught_up {
                        return Err(StoreError::OutcomeUnknown);
                    }
                    // It came with a snapshot. What the leader left out of its
                    // reply is remembered here as well.
                    let remembered = place.and_then(|_| self.view.first_outcome(txn.request_id));
                    return Ok(remembered.unwrap_or(outcome));
                }
                // If it is the leader that stops, its successor will take it; if it
                // is this master, the next turn says so.
                Attempt::NotProposed | Attempt::Refused(Refusal::ShuttingDown) => {}
                Attempt::Refused(refusal) => {
                    return Err(if perhaps { StoreError::OutcomeUnknown } else { refusal.into() });
                }
                Attempt::Unknown if barque_faults::bug(Bug::UnknownIsRefused) => return Err(StoreError::Overloaded),
                Attempt::Unknown => perhaps = true,
            }
            if Instant::now() >= deadline {
                return Err(if perhaps { StoreError::OutcomeUnknown } else { StoreError::NoLeader });
            }
            let changed = timeout_at(deadline.min(Instant::now() + pause), leadership.changed());
            let changed = tokio::select! {
                biased;
                // It may be in the log already, and committed.
                outcome = applied_here(&mut place) => return Ok(outcome),
                changed = changed => changed,
            };
            pause = if changed.is_ok() { RETRY.initial } else { RETRY.next(pause) };
        }
    }

    /// An attempt on behalf of another master: here or not at all. The flags
    /// tell repetitions. Gives one result per transaction.
    pub(crate) async fn attempt_here(&self, txns: Vec<(Txn, bool)>, deadline: Instant) -> Vec<Attempt> {
        let leadership = *self.leadership.borrow();
        if leadership.leader != Some(self.id) {
            return vec![Attempt::NotProposed; txns.len()];
        }
        let mut watched = self.leadership.subscribe();
        let overtaken = watched.wait_for(|l| l.term != leadership.term || l.leader != leadership.leader);
        attempt(&self.local, txns, deadline).unless(async { drop(overtaken.await) }).await
    }

    /// Waits until the local state shows everything before a log index.
    pub(crate) async fn wait_applied(&self, next_index: u64, deadline: Instant) -> bool {
        let mut applied = self.state.applied();
        let enough = applied.wait_for(|point| point.next_index >= next_index);
        matches!(timeout_at(deadline, enough).await, Ok(Ok(_)))
    }
}

/// The outcome of a transaction as this replica applied it.
async fn applied_here(place: &mut Option<Waiter>) -> TxnOutcome {
    match place {
        Some(place) => place.outcome().await,
        None => std::future::pending().await,
    }
}

/// One attempt through a queue.
fn attempt(queue: &Queue, txns: Vec<(Txn, bool)>, deadline: Instant) -> Waiting {
    let state = Arc::new(AtomicU8::new(WAITING));
    let (answer, answered) = oneshot::channel();
    let count = txns.len();
    let pending = Pending { txns, deadline, state: Arc::clone(&state), trace: trace::current(), answer };
    Waiting { state, count, queued: queue.push(pending), answered, deadline }
}

fn stale_term(txn: &Txn, now: Term) -> Option<TxnOutcome> {
    if barque_faults::bug(Bug::Unfenced) {
        return None;
    }
    txn.actor_term.filter(|term| *term < now).map(|_| TxnOutcome::StaleTerm { entry_term: now })
}

/// Transactions in a queue, seen by their caller.
struct Waiting {
    state: Arc<AtomicU8>,
    /// How many they are.
    count: usize,
    queued: Result<(), Refusal>,
    answered: oneshot::Receiver<Vec<Attempt>>,
    deadline: Instant,
}

impl Waiting {
    /// Waits for the answer, but not beyond the deadline, nor after the
    /// leader was overtaken: its answer may never come.
    async fn unless(mut self, overtaken: impl Future<Output = ()>) -> Vec<Attempt> {
        let all = |attempt| vec![attempt; self.count];
        if let Err(refusal) = &self.queued {
            return all(Attempt::Refused(refusal.clone()));
        }
        tokio::select! {
            biased;
            answer = &mut self.answered => return answer.unwrap_or_else(|_| all(Attempt::Unknown)),
            () = tokio::time::sleep_until(self.deadline) => {}
            () = overtaken => {}
        }
        if self.state.compare_exchange(WAITING, CANCELLED, Ordering::AcqRel, Ordering::Acquire).is_ok() {
            return all(Attempt::NotProposed);
        }
        self.answered.try_recv().unwrap_or_else(|_| all(Attempt::Unknown))
    }
}

/// Adds everything else that waits, up to the bounds of one entry.
fn gather(first: Pending, queue: &mut Arrivals, txns: usize, bytes: usize) -> Vec<Pending> {
    let (mut gathered_txns, mut gathered_bytes) = (first.txns.len(), first.bytes());
    let mut gathered = vec![first];
    while gathered_txns < txns && gathered_bytes < bytes {
        let Some(next) = queue.try_recv() else { break };
        gathered_txns += next.txns.len();
        gathered_bytes += next.bytes();
        gathered.push(next);
    }
    gathered
}

/// What can be said of a transaction before it is in any log.
fn refusal(admission: &mut Admission<'_>, now: Term, txn: &Txn, retry: bool) -> Option<Attempt> {
    if let Err(refusal) = admission.admit(txn) {
        return Some(Attempt::Refused(refusal));
    }
    stale_term(txn, now).filter(|_| !retry).map(|stale| Attempt::Done(stale, 0))
}

/// Somebody with transactions on their way into the log.
struct Proposer {
    /// One per transaction: its result, if it was refused and is not on its way.
    /// That is told together with the others' results. Should these not come in
    /// time, it counts as unknown as well, which claims less and is never wrong.
    refused: Vec<Option<Attempt>>,
    answer: oneshot::Sender<Vec<Attempt>>,
}

impl Proposer {
    /// Takes the results of what was on its way from those of the whole entry.
    fn tell(self, results: &mut impl Iterator<Item = Attempt>) {
        let result = |refused: Option<Attempt>| refused.or_else(|| results.next()).unwrap_or(Attempt::Unknown);
        let _ = self.answer.send(self.refused.into_iter().map(result).collect());
    }
}

/// Makes log entries of what waits, while this master leads.
pub(crate) async fn run_local(core: Arc<Core>, mut queue: Arrivals) {
    let mut pace = Pace::new(Arc::clone(&core.entries), &core.bounds);
    let in_flight = InFlight::default();
    while let Some((waiting, room)) = queue.next_batch(&mut pace, &core.bounds).await {
        let leadership = *core.leadership.borrow();
        let mut txns = Vec::with_capacity(waiting.iter().map(|pending| pending.txns.len()).sum());
        let mut admission = Admission::new(&core, &in_flight);
        let mut proposers = Vec::with_capacity(waiting.len());
        let may_propose = leadership.leader == Some(core.id) && !core.own.witness && core.has_quorum_lease();
        for pending in waiting {
            if !may_propose {
                pending.answer(Attempt::NotProposed);
                continue;
            }
            let refusals =
                pending.txns.iter().map(|(txn, retry)| refusal(&mut admission, leadership.term, txn, *retry));
            let refused: Vec<_> = refusals.collect();
            if refused.iter().all(Option::is_some) {
                Proposer { refused, answer: pending.answer }.tell(&mut std::iter::empty());
            } else if pending.take() {
                let accepted = pending.txns.into_iter().zip(&refused).filter(|(_, refused)| refused.is_none());
                txns.extend(accepted.map(|((txn, _), _)| txn));
                proposers.push(Proposer { refused, answer: pending.answer });
            }
        }
        if !txns.is_empty() {
            write(&core, txns, proposers, room, admission.reserve()).await;
        }
    }
}

async fn write(core: &Arc<Core>, txns: Vec<Txn>, proposers: Vec<Proposer>, room: Room, growth: Reservation) {
    let count = txns.len();
    barque_faults::reach(Place::ProposeEntry);
    let (responder, answered) = ProgressResponder::complete_only();
    let sent = core.raft.client_write_ff(Batch::at_level(txns, core.level()), Some(responder)).await;
    tokio::spawn(async move {
        let _room = room;
        let all = |attempt| vec![attempt; count];
        let attempts = match (sent, answered.await) {
            (Err(error), _) => {
                debug!(%error, "raft has stopped");
                all(Attempt::Unknown)
            }
            (Ok(()), Ok(Ok(response))) => {
                let next_index = response.log_id.index + 1;
                let outcomes = response.data.outcomes;
                if outcomes.len() == count {
                    outcomes.into_iter().map(|outcome| Attempt::Done(outcome, next_index)).collect()
                } else {
                    all(Attempt::Refused(Refusal::Failed("unexpected response to a log entry".to_owned())))
                }
            }
            (Ok(()), Ok(Err(ClientWriteError::ForwardToLeader(_)))) => all(Attempt::NotProposed),
            (Ok(()), Ok(Err(_)) | Err(_)) => all(Attempt::Unknown),
        };
        drop(growth);
        barque_faults::reach(Place::ProposeCommitted);
        let mut attempts = attempts.into_iter();
        for proposer in proposers {
            proposer.tell(&mut attempts);
        }
    });
}

/// Forwards what waits to the master that leads.
pub(crate) async fn run_forward(core: Arc<Core>, mut queue: Arrivals) {
    let mut pace = Pace::new(Arc::new(Semaphore::new(FORWARDS_IN_FLIGHT)), &core.bounds);
    let kept = Arc::new(Semaphore::new(REPLIES_KEPT));
    while let Some((waiting, room)) = queue.next_batch(&mut pace, &core.bounds).await {
        let leader = core.leadership.borrow().leader.filter(|leader| *leader != core.id);
        let (core, kept) = (Arc::clone(&core), Arc::clone(&kept));
        tokio::spawn(async move { forward(&core, leader, waiting, room, &kept).await });
    }
}

/// Where the transactions of a request belong, in their order, as metadata:
/// a master of another version may leave it alone. `None` if nowhere.
pub(super) fn traces_header(traces: &[Option<SpanContext>]) -> Option<MetadataValue<Ascii>> {
    if traces.iter().all(Option::is_none) {
        return None;
    }
    let text: Vec<String> = traces.iter().map(|trace| trace.map_or_else(String::new, |trace| trace.header())).collect();
    MetadataValue::try_from(text.join(",")).ok()
}

/// The other end of [`traces_header`]; as many as there are transactions.
pub(crate) fn traces(header: Option<&MetadataValue<Ascii>>, count: usize) -> Vec<Option<SpanContext>> {
    let text = header.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut found: Vec<_> = text.split(',').take(count).map(SpanContext::parse).collect();
    found.resize(count, None);
    found
}

/// Callers that the leader's reply is for, each with its part.
type Replies = Vec<(oneshot::Sender<Vec<Attempt>>, Vec<Attempt>)>;

/// Hands out the leader's results to callers, given with the number of their
/// transactions. Those who will learn them from the log are not told yet.
fn tell_now(callers: Vec<(usize, oneshot::Sender<Vec<Attempt>>)>, results: Vec<Attempt>) -> Replies {
    let mut results = results.into_iter();
    let mut later = Vec::with_capacity(callers.len());
    for (count, caller) in callers {
        let part: Vec<_> = (0..count).map(|_| results.next().unwrap_or(Attempt::Unknown)).collect();
        if part.iter().any(|attempt| attempt.next_index() > 0) {
            later.push((caller, part));
        } else {
            let _ = caller.send(part);
        }
    }
    later
}

/// Asks the leader to write what waits, and sees to it that all callers hear.
///
/// The reply mostly comes before this master has applied the entry, which it
/// must before a caller may go on; and applying it tells the caller by itself.
/// So the reply is kept until then: by that time only those still listen whom
/// the log did not tell, because the entry came within a snapshot, another
/// caller took their place, or this is a witness. Nothing is lost when it is
/// never told: a caller that gives up waiting, for its deadline or a new leader,
/// takes the outcome for unknown and asks again under the same request id. The
/// entry is committed, so it comes before any repetition, and `apply` gives that
/// the first outcome.
async fn forward(core: &Core, leader: Option<MasterId>, waiting: Vec<Pending>, room: Room, kept: &Semaphore) {
    let link = match leader.and_then(|leader| core.links.get(leader)) {
        Some(link) if link.comes_up(CONNECT_PATIENCE).await => link,
        _ => {
            for pending in waiting {
                pending.answer(Attempt::NotProposed);
            }
            return;
        }
    };
    let taken: Vec<Pending> = waiting.into_iter().filter(Pending::take).collect();
    let Some(deadline) = taken.iter().map(|pending| pending.deadline).max() else { return };
    let wait = deadline.saturating_duration_since(Instant::now()).saturating_sub(FORWARD_MARGIN);
    let bytes = taken.iter().map(Pending::bytes).sum();
    let mut callers = Vec::with_capacity(taken.len());
    let mut txns = Vec::with_capacity(taken.len());
    let mut traces = Vec::with_capacity(taken.len());
    for pending in taken {
        callers.push((pending.txns.len(), pending.answer));
        traces.extend(std::iter::repeat_n(pending.trace, pending.txns.len()));
        txns.extend(pending.txns);
    }
    barque_faults::reach(Place::Forward);
    let request = ForwardRequest { wait_ms: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX), txns };
    let payload = codec::encode_sized(&request, bytes).into();
    let asking = link.propose(Envelope { payload }, !core.own.witness, traces_header(&traces));
    // A leader that is paused or cut off answers nobody: its callers' slots are
    // wanted for its successor.
    let mut watched = core.leadership.subscribe();
    let reply = tokio::select! {
        reply = timeout_at(deadline, asking) => reply,
        _ = watched.wait_for(|now| now.leader.is_some() && now.leader != leader) => {
            Ok(Err(tonic::Status::cancelled("the leader was superseded")))
        }
    };
    barque_faults::reach(Place::ForwardAnswered);
    let results = match reply {
        Ok(Ok(reply)) => content::<ForwardReply>(&reply).map(|reply| reply.results).ok(),
        Ok(Err(status)) => {
            debug!(%status, "no response to a forwarded write");
            None
        }
        Err(_) => None,
    };
    // Others may be on their way from now on.
    drop(room);
    let later = tell_now(callers, results.unwrap_or_default());
    let next_index = later.iter().flat_map(|(_, part)| part).map(Attempt::next_index).max();
    // When too many are kept, callers wait for the log themselves.
    if let Some(next_index) = next_index
        && let Ok(_kept) = kept.try_acquire()
    {
        tokio::select! {
            _ = core.wait_applied(next_index, deadline) => {}
            // The callers were told, too, and do not wait any more.
            _ = watched.wait_for(|now| now.leader != leader) => {}
        }
    }
    for (caller, part) in later {
        let _ = caller.send(part);
    }
}

#[cfg(test)]
mod tests {
    use barque_store::RequestId;
    use futures::FutureExt;

    use super::*;

    /// Keeps objects out of replies to masters that have them.
    #[test]
    fn a_lean_reply_has_no_objects() {
        use barque_store::{Draft, Key, OpResult, Record, Revision};
        let object = serde_json::json!({"metadata": {"name": "a"}, "data": "x".repeat(1024)});
        let draft = Draft::encode(&barque_model::Object::from_value(object).expect("an object"));
        let record = Arc::new(Record::seal(Key::new("configmaps", "default", "a"), &draft, Revision(7)));
        let result = OpResult { revision: Revision(7), record: Some(record), changed: true };
        let outcome = TxnOutcome::Committed { revision: Revision(7), results: vec![result] };
        let whole = Attempt::Done(outcome, 8);
        let bytes = |attempt: &Attempt| barque_store::codec::encode(attempt).len();
        let (before, after) = (bytes(&whole), bytes(&whole.clone().lean()));
        println!("a reply has {after} bytes, {before} with its object");
        assert!(after < 32 && before > 1024, "{after} {before}");
    }

    /// Keeps out callers that wake up only to wait for the log.
    #[test]
    fn a_reply_is_kept_from_those_whom_the_log_tells() {
        let stale = |next_index| Attempt::Done(TxnOutcome::StaleTerm { entry_term: Term(3) }, next_index);
        let results = vec![Attempt::Refused(Refusal::Overloaded), stale(0), Attempt::NotProposed, stale(8)];
        let callers = [1, 1, 2, 1].into_iter().map(|count| {
            let (caller, told) = oneshot::channel();
            ((count, caller), told)
        });
        let (callers, mut told): (Vec<_>, Vec<_>) = callers.unzip();
        let later = tell_now(callers, results);
        let told: Vec<bool> = told.iter_mut().map(|told| told.try_recv().is_ok()).collect();
        assert_eq!(told, [true, true, false, true], "the last one's result is missing, hence unknown");
        assert_eq!(later.iter().map(|(_, part)| part.len()).collect::<Vec<_>>(), [2]);
    }

    #[test]
    fn a_request_that_is_refused_in_part_gets_each_result_in_its_place() {
        let done = |next_index| Attempt::Done(TxnOutcome::StaleTerm { entry_term: Term(3) }, next_index);
        let (answer, mut answered) = oneshot::channel();
        let mut results = [done(5), done(6), done(7)].into_iter();
        let refused = vec![None, Some(Attempt::NotProposed), None];
        Proposer { refused, answer }.tell(&mut results);
        let told = answered.try_recv().expect("it is told at once");
        assert_eq!(told.iter().map(Attempt::next_index).collect::<Vec<_>>(), [5, 0, 6]);
        assert_eq!(results.len(), 1, "the others' results");
    }

    /// Keeps out queues that other masters fill with more than they are to hold.
    #[tokio::test]
    async fn a_queue_holds_so_many_transactions_however_they_come() {
        let (queue, mut arrivals) = Queue::new(5);
        let txn = Txn { request_id: RequestId(1), actor_term: None, preconditions: Vec::new(), ops: Vec::new() };
        let push = |count| attempt(&queue, vec![(txn.clone(), false); count], Instant::now()).queued;
        assert!(push(3).is_ok());
        assert!(matches!(push(3), Err(Refusal::Overloaded)), "not in part");
        assert!(push(2).is_ok() && push(1).is_err());
        let first = arrivals.try_recv().expect("two wait");
        assert_eq!((first.txns.len(), arrivals.len()), (3, 2));
        assert!(push(1).is_ok());
        let gathered = gather(first, &mut arrivals, 4, usize::MAX);
        assert_eq!((gathered.len(), arrivals.len()), (2, 1), "an entry is full with four");
    }

    /// Keeps out a log entry of its own for the first of a controller's writes.
    #[tokio::test]
    async fn what_a_controller_proposes_in_a_row_shares_an_entry() {
        let bounds = Bounds::default();
        let mut pace = Pace::new(Arc::new(Semaphore::new(bounds.entries_in_flight)), &bounds);
        let (mut queue, mut arrivals) = Queue::new(8);
        // Only the controller ends the wait, however slow this machine is.
        queue.company = Arc::new(Company::within(Duration::from_mins(1)));
        arrivals.company = Arc::clone(&queue.company);
        let push = |actor_term| {
            let txn = Txn { request_id: RequestId(1), actor_term, preconditions: Vec::new(), ops: Vec::new() };
            assert!(attempt(&queue, vec![(txn, false)], Instant::now()).queued.is_ok());
        };

        push(None);
        let alone = arrivals.next_batch(&mut pace, &bounds).now_or_never().flatten();
        assert_eq!(alone.map(|(batch, _)| batch.len()), Some(1), "a client's write leaves at once");
        // Time for the client's announcement to end; no batch has waited for it.
        for _ in 0..4 {
            tokio::task::yield_now().await;
        }

        push(Some(Term(1)));
        let mut next = Box::pin(arrivals.next_batch(&mut pace, &bounds));
        for _ in 0..3 {
            assert!(next.as_mut().now_or_never().is_none(), "it did not wait");
            push(Some(Term(1)));
        }
        assert_eq!(next.await.map(|(batch, _)| batch.len()), Some(4));
    }

    #[test]
    fn traces_travel_with_their_transactions() {
        let one = SpanContext { trace: [1; 16], span: [2; 8], sampled: true };
        assert_eq!(traces_header(&[None, None]), None);
        let header = traces_header(&[None, Some(one), None]).expect("one is traced");
        assert_eq!(traces(Some(&header), 3), [None, Some(one), None]);
        assert_eq!(traces(Some(&header), 1), [None]);
        assert_eq!(traces(Some(&header), 5), [None, Some(one), None, None, None]);
        assert_eq!(traces(None, 2), [None, None]);
    }
}
