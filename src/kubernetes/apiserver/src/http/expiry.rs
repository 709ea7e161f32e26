//! Ends a connection when its certificate expires, and a stream when its token does.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use barque_api::world::World;
use bytes::Bytes;
use http::{Response, StatusCode};
use http_body::{Frame, SizeHint};
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// The wall clock may jump, so it is read again this often.
const MAX_SLEEP_SECONDS: u64 = 60;
const NEVER: i64 = i64::MAX;

/// The last second of a connection or a stream, in Unix time.
pub(super) struct Expiry {
    at: AtomicI64,
    world: World,
}

impl Expiry {
    pub(super) fn of_connection(certificate: Option<&CertificateDer<'_>>, world: &World) -> Arc<Self> {
        Self::new(certificate.and_then(|der| barque_pki::revocation::not_after(der)).unwrap_or(NEVER), world)
    }

    fn new(at: i64, world: &World) -> Arc<Self> {
        Arc::new(Self { at: AtomicI64::new(at), world: world.clone() })
    }

    pub(super) fn get(&self) -> Option<i64> {
        Some(self.at.load(Ordering::Relaxed)).filter(|at| *at != NEVER)
    }
}

/// Ends a response at that time. Other requests share its connection, unless it has taken that over.
pub(super) fn limit(response: Response<Body>, at: i64, connection: Option<&Expiry>, world: &World) -> Response<Body> {
    match connection.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
        Some(connection) => {
            connection.at.fetch_min(at, Ordering::Relaxed);
            response
        }
        None => response.map(|body| Body::new(Expiring::new(body, Expiry::new(at, world)))),
    }
}

/// A transport or a body that fails after its expiry. A server always reads, if only to notice the client's end.
pub(super) struct Expiring<T> {
    inner: T,
    expiry: Arc<Expiry>,
    /// With the expiry that it was set for.
    timer: Option<(i64, Pin<Box<Sleep>>)>,
}

impl<T> Expiring<T> {
    pub(super) fn new(inner: T, expiry: Arc<Expiry>) -> Self {
        Self { inner, expiry, timer: None }
    }

    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let Some(at) = self.expiry.get() else { return Ok(()) };
        while self
            .timer
            .as_mut()
            .is_none_or(|(set_for, timer)| *set_for != at || timer.as_mut().poll(context).is_ready())
        {
            let Ok(left) = u64::try_from(at.saturating_sub(self.expiry.world.now().as_second())) else {
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the client's credential has expired"));
            };
            self.timer = Some((at, Box::pin(sleep(Duration::from_secs(MAX_SLEEP_SECONDS.min(left + 1))))));
        }
        Ok(())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Expiring<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Expiring<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

/// It ends with an error, so that the client does not take a part for the whole.
impl http_body::Body for Expiring<Body> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.check(context).map_err(axum::Error::new)?;
        Pin::new(&mut self.inner).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn a_silent_stream_ends_with_its_token_and_takes_only_its_own_connection_along() {
        let world = World::system();
        let (at, connection) = (world.now().as_second(), Expiry::of_connection(None, &world));
        let silent = Body::from_stream(futures::stream::pending::<io::Result<Bytes>>());
        let watch = limit(Response::new(silent), at, Some(&connection), &world);
        assert!(watch.into_body().collect().await.unwrap_err().to_string().contains("expired"));
        assert!(world.now().as_second() > at && connection.get().is_none());

        let (_client, transport) = tokio::io::duplex(1);
        let upgraded = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS).body(Body::empty()).unwrap();
        limit(upgraded, at + 1, Some(&connection), &world);
        let ended = Expiring::new(transport, connection).read_u8().await.unwrap_err();
        assert_eq!(ended.kind(), io::ErrorKind::ConnectionAborted);
    }
}
