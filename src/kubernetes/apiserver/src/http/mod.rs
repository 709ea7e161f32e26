//! HTTP on top of the pipeline. One handler for every kind: which kinds there
//! are is looked up in the registry, never spelled out here.

mod access;
mod apply;
mod body;
mod cork;
pub mod decoders;
mod discovery;
mod expiry;
mod frames;
mod handle;
mod health;
mod info;
mod leave;
mod limits;
mod list;
mod logs;
mod memory;
mod metrics;
mod negotiate;
mod own;
mod pacing;
mod pages;
mod path;
mod peers;
mod pool;
mod present;
mod protobuf;
mod query;
mod record;
mod resource;
mod respond;
mod review;
mod router;
mod secrets;
mod select;
mod serve;
mod shedding;
mod stall;
mod stream;
mod tokens;
mod watch;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use barque_api::StatusError;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_outbound::SharedIdentity;
use barque_pipeline::audit::Audit;
use barque_pipeline::auth::token::service_account::ServiceAccountTokens;
use barque_pipeline::auth::{Authenticator, Identity, User};
use barque_pipeline::pipeline::Pipeline;
use barque_pki::front_proxy::FrontProxy;
use futures::FutureExt;
use futures::future::BoxFuture;
pub use health::HealthCheck;
use health::Indicators;
use http::{Request, Response};
pub use logs::{LogRequest, LogStream, NodeProxy};
pub(crate) use metrics::Counted;
pub use metrics::SharedRegistry;
use metrics::{Metrics, StreamPermit, Streaming};
pub use own::{OwnAnswer, OwnPaths, OwnRequest};
pub use router::{Handler, Router, is_cluster_admin};
pub use serve::serve;
pub use stream::{ExecRequest, FromContainer, FromProcess, PortRequest, ToContainer, ToProcess};
use tokio_util::sync::CancellationToken;

use crate::aggregate::{AvailabilityMetrics, Extensions, Schemas};
use crate::fairness::Fairness;
use crate::options::ServerOptions;

/// The user of a connection's verified client certificate, as a request
/// extension.
#[derive(Debug, Clone)]
pub struct PeerUser(pub Arc<User>);

/// Says that a connection is an authenticating proxy's, as a request
/// extension.
#[derive(Debug, Clone, Copy)]
pub struct PeerProxy;

/// The address that a connection comes from, as a request extension.
#[derive(Debug, Clone, Copy)]
pub struct PeerAddress(pub SocketAddr);

/// The API as it is served.
pub struct Api {
    started: Timestamp,
    pipeline: Arc<Pipeline>,
    identity: Arc<dyn Identity>,
    service_accounts: Option<Arc<ServiceAccountTokens>>,
    checks: Vec<Arc<dyn HealthCheck>>,
    proxy: Arc<dyn NodeProxy>,
    proxy_identity: SharedIdentity,
    front_proxy: Option<Arc<FrontProxy>>,
    own: Vec<Arc<dyn OwnPaths>>,
    extensions: Extensions,
    schemas: Schemas,
    options: ServerOptions,
    registry: SharedRegistry,
    metrics: Metrics,
    indicators: Indicators,
    peers: peers::Peers,
    documents: discovery::Documents,
    fairness: Fairness,
    audit: Option<Audit>,
    limits: limits::Limits,
    shedding: shedding::Shedding,
    body_memory: memory::BodyMemory,
    protobuf: Arc<protobuf::Cache>,
    pacer: Arc<pacing::Pacer>,
    /// `/readyz` fails from here on.
    draining: CancellationToken,
    /// Watches and other streams end from here on.
    stopping: CancellationToken,
}

/// Puts an [`Api`] together.
pub struct ApiBuilder {
    pipeline: Arc<Pipeline>,
    identity: Arc<dyn Identity>,
    service_accounts: Option<Arc<ServiceAccountTokens>>,
    checks: Vec<Arc<dyn HealthCheck>>,
    proxy: Arc<dyn NodeProxy>,
    proxy_identity: SharedIdentity,
    front_proxy: Option<Arc<FrontProxy>>,
    own: Vec<Arc<dyn OwnPaths>>,
    options: ServerOptions,
    registry: SharedRegistry,
    audit: Option<Audit>,
}

impl ApiBuilder {
    /// Who asks; without it only client certificates are known.
    #[must_use]
    pub fn identity(mut self, identity: Arc<dyn Identity>) -> Self {
        self.identity = identity;
        self
    }

    /// Who issues tokens of service accounts; without it nobody does.
    #[must_use]
    pub fn service_accounts(mut self, tokens: Arc<ServiceAccountTokens>) -> Self {
        self.service_accounts = Some(tokens);
        self
    }

    /// One more thing that must be well.
    #[must_use]
    pub fn check(mut self, check: Arc<dyn HealthCheck>) -> Self {
        self.checks.push(check);
        self
    }

    /// The way to the nodes.
    #[must_use]
    pub fn proxy(mut self, proxy: Arc<dyn NodeProxy>) -> Self {
        self.proxy = proxy;
        self
    }

    /// Where the audit log goes; without it there is none.
    #[must_use]
    pub fn audit(mut self, audit: Audit) -> Self {
        self.audit = Some(audit);
        self
    }

    /// The certificate with which the API server vouches for its users towards
    /// extension API servers.
    #[must_use]
    pub fn proxy_identity(mut self, identity: SharedIdentity) -> Self {
        self.proxy_identity = identity;
        self
    }

