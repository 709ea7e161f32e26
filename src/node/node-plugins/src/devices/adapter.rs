//! Lets tonic serve plugins whose `:authority` is a socket path.
//!
//! NVIDIA's plugin, like many, gives grpc-go the bare path of `kubelet.sock` and a dialer of its
//! own. grpc-go then sends that path as `:authority`, as it is or with `%2F` for each slash. Only
//! a `unix:` target yields `localhost`. h2 0.4 parses the header with `http::uri::Authority`,
//! which rejects both forms, and resets the stream before tonic sees it. It has no option against
//! that (<https://github.com/hyperium/h2/pull/487>), and its HPACK decoder is private.
//!
//! The socket has one method, so no request header matters. This adapter replaces each header
//! block with a fixed one, without decoding it, and copies all other frames. The rest of HTTP/2
//! and gRPC is left to tonic.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, copy, sink};
use tokio::net::UnixStream;

// From RFC 9113, sections 3.4, 4.1, 6.2 and 6.10.
const PREFACE_BYTES: u64 = 24;
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;

const REQUEST_HEADERS: [(&str, &str); 6] = [
    (":method", "POST"),
    (":scheme", "http"),
    (":path", "/v1beta1.Registration/Register"),
    (":authority", "localhost"),
    ("content-type", "application/grpc"),
    ("te", "trailers"),
];

/// Connects a plugin to the server until either of them closes.
pub async fn relay(plugin: UnixStream, server: DuplexStream) -> io::Result<()> {
    let (mut from_plugin, mut to_plugin) = plugin.into_split();
    let (mut from_server, mut to_server) = tokio::io::split(server);
    tokio::select! {
        result = replace_headers(&mut from_plugin, &mut to_server) => result,
        result = copy(&mut from_server, &mut to_plugin) => result.map(drop),
    }
}

async fn replace_headers<R, W>(from: &mut R, to: &mut W) -> io::Result<()>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    copy(&mut (&mut *from).take(PREFACE_BYTES), to).await?;
    let block = header_block();
    let mut header = [0; FRAME_HEADER_BYTES];
    loop {
        if let Err(error) = from.read_exact(&mut header).await {
            return if error.kind() == io::ErrorKind::UnexpectedEof { Ok(()) } else { Err(error) };
        }
        let (length, kind) = (u32::from_be_bytes([0, header[0], header[1], header[2]]), header[3]);
        let mut payload = (&mut *from).take(length.into());
        if matches!(kind, HEADERS | CONTINUATION) {
            copy(&mut payload, &mut sink()).await?;
        } else {
            to.write_all(&header).await?;
            copy(&mut payload, to).await?;
        }
        if kind == HEADERS {
            header[..3].copy_from_slice(&(block.len() as u32).to_be_bytes()[1..]);
            // Padding and priority went with the old payload.
            header[4] = (header[4] & END_STREAM) | END_HEADERS;
            to.write_all(&header).await?;
            to.write_all(&block).await?;
        }
    }
}

/// Literals without indexing (RFC 7541, section 6.2.2), which need no state. A length below 127 is one byte.
fn header_block() -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in REQUEST_HEADERS {
        block.push(0);
        for text in [name, value] {
            block.push(text.len() as u8);
            block.extend_from_slice(text.as_bytes());
        }
    }
    block
}

#[cfg(test)]
mod tests {
    use tonic::codegen::http::uri::Authority;

    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let mut frame = vec![0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 1];
        frame.extend_from_slice(payload);
        frame
    }

    /// If this fails, the adapter may no longer be needed.
    #[test]
    fn a_socket_path_is_not_accepted_as_an_authority() {
        for path in ["/var/lib/kubelet.sock", "%2Fvar%2Flib%2Fkubelet.sock"] {
            assert!(path.parse::<Authority>().is_err(), "{path}");
        }
    }

    #[tokio::test]
    async fn only_header_blocks_are_replaced() {
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        let (settings, data) = (frame(0x4, 0, b""), frame(0x0, END_STREAM, b"message"));
        let padded = frame(HEADERS, 0x8, b"\x02first\0\0");
        let sent = [preface.clone(), settings.clone(), padded, frame(CONTINUATION, END_HEADERS, b"rest"), data.clone()];
        let (sent, mut received) = (sent.concat(), Vec::<u8>::new());
        replace_headers(&mut sent.as_slice(), &mut received).await.unwrap();
        assert_eq!(received, [preface, settings, frame(HEADERS, END_HEADERS, &header_block()), data].concat());
    }
}
