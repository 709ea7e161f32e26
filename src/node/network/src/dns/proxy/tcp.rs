//! Forwards the connections of one TCP port.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;
use tracing::debug;

use crate::dns::quota::{Quota, Slot};
use crate::dns::server::ACCEPT_BACKOFF;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// An idle connection stays, but one whose peer has vanished must give its slot back.
const KEEPALIVE: Duration = Duration::from_secs(15);

pub async fn serve(listener: TcpListener, target: SocketAddr, quota: Arc<Quota>, connections: TaskTracker) {
    loop {
        match listener.accept().await {
            Ok((client, peer)) => match quota.acquire(peer.ip()) {
                Some(slot) => drop(connections.spawn(forward(client, target, slot))),
                None => debug!(%peer, service = %target, "too many proxied connections"),
            },
            Err(_) => sleep(ACCEPT_BACKOFF).await,
        }
    }
}

async fn forward(mut client: TcpStream, target: SocketAddr, _slot: Slot) {
    if let Err(error) = copy(&mut client, target).await {
        debug!(%error, service = %target, "a proxied connection failed");
        // A reset tells the client that what it has read may be incomplete.
        let _ = SockRef::from(&client).set_linger(Some(Duration::ZERO));
    }
}

/// Each direction ends by itself.
async fn copy(client: &mut TcpStream, target: SocketAddr) -> io::Result<()> {
    let mut server = timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await??;
    for stream in [&*client, &server] {
        stream.set_nodelay(true)?;
        SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))?;
    }
    copy_bidirectional(client, &mut server).await.map(drop)
}
