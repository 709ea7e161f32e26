//! The administrator's requests. Each waits for a quorum. One that is refused, as for an
//! object that another operation has deleted, is logged and not repeated.

use std::sync::Arc;

use barque_api::patch::PatchType;
use barque_api::{Object, StatusError};
use barque_pipeline::{DeleteOptions, Door, Patch, Pipeline, RequestContext, Target};
use barque_store::{Snapshot, Store};
use serde_json::{Value, json};

use super::control_plane::ControlPlane;
use super::workloads::{NAMESPACE, Workload};

/// The storage name of Nodes.
pub const NODES: &str = "nodes";
/// The storage name of Pods.
pub const PODS: &str = "pods";
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// See the module's documentation.
pub struct Admin(pub Arc<ControlPlane>);

fn context() -> RequestContext {
    let mut context = RequestContext::internal("admin", None);
    context.force = true;
    context
}

fn log_refusal<T>(name: &str, result: Result<T, StatusError>) {
    if let Err(error) = result {
        tracing::info!(object = name, %error, "request refused");
    }
}

impl Admin {
    /// The current state.
    pub async fn snapshot(&self) -> Arc<Snapshot> {
        self.0.leader().await.store.view().snapshot()
    }

    async fn target(&self, resource: &str, name: &str) -> (Arc<Pipeline>, Target) {
        let pipeline = self.0.leader().await.office.pipeline;
        let namespace = if matches!(resource, NODES | "persistentvolumes") { "" } else { NAMESPACE };
        let target = pipeline.target(resource, namespace, name).expect("a built-in resource");
        (pipeline, target)
    }

    async fn patch(&self, resource: &str, name: &str, kind: PatchType, body: Value) {
        let (pipeline, target) = self.target(resource, name).await;
        log_refusal(name, pipeline.patch(&context(), &target, Door::Main, &Patch { kind, body }).await);
    }

    /// Creates or updates an object.
    pub async fn apply(&self, resource: &str, name: &str, manifest: Value) {
        self.patch(resource, name, PatchType::Apply, manifest).await;
    }

    /// Creates a workload, or rolls out an image. Returns the image that it had.
    pub async fn deploy(&self, workload: &Workload, image: &str) -> Option<String> {
        let snapshot = self.snapshot().await;
        self.apply(workload.resource(), workload.name, workload.manifest(image)).await;
        let before = snapshot.find(workload.resource(), NAMESPACE, workload.name)?.object();
        let containers = before.get(&["spec", "template", "spec", "containers"])?;
        containers[0]["image"].as_str().map(str::to_owned)
    }

    /// Deletes an object, with its own grace period unless one is given.
    pub async fn delete(&self, resource: &str, name: &str, grace_period_seconds: Option<i64>) {
        let (pipeline, target) = self.target(resource, name).await;
        let options = DeleteOptions { grace_period_seconds, ..DeleteOptions::default() };
        log_refusal(name, pipeline.delete(&context(), &target, &options).await);
    }

    /// The names of the Pods that have a value at a path.
    pub async fn pods_with(&self, path: &[&str], value: &str) -> Vec<String> {
        let snapshot = self.snapshot().await;
        let pods = snapshot.list(PODS, Some(NAMESPACE)).map(|record| record.object());
        pods.filter(|pod| pod.text(path) == value).map(|pod| pod.name().to_owned()).collect()
    }

    /// The names of the Pods that are bound to a node.
    pub async fn pods_on(&self, node: &str) -> Vec<String> {
        self.pods_with(&["spec", "nodeName"], node).await
    }

    /// Cordons a node and evicts its Pods.
    pub async fn drain(&self, node: &str) {
        self.patch(NODES, node, PatchType::Merge, json!({"spec": {"unschedulable": true}})).await;
        for name in self.pods_on(node).await {
            let (pipeline, target) = self.target(PODS, &name).await;
            let mut eviction = Object::default();
            eviction.set(&["metadata", "name"], json!(name));
            log_refusal(&name, pipeline.evict(&context(), &target, eviction).await);
        }
    }

    /// Makes a node schedulable.
    pub async fn uncordon(&self, node: &str) {
        self.patch(NODES, node, PatchType::Merge, json!({"spec": {"unschedulable": null}})).await;
    }

    /// Declares that a machine is off, or takes that back.
    pub async fn set_out_of_service(&self, node: &str, is_off: bool) {
        let snapshot = self.snapshot().await;
        let Some(record) = snapshot.find(NODES, "", node) else { return };
        let before = record.object().get(&["spec", "taints"]).and_then(Value::as_array).into_iter().flatten();
        let mut taints: Vec<Value> = before.filter(|taint| taint["key"] != OUT_OF_SERVICE).cloned().collect();
        if is_off {
            taints.push(json!({"key": OUT_OF_SERVICE, "effect": "NoExecute"}));
        }
        self.patch(NODES, node, PatchType::Merge, json!({"spec": {"taints": taints}})).await;
    }
}
