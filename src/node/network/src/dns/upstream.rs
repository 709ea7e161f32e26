//! The upstream servers: which they are, which are healthy, and one exchange with one of them.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::path::PathBuf;
use std::time::Duration;

use hickory_proto::op::{Edns, Header, Message, MessageType, ResponseCode};
use hickory_proto::serialize::binary::BinDecodable as _;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, interval};
use tracing::{info, warn};

use crate::dns::ResolvConf;
use crate::dns::cache::Key;
use crate::dns::wire::{self, MAX_DATAGRAM_BYTES, Transport};

const DNS_PORT: u16 = 53;
/// How often resolv.conf is read at most.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// How long a server that failed is tried last.
const PENALTY: Duration = Duration::from_secs(30);
/// The least time between two health probes of a server.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(1_500);
/// The EDNS size offered upstream; it avoids fragmentation on any IPv6 path.
const EDNS_BYTES: u16 = 1_232;

/// Where queries for names outside the cluster go.
#[derive(Debug, Clone)]
pub enum Upstreams {
    /// To the servers in a resolv.conf, whose changes are followed.
    File(PathBuf),
    /// To these servers.
    Fixed(Vec<SocketAddr>),
}

impl Upstreams {
    /// The host's own DNS servers.
    pub fn host() -> Self {
        Self::File(ResolvConf::PATH.into())
    }

    fn load(&self) -> io::Result<Vec<SocketAddr>> {
        match self {
            Self::File(path) => Ok(ResolvConf::read(path)?.nameservers.iter().filter_map(|it| address(it)).collect()),
            Self::Fixed(servers) => Ok(servers.clone()),
        }
    }
}

fn address(nameserver: &str) -> Option<SocketAddr> {
    let Some((ip, zone)) = nameserver.split_once('%') else {
        return Some(SocketAddr::new(nameserver.parse().ok()?, DNS_PORT));
    };
    let scope = zone.parse().ok().or_else(|| nix::net::if_::if_nametoindex(zone).ok())?;
    Some(SocketAddrV6::new(ip.parse().ok()?, DNS_PORT, 0, scope).into())
}

/// The servers and their health.
pub struct Pool {
    source: Upstreams,
    own: SocketAddr,
    servers: Vec<SocketAddr>,
    loaded: Option<Instant>,
    failed: HashMap<SocketAddr, Instant>,
    probed: HashMap<SocketAddr, Instant>,
}

impl Pool {
    /// `own` is where this server listens, which is never used as an upstream.
    pub fn new(source: Upstreams, own: SocketAddr) -> Self {
        Self { source, own, servers: Vec::new(), loaded: None, failed: HashMap::new(), probed: HashMap::new() }
    }

    /// The healthy servers in their configured order, then the others, latest failure last.
    pub fn ordered(&mut self, now: Instant) -> Vec<SocketAddr> {
        if self.loaded.is_none_or(|loaded| now - loaded >= RELOAD_INTERVAL) {
            self.reload();
            self.loaded = Some(now);
        }
        let mut servers = self.servers.clone();
        servers.sort_by_key(|server| self.failed.get(server).copied().filter(|failed| now - *failed < PENALTY));
        servers
    }

    fn reload(&mut self) {
        match self.source.load() {
            Ok(mut servers) => {
                // Port 53 of the own address is redirected here, except on loopback.
                let redirected = (!self.own.ip().is_loopback()).then(|| SocketAddr::new(self.own.ip(), DNS_PORT));
                servers.retain(|server| *server != self.own && Some(*server) != redirected);
                if self.loaded.is_none() || servers != self.servers {
                    info!(?servers, "using upstream DNS servers");
                }
                self.failed.retain(|server, _| servers.contains(server));
                self.servers = servers;
            }
            Err(error) => warn!(%error, "cannot read resolv.conf; keeping the previous upstream DNS servers"),
        }
    }

    /// Whether the server may be probed now. If so, the probe counts as sent.
    pub fn claim_probe(&mut self, server: SocketAddr, now: Instant) -> bool {
        self.probed.retain(|_, sent| now - *sent < PROBE_INTERVAL);
        let due = !self.probed.contains_key(&server);
        self.probed.entry(server).or_insert(now);
        due
    }

    pub fn mark_failed(&mut self, server: SocketAddr, error: &io::Error, now: Instant) {
        if self.failed.insert(server, now).is_none() {
            warn!(%server, %error, "upstream DNS server failed");
        }
    }

