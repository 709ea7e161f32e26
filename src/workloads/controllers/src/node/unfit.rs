//! When Pods are evicted from a node that says it cannot run Pods. [`may_evict_early`] decides which.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_runtime::{
    Batch, Controller, Duty, DutyContext, Event, EventSource, EventType, ObjectName, Picture, Planned, Reconcile,
    ReconcileContext, run_controller,
};
use parking_lot::Mutex;

use super::replacement::{NodeFailure, may_evict_early};
use super::zones::most_are_unfit;
use super::{NODES, all_nodes, unfit_cause};
use crate::indexes::Indexes;
use crate::{patch, pods};

/// Longer than the period of the agents' tests, so that all nodes with a common fault have reported it.
const DELAY: Duration = Duration::from_secs(7);
/// The pause between passes while any node is unfit.
const PERIOD: Duration = Duration::from_secs(1);

/// The controller that replaces the dead Pods of unfit nodes. It is switched off with `taint-eviction-controller`.
pub fn unfit_nodes_duty() -> Arc<dyn Duty> {
    Arc::new(UnfitNodes)
}

struct UnfitNodes;

#[async_trait]
impl Duty for UnfitNodes {
    fn name(&self) -> &'static str {
        "taint-eviction-controller"
    }

    async fn run(&self, context: DutyContext) {
        run_controller(Arc::new(UnfitNodeController::default()), context).await;
    }
}

#[derive(Default)]
pub(super) struct UnfitNodeController {
    indexes: Indexes,
    /// Since when each node has been unfit with no brake holding, in the controller's own time.
    since: Mutex<HashMap<Arc<str>, Duration>>,
}

impl Controller for UnfitNodeController {
    fn name(&self) -> &'static str {
        "unfitnodes"
    }

    fn source(&self) -> EventSource {
        EventSource("node-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[NODES]
    }

    fn keys(&self, event: &Event, _: &Picture) -> Vec<ObjectName> {
        let is_unfit = event.record.typed::<Node>().is_ok_and(|node| unfit_cause(&node).is_some());
        is_unfit.then(|| ObjectName::new("", ":cluster")).into_iter().collect()
    }

    fn reconcile(&self, context: &ReconcileContext, _: &ObjectName) -> Reconcile {
        let nodes = all_nodes(&context.snapshot);
        let is_held = most_are_unfit(&nodes);
        let mut since = self.since.lock();
        let before = std::mem::take(&mut *since);
        let mut reconcile = Reconcile::default();
        let (mut marks, mut deletions) = (Vec::new(), Vec::new());
        for node in &nodes {
            let Some(cause) = unfit_cause(&node.value) else { continue };
            reconcile.requeue_after = Some(PERIOD);
            if is_held {
                break;
            }
            let name = &node.record.key().object.name;
            let start = before.get(name).copied().unwrap_or(context.running_for);
            since.insert(Arc::clone(name), start);
            if context.running_for < start + DELAY {
                continue;
            }
            for pod in &self.indexes.pods_on(context, name) {
                if !may_evict_early(&pod.value, &node.value, NodeFailure::Unfit, context) {
                    continue;
                }
                let why = format!("Node {name} cannot run Pods: {cause}");
                marks.extend(pods::mark_disrupted(pod, context.now, "NodeUnfit", &why).map(Planned::from));
                let note = patch::note("pods", &pod.record, EventType::Warning, "NodeUnfit", why);
                deletions.push(Planned { write: patch::delete("pods", &pod.record), notes: vec![note] });
            }
        }
        let batches = [marks, deletions].into_iter().filter(|writes| !writes.is_empty());
        reconcile.batches.extend(batches.map(|writes| Batch { writes, on_failure: None, best_effort: true }));
        reconcile
    }
}
