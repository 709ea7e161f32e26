//! A spell of leadership: the term, the index of assignments, and the sessions
//! that are up. It follows the store and wakes the sessions whose nodes are
//! concerned.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use barque_api::uniqueness::HOLDS;
use barque_proto::v1::Settled;
use barque_runtime::events::EventFilter;
use barque_runtime::twins::Twins;
use barque_runtime::{DutyContext, Event, EventKind, Key, Picture, Record, Revision, Snapshot, Term, epoch};
use barque_store::aside;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::duplicates::Duplicates;
use crate::index::{AssignmentIndex, PODS};
use crate::liveness::LivenessTable;
use crate::machine_claims::Process;
use crate::metrics::{SessionMetrics, count};
use crate::network::{NetworkIndex, derived};
use crate::sent::{Common, Wanted};
use crate::usage::UsageTable;

/// Changes read from the history in one go.
const CHANGES_PER_READ: usize = 4_096;
/// Storage name of Nodes.
pub const NODES: &str = "nodes";
/// Storage name of Deployments, which say who may share a Pod's data.
const DEPLOYMENTS: &str = "deployments.apps";
/// Storage names of what nodes need that lead traffic to Services.
const SERVICES: [&str; 2] = ["services", "endpointslices.discovery.k8s.io"];

/// A session as others see it.
pub struct Handle {
    pub id: u64,
    /// Something about the node's assignment may have changed.
    pub wake: Notify,
    /// The node has opened another session.
    pub replaced: CancellationToken,
    /// The node leads traffic to Services.
    serves_services: bool,
    /// Its agent as of its last heartbeat, and when that came.
    pub last_heartbeat: Mutex<(Process, Instant)>,
    /// Set once the node runs nothing of an earlier epoch.
    pub settled: Mutex<Option<Arc<Settled>>>,
}

/// See the module's documentation.
pub struct Active {
    /// What the duty works with.
    pub context: DutyContext,
    /// Slows down events that repeat.
    pub events: EventFilter,
    /// Leadership has ended.
    pub closed: CancellationToken,
    /// Machines that claim a node which another one has.
    pub duplicates: Duplicates,
    /// A session has settled.
    pub settled: Notify,
    twins: Twins,
    /// The nodes with Pods that wait for other Pods or Nodes.
    holding: Mutex<BTreeSet<Arc<str>>>,
    /// [`epoch::awaited`], as of a change of the Nodes.
    awaited: Mutex<Option<(Revision, Arc<[String]>)>>,
    index: Mutex<AssignmentIndex>,
    network: Mutex<NetworkIndex>,
    sessions: Mutex<HashMap<Arc<str>, Arc<Handle>>>,
    next_id: AtomicU64,
    metrics: Arc<SessionMetrics>,
}

impl Active {
    /// Starts to lead; gives the revision up to which the index is complete.
    pub fn start(
        context: DutyContext,
        network: NetworkIndex,
        twins: Twins,
        metrics: Arc<SessionMetrics>,
    ) -> (Self, Revision) {
        let snapshot = context.store.view().snapshot();
        let active = Self {
            context,
            events: EventFilter::default(),
            closed: CancellationToken::new(),
            duplicates: Duplicates::default(),
            settled: Notify::new(),
            twins,
            holding: Mutex::default(),
            awaited: Mutex::default(),
            index: Mutex::new(aside(|| AssignmentIndex::from_snapshot(&snapshot))),
            network: Mutex::new(network),
            sessions: Mutex::default(),
            next_id: AtomicU64::new(1),
            metrics,
        };
        (active, snapshot.revision())
    }

    /// The term under which this master leads.
    pub fn term(&self) -> Term {
        self.context.token.term()
    }

    /// Sessions that are up.
    pub fn session_count(&self) -> usize {
        self.sessions.lock().len()
    }

    /// The session of a node.
    pub fn session_of(&self, node: &str) -> Option<Arc<Handle>> {
        self.sessions.lock().get(node).cloned()
    }

    /// Makes a session the one of its node; an older one ends.
    pub fn register(self: &Arc<Self>, node: &Arc<str>, serves_services: bool, process: Process) -> Registered {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let handle = Arc::new(Handle {
            id,
            wake: Notify::new(),
            replaced: CancellationToken::new(),
            serves_services,
            last_heartbeat: Mutex::new((process, Instant::now())),
            settled: Mutex::default(),
        });
        let older = self.sessions.lock().insert(Arc::clone(node), Arc::clone(&handle));
        if let Some(older) = older {
            older.replaced.cancel();
            count(&self.metrics.takeovers);
        }
        count(&self.metrics.sessions_opened);
        self.metrics.sessions_open.fetch_add(1, Ordering::Relaxed);
        Registered { active: Arc::clone(self), node: Arc::clone(node), handle }
    }

