//! The settings of the Pod network, as the leader sends them to nodes.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// How packets travel between nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Backend {
    /// Barque does not connect the nodes.
    #[default]
    None,
    /// A VXLAN tunnel.
    Vxlan,
    /// Plain routes to nodes on the same subnet, and VXLAN to the others.
    Direct,
}

/// The cluster's network settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Settings {
    /// How packets travel between nodes.
    pub backend: Backend,
    /// The Pod ranges, at most one for each address family.
    pub cluster_cidrs: Vec<IpNet>,
    /// The Service ranges.
    pub service_cidrs: Vec<IpNet>,
    /// UDP port of the tunnel.
    pub vxlan_port: u16,
    /// MTU of Pod interfaces; derived from each node's uplink when absent.
    pub mtu: Option<u32>,
    /// How traffic leaves dead nodes and deleted Pods.
    pub failover: Failover,
    /// Encryption between nodes. `None` if the leader does not say, which changes nothing on a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wireguard: Option<WireGuard>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            backend: Backend::None,
            cluster_cidrs: vec![],
            service_cidrs: vec![],
            vxlan_port: 8472,
            mtu: None,
            failover: Failover::default(),
            wireguard: None,
        }
    }
}

impl Settings {
    /// The settings of encryption, if it is on.
    pub fn encryption(&self) -> Option<WireGuard> {
        self.wireguard.filter(|it| it.enabled)
    }

    /// The UDP ports that must be open between nodes, for messages: `8472`, or `8473 and 8474`.
    pub fn udp_ports(&self) -> String {
        match self.encryption().map(|it| it.ports()) {
            Some([first, second]) => format!("{first} and {second}"),
            None => self.vxlan_port.to_string(),
        }
    }
}

/// Encryption of the Pod network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct WireGuard {
    /// Whether Pod traffic between nodes is encrypted.
    pub enabled: bool,
    /// UDP port of a node's first device. The second one uses the next port.
    pub port: u16,
    /// How long nodes send with one key.
    pub key_rotation_seconds: u64,
}

impl Default for WireGuard {
    fn default() -> Self {
        Self { enabled: false, port: 8473, key_rotation_seconds: 604_800 }
    }
}

impl WireGuard {
    /// The UDP ports of a node's two devices.
    pub fn ports(&self) -> [u16; 2] {
        [self.port, self.port.saturating_add(1)]
    }
}

/// How traffic leaves dead nodes and deleted Pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Failover {
    /// Whether nodes probe their peers, and avoid the endpoints of silent ones.
    pub avoid_dead_nodes: bool,
    /// Whether open connections to avoided endpoints are reset.
    pub reset_connections: bool,
    /// Time between a deleted Pod's removal from its Services and its stop signal.
    pub termination_delay_ms: u64,
}

impl Default for Failover {
    fn default() -> Self {
        Self { avoid_dead_nodes: true, reset_connections: false, termination_delay_ms: 0 }
    }
}
