//! The state machine against a naive model: arbitrary transactions, then every
//! promise that readers rely on.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_model::Object;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::{
    Draft, Event, EventKind, HistoryError, Key, Limits, Op, Precondition, Record, Replica, RequestId, Restored,
    Revision, Term, Txn, TxnOutcome,
};

fn key(name: u8) -> Key {
    Key::new("configmaps", "default", format!("c{name}"))
}

/// Its uid depends on the value, so that objects of one name have several.
fn object(name: u8, value: u8) -> Value {
    json!({"metadata": {"name": format!("c{name}"), "uid": format!("u{}", value % 2)}, "data": {"v": value}})
}

fn draft(name: u8, value: u8) -> Draft {
    Draft::encode(&Object::from_value(object(name, value)).expect("an object"))
}

fn txn(id: u128, preconditions: Vec<Precondition>, ops: Vec<Op>) -> Txn {
    Txn { request_id: RequestId(id), actor_term: None, preconditions, ops }
}

/// What a client asks for first; names come first, too.
#[derive(Debug, Clone, Copy)]
enum Condition {
    Exists(u8),
    Absent(u8),
    /// The version that there is, or an older one.
    Version(u8, bool),
    Uid(u8, u8),
}

#[derive(Debug, Clone, Copy)]
enum Change {
    Put(u8, u8),
    Delete(u8),
}

type Step = (Vec<Condition>, Vec<Change>);

fn step() -> impl Strategy<Value = Step> {
    let name = 0u8..6;
    let condition = prop_oneof![
        name.clone().prop_map(Condition::Exists),
        name.clone().prop_map(Condition::Absent),
        (name.clone(), any::<bool>()).prop_map(|(name, newest)| Condition::Version(name, newest)),
        (name.clone(), 0u8..2).prop_map(|(name, uid)| Condition::Uid(name, uid)),
    ];
    let change = prop_oneof![
        3 => (name.clone(), 0u8..4).prop_map(|(name, value)| Change::Put(name, value)),
        1 => name.prop_map(Change::Delete),
    ];
    (prop::collection::vec(condition, 0..3), prop::collection::vec(change, 1..4))
}

/// Contents at a revision: objects by name, as clients read them.
type Picture = BTreeMap<String, Value>;

fn read(record: &Record) -> Value {
    serde_json::from_slice(record.bytes()).expect("JSON")
}

fn picture<'a>(records: impl Iterator<Item = &'a Arc<Record>>) -> Picture {
    records.map(|record| (record.key().object.to_string(), read(record))).collect()
}

/// What a transaction is answered.
#[derive(Debug, PartialEq)]
enum Answer {
    /// The store's revision; and for each change the object's revision, the
    /// object, and whether anything changed.
    Committed(u64, Vec<(u64, Option<Value>, bool)>),
    /// Which condition does not hold, and the object that it is about.
    Failed(usize, Option<Value>),
}

fn answer(outcome: &TxnOutcome) -> Answer {
    match outcome {
        TxnOutcome::Committed { revision, results } => {
            let results = results.iter().map(|one| (one.revision.0, one.record.as_deref().map(read), one.changed));
            Answer::Committed(revision.0, results.collect())
        }
        TxnOutcome::PreconditionFailed { index, current } => Answer::Failed(*index, current.as_deref().map(read)),
        TxnOutcome::StaleTerm { .. } => panic!("these transactions have no term"),
    }
}

/// The rules of transactions, said as plainly as possible. It shares no code
/// with the replica.
#[derive(Default)]
struct Model {
    revision: u64,
    objects: Picture,
}

impl Model {
    fn get(&self, name: u8) -> Option<&Value> {
        self.objects.get(&key(name).object.to_string())
    }

