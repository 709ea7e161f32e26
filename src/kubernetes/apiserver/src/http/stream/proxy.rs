//! The `proxy` subresources of Pods, Services and nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Body;
use barque_api::{Object, Reason, StatusError};
use barque_pipeline::auth::{Attributes, User};
use barque_pipeline::outbound::Destination;
use barque_pipeline::pipeline::{Consistency, RequestContext, Target};
use http::header::{HOST, HeaderValue, LOCATION};
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Response, StatusCode, Uri};
use serde_json::json;

use super::Upgradable;
use super::forward::{Lease, forward};
use super::links::{self, Place};
use super::locate::{self, Id};
use crate::http::Api;
use crate::http::metrics::Streaming;
use crate::http::path::ResourcePath;
use crate::http::resource::note;

/// Path segments up to and with `proxy`.
const SEGMENTS_IN_NAMESPACE: usize = 7;
const SEGMENTS_OF_NODES: usize = 5;

/// What of the raw path is the other server's: "" or `/...`.
fn beyond_proxy<'a>(path: &'a str, plural: &str) -> &'a str {
    let segments = if plural == "nodes" { SEGMENTS_OF_NODES } else { SEGMENTS_IN_NAMESPACE };
    path.match_indices('/').nth(segments).map_or("", |(at, _)| &path[at..])
}

impl Api {
    pub(super) async fn proxied(
        self: &Arc<Self>,
        user: &Arc<User>,
        asked: &Attributes,
        path: &ResourcePath,
        parts: Parts,
        body: Body,
    ) -> Result<Response<Body>, StatusError> {
        if matches!(parts.method, Method::CONNECT | Method::TRACE) {
            return Err(crate::http::handle::method_not_allowed());
        }
        let target = self.pipeline.target(&path.plural, &path.namespace, &path.name)?;
        let context = RequestContext::for_user(Arc::clone(user));
        self.pipeline.authorize(&context, asked)?;
        let singular = match path.plural.as_str() {
            "pods" => "Pod",
            "services" => "Service",
            _ => "Node",
        };
        let beyond = beyond_proxy(parts.uri.path(), &path.plural).to_owned();
        let options = Object::from_value(json!({
            "apiVersion": "v1", "kind": format!("{singular}ProxyOptions"), "path": beyond,
        }))
        .unwrap_or_default();
        let heard = self.pipeline.admit_connection(&context, &target, super::PROXY, &options).await?;
        let answer = self.pass_on(&target, parts, body, &beyond).await;
        let mut answer = answer.map_err(|error| error.after_warnings(&heard.warnings))?;
        note(&mut answer, &heard.warnings, &heard.annotations);
        Ok(answer)
    }

    /// Answers a request that was admitted with what the other server says.
    async fn pass_on(
        &self,
        target: &Target,
        mut parts: Parts,
        body: Body,
        beyond: &str,
    ) -> Result<Response<Body>, StatusError> {
        if beyond.is_empty() && parts.wants_upgrade().is_none() && matches!(parts.method, Method::GET | Method::HEAD) {
            return Ok(to_folder(&parts.uri));
        }
        let Some(destination) = self.place(target).await? else {
            let node = target.named(Id::parse(&target.name).map_or("", |id| id.name));
            return Box::pin(self.kubelet_page(&node, &parts, beyond)).await;
        };
        let prefix = parts.uri.path().strip_suffix(beyond).unwrap_or_default().to_owned();
        let query = parts.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let beyond = if beyond.is_empty() { "/" } else { beyond };
        let host = parts.headers.get(HOST).cloned();
        let headers = forwarded(&prefix, beyond, host.as_ref());
        links::ask_readable(&mut parts.headers);
        let seen = Place { origin: destination.peer.location.origin(), seen: server_seen(host.as_ref()), prefix };
        let resource = &target.resource.plural;
        let streaming = Streaming { verb: "CONNECT", group: "", resource, subresource: super::PROXY };
        let lease = Lease { permit: self.stream_permit(&streaming).await?, stopping: self.stopping.clone() };
        let answer =
            forward(self.pipeline.outbound(), destination, parts, body, &format!("{beyond}{query}"), headers, lease)
                .await;
        let mut answer = answer.map_err(|error| {
            StatusError::new(Reason::ServiceUnavailable, format!("error trying to reach service: {error}"))
        })?;
        let cross: Vec<HeaderName> =
            answer.headers().keys().filter(|name| name.as_str().starts_with("access-control-")).cloned().collect();
        for name in cross {
            answer.headers_mut().remove(name);
        }
        if let Some(location) = answer.headers().get(LOCATION).and_then(|value| value.to_str().ok())
            && let Some(redirected) = redirected(location, &seen)
        {
            answer.headers_mut().insert(LOCATION, redirected);
        }
        links::relink(&mut answer, &seen);
        Ok(answer)
    }

