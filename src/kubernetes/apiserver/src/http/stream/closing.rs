//! The sending side of an upgraded connection, and how such a connection ends without losing data.
//!
//! Input outlives its client: when the client closes, megabytes may still be on their way to the
//! process, and cancelling the agent's stream would discard them. Output outlives its source:
//! a socket that is closed while the client still sends resets the connection.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::maybe_done;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Frames that wait to be written, at most.
const MAX_WAITING: usize = 64;
/// How long the reply to a close waits for the process, so that the client then finds its input applied.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a process may take to read the rest of its input once the client is gone.
const DELIVERY_TIMEOUT: Duration = Duration::from_mins(5);
/// How much it may write meanwhile: far more than an echo of all buffered input.
const MAX_DISCARDED_BYTES: usize = 64 << 20;
/// How long a client may be silent after the last frame. kubectl pings every 5 s.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a client that keeps pinging may take to read the last frames.
const DRAIN_TIMEOUT: Duration = Duration::from_hours(1);
const CHUNK_BYTES: usize = 8 << 10;

/// Bounds how long a session goes on without its client.
#[derive(Default)]
struct Limit {
    closed: CancellationToken,
    exceeded: CancellationToken,
    discarded_bytes: AtomicUsize,
}

impl Limit {
    fn discard(&self, bytes: usize) {
        self.closed.cancel();
        if self.discarded_bytes.fetch_add(bytes, Ordering::Relaxed) > MAX_DISCARDED_BYTES {
            self.exceeded.cancel();
        }
    }

    async fn reached(&self) {
        self.closed.cancelled().await;
        let _ = timeout(DELIVERY_TIMEOUT, self.exceeded.cancelled()).await;
        self.exceeded.cancel();
    }
}

/// Frames on their way to the client, written by one task in order.
#[derive(Clone)]
pub(super) struct Out {
    frames: mpsc::Sender<Bytes>,
    limit: Arc<Limit>,
}

impl Out {
    /// Starts the writer.
    pub(super) fn start<W: AsyncWrite + Send + Unpin + 'static>(mut writer: W) -> (Self, Closer<W>) {
        let (frames, mut waiting) = mpsc::channel::<Bytes>(MAX_WAITING);
        let limit = Arc::new(Limit::default());
        let closed = limit.closed.clone();
        let writing = AbortOnDropHandle::new(tokio::spawn(async move {
            let _on_failure = closed.clone().drop_guard();
            loop {
                let frame = tokio::select! {
                    Some(frame) = waiting.recv() => frame,
                    () = closed.cancelled() => match waiting.try_recv() {
                        Ok(frame) => frame,
                        Err(_) => return Ok::<W, io::Error>(writer),
                    },
                };
                writer.write_all(&frame).await?;
                if waiting.is_empty() {
                    writer.flush().await?;
                }
            }
        }));
        (Self { frames, limit: Arc::clone(&limit) }, Closer { writing, limit })
    }

    /// Sends a frame, or discards it if the connection [is closed](Self::is_closed).
    pub(super) async fn send(&self, frame: Bytes) {
        tokio::select! {
            biased;
            () = self.limit.closed.cancelled() => self.limit.discard(frame.len()),
            Ok(permit) = self.frames.reserve() => permit.send(frame),
        }
    }

    /// Whether a write has failed, or the last frame is on its way.
    pub(super) fn is_closed(&self) -> bool {
        self.limit.closed.is_cancelled()
    }

    /// Runs both sides of a session until one ends. A failed write does not end it at once,
    /// because the socket may still hold input.
    pub(super) async fn exchange(&self, work: impl Future<Output = ()>, reading: impl Future<Output = ()>) {
        tokio::select! {
            () = work => {}
            () = reading => {}
            () = self.limit.reached() => {}
        }
    }
}

/// Ends a connection. Dropping it cuts the connection off.
pub(super) struct Closer<W> {
    writing: AbortOnDropHandle<io::Result<W>>,
    limit: Arc<Limit>,
}

impl<W: AsyncWrite + Unpin> Closer<W> {
    /// Like [`Self::close`], once `work` has ended. Slow work goes on after the close.
    pub(super) async fn close_after(self, work: impl Future<Output = ()>, last: Bytes, reader: impl AsyncRead + Unpin) {
        let limit = Arc::clone(&self.limit);
        let mut work = pin!(maybe_done(async {
            tokio::select! {
                () = work => {}
                () = limit.reached() => {}
            }
        }));
        let _ = timeout(REPLY_TIMEOUT, work.as_mut()).await;
        tokio::join!(work, self.close(last, reader));
    }

    /// Writes what is queued and then `last`, and waits until the client has closed too.
    pub(super) async fn close(self, last: Bytes, reader: impl AsyncRead + Unpin) {
        let _ = timeout(DRAIN_TIMEOUT, self.linger(last, reader, CLOSE_TIMEOUT)).await;
    }

