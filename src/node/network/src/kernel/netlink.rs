//! Links, addresses and routes, through `rtnetlink`.

use std::future::ready;
use std::io;
use std::net::IpAddr;
use std::sync::Once;
use std::time::Duration;

use barque_model::backoff::Backoff;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use ipnet::IpNet;
use nix::errno::Errno;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage};
use rtnetlink::packet_route::link::{LinkAttribute, LinkMessage};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::proto::NetlinkProtoError;
use rtnetlink::{AddressMessageBuilder, Handle, RouteMessageBuilder};
use tokio_util::task::AbortOnDropHandle;

use crate::NetworkError;
use crate::topology::{Host, Interface, POD_PREFIX, TUNNEL_PREFIX};

/// Marks Barque's routes: `ip route show proto 98`. Unassigned in `rtnetlink.h`.
const PROTOCOL: RouteProtocol = RouteProtocol::Other(98);
/// How often a table that keeps changing is read before that counts as a failure.
const DUMP_ATTEMPTS: u32 = 40;
const DUMP_BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(25));

/// A route of the main table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub to: IpNet,
    /// The interface's index; `None` for an `unreachable` route.
    pub interface: Option<u32>,
    /// Taken to be on the link.
    pub gateway: Option<IpAddr>,
    pub source: Option<IpAddr>,
    pub metric: u32,
}

impl Route {
    /// A route out of an interface, without a gateway.
    pub fn on(interface: u32, to: IpNet) -> Self {
        // IPv6 would replace a metric of 0 with its default.
        Self { to, interface: Some(interface), gateway: None, source: None, metric: 1 }
    }

    fn message(&self) -> RouteMessage {
        let mut route = RouteMessageBuilder::<IpAddr>::new_static().protocol(PROTOCOL).priority(self.metric);
        route = match (self.interface, self.gateway) {
            (None, _) => route.kind(RouteType::Unreachable),
            (Some(index), None) => route.output_interface(index).scope(RouteScope::Link),
            // IPv6 refuses `onlink` if another route covers the gateway.
            (Some(index), Some(IpAddr::V6(_))) => route.output_interface(index),
            (Some(index), Some(IpAddr::V4(_))) => route.output_interface(index).onlink(),
        };
        let mut message = route.build();
        message.header.address_family =
            if self.to.addr().is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
        message.header.destination_prefix_length = self.to.prefix_len();
        message.attributes.push(RouteAttribute::Destination(self.to.addr().into()));
        message.attributes.extend(self.gateway.map(|address| RouteAttribute::Gateway(address.into())));
        message.attributes.extend(self.source.map(|address| RouteAttribute::PrefSource(address.into())));
        message
    }

    /// `None` for a default route.
    fn parse(message: &RouteMessage) -> Option<Self> {
        let ip = |address: &RouteAddress| match address {
            RouteAddress::Inet(address) => Some(IpAddr::V4(*address)),
            RouteAddress::Inet6(address) => Some(IpAddr::V6(*address)),
            _ => None,
        };
        let (mut to, mut interface, mut gateway, mut source, mut metric) = (None, None, None, None, 0);
        for attribute in &message.attributes {
            match attribute {
                RouteAttribute::Destination(address) => to = ip(address),
                RouteAttribute::Oif(index) if message.header.kind == RouteType::Unicast => interface = Some(*index),
                RouteAttribute::Gateway(address) => gateway = ip(address),
                RouteAttribute::PrefSource(address) => source = ip(address),
                RouteAttribute::Priority(priority) => metric = *priority,
                _ => {}
            }
        }
        Some(Self {
            to: IpNet::new(to?, message.header.destination_prefix_length).ok()?,
            interface,
            gateway,
            source,
            metric,
        })
    }
}

/// Turns the failure of a request into an error that says what was attempted.
pub fn failed(action: impl Into<String>) -> impl FnOnce(rtnetlink::Error) -> NetworkError {
    move |error| {
        NetworkError::system(action)(match error {
            rtnetlink::Error::NetlinkError(message) => message.to_io(),
            other => io::Error::other(other),
        })
    }
}

