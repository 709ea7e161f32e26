//! Calls to servers of other people: admission and conversion webhooks,
//! webhooks of authentication and authorization, extension API servers, Pods
//! and Services behind a proxy.
//!
//! One client for all of them: it resolves Services through the store,
//! verifies certificates against the bundle that the configuration carries,
//! keeps connections, and bounds the time and the size of answers.

mod api_service;
mod bridges;
mod config;
mod connect;
pub(crate) mod failures;
mod race;
mod resolve;
mod route;
mod tunnel;

#[cfg(test)]
mod pod_tests;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use api_service::{API_SERVICES, aggregated_by};
use arc_swap::ArcSwapOption;
use barque_api::networks::Network;
use barque_outbound::{CallLimits, ClientIdentity, OutboundError, Proxies, Trust, client_config, client_with};
use barque_store::Store;
use bytes::Bytes;
pub use config::{ClientConfig, decode_bundle};
use connect::{Connector, PodAccess};
use futures::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use http::{Request, Response, StatusCode, Uri};
use http_body::Body;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
pub use resolve::{Endpoint, HostPort, PodRef, ServicePort, endpoints, resolve};
use tokio_rustls::TlsConnector;
pub use tunnel::{FromPort, PodDialer, PodPort};

/// Peers whose connections are kept, at most; the one unused for longest goes.
const MAX_PEERS: usize = 256;
/// How long an unused connection is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// Unused connections kept for one peer, at most.
const MAX_IDLE: usize = 25;
/// Bytes of an answer to [`JsonCaller::post`], at most.
pub const MAX_ANSWER_BYTES: usize = 8 << 20;
/// Bytes of an error's body that are shown.
const SHOWN_ERROR_BYTES: usize = 1024;

/// Where a server is.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Location {
    /// At a host.
    Host {
        /// Name or address, and port.
        server: HostPort,
        /// Whether it speaks TLS.
        tls: bool,
    },
    /// Behind a Service, always with TLS; its name on the certificate is
    /// `NAME.NAMESPACE.svc`.
    Service {
        /// Namespace of the Service.
        namespace: String,
        /// Its name.
        name: String,
        /// One of its ports, by number.
        port: u16,
    },
}

impl Location {
    /// Scheme, host and port as in a URL.
    #[must_use]
    pub fn origin(&self) -> String {
        let (scheme, server) = match self {
            Self::Host { server, tls } => (if *tls { "https" } else { "http" }, server.clone()),
            Self::Service { namespace, name, port } => {
                ("https", HostPort { host: format!("{name}.{namespace}.svc"), port: *port })
            }
        };
        format!("{scheme}://{server}")
    }

    fn name(&self) -> String {
        match self {
            Self::Host { server, .. } => server.host.clone(),
            Self::Service { namespace, name, .. } => format!("{name}.{namespace}.svc"),
        }
    }

    fn speaks_tls(&self) -> bool {
        !matches!(self, Self::Host { tls: false, .. })
    }
}

/// A server and how to speak to it. Connections are shared among equal peers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Peer {
    /// Where it is.
    pub location: Location,
    /// Whose certificates are believed.
    pub trust: Trust,
    /// As whom to connect; `None` for nobody in particular.
    pub identity: Option<ClientIdentity>,
    /// Name expected on its certificate, if it is not the host's.
    pub server_name: Option<String>,
    /// Never HTTP/2: connections that are to be upgraded.
    pub http1_only: bool,
}

impl Peer {
    /// A peer that must prove itself to the machine's authorities.
    #[must_use]
    pub fn at(location: Location) -> Self {
        Self { location, trust: Trust::System, identity: None, server_name: None, http1_only: false }
    }
}

/// A peer, with the endpoints that a `proxy` request has chosen for it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Destination {
    /// The server.
    pub peer: Peer,
    /// Tried in order. If there are none, the peer's location is resolved.
    pub endpoints: Vec<Endpoint>,
}

impl From<Peer> for Destination {
    fn from(peer: Peer) -> Self {
        Self { peer, endpoints: Vec::new() }
    }
}

/// Posts a JSON document and gives the JSON answer: all that a webhook needs.
pub trait JsonCaller: Send + Sync + 'static {
    /// Posts `body` and gives the body of the answer.
    ///
    /// # Errors
    /// When there is no answer in time, or not one of the 200s.
    fn post<'a>(
        &'a self,
        to: &'a ClientConfig,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, OutboundError>>;
}

