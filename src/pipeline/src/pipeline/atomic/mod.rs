//! Server-side apply of several objects in one transaction.
//!
//! Each object gets the plan that it would get alone, but over a private snapshot
//! that shows the plans before it. Quotas therefore add up, Services get distinct
//! addresses, and a Pod finds its new Namespace. The plans are merged and proposed
//! once. Every object, changed or not, is a precondition; if one fails, the next
//! attempt keeps the plans that still hold, so that it can overtake controllers.

mod order;
mod resolve;
mod stage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use barque_api::quota::QUOTAS;
use barque_api::{Object, Reason, Resource, StatusError};
use barque_faults::Place;
use barque_store::{EventKind, Key, Record, RememberedOutcome, RequestId, Revision, Txn, TxnOutcome};
use serde_json::{Value, json};
use tokio::time::Instant;

pub use resolve::{Address, resolve};
pub(crate) use stage::uncommitted;

use super::execute::{Attempts, Plan, Planned, remaining};
use super::patch::read_intent;
use super::{Door, Fingerprint, Notes, Pipeline, RequestContext, Target, model, shown};
use crate::admission::{ACCOUNTS, DEFAULT_ACCOUNT};
use stage::{Stage, holds};

/// The stored size of all objects of a request. With their keys and conditions
/// they stay below the limit of a Raft proposal.
const MAX_STORED_BYTES: usize = 6 << 20;

/// What a request did to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// It did not exist.
    Created,
    /// It existed and was updated.
    Configured,
    /// It already matched the document.
    Unchanged,
    /// It was terminating and lost its last finalizer.
    Deleted,
}

/// One object of a request.
pub struct Item {
    /// The object as it was sent.
    pub document: Value,
    /// An error if the document was refused before planning.
    pub address: Result<Address, StatusError>,
    /// Its own copy of the request's context.
    pub context: RequestContext,
    /// Of the latest plan.
    pub report: Report,
}

/// What planning an object came to.
#[derive(Default)]
pub struct Report {
    plan: Option<Plan>,
    error: Option<StatusError>,
    /// Warnings for the client.
    pub warnings: Vec<String>,
    /// Annotations for its audit event.
    pub annotations: BTreeMap<String, String>,
}

impl Item {
    /// An item that has not been planned yet.
    pub fn new(request: &RequestContext, document: Value, address: Result<Address, StatusError>) -> Self {
        Self { document, address, context: request.for_one_operation(), report: Report::default() }
    }

    /// Why it was rejected, before or during planning.
    pub fn error(&self) -> Option<&StatusError> {
        self.address.as_ref().err().or(self.report.error.as_ref())
    }
}

/// One object after the request.
pub struct Applied {
    /// What the request did to it.
    pub change: Change,
    /// 0 for what a dry run creates.
    pub revision: Revision,
    /// Missing from a replayed response if that version has left the history.
    record: Option<Arc<Record>>,
    row: Option<Arc<Resource>>,
}

/// How a request ended, unless the store failed.
pub enum Outcome {
    /// One result for each item.
    Applied(Vec<Applied>),
    /// Nothing was changed; see [`Item::error`].
    Rejected,
}

fn addresses(items: &[Item]) -> impl Iterator<Item = &Address> {
    items.iter().filter_map(|item| item.address.as_ref().ok())
}

/// The ServiceAccounts `default` that the request's Pods may need before a
/// controller can create them.
fn default_accounts(request: &RequestContext, items: &[Item]) -> Vec<Item> {
    let pods = addresses(items).map(|address| &address.key).filter(|key| &*key.resource == "pods");
    let keys: BTreeSet<Key> = pods.map(|pod| Key::new(ACCOUNTS, &*pod.object.namespace, DEFAULT_ACCOUNT)).collect();
    let context = RequestContext { dry_run: request.dry_run, ..RequestContext::internal("apiserver", None) };
    let document = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": DEFAULT_ACCOUNT}});
    keys.into_iter()
        .filter(|key| addresses(items).all(|address| address.key != *key))
        .map(|key| Item::new(&context, document.clone(), Ok(Address::new("", "v1", ACCOUNTS, key))))
        .collect()
}

