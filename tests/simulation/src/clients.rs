//! Clients that write, read, list and watch through changing masters, and
//! write down what they see.

mod lists;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use barque_api::Object;
use barque_chaos::history::cycles::Transaction;
use barque_chaos::history::revisions::Listing;
use barque_chaos::history::watches::{Event as Seen, Kind, Segment, Watcher};
use barque_chaos::history::{Action, Operation, Outcome};
use barque_store::{
    Draft, EventKind, HistoryError, Key, MasterId, Op, Precondition, Record, RequestId, Revision, Store, StoreError,
    Term, Txn, TxnOutcome, WatchBatch,
};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::bugs::Bug;
use crate::cluster::Cluster;
use crate::judge::Judge;
use crate::master::Door;

/// Where registers live.
pub const RESOURCE: &str = "configmaps";
/// Where what leaders write lives.
pub const DUTIES: &str = "leases.coordination.k8s.io";
/// Where both are.
pub const NAMESPACE: &str = "simulation";
/// Registers in use at a time.
const KEYS: u64 = 4;
/// After that long other registers are used, so that the search for an order
/// of all operations on one stays short.
const GENERATION: u64 = 4_000_000_000;
/// Events that a watcher takes at once.
const EVENTS: usize = 100;
/// For a read.
const READ_WAIT: Duration = Duration::from_secs(3);

/// What clients saw.
#[derive(Default)]
pub struct Notes {
    /// Calls on single registers.
    pub operations: Vec<Operation>,
    /// Lists of all of them.
    pub listings: Vec<Listing>,
    /// Watchers of all of them.
    pub watchers: Vec<Watcher>,
    /// Term under which each value of a leader was decided.
    pub decided: BTreeMap<u64, Term>,
    /// Transactions over lists.
    pub transactions: Vec<Transaction>,
    /// Numbers that were certainly not appended.
    pub failed: BTreeSet<u64>,
}

/// What all clients share.
pub struct Clients {
    /// Who they talk to.
    pub cluster: Arc<Cluster>,
    /// Where the trace goes.
    pub judge: Judge,
    /// What they saw.
    pub notes: Mutex<Notes>,
    /// Cancelled at the end.
    pub stop: CancellationToken,
    values: AtomicU64,
    bug: Option<Bug>,
}

/// The key of a client's object.
pub fn key(resource: &str, name: &str) -> Key {
    Key::new(resource, NAMESPACE, name)
}

/// An object that holds a value.
pub fn draft(name: &str, value: u64) -> Draft {
    let metadata = json!({"name": name, "namespace": NAMESPACE, "uid": format!("{value}")});
    let object = json!({"metadata": metadata, "data": {"value": value}});
    Draft::encode(&Object::from_value(object).expect("an object"))
}

/// The value in an object.
pub fn value_of(record: &Record) -> u64 {
    record.object().get(&["data", "value"]).and_then(serde_json::Value::as_u64).unwrap_or_default()
}

/// A transaction as the API server makes it of a call.
fn transaction(name: &str, action: &Action, seen: Option<Revision>, id: u128) -> Txn {
    let key = key(RESOURCE, name);
    let condition = match (action, seen) {
        (Action::Create { .. }, _) => Precondition::Absent(key.clone()),
        (Action::Update { .. }, Some(revision)) => Precondition::Revision(key.clone(), revision),
        _ => Precondition::Exists(key.clone()),
    };
    let op = match action {
        Action::Create { value } | Action::Update { value, .. } | Action::Overwrite { value } => {
            Op::Put(key, draft(name, *value))
        }
        Action::Delete | Action::Read => Op::Delete(key),
    };
    Txn { request_id: RequestId(id), actor_term: None, preconditions: vec![condition], ops: vec![op] }
}

fn answer(action: &Action, outcome: Result<TxnOutcome, StoreError>) -> Outcome {
    match outcome {
        Ok(TxnOutcome::Committed { results, .. }) => {
            let result = results.first();
            let deleted = result.filter(|_| *action == Action::Delete).and_then(|result| result.record.as_ref());
            Outcome::Done {
                value: deleted.map(|record| value_of(record)),
                revision: result.map(|result| result.revision.0),
            }
        }
        Ok(TxnOutcome::PreconditionFailed { current, .. }) => match (action, current) {
            (Action::Create { .. }, _) => Outcome::Present,
            (Action::Update { .. }, Some(_)) => Outcome::Conflict,
            _ => Outcome::Absent,
        },
        Ok(TxnOutcome::StaleTerm { .. }) => Outcome::Refused,
        Err(StoreError::OutcomeUnknown | StoreError::Internal(_) | StoreError::Damaged(_)) => Outcome::Unknown,
        Err(_) => Outcome::Refused,
    }
}

impl Clients {
    /// Nobody has done anything yet.
    pub fn new(cluster: Arc<Cluster>, judge: Judge, bug: Option<Bug>) -> Arc<Self> {
        let (notes, stop) = (Mutex::default(), CancellationToken::new());
        Arc::new(Self { cluster, judge, notes, stop, values: AtomicU64::new(1), bug })
    }

