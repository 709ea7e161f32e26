//! When the operator's fence command runs: for one node at a time, with backoff.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::fencing::WATCHDOG_CONDITION;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_model::backoff::Backoff;
use barque_runtime::fencing::{Lease, unchanged};
use barque_runtime::{
    DutyContext, EventType, Liveness, Loop, LoopError, Pass, Revision, Snapshot, metrics, record_event,
};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::{Fencing, RETRY, SOURCE};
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

/// A node's last run of the command.
struct Run {
    delay: Duration,
    /// When the delay ends.
    next: Instant,
    /// Why the machine is not known to be off.
    failure: Option<String>,
}

/// Runs the command for the published targets.
pub(super) struct Commands<'a> {
    fencing: &'a Fencing,
    targets: watch::Receiver<Vec<Target>>,
    runs: BTreeMap<Arc<str>, Run>,
}

impl<'a> Commands<'a> {
    pub(super) fn new(fencing: &'a Fencing, targets: watch::Receiver<Vec<Target>>) -> Self {
        Self { fencing, targets, runs: BTreeMap::new() }
    }
}

impl Loop for Commands<'_> {
    const NAME: &'static str = "fencing-command";
    const WATCHES: &'static [&'static str] = &[];
    const BACKOFF: Backoff = RETRY;

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let (fencing, context, now) = (self.fencing, pass.context, Instant::now());
        let all = self.targets.borrow_and_update().clone();
        let Some(command) = &fencing.options.command else { return Ok(()) };
        self.runs.retain(|_, run| now < run.next + BACKOFF.max);
        // The one that has waited longest: a command that keeps timing out must not starve the others.
        let end = |target: &&Target| self.runs.get(&target.node).map(|run| run.next);
        if let Some(target) = all.iter().filter(|target| end(target) <= Some(now)).min_by_key(end)
            // An empty transaction proves at one point in the log both that this master leads and that the lease is unchanged.
            && context.commit(vec![unchanged(&target.node, Some(target.revision))], Vec::new()).await?
            && let Some(node) = fencing.confirm(context, target)
        {
            let failure = fencing.power_off(context, command.as_ref(), target, &node).await.err();
            let delay = BACKOFF.next(self.runs.get(&target.node).map_or(Duration::ZERO, |run| run.delay));
            self.runs.insert(Arc::clone(&target.node), Run { delay, next: Instant::now() + delay, failure });
        }
        for Target { node, .. } in &all {
            if let Some(failure) = self.runs.get(node).and_then(|run| run.failure.as_ref()) {
                let subject = format!("node {node} is not");
                pass.report_about(&subject, &format!("{subject} powered off: {failure}"));
            }
        }
        Ok(())
    }

    /// The targets are published with every pass over the leases.
    async fn woken(&mut self) {
        if self.fencing.options.command.is_none() || self.targets.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Fencing {
    /// The Node, if it is still to be powered off.
    fn confirm(&self, context: &DutyContext, target: &Target) -> Option<Typed<Node>> {
        let snapshot = context.store.view().snapshot();
        let lease = Lease::find(&snapshot, &target.node)?;
        let node = find_node(&snapshot, &target.node).filter(|node| node.record.uid() == lease.node_uid)?;
        is_unreachable(&snapshot, &target.node, &lease, &self.nodes, self.liveness.as_ref()).then_some(node)
    }

    /// The error is a text for the cluster's status.
    async fn power_off(
        &self,
        context: &DutyContext,
        command: &dyn FenceCommand,
        target: &Target,
        node: &Typed<Node>,
    ) -> Result<(), String> {
        let name = &*target.node;
        if command.would_cost_quorum(&node.value) {
            warn!(node = name, "not running the fence command: the quorum needs the master on that machine");
            let message = "The node is unreachable, but is not powered off: the quorum needs its master".to_owned();
            tell(context, node, EventType::Warning, "FenceCommandWithheld", message).await;
            return Err("the quorum needs its master".to_owned());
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
                Ok(())
            }
            Err(error) => {
                metrics::count_fence_command_failure();
                warn!(node = name, %error, "fence command failed");
                let message = format!("The fence command failed: {error}");
                tell(context, node, EventType::Warning, "FenceCommandFailed", message).await;
                Err(format!("the fence command failed: {error}"))
            }
        }
    }
}
