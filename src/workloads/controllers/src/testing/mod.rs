//! A cluster in memory for tests: a store, a client that applies writes as the
//! API server would (as far as controllers notice), a clock that stands still
//! until it is moved, and a driver that runs controllers until nothing
//! changes. The driver can stop after any write and go on under a new leader.

mod api_server;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Node, Pod};
use barque_api::k8s_openapi::jiff::{SignedDuration, Timestamp};
use barque_api::typed::Decode;
use barque_api::world::{Clock, Entropy, World, format_time};
use barque_api::{Object, Reason};
use barque_runtime::fencing::Lease;
use barque_runtime::runner::{carry_out, surveyed};
use barque_runtime::{
    Client, Controller, DeleteOptions, Event, EventKind, EventNote, Liveness, ObjectName, Picture, ReconcileContext,
    Record, Revision, Snapshot, Term, Write, WriteKind,
};
use barque_store::{Draft, Key, Limits, MemoryStore, RequestId, Store, Txn};
use futures::FutureExt;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::indexes::{Indexes, Typed, decode};

use api_server::{ClientState, TestClient};

/// Passes of all controllers in one [`Cluster::settle`] before it counts as
/// never coming to rest.
const MAX_PASSES: usize = 20_000;
/// Pause after a write that the API server has refused.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);

/// A time from its text.
pub fn timestamp(text: &str) -> Timestamp {
    text.parse().unwrap()
}

fn record<T: Decode>(resource: &str, namespace: &str, name: &str, mut value: Value) -> Typed<T> {
    value["metadata"]["name"] = json!(name);
    value["metadata"]["uid"] = json!(format!("uid-{name}"));
    let draft = Draft::encode(&Object::from_value(value).unwrap());
    decode(Arc::new(Record::seal(Key::new(resource, namespace, name), &draft, Revision(1)))).unwrap()
}

/// A Pod as it might be stored.
pub fn pod_record(name: &str, value: Value) -> Typed<Pod> {
    record("pods", "default", name, value)
}

/// A node as it might be stored.
pub fn node_record(name: &str, value: Value) -> Typed<Node> {
    record("nodes", "", name, value)
}

/// A clock that is moved by hand; it starts at a round time.
pub struct TestClock(AtomicU64, Mutex<SignedDuration>);

impl TestClock {
    fn elapsed(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::SeqCst))
    }
}

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        timestamp("2026-01-01T00:00:00Z") + SignedDuration::try_from(self.elapsed()).unwrap() + *self.1.lock()
    }
}

/// Counts instead of rolling dice.
struct Counter(AtomicU64);

impl Entropy for Counter {
    fn fill(&self, buffer: &mut [u8]) {
        let mut state = self.0.fetch_add(1, Ordering::SeqCst).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        for byte in buffer {
            state ^= state >> 29;
            state = state.wrapping_mul(0xbf58_476d_1ce4_e5b9);
            *byte = (state >> 56) as u8;
        }
    }
}

/// Heartbeats that a test decides about.
pub struct TestLiveness {
    clock: Arc<TestClock>,
    heard: Mutex<HashMap<String, Duration>>,
    leading_since: Mutex<Duration>,
}

impl TestLiveness {
    /// A node gives a sign of life now.
    pub fn beat(&self, node: &str) {
        self.heard.lock().insert(node.to_owned(), self.clock.elapsed());
    }

    /// Nobody remembers any node (all masters were down).
    pub fn forget(&self) {
        self.heard.lock().clear();
    }
}

impl Liveness for TestLiveness {
    fn last_seen(&self, node: &str) -> Option<Duration> {
        self.heard.lock().get(node).map(|when| self.clock.elapsed().checked_sub(*when).unwrap())
    }

    fn leading_for(&self) -> Duration {
        self.clock.elapsed().checked_sub(*self.leading_since.lock()).unwrap()
    }
}

type Factory = Box<dyn Fn(&Arc<Indexes>) -> Vec<Arc<dyn Controller>>>;

struct Running {
    controller: Arc<dyn Controller>,
    queue: BTreeSet<ObjectName>,
    delayed: BTreeMap<ObjectName, Duration>,
    seen: Revision,
}

/// See the module's documentation.
pub struct Cluster {
    client: Arc<TestClient>,
    world: World,
    clock: Arc<TestClock>,
    /// Heartbeats of nodes.
    pub liveness: Arc<TestLiveness>,
    factory: Factory,
    running: Vec<Running>,
    started: Duration,
    notes: Vec<EventNote>,
    die_every: Option<usize>,
}

