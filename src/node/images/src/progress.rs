//! The deadline on a pull's progress.
//!
//! All pulls share the engine's download slots. The classic image store reports a queued
//! layer as `Waiting`. The containerd image store leaves it at `Pulling fs layer`, or repeats
//! `Downloading` with the size of an earlier partial download, and queues manifests without
//! any message. So a pull's own messages cannot tell a queue from a stall: one that holds no
//! slot is given time for as long as other pulls download.
//!
//! While it extracts a layer, the classic store counts bytes and the containerd store counts
//! seconds. Both are progress: nothing else tells that a large layer is being extracted.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::engine::{Error, Progress};

/// The engine may be silent for this many timeouts while it unpacks a layer, or
/// while other pulls occupy all of its downloads.
const BUSY_FACTOR: u32 = 5;
/// A queued pull outlasts the last download by this many timeouts: one until a stalled
/// download is cancelled and frees its slot, and one to start its own.
const QUEUE_FACTOR: u32 = 2;

/// When any pull of the node last received data.
#[derive(Default)]
pub struct Downloads(Mutex<Option<Instant>>);

/// Follows a pull to its end. Repeated messages, which the containerd image store
/// sends for a stalled layer, are no progress.
pub async fn follow(
    mut messages: impl Stream<Item = Result<Progress, Error>> + Unpin,
    timeout: Duration,
    downloads: &Downloads,
) -> Result<(), Error> {
    let mut layers: HashMap<String, Progress> = HashMap::new();
    // The layers whose download has moved, and which therefore hold a slot.
    let mut active: HashSet<String> = HashSet::new();
    let mut advanced = Instant::now();
    loop {
        let limit = if engine_is_busy(&layers) { timeout * BUSY_FACTOR } else { timeout };
        let last_download = *downloads.0.lock();
        let queued_until = last_download.filter(|_| active.is_empty()).map(|at| at + timeout * QUEUE_FACTOR);
        let deadline = queued_until.unwrap_or(advanced).max(advanced + limit);
        let Ok(next) = timeout_at(deadline, messages.next()).await else {
            if active.is_empty() && *downloads.0.lock() != last_download {
                continue;
            }
            return Err(Error::Stalled(limit));
        };
        let Some(message) = next.transpose()? else { return Ok(()) };
        let previous = layers.get(&message.layer);
        if previous == Some(&message) {
            continue;
        }
        advanced = Instant::now();
        let was_downloading = previous.is_some_and(|previous| previous.status == "Downloading");
        if was_downloading || message.status == "Download complete" {
            *downloads.0.lock() = Some(advanced);
        }
        if was_downloading && message.status == "Downloading" {
            active.insert(message.layer.clone());
        } else {
            active.remove(&message.layer);
        }
        layers.insert(message.layer.clone(), message);
    }
}

fn engine_is_busy(layers: &HashMap<String, Progress>) -> bool {
    let any = |status: &str| layers.values().any(|layer| layer.status == status);
    let downloading = any("Downloading") || any("Pulling fs layer");
    any("Extracting") || (!downloading && (any("Waiting") || any("Download complete")))
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(50);
    const STEP: Duration = Duration::from_millis(2);

    /// A message every [`STEP`], on a fixed schedule: after a stall, the next one is due before any timeout.
    fn paced(
        status: &'static str,
        positions: impl Iterator<Item = i64>,
    ) -> impl Stream<Item = Result<Progress, Error>> + Unpin {
        let start = Instant::now();
        Box::pin(stream::iter(positions.zip(0_u32..)).then(move |(current, index)| async move {
            tokio::time::sleep_until(start + STEP * index).await;
            Ok::<_, Error>(Progress { layer: "l".into(), status: status.into(), current })
        }))
    }

    /// Messages that take much longer than the timeout in all.
    async fn outcome(status: &'static str, positions: impl Iterator<Item = i64>) -> Result<(), Error> {
        follow(paced(status, positions), TIMEOUT, &Downloads::default()).await
    }

    #[tokio::test]
    async fn a_slow_pull_goes_on_and_a_stalled_one_ends() {
        assert_eq!(outcome("Downloading", 0..60).await, Ok(()));
        assert_eq!(outcome("Downloading", std::iter::repeat(7)).await, Err(Error::Stalled(TIMEOUT)));
        assert_eq!(outcome("Extracting", std::iter::repeat(7)).await, Err(Error::Stalled(TIMEOUT * BUSY_FACTOR)));
        assert_eq!(follow(stream::pending(), TIMEOUT, &Downloads::default()).await, Err(Error::Stalled(TIMEOUT)));
    }

    /// Whether a pull that falls silent after these messages outlasts another that downloads
    /// for `length` times [`STEP`]. Either way it is cancelled in the end.
    async fn outlasts_a_download(length: i64, steps: &[(&str, i64)]) -> bool {
        let downloads = Downloads::default();
        let step = |status: &str, current: i64| Progress { layer: "l".into(), status: status.into(), current };
        let sent: Vec<Result<Progress, Error>> = steps.iter().map(|&(status, at)| Ok(step(status, at))).collect();
        let moving = follow(paced("Downloading", 0..length), Duration::from_hours(1), &downloads);
        let mut silent = std::pin::pin!(follow(stream::iter(sent).chain(stream::pending()), TIMEOUT, &downloads));
        let (outlasts, result) = tokio::select! {
            // After a stall of the test, the download catches up first.
            biased;
            downloaded = moving => {
                assert_eq!(downloaded, Ok(()));
                (true, silent.await)
            }
            result = &mut silent => (false, result),
        };
        assert!(matches!(result, Err(Error::Stalled(_))));
        outlasts
    }

    #[tokio::test]
    async fn a_queued_pull_waits_for_other_downloads_and_a_stalled_download_does_not() {
        let (many_timeouts, a_minute) = (200, 30_000);
        assert!(outlasts_a_download(many_timeouts, &[]).await);
        assert!(outlasts_a_download(many_timeouts, &[("Pulling fs layer", 0)]).await);
        assert!(outlasts_a_download(many_timeouts, &[("Pulling fs layer", 0), ("Waiting", 0)]).await);
        assert!(outlasts_a_download(many_timeouts, &[("Downloading", 7), ("Downloading", 7)]).await);
        assert!(!outlasts_a_download(a_minute, &[("Downloading", 7), ("Downloading", 8)]).await);
    }
}