    fn fresh(&self) -> u64 {
        self.values.fetch_add(1, Ordering::Relaxed)
    }

    /// Some master, often the same as before.
    async fn some_door(&self, random: &mut StdRng, held: &mut Option<MasterId>) -> Door {
        loop {
            let ids = self.cluster.ids();
            let id = held.filter(|_| random.random_bool(0.7)).unwrap_or(ids[random.random_range(0..ids.len())]);
            match self.cluster.door(id) {
                Some(door) => {
                    *held = Some(id);
                    return door;
                }
                None => *held = None,
            }
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Writes and reads registers until the end.
    pub async fn register(self: Arc<Self>, process: u32, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed ^ u64::from(process) << 32);
        let mut held = None;
        // What this client saw last in each register.
        let mut seen: BTreeMap<String, (u64, u64)> = BTreeMap::new();
        while !self.stop.is_cancelled() {
            let door = self.some_door(&mut random, &mut held).await;
            let generation = self.judge.now() / GENERATION;
            let name = format!("r{generation}-{}", random.random_range(0..KEYS));
            let last = seen.get(&name).copied();
            let action = match random.random_range(0..100) {
                0..15 => Action::Create { value: self.fresh() },
                15..45 if last.is_some() => Action::Update { from: last.unwrap_or_default().0, value: self.fresh() },
                45..60 => Action::Overwrite { value: self.fresh() },
                60..67 => Action::Delete,
                _ => Action::Read,
            };
            let call = self.judge.now();
            let outcome = if action == Action::Read {
                read(&door, &name, self.bug).await
            } else {
                let revision = last.map(|(_, revision)| Revision(revision));
                self.write(door, &name, &action, revision, &mut random, &mut held).await
            };
            let back = self.judge.now();
            if let Outcome::Done { revision: Some(revision), value } = outcome {
                let value = match action {
                    Action::Read => value,
                    Action::Delete => None,
                    _ => written(&action),
                };
                match value {
                    Some(value) => seen.insert(name.clone(), (value, revision)),
                    None => seen.remove(&name),
                };
            }
            let operation = Operation { process, key: name, call, back, action, outcome };
            self.judge.note(format_args!("client {}", operation.describe()));
            self.notes.lock().operations.push(operation);
            sleep(Duration::from_millis(random.random_range(1..120))).await;
        }
    }

    /// A write, sent again under its id while its outcome is unknown.
    async fn write(
        &self,
        mut door: Door,
        name: &str,
        action: &Action,
        seen: Option<Revision>,
        random: &mut StdRng,
        held: &mut Option<MasterId>,
    ) -> Outcome {
        let mut txn = transaction(name, action, seen, random.random());
        let mut perhaps = false;
        loop {
            let wait = Duration::from_millis(if random.random_bool(0.2) { random.random_range(2..60) } else { 3000 });
            let (store, copy) = (door.store.clone(), txn.clone());
            let result = door.ask(async move { store.propose(copy, wait).await }).await;
            match answer(action, result.unwrap_or(Err(StoreError::OutcomeUnknown))) {
                Outcome::Unknown => perhaps = true,
                // It says nothing about the attempts before.
                Outcome::Refused if perhaps => {}
                outcome => return outcome,
            }
            if self.stop.is_cancelled() || random.random_bool(0.2) {
                return Outcome::Unknown;
            }
            if self.bug == Some(Bug::FreshIds) {
                txn.request_id = RequestId(random.random());
            }
            door = self.some_door(random, held).await;
        }
    }

    /// Lists all registers until the end.
    pub async fn lister(self: Arc<Self>, process: u32, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed ^ u64::from(process) << 32);
        let mut held = None;
        while !self.stop.is_cancelled() {
            let door = self.some_door(&mut random, &mut held).await;
            let call = self.judge.now();
            let store = door.store.clone();
            let listed = door.ask(async move {
                store.read_barrier(READ_WAIT).await.ok()?;
                let snapshot = store.view().snapshot();
                let objects = snapshot.list(RESOURCE, Some(NAMESPACE));
                let objects = objects.map(|record| (record.key().object.name.to_string(), value_of(record))).collect();
                Some((snapshot.revision().0, objects))
            });
            if let Some((revision, objects)) = listed.await.flatten() {
                let back = self.judge.now();
                self.notes.lock().listings.push(Listing { process, call, back, revision, objects });
            }
            sleep(Duration::from_millis(random.random_range(50..400))).await;
        }
    }

