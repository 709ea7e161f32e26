//! Reclaims a released volume, and chooses the node that deletes its directory.
//!
//! The choice is a function of the ready nodes and of the time since the deletion, so nodes
//! take turns and a new leader carries on. Two nodes that delete at once do no harm.

use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::nfs_volumes::{self, DELETE_ON, FINALIZER, SUPPORTED};
use barque_model::clock;
use barque_runtime::{EventType, Reconcile, ReconcileContext, Record, Snapshot};
use serde_json::{Value, json};

use crate::binder::{VOLUMES, patched};
use crate::indexes::{Typed, decode};
use crate::node_volumes::NODES;
use crate::patch;

/// How long one node tries before the next one does.
pub const TURN: Duration = Duration::from_mins(2);
/// How often the choice is checked. Nodes change too often to be watched for this.
pub const RECHECK: Duration = Duration::from_secs(15);

/// Whether a volume is this controller's. A copy of one may have its finalizer and no directory of its own.
pub fn is_concerned(volume: &Object) -> bool {
    nfs_volumes::is_provisioned(volume) || volume.finalizers().contains(&FINALIZER)
}

/// Follows the volume's reclaim policy.
pub fn reconcile(context: &ReconcileContext, record: &Record) -> Reconcile {
    let volume = record.object();
    let phase = volume.text(&["status", "phase"]);
    let deletes =
        volume.text(&["spec", "persistentVolumeReclaimPolicy"]) == "Delete" && nfs_volumes::is_provisioned(volume);
    if !volume.is_terminating() {
        let is_over = deletes && phase == "Released";
        return if is_over { Reconcile::write(patch::delete(VOLUMES, record)) } else { Reconcile::done() };
    }
    if nfs_volumes::is_due(volume) {
        return assign(context, record);
    }
    let mut finalizers = volume.finalizers();
    if deletes || phase == "Bound" || !finalizers.contains(&FINALIZER) {
        return Reconcile::done();
    }
    // The directory stays.
    finalizers.retain(|other| *other != FINALIZER);
    let finalizers = if finalizers.is_empty() { Value::Null } else { json!(finalizers) };
    Reconcile::write(patched(VOLUMES, record, json!({"metadata": {"finalizers": finalizers}})))
}

fn assign(context: &ReconcileContext, record: &Record) -> Reconcile {
    let volume = record.object();
    let deleted = volume.text(&["metadata", "deletionTimestamp"]).parse::<Timestamp>().unwrap_or(context.now);
    let turn = (clock::age(context.now, deleted).unwrap_or(context.running_for).as_secs() / TURN.as_secs()) as usize;
    // Spreads the volumes of a deleted namespace over the nodes.
    let first: usize = record.uid().bytes().map(usize::from).sum();
    let nodes = candidates(&context.snapshot);
    let chosen = (first + turn).checked_rem(nodes.len()).map(|index| nodes[index].as_str());
    let current = volume.annotation(DELETE_ON);
    let problem = match (current, chosen) {
        (_, None) => Some("no ready node can delete the directory: none has an agent that supports it".to_owned()),
        (Some(current), Some(chosen)) if current != chosen => {
            Some(format!("node {current} has not deleted the directory; trying node {chosen}"))
        }
        _ => None,
    };
    let mut reconcile = Reconcile { requeue_after: Some(RECHECK), ..Reconcile::default() };
    if chosen != current {
        reconcile.writes.push(patched(VOLUMES, record, json!({"metadata": {"annotations": {DELETE_ON: chosen}}})));
    }
    let warning = |text: String| patch::note(VOLUMES, record, EventType::Warning, "VolumeFailedDelete", text);
    reconcile.events.extend(problem.map(warning));
    reconcile
}

/// The nodes that can delete, by name. A simulated node reports success and deletes nothing,
/// so it counts only in a cluster without real nodes.
fn candidates(snapshot: &Snapshot) -> Vec<String> {
    let nodes: Vec<Typed<Node>> = snapshot.list(NODES, None).filter_map(|node| decode(Arc::clone(node))).collect();
    let has_real_nodes = nodes.iter().any(|node| !is_simulated(&node.value));
    let able = nodes.iter().filter(|node| can_delete(&node.value) && !(has_real_nodes && is_simulated(&node.value)));
    let mut names: Vec<String> = able.filter_map(|node| node.value.metadata.name.clone()).collect();
    names.sort_unstable();
    names
}

fn is_simulated(node: &Node) -> bool {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| info.container_runtime_version.starts_with("simulated://"))
}

fn can_delete(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    node.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(SUPPORTED))
        && conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