    /// A condition as a client sends it, whether it holds, and the object.
    fn judge(&self, condition: Condition) -> (Precondition, bool, Option<Value>) {
        let (Condition::Exists(name) | Condition::Absent(name) | Condition::Version(name, _) | Condition::Uid(name, _)) =
            condition;
        let current = self.get(name);
        let (sent, holds) = match condition {
            Condition::Exists(_) => (Precondition::Exists(key(name)), current.is_some()),
            Condition::Absent(_) => (Precondition::Absent(key(name)), current.is_none()),
            Condition::Version(_, newest) => {
                let version = current.map_or(self.revision, version).saturating_sub(u64::from(!newest));
                (Precondition::Revision(key(name), Revision(version)), newest && current.is_some())
            }
            Condition::Uid(_, uid) => {
                let uid = format!("u{uid}");
                let holds = current.is_some_and(|object| object["metadata"]["uid"] == uid.as_str());
                (Precondition::Uid(key(name), uid), holds)
            }
        };
        (sent, holds, current.cloned())
    }

    /// Stamps an object with the next revision.
    fn stamp(&mut self, mut object: Value) -> Value {
        self.revision += 1;
        object["metadata"]["resourceVersion"] = json!(self.revision.to_string());
        object
    }

    fn change(&mut self, change: Change) -> (u64, Option<Value>, bool) {
        match change {
            Change::Put(name, value) => {
                if let Some(same) = self.get(name).filter(|object| object["data"]["v"] == value) {
                    return (version(same), Some(same.clone()), false);
                }
                let object = self.stamp(object(name, value));
                self.objects.insert(key(name).object.to_string(), object.clone());
                (self.revision, Some(object), true)
            }
            Change::Delete(name) => match self.objects.remove(&key(name).object.to_string()) {
                Some(last) => {
                    let last = self.stamp(last);
                    (self.revision, Some(last), true)
                }
                None => (self.revision, None, false),
            },
        }
    }

    /// Takes a step; gives the transaction for it and what that must be
    /// answered.
    fn take(&mut self, id: u128, (conditions, changes): &Step) -> (Txn, Answer) {
        let judged: Vec<_> = conditions.iter().map(|condition| self.judge(*condition)).collect();
        let expected = match judged.iter().position(|(_, holds, _)| !holds) {
            Some(index) => Answer::Failed(index, judged[index].2.clone()),
            None => {
                let results = changes.iter().map(|change| self.change(*change)).collect();
                Answer::Committed(self.revision, results)
            }
        };
        let ops = changes.iter().map(|change| match *change {
            Change::Put(name, value) => Op::Put(key(name), draft(name, value)),
            Change::Delete(name) => Op::Delete(key(name)),
        });
        (txn(id, judged.into_iter().map(|(sent, ..)| sent).collect(), ops.collect()), expected)
    }
}

