//! Evicts the replaceable Pods that are not ready on a node that says it cannot run Pods. Ready Pods stay.
//!
//! Such a node may be unable to stop a container, so an evicted Pod can run on beside its replacement.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::k8s_openapi::api::core::v1::{Node, Pod, Service};
use barque_api::node_health::Verdict;
use barque_api::stuck::Stuck;
use barque_runtime::{
    Batch, Controller, Duty, DutyContext, Event, EventSource, EventType, ObjectName, Picture, Planned, Reconcile,
    ReconcileContext, run_controller, twins,
};
use parking_lot::Mutex;

use super::replacement::{is_replaceable, must_end_first, template};
use super::taints::{self, Patience, patience};
use super::zones::most_are_unfit;
use super::{NODES, NOT_READY, all_nodes, node_taints, unfit_cause};
use crate::indexes::{Indexes, Typed};
use crate::selecting::pairs;
use crate::{labels, patch, pods};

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

/// Whether a container of the Pod may have a process. One that is being created may have one already.
fn may_be_running(pod: &Pod) -> bool {
    let lists = pod.status.iter().flat_map(|it| [&it.init_container_statuses, &it.container_statuses]);
    let mut states = lists.flatten().flatten().filter_map(|it| it.state.as_ref());
    pods::condition(pod, "PodReadyToStartContainers").is_some_and(|it| it.status == "True")
        && states.any(|state| {
            let failure = state.waiting.as_ref().and_then(|it| Stuck::parse(it.reason.as_deref()?));
            state.terminated.is_none() && failure.is_none()
        })
}

/// Whether the Pod may have done its work unseen: only Docker knows the exit code of a process that is gone.
fn may_have_succeeded(pod: &Pod) -> bool {
    let mut containers = pod.status.iter().flat_map(|it| it.container_statuses.iter().flatten());
    pod.spec.as_ref().is_some_and(|it| matches!(it.restart_policy.as_deref(), Some("Never" | "OnFailure")))
        && containers.any(|it| it.state.as_ref().is_some_and(|state| state.running.is_some()))
}

/// Whether clients may use a running Pod that is not ready: through its node's ports, or a Service that ignores
/// readiness. Or only the leader has marked it, while its node was silent.
fn may_serve_unready(pod: &Pod, context: &ReconcileContext) -> bool {
    let Some(spec) = pod.spec.as_ref().filter(|_| pods::phase(pod) == "Running") else { return false };
    let mut ports = spec.containers.iter().flat_map(|it| it.ports.iter().flatten());
    let publishes = |service: &Service| {
        let ignoring = service.spec.as_ref().filter(|it| it.publish_not_ready_addresses == Some(true));
        let selector = ignoring.and_then(|it| it.selector.clone()).filter(|it| !it.is_empty());
        selector.is_some_and(|it| labels::matches(&pairs(it), pod.metadata.labels.as_ref()))
    };
    let mut services = context.snapshot.list("services", pod.metadata.namespace.as_deref());
    spec.host_network == Some(true)
        || ports.any(|it| it.host_port.is_some_and(|port| port != 0))
        || pods::condition(pod, "Ready").is_some_and(|it| it.reason.as_deref() == Some("NodeNotReady"))
        || services.any(|it| it.typed::<Service>().is_ok_and(|service| publishes(&service)))
}

/// Whether a node's health, taints and labels allow the Pod's replacement. Room is the scheduler's concern.
fn could_take(node: &Node, pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| labels::selects_node(spec, node))
        && node_taints(node).iter().all(|it| it.effect == "PreferNoSchedule" || patience(pod, it) != Patience::None)
        && Verdict::of(node).is_healthy()
}

/// Whether a Pod is of no use where it is, and its replacement would go to another node.
fn should_move(pod: &Pod, nodes: &[Typed<Node>], context: &ReconcileContext) -> bool {
    let taint = |effect: &str| taints::new(NOT_READY, effect, context.now);
    pods::is_active(pod)
        && !pods::is_ready(pod)
        && is_replaceable(pod, &taint("NoExecute"), &context.snapshot)
        && patience(pod, &taint("NoSchedule")) == Patience::None
        && twins::tie(&context.snapshot, pod).is_none()
        && template(pod, &context.snapshot).and_then(|it| it.spec?.node_name).is_none_or(|name| name.is_empty())
        && !(may_be_running(pod) && (must_end_first(pod, &context.snapshot) || may_serve_unready(pod, context)))
        && !may_have_succeeded(pod)
        && nodes.iter().any(|node| could_take(&node.value, pod))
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
            for pod in self.indexes.pods_on(context, name).iter().filter(|pod| should_move(&pod.value, &nodes, context))
            {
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
