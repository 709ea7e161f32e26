//! Runs plans: propose, and plan again when a precondition failed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::quota::QUOTAS;
use barque_api::{Reason, StatusError};
use barque_faults::Place;
use barque_runtime::client::{STALE_TERM, STALE_TERM_CAUSE};
use barque_store::{
    Draft, Key, Op, OpResult, Precondition, Record, RequestId, Revision, Snapshot, StoreError, Txn, TxnOutcome,
};
use tokio::time::Instant;

use super::{Admitted, Fingerprint, Notes, Pipeline, RequestContext, Target};

/// Storage name under which answers stand that are no version of their object.
/// Nobody can watch it.
const ANSWERS: &str = barque_store::tables::registry::ANSWERS.resource;
/// What deletion may add to an object of the largest size: timestamp, finalizers
/// and conditions.
const DELETION_MARGIN_BYTES: usize = 16 << 10;

/// Plans a write over a snapshot. The notes are the plan's own: what is in them
/// goes with the answer, also when that is an error.
type Planner<'a> = dyn FnMut(&Snapshot, &Notes) -> Result<Planned, StatusError> + Send + 'a;

/// The answer to a write.
#[derive(Debug, Clone)]
pub struct Written {
    /// The object after the write; for a removal its last version. Under dry
    /// run a created object has revision 0.
    pub record: Arc<Record>,
    /// The object is new.
    pub created: bool,
    /// The object is gone.
    pub removed: bool,
    /// Texts for the client's `Warning` headers.
    pub warnings: Vec<String>,
    /// Annotations for the request's entry in the audit log.
    pub annotations: BTreeMap<String, String>,
}

impl Written {
    fn new(record: Arc<Record>, notes: &Notes) -> Self {
        let (warnings, annotations) = (notes.take_warnings(), notes.take_annotations());
        Self { record, created: false, removed: false, warnings, annotations }
    }
}

/// What a plan comes to.
pub(super) enum Planned {
    /// A transaction; its first op is about the object that is answered.
    Write(Plan),
    /// Nothing to do: the object is already as it should be.
    Unchanged(Arc<Record>),
}

/// A transaction in the making.
#[derive(Clone, Default)]
pub(super) struct Plan {
    pub preconditions: Vec<Precondition>,
    pub ops: Vec<Op>,
    pub created: bool,
    pub removed: bool,
    /// What is answered in place of the last stored version: a change that an
    /// object did not survive.
    pub answer: Option<Arc<Record>>,
    /// The object is being deleted.
    pub terminating: bool,
}

impl Plan {
    /// Adds a write of the object.
    pub(super) fn put(&mut self, key: Key, object: &barque_api::Object) {
        self.terminating |= object.is_terminating();
        self.ops.push(Op::Put(key, Draft::encode(object)));
    }

    /// Adds what admission wants; after the op about the object that is
    /// answered.
    pub(super) fn take_along(&mut self, admitted: Admitted) {
        self.preconditions.extend(admitted.conditions);
        self.ops.extend(admitted.ops);
    }

    /// Stores a change that its object does not survive, so that a repeated
    /// request finds its answer in the history. Not as a version of the object:
    /// its watchers see that it is gone, and no change before.
    fn keep_answer(&mut self) {
        if let Some(record) = self.answer.take() {
            let key = Key { resource: ANSWERS.into(), object: record.key().object.clone() };
            self.ops.splice(0..0, [Op::Put(key.clone(), Draft::encode(record.object())), Op::Delete(key)]);
        }
    }
}

/// Request ids of the attempts at one request: attempt n of a repeated
/// request has the id of attempt n of the first one.
pub(super) struct Attempts {
    pub base: Option<RequestId>,
    pub number: u64,
}

impl Attempts {
    /// An odd constant, so that attempts of one request do not meet those of
    /// another but by chance.
    const STEP: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

    pub(super) fn id(&self) -> Option<RequestId> {
        self.base.map(|base| RequestId(base.0.wrapping_add(Self::STEP.wrapping_mul(u128::from(self.number)))))
    }
}

impl Pipeline {
    /// Runs a plan to its end. The plan is called again with a newer snapshot
    /// whenever its preconditions turn out not to hold, or when it failed on a
    /// snapshot that was not confirmed to be the newest, or when others had to
    /// be asked first.
    pub(super) async fn execute(
        &self,
        context: &RequestContext,
        target: &Target,
        plan: &mut Planner<'_>,
    ) -> Result<Written, StatusError> {
        let mut notes = Notes::default();
        let written = self.carry_out(context, target, plan, &mut notes).await;
        written.map_err(|error| error.after_warnings(&notes.take_warnings()))
    }

