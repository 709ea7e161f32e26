//! Logs and watches over a WebSocket: the ordinary answer, piece by piece, as
//! messages. The client only listens.

use axum::body::Body;
use barque_api::{Reason, StatusError};
use barque_pipeline::auth::{Attributes, WEBSOCKET_TOKEN};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tracing::{Instrument as _, debug};

use super::closing::Out;
use super::forward::Upgradable;
use super::websocket;
use super::wire::{Io, next_data};
use crate::http::negotiate::Format;

/// Bytes before each event of a watch in protobuf: a message has its length
/// anyway.
const LENGTH_PREFIX: usize = 4;

/// How a piece of the answer becomes a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Framing {
    /// Pieces of a log as they are.
    Binary,
    /// Pieces of a log for clients that want text.
    Base64,
    /// An event of a watch.
    Event,
}

/// A client that wants to listen over a WebSocket.
pub(in crate::http) struct Listener {
    client: OnUpgrade,
    headers: HeaderMap,
    protocol: String,
    framing: Framing,
}

impl Listener {
    /// The client of a log or a watch, if it asks for a WebSocket.
    ///
    /// # Errors
    /// If the connection cannot become one.
    pub(in crate::http) fn of(parts: &mut Parts, asked: &Attributes) -> Result<Option<Self>, StatusError> {
        let log = asked.subresource == "log" && asked.verb == "get";
        if parts.method != Method::GET || !(log || asked.verb == "watch") {
            return Ok(None);
        }
        let Some(upgrade) = parts.wants_upgrade() else { return Ok(None) };
        let Some(offered) = websocket::offered(&parts.headers, &upgrade) else { return Ok(None) };
        let (protocol, framing) = choose(log, &offered).ok_or_else(|| {
            StatusError::new(Reason::Forbidden, format!("none of the WebSocket protocols {offered:?} is supported"))
        })?;
        let Some(client) = parts.take_upgrade() else {
            return Err(StatusError::bad_request("unable to upgrade: this connection cannot change its protocol"));
        };
        Ok(Some(Self { client, headers: parts.headers.clone(), protocol, framing }))
    }

    /// Turns the answer into messages. A refusal stays as it is.
    ///
    /// # Errors
    /// If the handshake is not valid.
    pub(in crate::http) fn tell(self, answer: Response<Body>) -> Result<Response<Body>, StatusError> {
        if answer.status() != StatusCode::OK {
            return Ok(answer);
        }
        let response = websocket::accept(&self.headers, &self.protocol)?;
        let content = answer.headers().get(http::header::CONTENT_TYPE);
        let protobuf = content
            .and_then(|value| value.to_str().ok())
            .is_some_and(|c| c.starts_with(Format::Protobuf.content_type()));
        let (client, framing) = (self.client, self.framing);
        let talking = async move {
            match client.await {
                Ok(socket) => talk(TokioIo::new(socket), answer.into_body(), framing, protobuf).await,
                Err(error) => debug!(%error, "a connection could not be upgraded"),
            }
        };
        tokio::spawn(talking.in_current_span());
        Ok(response)
    }
}

/// The first subprotocol that is spoken here.
fn choose(log: bool, offered: &[String]) -> Option<(String, Framing)> {
    if !log {
        // Any name will do, but a token in the place of one must not go back.
        let name = offered.iter().find(|name| !name.starts_with(WEBSOCKET_TOKEN)).cloned();
        return Some((name.unwrap_or_default(), Framing::Event));
    }
    if offered.is_empty() {
        return Some((String::new(), Framing::Binary));
    }
    offered.iter().find_map(|name| match name.as_str() {
        "binary.k8s.io" => Some((name.clone(), Framing::Binary)),
        "base64.binary.k8s.io" => Some((name.clone(), Framing::Base64)),
        _ => None,
    })
}

fn message(framing: Framing, protobuf: bool, piece: &[u8]) -> Bytes {
    match framing {
        Framing::Binary => websocket::binary(piece),
        Framing::Base64 => websocket::text(STANDARD.encode(piece).as_bytes()),
        Framing::Event if protobuf => websocket::binary(piece.get(LENGTH_PREFIX..).unwrap_or_default()),
        Framing::Event => websocket::text(piece),
    }
}

