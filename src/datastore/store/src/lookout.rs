//! Watchers by what they can see at all, so that a write costs nothing for those
//! of other objects, namespaces or nodes.
//!
//! Who sleeps through the changes of others falls behind the history. So each is
//! told where the first change lies that may concern it, and goes on from there.
//! It is told before the change is published: whatever is published and was not
//! told can be passed over.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::Notify;

use crate::ids::Revision;
use crate::key::ObjectName;
use crate::record::Record;
use crate::view::{Event, View};

/// The objects of a resource among which a watcher finds its own.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Scope {
    /// All of them.
    Everything,
    /// Those of a namespace.
    Namespace(Arc<str>),
    /// That of a name; with "" as its namespace, in any.
    Name(ObjectName),
    /// Those that have, or had until a change, a member `nodeName` with this text.
    /// It is compared as it stands in JSON: it must need no escapes.
    Node(Arc<str>),
}

/// The texts of all members `nodeName`, however deep: one too many only wakes
/// somebody in vain.
fn node_names(record: &Record) -> impl Iterator<Item = &str> {
    let json = str::from_utf8(record.bytes()).expect("JSON is written in UTF-8");
    json.split("\"nodeName\":\"").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0))
}

/// What one watcher has been told.
#[derive(Default)]
struct Post {
    unread: Mutex<Unread>,
    bell: Notify,
}

#[derive(Default)]
struct Unread {
    /// The first and the last revision that may concern it.
    between: Option<(Revision, Revision)>,
    /// It is among those to be woken.
    is_due: bool,
}

#[derive(Default)]
struct Scopes {
    posts: HashMap<Scope, BTreeMap<u64, Arc<Post>>>,
    /// How many watch a node. Without any, no object is looked into.
    of_nodes: usize,
}

#[derive(Default)]
struct State {
    resources: FxHashMap<Arc<str>, Scopes>,
    /// The revision of the last change that was noted.
    noted: Revision,
    /// To be woken when that is published.
    due: Vec<Arc<Post>>,
    serial: u64,
}

fn tell(post: &Arc<Post>, from: Revision, to: Revision, due: &mut Vec<Arc<Post>>) {
    let mut unread = post.unread.lock();
    unread.between = Some((unread.between.map_or(from, |(first, _)| first.min(from)), to));
    if !std::mem::replace(&mut unread.is_due, true) {
        due.push(Arc::clone(post));
    }
}

/// All [`Lookout`]s of a view.
#[derive(Default)]
pub(crate) struct Lookouts(Mutex<State>);

impl Lookouts {
    /// Notes a change that is not published yet.
    pub(crate) fn note(&self, event: &Event) {
        let mut state = self.0.lock();
        let State { resources, noted, due, .. } = &mut *state;
        let (key, revision) = (event.record.key(), event.revision());
        *noted = revision;
        let Some(scopes) = resources.get(&key.resource) else { return };
        let by_key = [
            Scope::Everything,
            Scope::Namespace(Arc::clone(&key.object.namespace)),
            Scope::Name(key.object.clone()),
            Scope::Name(ObjectName { namespace: Arc::default(), name: Arc::clone(&key.object.name) }),
        ];
        let versions = std::iter::once(&event.record).chain(&event.previous).filter(|_| scopes.of_nodes > 0);
        let by_node = versions.flat_map(|record| node_names(record)).map(|node| Scope::Node(node.into()));
        for scope in by_key.into_iter().chain(by_node) {
            for post in scopes.posts.get(&scope).into_iter().flat_map(BTreeMap::values) {
                tell(post, revision, revision, due);
            }
        }
    }

    /// Notes that everything is about to be replaced by the state at a revision:
    /// nothing before may be passed over.
    pub(crate) fn note_everything(&self, revision: Revision) {
        let mut state = self.0.lock();
        let State { resources, noted, due, .. } = &mut *state;
        *noted = revision;
        let mut posts: Vec<_> = resources.values().flat_map(|scopes| scopes.posts.values()).flatten().collect();
        // They are woken in the order in which they came, not in that of a hash map.
        posts.sort_unstable_by_key(|(serial, _)| **serial);
        for (_, post) in posts {
            tell(post, Revision(0), revision, due);
        }
    }

