//! HTTP to any master, with the credentials of one kubeconfig context. `kube`
//! supplies TLS, credential plugins and impersonation. Its default client is not
//! used: that is bound to one server, and speaks only HTTP/1.1.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use barque_api::routes::Payload;
use barque_api::routes::releases::TICKET_HEADER;
use barque_outbound::kubeconfig::Selected;
use barque_pki::handshake::Verifier;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt;
use http::header::{ACCEPT, CONTENT_TYPE, UPGRADE};
use http::{HeaderName, HeaderValue, Method, Request, Uri};
use http_body_util::BodyExt;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{self};
use hyper_util::rt::TokioExecutor;
use kube::client::{AuthError, Body, ConfigExt};
use kube::config::{AuthInfo, ExecAuthCluster};
use rustls::ClientConfig;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::time::{Instant, timeout_at};
use tower::{BoxError, ServiceBuilder};

use crate::address::{CLUSTER_PORT_HINT, is_cluster_port, is_grpc};
use crate::refusal::Probe;

/// Idle time before a TCP keepalive probe, and between probes.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// Unanswered probes after which a connection is closed.
const KEEPALIVE_PROBES: u32 = 3;
/// How long sent data may stay unacknowledged.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(30);
/// Retries of a request that the server says it has not processed.
const RETRIES: usize = 2;

/// Why a request has no complete response.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The URL is malformed.
    #[error("invalid request")]
    Request(#[from] http::Error),
    /// The connection failed.
    #[error(transparent)]
    Connection(#[from] legacy::Error),
    /// Credentials cannot be refreshed, or the like.
    #[error(transparent)]
    Client(BoxError),
    /// The response broke off.
    #[error(transparent)]
    Body(#[from] reqwest::Error),
    /// The deadline has passed.
    #[error("operation timed out")]
    Timeout,
}

impl From<kube::Error> for TransportError {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Service(error) => {
                error.downcast::<legacy::Error>().map_or_else(Self::redacted, |error| Self::Connection(*error))
            }
            kube::Error::Auth(error) => Self::redacted(error.into()),
            other => Self::Client(other.into()),
        }
    }
}

impl TransportError {
    /// Whether the request was sent, at least in part.
    pub(crate) fn is_interruption(&self) -> bool {
        matches!(self, Self::Connection(_) | Self::Body(_) | Self::Timeout) && !self.is_unsent()
    }

    /// A server that refuses our certificate says so only after the request has left, but never reads that.
    pub(crate) fn is_unsent(&self) -> bool {
        let text = barque_process::errors::chain(self);
        self.is_connect() || ["alert: CertificateExpired", "alert: UnknownCA"].iter().any(|alert| text.contains(alert))
    }

    /// `kube` would print a failed plugin's arguments, environment and output, which may be secret.
    fn redacted(error: BoxError) -> Self {
        let Some(AuthError::AuthExecRun { out, .. }) = error.downcast_ref::<AuthError>() else {
            return Self::Client(error);
        };
        let message = format!("the exec plugin failed ({}) {}", out.status, String::from_utf8_lossy(&out.stderr));
        Self::Client(message.trim_end().into())
    }

    /// Whether no connection was made, so that nothing was sent.
    pub fn is_connect(&self) -> bool {
        matches!(self, Self::Connection(error) if error.is_connect())
    }

    /// Whether HTTP/2 guarantees that a retry is safe (RFC 9113, section 8.7).
    fn is_unprocessed(&self) -> bool {
        let mut causes = std::iter::successors(self.source(), |&cause| cause.source());
        causes.find_map(|cause| cause.downcast_ref::<h2::Error>()).is_some_and(|error| {
            let safe = if error.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
            error.is_remote() && error.reason() == Some(safe)
        })
    }
}

