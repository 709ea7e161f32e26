//! Node lifecycle: notices nodes that have fallen silent, keeps work away from
//! them, and after a while lets it be done elsewhere; slowly, and not at all
//! when so much is silent that the fault is more likely on this side.
//!
//! Upstream's `pkg/controller/nodelifecycle` and `pkg/controller/tainteviction`
//! give the rules and texts. The difference: heartbeats are not objects here.
//! How long a node has been silent comes from [`Liveness`]; everything that
//! must outlive the leader (conditions, taints with the time they were put)
//! is in the store, so that a new leader goes on where the old one stopped.

mod brakes;
mod conditions;
mod eviction;
mod fencing;
mod health;
mod leases;
mod loss;
mod outage;
mod replacement;
mod restored;
mod taints;
mod unfit;
mod zones;

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Node, NodeCondition, Taint};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::node_health::{FaultKind, Verdict};
use barque_model::clock;
use barque_runtime::{Liveness, ReconcileContext, Snapshot};
pub use brakes::Brake;
pub use eviction::TaintEvictionController;
pub use fencing::{FenceCommand, FenceError, Fencing, FencingOptions};
pub use health::NodeLifecycleController;
pub use leases::NodeLeaseController;
pub use loss::{NodeLoss, Unreplaced};
pub use restored::{is_absent_since_restore, nodes_after_restore};
pub use unfit::unfit_nodes_duty;

use crate::indexes::{Typed, decode};

const NODES: &str = "nodes";
const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// See [`rest`].
const REST_PER_THOUSAND: Duration = Duration::from_millis(50);

/// The pause of a controller after a pass over all of so many nodes: while they
/// join, each would have all looked at.
pub(crate) fn rest(nodes: usize) -> Option<Duration> {
    let thousands = (nodes / 1_000) as u32;
    (thousands > 0).then_some(REST_PER_THOUSAND * thousands)
}

/// When a node counts as dead, and how fast its Pods are given up.
#[derive(Debug, Clone)]
pub struct NodeLifecycleOptions {
    /// Pause between looks at all nodes.
    pub monitor_period: Duration,
    /// A node that has been silent for longer is `Unknown`.
    pub monitor_grace: Duration,
    /// Time that agents get to find a new leader before it judges any node. A
    /// node that was silent before the change is not granted its whole grace
    /// again. At most `monitor_grace`.
    pub takeover_grace: Duration,
    /// That time is a second longer for each so many nodes: they beat that much
    /// more slowly, and come to a new leader one after the other.
    pub takeover_nodes_per_second: usize,
    /// Nodes per second and zone that are given up in normal times.
    pub eviction_rate: f64,
    /// The same in a large zone of which most nodes look dead; smaller zones
    /// stop altogether then.
    pub secondary_eviction_rate: f64,
    /// Zones with more nodes are large.
    pub large_zone_nodes: usize,
    /// Part of a zone's nodes from which on it looks as if the zone, and not
    /// its nodes, had a problem.
    pub unhealthy_zone_threshold: f64,
    /// Replaceable Pods are evicted once their machine has been down for this long.
    /// With `None`, only tolerations decide.
    pub replace_after: Option<Duration>,
    /// A fence command is configured, so Pods under a lease without a wait are fenced too.
    pub has_fence_command: bool,
}

impl Default for NodeLifecycleOptions {
    fn default() -> Self {
        Self {
            monitor_period: Duration::from_secs(1),
            monitor_grace: Duration::from_secs(10),
            takeover_grace: Duration::from_secs(5),
            takeover_nodes_per_second: 1_000,
            eviction_rate: 0.1,
            secondary_eviction_rate: 0.01,
            large_zone_nodes: 50,
            unhealthy_zone_threshold: 0.55,
            replace_after: None,
            has_fence_command: false,
        }
    }
}

/// What the leader's ears say about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hearing {
    /// It was heard of within the grace.
    Alive,
    /// It has been silent for longer than the grace.
    Silent,
    /// Too early to tell.
    Unclear,
}

/// Judges nodes by their silence.
struct Ears<'a> {
    options: &'a NodeLifecycleOptions,
    liveness: &'a dyn Liveness,
    leading_for: Duration,
    /// That of the options, for so many nodes as there are.
    takeover_grace: Duration,
    now: Timestamp,
}

impl<'a> Ears<'a> {
    fn new(options: &'a NodeLifecycleOptions, liveness: &'a dyn Liveness, context: &ReconcileContext) -> Self {
        let seconds = context.snapshot.count(NODES) / options.takeover_nodes_per_second.max(1);
        let takeover_grace = (options.takeover_grace + Duration::from_secs(seconds as u64)).min(options.monitor_grace);
        Self { options, liveness, leading_for: liveness.leading_for(), takeover_grace, now: context.now }
    }

    fn hear(&self, node: &Node) -> Hearing {
        let grace = self.options.monitor_grace;
        let name = node.metadata.name.as_deref().unwrap_or_default();
        match self.liveness.last_seen(name) {
            Some(age) if age <= grace => Hearing::Alive,
            Some(_) if self.leading_for >= self.takeover_grace => Hearing::Silent,
            Some(_) => Hearing::Unclear,
            None => {
                // Never heard of by anybody: it has had the time since it was
                // made, or since this leader began to listen.
                let created = node.metadata.creation_timestamp.as_ref().map(|time| time.0);
                let known_for = created.and_then(|created| clock::age(self.now, created)).unwrap_or(Duration::MAX);
                if self.leading_for.min(known_for) > grace { Hearing::Silent } else { Hearing::Unclear }
            }
        }
    }

    /// Whether this leader has listened for long enough to give up Pods.
    fn may_evict(&self) -> bool {
        self.leading_for >= self.options.monitor_grace
    }
}

fn all_nodes(snapshot: &Snapshot) -> Vec<Typed<Node>> {
    snapshot.list(NODES, None).filter_map(|record| decode::<Node>(Arc::clone(record))).collect()
}

fn condition<'a>(node: &'a Node, kind: &str) -> Option<&'a NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

/// Status of condition Ready, "" if it was never set.
fn ready(node: &Node) -> &str {
    condition(node, "Ready").map(|condition| condition.status.as_str()).unwrap_or_default()
}

/// Why a node says that it cannot run Pods. `None` if it does not, or has fallen silent since.
pub fn unfit_cause(node: &Node) -> Option<&str> {
    let unfit = Verdict::of(node).faults.into_iter().find(|it| it.kind == FaultKind::Unfit)?.condition?;
    Some(unfit.message.as_deref().unwrap_or("no cause was given"))
}

fn node_taints(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

/// Whether a taint is one by which this controller gives up a node.
fn gives_up(taint: &Taint) -> bool {
    taint.effect == "NoExecute" && (taint.key == NOT_READY || taint.key == UNREACHABLE)
}

#[cfg(test)]
mod tests;
