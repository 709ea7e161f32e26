//! Requests that are streams both ways: proxies to Pods, Services and nodes,
//! `exec`, `attach` and `portforward`, and everything that belongs to an
//! extension API server. Their bodies are not read here; they pass through.

mod aggregated;
mod closing;
mod connect;
mod container;
mod exec;
mod forward;
mod kubelet;
mod links;
mod listen;
mod locate;
mod portforward;
mod proxy;
mod spdy;
mod websocket;
mod wire;

#[cfg(test)]
mod session_tests;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::body::Body;
use barque_api::StatusError;
use barque_pipeline::auth::{Attributes, User};
pub use container::{ExecRequest, FromContainer, FromProcess, PortRequest, ToContainer, ToProcess};
pub(super) use container::{choose, not_offered};
use forward::Upgradable;
use http::Response;
use http::request::Parts;
pub(super) use listen::Listener;

use super::metrics::Subject;
use super::path::Route;
use super::{Api, handle};
use crate::aggregate::{self, Remote};

/// Subresources that are streams.
const PROXY: &str = "proxy";
const STREAMS: &[&str] = &["exec", "attach", "portforward"];

/// Reads all SPDY events in some bytes; how many there are.
pub(super) async fn read_spdy(bytes: &[u8]) -> usize {
    let mut reader = spdy::Reader::new(bytes);
    let mut count = 0;
    while let Ok(event) = reader.next().await {
        if event == spdy::Event::Gone {
            break;
        }
        count += 1;
    }
    count
}

/// Reads all WebSocket messages in some bytes, and what they mean as channels
/// of a container; how many there are.
pub(super) async fn read_websocket(bytes: &[u8]) -> usize {
    let mut reader = websocket::Reader::with_channels(bytes);
    let mut count = 0;
    while let Ok(message) = reader.next().await {
        match message {
            websocket::Message::Close => break,
            websocket::Message::Data(bytes) => {
                for base64 in [false, true] {
                    // Whether it means anything is not the question here.
                    let _ = wire::Channels { version: 5, base64 }.input(&bytes);
                }
            }
            websocket::Message::Ping(_) | websocket::Message::Pong => {}
        }
        count += 1;
    }
    count
}

/// Whether a request goes through to a Pod, a Service or a node.
pub(super) fn is_stream(route: &Route) -> bool {
    let Route::Resource(path) = route else { return false };
    let sub = path.subresource.as_str();
    let passes = match path.plural.as_str() {
        "pods" => sub == PROXY || (STREAMS.contains(&sub) && path.rest.is_empty()),
        "services" | "nodes" => sub == PROXY,
        _ => false,
    };
    passes && path.group.is_empty() && path.version == "v1" && !path.name.is_empty()
}

impl Api {
    /// The extension API server that a request belongs to, if there is one.
    pub(super) fn extension(&self, route: &Route) -> Option<Remote> {
        let (group, version) = route.group_version()?;
        aggregate::find(&self.pipeline.store().view().snapshot(), group, version)
    }

    /// Answers what belongs to an extension or is a stream.
    pub(super) async fn stream(
        self: &Arc<Self>,
        extension: Option<Remote>,
        user: &Arc<User>,
        asked: &Attributes,
        route: &Route,
        parts: Parts,
        body: Body,
        subject: &mut Subject,
    ) -> Result<Response<Body>, StatusError> {
        if let (Some(service), Some((group, version))) = (extension, route.group_version()) {
            subject.group = group.to_owned();
            subject.version = version.to_owned();
            return self.aggregated(user, route, asked, service, parts, body, subject).await;
        }
        let Route::Resource(path) = route else { return Err(handle::no_such_resource()) };
        if path.namespace.is_empty() == (path.plural != "nodes") {
            return Err(handle::no_such_resource());
        }
        subject.version.clone_from(&path.version);
        subject.resource.clone_from(&path.plural);
        subject.subresource.clone_from(&path.subresource);
        if path.subresource == PROXY {
            self.proxied(user, asked, path, parts, body).await
        } else {
            self.container_stream(user, asked, path, parts).await
        }
    }
}
