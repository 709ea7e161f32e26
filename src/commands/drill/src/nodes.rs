//! The cluster's nodes, and which of them share a fault with its masters.

use std::net::IpAddr;

use barque_api::validation::Fields as _;
use serde_json::Value;

use super::Fault;
use super::victims::{Master, Target};

/// A ready node.
#[derive(Debug, Clone)]
pub struct Node {
    pub name: String,
    pub zone: String,
    /// Its IP addresses, the primary one first.
    pub addresses: Vec<IpAddr>,
    pub simulated: bool,
    /// Whether it takes Pods without tolerations.
    pub schedulable: bool,
}

/// Whether a Node or Pod is ready and not being deleted.
pub fn is_ready(object: &Value) -> bool {
    let ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    object["metadata"]["deletionTimestamp"].is_null() && object["status"].list("conditions").iter().any(ready)
}

/// The ready nodes of a NodeList.
pub fn ready(list: &Value) -> Vec<Node> {
    let read = |node: &Value| Node {
        name: node["metadata"].text("name").to_owned(),
        zone: node["metadata"]["labels"].text("topology.kubernetes.io/zone").to_owned(),
        addresses: node["status"].list("addresses").iter().filter_map(|it| it.text("address").parse().ok()).collect(),
        simulated: node["status"]["nodeInfo"].text("containerRuntimeVersion").starts_with("simulated://"),
        schedulable: node["spec"].list("taints").iter().all(|taint| taint["effect"] == "PreferNoSchedule"),
    };
    list.list("items").iter().filter(|node| is_ready(node)).map(read).collect()
}

/// The nodes on the victims' machines, or in their zone if the fault takes that.
pub async fn hit(nodes: &[Node], fault: Fault, victims: &[Master]) -> Vec<Node> {
    let mut addresses = Vec::new();
    for victim in victims {
        let resolved = tokio::net::lookup_host(victim.url.trim_start_matches("https://")).await;
        addresses.extend(resolved.into_iter().flatten().map(|address| address.ip()));
    }
    let is_hit = |node: &&Node| {
        let with =
            |victim: &Master| victim.name == node.name || (fault.target() == Target::Zone && victim.zone == node.zone);
        victims.iter().any(with) || node.addresses.iter().any(|address| addresses.contains(address))
    };
    nodes.iter().filter(is_hit).cloned().collect()
}
