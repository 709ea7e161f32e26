//! The paths: requests as they come out of HTTP, through authorization,
//! admission and the state machine, to the bytes that go back; and an entry's
//! way through the log. One thread, no sockets, no disk.

use std::cell::RefCell;
use std::sync::Arc;

use barque_api::Object;
use barque_api::world::World;
use barque_apiserver::Api;
use barque_apiserver::http::{PeerUser, encode_protobuf};
use barque_pipeline::auth::User;
use barque_pipeline::options::PipelineOptions;
use barque_pipeline::pipeline::{Pipeline, PipelineClient, RequestContext, reconcile_rbac};
use barque_raft::state::changes::Changes;
use barque_raft::state::db::Meta;
use barque_raft::types::Batch;
use barque_raft_model::vault::{KeyRing, Vault};
use barque_runtime::{Client, EventSource, Write, WriteKind};
use barque_store::{
    Draft, Key, Limits, MemoryStore, Op, Precondition, Record, Replica, RequestId, Store, Term, Txn, codec,
};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::schedule;

/// Bytes of a ConfigMap's value.
const VALUE_BYTES: usize = 1024;
/// ConfigMaps that are there from the beginning.
const STORED: usize = 500;
/// Pods that are listed.
const PODS: usize = 200;
/// Watchers that each get every event.
const WATCHERS: usize = 10;
/// Nodes on which Pods are placed.
const NODES: usize = 1_000;
/// Transactions in one log entry.
const ENTRY_TXNS: usize = 32;
/// Who creates the Pods of a Deployment...
const CONTROLLER: EventSource = EventSource("kube-controller-manager");
/// ...who binds them...
const SCHEDULER: EventSource = EventSource("kube-scheduler");
/// ...and who says that they run.
const AGENT: EventSource = EventSource("kubelet");

/// A path, and how often it is walked for one number.
struct Path {
    name: &'static str,
    times: usize,
    /// Makes the work for that many walks.
    prepare: fn(&Server, usize) -> Work,
}

type Work = Box<dyn FnOnce(&Server)>;

