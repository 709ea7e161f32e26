//! The write side: applies log entries, deterministically.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use barque_faults::{Bug, Place};
use barque_model::crd;
use serde::{Deserialize, Serialize};

use crate::history::History;
use crate::history::archive::{Archive, ArchiveEdit, Archived};
use crate::history::deltas::{self, Delta, DeltaEdit, DeltaError, DeltaLog};
use crate::history::ring::Ring;
use crate::ids::{RequestId, Revision, Term};
use crate::key::Key;
use crate::record::Record;
use crate::snapshot::{ResourceMap, Shelf, Snapshot};
use crate::txn::{Op, OpResult, Precondition, Txn, TxnOutcome};
use crate::view::{Event, EventKind, View};

/// Counted for each remembered response, and for each object in it besides its name.
const RESPONSE_BYTES: usize = 160;
const RESULT_BYTES: usize = 96;

/// Bounds of what a replica remembers. Part of the replicated behaviour: all
/// replicas of a cluster must use the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Changes kept whole per resource. See [`crate::DELTA_HISTORY`] for older ones.
    pub history_events_per_resource: usize,
    /// Sum of the sizes of those, in bytes.
    pub history_bytes_per_resource: usize,
    /// Answered requests kept for retries; the last one always is.
    pub remembered_requests: usize,
    /// Memory for the history of all resources together; half the size of the live
    /// objects if that is more. See [`crate::BUDGETED_HISTORY`].
    pub history_bytes: usize,
    /// Memory for the answered requests.
    pub remembered_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            history_events_per_resource: 16_384,
            history_bytes_per_resource: 32 << 20,
            remembered_requests: 65_536,
            history_bytes: 64 << 20,
            remembered_bytes: 24 << 20,
        }
    }
}

/// The outcome of a remembered request. Objects are named by revision only;
/// their bytes are looked up in the history when the answer is repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RememberedOutcome {
    /// As [`TxnOutcome::Committed`].
    Committed {
        /// The store's revision after the transaction.
        revision: Revision,
        /// One per op.
        results: Vec<RememberedResult>,
    },
    /// As [`TxnOutcome::PreconditionFailed`].
    PreconditionFailed {
        /// Position of the condition.
        index: usize,
        /// The object that the condition is about.
        key: Key,
        /// Its revision then, if it existed.
        current: Option<Revision>,
    },
}

impl RememberedOutcome {
    fn size(&self) -> usize {
        let of = |key: &Key| RESULT_BYTES + key.object.namespace.len() + key.object.name.len();
        let objects: usize = match self {
            Self::Committed { results, .. } => results.iter().map(|result| of(&result.key)).sum(),
            Self::PreconditionFailed { key, .. } => of(key),
        };
        RESPONSE_BYTES + objects
    }
}

/// The result of one op of a remembered request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RememberedResult {
    /// The object concerned.
    pub key: Key,
    /// See [`OpResult::revision`].
    pub revision: Revision,
    /// See [`OpResult::changed`].
    pub changed: bool,
}

/// A remembered request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remembered {
    /// Order of application. It rises by one, except where a backup has left
    /// something out.
    pub sequence: u64,
    /// The request.
    pub request: RequestId,
    /// Its outcome.
    pub outcome: RememberedOutcome,
}

/// The answers of the most recent requests.
#[derive(Debug, Default)]
pub(crate) struct Dedup {
    /// The oldest first. They are stored under their sequences: two must never have
    /// the same.
    answers: VecDeque<Remembered>,
    /// For each, how many came before it, the forgotten ones too. Not the answers
    /// themselves: `apply` waits while this table grows.
    places: HashMap<RequestId, usize>,
    forgotten: usize,
    bytes: usize,
}

