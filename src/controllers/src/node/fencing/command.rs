//! When the operator's fence command runs: for one node at a time, with backoff.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::fencing::WATCHDOG_CONDITION;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_model::backoff::Backoff;
use barque_runtime::fencing::Lease;
use barque_runtime::{DutyContext, EventType, Liveness, Revision, Snapshot, metrics, record_event};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::{Fencing, PERIOD, SOURCE, propose};
use crate::indexes::{Typed, decode};
use crate::node::{NODES, NodeLifecycleOptions, condition, ready};
use crate::patch;

/// Between two runs for the same node.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_mins(2));
/// The longest that recording an event delays the next command.
const EVENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a machine is not known to be off. Events show the text, so it has none of the command's output.
#[derive(Debug, thiserror::Error)]
pub enum FenceError {
    /// It could not be started, or not be waited for.
    #[error("it could not be run ({0})")]
    Io(std::io::ErrorKind),
    /// It reported a failure.
    #[error("it ended with {0}")]
    Failed(std::process::ExitStatus),
    /// It was killed after this time.
    #[error("it timed out after {} s", .0.as_secs())]
    Timeout(Duration),
}

/// Powers machines off.
#[async_trait]
pub trait FenceCommand: Send + Sync + 'static {
    /// Succeeds once the node's machine is off. `address` is "" if the Node has none.
    /// The future is dropped when leadership ends.
    async fn fence(&self, node: &str, address: &str) -> Result<(), FenceError>;

    /// Whether the quorum needs a master on the node's machine. Without a quorum nothing fails over,
    /// and nothing would power the machine on again.
    fn would_cost_quorum(&self, _node: &Node) -> bool {
        false
    }
}

/// A node to power off, unless its lease no longer has this revision.
#[derive(Clone)]
pub struct Target {
    pub node: Arc<str>,
    pub revision: Revision,
}

fn find_node(snapshot: &Snapshot, name: &str) -> Option<Typed<Node>> {
    decode(Arc::clone(snapshot.find(NODES, "", name)?))
}

/// Whether a node is silent in a way that justifies powering it off.
pub fn is_unreachable(
    snapshot: &Snapshot,
    name: &str,
    lease: &Lease,
    options: &NodeLifecycleOptions,
    liveness: &dyn Liveness,
) -> bool {
    let Some(node) = find_node(snapshot, name) else { return false };
    let (grace, leading_for) = (options.monitor_grace, liveness.leading_for());
    let is_silent = ready(&node.value) == "Unknown" && liveness.last_seen(name).unwrap_or(leading_for) > grace;
    // An agent that has a watchdog gives up its wait only for a planned stop.
    let is_planned = lease.terms.wait_ms.is_none()
        && condition(&node.value, WATCHDOG_CONDITION).is_some_and(|watchdog| watchdog.status == "True");
    // An agent may try unreachable masters before it finds a new leader.
    is_silent && (liveness.is_down(name) || (!is_planned && leading_for >= grace))
}

fn address(node: &Node) -> &str {
    let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.find(|it| it.type_ == "InternalIP").map_or("", |it| it.address.as_str())
}

async fn tell(context: &DutyContext, node: &Typed<Node>, kind: EventType, reason: &'static str, message: String) {
    let note = patch::note(NODES, &node.record, kind, reason, message);
    let _ = timeout(EVENT_TIMEOUT, record_event(context, SOURCE, note)).await;
}

impl Fencing {
    /// Runs the command for the published targets.
    pub(super) async fn run_commands(&self, context: &DutyContext, mut targets: watch::Receiver<Vec<Target>>) {
        let Some(command) = &self.options.command else { return std::future::pending().await };
        // By node: the last delay, and when it ends.
        let mut delays: HashMap<Arc<str>, (Duration, Instant)> = HashMap::new();
        loop {
            let Ok(all) = targets.wait_for(|all| !all.is_empty()).await.map(|all| Vec::clone(&all)) else { return };
            let now = Instant::now();
            delays.retain(|_, (_, end)| now < *end + BACKOFF.max);
            // The one that has waited longest: a command that keeps timing out must not starve the others.
            let end = |target: &Target| delays.get(&target.node).map(|(_, end)| *end);
            let next = all.into_iter().filter(|target| end(target) <= Some(now)).min_by_key(end);
            if let Some(target) = next
                && let Some(node) = self.confirm(context, &target).await
            {
                self.power_off(context, command.as_ref(), &target, &node).await;
                let delay = BACKOFF.next(delays.get(&target.node).map_or(Duration::ZERO, |(delay, _)| *delay));
                delays.insert(target.node, (delay, Instant::now() + delay));
            }
            sleep(PERIOD).await;
        }
    }

    /// The Node, if it is still to be powered off. An empty transaction proves at one
    /// point in the log both that this master leads and that the lease is unchanged.
    async fn confirm(&self, context: &DutyContext, target: &Target) -> Option<Typed<Node>> {
        if propose(context, &target.node, Some(target.revision), Vec::new()).await != Ok(true) {
            return None;
        }
        let snapshot = context.store.view().snapshot();
        let lease = Lease::find(&snapshot, &target.node)?;
        let node = find_node(&snapshot, &target.node).filter(|node| node.record.uid() == lease.node_uid)?;
        is_unreachable(&snapshot, &target.node, &lease, &self.nodes, self.liveness.as_ref()).then_some(node)
    }

    async fn power_off(&self, context: &DutyContext, command: &dyn FenceCommand, target: &Target, node: &Typed<Node>) {
        let name = &*target.node;
        if command.would_cost_quorum(&node.value) {
            warn!(node = name, "not running the fence command: the quorum needs the master on that machine");
            let message = "The node is unreachable, but is not powered off: the quorum needs its master".to_owned();
            return tell(context, node, EventType::Warning, "FenceCommandWithheld", message).await;
        }
        warn!(node = name, "running the fence command");
        let message = "The node is unreachable; running the fence command".to_owned();
        let started = tell(context, node, EventType::Warning, "FenceCommandStarted", message);
        let (result, ()) = tokio::join!(command.fence(name, address(&node.value)), started);
        match result {
            Ok(()) => {
                self.suspensions.lock().powered_off(name, target.revision);
                info!(node = name, "fence command succeeded");
                let message = "The fence command succeeded".to_owned();
                tell(context, node, EventType::Normal, "FenceCommandSucceeded", message).await;
            }
            Err(error) => {
                metrics::count_fence_command_failure();
                warn!(node = name, %error, "fence command failed");
                let message = format!("The fence command failed: {error}");
                tell(context, node, EventType::Warning, "FenceCommandFailed", message).await;
            }
        }
    }
}
