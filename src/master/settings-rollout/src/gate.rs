//! Holds back reads and writes until a master has caught up and compared itself with the cluster.
//!
//! Otherwise one that lost its data would answer the requests that were waiting for it, without
//! the cluster's admission and audit, or from a wrong address range. It still explains why it waits.

use std::sync::Arc;
use std::time::Duration;

use barque_store::{Leadership, Revision, Store, StoreError, Txn, TxnOutcome, View};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::versions::VERSIONS;

/// A replica as clients and controllers see it.
pub struct Gate {
    store: Arc<dyn Store>,
    is_open: watch::Receiver<bool>,
    /// Whether the master has what it needs to serve its old data without a quorum.
    has_settings: bool,
}

impl Gate {
    /// Sending true opens the gate, and dropping the sender before that fails the waiting requests.
    /// `is_new` says that the master has no copy of the settings.
    pub fn new(store: Arc<dyn Store>, is_new: bool) -> (Self, watch::Sender<bool>) {
        let needs_none = store.serves_stale_reads() && store.view().snapshot().count(VERSIONS) == 0;
        let (opener, is_open) = watch::channel(false);
        (Self { store, is_open, has_settings: !is_new || needs_none }, opener)
    }

    fn is_open(&self) -> bool {
        *self.is_open.borrow()
    }

    /// Waits until the gate is open, and returns the time that is left.
    async fn pass(&self, limit: Duration, late: StoreError) -> Result<Duration, StoreError> {
        let (began, mut is_open) = (Instant::now(), self.is_open.clone());
        let opened = async { is_open.wait_for(|is_open| *is_open).await.is_ok() };
        let has_opened = timeout(limit, opened).await.map_err(|_| late)?;
        if has_opened { Ok(limit.saturating_sub(began.elapsed())) } else { Err(StoreError::ShuttingDown) }
    }
}

impl Store for Gate {
    fn propose(&self, txn: Txn, limit: Duration) -> BoxFuture<'_, Result<TxnOutcome, StoreError>> {
        if self.is_open() {
            return self.store.propose(txn, limit);
        }
        async move {
            let left = self.pass(limit, StoreError::NoLeader).await?;
            self.store.propose(txn, left).await
        }
        .boxed()
    }

    fn read_barrier(&self, limit: Duration) -> BoxFuture<'_, Result<Revision, StoreError>> {
        if self.is_open() {
            return self.store.read_barrier(limit);
        }
        async move {
            let left = self.pass(limit, StoreError::ReadTimeout).await?;
            self.store.read_barrier(left).await
        }
        .boxed()
    }

    fn view(&self) -> &Arc<View> {
        self.store.view()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.store.leadership()
    }

    fn serves_stale_reads(&self) -> bool {
        (self.has_settings || self.is_open()) && self.store.serves_stale_reads()
    }

    fn diagnosis(&self) -> Option<String> {
        self.store.diagnosis()
    }
}

#[cfg(test)]
mod tests {
    use barque_store::MemoryStore;

    use super::*;

    #[tokio::test]
    async fn a_waiting_read_is_answered_only_if_the_gate_opens() {
        for opens in [true, false] {
            let (gate, opener) = Gate::new(Arc::new(MemoryStore::default()), true);
            assert_eq!(gate.read_barrier(Duration::ZERO).await, Err(StoreError::ReadTimeout));
            let mut waiting = gate.read_barrier(Duration::from_mins(1));
            assert!((&mut waiting).now_or_never().is_none());
            opener.send_replace(opens);
            drop(opener);
            assert_eq!(waiting.await.is_ok(), opens);
        }
    }
}
