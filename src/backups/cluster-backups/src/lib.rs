//! A master's backups: streamed to a client, and written into a directory and a bucket on a schedule.

mod basis;
mod bundle;
mod directory;
mod error;
pub mod failures;
pub mod migrate;
mod newest;
mod paths;
pub mod recovery_key;
pub mod restore;
mod schedule;
mod seen;
mod service;
mod source;

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
pub use paths::BackupPaths;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
pub use schedule::run;
pub use service::Backups;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

/// A backup of either format, encoded as it is taken.
type BoxedPieces = Box<dyn Iterator<Item = Vec<u8>> + Send>;

/// Pieces made ahead of a slow reader.
const PIECES_AHEAD: usize = 4;
/// How long the point of a backup may take to be confirmed.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(30);
/// Backups by the clock that failed.
pub static FAILURES: LazyLock<Counter> = LazyLock::new(Counter::default);
/// When the newest of them that there is was made, as Unix time.
pub static NEWEST: LazyLock<Gauge> = LazyLock::new(Gauge::default);
/// The same for the bucket, as this master last saw it; 0 for none.
pub static NEWEST_UPLOAD: LazyLock<Gauge> = LazyLock::new(Gauge::default);
/// 1 while scheduled backups fail on this master.
pub static FAILING: LazyLock<Gauge> = LazyLock::new(Gauge::default);
/// 1 while this master cannot use its bucket.
pub static UPLOAD_FAILING: LazyLock<Gauge> = LazyLock::new(Gauge::default);
/// What the pieces are.
const CONTENT_TYPE: &str = "application/vnd.barque.backup";

/// Keeps the pace: no more than so many bytes a second.
struct Pace {
    bytes_per_second: Option<u64>,
    since: Instant,
    bytes: u64,
}

impl Pace {
    /// 0 bytes a second is no limit.
    fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second: Some(bytes_per_second).filter(|rate| *rate > 0), since: Instant::now(), bytes: 0 }
    }

    /// How long after the beginning the next bytes are due, after so many more.
    fn due(&mut self, bytes: usize) -> Duration {
        self.bytes = self.bytes.saturating_add(bytes as u64);
        let rate = self.bytes_per_second;
        rate.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(self.bytes as f64 / rate as f64))
    }

    /// Waits until the next bytes are due.
    async fn after(&mut self, bytes: usize) {
        let due = self.due(bytes);
        if !due.is_zero() {
            tokio::time::sleep_until(self.since + due).await;
        }
    }
}

/// Makes one piece after the other, as fast as they are taken and the pace
/// allows. Ends early when nobody takes them any more.
fn stream(pieces: BoxedPieces, bytes_per_second: u64) -> BoxStream<'static, io::Result<Bytes>> {
    let (sender, receiver) = mpsc::channel(PIECES_AHEAD);
    tokio::spawn(async move {
        let mut pace = Pace::new(bytes_per_second);
        let mut rest = pieces;
        loop {
            // Encoding and encrypting is work: not on the threads that serve.
            let made = tokio::task::spawn_blocking(move || {
                let piece = rest.next();
                (rest, piece)
            });
            let piece = match made.await {
                Ok((pieces, Some(piece))) => {
                    rest = pieces;
                    piece
                }
                Ok((_, None)) => return,
                Err(error) => {
                    let _ = sender.send(Err(io::Error::other(error))).await;
                    return;
                }
            };
            let bytes = piece.len();
            if sender.send(Ok(Bytes::from(piece))).await.is_err() {
                return;
            }
            pace.after(bytes).await;
        }
    });
    ReceiverStream::new(receiver).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pace_is_kept() {
        let mut pace = Pace::new(1_000);
        let due: Vec<_> = (0..4).map(|_| pace.due(500).as_millis()).collect();
        assert_eq!(due, [500, 1_000, 1_500, 2_000]);
        assert_eq!(Pace::new(0).due(usize::MAX), Duration::ZERO);
    }
}
