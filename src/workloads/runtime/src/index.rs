//! Look-ups that a snapshot does not offer by itself ("the Pods of this
//! ReplicaSet", "the Pods on that node"), without a walk over all objects.
//!
//! An index is a cache and a function of the log: before it answers it reads
//! the changes up to the snapshot it is asked about, so it is never behind it,
//! and whatever it names is looked up in the snapshot and checked again.
//!
//! Only a leader asks, so after an election an index has much or all to read.
//! Who does that, and who waits for it, leaves the other tasks of its thread to
//! another one: a few of them would hold up all duties.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use barque_store::{Event, EventKind, ObjectName, Record, Revision, Snapshot, View, aside};
use parking_lot::Mutex;

use crate::panics::guard;

/// Changes read from the history in one go.
const CHANGES_PER_READ: usize = 4_096;
/// An index that is more revisions behind may take long to catch up.
const FAR_BEHIND: u64 = 1_024;
/// Other tasks wait no longer for one that waits for an index.
const SHORT_WAIT: Duration = Duration::from_micros(500);

/// The keys under which an index finds an object.
pub type Extract = fn(&Record) -> Vec<Arc<str>>;

/// Objects of one resource by keys computed from them.
pub struct Index {
    resource: Arc<str>,
    extract: Extract,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The index contains every change up to here; `None` before the first use.
    revision: Option<Revision>,
    entries: HashMap<Arc<str>, BTreeSet<ObjectName>>,
}

/// The keys of an object; none if working them out panics.
fn keys_of(extract: Extract, record: &Record) -> Vec<Arc<str>> {
    guard("index", record.key(), || extract(record)).unwrap_or_default()
}

impl State {
    fn insert(&mut self, extract: Extract, record: &Record) {
        for key in keys_of(extract, record) {
            self.entries.entry(key).or_default().insert(record.key().object.clone());
        }
    }

    fn apply(&mut self, extract: Extract, event: &Event) {
        let before = event.previous.as_deref().map(|record| keys_of(extract, record)).unwrap_or_default();
        let after = if event.kind == EventKind::Deleted { Vec::new() } else { keys_of(extract, &event.record) };
        // Most changes are about something else.
        if before == after {
            return;
        }
        let name = &event.record.key().object;
        for key in before {
            if let Some(names) = self.entries.get_mut(&key) {
                names.remove(name);
                if names.is_empty() {
                    self.entries.remove(&key);
                }
            }
        }
        for key in after {
            self.entries.entry(key).or_default().insert(name.clone());
        }
    }
}

impl Index {
    /// An index of a resource (storage name).
    pub fn new(resource: impl Into<Arc<str>>, extract: Extract) -> Self {
        Self { resource: resource.into(), extract, state: Mutex::default() }
    }

    /// The objects of the snapshot that have a key, in LIST order. The
    /// snapshot must come from the same view.
    pub fn lookup(&self, view: &View, snapshot: &Snapshot, key: &str) -> Vec<Arc<Record>> {
        let mut state = self.state.try_lock_for(SHORT_WAIT).unwrap_or_else(|| aside(|| self.state.lock()));
        self.catch_up(&mut state, view, snapshot);
        let Some(names) = state.entries.get(key) else { return Vec::new() };
        // What is newer than the snapshot may have had another key in it.
        let exact = state.revision == Some(snapshot.revision());
        names
            .iter()
            .filter_map(|name| snapshot.find(&self.resource, &name.namespace, &name.name))
            .filter(|record| exact || keys_of(self.extract, record).iter().any(|other| &**other == key))
            .cloned()
            .collect()
    }

    fn catch_up(&self, state: &mut State, view: &View, snapshot: &Snapshot) {
        let target = snapshot.revision();
        // The history need not be asked about what has not changed.
        if let Some(known) = &mut state.revision
            && snapshot.changed(&self.resource) <= *known
        {
            *known = target.max(*known);
            return;
        }
        if state.revision.is_some_and(|known| target.0.saturating_sub(known.0) <= FAR_BEHIND) {
            self.read(state, view, target);
        } else {
            aside(|| self.read(state, view, target));
        }
    }

