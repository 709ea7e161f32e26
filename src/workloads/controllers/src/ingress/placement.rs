//! How many replicas of Traefik a cluster gets, and how they are spread.

use std::collections::BTreeSet;

use barque_api::json::member;
use barque_api::validation::Fields as _;
use barque_store::{Record, Snapshot};
use serde_json::Value;

const ZONE: &str = "topology.kubernetes.io/zone";
const HOSTNAME: &str = "kubernetes.io/hostname";

#[derive(Default)]
pub struct Placement {
    pub replicas: usize,
    pub topology_key: &'static str,
}

impl Placement {
    /// One replica in each zone; with fewer than two zones, one on each of two nodes.
    pub fn of(snapshot: &Snapshot) -> Self {
        let nodes: Vec<String> = snapshot.list("nodes", None).filter_map(|node| eligible_zone(node)).collect();
        match nodes.iter().filter(|zone| !zone.is_empty()).collect::<BTreeSet<_>>().len() {
            // Spares a growing cluster a rollout when its second zone joins.
            1 if nodes.len() == 1 => Self { replicas: 1, topology_key: ZONE },
            0 | 1 => Self { replicas: nodes.len().clamp(1, 2), topology_key: HOSTNAME },
            zones => Self { replicas: zones, topology_key: ZONE },
        }
    }
}

/// A node's zone, or "" without one. `None` if a taint reserves the node for other Pods. Nodes that
/// are down or cordoned count, because scaling down might remove a healthy replica.
pub fn eligible_zone(node: &Record) -> Option<String> {
    let field = |part: &str, name: &str| -> Value {
        let text = member(node.bytes(), part).and_then(|part| member(part, name));
        text.and_then(|text| serde_json::from_slice(text).ok()).unwrap_or_default()
    };
    let reserves =
        |taint: &Value| taint["effect"] != "PreferNoSchedule" && !taint.text("key").starts_with("node.kubernetes.io/");
    let reserved = field("spec", "taints").as_array().is_some_and(|taints| taints.iter().any(reserves));
    (!reserved).then(|| field("metadata", "labels").text(ZONE).to_owned())
}