impl Dedup {
    fn restore(mut remembered: Vec<Remembered>) -> Self {
        if barque_faults::bug(Bug::DedupLost) {
            remembered.clear();
        }
        remembered.sort_by_key(|r| r.sequence);
        let places = remembered.iter().map(|answer| answer.request).zip(0..).collect();
        let bytes = remembered.iter().map(|answer| answer.outcome.size()).sum();
        Self { answers: remembered.into(), places, forgotten: 0, bytes }
    }

    pub(crate) fn get(&self, request: RequestId) -> Option<&RememberedOutcome> {
        Some(&self.answers[self.places.get(&request)? - self.forgotten].outcome)
    }

    /// Everything remembered, oldest first.
    pub(crate) fn all(&self) -> impl Iterator<Item = Remembered> + '_ {
        self.answers.iter().cloned()
    }

    /// Remembers an answer, in place of the oldest if there are `limit` of them or
    /// they exceed `max_bytes`.
    fn insert(
        &mut self,
        request: RequestId,
        outcome: RememberedOutcome,
        limit: usize,
        max_bytes: usize,
        applied: &mut Applied,
    ) {
        self.bytes += outcome.size();
        let sequence = self.answers.back().map_or(0, |last| last.sequence + 1);
        // First, or the queue would double for the one that is too many.
        while (self.answers.len() >= limit || self.bytes > max_bytes)
            && let Some(oldest) = self.answers.pop_front()
        {
            self.places.remove(&oldest.request);
            self.forgotten += 1;
            self.bytes -= oldest.outcome.size();
            applied.forgotten.push(oldest.sequence);
        }
        let answer = Remembered { sequence, request, outcome };
        self.places.insert(request, self.forgotten + self.answers.len());
        self.answers.push_back(answer.clone());
        applied.remembered.push(answer);
    }
}

/// What an applied batch changed, for whoever persists the state.
#[derive(Debug, Default)]
pub struct Applied {
    /// One per transaction, in order.
    pub outcomes: Vec<TxnOutcome>,
    /// New events, in order. The objects' new state follows from them.
    pub events: Vec<Arc<Event>>,
    /// Events that left their rings.
    pub dropped_events: Vec<Arc<Event>>,
    /// What happened to the archives, in order.
    pub archive: Vec<ArchiveEdit>,
    /// What happened to the delta logs, in order.
    pub deltas: Vec<DeltaEdit>,
    /// Answers to remember.
    pub remembered: Vec<Remembered>,
    /// Sequences of answers to forget.
    pub forgotten: Vec<u64>,
}

/// A persisted state, handed to [`Replica::restore`].
#[derive(Debug, Default)]
pub struct Restored {
    /// The store's revision.
    pub revision: Revision,
    /// All objects, each once, in any order.
    pub objects: Vec<Arc<Record>>,
    /// History of all resources, in any order.
    pub history: Vec<Arc<Event>>,
    /// Floors of resources whose history has dropped events.
    pub floors: HashMap<Arc<str>, Revision>,
    /// Floor of all other resources: 0, or the epoch's first revision.
    pub base_floor: Revision,
    /// Archived changes of all resources, in any order.
    pub archived: Vec<(Revision, Archived)>,
    /// Floors of all archives.
    pub archive_floors: HashMap<Arc<str>, Revision>,
    /// Delta-encoded changes by resource, in any order.
    pub deltas: HashMap<Arc<str>, Vec<(Revision, Delta)>>,
    /// Floors of all delta logs.
    pub delta_floors: HashMap<Arc<str>, Revision>,
    /// Remembered answers.
    pub remembered: Vec<Remembered>,
}

