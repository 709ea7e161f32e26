//! What surrounds the work on a request: its entry in the audit log, its
//! time limit, the headers that every answer carries.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use barque_api::StatusError;
use barque_pipeline::audit;
use barque_pipeline::audit::{Stage, Trail};
use barque_pipeline::auth::{Attributes, User};
use barque_store::Snapshot;
use bytes::Bytes;
use http::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use http::request::Parts;
use http::{Response, StatusCode};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use serde_json::{Value, json};

use super::handle::Call;
use super::negotiate::body_format;
use super::path::Route;
use super::query::Query;
use super::{Api, PeerAddress, decode_protobuf, info};

/// Longest id that a client may give its request in the audit log, in bytes.
const MAX_AUDIT_ID: usize = 64;
/// Longest `User-Agent` and chain of `X-Forwarded-For` recorded, in bytes.
const MAX_RECORDED_HEADER: usize = 1024;
/// What stands at the end of a `User-Agent` that was longer.
const CUT_OFF: &str = "...TRUNCATED";

// A name that is given as text is checked and copied with every use.
static AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
static FLOW_SCHEMA: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
static PRIORITY_LEVEL: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// The request's id in the audit log: the client's own, or a new one.
pub(super) fn audit_id(api: &Api, headers: &HeaderMap) -> String {
    let given = headers.get(&AUDIT_ID).and_then(|value| value.to_str().ok());
    let given = given.filter(|id| !id.is_empty() && id.len() <= MAX_AUDIT_ID);
    given.map_or_else(|| api.pipeline.world().new_uid(), ToOwned::to_owned)
}

/// Adds the headers that every answer carries.
pub(super) fn mark(response: &mut Response<Body>, audit_id: String, flow: Option<[HeaderValue; 2]>) {
    let headers = response.headers_mut();
    if let Ok(value) = HeaderValue::try_from(audit_id) {
        headers.insert(&AUDIT_ID, value);
    }
    if let Some([schema, level]) = flow {
        headers.insert(&FLOW_SCHEMA, schema);
        headers.insert(&PRIORITY_LEVEL, level);
    }
}

/// How long a request may take; `None` for those that last.
pub(super) fn limit(most: Duration, query: &Query, asked: &Attributes) -> Result<Option<Duration>, StatusError> {
    if info::is_long(asked) {
        return Ok(None);
    }
    let text = query.text("timeout");
    if text.is_empty() {
        return Ok(Some(most));
    }
    let wanted = barque_cel::parse_go_duration(text).ok_or_else(|| {
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
        let why = if is_number { "missing unit in duration" } else { "invalid duration" };
        StatusError::bad_request(format!("invalid timeout specified in the request URL - time: {why} {text:?}"))
    })?;
    // As upstream: what is not above zero asks for nothing.
    let wanted = u64::try_from(wanted).ok().filter(|nanos| *nanos > 0).map(Duration::from_nanos);
    Ok(Some(wanted.map_or(most, |wanted| wanted.min(most))))
}

/// How many objects a list is about, for its width.
pub(super) fn stored(api: &Api, asked: &Attributes, route: &Route, query: &Query, snapshot: &Snapshot) -> usize {
    let Route::Resource(path) = route else { return 0 };
    if asked.verb != "list" {
        return 0;
    }
    let registry = api.pipeline.registry();
    let row = registry.by_path(&path.group, &path.version, &path.plural);
    let all = row.map_or(0, |row| snapshot.count(&row.storage));
    let limit = query.text("limit").parse().ok().filter(|limit| *limit > 0);
    limit.map_or(all, |limit: usize| limit.min(all))
}

/// A header's beginning, "" if there is none.
fn recorded<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    let value = headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    &value[..value.len().min(MAX_RECORDED_HEADER)]
}

/// Where a request comes from: what proxies say, and the connection's address,
/// which nobody can make up.
fn sources(parts: &Parts) -> Vec<String> {
    let read = |text: &str| text.trim().parse::<IpAddr>().ok();
    let mut found: Vec<IpAddr> = recorded(&parts.headers, "x-forwarded-for").split(',').filter_map(read).collect();
    found.extend(read(recorded(&parts.headers, "x-real-ip")).filter(|address| !found.contains(address)));
    let peer = parts.extensions.get::<PeerAddress>().map(|peer| peer.0.ip().to_canonical());
    found.extend(peer.filter(|address| found.last() != Some(address)));
    found.iter().map(ToString::to_string).collect()
}

/// What somebody has tried who was not let in.
fn attempt(headers: &HeaderMap) -> String {
    let scheme = recorded(headers, AUTHORIZATION.as_str()).trim().split_once(' ').map(|(scheme, _)| scheme);
    let known = ["basic", "bearer"].into_iter().find(|known| scheme.is_some_and(|s| s.eq_ignore_ascii_case(known)));
    match known {
        Some(scheme) => format!("Authentication failed, attempted: {scheme}"),
        None => "Authentication failed, no credentials provided".to_owned(),
    }
}

impl Api {
    /// Begins the record of a request, if it is to be recorded.
    pub(super) async fn trail(
        &self,
        id: &str,
        user: &Arc<User>,
        asked: &Attributes,
        route: &Route,
        parts: &Parts,
    ) -> Option<Arc<Trail>> {
        let trail = self.begin_trail(id, user, asked, route, parts)?;
        trail.stage(Stage::RequestReceived, trail.received(), None).await;
        Some(trail)
    }

    /// Records that somebody was not let in.
    pub(super) async fn record_stranger(
        &self,
        id: &str,
        asked: &Attributes,
        route: &Route,
        parts: &Parts,
        error: &StatusError,
    ) {
        let Some(trail) = self.begin_trail(id, &Arc::default(), asked, route, parts) else { return };
        let status = json!({"message": attempt(&parts.headers), "code": error.code()});
        trail.failed(Stage::ResponseStarted, self.pipeline.world().now(), status).await;
    }

