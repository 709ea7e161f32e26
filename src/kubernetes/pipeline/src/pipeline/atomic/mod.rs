//! Server-side apply of several objects in one transaction.
//!
//! Each object gets the plan that it would get alone, but over a private snapshot
//! that shows the plans before it. Quotas therefore add up, Services get distinct
//! addresses, and a Pod finds its new Namespace. The plans are merged and proposed
//! once. Every object, changed or not, is a precondition; if one fails, the next
//! attempt keeps the plans that still hold, so that it can overtake controllers.
//!
//! The same transaction can record a [release](super::releases), prune, or roll back.

mod action;
mod delegated;
mod hold;
mod k3s;
mod order;
mod ownership;
mod preflight;
mod recording;
mod resolve;
mod rollback;
mod sparing;
mod stage;
mod trails;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use action::Action;
use barque_api::quota::QUOTAS;
use barque_api::{Object, Reason, Resource, StatusError, managed, manifest};
use barque_faults::Place;
use barque_store::{EventKind, Key, Record, RememberedOutcome, RequestId, Revision, Txn, TxnOutcome};
pub(super) use hold::DelayBudget;
use hold::Hold;
pub use recording::{Intent, Recorded};
pub use resolve::{Address, resolve};
use serde_json::{Value, json};
pub(crate) use stage::uncommitted;
use stage::{Stage, holds};
use tokio::time::Instant;
pub use trails::Trails;

use super::execute::{Attempts, Plan, Planned, fenced, remaining};
use super::patch::{Manner, read_intent};
use super::releases::health::configuration;
use super::{Door, Fingerprint, Notes, Pipeline, RequestContext, Target, model, shown};
use crate::admission::{ACCOUNTS, DEFAULT_ACCOUNT};

/// The stored size of all objects of a request. With their keys and conditions
/// they stay below the limit of a Raft proposal.
const MAX_STORED_BYTES: usize = 7 << 20;

/// Of an error that is stored with a revision.
const MAX_REASON_CHARS: usize = 300;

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
    action: Action,
    /// Why it is not deleted after all.
    spared: Option<String>,
    /// If it is invalid, it is left alone and the others go on.
    is_optional: bool,
}

/// What planning an object came to.
#[derive(Default)]
pub struct Report {
    plan: Option<Plan>,
    error: Option<StatusError>,
    /// Why a deletion or rollback leaves it, or a part of it, alone.
    kept: Option<String>,
    /// Warnings for the client.
    pub warnings: Vec<String>,
    /// Annotations for its audit event.
    pub annotations: BTreeMap<String, String>,
}

impl Item {
    /// An item that has not been planned yet.
    pub fn new(request: &RequestContext, document: Value, address: Result<Address, StatusError>) -> Self {
        Self {
            document,
            address,
            context: request.for_one_operation(),
            report: Report::default(),
            action: Action::Apply,
            spared: None,
            is_optional: false,
        }
    }

    /// As kubectl names it: `deployment.apps/web`.
    pub fn display(&self) -> String {
        let text = |path: &str| self.document.pointer(path).and_then(Value::as_str).unwrap_or_default();
        manifest::describe(text("/apiVersion"), text("/kind"), text("/metadata/name"))
    }

    /// Whether it was added to the request, to delete an object that a release no longer has.
    pub fn is_pruned(&self) -> bool {
        matches!(self.action, Action::Prune { .. })
    }

