//! Lets a batch wait for the requests that a busy thread is about to add to it.
//!
//! The thread that makes batches is woken by the first request, and is mostly given
//! a processor at once. So batches would stay small when hundreds of requests wait
//! for a thread of the API, just when large ones help most. A fixed pause would
//! delay an idle master as well; this one ends when the asking thread has no more
//! to do.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// For the batches of one queue.
pub(crate) struct Company {
    /// Until when the next batch may wait, and what ends that earlier.
    expected: Mutex<Option<(Instant, CancellationToken)>>,
    patience: Duration,
}

impl Company {
    /// No request is held up for longer than `patience`.
    pub fn within(patience: Duration) -> Self {
        Self { expected: Mutex::default(), patience }
    }

    /// To be called by whoever is about to join the queue: more may come from the
    /// tasks that are ready on this thread.
    pub fn announce(&self) {
        self.expected.lock().get_or_insert_with(|| {
            let done = CancellationToken::new();
            let busy = done.clone().drop_guard();
            tokio::spawn(async move {
                // Tokio comes back to it after all that are ready, or some dozens of them.
                tokio::task::yield_now().await;
                drop(busy);
            });
            (Instant::now() + self.patience, done)
        });
    }

    /// As [`Self::announce`], for a request whose batch is sure to wait. An
    /// announcement that is over, and that no batch has waited for, does not count.
    pub fn announce_anew(&self) {
        self.expected.lock().take_if(|(_, done)| done.is_cancelled());
        self.announce();
    }

    /// Completes when what was announced first has come. Until then further
    /// announcements cost next to nothing, as on a master that is not busy.
    pub async fn come(&self) {
        let waiting = self.expected.lock().clone();
        if let Some((until, done)) = waiting {
            let _ = timeout_at(until, done.cancelled()).await;
            *self.expected.lock() = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::runtime::Builder;
    use tokio::time::timeout;

    use super::*;

    const DEADLINE: Duration = Duration::from_mins(1);

    #[tokio::test]
    async fn each_batch_waits_for_those_who_are_ready_and_no_longer() {
        let company = Company::within(2 * DEADLINE);
        for _ in 0..2 {
            let joined = Arc::new(AtomicUsize::new(0));
            company.announce();
            for joined in vec![Arc::clone(&joined); 10] {
                tokio::spawn(async move { joined.fetch_add(1, Ordering::Relaxed) });
            }
            timeout(DEADLINE, company.come()).await.expect("nothing more is to be done");
            assert_eq!(joined.load(Ordering::Relaxed), 10);
        }
    }

    #[tokio::test]
    async fn a_thread_that_never_gets_done_is_not_waited_for() {
        let company = Company::within(Duration::from_millis(1));
        let stuck = Builder::new_current_thread().build().unwrap();
        {
            let _inside = stuck.enter();
            company.announce();
        }
        let came = timeout(DEADLINE, company.come()).await;
        stuck.shutdown_background();
        assert!(came.is_ok());
    }
}
