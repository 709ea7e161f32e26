//! Reconciles the VXLAN device and the routes to other nodes with a [`Plan`]. Only
//! what differs is written, so a restart disturbs no traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use ipnet::IpNet;
use nix::errno::Errno;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use rtnetlink::packet_route::link::{InfoData, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::{LinkUnspec, LinkVxlan, NeighbourMessageBuilder};

use super::netlink::{Netlink, Route, address_of, dump, failed, unless};
use super::{routing_rules, sysctl};
use crate::NetworkError;
use crate::topology::{Interface, PeerRoute, Plan, Tag, Tunnel, gateway};

const LOOPBACK: u32 = 1;
/// Added to a cluster's tag, it gives the metric of routes to Service ranges.
const SERVICE_METRIC: u32 = 1 << 24;

/// Puts an address on the loopback device. Host scope keeps the kernel from
/// choosing it as the source of other traffic.
pub async fn own_address(netlink: &Netlink, tag: Tag, address: Ipv4Addr) -> Result<(), NetworkError> {
    let edit = |message: &mut AddressMessage| {
        message.header.scope = AddressScope::Host;
        message.attributes.push(AddressAttribute::Label(tag.label()));
    };
    netlink.add_address(LOOPBACK, address.into(), edit).await
}

/// Removes a cluster's addresses from the loopback device: one, or all.
pub async fn remove_addresses(netlink: &Netlink, tag: Tag, only: Option<IpAddr>) -> Result<(), NetworkError> {
    for address in netlink.addresses().await? {
        let wanted = only.is_none() || only == address_of(&address).map(|it| it.addr());
        if wanted && address.attributes.contains(&AddressAttribute::Label(tag.label())) {
            let deleted = netlink.handle.address().del(address).execute().await;
            unless(Errno::EADDRNOTAVAIL, deleted.map_err(failed("delete an address")))?;
        }
    }
    Ok(())
}

/// Applies a plan; without one, removes the cluster's devices and routes.
pub async fn reconcile(netlink: &Netlink, tag: Tag, plan: Option<&Plan>) -> Result<(), NetworkError> {
    if plan.is_none_or(|plan| plan.tunnel.is_none()) {
        netlink.delete_link(&tag.tunnel()).await?;
    }
    let mut wanted = BTreeMap::new();
    if let Some(plan) = plan {
        for own in plan.pod_cidrs.iter().map(gateway) {
            if let IpAddr::V4(own) = own {
                own_address(netlink, tag, own).await?;
            }
        }
        let tunnel = match &plan.tunnel {
            Some(tunnel) => Some(ensure_tunnel(netlink, tag, plan, tunnel).await?),
            None => None,
        };
        let mut slots = Vec::new();
        if let Some(mesh) = plan.devices() {
            for name in &mesh.devices {
                slots.push(netlink.link(name).await?.map(|link| link.header.index));
            }
        }
        let metric = tag.number();
        // Unused Pod addresses must not follow the default route.
        wanted.extend(
            plan.cluster_cidrs
                .iter()
                .map(|&to| (to, Route { to, interface: None, gateway: None, source: None, metric })),
        );
        for route in &plan.routes {
            // With this source, replies to the node take the Pod network too. For
            // IPv6 the kernel picks the tunnel's address by itself.
            let source = plan.pod_cidrs.iter().map(gateway).find(|own| own.is_ipv4() && route.range.addr().is_ipv4());
            let (interface, gateway) = match route.slot {
                Some(slot) => (slots.get(slot).copied().flatten(), None),
                None if route.tunnel.is_some() => (tunnel, Some(next_hop(route))),
                None => (Some(plan.uplink.index), Some(next_hop(route))),
            };
            // Without its device, an encrypted range is unreachable like the rest of the cluster's.
            if interface.is_some() {
                wanted.insert(route.range, Route { to: route.range, interface, gateway, source, metric });
            }
        }
    }
    let (found, of_others): (BTreeSet<Route>, BTreeSet<Route>) =
        netlink.routes(true).await?.into_iter().partition(|it| it.metric == tag.number());
    let ranges = wanted.values().chain(&of_others).filter(|route| route.interface.is_none()).map(|route| route.to);
    let ranges: BTreeSet<IpNet> = ranges.collect();
    // A kernel without routing rules needs none, and a rule that is missed is found by its effect.
    if let Err(error) = routing_rules::reconcile(netlink, ranges).await {
        tracing::debug!(%error, "cannot update the routing rules");
    }
    // One bad route must not keep the others from being written.
    let mut result = Ok(());
    for route in wanted.values().filter(|route| !found.contains(route)) {
        result = result.and(netlink.put_route(route).await);
    }
    for route in found.iter().filter(|route| !wanted.contains_key(&route.to)) {
        result = result.and(netlink.delete_route(route).await);
    }
    if plan.and_then(Plan::devices).is_none() {
        for name in tag.wireguard() {
            result = result.and(netlink.delete_link(&name).await);
        }
    }
    result
}

/// Whether the machine's own programs can send to a range, by any routing table.
pub fn is_routed(range: &IpNet) -> bool {
    let any: IpAddr = if range.addr().is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // Connecting a datagram socket sends nothing.
    UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((gateway(range), 9))).is_ok()
}

