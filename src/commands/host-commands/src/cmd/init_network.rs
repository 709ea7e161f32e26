//! The network flags of `barque init`.

use barque_admin::join::ClusterNetworks;
use barque_config::{
    FailoverConfig, IngressConfig, NfsExport, PodNetworkBackend, PodNetworksConfig, ServicesConfig, VolumesConfig,
    WireGuardConfig,
};
use clap::{Args, ValueEnum};

use crate::cmd::init_addresses::VirtualIpArgs;
use crate::devtools::addons::AddonArgs;

/// Address ranges and Pod network of a new cluster.
#[derive(Debug, Args)]
pub struct NetworkArgs {
    /// How Pods on different nodes reach each other.
    #[arg(long, value_enum, default_value = "vxlan")]
    pod_network: Backend,
    /// Encrypt Pod traffic between nodes with WireGuard; nodes behind NAT need it.
    #[arg(long)]
    wireguard: bool,
    /// Range of Pod addresses; for dual-stack add an IPv6 range after a comma.
    /// By default 10.244.0.0/16, unless the Pod network is `none`.
    #[arg(long, value_delimiter = ',')]
    pod_cidr: Vec<String>,
    /// Range of Service addresses; for dual-stack add an IPv6 range after a comma.
    #[arg(long, default_value_t = ServicesConfig::default().cluster_ip_range)]
    service_cidr: String,
    #[command(flatten)]
    virtual_ips: VirtualIpArgs,
    #[command(flatten)]
    addons: AddonArgs,
    /// An NFS export for the StorageClass `nfs`, which gives each claim a directory there.
    #[arg(long, value_name = "SERVER:/EXPORT")]
    nfs: Option<NfsExport>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Backend {
    /// VXLAN tunnels; works across subnets.
    Vxlan,
    /// Plain routes within a subnet, VXLAN between subnets.
    Direct,
    /// No Pod network: Pods use Docker's.
    None,
}

impl NetworkArgs {
    /// The sections of the configuration that the flags stand for, not yet checked.
    pub fn networks(&self) -> ClusterNetworks {
        let mut pod_networks = match self.pod_network {
            Backend::Vxlan => PodNetworksConfig::vxlan(),
            Backend::Direct => PodNetworksConfig { backend: PodNetworkBackend::Direct, ..PodNetworksConfig::vxlan() },
            Backend::None => PodNetworksConfig::default(),
        };
        if !self.pod_cidr.is_empty() {
            pod_networks.cluster_cidrs = self.pod_cidr.iter().map(|range| range.trim().to_owned()).collect();
        }
        let services = ServicesConfig { cluster_ip_range: self.service_cidr.clone(), ..ServicesConfig::default() };
        let (mut ingress, mut load_balancers) = (IngressConfig::default(), self.virtual_ips.load_balancers());
        self.addons.apply(&mut ingress, &mut load_balancers);
        ClusterNetworks {
            pod_networks,
            defaults: None,
            vip: self.virtual_ips.vip,
            load_balancers,
            ingress,
            volumes: VolumesConfig { nfs: self.nfs.clone(), ceph: None },
            failover: FailoverConfig::default(),
            wireguard: WireGuardConfig { enabled: self.wireguard.then_some(true), ..WireGuardConfig::default() },
            services,
        }
    }
}
