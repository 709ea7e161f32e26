//! Outcomes that callers on this master wait for. A transaction that went to
//! another master comes back in the log, and applying it gives the same
//! outcome here as there: whoever waits gets it from here, and the leader's
//! reply need not carry the objects.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use barque_store::{RequestId, TxnOutcome};
use parking_lot::Mutex;
use tokio::sync::oneshot;

type Waiting = HashMap<RequestId, oneshot::Sender<TxnOutcome>>;

/// See the module's documentation. As many entries as callers.
#[derive(Default)]
pub(crate) struct Awaited {
    waiting: Mutex<Waiting>,
    /// How many wait, so that nobody locks for nothing.
    count: AtomicUsize,
}

/// A caller's place; given up when dropped.
pub(crate) struct Place {
    awaited: Arc<Awaited>,
    request: RequestId,
    /// `None` once somebody else was told in our place.
    outcome: Option<oneshot::Receiver<TxnOutcome>>,
}

impl Awaited {
    /// Takes note of a caller. Of two with the same request the later one is
    /// told; the other has the leader's reply.
    pub fn register(self: &Arc<Self>, request: RequestId) -> Place {
        let (sender, outcome) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        waiting.insert(request, sender);
        self.count.store(waiting.len(), Ordering::Release);
        Place { awaited: Arc::clone(self), request, outcome: Some(outcome) }
    }

    /// Takes the caller who waits for a request, if there is one.
    pub fn take(&self, request: RequestId) -> Option<oneshot::Sender<TxnOutcome>> {
        if self.count.load(Ordering::Acquire) == 0 {
            return None;
        }
        let mut waiting = self.waiting.lock();
        let found = waiting.remove(&request);
        self.count.store(waiting.len(), Ordering::Release);
        found
    }
}

impl Place {
    /// The outcome, once the transaction has been applied here and can be
    /// seen. May be given up and asked for again.
    pub async fn outcome(&mut self) -> TxnOutcome {
        if let Some(outcome) = &mut self.outcome {
            if let Ok(outcome) = outcome.await {
                return outcome;
            }
            self.outcome = None;
        }
        std::future::pending().await
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // Closes our end, so that it can be told from another caller's.
        self.outcome = None;
        let mut waiting = self.awaited.waiting.lock();
        if waiting.get(&self.request).is_some_and(oneshot::Sender::is_closed) {
            waiting.remove(&self.request);
            self.awaited.count.store(waiting.len(), Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use barque_store::Revision;
    use futures::FutureExt;

    use super::*;

    fn outcome(revision: u64) -> TxnOutcome {
        TxnOutcome::Committed { revision: Revision(revision), results: Vec::new() }
    }

    #[test]
    fn the_latest_caller_is_told_and_places_are_given_up() {
        let awaited = Arc::new(Awaited::default());
        let mut first = awaited.register(RequestId(1));
        assert!(first.outcome().now_or_never().is_none());
        let mut second = awaited.register(RequestId(1));
        assert!(first.outcome().now_or_never().is_none(), "it goes on waiting");
        drop(first);
        let sender = awaited.take(RequestId(1)).expect("the second one waits yet");
        assert!(sender.send(outcome(7)).is_ok());
        assert_eq!(second.outcome().now_or_never(), Some(outcome(7)));
        drop(second);
        drop(awaited.register(RequestId(2)));
        assert!(awaited.take(RequestId(2)).is_none(), "nobody waits any more");
        assert!(awaited.waiting.lock().is_empty());
    }
}