impl Pipeline {
    /// Applies all items or none. The caller has passed a read barrier.
    pub async fn apply_atomically(&self, request: &RequestContext, items: &mut [Item]) -> Result<Outcome, StatusError> {
        let mut deadline = Instant::now() + self.timeout(request);
        let mut attempts = Attempts { base: request.request_id.filter(|_| !request.dry_run), number: 0 };
        let mut accounts = default_accounts(request, items);
        let mut turn = None;
        loop {
            if let Some(id) = self.committed_attempt(&mut attempts) {
                return self.replayed(request, id, items).await;
            }
            let stage = self.stage_all(items, &mut accounts, &mut deadline).await?;
            if items.iter().any(|item| item.error().is_some()) {
                // An earlier copy of this request may have committed since, and be the cause.
                let Some(id) = self.committed_attempt(&mut attempts) else { return Ok(Outcome::Rejected) };
                return self.replayed(request, id, items).await;
            }
            if request.dry_run {
                let preview = |address: &Address| {
                    let (change, record) = stage.preview(&address.key);
                    let revision = record.as_ref().map_or(Revision(0), |record| record.revision());
                    Applied { change, revision, record, row: stage.row(address).cloned() }
                };
                return Ok(Outcome::Applied(addresses(items).map(preview).collect()));
            }
            let Stage { preconditions, mut ops, .. } = stage;
            // A proposal that is bound to fail would cost a log entry, and a round trip
            // in which more objects change.
            let latest = self.store.view().snapshot();
            let outdated = preconditions.iter().find(|condition| !holds(condition, &latest));
            drop(latest);
            if let Some(outdated) = outdated {
                remaining(deadline)?;
                if &*outdated.key().resource == QUOTAS && turn.is_none() {
                    turn = self.gates.enter(&outdated.key().object.namespace, deadline).await;
                }
                continue;
            }
            ops.extend(request.fingerprint.map(Fingerprint::op));
            let request_id = attempts.id().unwrap_or_else(|| RequestId(self.world.new_request_id()));
            let txn = Txn { request_id, actor_term: None, preconditions, ops };
            match self.quorum.propose(&*self.store, txn, remaining(deadline)?).await? {
                TxnOutcome::Committed { .. } => {
                    barque_faults::reach(Place::RequestCommitted);
                    return self.committed(request, request_id, items);
                }
                TxnOutcome::PreconditionFailed { current, .. } => {
                    attempts.number += 1;
                    if let Some(quota) = current.filter(|record| &*record.key().resource == QUOTAS)
                        && turn.is_none()
                    {
                        turn = self.gates.enter(&quota.key().object.namespace, deadline).await;
                    }
                }
                TxnOutcome::StaleTerm { .. } => return Err(StatusError::internal("a client's write was fenced")),
            }
        }
    }

    /// Plans every item, also after a failure, so that all failures are reported.
    async fn stage_all(
        &self,
        items: &mut [Item],
        accounts: &mut [Item],
        deadline: &mut Instant,
    ) -> Result<Stage, StatusError> {
        let mut stage = Stage::new(self.store.view().snapshot(), self.registry());
        let is_missing = |item: &Item| item.address.as_ref().is_ok_and(|at| stage.snapshot.get(&at.key).is_none());
        let mut queue: Vec<&mut Item> = accounts.iter_mut().filter(|item| is_missing(item)).chain(items).collect();
        queue.sort_by_cached_key(|item| {
            item.address.as_ref().ok().map(|address| order::phase(&address.key, &item.document, &stage.snapshot))
        });
        for item in queue {
            let Ok(address) = item.address.clone() else { continue };
            if item.report.plan.as_ref().is_none_or(|plan| !stage.can_reuse(plan)) {
                match self.plan_with_webhooks(item, &address, &stage, deadline).await {
                    Ok(plan) => item.report.plan = Some(plan),
                    Err(error) => item.report.error = Some(error),
                }
                // Other connections share this thread.
                tokio::task::yield_now().await;
            }
            if let Some(plan) = item.report.plan.clone() {
                stage.add(&address.key, plan, item.context.memo.now(&self.world));
            }
            if stage.bytes > MAX_STORED_BYTES {
                let why =
                    format!("the objects take more than {MAX_STORED_BYTES} bytes when stored; nothing was changed");
                return Err(StatusError::new(Reason::RequestEntityTooLarge, why));
            }
        }
        Ok(stage)
    }

    /// Plans an item until no webhook remains to be called. Webhooks have their
    /// own timeouts, and do not count against the deadline.
    async fn plan_with_webhooks(
        &self,
        item: &mut Item,
        address: &Address,
        stage: &Stage,
        deadline: &mut Instant,
    ) -> Result<Plan, StatusError> {
        loop {
            let notes = Notes::default();
            let plan = self.plan_item(item, address, stage, &notes);
            item.report = Report {
                plan: None,
                error: None,
                warnings: notes.take_warnings(),
                annotations: notes.take_annotations(),
            };
            if plan.is_err() && self.answer_conversions(&item.context).await? {
                remaining(*deadline)?;
                continue;
            }
            let questions = item.context.memo.take_open();
            if questions.is_empty() {
                return plan;
            }
            let started = Instant::now();
            item.context.memo.resolve(&*self.caller, questions).await?;
            *deadline += started.elapsed();
        }
    }