impl Cluster {
    /// A cluster that runs the controllers that `factory` makes for each term.
    pub fn with(factory: impl Fn(&Arc<Indexes>) -> Vec<Arc<dyn Controller>> + 'static) -> Self {
        Self::with_liveness(move |indexes, _| factory(indexes))
    }

    /// As [`Cluster::with`], for controllers that listen to heartbeats.
    pub fn with_liveness(
        factory: impl Fn(&Arc<Indexes>, &Arc<TestLiveness>) -> Vec<Arc<dyn Controller>> + 'static,
    ) -> Self {
        let clock = Arc::new(TestClock(AtomicU64::new(0), Mutex::default()));
        let world =
            World { clock: Arc::clone(&clock) as Arc<dyn Clock>, entropy: Arc::new(Counter(AtomicU64::new(1))) };
        let liveness = Arc::new(TestLiveness {
            clock: Arc::clone(&clock),
            heard: Mutex::default(),
            leading_since: Mutex::default(),
        });
        let limits = HashMap::new();
        let state = ClientState { term: Term(1), writes: 0, budget: None, crashed: false, requests: 0, limits };
        let store = Arc::new(MemoryStore::new(Limits { remembered_requests: 16, ..Limits::default() }));
        let for_factory = Arc::clone(&liveness);
        let mut cluster = Self {
            client: Arc::new(TestClient { store, world: world.clone(), state: Mutex::new(state) }),
            world,
            clock,
            liveness,
            factory: Box::new(move |indexes| factory(indexes, &for_factory)),
            running: Vec::new(),
            started: Duration::ZERO,
            notes: Vec::new(),
            die_every: None,
        };
        cluster.start_controllers();
        cluster
    }

    fn start_controllers(&mut self) {
        self.started = self.clock.elapsed();
        *self.liveness.leading_since.lock() = self.started;
        let picture = Picture::of(self.client.store.view());
        let controllers = (self.factory)(&Arc::new(Indexes::default()));
        self.running = controllers
            .into_iter()
            .map(|controller| {
                let mut queue: BTreeSet<ObjectName> = controller.always().into_iter().collect();
                for resource in surveyed(controller.as_ref(), &picture) {
                    for record in picture.list(&resource, None) {
                        let event = Event::new(EventKind::Added, Arc::clone(record), None);
                        queue.extend(controller.keys(&event, &picture));
                    }
                }
                Running { controller, queue, delayed: BTreeMap::new(), seen: picture.revision() }
            })
            .collect();
    }

    /// What duties run on, for tests that let them run by themselves.
    pub fn store(&self) -> Arc<MemoryStore> {
        Arc::clone(&self.client.store)
    }

    /// The door for writes of duties that run by themselves.
    pub fn client(&self) -> Arc<dyn Client> {
        Arc::clone(&self.client) as _
    }

    /// Another term begins, for duties that run by themselves.
    pub fn raise_term(&self) {
        let mut state = self.client.state.lock();
        state.term = Term(state.term.0 + 1);
        self.client.store.set_term(state.term);
    }

    /// The leader is replaced by another one, which knows only the store.
    pub fn new_leader(&mut self) {
        {
            let mut state = self.client.state.lock();
            state.term = Term(state.term.0 + 1);
            state.budget = self.die_every;
            state.crashed = false;
        }
        self.start_controllers();
    }

    /// Lets the leader die after this many more writes; another one takes over.
    pub fn die_after(&mut self, writes: usize) {
        self.client.state.lock().budget = Some(writes);
    }

    /// Every leader dies after this many writes.
    pub fn die_every(&mut self, writes: usize) {
        self.die_every = Some(writes);
        self.die_after(writes);
    }

    /// Controllers may make no more than so many objects of a resource.
    pub fn limit(&mut self, resource: &'static str, most: usize) {
        self.client.state.lock().limits.insert(resource, most);
    }

    /// What a controller is given at this moment.
    pub fn context(&self) -> ReconcileContext {
        ReconcileContext {
            picture: Picture::of(self.client.store.view()),
            now: self.world.now(),
            running_for: self.clock.elapsed().checked_sub(self.started).unwrap(),
            world: self.world.clone(),
        }
    }

    /// Writes of controllers so far.
    pub fn writes(&self) -> usize {
        self.client.state.lock().writes
    }

    /// What controllers have told so far, oldest first.
    pub fn told(&self) -> Vec<String> {
        self.notes.iter().map(|note| format!("{}: {}", note.reason, note.message)).collect()
    }

