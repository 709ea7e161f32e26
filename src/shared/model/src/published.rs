//! The ports that a node's userland proxy listens on, and the annotation by which a Service asks for one.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};

/// Annotation of a Service: [`Binding`]s at [`LOOPBACK`] addresses, separated by commas. Every node forwards each
/// to the Service's port with that number. Versions that do not know it publish nothing.
pub const LOOPBACK_PORTS: &str = "barque.dev/loopback-ports";
/// The addresses of `localhost`.
pub const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
const UDP: &str = "/udp";

/// A port at an address of a node. Its text, such as `127.0.0.1:80` or `[::1]:53/udp`, is a released format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Binding {
    /// The address may be a wildcard.
    pub address: SocketAddr,
    /// Otherwise it is TCP.
    pub is_udp: bool,
}

impl Binding {
    /// `None` unless `protocol` is the API's name of TCP or UDP.
    pub fn new(ip: IpAddr, port: u16, protocol: &str) -> Option<Self> {
        matches!(protocol, "TCP" | "UDP")
            .then(|| Self { address: SocketAddr::new(ip, port), is_udp: protocol == "UDP" })
    }

    /// The API's name of its protocol.
    pub fn protocol(&self) -> &'static str {
        if self.is_udp { "UDP" } else { "TCP" }
    }
}

impl fmt::Display for Binding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.address, if self.is_udp { UDP } else { "" })
    }
}

/// How a node's condition `PortsSkipped` begins the entry of a Service's loopback port. It is a released format.
pub fn skipped_entry(binding: Binding, namespace: &str, service: &str) -> String {
    format!("{binding} for Service {namespace}/{service}: ")
}

/// The entries of [`LOOPBACK_PORTS`]. Whatever is no port at a [`LOOPBACK`] address opens nothing.
pub fn loopback_ports(annotation: &str) -> impl Iterator<Item = Binding> {
    annotation.split(',').filter_map(|entry| {
        let (text, protocol) = entry.strip_suffix(UDP).map_or((entry, "TCP"), |text| (text, "UDP"));
        let address =
            text.trim().parse::<SocketAddr>().ok().filter(|it| LOOPBACK.contains(&it.ip()) && it.port() > 0)?;
        Binding::new(address.ip(), address.port(), protocol)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_annotation_opens_only_loopback() {
        let annotation = "127.0.0.1:80,0.0.0.0:1,[::]:2,127.0.0.53:3,127.0.0.1:0,127.0.0.1:4/sctp,,[::1]:53/udp";
        let found: Vec<String> = loopback_ports(annotation).map(|binding| binding.to_string()).collect();
        assert_eq!(found, ["127.0.0.1:80", "[::1]:53/udp"]);
    }
}