/// `kube`'s settings, from credentials that are loaded already.
fn settings(selected: &Selected) -> Result<kube::Config, BoxError> {
    // Each request names its own server.
    let mut config = kube::Config::new(Uri::default());
    config.accept_invalid_certs = selected.insecure;
    if selected.insecure {
        // Or the system's CAs would be loaded, and there may be none.
        config.root_cert = Some(Vec::new());
    } else if let Some(ca) = &selected.ca {
        let roots = CertificateDer::pem_slice_iter(ca.as_bytes()).map(|root| root.map(|der| der.to_vec()));
        config.root_cert = Some(roots.collect::<Result<_, _>>()?);
    }
    let key = selected.certificate.as_ref().and(selected.key.as_ref());
    config.auth_info = AuthInfo {
        client_certificate: None,
        client_certificate_data: selected.certificate.as_ref().map(|pem| STANDARD.encode(pem)),
        client_key: None,
        client_key_data: key.map(|pem| STANDARD.encode(pem).into()),
        // `kube` would send a token file's final newline.
        token_file: None,
        token: selected.token.clone().map(Into::into),
        // Masters have no basic authentication, and it would displace the token.
        password: None,
        ..selected.user.clone().unwrap_or_default()
    };
    if selected.token.is_some() || selected.certificate.is_some() {
        // `kube` would prefer a leftover provider, or fail on it.
        config.auth_info.auth_provider = None;
    }
    if let Some(exec) = &mut config.auth_info.exec
        && exec.provide_cluster_info
    {
        exec.cluster = Some(ExecAuthCluster::try_from(&selected.cluster)?);
    }
    // `kube` would refuse a name that is not ASCII.
    let user = config.auth_info.impersonate.take().map(|name| ("impersonate-user", name));
    let groups =
        config.auth_info.impersonate_groups.take().into_iter().flatten().map(|name| ("impersonate-group", name));
    for (header, name) in user.into_iter().chain(groups) {
        config.headers.push((HeaderName::from_static(header), HeaderValue::from_bytes(name.as_bytes())?));
    }
    Ok(config)
}

/// Sends requests over pooled connections. `name` is the server's in TLS, if not that in the URL.
#[expect(clippy::disallowed_methods, reason = "talks only to masters")]
fn pools(
    tls: &ClientConfig,
    name: Option<&ServerName<'static>>,
    connect_timeout: Duration,
) -> impl Fn(Request<Body>) -> legacy::ResponseFuture + Clone + Send + use<> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    // Shared among a name's addresses, so that a dead one does not use it up.
    tcp.set_connect_timeout(Some(connect_timeout));
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_keepalive_interval(Some(KEEPALIVE));
    tcp.set_keepalive_retries(Some(KEEPALIVE_PROBES));
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(UNACKNOWLEDGED_TIMEOUT));
    let pool = |http2: bool| -> legacy::Client<TimeoutConnector<HttpsConnector<HttpConnector>>, Body> {
        let mut builder = HttpsConnectorBuilder::new().with_tls_config(tls.clone()).https_or_http();
        if let Some(name) = name {
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name.clone()));
        }
        let https = if http2 {
            builder.enable_all_versions().wrap_connector(tcp.clone())
        } else {
            builder.enable_http1().wrap_connector(tcp.clone())
        };
        // Covers the handshake too: a hung master still accepts TCP connections.
        let mut connector = TimeoutConnector::new(https);
        connector.set_connect_timeout(Some(connect_timeout));
        legacy::Client::builder(TokioExecutor::new()).build(connector)
    };
    // HTTP/2 has no `Upgrade`.
    let (requests, upgrades) = (pool(true), pool(false));
    move |request: Request<Body>| {
        if request.headers().contains_key(UPGRADE) { upgrades.request(request) } else { requests.request(request) }
    }
}

/// A connection pool. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Transport {
    client: kube::Client,
    probe: Arc<Probe>,
}

impl Transport {
    /// Runs the user's credential plugin, if there is one. Needs a Tokio runtime.
    pub fn new(selected: &Selected, connect_timeout: Duration) -> Result<Self, BoxError> {
        let mut config = settings(selected)?;
        let auth = config.auth_layer().map_err(TransportError::from)?;
        if auth.is_some() {
            // There is a token. The TLS setup would run the plugin again to look for a certificate.
            config.auth_info.exec = None;
            config.auth_info.auth_provider = None;
        }
        let mut tls = config.rustls_client_config()?;
        if let Some(ca) = selected.ca.as_ref().filter(|_| !selected.insecure) {
            tls.dangerous()
                .set_certificate_verifier(Verifier::control_plane(barque_pki::handshake::roots(ca.as_bytes())?));
        }
        let name = selected.server_name.clone().map(ServerName::try_from).transpose();
        let name = name.map_err(|error| format!("tls-server-name: {error}"))?;
        let service = ServiceBuilder::new()
            .option_layer(auth)
            .layer(config.extra_headers_layer()?)
            .map_err(BoxError::from)
            .service_fn(pools(&tls, name.as_ref(), connect_timeout));
        Ok(Self { client: kube::Client::new(service, config.default_namespace), probe: Probe::new(tls, name) })
    }

