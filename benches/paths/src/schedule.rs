//! The scheduler without a cluster around it: how many Pods a second it decides
//! about on one core, and how many its duty binds through the write pipeline.

use std::sync::Arc;
use std::time::Duration;

use barque_api::world::World;
use barque_api::{Object, typed};
use barque_pipeline::options::PipelineOptions;
use barque_pipeline::pipeline::{Pipeline, PipelineClient, RequestContext};
use barque_runtime::{Client, DutyContext, EventSource, LeaderToken, Write, WriteKind};
use barque_scheduler::node::NodeInfo;
use barque_scheduler::pod::PodInfo;
use barque_scheduler::{ClusterState, PlanOptions, SchedulerOptions, plan};
use barque_store::{Limits, MemoryStore, Store, Term};
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Pods with the same owner.
const REPLICAS: usize = 500;
/// Zones of the cluster.
const ZONES: usize = 3;
/// Nothing waits longer for binds.
const PATIENCE: Duration = Duration::from_mins(2);

/// How Pods come, with what decides about all of them.
const ARRIVALS: [(&str, fn(&mut ClusterState) -> usize); 3] = [
    ("together", |state| decide(state, SchedulerOptions::default().pods_per_plan)),
    ("one by one", |state| trickle(state, 1)),
    ("one by one, owners in turns", |state| trickle(state, REPLICAS)),
];

/// What Pods ask for beside resources.
const KINDS: [(&str, fn(&Value) -> Value); 5] = [
    ("plain", |_| json!({})),
    ("spread", |selector| {
        let constraint = |key: &str, when: &str| json!({"topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": when, "labelSelector": selector});
        let zones = constraint("topology.kubernetes.io/zone", "DoNotSchedule");
        json!({"topologySpreadConstraints": [zones, constraint("kubernetes.io/hostname", "ScheduleAnyway")]})
    }),
    ("spread-nodes", |selector| {
        let constraint = json!({"topologyKey": "kubernetes.io/hostname", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector});
        json!({"topologySpreadConstraints": [constraint]})
    }),
    ("affinity", |selector| affinity("podAffinity", "topology.kubernetes.io/zone", selector)),
    ("anti-affinity", |selector| affinity("podAntiAffinity", "kubernetes.io/hostname", selector)),
];

fn affinity(kind: &str, key: &str, selector: &Value) -> Value {
    let terms = json!([{"topologyKey": key, "labelSelector": selector}]);
    json!({"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": terms}}})
}

fn node(number: usize) -> Value {
    let name = format!("node-{number:05}");
    let zone = format!("zone-{}", number % ZONES);
    let size = json!({"cpu": "16", "memory": "64Gi", "pods": "110", "ephemeral-storage": "100Gi"});
    json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}},
        "status": {"capacity": size, "allocatable": size},
    })
}

fn name(number: usize) -> String {
    format!("app-{}-{number:06}", number / REPLICAS)
}

fn pod(number: usize, more: fn(&Value) -> Value) -> Value {
    let app = format!("app-{}", number / REPLICAS);
    let resources = json!({"requests": {"cpu": "10m", "memory": "16Mi"}});
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name(number), "namespace": "default", "labels": {"app": app}},
        "spec": {"containers": [{"name": "main", "image": "registry.example/app:1", "resources": resources}]},
    });
    if let (Some(spec), Value::Object(more)) =
        (pod["spec"].as_object_mut(), more(&json!({"matchLabels": {"app": app}})))
    {
        spec.extend(more);
    }
    pod
}

