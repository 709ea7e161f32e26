//! The scheduler's state as the store has it, without anything that a plan
//! assumes. Masters that do not lead keep one a little behind the store, so that a
//! new leader has the last changes to read before it places a Pod, not all Pods.
//!
//! That also leaves the Nodes decoded and the Pods outlined for the other duties.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use barque_runtime::{Event, EventKind, Key, Revision, Snapshot, View};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::profile::Profiles;
use crate::state::ClusterState;

/// Changes are left to gather this long: of those of one object only the last is read.
const GATHERING: Duration = Duration::from_millis(500);
/// Objects that are taken in between two rests. A take-over may have to wait for so many.
const OBJECTS_PER_TURN: usize = 256;
/// A rest is so many times as long as the work before it.
const REST_PER_WORK: u32 = 3;

/// See the module's documentation.
pub struct Mirror {
    state: Box<ClusterState>,
    /// What the state lacks to be that of `seen`.
    unread: VecDeque<Arc<Event>>,
    /// Generation and revision of the view at the last look, if there was one.
    seen: Option<(u64, Revision)>,
}

impl Mirror {
    /// One that knows nothing yet.
    pub fn new(profiles: &Arc<Profiles>) -> Self {
        Self { state: Box::new(ClusterState::new(Arc::clone(profiles))), unread: VecDeque::new(), seen: None }
    }

    /// The whole state as it is now, and its revision.
    pub fn complete(mut self, view: &View) -> (Box<ClusterState>, Revision) {
        let revision = self.look(view);
        self.take_in(usize::MAX);
        (self.state, revision)
    }

    /// Notes what there is to read up to the newest revision, and gives that.
    fn look(&mut self, view: &View) -> Revision {
        let generation = *view.generation().borrow();
        let snapshot = view.snapshot();
        // The objects of an installed snapshot are all undecoded, changed or not.
        let seen = self.seen.filter(|(known, _)| *known == generation);
        match seen.and_then(|(_, after)| last_changes(view, &snapshot, after)) {
            Some(changes) => {
                // Otherwise a mirror that lags keeps every version that it has not read, without a bound.
                let superseded: HashSet<_> = changes.iter().map(|event| identity(event)).collect();
                self.unread.retain(|event| !superseded.contains(&identity(event)));
                self.unread.extend(changes);
            }
            None => {
                *self.state = ClusterState::new(Arc::clone(self.state.profiles()));
                let all = ClusterState::RESOURCES.into_iter().flat_map(|resource| snapshot.list(resource, None));
                self.unread =
                    all.map(|record| Arc::new(Event::new(EventKind::Added, Arc::clone(record), None))).collect();
            }
        }
        self.seen = Some((generation, snapshot.revision()));
        snapshot.revision()
    }

    /// Reads at most so many objects; true if more are left.
    fn take_in(&mut self, objects: usize) -> bool {
        let count = objects.min(self.unread.len());
        for event in self.unread.drain(..count) {
            self.state.apply(&event);
        }
        !self.unread.is_empty()
    }
}

/// Workloads are known by uid: the end of one counts also if another has its name now.
fn identity(event: &Event) -> (&Key, &str) {
    (event.record.key(), event.record.uid())
}

/// The last change of each object after a revision and up to a snapshot; `None` when
/// the history no longer reaches back.
fn last_changes(view: &View, snapshot: &Snapshot, after: Revision) -> Option<Vec<Arc<Event>>> {
    let mut last = Vec::new();
    for resource in ClusterState::RESOURCES.into_iter().filter(|resource| snapshot.changed(resource) > after) {
        let (events, _) = view.changes(resource, after, usize::MAX).ok()?;
        let (first, mut met) = (last.len(), HashSet::new());
        for event in events.iter().rev().filter(|event| event.revision() <= snapshot.revision()) {
            if met.insert(identity(event)) {
                last.push(Arc::clone(event));
            }
        }
        last[first..].reverse();
    }
    Some(last)
}