impl Restored {
    /// Checks that every delta can be decoded, which [`Replica::restore`] relies on.
    /// `objects` must be sorted by key.
    ///
    /// # Errors
    /// When a delta is malformed, or something that it refers to is missing.
    pub fn check_deltas(&self) -> Result<(), DeltaError> {
        let mut rings: HashMap<&str, Vec<&Event>> = HashMap::new();
        for event in &self.history {
            rings.entry(&*event.record.key().resource).or_default().push(&**event);
        }
        for (resource, floor) in &self.delta_floors {
            let ring_floor = self.floors.get(resource).copied().unwrap_or(self.base_floor);
            let changes = self.deltas.get(resource).map(Vec::as_slice).unwrap_or_default();
            let ring = rings.remove(&**resource).unwrap_or_default();
            deltas::check((*floor, ring_floor), changes, &ring, |namespace, name| {
                let key = Key::new(Arc::clone(resource), namespace, name);
                let at = self.objects.binary_search_by(|record| record.key().cmp(&key)).ok()?;
                Some(&*self.objects[at])
            })?;
        }
        let mut orphans = self.deltas.iter().filter(|(resource, _)| !self.delta_floors.contains_key(*resource));
        let orphan = orphans.find_map(|(_, changes)| changes.first());
        orphan.map_or(Ok(()), |(revision, _)| Err(DeltaError::Incomplete(*revision)))
    }
}

/// The deterministic state machine of one master.
pub struct Replica {
    state: Snapshot,
    view: Arc<View>,
    history: History,
    limits: Limits,
}

