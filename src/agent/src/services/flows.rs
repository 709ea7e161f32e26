//! Conversations over UDP that the kernel remembers. It sees no end of them: a
//! client that goes on from the same port stays with its endpoint, also when
//! that is gone. So the kernel is told to forget such conversations, as
//! kube-proxy does.
//!
//! Messages: `linux/netfilter/nfnetlink_conntrack.h`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

/// The endpoints behind each destination of datagrams; `None` stands for all
/// addresses of the host.
pub type Datagrams = BTreeMap<(Option<Ipv4Addr>, u16), BTreeSet<SocketAddrV4>>;

/// Length of what every message begins with, and of that with what those about
/// connections have in common.
const HEADER: usize = 16;
const HEADERS: usize = HEADER + 4;
/// Types of messages.
const ERROR: u16 = 2;
const DONE: u16 = 3;
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
/// Flags of requests.
const REQUEST: u16 = 0x1;
const ALL: u16 = 0x300;
/// Types of attributes: how a connection began, and how answers look.
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
/// Within these: addresses, and ports with their protocol.
const ADDRESSES: u16 = 1;
const PORTS: u16 = 2;
/// Marks an attribute that consists of others.
const NESTED: u16 = 0x8000;
/// Numbers of the protocols.
const IPV4: u8 = 2;
const UDP: u8 = 17;
/// Most that the kernel says at once.
const MAX_ANSWER: usize = 64 * 1024;

/// A conversation.
struct Flow<'a> {
    /// Whom the client means.
    to: SocketAddrV4,
    /// Who answers.
    endpoint: SocketAddrV4,
    /// How the kernel finds it.
    original: &'a [u8],
}

/// Has the kernel forget conversations with endpoints that their destination
/// does not have now, or had `before` it went. Gives how many there were.
///
/// # Errors
/// Without the right to change the host's network.
pub fn forget(before: &Datagrams, now: &Datagrams) -> io::Result<usize> {
    let kernel = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkNetFilter)?;
    send(kernel.as_raw_fd(), &message(GET, REQUEST | ALL, &[]), MsgFlags::empty())?;
    let mut stale = Vec::new();
    let mut answer = vec![0; MAX_ANSWER];
    'answers: loop {
        let length = recv(kernel.as_raw_fd(), &mut answer, MsgFlags::empty())?;
        for (kind, content) in messages(&answer[..length]) {
            match kind {
                DONE => break 'answers,
                ERROR => return Err(problem(content)),
                _ => {}
            }
            if let Some(flow) = flow(content).filter(|flow| is_stale(flow, before, now)) {
                stale.push(attribute(ORIGINAL | NESTED, flow.original));
            }
        }
    }
    for original in &stale {
        // One that has ended by itself is fine.
        send(kernel.as_raw_fd(), &message(DELETE, REQUEST, original), MsgFlags::empty())?;
    }
    Ok(stale.len())
}

fn is_stale(flow: &Flow<'_>, before: &Datagrams, now: &Datagrams) -> bool {
    match endpoints(now, flow.to) {
        Some(endpoints) => !endpoints.contains(&flow.endpoint),
        None => endpoints(before, flow.to).is_some_and(|endpoints| endpoints.contains(&flow.endpoint)),
    }
}

fn endpoints(all: &Datagrams, to: SocketAddrV4) -> Option<&BTreeSet<SocketAddrV4>> {
    // Only the host's own addresses can be listened at.
    let is_of_host = |ip: Ipv4Addr| !ip.is_loopback() && UdpSocket::bind((ip, 0)).is_ok();
    let of_address = all.get(&(Some(*to.ip()), to.port()));
    of_address.or_else(|| all.get(&(None, to.port())).filter(|_| is_of_host(*to.ip())))
}

/// What went wrong, as the kernel says it.
fn problem(content: &[u8]) -> io::Error {
    let code = content.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
    io::Error::from_raw_os_error(-code)
}

fn message(kind: u16, flags: u16, content: &[u8]) -> Vec<u8> {
    let length = (HEADERS + content.len()) as u32;
    let mut out = length.to_ne_bytes().to_vec();
    out.extend(kind.to_ne_bytes());
    out.extend(flags.to_ne_bytes());
    // No number, from no particular port.
    out.extend([0; 8]);
    out.extend([IPV4, 0, 0, 0]);
    out.extend(content);
    out
}

/// The types of messages, and what comes after their header.
fn messages(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = u32::from_ne_bytes(*rest.first_chunk()?) as usize;
        let kind = u16::from_ne_bytes(*rest.get(4..)?.first_chunk()?);
        let content = rest.get(HEADER..length)?;
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, content))
    })
}

