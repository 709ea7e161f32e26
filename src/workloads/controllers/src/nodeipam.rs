//! Addresses for Pods: gives every node a block out of each of the cluster's
//! networks, if any are configured.
//!
//! What is taken is read from the nodes in every pass, so there is nothing
//! that a new leader would have to restore.
//!
//! Source: `pkg/controller/nodeipam/ipam/range_allocator.go`.

use std::collections::HashSet;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::networks::Network;
use barque_config::{NodeIpamOptions, PodNetwork};
use barque_runtime::{
    Batch, Controller, Event, EventKind, EventSource, EventType, ObjectName, Picture, Reconcile, ReconcileContext,
    Record, Write, WriteKind,
};
use parking_lot::Mutex;
use serde_json::json;

use crate::{node, patch};

const NODES: &str = "nodes";
/// Told about nodes for which there is no block left.
const EXHAUSTED: &str = "CIDRNotAvailable";
/// Told about nodes that hold what others hold, or what is not for Pods.
const CONFLICT: &str = "CIDRAssignmentFailed";

/// See the module's documentation.
pub struct NodeIpamController {
    options: NodeIpamOptions,
    memory: Mutex<Memory>,
}

/// Only a cache: a new leader begins at the first block, and tells anew.
#[derive(Default)]
struct Memory {
    /// Where the search for a free block goes on, by network, so that the
    /// block of a deleted node is not given to the next one at once.
    next: Vec<usize>,
    /// Uids of nodes in trouble that has been told.
    told: HashSet<String>,
}

impl NodeIpamController {
    /// A controller for these networks.
    pub fn new(options: NodeIpamOptions) -> Self {
        Self { options, memory: Mutex::default() }
    }
}

/// The blocks of a network.
struct Blocks {
    of: PodNetwork,
    taken: Vec<bool>,
    next: usize,
    /// A search has found none: it is not repeated for each node that lacks one.
    is_full: bool,
}

impl Blocks {
    fn new(of: PodNetwork, next: usize) -> Self {
        Self { of, taken: vec![false; 1 << (of.node_prefix() - of.network().prefix())], next, is_full: false }
    }

    /// Takes all blocks that share addresses with a network. False if there
    /// are none, or if one was taken.
    fn occupy(&mut self, network: &Network) -> bool {
        let Some(parts) = self.of.network().parts_in(network, self.of.node_prefix()) else { return false };
        let mut were_free = true;
        for part in parts.filter_map(|part| usize::try_from(part).ok()) {
            were_free &= !std::mem::replace(&mut self.taken[part], true);
        }
        were_free
    }

    /// Takes a free one.
    fn take(&mut self) -> Option<Network> {
        if self.is_full {
            return None;
        }
        let count = self.taken.len();
        let free = (0..count).map(|offset| (self.next + offset) % count).find(|part| !self.taken[*part]);
        self.is_full = free.is_none();
        let free = free?;
        self.taken[free] = true;
        self.next = (free + 1) % count;
        Some(self.of.network().part(free as u128, self.of.node_prefix()))
    }
}