    fn plan_item(&self, item: &Item, address: &Address, stage: &Stage, notes: &Notes) -> Result<Plan, StatusError> {
        let (context, key) = (&item.context, &address.key);
        let text = |field: &str| item.document[field].as_str().unwrap_or_default();
        let row = stage.row(address).ok_or_else(|| resolve::unknown_kind(text("apiVersion"), text("kind")))?;
        let target = Target::new(row, &*key.object.namespace, &*key.object.name);
        self.authorize_target(context, "patch", &target, "")?;
        if let Some(deprecation) = &row.deprecation {
            notes.warn(&**deprecation);
            notes.annotate("k8s.io/deprecated", "true");
        }
        let mut intent = read_intent(context, &target, &item.document)?;
        notes.warn_all(model::check_intent(context, row, &mut intent)?);
        if !matches!(intent.resource_version(), "" | "0") && stage.snapshot.get(key).is_none() {
            return Err(target.conflict("metadata.resourceVersion is set, but the object does not exist"));
        }
        match self.plan_intent(context, &target, Door::Main, &stage.snapshot, notes, &intent, true)? {
            Planned::Write(plan) => self.check_size(&plan).map(|()| plan),
            Planned::Unchanged(_) => Err(StatusError::internal("an apply was planned without a precondition")),
        }
    }

    /// The attempt with which a request of the same `Idempotency-Key` committed.
    fn committed_attempt(&self, attempts: &mut Attempts) -> Option<RequestId> {
        loop {
            match self.store.view().remembered_outcome(attempts.id()?)? {
                RememberedOutcome::Committed { .. } => return attempts.id(),
                RememberedOutcome::PreconditionFailed { .. } => attempts.number += 1,
            }
        }
    }

    /// The first response to a repeated request. The store remembers an outcome
    /// just before it publishes the changes, hence the barrier.
    async fn replayed(&self, request: &RequestContext, id: RequestId, items: &[Item]) -> Result<Outcome, StatusError> {
        self.barrier(Instant::now() + self.timeout(request)).await?;
        self.committed(request, id, items)
    }

    /// The results of a committed transaction. They come from the store, not from
    /// the plan: another copy of the request may be the one that committed.
    fn committed(&self, request: &RequestContext, id: RequestId, items: &[Item]) -> Result<Outcome, StatusError> {
        self.verify_retry(request, id)?;
        let (view, registry) = (self.store.view(), self.registry());
        let gone = || StatusError::expired("the request was applied before, but its response is no longer available");
        let Some(RememberedOutcome::Committed { results, .. }) = view.remembered_outcome(id) else {
            return Err(gone());
        };
        let applied = |item: &Item| {
            let Address { key, attributes } = item.address.as_ref().ok()?;
            let result = results.iter().rfind(|result| result.key == *key)?;
            let change = if result.changed {
                let events = view.changes(&key.resource, Revision(result.revision.0.saturating_sub(1)), 1);
                match events.ok().and_then(|(events, _)| Some(events.first()?.kind)) {
                    Some(EventKind::Added) => Change::Created,
                    Some(EventKind::Deleted) => Change::Deleted,
                    Some(EventKind::Modified) | None => Change::Configured,
                }
            } else {
                Change::Unchanged
            };
            let row = registry.by_path(&attributes.group, &attributes.version, &attributes.resource).cloned();
            Some(Applied { change, revision: result.revision, record: view.version(key, result.revision), row })
        };
        items.iter().map(applied).collect::<Option<_>>().map(Outcome::Applied).ok_or_else(gone)
    }

    /// An applied object in the version of its document. `None` if it cannot be
    /// shown, which must not turn a commit into an error.
    pub async fn applied_object(&self, applied: &Applied) -> Option<Object> {
        let row = applied.row.as_ref()?;
        let record = self.shown_record(row, applied.record.clone()?).await.ok()?;
        let mut object = shown(row, Arc::unwrap_or_clone(record.object_once()));
        if applied.revision == Revision(0) {
            object.remove(&["metadata", "resourceVersion"]);
        }
        Some(object)
    }
}
