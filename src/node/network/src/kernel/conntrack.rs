//! Deletes conntrack entries that would misdirect traffic. A UDP flow has no end,
//! so a client that keeps its port would stay with an endpoint that is gone.
//!
//! Messages: `linux/netfilter/nfnetlink_conntrack.h`.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use nix::libc::{AF_INET, AF_INET6, IPPROTO_UDP};

use super::challenge;
use super::nfnetlink::{ACK, DUMP, Socket, find, nested};
use crate::rules::{ANY_PORT, UdpTargets};

const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
/// Attributes of an entry, and of each of its two tuples.
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const ADDRESSES: u16 = 1;
const PORTS: u16 = 2;

/// A conntrack entry.
pub struct Flow {
    pub is_udp: bool,
    pub client: SocketAddr,
    /// The destination before NAT.
    pub to: SocketAddr,
    /// The destination after NAT.
    pub endpoint: SocketAddr,
}

impl Flow {
    /// Whether it leads to an endpoint that its destination no longer has.
    pub fn is_stale(&self, before: &UdpTargets, now: &UdpTargets) -> bool {
        let has_endpoint = |targets: &BTreeSet<SocketAddr>| {
            targets.contains(&self.endpoint) || targets.contains(&SocketAddr::new(self.endpoint.ip(), ANY_PORT))
        };
        self.is_udp
            && match self.targets(now) {
                Some(targets) => !has_endpoint(targets),
                None => self.targets(before).is_some_and(has_endpoint),
            }
    }

    fn targets<'a>(&self, all: &'a UdpTargets) -> Option<&'a BTreeSet<SocketAddr>> {
        let (address, port) = (self.to.ip(), self.to.port());
        // Only the host's own addresses can be bound.
        let is_local = || !address.is_loopback() && UdpSocket::bind((address, 0)).is_ok();
        let of_address = all.get(&(Some(address), ANY_PORT)).or_else(|| all.get(&(Some(address), port)));
        of_address.or_else(|| all.get(&(None, port)).filter(|_| is_local()))
    }
}

/// Deletes matching entries, off the async threads. A failure is only logged: the
/// entries also expire.
pub async fn delete(matches: impl Fn(&Flow) -> bool + Send + 'static) {
    delete_then(matches, |_| ()).await;
}

/// As [`delete`], and makes TCP clients send at once, so that those that only wait get their reset too.
pub async fn reset(matches: impl Fn(&Flow) -> bool + Send + 'static) {
    delete_then(matches, |flow| {
        if !flow.is_udp
            && let Err(error) = challenge::provoke(flow.to, flow.client)
        {
            tracing::debug!(%error, client = %flow.client, "connection is reset only when its client sends");
        }
    })
    .await;
}

async fn delete_then(matches: impl Fn(&Flow) -> bool + Send + 'static, then: fn(&Flow)) {
    let deleted = tokio::task::spawn_blocking(move || delete_now(&matches, then)).await;
    if let Err(error) = deleted.unwrap_or_else(|error| Err(io::Error::other(error))) {
        tracing::warn!(%error, "cannot delete stale conntrack entries");
    }
}

fn delete_now(matches: &dyn Fn(&Flow) -> bool, then: fn(&Flow)) -> io::Result<()> {
    let socket = Socket::open()?;
    let mut found = Vec::new();
    socket.request(GET, DUMP, 0, &[], |entry| {
        if let Some((flow, original)) = parse(entry).filter(|(flow, _)| matches(flow)) {
            found.push((flow, nested(ORIGINAL, original)));
        }
    })?;
    for (flow, original) in found {
        let family = if flow.to.is_ipv4() { AF_INET } else { AF_INET6 };
        match socket.request(DELETE, ACK, family as u8, &original, |_| ()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => then(&flow),
        }
    }
    Ok(())
}

/// The flow, and the tuple by which the kernel finds it.
fn parse(entry: &[u8]) -> Option<(Flow, &[u8])> {
    let original = find(entry, ORIGINAL)?;
    let is_udp = find(find(original, PORTS)?, 1)? == [IPPROTO_UDP as u8];
    Some((
        Flow { is_udp, client: end(original, 0)?, to: end(original, 1)?, endpoint: end(find(entry, REPLY)?, 0)? },
        original,
    ))
}

/// A tuple's source (0) or destination (1).
fn end(tuple: &[u8], side: u16) -> Option<SocketAddr> {
    let addresses = find(tuple, ADDRESSES)?;
    let address = match find(addresses, 1 + side) {
        Some(v4) => IpAddr::from(<[u8; 4]>::try_from(v4).ok()?),
        None => IpAddr::from(<[u8; 16]>::try_from(find(addresses, 3 + side)?).ok()?),
    };
    let port = find(find(tuple, PORTS)?, 2 + side)?.try_into().ok()?;
    Some(SocketAddr::new(address, u16::from_be_bytes(port)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn udp_flows_end_with_their_endpoint() {
        let at = |text: &str| text.parse::<SocketAddr>().unwrap();
        let leading = |to, endpoints: &[&str]| UdpTargets::from([(to, endpoints.iter().map(|it| at(it)).collect())]);
        let stale = |before: &UdpTargets, now: &UdpTargets| {
            [("10.96.0.7:53", "172.17.0.2:5353"), ("198.51.100.8:53", "198.51.100.8:53")].map(|(to, endpoint)| {
                Flow { is_udp: true, client: at("172.17.0.9:4000"), to: at(to), endpoint: at(endpoint) }
                    .is_stale(before, now)
            })
        };
        let service = (Some([10, 96, 0, 7].into()), 53);
        let (none, old) = (UdpTargets::new(), leading(service, &["172.17.0.2:5353", "172.17.0.3:5353"]));
        assert_eq!(stale(&none, &old), [false, false]);
        assert_eq!(stale(&old, &leading(service, &["172.17.0.3:5353"])), [true, false]);
        assert_eq!(stale(&old, &leading(service, &[])), [true, false]);
        assert_eq!(stale(&old, &none), [true, false], "the Service is gone");
        assert_eq!(stale(&none, &none), [false, false]);
        let whole = |endpoint: &str| leading((service.0, ANY_PORT), &[endpoint]);
        assert_eq!(stale(&none, &whole("172.17.0.2:0")), [false, false]);
        assert_eq!(stale(&whole("172.17.0.2:0"), &whole("172.17.0.3:0")), [true, false]);
        assert_eq!(stale(&none, &leading((None, 53), &["172.17.0.3:5353"])), [false, false], "not this node's port");
    }
}
