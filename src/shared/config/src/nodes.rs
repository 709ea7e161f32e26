//! A master's section `nodes`.

use barque_settings::Defaults;
use barque_settings::generations::Feature;
use serde::{Deserialize, Serialize};

/// What nodes write into their configuration when they join. It changes no existing node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NodesConfig {
    /// The agent's option of that name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mount_namespaces: Option<bool>,
}

impl NodesConfig {
    /// The generation of defaults that a joining node is told. A generation includes all earlier ones.
    pub fn generation(self, cluster: Defaults) -> u8 {
        if self.mount_namespaces == Some(true) && cluster == Defaults::V4 {
            Feature::MountNamespaces.generation()
        } else {
            cluster.into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_gets_no_default_that_its_cluster_lacks() {
        let on = NodesConfig { mount_namespaces: Some(true) };
        assert_eq!([Defaults::V3, Defaults::V4].map(|cluster| on.generation(cluster)), [3, 5]);
        assert_eq!(NodesConfig::default().generation(Defaults::V4), 4);
    }
}
