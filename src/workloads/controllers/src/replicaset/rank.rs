//! Which Pods go first when a ReplicaSet shrinks.
//!
//! The criteria and their order are upstream's (`ActivePodsWithRanks`): what
//! does the least work, is the cheapest to lose, stands closest to another of
//! its kind, or is the youngest. Ages are compared on a logarithmic scale.
//! Ties end with the uid, so that the order is total and the choice the same
//! in every pass.

use std::cmp::{Ordering, Reverse};
use std::collections::HashMap;
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_runtime::Outline;

use crate::indexes::Typed;
use crate::pods;

/// The `count` Pods of `active` to delete; `related` are those among which
/// neighbours on a node are counted.
pub fn victims(
    active: &[Typed<Outline>],
    related: &[Typed<Outline>],
    count: usize,
    min_ready_seconds: i32,
    now: Timestamp,
) -> Vec<Typed<Outline>> {
    if count >= active.len() {
        return active.to_vec();
    }
    let mut neighbours: HashMap<&str, usize> = HashMap::new();
    for pod in related {
        *neighbours.entry(pod.value.node_name.as_str()).or_default() += 1;
    }
    let rank = |pod: &Outline| Rank {
        available: pods::is_available(pod, min_ready_seconds, now),
        ..Rank::of(pod, &neighbours, now)
    };
    let mut ranked: Vec<(Rank, &Typed<Outline>)> = active.iter().map(|pod| (rank(pod.value.as_ref()), pod)).collect();
    ranked.sort_by(|(a, x), (b, y)| a.cmp(b).then_with(|| x.record.uid().cmp(y.record.uid())));
    ranked.into_iter().take(count).map(|(_, pod)| pod.clone()).collect()
}

/// Positions of Pods, the one that does the least work first; neither cost nor
/// neighbours count.
pub fn least_useful_first(pods: &[Typed<Pod>], now: Timestamp) -> Vec<usize> {
    let rank = |pod: Arc<Outline>| Rank { deletion_cost: 0, ..Rank::of(&pod, &HashMap::new(), now) };
    let mut ranked: Vec<(Option<Rank>, usize)> =
        pods.iter().enumerate().map(|(at, pod)| (Outline::of(&pod.record).map(rank), at)).collect();
    ranked.sort_by(|(a, x), (b, y)| a.cmp(b).then_with(|| pods[*x].record.uid().cmp(pods[*y].record.uid())));
    ranked.into_iter().map(|(_, at)| at).collect()
}

/// Smaller is deleted earlier; the fields are the criteria in order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    assigned: bool,
    phase: u8,
    ready: bool,
    deletion_cost: i32,
    /// Not upstream's. A rollout assumes that unavailable Pods go first.
    available: bool,
    neighbours: Reverse<usize>,
    ready_for: Age,
    restarts: Reverse<i32>,
    sidecar_restarts: Reverse<i32>,
    age: Age,
}

impl Rank {
    fn of(pod: &Outline, neighbours: &HashMap<&str, usize>, now: Timestamp) -> Self {
        let node = pod.node_name.as_str();
        let ready = pods::is_ready(pod);
        Self {
            assigned: !node.is_empty(),
            phase: match pod.phase.as_str() {
                "Running" => 2,
                "Unknown" => 1,
                _ => 0,
            },
            ready,
            deletion_cost: pod.deletion_cost,
            available: ready,
            neighbours: Reverse(neighbours.get(node).copied().unwrap_or(0)),
            ready_for: if ready { Age::since(pods::ready_since(pod), now) } else { Age(None) },
            restarts: Reverse(pod.restarts),
            sidecar_restarts: Reverse(pod.sidecar_restarts),
            age: Age::since(pod.metadata.creation_timestamp.as_ref().map(|time| time.0), now),
        }
    }
}

/// Logarithm of an age; an unknown one counts as the youngest.
#[derive(Debug, PartialEq, Eq)]
struct Age(Option<i64>);