impl Replica {
    /// An empty replica.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        let view = Arc::new(View::new(limits.clone()));
        Self { state: Snapshot::default(), history: History::of(&view), view, limits }
    }

    /// The read side.
    #[must_use]
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// The current state.
    #[must_use]
    pub fn state(&self) -> &Snapshot {
        &self.state
    }

    /// Replaces everything by a persisted state; watches that run are ended.
    pub fn restore(&mut self, restored: Restored) {
        let mut objects = restored.objects;
        // Only a look at each if they come from a database.
        objects.sort_unstable_by(|a, b| a.key().cmp(b.key()));
        let mut state = Snapshot { revision: restored.revision, replaced: restored.revision, ..Snapshot::default() };
        for records in objects.chunk_by(|a, b| a.key().resource == b.key().resource) {
            let shelf = Shelf { objects: ResourceMap::of_sorted(records), changed: restored.revision };
            state.resources.insert_mut(Arc::clone(&records[0].key().resource), shelf);
        }
        for record in &objects {
            state.usage.add(record);
        }
        let mut archives: HashMap<_, _> =
            restored.archive_floors.into_iter().map(|(name, floor)| (name, Archive::new(floor))).collect();
        let mut changes = restored.archived;
        changes.sort_unstable_by_key(|(revision, _)| *revision);
        for (revision, change) in changes {
            if let Some(archive) = archives.get_mut(&change.key().resource) {
                archive.insert(revision, change);
            }
        }
        let mut history: HashMap<Arc<str>, Vec<Arc<Event>>> = HashMap::new();
        for event in restored.history {
            history.entry(Arc::clone(&event.record.key().resource)).or_default().push(event);
        }
        for name in restored.floors.keys() {
            history.entry(Arc::clone(name)).or_default();
        }
        let mut deltas = restored.deltas;
        let rings = history
            .into_iter()
            .map(|(name, mut events)| {
                events.sort_by_key(|e| e.revision());
                let floor = restored.floors.get(&name).copied().unwrap_or(restored.base_floor);
                let log = restored.delta_floors.get(&name).map(|floor| {
                    let ended = events.iter().filter_map(|event| event.previous.as_ref());
                    let ended: HashMap<_, _> = ended.map(|record| (record.revision(), record)).collect();
                    let changes = deltas.remove(&name).unwrap_or_default();
                    DeltaLog::restore(Arc::clone(&name), *floor, changes, |namespace, object, revision| {
                        let record = ended.get(&revision).copied().or_else(|| state.find(&name, namespace, object));
                        record.filter(|record| record.revision() == revision)
                    })
                });
                if barque_faults::bug(Bug::HistoryLost) {
                    events.clear();
                }
                let ring = Ring::new(floor, &events, archives.remove(&name), log);
                (name, ring)
            })
            .collect();
        self.state = state.clone();
        self.view.replace(state, rings, restored.base_floor, Dedup::restore(restored.remembered));
        self.history = History::of(&self.view);
    }

    /// Applies one log entry: a batch of transactions, each all-or-nothing.
    /// Nothing is visible to readers until [`Replica::publish`].
    pub fn apply(&mut self, entry_term: Term, batch: &[Txn]) -> Applied {
        let mut applied = Applied::default();
        for txn in batch {
            let outcome = self.apply_txn(entry_term, txn, &mut applied);
            applied.outcomes.push(outcome);
        }
        applied
    }

    /// Makes everything applied so far visible to readers and watchers.
    pub fn publish(&self) {
        let (published, revision) = (self.view.revision(), self.state.revision);
        assert!(published <= revision, "the revision goes back from {published} to {revision}");
        self.view.publish(self.state.clone());
    }

    fn apply_txn(&mut self, entry_term: Term, txn: &Txn, applied: &mut Applied) -> TxnOutcome {
        if let Some(first) = self.view.first_outcome(txn.request_id)
            && !barque_faults::bug(Bug::AppliedTwice)
        {
            barque_faults::reach(Place::DedupAnswer);
            return first;
        }
        if txn.actor_term.is_some_and(|term| term != entry_term) && !barque_faults::bug(Bug::Unfenced) {
            return TxnOutcome::StaleTerm { entry_term };
        }
        // The first condition is nearly always about the object of the first op, which
        // is then looked up once for both.
        let mut found: Option<(&Key, Option<Arc<Record>>)> = None;
        let failed = txn.preconditions.iter().position(|condition| {
            let current = self.state.get(condition.key());
            found.get_or_insert_with(|| (condition.key(), current.cloned()));
            !holds(condition, current)
        });
        let (outcome, remembered) = if let Some(index) = failed {
            let key = txn.preconditions[index].key().clone();
            let current = self.state.get(&key).cloned();
            if let Some(op) = txn.ops.first().filter(|_| barque_faults::bug(Bug::HalfTransaction)) {
                self.apply_op(op, self.state.get(op.key()).cloned(), applied);
            }
            let remembered =
                RememberedOutcome::PreconditionFailed { index, key, current: current.as_ref().map(|r| r.revision()) };
            (TxnOutcome::PreconditionFailed { index, current }, remembered)
        } else {
            let mut results = Vec::with_capacity(txn.ops.len());
            for op in &txn.ops {
                let previous = match found.take() {
                    Some((key, record)) if key == op.key() => record,
                    _ => self.state.get(op.key()).cloned(),
                };
                results.push(self.apply_op(op, previous, applied));
            }
            let revision = self.state.revision;
            let remembered = results
                .iter()
                .zip(&txn.ops)
                .map(|(result, op)| RememberedResult {
                    // The stored one, so that the transaction's texts go with it.
                    key: result.record.as_ref().map_or(op.key(), |record| record.key()).clone(),
                    revision: result.revision,
                    changed: result.changed,
                })
                .collect();
            (
                TxnOutcome::Committed { revision, results },
                RememberedOutcome::Committed { revision, results: remembered },
            )
        };
        barque_faults::reach(Place::DedupRemember);
        let max_bytes = if self.history.is_budgeted() { self.limits.remembered_bytes } else { usize::MAX };
        self.view.dedup().write().insert(
            txn.request_id,
            remembered,
            self.limits.remembered_requests,
            max_bytes,
            applied,
        );
        outcome
    }

    /// Applies an op to the object that is there now, if there is one.
    fn apply_op(&mut self, op: &Op, previous: Option<Arc<Record>>, applied: &mut Applied) -> OpResult {
        debug_assert_eq!(previous.as_ref().map(Arc::as_ptr), self.state.get(op.key()).map(Arc::as_ptr));
        match op {
            Op::Put(key, draft) => {
                if let Some(same) = previous.as_ref().filter(|record| !record.differs_from(draft)) {
                    return OpResult { revision: same.revision(), record: Some(Arc::clone(same)), changed: false };
                }
                let revision = self.state.revision.next();
                let kept = previous.as_ref().map_or_else(|| self.sharing(key, applied), |record| record.key().clone());
                let record = Arc::new(Record::seal(kept, draft, revision));
                let kind = if previous.is_some() { EventKind::Modified } else { EventKind::Added };
                self.modify(&key.resource, revision, |map| map.insert(Arc::clone(&record)));
                self.record_event(Event::new(kind, Arc::clone(&record), previous), applied);
                OpResult { revision, record: Some(record), changed: true }
            }
            Op::Delete(key) => {
                let Some(previous) = previous else {
                    return OpResult { revision: self.state.revision, record: None, changed: false };
                };
                let revision = self.state.revision.next();
                let record = Arc::new(previous.reseal(revision));
                self.modify(&key.resource, revision, |map| map.remove(&key.object));
                self.record_event(Event::new(EventKind::Deleted, Arc::clone(&record), Some(previous)), applied);
                OpResult { revision, record: Some(record), changed: true }
            }
        }
    }

    /// As [`Snapshot::sharing`], without a search if the last change was next door.
    fn sharing(&self, key: &Key, applied: &Applied) -> Key {
        match applied.events.last().map(|event| event.record.key()) {
            Some(last) if last.resource == key.resource && last.object.namespace == key.object.namespace => {
                Key::new(Arc::clone(&last.resource), Arc::clone(&last.object.namespace), Arc::clone(&key.object.name))
            }
            _ => self.state.sharing(key),
        }
    }

    fn modify(&mut self, resource: &Arc<str>, changed: Revision, change: impl FnOnce(&mut ResourceMap)) {
        if let Some(shelf) = self.state.resources.get_mut(resource) {
            change(&mut shelf.objects);
            shelf.changed = changed;
        } else {
            let mut objects = ResourceMap::default();
            change(&mut objects);
            self.state.resources.insert_mut(Arc::clone(resource), Shelf { objects, changed });
        }
    }

    fn record_event(&mut self, event: Event, applied: &mut Applied) {
        assert_eq!(event.revision(), self.state.revision.next(), "each change has the next revision");
        assert_eq!(
            event.kind == EventKind::Added,
            event.previous.is_none(),
            "only a new object has no previous version"
        );
        self.state.revision = event.revision();
        if let Some(previous) = &event.previous {
            self.state.usage.remove(previous);
        }
        if event.kind != EventKind::Deleted {
            self.state.usage.add(&event.record);
        }
        let (event, dropped_before) = (Arc::new(event), applied.dropped_events.len());
        self.history.push(&event, &self.state, &self.limits, applied);
        for (resource, up_to) in self.abandoned_history(&applied.dropped_events[dropped_before..]) {
            self.history.drop_up_to(&resource, up_to, applied);
        }
        applied.events.push(event);
    }

    /// Finds the history of resources whose definitions were deleted, which no new
    /// change would push out. Not at once, since watchers have yet to read the last
    /// deletions: when the store has had as many changes as a history holds (looked
    /// at as often), or else when the definition's deletion itself is forgotten.
    fn abandoned_history(&self, pushed_out: &[Arc<Event>]) -> Vec<(Arc<str>, Revision)> {
        let (now, span) = (self.state.revision.0, self.limits.history_events_per_resource as u64);
        let kept = if now.is_multiple_of(span) { self.view.kept(crd::STORAGE, Revision(0)) } else { Vec::new() };
        let aged = kept.iter().take_while(|event| event.revision().0 + span <= now);
        pushed_out
            .iter()
            .chain(aged)
            .filter(|event| event.kind == EventKind::Deleted && *event.record.key().resource == *crd::STORAGE)
            // Objects are stored under the name of their definition.
            .map(|event| (Arc::clone(&event.record.key().object.name), event.revision()))
            .collect()
    }
}