/// A cluster with waiting Pods of one kind, as the scheduler sees it.
pub fn cluster(nodes: usize, pods: usize, more: fn(&Value) -> Value) -> ClusterState {
    let mut state = ClusterState::default();
    for number in 0..nodes {
        state.set_node(NodeInfo::of(&typed::from_value(node(number)).expect("a Node")));
    }
    for number in 0..pods {
        let mut pod = pod(number, more);
        pod["metadata"]["uid"] = json!(format!("pod-{number}"));
        let owner = format!("owner-{}", number / REPLICAS);
        pod["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner, "controller": true}]);
        state.set_pod(PodInfo::of(&typed::from_value(pod).expect("a Pod")));
    }
    state
}

/// Pods of a kind of [`KINDS`].
pub fn kind(name: &str) -> fn(&Value) -> Value {
    KINDS.iter().find(|(known, _)| *known == name).expect("a kind of Pods").1
}

/// Decides about all Pods that wait, so many in each plan.
pub fn decide(state: &mut ClusterState, at_once: usize) -> usize {
    let mut decided = 0;
    for pods in state.queue().chunks(at_once) {
        let plan = plan(state, pods, &PlanOptions { preempt: true, ..PlanOptions::default() });
        decided += plan.binds.len();
        for bind in &plan.binds {
            state.assume(&bind.pod, &bind.node);
        }
    }
    decided
}

/// Decides about all Pods that wait, each in a plan of its own and `stride` places
/// behind the last one in the queue. Every bind is taken in as the duty does it:
/// assumed first, and then as the store has it.
fn trickle(state: &mut ClusterState, stride: usize) -> usize {
    let (queue, options) = (state.queue(), PlanOptions { preempt: true, ..PlanOptions::default() });
    let mut decided = 0;
    for first in 0..stride {
        for pod in queue.iter().skip(first).step_by(stride) {
            for bind in plan(state, std::slice::from_ref(pod), &options).binds {
                state.assume(pod, &bind.node);
                state.set_pod(PodInfo { node: Some(bind.node), ..PodInfo::clone(pod) });
                decided += 1;
            }
        }
    }
    decided
}

/// For how long this thread has had a processor.
fn processor_seconds() -> f64 {
    // Without this the kernel's count is as old as its last tick.
    std::thread::yield_now();
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").expect("Linux");
    let nanos: f64 = stat.split(' ').next().and_then(|text| text.parse().ok()).expect("a number");
    nanos / 1e9
}

/// Prints decisions a second by kind of Pods and by how they come, and binds a
/// second, each as a line of JSON.
pub fn measure(options: &[&str]) {
    let number = |at: usize, default| options.get(at).map_or(default, |text| text.parse().expect("a number"));
    let (pods, nodes) = (number(0, 10_000), number(1, 5_000));
    for (arrival, place) in ARRIVALS {
        for (kind, more) in KINDS {
            let mut state = cluster(nodes, pods, more);
            let (began, before) = (Instant::now(), processor_seconds());
            let placed = place(&mut state);
            let per_processor_second = (pods as f64 / (processor_seconds() - before)) as u64;
            let per_second = (pods as f64 / began.elapsed().as_secs_f64()) as u64;
            let report = json!({
                "kind": kind, "pods": pods, "nodes": nodes, "arrival": arrival, "placed": placed,
                "per_second": per_second, "per_processor_second": per_processor_second,
            });
            println!("{report}");
        }
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    println!("{}", runtime.block_on(bind(pods, nodes)));
}

/// The duty on a store in memory, which acknowledges at once.
async fn bind(pods: usize, nodes: usize) -> Value {
    let shared: Arc<dyn Store> = Arc::new(MemoryStore::new(Limits::default()));
    let (registry, world) = (Arc::new(barque_api::kinds::builtin()), World::system());
    let pipeline = Pipeline::new(Arc::clone(&shared), registry, world.clone(), PipelineOptions::default());
    let pipeline = Arc::new(pipeline);
    pipeline.bootstrap(&RequestContext::internal("paths", None), None).await.expect("bootstrap");
    let client: Arc<dyn Client> = Arc::new(PipelineClient::new(pipeline));
    let term = Term(1);
    let create = async |resource: &'static str, objects: Vec<Value>| {
        let write = |value: Value| {
            let object = Object::from_value(value).expect("an object");
            let (namespace, name) = (object.namespace().to_owned(), object.name().to_owned());
            Write { resource, namespace, name, kind: WriteKind::Create(object) }
        };
        let writes = objects.into_iter().map(write).collect();
        for written in client.write_all(term, EventSource("paths"), writes).await {
            written.expect("created");
        }
    };
    create("nodes", (0..nodes).map(node).collect()).await;
    // New nodes have a taint until somebody has found them ready.
    let tolerant = |_: &Value| json!({"tolerations": [{"operator": "Exists"}]});
    create("pods", (0..pods).map(|number| pod(number, tolerant)).collect()).await;
    let revoke = CancellationToken::new();
    let token = LeaderToken::new(term, revoke.clone());
    let context = DutyContext { store: Arc::clone(&shared), client: Arc::clone(&client), token, world };
    let duty = barque_scheduler::duty(SchedulerOptions::default());
    let mut revisions = shared.view().subscribe();
    let began = Instant::now();
    let running = tokio::spawn(async move { duty.run(context).await });
    let all_bound = async {
        let mut bound = 0;
        while bound < pods {
            revisions.mark_unchanged();
            let snapshot = shared.view().snapshot();
            let is_bound = |number: usize| {
                let pod = snapshot.find("pods", "default", &name(number)).expect("a Pod");
                !pod.object().text(&["spec", "nodeName"]).is_empty()
            };
            while bound < pods && is_bound(bound) {
                bound += 1;
            }
            if bound < pods {
                revisions.changed().await.expect("the store is there");
            }
        }
    };
    tokio::time::timeout(PATIENCE, all_bound).await.expect("all Pods are bound in time");
    let seconds = began.elapsed().as_secs_f64();
    revoke.cancel();
    running.await.expect("the duty ends");
    json!({"binds": pods, "nodes": nodes, "per_second": (pods as f64 / seconds) as u64})
}