/// Adds a route to each Service range that has none, and removes those to other ranges.
///
/// The kernel routes a local connection before it translates it, so it needs a route
/// that no packet takes. Without an `uplink`, only IPv4 can have one, on the loopback device.
pub async fn route_services(
    netlink: &Netlink,
    tag: Tag,
    ranges: &[IpNet],
    uplink: Option<&Interface>,
    source: IpAddr,
) -> Result<(), NetworkError> {
    let metric = tag.number() + SERVICE_METRIC;
    let mut result = Ok(());
    for route in netlink.routes(true).await? {
        if route.metric == metric && !ranges.contains(&route.to) {
            result = result.and(netlink.delete_route(&route).await);
        }
    }
    for &to in ranges.iter().filter(|range| !is_routed(range)) {
        let Some(index) = uplink.map(|it| it.index).or(to.addr().is_ipv4().then_some(LOOPBACK)) else { continue };
        let source = (source.is_ipv4() == to.addr().is_ipv4()).then_some(source);
        result = result.and(netlink.put_route(&Route { source, metric, ..Route::on(index, to) }).await);
    }
    result
}

/// In the tunnel, a next hop only selects a permanent neighbour entry.
fn next_hop(route: &PeerRoute) -> IpAddr {
    match route.tunnel {
        None => route.node,
        Some(_) if route.range.addr().is_ipv4() => route.range.network(),
        Some(mac) => {
            Ipv6Addr::from(0xfe80 << 112 | mac.iter().fold(0, |sum, byte| sum << 8 | u128::from(*byte))).into()
        }
    }
}

fn vxlan_options(link: &LinkMessage) -> impl Iterator<Item = &InfoVxlan> {
    let infos =
        link.attributes.iter().filter_map(|it| if let LinkAttribute::LinkInfo(all) = it { Some(all) } else { None });
    infos
        .flatten()
        .filter_map(|it| if let LinkInfo::Data(InfoData::Vxlan(all)) = it { Some(all) } else { None })
        .flatten()
}

/// Names the usual reasons why a VXLAN device cannot be created or brought up.
fn explain(error: NetworkError, port: u16) -> NetworkError {
    match error {
        _ if error.is(Errno::EOPNOTSUPP) => NetworkError::NoVxlan,
        _ if error.is(Errno::EADDRINUSE) => NetworkError::PortInUse(port),
        _ => error,
    }
}

async fn ensure_tunnel(netlink: &Netlink, tag: Tag, plan: &Plan, tunnel: &Tunnel) -> Result<u32, NetworkError> {
    let name = tag.tunnel();
    let builder = LinkVxlan::new(&name, tag.number()).port(tunnel.port).learning(false).address(tunnel.mac.to_vec());
    // With checksums, receivers can use GRO on the tunnel's packets.
    let wanted = match plan.address {
        IpAddr::V4(address) => builder.local(address).udp_csum(true).build(),
        IpAddr::V6(address) => builder.local6(address).build(),
    };
    let found = netlink.link(&name).await?.filter(|link| {
        link.attributes.contains(&LinkAttribute::Address(tunnel.mac.to_vec()))
            && vxlan_options(&wanted).all(|option| vxlan_options(link).any(|it| it == option))
    });
    if found.is_none() {
        netlink.delete_link(&name).await?;
        let created = netlink.handle.link().add(wanted).execute().await;
        created.map_err(|error| explain(failed(format!("create {name}"))(error), tunnel.port))?;
    }
    let index = bring_up(netlink, &name, tunnel.mtu, plan).await.map_err(|error| explain(error, tunnel.port))?;
    if plan.wireguard.is_some() {
        // A peer still sends here for a moment after its route has moved to WireGuard.
        sysctl::loosen_reverse_path(&name)?;
    }
    for family in [AddressFamily::Bridge, AddressFamily::Inet, AddressFamily::Inet6] {
        let entries = plan.routes.iter().filter_map(|route| {
            let applies =
                family == AddressFamily::Bridge || route.range.addr().is_ipv4() == (family == AddressFamily::Inet);
            let address = if family == AddressFamily::Bridge { route.node } else { next_hop(route) };
            Some((address, route.tunnel.filter(|_| applies)?))
        });
        neighbours(netlink, index, family, entries.collect()).await?;
    }
    Ok(index)
}

