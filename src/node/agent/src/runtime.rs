//! What runs Pods: Docker, or nothing at all.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::PersistentVolume;
use barque_network::services::Services;
use barque_node_client::allowed_masters::AllowedMasters;
use barque_proto::v1::{ExecInput, ExecOutput, ExecStart, LogsRequest, NodeUsage, PortInput, PortStart};
use bytes::Bytes;
use futures::Stream;
use tonic::service::Routes;

use crate::assignments::{Assignments, PodChange, Views};

/// Changes of what a node shall run.
#[derive(Debug)]
pub struct Update {
    /// Pods that changed.
    pub changes: Vec<PodChange>,
    /// All assigned Pods by uid, when a master sent the complete set: whatever
    /// else the runtime finds of this node is to be removed.
    pub assigned: Option<BTreeSet<String>>,
}

/// Log bytes, until the end or an error.
pub type LogStream = Pin<Box<dyn Stream<Item = Result<Bytes, tonic::Status>> + Send>>;

/// What a master sends to a process, after the start.
pub type ExecInputs = Pin<Box<dyn Stream<Item = Result<ExecInput, tonic::Status>> + Send>>;

/// What a process gives back.
pub type ExecOutputs = Pin<Box<dyn Stream<Item = Result<ExecOutput, tonic::Status>> + Send>>;

/// What a master sends to a port, after the start.
pub type PortInputs = Pin<Box<dyn Stream<Item = Result<PortInput, tonic::Status>> + Send>>;

/// A kubelet endpoint whose content depends on the runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Page {
    /// `/metrics`.
    Metrics,
    /// `/metrics/cadvisor`.
    Cadvisor,
    /// `/metrics/probes`.
    Probes,
    /// `/metrics/resource`.
    Resource,
    /// `/metrics/slis`.
    Slis,
    /// `/stats/summary`.
    Summary,
    /// `/stats/summary?only_cpu_and_memory=true`.
    CpuAndMemory,
    /// `/pods`.
    Pods,
}

/// Runs Pods and reports about them to their node's outbox.
#[async_trait]
pub trait PodRuntime: Send + Sync + 'static {
    /// The cluster that the node belongs to became known.
    fn cluster(&self, cluster_id: &str);

    /// What `node` shall run changed. Returns at once.
    fn update(self: Arc<Self>, node: &str, update: Update);

    /// The node obeys a complete assignment of this term. Called after the [`Self::update`] that brought it.
    fn obeys(&self, node: &str, term: u64) {
        let _ = (node, term);
    }

    /// Whether a Pod may still run on `node` that is not assigned to it, or that the cluster takes for ended.
    fn has_leftovers(&self, node: &str) -> bool {
        let _ = node;
        false
    }

    /// Whether the node leads traffic to Services, and so has to know them.
    fn serves_services(&self) -> bool {
        false
    }

    /// The Services, or where they are offered, may have changed. Returns at
    /// once.
    fn services(&self, services: &Arc<Services>) {
        let _ = services;
    }

    /// The network records or the Pods may have changed. Called before
    /// [`Self::update`], so that a Pod's policies are known when it starts.
    fn network_records(&self, assignments: &Assignments, views: &Views) {
        let _ = (assignments, views);
    }

    /// What a node and its containers use; `None` while nothing is known.
    fn usage(&self, node: &str) -> Option<NodeUsage> {
        let _ = node;
        None
    }

    /// Deletes the data of these volumes once nobody uses them any more, and tells
    /// the node's outbox; those of all others stay, whatever was asked before.
    /// Returns at once; may be asked again.
    fn empty_volumes(self: Arc<Self>, node: &str, volumes: Vec<Arc<PersistentVolume>>);

    /// The body of a kubelet endpoint; `None` if this runtime has none.
    async fn page(self: Arc<Self>, page: Page) -> Option<String> {
        let _ = page;
        None
    }

    /// Adds the runtime's own gRPC services to the agent's port. They admit only the `allowed` masters.
    fn add_services(self: Arc<Self>, routes: Routes, allowed: Arc<AllowedMasters>) -> Routes {
        drop(allowed);
        routes
    }

    /// Opens the log of a container.
    async fn logs(self: Arc<Self>, request: LogsRequest) -> Result<LogStream, tonic::Status>;

    /// Starts a process in a container, or attaches to the container's own.
    /// It is let go when the output is dropped.
    async fn exec(self: Arc<Self>, start: ExecStart, input: ExecInputs) -> Result<ExecOutputs, tonic::Status> {
        drop((start, input));
        Err(tonic::Status::unimplemented("this node does not run commands in containers"))
    }

    /// Starts a process as `USER` or `USER:GROUP`, whom a master has admitted.
    async fn exec_as(
        self: Arc<Self>,
        user: String,
        start: ExecStart,
        input: ExecInputs,
    ) -> Result<ExecOutputs, tonic::Status> {
        drop((user, start, input));
        Err(tonic::Status::unimplemented("this node does not run commands as another user"))
    }

    /// Connects to a port of a Pod.
    async fn port_forward(self: Arc<Self>, start: PortStart, input: PortInputs) -> Result<LogStream, tonic::Status> {
        drop((start, input));
        Err(tonic::Status::unimplemented("this node does not forward ports"))
    }
}
