//! What is wrong with a node's machine that the agent cannot repair. The Node's
//! condition and `barque doctor` report the same [`Problem`]s.

mod firewalls;
pub mod listeners;

use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::packet_route::link::LinkFlags;

pub(crate) use self::firewalls::foreign_firewalls;
pub use self::firewalls::{DenyingTable, denying_tables};
use crate::NetworkError;
use crate::external::ExternalTraffic;
use crate::kernel::netlink::{Netlink, address_of};
use crate::kernel::{routes, routing_rules, sysctl};
use crate::records::PeerState;
use crate::topology::{Host, Topology, gateway};

/// A fault of the machine that breaks some of the node's traffic.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The interface with the node's address does not work.
    #[error("{0}, which has the node's address, is down or has no carrier")]
    LinkDown(String),
    /// The agent enables forwarding only for the Pod network.
    #[error("IP forwarding is off")]
    NoForwarding,
    /// The agent could not add a route to this Service range.
    #[error("there is no route to the Service range {0}, so the node and its hostNetwork Pods cannot use cluster IPs")]
    NoServiceRoute(IpNet),
    /// Cluster IPs may hide real machines.
    #[error("the Service range overlaps a host network ({0})")]
    ServiceOverlap(String),
    /// Another machine's node reports an address that this machine has too.
    #[error("node {node} is another machine, but its address {address} is also on this one")]
    SharedAddress {
        /// The other node.
        node: String,
        /// Its `InternalIP`.
        address: IpAddr,
    },
    /// `externalTraffic.interfaces` has an entry that matches nothing.
    #[error("externalTraffic.interfaces has {0}, which matches no interface")]
    MissingInterface(String),
    /// Another program's nftables table, by family and name. An accept elsewhere does not override it.
    #[error("the firewall in the nftables table `{0}` denies by default and has no rule for Pods")]
    Firewall(String),
    /// Another program's routing rule, such as a VPN's, comes before Barque's routes.
    #[error("a routing rule sends the traffic for {to} to table {table}, and so to {interface}")]
    Diverted {
        /// A Pod range, or another node.
        to: IpNet,
        /// The routing table's id.
        table: u32,
        /// Where that leads.
        interface: String,
    },
}

impl Problem {
    /// What the administrator should do.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::LinkDown(_) => "check the link, or set the agent's option address to that of another interface",
            Self::NoForwarding => "set net.ipv4.ip_forward=1",
            Self::NoServiceRoute(_) => "enable that address family on the node's interface, or add a route",
            Self::ServiceOverlap(_) => "renumber or remove that network",
            Self::SharedAddress { .. } => "set each agent's option address to one that the other machines reach",
            Self::MissingInterface(_) => "correct the name, or create the interface",
            Self::Diverted { .. } => {
                "find the rule with `ip rule`, and exclude the cluster's addresses from that VPN or table"
            }
            Self::Firewall(_) => {
                "begin its input and forward chains with `meta mark & 0x1000 != 0 accept`; \
                 with firewalld, add the interface bq+ to the trusted zone"
            }
        }
    }
}

/// Examines this machine as the node `node` with the address `address`. Changes nothing.
pub async fn examine(
    node: &str,
    address: Option<IpAddr>,
    topology: &Topology,
    external: &ExternalTraffic,
) -> Result<Vec<Problem>, NetworkError> {
    let netlink = Netlink::open()?;
    let host = netlink.host().await?;
    let mut problems = Observed::read(&netlink, host, address, topology).await?.problems(node, topology, external);
    problems.extend(foreign_firewalls(topology).await?);
    Ok(problems)
}

async fn diverted(netlink: &Netlink, host: &Host, to: IpNet) -> Result<Option<Problem>, NetworkError> {
    let Some((table, index)) = routing_rules::diversion(netlink, to.addr()).await? else { return Ok(None) };
    let interface = host.interfaces.iter().find(|it| it.index == index);
    Ok(interface.map(|interface| Problem::Diverted { to, table, interface: interface.name.clone() }))
}

/// The routing rule, if any, that takes the traffic for a peer away from the interface with the node's `own` address.
pub async fn diverted_peer(own: IpAddr, peer: IpAddr) -> Option<Problem> {
    let netlink = Netlink::open().ok()?;
    let mut host = netlink.host().await.ok()?;
    let uplink = host.interface_with(own)?.index;
    host.interfaces.retain(|it| it.index != uplink);
    diverted(&netlink, &host, peer.into()).await.ok()?
}

/// The state of the machine, apart from its firewalls.
#[derive(Debug)]
pub(crate) struct Observed {
    host: Host,
    /// Including those that agents added.
    addresses: Vec<IpAddr>,
    dead_uplink: Option<String>,
    forwards: bool,
    /// Service ranges without a route.
    unrouted: Vec<IpNet>,
    diversions: Vec<Problem>,
}

