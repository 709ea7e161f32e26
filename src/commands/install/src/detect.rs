//! This machine's name and addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};

use nix::net::if_::InterfaceFlags;

use crate::error::Error;

/// Interfaces of container and virtual machine networks, at which no other machine reaches this one.
const INTERNAL: [&str; 6] = ["docker", "br-", "bq", "cni", "flannel", "virbr"];

pub fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}

/// A name for master and node, from the host name.
pub fn name() -> Result<String, Error> {
    let host = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    name_from(&host).ok_or(Error::Name(host))
}

fn name_from(host: &str) -> Option<String> {
    let name = host.split('.').next()?.to_ascii_lowercase().replace('_', "-");
    (is_member_name(&name) && name != "localhost").then_some(name)
}

/// A number would be taken for a member's id.
pub fn is_member_name(name: &str) -> bool {
    barque_api::names::dns_label(name).is_empty() && !name.chars().all(|c| c.is_ascii_digit())
}

/// The addresses of all interfaces that are up, each with its interface.
pub fn addresses() -> Vec<(IpAddr, String)> {
    let up = nix::ifaddrs::getifaddrs().into_iter().flatten().filter(|it| it.flags.contains(InterfaceFlags::IFF_UP));
    up.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        Some((v4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))?, interface.interface_name))
    })
    .collect()
}

/// The address of this machine that a host name or address stands for, unless that is loopback.
pub fn own_ip(host: &str) -> Option<IpAddr> {
    let own = addresses();
    let resolved = (host, 0).to_socket_addrs().ok()?.map(|it| it.ip());
    resolved.filter(|ip| !ip.is_loopback() && own.iter().any(|it| it.0 == *ip)).min()
}

/// Whether a host is this machine. Its own name often resolves to loopback.
pub fn is_here(host: &str) -> bool {
    let host = host.trim_matches(['[', ']']);
    own_ip(host).is_some()
        || (host, 0).to_socket_addrs().is_ok_and(|mut resolved| resolved.any(|it| it.ip().is_loopback()))
}

/// The addresses that other machines may reach; IPv6 only if there is no IPv4.
pub fn candidates() -> Vec<IpAddr> {
    let is_local = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    let external = addresses()
        .into_iter()
        .filter(|(_, name)| !name.starts_with("lo") && !INTERNAL.iter().any(|it| name.starts_with(it)));
    let (v4, v6): (Vec<_>, Vec<_>) = external.map(|it| it.0).filter(|ip| !is_local(ip)).partition(IpAddr::is_ipv4);
    if v4.is_empty() { v6 } else { v4 }
}

/// The source address of the route to `server` (a URL), else of the default route, else the only one.
pub fn address(server: Option<&str>) -> Result<IpAddr, Error> {
    let targets = server.and_then(|url| reqwest::Url::parse(url).ok()?.socket_addrs(|| None).ok());
    let mut sources: Vec<IpAddr> = targets
        .into_iter()
        .flatten()
        .filter_map(|target| {
            let any: IpAddr =
                if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
            // Connecting a datagram socket sends nothing.
            let socket = UdpSocket::bind((any, 0)).ok()?;
            socket.connect(target).ok()?;
            Some(socket.local_addr().ok()?.ip())
        })
        .collect();
    sources.sort_by_key(IpAddr::is_ipv6);
    sources.push(barque_agent::node::own_address(&[]));
    if let [only] = candidates()[..] {
        sources.push(only);
    }
    sources.into_iter().find(|ip| !ip.is_loopback()).ok_or(Error::NoAddress)
}

/// The host of `host:port`, without brackets.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |parts| parts.0).trim_matches(['[', ']'])
}

/// Whether two host names or addresses differ only in spelling.
pub fn is_same_host(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other) || one.parse::<IpAddr>().is_ok_and(|ip| other.parse::<IpAddr>() == Ok(ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_become_member_names() {
        assert_eq!(name_from("Web_1.example.com").as_deref(), Some("web-1"));
        for unusable in ["", "localhost.localdomain", "10.0.0.1", "(none)"] {
            assert_eq!(name_from(unusable), None, "{unusable}");
        }
    }
}
