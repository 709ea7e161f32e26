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
use tokio::time::{Instant, timeout_at};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use crate::console::upstream::Upstream;

/// The page opens a new stream after this.
const LIFETIME: Duration = Duration::from_hours(1);
/// The page sends nothing but a close frame.
const MAX_INCOMING_BYTES: usize = 1024;
/// A log arrives line by line, and a browser is slow at many small messages.
const BATCH_LINGER: Duration = Duration::from_millis(10);
const BATCH_BYTES: usize = 64 << 10;

/// The next chunk of a body, with those that follow it closely. `None` at its end.
async fn next_batch(response: &mut reqwest::Response) -> reqwest::Result<Option<Vec<u8>>> {
    let Some(first) = response.chunk().await? else { return Ok(None) };
    let (mut batch, deadline) = (first.to_vec(), Instant::now() + BATCH_LINGER);
    while batch.len() < BATCH_BYTES
        && let Ok(next) = timeout_at(deadline, response.chunk()).await
        && let Some(chunk) = next?
    {
        batch.extend_from_slice(&chunk);
    }
    Ok(Some(batch))
}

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
        while let Some(batch) = next_batch(&mut response).await.ok()? {
            outgoing.send(Message::binary(batch)).await.ok()?;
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