    /// Watches all registers until the end, now on this master, now on that.
    pub async fn watcher(self: Arc<Self>, process: u32, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed ^ u64::from(process) << 32);
        let mut held = None;
        let mut watcher = Watcher { process, segments: Vec::new() };
        let mut reached = Revision(0);
        while !self.stop.is_cancelled() {
            let door = self.some_door(&mut random, &mut held).await;
            let length = Duration::from_millis(random.random_range(10..1500));
            let store = door.store.clone();
            let bug = self.bug;
            match door.ask(async move { watch(&store, reached, length, bug).await }).await {
                Some(Ok((events, complete))) => {
                    let bookmark = Seen { kind: Kind::Bookmark, key: String::new(), value: 0, revision: complete.0 };
                    let master = held.map_or_else(String::new, |id| id.to_string());
                    let events = events.into_iter().chain([bookmark]).collect();
                    watcher.segments.push(Segment { from: reached.0, master, events });
                    reached = complete;
                }
                // Told that it cannot be served whole: it begins again.
                Some(Err(HistoryError::Compacted { floor, .. })) => {
                    self.notes.lock().watchers.push(std::mem::take(&mut watcher));
                    watcher.process = process;
                    reached = floor;
                }
                // This master is behind.
                Some(Err(HistoryError::Future { .. })) => sleep(Duration::from_millis(20)).await,
                None => {}
            }
        }
        self.notes.lock().watchers.push(watcher);
    }

    /// Does the duty of a leader wherever one is established: decides
    /// something, takes its time, which may outlast its term, and writes it
    /// under the term of the decision.
    pub async fn duty(self: Arc<Self>, id: MasterId, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed ^ id.0 << 40);
        while !self.stop.is_cancelled() {
            sleep(Duration::from_millis(random.random_range(1..200))).await;
            let Some(door) = self.cluster.door(id) else { continue };
            let longest = if random.random_bool(0.2) { 3000 } else { 200 };
            let (value, thinks) = (self.fresh(), Duration::from_millis(random.random_range(0..longest)));
            let (store, clients, request) = (door.store.clone(), Arc::clone(&self), random.random());
            let work = async move {
                let leadership = *store.leadership().borrow();
                if !leadership.established {
                    return;
                }
                let applied = store.status().applied_index.unwrap_or_default();
                clients.judge.check_leader(id, leadership.term, applied);
                clients.notes.lock().decided.insert(value, leadership.term);
                sleep(thinks).await;
                let txn = Txn {
                    request_id: RequestId(request),
                    actor_term: (clients.bug != Some(Bug::Unfenced)).then_some(leadership.term),
                    preconditions: Vec::new(),
                    ops: vec![Op::Put(key(DUTIES, "duty"), draft("duty", value))],
                };
                // What became of it is seen in the history.
                let _ = store.propose(txn, Duration::from_secs(2)).await;
            };
            door.ask(work).await;
        }
    }
}

fn written(action: &Action) -> Option<u64> {
    match action {
        Action::Create { value } | Action::Update { value, .. } | Action::Overwrite { value } => Some(*value),
        Action::Delete | Action::Read => None,
    }
}

async fn read(door: &Door, name: &str, bug: Option<Bug>) -> Outcome {
    let (store, key) = (door.store.clone(), key(RESOURCE, name));
    let read = door.ask(async move {
        if bug != Some(Bug::UnconfirmedReads) {
            store.read_barrier(READ_WAIT).await.ok()?;
        }
        let snapshot = store.view().snapshot();
        Some(snapshot.get(&key).map_or(Outcome::Absent, |record| Outcome::Done {
            value: Some(value_of(record)),
            revision: Some(record.revision().0),
        }))
    });
    read.await.flatten().unwrap_or(Outcome::Unknown)
}

type Watched = Result<(Vec<Seen>, Revision), HistoryError>;

/// Follows the history for a while, as the API server does for a watcher.
async fn watch(store: &barque_raft::RaftStore, from: Revision, length: Duration, bug: Option<Bug>) -> Watched {
    let (mut after, mut seen) = (from, Vec::new());
    let view = store.view();
    let mut generation = view.generation();
    let mut changed = view.subscribe();
    generation.borrow_and_update();
    let follow = async {
        loop {
            changed.borrow_and_update();
            let WatchBatch { events, complete, caught_up } = view.watch_batch(RESOURCE, after, EVENTS)?;
            // The state may have been replaced while the history was read.
            if generation.has_changed().unwrap_or(true) {
                return Ok(());
            }
            // Too many for a queue: the newest are thought to be enough.
            let skipped = if bug == Some(Bug::SkippedEvents) { events.len().saturating_sub(2) } else { 0 };
            let ours = events.iter().filter(|event| &*event.record.key().object.namespace == NAMESPACE);
            seen.extend(ours.skip(skipped).map(|event| Seen {
                kind: match event.kind {
                    EventKind::Added => Kind::Added,
                    EventKind::Modified => Kind::Modified,
                    EventKind::Deleted => Kind::Deleted,
                },
                key: event.record.key().object.name.to_string(),
                value: value_of(&event.record),
                revision: event.revision().0,
            }));
            after = complete;
            if caught_up && changed.changed().await.is_err() {
                return Ok(());
            }
        }
    };
    // Time is up: what was seen counts.
    let end: Result<(), HistoryError> = timeout(length, follow).await.unwrap_or(Ok(()));
    end.map(|()| (seen, after))
}