const PATHS: &[Path] = &[
    Path {
        name: "create",
        times: 40,
        prepare: |_, times| asks((0..times).map(|n| post("configmaps", &configmap(&format!("new-{n}"))))),
    },
    Path { name: "create-pod", times: 20, prepare: |_, times| asks((0..times).map(|n| post("pods", &pod(n)))) },
    Path { name: "replica-create", times: 20, prepare: |_, times| writes(CONTROLLER, (0..times).map(replica)) },
    Path {
        name: "replica-bind",
        times: 20,
        prepare: |server, times| writes(SCHEDULER, (0..times).map(|n| bind(&server.write(CONTROLLER, replica(n))))),
    },
    Path {
        name: "replica-status",
        times: 20,
        prepare: |server, times| {
            let bound = |n| server.write(SCHEDULER, bind(&server.write(CONTROLLER, replica(n))));
            writes(AGENT, (0..times).map(|n| running(&bound(n))))
        },
    },
    Path { name: "patch", times: 40, prepare: |server, times| asks((0..times).map(|n| patch(server, n))) },
    Path { name: "get", times: 80, prepare: |_, times| asks((0..times).map(get)) },
    Path {
        name: "list",
        times: 5,
        prepare: |_, times| asks((0..times).map(|_| request(Method::GET, "configmaps", Bytes::new()))),
    },
    // Running Pods in JSON, which get the keys that are not stored.
    Path {
        name: "pod-get",
        times: 20,
        prepare: |server, times| {
            server.running_pods(times);
            server.ask(get_json("pods"));
            asks((0..times).map(|n| get_json(&format!("pods/new-{n}"))))
        },
    },
    Path {
        name: "pod-list",
        times: 5,
        prepare: |server, times| {
            server.running_pods(PODS);
            server.ask(get_json("pods"));
            asks((0..times).map(|_| get_json("pods")))
        },
    },
    // For each Pod of a list that nobody has read yet.
    Path {
        name: "pod-first-read",
        times: 40,
        prepare: |server, times| {
            server.running_pods(times);
            asks(std::iter::once(get_json("pods")))
        },
    },
    // For each event and watcher. A Pod has three events, and the first watcher finds their missing keys.
    Path {
        name: "pod-watch",
        times: 60 * WATCHERS,
        prepare: |server, times| {
            let path = format!("pods?watch=1&resourceVersion={}", server.store.view().revision());
            let events = times / WATCHERS;
            server.running_pods(events / 3);
            watchers((0..WATCHERS).map(|_| get_json(&path)).collect(), events)
        },
    },
    Path { name: "protobuf-create", times: 20, prepare: |_, times| asks((0..times).map(post_protobuf)) },
    // For each Pod of a list that nobody has read yet.
    Path {
        name: "protobuf-encode",
        times: PODS,
        prepare: |server, times| {
            for number in 0..times {
                server.ask(post("pods", &pod(number)));
            }
            asks(std::iter::once(get_protobuf("pods")))
        },
    },
    Path {
        name: "protobuf-get",
        times: 80,
        prepare: |server, times| {
            server.encoded_pods(times);
            asks((0..times).map(|n| get_protobuf(&format!("pods/new-{n}"))))
        },
    },
    Path {
        name: "protobuf-list",
        times: 5,
        prepare: |server, times| {
            server.encoded_pods(PODS);
            asks((0..times).map(|_| get_protobuf("pods")))
        },
    },
    // For each event and watcher; the first watcher encodes.
    Path { name: "protobuf-watch", times: 40 * WATCHERS, prepare: |server, times| watches(server, times / WATCHERS) },
    Path { name: "replicate", times: 5 * ENTRY_TXNS, prepare: |_, times| entries(times) },
    Path { name: "schedule", times: 1_000, prepare: |_, times| decisions("plain", times) },
    Path { name: "schedule-spread", times: 1_000, prepare: |_, times| decisions("spread", times) },
    Path { name: "schedule-apart", times: 1_000, prepare: |_, times| decisions("anti-affinity", times) },
];

/// Walks each path twice, the second time measured, and prints its name with
/// the number of walks.
pub fn count() {
    let server = Server::start();
    for path in PATHS {
        // Caches fill, lazy things come into being.
        (path.prepare)(&server, path.times)(&server);
        server.clear();
        let work = (path.prepare)(&server, path.times);
        walk_measured_path(&server, work);
        server.clear();
        println!("{} {}", path.name, path.times);
    }
}

/// What callgrind looks at: it finds this function by its name.
#[inline(never)]
fn walk_measured_path(server: &Server, work: Work) {
    work(std::hint::black_box(server));
}

/// An API server on a store in memory.
struct Server {
    runtime: Runtime,
    api: Arc<Api>,
    client: PipelineClient,
    store: Arc<MemoryStore>,
    user: Arc<User>,
}