    /// Where the request leads; `None` for the agent of a node.
    async fn place(&self, target: &Target) -> Result<Option<Destination>, StatusError> {
        static TURN: AtomicUsize = AtomicUsize::new(0);
        let loopback = self.options.proxy_to_loopback;
        let plural = target.resource.plural.to_string();
        let id = Id::parse(&target.name).ok_or_else(|| {
            let singular = plural.trim_end_matches('s');
            StatusError::bad_request(format!("invalid {singular} request {:?}", target.name))
        })?;
        if plural == "services" {
            // Whoever has just made the Service expects it to be known.
            match self.pipeline.fetch(&target.named(id.name), Consistency::Linearizable).await {
                Ok(_) => {}
                Err(error) => return Err(error),
            }
            let snapshot = self.pipeline.store().view().snapshot();
            let turn = TURN.fetch_add(1, Ordering::Relaxed);
            return locate::service(&snapshot, &target.namespace, &id, turn, loopback).map(Some);
        }
        let record = self.pipeline.fetch(&target.named(id.name), Consistency::Linearizable).await?;
        if plural == "pods" {
            return locate::pod(record.object(), &id, loopback).map(Some);
        }
        locate::node(record.object(), &id, loopback)
    }
}

/// Sends the client to the same place with a slash at the end, so that
/// relative links work.
fn to_folder(uri: &Uri) -> Response<Body> {
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    if let Ok(location) = HeaderValue::from_bytes(format!("{}/{query}", uri.path()).as_bytes()) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// What tells the other server under which URL it is seen.
fn forwarded(prefix: &str, beyond: &str, host: Option<&HeaderValue>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Ok(uri) = HeaderValue::from_bytes(format!("{prefix}{beyond}").as_bytes()) {
        headers.insert("x-forwarded-uri", uri);
    }
    if let Some(host) = host {
        headers.insert("x-forwarded-host", host.clone());
    }
    headers.insert("x-forwarded-proto", HeaderValue::from_static("https"));
    headers
}

/// This server as the client sees it; "" if it does not say.
fn server_seen(host: Option<&HeaderValue>) -> String {
    host.and_then(|host| host.to_str().ok()).map(|host| format!("https://{host}")).unwrap_or_default()
}

/// A redirection within the other server, as the client has to follow it.
fn redirected(location: &str, place: &Place) -> Option<HeaderValue> {
    let path = place.behind(location)?;
    HeaderValue::from_bytes(format!("{}{path}", place.seen).as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_need_not_be_ascii() {
        assert_eq!(forwarded("/p", "/é", None)["x-forwarded-uri"].as_bytes(), "/p/é".as_bytes());
    }

    #[test]
    fn the_raw_rest_of_the_path_is_the_other_servers() {
        let namespaced = "/api/v1/namespaces/n/services/http:web:80/proxy";
        for rest in ["", "/", "/a/b", "/a%2Fb//c/"] {
            assert_eq!(beyond_proxy(&format!("{namespaced}{rest}"), "services"), rest);
            assert_eq!(beyond_proxy(&format!("/api/v1/nodes/n/proxy{rest}"), "nodes"), rest);
        }
    }

    #[test]
    fn redirections_stay_behind_the_proxy() {
        let seen = server_seen(Some(&HeaderValue::from_static("api")));
        let place = Place { origin: "http://10.0.0.1:80".to_owned(), seen, prefix: "/p".to_owned() };
        for (location, expected) in [
            ("/x", Some("https://api/p/x")),
            ("http://10.0.0.1:80/x?y=z", Some("https://api/p/x?y=z")),
            ("https://api/x", Some("https://api/p/x")),
            ("http://elsewhere/x", None),
            ("x", None),
            ("/p/x", None),
        ] {
            let redirected = redirected(location, &place);
            assert_eq!(redirected.as_ref().map(|value| value.to_str().expect("text")), expected, "{location}");
        }
    }
}
