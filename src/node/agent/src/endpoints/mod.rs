//! The kubelet's read-only HTTPS endpoints. They share the agent's port with the
//! masters' gRPC streams, because a Node can advertise only one.

pub(crate) mod access;
pub(crate) mod server;

use std::sync::Arc;

use barque_proto::v1::access_request::Credential;
use bytes::Bytes;
use http::header::{ALLOW, AUTHORIZATION, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, Uri};

use self::access::{Access, ReviewError};
use crate::runtime::{Page, PodRuntime};

const TEXT: &str = "text/plain; charset=utf-8";
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
const JSON: &str = "application/json";

/// The page at a path (`None` for the health check), its content type, and the
/// subresources of the Node that each grant access to it.
fn route(uri: &Uri) -> Option<(Option<Page>, &'static str, &'static [&'static str])> {
    Some(match uri.path().trim_end_matches('/') {
        "/healthz" | "/healthz/ping" => (None, TEXT, &["healthz", "proxy"]),
        "/pods" => (Some(Page::Pods), JSON, &["pods", "proxy"]),
        "/metrics" => (Some(Page::Metrics), METRICS, &["metrics"]),
        "/metrics/cadvisor" => (Some(Page::Cadvisor), METRICS, &["metrics"]),
        "/metrics/probes" => (Some(Page::Probes), METRICS, &["metrics"]),
        "/metrics/resource" => (Some(Page::Resource), METRICS, &["metrics"]),
        "/metrics/slis" => (Some(Page::Slis), METRICS, &["metrics"]),
        "/stats/summary" => {
            let is_short = uri.query().unwrap_or_default().split('&').any(|pair| pair == "only_cpu_and_memory=true");
            (Some(if is_short { Page::CpuAndMemory } else { Page::Summary }), JSON, &["stats"])
        }
        _ => return None,
    })
}

fn bearer_token(request: &Parts) -> Option<Credential> {
    let (scheme, token) = request.headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| Credential::BearerToken(token.trim().to_owned()))
}

/// See the module.
pub(crate) struct Endpoints {
    pub access: Access,
    pub runtime: Arc<dyn PodRuntime>,
}

impl Endpoints {
    /// `certificate` is the client's, verified in the handshake.
    async fn respond(&self, request: &Parts, certificate: Option<Bytes>) -> Response<String> {
        let (status, content_type, body) = match self.get(request, certificate).await {
            Ok((content_type, body)) => (StatusCode::OK, content_type, body),
            Err((status, message)) => (status, TEXT, message),
        };
        let mut response = Response::new(if request.method == Method::HEAD { String::new() } else { body });
        *response.status_mut() = status;
        for (name, value) in [(CONTENT_TYPE, content_type), (X_CONTENT_TYPE_OPTIONS, "nosniff"), (ALLOW, "GET, HEAD")] {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }

    async fn get(
        &self,
        request: &Parts,
        certificate: Option<Bytes>,
    ) -> Result<(&'static str, String), (StatusCode, String)> {
        let plain = |status: StatusCode| (status, status.canonical_reason().unwrap_or_default().to_owned());
        let credential = certificate.map(Credential::Certificate).or_else(|| bearer_token(request));
        let credential = credential.ok_or_else(|| plain(StatusCode::UNAUTHORIZED))?;
        let (page, content_type, subresources) = route(&request.uri).ok_or_else(|| plain(StatusCode::NOT_FOUND))?;
        if !matches!(request.method, Method::GET | Method::HEAD) {
            return Err(plain(StatusCode::METHOD_NOT_ALLOWED));
        }
        let reply = self.access.review(credential, subresources).await.map_err(|error| match error {
            ReviewError::Busy => (StatusCode::TOO_MANY_REQUESTS, error.to_string()),
            ReviewError::NoMaster => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        })?;
        if !reply.authenticated {
            return Err(plain(StatusCode::UNAUTHORIZED));
        }
        if !reply.allowed {
            let (user, wanted) = (reply.user, subresources[0]);
            return Err((
                StatusCode::FORBIDDEN,
                format!("Forbidden (user={user}, verb=get, resource=nodes, subresource={wanted})"),
            ));
        }
        let Some(page) = page else { return Ok((content_type, "ok".to_owned())) };
        let body = Arc::clone(&self.runtime).page(page).await;
        let body = body.ok_or_else(|| (StatusCode::NOT_FOUND, "simulated nodes serve only /healthz".to_owned()))?;
        Ok((content_type, body))
    }
}
