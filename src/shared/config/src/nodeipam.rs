//! The validated form of `podNetworks`, from which nodes get their Pod ranges.

use barque_model::networks::Network;

/// A network is divided into at most two to the power of this many blocks.
const MAX_BLOCK_BITS: u8 = 16;

/// A network for Pods, divided into blocks of one size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PodNetwork {
    network: Network,
    node_prefix: u8,
}

/// A network that cannot be divided as asked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{network} cannot be divided into blocks of /{node_prefix}: their prefix is at most {MAX_BLOCK_BITS} longer")]
pub struct IndivisibleNetwork {
    network: Network,
    node_prefix: u8,
}

impl PodNetwork {
    /// A network whose blocks have a prefix of so many bits.
    ///
    /// # Errors
    /// When the blocks would be larger than the network, or too many.
    pub fn new(network: Network, node_prefix: u8) -> Result<Self, IndivisibleNetwork> {
        let longest = (network.prefix() + MAX_BLOCK_BITS).min(if network.is_ipv4() { 32 } else { 128 });
        let fits = (network.prefix()..=longest).contains(&node_prefix);
        if fits { Ok(Self { network, node_prefix }) } else { Err(IndivisibleNetwork { network, node_prefix }) }
    }

    /// The whole network.
    pub fn network(&self) -> Network {
        self.network
    }

    /// Bits of the prefix of a node's block.
    pub fn node_prefix(&self) -> u8 {
        self.node_prefix
    }
}

/// Which addresses Pods get.
#[derive(Debug, Clone, Default)]
pub struct NodeIpamOptions {
    /// Each node gets a block of each of them, in this order; none switches
    /// the controller off. At most one of each family.
    pub networks: Vec<PodNetwork>,
    /// Blocks with addresses of these networks are given to nobody.
    pub reserved: Vec<Network>,
}