    pub fn mark_healthy(&mut self, server: SocketAddr) {
        if self.failed.remove(&server).is_some() {
            info!(%server, "upstream DNS server recovered");
        }
    }
}

/// Queries one server, with a random id from a new port. The caller sets the timeout.
pub async fn exchange(server: SocketAddr, key: &Key, transport: Transport) -> io::Result<Message> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.metadata.authentic_data = true;
    request.metadata.checking_disabled = key.checking_disabled;
    request.add_query(key.query.clone());
    request.edns.insert(Edns::new()).set_max_payload(EDNS_BYTES).set_dnssec_ok(key.dnssec_ok);
    let response = send(server, &request, transport).await?;
    if response.metadata.response_code == ResponseCode::FormErr && response.edns.is_none() {
        // The server does not know EDNS (RFC 6891, section 7).
        request.edns = None;
        return send(server, &request, transport).await;
    }
    Ok(response)
}

async fn send(server: SocketAddr, request: &Message, transport: Transport) -> io::Result<Message> {
    if transport == Transport::Tcp {
        return over_tcp(server, request).await;
    }
    let response = over_udp(server, request).await?;
    if response.metadata.truncation {
        // Without TCP, a partial answer is better than none.
        return Ok(over_tcp(server, request).await.unwrap_or(response));
    }
    Ok(response)
}

pub async fn over_udp(server: SocketAddr, request: &Message) -> io::Result<Message> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    let bytes = request.to_vec().map_err(io::Error::other)?;
    socket.send(&bytes).await?;
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES.into()];
    let mut retransmit = interval(RETRANSMIT_INTERVAL);
    retransmit.reset();
    loop {
        tokio::select! {
            _ = retransmit.tick() => {
                socket.send(&bytes).await?;
            }
            length = socket.recv(&mut buffer) => {
                if let Some(response) = response_to(request, &buffer[..length?]) {
                    return Ok(response);
                }
            }
        }
    }
}

pub async fn over_tcp(server: SocketAddr, request: &Message) -> io::Result<Message> {
    let mut stream = TcpStream::connect(server).await?;
    wire::send(&mut stream, &request.to_vec().map_err(io::Error::other)?).await?;
    response_to(request, &wire::receive(&mut stream).await?).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Decodes a message if it is the response to this request.
fn response_to(request: &Message, bytes: &[u8]) -> Option<Message> {
    let metadata = Header::from_bytes(bytes).ok()?.metadata;
    if metadata.id != request.metadata.id || metadata.message_type != MessageType::Response {
        return None;
    }
    let Ok(response) = wire::decode(bytes) else {
        // Some servers truncate in the middle of a record.
        return metadata.truncation.then(|| {
            let mut empty = Message::response(metadata.id, metadata.op_code);
            empty.metadata = metadata;
            empty
        });
    };
    let bare_error = response.queries.is_empty() && !is_conclusive(&response);
    (response.queries == request.queries || bare_error).then_some(response)
}

/// Whether a response settles the query, so that no other server needs to be tried.
pub fn is_conclusive(response: &Message) -> bool {
    matches!(response.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_name_servers() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let conf = "# nameserver 1.1.1.1\nsearch a b\nnameserver 127.0.0.53\nnameserver\tfd00::1\noptions edns0\n";
        std::fs::write(&file, conf).unwrap();
        let [first, second, scoped, own] = ["127.0.0.53:53", "[fd00::1]:53", "[fe80::1%2]:53", "169.254.32.1:61053"]
            .map(|text| text.parse::<SocketAddr>().unwrap());
        let (mut pool, now) = (Pool::new(Upstreams::File(file.path().into()), own), Instant::now());
        assert_eq!(pool.ordered(now), [first, second]);
        assert_eq!([now, now, now + PROBE_INTERVAL].map(|at| pool.claim_probe(first, at)), [true, false, true]);
        pool.mark_failed(first, &io::ErrorKind::TimedOut.into(), now);
        assert_eq!(pool.ordered(now), [second, first]);
        assert_eq!(pool.ordered(now + PENALTY), [first, second]);
        std::fs::write(&file, "nameserver 169.254.32.1\nnameserver fe80::1%2\n").unwrap();
        assert_eq!(pool.ordered(now + PENALTY + RELOAD_INTERVAL), [scoped]);
    }
}
