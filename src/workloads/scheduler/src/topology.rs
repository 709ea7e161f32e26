//! Topology domains: nodes that have the same value of a label. The domains of
//! a label are numbered, so that Pods are counted by domain without a look at
//! any text.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::node::NodeInfo;
use crate::state::{ClusterState, Slot};

/// Labels whose domains are remembered.
const MAX_TOPOLOGIES: usize = 64;
/// A label with more values has small domains.
const MAX_LARGE_DOMAINS: usize = 64;

/// The domains of one label.
#[derive(Debug, Default)]
pub struct Topology {
    /// Number of a node's domain, by slot.
    domains: Vec<Option<u32>>,
    /// Nodes by number of their domain.
    nodes: Vec<Vec<Slot>>,
}

impl Topology {
    fn new<'a>(key: &str, nodes: impl Iterator<Item = (Slot, &'a Arc<NodeInfo>)>) -> Self {
        let mut topology = Self::default();
        let mut numbers: HashMap<&str, usize> = HashMap::new();
        for (slot, node) in nodes {
            let Some(value) = node.labels.get(key) else { continue };
            let number = *numbers.entry(value).or_insert(topology.nodes.len());
            if number == topology.nodes.len() {
                topology.nodes.push(Vec::new());
            }
            topology.nodes[number].push(slot);
            let at = slot.0 as usize;
            topology.domains.resize(topology.domains.len().max(at + 1), None);
            topology.domains[at] = u32::try_from(number).ok();
        }
        topology
    }

    /// The number of a node's domain, if the node has the label.
    #[must_use]
    pub fn domain(&self, slot: Slot) -> Option<usize> {
        self.domains.get(slot.0 as usize).copied().flatten().map(|number| number as usize)
    }

    /// How many domains there are.
    #[must_use]
    pub fn domain_count(&self) -> usize {
        self.nodes.len()
    }

    /// The nodes in the domain of this one.
    #[must_use]
    pub fn around(&self, slot: Slot) -> &[Slot] {
        self.domain(slot).map_or(&[], |domain| self.nodes[domain].as_slice())
    }

    /// In how many domains these nodes are; those without the label are in one.
    #[must_use]
    pub fn span(&self, nodes: impl Iterator<Item = Slot>) -> usize {
        let outside = self.nodes.len();
        let mut seen = vec![false; outside + 1];
        nodes.filter(|slot| !std::mem::replace(&mut seen[self.domain(*slot).unwrap_or(outside)], true)).count()
    }

    /// Whether domains are small: a change in one concerns few nodes.
    #[must_use]
    pub fn is_fine(&self) -> bool {
        self.nodes.len() > MAX_LARGE_DOMAINS
    }
}

/// The topologies that have been asked for since a node last came, went or got
/// other labels.
#[derive(Debug, Default)]
pub struct Topologies(Mutex<HashMap<String, Arc<Topology>>>);

impl Topologies {
    /// The domains of a label.
    pub fn get<'a>(&self, key: &str, nodes: impl Iterator<Item = (Slot, &'a Arc<NodeInfo>)>) -> Arc<Topology> {
        let mut known = self.0.lock();
        if let Some(topology) = known.get(key) {
            return Arc::clone(topology);
        }
        if known.len() >= MAX_TOPOLOGIES {
            known.clear();
        }
        let topology = Arc::new(Topology::new(key, nodes));
        known.insert(key.to_owned(), Arc::clone(&topology));
        topology
    }

    /// Nodes or their labels have changed.
    pub fn forget(&mut self) {
        self.0.get_mut().clear();
    }
}

/// A number for each domain of a topology: Pods, or weights.
#[derive(Debug, Clone, Default)]
pub struct Counts {
    topology: Arc<Topology>,
    by_domain: Vec<i64>,
    /// Domains whose number is not 0.
    filled: usize,
}

impl Counts {
    /// All 0, for the domains of a label.
    #[must_use]
    pub fn new(state: &ClusterState, key: &str) -> Self {
        let topology = state.topology(key);
        Self { by_domain: vec![0; topology.domain_count()], topology, filled: 0 }
    }

    /// The domains.
    #[must_use]
    pub fn topology(&self) -> &Arc<Topology> {
        &self.topology
    }

    /// Adds to the number of a node's domain, and gives the one before and
    /// after; `None` if the node is in none.
    pub fn add(&mut self, slot: Slot, more: i64) -> Option<(i64, i64)> {
        let number = &mut self.by_domain[self.topology.domain(slot)?];
        let before = *number;
        *number += more;
        self.filled = self.filled + usize::from(*number != 0) - usize::from(before != 0);
        Some((before, *number))
    }

    /// The number of a node's domain; `None` if the node is in none.
    #[must_use]
    pub fn at(&self, slot: Slot) -> Option<i64> {
        self.topology.domain(slot).map(|domain| self.by_domain[domain])
    }

    /// Whether all are 0.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.filled == 0
    }

    /// Nodes with the same trait have the same number, and will have after
    /// every change, except for nodes [`Topology::around`] the change where
    /// domains are small.
    #[must_use]
    pub fn trait_of(&self, slot: Slot) -> i64 {
        match self.topology.domain(slot) {
            None => i64::MIN,
            Some(domain) if self.topology.is_fine() => self.by_domain[domain],
            Some(domain) => i64::try_from(domain).unwrap_or(i64::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, node, node_in};
    use crate::node::ZONE;
    use serde_json::json;

    #[test]
    fn nodes_span_domains() {
        let nodes = [node_in("a", "z1"), node_in("b", "z1"), node_in("c", "z2"), node("d", json!({}))];
        let state = cluster(nodes, []);
        let span = |names: &[&str]| state.topology(ZONE).span(names.iter().filter_map(|name| state.slot(name)));
        assert_eq!((span(&[]), span(&["a", "b"]), span(&["a", "c"]), span(&["a", "b", "c", "d"])), (0, 1, 2, 3));
    }

    #[test]
    fn domains_follow_the_nodes() {
        let mut state = cluster([node_in("a", "z1"), node("b", json!({})), node_in("c", "z2")], []);
        let slot = |state: &ClusterState, name: &str| state.slot(name).unwrap();
        let mut counts = Counts::new(&state, ZONE);
        assert_eq!(counts.topology().domain_count(), 2);
        assert_eq!(counts.add(slot(&state, "a"), 2), Some((0, 2)));
        assert_eq!(counts.add(slot(&state, "b"), 2), None, "it has no zone");
        assert_eq!((counts.at(slot(&state, "a")), counts.at(slot(&state, "c"))), (Some(2), Some(0)));
        assert!(!counts.is_empty());
        counts.add(slot(&state, "a"), -2);
        assert!(counts.is_empty());
        state.set_node(node_in("b", "z2"));
        let zones = state.topology(ZONE);
        assert_eq!(zones.around(slot(&state, "b")), [slot(&state, "b"), slot(&state, "c")]);
        assert!(Arc::ptr_eq(&zones, &state.topology(ZONE)), "worked out once");
    }
}
