//! The one rule for early evictions: which Pods leave a dead or unfit node before their default toleration ends.
//!
//! An eviction helps only if the replacement runs on another node. One that comes back to the failed node would be
//! evicted in turn, without end. So the rule asks for another node that could take the Pod, and spares whatever was
//! bound although the failure was known. The callers decide when to ask, and whether a brake holds.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::apps::v1::ReplicaSet;
use barque_api::k8s_openapi::api::batch::v1::Job;
use barque_api::k8s_openapi::api::core::v1::{Node, Pod, PodTemplateSpec, ReplicationController, Service, Taint};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::node_health::Verdict;
use barque_api::stuck::Stuck;
use barque_api::tolerations::tolerates;
use barque_model::clock;
use barque_runtime::{ReconcileContext, Record, Snapshot, twins};

use super::taints::{self, Patience, patience};
use super::{NODES, NOT_READY, UNREACHABLE, node_taints};
use crate::indexes::{Typed, decode};
use crate::job::policy::replaces_only_failed;
use crate::owners::controller_of;
use crate::selecting::pairs;
use crate::{labels, pods};

/// What admission gives a Pod, unless the operator has configured another time.
const DEFAULT_TOLERATION: Duration = Duration::from_mins(5);

/// How a node has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeFailure {
    /// Its machine is down.
    Dead,
    /// Its agent says that it cannot run Pods. It may be unable to stop them too.
    Unfit,
}

impl NodeFailure {
    fn taint_key(self) -> &'static str {
        match self {
            Self::Dead => UNREACHABLE,
            Self::Unfit => NOT_READY,
        }
    }

    /// Whether a node is known to be better than the failed one. Any working node beats a dead machine, but a Pod on
    /// an unfit node may recover where it is.
    fn is_worse_than(self, other: &Verdict<'_>) -> bool {
        match self {
            Self::Dead => other.runs_pods(),
            Self::Unfit => other.is_healthy(),
        }
    }
}

/// Whether a Pod is of no use on its failed node, and its replacement could run on another.
pub(super) fn may_evict_early(pod: &Pod, node: &Node, failure: NodeFailure, context: &ReconcileContext) -> bool {
    // A Pod that is still ready on a silent node was spared: the masters may be the isolated ones.
    pods::is_active(pod)
        && !pods::is_ready(pod)
        && !was_bound_after(pod, node, failure, context.now)
        && is_replaceable(pod, &taints::new(failure.taint_key(), "NoExecute", context.now), &context.snapshot)
        && (failure == NodeFailure::Dead || !may_be_working(pod, context))
        && could_run_elsewhere(pod, failure, &context.snapshot)
}

/// Whether the Pod was bound after the node got the failure's `NoSchedule` taint. One that was bound earlier, while
/// the node's grace ran, is a victim like the others.
fn was_bound_after(pod: &Pod, node: &Node, failure: NodeFailure, now: Timestamp) -> bool {
    let wanted = taints::new(failure.taint_key(), "NoSchedule", now);
    let taint = node_taints(node).iter().find(|taint| taint.key == wanted.key && taint.effect == wanted.effect);
    let tainted = taint.and_then(|taint| taint.time_added.as_ref()).map(|time| time.0);
    let [bound, tainted] = [pods::bound_at(pod), tainted].map(|time| time.filter(|time| !clock::is_future(now, *time)));
    match bound.zip(tainted).map(|(bound, tainted)| bound.cmp(&tainted)) {
        Some(Ordering::Less) => false,
        Some(Ordering::Greater) => true,
        // The times, which are whole seconds, do not tell. Only a Pod that tolerates the taint can have come later.
        Some(Ordering::Equal) | None => patience(pod, &wanted) != Patience::None,
    }
}

/// Whether a controller would replace the Pod at once, and its author chose no time for the taint.
pub(super) fn is_replaceable(pod: &Pod, taint: &Taint, snapshot: &Snapshot) -> bool {
    let spec = template(pod, snapshot).and_then(|template| template.spec);
    // Only the template tells a toleration of 300 s that was chosen from the default.
    patience(pod, taint) == Patience::For(DEFAULT_TOLERATION)
        && spec.is_some_and(|spec| !spec.tolerations.iter().flatten().any(|toleration| tolerates(toleration, taint)))
        && job(pod, snapshot).is_none_or(|job| survives_eviction(&job.value))
        && twins::exclusives(snapshot, pod).is_empty()
}

