//! The cluster of a scenario: the API server's pipeline and all leader duties
//! over a store in memory, and simulated nodes with sessions of their own.

use std::collections::{BTreeMap, HashSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use barque_api::patch::PatchType;
use barque_api::{Object, StatusError};
use barque_node_client::masters::Masters;
use barque_pipeline::{
    DeleteOptions, Door, MasterIdentity, Patch, Pipeline, PipelineClient, Propagation, RequestContext, Target,
};
use barque_runtime::{Client, EventSource, Write};
use barque_scheduler::SchedulerOptions;
use barque_store::snapshot::range;
use barque_store::{Key, Op, Record, RequestId, Store, Term, Txn, View};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::script::Nodes;
use super::sight::{Former, Hardship, Refusals, Sight, Source};
use crate::nodes::{self, Shape};
use crate::office::{self, Connected, Measured, NODES, Office, Outlook, Powered, Settings};

/// Where nodes find the master that leads.
const MASTER: &str = "master-0:1";
/// Masters that can join are `master-1`, `master-2`, ...
const MASTERS: &str = "master";
/// 198.51.100.0: clients reach `master-1` one further, and so on.
const MASTER_ADDRESSES: u32 = 0xc633_6400;
/// Where masters serve the API.
const API_PORT: u16 = 6443;
/// For the store, which answers at once.
const PATIENCE: Duration = Duration::from_secs(5);
/// No scenario needs that many writes.
const MOST_WRITES: u64 = 2_000;
/// Replicas that duties look at, in turn, when it is made hard for them: those
/// that work together see different states.
const REPLICAS: usize = 4;

/// See the module's documentation.
pub struct Stage {
    store: Arc<Source>,
    pipeline: Arc<Pipeline>,
    about: Nodes,
    masters: Arc<Masters>,
    written: Written,
    /// Of a former leader, if there is one.
    refusals: Option<Arc<Mutex<Refusals>>>,
    running: BTreeMap<String, CancellationToken>,
    connected: Connected,
    measured: Arc<Measured>,
    powered: Powered,
}

impl Stage {
    /// Sets up a cluster, whose leaders leave out some duties and may have it hard.
    ///
    /// # Errors
    /// When the cluster's first objects cannot be made.
    pub async fn set(
        about: Nodes,
        scheduler: SchedulerOptions,
        switched_off: HashSet<String>,
        hardship: Option<Hardship>,
    ) -> Result<Self, StatusError> {
        let store = Arc::<Source>::default();
        let connected = Connected::default();
        let powered = Powered::default();
        let measured = Arc::<Measured>::default();
        let settings = Settings {
            pod_network: about.pod_network,
            switched_off,
            connected: Arc::clone(&connected),
            scheduler,
            measured: Arc::clone(&measured),
            replace_after: about.replace_after_seconds.map(Duration::from_secs),
            powered: Arc::clone(&powered),
            protects_writers: false,
            rebalances: about.rebalance,
            replaces_stuck_pods: false,
        };
        let refusals = (hardship == Some(Hardship::Deposed)).then(|| {
            let (former, refusals) = Former::depose(&store);
            let former: Arc<dyn Store> = Arc::new(former);
            Office::open(Arc::clone(&former), Arc::new(Alone), settings.clone(), |client| {
                vec![Outlook { store: former, client: Arc::new(client) }]
            });
            refusals
        });
        let written = Written::default();
        let office = Office::open(Arc::clone(&store) as _, Arc::new(Alone), settings, |client| {
            let deaths = match hardship {
                Some(Hardship::Deaths(writes)) => Some(writes),
                _ => None,
            };
            let (source, written, writes) = (Arc::clone(&store), Arc::clone(&written), AtomicU64::new(0));
            let client: Arc<dyn Client> = Arc::new(Mortal { client, store: source, written, writes, deaths });
            match hardship.and_then(Hardship::eyes) {
                None => vec![Outlook { store: Arc::clone(&store) as _, client }],
                Some(eyes) => (0..REPLICAS).map(|_| Sight::outlook(&store, Arc::clone(&client), &eyes)).collect(),
            }
        });
        let context = RequestContext::internal("bootstrap", None);
        office.pipeline.bootstrap(&context, None).await?;
        barque_pipeline::reconcile_rbac(&office.pipeline, &context).await?;

        let pipeline = Arc::clone(&office.pipeline);
        let masters = office::masters(vec![MASTER.to_owned()], None, move |_| Some(office.clone()));
        let running = BTreeMap::new();
        let mut stage =
            Self { store, pipeline, about, masters, written, refusals, running, connected, measured, powered };
        for number in 0..stage.about.count {
            stage.start(&format!("{NODES}-{number}")).await?;
        }
        Ok(stage)
    }

    /// What there is to see.
    pub fn view(&self) -> &View {
        self.store.view()
    }

    /// What people mean by `deployments/web` or `deployments/team/web`.
    ///
    /// # Errors
    /// When there is no such kind.
    pub fn target(&self, object: &str) -> Result<Target, StatusError> {
        let mut parts = object.split('/');
        let (kind, first) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        match parts.next() {
            Some(name) => self.pipeline.named_target(kind, first, name),
            None => {
                let namespaced = self.pipeline.named_target(kind, "default", first);
                namespaced.or_else(|_| self.pipeline.named_target(kind, "", first))
            }
        }
    }

    fn find(&self, object: &str) -> Result<Arc<Record>, StatusError> {
        let Target { resource, namespace, name, .. } = self.target(object)?;
        let snapshot = self.view().snapshot();
        let found = match name.strip_suffix('*') {
            Some(prefix) => {
                let all = snapshot.resource(&resource.storage);
                range(&all, Some(namespace.as_str()), None).find(|it| it.key().object.name.starts_with(prefix)).cloned()
            }
            None => snapshot.find(&resource.storage, &namespace, &name).cloned(),
        };
        found.ok_or_else(|| StatusError::bad_request(format!("there is no {object}")))
    }

    /// A field of an object, as JSON.
    ///
    /// # Errors
    /// When there is no such object.
    pub fn read(&self, object: &str, field: &str) -> Result<String, StatusError> {
        let whole = Value::Object(self.find(object)?.object().0.clone());
        Ok(part_of(&whole, field).to_string())
    }

    /// Another API server offers a metric from now on.
    pub fn measure(&self, metric: String, pod: Option<String>, value: String) {
        self.measured.set(metric, pod, value);
    }

    /// Applies an object; gives what it is called. Its owners are known by their
    /// names: chance has made their uids.
    ///
    /// # Errors
    /// As the API server would answer.
    pub async fn apply(&self, mut object: Value) -> Result<String, StatusError> {
        let owners = object.pointer_mut("/metadata/ownerReferences").and_then(Value::as_array_mut);
        for owner in owners.into_iter().flatten() {
            let name = format!("{}/{}", kind_of(owner), owner["name"].as_str().unwrap_or_default());
            owner["uid"] = json!(self.find(&name)?.uid());
        }
        let text = |path| object.pointer(path).and_then(Value::as_str).unwrap_or_default();
        let kind = kind_of(&object);
        let name = match text("/metadata/namespace") {
            "" => format!("{kind}/{}", text("/metadata/name")),
            namespace => format!("{kind}/{namespace}/{}", text("/metadata/name")),
        };
        let target = self.target(&name)?;
        let patch = Patch { kind: PatchType::Apply, body: object };
        self.pipeline.patch(&Self::person(), &target, Door::Main, &patch).await?;
        Ok(format!("{}/{}", target.resource.plural, target.name))
    }

    /// Changes an object.
    ///
    /// # Errors
    /// As the API server would answer.
    pub async fn patch(&self, object: &str, part: Option<&str>, merge: Value) -> Result<(), StatusError> {
        let target = self.target(object)?;
        let door = match part {
            None => Door::Main,
            Some("status") => Door::Status,
            Some(part) => {
                let found = target.resource.subresource(part).and_then(|subresource| subresource.part);
                Door::Part(found.ok_or_else(|| StatusError::bad_request(format!("{object} has no {part}")))?)
            }
        };
        let patch = Patch { kind: PatchType::Merge, body: merge };
        self.pipeline.patch(&Self::person(), &target, door, &patch).await.map(drop)
    }

    /// Deletes an object.
    ///
    /// # Errors
    /// As the API server would answer.
    pub async fn delete(&self, object: &str, propagation: Option<&str>, grace: Option<i64>) -> Result<(), StatusError> {
        let propagation = match propagation {
            None => None,
            Some("Background") => Some(Propagation::Background),
            Some("Foreground") => Some(Propagation::Foreground),
            Some("Orphan") => Some(Propagation::Orphan),
            Some(other) => return Err(StatusError::bad_request(format!("{other:?} is no propagation policy"))),
        };
        let options = DeleteOptions { grace_period_seconds: grace, propagation, ..DeleteOptions::default() };
        self.pipeline.delete(&Self::person(), &self.target(object)?, &options).await.map(drop)
    }

    /// Asks a Pod to leave its node, as `kubectl drain` does.
    ///
    /// # Errors
    /// As the API server would answer: a budget may be in the way.
    pub async fn evict(&self, object: &str) -> Result<(), StatusError> {
        let (target, mut eviction) = (self.target(object)?, Object::default());
        eviction.set(&["metadata", "name"], target.name.as_str().into());
        self.pipeline.evict(&Self::person(), &target, eviction).await.map(drop)
    }

    fn person() -> RequestContext {
        let mut context = RequestContext::internal("person", None);
        context.force = true;
        context
    }

    /// A record is lost that only controllers and the API server itself know.
    ///
    /// # Errors
    /// When there is none, or the store refuses.
    pub async fn erase(&self, record: &str) -> Result<(), StatusError> {
        let (resource, name) = record.split_once('/').unwrap_or((record, ""));
        let key = Key::new(resource, "", name);
        if self.view().snapshot().get(&key).is_none() {
            return Err(StatusError::bad_request(format!("there is no {record}")));
        }
        let txn = Txn {
            request_id: RequestId(rand::random()),
            actor_term: None,
            preconditions: Vec::new(),
            ops: vec![Op::Delete(key)],
        };
        let erased = self.store.propose(txn, PATIENCE).await;
        erased.map(drop).map_err(|error| StatusError::internal(error.to_string()))
    }

    /// A node loses power, or a master that does not lead.
    ///
    /// # Errors
    /// When it does not run.
    pub fn lose(&mut self, name: &str) -> Result<(), StatusError> {
        if self.connected.lock().remove(name) {
            return Ok(());
        }
        self.stop_agent(name)?;
        self.drop_probes(name)
    }

    /// A node's machine answers no probes until it starts again.
    ///
    /// # Errors
    /// When it is no node.
    pub fn drop_probes(&self, name: &str) -> Result<(), StatusError> {
        let number = number(name, NODES).ok_or_else(|| StatusError::bad_request(format!("{name} is no node")))?;
        self.powered.lock().remove(&nodes::address(number));
        Ok(())
    }

    /// A node's agent stops.
    ///
    /// # Errors
    /// When it does not run.
    pub fn stop_agent(&mut self, name: &str) -> Result<(), StatusError> {
        let running = self.running.remove(name);
        running.map(|power| power.cancel()).ok_or_else(|| StatusError::bad_request(format!("{name} does not run")))
    }

    /// A node starts, with nothing on it; or a master joins.
    ///
    /// # Errors
    /// When it runs, or is called neither `node-N` nor `master-N`.
    pub async fn start(&mut self, name: &str) -> Result<(), StatusError> {
        if let Some(number) = number(name, MASTERS).filter(|_| !self.connected.lock().contains(name)) {
            return self.join(name, number).await;
        }
        let Some(number) = number(name, NODES).filter(|_| !self.running.contains_key(name)) else {
            return Err(StatusError::bad_request(format!("{name:?} runs, or is neither node nor master")));
        };
        let Nodes { cpu, zones, start_delay_ms, .. } = &self.about;
        let shape = Shape {
            cpus: *cpu,
            zone: zones.get(number as usize % zones.len().max(1)).cloned(),
            start_delay_ms: *start_delay_ms,
        };
        let power = nodes::start(number, &shape, &self.masters);
        self.running.insert(name.to_owned(), power);
        self.powered.lock().insert(nodes::address(number));
        Ok(())
    }

    /// A master is connected with the leader, and says where clients reach it.
    async fn join(&self, name: &str, number: u32) -> Result<(), StatusError> {
        let address = SocketAddr::from((Ipv4Addr::from(MASTER_ADDRESSES + number), API_PORT));
        let master = MasterIdentity { name: name.to_owned(), hostname: name.to_owned(), address: Some(address) };
        self.pipeline.announce(&RequestContext::internal("apiserver", None), &master).await?;
        self.connected.lock().insert(name.to_owned());
        Ok(())
    }

    /// How often duties have written what since the last call, successful or not.
    pub fn take_writes(&self) -> BTreeMap<String, u32> {
        std::mem::take(&mut self.written.lock())
    }

    /// What was wrong with the writes of a former leader.
    pub fn check_refusals(&self) -> Result<(), String> {
        let Some(refusals) = &self.refusals else { return Ok(()) };
        let refusals = refusals.lock();
        if let Some(accepted) = refusals.accepted.first() {
            return Err(format!("{} writes of a former leader were carried out: {accepted}", refusals.accepted.len()));
        }
        if refusals.refused == 0 { Err("the former leader did nothing".to_owned()) } else { Ok(()) }
    }

    /// No master leads.
    pub fn lose_quorum(&self) {
        self.store.lose_quorum();
    }

    /// Another master leads.
    pub fn change_leader(&self) {
        self.store.next_term();
    }
}

/// The 3 of `node-3`.
fn number(name: &str, kind: &str) -> Option<u32> {
    name.strip_prefix(kind)?.strip_prefix('-')?.parse().ok()
}

/// What a pointer leads to; `*` stands for each element of a list.
fn part_of(whole: &Value, pointer: &str) -> Value {
    let Some((list, rest)) = pointer.split_once("/*") else {
        return whole.pointer(pointer).cloned().unwrap_or_default();
    };
    let elements = whole.pointer(list).and_then(Value::as_array).into_iter().flatten();
    elements.map(|element| part_of(element, rest)).collect()
}

/// The kind that an object or a reference names, as in `Deployment.apps`.
fn kind_of(object: &Value) -> String {
    let text = |field: &str| object[field].as_str().unwrap_or_default();
    match text("apiVersion").split_once('/') {
        Some((group, _)) => format!("{}.{group}", text("kind")),
        None => text("kind").to_owned(),
    }
}

/// One master, who always leads.
struct Alone;

impl barque_sessions::Masters for Alone {
    fn leader_address(&self) -> Option<String> {
        Some(MASTER.to_owned())
    }

    fn addresses(&self) -> Vec<String> {
        vec![MASTER.to_owned()]
    }
}

type Written = Arc<Mutex<BTreeMap<String, u32>>>;

/// The door of leaders that may die after a write.
struct Mortal {
    client: PipelineClient,
    store: Arc<Source>,
    written: Written,
    writes: AtomicU64,
    deaths: Option<u64>,
}

impl Mortal {
    fn live_on(&self, written: usize) {
        let Some(every) = self.deaths else { return };
        let written = written as u64;
        let before = self.writes.fetch_add(written, Ordering::Relaxed);
        if before / every != (before + written) / every {
            self.store.next_term();
        }
        if before > MOST_WRITES {
            // Time may stand still meanwhile, so nobody else could end this.
            eprintln!("leaders write and write: {:#?}", self.written.lock());
            std::process::exit(1);
        }
    }
}

#[async_trait]
impl Client for Mortal {
    async fn write(&self, term: Term, source: EventSource, write: Write) -> Result<Arc<Record>, StatusError> {
        let what = format!("{}: {}/{}", source.0, write.resource, write.name);
        *self.written.lock().entry(what).or_default() += 1;
        // A leader gets on by what it changes, not by what it tells or repeats.
        let (counts, before) = (write.resource != "events", self.store.view().revision());
        let written = self.client.write(term, source, write).await;
        let changed = written.as_ref().is_ok_and(|record| record.revision() > before);
        self.live_on(usize::from(counts && changed));
        written
    }

    async fn write_all(
        &self,
        term: Term,
        source: EventSource,
        writes: Vec<Write>,
    ) -> Vec<Result<Arc<Record>, StatusError>> {
        if self.deaths.is_none() {
            return self.client.write_all(term, source, writes).await;
        }
        // One by one: some are written and some are not when it dies.
        let mut all = Vec::with_capacity(writes.len());
        for write in writes {
            all.push(self.write(term, source, write).await);
        }
        all
    }

    async fn write_together(&self, term: Term, source: EventSource, binds: Vec<Write>) -> Result<(), StatusError> {
        let count = binds.len();
        let written = self.client.write_together(term, source, binds).await;
        self.live_on(if written.is_ok() { count } else { 0 });
        written
    }
}
