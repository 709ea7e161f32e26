//! The HTTP server: the page from this binary, everything else from a master.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use barque_console_page::console_asset;
use barque_process::errors::chain;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, SEC_WEBSOCKET_PROTOCOL, UPGRADE, WARNING};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use reqwest::Body;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;

use crate::console::guard::{Guard, is_same_origin};
use crate::console::upstream::{Master, Upstream};
use crate::console::{stream, tunnel};

const MAX_CONNECTIONS: usize = 512;
/// What the apply route takes.
const MAX_BODY_BYTES: usize = 6 << 20;
/// Long enough for a backup. The page gives up on other requests much sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(10);
/// After a failed `accept`, as when descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What connections share.
pub struct Proxy {
    pub guard: Guard,
    pub upstream: Upstream,
}

fn failure(code: StatusCode, message: &str) -> Response<Body> {
    let status =
        json!({"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code.as_u16(), "message": message});
    let mut response = Response::new(Body::from(status.to_string()));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn no_response(master: &Master, problem: &str) -> Response<Body> {
    let what =
        if barque_process::errors::is_tls_refusal(&problem) { "failed TLS handshake with" } else { "no response from" };
    failure(StatusCode::BAD_GATEWAY, &format!("{what} {}: {problem}", master.url))
}

impl Proxy {
    /// Accepts connections, forever.
    pub async fn serve(self: &Arc<Self>, listener: TcpListener) {
        let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
            let Ok((connection, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            // Or a shell's echo would lag.
            let _ = connection.set_nodelay(true);
            let (proxy, slot) = (Arc::clone(self), Arc::new(slot));
            let service = service_fn(move |request| Arc::clone(&proxy).respond(request, Arc::clone(&slot)));
            // The timer enables hyper's timeout for request headers.
            tokio::spawn(
                http1::Builder::new()
                    .timer(TokioTimer::new())
                    .serve_connection(TokioIo::new(connection), service)
                    .with_upgrades(),
            );
        }
    }

    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        slot: Arc<OwnedSemaphorePermit>,
    ) -> Result<Response<Body>, Infallible> {
        let asset = match request.uri().path() {
            "/" | "/console" => console_asset(""),
            path => path.strip_prefix("/console/").and_then(console_asset),
        };
        let mut response = if !is_same_origin(request.headers()) {
            failure(StatusCode::FORBIDDEN, "only the console's own page at 127.0.0.1 or localhost is served")
        } else if let Some(asset) = asset {
            // Tells the page to expect a session key and to use WebSockets.
            asset.map(|text| Body::from(text.replacen("<body>", "<body data-local>", 1)))
        } else if !self.guard.admits(request.headers()) {
            failure(StatusCode::UNAUTHORIZED, "open the link that `barque console` printed")
        } else if request.headers().contains_key(UPGRADE) {
            self.upgrade(request, slot).await
        } else {
            self.forward(request).await
        };
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok(response)
    }

    async fn upgrade(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        slot: Arc<OwnedSemaphorePermit>,
    ) -> Response<Body> {
        let mut response = match create_response_with_body(&request, || Body::from("")) {
            Ok(response) => response,
            Err(error) => return failure(StatusCode::BAD_REQUEST, &error.to_string()),
        };
        let upgraded = hyper::upgrade::on(&mut request);
        let (head, _) = request.into_parts();
        let protocol = if let Some(channels) = tunnel::channel_protocols(&head.headers) {
            let master = self.upstream.current();
            let accepted = match self.upstream.upgrade(&master, &head, &channels).await {
                Ok(accepted) if accepted.status() == StatusCode::SWITCHING_PROTOCOLS => accepted,
                Ok(refusal) => return relayed(refusal.into()),
                Err(error) => return no_response(&master, &chain(&error)),
            };
            let chosen = accepted.headers().get(SEC_WEBSOCKET_PROTOCOL).cloned();
            tokio::spawn(async move {
                tunnel::splice(upgraded, accepted).await;
                drop(slot);
            });
            chosen
        } else {
            let offered = head.headers.get(SEC_WEBSOCKET_PROTOCOL).cloned();
            tokio::spawn(async move {
                if let Ok(connection) = upgraded.await {
                    stream::relay(&self.upstream, &head, connection).await;
                }
                drop(slot);
            });
            offered
        };
        if let Some(protocol) = protocol {
            response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, protocol);
        }
        response
    }

    async fn forward(&self, request: Request<Incoming>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let body = match Limited::new(body, MAX_BODY_BYTES).collect().await {
            Ok(body) => body.to_bytes().to_vec(),
            Err(error) => return failure(StatusCode::BAD_REQUEST, &format!("cannot read the request body: {error}")),
        };
        let master = self.upstream.current();
        let problem = tokio::select! {
            sent = self.upstream.forward(&master, &head, body, REQUEST_TIMEOUT) => match sent {
                Ok(response) => return relayed(response.into()),
                Err(error) => chain(&error),
            },
            // A write may still succeed, so its response is worth waiting for.
            () = master.replaced.cancelled(), if head.method == Method::GET => "switching masters".to_owned(),
        };
        no_response(&master, &problem)
    }
}

/// A master's response without headers, such as cookies and redirects, that the page does not need.
fn relayed(upstream: Response<Body>) -> Response<Body> {
    let (head, body) = upstream.into_parts();
    let mut response = Response::new(body);
    *response.status_mut() = head.status;
    for name in [CONTENT_TYPE, WARNING] {
        for value in head.headers.get_all(&name) {
            response.headers_mut().append(name.clone(), value.clone());
        }
    }
    response
}
