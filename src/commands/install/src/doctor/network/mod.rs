//! The checks that depend on the cluster's Pod network: [`firewall`] and [`clear_text`].

mod clear_text;
pub(super) mod firewall;

use barque_admin::checks::Finding;
use barque_admin::join::ClusterNetworks;
use barque_config::{PodNetworksConfig, ServerConfig, ServicesConfig, WireGuardConfig};
use barque_model::pod_network::{Backend, Settings};
use barque_network::topology::Topology;

use super::ports::Joiner;
use crate::detect;
use crate::error::Error;

/// What a machine knows of the Pod network.
pub(crate) struct PodNetwork {
    pub(super) settings: Settings,
    /// A machine learns the backend and the ranges only when it joins. Until then they are the defaults.
    pub(super) is_assumed: bool,
    /// Whether there are other machines.
    pub(super) has_peers: bool,
}

impl PodNetwork {
    fn new(pods: &PodNetworksConfig, services: &ServicesConfig, wireguard: WireGuardConfig) -> Result<Self, Error> {
        let mut settings = pods.settings(services)?;
        settings.wireguard = wireguard.for_nodes();
        Ok(Self { settings, is_assumed: false, has_peers: false })
    }

    pub fn of_new_cluster(networks: &ClusterNetworks) -> Result<Self, Error> {
        Self::new(&networks.pod_networks, &networks.services, networks.wireguard)
    }

    pub fn of_master(config: &ServerConfig, has_peers: bool) -> Result<Self, Error> {
        Ok(Self { has_peers, ..Self::new(&config.pod_networks, &config.services, config.wireguard)? })
    }

    pub fn of_node(topology: &Topology) -> Self {
        Self { settings: topology.settings.clone(), is_assumed: false, has_peers: topology.peers.len() > 1 }
    }

    pub fn assumed(is_encrypted: bool, has_peers: bool) -> Result<Self, Error> {
        let wireguard = WireGuardConfig { enabled: Some(is_encrypted), ..WireGuardConfig::default() };
        let defaults = Self::new(&PodNetworksConfig::vxlan(), &ServicesConfig::default(), wireguard)?;
        Ok(Self { is_assumed: true, has_peers, ..defaults })
    }

    pub fn is_encrypted(&self) -> bool {
        self.settings.encryption().is_some()
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.settings.backend != Backend::None
    }

    /// Both checks, for this machine in these roles.
    pub async fn check(&self, machine: &Joiner<'_>) -> Vec<Finding> {
        let own = detect::own_ip(machine.address);
        let mut findings = firewall::check(machine, own, self).await;
        // A master has no Pods, but those that join the first one take the address that leads to it.
        if self.is_enabled() && !self.is_encrypted() && (machine.node.is_some() || !self.has_peers) {
            let candidates = detect::candidates();
            findings.extend(
                own.and_then(|own| clear_text::judge(own, &candidates, self.has_peers, machine.node.is_some())),
            );
        }
        findings
    }
}
