//! Why a Pod has no node. The scheduler's message names no node, so this works out which ones the Pod could use.

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Node, PersistentVolume};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::volume_copies::Current;
use barque_api::volume_move::Move;
use barque_api::volume_restore::Restore;
use barque_scheduler::node::{NodeInfo, TaintInfo};
use barque_scheduler::pod::{NodeTerm, Shape};
use barque_scheduler::shortage::Shortage;
use barque_store::{Record, Snapshot};

use super::cause::{Cause, Kind, START_GRACE};
use super::shortfall::{Replica, has_lasted};
use crate::cluster::findings::conditions;

/// When a Pod has waited so long for a cordoned node, the node may have been forgotten.
const MAINTENANCE: Duration = Duration::from_hours(1);

pub struct Candidate {
    info: NodeInfo,
    obstacle: Option<&'static str>,
}

impl Candidate {
    pub fn all(snapshot: &Snapshot) -> Vec<Self> {
        let nodes = snapshot.list("nodes", None).filter_map(|record| record.typed::<Node>().ok());
        nodes.map(|node| Self { info: NodeInfo::of(&node), obstacle: conditions::obstacle(&node) }).collect()
    }

    /// Whether the Pod would fit if the node were empty, healthy and untainted.
    fn suits(&self, shape: &Shape, volumes: &[Vec<NodeTerm>]) -> bool {
        let (NodeInfo { name, labels, allocatable: has, .. }, needs) = (&self.info, &shape.requests.resources);
        shape.selects(name, labels)
            && volumes.iter().all(|terms| terms.iter().any(|term| term.matches(name, labels)))
            && needs.milli_cpu <= has.milli_cpu
            && needs.memory <= has.memory
            && needs.ephemeral_storage <= has.ephemeral_storage
            && needs.other.iter().all(|(resource, amount)| *amount <= has.other.get(resource).copied().unwrap_or(0))
    }

    /// A taint that the Pod does not tolerate, and that stands for no fault or cordon.
    fn reservation(&self, shape: &Shape) -> Option<&TaintInfo> {
        let is_state = |key: &str| key.starts_with("node.kubernetes.io/") || key.starts_with("node.cloudprovider.");
        self.info.taints.iter().find(|taint| !is_state(&taint.key) && !shape.tolerates(taint))
    }
}

/// A claim of a Pod, with its volume.
pub struct Claim<'a> {
    record: &'a Record,
    volume: Option<&'a Arc<Record>>,
}

impl<'a> Claim<'a> {
    pub fn find(snapshot: &'a Snapshot, namespace: &str, name: &str) -> Option<Self> {
        let record = snapshot.find("persistentvolumeclaims", namespace, name)?;
        Some(Self { record, volume: snapshot.find("persistentvolumes", "", &record.text(&["spec", "volumeName"])) })
    }

    pub fn class(&self) -> String {
        self.record.text(&["spec", "storageClassName"])
    }

    /// Whether a move or a restore keeps Pods from it.
    pub fn is_held(&self) -> bool {
        self.volume.map(|it| it.object_once()).is_some_and(|volume| {
            Move::of(&volume).is_some_and(|it| it.holds_pods_on(&it.to))
                || Restore::of(&volume).is_some_and(|it| it.phase.holds_pods())
                || Current::of(&volume).is_some_and(|current| current.from.is_some())
        })
    }

    fn node_terms(&self) -> Option<Vec<NodeTerm>> {
        let volume = self.volume?.typed_once::<PersistentVolume>().ok()?;
        let required = volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?;
        Some(required.node_selector_terms.iter().map(NodeTerm::of).collect())
    }

    fn unbound(&self, snapshot: &Snapshot) -> Cause {
        let (name, class) = (&self.record.key().object, self.class());
        if snapshot.find("storageclasses.storage.k8s.io", "", &class).is_none() {
            return Kind::Config
                .because(format!("claim {name} has no volume, and there is no storage class {class:?}"));
        }
        let detail = format!("claim {name} gets no volume of storage class {class}");
        // Copying a source may take any time.
        let is_copy = self.record.field(&["spec", "dataSourceRef"]).is_some();
        let kind = if is_copy { Kind::Unknown } else { Kind::Volume(class) };
        Cause { grace: START_GRACE, ..kind.because(detail) }
    }
}

/// `shortage` is costly, and is called only if the cause depends on it.
pub fn cause(
    snapshot: &Snapshot,
    nodes: &[Candidate],
    pod: &Replica<'_>,
    shape: &Shape,
    claims: &[Claim<'_>],
    now: Timestamp,
    shortage: impl FnOnce() -> Shortage,
) -> Cause {
    let condition = pod.condition("PodScheduled");
    let is_rejected = condition.is_some_and(|it| it.reason.as_deref() == Some("Unschedulable"));
    let message = condition.and_then(|it| it.message.as_deref()).unwrap_or("no scheduler has placed a Pod");
    // Shortened for display.
    let message = message.split_once(" preemption:").map_or(message, |(reasons, _)| reasons);
    let shortage = LazyCell::new(shortage);
    if claims.len() < shape.claims.len() {
        return Kind::Config.because(message);
    }
    // Otherwise the claim only waits for its Pod to find a node.
    if let Some(claim) = claims.iter().find(|it| it.volume.is_none())
        && (condition.is_none() || (is_rejected && shortage.lacks_volume))
    {
        return claim.unbound(snapshot);
    }
    if !is_rejected || !pod.outline.nominated_node_name.is_empty() {
        return Kind::Unknown.because(message);
    }
    let volumes: Vec<_> = claims.iter().filter_map(Claim::node_terms).collect();
    let (open, reserved): (Vec<&Candidate>, Vec<&Candidate>) =
        nodes.iter().filter(|it| it.suits(shape, &volumes)).partition(|it| it.reservation(shape).is_none());
    let broken = open.iter().filter(|it| !it.info.unschedulable).find_map(|it| it.obstacle.zip(Some(&it.info.name)));
    if let Some((code, name)) = broken {
        Cause::of_node(code, name)
    } else if let Some(node) = open.iter().find(|it| it.info.unschedulable) {
        let name = &node.info.name;
        let is_forgotten = has_lasted(now, pod.since(), MAINTENANCE);
        let kind = if is_forgotten { Kind::Node("NodeCordoned", name.to_string()) } else { Kind::Drain };
        kind.because(format!("Pods wait for node {name}, which is cordoned"))
    } else if open.is_empty()
        && let Some((name, taint)) = reserved.first().and_then(|it| Some((&it.info.name, it.reservation(shape)?)))
    {
        let detail = format!("Pods wait for node {name}, which is tainted {}", taint.key);
        Kind::Node("NodeTainted", name.to_string()).because(detail)
    } else if !open.is_empty() && shortage.lacks_room {
        Kind::Capacity.because(format!("no node has room for some Pods: {message}"))
    } else {
        Kind::Unschedulable.because(message)
    }
}