    /// The proxies that are believed when they name users.
    #[must_use]
    pub fn front_proxy(mut self, proxy: Arc<FrontProxy>) -> Self {
        self.front_proxy = Some(proxy);
        self
    }

    /// One more part that serves paths below `/barque/`; the first that serves
    /// a path answers.
    #[must_use]
    pub fn own_paths(mut self, part: Arc<dyn OwnPaths>) -> Self {
        self.own.push(part);
        self
    }

    /// Limits and time-outs.
    #[must_use]
    pub fn options(mut self, options: ServerOptions) -> Self {
        self.options = options;
        self
    }

    /// The registry that `/metrics` shows.
    #[must_use]
    pub fn metrics(mut self, registry: SharedRegistry) -> Self {
        self.registry = registry;
        self
    }

    /// The finished API.
    #[must_use]
    pub fn build(self) -> Arc<Api> {
        self.pipeline.serve_users(&self.identity, self.audit.clone());
        let options = self.options;
        let fairness = Fairness::new(options.max_in_flight, options.max_queueing);
        let protobuf = {
            let mut registry = self.registry.lock();
            fairness.register(&mut registry);
            barque_pipeline::admission::metrics::register(&mut registry);
            metrics::register_version(&mut registry, &options.git_version);
            let view = Arc::clone(self.pipeline.store().view());
            registry.register_collector(Box::new(AvailabilityMetrics(Arc::clone(&view))));
            Arc::new(protobuf::Cache::new(view, protobuf::MIN_CACHE_BYTES, &mut registry))
        };
        let limits = limits::Limits::new(&options, &mut self.registry.lock());
        let stopping = CancellationToken::new();
        Arc::new(Api {
            started: self.pipeline.world().now(),
            metrics: Metrics::new(&self.registry),
            indicators: Indicators::default(),
            peers: peers::Peers::default(),
            documents: discovery::Documents::new(Arc::clone(&self.pipeline)),
            fairness,
            audit: self.audit,
            limits,
            shedding: shedding::Shedding::new(&stopping),
            body_memory: memory::BodyMemory::new(options.body_memory_bytes),
            protobuf,
            pacer: Arc::default(),
            draining: CancellationToken::new(),
            stopping,
            pipeline: self.pipeline,
            identity: self.identity,
            service_accounts: self.service_accounts,
            checks: self.checks,
            proxy: self.proxy,
            proxy_identity: self.proxy_identity,
            front_proxy: self.front_proxy,
            own: self.own,
            extensions: Extensions::default(),
            schemas: Schemas::default(),
            registry: self.registry,
            options,
        })
    }
}

impl Api {
    /// Begins to put an API on top of a pipeline.
    #[must_use]
    pub fn builder(pipeline: Arc<Pipeline>) -> ApiBuilder {
        ApiBuilder {
            pipeline,
            identity: Arc::new(Authenticator::default()),
            service_accounts: None,
            checks: Vec::new(),
            proxy: Arc::new(logs::NoProxy),
            proxy_identity: SharedIdentity::default(),
            front_proxy: None,
            own: Vec::new(),
            options: ServerOptions::default(),
            registry: SharedRegistry::default(),
            audit: None,
        }
    }

    /// The pipeline below.
    #[must_use]
    pub fn pipeline(&self) -> &Arc<Pipeline> {
        &self.pipeline
    }

    /// The users that are being refused, each after its limit: `streams` or `connections`.
    pub fn users_at_limit(&self) -> Vec<(&'static str, String)> {
        self.limits.users_at_limit(tokio::time::Instant::now())
    }

    /// Answers a request; needs no socket.
    pub fn respond<B>(self: &Arc<Self>, request: Request<B>) -> BoxFuture<'static, Response<Body>>
    where
        B: http_body::Body<Data = bytes::Bytes> + Send + 'static,
        B::Error: Into<axum::BoxError>,
    {
        handle::handle(Arc::clone(self), request.map(Body::new)).boxed()
    }

    /// Makes `/readyz` fail, so that load balancers look elsewhere.
    pub fn begin_drain(&self) {
        self.draining.cancel();
    }

    /// Ends watches and log streams.
    pub fn end_streams(&self) {
        self.stopping.cancel();
    }

    /// Ends watches and refuses new ones with this reason, until [`Api::accept_clients`].
    pub fn shed_clients(&self, reason: String, closes_connections: bool) {
        self.shedding.begin(reason, closes_connections);
    }

    /// Serves watches again.
    pub fn accept_clients(&self) {
        self.shedding.end();
    }

    async fn stream_permit(&self, stream: &Streaming<'_>) -> Result<StreamPermit, StatusError> {
        let place = self.limits.stream(&self.pipeline).await?;
        Ok(self.metrics.stream(place, stream))
    }
}

/// The JSON of an object in Kubernetes' protobuf, `k8s\0` and envelope
/// included.
///
/// # Errors
/// 400 when it is no such thing or of a kind that is not built in.
pub fn decode_protobuf(bytes: &[u8]) -> Result<serde_json::Value, StatusError> {
    protobuf::decode(bytes).map(|decoded| decoded.value)
}

/// An object of a built-in kind in Kubernetes' protobuf.
///
/// # Errors
/// 406 when its kind is not built in; 500 when a field has another type than
/// its kind says.
pub fn encode_protobuf(object: &serde_json::Value) -> Result<bytes::Bytes, StatusError> {
    protobuf::encode(object)
}
