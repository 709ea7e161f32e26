//! Closes open connections whose certificate is revoked. It fails the transport
//! itself, so it also ends what has left HTTP, such as `exec` and `port-forward`.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use barque_store::View;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::server::Connected;

use crate::revocation::credential::Credential;
use crate::revocation::records::{MEMBERS, REVOKED_KEYS, REVOKED_NODES};

struct Connection {
    credential: Arc<Credential>,
    closed: AtomicBool,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

/// Watches the connections of one port until it is dropped. It acts when revocations
/// change, so the port must still check each request.
pub struct Monitor {
    connections: Arc<Mutex<Vec<Weak<Connection>>>>,
    _task: AbortOnDropHandle<()>,
}

impl Monitor {
    /// Starts a task that closes connections `grace` after their revocation.
    pub fn start(view: Arc<View>, grace: Duration) -> Self {
        let connections: Arc<Mutex<Vec<Weak<Connection>>>> = Arc::default();
        let watched = Arc::clone(&connections);
        let mut changes = view.subscribe_to(&[REVOKED_NODES, REVOKED_KEYS, MEMBERS]);
        let task = tokio::spawn(async move {
            while changes.changed().await.is_ok() {
                let mut revoked: Vec<_> = watched.lock().iter().filter_map(Weak::upgrade).collect();
                let snapshot = view.snapshot();
                revoked.retain(|connection| connection.credential.check(&snapshot).is_err());
                drop(snapshot);
                if !revoked.is_empty() && !grace.is_zero() {
                    tokio::time::sleep(grace).await;
                }
                for connection in revoked {
                    connection.closed.store(true, Ordering::Release);
                    connection.reader.wake();
                    connection.writer.wake();
                }
            }
        });
        Self { connections, _task: AbortOnDropHandle::new(task) }
    }

    /// Wraps a connection. One without a certificate is never closed.
    pub fn watch<T>(&self, transport: T, credential: Option<Arc<Credential>>) -> Monitored<T> {
        let connection = credential.map(|credential| {
            let (reader, writer) = (AtomicWaker::new(), AtomicWaker::new());
            let connection = Arc::new(Connection { credential, closed: AtomicBool::new(false), reader, writer });
            let mut all = self.connections.lock();
            if all.len() == all.capacity() {
                // Room for as many again keeps this sweep rare.
                all.retain(|connection| connection.strong_count() > 0);
                let open = all.len();
                all.reserve(open);
            }
            all.push(Arc::downgrade(&connection));
            connection
        });
        Monitored { transport, connection }
    }
}

/// A transport whose reads and writes fail once its certificate is revoked.
pub struct Monitored<T> {
    transport: T,
    connection: Option<Arc<Connection>>,
}

impl<T: Unpin> Monitored<T> {
    fn open(&mut self, cx: &Context<'_>, half: fn(&Connection) -> &AtomicWaker) -> io::Result<Pin<&mut T>> {
        if let Some(connection) = &self.connection {
            half(connection).register(cx.waker());
            if connection.closed.load(Ordering::Acquire) {
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the peer's certificate is revoked"));
            }
        }
        Ok(Pin::new(&mut self.transport))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Monitored<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.open(cx, |connection| &connection.reader)?.poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Monitored<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.open(cx, |connection| &connection.writer)?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.open(cx, |connection| &connection.writer)?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.transport.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(cx, |connection| &connection.writer)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(cx, |connection| &connection.writer)?.poll_shutdown(cx)
    }
}

impl<T: Connected> Connected for Monitored<T> {
    type ConnectInfo = T::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.transport.connect_info()
    }
}
