//! A master's section `ports`.

use serde::{Deserialize, Serialize};

/// Where nodes serve published ports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PortsConfig {
    /// Whether a port at a node's address also answers at its other addresses, and nodes serve loopback ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub all_addresses: Option<bool>,
}

impl PortsConfig {
    /// Whether `ports.allAddresses` is on.
    pub fn serves_all_addresses(&self) -> bool {
        self.all_addresses == Some(true)
    }
}