impl Age {
    fn since(then: Option<Timestamp>, now: Timestamp) -> Self {
        Self(then.map(|then| {
            let nanoseconds = now.duration_since(then).as_nanos();
            u128::try_from(nanoseconds).ok().and_then(u128::checked_ilog2).map_or(-1, i64::from)
        }))
    }
}

impl Ord for Age {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for Age {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{pod_record, timestamp};
    use serde_json::{Value, json};

    fn ready(since: &str) -> Value {
        json!([{"type": "Ready", "status": "True", "lastTransitionTime": since}])
    }

    const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

    fn pod(name: &str, value: Value) -> Typed<Outline> {
        let record = pod_record(name, value).record;
        Typed { value: Outline::of(&record).unwrap(), record }
    }

    #[test]
    fn the_least_useful_pod_goes_first() {
        let running = |node: &str, since: &str| json!({"spec": {"nodeName": node}, "status": {"phase": "Running", "conditions": ready(since)}});
        let mut dear = running("n1", "2026-01-01T00:00:00Z");
        dear["metadata"]["annotations"][DELETION_COST] = json!("10");
        let mut restarted = running("n3", "2026-01-01T00:00:00Z");
        restarted["status"]["containerStatuses"] =
            json!([{"name": "c", "restartCount": 4, "ready": true, "image": "", "imageID": ""}]);
        let active = [
            pod("veteran", running("n4", "2026-01-01T00:00:00Z")),
            pod("dear", dear),
            pod("restarted", restarted),
            pod("young", running("n5", "2026-01-01T09:59:00Z")),
            pod("doubled", running("n2", "2026-01-01T00:00:00Z")),
            pod("unready", json!({"spec": {"nodeName": "n6"}, "status": {"phase": "Running"}})),
            pod("unknown", json!({"spec": {"nodeName": "n6"}, "status": {"phase": "Unknown"}})),
            pod("pending", json!({"spec": {"nodeName": "n6"}, "status": {"phase": "Pending"}})),
            pod("unassigned", json!({"status": {"phase": "Pending"}})),
        ];
        let mut related = active.to_vec();
        related.push(pod("sibling", running("n2", "2026-01-01T00:00:00Z")));
        let order = victims(&active, &related, active.len() - 1, 0, timestamp("2026-01-01T10:00:00Z"));
        let names: Vec<&str> = order.iter().map(|pod| &*pod.record.key().object.name).collect();
        assert_eq!(
            names,
            ["unassigned", "pending", "unknown", "unready", "doubled", "young", "restarted", "veteran"],
            "the dear one stays"
        );
    }

    #[test]
    fn a_pod_within_min_ready_seconds_goes_before_available_ones_that_share_a_node() {
        let running = |name: &str, node: &str, since: &str| {
            pod(name, json!({"spec": {"nodeName": node}, "status": {"phase": "Running", "conditions": ready(since)}}))
        };
        let (old, new) = ("2026-01-01T00:00:00Z", "2026-01-01T09:59:50Z");
        let all = [running("a", "n1", old), running("b", "n1", old), running("new", "n2", new)];
        let first = victims(&all, &all, 1, 30, timestamp("2026-01-01T10:00:00Z"));
        assert_eq!(&*first[0].record.key().object.name, "new");
    }

    #[test]
    fn containers_that_prepared_a_pod_do_not_count() {
        let all =
            [("prepared", json!(null), 3), ("accompanied", json!("Always"), 1)].map(|(name, policy, restarts)| {
                let initial = json!([{"name": "i", "restartPolicy": policy}]);
                let status =
                    json!([{"name": "i", "restartCount": restarts, "ready": true, "image": "", "imageID": ""}]);
                let spec = json!({"nodeName": name, "containers": [], "initContainers": initial});
                pod(name, json!({"spec": spec, "status": {"phase": "Running", "initContainerStatuses": status}}))
            });
        let first = victims(&all, &all, 1, 0, timestamp("2026-01-01T10:00:00Z"));
        assert_eq!(&*first[0].record.key().object.name, "accompanied");
    }
}