/// Gives a tunnel device its MTU and the node's addresses in the Pod network. Returns its index.
pub(super) async fn bring_up(netlink: &Netlink, name: &str, mtu: u32, plan: &Plan) -> Result<u32, NetworkError> {
    let index = netlink.index(name).await?;
    sysctl::forward_from(name)?;
    let is_up = |link: LinkMessage| {
        link.header.flags.contains(LinkFlags::Up) && link.attributes.contains(&LinkAttribute::Mtu(mtu))
    };
    if !netlink.link(name).await?.is_some_and(is_up) {
        let raised =
            netlink.handle.link().set(LinkUnspec::new_with_ifindex(index).mtu(mtu).up().build()).execute().await;
        raised.map_err(failed(format!("bring {name} up")))?;
    }
    for own in plan.pod_cidrs.iter().map(gateway) {
        if own.is_ipv6() {
            sysctl::set(&format!("ipv6/conf/{name}/disable_ipv6"), 0)?;
        }
        netlink.add_address(index, own, |_| ()).await?;
    }
    Ok(index)
}

/// Reconciles a device's permanent neighbours or, for the bridge family, its
/// forwarding database.
async fn neighbours(
    netlink: &Netlink,
    index: u32,
    family: AddressFamily,
    mut missing: BTreeSet<(IpAddr, [u8; 6])>,
) -> Result<(), NetworkError> {
    let neighbours = netlink.handle.neighbour();
    for mut entry in dump("neighbours", || neighbours.dump().match_family(family).execute()).await? {
        let is_permanent = family == AddressFamily::Bridge || entry.header.state == NeighbourState::Permanent;
        if entry.header.ifindex == index && is_permanent && pair(&entry).is_some_and(|pair| !missing.remove(&pair)) {
            entry.attributes.retain(|it| {
                matches!(it, NeighbourAttribute::Destination(_) | NeighbourAttribute::LinkLayerAddress(_))
            });
            unless(Errno::ENOENT, neighbours.del(entry).execute().await.map_err(failed("delete a neighbour")))?;
        }
    }
    for (address, mac) in missing {
        let flags = if family == AddressFamily::Bridge { NeighbourFlags::Own } else { NeighbourFlags::empty() };
        let entry = NeighbourMessageBuilder::new().family(family).ifindex(index).flags(flags);
        let request = neighbours.replace(entry.destination(address).link_layer_address(&mac).build());
        request.execute().await.map_err(failed(format!("add the neighbour {address}")))?;
    }
    Ok(())
}

fn pair(entry: &NeighbourMessage) -> Option<(IpAddr, [u8; 6])> {
    let (mut address, mut mac) = (None, None);
    for attribute in &entry.attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(v4)) => address = Some((*v4).into()),
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(v6)) => address = Some((*v6).into()),
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = bytes[..].try_into().ok(),
            _ => {}
        }
    }
    address.zip(mac)
}

#[cfg(test)]
mod tests {
    use rtnetlink::packet_route::link::InfoKind;

    use super::*;

    #[tokio::test]
    async fn service_ranges_get_a_route_only_while_they_are_in_use_and_have_none() {
        let isolated = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok();
        if !barque_prerequisites::check(isolated, "root") {
            return;
        }
        let (netlink, tag, source) = (Netlink::open().unwrap(), Tag::of("cluster"), Ipv4Addr::new(169, 254, 32, 1));
        netlink.handle.link().set(LinkUnspec::new_with_ifindex(LOOPBACK).up().build()).execute().await.unwrap();
        own_address(&netlink, tag, source).await.unwrap();
        let [covered, bare, wide] =
            ["10.96.0.0/16", "172.20.0.0/16", "10.0.0.0/8"].map(|it| it.parse::<IpNet>().unwrap());
        netlink.put_route(&Route::on(LOOPBACK, wide)).await.unwrap();
        let destinations =
            async || -> BTreeSet<IpNet> { netlink.routes(true).await.unwrap().iter().map(|route| route.to).collect() };
        assert!(!is_routed(&bare));

        route_services(&netlink, tag, &[covered, bare], None, source.into()).await.unwrap();
        reconcile(&netlink, tag, None).await.unwrap();
        assert!(is_routed(&bare));
        assert_eq!(destinations().await, BTreeSet::from([wide, bare]));
        route_services(&netlink, tag, &[], None, source.into()).await.unwrap();
        assert_eq!(destinations().await, BTreeSet::from([wide]));
    }

    /// The kernel treats VXLAN without its module like any unknown kind of link.
    #[tokio::test]
    async fn a_kernel_without_the_link_type_is_named_as_the_cause() {
        let isolated = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).is_ok();
        if !barque_prerequisites::check(isolated, "root") {
            return;
        }
        let mut link = LinkUnspec::new_with_name("x").build();
        link.attributes.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Other("absent".into()))]));
        let error = Netlink::open().unwrap().handle.link().add(link).execute().await.unwrap_err();
        assert!(matches!(explain(failed("create x")(error), 8472), NetworkError::NoVxlan));
    }
}
