//! Servers that help to decide who is who and who may what: identity
//! providers, and webhooks named by a kubeconfig file.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use barque_kubeconfig::{Kubeconfig, SelectError};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::Request;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use serde_json::{Map, Value};

use crate::outbound::{CallLimits, ClientConfig, ClientIdentity, Outbound, Trust};

/// Longest wait for an answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Largest answer, in bytes.
const MAX_ANSWER_BYTES: usize = 1 << 20;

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
}

impl Server {
    /// A server that is trusted by an authority (PEM), or by the machine's.
    #[must_use]
    pub fn at(outbound: Arc<Outbound>, url: &str, authority: Option<&str>) -> Self {
        let trust = authority.map_or(Trust::System, |pem| Trust::Bundle(Arc::from(pem.as_bytes())));
        Self { outbound, trust, identity: None, server_name: None, bearer: None, url: url.to_owned(), timeout: TIMEOUT }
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
        }
    }

    /// The same with another limit for the wait for one answer.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    async fn exchange(&self, url: &str, body: Option<Bytes>) -> Result<Bytes, String> {
        let mut to = ClientConfig::of_url(url, self.trust.clone()).map_err(|error| error.to_string())?;
        to.peer.identity.clone_from(&self.identity);
        to.peer.server_name.clone_from(&self.server_name);
        let mut request = if body.is_some() { Request::post(&to.path) } else { Request::get(&to.path) };
        request = request.header(ACCEPT, "application/json").header(CONTENT_TYPE, "application/json");
        if let Some(token) = &self.bearer {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(body.map_or_else(Body::empty, Body::from)).map_err(|error| error.to_string())?;
        let limits = CallLimits { timeout: self.timeout, max_bytes: MAX_ANSWER_BYTES };
        let answer = self.outbound.exchange(&to.peer, request, limits).await.map_err(|error| error.to_string())?;
        if answer.status().is_success() {
            Ok(answer.into_body())
        } else {
            Err(format!("{url} answered {}", answer.status()))
        }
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
    let selected = barque_kubeconfig::select(&config, None, read).map_err(|error| match error {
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
        Box::pin(self.exchange(url, None))
    }

    fn post(&self, body: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(self.exchange(&self.url, Some(body)))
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
}
