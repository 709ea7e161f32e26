//! A TCP connection to a Pod, carried by a stream to the agent of its node.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use async_trait::async_trait;
use barque_api::StatusError;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio_util::sync::PollSender;

use super::PodRef;

/// Largest message to the agent.
const MAX_CHUNK_BYTES: usize = 32 << 10;
/// Messages queued for the agent before writes wait.
const MAX_QUEUED: usize = 8;

/// Bytes of a connection.
pub type FromPort = BoxStream<'static, Result<Bytes, StatusError>>;

/// A port on one of a Pod's own addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodPort {
    /// The node that runs the Pod.
    pub node: String,
    /// The Pod.
    pub pod: PodRef,
    /// The Pod's IP address, and the port.
    pub address: SocketAddr,
}

/// Opens connections to Pods through their agents.
#[async_trait]
pub trait PodDialer: Send + Sync + 'static {
    /// Connects, sends `input` and returns what the Pod sends.
    async fn dial(&self, to: &PodPort, input: mpsc::Receiver<Bytes>) -> Result<FromPort, StatusError>;
}

/// The connection. Dropping it ends the stream.
pub(super) struct Tunnel {
    input: PollSender<Bytes>,
    output: FromPort,
    unread: Bytes,
}

impl Tunnel {
    pub(super) async fn open(dialer: &dyn PodDialer, to: &PodPort) -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED);
        let output = dialer.dial(to, receiver).await.map_err(io::Error::other)?;
        Ok(Self { input: PollSender::new(sender), output: output.fuse().boxed(), unread: Bytes::new() })
    }
}

impl AsyncRead for Tunnel {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            let Some(chunk) = ready!(self.output.poll_next_unpin(cx)) else { return Poll::Ready(Ok(())) };
            self.unread = chunk.map_err(io::Error::other)?;
        }
        let length = self.unread.len().min(buf.remaining());
        buf.put_slice(&self.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let chunk = &buf[..buf.len().min(MAX_CHUNK_BYTES)];
        let reserved = ready!(self.input.poll_reserve(cx));
        let sent = reserved.and_then(|()| self.input.send_item(Bytes::copy_from_slice(chunk)));
        Poll::Ready(sent.map(|()| chunk.len()).map_err(|_| io::ErrorKind::BrokenPipe.into()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input.close();
        Poll::Ready(Ok(()))
    }
}