    /// See [`Pipeline::execute`]. Leaves the notes of the last plan.
    async fn carry_out(
        &self,
        context: &RequestContext,
        target: &Target,
        plan: &mut Planner<'_>,
        notes: &mut Notes,
    ) -> Result<Written, StatusError> {
        let mut deadline = Instant::now() + self.timeout(context);
        let mut attempts = Attempts { base: context.request_id, number: 0 };
        let mut fresh = false;
        if attempts.base.is_some() && !context.dry_run {
            self.barrier(deadline).await?;
            fresh = true;
            if let Some(answer) = self.replay(context, &mut attempts, target) {
                return answer;
            }
        }
        if context.dry_run {
            // Nothing is proposed that would find out about an old snapshot.
            self.barrier(deadline).await?;
            fresh = true;
        }
        // A turn among those who charge the same quotas.
        let mut turn = None;
        loop {
            let snapshot = self.store.view().snapshot();
            *notes = Notes::default();
            let planned = plan(&snapshot, notes);
            if planned.is_err() && self.answer_conversions(context).await? {
                remaining(deadline)?;
                continue;
            }
            let questions = context.memo.take_open();
            if !questions.is_empty() {
                // Others are asked about the newest state only.
                if !fresh {
                    self.barrier(deadline).await?;
                    fresh = true;
                    continue;
                }
                let asked = Instant::now();
                context.memo.resolve(&*self.caller, questions).await?;
                // Their time is limited by itself.
                deadline += asked.elapsed();
                continue;
            }
            let mut plan = match planned {
                Ok(Planned::Write(plan)) => plan,
                Ok(Planned::Unchanged(record)) if fresh => return Ok(Written::new(record, notes)),
                Err(error) if fresh => {
                    // The first sending of this request may have been applied
                    // in the meantime, and be the reason of the error.
                    let first = if context.dry_run { None } else { self.replay(context, &mut attempts, target) };
                    return first.unwrap_or(Err(error));
                }
                Ok(Planned::Unchanged(_)) | Err(_) => {
                    self.barrier(deadline).await?;
                    fresh = true;
                    continue;
                }
            };
            if attempts.base.is_some() && !context.dry_run {
                plan.keep_answer();
                plan.ops.extend(context.fingerprint.map(Fingerprint::op));
            }
            self.check_size(&plan)?;
            if context.dry_run {
                return rehearse(&snapshot, plan, target, notes);
            }
            let charges = plan.preconditions.iter().any(|condition| &*condition.key().resource == QUOTAS);
            let request_id = attempts.id().unwrap_or_else(|| RequestId(self.world.new_request_id()));
            let txn =
                Txn { request_id, actor_term: context.actor_term, preconditions: plan.preconditions, ops: plan.ops };
            // It would keep every version alive that is replaced while this waits.
            drop(snapshot);
            let outcome = self.quorum.propose(&*self.store, txn, remaining(deadline)?).await?;
            match outcome {
                TxnOutcome::Committed { results, .. } => {
                    barque_faults::reach(Place::RequestCommitted);
                    // A concurrent request with the same key may have come first.
                    self.verify_retry(context, request_id)?;
                    let record = match plan.answer {
                        Some(record) => record,
                        None => self.first_record(results, target)?,
                    };
                    return Ok(Written { created: plan.created, removed: plan.removed, ..Written::new(record, notes) });
                }
                TxnOutcome::PreconditionFailed { .. } => {
                    // This replica has applied what made the condition fail.
                    fresh = true;
                    attempts.number += 1;
                    if charges && turn.is_none() {
                        turn = self.gates.enter(&target.namespace, deadline).await;
                    }
                }
                TxnOutcome::StaleTerm { .. } => return Err(stale_term(target)),
            }
        }
    }

    /// Waits until the local view has everything acknowledged before.
    pub(super) async fn barrier(&self, deadline: Instant) -> Result<Revision, StatusError> {
        let timeout = remaining(deadline)?.min(self.options.read_timeout);
        self.quorum.read_barrier(&*self.store, timeout).await
    }

    /// The first answer to a repeated request, if it was answered.
    fn replay(
        &self,
        context: &RequestContext,
        attempts: &mut Attempts,
        target: &Target,
    ) -> Option<Result<Written, StatusError>> {
        loop {
            let outcome = self.store.view().first_outcome(attempts.id()?)?;
            match outcome {
                TxnOutcome::Committed { results, .. } => {
                    let verified = self.verify_retry(context, attempts.id()?);
                    let answer = verified.and_then(|()| self.first_record(results, target)).map(|record| {
                        let gone = self.store.view().snapshot().get(record.key()).is_none();
                        Written { removed: gone, ..Written::new(record, &Notes::default()) }
                    });
                    return Some(answer);
                }
                TxnOutcome::PreconditionFailed { .. } => attempts.number += 1,
                TxnOutcome::StaleTerm { .. } => return None,
            }
        }
    }