/// Sends everything until one side ends.
async fn talk<S: Io>(socket: S, mut body: Body, framing: Framing, protobuf: bool) {
    let (reader, writer) = tokio::io::split(socket);
    let (out, closer) = Out::start(writer);
    let mut reader = websocket::Reader::new(reader);
    let mut has_failed = false;
    let telling = async {
        if framing != Framing::Event {
            // Tells the client that the connection stands, before the
            // container has written anything.
            out.send(message(framing, false, b"")).await;
        }
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else {
                has_failed = true;
                break;
            };
            if let Ok(piece) = frame.into_data() {
                out.send(message(framing, protobuf, &piece)).await;
            }
        }
    };
    // Nothing that the client says means anything here.
    let listening = async { while next_data(&mut reader, &out).await.is_some() {} };
    out.exchange(telling, listening).await;
    // What is waiting to be sent no longer needs its source.
    drop(body);
    let last = if has_failed { websocket::internal_error() } else { reader.close_frame() };
    closer.close(last, reader.into_inner()).await;
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn the_protocol_is_one_that_the_client_offers() {
        assert_eq!(choose(true, &[]), Some((String::new(), Framing::Binary)));
        let both = names(&["v9.nothing", "base64.binary.k8s.io", "binary.k8s.io"]);
        assert_eq!(choose(true, &both), Some(("base64.binary.k8s.io".to_owned(), Framing::Base64)));
        assert_eq!(choose(true, &names(&["v4.channel.k8s.io"])), None);
        let token = names(&["base64url.bearer.authorization.k8s.io.c2VjcmV0", "chat"]);
        assert_eq!(choose(false, &token), Some(("chat".to_owned(), Framing::Event)));
    }

    #[tokio::test]
    async fn pieces_become_messages_and_the_end_a_farewell() {
        for (framing, protobuf, expected) in [
            (Framing::Binary, false, &b"\x82\x00\x82\x05hello\x88\x02\x03\xe8"[..]),
            (Framing::Base64, false, &b"\x81\x00\x81\x08aGVsbG8=\x88\x02\x03\xe8"[..]),
            (Framing::Event, false, &b"\x81\x05hello\x88\x02\x03\xe8"[..]),
            (Framing::Event, true, &b"\x82\x01o\x88\x02\x03\xe8"[..]),
        ] {
            let (near, mut far) = tokio::io::duplex(1024);
            let talking = tokio::spawn(talk(near, Body::from("hello"), framing, protobuf));
            let mut heard = vec![0; expected.len()];
            far.read_exact(&mut heard).await.expect("messages");
            assert_eq!(heard, expected, "{framing:?}");
            drop(far);
            talking.await.expect("it ends");
        }
    }

    #[tokio::test]
    async fn a_client_that_closes_ends_the_source() {
        let (source, receiver) = tokio::sync::mpsc::channel::<Result<Bytes, std::io::Error>>(1);
        let body = Body::from_stream(tokio_stream::wrappers::ReceiverStream::new(receiver));
        let (near, mut far) = tokio::io::duplex(1024);
        let talking = tokio::spawn(talk(near, body, Framing::Event, false));
        source.send(Ok(Bytes::from_static(b"{}"))).await.expect("heard");
        let mut heard = [0; 4];
        far.read_exact(&mut heard).await.expect("an event");
        assert_eq!(&heard, b"\x81\x02{}");
        far.write_all(&websocket::masked(true, 8, b"")).await.expect("sent");
        source.closed().await;
        far.read_exact(&mut heard).await.expect("the close is answered");
        assert_eq!(&heard, b"\x88\x02\x03\xe8");
        drop(far);
        talking.await.expect("it ends");
    }

    #[tokio::test]
    async fn a_failed_source_closes_with_an_error_after_its_output() {
        let pieces = [Ok(Bytes::from_static(b"{}")), Err(std::io::Error::other("cut"))];
        let (near, mut far) = tokio::io::duplex(1024);
        tokio::spawn(talk(near, Body::from_stream(futures::stream::iter(pieces)), Framing::Event, false));
        let mut heard = Vec::new();
        far.read_to_end(&mut heard).await.expect("messages");
        assert_eq!(heard, b"\x81\x02{}\x88\x02\x03\xf3");
    }
}