    fn begin_trail(
        &self,
        id: &str,
        user: &Arc<User>,
        asked: &Attributes,
        route: &Route,
        parts: &Parts,
    ) -> Option<Arc<Trail>> {
        self.audit.as_ref()?.trail(self.audit_request(id, user, asked, route, parts))
    }

    /// What the audit log knows of a request when it arrives.
    pub(super) fn audit_request(
        &self,
        id: &str,
        user: &Arc<User>,
        asked: &Attributes,
        route: &Route,
        parts: &Parts,
    ) -> audit::Request {
        let mut agent = recorded(&parts.headers, USER_AGENT.as_str()).to_owned();
        if parts.headers.get(USER_AGENT).is_some_and(|whole| whole.len() > MAX_RECORDED_HEADER) {
            agent.push_str(CUT_OFF);
        }
        let version = match route {
            Route::Resource(path) => path.version.clone(),
            _ => String::new(),
        };
        audit::Request {
            id: id.to_owned(),
            user: Arc::clone(user),
            attributes: asked.clone(),
            version,
            uri: parts.uri.path_and_query().map_or_else(String::new, ToString::to_string),
            agent,
            source: sources(parts),
            received: self.pipeline.world().now(),
        }
    }

    /// The body as the audit log shows it.
    pub(super) fn recorded_body(&self, call: &Call) -> Value {
        let format = body_format(&call.headers).ok();
        let decoded = format.and_then(|format| call.decode(format, self).ok()).map(|decoded| decoded.value);
        decoded.or_else(|| audit::content(&call.body)).unwrap_or_else(|| json!({"unreadable": call.body.len()}))
    }
}

/// Records how a request ended; for one that lasts, that it began, and its end
/// when it comes. A private answer is not recorded itself.
pub(super) async fn finish(
    api: &Api,
    trail: Arc<Trail>,
    response: Response<Body>,
    panicked: bool,
    private: bool,
) -> Response<Body> {
    let now = api.pipeline.world().now();
    let code = response.status().as_u16();
    if panicked {
        let message = "APIServer panic'd: the log says where";
        trail.failed(Stage::Panic, now, json!({"reason": "InternalError", "message": message, "code": code})).await;
        return response;
    }
    if info::is_long(trail.asked()) {
        trail.stage(Stage::ResponseStarted, now, Some((code, None))).await;
    }
    let endless = response.body().size_hint().exact().is_none();
    if endless || response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let world = api.pipeline.world().clone();
        let runtime = tokio::runtime::Handle::current();
        let end = OnEnd(Some(Box::new(move || {
            runtime.spawn(async move { trail.stage(Stage::ResponseComplete, world.now(), Some((code, None))).await });
        })));
        return response.map(|body| Body::new(Watched { body, _end: end }));
    }
    let failed = code >= 400;
    if private || (!trail.wants_answer() && !failed) {
        trail.stage(Stage::ResponseComplete, now, Some((code, None))).await;
        return response;
    }
    let (head, body) = response.into_parts();
    let bytes = body.collect().await.map(http_body_util::Collected::to_bytes).unwrap_or_default();
    let content = audit::content(&bytes).or_else(|| decode_protobuf(&bytes).ok());
    trail.stage(Stage::ResponseComplete, now, Some((code, content))).await;
    Response::from_parts(head, Body::from(bytes))
}

/// Does something when it is dropped.
struct OnEnd(Option<Box<dyn FnOnce() + Send>>);

impl Drop for OnEnd {
    fn drop(&mut self) {
        if let Some(act) = self.0.take() {
            act();
        }
    }
}

/// A body whose end is noticed, however it comes.
struct Watched {
    body: Body,
    _end: OnEnd,
}

impl http_body::Body for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;
    use crate::testing::request;

    #[test]
    fn a_request_comes_from_where_proxies_and_the_connection_say() {
        let from = |headers: &[(&str, &str)]| {
            let mut parts = request(Method::GET, "/", headers, Body::empty()).into_parts().0;
            parts.extensions.insert(PeerAddress("10.0.0.3:1".parse().expect("an address")));
            sources(&parts)
        };
        let proxies = [("x-forwarded-for", "10.0.0.1, nonsense,10.0.0.2"), ("x-real-ip", "10.0.0.1")];
        assert_eq!(from(&proxies), ["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
        assert_eq!(from(&[("x-real-ip", "10.0.0.3")]), ["10.0.0.3"]);
        assert_eq!(from(&[]), ["10.0.0.3"]);
    }

    #[test]
    fn limits_are_read_as_go_reads_them() {
        let query = |text: &str| Query::of(&format!("/x?timeout={text}").parse().expect("a URI")).expect("a query");
        let get = Attributes { verb: "get".to_owned(), ..Attributes::default() };
        let watch = Attributes { verb: "watch".to_owned(), ..Attributes::default() };
        let most = Duration::from_mins(1);
        assert_eq!(limit(most, &query("5s"), &get), Ok(Some(Duration::from_secs(5))));
        assert_eq!(limit(most, &query("1.5s"), &get), Ok(Some(Duration::from_millis(1_500))));
        for unlimited in ["2h", "0", "-5s"] {
            assert_eq!(limit(most, &query(unlimited), &get), Ok(Some(most)), "{unlimited}");
        }
        assert_eq!(limit(most, &query(""), &get), Ok(Some(most)));
        assert_eq!(limit(most, &query("5s"), &watch), Ok(None));
        for bad in ["x", "10", "1x", "9999999h"] {
            assert_eq!(limit(most, &query(bad), &get).expect_err(bad).code(), 400);
        }
    }
}
