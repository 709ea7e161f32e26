//! Watches and logs over WebSockets. Browsers speak no HTTP/2 without TLS and allow
//! six HTTP/1 connections to a host, which one page's watches would use up.
//!
//! Each socket carries one response: its status code as text, then its body in binary
//! messages. Only a complete body is followed by a close frame.

use std::time::Duration;

use futures::{SinkExt, StreamExt};
use http::request::Parts;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use crate::upstream::Upstream;

/// The page opens a new stream after this.
const LIFETIME: Duration = Duration::from_hours(1);
/// The page sends nothing but a close frame.
const MAX_INCOMING_BYTES: usize = 1024;

/// Relays until the response ends, the page leaves, or the master is replaced.
pub async fn relay(upstream: &Upstream, head: &Parts, connection: Upgraded) {
    let config =
        WebSocketConfig::default().max_message_size(Some(MAX_INCOMING_BYTES)).max_frame_size(Some(MAX_INCOMING_BYTES));
    let socket = WebSocketStream::from_raw_socket(TokioIo::new(connection), Role::Server, Some(config)).await;
    let (mut outgoing, mut incoming) = socket.split();
    let master = upstream.current();
    let copy = async {
        let mut response = upstream.forward(&master, head, Vec::new(), LIFETIME).await.ok()?;
        outgoing.send(Message::text(response.status().as_u16().to_string())).await.ok()?;
        while let Some(chunk) = response.chunk().await.ok()? {
            outgoing.send(Message::Binary(chunk)).await.ok()?;
        }
        outgoing.close().await.ok()
    };
    // The page sees any failure as a dropped socket, and retries.
    tokio::select! {
        _ = copy => {}
        _ = incoming.next() => {}
        () = master.replaced.cancelled() => {}
    }
}
