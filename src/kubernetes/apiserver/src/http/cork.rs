//! Joins HTTP/2 frames into full TLS records and few system calls.
//!
//! `h2` flushes after every data frame: each watch on a connection costs a write of its
//! own, and a list costs one for every 16 KiB, with a second record for the last nine
//! bytes. So a flush that follows new data is put off, and the connection's task is woken:
//! `h2` flushes whenever it is polled, and the first flush without new data is carried out.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What rustls takes at once: four records.
const BUFFER_BYTES: usize = 64 << 10;
/// A smaller write has only control frames or short responses, which `h2` joins by itself.
const MIN_DEFERRED_BYTES: usize = 256;
/// Flushes in a row that are put off.
const MAX_DEFERRALS: u32 = 16;

/// A transport for an HTTP/2 connection.
pub(super) struct Corked<T> {
    inner: T,
    /// Not allocated while it is empty: most connections are idle.
    buffer: Vec<u8>,
    /// Bytes of the buffer that `inner` has taken.
    sent: usize,
    /// Bytes added since the last flush.
    added: usize,
    deferrals: u32,
}

impl<T: AsyncWrite + Unpin> Corked<T> {
    pub(super) fn new(inner: T) -> Self {
        Self { inner, buffer: Vec::new(), sent: 0, added: 0, deferrals: 0 }
    }

    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.buffer.len() {
            match ready!(Pin::new(&mut self.inner).poll_write(cx, &self.buffer[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.sent += bytes,
            }
        }
        self.buffer.clear();
        (self.sent, self.deferrals) = (0, 0);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Corked<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Corked<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.buffer.len() == BUFFER_BYTES {
            ready!(this.poll_drain(cx))?;
        }
        let before = this.buffer.len();
        let bytes = bufs.iter().map(|buf| buf.len()).sum::<usize>().min(BUFFER_BYTES - before);
        // Beyond one record more is likely to follow, and growing by steps would copy it.
        this.buffer.reserve(if before + bytes > BUFFER_BYTES / 4 { BUFFER_BYTES - before } else { bytes });
        for buf in bufs {
            let room = BUFFER_BYTES - this.buffer.len();
            this.buffer.extend_from_slice(&buf[..buf.len().min(room)]);
        }
        this.added += bytes;
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if std::mem::take(&mut this.added) >= MIN_DEFERRED_BYTES && this.deferrals < MAX_DEFERRALS {
            this.deferrals += 1;
            cx.waker().wake_by_ref();
            return Poll::Ready(Ok(()));
        }
        ready!(this.poll_drain(cx))?;
        this.buffer = Vec::new();
        Pin::new(&mut this.inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_drain(cx))?;
        Pin::new(&mut this.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn data_waits_for_a_flush_without_more_but_not_for_ever() {
        let mut corked = Corked::new(Vec::<u8>::new());
        corked.write_all(&[1; MIN_DEFERRED_BYTES]).await.unwrap();
        corked.flush().await.unwrap();
        assert!(corked.inner.is_empty());
        corked.flush().await.unwrap();
        assert_eq!((corked.inner.len(), corked.buffer.capacity()), (MIN_DEFERRED_BYTES, 0));
        for _ in 0..=MAX_DEFERRALS {
            corked.write_all(&[2; MIN_DEFERRED_BYTES]).await.unwrap();
            corked.flush().await.unwrap();
        }
        assert!(corked.buffer.is_empty());
    }

    #[tokio::test]
    async fn a_slow_peer_holds_up_the_writer_and_gets_everything_in_order() {
        let data: Vec<u8> = (0..3 * BUFFER_BYTES).map(|at| (at % 251) as u8).collect();
        let (near, mut far) = tokio::io::duplex(1_000);
        let mut corked = Corked::new(near);
        assert!(corked.write_all(&data).now_or_never().is_none());
        assert_eq!(corked.buffer.len(), BUFFER_BYTES);
        let write = async {
            corked.write_all(&data[BUFFER_BYTES..]).await.unwrap();
            corked.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let ((), read) = tokio::join!(write, far.read_to_end(&mut received));
        assert_eq!(read.unwrap(), data.len());
        assert_eq!(received, data);
    }
}
