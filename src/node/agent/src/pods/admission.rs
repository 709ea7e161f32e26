//! Which Pods a node does not take at all, whatever its runtime could do with
//! them. The scheduler leads none of them here; people can.
//!
//! Rules: `pkg/kubelet/lifecycle`.

use barque_api::k8s_openapi::api::core::v1::PodSpec;

use super::model::{Desired, Verdict};

/// The system of all nodes, and the label that tells it.
const SYSTEM: &str = "linux";
const SYSTEM_LABEL: &str = "kubernetes.io/os";

/// Why a Pod is refused. One that was accepted before is not refused any more.
pub fn refuse(desired: &Desired) -> Option<Verdict> {
    if desired.accepted() {
        return None;
    }
    let refusal = foreign(desired.spec()).map(|(reason, problem)| Verdict {
        reason: reason.to_owned(),
        message: format!("Pod was rejected: {problem}"),
    });
    refusal.or_else(|| desired.refused.clone())
}

/// What a Pod asks for that no node here is, as reason and text.
fn foreign(spec: &PodSpec) -> Option<(&'static str, &'static str)> {
    let is_other = |system: &str| system != SYSTEM;
    if spec.node_selector.as_ref().and_then(|labels| labels.get(SYSTEM_LABEL)).is_some_and(|name| is_other(name)) {
        let problem = "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label";
        return Some(("PodOSSelectorNodeLabelDoesNotMatch", problem));
    }
    let problem = "Failed to admit pod as the OS field doesn't match node OS";
    spec.os.as_ref().is_some_and(|os| is_other(&os.name)).then_some(("PodOSNotSupported", problem))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use barque_api::typed;
    use serde_json::{Value, json};

    use super::*;
    use crate::pods::testing::desired;

    #[test]
    fn pods_for_other_nodes_are_refused() {
        let refused = |more: Value| {
            let mut spec = json!({"containers": []});
            spec.as_object_mut().expect("a map").extend(more.as_object().expect("a map").clone());
            refuse(&desired(spec)).map(|verdict| verdict.reason)
        };
        for (more, reason) in [
            (json!({"os": {"name": "windows"}}), Some("PodOSNotSupported")),
            (json!({"os": {"name": "linux"}, "nodeSelector": {"kubernetes.io/os": "linux"}}), None),
            (json!({"nodeSelector": {"kubernetes.io/os": "windows"}}), Some("PodOSSelectorNodeLabelDoesNotMatch")),
        ] {
            assert_eq!(refused(more.clone()).as_deref(), reason, "{more}");
        }
    }

    #[test]
    fn what_runs_is_not_refused() {
        let mut pod = desired(json!({"containers": []}));
        let verdict = Verdict { reason: "OutOfcpu".to_owned(), message: String::new() };
        pod.refused = Some(verdict.clone());
        assert_eq!(refuse(&pod), Some(verdict));
        let status = json!({"startTime": "2024-01-01T00:00:00Z"});
        Arc::make_mut(&mut pod.pod).status = Some(typed::from_value(status).expect("a status"));
        assert_eq!(refuse(&pod), None);
    }
}
