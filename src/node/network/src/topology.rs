//! From the cluster's nodes and this machine's interfaces to the routes between
//! nodes. Pure.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use barque_model::networks::overlap;
use barque_model::pod_network::{Backend, Settings};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::NetworkError;
use crate::records::{Peer, digest};

/// Name prefixes of the host's end of Pod interfaces, and of tunnel devices.
pub(crate) const POD_PREFIX: &str = "bqp";
pub(crate) const TUNNEL_PREFIX: &str = "bqv";
/// Bytes that VXLAN adds over IPv4 and over IPv6.
const OVERHEAD: (u32, u32) = (50, 70);
/// Smallest MTU for IPv4 and for IPv6.
const MIN_MTU: (u32, u32) = (576, 1280);
/// The uplink's MTU for a node whose address is on the loopback device.
const ETHERNET_MTU: u32 = 1500;

/// The cluster's settings and nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// The settings.
    pub settings: Settings,
    /// All nodes in the order of their names, this one included.
    pub peers: Vec<Peer>,
}

/// An interface of this machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    /// Its index.
    pub index: u32,
    /// Its name.
    pub name: String,
    /// Its MTU.
    pub mtu: u32,
    /// Its addresses with their prefix lengths.
    pub addresses: Vec<IpNet>,
}

/// This machine's network, without what Barque set up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Host {
    /// Its interfaces.
    pub interfaces: Vec<Interface>,
    /// The destinations of its unicast routes.
    pub routes: Vec<IpNet>,
}

impl Host {
    /// Describes what collides with a range, except within `exempt`. A route that
    /// is wider than the range, such as the default route, does not collide.
    pub fn overlap(&self, range: &IpNet, exempt: &[IpNet]) -> Option<String> {
        let counts = |network: &&IpNet| !exempt.iter().any(|exempt| exempt.contains(*network));
        let on_interface = self.interfaces.iter().find_map(|interface| {
            let address = interface.addresses.iter().filter(counts).find(|address| overlap(address, range))?;
            Some(format!("{range} and the address {address} of {}", interface.name))
        });
        let route = self.routes.iter().filter(counts).find(|route| range.contains(*route));
        on_interface.or_else(|| route.map(|route| format!("{range} and the route to {route}")))
    }

    pub(crate) fn interface_with(&self, address: IpAddr) -> Option<&Interface> {
        self.interfaces.iter().find(|interface| interface.addresses.iter().any(|it| it.addr() == address))
    }
}

/// Marks a cluster's devices, routes and addresses, since clusters may share a
/// machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tag(u32);

impl Tag {
    /// The tag of the cluster with this id: 24 bits, never zero.
    pub fn of(cluster: &str) -> Self {
        Self(digest(cluster.as_bytes()) as u32 & 0x00ff_ffff | 0x0080_0000)
    }

    /// The VXLAN network identifier, and the metric of routes.
    pub fn number(self) -> u32 {
        self.0
    }

    /// Name of the tunnel device.
    pub fn tunnel(self) -> String {
        format!("{TUNNEL_PREFIX}{:06x}", self.0)
    }

    /// Names of the two WireGuard devices.
    pub fn wireguard(self) -> [String; 2] {
        ['a', 'b'].map(|slot| format!("{}{slot}", self.tunnel()))
    }

    /// Label of addresses on the loopback device.
    pub fn label(self) -> String {
        format!("lo:bq{:06x}", self.0)
    }
}

/// A route to the Pods of another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRoute {
    /// The node's range.
    pub range: IpNet,
    /// The node's address.
    pub node: IpAddr,
    /// The MAC address of its tunnel device; `None` for a direct route.
    pub tunnel: Option<[u8; 6]>,
    /// The WireGuard device that carries it instead, as an index of [`Mesh::devices`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<usize>,
}

