//! A master's links to the nodes. Raft does not observe them: it only passes them to
//! the other members, for leader placement and the cluster's status.

use crate::store::RaftStore;

/// Bounds each list in a description, which is sent every second.
const MAX_NAMES: usize = 32;

/// What a master reports about its links to the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeLinks {
    /// Nodes that respond to another master, but not to this one.
    pub unreachable: Vec<String>,
    /// Nodes whose sessions this master relays to the leader.
    pub relayed: Vec<String>,
    /// More nodes are unreachable than respond to it, so it should not lead.
    pub isolated: bool,
}

impl RaftStore {
    /// Sets what this master reports. Only the first 32 names of each list are kept.
    pub fn set_node_links(&self, mut links: NodeLinks) {
        links.unreachable.truncate(MAX_NAMES);
        links.relayed.truncate(MAX_NAMES);
        *self.core.node_links.lock() = links;
    }
}
