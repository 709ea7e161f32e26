//! A master's section `nodes`.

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
    /// Whether `nodes.mountNamespaces` is on.
    pub fn mounts_namespaces(self) -> bool {
        self.mount_namespaces.unwrap_or(true)
    }
}
