//! What a snapshot says about the nodes, as far as images care.

use std::collections::{BTreeMap, BTreeSet};

use barque_api::k8s_openapi::api::core::v1;
use barque_store::{Record, Snapshot};

const ZONE: &str = "topology.kubernetes.io/zone";

/// By name.
pub type Nodes = BTreeMap<String, Node>;

/// What runs a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Runtime {
    /// An agent on Docker, which serves images.
    Docker,
    Simulated,
    /// No agent of Barque, or its Node does not say.
    #[default]
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    pub name: String,
    /// Empty if it has none.
    pub zone: String,
    /// Such as `linux/amd64`.
    pub platform: String,
    pub runtime: Runtime,
    pub is_ready: bool,
    pub is_schedulable: bool,
    /// Whether a taint keeps new Pods away.
    pub is_tainted: bool,
    pub has_disk_pressure: bool,
}

impl Node {
    pub fn of(record: &Record) -> Self {
        let name = record.key().object.name.to_string();
        let Ok(node) = record.typed::<v1::Node>() else { return Self { name, ..Self::default() } };
        let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
        let has = |kind: &str| {
            let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
            conditions.any(|condition| condition.type_ == kind && condition.status == "True")
        };
        let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
        let kubelet = info.map_or("", |it| it.kubelet_version.as_str());
        let runtime = runtime(info.map_or("", |it| it.container_runtime_version.as_str()), kubelet);
        Self {
            name,
            zone: node.metadata.labels.as_ref().and_then(|labels| labels.get(ZONE)).cloned().unwrap_or_default(),
            platform: info.map(|it| format!("{}/{}", it.operating_system, it.architecture)).unwrap_or_default(),
            runtime,
            is_ready: has("Ready"),
            is_schedulable: node.spec.as_ref().and_then(|spec| spec.unschedulable) != Some(true),
            is_tainted: taints.iter().any(|taint| taint.effect != "PreferNoSchedule"),
            has_disk_pressure: has("DiskPressure"),
        }
    }

    /// Whether it has an agent on Docker.
    pub fn is_real(&self) -> bool {
        self.runtime == Runtime::Docker
    }

    /// Whether it can be asked for images now.
    pub fn is_usable(&self) -> bool {
        self.is_ready && self.is_real()
    }

    /// Whether the leader may put a copy there, and count on it.
    pub fn takes_copies(&self) -> bool {
        self.is_usable() && self.is_schedulable && !self.has_disk_pressure
    }
}

fn runtime(engine: &str, kubelet: &str) -> Runtime {
    if engine.starts_with("simulated://") {
        return Runtime::Simulated;
    }
    if engine.starts_with("docker://") && kubelet.contains("barque") { Runtime::Docker } else { Runtime::Unknown }
}

pub fn all(snapshot: &Snapshot) -> Nodes {
    snapshot.list("nodes", None).map(|record| Node::of(record)).map(|node| (node.name.clone(), node)).collect()
}

/// Whether there are simulated nodes and no real one, so that images mean nothing.
pub fn are_simulated(nodes: &Nodes) -> bool {
    nodes.values().any(|node| node.runtime == Runtime::Simulated) && !nodes.values().any(Node::is_real)
}

/// A node without a zone may be in any of them, and so adds none.
pub fn zones<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> BTreeSet<&'a str> {
    nodes.into_iter().map(|node| node.zone.as_str()).filter(|zone| !zone.is_empty()).collect()
}

/// Whether a copy on `node` brings those on `holders` closer to two zones, or else to two nodes.
pub fn improves(holders: &[&Node], node: &Node) -> bool {
    holders.iter().all(|holder| holder.name != node.name) && (holders.len() < 2 || adds_zone(holders, node))
}

/// Whether `node` is in a zone that `holders` lack, while they are in fewer than two.
pub fn adds_zone(holders: &[&Node], node: &Node) -> bool {
    let held = zones(holders.iter().copied());
    held.len() < 2 && !node.zone.is_empty() && !held.contains(node.zone.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_agents_on_docker_serve_images() {
        for (engine, kubelet, expected) in [
            ("docker://28", concat!("v1.36.0-barque.", env!("CARGO_PKG_VERSION")), Runtime::Docker),
            ("docker://28", "v1.36.0", Runtime::Unknown),
            ("simulated://0.4.0", "v1.36.0-barque.0.4.0", Runtime::Simulated),
        ] {
            assert_eq!(runtime(engine, kubelet), expected, "{engine} {kubelet}");
        }
    }
}