fn version(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).expect("a revision")
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    /// Transactions are answered as the model says. Lists at earlier revisions,
    /// watch replay and restart all tell the story that it tells.
    #[test]
    fn history_is_true(steps in prop::collection::vec(step(), 1..60), small in any::<bool>()) {
        let limits = Limits {
            history_events_per_resource: if small { 10 } else { 10_000 },
            ..Limits::default()
        };
        let (mut replica, mut model) = (Replica::new(limits.clone()), Model::default());
        let mut pictures: BTreeMap<Revision, Picture> = BTreeMap::from([(Revision(0), Picture::new())]);
        let mut txns = Vec::new();
        let mut events: Vec<Arc<Event>> = Vec::new();
        let mut dropped = Vec::new();
        let mut remembered = Vec::new();
        for (id, step) in (1u128..).zip(&steps) {
            let (txn, expected) = model.take(id, step);
            let before = replica.view().revision();
            let applied = replica.apply(Term(1), std::slice::from_ref(&txn));
            replica.publish();
            txns.push(txn);
            prop_assert_eq!(applied.outcomes.iter().map(answer).collect::<Vec<_>>(), [expected]);
            let snapshot = replica.view().snapshot();
            let now = Revision(model.revision);
            prop_assert_eq!(snapshot.revision(), now);
            prop_assert_eq!(replica.state().changed("configmaps"), now);
            prop_assert_eq!(replica.state().changed("secrets"), Revision(0));
            let changed = if now > before { vec!["configmaps"] } else { Vec::new() };
            prop_assert_eq!(snapshot.changed_since(before), changed);
            prop_assert_eq!(&picture(snapshot.list("configmaps", None)), &model.objects);
            events.extend(applied.events);
            dropped.extend(applied.dropped_events);
            remembered.extend(applied.remembered);
            pictures.insert(now, model.objects.clone());
        }
        let view = replica.view();
        let newest = view.revision();
        let floor = view.floor("configmaps");
        for (revision, expected) in &pictures {
            match view.resource_at("configmaps", *revision) {
                Ok(map) => prop_assert_eq!(&picture(map.values()), expected),
                Err(error) => prop_assert_eq!(error, HistoryError::Compacted { asked: *revision, floor }),
            }
            // Replaying what a watch would get from there leads to the present.
            let Ok((changes, complete)) = view.changes("configmaps", *revision, usize::MAX) else { continue };
            prop_assert_eq!(complete, newest);
            let mut replayed = expected.clone();
            let mut last = *revision;
            for event in changes {
                prop_assert!(event.revision() > last, "ordered and unique");
                last = event.revision();
                let name = event.record.key().object.to_string();
                let before = event.previous.as_deref().map(read);
                prop_assert_eq!(event.kind == EventKind::Added, before.is_none());
                match event.kind {
                    EventKind::Deleted => prop_assert_eq!(replayed.remove(&name), before),
                    _ => prop_assert_eq!(replayed.insert(name, read(&event.record)), before),
                }
            }
            prop_assert_eq!(&replayed, &pictures[&newest]);
        }
        let future = view.changes("configmaps", newest.next(), 1).map(|_| ());
        prop_assert_eq!(future, Err(HistoryError::Future { asked: newest.next(), newest }));

        // A replica restored from what was persisted is the same replica.
        let kept = events.iter().skip(dropped.len()).cloned().collect();
        let mut second = Replica::new(limits);
        second.restore(Restored {
            revision: newest,
            objects: replica.state().list("configmaps", None).cloned().collect(),
            history: kept,
            floors: std::collections::HashMap::from([(Arc::from("configmaps"), floor)]),
            base_floor: Revision(0),
            remembered,
            ..Restored::default()
        });
        for revision in pictures.keys() {
            let (a, b) = (view.resource_at("configmaps", *revision), second.view().resource_at("configmaps", *revision));
            prop_assert_eq!(a.map(|m| picture(m.values())), b.map(|m| picture(m.values())));
        }
        // It also remembers every request: repeating them changes nothing.
        second.apply(Term(2), &txns);
        prop_assert_eq!(second.state().revision(), newest);
    }

    /// A batch applied at once equals the same transactions applied singly.
    #[test]
    fn batching_changes_nothing(steps in prop::collection::vec(step(), 1..40)) {
        let mut model = Model::default();
        let (txns, expected): (Vec<_>, Vec<_>) =
            (1u128..).zip(&steps).map(|(id, step)| model.take(id, step)).unzip();
        let (mut one, mut many) = (Replica::new(Limits::default()), Replica::new(Limits::default()));
        let at_once = one.apply(Term(1), &txns).outcomes;
        let singly: Vec<_> = txns.iter().flat_map(|t| many.apply(Term(1), std::slice::from_ref(t)).outcomes).collect();
        prop_assert_eq!(at_once.iter().map(answer).collect::<Vec<_>>(), expected);
        prop_assert_eq!(at_once, singly);
        prop_assert_eq!(&picture(one.state().list("configmaps", None)), &model.objects);
        prop_assert_eq!(&picture(many.state().list("configmaps", None)), &model.objects);
    }
}