impl Controller for NodeIpamController {
    fn name(&self) -> &'static str {
        "nodeipam"
    }

    fn source(&self) -> EventSource {
        EventSource("cidrAllocator")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[NODES]
    }

    /// All nodes are looked at together: they share the blocks.
    fn keys(&self, event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        let now = cidrs(&event.record);
        let is_settled = event.kind != EventKind::Deleted && !now.is_empty();
        let is_known = event.previous.as_ref().is_some_and(|previous| cidrs(previous) == now);
        if is_settled && is_known { Vec::new() } else { vec![ObjectName::new("", "")] }
    }

    fn reconcile(&self, context: &ReconcileContext, _key: &ObjectName) -> Reconcile {
        let mut memory = self.memory.lock();
        memory.next.resize(self.options.networks.len(), 0);
        let mut networks: Vec<Blocks> =
            self.options.networks.iter().zip(&memory.next).map(|(of, next)| Blocks::new(*of, *next)).collect();
        for blocks in &mut networks {
            for reserved in &self.options.reserved {
                blocks.occupy(reserved);
            }
        }
        let (mut lacking, mut troubles) = (Vec::new(), Vec::new());
        for node in context.snapshot.list(NODES, None) {
            let held = cidrs(node);
            if held.is_empty() {
                lacking.push(node);
            }
            let is_fine = held
                .iter()
                .all(|held| held.parse().is_ok_and(|held| networks.iter_mut().any(|blocks| blocks.occupy(&held))));
            if !is_fine {
                troubles.push((node, CONFLICT));
            }
        }
        let mut writes = Vec::new();
        for node in lacking {
            match networks.iter_mut().map(Blocks::take).collect::<Option<Vec<Network>>>() {
                Some(blocks) => writes.push(assign(node, &blocks)),
                None => troubles.push((node, EXHAUSTED)),
            }
        }
        memory.next = networks.iter().map(|blocks| blocks.next).collect();
        let told =
            std::mem::replace(&mut memory.told, troubles.iter().map(|(node, _)| node.uid().to_owned()).collect());
        let events = troubles.into_iter().filter(|(node, _)| !told.contains(node.uid())).map(|(node, reason)| {
            let text = format!("Node {} status is now: {reason}", node.key().object.name);
            match networks.iter().find(|blocks| blocks.is_full && reason == EXHAUSTED) {
                Some(Blocks { of, .. }) => {
                    let (network, node_prefix) = (of.network(), of.node_prefix());
                    let text = format!(
                        "{text}: the Pod range {network} has no free /{node_prefix} block; \
                         delete unused Nodes or widen podNetworks.clusterCidrs"
                    );
                    patch::note(NODES, node, EventType::Warning, reason, text)
                }
                None => patch::note(NODES, node, EventType::Normal, reason, text),
            }
        });
        let events = events.collect();
        let batches = if writes.is_empty() { Vec::new() } else { vec![Batch::of(writes)] };
        Reconcile { batches, events, rest: node::rest(context.snapshot.count(NODES)), ..Reconcile::default() }
    }
}

/// The blocks that a node holds.
fn cidrs(node: &Record) -> Vec<String> {
    node.typed::<Node>().ok().and_then(|node| node.spec.as_ref()?.pod_cidrs.clone()).unwrap_or_default()
}