    async fn linger(self, last: Bytes, mut reader: impl AsyncRead + Unpin, idle: Duration) {
        let Self { writing, limit } = self;
        limit.closed.cancel();
        let mut written = pin!(maybe_done(async move {
            if let Ok(Ok(mut writer)) = writing.await
                && writer.write_all(&last).await.is_ok()
            {
                let _ = writer.shutdown().await;
            }
        }));
        // Input is discarded from the start: a client may read only once its own write has returned.
        let mut rest = vec![0; CHUNK_BYTES];
        loop {
            let silence = async {
                written.as_mut().await;
                sleep(idle).await;
            };
            let is_open = tokio::select! {
                read = reader.read(&mut rest) => matches!(read, Ok(1..)),
                () = silence => false,
            };
            if !is_open {
                break;
            }
        }
        written.await;
    }
}

/// Copies both ways between two connections. Unlike with `copy_bidirectional`, a failure in
/// one direction lets the other finish.
pub(super) async fn copy_both_ways(client: impl AsyncRead + AsyncWrite, server: impl AsyncRead + AsyncWrite) {
    let (from_client, to_client) = tokio::io::split(client);
    let (from_server, to_server) = tokio::io::split(server);
    let limit = Limit::default();
    let both = futures::future::join(copy(from_client, to_server, &limit), copy(from_server, to_client, &limit));
    tokio::select! {
        ((), ()) = both => {}
        () = limit.reached() => {}
    }
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, limit: &Limit) {
    let (mut chunk, mut is_open) = (vec![0; CHUNK_BYTES], true);
    while let Ok(read @ 1..) = from.read(&mut chunk).await.inspect_err(|_| limit.closed.cancel()) {
        is_open = is_open && to.write_all(&chunk[..read]).await.is_ok() && to.flush().await.is_ok();
        if !is_open {
            limit.discard(read);
        }
    }
    let _ = to.shutdown().await;
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test]
    async fn the_connection_stays_open_while_a_slow_reader_pings() {
        const IDLE: Duration = Duration::from_secs(1);
        let (server, mut client) = tokio::io::duplex(50);
        let (reader, writer) = tokio::io::split(server);
        let (out, closer) = Out::start(writer);
        out.send(Bytes::from(vec![7; 60])).await;
        let (mut pinged, mut has_stalled) = (Instant::now(), false);
        let closing = tokio::spawn(closer.linger(Bytes::new(), reader, IDLE));
        for _ in 0..60 {
            sleep(Duration::from_millis(30)).await;
            let previous = std::mem::replace(&mut pinged, Instant::now());
            let is_open = client.write_u8(0).await.is_ok();
            // A client that a busy machine has kept from pinging is rightly dropped.
            has_stalled |= previous.elapsed() >= IDLE / 2;
            assert!(is_open || has_stalled, "it was closed between two pings");
            assert_eq!(client.read_u8().await.unwrap(), 7);
        }
        timeout(CLOSE_TIMEOUT * 2, closing).await.expect("a silent client is dropped").unwrap();
    }

    #[tokio::test]
    async fn a_client_that_is_still_writing_gets_the_last_output() {
        let (server, mut client) = tokio::io::duplex(4);
        let (reader, writer) = tokio::io::split(server);
        let (out, closer) = Out::start(writer);
        out.send(Bytes::from_static(b"output, ")).await;
        tokio::spawn(closer.close(Bytes::from_static(b"close"), reader));
        timeout(CLOSE_TIMEOUT, client.write_all(&[0; 100])).await.expect("input is discarded").unwrap();
        let mut seen = String::new();
        client.read_to_string(&mut seen).await.unwrap();
        assert_eq!(seen, "output, close");
    }

    #[tokio::test]
    async fn endless_output_without_a_client_is_cut_off() {
        let (out, _closer) = Out::start(tokio::io::duplex(1).0);
        let frame = Bytes::from(vec![0; 1 << 20]);
        let endless = async {
            loop {
                out.send(frame.clone()).await;
                tokio::task::yield_now().await;
            }
        };
        assert!(timeout(DELIVERY_TIMEOUT / 5, out.exchange(endless, std::future::pending())).await.is_ok());
    }

    #[tokio::test]
    async fn a_proxy_delivers_the_last_output_of_a_server_that_reads_no_more() {
        let ((mut client, near), (far, mut server)) = (tokio::io::duplex(4), tokio::io::duplex(64));
        server.write_all(b"the last output").await.unwrap();
        drop(server);
        tokio::spawn(copy_both_ways(near, far));
        client.write_all(b"ping").await.unwrap();
        let mut seen = String::new();
        client.read_to_string(&mut seen).await.unwrap();
        assert_eq!(seen, "the last output");
    }
}
