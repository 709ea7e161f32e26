//! People who run workloads on simulated nodes, through whichever master
//! lives, while everything happens to the masters, and nodes lose their power or
//! their connections; and what must hold then.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use barque_api::patch::PatchType;
use barque_chaos::history::Violation;
use barque_node_client::masters::Masters;
use barque_pipeline::{DeleteOptions, Door as Way, Patch, RequestContext};
use barque_store::{EventKind, Revision, Snapshot, Store};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cable::Cable;
use crate::cluster::Cluster;
use crate::master::Door;
use crate::nodes::{self, Shape};
use crate::office::{self, Office};

const DEPLOYMENTS: &str = "deployments.apps";
const PODS: &str = "pods";
/// Deployments, each of up to so many Pods.
const APPS: u32 = 4;
const MOST_PODS: u32 = 4;
/// Nodes and their processors: enough for all Pods, but not by much.
const NODES: u32 = 5;
const CPUS: u32 = 2;
/// What a Pod asks for, in thousandths of a processor.
const POD_MILLI: u64 = 500;
/// Pods that wait for a place are tried again after growing pauses.
const SETTLE: Duration = Duration::from_mins(3);

/// See the module's documentation.
pub struct People {
    cluster: Arc<Cluster>,
    seed: u64,
    /// The cable of each node, and the masters as it knows them.
    ways: Vec<(Arc<Cable>, Arc<Masters>)>,
    /// What keeps each node running.
    nodes: Mutex<Vec<CancellationToken>>,
}

impl People {
    /// Starts the nodes and makes what every cluster has.
    pub async fn settle_down(cluster: Arc<Cluster>, seed: u64) -> Self {
        let known = Arc::clone(&cluster);
        let find = move |address: &str| {
            let id = known.ids().into_iter().find(|id| office::address(*id) == address)?;
            known.door(id)?.office
        };
        let addresses: Vec<String> = cluster.ids().into_iter().map(office::address).collect();
        let way = |number: u32| {
            let cable = Cable::new(seed ^ (u64::from(number) + 1) << 53);
            (Arc::clone(&cable), office::masters(addresses.clone(), Some(cable), find.clone()))
        };
        let ways = (0..NODES).map(way).collect();
        let people = Self { cluster, seed, ways, nodes: Mutex::default() };
        while people
            .somebody(people.seed, |office| async move {
                office.pipeline.bootstrap(&RequestContext::internal("bootstrap", None), None).await.is_ok()
            })
            .await
            != Some(true)
        {
            sleep(Duration::from_millis(50)).await;
        }
        *people.nodes.lock() = (0..NODES).map(|number| people.start(number)).collect();
        people
    }

    fn start(&self, number: u32) -> CancellationToken {
        let (_, masters) = &self.ways[number as usize];
        nodes::start(number, &Shape { cpus: CPUS, zone: None, start_delay_ms: 100 }, masters)
    }

    /// Has some master do something.
    async fn somebody<T, F>(&self, choice: u64, work: impl FnOnce(Office) -> F) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let doors: Vec<Door> = self.cluster.ids().into_iter().filter_map(|id| self.cluster.door(id)).collect();
        let door = doors.get(usize::try_from(choice).unwrap_or(0) % doors.len().max(1))?;
        door.ask(work(door.office.clone()?)).await
    }

    /// Changes workloads until `stop`.
    pub async fn work(self: Arc<Self>, stop: CancellationToken) {
        let mut random = StdRng::seed_from_u64(self.seed ^ 1 << 50);
        while !stop.is_cancelled() {
            let name = format!("app-{}", random.random_range(0..APPS));
            let (replicas, version) = (random.random_range(0..=MOST_PODS), random.random_range(0..3));
            let (choice, victim) = (random.random(), random.random::<u32>() as usize);
            // What is refused or lost is tried again in another way soon enough.
            let _ = if random.random_bool(0.7) {
                self.somebody(choice, |office| async move { apply(&office, &name, replicas, version).await }).await
            } else {
                self.somebody(choice, move |office| async move { remove_a_pod(&office, victim).await }).await
            };
            sleep(Duration::from_millis(random.random_range(200..3000))).await;
        }
    }

    /// Has one node after the other lose its power, with all that runs there and
    /// all that it was about to say, until `stop`.
    pub async fn cut_power(self: Arc<Self>, stop: CancellationToken) {
        let mut random = StdRng::seed_from_u64(self.seed ^ 1 << 51);
        let mut nodes = std::mem::take(&mut *self.nodes.lock());
        while !stop.is_cancelled() {
            sleep(Duration::from_millis(random.random_range(500..6000))).await;
            let number = random.random_range(0..NODES);
            nodes[number as usize].cancel();
            sleep(Duration::from_millis(random.random_range(10..3000))).await;
            nodes[number as usize] = self.start(number);
        }
    }

    /// Pulls the cable of one node after the other, some for so long that it gives
    /// its master up, until `stop`.
    pub async fn pull_cables(self: Arc<Self>, stop: CancellationToken) {
        let mut random = StdRng::seed_from_u64(self.seed ^ 1 << 52);
        while !stop.is_cancelled() {
            sleep(Duration::from_millis(random.random_range(500..6000))).await;
            let (cable, _) = &self.ways[random.random_range(0..self.ways.len())];
            cable.pull(true);
            sleep(Duration::from_millis(random.random_range(100..9000))).await;
            cable.pull(false);
        }
    }

    /// Waits until everything is as it was asked for, and looks back at how
    /// Pods were placed.
    pub async fn judge(&self) -> Vec<Violation> {
        let deadline = Instant::now() + SETTLE;
        let problem = loop {
            let door = self.cluster.ids().into_iter().find_map(|id| self.cluster.door(id));
            let problem = match &door {
                Some(door) => unsettled(&door.store.view().snapshot()),
                None => Some("nobody runs".to_owned()),
            };
            match problem {
                None => break None,
                Some(problem) if Instant::now() > deadline => break Some(problem),
                Some(_) => sleep(Duration::from_millis(500)).await,
            }
        };
        let mut found: Vec<Violation> =
            problem.map(|detail| Violation { kind: "workloads-do-not-settle", detail }).into_iter().collect();
        if let Some(door) = self.cluster.ids().into_iter().find_map(|id| self.cluster.door(id)) {
            found.extend(placement(&door));
        }
        found
    }
}