/// Whether the labels, taints and health of another node allow the Pod's replacement. Room is the scheduler's concern:
/// a pending Pod can preempt, or make an autoscaler add a node.
fn could_run_elsewhere(pod: &Pod, failure: NodeFailure, snapshot: &Snapshot) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let names_node = template(pod, snapshot).and_then(|it| it.spec?.node_name).is_some_and(|name| !name.is_empty());
    if names_node || twins::tie(snapshot, pod).is_some() {
        return false;
    }
    let volumes = twins::volumes(snapshot, pod);
    let reaches_volumes = |node: &Node| {
        let mut selectors =
            volumes.iter().filter_map(|(_, volume)| volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref());
        selectors.all(|selector| labels::matches_node(selector, node))
    };
    let is_tolerated = |taint: &Taint| taint.effect == "PreferNoSchedule" || patience(pod, taint) != Patience::None;
    snapshot.list(NODES, None).filter_map(|record| record.typed::<Node>().ok()).any(|node| {
        failure.is_worse_than(&Verdict::of(&node))
            && labels::selects_node(spec, &node)
            && node_taints(&node).iter().all(is_tolerated)
            && reaches_volumes(&node)
    })
}

/// Whether a Pod on a live machine may serve, have finished its work, or run on beside a replacement that must not.
fn may_be_working(pod: &Pod, context: &ReconcileContext) -> bool {
    may_have_succeeded(pod)
        || (may_be_running(pod) && (must_end_first(pod, &context.snapshot) || may_serve_unready(pod, context)))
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

/// Whether its owner expects it to end before its replacement starts: a Job, or a Deployment without surge.
fn must_end_first(pod: &Pod, snapshot: &Snapshot) -> bool {
    let strategy = || {
        let set = decode::<ReplicaSet>(owner(pod, "ReplicaSet", "replicasets.apps", snapshot)?)?;
        let deployment = controller_of(&set.value.metadata).filter(|it| it.kind == "Deployment")?;
        snapshot
            .find("deployments.apps", pod.metadata.namespace.as_deref()?, &deployment.name)?
            .field(&["spec", "strategy"])
    };
    job(pod, snapshot).is_some()
        || strategy().is_some_and(|it| {
            let surge = &it["rollingUpdate"]["maxSurge"];
            it["type"] == "Recreate" || *surge == 0 || *surge == "0%"
        })
}

fn owner(pod: &Pod, kind: &str, resource: &str, snapshot: &Snapshot) -> Option<Arc<Record>> {
    let owner = controller_of(&pod.metadata).filter(|owner| owner.kind == kind)?;
    snapshot.find(resource, pod.metadata.namespace.as_deref()?, &owner.name).filter(|it| it.uid() == owner.uid).cloned()
}

fn job(pod: &Pod, snapshot: &Snapshot) -> Option<Typed<Job>> {
    decode(owner(pod, "Job", "jobs.batch", snapshot)?)
}

/// `None` for other owners. A StatefulSet waits until its Pod is known to have
/// stopped, and a Pod without an owner would be lost to a mere reboot.
pub(super) fn template(pod: &Pod, snapshot: &Snapshot) -> Option<PodTemplateSpec> {
    if let Some(set) = owner(pod, "ReplicaSet", "replicasets.apps", snapshot) {
        decode::<ReplicaSet>(set)?.value.spec.clone()?.template
    } else if let Some(controller) = owner(pod, "ReplicationController", "replicationcontrollers", snapshot) {
        decode::<ReplicationController>(controller)?.value.spec.clone()?.template
    } else {
        Some(job(pod, snapshot)?.value.spec.clone()?.template)
    }
}

/// An evicted Pod counts as a failure, and a short partition must not fail a Job for good.
fn survives_eviction(job: &Job) -> bool {
    let failures =
        job.status.as_ref().map_or(1, |it| it.failed.unwrap_or(0).saturating_add(it.active.unwrap_or(0).max(1)));
    job.spec.as_ref().is_some_and(|spec| {
        !replaces_only_failed(spec)
            && spec.backoff_limit_per_index.is_none()
            && spec.backoff_limit.is_some_and(|limit| failures <= limit)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_job_is_spared_if_eviction_could_fail_it_or_bring_no_replacement() {
        for (mut spec, failed, active, expected) in [
            (json!({"backoffLimit": 6}), 5, 1, true),
            (json!({"backoffLimit": 6}), 6, 1, false),
            (json!({"backoffLimit": 6}), 0, 7, false),
            (json!({"backoffLimit": 0}), 0, 0, false),
            (json!({"backoffLimit": 6, "backoffLimitPerIndex": 0}), 0, 1, false),
            (json!({"backoffLimit": 6, "podReplacementPolicy": "Failed"}), 0, 1, false),
        ] {
            spec["template"] = json!({});
            let object = json!({"metadata": {}, "spec": spec, "status": {"failed": failed, "active": active}});
            let job: Job = barque_api::typed::from_value(object.clone()).unwrap();
            assert_eq!(survives_eviction(&job), expected, "{object}");
        }
    }
}