    /// Reads the changes up to a revision, or else all objects.
    fn read(&self, state: &mut State, view: &View, target: Revision) {
        while let Some(after) = state.revision.filter(|revision| *revision < target) {
            let Ok((events, complete)) = view.changes(&self.resource, after, CHANGES_PER_READ) else {
                // The history no longer reaches back to where we were.
                state.revision = None;
                break;
            };
            for event in &events {
                state.apply(self.extract, event);
            }
            state.revision = Some(complete);
        }
        if state.revision.is_none() {
            let snapshot = view.snapshot();
            state.entries.clear();
            for record in snapshot.list(&self.resource, None) {
                state.insert(self.extract, record);
            }
            state.revision = Some(snapshot.revision());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use barque_api::Object;
    use barque_store::{Draft, Key, Limits, Op, Replica, RequestId, Term, Txn};
    use serde_json::json;

    fn by_color(record: &Record) -> Vec<Arc<str>> {
        record.object().label("color").map(Arc::from).into_iter().collect()
    }

    fn put(replica: &mut Replica, request: u128, name: &str, color: &str) {
        let object = Object::from_value(json!({"metadata": {"name": name, "labels": {"color": color}}})).unwrap();
        let op = Op::Put(Key::new("pods", "default", name), Draft::encode(&object));
        apply(replica, request, op);
    }

    fn apply(replica: &mut Replica, request: u128, op: Op) {
        let txn = Txn { request_id: RequestId(request), actor_term: None, preconditions: Vec::new(), ops: vec![op] };
        replica.apply(Term(1), &[txn]);
        replica.publish();
    }

    fn names(index: &Index, replica: &Replica, color: &str) -> Vec<String> {
        let view = replica.view();
        index.lookup(view, &view.snapshot(), color).iter().map(|r| r.key().object.name.to_string()).collect()
    }

    #[test]
    fn an_index_follows_changes_and_survives_a_lost_history() {
        let limits = Limits { history_events_per_resource: 2, ..Limits::default() };
        let mut replica = Replica::new(limits);
        let index = Index::new("pods", by_color);
        put(&mut replica, 1, "a", "red");
        assert_eq!(names(&index, &replica, "red"), ["a"]);
        put(&mut replica, 2, "b", "red");
        put(&mut replica, 3, "a", "blue");
        assert_eq!(names(&index, &replica, "red"), ["b"]);
        assert_eq!(names(&index, &replica, "blue"), ["a"]);
        for (request, name) in [(4, "c"), (5, "d"), (6, "e"), (7, "f")] {
            put(&mut replica, request, name, "red");
        }
        assert_eq!(names(&index, &replica, "red"), ["b", "c", "d", "e", "f"], "rebuilt after the history was cut");
        apply(&mut replica, 8, Op::Delete(Key::new("pods", "default", "b")));
        assert_eq!(names(&index, &replica, "red"), ["c", "d", "e", "f"]);
    }

    #[test]
    fn an_object_whose_keys_cannot_be_worked_out_costs_no_other_its_place() {
        let mut replica = Replica::new(Limits::default());
        let index = Index::new("pods", |record| {
            assert_ne!(record.object().label("color"), Some("none"), "planted");
            by_color(record)
        });
        put(&mut replica, 1, "a", "none");
        put(&mut replica, 2, "b", "red");
        assert_eq!(names(&index, &replica, "red"), ["b"], "all are read");
        put(&mut replica, 3, "b", "none");
        put(&mut replica, 4, "a", "red");
        assert_eq!(names(&index, &replica, "red"), ["a"], "changes are read");
    }

    /// Keeps out a scheduler that stands still while the garbage collector reads
    /// all objects.
    #[test]
    fn other_tasks_run_while_an_index_is_built_and_waited_for() {
        static GATE: Mutex<()> = Mutex::new(());
        const ASKERS: usize = 3;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let mut replica = Replica::new(Limits::default());
        put(&mut replica, 1, "a", "red");
        let index = Arc::new(Index::new("pods", |record| {
            let _open = GATE.lock();
            by_color(record)
        }));
        let shut = GATE.lock();
        let (begin, begun) = std::sync::mpsc::channel();
        let mut askers = Vec::new();
        for _ in 0..ASKERS {
            let (index, view, begin) = (Arc::clone(&index), Arc::clone(replica.view()), begin.clone());
            askers.push(runtime.spawn(async move {
                begin.send(()).unwrap();
                index.lookup(&view, &view.snapshot(), "red").len()
            }));
            begun.recv_timeout(Duration::from_mins(1)).expect("those before it hold up nobody");
        }
        drop(shut);
        for asker in askers {
            assert_eq!(runtime.block_on(asker).unwrap(), 1);
        }
    }

    #[test]
    fn an_older_snapshot_is_answered_from_that_snapshot() {
        let mut replica = Replica::new(Limits::default());
        let index = Index::new("pods", by_color);
        put(&mut replica, 1, "a", "red");
        let old = replica.view().snapshot();
        put(&mut replica, 2, "a", "blue");
        assert_eq!(names(&index, &replica, "blue"), ["a"]);
        assert!(index.lookup(replica.view(), &old, "blue").is_empty(), "the old version was red");
    }
}
