//! The server's side of WebSocket (RFC 6455), over tungstenite. No extensions are offered.
//!
//! tungstenite only decodes and encodes frame headers: its reader holds a whole message in
//! memory, and clients upload a file as one message.
//! Every frame, pongs included, goes through the bounded queue that SPDY uses too, so a
//! client that pings without reading meets backpressure instead of growing a buffer.

use std::io::Cursor;

use axum::body::Body;
use barque_api::StatusError;
use bytes::{Buf, Bytes, BytesMut};
use http::header::{
    CONNECTION, HeaderMap, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{Response, StatusCode};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

/// Longer messages are passed on in pieces. A multiple of 4, so that each piece of base64 decodes.
const PIECE_BYTES: usize = 64 << 10;
/// Longest payload of a control frame (RFC 6455, 5.5).
const MAX_CONTROL_BYTES: usize = 125;
/// Allocated for every connection, even an idle watch.
const READ_BUFFER_BYTES: usize = 8 << 10;

/// The subprotocols that a client offers, in its order; `None` if it does not
/// ask for a WebSocket.
pub(super) fn offered(headers: &HeaderMap, upgrade: &HeaderValue) -> Option<Vec<String>> {
    if !upgrade.to_str().is_ok_and(|value| value.eq_ignore_ascii_case("websocket")) {
        return None;
    }
    let values = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    let list = values.flat_map(|value| value.split(',')).map(|item| item.trim().to_owned());
    Some(list.filter(|item| !item.is_empty()).collect())
}

/// The answer that turns the connection into a WebSocket.
pub(super) fn accept(headers: &HeaderMap, protocol: &str) -> Result<Response<Body>, StatusError> {
    let bad = |why: &str| StatusError::bad_request(format!("the WebSocket handshake cannot be answered: {why}"));
    if headers.get(SEC_WEBSOCKET_VERSION).is_none_or(|version| version != "13") {
        return Err(bad("only version 13 is supported"));
    }
    let key = headers.get(SEC_WEBSOCKET_KEY).ok_or_else(|| bad("there is no key"))?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let out = response.headers_mut();
    out.insert(UPGRADE, HeaderValue::from_static("websocket"));
    out.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    let accept = HeaderValue::from_str(&derive_accept_key(key.as_bytes())).map_err(|_| bad("the key is not valid"))?;
    out.insert(SEC_WEBSOCKET_ACCEPT, accept);
    if !protocol.is_empty() {
        let protocol = HeaderValue::from_str(protocol).map_err(|_| bad("the protocol is not valid"))?;
        out.insert(SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    Ok(response)
}

/// What the client sends.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// Text or binary: a message, or a piece of a long one.
    Data(Bytes),
    /// To be answered with the same bytes.
    Ping(Bytes),
    Pong,
    Close,
}

/// A text message. `payload` must be UTF-8.
pub(super) fn text(payload: &[u8]) -> Bytes {
    encode(OpCode::Data(Data::Text), payload)
}

/// A binary message.
pub(super) fn binary(payload: &[u8]) -> Bytes {
    encode(OpCode::Data(Data::Binary), payload)
}

/// A pong frame.
pub(super) fn pong(payload: &[u8]) -> Bytes {
    encode(OpCode::Control(Control::Pong), payload)
}

/// The close frame of a stream whose source has failed.
pub(super) fn internal_error() -> Bytes {
    close(CloseCode::Error)
}

fn close(code: CloseCode) -> Bytes {
    encode(OpCode::Control(Control::Close), &u16::from(code).to_be_bytes())
}

fn encode(opcode: OpCode, payload: &[u8]) -> Bytes {
    let header = FrameHeader { opcode, ..FrameHeader::default() };
    let length = payload.len() as u64;
    let mut frame = Vec::with_capacity(header.len(length) + payload.len());
    header.format(length, &mut frame).expect("writing to a Vec cannot fail");
    frame.extend_from_slice(payload);
    Bytes::from(frame)
}

/// The part of a frame that has not been read yet.
struct Payload {
    opcode: OpCode,
    is_final: bool,
    /// Rotated, so that it starts at the next byte.
    mask: [u8; 4],
    remaining: u64,
}

impl Payload {
    /// Takes up to `limit` of its bytes from the buffer, and unmasks them.
    fn take(&mut self, buffer: &mut BytesMut, limit: usize) -> BytesMut {
        let length = self.remaining.min(buffer.len().min(limit) as u64);
        let mut bytes = buffer.split_to(length as usize);
        let (words, rest) = bytes.as_chunks_mut::<4>();
        let mask = u32::from_ne_bytes(self.mask);
        for word in words {
            *word = (u32::from_ne_bytes(*word) ^ mask).to_ne_bytes();
        }
        for byte in rest {
            *byte ^= self.mask[0];
            self.mask.rotate_left(1);
        }
        self.remaining -= length;
        bytes
    }
}

/// Reads messages of any size in bounded memory. The caller sends pongs and the close frame.
pub(super) struct Reader<R> {
    inner: R,
    buffer: BytesMut,
    frame: Option<Payload>,
    /// The type of the message that is being read.
    message: Option<Data>,
    piece: Vec<u8>,
    /// How many of a message's first bytes start each of its pieces.
    prefix: usize,
    /// The start of a character whose other bytes have not arrived.
    partial_character: Vec<u8>,
    close_code: CloseCode,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(super) fn new(inner: R) -> Self {
        Self {
            inner,
            buffer: BytesMut::new(),
            frame: None,
            message: None,
            piece: Vec::new(),
            prefix: 0,
            partial_character: Vec::new(),
            close_code: CloseCode::Normal,
        }
    }

    /// For messages whose first byte names a channel. Every piece starts with it.
    pub(super) fn with_channels(inner: R) -> Self {
        Self { prefix: 1, ..Self::new(inner) }
    }

    /// The underlying connection. Buffered input is dropped.
    pub(super) fn into_inner(self) -> R {
        self.inner
    }

    /// Our close frame. It echoes the client's code, or says what was wrong with its input.
    pub(super) fn close_frame(&self) -> Bytes {
        close(self.close_code)
    }

    /// The next message; `Close` at the end of the connection. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Message, CloseCode> {
        loop {
            if let Some(message) = self.decode().inspect_err(|code| self.close_code = *code)? {
                return Ok(message);
            }
            self.buffer.reserve(READ_BUFFER_BYTES);
            if !matches!(self.inner.read_buf(&mut self.buffer).await, Ok(1..)) {
                return Ok(Message::Close);
            }
        }
    }

    /// `None` if that takes more input.
    fn decode(&mut self) -> Result<Option<Message>, CloseCode> {
        loop {
            if self.frame.is_none() {
                self.frame = self.header()?;
            }
            let Some(frame) = &mut self.frame else { return Ok(None) };
            if let OpCode::Control(control) = frame.opcode {
                if frame.remaining > self.buffer.len() as u64 {
                    return Ok(None);
                }
                let payload = frame.take(&mut self.buffer, MAX_CONTROL_BYTES).freeze();
                self.frame = None;
                return self.control(control, payload).map(Some);
            }
            let room = self.prefix + PIECE_BYTES - self.piece.len();
            let bytes = frame.take(&mut self.buffer, room);
            let ends_frame = frame.remaining == 0;
            let ends_message = ends_frame && frame.is_final;
            if self.message == Some(Data::Text) {
                self.check_text(&bytes, ends_message)?;
            }
            self.piece.extend_from_slice(&bytes);
            if ends_frame {
                self.frame = None;
            }
            if ends_message {
                self.message = None;
                return Ok(Some(Message::Data(std::mem::take(&mut self.piece).into())));
            }
            if bytes.len() == room {
                let next = self.piece[..self.prefix].to_vec();
                return Ok(Some(Message::Data(std::mem::replace(&mut self.piece, next).into())));
            }
            if !ends_frame {
                return Ok(None);
            }
        }
    }

    fn header(&mut self) -> Result<Option<Payload>, CloseCode> {
        let mut cursor = Cursor::new(&self.buffer[..]);
        let parsed = FrameHeader::parse(&mut cursor).map_err(|_| CloseCode::Protocol)?;
        let Some((header, remaining)) = parsed else { return Ok(None) };
        let consumed = cursor.position() as usize;
        self.buffer.advance(consumed);
        let FrameHeader { is_final, rsv1: false, rsv2: false, rsv3: false, opcode, mask: Some(mask) } = header else {
            return Err(CloseCode::Protocol);
        };
        let is_expected = match opcode {
            OpCode::Control(_) => is_final && remaining <= MAX_CONTROL_BYTES as u64,
            OpCode::Data(Data::Continue) => self.message.is_some(),
            OpCode::Data(kind) => self.message.replace(kind).is_none(),
        };
        if !is_expected || i64::try_from(remaining).is_err() {
            return Err(CloseCode::Protocol);
        }
        Ok(Some(Payload { opcode, is_final, mask, remaining }))
    }

    fn control(&mut self, control: Control, payload: Bytes) -> Result<Message, CloseCode> {
        match control {
            Control::Ping => Ok(Message::Ping(payload)),
            Control::Pong => Ok(Message::Pong),
            Control::Close if payload.is_empty() => Ok(Message::Close),
            Control::Close => {
                let code = payload.first_chunk::<2>().map(|code| CloseCode::from(u16::from_be_bytes(*code)));
                self.close_code = code.filter(|code| code.is_allowed()).ok_or(CloseCode::Protocol)?;
                Ok(Message::Close)
            }
            Control::Reserved(_) => Err(CloseCode::Protocol),
        }
    }

    fn check_text(&mut self, bytes: &[u8], is_last: bool) -> Result<(), CloseCode> {
        self.partial_character.extend_from_slice(bytes);
        let valid = match std::str::from_utf8(&self.partial_character) {
            Ok(text) => text.len(),
            Err(error) if error.error_len().is_none() && !is_last => error.valid_up_to(),
            Err(_) => return Err(CloseCode::Invalid),
        };
        self.partial_character.drain(..valid);
        Ok(())
    }
}

/// A client's frame, for tests.
#[cfg(test)]
pub(super) fn masked(is_final: bool, opcode: u8, payload: &[u8]) -> Vec<u8> {
    use tokio_tungstenite::tungstenite::protocol::frame::Frame;

    let header = FrameHeader { is_final, opcode: opcode.into(), mask: Some([1, 2, 3, 4]), ..FrameHeader::default() };
    let mut frame = Vec::new();
    Frame::from_payload(header, Bytes::copy_from_slice(payload)).format(&mut frame).expect("written");
    frame
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[test]
    fn the_handshake_is_the_one_of_the_standard() {
        let mut headers = HeaderMap::new();
        headers.insert(SEC_WEBSOCKET_KEY, HeaderValue::from_static("dGhlIHNhbXBsZSBub25jZQ=="));
        assert!(accept(&headers, "").is_err());
        headers.insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
        let response = accept(&headers, "v5.channel.k8s.io").expect("accepted");
        assert_eq!(response.headers()[SEC_WEBSOCKET_ACCEPT], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(response.headers()[SEC_WEBSOCKET_PROTOCOL], "v5.channel.k8s.io");
    }

    #[tokio::test]
    async fn messages_come_whole_and_bad_frames_are_refused() {
        let long = vec![b'x'; 300];
        let wire = [
            masked(true, 2, b"a"),
            masked(false, 1, b"he"),
            masked(true, 9, b"ping"),
            masked(true, 0, b"llo"),
            masked(true, 2, &long),
            masked(true, 8, b""),
        ]
        .concat();
        let mut reader = Reader::new(&wire[..]);
        for expected in [
            Message::Data(Bytes::from_static(b"a")),
            Message::Ping(Bytes::from_static(b"ping")),
            Message::Data(Bytes::from_static(b"hello")),
            Message::Data(Bytes::from(long)),
            Message::Close,
            Message::Close,
        ] {
            assert_eq!(reader.next().await.expect("a message"), expected);
        }
        for bad in [
            vec![0x82, 0x01, b'a'],
            masked(true, 0, b"a"),
            masked(false, 9, b""),
            vec![0xc2, 0x80, 0, 0, 0, 0],
            vec![0x82, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0],
            masked(true, 9, &[0; 126]),
            masked(true, 1, b"\xff"),
        ] {
            assert!(Reader::new(&bad[..]).next().await.is_err(), "{bad:?}");
        }
    }

    #[tokio::test]
    async fn long_messages_come_in_pieces_however_they_are_fragmented() {
        let text = format!("0{}", "€".repeat(PIECE_BYTES)).into_bytes();
        for cut in [0, 1, 2, PIECE_BYTES, PIECE_BYTES + 1, text.len()] {
            let wire = [masked(false, 1, &text[..cut]), masked(true, 0, &text[cut..])].concat();
            let (mut reader, mut joined) = (Reader::with_channels(&wire[..]), vec![b'0']);
            while let Message::Data(piece) = reader.next().await.expect("valid") {
                assert!(piece[0] == b'0' && [1, PIECE_BYTES + 1].contains(&piece.len()), "{cut}");
                joined.extend_from_slice(&piece[1..]);
            }
            assert!(joined.iter().eq(&text), "{cut}");
        }
    }

    #[tokio::test]
    async fn the_close_frame_echoes_the_code_or_names_the_fault() {
        for (wire, code) in [
            (masked(true, 8, b""), 1000_u16),
            (masked(true, 8, b"\x03\xe9bye"), 1001),
            (masked(true, 8, b"\x03"), 1002),
            (masked(true, 8, b"\x03\xed"), 1002),
            ([masked(false, 2, b"a"), masked(true, 2, b"b")].concat(), 1002),
            (masked(true, 1, b"\xe2\x82"), 1007),
        ] {
            let mut reader = Reader::new(&wire[..]);
            assert_eq!(reader.next().await.is_ok(), code < 1002, "{wire:?}");
            assert_eq!(reader.close_frame()[2..], code.to_be_bytes(), "{wire:?}");
        }
    }

    #[tokio::test]
    async fn a_cancelled_read_loses_no_input() {
        let (mut client, server) = tokio::io::duplex(64);
        let mut reader = Reader::new(server);
        let frame = masked(true, 2, b"hello");
        client.write_all(&frame[..8]).await.expect("written");
        assert!(reader.next().now_or_never().is_none());
        client.write_all(&frame[8..]).await.expect("written");
        drop(client);
        assert_eq!(reader.next().await.expect("a message"), Message::Data(Bytes::from_static(b"hello")));
        assert_eq!(reader.next().await.expect("the end"), Message::Close);
    }
}