/// Whether a condition holds for the object that it is about.
fn holds(condition: &Precondition, current: Option<&Arc<Record>>) -> bool {
    match condition {
        Precondition::Exists(_) => current.is_some(),
        Precondition::Absent(_) => current.is_none() || barque_faults::bug(Bug::CreateOverwrites),
        Precondition::Revision(_, revision) => {
            current.is_some_and(|r| r.revision() == *revision || barque_faults::bug(Bug::LostUpdate))
        }
        Precondition::Uid(_, uid) => current.is_some_and(|r| r.uid() == uid),
    }
}

#[cfg(test)]
mod tests {
    use barque_model::Object;
    use serde_json::json;

    use super::*;
    use crate::record::Draft;
    use crate::view::HistoryError;

    const WIDGETS: &str = "widgets.example.com";

    fn put(resource: &str, name: &str) -> Op {
        let object = Object::from_value(json!({"metadata": {"name": name}})).expect("an object");
        Op::Put(Key::new(resource, "", name), Draft::encode(&object))
    }

    /// Gives the revisions of the widgets' changes that have left the history.
    fn apply(replica: &mut Replica, ops: Vec<Op>) -> Vec<u64> {
        let request_id = RequestId(replica.state().revision().0.into());
        let applied = replica.apply(Term(1), &[Txn { request_id, actor_term: None, preconditions: vec![], ops }]);
        replica.publish();
        let widgets = applied.dropped_events.iter().filter(|event| *event.record.key().resource == *WIDGETS);
        widgets.map(|event| event.revision().0).collect()
    }