    /// Wakes those whom something noted concerns: it is published now.
    pub(crate) fn announce(&self) {
        let due = std::mem::take(&mut self.0.lock().due);
        for post in due {
            post.unread.lock().is_due = false;
            post.bell.notify_one();
        }
    }
}

/// One watcher's way to hear of changes in its scope, until it is dropped.
pub struct Lookout {
    view: Arc<View>,
    resource: Arc<str>,
    scope: Scope,
    serial: u64,
    post: Arc<Post>,
}

impl Lookout {
    /// Begins to look out for changes of a resource (storage name). Of earlier ones
    /// it knows nothing, and passes over none.
    #[must_use]
    pub fn new(view: &Arc<View>, resource: &Arc<str>, scope: Scope) -> Self {
        let post = Arc::<Post>::default();
        let mut state = view.lookouts().0.lock();
        let State { resources, noted, due, serial } = &mut *state;
        // What is noted may not be published yet.
        tell(&post, Revision(0), *noted, due);
        *serial += 1;
        let scopes = resources.entry(Arc::clone(resource)).or_default();
        scopes.of_nodes += usize::from(matches!(scope, Scope::Node(_)));
        scopes.posts.entry(scope.clone()).or_default().insert(*serial, Arc::clone(&post));
        Self { view: Arc::clone(view), resource: Arc::clone(resource), scope, serial: *serial, post }
    }

    /// Completes when a change has been published that may be in the scope. Nothing
    /// is lost when it is dropped before.
    pub async fn changed(&self) {
        self.post.bell.notified().await;
    }

    /// From a revision up to which the watcher has seen everything, the latest one
    /// of which that is true without reading on. To be asked before reading, and
    /// again before sleeping.
    #[must_use]
    pub fn pass_over(&self, seen: Revision) -> Revision {
        // In this order: all that is published by now has been told.
        let published = self.view.snapshot().revision();
        let mut unread = self.post.unread.lock();
        unread.between = unread.between.filter(|(_, last)| *last > seen);
        let clear = unread.between.map_or(published, |(first, _)| published.min(Revision(first.0.saturating_sub(1))));
        seen.max(clear)
    }
}

impl Drop for Lookout {
    fn drop(&mut self) {
        let mut state = self.view.lookouts().0.lock();
        // Where nothing is written, nothing else would take it out.
        if self.post.unread.lock().is_due {
            state.due.retain(|post| !Arc::ptr_eq(post, &self.post));
        }
        let Some(scopes) = state.resources.get_mut(&self.resource) else { return };
        scopes.of_nodes -= usize::from(matches!(self.scope, Scope::Node(_)));
        if let Some(posts) = scopes.posts.get_mut(&self.scope) {
            posts.remove(&self.serial);
            if posts.is_empty() {
                scopes.posts.remove(&self.scope);
            }
        }
        if scopes.posts.is_empty() {
            state.resources.remove(&self.resource);
        }
    }
}

#[cfg(test)]
mod tests {
    use barque_model::Object;
    use futures::FutureExt;
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::{Draft, HistoryError, Key, Limits, Op, Replica, RequestId, Restored, Term, Txn};

    /// Changes that the history of these tests keeps.
    const KEPT: usize = 4;

    fn replica() -> Replica {
        Replica::new(Limits { history_events_per_resource: KEPT, ..Limits::default() })
    }

    /// Applies a change of a Pod, and does not publish it.
    fn put(replica: &mut Replica, namespace: &str, name: &str, node: &str) -> Revision {
        let number = replica.state().revision().0;
        let pod = Object::from_value(json!({"spec": {"nodeName": node}, "status": {"n": number}})).unwrap();
        let ops = vec![Op::Put(Key::new("pods", namespace, name), Draft::encode(&pod))];
        let txn = Txn { request_id: RequestId(number.into()), actor_term: None, preconditions: vec![], ops };
        replica.apply(Term(1), &[txn]);
        replica.state().revision()
    }

    struct Watcher {
        lookout: Lookout,
        seen: Revision,
    }

    impl Watcher {
        fn new(replica: &Replica, scope: Scope) -> Self {
            Self { lookout: Lookout::new(replica.view(), &"pods".into(), scope), seen: replica.view().revision() }
        }

