//! Which Pod is evicted, and which Pods a node under pressure admits.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use barque_api::k8s_openapi::api::core::v1::{PodSpec, Taint};
use barque_api::kinds::resources::{pod_requests, qos_class};
use barque_api::tolerations::tolerates;
use barque_api::typed::to_value;

use crate::eviction::signals::{Condition, Signal};
use crate::eviction::thresholds::Breach;

/// The priority of `system-cluster-critical`.
pub const CRITICAL_PRIORITY: i32 = 2_000_000_000;
/// How the message of a Pod begins that was evicted for the node's sake.
pub const LOW_ON_RESOURCE: &str = "The node was low on resource: ";

/// Whether a Pod is never evicted, and admitted under any pressure.
pub fn is_critical(spec: &PodSpec) -> bool {
    spec.priority.unwrap_or(0) >= CRITICAL_PRIORITY
}

/// Why a node with these conditions rejects a new Pod.
pub fn rejection(spec: &PodSpec, conditions: &BTreeSet<Condition>) -> Option<String> {
    if conditions.is_empty() || is_critical(spec) {
        return None;
    }
    if conditions.iter().all(|condition| *condition == Condition::Memory) {
        let key = "node.kubernetes.io/memory-pressure".to_owned();
        let taint = Taint { key, effect: "NoSchedule".to_owned(), ..Taint::default() };
        let tolerant = spec.tolerations.iter().flatten().any(|toleration| tolerates(toleration, &taint));
        if tolerant || qos_class(&to_value(spec)) != "BestEffort" {
            return None;
        }
    }
    let names: Vec<_> = conditions.iter().map(|condition| condition.name()).collect();
    Some(format!("Pod was rejected: The node had condition: [{}]. ", names.join(" ")))
}

fn request(spec: &PodSpec, signal: Signal) -> u64 {
    pod_requests(&to_value(spec)).get(signal.resource()).map_or(0, |amount| amount.value().max(0) as u64)
}

/// A Pod's place in the order of eviction, the least first: Pods above their
/// request, then by priority, then by the excess. Inodes and process ids have no requests.
pub fn rank(spec: &PodSpec, signal: Signal, used: u64) -> impl Ord + use<> {
    let excess = i128::from(used) - i128::from(request(spec, signal));
    (signal.is_bytes() && excess <= 0, spec.priority.unwrap_or(0), Reverse(excess))
}

/// Whether evicting a Pod that uses this much can help. When something else fills a disk, Pods that hold next to
/// nothing keep serving. Once half of the reserve is gone they go too: one may write where it is not measured.
pub fn is_worth_evicting(breach: &Breach, used: u64) -> bool {
    breach.signal.condition() != Condition::Disk
        || used >= breach.threshold / 100
        || breach.available < breach.threshold / 2
}

/// `status.message` of an evicted Pod.
pub fn message(spec: &PodSpec, breach: &Breach, used: u64) -> String {
    let signal = breach.signal;
    let [threshold, available, used, request] =
        [breach.threshold, breach.available, used, request(spec, signal)].map(|amount| signal.format(amount));
    let request = if signal.is_bytes() { format!(", request is {request}") } else { String::new() };
    format!(
        "{LOW_ON_RESOURCE}{}. Threshold quantity: {threshold}, available: {available}. Pod was using {used}{request}. ",
        signal.resource()
    )
}

#[cfg(test)]
mod tests {
    use barque_api::typed;
    use serde_json::json;

    use super::*;

    fn spec(priority: i32, memory: &str) -> PodSpec {
        let container = json!({"name": "a", "resources": {"requests": {"memory": memory}}});
        typed::from_value(json!({"priority": priority, "containers": [container]})).unwrap()
    }

    #[test]
    fn a_disk_that_something_else_fills_costs_no_small_pod_at_first() {
        let evicts = |signal: Signal, available: u64, used: u64| {
            is_worth_evicting(&Breach { signal, threshold: 1000, available, grace_seconds: 0 }, used)
        };
        assert!(!evicts(Signal::NodeFs, 500, 9));
        assert!(evicts(Signal::NodeFs, 500, 10));
        assert!(evicts(Signal::NodeFs, 499, 0));
        assert!(evicts(Signal::Memory, 999, 0));
    }

    #[test]
    fn requests_come_before_priority_and_priority_before_usage() {
        let mut pods = [
            ("within", spec(-5, "900"), 800),
            ("important", spec(9, "0"), 700),
            ("barely", spec(0, "490"), 500),
            ("far", spec(0, "0"), 100),
        ];
        let mut order = |signal| {
            pods.sort_by_key(|(_, spec, used)| rank(spec, signal, *used));
            pods.each_ref().map(|pod| pod.0)
        };
        assert_eq!(order(Signal::Memory), ["far", "barely", "important", "within"]);
        assert_eq!(order(Signal::Pids), ["within", "barely", "far", "important"]);
    }

    #[test]
    fn admission_depends_on_the_condition() {
        let tolerant = typed::from_value(json!({"containers": [], "tolerations": [{"operator": "Exists"}]})).unwrap();
        let pods = [spec(0, "0"), spec(0, "1"), tolerant, spec(CRITICAL_PRIORITY, "0")];
        let admitted =
            |all: &[Condition]| pods.each_ref().map(|pod| rejection(pod, &all.iter().copied().collect()).is_none());
        assert_eq!(admitted(&[]), [true; 4]);
        assert_eq!(admitted(&[Condition::Memory]), [false, true, true, true]);
        assert_eq!(admitted(&[Condition::Disk]), [false, false, false, true]);
        assert_eq!(admitted(&[Condition::Memory, Condition::Pid]), [false, false, false, true]);
    }
}
