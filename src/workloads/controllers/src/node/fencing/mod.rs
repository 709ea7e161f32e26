//! The leader's part of fencing: suspends the leases of nodes that seem to have failed, and
//! releases their Pods once those have certainly stopped. [`barque_runtime::fencing`] decides;
//! this module supplies the clock and makes the writes.
//!
//! Leases are not API objects, so they are written to the store directly, under the term.
//! Their Pods are deleted through the pipeline, by the controller in `fenced_pods.rs`.

mod command;
mod fenced_pods;
mod suspensions;
#[cfg(test)]
mod tests;
mod unleased;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::fencing::WATCHDOG_CONDITION;
use barque_model::backoff::Backoff;
use barque_runtime::fencing::{self, Facts, LEASES, Lease, Observations, PodRef, Step};
use barque_runtime::{
    Duty, DutyContext, Liveness, Loop, LoopError, Pass, Picture, ReconcileContext, Record, Revision, Snapshot, Term,
    View, drive, metrics, run_controller,
};
use barque_store::tables::DecodeError;
use barque_store::{Op, StoreError};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use self::command::{Commands, Target, is_unreachable};
use self::fenced_pods::{FencedPods, attachments_to_release};
use self::suspensions::Suspensions;
use self::unleased::Unleased;
use super::outage::OutageGuard;
use super::{Ears, NODES, NodeLifecycleOptions};
use crate::indexes::Indexes;

pub use command::{FenceCommand, FenceError};

/// The source of events and writes.
const SOURCE: &str = "fencing-controller";
/// The pause between passes while a lease has Pods, and while none has.
const PERIOD: Duration = Duration::from_millis(250);
const IDLE_PERIOD: Duration = Duration::from_secs(10);
/// A lease is suspended after so many heartbeat periods of silence, and no sooner than [`MIN_SILENCE`].
const MISSED_HEARTBEATS: u32 = 3;
const MIN_SILENCE: Duration = Duration::from_secs(3);
/// After a write has failed. It is short, because a failover waits.
const RETRY: Backoff = Backoff::new(PERIOD, Duration::from_secs(1));

/// What the duty `fencing` needs besides the controllers' options.
pub struct FencingOptions {
    /// The heartbeat period in a cluster of so many nodes.
    pub heartbeat_period: Box<dyn Fn(usize) -> Duration + Send + Sync>,
    /// The epoch that a term belongs to.
    pub epoch_of: fn(Term) -> u32,
    /// The operator's fence command.
    pub command: Option<Arc<dyn FenceCommand>>,
}

/// See the module's documentation.
pub struct Fencing {
    options: FencingOptions,
    nodes: NodeLifecycleOptions,
    liveness: Arc<dyn Liveness>,
    indexes: Indexes,
    /// Kept across terms, and by followers too.
    suspensions: Mutex<Suspensions>,
}

/// The result of a pass over all leases.
#[derive(Default)]
struct Plan {
    /// Leases that are left as they are.
    undecodable: Vec<DecodeError>,
    writes: Vec<LeaseWrite>,
    /// Nodes for the fence command.
    targets: Vec<Target>,
}

struct LeaseWrite {
    node: Arc<str>,
    /// `None` creates the record.
    revision: Option<Revision>,
    step: Step,
    /// The covered Pods that may still run.
    pods: usize,
}

impl Fencing {
    /// The duty `fencing`.
    pub fn new(options: FencingOptions, nodes: NodeLifecycleOptions, liveness: Arc<dyn Liveness>) -> Self {
        Self { options, nodes, liveness, indexes: Indexes::default(), suspensions: Mutex::default() }
    }

    /// The newest picture, with its suspensions noted.
    fn observe(&self, view: &Arc<View>) -> Picture {
        let picture = Picture::of(view);
        self.suspensions.lock().observe(&picture, Instant::now());
        picture
    }

    /// `outage` is `None` without a fence command.
    fn plan(&self, picture: &Picture, epoch: u32, outage: Option<&OutageGuard>, now: Instant) -> Plan {
        let period = (self.options.heartbeat_period)(picture.count(NODES));
        let late_after = MIN_SILENCE.max(period * MISSED_HEARTBEATS);
        let has_ready_node = picture.list(NODES, None).any(|node| fencing::is_ready(node));
        let mut pass = Plan::default();
        for record in picture.list(LEASES, None) {
            let Ok(lease) = Lease::decode(record).map_err(|error| pass.undecodable.push(error)) else { continue };
            let (node, revision) = (&record.key().object.name, record.revision());
            let facts = Facts::read(picture, node, epoch, lease.pods());
            let suspension = self.suspensions.lock().get(node, revision);
            let observed = Observations {
                is_late: self.liveness.last_seen(node).unwrap_or_else(|| self.liveness.leading_for()) > late_after,
                suspended_for: suspension.map_or(Duration::ZERO, |it| now.saturating_duration_since(it.since)),
                is_powered_off: suspension.is_some_and(|it| it.is_powered_off),
                has_ready_node,
            };
            if let Some(mut step) = fencing::next_step(&lease, &facts, &observed) {
                if let Step::Release(next) = &mut step {
                    next.fenced_attachments = attachments_to_release(picture, &self.indexes, node, next);
                }
                let pods = lease.running(&facts).len();
                pass.writes.push(LeaseWrite { node: Arc::clone(node), revision: Some(revision), step, pods });
            } else if lease.suspended
                && has_ready_node
                && !observed.is_powered_off
                && outage.is_some_and(|outage| outage.is_lost(node))
                && lease.belongs_to(&facts)
                && !lease.running(&facts).is_empty()
                && is_unreachable(picture, node, &lease, &self.nodes, self.liveness.as_ref())
            {
                pass.targets.push(Target { node: Arc::clone(node), revision });
            }
        }
        pass
    }
}

