//! What nodes and their containers use, as the agents told last. It is kept in
//! the leader's memory only; the other masters ask for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_proto::v1::NodeUsage;
use barque_runtime::{ContainerUsage, PodUsage, Usage};
use parking_lot::RwLock;
use tokio::time::Instant;

use crate::options::MAX_NODES;

/// Figures that are older are no figures any more.
const MAX_AGE: Duration = Duration::from_mins(2);

struct Known {
    heard: Instant,
    usage: Arc<NodeUsage>,
}

/// See the module's documentation.
#[derive(Default)]
pub struct UsageTable(RwLock<BTreeMap<Arc<str>, Known>>);

impl UsageTable {
    /// A node has told what it uses.
    pub fn take(&self, node: &Arc<str>, usage: NodeUsage) {
        let usage = NodeUsage { node_name: node.to_string(), ..usage };
        let known = Known { heard: Instant::now(), usage: Arc::new(usage) };
        let mut nodes = self.0.write();
        if nodes.len() < MAX_NODES || nodes.contains_key(node) {
            nodes.insert(Arc::clone(node), known);
        }
    }

    /// A node no longer exists.
    pub fn forget(&self, node: &str) {
        self.0.write().remove(node);
    }

    /// Leadership begins or ends: others know better.
    pub fn clear(&self) {
        self.0.write().clear();
    }

    /// What is known and not too old, by name of the node.
    pub fn all(&self) -> Vec<Arc<NodeUsage>> {
        let nodes = self.0.read();
        nodes.values().filter(|known| known.heard.elapsed() < MAX_AGE).map(|known| Arc::clone(&known.usage)).collect()
    }
}

impl Usage for UsageTable {
    fn pod(&self, node: &str, uid: &str) -> Option<PodUsage> {
        let nodes = self.0.read();
        let known = nodes.get(node).filter(|known| known.heard.elapsed() < MAX_AGE)?;
        let pod = known.usage.pods.iter().find(|pod| pod.uid == uid)?;
        let containers = pod.containers.iter().map(|container| ContainerUsage {
            name: container.name.clone(),
            cpu_nanocores: container.cpu_nanocores,
            memory_bytes: container.memory_bytes,
        });
        Some(PodUsage {
            measured_at: Timestamp::from_millisecond(i64::try_from(known.usage.measured_at_ms).ok()?).ok()?,
            window: Duration::from_millis(known.usage.window_ms.into()),
            containers: containers.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use barque_proto::v1 as proto;

    use super::*;

    #[test]
    fn figures_are_found_by_pod_and_forgotten_with_time() {
        let table = UsageTable::default();
        let container =
            proto::ContainerUsage { name: "c".into(), cpu_nanocores: 5, memory_bytes: 7, ..Default::default() };
        let pod = proto::PodUsage { uid: "u".into(), containers: vec![container], ..Default::default() };
        let usage = NodeUsage { measured_at_ms: 1_000, window_ms: 15_000, pods: vec![pod], ..Default::default() };
        table.take(&"n".into(), usage);
        let found = table.pod("n", "u").unwrap();
        assert_eq!((found.window, found.containers[0].memory_bytes), (Duration::from_secs(15), 7));
        assert_eq!(table.pod("n", "other"), None);
        assert_eq!(table.pod("m", "u"), None);
        assert_eq!(table.all()[0].node_name, "n");
        table.0.write().get_mut("n").unwrap().heard -= MAX_AGE;
        assert!(table.all().is_empty() && table.pod("n", "u").is_none());
    }
}
