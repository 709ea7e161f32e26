//! What a restored or recovered cluster knows about a node. Its objects are older than what the node
//! may run, so the node is *awaited* until it has stopped every Pod that they do not give it.

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_store::{Record, Snapshot};

/// The Node annotation that holds a [`Standing`].
pub const ANNOTATION: &str = "barque.dev/epoch";
/// The taint by which an administrator declares a node's machine off.
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// The annotation of every Node that an agent has registered.
pub const AGENT_LABELS: &str = "barque.dev/agent-labels";

/// Where a Node stands in the current epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// No leader of this epoch has looked at it yet. An `out-of-service` taint may be older than the machine's last boot.
    Unseen,
    /// Its agent has not reported in this epoch.
    Awaited,
    /// It runs only what this epoch has assigned to it, or it has no agent.
    Settled,
}

impl Standing {
    /// Of a Node.
    pub fn of(node: &Record, epoch: u32) -> Self {
        if epoch == 0 {
            return Self::Settled;
        }
        let Ok(node) = node.typed::<Node>() else { return Self::Unseen };
        let annotation = |key: &str| node.metadata.annotations.as_ref()?.get(key);
        if annotation(AGENT_LABELS).is_none() {
            return Self::Settled;
        }
        let is_noted = |standing: &Self| annotation(ANNOTATION) == Some(&standing.annotation(epoch));
        [Self::Settled, Self::Awaited].into_iter().find(is_noted).unwrap_or(Self::Unseen)
    }

    /// The value of [`ANNOTATION`].
    pub fn annotation(self, epoch: u32) -> String {
        match self {
            Self::Settled => epoch.to_string(),
            Self::Unseen | Self::Awaited => format!("{epoch}-awaited"),
        }
    }
}

/// Whether an administrator has declared in this epoch that a Node's machine is off.
pub fn is_declared_off(node: &Record, epoch: u32) -> bool {
    let is_tainted = node.typed::<Node>().is_ok_and(|node| {
        node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(|taint| taint.key == OUT_OF_SERVICE)
    });
    is_tainted && Standing::of(node, epoch) != Standing::Unseen
}

/// The names of the nodes that may still run Pods of an earlier epoch.
pub fn awaited(snapshot: &Snapshot, epoch: u32) -> Vec<String> {
    if epoch == 0 {
        return Vec::new();
    }
    let nodes = snapshot.list("nodes", None);
    let nodes = nodes.filter(|node| Standing::of(node, epoch) != Standing::Settled && !is_declared_off(node, epoch));
    nodes.map(|node| node.key().object.name.to_string()).collect()
}

/// Says which nodes are awaited, and how to end the wait. `nodes` is not empty.
pub fn describe(nodes: &[String]) -> String {
    const NAMED: usize = 5;
    let named = nodes[..nodes.len().min(NAMED)].join(" ");
    let more = if nodes.len() > NAMED { format!(" and {} more", nodes.len() - NAMED) } else { String::new() };
    format!(
        "since the cluster was restored or recovered, these nodes have not confirmed that they stopped their former Pods: \
         {named}{more}. If such a machine is off, run `kubectl taint node NAME {OUT_OF_SERVICE}=:NoExecute` or delete its Node"
    )
}