    /// Without a kubeconfig. Needs a Tokio runtime.
    pub fn with_tls(mut tls: ClientConfig, connect_timeout: Duration) -> Self {
        // The connector sets its own.
        tls.alpn_protocols.clear();
        Self {
            client: kube::Client::new(tower::service_fn(pools(&tls, None, connect_timeout)), "default"),
            probe: Probe::new(tls, None),
        }
    }

    /// Sends a prepared request once. The timeout also covers reading the response's body.
    pub async fn forward(
        &self,
        request: Request<Vec<u8>>,
        timeout: Duration,
    ) -> Result<reqwest::Response, TransportError> {
        let deadline = Instant::now() + timeout;
        let sent = timeout_at(deadline, self.client.send(request.map(Body::from))).await;
        let response = sent.map_err(|_| TransportError::Timeout)??;
        Ok(response.map(|body| with_deadline(body, deadline)).into())
    }

    /// Sends a request. The timeout also covers reading the response's body.
    pub async fn send(
        &self,
        method: Method,
        url: &str,
        body: Option<&Payload>,
        idempotency_key: Option<&str>,
        timeout: Duration,
    ) -> Result<reqwest::Response, TransportError> {
        self.send_with(method, url, body, idempotency_key, None, timeout).await
    }

    /// As [`Transport::send`], with the ticket of an apply.
    pub async fn send_with(
        &self,
        method: Method,
        url: &str,
        body: Option<&Payload>,
        idempotency_key: Option<&str>,
        ticket: Option<&str>,
        timeout: Duration,
    ) -> Result<reqwest::Response, TransportError> {
        let deadline = Instant::now() + timeout;
        // Escapes what a user may have typed.
        let url = reqwest::Url::parse(url).map_err(|error| TransportError::Client(error.into()))?;
        let mut retries = 0;
        let response = loop {
            let mut request = Request::builder().method(method.clone()).uri(url.as_str()).header(ACCEPT, "*/*");
            if let Some(key) = idempotency_key {
                request = request.header("idempotency-key", key).header("barque-version", env!("CARGO_PKG_VERSION"));
            }
            if let Some(ticket) = ticket {
                request = request.header(TICKET_HEADER, ticket);
            }
            let request = match body {
                Some((kind, bytes)) => request.header(CONTENT_TYPE, *kind).body(Body::from(bytes.clone()))?,
                None => request.body(Body::empty())?,
            };
            let sent = tokio::select! {
                sent = timeout_at(deadline, self.client.send(request)) => sent.map_err(|_| TransportError::Timeout)?,
                // Only a read is given up: a write may be under way on a connection that was accepted.
                Some(alert) = Box::pin(self.probe.late_alert(&url)), if method == Method::GET => {
                    return Err(TransportError::Client(alert.into()));
                }
            };
            match sent.map_err(TransportError::from) {
                Err(error) if error.is_unprocessed() && retries < RETRIES => retries += 1,
                Ok(response) if is_grpc(response.headers()) => {
                    return Err(TransportError::Client(CLUSTER_PORT_HINT.into()));
                }
                Err(TransportError::Connection(error)) if is_cluster_port(url.as_str(), &error) => {
                    return Err(TransportError::Client(CLUSTER_PORT_HINT.into()));
                }
                Err(TransportError::Connection(error)) if !error.is_connect() => {
                    let alert = timeout_at(deadline, Box::pin(self.probe.alert(&url))).await.ok().flatten();
                    return Err(alert.map_or(error.into(), |alert| TransportError::Client(alert.into())));
                }
                result => break result?,
            }
        };
        self.probe.note_response();
        Ok(response.map(|body| with_deadline(body, deadline)).into())
    }
}

fn with_deadline(body: Body, deadline: Instant) -> reqwest::Body {
    reqwest::Body::wrap_stream(futures::stream::try_unfold(body.into_data_stream(), move |mut chunks| async move {
        let chunk = timeout_at(deadline, chunks.next()).await.map_err(|_| TransportError::Timeout)?;
        Ok::<_, TransportError>(chunk.transpose()?.map(|chunk| (chunk, chunks)))
    }))
}
