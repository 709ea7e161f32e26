//! Keeps what an HTTP/1 client sends ahead out of a master's memory.
//!
//! hyper doubles the buffer of a connection whenever one read fills it, up to the
//! size of the largest head. Clients that do not wait for answers fill it every
//! time, so an overloaded master would have to find that much for each of them.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};

/// One less than hyper's buffer has at first.
const READ_BYTES: usize = (8 << 10) - 1;

/// A transport of which no read gives more than [`READ_BYTES`].
pub(super) struct ShortReads<T>(pub T);

impl<T: AsyncBufRead + Unpin> AsyncRead for ShortReads<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let there = ready!(Pin::new(&mut self.0).poll_fill_buf(cx))?;
        let taken = there.len().min(buf.remaining()).min(READ_BYTES);
        buf.put_slice(&there[..taken]);
        Pin::new(&mut self.0).consume(taken);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for ShortReads<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use axum::body::Body;
    use http::Response;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;

    use super::*;

    /// Keeps out a version of hyper that reads ahead all the same.
    #[tokio::test]
    async fn little_is_read_beyond_the_request_that_is_worked_on() {
        let request = format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(1_000));
        let sent = request.repeat(1_000);
        for last in [1, 100, 150] {
            let (mut unread, served) = (sent.as_bytes(), Cell::new(0));
            let service = service_fn(|_| {
                served.set(served.get() + 1);
                let goes_on = served.get() < last;
                std::future::ready(if goes_on { Ok(Response::new(Body::empty())) } else { Err("enough") })
            });
            let socket = TokioIo::new(ShortReads(tokio::io::join(&mut unread, tokio::io::sink())));
            http1::Builder::new().serve_connection(socket, service).await.expect_err("the service ends it");
            let ahead = sent.len() - unread.len() - last * request.len();
            assert!(served.get() == last && ahead <= 8 << 10, "{ahead} bytes after {} requests", served.get());
        }
    }
}
