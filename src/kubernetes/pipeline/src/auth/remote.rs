//! Servers that help to decide who is who and who may what: identity
//! providers, and webhooks named by a kubeconfig file.

use std::sync::Arc;
use std::time::Duration;

use barque_outbound::kubeconfig::{Kubeconfig, SelectError};
use barque_outbound::{CallLimits, ClientIdentity, OutboundError, Trust};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION};
use http::{Request, Response};
use http_body_util::Full;
use reqwest::Url;
use serde_json::{Map, Value};

use crate::outbound::{ClientConfig, Outbound};

/// Longest wait for an answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Largest answer, in bytes.
const MAX_ANSWER_BYTES: usize = 1 << 20;
/// Most redirects that are followed for one document.
const MAX_REDIRECTS: usize = 10;

/// Sends requests to one other party.
pub trait Remote: Send + Sync + 'static {
    /// The document at a URL.
    fn get<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Bytes, String>>;

    /// The answer to a JSON document.
    fn post(&self, body: Bytes) -> BoxFuture<'_, Result<Bytes, String>>;
}

/// Why a kubeconfig cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KubeconfigError {
    /// Something that is needed is not in it.
    #[error("there is no {0} in it")]
    Missing(&'static str),
    /// Something in it makes no sense.
    #[error("{0}")]
    Wrong(String),
}

/// Another party as the outgoing client reaches it.
pub struct Server {
    outbound: Arc<Outbound>,
    trust: Trust,
    identity: Option<ClientIdentity>,
    server_name: Option<String>,
    bearer: Option<Arc<str>>,
    url: String,
    timeout: Duration,
    /// Its failures are reported while this lives.
    in_use: Arc<()>,
}

impl Server {
    /// A server that is trusted by an authority (PEM), or by the machine's.
    #[must_use]
    pub fn at(outbound: Arc<Outbound>, url: &str, authority: Option<&str>) -> Self {
        let trust = authority.map_or(Trust::System, |pem| Trust::Bundle(Arc::from(pem.as_bytes())));
        Self {
            outbound,
            trust,
            identity: None,
            server_name: None,
            bearer: None,
            url: url.to_owned(),
            timeout: TIMEOUT,
            in_use: Arc::default(),
        }
    }

    /// A server as a kubeconfig names it; see [`kubeconfig_server`].
    #[must_use]
    pub fn of_client(outbound: Arc<Outbound>, client: ClientConfig, url: String) -> Self {
        let ClientConfig { peer, bearer, .. } = client;
        Self {
            outbound,
            trust: peer.trust,
            identity: peer.identity,
            server_name: peer.server_name,
            bearer,
            url,
            timeout: TIMEOUT,
            in_use: Arc::default(),
        }
    }

    /// The same with another limit for the wait for one answer.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    async fn exchange(
        &self,
        url: &str,
        body: Option<Bytes>,
        with_credentials: bool,
    ) -> Result<Response<Bytes>, String> {
        let mut to = ClientConfig::of_url(url, self.trust.clone()).map_err(|error| error.to_string())?;
        let mut request = if body.is_some() { Request::post(&to.path) } else { Request::get(&to.path) };
        request = request.header(ACCEPT, "application/json").header(CONTENT_TYPE, "application/json");
        if with_credentials {
            to.peer.identity.clone_from(&self.identity);
            to.peer.server_name.clone_from(&self.server_name);
            if let Some(token) = &self.bearer {
                request = request.header(AUTHORIZATION, format!("Bearer {token}"));
            }
        }
        // Documents of an OIDC provider always go through the proxy, and webhooks on request.
        let proxies = if body.is_none() { self.outbound.proxies.clone() } else { self.outbound.proxies.if_for_all() };
        let is_webhook = body.is_some();
        let request = request.body(Full::new(body.unwrap_or_default())).map_err(|error| error.to_string())?;
        let limits = CallLimits { timeout: self.timeout, max_bytes: MAX_ANSWER_BYTES };
        let response = self.outbound.exchange_through(&proxies, &to.peer, request, limits).await;
        if is_webhook {
            let failures = &self.outbound.failures;
            let failed = |error: &OutboundError| failures.call_failed(&to, error, Some(Arc::downgrade(&self.in_use)));
            match response.as_ref().map(Response::status) {
                Ok(status) if status.is_success() => failures.clear(&to),
                Ok(status) => failed(&OutboundError::Status { code: status.as_u16(), body: String::new() }),
                Err(error) => failed(error),
            }
        }
        response.map_err(|error| error.to_string())
    }

    /// Fetches a document, following redirects. Credentials go only to the first origin.
    async fn fetch(&self, first: &str) -> Result<Bytes, String> {
        let mut url = Url::parse(first).map_err(|error| format!("unable to parse URL {first:?}: {error}"))?;
        let origin = url.origin();
        for _ in 0..=MAX_REDIRECTS {
            let response = self.exchange(url.as_str(), None, url.origin() == origin).await?;
            match redirect_target(&url, &response)? {
                Some(next) => url = next,
                None => return successful(url.as_str(), response),
            }
        }
        Err(format!("{first}: more than {MAX_REDIRECTS} redirects"))
    }
}

