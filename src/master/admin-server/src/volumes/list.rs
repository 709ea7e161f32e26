//! The list of node-local volumes, with what their agents report. A silent agent leaves gaps, and fails nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::volumes::{VolumeList, VolumeReport};
use barque_api::volume_move::{Move, Phase};
use barque_api::{Object, StatusError, node_volumes};
use barque_master_core::nodes::NodeStreams;
use barque_proto::v1::{InspectVolumesRequest, LocalVolume, VolumeState};
use barque_store::Snapshot;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, timeout_at};

use super::agents::{connect, local_volume, refused, size_bytes};

/// For all agents together.
const TIMEOUT: Duration = Duration::from_secs(15);
const CONCURRENT_NODES: usize = 64;

/// The volumes of one node: what the store knows, and the request for the rest.
#[derive(Default)]
pub struct OfNode {
    reports: Vec<VolumeReport>,
    volumes: Vec<LocalVolume>,
}

fn status(volume: &Object) -> String {
    match Move::of(volume) {
        Some(Move { phase: Phase::Copying, to, .. }) => format!("Moving to {to}"),
        Some(Move { phase: Phase::Switched, from, .. }) => format!("Moved from {from}"),
        Some(Move { phase: Phase::Cancelled, .. }) => "Cancelling".to_owned(),
        None if volume.is_terminating() => "Terminating".to_owned(),
        None => volume.text(&["status", "phase"]).to_owned(),
    }
}

pub fn by_node(snapshot: &Snapshot) -> BTreeMap<String, OfNode> {
    let mut nodes: BTreeMap<String, OfNode> = BTreeMap::new();
    for record in snapshot.list("persistentvolumes", None) {
        let volume = record.object();
        let Some(node) = node_volumes::node(volume) else { continue };
        let of_node = nodes.entry(node.to_owned()).or_default();
        of_node.volumes.push(local_volume(volume, volume.text(&["spec", "local", "path"])));
        of_node.reports.push(VolumeReport {
            namespace: volume.text(&["spec", "claimRef", "namespace"]).to_owned(),
            claim: volume.text(&["spec", "claimRef", "name"]).to_owned(),
            volume: volume.name().to_owned(),
            node: node.to_owned(),
            status: status(volume),
            size_bytes: size_bytes(volume),
            ..VolumeReport::default()
        });
    }
    nodes
}

async fn inspect(nodes: &NodeStreams, node: &str, volumes: Vec<LocalVolume>) -> Result<Vec<VolumeState>, StatusError> {
    let mut agent = connect(nodes, node).await?;
    let response = agent.inspect(InspectVolumesRequest { volumes }).await.map_err(|status| refused(node, &status))?;
    Ok(response.into_inner().volumes)
}

async fn report_node(nodes: Arc<NodeStreams>, node: String, of_node: OfNode, deadline: Instant) -> Vec<VolumeReport> {
    let OfNode { mut reports, volumes } = of_node;
    let states = match timeout_at(deadline, inspect(&nodes, &node, volumes)).await {
        Ok(states) => states.map_err(|error| error.message),
        Err(_) => Err(format!("node {node} did not respond in time")),
    };
    match states {
        Ok(states) => {
            for (report, state) in reports.iter_mut().zip(states) {
                (report.used_bytes, report.enforced) = (state.used_bytes, Some(state.enforced));
                report.problem = Some(state.problem).filter(|problem| !problem.is_empty());
            }
        }
        Err(problem) => {
            for report in &mut reports {
                report.problem = Some(problem.clone());
            }
        }
    }
    reports
}

pub async fn report(nodes: &Arc<NodeStreams>, volumes: BTreeMap<String, OfNode>) -> VolumeList {
    let deadline = Instant::now() + TIMEOUT;
    let mut requests: Vec<BoxFuture<'static, Vec<VolumeReport>>> = Vec::new();
    for (node, of_node) in volumes {
        requests.push(report_node(Arc::clone(nodes), node, of_node, deadline).boxed());
    }
    let mut responses = all_of(requests);
    let mut items: Vec<VolumeReport> = Vec::new();
    while let Some(reports) = responses.next().await {
        items.extend(reports);
    }
    items.sort_by(|a, b| (&a.namespace, &a.claim, &a.volume).cmp(&(&b.namespace, &b.claim, &b.volume)));
    VolumeList { items }
}

/// Boxed, so that the compiler sees that the stream can be sent to another thread.
fn all_of(requests: Vec<BoxFuture<'static, Vec<VolumeReport>>>) -> BoxStream<'static, Vec<VolumeReport>> {
    futures::stream::iter(requests).buffer_unordered(CONCURRENT_NODES).boxed()
}