/// The API lets nobody change what a node has.
fn assign(node: &Record, blocks: &[Network]) -> Write {
    let blocks: Vec<String> = blocks.iter().map(ToString::to_string).collect();
    let patch = json!({"metadata": {"uid": node.uid()}, "spec": {"podCIDR": blocks[0], "podCIDRs": blocks}});
    patch::write_to(NODES, node, WriteKind::Patch(patch))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use barque_api::validation::Fields as _;
    use barque_runtime::DeleteOptions;

    use super::*;
    use crate::testing::Cluster;

    fn cluster(networks: &[(&str, u8)], reserved: &[&str]) -> Cluster {
        let options = NodeIpamOptions {
            networks: networks
                .iter()
                .map(|(n, prefix)| PodNetwork::new(n.parse().unwrap(), *prefix).unwrap())
                .collect(),
            reserved: reserved.iter().map(|network| network.parse().unwrap()).collect(),
        };
        Cluster::with(move |_| vec![Arc::new(NodeIpamController::new(options.clone())) as _])
    }

    fn add(cluster: &mut Cluster, name: &str, held: &[&str]) {
        cluster.create(NODES, json!({"metadata": {"name": name}, "spec": {"podCIDRs": held}}));
    }

    fn remove(cluster: &mut Cluster, name: &str) {
        cluster.delete(NODES, "", name, DeleteOptions::default());
    }

    fn held(cluster: &Cluster) -> Vec<String> {
        let nodes = cluster.objects(NODES);
        nodes.iter().map(|node| node.at("spec").texts("podCIDRs").collect::<Vec<_>>().join(",")).collect()
    }

    #[test]
    fn every_node_gets_a_block_of_each_network() {
        let mut cluster = cluster(&[("10.244.0.0/16", 24), ("2001:db8::/48", 64)], &["10.244.0.0/23"]);
        add(&mut cluster, "a", &[]);
        add(&mut cluster, "b", &["10.244.2.0/24", "2001:db8::/64"]);
        add(&mut cluster, "c", &[]);
        cluster.settle();
        assert_eq!(
            held(&cluster),
            ["10.244.3.0/24,2001:db8:0:1::/64", "10.244.2.0/24,2001:db8::/64", "10.244.4.0/24,2001:db8:0:2::/64"]
        );
        assert_eq!(cluster.object(NODES, "", "a").unwrap().text(&["spec", "podCIDR"]), "10.244.3.0/24");
        assert_eq!(cluster.told(), [""; 0]);
    }

    #[test]
    fn nodes_wait_for_a_block_when_all_are_taken() {
        let mut cluster = cluster(&[("10.0.0.0/23", 24)], &[]);
        for name in ["a", "b", "c"] {
            add(&mut cluster, name, &[]);
            cluster.settle();
        }
        assert_eq!(held(&cluster), ["10.0.0.0/24", "10.0.1.0/24", ""]);
        cluster.patch(NODES, "", "c", json!({"metadata": {"labels": {"a": "b"}}}));
        cluster.settle();
        let event = "CIDRNotAvailable: Node c status is now: CIDRNotAvailable: the Pod range 10.0.0.0/23 has no free \
                     /24 block; delete unused Nodes or widen podNetworks.clusterCidrs";
        assert_eq!(cluster.told(), [event], "told once");
        remove(&mut cluster, "a");
        cluster.settle();
        assert_eq!(held(&cluster), ["10.0.1.0/24", "10.0.0.0/24"]);
    }

    #[test]
    fn the_block_of_a_deleted_node_rests() {
        let mut cluster = cluster(&[("10.0.0.0/22", 24)], &[]);
        add(&mut cluster, "a", &[]);
        cluster.settle();
        remove(&mut cluster, "a");
        add(&mut cluster, "b", &[]);
        cluster.settle();
        assert_eq!(held(&cluster), ["10.0.1.0/24"]);
    }

    #[test]
    fn conflicts_are_told_and_not_made_worse() {
        let mut cluster = cluster(&[("10.0.0.0/22", 24)], &[]);
        add(&mut cluster, "a", &["10.0.0.0/23"]);
        add(&mut cluster, "b", &["10.0.1.0/24"]);
        add(&mut cluster, "c", &["192.168.0.0/24"]);
        add(&mut cluster, "d", &[]);
        cluster.settle();
        let text = |node: &str| format!("CIDRAssignmentFailed: Node {node} status is now: CIDRAssignmentFailed");
        assert_eq!(cluster.told(), [text("b"), text("c")]);
        assert_eq!(held(&cluster)[3], "10.0.2.0/24");
    }

    #[test]
    fn no_block_is_given_twice_whenever_leaders_die() {
        for lifetime in 0..8 {
            let mut cluster = cluster(&[("10.0.0.0/20", 24)], &[]);
            cluster.die_every(lifetime + 1);
            for round in 0..4 {
                for node in 0..4 {
                    add(&mut cluster, &format!("n{round}-{node}"), &[]);
                }
                cluster.settle();
                if round < 3 {
                    remove(&mut cluster, &format!("n{round}-1"));
                }
            }
            let blocks: HashSet<String> = held(&cluster).into_iter().collect();
            assert!(!blocks.contains(""));
            assert_eq!(blocks.len(), 13, "every leader died after {} writes", lifetime + 1);
        }
    }

    #[test]
    fn a_network_is_divided_into_a_sane_number_of_blocks() {
        for (network, prefix, fits) in [
            ("10.0.0.0/16", 24, true),
            ("10.0.0.0/16", 16, true),
            ("10.0.0.0/16", 15, false),
            ("10.0.0.0/24", 33, false),
            ("2001:db8::/48", 64, true),
            ("2001:db8::/48", 65, false),
        ] {
            assert_eq!(PodNetwork::new(network.parse().unwrap(), prefix).is_ok(), fits, "{network} {prefix}");
        }
    }
}
