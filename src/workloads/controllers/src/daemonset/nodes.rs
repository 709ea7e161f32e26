//! On which nodes a daemon's Pod runs.

use barque_api::k8s_openapi::api::core::v1::{Node, Pod, PodSpec, Taint, Toleration};
use barque_api::tolerations::tolerates;
use serde_json::{Value, json};

use crate::labels::selects_node;

/// What a node is for a daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fit {
    /// A Pod is to run there.
    Run,
    /// One that runs there may go on; none is to be started.
    Continue,
    /// None may run there.
    Never,
}

/// Taints that every daemon tolerates, with their effects.
const TOLERATED: &[(&str, &str)] = &[
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// One more for daemons in the network of the node.
const NETWORK_UNAVAILABLE: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");

/// The tolerations that a daemon has besides its own.
pub fn default_tolerations(host_network: bool) -> Vec<Value> {
    let all = TOLERATED.iter().chain(host_network.then_some(&NETWORK_UNAVAILABLE));
    all.map(|(key, effect)| json!({"key": key, "operator": "Exists", "effect": effect})).collect()
}

/// What a node is for Pods of a template; `tolerations` are all it has.
pub fn fit(spec: &PodSpec, tolerations: &[Toleration], node: &Node) -> Fit {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let named = spec.node_name.as_deref().unwrap_or_default();
    if !(named.is_empty() || named == name) || !selects_node(spec, node) {
        return Fit::Never;
    }
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    let repels = |taint: &&Taint| !tolerations.iter().any(|toleration| tolerates(toleration, taint));
    if taints.iter().filter(repels).any(|taint| taint.effect == "NoExecute") {
        return Fit::Never;
    }
    if taints.iter().filter(repels).any(|taint| taint.effect == "NoSchedule") { Fit::Continue } else { Fit::Run }
}

/// The node that a Pod runs on, or is made for.
pub fn target(pod: &Pod) -> Option<&str> {
    let spec = pod.spec.as_ref()?;
    if let Some(node) = spec.node_name.as_deref().filter(|node| !node.is_empty()) {
        return Some(node);
    }
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    required.node_selector_terms.iter().flat_map(|term| term.match_fields.iter().flatten()).find_map(|rule| {
        let names = rule.key == "metadata.name" && rule.operator == "In";
        rule.values.as_ref()?.first().filter(|_| names).map(String::as_str)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use barque_api::typed;

    fn node(value: Value) -> Node {
        typed::from_value(value).unwrap()
    }

    #[test]
    fn labels_names_and_taints_decide() {
        let plain = json!({"metadata": {"name": "n1", "labels": {"zone": "a", "size": "5"}}});
        let tainted = |effect: &str| {
            let mut node = plain.clone();
            node["spec"] = json!({"taints": [{"key": "k", "value": "v", "effect": effect}]});
            node
        };
        let affinity = |term: Value| {
            json!({"affinity": {"nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}})
        };
        let rule =
            |key: &str, operator: &str, values: &[&str]| json!({"key": key, "operator": operator, "values": values});
        let tolerate = |toleration: Value| json!({"tolerations": [toleration]});
        for (spec, node_value, expected) in [
            (json!({}), plain.clone(), Fit::Run),
            (json!({"nodeSelector": {"zone": "a"}}), plain.clone(), Fit::Run),
            (json!({"nodeSelector": {"zone": "b"}}), plain.clone(), Fit::Never),
            (json!({"nodeName": "n1"}), plain.clone(), Fit::Run),
            (json!({"nodeName": "n2"}), plain.clone(), Fit::Never),
            (affinity(json!({})), plain.clone(), Fit::Never),
            (affinity(json!({"matchExpressions": [rule("zone", "In", &["a", "b"])]})), plain.clone(), Fit::Run),
            (affinity(json!({"matchExpressions": [rule("zone", "NotIn", &["a"])]})), plain.clone(), Fit::Never),
            (affinity(json!({"matchExpressions": [rule("gone", "DoesNotExist", &[])]})), plain.clone(), Fit::Run),
            (affinity(json!({"matchExpressions": [rule("zone", "Exists", &[])]})), plain.clone(), Fit::Run),
            (affinity(json!({"matchExpressions": [rule("size", "Gt", &["4"])]})), plain.clone(), Fit::Run),
            (affinity(json!({"matchExpressions": [rule("size", "Lt", &["4"])]})), plain.clone(), Fit::Never),
            (affinity(json!({"matchFields": [rule("metadata.name", "In", &["n1"])]})), plain.clone(), Fit::Run),
            (affinity(json!({"matchFields": [rule("metadata.name", "In", &["n2"])]})), plain.clone(), Fit::Never),
            (json!({}), tainted("NoSchedule"), Fit::Continue),
            (json!({}), tainted("PreferNoSchedule"), Fit::Run),
            (json!({}), tainted("NoExecute"), Fit::Never),
            (tolerate(json!({"key": "k", "value": "v"})), tainted("NoSchedule"), Fit::Run),
            (tolerate(json!({"key": "k", "value": "x"})), tainted("NoSchedule"), Fit::Continue),
            (
                tolerate(json!({"key": "k", "operator": "Exists", "effect": "NoSchedule"})),
                tainted("NoExecute"),
                Fit::Never,
            ),
            (tolerate(json!({"operator": "Exists"})), tainted("NoExecute"), Fit::Run),
        ] {
            let mut value = spec.clone();
            value["containers"] = json!([]);
            let typed: PodSpec = typed::from_value(value).unwrap();
            let tolerations = typed.tolerations.clone().unwrap_or_default();
            assert_eq!(fit(&typed, &tolerations, &node(node_value.clone())), expected, "{spec} {node_value}");
        }
    }

    #[test]
    fn troubled_nodes_are_tolerated() {
        let tolerations: Vec<Toleration> =
            default_tolerations(false).into_iter().map(|value| serde_json::from_value(value).unwrap()).collect();
        let spec = PodSpec::default();
        for (key, effect, expected) in [
            ("node.kubernetes.io/not-ready", "NoExecute", Fit::Run),
            ("node.kubernetes.io/unschedulable", "NoSchedule", Fit::Run),
            ("node.kubernetes.io/memory-pressure", "NoSchedule", Fit::Run),
            ("node.kubernetes.io/network-unavailable", "NoSchedule", Fit::Continue),
            ("node.kubernetes.io/out-of-service", "NoExecute", Fit::Never),
        ] {
            let node = node(json!({"metadata": {"name": "n"}, "spec": {"taints": [{"key": key, "effect": effect}]}}));
            assert_eq!(fit(&spec, &tolerations, &node), expected, "{key}");
        }
        assert_eq!(default_tolerations(true).len(), default_tolerations(false).len() + 1);
    }
}
