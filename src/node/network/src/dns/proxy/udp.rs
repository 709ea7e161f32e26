//! Forwards the datagrams of one UDP port. Each client has a flow, with its own socket for the replies.

use std::collections::hash_map::{Entry, HashMap};
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use nix::libc::{in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use socket2::Socket;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::debug;

use crate::dns::quota::{Quota, Slot};
use crate::dns::server::ACCEPT_BACKOFF;

const MAX_DATAGRAM_BYTES: usize = 65_535;
/// Datagrams that wait in a flow. More are dropped.
const QUEUE_LENGTH: usize = 32;
/// A flow ends after so long without a datagram in either direction.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Flow {
    client: SocketAddr,
    /// The IPv6 address that the client sent to. It takes replies from no other, and a wildcard socket has several.
    local: Option<Ipv6Addr>,
}

/// Makes an IPv6 socket tell [`Flow::local`].
pub fn report_destinations(socket: &Socket) -> io::Result<()> {
    Ok(setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?)
}

pub async fn serve(socket: UdpSocket, target: SocketAddr, quota: Arc<Quota>) {
    let mut queues: HashMap<Flow, mpsc::Sender<Vec<u8>>> = HashMap::new();
    let mut flows = FuturesUnordered::new();
    loop {
        tokio::select! {
            // The flows come first, so that a burst does not overrun their queues.
            biased;
            Some(ended) = flows.next() => {
                queues.remove(&ended);
            }
            received = socket.async_io(Interest::READABLE, || receive(&socket)) => {
                let Ok((flow, datagram)) = received else {
                    sleep(ACCEPT_BACKOFF).await;
                    continue;
                };
                if let Entry::Vacant(vacant) = queues.entry(flow) {
                    let Some(slot) = quota.acquire(flow.client.ip()) else { continue };
                    let (sender, queue) = mpsc::channel(QUEUE_LENGTH);
                    flows.push(run(&socket, flow, target, queue, slot));
                    vacant.insert(sender);
                }
                let _ = queues[&flow].try_send(datagram);
            }
        }
    }
}

async fn run(socket: &UdpSocket, flow: Flow, target: SocketAddr, queue: mpsc::Receiver<Vec<u8>>, _slot: Slot) -> Flow {
    if let Err(error) = exchange(socket, flow, target, queue).await {
        debug!(%error, service = %target, "a proxied flow failed");
    }
    flow
}

async fn exchange(
    socket: &UdpSocket,
    flow: Flow,
    target: SocketAddr,
    mut queue: mpsc::Receiver<Vec<u8>>,
) -> io::Result<()> {
    let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let server = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    server.connect(target).await?;
    let mut reply: Vec<u8> = Vec::with_capacity(MAX_DATAGRAM_BYTES);
    loop {
        reply.clear();
        tokio::select! {
            Some(datagram) = queue.recv() => {
                server.send(&datagram).await?;
            }
            received = server.recv_buf(&mut reply) => {
                received?;
                socket.async_io(Interest::WRITABLE, || send(socket, flow, &reply)).await?;
            }
            () = sleep(IDLE_TIMEOUT) => return Ok(()),
        }
    }
}

fn receive(socket: &UdpSocket) -> io::Result<(Flow, Vec<u8>)> {
    let (mut datagram, mut control) = (vec![0; MAX_DATAGRAM_BYTES], nix::cmsg_space!(in6_pktinfo));
    let mut parts = [IoSliceMut::new(&mut datagram)];
    let message =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut parts, Some(control.as_mut_slice()), MsgFlags::empty())?;
    let local = message.cmsgs()?.find_map(|item| match item {
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(Ipv6Addr::from(info.ipi6_addr.s6_addr)),
        _ => None,
    });
    let client = message.address.and_then(|address| {
        let v4 = address.as_sockaddr_in().map(|it| SocketAddr::V4((*it).into()));
        v4.or_else(|| address.as_sockaddr_in6().map(|it| SocketAddr::V6((*it).into())))
    });
    let (client, length) = (client.ok_or(io::ErrorKind::InvalidData)?, message.bytes);
    Ok((Flow { client, local }, datagram[..length].to_vec()))
}

fn send(socket: &UdpSocket, flow: Flow, datagram: &[u8]) -> io::Result<usize> {
    let source =
        flow.local.map(|local| in6_pktinfo { ipi6_addr: in6_addr { s6_addr: local.octets() }, ipi6_ifindex: 0 });
    let control: Vec<ControlMessage<'_>> = source.iter().map(ControlMessage::Ipv6PacketInfo).collect();
    let client = SockaddrStorage::from(flow.client);
    Ok(sendmsg(socket.as_raw_fd(), &[IoSlice::new(datagram)], &control, MsgFlags::empty(), Some(&client))?)
}
