//! The cluster port, where masters and agents call. Their connections are served
//! by different threads: thousands of agents, or their handshakes after a change
//! of leader, must not keep a heartbeat of Raft waiting.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use barque_pki::revocation::{Credential, Monitor};
use barque_raft_model::tls::PeerTls;
use barque_store::View;
use futures::channel::mpsc;
use futures::{StreamExt, future};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::service::Routes;
use tonic::transport::Server;
use tracing::warn;

/// A master that is silent for so long is pinged, and has so long to answer.
pub const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// How long an agent has to answer a ping. One that downloads an image sends no data, so it is pinged, and the ping
/// waits behind up to 1 MiB of that image. Pings only free connections: heartbeats decide whether a node is alive.
const AGENT_PING_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a revoked peer's connection stays open, with new requests refused: a
/// master that asked for its own removal still gets the response.
const REVOKED_GRACE: Duration = Duration::from_secs(2);
/// Streams of one connection: a process of simulated nodes opens one for each.
const MAX_STREAMS: u32 = 20_000;
/// HTTP/2 receive window of a master's stream. Replication and snapshots move at most
/// so much per round trip: 53 MiB/s at 150 ms.
const PEER_STREAM_WINDOW_BYTES: u32 = 8 << 20;
/// The same for its connection: streams that wait for the disk must leave room for heartbeats.
const PEER_CONNECTION_WINDOW_BYTES: u32 = 4 * PEER_STREAM_WINDOW_BYTES;

/// What serves connections, and pings those that are silent for `ping_after`.
pub fn server(ping_after: Duration) -> Server {
    Server::builder()
        .max_concurrent_streams(MAX_STREAMS)
        // Who was asleep finds heartbeats that were given up meanwhile. That is no
        // attack, and no reason to break the connection off.
        .http2_max_pending_accept_reset_streams(Some(MAX_STREAMS as usize))
        .tcp_nodelay(true)
        // A host that vanished says no goodbye.
        .http2_keepalive_interval(Some(ping_after))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
}

/// Serves until `shutdown`: whoever shows a master's certificate on the threads of
/// `raft`; all handshakes, and everybody else, on those where this is called. An
/// agent is pinged only when it has been silent for its `node_grace`.
///
/// # Errors
/// When serving fails.
pub async fn serve(
    listener: TcpListener,
    tls: PeerTls,
    routes: Routes,
    view: Arc<View>,
    raft: Handle,
    node_grace: Duration,
    shutdown: CancellationToken,
) -> Result<(), tonic::transport::Error> {
    let (to_raft, masters) = mpsc::unbounded();
    let for_masters = server(KEEP_ALIVE)
        .initial_stream_window_size(PEER_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(PEER_CONNECTION_WINDOW_BYTES)
        .add_routes(routes.clone());
    let for_masters = for_masters.serve_with_incoming_shutdown(masters, shutdown.clone().cancelled_owned());
    let for_masters = AbortOnDropHandle::new(raft.spawn(for_masters));
    let monitor = Monitor::start(view, REVOKED_GRACE);
    let others = barque_raft::incoming(listener, tls).filter_map(move |accepted| {
        let mut stream = match accepted {
            Ok(stream) => stream,
            Err(error) => return future::ready(Some(Err(error))),
        };
        let chain = stream.get_ref().1.peer_certificates();
        let credential = chain.and_then(|chain| Credential::from_der(chain.first()?)).map(Arc::new);
        if barque_raft_model::tls::master_of(chain).is_err() {
            return future::ready(Some(Ok(monitor.watch(stream, credential))));
        }
        match move_to(&raft, stream.get_mut().0) {
            // Nobody takes it only when all ends.
            Ok(()) => drop(to_raft.unbounded_send(io::Result::Ok(monitor.watch(stream, credential)))),
            Err(error) => warn!(%error, "a peer connection was dropped"),
        }
        future::ready(None)
    });
    let for_others =
        server(node_grace.max(KEEP_ALIVE)).http2_keepalive_timeout(Some(AGENT_PING_TIMEOUT)).add_routes(routes);
    tokio::select! {
        ended = for_others.serve_with_incoming_shutdown(others, shutdown.cancelled_owned()) => ended,
        ended = for_masters => ended.unwrap_or(Ok(())),
    }
}

/// Has another runtime watch a socket. Otherwise the one that accepted it would
/// have to tell the other one whenever there is something to read.
fn move_to(runtime: &Handle, socket: &mut TcpStream) -> io::Result<()> {
    let same = socket.as_fd().try_clone_to_owned()?;
    let _inside = runtime.enter();
    *socket = TcpStream::from_std(same.into())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use barque_master_core::threads::Threads;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// The runtime of this test has one thread, and is kept from using it.
    #[tokio::test]
    async fn a_moved_socket_does_not_wait_for_the_runtime_that_accepted_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let mut caller = std::net::TcpStream::connect(listener.local_addr().expect("bound")).expect("connects");
        let (mut socket, _) = listener.accept().await.expect("accepts");
        let raft = Threads::start("raft", 1).expect("a thread");
        move_to(raft.handle(), &mut socket).expect("moves");
        raft.spawn(async move {
            let heard = socket.read_u8().await.expect("reads");
            socket.write_u8(heard + 1).await.expect("writes");
        });
        let mut answer = [0];
        caller.set_read_timeout(Some(Duration::from_mins(1))).expect("a deadline");
        io::Write::write_all(&mut caller, &[1]).expect("writes");
        io::Read::read_exact(&mut caller, &mut answer).expect("an answer");
        assert_eq!(answer, [2]);
    }
}
