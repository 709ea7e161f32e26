//! The real controllers and write pipeline on an in-memory store, in simulated time. Only the agents and a volume
//! provisioner are played by the test.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use barque_api::Object;
use barque_api::world::{World, format_time};
use barque_pipeline::{Pipeline, PipelineClient, PipelineOptions};
use barque_runtime::{
    DeleteOptions, Duty, DutyContext, EventSource, LeaderToken, Liveness, Term, Write, WriteKind, twins,
};
use barque_scheduler::storage::SELECTED_NODE;
use barque_store::{Limits, MemoryStore, Snapshot, Store};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const CONTROLLERS: [&str; 10] = [
    "nodelifecycle",
    "taint-eviction-controller",
    "deployment",
    "replicaset",
    "replicationcontroller",
    "statefulset",
    "job",
    "ephemeral-volume",
    "persistentvolume-binder",
    "resourceclaim-controller",
];

struct Machines {
    started: Instant,
    /// When the nodes of zone `a` died.
    died: OnceLock<Instant>,
}

impl Liveness for Machines {
    fn last_seen(&self, node: &str) -> Option<Duration> {
        Some(self.down_for(node).unwrap_or_default())
    }

    fn leading_for(&self) -> Duration {
        self.started.elapsed()
    }

    fn down_for(&self, node: &str) -> Option<Duration> {
        self.died.get().filter(|_| node.starts_with('a')).map(Instant::elapsed)
    }
}

/// A volume's affinity for the nodes with a label.
pub fn only_on(key: &str, value: &str) -> Value {
    let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]});
    json!({"required": {"nodeSelectorTerms": [term]}})
}

pub struct Cluster {
    context: DutyContext,
    pipeline: Arc<Pipeline>,
    machines: Arc<Machines>,
    rejected: Mutex<BTreeSet<String>>,
}

impl Cluster {
    /// Its tasks end with the runtime.
    pub fn start(replaces_early: bool) -> Self {
        let machines = Arc::new(Machines { started: Instant::now(), died: OnceLock::new() });
        let world = World::system();
        let store: Arc<dyn Store> = Arc::new(MemoryStore::new(Limits::default()));
        let mut options = barque_controllers::Options::new(String::new(), Arc::<Machines>::clone(&machines));
        options.nodes.monitor_period = Duration::from_secs(3);
        options.nodes.replace_after = replaces_early.then_some(Duration::from_secs(15));
        let registry = (options.registry)();
        let pipeline = Arc::new(Pipeline::new(Arc::clone(&store), registry, world.clone(), PipelineOptions::default()));
        let client = Arc::new(PipelineClient::new(Arc::clone(&pipeline)));
        let token = LeaderToken::new(Term(1), CancellationToken::new());
        let cluster = Self {
            context: DutyContext { store, client, token, world },
            pipeline,
            machines,
            rejected: Mutex::default(),
        };
        let duties = barque_controllers::duties(options);
        for name in CONTROLLERS {
            cluster.spawn(Arc::clone(duties.iter().find(|duty| duty.name() == name).expect(name)));
        }
        cluster
    }