    pub(super) fn verify_retry(&self, context: &RequestContext, request: RequestId) -> Result<(), StatusError> {
        context.fingerprint.map_or(Ok(()), |fingerprint| fingerprint.verify(self.store.view(), request))
    }

    fn first_record(&self, results: Vec<OpResult>, target: &Target) -> Result<Arc<Record>, StatusError> {
        let mut results = results.into_iter();
        let first = results.next();
        // A Pod may be marked and then removed. The response has the revision of the removal.
        let is_target = |result: &OpResult| result.record.as_ref().is_some_and(|record| *record.key() == target.key());
        let first = results.next().filter(is_target).or(first);
        let now = || self.store.view().snapshot().get(&target.key()).cloned();
        first
            .and_then(|result| result.record.or_else(|| now().filter(|record| record.revision() == result.revision)))
            .map(|record| if &*record.key().resource == ANSWERS { answer_about(target, &record) } else { record })
            .ok_or_else(|| {
                StatusError::expired("the request was applied before, but its response is no longer available")
            })
    }

    pub(super) fn check_size(&self, plan: &Plan) -> Result<(), StatusError> {
        let margin = if plan.terminating || plan.removed { DELETION_MARGIN_BYTES } else { 0 };
        let limit = self.options.max_object_bytes.saturating_add(margin);
        for op in &plan.ops {
            if let Op::Put(_, draft) = op
                && draft.len() > limit
            {
                return Err(StatusError::new(
                    Reason::RequestEntityTooLarge,
                    format!("the object has {} bytes, the limit is {limit}", draft.len()),
                ));
            }
        }
        Ok(())
    }
}

/// A kept answer as the version of the object that it was to be.
fn answer_about(target: &Target, kept: &Record) -> Arc<Record> {
    let (uid, bytes) = (kept.uid().to_owned(), kept.bytes().clone());
    Arc::new(Record::from_parts(target.key(), uid, bytes, kept.revision_at(), kept.revision()))
}

/// What a write would give.
fn rehearse(snapshot: &Snapshot, plan: Plan, target: &Target, notes: &Notes) -> Result<Written, StatusError> {
    let record = match plan.ops.into_iter().next() {
        Some(Op::Put(key, draft)) => {
            let revision = snapshot.get(&key).map_or(Revision(0), |record| record.revision());
            Some(Arc::new(Record::seal(key, &draft, revision)))
        }
        Some(Op::Delete(key)) => snapshot.get(&key).cloned(),
        None => None,
    };
    let record = plan.answer.or(record).ok_or_else(|| target.not_found())?;
    Ok(Written { created: plan.created, removed: plan.removed, ..Written::new(record, notes) })
}

pub(super) fn remaining(deadline: Instant) -> Result<Duration, StatusError> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() {
        let message = "the request's deadline was exceeded while other writes kept changing the same object; \
                       nothing was changed";
        return Err(StatusError::new(Reason::Timeout, message));
    }
    Ok(left)
}

fn stale_term(target: &Target) -> StatusError {
    fenced(target.conflict(&format!("the write was {STALE_TERM}")))
}

/// Marks a conflict for [`is_stale_term`].
pub(super) fn fenced(error: StatusError) -> StatusError {
    error.with_cause(STALE_TERM_CAUSE, STALE_TERM)
}

/// Whether a write was refused because it had been decided under a Raft term
/// that is over.
#[must_use]
pub fn is_stale_term(error: &StatusError) -> bool {
    error.reason == Reason::Conflict && error.has_cause(STALE_TERM_CAUSE)
}

/// A store's failure as clients see it. Where nothing was changed for sure,
/// the answer invites a retry.
#[must_use]
pub fn store_error(error: &StoreError) -> StatusError {
    if let Some(message) = error.quota_refusal() {
        // Not 503: no other master would accept it, and this one is healthy.
        let status = serde_json::json!({"code": 507, "reason": "InsufficientStorage", "message": message});
        return StatusError { reason: Reason::ServiceUnavailable, ..StatusError::of_status(status) };
    }
    let text = error.to_string();
    let (reason, retry) = match error {
        StoreError::NoLeader | StoreError::ReadTimeout | StoreError::ShuttingDown => {
            (Reason::ServiceUnavailable, Some(1))
        }
        StoreError::Overloaded => (Reason::TooManyRequests, Some(1)),
        StoreError::OutcomeUnknown => (Reason::Timeout, None),
        StoreError::TooLarge { .. } => (Reason::RequestEntityTooLarge, None),
        StoreError::DiskFull(_) | StoreError::Damaged(_) => (Reason::ServiceUnavailable, None),
        StoreError::Internal(_) => return StatusError::internal(text),
    };
    let mut status = StatusError::new(reason, text);
    status.retry_after_seconds = retry;
    status
}