async fn apply(office: &Office, name: &str, replicas: u32, version: u32) -> Option<()> {
    let labels = json!({"app": name});
    let requests = json!({"cpu": format!("{POD_MILLI}m")});
    let container = json!({"name": "c", "image": format!("app:{version}"), "resources": {"requests": requests}});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let body = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": "default"},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template},
    });
    let target = office.pipeline.target(DEPLOYMENTS, "default", name).ok()?;
    let mut context = RequestContext::internal("people", None);
    context.force = true;
    let patch = Patch { kind: PatchType::Apply, body };
    office.pipeline.patch(&context, &target, Way::Main, &patch).await.ok().map(drop)
}

async fn remove_a_pod(office: &Office, choice: usize) -> Option<()> {
    let snapshot = office.pipeline.store().view().snapshot();
    let pods: Vec<_> = snapshot.list(PODS, Some("default")).collect();
    let pod = pods.get(choice % pods.len().max(1))?;
    let target = office.pipeline.target(PODS, "default", &pod.key().object.name).ok()?;
    let context = RequestContext::internal("people", None);
    office.pipeline.delete(&context, &target, &DeleteOptions::default()).await.ok().map(drop)
}

/// What is not as it was asked for.
fn unsettled(snapshot: &Snapshot) -> Option<String> {
    let mut wanted = 0;
    for record in snapshot.list(DEPLOYMENTS, Some("default")) {
        let object = record.object();
        let replicas = object.integer(&["spec", "replicas"]).unwrap_or(0);
        wanted += replicas;
        let status = |field: &str| object.integer(&["status", field]).unwrap_or(0);
        let counts = ["replicas", "updatedReplicas", "availableReplicas"].map(status);
        if counts != [replicas; 3] || status("observedGeneration") != object.generation() {
            return Some(format!("{}: {replicas} Pods wanted, status {:?}", object.name(), object.get(&["status"])));
        }
    }
    let pods = snapshot.list(PODS, Some("default")).count();
    (i64::try_from(pods) != Ok(wanted)).then(|| format!("{wanted} Pods are wanted, there are {pods}"))
}

/// Whether each Pod had one node in its life, and no node more Pods than fit,
/// at any revision.
fn placement(door: &Door) -> Vec<Violation> {
    let (events, _) = door.store.view().changes(PODS, Revision(0), usize::MAX).unwrap_or_default();
    let mut found = Vec::new();
    let mut places: HashMap<String, String> = HashMap::new();
    let mut used: BTreeMap<String, u64> = BTreeMap::new();
    for event in &events {
        let (object, uid, revision) = (event.record.object(), event.record.uid(), event.revision());
        let node = object.text(&["spec", "nodeName"]);
        let ended = event.kind == EventKind::Deleted || object.text(&["status", "phase"]) == "Failed";
        match places.get(uid) {
            Some(place) if place != node => {
                let detail = format!("{} was on {place} and is on {node:?} at {revision}", object.name());
                found.push(Violation { kind: "bound-twice", detail });
            }
            Some(_) => {}
            None if node.is_empty() || ended => continue,
            None => {
                places.insert(uid.to_owned(), node.to_owned());
                *used.entry(node.to_owned()).or_default() += POD_MILLI;
            }
        }
        if ended && places.remove(uid).is_some() {
            *used.entry(node.to_owned()).or_default() -= POD_MILLI;
        } else if used.get(node).is_some_and(|used| *used > u64::from(CPUS) * 1000) {
            let detail = format!("{} does not fit on {node} at {revision}", object.name());
            found.push(Violation { kind: "overcommitted", detail });
        }
    }
    found
}
