//! A connection to the leader through another master, for a node whose own link to
//! the leader is broken. TLS with the leader runs inside the tunnel.

use std::io;
use std::time::Duration;

use barque_config::AgentError;
use barque_proto::v1::relay_client::RelayClient;
use barque_proto::v1::tunnel_input::Kind;
use barque_proto::v1::{TunnelInput, TunnelOutput};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio_stream::{Stream, StreamExt};
use tokio_util::io::{ReaderStream, StreamReader};
use tonic::Status;
use tonic::transport::{Channel, Uri};

use crate::{Tls, tls};

/// The most that one message to a master carries.
pub(crate) const CHUNK_BYTES: usize = 16 << 10;
/// The pause before each attempt to connect directly while a tunnel is in use.
const DIRECT_CHECK_PERIOD: Duration = Duration::from_secs(2);
/// So many in a row must succeed, or a session would keep returning to a link that flaps.
const DIRECT_CHECKS: u32 = 3;

/// A channel to `leader` through the master at `relay`. It connects on first use,
/// with the same timeout as a direct channel.
pub(crate) fn channel(tls: &Tls, relay: &str, leader: &str) -> Result<Channel, AgentError> {
    let relay = tls::endpoint(tls, relay)?.connect_lazy();
    let endpoint = tls::endpoint(tls, leader)?;
    let leader = leader.to_owned();
    Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| open(relay.clone(), leader.clone()))))
}

async fn open(
    relay: Channel,
    leader: String,
) -> Result<TokioIo<impl AsyncRead + AsyncWrite + Send + Unpin + 'static>, Status> {
    let (writer, written) = tokio::io::duplex(CHUNK_BYTES);
    let first = TunnelInput { kind: Some(Kind::Leader(leader)) };
    // Reading from a pipe in memory cannot fail.
    let rest =
        ReaderStream::with_capacity(written, CHUNK_BYTES).map(|chunk| TunnelInput { kind: chunk.ok().map(Kind::Data) });
    let mut client = RelayClient::new(relay);
    let output = client.tunnel(tokio_stream::once(first).chain(rest)).await?.into_inner();
    Ok(TokioIo::new(socket(output, writer)))
}

/// Reads what a master sends on a stream, and writes into the pipe that feeds that stream.
pub(crate) fn socket(
    output: impl Stream<Item = Result<TunnelOutput, Status>> + Send + Unpin + 'static,
    writer: DuplexStream,
) -> impl AsyncRead + AsyncWrite + Send + Unpin + 'static {
    let chunks = output.map(|chunk: Result<TunnelOutput, Status>| chunk.map(|it| it.data).map_err(io::Error::other));
    tokio::io::join(StreamReader::new(chunks), writer)
}

/// Completes once direct connections to `leader` work reliably.
pub(crate) async fn direct_link(tls: &Tls, leader: &str) {
    let mut successes = 0;
    while successes < DIRECT_CHECKS {
        tokio::time::sleep(DIRECT_CHECK_PERIOD).await;
        let Ok(endpoint) = tls::endpoint(tls, leader) else { continue };
        successes = if endpoint.connect().await.is_ok() { successes + 1 } else { 0 };
    }
}