    #[test]
    fn objects_share_the_texts_that_their_keys_have_in_common() {
        let mut replica = Replica::new(Limits::default());
        apply(&mut replica, ["b", "a", "c", "b"].map(|name| put("nodes", name)).to_vec());
        let keys: Vec<&Key> = replica.state().list("nodes", None).map(|record| record.key()).collect();
        assert_eq!(keys.len(), 3);
        assert!(keys.iter().all(|key| Arc::ptr_eq(&key.resource, &keys[0].resource)));
        assert!(keys.iter().all(|key| Arc::ptr_eq(&key.object.namespace, &keys[0].object.namespace)));
    }

    /// A definition and its object come and go, in revisions 1 to 4.
    fn after_a_deletion() -> Replica {
        let mut replica = Replica::new(Limits { history_events_per_resource: 6, ..Limits::default() });
        let delete = |resource: &str, name: &str| Op::Delete(Key::new(resource, "", name));
        let ops =
            vec![put(crd::STORAGE, WIDGETS), put(WIDGETS, "a"), delete(WIDGETS, "a"), delete(crd::STORAGE, WIDGETS)];
        assert!(apply(&mut replica, ops).is_empty(), "watchers have yet to read them");
        replica
    }

    #[test]
    fn the_history_of_a_deleted_definition_goes_after_a_while_and_is_known_to_be_gone() {
        let mut replica = after_a_deletion();
        assert!(apply(&mut replica, vec![put(crd::STORAGE, WIDGETS), put(WIDGETS, "b")]).is_empty());
        assert_eq!(apply(&mut replica, (7..=12).map(|n| put("nodes", &n.to_string())).collect()), [2, 3]);
        let told = |after| replica.view().changes(WIDGETS, Revision(after), 9).map(|(events, _)| events.len());
        assert_eq!(told(2), Err(HistoryError::Compacted { asked: Revision(2), floor: Revision(3) }));
        assert_eq!(told(3), Ok(1), "what belongs to the new definition stays");
    }

    #[test]
    fn the_history_of_a_deleted_definition_does_not_outlast_that_of_the_deletion() {
        let mut replica = after_a_deletion();
        assert_eq!(apply(&mut replica, (5..=10).map(|n| put(crd::STORAGE, &n.to_string())).collect()), [2, 3]);
    }
}