impl Server {
    fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let store = Arc::new(MemoryStore::new(Limits::default()));
        let shared: Arc<dyn Store> = Arc::clone(&store) as _;
        let registry = Arc::new(barque_api::kinds::builtin());
        let pipeline = Arc::new(Pipeline::new(shared, registry, World::system(), PipelineOptions::default()));
        let user = User {
            name: "loader".to_owned(),
            groups: vec!["loaders".to_owned(), "system:authenticated".to_owned()],
            ..User::default()
        };
        let client = PipelineClient::new(Arc::clone(&pipeline));
        let api = runtime.block_on(async {
            let context = RequestContext::internal("paths", None);
            pipeline.bootstrap(&context, None).await.expect("bootstrap");
            reconcile_rbac(&pipeline, &context).await.expect("roles");
            for (storage, object) in furniture() {
                let target = pipeline.target(storage, object.namespace(), "").expect("a kind");
                pipeline.create(&context, &target, object).await.expect("created");
            }
            Api::builder(pipeline).build()
        });
        Self { runtime, api, client, store, user: Arc::new(user) }
    }

    fn ask(&self, request: Request<Full<Bytes>>) {
        let mut request = request;
        request.extensions_mut().insert(PeerUser(Arc::clone(&self.user)));
        let (status, body) = self.runtime.block_on(async {
            let answer = self.api.respond(request).await;
            let status = answer.status();
            (status, answer.into_body().collect().await.expect("a whole body").to_bytes())
        });
        let fine = matches!(status, StatusCode::OK | StatusCode::CREATED);
        assert!(fine, "{status}: {}", String::from_utf8_lossy(&body));
    }

    /// Creates Pods, whose encodings the responses leave in the cache.
    fn encoded_pods(&self, count: usize) {
        for number in 0..count {
            self.ask(post_protobuf(number));
        }
    }

    /// Creates, binds and starts Pods.
    fn running_pods(&self, count: usize) {
        for number in 0..count {
            let bound = self.write(SCHEDULER, bind(&self.write(CONTROLLER, replica(number))));
            drop(self.write(AGENT, running(&bound)));
        }
    }

    /// Reads this many events of a watch, which has one in each piece over HTTP/1.
    fn watch(&self, mut request: Request<Full<Bytes>>, events: usize) {
        request.extensions_mut().insert(PeerUser(Arc::clone(&self.user)));
        self.runtime.block_on(async {
            let answer = self.api.respond(request).await;
            assert_eq!(answer.status(), StatusCode::OK);
            let mut body = answer.into_body();
            for _ in 0..events {
                body.frame().await.expect("an event").expect("no error");
            }
        });
    }

    /// As a leader duty writes.
    fn write(&self, source: EventSource, write: Write) -> Arc<Record> {
        self.runtime.block_on(self.client.write(Term(1), source, write)).expect("written")
    }

    /// Removes what a walk has created.
    fn clear(&self) {
        let snapshot = self.store.view().snapshot();
        let created = ["configmaps", "pods"].into_iter().flat_map(|resource| snapshot.list(resource, Some("default")));
        let created = created.filter(|record| record.key().object.name.starts_with("new-"));
        let ops: Vec<Op> = created.map(|record| Op::Delete(record.key().clone())).collect();
        let txn = Txn {
            request_id: RequestId(World::system().new_request_id()),
            actor_term: None,
            preconditions: vec![],
            ops,
        };
        self.runtime.block_on(self.store.propose(txn, std::time::Duration::from_secs(1))).expect("removed");
    }
}

/// What has to be there: a role among others, an account, objects to read.
fn furniture() -> Vec<(&'static str, Object)> {
    let version = "rbac.authorization.k8s.io/v1";
    let rules = json!([{"apiGroups": [""], "resources": ["configmaps", "pods"], "verbs": ["create", "get", "list", "patch", "watch"]}]);
    let mut all = vec![(
        "clusterroles.rbac.authorization.k8s.io",
        json!({"apiVersion": version, "kind": "ClusterRole", "metadata": {"name": "loaders"}, "rules": rules}),
    )];
    for number in 0..20 {
        let group = if number == 0 { "loaders".to_owned() } else { format!("others-{number}") };
        let binding = json!({
            "apiVersion": version, "kind": "ClusterRoleBinding", "metadata": {"name": group},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "loaders"},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": group}],
        });
        all.push(("clusterrolebindings.rbac.authorization.k8s.io", binding));
    }
    all.extend((0..STORED).map(|number| ("configmaps", configmap(&format!("old-{number}")))));
    all.into_iter().map(|(storage, value)| (storage, object(value))).collect()
}

fn object(value: Value) -> Object {
    Object::from_value(value).expect("an object")
}

fn asks(requests: impl Iterator<Item = Request<Full<Bytes>>>) -> Work {
    let requests: Vec<_> = requests.collect();
    Box::new(move |server| requests.into_iter().for_each(|request| server.ask(request)))
}

fn writes(source: EventSource, writes: impl Iterator<Item = Write>) -> Work {
    let writes: Vec<_> = writes.collect();
    Box::new(move |server| writes.into_iter().for_each(|write| drop(server.write(source, write))))
}