impl Observed {
    pub async fn read(
        netlink: &Netlink,
        host: Host,
        address: Option<IpAddr>,
        topology: &Topology,
    ) -> Result<Self, NetworkError> {
        let mut dead_uplink = None;
        if let Some(uplink) = address.and_then(|address| host.interface_with(address))
            && let Some(link) = netlink.link(&uplink.name).await?
            && !link.header.flags.contains(LinkFlags::LowerUp)
        {
            dead_uplink = Some(uplink.name.clone());
        }
        let addresses = netlink.addresses().await?.iter().filter_map(address_of).map(|it| it.addr()).collect();
        let unrouted = topology.rejected_ranges(&host).into_iter().filter(|range| !routes::is_routed(range)).collect();
        let forwards = sysctl::get("ipv4/ip_forward") != Some(0);
        let mut diversions = Vec::new();
        if topology.is_enabled() {
            for range in &topology.settings.cluster_cidrs {
                diversions.extend(diverted(netlink, &host, *range).await?);
            }
        }
        Ok(Self { host, addresses, dead_uplink, forwards, unrouted, diversions })
    }

    pub fn problems(self, node: &str, topology: &Topology, external: &ExternalTraffic) -> Vec<Problem> {
        let Self { mut host, addresses, dead_uplink, forwards, unrouted, diversions: mut problems } = self;
        // A cluster on one machine may use the address of a bridge without ports.
        let needs_uplink = topology.peers.iter().any(|peer| host.interface_with(peer.address).is_none());
        problems.extend(dead_uplink.filter(|_| needs_uplink).map(Problem::LinkDown));
        problems.extend((!forwards).then_some(Problem::NoForwarding));
        problems.extend(unrouted.into_iter().map(Problem::NoServiceRoute));

        // An administrator may route the Service range on purpose.
        host.routes.clear();
        let overlaps = topology.settings.service_cidrs.iter().filter_map(|range| host.overlap(range, &[]));
        problems.extend(overlaps.map(Problem::ServiceOverlap));

        // A working agent on this machine has put its Pods' gateway on the loopback device.
        let is_elsewhere = |range: &IpNet| range.addr().is_ipv4() && !addresses.contains(&gateway(range));
        let own = topology.peer(node);
        let twin = topology.peers.iter().find(|peer| {
            peer.name != node
                && peer.state == PeerState::Up
                && !peer.address.is_loopback()
                && host.interface_with(peer.address).is_some()
                && topology.may_share_machine(own, peer)
                && topology.ranges_of(peer).iter().any(is_elsewhere)
        });
        problems.extend(twin.map(|peer| Problem::SharedAddress { node: peer.name.clone(), address: peer.address }));

        for pattern in &external.interfaces {
            if !host.interfaces.iter().any(|interface| pattern.matches(&interface.name)) {
                problems.push(Problem::MissingInterface(pattern.to_string()));
            }
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::topology::Interface;

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    /// The problems of node `a`, which shares its machine with node `b`.
    fn problems(edit: impl FnOnce(&mut Observed)) -> Vec<String> {
        let peer = |name: &str, address: &str, range: &str| json!({"name": name, "address": address, "podCidrs": [range], "state": "up"});
        let topology: Topology = serde_json::from_value(json!({
            "settings": {"backend": "vxlan", "clusterCidrs": ["10.244.0.0/16"], "serviceCidrs": ["10.96.0.0/16"]},
            "peers": [
                peer("a", "10.0.2.15", "10.244.0.0/24"),
                peer("b", "10.0.2.15", "10.244.1.0/24"),
                peer("c", "10.0.2.16", "10.244.2.0/24"),
            ],
        }))
        .unwrap();
        let external: ExternalTraffic = serde_json::from_value(json!({"interfaces": ["eth*"]})).unwrap();
        let eth0 = Interface { index: 2, name: "eth0".into(), mtu: 1500, addresses: vec![net("10.0.2.15/24")] };
        let mut observed = Observed {
            host: Host { interfaces: vec![eth0], routes: vec![net("10.96.0.0/16")] },
            addresses: vec![[10, 244, 1, 1].into()],
            dead_uplink: None,
            forwards: true,
            unrouted: Vec::new(),
            diversions: Vec::new(),
        };
        edit(&mut observed);
        observed.problems("a", &topology, &external).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_fault_of_the_machine_is_named() {
        assert_eq!(problems(|_| ()), Vec::<String>::new());
        for (found, expected) in [
            (problems(|it| it.dead_uplink = Some("eth0".into())), "eth0, which has the node's address, is down"),
            (problems(|it| it.forwards = false), "forwarding is off"),
            (problems(|it| it.unrouted.push(net("10.96.0.0/16"))), "no route to the Service range 10.96.0.0/16"),
            (problems(|it| it.host.interfaces[0].addresses.push(net("10.96.3.1/24"))), "10.96.3.1/24 of eth0"),
            (problems(|it| it.addresses.clear()), "node b is another machine, but its address 10.0.2.15"),
            (problems(|it| it.host.interfaces[0].name = "ens3".into()), "has eth*, which matches no interface"),
        ] {
            assert!(found.len() == 1 && found[0].contains(expected), "{expected}: {found:?}");
        }
    }
}
