//! The sockets, and the loop that serves them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::dns::forwarder::Forwarder;
use crate::dns::quota::{Quota, Slot};
use crate::dns::records::Records;
use crate::dns::resolver::Resolver;
use crate::dns::upstream::{Pool, Upstreams};
use crate::dns::wire::{self, MAX_DATAGRAM_BYTES, Transport};

/// Above the node ports and Linux's ephemeral ports, so that a restart finds the same one free.
const STABLE_PORTS: Range<u16> = 61_053..61_085;
/// Attempts to find an ephemeral port that is free for both protocols.
const PORT_ATTEMPTS: usize = 16;
const MAX_CONNECTIONS: usize = 2_048;
const MAX_CONNECTIONS_PER_CLIENT: usize = 128;
const BACKLOG: i32 = 1_024;
/// Room for bursts; the kernel caps it at `net.core.rmem_max`.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed `accept`, for example for lack of file descriptors.
pub(crate) const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// How long a draining server goes on; longer than any query takes.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

/// A UDP socket and a TCP listener at the same address.
#[derive(Debug)]
pub struct Sockets {
    pub(crate) udp: std::net::UdpSocket,
    pub(crate) tcp: std::net::TcpListener,
    pub(crate) address: SocketAddrV4,
}

impl Sockets {
    /// Binds any port of an address that the host has.
    pub fn ephemeral(ip: Ipv4Addr) -> io::Result<Self> {
        Self::first_free(ip, [0; PORT_ATTEMPTS], false)
    }

    /// Binds the first free one of a few fixed ports. The host need not have the address yet.
    pub fn stable(ip: Ipv4Addr) -> io::Result<Self> {
        Self::first_free(ip, STABLE_PORTS, true)
    }

    /// Where they listen.
    pub fn address(&self) -> SocketAddrV4 {
        self.address
    }

    fn first_free(ip: Ipv4Addr, ports: impl IntoIterator<Item = u16>, freebind: bool) -> io::Result<Self> {
        for port in ports {
            match Self::bind(SocketAddrV4::new(ip, port), freebind) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                result => return result,
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }

    pub(crate) fn bind(address: SocketAddrV4, freebind: bool) -> io::Result<Self> {
        let tcp = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        tcp.set_freebind_v4(freebind)?;
        tcp.set_reuse_address(true)?;
        tcp.bind(&address.into())?;
        tcp.listen(BACKLOG)?;
        let udp = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
        udp.set_freebind_v4(freebind)?;
        udp.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        udp.bind(&tcp.local_addr()?)?;
        Self::new(udp.into(), tcp.into())
    }

    pub(crate) fn new(udp: std::net::UdpSocket, tcp: std::net::TcpListener) -> io::Result<Self> {
        let (SocketAddr::V4(address), SocketAddr::V4(_)) = (udp.local_addr()?, tcp.local_addr()?) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        Ok(Self { udp, tcp, address })
    }

    pub(crate) fn try_clone(&self) -> io::Result<Self> {
        Self::new(self.udp.try_clone()?, self.tcp.try_clone()?)
    }
}

/// Serves until `drain`, then finishes the requests and connections that it has taken.
/// Dropping the future ends them at once.
///
/// # Errors
/// When the sockets cannot be registered with the runtime.
pub async fn serve(
    sockets: Sockets,
    records: watch::Receiver<Arc<Records>>,
    upstreams: Upstreams,
    drain: CancellationToken,
) -> io::Result<()> {
    let forwarder = Forwarder::new(Pool::new(upstreams, sockets.address.into()));
    let resolver = Arc::new(Resolver { records, forwarder });
    let (udp, tcp) = (Arc::new(UdpSocket::from_std(sockets.udp)?), TcpListener::from_std(sockets.tcp)?);
    tokio::join!(serve_udp(udp, &resolver, &drain), serve_tcp(tcp, &resolver, &drain));
    Ok(())
}

async fn serve_udp(socket: Arc<UdpSocket>, resolver: &Arc<Resolver>, drain: &CancellationToken) {
    let mut tasks = JoinSet::new();
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES.into()];
    while let Some(received) = drain.run_until_cancelled(socket.recv_from(&mut buffer)).await {
        // Errors in receiving and sending concern one client, which will retry if it is still there.
        let Ok((length, client)) = received else { continue };
        let (request, resolver) = (buffer[..length].to_vec(), Arc::clone(resolver));
        let mut response = async move { resolver.respond(&request, client.ip(), Transport::Udp).await }.boxed();
        // Only a query that waits for an upstream server gets a task, so the forwarder's quota bounds them.
        if let Some(response) = response.as_mut().now_or_never() {
            send_datagram(&socket, response, client).await;
        } else {
            let socket = Arc::clone(&socket);
            tasks.spawn(async move { send_datagram(&socket, response.await, client).await });
        }
        while tasks.try_join_next().is_some() {}
    }
    finish(tasks).await;
}

async fn send_datagram(socket: &UdpSocket, response: Option<Vec<u8>>, client: SocketAddr) {
    if let Some(response) = response {
        let _ = socket.send_to(&response, client).await;
    }
}

async fn serve_tcp(listener: TcpListener, resolver: &Arc<Resolver>, drain: &CancellationToken) {
    let quota = Quota::new(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_CLIENT);
    let mut tasks = JoinSet::new();
    while let Some(accepted) = drain.run_until_cancelled(listener.accept()).await {
        let Ok((stream, client)) = accepted else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        if let Some(slot) = quota.acquire(client.ip()) {
            tasks.spawn(serve_connection(stream, client.ip(), Arc::clone(resolver), slot));
        }
        while tasks.try_join_next().is_some() {}
    }
    finish(tasks).await;
}

async fn serve_connection(
    mut stream: TcpStream,
    client: IpAddr,
    resolver: Arc<Resolver>,
    _slot: Slot,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let request = timeout(IDLE_TIMEOUT, wire::receive(&mut stream)).await??;
        let Some(response) = resolver.respond(&request, client, Transport::Tcp).await else { return Ok(()) };
        timeout(IDLE_TIMEOUT, wire::send(&mut stream, &response)).await??;
    }
}

async fn finish<T: 'static>(mut tasks: JoinSet<T>) {
    let _ = timeout(DRAIN_TIMEOUT, async { while tasks.join_next().await.is_some() {} }).await;
}