/// What this node's part of the Pod network should be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The cluster's Pod ranges.
    pub cluster_cidrs: Vec<IpNet>,
    /// This node's ranges.
    pub pod_cidrs: Vec<IpNet>,
    /// This node's address.
    pub address: IpAddr,
    /// The interface that has it.
    pub uplink: Interface,
    /// MTU of Pod interfaces.
    pub pod_mtu: u32,
    /// The tunnel device, if a route needs it.
    pub tunnel: Option<Tunnel>,
    /// Routes to nodes on other machines.
    pub routes: Vec<PeerRoute>,
    /// Present if the Pod network is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wireguard: Option<Mesh>,
}

impl Plan {
    pub(crate) fn min_mtu(&self) -> u32 {
        min_mtu(&self.pod_cidrs)
    }

    /// The WireGuard devices that should exist: none without another machine.
    pub(crate) fn devices(&self) -> Option<&Mesh> {
        self.wireguard.as_ref().filter(|_| !self.routes.is_empty())
    }

    /// Whether clear text is accepted from no other node.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.wireguard.as_ref().is_some_and(|mesh| mesh.accepted.is_empty())
            && self.routes.iter().all(|route| route.slot.is_some())
    }
}

fn min_mtu(ranges: &[IpNet]) -> u32 {
    if ranges.iter().all(|range| range.addr().is_ipv4()) { MIN_MTU.0 } else { MIN_MTU.1 }
}

/// A node's two WireGuard devices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mesh {
    /// Their names.
    pub devices: [String; 2],
    /// Their UDP ports.
    pub ports: [u16; 2],
    /// Their MTU.
    pub mtu: u32,
    /// Ranges of peers that have just switched, and may still send in clear text.
    pub accepted: Vec<IpNet>,
}

/// A VXLAN device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tunnel {
    /// Its UDP port.
    pub port: u16,
    /// Its MAC address.
    pub mac: [u8; 6],
    /// Its MTU.
    pub mtu: u32,
}

/// The address at an offset within a range.
pub(crate) fn nth(range: &IpNet, offset: u32) -> IpAddr {
    match range.network() {
        IpAddr::V4(first) => Ipv4Addr::from(u32::from(first).saturating_add(offset)).into(),
        IpAddr::V6(first) => Ipv6Addr::from(u128::from(first).saturating_add(offset.into())).into(),
    }
}

/// A node's own address within its range: its Pods' default gateway.
pub fn gateway(range: &IpNet) -> IpAddr {
    nth(range, 1)
}

/// Derived from the node's IPv4 range, so that nodes need not exchange it.
fn tunnel_mac(ranges: &[IpNet]) -> Option<[u8; 6]> {
    ranges.iter().find_map(|range| {
        let IpAddr::V4(first) = range.network() else { return None };
        let [a, b, c, d] = first.octets();
        Some([0x0e, 0xba, a, b, c, d])
    })
}

impl Topology {
    /// Whether Barque connects the nodes.
    pub fn is_enabled(&self) -> bool {
        self.settings.backend != Backend::None
    }

