//! Questions and orders of our own to extension API servers.

use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use barque_outbound::{CallLimits, ClientIdentity};
use barque_pipeline::auth::User;
use barque_pipeline::outbound::Outbound;
use barque_store::Snapshot;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Request, StatusCode};
use serde_json::Value;

use super::{Remote, remotes, user_headers};

/// For an answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of an answer.
const MAX_BYTES: usize = 16 << 20;

/// Why there is no answer, or not the wanted one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    /// What the extension answered; `None` if it did not.
    pub status: Option<StatusCode>,
    /// What a Kubernetes API server calls it, as in `NotFound`; "" if it is none.
    pub reason: String,
    /// Text for people.
    pub message: String,
}

impl Refusal {
    fn unanswered(error: impl ToString) -> Self {
        Self { status: None, reason: String::new(), message: error.to_string() }
    }
}

/// What an extension serves below one of its versions.
#[async_trait]
pub(super) trait Extension: Send + Sync {
    /// The document that is the answer; at "" it is the discovery document.
    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, Refusal>;
}

/// An extension, with those who speak to it.
pub(super) struct Line<'a> {
    pub outbound: &'a Outbound,
    pub remote: &'a Remote,
    pub identity: Option<ClientIdentity>,
    pub user: &'a User,
}

#[async_trait]
impl Extension for Line<'_> {
    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, Refusal> {
        let peer = self.remote.peer(self.identity.clone()).map_err(Refusal::unanswered)?;
        let base = self.remote.path();
        let url = if path.is_empty() { base } else { format!("{base}/{path}") };
        let mut headers = user_headers(self.user);
        if body.is_some() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        let body = body.map_or_else(Body::empty, |body| Body::from(body.to_string()));
        let mut request = Request::builder().method(method).uri(url).body(body).map_err(Refusal::unanswered)?;
        request.headers_mut().extend(headers);
        let limits = CallLimits { timeout: TIMEOUT, max_bytes: MAX_BYTES };
        let answer = self.outbound.exchange(&peer, request, limits).await.map_err(Refusal::unanswered)?;
        let document: Value = barque_api::json::from_untrusted(answer.body()).unwrap_or_default();
        let status = answer.status();
        if status.is_success() {
            return Ok(document);
        }
        let said = |field: &str| document.get(field).and_then(Value::as_str).map(str::to_owned);
        let message = said("message").unwrap_or_else(|| format!("bad status: {}", status.as_u16()));
        Err(Refusal { status: Some(status), reason: said("reason").unwrap_or_default(), message })
    }
}

/// The document at a path below the preferred version of a group.
///
/// # Errors
/// Why there is none.
pub async fn ask(
    outbound: &Outbound,
    snapshot: &Snapshot,
    identity: Option<ClientIdentity>,
    user: &User,
    group: &str,
    path: &str,
) -> Result<Value, String> {
    let offered = remotes(snapshot).into_iter().filter(|remote| remote.group == group && remote.available);
    let remote = offered.max_by_key(|remote| remote.priority.1);
    let remote = remote.ok_or_else(|| format!("no API server serves {group}"))?;
    let line = Line { outbound, remote: &remote, identity, user };
    line.call(Method::GET, path, None).await.map_err(|refusal| refusal.message)
}