/// Where a response redirects to, if it does. Leaving HTTPS is an error.
fn redirect_target(from: &Url, response: &Response<Bytes>) -> Result<Option<Url>, String> {
    if !matches!(response.status().as_u16(), 301..=303 | 307 | 308) {
        return Ok(None);
    }
    let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
    let Some(next) = location.and_then(|location| from.join(location).ok()) else {
        return Err(format!("{from} redirects without a valid Location header"));
    };
    if next.scheme() != "https" && next.scheme() != from.scheme() {
        return Err(format!("refusing the redirect from {from} to {next}, which is not HTTPS"));
    }
    Ok(Some(next))
}

fn successful(url: &str, response: Response<Bytes>) -> Result<Bytes, String> {
    if response.status().is_success() {
        Ok(response.into_body())
    } else {
        Err(format!("{url} returned {}", response.status()))
    }
}

/// The server that a kubeconfig's current context names, and its URL. `read`
/// gives the content of files it refers to.
///
/// # Errors
/// When something is missing or makes no sense.
pub fn kubeconfig_server(
    config: &Value,
    read: impl Fn(&str) -> Result<String, String>,
) -> Result<(ClientConfig, String), KubeconfigError> {
    let mut config = config.clone();
    // An entry may leave out its name, and a context its cluster's, which is then the empty one.
    for list in ["clusters", "contexts", "users"] {
        let entries = config.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for entry in entries.filter_map(Value::as_object_mut) {
            or_default(entry, "name", "".into());
            if list == "contexts"
                && let Value::Object(context) = or_default(entry, "context", Value::Object(Map::new()))
            {
                or_default(context, "cluster", "".into());
            }
        }
    }
    let config: Kubeconfig = barque_input::from_value(config).map_err(redacted)?;
    let selected = barque_outbound::kubeconfig::select(&config, None, read).map_err(|error| match error {
        SelectError::Context(_) => KubeconfigError::Missing("current context"),
        SelectError::Cluster(_) => KubeconfigError::Missing("cluster of the current context"),
        other => KubeconfigError::Wrong(other.to_string()),
    })?;
    let url = selected.cluster.server.unwrap_or_default();
    if selected.user.is_some_and(|user| user.exec.is_some() || user.auth_provider.is_some()) {
        tracing::warn!(%url, "credential plugins are not run for webhooks; use a certificate or a token");
    }
    let trust = match selected.ca {
        Some(pem) => Trust::Bundle(Arc::from(pem.as_bytes())),
        None if selected.insecure => Trust::Anyone,
        None => Trust::System,
    };
    let identity = selected.certificate.zip(selected.key).map(|(certificate, key)| ClientIdentity {
        certificate: Arc::from(certificate.as_bytes()),
        key: Arc::from(key.as_bytes()),
    });
    let mut client = ClientConfig::of_url(&url, trust).map_err(|error| KubeconfigError::Wrong(error.to_string()))?;
    client.peer.identity = identity;
    client.peer.server_name = selected.server_name;
    client.bearer = selected.token.map(Arc::from);
    Ok((client, url))
}

/// A field, set to the default if it is absent or null.
fn or_default<'a>(object: &'a mut Map<String, Value>, field: &str, default: Value) -> &'a mut Value {
    let value = object.entry(field).or_insert(Value::Null);
    if value.is_null() {
        *value = default;
    }
    value
}

/// A type error quotes the value, which may be a secret.
fn redacted(mut problem: barque_input::Problem) -> KubeconfigError {
    if let Some((_, wanted)) = problem.message.rsplit_once(", expected ") {
        problem.message = format!("invalid type: (not shown), expected {wanted}");
    }
    KubeconfigError::Wrong(problem.to_string())
}

