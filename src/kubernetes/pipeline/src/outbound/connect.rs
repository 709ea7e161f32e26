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
use barque_outbound::OutboundError;
use barque_store::Store;
use futures::FutureExt as _;
use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

use super::bridges::on_local_bridge;
use super::race::first_success;
use super::resolve::{ServicePort, endpoints};
use super::route::{NoRoute, Route, Router};
use super::tunnel::Tunnel;
use super::{Endpoint, HostPort, Location, PodDialer, PodPort};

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
/// Head start of the agent over a direct path that may not exist.
const FALLBACK_STAGGER: Duration = Duration::from_millis(500);
/// How long such a path may delay the agent's error.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(3);

/// See [`super::Outbound::reach_pods`].
pub(super) struct PodAccess {
    pub dialer: Arc<dyn PodDialer>,
    pub ranges: Vec<Network>,
}

/// A TCP connection or a tunnel, or TLS over one.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin + 'static {
    fn is_http2(&self) -> bool {
        false
    }
}

impl Transport for TcpStream {}

impl Transport for Tunnel {}

impl Transport for TlsStream<Box<dyn Transport>> {
    fn is_http2(&self) -> bool {
        self.get_ref().1.alpn_protocol() == Some(b"h2")
    }
}

/// Makes the connections of one peer.
#[derive(Clone)]
pub(super) struct Connector {
    pub store: Arc<dyn Store>,
    pub pods: Arc<ArcSwapOption<PodAccess>>,
    pub location: Location,
    /// If there are any, they are tried instead of resolving `location`.
    pub endpoints: Vec<Endpoint>,
    /// `None` for plain text.
    pub tls: Option<TlsConnector>,
    /// Name on the certificate.
    pub server_name: String,
    /// Spreads connections over the addresses.
    pub turn: Arc<AtomicUsize>,
}

impl Connector {
    pub(super) async fn connect(&self) -> Result<Stream, OutboundError> {
        let mut candidates = self.candidates()?;
        candidates.truncate(MAX_ENDPOINTS);
        let pods = self.pods.load_full();
        let mut attempts = Vec::new();
        if let Some(pods) = &pods {
            let routes = self.routes(Arc::clone(pods), candidates.clone()).await?;
            for (endpoint, route) in candidates.iter().zip(routes) {
                attempts.push(self.attempt(pods, &endpoint.server, route).boxed());
            }
        } else {
            for endpoint in &candidates {
                attempts.push(self.direct(&endpoint.server).boxed());
            }
        }
        first_success(attempts, ENDPOINT_STAGGER).await
    }

    /// The endpoints, in the order in which they are tried.
    fn candidates(&self) -> Result<Vec<Endpoint>, OutboundError> {
        if !self.endpoints.is_empty() {
            return Ok(self.endpoints.clone());
        }
        Ok(match &self.location {
            Location::Host { server, .. } => vec![server.clone().into()],
            Location::Service { namespace, name, port } => {
                let mut all = endpoints(&self.store.view().snapshot(), namespace, name, ServicePort::Number(*port))?;
                let start = self.turn.fetch_add(1, Ordering::Relaxed) % all.len();
                all.rotate_left(start);
                all
            }
        })
    }

    async fn routes(
        &self,
        pods: Arc<PodAccess>,
        candidates: Vec<Endpoint>,
    ) -> Result<Vec<Result<Route, NoRoute>>, OutboundError> {
        let snapshot = self.store.view().snapshot();
        let routing = tokio::task::spawn_blocking(move || {
            let router = Router {
                snapshot: &snapshot,
                pod_ranges: &pods.ranges,
                source_for: &source_for,
                on_local_bridge: &on_local_bridge,
            };
            router.routes(&candidates)
        });
        routing.await.map_err(|error| OutboundError::Broken(error.to_string()))
    }

    async fn attempt(
        &self,
        pods: &PodAccess,
        server: &HostPort,
        route: Result<Route, NoRoute>,
    ) -> Result<Stream, OutboundError> {
        let route =
            route.map_err(|why| OutboundError::Dial { address: server.to_string(), source: io::Error::other(why) })?;
        let transport = match &route {
            Route::Direct => dial(server).await?,
            Route::Agent(port) => tunnel(pods, port).await?,
            Route::DirectThenAgent(port) => {
                let paths = vec![dial(server).boxed(), tunnel(pods, port).boxed()];
                first_success(paths, AGENT_STAGGER).await?
            }
            Route::AgentThenDirect(port) => return self.agent_then_direct(pods, server, port).await,
        };
        self.secure(transport).await
    }

    async fn agent_then_direct(
        &self,
        pods: &PodAccess,
        server: &HostPort,
        port: &PodPort,
    ) -> Result<Stream, OutboundError> {
        let direct = async {
            tokio::time::timeout(FALLBACK_TIMEOUT, self.direct(server)).await.unwrap_or_else(|elapsed| {
                Err(OutboundError::Dial { address: server.to_string(), source: elapsed.into() })
            })
        };
        first_success(vec![self.relayed(pods, port).boxed(), direct.boxed()], FALLBACK_STAGGER).await
    }

    async fn direct(&self, server: &HostPort) -> Result<Stream, OutboundError> {
        self.secure(dial(server).await?).await
    }

    async fn relayed(&self, pods: &PodAccess, port: &PodPort) -> Result<Stream, OutboundError> {
        self.secure(tunnel(pods, port).await?).await
    }

    async fn secure(&self, stream: Box<dyn Transport>) -> Result<Stream, OutboundError> {
        let Some(connector) = &self.tls else { return Ok(TokioIo::new(stream)) };
        let name = ServerName::try_from(self.server_name.clone())
            .map_err(|_| OutboundError::Config(format!("{:?} is not the name of a server", self.server_name)))?;
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await {
            Ok(Ok(stream)) => Ok(TokioIo::new(Box::new(stream) as Box<dyn Transport>)),
            Ok(Err(error)) => Err(OutboundError::handshake(&error, &self.server_name)),
            Err(_) => Err(OutboundError::Tls("net/http: TLS handshake timeout".to_owned())),
        }
    }
}

async fn tunnel(pods: &PodAccess, port: &PodPort) -> Result<Box<dyn Transport>, OutboundError> {
    let opened = tokio::time::timeout(DIAL_TIMEOUT, Tunnel::open(&*pods.dialer, port)).await;
    match opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(tunnel) => Ok(Box::new(tunnel)),
        Err(source) => Err(OutboundError::Dial { address: port.address.to_string(), source }),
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
type Stream = TokioIo<Box<dyn Transport>>;

impl Connection for Box<dyn Transport> {
    fn connected(&self) -> Connected {
        if self.is_http2() { Connected::new().negotiated_h2() } else { Connected::new() }
    }
}
