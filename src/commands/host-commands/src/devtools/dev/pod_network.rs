//! Whether a development cluster gets the Pod network, and with which range.
//! Clusters without `--hosts` share the machine's routing table, so each needs
//! a range and a tunnel port of its own.

use std::net::Ipv4Addr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use barque_chaos::hosts::{machine_routes, overlaps};
use barque_config::{MasterOverlay, PodNetworksConfig};
use barque_process::run::Run;
use ipnet::Ipv4Net;
use rand::seq::SliceRandom;

use super::args::DevArgs;
use super::{DevError, remembered};

const FILE: &str = "pod-network.json";
/// Second octets of the ranges 10.N.0.0/16: above simulated Pods and Services, below `--isolated`.
const OCTETS: std::ops::RangeInclusive<u8> = 128..=212;
/// A range's tunnel port is this plus its second octet.
const PORT_BASE: u16 = 8472;
/// A /16 has so many blocks for nodes.
const MAX_NODES: u32 = 256;
const NFT_TIMEOUT: Duration = Duration::from_mins(1);

/// The decision for one start.
#[derive(Default)]
pub struct PodNetwork {
    /// Why Docker nodes have no Pod network, unless the user chose that.
    pub off_because: Option<&'static str>,
    /// Keeps other clusters off the range, also while it has no routes.
    _reservation: Option<UnixDatagram>,
}

impl PodNetwork {
    /// Fills in `podNetworks`, unless the user's configuration has it. `local_engine`
    /// says whether the machine's Docker engine shares this process's network.
    pub fn settle(
        dir: &Path,
        args: &DevArgs,
        with_docker: bool,
        local_engine: bool,
        overlay: &mut MasterOverlay,
    ) -> Result<Self, DevError> {
        if overlay.has("podNetworks") {
            return Ok(Self::default());
        }
        let too_many = args.simulated_nodes.saturating_add(args.agents().into()) > MAX_NODES;
        if args.hosts.is_some() {
            if too_many {
                let text = format!("more than {MAX_NODES} nodes need a larger Pod range: set podNetworks in --config");
                return Err(DevError::Refused(text));
            }
            overlay.config.pod_networks = PodNetworksConfig::vxlan();
            return Ok(Self::default());
        }
        let off = |why| Ok(Self { off_because: Some(why), _reservation: None });
        let path = dir.join(FILE);
        let (range, reservation) = if let Some(range) = remembered::read::<Ipv4Net>(&path)? {
            let taken = format!("another `barque dev` uses this cluster's Pod range {range}: stop it, or use --fresh");
            (range, reserve(range).ok_or(DevError::Refused(taken))?)
        } else if !with_docker {
            return Ok(Self::default());
        } else if !remembered::is_new(dir) {
            return off("the cluster was created without it (--fresh creates a new one)");
        } else if barque_config::switched_off(&overlay.config.duties)?.contains("nodeipam") {
            return off("--config switches the nodeipam controller off");
        } else if too_many {
            return off("so many nodes need a larger range (set podNetworks in --config)");
        } else if !local_engine {
            return off("Docker's bridge is not on this machine's network");
        } else if !may_change_rules() {
            return off("it needs root and nftables");
        } else {
            let Ok(mut taken) = machine_routes() else { return off("it needs iproute2 to choose a range") };
            let services = overlay.config.services.cluster_ip_range.split(',');
            taken.extend(services.filter_map(|range| range.trim().parse::<Ipv4Net>().ok()));
            let Some(chosen) = choose(&taken) else {
                return off("this machine's routes leave no range free (set podNetworks in --config)");
            };
            remembered::write(&path, &chosen.0)?;
            chosen
        };
        overlay.config.pod_networks = PodNetworksConfig {
            cluster_cidrs: vec![range.to_string()],
            vxlan_port: PORT_BASE + u16::from(range.network().octets()[1]),
            ..PodNetworksConfig::vxlan()
        };
        Ok(Self { off_because: None, _reservation: Some(reservation) })
    }
}

/// Whether agents will be able to program the machine's packet filter.
pub fn may_change_rules() -> bool {
    nix::unistd::geteuid().is_root()
        && Run::new(Command::new("nft").args(["list", "tables"]), NFT_TIMEOUT).output_blocking().is_ok()
}

/// Reserves a free range. It is a random one, as stopped clusters hold no reservation.
fn choose(taken: &[Ipv4Net]) -> Option<(Ipv4Net, UnixDatagram)> {
    let mut ranges: Vec<Ipv4Net> =
        OCTETS.map(|octet| Ipv4Net::new_assert(Ipv4Addr::new(10, octet, 0, 0), 16)).collect();
    ranges.shuffle(&mut rand::rng());
    ranges.into_iter().filter(|range| !overlaps(*range, taken)).find_map(|range| Some((range, reserve(range)?)))
}

/// An abstract socket is a lock with the scope of a routing table, and ends with its process.
fn reserve(range: Ipv4Net) -> Option<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("barque-dev-pods-{range}")).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_avoids_routes_and_other_clusters() {
        let routes: [Ipv4Net; 1] = ["10.128.0.0/10".parse().unwrap()];
        let (range, _reservation) = choose(&routes).unwrap();
        assert!(range.network().octets()[1] >= 192, "{range}");
        assert!(reserve(range).is_none());
        assert!(choose(&["10.0.0.0/8".parse().unwrap()]).is_none());
    }
}
