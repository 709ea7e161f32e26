//! Saves the last output of a process whose reader is slow.
//!
//! Two seconds after a process exits, Docker closes its pipes and discards what is
//! still in them. Backpressure therefore applies only while the process runs.

use std::collections::VecDeque;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

/// More than the engine's buffers and pipes hold.
const MAX_READ_AHEAD_BYTES: usize = 8 << 20;
/// How often a process is checked while its reader is behind.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Forwards `chunks`, each with its size, until they end or the receiver is dropped.
/// An error is returned after everything before it was sent.
pub(super) async fn forward<T, E, F: Future<Output = bool>>(
    mut chunks: impl Stream<Item = Result<(T, usize), E>> + Unpin,
    sender: &mpsc::Sender<T>,
    is_running: impl Fn() -> F,
) -> Result<(), E> {
    let mut poll = interval_at(Instant::now() + POLL_INTERVAL, POLL_INTERVAL);
    poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut backlog, mut bytes, mut limit) = (VecDeque::new(), 0, 0);
    let end = loop {
        tokio::select! {
            biased;
            permit = sender.reserve(), if !backlog.is_empty() => {
                let (Ok(permit), Some((chunk, size))) = (permit, backlog.pop_front()) else { return Ok(()) };
                bytes -= size;
                permit.send(chunk);
            }
            next = chunks.next(), if bytes <= limit => match next {
                Some(Ok((chunk, size))) => {
                    bytes += size;
                    backlog.push_back((chunk, size));
                }
                Some(Err(error)) => break Err(error),
                None => break Ok(()),
            },
            _ = poll.tick(), if !backlog.is_empty() => {
                limit = if is_running().await { 0 } else { MAX_READ_AHEAD_BYTES };
            }
        }
    };
    for (chunk, _) in backlog {
        if sender.send(chunk).await.is_err() {
            break;
        }
    }
    end
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn output_is_read_ahead_only_after_the_exit() {
        let (running, read, polled) = (Cell::new(true), Cell::new(0), tokio::sync::Notify::new());
        let is_running = || {
            polled.notify_one();
            std::future::ready(running.get())
        };
        let chunks = futures::stream::iter(0..50).map(|n| Ok((n, 1024))).inspect(|_| read.set(read.get() + 1));
        let chunks = chunks.chain(futures::stream::iter([Err("reset")]));
        let (sender, mut receiver) = mpsc::channel(1);
        let reader = async {
            polled.notified().await;
            assert_eq!(read.get(), 2);
            running.set(false);
            polled.notified().await;
            assert_eq!(read.get(), 50);
            for n in 0..50 {
                assert_eq!(receiver.recv().await, Some(n));
            }
        };
        let (end, ()) = tokio::join!(forward(chunks, &sender, is_running), reader);
        assert_eq!(end, Err("reset"));
    }
}