    pub fn spawn(&self, duty: Arc<dyn Duty>) -> JoinHandle<()> {
        let context = self.context.clone();
        tokio::spawn(async move { duty.run(context).await })
    }

    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.context.store.view().snapshot()
    }

    async fn write(&self, resource: &'static str, name: &str, kind: WriteKind) {
        let is_namespaced = self.pipeline.registry().by_storage(resource).expect(resource).namespaced;
        let namespace = if is_namespaced { "default" } else { "" };
        let write = Write { resource, namespace: namespace.to_owned(), name: name.to_owned(), kind };
        if let Err(error) = self.context.client.write(Term(1), EventSource("test"), write).await {
            self.rejected.lock().insert(format!("cannot write {resource} {name}: {error}"));
        }
    }

    /// The test's own writes that failed.
    pub fn rejected_writes(&self) -> Vec<String> {
        self.rejected.lock().iter().cloned().collect()
    }

    pub async fn create(&self, resource: &'static str, mut object: Value) {
        let registry = self.pipeline.registry();
        let row = registry.by_storage(resource).expect(resource);
        object["apiVersion"] = json!(row.api_version());
        object["kind"] = json!(row.kind);
        let object = Object::from_value(object).expect("an object");
        let name = object.name().to_owned();
        self.write(resource, &name, WriteKind::Create(object)).await;
    }

    pub async fn scale(&self, resource: &'static str, name: &str, replicas: u64) {
        let field = if resource == "jobs.batch" { "parallelism" } else { "replicas" };
        self.write(resource, name, WriteKind::Patch(json!({"spec": {field: replicas}}))).await;
    }

    pub fn kill_zone(&self) {
        self.machines.died.set(Instant::now()).expect("the zone dies once");
    }

    /// What the report expects of fencing or of an administrator.
    pub async fn release_unique_pods(&self) {
        let snapshot = self.snapshot();
        for pod in snapshot.list("pods", None) {
            if !self.has_agent(pod.object()) && twins::may_be_writing(&snapshot, pod) {
                self.remove(pod.object()).await;
            }
        }
    }

    async fn remove(&self, pod: &Object) {
        let options = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
        self.write("pods", pod.name(), WriteKind::Delete(options)).await;
    }

    fn has_agent(&self, pod: &Object) -> bool {
        let node = pod.text(&["spec", "nodeName"]);
        !node.is_empty() && !self.machines.is_down(node)
    }

    pub fn running(&self, app: &str) -> usize {
        let snapshot = self.snapshot();
        let pods = snapshot.list("pods", None).map(|pod| pod.object());
        pods.filter(|pod| pod.label("app") == Some(app) && self.has_agent(pod) && !pod.is_terminating()).count()
    }

    /// An indented line for each Pod of a case.
    pub fn describe_pods(&self, app: &str) -> String {
        let (snapshot, mut text) = (self.snapshot(), String::new());
        for pod in snapshot.list("pods", None).map(|pod| pod.object()).filter(|pod| pod.label("app") == Some(app)) {
            let (name, node) = (pod.name(), pod.text(&["spec", "nodeName"]));
            let state = if pod.is_terminating() { "Terminating" } else { pod.text(&["status", "phase"]) };
            let conditions = pod.get(&["status", "conditions"]).and_then(Value::as_array).into_iter().flatten();
            let messages: Vec<&str> = conditions.filter_map(|it| it["message"].as_str()).collect();
            text.push_str(&format!("\n    {name} on {node:?}: {state} {messages:?}"));
        }
        text
    }

    /// Simulated seconds. The clock advances only while every task is idle.
    pub async fn run_for(&self, seconds: u64) {
        let mut seen = None;
        for _ in 0..seconds {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let snapshot = self.snapshot();
            if seen.replace(snapshot.revision()) != Some(snapshot.revision()) {
                self.run_pods(&snapshot).await;
                self.provision(&snapshot).await;
            }
        }
    }

    async fn run_pods(&self, snapshot: &Snapshot) {
        let now = format_time(self.context.world.now());
        for pod in snapshot.list("pods", None).map(|pod| pod.object()).filter(|pod| self.has_agent(pod)) {
            if pod.is_terminating() && pod.finalizers().is_empty() {
                self.remove(pod).await;
            } else if pod.text(&["status", "phase"]) == "Pending" {
                let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": now});
                let patch = json!({"status": {"phase": "Running", "conditions": [ready]}});
                self.write("pods", pod.name(), WriteKind::StrategicPatchStatus(patch)).await;
            }
        }
    }

    async fn provision(&self, snapshot: &Snapshot) {
        for claim in snapshot.list("persistentvolumeclaims", None).map(|claim| claim.object()) {
            if let Some(node) = claim.annotation(SELECTED_NODE)
                && snapshot.find("persistentvolumes", "", claim.name()).is_none()
            {
                let class = claim.text(&["spec", "storageClassName"]);
                let spec = json!({
                    "storageClassName": class, "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
                    "csi": {"driver": format!("{class}.test"), "volumeHandle": claim.name()},
                    "claimRef": {"namespace": "default", "name": claim.name(), "uid": claim.uid()},
                    "nodeAffinity": only_on("kubernetes.io/hostname", node),
                });
                self.create("persistentvolumes", json!({"metadata": {"name": claim.name()}, "spec": spec})).await;
            }
        }
    }
}
