//! Fails requests quickly during a quorum outage.
//!
//! A request waits through an election, and `Retry-After` then sends it to another
//! master. But client-go follows that header ten times in silence, so once the outage
//! is established a request waits only briefly and its error invites no retry.

use std::time::Duration;

use barque_api::{Reason, StatusError};
use barque_store::{Revision, Store, StoreError, Txn, TxnOutcome};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::store_error;

/// This long without a confirmed read is an outage.
const OUTAGE_AFTER: Duration = Duration::from_secs(10);
/// How long a request waits during an outage, in case it has just ended.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// Knows when a quorum last confirmed that this master is up to date. It reports no
/// outage until [`QuorumMonitor::confirm`] is first called.
#[derive(Debug, Default)]
pub struct QuorumMonitor {
    confirmed_at: Mutex<Option<Instant>>,
}

impl QuorumMonitor {
    /// Call this at start-up, and after each success of a probe that runs about once a second.
    pub fn confirm(&self) {
        *self.confirmed_at.lock() = Some(Instant::now());
    }

    fn outage(&self) -> Option<Duration> {
        self.confirmed_at.lock().map(|at| at.elapsed()).filter(|age| *age >= OUTAGE_AFTER)
    }

    async fn await_outage(&self) -> Duration {
        loop {
            match self.outage() {
                Some(outage) => return outage,
                None => sleep(OUTAGE_TIMEOUT).await,
            }
        }
    }

    /// [`Store::read_barrier`], shortened during an outage.
    pub(super) async fn read_barrier(&self, store: &dyn Store, timeout: Duration) -> Result<Revision, StatusError> {
        let Some(outage) = self.outage() else {
            return tokio::select! {
                biased;
                revision = store.read_barrier(timeout) => revision.map_err(|error| store_error(&error)),
                _ = self.await_outage() => Err(store_error(&StoreError::ReadTimeout)),
            };
        };
        let revision = store.read_barrier(timeout.min(OUTAGE_TIMEOUT)).await.map_err(|error| match error {
            StoreError::NoLeader | StoreError::ReadTimeout => no_quorum(store, outage, &error),
            other => store_error(&other),
        })?;
        self.confirm();
        Ok(revision)
    }

    /// [`Store::propose`], which is not begun during an outage and is abandoned when one begins.
    pub(super) async fn propose(
        &self,
        store: &dyn Store,
        txn: Txn,
        timeout: Duration,
    ) -> Result<TxnOutcome, StatusError> {
        if self.outage().is_some() {
            self.read_barrier(store, timeout).await?;
        }
        tokio::select! {
            biased;
            outcome = store.propose(txn, timeout) => outcome.map_err(|error| store_error(&error)),
            outage = self.await_outage() => Err(no_quorum(store, outage, &StoreError::OutcomeUnknown)),
        }
    }
}

fn no_quorum(store: &dyn Store, outage: Duration, error: &StoreError) -> StatusError {
    let reason = if *error == StoreError::OutcomeUnknown { Reason::Timeout } else { Reason::ServiceUnavailable };
    let advice = store.diagnosis().unwrap_or_else(|| "see `barque cluster status`".to_owned());
    let message = format!(
        "no quorum: this master has not been in sync with a majority of masters for {} s ({error}); \
         {advice}",
        outage.as_secs()
    );
    StatusError::new(reason, message)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use barque_store::{Leadership, RequestId, View};
    use futures::FutureExt;
    use futures::future::BoxFuture;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    struct Partitioned;

    impl Store for Partitioned {
        fn propose(&self, _: Txn, timeout: Duration) -> BoxFuture<'_, Result<TxnOutcome, StoreError>> {
            sleep(timeout).map(|()| Err(StoreError::OutcomeUnknown)).boxed()
        }

        fn read_barrier(&self, timeout: Duration) -> BoxFuture<'_, Result<Revision, StoreError>> {
            sleep(timeout).map(|()| Err(StoreError::ReadTimeout)).boxed()
        }

        fn view(&self) -> &Arc<View> {
            unreachable!()
        }

        fn leadership(&self) -> tokio::sync::watch::Receiver<Leadership> {
            unreachable!()
        }
    }

    fn begin_outage(monitor: &QuorumMonitor) {
        *monitor.confirmed_at.lock() = Some(Instant::now() - OUTAGE_AFTER);
    }

    #[tokio::test]
    async fn a_read_is_retried_only_before_an_outage() {
        let monitor = QuorumMonitor::default();
        let read = async |timeout| monitor.read_barrier(&Partitioned, timeout).await.unwrap_err();
        let waiting = tokio::time::timeout(TIMEOUT / 2, read(TIMEOUT));
        let (first, ()) = tokio::join!(biased; waiting, async { begin_outage(&monitor) });
        assert_eq!(first.unwrap().retry_after_seconds, Some(1));
        let error = tokio::time::timeout(TIMEOUT / 2, read(TIMEOUT)).await.unwrap();
        assert_eq!((error.code(), error.retry_after_seconds), (503, None));
        assert!(error.message.starts_with("no quorum"), "{error}");
        monitor.confirm();
        assert_eq!(read(Duration::ZERO).await.retry_after_seconds, Some(1));
    }

    #[tokio::test]
    async fn only_a_write_that_was_proposed_has_an_unknown_outcome() {
        let monitor = QuorumMonitor::default();
        for code in [504, 503] {
            let txn = Txn { request_id: RequestId(1), actor_term: None, preconditions: vec![], ops: vec![] };
            let (outcome, ()) =
                tokio::join!(biased; monitor.propose(&Partitioned, txn, TIMEOUT), async { begin_outage(&monitor) });
            let error = outcome.unwrap_err();
            assert_eq!((error.code(), error.retry_after_seconds), (code, None));
            assert!(error.message.starts_with("no quorum"), "{error}");
        }
    }
}