    /// A node's Pods and the objects that they need, with the snapshot that they are of.
    pub fn objects_of(&self, node: &str) -> (Arc<Snapshot>, Vec<Arc<Record>>) {
        // The index first: the snapshot is then at least as new.
        let mut index = self.index.lock();
        let snapshot = self.context.store.view().snapshot();
        // Without the history the Pods are looked up, until the index is rebuilt.
        let _ = self.catch_up_pods(&mut index, &snapshot);
        let own = index.wanted(node, &snapshot);
        (snapshot, own)
    }

    /// The record that says which of a node's Pods must not start, if any must not.
    fn holds(&self, snapshot: &Arc<Snapshot>, own: &[Arc<Record>]) -> Option<Arc<Record>> {
        let awaited = || {
            let (mut cache, stamp) = (self.awaited.lock(), snapshot.changed(NODES));
            cache.take_if(|(judged, _)| *judged != stamp);
            Arc::clone(&cache.get_or_insert_with(|| (stamp, epoch::awaited(snapshot, self.term().epoch()).into())).1)
        };
        let picture = Picture { snapshot: Arc::clone(snapshot), view: Arc::clone(self.context.store.view()) };
        let holds = self.twins.holds(&picture, own.iter().filter(|it| &*it.key().resource == PODS), awaited);
        (!holds.is_empty()).then(|| derived(Key::new(HOLDS, "", "holds"), &holds))
    }

    /// What the node of a session shall have. It knows all changes of common
    /// objects up to `known`.
    pub fn wanted(&self, node: &str, session: &Handle, known: Option<Revision>) -> Wanted {
        let (snapshot, mut own) = self.objects_of(node);
        let holds = self.holds(&snapshot, &own);
        if holds.is_none() {
            self.holding.lock().remove(node);
        } else if self.holding.lock().insert(Arc::from(node)) {
            // What they wait for may have happened since the snapshot.
            session.wake.notify_one();
        }
        let common = if session.serves_services {
            let mut network = self.network.lock();
            self.catch_up_network(&mut network, &snapshot);
            own.extend(network.records(&own));
            drop(network);
            let changes = known.and_then(|known| self.changed_services(known, &snapshot));
            let all = || SERVICES.iter().flat_map(|resource| snapshot.list(resource, None)).cloned().collect();
            changes.map_or_else(|| Common::All(all()), Common::Changes)
        } else {
            Common::Changes(Vec::new())
        };
        own.extend(holds);
        Wanted { at: snapshot.revision(), own, common }
    }

    /// The last change of each Service and EndpointSlice that has changed
    /// between a revision and a snapshot; `None` when the history no longer
    /// reaches back.
    fn changed_services(&self, known: Revision, snapshot: &Snapshot) -> Option<Vec<Arc<Event>>> {
        let mut last: BTreeMap<Key, Arc<Event>> = BTreeMap::new();
        for resource in SERVICES.into_iter().filter(|resource| snapshot.changed(resource) > known) {
            self.each_change(resource, known, snapshot.revision(), |event| {
                last.insert(event.record.key().clone(), Arc::clone(event));
            })?;
        }
        Some(last.into_values().collect())
    }