/// A request body of any type, so that all requests to a peer share its connections.
type BoxedBody = UnsyncBoxBody<Bytes, io::Error>;

struct Kept {
    client: Client<Connector, BoxedBody>,
    used: u64,
}

/// The client.
pub struct Outbound {
    store: Arc<dyn Store>,
    pods: Arc<ArcSwapOption<PodAccess>>,
    peers: Mutex<HashMap<Destination, Kept>>,
    clock: AtomicU64,
    pub(crate) proxies: Proxies,
    /// [`JsonCaller::post`] adds to them, and whoever finds a response valid clears them.
    pub(crate) failures: Arc<failures::Failures>,
    proxied: Mutex<HashMap<(Peer, Duration), reqwest::Client>>,
}

impl Outbound {
    /// A client that resolves Services through the store.
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Self {
        let (proxies, clock) = (Proxies::from_environment(), AtomicU64::new(0));
        let (pods, failures) = (Arc::default(), Arc::default());
        Self { store, pods, peers: Mutex::default(), clock, proxies, failures, proxied: Mutex::default() }
    }

    /// From now on, reaches Pods through their agents where this machine has no
    /// route to them. `ranges` are those of the Pod network, if it is on.
    pub fn reach_pods(&self, dialer: Arc<dyn PodDialer>, ranges: Vec<Network>) {
        self.pods.store(Some(Arc::new(PodAccess { dialer, ranges })));
    }

    /// Sends a request and waits for the whole answer. The request's URI needs
    /// path and query only. [`Proxies::if_for_all`] applies.
    ///
    /// # Errors
    /// When there is no answer within the limits. Any status is an answer.
    pub async fn exchange<B>(
        &self,
        peer: &Peer,
        request: Request<B>,
        limits: CallLimits,
    ) -> Result<Response<Bytes>, OutboundError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: std::error::Error + Send + Sync + 'static,
    {
        self.exchange_through(&self.proxies.if_for_all(), peer, request, limits).await
    }

    /// As [`Outbound::exchange`], with these proxies.
    pub(crate) async fn exchange_through<B>(
        &self,
        proxies: &Proxies,
        peer: &Peer,
        request: Request<B>,
        limits: CallLimits,
    ) -> Result<Response<Bytes>, OutboundError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: std::error::Error + Send + Sync + 'static,
    {
        let Some(client) = self.proxy_client(proxies, peer, limits.timeout)? else {
            return limits.receive(self.open(peer, request)).await;
        };
        let request = addressed(request, &peer.location)?;
        barque_outbound::exchange(&client, request, limits).await.map_err(|error| match error {
            OutboundError::Broken(problem) => OutboundError::Broken(format!("through the proxy: {problem}")),
            other => other,
        })
    }