fn attribute(kind: u16, content: &[u8]) -> Vec<u8> {
    let length = (4 + content.len()) as u16;
    let mut out = length.to_ne_bytes().to_vec();
    out.extend(kind.to_ne_bytes());
    out.extend(content);
    out.resize(out.len().next_multiple_of(4), 0);
    out
}

/// What the first attribute of a type holds.
fn part(mut rest: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(*rest.first_chunk()?));
        let kind = u16::from_ne_bytes(*rest.get(2..)?.first_chunk()?);
        let content = rest.get(4..length)?;
        if kind & !NESTED == wanted {
            return Some(content);
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}

fn flow(content: &[u8]) -> Option<Flow<'_>> {
    let attributes = content.get(HEADERS - HEADER..)?;
    let original = part(attributes, ORIGINAL)?;
    let [_, to] = ends(original)?;
    let [endpoint, _] = ends(part(attributes, REPLY)?)?;
    Some(Flow { to, endpoint, original })
}

/// From whom to whom datagrams go.
fn ends(direction: &[u8]) -> Option<[SocketAddrV4; 2]> {
    let (addresses, ports) = (part(direction, ADDRESSES)?, part(direction, PORTS)?);
    if part(ports, 1)? != [UDP] {
        return None;
    }
    let end = |address: u16, port: u16| {
        let ip: [u8; 4] = part(addresses, address)?.try_into().ok()?;
        let port: [u8; 2] = part(ports, port)?.try_into().ok()?;
        Some(SocketAddrV4::new(ip.into(), u16::from_be_bytes(port)))
    };
    Some([end(1, 2)?, end(2, 3)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SocketAddrV4 {
        text.parse().expect("an address with a port")
    }

    fn leading(to: (Option<Ipv4Addr>, u16), endpoints: &[&str]) -> Datagrams {
        Datagrams::from([(to, endpoints.iter().map(|text| at(text)).collect())])
    }

    /// What the kernel says about a conversation.
    fn told(to: &str, endpoint: &str) -> Vec<u8> {
        let direction = |from: SocketAddrV4, to: SocketAddrV4| {
            let addresses = [attribute(1, &from.ip().octets()), attribute(2, &to.ip().octets())].concat();
            let ports = [
                attribute(1, &[UDP]),
                attribute(2, &from.port().to_be_bytes()),
                attribute(3, &to.port().to_be_bytes()),
            ];
            [attribute(ADDRESSES | NESTED, &addresses), attribute(PORTS | NESTED, &ports.concat())].concat()
        };
        let client = at("172.17.0.9:4000");
        let both = [
            attribute(ORIGINAL | NESTED, &direction(client, at(to))),
            attribute(REPLY | NESTED, &direction(at(endpoint), client)),
        ];
        message(0x100, 0, &both.concat())
    }

    #[test]
    fn conversations_end_with_their_endpoint() {
        let service = (Some(Ipv4Addr::new(10, 96, 0, 7)), 53);
        let stale = |before: &Datagrams, now: &Datagrams| {
            let all = [told("10.96.0.7:53", "172.17.0.2:5353"), told("8.8.8.8:53", "8.8.8.8:53")].concat();
            let flows = messages(&all).map(|(_, content)| flow(content).expect("a conversation"));
            flows.map(|flow| is_stale(&flow, before, now)).collect::<Vec<_>>()
        };
        let (none, old) = (Datagrams::new(), leading(service, &["172.17.0.2:5353", "172.17.0.3:5353"]));
        assert_eq!(stale(&none, &old), [false, false]);
        assert_eq!(stale(&old, &leading(service, &["172.17.0.3:5353"])), [true, false]);
        assert_eq!(stale(&old, &leading(service, &[])), [true, false]);
        assert_eq!(stale(&old, &none), [true, false], "the Service has gone");
        assert_eq!(stale(&none, &none), [false, false]);
        // A port of the node is none of other hosts.
        assert_eq!(stale(&none, &leading((None, 53), &["172.17.0.3:5353"])), [false, false]);
    }

    #[test]
    fn the_kernel_forgets() {
        let server = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let client = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let address = server.local_addr().expect("bound").to_string();
        client.send_to(b"x", &address).expect("sent");
        let to = (Some(Ipv4Addr::LOCALHOST), at(&address).port());
        let elsewhere = leading(to, &["172.17.0.2:1"]);
        let forgotten = forget(&Datagrams::new(), &elsewhere);
        if !matches!(forgotten, Ok(1)) {
            barque_prerequisites::missing(&format!("root and active connection tracking (got {forgotten:?})"));
            return;
        }
        assert_eq!(forget(&Datagrams::new(), &elsewhere).expect("told"), 0);
    }
}
