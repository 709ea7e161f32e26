//! Makes the agent's port reachable on a node that accepts no connections.
//!
//! The agent keeps streams open to every master. When a master sends on one, its bytes
//! are copied to the agent's own port, and nowhere else. TLS with that port runs inside,
//! so a master may do exactly what it could on a direct connection.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use barque_process::errors::chain;
use barque_process::tick;
use barque_proto::v1::TunnelOutput;
use barque_proto::v1::callbacks_client::CallbacksClient;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};
use tokio_stream::StreamExt;
use tokio_util::io::ReaderStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tracing::{debug, warn};

use crate::masters::Masters;
use crate::tunnel::{self, CHUNK_BYTES};
use crate::{Tls, tls};

/// How often the list of masters is read.
const MEMBERSHIP_PERIOD: Duration = Duration::from_secs(2);
/// Period and timeout of pings. They keep a NAT's mapping alive, and notice when it is gone.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// Shorter than a master's wait for an offer, so that a request survives a reconnect.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// For a master that is too old, or refuses this node.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
/// Failures of one master are logged as warnings at most so often.
const WARNING_PERIOD: Duration = Duration::from_mins(5);
/// Streams to one master, waiting or in use.
const MAX_STREAMS: usize = 256;

/// Offers every master connections to the agent's port at `listener`, until it is dropped.
/// Those that are in use then end when that port closes them.
pub async fn run(masters: Arc<Masters>, tls: Tls, listener: SocketAddr) {
    let local = connectable(listener);
    let mut links: BTreeMap<String, AbortOnDropHandle<()>> = BTreeMap::new();
    loop {
        let known = masters.known();
        links.retain(|master, _| known.contains(master));
        for master in known {
            links.entry(master.clone()).or_insert_with(|| {
                let link = Link { master, tls: tls.clone(), local, slots: Arc::new(Semaphore::new(MAX_STREAMS)) };
                AbortOnDropHandle::new(tokio::spawn(link.run()))
            });
        }
        tick::sleep(MEMBERSHIP_PERIOD).await;
    }
}

fn connectable(listener: SocketAddr) -> SocketAddr {
    match listener {
        _ if !listener.ip().is_unspecified() => listener,
        SocketAddr::V4(_) => (Ipv4Addr::LOCALHOST, listener.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::LOCALHOST, listener.port()).into(),
    }
}

/// The streams to one master.
struct Link {
    master: String,
    tls: Tls,
    local: SocketAddr,
    slots: Arc<Semaphore>,
}

impl Link {
    async fn run(self) {
        let mut warned: Option<Instant> = None;
        loop {
            let status = self.serve().await;
            if warned.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) {
                warned = Some(Instant::now());
                let error = status.message();
                warn!(master = self.master, code = ?status.code(), error, "dial-out connection failed; retrying");
            }
            let is_refused = matches!(status.code(), Code::Unimplemented | Code::PermissionDenied);
            sleep(if is_refused { REFUSED_PAUSE } else { RETRY_PAUSE }).await;
        }
    }

    /// Connects with the current certificates, and keeps two offers waiting until one fails.
    async fn serve(&self) -> Status {
        let endpoint = match tls::endpoint(&self.tls, &self.master) {
            Ok(endpoint) => endpoint,
            Err(error) => return Status::internal(chain(&error)),
        };
        let channel = endpoint
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true)
            .connect_lazy();
        tokio::select! {
            status = self.keep_offering(channel.clone()) => status,
            status = self.keep_offering(channel.clone()) => status,
        }
    }

    async fn keep_offering(&self, channel: Channel) -> Status {
        loop {
            let slot = Arc::clone(&self.slots).acquire_owned().await.expect("it is never closed");
            match offer(channel.clone()).await {
                // A task of its own, so that the failure of another offer does not end it.
                Ok(stream) => drop(tokio::spawn(copy(stream, self.local, slot))),
                Err(status) => return status,
            }
        }
    }
}

/// Opens a stream, and returns it once the master has sent something.
async fn offer(channel: Channel) -> Result<impl AsyncRead + AsyncWrite + Send + Unpin + 'static, Status> {
    let (writer, written) = tokio::io::duplex(CHUNK_BYTES);
    // Reading from a pipe in memory cannot fail.
    let input =
        ReaderStream::with_capacity(written, CHUNK_BYTES).map(|chunk| TunnelOutput { data: chunk.unwrap_or_default() });
    let mut client = CallbacksClient::new(channel);
    let mut output = client.offer(input).await?.into_inner();
    let first = output.message().await?.ok_or_else(|| Status::aborted("the master closed an unused stream"))?;
    Ok(tunnel::socket(tokio_stream::once(Ok::<_, Status>(first)).chain(output), writer))
}

async fn copy(mut stream: impl AsyncRead + AsyncWrite + Unpin, local: SocketAddr, slot: OwnedSemaphorePermit) {
    match TcpStream::connect(local).await {
        Ok(mut socket) => {
            let _ = socket.set_nodelay(true);
            let copied = tokio::io::copy_bidirectional_with_sizes(&mut stream, &mut socket, CHUNK_BYTES, CHUNK_BYTES);
            if let Err(error) = copied.await {
                debug!(%error, "a master's stream ended with an error");
            }
        }
        Err(error) => warn!(%local, %error, "cannot connect a master's stream to the agent's own port"),
    }
    drop(slot);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_listener_is_reached_over_loopback() {
        for (listener, expected) in
            [("0.0.0.0:10250", "127.0.0.1:10250"), ("[::]:10250", "[::1]:10250"), ("192.0.2.1:1", "192.0.2.1:1")]
        {
            assert_eq!(connectable(listener.parse().unwrap()).to_string(), expected);
        }
    }
}