/// As a client sends it: with the headers of `kubectl`.
fn request(method: Method, path: &str, body: Bytes) -> Request<Full<Bytes>> {
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    Request::builder()
        .method(method)
        .uri(format!("/api/v1/namespaces/default/{path}"))
        .header("host", "127.0.0.1:6443")
        .header("accept", "application/json")
        .header("content-type", kind)
        .header("content-length", body.len())
        .header("user-agent", "kubectl/v1.36.0 (linux/amd64) kubernetes/0000000")
        .body(Full::new(body))
        .expect("a request")
}

fn post(plural: &str, object: &Value) -> Request<Full<Bytes>> {
    request(Method::POST, plural, object.to_string().into())
}

/// As client-go sends it.
fn in_protobuf(mut request: Request<Full<Bytes>>) -> Request<Full<Bytes>> {
    for name in ["accept", "content-type"] {
        request.headers_mut().insert(name, HeaderValue::from_static("application/vnd.kubernetes.protobuf"));
    }
    request
}

fn post_protobuf(number: usize) -> Request<Full<Bytes>> {
    in_protobuf(request(Method::POST, "pods", encode_protobuf(&pod(number)).expect("a Pod has a protobuf form")))
}

fn get_protobuf(path: &str) -> Request<Full<Bytes>> {
    in_protobuf(get_json(path))
}

fn get_json(path: &str) -> Request<Full<Bytes>> {
    request(Method::GET, path, Bytes::new())
}

/// Watches that resume from before the creation of this many Pods.
fn watches(server: &Server, events: usize) -> Work {
    let path = format!("pods?watch=1&resourceVersion={}", server.store.view().revision());
    for number in 0..events {
        server.ask(post("pods", &pod(number)));
    }
    watchers((0..WATCHERS).map(|_| get_protobuf(&path)).collect(), events)
}

fn watchers(requests: Vec<Request<Full<Bytes>>>, events: usize) -> Work {
    Box::new(move |server| requests.into_iter().for_each(|request| server.watch(request, events)))
}

/// With another value than in the walk before: a patch that changes nothing is not written.
fn patch(server: &Server, number: usize) -> Request<Full<Bytes>> {
    let revision = server.store.view().snapshot().revision();
    let body = json!({"metadata": {"annotations": {"n": format!("{number}-{revision}")}}});
    request(Method::PATCH, &format!("configmaps/old-{number}"), body.to_string().into())
}

fn get(number: usize) -> Request<Full<Bytes>> {
    request(Method::GET, &format!("configmaps/old-{number}"), Bytes::new())
}

fn configmap(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "default"},
        "data": {"value": letters(name)},
    })
}

/// A value that follows from a name and cannot be compressed, as one letter
/// repeated could: `A` to `P` and `a` to `p`, from SplitMix64 seeded by FNV-1a.
fn letters(name: &str) -> String {
    let hash = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let mut state = name.bytes().fold(0xcbf2_9ce4_8422_2325, hash);
    let mut letters = Vec::with_capacity(VALUE_BYTES);
    for _ in 0..VALUE_BYTES / 8 {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let eight = ((bits ^ (bits >> 31)) & 0x2f2f_2f2f_2f2f_2f2f) + 0x4141_4141_4141_4141;
        letters.extend_from_slice(&eight.to_le_bytes());
    }
    String::from_utf8(letters).expect("they are letters")
}

fn pod(number: usize) -> Value {
    let container = json!({
        "name": "main", "image": "example.com/image:1", "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
        "ports": [{"containerPort": 80}], "env": [{"name": "A", "value": "b"}],
    });
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("new-{number}"), "namespace": "default", "labels": {"app": "load"}},
        "spec": {"schedulingGates": [{"name": "barque.test/load"}], "containers": [container]},
    })
}

fn pod_write(name: &str, kind: WriteKind) -> Write {
    Write { resource: "pods", namespace: "default".to_owned(), name: name.to_owned(), kind }
}