    /// The newest state.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.client.snapshot()
    }

    /// One object.
    pub fn object(&self, resource: &str, namespace: &str, name: &str) -> Option<Object> {
        self.snapshot().find(resource, namespace, name).map(|record| Object::clone(record.object()))
    }

    /// All objects of a resource.
    pub fn objects(&self, resource: &str) -> Vec<Object> {
        self.snapshot().list(resource, None).map(|record| Object::clone(record.object())).collect()
    }

    /// All versions of all objects of a resource, oldest first.
    pub fn history(&self, resource: &str) -> Vec<Object> {
        let (events, _) = self.client.store.view().changes(resource, Revision(0), usize::MAX).unwrap();
        events.iter().map(|event| Object::clone(event.record.object())).collect()
    }

    /// Now, as objects show it.
    pub fn now_text(&self) -> String {
        format_time(self.world.now())
    }

    /// Makes the wall clock wrong by so many days, under a new leader.
    pub fn set_clock_off_by(&mut self, days: i64) {
        *self.clock.1.lock() = SignedDuration::from_hours(24 * days);
        self.new_leader();
        self.settle();
    }

    /// Moves the clock.
    pub fn advance(&mut self, by: Duration) {
        self.clock.0.fetch_add(u64::try_from(by.as_millis()).unwrap(), Ordering::SeqCst);
    }

    /// A user creates an object.
    pub fn create(&mut self, resource: &'static str, value: Value) {
        let object = Object::from_value(value).unwrap();
        let write = crate::patch::create(resource, object);
        self.client.apply(&write).unwrap();
    }

    /// Stores a node's fencing lease.
    pub fn put_lease(&self, node: &str, lease: &Lease) {
        let request_id = RequestId(self.world.new_request_id());
        let txn = Txn { request_id, actor_term: None, preconditions: Vec::new(), ops: vec![lease.put(node)] };
        self.client.store.propose(txn, Duration::from_secs(1)).now_or_never().unwrap().unwrap();
    }

    fn user(&mut self, resource: &'static str, namespace: &str, name: &str, kind: WriteKind) {
        let write = Write { resource, namespace: namespace.to_owned(), name: name.to_owned(), kind };
        self.client.apply(&write).unwrap();
    }

    /// A user patches an object (merge patch).
    pub fn patch(&mut self, resource: &'static str, namespace: &str, name: &str, patch: Value) {
        self.user(resource, namespace, name, WriteKind::Patch(patch));
    }

    /// Somebody patches an object's status (merge patch).
    pub fn patch_status(&mut self, resource: &'static str, namespace: &str, name: &str, status: Value) {
        self.user(resource, namespace, name, WriteKind::PatchStatus(json!({"status": status})));
    }

    /// A user deletes an object.
    pub fn delete(&mut self, resource: &'static str, namespace: &str, name: &str, options: DeleteOptions) {
        self.user(resource, namespace, name, WriteKind::Delete(options));
    }

    /// The agents report that Pods that were to end have ended. What has a
    /// finalizer stays, as failed.
    pub fn confirm_terminations(&mut self) -> bool {
        let mut changed = false;
        for record in self.snapshot().list("pods", None) {
            let object = record.object();
            let held = !object.finalizers().is_empty();
            let stopped = object.integer(&["metadata", "deletionGracePeriodSeconds"]) == Some(0);
            if !object.is_terminating() || (held && stopped) {
                continue;
            }
            let name = record.key().object.clone();
            if held && !matches!(object.text(&["status", "phase"]), "Succeeded" | "Failed") {
                self.patch_status("pods", &name.namespace, &name.name, json!({"phase": "Failed"}));
            }
            let options = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
            self.delete("pods", &name.namespace, &name.name, options);
            changed = true;
        }
        changed
    }

    /// Scheduler and agents do their part: bind, run, end. Pods whose image is
    /// `broken` never become ready; those whose image is `exit-<code>` end.
    pub fn run_pods(&mut self) -> bool {
        let mut changed = self.confirm_terminations();
        for record in self.snapshot().list("pods", None) {
            let object = record.object();
            let name = record.key().object.clone();
            if object.is_terminating() {
                continue;
            }
            if object.text(&["spec", "nodeName"]).is_empty() {
                let node = assigned_node(object).unwrap_or_else(|| format!("n{}", record.revision().0 % 3));
                let kind = WriteKind::Bind { uid: object.uid().to_owned(), node };
                self.user("pods", &name.namespace, &name.name, kind);
                changed = true;
                continue;
            }
            let image = object.get(&["spec", "containers"]).map(|containers| containers[0]["image"].clone());
            let image = image.as_ref().and_then(Value::as_str).unwrap_or_default();
            let code: Option<i32> = image.strip_prefix("exit-").and_then(|code| code.parse().ok());
            match (object.text(&["status", "phase"]), code) {
                ("Pending", _) if image != "broken" => {
                    let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": self.now_text()});
                    let status = json!({"phase": "Running", "conditions": [ready]});
                    self.patch_status("pods", &name.namespace, &name.name, status);
                    changed = true;
                }
                ("Running", Some(code)) => {
                    self.end_pod(&name.namespace, &name.name, code);
                    changed = true;
                }
                _ => {}
            }
        }
        changed
    }

    /// A Pod's container `c` ends.
    pub fn end_pod(&mut self, namespace: &str, name: &str, code: i32) {
        let ended = json!({"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0,
            "state": {"terminated": {"exitCode": code, "finishedAt": self.now_text()}}});
        let phase = if code == 0 { "Succeeded" } else { "Failed" };
        let unready = json!({"type": "Ready", "status": "False", "lastTransitionTime": self.now_text()});
        let status = json!({"phase": phase, "conditions": [unready], "containerStatuses": [ended]});
        self.patch_status("pods", namespace, name, status);
    }

    /// Runs controllers until nothing changes any more, at this moment.
    pub fn settle(&mut self) {
        for _ in 0..MAX_PASSES {
            if !self.one_pass() {
                return;
            }
        }
        panic!("the controllers do not come to rest");
    }

    /// Runs controllers, scheduler and agents until nothing changes any more.
    pub fn settle_with_pods(&mut self) {
        for _ in 0..MAX_PASSES {
            self.settle();
            if !self.run_pods() {
                return;
            }
        }
        panic!("the cluster does not come to rest");
    }

    /// One pass of the first controller that has something to look at.
    fn one_pass(&mut self) -> bool {
        let picture = Picture::of(self.client.store.view());
        let running_for = self.clock.elapsed().checked_sub(self.started).unwrap();
        for running in &mut self.running {
            for resource in watched(running.controller.as_ref(), &picture) {
                let (events, _) = picture.view.changes(&resource, running.seen, usize::MAX).unwrap();
                for event in events {
                    running.queue.extend(running.controller.keys(&event, &picture));
                }
            }
            running.seen = picture.revision();
            let due: Vec<_> =
                running.delayed.iter().filter(|(_, when)| **when <= running_for).map(|(key, _)| key.clone()).collect();
            for key in due {
                running.delayed.remove(&key);
                running.queue.insert(key);
            }
        }
        let next = self.running.iter_mut().find_map(|running| {
            let key = running.queue.pop_first()?;
            Some((running, key))
        });
        let Some((running, key)) = next else { return false };
        let now = self.world.now();
        let context = ReconcileContext { picture, now, running_for, world: self.world.clone() };
        let reconcile = running.controller.reconcile(&context, &key);
        let again = reconcile.requeue_after;
        let term = self.client.state.lock().term;
        let done = carry_out(self.client.as_ref(), term, running.controller.source(), reconcile);
        let (notes, result) = done.now_or_never().expect("the test client never waits");
        self.notes.extend(notes);
        match result {
            Ok(()) => {
                if let Some(pause) = again {
                    // As in the work queue, the earliest time counts.
                    let when = running_for + pause;
                    running.delayed.entry(key).and_modify(|it| *it = when.min(*it)).or_insert(when);
                }
            }
            // What is refused now is refused in the next moment, too.
            Err(error) if error.reason == Reason::Forbidden => {
                running.delayed.insert(key, running_for + REFUSED_PAUSE);
            }
            Err(_) => {
                running.queue.insert(key);
            }
        }
        if self.client.state.lock().crashed {
            self.new_leader();
        }
        true
    }
}

/// The node that a Pod's affinity names, as those of DaemonSets do.
fn assigned_node(pod: &Object) -> Option<String> {
    let path =
        "/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms/0/matchFields/0/values/0";
    let node = pod.get(&["spec", "affinity"])?.pointer(path)?;
    node.as_str().map(ToOwned::to_owned)
}

fn watched(controller: &dyn Controller, snapshot: &Snapshot) -> Vec<Arc<str>> {
    if controller.watches_everything() {
        snapshot.resources()
    } else {
        controller.watches().iter().map(|name| Arc::from(*name)).collect()
    }
}
