//! Helpers that the tests of `barque-apiserver` compile too. Each crate defines its
//! own `Cluster` with a `store` and a `pipeline`, and paths below `crate` must
//! resolve in both.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;

use barque_api::patch::PatchType;
use barque_api::world::World;
use barque_api::{Object, StatusError};
use barque_pipeline::audit::Sink;
use barque_pipeline::auth::{MASTERS, User};
use barque_pipeline::options::PipelineOptions;
use barque_pipeline::pipeline::{
    Admission, AdmissionRequest, DeleteOptions, Door, Operation, Patch, Pipeline, RequestContext, Target, Written,
};
use barque_store::{Limits, MemoryStore, Store};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::Cluster;

/// A store in memory with a cluster's initial objects, and a pipeline over it.
pub(super) async fn bootstrapped(options: PipelineOptions, limits: Limits) -> (Arc<MemoryStore>, Arc<Pipeline>) {
    let store = Arc::new(MemoryStore::new(limits));
    let shared: Arc<dyn Store> = Arc::clone(&store) as _;
    let registry = Arc::new(barque_api::kinds::builtin());
    let pipeline = Arc::new(Pipeline::new(shared, registry, World::system(), options));
    pipeline.bootstrap(&RequestContext::internal("test", None), None).await.expect("bootstrap");
    (store, pipeline)
}

impl Cluster {
    pub fn admin() -> Arc<User> {
        Arc::new(User {
            name: "admin".to_owned(),
            groups: vec![MASTERS.to_owned(), "system:authenticated".to_owned()],
            ..User::default()
        })
    }

    pub fn context() -> RequestContext {
        RequestContext { field_manager: Arc::from("test"), ..RequestContext::for_user(Self::admin()) }
    }

    pub fn target(&self, storage: &str, namespace: &str, name: &str) -> Target {
        self.pipeline.target(storage, namespace, name).expect("served")
    }

    /// Creates an object in `default` (or cluster-wide).
    pub async fn create(&self, storage: &str, object: Value) -> Result<Written, StatusError> {
        let row = self.target(storage, "", "").resource;
        let namespace = if row.namespaced { "default" } else { "" };
        self.pipeline.create(&Self::context(), &Target::new(&row, namespace, ""), parse(object)).await
    }

    pub async fn merge(&self, storage: &str, name: &str, door: Door, body: Value) -> Result<Written, StatusError> {
        let row = self.target(storage, "", "").resource;
        let target = Target::new(&row, if row.namespaced { "default" } else { "" }, name);
        self.pipeline.patch(&Self::context(), &target, door, &Patch { kind: PatchType::Merge, body }).await
    }

    pub async fn delete(&self, storage: &str, name: &str, options: DeleteOptions) -> Result<Written, StatusError> {
        let row = self.target(storage, "", "").resource;
        let target = Target::new(&row, if row.namespaced { "default" } else { "" }, name);
        self.pipeline.delete(&Self::context(), &target, &options).await
    }

    /// Puts an object into the store as it is, past all rules.
    pub async fn put(&self, storage: &str, namespace: &str, object: Value) {
        let object = parse(object);
        let key = barque_store::Key::new(Arc::from(storage), namespace, object.name());
        let txn = barque_store::Txn {
            request_id: barque_store::RequestId(World::system().new_request_id()),
            actor_term: None,
            preconditions: Vec::new(),
            ops: vec![barque_store::Op::Put(key, barque_store::Draft::encode(&object))],
        };
        self.store.propose(txn, std::time::Duration::from_secs(5)).await.expect("stored");
    }

    pub fn find(&self, storage: &str, namespace: &str, name: &str) -> Option<Value> {
        let snapshot = self.store.view().snapshot();
        snapshot.find(storage, namespace, name).map(|r| Value::Object(r.object().0.clone()))
    }
}

pub(crate) async fn add_node(cluster: &Cluster, name: &str, address: &str, runtime: &str) {
    let node = json!({"metadata": {"name": name, "uid": name}, "status": {
        "addresses": [{"type": "InternalIP", "address": address}],
        "nodeInfo": {"containerRuntimeVersion": runtime, "kubeletVersion": "v1.36.0-barque.1"},
    }});
    cluster.put("nodes", "", node).await;
}

pub(crate) async fn add_pod(cluster: &Cluster, name: &str, node: &str, ip: &str) {
    let pod = json!({
        "metadata": {"namespace": "default", "name": name, "uid": name},
        "spec": {"nodeName": node, "hostNetwork": name == "host"},
        "status": {
            "phase": if name == "finished" { "Succeeded" } else { "Running" },
            "podIP": ip, "podIPs": [{"ip": ip}], "containerStatuses": [{"containerID": "docker://1"}],
        },
    });
    cluster.put("pods", "default", pod).await;
}

/// An audit sink that keeps its entries.
#[derive(Default)]
pub(crate) struct Kept(pub Mutex<Vec<Value>>);

impl Sink for Kept {
    fn write(&self, entry: Bytes) -> BoxFuture<'_, ()> {
        self.0.lock().push(serde_json::from_slice(&entry).expect("JSON"));
        Box::pin(std::future::ready(()))
    }
}

/// Writes down what it is asked about.
#[derive(Default)]
pub(crate) struct Recorder(pub Mutex<BTreeSet<(String, String, &'static str)>>);

impl Admission for Recorder {
    fn name(&self) -> &'static str {
        "Recorder"
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, _object: &mut Object) -> Result<(), StatusError> {
        let operation = match request.operation {
            Operation::Create => "create",
            Operation::Update => "update",
            Operation::Delete => "delete",
            Operation::Connect => "connect",
        };
        let kind = request.target.resource.storage.to_string();
        self.0.lock().insert((kind, request.subresource.to_owned(), operation));
        Ok(())
    }
}

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(bytes).expect("in memory");
    encoder.finish().expect("in memory")
}

pub(crate) fn parse(value: Value) -> Object {
    Object::from_value(value).expect("an object")
}

pub(crate) fn config_map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"key": "value"}})
}

pub(crate) fn pod(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": "web"}},
        "spec": {"containers": [{"name": "main", "image": "nginx"}]},
    })
}

pub(crate) fn deployment(name: &str) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "replicas": 3,
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [{"name": "main", "image": "nginx"}]},
            },
        },
    })
}