    /// Whether it deletes its object.
    pub fn deletes(&self) -> bool {
        self.address.as_ref().is_ok_and(|address| address.attributes.verb == "delete")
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
    /// Only in a dry run.
    previous: Option<Arc<Record>>,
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
fn default_accounts(pipeline: &Pipeline, request: &RequestContext, items: &[Item]) -> Vec<Item> {
    let written = items.iter().filter(|item| !item.deletes()).filter_map(|item| item.address.as_ref().ok());
    let pods = written.map(|address| &address.key).filter(|key| &*key.resource == "pods");
    let keys: BTreeSet<Key> = pods.map(|pod| Key::new(ACCOUNTS, &*pod.object.namespace, DEFAULT_ACCOUNT)).collect();
    let context = RequestContext { dry_run: request.dry_run, ..pipeline.context_of("apiserver", None) };
    let document = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": DEFAULT_ACCOUNT}});
    keys.into_iter()
        .filter(|key| addresses(items).all(|address| address.key != *key))
        .map(|key| Item::new(&context, document.clone(), Ok(Address::new("", "v1", ACCOUNTS, key))))
        .collect()
}

impl Pipeline {
    /// Applies all items or none. The caller has passed a read barrier.
    /// With an `intent`, it records a revision of a release in the same transaction.
    pub async fn apply_release(
        &self,
        request: &RequestContext,
        items: &mut [Item],
        intent: Option<&Intent>,
    ) -> Result<(Outcome, Recorded), StatusError> {
        let mut attempts = Attempts { base: request.request_id.filter(|_| !request.dry_run), number: 0 };
        if intent.is_some_and(Intent::needs_watcher) && self.committed_attempt(&mut attempts).is_none() {
            self.require_watcher().await?;
        }
        let mut deadline = Instant::now() + self.timeout(request);
        let mut accounts = default_accounts(self, request, items);
        let mut hold = Hold::default();
        let mut turn = None;
        loop {
            if let Some(id) = self.committed_attempt(&mut attempts) {
                return self.replayed(request, id, items, intent).await;
            }
            let mut stage = self.stage_all(items, &mut accounts, &mut deadline).await?;
            let is_rejected = items.iter().any(|item| item.error().is_some());
            if let Some(intent) = intent.filter(|_| !is_rejected) {
                let head = super::releases::read_head(&stage.base, &intent.namespace, &intent.name)?;
                if sparing::spare(items, intent, head.as_ref(), &stage) {
                    continue;
                }
            }
            let is_rejected = is_rejected || self.fails_preflight(items, &stage);
            let recorded = match intent {
                Some(intent) if !is_rejected => self.record_release(request, items, intent, &mut stage).await,
                _ => Ok(Recorded::default()),
            };
            // An earlier copy of this request may have committed since, and be the cause.
            if (is_rejected || recorded.is_err())
                && let Some(id) = self.committed_attempt(&mut attempts)
            {
                return self.replayed(request, id, items, intent).await;
            }
            let recorded = recorded?;
            if is_rejected {
                return Ok((Outcome::Rejected, recorded));
            }
            if request.dry_run {
                let preview = |address: &Address| {
                    let (change, record) = stage.preview(&address.key);
                    let revision = record.as_ref().map_or(Revision(0), |record| record.revision());
                    let previous = stage.base.get(&address.key).cloned();
                    Applied { change, revision, record, previous, row: stage.row(address).cloned() }
                };
                return Ok((Outcome::Applied(addresses(items).map(preview).collect()), recorded));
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
                hold.lost(self, outdated.key(), items, deadline).await;
                continue;
            }
            ops.extend(hold.release());
            ops.extend(request.fingerprint.map(Fingerprint::op));
            let request_id = attempts.id().unwrap_or_else(|| RequestId(self.world.new_request_id()));
            let txn = Txn { request_id, actor_term: request.actor_term, preconditions, ops };
            match self.quorum.propose(&*self.store, txn, remaining(deadline)?).await? {
                TxnOutcome::Committed { .. } => {
                    barque_faults::reach(Place::RequestCommitted);
                    let outcome = self.committed(request, request_id, items)?;
                    return Ok((
                        outcome,
                        Recorded { warnings: recorded.warnings, ..self.recorded(request_id, intent)? },
                    ));
                }
                TxnOutcome::PreconditionFailed { current, .. } => {
                    attempts.number += 1;
                    let Some(lost) = current else { continue };
                    if &*lost.key().resource == QUOTAS && turn.is_none() {
                        turn = self.gates.enter(&lost.key().object.namespace, deadline).await;
                    }
                    hold.lost(self, lost.key(), items, deadline).await;
                }
                TxnOutcome::StaleTerm { .. } => {
                    return Err(fenced(StatusError::new(Reason::Conflict, "leadership was lost; nothing was changed")));
                }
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
            let mut kept = item.spared.clone();
            let plan = match &item.action {
                _ if kept.is_some() => Ok(Plan::default()),
                Action::Apply => self.plan_item(item, address, stage, &notes),
                Action::Prune { uid } => self.plan_prune(&item.context, address, stage, &notes, uid, &mut kept),
                Action::Undo(steps) => self.plan_undo(&item.context, address, stage, &notes, steps, &mut kept),
            };
            item.report = Report {
                plan: None,
                error: None,
                kept,
                warnings: notes.take_warnings(),
                annotations: notes.take_annotations(),
            };
            if plan.is_err() && self.answer_conversions(&item.context).await? {
                remaining(*deadline)?;
                continue;
            }
            let questions = item.context.memo.take_open();
            if questions.is_empty() {
                return match plan {
                    // An immutable field, or a webhook's objection, must not keep the rest from going back.
                    Err(error) if item.is_optional && matches!(error.code(), 400 | 422) => {
                        let why: String = error.message.chars().take(MAX_REASON_CHARS).collect();
                        item.report.kept = Some(format!("it cannot go back: {why}"));
                        Ok(Plan::default())
                    }
                    other => other,
                };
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
        let (whole, shape) = (intent.clone(), crate::shape::shape(row));
        let has_duplicates = shape.is_some_and(|shape| managed::drop_duplicates(&mut intent, shape));
        notes.warn_all(model::check_intent(context, row, &mut intent)?);
        if !matches!(intent.resource_version(), "" | "0") && stage.snapshot.get(key).is_none() {
            return Err(target.conflict("metadata.resourceVersion is set, but the object does not exist"));
        }
        // ConfigMaps and Secrets are staged before workloads.
        let stamp = configuration::stamp(&stage.base, &stage.snapshot, key, &intent);
        let manner = Manner::LikeKubectl { with_duplicates: has_duplicates.then_some(&whole), stamp };
        match self.plan_intent(context, &target, Door::Main, &stage.snapshot, notes, &intent, manner)? {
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
    async fn replayed(
        &self,
        request: &RequestContext,
        id: RequestId,
        items: &[Item],
        intent: Option<&Intent>,
    ) -> Result<(Outcome, Recorded), StatusError> {
        self.barrier(Instant::now() + self.timeout(request)).await?;
        Ok((self.committed(request, id, items)?, self.recorded(id, intent)?))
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
            let Some(result) = results.iter().rfind(|result| result.key == *key) else {
                // Only an apply always writes.
                let untouched = Applied {
                    change: Change::Unchanged,
                    revision: Revision(0),
                    record: None,
                    previous: None,
                    row: None,
                };
                return (!matches!(item.action, Action::Apply)).then_some(untouched);
            };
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
            Some(Applied {
                change,
                revision: result.revision,
                record: view.version(key, result.revision),
                previous: None,
                row,
            })
        };
        items.iter().map(applied).collect::<Option<_>>().map(Outcome::Applied).ok_or_else(gone)
    }

    /// An applied object in the version of its document. `None` if it cannot be
    /// shown, which must not turn a commit into an error.
    pub async fn applied_object(&self, applied: &Applied) -> Option<Object> {
        let mut object = self.shown_object(applied.row.as_ref()?, applied.record.clone()?).await?;
        if applied.revision == Revision(0) {
            object.remove(&["metadata", "resourceVersion"]);
        }
        Some(object)
    }

    /// As [`Pipeline::applied_object`], for the object before a dry run.
    pub async fn previous_object(&self, applied: &Applied) -> Option<Object> {
        self.shown_object(applied.row.as_ref()?, applied.previous.clone()?).await
    }

    async fn shown_object(&self, row: &Resource, record: Arc<Record>) -> Option<Object> {
        let record = self.shown_record(row, record).await.ok()?;
        Some(shown(row, Arc::unwrap_or_clone(record.object_once())))
    }
}
