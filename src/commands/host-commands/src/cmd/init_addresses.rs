//! The flags of `barque init` for virtual IPs.

use std::net::IpAddr;

use barque_config::{AddressRange, LoadBalancersConfig, PoolConfig};
use clap::Args;

/// Virtual IPs of a new cluster.
#[derive(Debug, Args)]
pub struct VirtualIpArgs {
    /// An unused address of the masters' subnet for the API. A ready master holds it;
    /// certificates and kubeconfigs name it.
    #[arg(long, value_name = "ADDRESS")]
    pub vip: Option<IpAddr>,
    /// Unused addresses of the nodes' subnet for LoadBalancer Services, as FIRST-LAST or
    /// a CIDR. Without any, such Services use the nodes' own addresses.
    #[arg(long, value_name = "RANGE", value_delimiter = ',')]
    load_balancer_pool: Vec<AddressRange>,
}

impl VirtualIpArgs {
    /// The `loadBalancers` section, not yet checked.
    pub fn load_balancers(&self) -> LoadBalancersConfig {
        let pool = PoolConfig { addresses: self.load_balancer_pool.clone(), ..PoolConfig::default() };
        let pools = if pool.addresses.is_empty() { Vec::new() } else { vec![pool] };
        LoadBalancersConfig { pools, ..LoadBalancersConfig::default() }
    }
}