/// Suspends and releases leases, and names the targets of the fence command.
struct Leases<'a> {
    fencing: &'a Fencing,
    targets: watch::Sender<Vec<Target>>,
    started: Instant,
    outage: Option<OutageGuard>,
    outage_due: Instant,
}

impl Loop for Leases<'_> {
    const NAME: &'static str = "fencing-leases";
    const WATCHES: &'static [&'static str] = &[LEASES];
    const BACKOFF: Backoff = RETRY;

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let (fencing, context, now) = (self.fencing, pass.context, Instant::now());
        let picture = fencing.observe(context.store.view());
        let has_pods = |record: &Arc<Record>| Lease::of(record).is_some_and(|it| !it.terms.pods.is_empty());
        let is_active = picture.list(LEASES, None).any(has_pods);
        if !is_active || fencing.options.command.is_none() {
            self.outage = None;
        } else if now >= self.outage_due {
            // The same input as the node lifecycle controller's guard, and so the same verdict.
            self.outage_due = now + fencing.nodes.monitor_period;
            let input = ReconcileContext {
                picture: picture.clone(),
                now: context.world.now(),
                running_for: now - self.started,
                world: context.world.clone(),
            };
            let ears = Ears::new(&fencing.nodes, fencing.liveness.as_ref(), &input);
            self.outage.get_or_insert_default().observe(&ears, &input, &fencing.indexes, true);
        }
        if picture.count(LEASES) == 0 {
            self.targets.send_replace(Vec::new());
            return Ok(());
        }
        // Heartbeats and the wait change nothing in the store.
        pass.again_after(if is_active { PERIOD } else { IDLE_PERIOD });
        let plan = fencing.plan(&picture, (fencing.options.epoch_of)(context.token.term()), self.outage.as_ref(), now);
        drop(picture);
        for error in &plan.undecodable {
            pass.report(error);
        }
        self.targets.send_replace(plan.targets);
        let results = join_all(plan.writes.iter().map(|write| commit(context, write))).await;
        // A wait that has just begun does not wait for a backoff.
        fencing.observe(context.store.view());
        Ok(results.into_iter().collect::<Result<(), _>>()?)
    }
}

/// Does nothing if the lease has changed or the term is over.
async fn commit(context: &DutyContext, write: &LeaseWrite) -> Result<(), StoreError> {
    let (node, pods) = (&*write.node, write.pods);
    let op = match &write.step {
        Step::Suspend(lease) | Step::Release(lease) | Step::Expire(lease) => lease.put(node),
        Step::Remove => Op::Delete(fencing::key(node)),
    };
    let committed = context.commit(vec![fencing::unchanged(node, write.revision)], vec![op]).await?;
    match write.step {
        Step::Suspend(_) if committed => info!(node, pods, "fencing lease suspended"),
        Step::Release(_) if committed => {
            warn!(node, pods, "node fenced; releasing its Pods");
            metrics::count_fenced_pods(pods as u64);
        }
        _ => {}
    }
    Ok(())
}

/// The Pods that only fencing may take from a node that is not ready. An eviction would
/// let a ReplicaSet start their replacements while they still run.
pub(super) fn awaiting_fence(
    snapshot: &Snapshot,
    node: &Record,
    has_command: bool,
) -> Result<BTreeSet<PodRef>, DecodeError> {
    let lease = snapshot.find(LEASES, "", &node.key().object.name).map(|record| Lease::decode(record)).transpose()?;
    // With a watchdog, a lease without a wait means a planned stop of the agent, and its Pods keep running.
    let can_fence = has_command || node.object().has_condition(WATCHDOG_CONDITION, "True");
    let lease = lease.filter(|lease| lease.node_uid == node.uid() && (can_fence || lease.terms.wait_ms.is_some()));
    Ok(lease.map(|lease| lease.terms.pods.clone()).unwrap_or_default())
}

#[async_trait]
impl Duty for Fencing {
    fn name(&self) -> &'static str {
        "fencing"
    }

    async fn run(&self, context: DutyContext) {
        let (targets, pending) = watch::channel(Vec::new());
        let started = Instant::now();
        tokio::select! {
            () = drive(Leases { fencing: self, targets, started, outage: None, outage_due: started }, &context) => {}
            () = drive(Commands::new(self, pending), &context) => {}
            () = drive(Unleased(self), &context) => {}
            () = run_controller(Arc::new(FencedPods), context.clone()) => {}
        }
    }

    async fn stand_by(&self, view: &View) {
        let mut changes = view.subscribe_to(&[LEASES]);
        loop {
            let snapshot = view.snapshot();
            self.suspensions.lock().observe(&snapshot, Instant::now());
            drop(snapshot);
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