    /// A node by name.
    pub fn peer(&self, name: &str) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.name == name)
    }

    /// A node's ranges that lie within the cluster's.
    pub fn ranges_of(&self, peer: &Peer) -> Vec<IpNet> {
        let within = |range: &IpNet| self.settings.cluster_cidrs.iter().any(|cluster| cluster.contains(range));
        peer.pod_cidrs.iter().copied().filter(within).collect()
    }

    /// Whether a peer that has one of this machine's addresses is taken to run on it.
    /// With encryption, nodes may be at sites that use the same private addresses.
    pub(crate) fn may_share_machine(&self, own: Option<&Peer>, peer: &Peer) -> bool {
        self.settings.encryption().is_none()
            || own.is_none_or(|own| !own.dial_out && !peer.dial_out && own.external == peer.external)
    }

    /// The peers that a plan has routes to, in the order of their names, with those ranges.
    pub(crate) fn routed(&self, plan: &Plan) -> Vec<(&Peer, BTreeSet<IpNet>)> {
        let mut routes: BTreeSet<_> = plan.routes.iter().map(|route| (route.node, route.range)).collect();
        let mut routed = Vec::new();
        for peer in &self.peers {
            let ranges: BTreeSet<IpNet> =
                peer.pod_cidrs.iter().copied().filter(|range| routes.remove(&(peer.address, *range))).collect();
            if !ranges.is_empty() {
                routed.push((peer, ranges));
            }
        }
        routed
    }

    /// The Service ranges in which unknown destinations may be rejected. One that
    /// covers real networks is left out: rejecting it would cut the node off.
    pub fn rejected_ranges(&self, host: &Host) -> Vec<IpNet> {
        let is_virtual = |range: &IpNet| {
            host.overlap(range, &[]).is_none()
                && !self.settings.cluster_cidrs.iter().any(|pods| overlap(pods, range))
                && !self.peers.iter().any(|peer| range.contains(&peer.address))
        };
        self.settings.service_cidrs.iter().copied().filter(is_virtual).collect()
    }

    /// The plan for a node, before encryption. With `shares_range`, a CNI plugin or a
    /// Docker network may put addresses and routes of the node's own range on the host.
    pub fn plan(&self, node: &str, address: IpAddr, host: &Host, shares_range: bool) -> Result<Plan, NetworkError> {
        let settings = &self.settings;
        let own = self.peer(node);
        let pod_cidrs = own.map(|own| self.ranges_of(own)).unwrap_or_default();
        let mac = tunnel_mac(&pod_cidrs).ok_or(NetworkError::NoPodCidr)?;
        let exempt = if shares_range { pod_cidrs.as_slice() } else { &[] };
        if let Some(found) = settings.cluster_cidrs.iter().find_map(|range| host.overlap(range, exempt)) {
            return Err(NetworkError::Overlap(found));
        }
        let mut uplink = if address.is_loopback() {
            Interface { index: 1, name: "lo".to_owned(), mtu: ETHERNET_MTU, addresses: Vec::new() }
        } else {
            host.interface_with(address).ok_or(NetworkError::ForeignAddress(address))?.clone()
        };
        // The loopback device's MTU says nothing about the network, which may have jumbo frames.
        if uplink.name == "lo" && settings.mtu.is_none() {
            uplink.mtu = ETHERNET_MTU;
        }

        let mut routes = Vec::new();
        let mut taken: BTreeSet<IpNet> = pod_cidrs.iter().copied().collect();
        for peer in self.peers.iter().filter(|peer| peer.name != node) {
            // Agents that share a machine share its routes to their Pods.
            let is_here = peer.address.is_loopback()
                || (host.interface_with(peer.address).is_some() && self.may_share_machine(own, peer));
            let ranges = self.ranges_of(peer);
            let reachable = !is_here && peer.address.is_ipv4() == address.is_ipv4();
            let Some(mac) = tunnel_mac(&ranges).filter(|_| reachable) else { continue };
            let on_link = uplink.addresses.iter().any(|subnet| subnet.contains(&peer.address));
            for range in ranges.into_iter().filter(|range| taken.insert(*range)) {
                let direct =
                    settings.backend == Backend::Direct && on_link && range.addr().is_ipv4() == address.is_ipv4();
                routes.push(PeerRoute { range, node: peer.address, tunnel: (!direct).then_some(mac), slot: None });
            }
        }

        let tunnel_mtu = uplink.mtu.saturating_sub(if address.is_ipv4() { OVERHEAD.0 } else { OVERHEAD.1 });
        let max = if settings.backend == Backend::Direct { uplink.mtu } else { tunnel_mtu };
        let min = min_mtu(&pod_cidrs);
        let pod_mtu = settings.mtu.unwrap_or(max);
        if !(min..=max).contains(&pod_mtu) {
            return Err(NetworkError::Mtu { mtu: pod_mtu, min, max });
        }
        let tunnel = Tunnel { port: settings.vxlan_port, mac, mtu: tunnel_mtu.min(pod_mtu) };
        let tunnel = routes.iter().any(|route| route.tunnel.is_some()).then_some(tunnel);
        let cluster_cidrs = settings.cluster_cidrs.clone();
        Ok(Plan { cluster_cidrs, pod_cidrs, address, uplink, pod_mtu, tunnel, routes, wireguard: None })
    }
}