        fn is_woken(&self) -> bool {
            self.lookout.changed().now_or_never().is_some()
        }

        /// The revisions of what it has to look at.
        fn read(&mut self) -> Result<Vec<Revision>, HistoryError> {
            let (events, complete) = self.lookout.view.changes("pods", self.lookout.pass_over(self.seen), KEPT + 1)?;
            self.seen = self.lookout.pass_over(complete);
            Ok(events.iter().map(|event| event.revision()).collect())
        }
    }

    #[test]
    fn only_those_are_woken_in_whose_scope_a_change_is() {
        let mut replica = replica();
        let scopes = [
            Scope::Everything,
            Scope::Namespace("a".into()),
            Scope::Name(ObjectName::new("a", "x")),
            Scope::Name(ObjectName::new("", "x")),
            Scope::Node("one".into()),
        ];
        let watchers = scopes.map(|scope| Watcher::new(&replica, scope));
        replica.publish();
        assert!(watchers.iter().all(Watcher::is_woken), "for what may have been under way when they came");
        for (namespace, name, node, expected) in [
            ("b", "y", "", [true, false, false, false, false]),
            ("a", "y", "one-more", [true, true, false, false, false]),
            ("a", "x", "", [true, true, true, true, false]),
            ("b", "x", "one", [true, false, false, true, true]),
            // It leaves the node.
            ("b", "x", "two", [true, false, false, true, true]),
            ("b", "x", "two", [true, false, false, true, false]),
        ] {
            put(&mut replica, namespace, name, node);
            assert!(!watchers.iter().any(Watcher::is_woken), "before it is published");
            replica.publish();
            assert_eq!(watchers.each_ref().map(Watcher::is_woken), expected, "{namespace}/{name} on {node}");
        }
        drop(watchers);
        drop(Watcher::new(&replica, Scope::Everything));
        let state = replica.view().lookouts().0.lock();
        assert!(state.resources.is_empty() && state.due.is_empty());
    }

    #[test]
    fn what_is_not_known_to_concern_others_is_not_passed_over() {
        let mut replica = replica();
        let scope = || Scope::Namespace("a".into());
        let mut slow = Watcher::new(&replica, scope());
        put(&mut replica, "a", "x", "");
        for _ in 0..KEPT {
            put(&mut replica, "b", "x", "");
        }
        replica.publish();
        let mut late = Watcher { seen: Revision(0), ..Watcher::new(&replica, scope()) };
        for watcher in [&mut slow, &mut late] {
            assert!(matches!(watcher.read(), Err(HistoryError::Compacted { .. })));
        }

        let mut overtaken = Watcher::new(&replica, scope());
        overtaken.read().unwrap();
        replica.restore(Restored { revision: Revision(99), base_floor: Revision(99), ..Restored::default() });
        assert!(overtaken.is_woken() && matches!(overtaken.read(), Err(HistoryError::Compacted { .. })));
    }

    proptest! {
        /// However much is written elsewhere, and wherever between two publications
        /// the watcher comes.
        #[test]
        fn who_reads_when_woken_misses_nothing(
            batches in prop::collection::vec(prop::collection::vec(prop::bool::weighted(0.1), 1..KEPT), 1..30),
            comes in 0..10_u64,
        ) {
            let mut replica = replica();
            let (mut watcher, mut owed) = (None, Vec::new());
            for batch in batches {
                for concerns in batch {
                    let revision = put(&mut replica, if concerns { "a" } else { "b" }, "x", "");
                    owed.extend(concerns.then_some(revision));
                    if revision.0 > comes && watcher.is_none() {
                        let mut new = Watcher::new(&replica, Scope::Namespace("a".into()));
                        owed.retain(|revision| *revision > new.seen);
                        prop_assert!(new.read().unwrap().is_empty());
                        watcher = Some(new);
                    }
                }
                replica.publish();
                let Some(watcher) = &mut watcher else { continue };
                if watcher.is_woken() {
                    let read = watcher.read().unwrap();
                    owed.retain(|revision| !read.contains(revision));
                }
                prop_assert!(owed.is_empty(), "{owed:?}");
                prop_assert_eq!(watcher.lookout.pass_over(watcher.seen), replica.view().revision());
            }
        }
    }
}
