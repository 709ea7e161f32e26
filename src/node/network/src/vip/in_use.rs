//! Finds out whether another machine has an address, before it becomes a virtual IP.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

use rtnetlink::packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState};
use rtnetlink::packet_route::route::{RouteAddress, RouteAttribute};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::interfaces::refusal;
use crate::NetworkError;
use crate::kernel::netlink::{Netlink, dump};

/// Any port makes the kernel resolve the address. This is that of `discard`.
const PORT: u16 = 9;
/// Allows for one lost ARP request.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_200);

/// The next hops of this machine's routes.
pub async fn gateways() -> Result<Vec<IpAddr>, NetworkError> {
    let routes = Netlink::open()?.all_routes().await?;
    let found = routes.iter().flat_map(|route| &route.attributes).filter_map(|attribute| match attribute {
        RouteAttribute::Gateway(RouteAddress::Inet(address)) => Some(IpAddr::V4(*address)),
        RouteAttribute::Gateway(RouteAddress::Inet6(address)) => Some(IpAddr::V6(*address)),
        _ => None,
    });
    Ok(found.collect())
}

fn is_reachable(neighbour: &NeighbourMessage, address: IpAddr) -> bool {
    let is_it = |attribute: &NeighbourAttribute| match attribute {
        NeighbourAttribute::Destination(NeighbourAddress::Inet(found)) => address == *found,
        NeighbourAttribute::Destination(NeighbourAddress::Inet6(found)) => address == *found,
        _ => false,
    };
    neighbour.header.state == NeighbourState::Reachable && neighbour.attributes.iter().any(is_it)
}

/// Fails if an address on one of this machine's subnets is a gateway, or a machine responds at it.
/// One that is off cannot be found.
pub async fn check_unused(address: IpAddr) -> Result<(), NetworkError> {
    if gateways().await?.contains(&address) {
        return Err(refusal(address, "it is this machine's gateway"));
    }
    if address.is_loopback() {
        return Ok(());
    }
    let responds = match timeout(PROBE_TIMEOUT, TcpStream::connect((address, PORT))).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => true,
        // A firewall drops the connection, but not ARP.
        _ => {
            let netlink = Netlink::open()?;
            let all = dump("neighbours", || netlink.handle.neighbour().dump().execute()).await?;
            all.iter().any(|neighbour| is_reachable(neighbour, address))
        }
    };
    if responds { Err(refusal(address, "another machine responds at it")) } else { Ok(()) }
}