    /// Follows the store until leadership is lost.
    pub async fn follow(&self, mut seen: Revision, liveness: &LivenessTable, usage: &UsageTable) {
        let view = Arc::clone(self.context.store.view());
        let resources: Vec<&str> = AssignmentIndex::RESOURCES
            .into_iter()
            .chain([NODES, DEPLOYMENTS])
            .chain(SERVICES)
            .chain(NetworkIndex::RESOURCES)
            .collect();
        let mut revisions = view.subscribe_to(&resources);
        loop {
            revisions.mark_unchanged();
            match self.catch_up(seen, liveness, usage) {
                Some(revision) => seen = revision,
                None => seen = self.rebuild(),
            }
            tokio::select! {
                () = self.context.token.revoked() => return,
                changed = revisions.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Takes in all changes since `seen`; `None` when the history no longer
    /// reaches back.
    fn catch_up(&self, seen: Revision, liveness: &LivenessTable, usage: &UsageTable) -> Option<Revision> {
        let snapshot = self.context.store.view().snapshot();
        let target = snapshot.revision();
        self.catch_up_pods(&mut self.index.lock(), &snapshot)?;
        for resource in AssignmentIndex::RESOURCES.into_iter().filter(|resource| *resource != PODS) {
            self.each_change(resource, seen, target, |event| {
                let concerned = self.index.lock().apply(event);
                self.wake(&concerned);
            })?;
        }
        let mut services_changed = false;
        for resource in SERVICES {
            self.each_change(resource, seen, target, |_| services_changed = true)?;
        }
        if services_changed {
            self.wake_networked();
        }
        if let Some(mut network) = Some(self.network.lock()).filter(|network| network.is_in_use()) {
            self.catch_up_network(&mut network, &snapshot);
        }
        self.each_change(NODES, seen, target, |event| {
            if event.kind == EventKind::Deleted {
                self.holding.lock().remove(&event.record.key().object.name);
                liveness.forget(&event.record.key().object.name);
                usage.forget(&event.record.key().object.name);
            }
        })?;
        if [PODS, NODES, DEPLOYMENTS].into_iter().any(|resource| snapshot.changed(resource) > seen) {
            self.wake_holding();
        }
        Some(target.max(seen))
    }

    /// Takes in the changes of Pods up to a snapshot, unless a session has done
    /// so already; `None` when the history no longer reaches back.
    fn catch_up_pods(&self, index: &mut AssignmentIndex, snapshot: &Snapshot) -> Option<()> {
        let known = index.pods_at;
        if snapshot.changed(PODS) > known {
            let mut concerned = BTreeSet::new();
            let read = self.each_change(PODS, known, snapshot.revision(), |event| concerned.extend(index.apply(event)));
            self.wake(&concerned);
            read?;
        }
        index.pods_at = known.max(snapshot.revision());
        Some(())
    }

    fn catch_up_network(&self, network: &mut NetworkIndex, snapshot: &Snapshot) {
        let history = |resource: &str, after: Revision| {
            let mut events = Vec::new();
            self.each_change(resource, after, snapshot.revision(), |event| events.push(Arc::clone(event)))?;
            Some(events)
        };
        if network.refresh(snapshot, &history) {
            self.wake_networked();
        }
    }

    fn wake_holding(&self) {
        let holding = self.holding.lock().clone();
        self.wake(&holding);
    }

    fn wake_networked(&self) {
        let sessions = self.sessions.lock();
        sessions.values().filter(|handle| handle.serves_services).for_each(|handle| handle.wake.notify_one());
    }

    fn wake(&self, nodes: &BTreeSet<Arc<str>>) {
        let sessions = self.sessions.lock();
        for handle in nodes.iter().filter_map(|node| sessions.get(node)) {
            handle.wake.notify_one();
        }
    }

    /// Shows all changes of a resource after a revision, up to another one;
    /// `None` when the history no longer reaches back. What is newer than that
    /// comes the next time, and must not come twice: seen again, the creation
    /// of a Pod would undo that it has a node.
    fn each_change(
        &self,
        resource: &str,
        mut after: Revision,
        target: Revision,
        mut take: impl FnMut(&Arc<Event>),
    ) -> Option<()> {
        while after < target {
            let (events, complete) = self.context.store.view().changes(resource, after, CHANGES_PER_READ).ok()?;
            events.iter().filter(|event| event.revision() <= target).for_each(&mut take);
            after = complete;
        }
        Some(())
    }

    fn rebuild(&self) -> Revision {
        let snapshot = self.context.store.view().snapshot();
        *self.index.lock() = AssignmentIndex::from_snapshot(&snapshot);
        for handle in self.sessions.lock().values() {
            handle.wake.notify_one();
        }
        snapshot.revision()
    }
}

/// A session's entry; removed when dropped, unless a newer one has its place.
pub struct Registered {
    active: Arc<Active>,
    node: Arc<str>,
    /// The entry.
    pub handle: Arc<Handle>,
}

impl Drop for Registered {
    fn drop(&mut self) {
        let mut sessions = self.active.sessions.lock();
        if sessions.get(&self.node).is_some_and(|handle| handle.id == self.handle.id) {
            sessions.remove(&self.node);
        }
        self.active.metrics.sessions_open.fetch_sub(1, Ordering::Relaxed);
    }
}