/// The creation of a Pod by its ReplicaSet.
fn replica(number: usize) -> Write {
    let mut pod = object(pod(number));
    pod.remove(&["spec", "schedulingGates"]);
    let owner = json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "new", "uid": "owner", "controller": true,
        "blockOwnerDeletion": true,
    });
    pod.set(&["metadata", "ownerReferences"], json!([owner]));
    pod.set(&["metadata", "generateName"], json!("new-"));
    pod_write(&format!("new-{number}"), WriteKind::Create(pod))
}

fn bind(pod: &Record) -> Write {
    pod_write(&pod.key().object.name, WriteKind::Bind { uid: pod.uid().to_owned(), node: "node".to_owned() })
}

/// The status of a Pod that was bound and runs now.
fn running(pod: &Record) -> Write {
    const TIME: &str = "2026-01-02T03:04:05Z";
    let stored = pod.object_once();
    let mut conditions = stored.get(&["status", "conditions"]).and_then(Value::as_array).expect("bound").clone();
    for kind in ["PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready"] {
        conditions.push(json!({"type": kind, "status": "True", "lastTransitionTime": TIME, "observedGeneration": 1}));
    }
    let container = json!({
        "name": "main", "image": "example.com/image:1", "imageID": "example.com/image@1", "containerID": "docker://1",
        "ready": true, "started": true, "restartCount": 0, "state": {"running": {"startedAt": TIME}}, "lastState": {},
    });
    let status = json!({
        "phase": "Running", "qosClass": stored.text(&["status", "qosClass"]), "startTime": TIME, "observedGeneration": 1,
        "hostIP": "10.0.0.1", "hostIPs": [{"ip": "10.0.0.1"}], "podIP": "10.1.0.1", "podIPs": [{"ip": "10.1.0.1"}],
        "conditions": conditions, "containerStatuses": [container],
    });
    pod_write(&pod.key().object.name, WriteKind::ReplaceStatus { version: pod.revision(), status })
}

/// The way of transactions in entries: encoded by the leader, decoded and
/// applied by a follower, put together for the database.
fn entries(txns: usize) -> Work {
    let all: Vec<Txn> = (0..txns).map(|number| creation("default", &format!("new-{number}"), number as u128)).collect();
    let batches: Vec<Vec<Txn>> = all.chunks(ENTRY_TXNS).map(<[Txn]>::to_vec).collect();
    let vault = Vault::new(&KeyRing::parse(&KeyRing::new_line()).expect("a key"));
    Box::new(move |_| {
        let (mut replica, mut changes) = (Replica::new(Limits::default()), Changes::default());
        for txns in batches {
            let sent = codec::encode(&Batch::new(txns));
            let received: Batch = codec::decode(&sent).expect("it was just encoded");
            let txns = received.take_txns().expect("they were just encoded");
            changes.add(replica.apply(Term(1), &txns));
            replica.publish();
        }
        drop(changes.close(&replica, Meta::default()).batch(&vault));
    })
}

/// The scheduler's decisions about Pods of a kind.
fn decisions(kind: &str, pods: usize) -> Work {
    let mut state = schedule::cluster(NODES, pods, schedule::kind(kind));
    Box::new(move |_| assert_eq!(schedule::decide(&mut state, pods), pods, "all have a place"))
}

/// The transaction of a new ConfigMap.
pub fn creation(namespace: &str, name: &str, request: u128) -> Txn {
    thread_local! {
        /// Used again and again: to build objects is not the store's work.
        static LAST: RefCell<Object> = RefCell::new(object(configmap("")));
    }
    let key = Key::new("configmaps", namespace, name);
    let draft = LAST.with_borrow_mut(|last| {
        last.set(&["metadata", "name"], Value::from(name));
        last.set(&["metadata", "uid"], Value::String(format!("{request:032x}")));
        last.set(&["data", "value"], Value::String(letters(name)));
        Draft::encode(last)
    });
    Txn {
        request_id: RequestId(request),
        actor_term: None,
        preconditions: vec![Precondition::Absent(key.clone())],
        ops: vec![Op::Put(key, draft)],
    }
}