/// Keeps a mirror close to the view, with a part of one thread at most, and asleep
/// while nothing changes that concerns it. It may be dropped at any time.
pub async fn keep_up(kept: &Mutex<Option<Mirror>>, view: &View, profiles: &Arc<Profiles>) {
    let mut revisions = view.subscribe_to(&ClusterState::RESOURCES);
    loop {
        revisions.mark_unchanged();
        let (mut look_at, mut more) = (Instant::now(), true);
        while more {
            let began = Instant::now();
            // Taken out, so that a panic leaves none that is half changed.
            let mut mirror = kept.lock().take().unwrap_or_else(|| Mirror::new(profiles));
            // Also in a long pass: after it the history might no longer reach back.
            if began >= look_at {
                mirror.look(view);
                look_at = began + GATHERING;
            }
            more = mirror.take_in(OBJECTS_PER_TURN);
            *kept.lock() = Some(mirror);
            if more {
                // Not for long after the whole process was held up.
                tokio::time::sleep((began.elapsed() * REST_PER_WORK).min(GATHERING)).await;
            }
        }
        if revisions.changed().await.is_err() {
            return;
        }
        tokio::time::sleep(GATHERING).await;
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Limits, Op, Replica, RequestId, Term, Txn};
    use serde_json::json;

    use super::*;
    use crate::fixtures::pod_json;

    fn key(name: &str) -> Key {
        Key::new("pods", "default", name)
    }

    fn put(name: &str, uid: &str, node: &str) -> Op {
        let mut pod = pod_json(name, json!({"nodeName": node}));
        pod["metadata"]["uid"] = json!(uid);
        Op::Put(key(name), Draft::encode(&Object::from_value(pod).unwrap()))
    }

    fn write(replica: &mut Replica, ops: impl IntoIterator<Item = Op>) {
        for op in ops {
            let request_id = RequestId(u128::from(replica.view().revision().0) + 1);
            let txn = Txn { request_id, actor_term: None, preconditions: Vec::new(), ops: vec![op] };
            replica.apply(Term(1), &[txn]);
            replica.publish();
        }
    }

    /// One that has read the Pods `a` and `b`, both on the node `n`.
    fn mirror_of(replica: &mut Replica) -> Mirror {
        write(replica, [put("a", "a", "n"), put("b", "b", "n")]);
        let mut mirror = Mirror::new(&Arc::default());
        mirror.look(replica.view());
        assert!(mirror.take_in(1));
        assert!(!mirror.take_in(1));
        mirror
    }

    /// Uids of Pods, with their nodes.
    fn placed(mirror: Mirror, replica: &Replica) -> Vec<String> {
        let (state, revision) = mirror.complete(replica.view());
        assert_eq!(revision, replica.view().revision());
        let mut all: Vec<_> =
            state.placed().map(|(pod, _)| format!("{} on {}", pod.uid, pod.node.as_deref().unwrap())).collect();
        all.sort();
        all
    }

    #[test]
    fn only_the_last_change_of_each_object_is_read() {
        let mut replica = Replica::new(Limits::default());
        let mut mirror = mirror_of(&mut replica);
        write(&mut replica, [put("c", "c", ""), put("c", "c", "m"), Op::Delete(key("b")), put("b", "b2", "m")]);
        mirror.look(replica.view());
        let unread: Vec<_> = mirror.unread.iter().map(|event| (event.kind, event.record.uid())).collect();
        assert_eq!(unread, [(EventKind::Modified, "c"), (EventKind::Deleted, "b"), (EventKind::Added, "b2")]);
        write(&mut replica, [put("d", "d", "n")]);
        assert_eq!(placed(mirror, &replica), ["a on n", "b2 on m", "c on m", "d on n"]);
    }

    #[test]
    fn a_mirror_that_lags_keeps_one_change_of_each_object() {
        let mut replica = Replica::new(Limits::default());
        let mut mirror = mirror_of(&mut replica);
        for change in [put("c", "c", ""), put("c", "c", "m"), put("d", "d", "m"), Op::Delete(key("d"))] {
            write(&mut replica, [change]);
            mirror.look(replica.view());
        }
        let unread: Vec<_> = mirror.unread.iter().map(|event| (event.kind, event.record.uid())).collect();
        assert_eq!(unread, [(EventKind::Modified, "c"), (EventKind::Deleted, "d")]);
        assert_eq!(placed(mirror, &replica), ["a on n", "b on n", "c on m"]);
    }

    #[test]
    fn all_is_read_anew_when_the_history_is_gone() {
        let mut replica = Replica::new(Limits { history_events_per_resource: 1, ..Limits::default() });
        let mirror = mirror_of(&mut replica);
        write(&mut replica, [Op::Delete(key("a")), put("c", "c", "m"), put("d", "d", "m")]);
        assert_eq!(placed(mirror, &replica), ["b on n", "c on m", "d on m"]);
    }
}
