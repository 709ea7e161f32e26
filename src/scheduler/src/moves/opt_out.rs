//! The annotations by which the cluster autoscaler, the descheduler and Karpenter are told to leave Pods alone.

const DO_NOT_DISRUPT: &str = "karpenter.sh/do-not-disrupt";

/// Whether the annotations of a Pod or workload opt out.
pub fn keeps_pod<'a>(annotation: impl Fn(&str) -> Option<&'a str>) -> bool {
    matches!(annotation("cluster-autoscaler.kubernetes.io/safe-to-evict"), Some("false" | "on-completion"))
        // The descheduler ignores the value.
        || annotation("descheduler.alpha.kubernetes.io/prefer-no-eviction").is_some()
        // Karpenter also takes a duration. No move is urgent, so here that never expires.
        || annotation(DO_NOT_DISRUPT).is_some_and(|value| value != "false")
        || annotation("karpenter.sh/do-not-evict") == Some("true")
}

/// Whether the annotations of a node opt out for all its Pods.
pub fn keeps_node(annotation: impl Fn(&str) -> String) -> bool {
    ["cluster-autoscaler.kubernetes.io/scale-down-disabled", DO_NOT_DISRUPT]
        .into_iter()
        .any(|key| annotation(key) == "true")
}