/// Keeps out: a controller of a deposed leader acting when it wakes.
#[test]
fn a_write_of_another_term_is_refused() {
    let mut replica = Replica::new(Limits::default());
    let mut stale = txn(1, vec![], vec![Op::Put(key(1), draft(1, 1))]);
    stale.actor_term = Some(Term(3));
    let outcomes = replica.apply(Term(4), &[stale.clone()]).outcomes;
    assert_eq!(outcomes, [TxnOutcome::StaleTerm { entry_term: Term(4) }]);
    assert_eq!(replica.state().revision(), Revision(0));
    stale.request_id = RequestId(2);
    stale.actor_term = Some(Term(4));
    assert!(matches!(replica.apply(Term(4), &[stale]).outcomes[..], [TxnOutcome::Committed { .. }]));
}

/// Keeps out: a retried write that is applied twice, or answered differently.
#[test]
fn a_retry_gets_the_first_answer() {
    let mut replica = Replica::new(Limits::default());
    let create = txn(7, vec![Precondition::Absent(key(1))], vec![Op::Put(key(1), draft(1, 1))]);
    let first = replica.apply(Term(1), std::slice::from_ref(&create)).outcomes;
    replica.publish();
    let again = replica.apply(Term(2), std::slice::from_ref(&create)).outcomes;
    assert_eq!(first, again);
    assert_eq!(replica.state().revision(), Revision(1));
    replica.apply(Term(2), &[txn(8, vec![], vec![Op::Delete(key(1))])]);
    replica.publish();
    assert_eq!(replica.apply(Term(2), &[create]).outcomes, first, "even after the object is gone");
}

/// Keeps out: a backup that knows a request which met a conflict only by the
/// attempt that succeeded, so that a repetition does not find it.
#[test]
fn a_backup_has_refused_attempts_too() {
    let mut replica = Replica::new(Limits::default());
    let put = |id, value| txn(id, vec![], vec![Op::Put(key(1), draft(1, value))]);
    let refused = |id| txn(id, vec![Precondition::Absent(key(1))], vec![]);
    replica.apply(Term(1), &[put(1, 1), refused(2), put(3, 2), refused(4)]);
    let then = replica.state().revision();
    replica.apply(Term(1), &[put(5, 3), refused(6)]);
    let ids = |up_to| replica.view().remembered(up_to).iter().map(|entry| entry.request.0).collect::<Vec<_>>();
    assert_eq!((ids(Revision(0)), ids(then)), (vec![], vec![1, 2, 3]));
    assert_eq!(ids(replica.state().revision()), [1, 2, 3, 4, 5]);
}

/// Keeps out: answers that are stored in the places of others, where a backup
/// has left some out. Whoever reads them again has forgotten those, and applies
/// what the other masters do not.
#[test]
fn answers_have_places_of_their_own_after_a_gap() {
    let nothing = |id| txn(id, vec![], vec![]);
    let mut remembered = Replica::new(Limits::default()).apply(Term(1), &[1, 2, 3].map(nothing)).remembered;
    remembered.remove(1);
    let mut replica = Replica::new(Limits { remembered_requests: 2, ..Limits::default() });
    replica.restore(Restored { remembered, ..Restored::default() });
    let applied = replica.apply(Term(1), &[4, 5].map(nothing));
    assert_eq!(applied.remembered.iter().map(|entry| entry.sequence).collect::<Vec<_>>(), [3, 4]);
    assert_eq!(applied.forgotten, [0, 2]);
}

/// Keeps out: a transaction of which only a part is applied.
#[test]
fn a_failed_precondition_changes_nothing() {
    let mut replica = Replica::new(Limits::default());
    let both =
        txn(1, vec![Precondition::Exists(key(1))], vec![Op::Put(key(1), draft(1, 1)), Op::Put(key(2), draft(2, 1))]);
    let outcomes = replica.apply(Term(1), &[both]).outcomes;
    assert_eq!(outcomes, [TxnOutcome::PreconditionFailed { index: 0, current: None }]);
    assert_eq!(replica.state().count("configmaps"), 0);
}