/// Reads a whole table of the kernel, and starts again if the table changed meanwhile.
pub async fn dump<T, S>(what: &str, request: impl Fn() -> S) -> Result<Vec<T>, NetworkError>
where
    S: Stream<Item = Result<T, rtnetlink::Error>>,
{
    // A socket is busy until the rest of an interrupted dump has been read.
    let is_transient = |error: &rtnetlink::Error| match error {
        rtnetlink::Error::NetlinkError(message) => message.to_io().kind() == io::ErrorKind::ResourceBusy,
        other => matches!(other, rtnetlink::Error::IncompleteDump),
    };
    // Another program's entry that the library cannot decode must not stop the node's network.
    let is_kept = |entry: &Result<T, rtnetlink::Error>| match entry {
        Err(rtnetlink::Error::NetlinkProtoError(error @ NetlinkProtoError::MalformedMessage { .. })) => {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| tracing::warn!(%error, "cannot decode one of the kernel's {what}; it is ignored"));
            false
        }
        _ => true,
    };
    let mut attempt = 1;
    loop {
        match request().filter(|entry| ready(is_kept(entry))).try_collect().await {
            Err(error) if is_transient(&error) && attempt < DUMP_ATTEMPTS => {}
            result => return result.map_err(failed(format!("list {what}"))),
        }
        tokio::time::sleep(DUMP_BACKOFF.delay(attempt - 1)).await;
        attempt += 1;
    }
}

/// The message that gives an interface a single address, usable at once.
pub fn single_address(index: u32, address: IpAddr) -> AddressMessage {
    let length = IpNet::from(address).prefix_len();
    let mut message = AddressMessageBuilder::<IpAddr>::new().ifindex(index).address(address, length).build();
    message.header.flags.set(AddressHeaderFlags::NoDad, address.is_ipv6());
    message
}

/// Treats one error code as success.
pub fn unless(errno: Errno, result: Result<(), NetworkError>) -> Result<(), NetworkError> {
    result.or_else(|error| if error.is(errno) { Ok(()) } else { Err(error) })
}

/// The local address of an address message, with its prefix length.
pub fn address_of(message: &AddressMessage) -> Option<IpNet> {
    let mut found = None;
    for attribute in &message.attributes {
        match attribute {
            AddressAttribute::Local(address) => found = Some(*address),
            AddressAttribute::Address(address) => found = found.or(Some(*address)),
            _ => {}
        }
    }
    IpNet::new(found?, message.header.prefix_len).ok()
}

/// Whether an address is a virtual IP: a single one, deprecated, with a lifetime.
pub fn is_virtual_ip(message: &AddressMessage) -> bool {
    let flags = message.header.flags;
    flags.contains(AddressHeaderFlags::Deprecated)
        && !flags.contains(AddressHeaderFlags::Permanent)
        && address_of(message).is_some_and(|it| it.prefix_len() == it.max_prefix_len())
}

/// A connection to the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct Netlink {
    pub handle: Handle,
    _connection: AbortOnDropHandle<Result<(), NetlinkProtoError>>,
}

impl Netlink {
    pub fn open() -> Result<Self, NetworkError> {
        let (connection, handle, _) =
            rtnetlink::new_connection().map_err(NetworkError::system("open a netlink socket"))?;
        Ok(Self { handle, _connection: AbortOnDropHandle::new(tokio::spawn(connection)) })
    }

    pub async fn link(&self, name: &str) -> Result<Option<LinkMessage>, NetworkError> {
        let found = self.handle.link().dump().match_name(name).execute().try_collect::<Vec<_>>().await;
        match found.map_err(failed(format!("look up {name}"))) {
            Err(error) if error.is(Errno::ENODEV) => Ok(None),
            found => Ok(found?.pop()),
        }
    }

    /// The index of a link that must exist.
    pub async fn index(&self, name: &str) -> Result<u32, NetworkError> {
        let missing = || NetworkError::system(format!("look up {name}"))(Errno::ENODEV.into());
        Ok(self.link(name).await?.ok_or_else(missing)?.header.index)
    }

    pub async fn delete_link(&self, name: &str) -> Result<(), NetworkError> {
        let Some(link) = self.link(name).await? else { return Ok(()) };
        let deleted = self.handle.link().del_ifindex(link.header.index).execute().await;
        unless(Errno::ENODEV, deleted.map_err(failed(format!("delete {name}"))))
    }

