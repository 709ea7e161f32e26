//! The marks that a move leaves on its extra Pod and its workload, and those that prevent it. See `docs/rfd/0024-moving-pods.md`.

use crate::k8s_openapi::api::core::v1::Pod;

/// The extra Pod's label, with the UID of the Pod that it replaces.
pub const REPLACES: &str = "barque.dev/replaces";
/// The extra Pod's annotation, with the only node that it may run on.
pub const MOVE_TO: &str = "barque.dev/move-to";
/// The extra Pod's annotation in an automatic move: [`SPREAD`] or [`STUCK`]. A move by command has none.
pub const CAUSE: &str = "barque.dev/move-cause";
/// The replicas are not spread.
pub const SPREAD: &str = "spread";
/// The old Pod cannot start.
pub const STUCK: &str = "stuck";
/// The extra Pod's annotation, with the time from which it must serve without a failure. It outlasts the move.
pub const SERVING_SINCE: &str = "barque.dev/serving-since";
/// The extra Pod's annotation, with the reason for which the leader deletes it.
pub const UNDONE: &str = "barque.dev/move-undone";
/// The annotation of a ReplicaSet or ReplicationController whose working Pods stay, with the reason.
pub const FAILED_MOVE: &str = "barque.dev/failed-move";
/// The annotation of a Pod or workload: `false` keeps it in place, and `true` overrides [`keeps_pod`].
pub const REBALANCE: &str = "barque.dev/rebalance";
const DO_NOT_DISRUPT: &str = "karpenter.sh/do-not-disrupt";

/// Whether its readiness says more than that its containers have started.
pub fn is_probed(pod: &Pod) -> bool {
    pod.spec.iter().flat_map(|spec| &spec.containers).all(|it| it.readiness_probe.is_some())
}

/// If this extra Pod is not yet trusted with traffic, the UID of the Pod that serves in its place.
pub fn stands_by_for(pod: &Pod) -> Option<&str> {
    let old = pod.metadata.labels.as_ref()?.get(REPLACES)?;
    let is_serving = pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(SERVING_SINCE));
    // A load balancer's readiness gate opens only for a listed endpoint.
    let is_gated = pod.spec.iter().any(|spec| spec.readiness_gates.as_ref().is_some_and(|all| !all.is_empty()));
    (!is_serving && !is_gated && !is_probed(pod)).then_some(old.as_str())
}

/// Whether the annotations of a Pod or workload tell the cluster autoscaler, the descheduler or Karpenter to leave it alone.
pub fn keeps_pod<'a>(annotation: impl Fn(&str) -> Option<&'a str>) -> bool {
    matches!(annotation("cluster-autoscaler.kubernetes.io/safe-to-evict"), Some("false" | "on-completion"))
        // The descheduler ignores the value.
        || annotation("descheduler.alpha.kubernetes.io/prefer-no-eviction").is_some()
        // Karpenter also takes a duration. No move is urgent, so here that never expires.
        || annotation(DO_NOT_DISRUPT).is_some_and(|value| value != "false")
        || annotation("karpenter.sh/do-not-evict") == Some("true")
}

/// Whether the annotations of a node tell the cluster autoscaler or Karpenter to leave all its Pods alone.
pub fn keeps_node(annotation: impl Fn(&str) -> String) -> bool {
    ["cluster-autoscaler.kubernetes.io/scale-down-disabled", DO_NOT_DISRUPT]
        .into_iter()
        .any(|key| annotation(key) == "true")
}
