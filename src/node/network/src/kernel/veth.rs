//! A Pod's interface: one end of a veth pair, with single addresses and a default
//! route to the node. There is no bridge, so all of a Pod's traffic is routed and
//! passes the node's rules.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::AsRawFd as _;
use std::path::Path;

use ipnet::IpNet;
use nix::sched::{CloneFlags, setns};
use rtnetlink::packet_route::link::{InfoData, InfoVeth};
use rtnetlink::{LinkUnspec, LinkVeth, NeighbourMessageBuilder};

use super::netlink::{Netlink, Route, failed};
use super::sysctl;
use crate::NetworkError;
use crate::attachments::Attachment;
use crate::topology::{Plan, gateway};

/// Name of the interface within a Pod.
pub const INTERFACE: &str = "eth0";
/// Set explicitly, or udev would change it after the Pod has learnt it.
const HOST_MAC: [u8; 6] = [0x0e, 0xba, 0, 0, 0, 1];
/// The kernel needs a link-local address to resolve a neighbour for forwarded
/// packets, and its own is unusable until duplicate address detection ends.
const HOST_LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
/// It is down in a namespace that Docker has not created.
const LOOPBACK: &str = "lo";

/// Brings up the loopback interface of a sandbox that a CNI plugin connects.
pub(crate) async fn bring_loopback_up(netns: &Path) -> Result<(), NetworkError> {
    let netns = File::open(netns).map_err(NetworkError::system("open the sandbox's network namespace"))?;
    bring_up(&enter(netns, false).await?, LOOPBACK).await.map(drop)
}

/// Creates and configures both ends.
pub async fn create(host: &Netlink, plan: &Plan, attachment: &Attachment, netns: &Path) -> Result<(), NetworkError> {
    let netns = File::open(netns).map_err(NetworkError::system("open the sandbox's network namespace"))?;
    let name = attachment.interface();
    let inner = LinkUnspec::new_with_name(INTERFACE).mtu(plan.pod_mtu).setns_by_fd(netns.as_raw_fd()).build();
    let pair = LinkVeth::new(&name, INTERFACE).set_info_data(InfoData::Veth(vec![InfoVeth::Peer(inner)]));
    let pair = pair.mtu(plan.pod_mtu).address(HOST_MAC.to_vec()).build();
    host.handle.link().add(pair).execute().await.map_err(failed(format!("create {name}")))?;
    configure_host(host, plan, attachment).await?;

    let pod = enter(netns, attachment.addresses.iter().any(IpAddr::is_ipv6)).await?;
    bring_up(&pod, LOOPBACK).await?;
    let index = bring_up(&pod, INTERFACE).await?;
    for (address, gateway) in with_gateways(plan, attachment) {
        pod.add_address(index, address, |_| ()).await?;
        pod.put_route(&Route::on(index, gateway.into())).await?;
        pod.put_route(&Route { gateway: Some(gateway), ..Route::on(index, IpNet::new_assert(address, 0).trunc()) })
            .await?;
        // Multicast, which neighbour discovery needs, starts up to a second later.
        let neighbour =
            NeighbourMessageBuilder::new().ifindex(index).destination(gateway).link_layer_address(&HOST_MAC);
        let request = pod.handle.neighbour().replace(neighbour.build());
        request.execute().await.map_err(failed("add the gateway as a neighbour"))?;
    }
    // Reading a link makes the kernel process its pending carrier change.
    pod.link(INTERFACE).await?;
    host.link(&name).await.map(drop)
}

/// Sets the sysctls of the host's end. Idempotent.
pub fn set_sysctls(attachment: &Attachment) -> Result<(), NetworkError> {
    let name = attachment.interface();
    let ipv6 = attachment.addresses.iter().any(IpAddr::is_ipv6);
    let disable_ipv6 = format!("ipv6/conf/{name}/disable_ipv6");
    if ipv6 || sysctl::get(&disable_ipv6).is_some() {
        // A Pod must not become the node's router.
        sysctl::set(&format!("ipv6/conf/{name}/accept_ra"), 0)?;
        sysctl::set(&disable_ipv6, (!ipv6).into())?;
    }
    // For host ports at 127.0.0.1.
    sysctl::set(&format!("ipv4/conf/{name}/route_localnet"), (!attachment.host_ports.is_empty()).into())?;
    sysctl::forward_from(&name)
}

/// Configures the host's end. Idempotent.
pub async fn configure_host(host: &Netlink, plan: &Plan, attachment: &Attachment) -> Result<(), NetworkError> {
    set_sysctls(attachment)?;
    let index = bring_up(host, &attachment.interface()).await?;
    if attachment.addresses.iter().any(IpAddr::is_ipv6) {
        host.add_address(index, HOST_LINK_LOCAL.into(), |_| ()).await?;
    }
    for (address, gateway) in with_gateways(plan, attachment) {
        host.add_address(index, gateway, |_| ()).await?;
        host.put_route(&Route::on(index, address.into())).await?;
    }
    Ok(())
}

fn with_gateways(plan: &Plan, attachment: &Attachment) -> Vec<(IpAddr, IpAddr)> {
    let range = |address: &IpAddr| plan.pod_cidrs.iter().find(|range| range.contains(address));
    attachment.addresses.iter().filter_map(|address| Some((*address, gateway(range(address)?)))).collect()
}

async fn bring_up(netlink: &Netlink, name: &str) -> Result<u32, NetworkError> {
    let index = netlink.index(name).await?;
    let request = netlink.handle.link().set(LinkUnspec::new_with_ifindex(index).up().build());
    request.execute().await.map_err(failed(format!("bring {name} up")))?;
    Ok(index)
}

/// Connects to a network namespace, from a thread that ends afterwards.
async fn enter(netns: File, ipv6: bool) -> Result<Netlink, NetworkError> {
    let failed = || NetworkError::system("enter the sandbox's network namespace");
    let runtime = tokio::runtime::Handle::current();
    let open = move || {
        setns(netns, CloneFlags::CLONE_NEWNET).map_err(|errno| failed()(errno.into()))?;
        if ipv6 {
            // Docker disables IPv6 in a sandbox that has no IPv6 network.
            sysctl::set("ipv6/conf/all/disable_ipv6", 0)?;
            sysctl::set(&format!("ipv6/conf/{INTERFACE}/disable_ipv6"), 0)?;
        }
        let _context = runtime.enter();
        Netlink::open()
    };
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(open()))).map_err(failed())?;
    receiver.await.map_err(|error| failed()(io::Error::other(error)))?
}