    pub async fn addresses(&self) -> Result<Vec<AddressMessage>, NetworkError> {
        dump("addresses", || self.handle.address().dump().execute()).await
    }

    /// Adds a single address, usable at once. `edit` may amend the request.
    pub async fn add_address(
        &self,
        index: u32,
        address: IpAddr,
        edit: impl FnOnce(&mut AddressMessage),
    ) -> Result<(), NetworkError> {
        let mut message = single_address(index, address);
        edit(&mut message);
        let request = self.handle.address().add(message);
        unless(Errno::EEXIST, request.execute().await.map_err(failed(format!("add the address {address}"))))
    }

    /// The IPv4 and IPv6 routes of all tables.
    pub async fn all_routes(&self) -> Result<Vec<RouteMessage>, NetworkError> {
        let mut routes = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            routes.extend(dump("routes", || self.handle.route().dump().match_family(family).execute()).await?);
        }
        Ok(routes)
    }

    /// Barque's routes, or else those that others added by hand or by a daemon.
    pub async fn routes(&self, ours: bool) -> Result<Vec<Route>, NetworkError> {
        let all = self.all_routes().await?;
        let wanted = all.iter().filter(|RouteMessage { header, .. }| {
            header.table == RouteHeader::RT_TABLE_MAIN
                && header.protocol != RouteProtocol::Kernel
                && (header.protocol == PROTOCOL) == ours
        });
        Ok(wanted.filter_map(Route::parse).collect())
    }

    /// Adds a route, or replaces the one with its destination and metric.
    pub async fn put_route(&self, route: &Route) -> Result<(), NetworkError> {
        let request = self.handle.route().replace(route.message());
        request.execute().await.map_err(failed(format!("add the route to {}", route.to)))
    }

    pub async fn delete_route(&self, route: &Route) -> Result<(), NetworkError> {
        let deleted = self.handle.route().del(route.message()).execute().await;
        unless(Errno::ESRCH, deleted.map_err(failed(format!("delete the route to {}", route.to))))
    }

    /// The machine's network, without what Barque set up.
    pub async fn host(&self) -> Result<Host, NetworkError> {
        let mut addresses = self.addresses().await?;
        let is_ours = |it: &AddressAttribute| matches!(it, AddressAttribute::Label(label) if label.starts_with("lo:bq") || label.starts_with(POD_PREFIX));
        addresses.retain(|address| !address.attributes.iter().any(is_ours) && !is_virtual_ip(address));
        let links = dump("interfaces", || self.handle.link().dump().execute()).await?;
        let interfaces = links.into_iter().map(|link| {
            let index = link.header.index;
            let addresses = addresses.iter().filter(|it| it.header.index == index).filter_map(address_of).collect();
            let mut interface = Interface { index, addresses, ..Interface::default() };
            for attribute in link.attributes {
                match attribute {
                    LinkAttribute::IfName(name) => interface.name = name,
                    LinkAttribute::Mtu(mtu) => interface.mtu = mtu,
                    _ => {}
                }
            }
            interface
        });
        let interfaces =
            interfaces.filter(|it| !it.name.starts_with(POD_PREFIX) && !it.name.starts_with(TUNNEL_PREFIX));
        let interfaces = interfaces.collect();
        let routes = self.routes(false).await?.iter().filter(|it| it.interface.is_some()).map(|it| it.to).collect();
        Ok(Host { interfaces, routes })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn an_interrupted_dump_is_repeated_and_never_returned_in_part() {
        for (interruptions, expected) in [(0, Some(vec![1, 2])), (3, Some(vec![1, 2])), (DUMP_ATTEMPTS, None)] {
            let attempts = Cell::new(0);
            let request = || {
                let is_interrupted = attempts.replace(attempts.get() + 1) < interruptions;
                stream::iter([Ok(1), if is_interrupted { Err(rtnetlink::Error::IncompleteDump) } else { Ok(2) }])
            };
            assert_eq!(dump("numbers", request).await.ok(), expected);
        }
    }
}
