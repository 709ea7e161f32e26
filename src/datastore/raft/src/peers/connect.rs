//! One connection to a peer over TCP, TLS and HTTP/2, set up for the traffic that it carries.

use std::sync::Arc;
use std::time::Duration;

use barque_raft_model::tls::{IdentityError, PeerTls, master_of};
use barque_store::MasterId;
use futures::FutureExt;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::pki_types::ServerName;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::peers::link::ConnectError;
use crate::peers::wire::{Connected, Http2, WireError};

/// HTTP/2 window for the responses of one stream, in bytes.
const STREAM_WINDOW: u32 = 2 << 20;
/// The same for one connection, in bytes.
const CONNECTION_WINDOW: u32 = 8 << 20;
/// Unsent bytes that the kernel takes. A ping waits behind them, and by default they may be megabytes.
const MAX_UNSENT_BYTES: u32 = 128 << 10;

/// When a connection is pinged, and given up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeepAlive {
    /// Time without a message of the peer.
    pub interval: Duration,
    pub timeout: Duration,
}

pub(crate) async fn connect(
    tls: &PeerTls,
    peer: MasterId,
    address: &str,
    keep_alive: KeepAlive,
) -> Result<Connected, ConnectError> {
    let tcp = TcpStream::connect(address).await?;
    tcp.set_nodelay(true)?;
    // Sandboxed kernels lack the option, and only thin links need it.
    let _ = SockRef::from(&tcp).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
    let name = ServerName::try_from("barque-master").expect("a fixed, valid DNS name");
    let stream = TlsConnector::from(tls.client()).connect(name, tcp).await?;
    let found = master_of(stream.get_ref().1.peer_certificates())?;
    if found != peer {
        return Err(IdentityError::OtherMaster { expected: peer, found }.into());
    }
    let (sender, connection) = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .keep_alive_interval(keep_alive.interval)
        .keep_alive_timeout(keep_alive.timeout)
        .keep_alive_while_idle(true)
        .handshake(TokioIo::new(stream))
        .await?;
    Ok((Arc::new(Http2(sender)), async move { Ok(connection.await?) }.boxed()))
}

/// Whether a connection ended because a ping got no response.
pub(crate) fn has_timed_out(error: &WireError) -> bool {
    error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_timeout)
}
