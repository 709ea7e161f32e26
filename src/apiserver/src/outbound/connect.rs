//! One connection to a peer: resolve, dial, TLS.

use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use barque_api::networks::Network;
use barque_store::Store;
use futures::FutureExt as _;
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

use super::race::first_success;
use super::resolve::{ServicePort, endpoints};
use super::route::{Route, Router};
use super::tunnel::Tunnel;
use super::{Endpoint, HostPort, Location, OutboundError, PodDialer, PodPort};

/// How long one address may take to answer a dial.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a TLS handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Addresses dialled for one connection, at most.
const MAX_DIALS: usize = 3;
/// Endpoints tried for one connection, at most.
const MAX_ENDPOINTS: usize = 8;
/// Head start of an endpoint over the next one.
const ENDPOINT_STAGGER: Duration = Duration::from_secs(1);
/// Head start of the direct path to a Pod over the one through its agent.
const AGENT_STAGGER: Duration = Duration::from_millis(250);

/// See [`super::Outbound::reach_pods`].
pub(super) struct PodAccess {
    pub dialer: Arc<dyn PodDialer>,
    pub ranges: Vec<Network>,
}

/// A TCP connection or a tunnel.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Transport for T {}

/// Makes the connections of one peer.
#[derive(Clone)]
pub(super) struct Connector {
    pub store: Arc<dyn Store>,
    pub pods: Arc<ArcSwapOption<PodAccess>>,
    pub location: Location,
    /// `None` for plain text.
    pub tls: Option<TlsConnector>,
    /// Name on the certificate.
    pub server_name: String,
    /// Spreads connections over the addresses.
    pub turn: Arc<AtomicUsize>,
}

impl Connector {
    pub(super) async fn connect(&self) -> Result<Stream, OutboundError> {
        let candidates = self.candidates()?;
        let mut attempts = Vec::new();
        for endpoint in candidates.iter().take(MAX_ENDPOINTS) {
            attempts.push(self.attempt(endpoint).boxed());
        }
        first_success(attempts, ENDPOINT_STAGGER).await
    }

    /// The endpoints, in the order in which they are tried.
    fn candidates(&self) -> Result<Vec<Endpoint>, OutboundError> {
        Ok(match &self.location {
            Location::Host { server, .. } => vec![server.clone().into()],
            Location::Proxied { first, others, .. } => std::iter::once(first).chain(others).cloned().collect(),
            Location::Service { namespace, name, port } => {
                let mut all = endpoints(&self.store.view().snapshot(), namespace, name, ServicePort::Number(*port))?;
                let start = self.turn.fetch_add(1, Ordering::Relaxed) % all.len();
                all.rotate_left(start);
                all
            }
        })
    }

    async fn attempt(&self, endpoint: &Endpoint) -> Result<Stream, OutboundError> {
        let server = &endpoint.server;
        let Some(pods) = self.pods.load_full() else { return self.secure(dial(server).await?).await };
        let route = self.route(&pods, endpoint)?;
        let transport = match route {
            Route::Direct => dial(server).await?,
            Route::Agent(port) => self.tunnel(&pods, port).await?,
            Route::DirectThenAgent(port) => {
                first_success(vec![dial(server).boxed(), self.tunnel(&pods, port).boxed()], AGENT_STAGGER).await?
            }
        };
        self.secure(transport).await
    }

    fn route(&self, pods: &PodAccess, endpoint: &Endpoint) -> Result<Route, OutboundError> {
        let snapshot = self.store.view().snapshot();
        let router = Router { snapshot: &snapshot, pod_ranges: &pods.ranges, source_for: &source_for };
        router
            .route(endpoint)
            .map_err(|why| OutboundError::Dial { address: endpoint.server.to_string(), source: io::Error::other(why) })
    }

    async fn tunnel(&self, pods: &PodAccess, port: PodPort) -> Result<Box<dyn Transport>, OutboundError> {
        // Administrators register webhooks and extension servers; users choose what a proxy reaches.
        let allow_loopback = matches!(self.location, Location::Service { .. });
        let opened = tokio::time::timeout(DIAL_TIMEOUT, Tunnel::open(&*pods.dialer, &port, allow_loopback)).await;
        match opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(tunnel) => Ok(Box::new(tunnel)),
            Err(source) => Err(OutboundError::Dial { address: port.address.to_string(), source }),
        }
    }

    async fn secure(&self, stream: Box<dyn Transport>) -> Result<Stream, OutboundError> {
        let Some(connector) = &self.tls else { return Ok(Stream::Plain(TokioIo::new(stream))) };
        let name = ServerName::try_from(self.server_name.clone())
            .map_err(|_| OutboundError::Config(format!("{:?} is not the name of a server", self.server_name)))?;
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await {
            Ok(Ok(stream)) => {
                let http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
                Ok(Stream::Tls { stream: Box::new(TokioIo::new(stream)), http2 })
            }
            Ok(Err(error)) => Err(OutboundError::handshake(&error, &self.server_name)),
            Err(_) => Err(OutboundError::Tls("net/http: TLS handshake timeout".to_owned())),
        }
    }
}

/// The source address of the kernel's route to `target`. Connecting a UDP socket sends nothing.
fn source_for(target: IpAddr) -> Option<IpAddr> {
    const DISCARD_PORT: u16 = 9;
    let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((target, DISCARD_PORT)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

async fn dial(server: &HostPort) -> Result<Box<dyn Transport>, OutboundError> {
    let failed = |source| OutboundError::Dial { address: server.to_string(), source };
    let dialling = async {
        let addresses = tokio::net::lookup_host((server.host.as_str(), server.port))
            .await
            .map_err(|_| OutboundError::NoSuchHost { host: server.host.clone() })?;
        let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
        for address in addresses.take(MAX_DIALS) {
            match TcpStream::connect(address).await {
                Ok(stream) => {
                    stream.set_nodelay(true).map_err(failed)?;
                    return Ok(stream);
                }
                Err(error) => last = error,
            }
        }
        Err(failed(last))
    };
    match tokio::time::timeout(DIAL_TIMEOUT, dialling).await {
        Ok(result) => Ok(Box::new(result?)),
        Err(_) => Err(failed(io::Error::from(io::ErrorKind::TimedOut))),
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = OutboundError;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, OutboundError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), OutboundError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.connect().await })
    }
}

/// A connection, with or without TLS.
pub(super) enum Stream {
    Plain(TokioIo<Box<dyn Transport>>),
    Tls { stream: Box<TokioIo<TlsStream<Box<dyn Transport>>>>, http2: bool },
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        match self {
            Self::Tls { http2: true, .. } => Connected::new().negotiated_h2(),
            Self::Plain(_) | Self::Tls { .. } => Connected::new(),
        }
    }
}

impl Read for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tls { stream, .. } => Pin::new(stream.as_mut()).poll_read(cx, buf),
        }
    }
}

impl Write for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Tls { stream, .. } => Pin::new(stream.as_mut()).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls { stream, .. } => Pin::new(stream.as_mut()).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls { stream, .. } => Pin::new(stream.as_mut()).poll_shutdown(cx),
        }
    }
}