    /// The client for a peer that is reached through a proxy. A Service never is.
    fn proxy_client(
        &self,
        proxies: &Proxies,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<Option<reqwest::Client>, OutboundError> {
        let is_proxied = matches!(peer.location, Location::Host { .. })
            && reqwest::Url::parse(&peer.location.origin()).is_ok_and(|url| proxies.for_url(&url).is_some());
        if !is_proxied {
            return Ok(None);
        }
        let (mut clients, key) = (self.proxied.lock(), (peer.clone(), timeout));
        if let Some(client) = clients.get(&key) {
            return Ok(Some(client.clone()));
        }
        let tls = client_config(&peer.trust, peer.identity.as_ref(), peer.server_name.as_deref(), true)?;
        let client = client_with(tls, proxies.clone(), timeout).build();
        let client = client.map_err(|error| OutboundError::broken(&error))?;
        if clients.len() >= MAX_PEERS {
            clients.clear();
        }
        clients.insert(key, client.clone());
        Ok(Some(client))
    }

    /// Sends a request and gives the answer as soon as its head is there; the
    /// body may be a stream without end, or an upgraded connection. There is
    /// no time-out besides that of the dial, and no proxy.
    ///
    /// # Errors
    /// When there is no answer. Any status is an answer.
    pub async fn open<B>(&self, peer: &Peer, request: Request<B>) -> Result<Response<Incoming>, OutboundError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: std::error::Error + Send + Sync + 'static,
    {
        self.open_to(&Destination::from(peer.clone()), request).await
    }

    /// Like [`Self::open`], for a peer whose endpoints may be chosen already.
    pub async fn open_to<B>(&self, to: &Destination, request: Request<B>) -> Result<Response<Incoming>, OutboundError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: std::error::Error + Send + Sync + 'static,
    {
        let client = self.client(to)?;
        let request = addressed(request, &to.peer.location)?.map(|body| BoxedBody::new(body.map_err(io::Error::other)));
        client.request(request).await.map_err(|error| of_client(&error))
    }

    #[expect(clippy::disallowed_methods, reason = "dials Services and Pods too, with the outbound client's TLS")]
    fn client(&self, to: &Destination) -> Result<Client<Connector, BoxedBody>, OutboundError> {
        let used = self.clock.fetch_add(1, Ordering::Relaxed);
        let mut peers = self.peers.lock();
        if let Some(kept) = peers.get_mut(to) {
            kept.used = used;
            return Ok(kept.client.clone());
        }
        let peer = &to.peer;
        let tls = if peer.location.speaks_tls() {
            let config = client_config(&peer.trust, peer.identity.as_ref(), None, peer.http1_only)?;
            Some(TlsConnector::from(Arc::new(config)))
        } else {
            None
        };
        let connector = Connector {
            store: Arc::clone(&self.store),
            pods: Arc::clone(&self.pods),
            location: peer.location.clone(),
            endpoints: to.endpoints.clone(),
            tls,
            server_name: peer.server_name.clone().unwrap_or_else(|| peer.location.name()),
            turn: Arc::default(),
        };
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(MAX_IDLE)
            .build(connector);
        if peers.len() >= MAX_PEERS
            && let Some(oldest) = peers.iter().min_by_key(|(_, kept)| kept.used).map(|(peer, _)| peer.clone())
        {
            peers.remove(&oldest);
        }
        peers.insert(to.clone(), Kept { client: client.clone(), used });
        Ok(client)
    }
}

impl JsonCaller for Outbound {
    fn post<'a>(
        &'a self,
        to: &'a ClientConfig,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, OutboundError>> {
        Box::pin(async move {
            let json = HeaderValue::from_static("application/json");
            let mut request =
                Request::post(to.path.as_str()).header(CONTENT_TYPE, &json).header(ACCEPT, "application/json, */*");
            if let Some(token) = &to.bearer {
                request = request.header(AUTHORIZATION, format!("Bearer {token}"));
            }
            let request = request.body(Full::new(body)).map_err(|error| OutboundError::Config(error.to_string()))?;
            let limits = CallLimits { timeout, max_bytes: MAX_ANSWER_BYTES };
            let record = |error: &OutboundError| self.failures.call_failed(to, error, None);
            let answer = self.exchange(&to.peer, request, limits).await.inspect_err(record)?;
            if answer.status().is_success() || answer.status() == StatusCode::NOT_MODIFIED {
                if !answer.body().trim_ascii_start().starts_with(b"{") {
                    self.failures.invalid_response(to);
                }
                return Ok(answer.into_body());
            }
            let shown = &answer.body()[..answer.body().len().min(SHOWN_ERROR_BYTES)];
            let body = String::from_utf8_lossy(shown).trim().to_owned();
            let error = OutboundError::Status { code: answer.status().as_u16(), body };
            record(&error);
            Err(error)
        })
    }
}

/// The request with an absolute URI.
fn addressed<B>(mut request: Request<B>, to: &Location) -> Result<Request<B>, OutboundError> {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let uri = format!("{}{path}", to.origin()).parse::<Uri>();
    *request.uri_mut() = uri.map_err(|error| OutboundError::Config(error.to_string()))?;
    *request.version_mut() = http::Version::HTTP_11;
    Ok(request)
}

/// The cause below the HTTP client's own error, in its own words.
fn of_client(error: &hyper_util::client::legacy::Error) -> OutboundError {
    let mut source = error.source();
    while let Some(cause) = source {
        if let Some(own) = cause.downcast_ref::<OutboundError>() {
            return own.again();
        }
        source = cause.source();
    }
    OutboundError::broken(error)
}