impl Remote for Server {
    fn get<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            let fetched = tokio::time::timeout(self.timeout, self.fetch(url)).await;
            fetched.map_err(|_| format!("{url}: no response within {:?}", self.timeout))?
        })
    }

    fn post(&self, body: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move { successful(&self.url, self.exchange(&self.url, Some(body), true).await?) })
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_kubeconfig_names_server_trust_and_identity() {
        let mut config = json!({
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
            "clusters": [{"name": "k", "cluster": {"server": "https://acme:8443/authorize", "certificate-authority": "ca"}}],
            "users": [{"name": "u", "user": {"token": "t", "client-certificate-data": STANDARD.encode("C"),
                                             "client-key-data": STANDARD.encode("K")}}],
        });
        let read = |path: &str| if path == "ca" { Ok("PEM".to_owned()) } else { Err(format!("no {path}")) };
        let (server, url) = kubeconfig_server(&config, read).expect("valid");
        assert_eq!((server.url(), url.as_str()), (url.clone(), "https://acme:8443/authorize"));
        assert_eq!(server.peer.trust, Trust::Bundle(Arc::from(&b"PEM"[..])));
        assert_eq!((server.bearer.as_deref(), server.peer.identity.is_some()), (Some("t"), true));
        config["clusters"][0]["cluster"]["tls-server-name"] = json!("hooks.acme");
        let (server, _) = kubeconfig_server(&config, read).expect("valid");
        assert_eq!(server.peer.server_name.as_deref(), Some("hooks.acme"));
        config["clusters"][0]["cluster"]["certificate-authority"] = json!("lost");
        let error = kubeconfig_server(&config, read).expect_err("refused");
        assert_eq!(error, KubeconfigError::Wrong("no lost".to_owned()));
        config["current-context"] = json!("x");
        let error = kubeconfig_server(&config, read).expect_err("refused");
        assert_eq!(error, KubeconfigError::Missing("current context"));
    }

    #[test]
    fn a_context_defaults_to_the_unnamed_cluster_and_user() {
        for context in [Value::Null, json!({}), json!({"cluster": null, "user": null})] {
            let config = json!({
                "contexts": [{"context": context}],
                "clusters": [{"cluster": {"server": "https://hooks.test/"}}],
                "users": [{"name": "other", "user": {"token": "o"}}, {"user": {"token": "t"}}],
            });
            let (server, url) = kubeconfig_server(&config, |path| Err(format!("no {path}"))).expect("valid");
            assert_eq!((server.bearer.as_deref(), url.as_str()), (Some("t"), "https://hooks.test/"));
        }
    }

    #[test]
    fn a_type_error_does_not_quote_the_value() {
        let config = json!({"users": [{"user": "token:s3cret"}]});
        let error = kubeconfig_server(&config, |path| Err(format!("no {path}"))).expect_err("refused").to_string();
        assert!(error.contains("expected") && !error.contains("s3cret"), "{error}");
    }

    #[test]
    fn a_redirect_never_leaves_https() {
        let from = Url::parse("https://idp.test/a/b").expect("a URL");
        let target = |status: u16, location: &str| {
            let response = Response::builder().status(status).header(LOCATION, location).body(Bytes::new());
            redirect_target(&from, &response.expect("a response")).map(|next| next.map(String::from))
        };
        assert_eq!(target(302, "c"), Ok(Some("https://idp.test/a/c".to_owned())));
        assert_eq!(target(308, "//keys.test/"), Ok(Some("https://keys.test/".to_owned())));
        assert_eq!(target(200, "c"), Ok(None));
        assert!(target(301, "http://idp.test/").expect_err("refused").contains("not HTTPS"));
    }

    /// Serves `/keys`, redirects `/moved` to it, and everything else to `/loop`.
    async fn redirecting_server() -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let origin = format!("http://{}", listener.local_addr().expect("bound"));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = hyper::service::service_fn(|request: Request<hyper::body::Incoming>| {
                    let response = match request.uri().path() {
                        "/keys" => Response::builder(),
                        "/moved" => Response::builder().status(302_u16).header(LOCATION, "/keys"),
                        _ => Response::builder().status(307_u16).header(LOCATION, "/loop"),
                    };
                    std::future::ready(response.body(Full::new(Bytes::from(request.uri().to_string()))))
                });
                let io = hyper_util::rt::TokioIo::new(stream);
                tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(io, service));
            }
        });
        origin
    }

    #[tokio::test]
    async fn documents_are_fetched_across_redirects_and_through_a_proxy() {
        let cluster = crate::testing::Cluster::start().await;
        let origin = redirecting_server().await;
        let mut outbound = Outbound::new(Arc::clone(&cluster.store) as Arc<dyn barque_store::Store>);
        outbound.proxies = barque_outbound::Proxies::from_variables(|name| match name {
            "HTTP_PROXY" => Some(origin.clone()),
            "BARQUE_PROXY_ALL" => Some("true".to_owned()),
            _ => None,
        });
        let server = Server::at(Arc::new(outbound), "http://hook.test/keys", None);
        assert_eq!(server.get(&format!("{origin}/moved")).await.expect("fetched"), "/keys");
        let error = server.get(&format!("{origin}/loop")).await.expect_err("refused");
        assert!(error.contains("more than 10 redirects"), "{error}");
        // A proxy is sent the absolute URL.
        assert_eq!(server.get("http://idp.test/moved").await.expect("fetched"), "http://idp.test/keys");
        assert_eq!(server.post(Bytes::new()).await.expect("posted"), "http://hook.test/keys");
    }
}
