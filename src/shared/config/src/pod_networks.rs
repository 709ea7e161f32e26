//! Networks out of which nodes get addresses for their Pods.

use barque_model::networks::Network;
use barque_model::pod_network::Backend;
use serde::{Deserialize, Serialize};

use crate::error::ConfigError;
use crate::nodeipam::{NodeIpamOptions, PodNetwork};
use crate::services::ServicesConfig;

/// Linux's default UDP port for VXLAN.
pub(crate) const DEFAULT_VXLAN_PORT: u16 = 8472;

/// Networks out of which nodes get addresses for their Pods; the defaults are
/// upstream's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PodNetworksConfig {
    /// The networks, one of each family at most, as in `10.244.0.0/16`. Without
    /// any, whoever makes the network gives nodes their addresses.
    pub cluster_cidrs: Vec<String>,
    /// Bits of the prefix of a node's IPv4 block.
    pub node_mask_size_ipv4: u8,
    /// Bits of the prefix of a node's IPv6 block.
    pub node_mask_size_ipv6: u8,
    /// How packets travel between nodes.
    #[serde(skip_serializing_if = "is_off")]
    pub backend: Backend,
    /// UDP port of the VXLAN tunnels.
    #[serde(skip_serializing_if = "is_default_port")]
    pub vxlan_port: u16,
    /// MTU of Pod interfaces in bytes; by default each node derives it from its uplink.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
}

fn is_off(backend: &Backend) -> bool {
    *backend == Backend::None
}

fn is_default_port(port: &u16) -> bool {
    *port == DEFAULT_VXLAN_PORT
}

impl Default for PodNetworksConfig {
    fn default() -> Self {
        Self {
            cluster_cidrs: Vec::new(),
            node_mask_size_ipv4: 24,
            node_mask_size_ipv6: 64,
            backend: Backend::None,
            vxlan_port: DEFAULT_VXLAN_PORT,
            mtu: None,
        }
    }
}

impl PodNetworksConfig {
    /// The Pod network of a new cluster.
    pub fn vxlan() -> Self {
        Self { backend: Backend::Vxlan, cluster_cidrs: vec!["10.244.0.0/16".to_owned()], ..Self::default() }
    }

    /// As the controller wants it; addresses of Services are kept out.
    ///
    /// # Errors
    /// When a network cannot be read or divided, or two are of one family.
    pub fn options(&self, services: &ServicesConfig) -> Result<NodeIpamOptions, ConfigError> {
        let problem = |problem: String| ConfigError::Option { option: "podNetworks.clusterCidrs", problem };
        let mut options = NodeIpamOptions::default();
        let mut families = Vec::new();
        for cidr in &self.cluster_cidrs {
            let network: Network = cidr.parse().map_err(|error| problem(format!("{error}")))?;
            if families.contains(&network.is_ipv4()) {
                return Err(problem("must not have two networks of one family".to_owned()));
            }
            families.push(network.is_ipv4());
            let size = if network.is_ipv4() { self.node_mask_size_ipv4 } else { self.node_mask_size_ipv6 };
            options.networks.push(PodNetwork::new(network, size).map_err(|error| problem(error.to_string()))?);
        }
        let of_services = services.cluster_ip_range.split(',').map(|range| range.trim().parse::<Network>());
        options.reserved.extend(of_services.flatten());
        Ok(options)
    }
}
