//! When a batch leaves. Each costs the group a log entry or a request, however
//! few transactions it holds. So the first ones leave at once, and while those
//! are under way the next one waits a moment for company.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::measure::Smoothed;
use crate::options::Bounds;

/// A batch waits for half the time that one takes, within these bounds.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);
const LONGEST_WAIT: Duration = Duration::from_millis(5);

/// After a batch of so many transactions there are writers enough to fill the
/// next one as well, and it takes all turns. With 64 clients the masters need 5 %
/// less processor time for it.
const BUSY: usize = 4;

/// Lets the batches of one queue go.
pub(crate) struct Pace {
    /// For all that may be under way.
    slots: Arc<Semaphore>,
    /// For the few that need not wait.
    turns: Arc<Semaphore>,
    all_turns: u32,
    /// Transactions in the last batch.
    last: usize,
    /// A batch with so many transactions needs no company.
    full: usize,
    /// How long batches are under way.
    took: Arc<Smoothed>,
}

/// Room for a batch on its way, to be held until it was answered.
pub(crate) struct Room {
    _slot: OwnedSemaphorePermit,
    _turn: Option<OwnedSemaphorePermit>,
    since: Instant,
    took: Arc<Smoothed>,
}

impl Drop for Room {
    fn drop(&mut self) {
        self.took.note(self.since.elapsed());
    }
}

impl Pace {
    pub fn new(slots: Arc<Semaphore>, bounds: &Bounds) -> Self {
        let turns = Arc::new(Semaphore::new(bounds.prompt_entries));
        let all_turns = u32::try_from(bounds.prompt_entries).unwrap_or(u32::MAX);
        Self { slots, turns, all_turns, last: 0, full: bounds.entry_txns, took: Arc::default() }
    }

    /// Waits until a batch may leave, for which so many transactions are there
    /// already; `None` if none ever may.
    pub async fn room(&self, waiting: usize) -> Option<Room> {
        let slot = Arc::clone(&self.slots).acquire_owned().await.ok()?;
        let turn = Arc::clone(&self.turns).acquire_many_owned(if self.last >= BUSY { self.all_turns } else { 1 });
        let turn = if waiting >= self.full { turn.now_or_never() } else { timeout(self.patience(), turn).await.ok() };
        let turn = turn.and_then(Result::ok);
        Some(Room { _slot: slot, _turn: turn, since: Instant::now(), took: Arc::clone(&self.took) })
    }

    /// Whether a batch of so many transactions is likely to get more, and has room for them.
    pub fn wants_company(&self, waiting: usize) -> bool {
        self.last >= BUSY && waiting < self.full
    }

    /// Takes note of how many transactions have left in a batch.
    pub fn left(&mut self, txns: usize) {
        self.last = txns;
    }

    fn patience(&self) -> Duration {
        let took = self.took.get().unwrap_or_default().mean;
        (took / 2).clamp(SHORTEST_WAIT, LONGEST_WAIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pace() -> Pace {
        let bounds = Bounds { prompt_entries: 2, entry_txns: 10, ..Bounds::default() };
        Pace::new(Arc::new(Semaphore::new(4)), &bounds)
    }

    /// Takes room that must be there without waiting.
    fn at_once(pace: &Pace, waiting: usize) -> Room {
        pace.room(waiting).now_or_never().flatten().expect("it need not wait")
    }

    #[tokio::test]
    async fn with_few_under_way_nothing_waits() {
        let pace = pace();
        let _one = at_once(&pace, 1);
        for _ in 0..10 {
            drop(at_once(&pace, 1));
        }
    }

    #[tokio::test]
    async fn the_next_one_leaves_when_another_was_answered() {
        let pace = pace();
        let (one, _other) = (at_once(&pace, 1), at_once(&pace, 1));
        let mut next = Box::pin(pace.room(1));
        assert!(next.as_mut().now_or_never().is_none(), "it did not wait");
        drop(one);
        let _next = next.await.expect("room");
        assert_eq!((pace.turns.available_permits(), pace.slots.available_permits()), (0, 2));
    }

    #[tokio::test]
    async fn large_batches_go_one_after_the_other_until_they_are_small_again() {
        let mut pace = pace();
        pace.left(BUSY);
        let alone = at_once(&pace, 1);
        assert!(pace.room(1).now_or_never().is_none(), "it did not wait");
        drop(alone);
        pace.left(BUSY - 1);
        let _both = (at_once(&pace, 1), at_once(&pace, 1));
    }

    #[tokio::test]
    async fn nothing_waits_for_long() {
        let pace = pace();
        let began = Instant::now();
        let _under_way = (at_once(&pace, 1), at_once(&pace, 1));
        let late = pace.room(1).await.expect("room");
        assert!(began.elapsed() >= SHORTEST_WAIT, "it did not wait");
        // It had no turn, and gives none back.
        drop(late);
        assert_eq!((pace.turns.available_permits(), pace.slots.available_permits()), (0, 2));
    }

    #[tokio::test]
    async fn a_full_batch_waits_for_a_slot_only() {
        let pace = pace();
        let one = at_once(&pace, 1);
        let _others = [at_once(&pace, 1), at_once(&pace, 10), at_once(&pace, 11)];
        let mut next = Box::pin(pace.room(10));
        assert!(next.as_mut().now_or_never().is_none(), "there are more under way than may be");
        drop(one);
        assert!(next.await.is_some());
    }

    #[test]
    fn the_wait_follows_what_batches_take() {
        for (took, wait) in [(0, 1), (1, 1), (6, 3), (10, 5), (10_000, 5)] {
            let pace = pace();
            assert_eq!(pace.patience(), SHORTEST_WAIT);
            pace.took.note(Duration::from_millis(took));
            assert_eq!(pace.patience(), Duration::from_millis(wait), "batches take {took} ms");
        }
    }
}
