//! Whether clients should come to this master. Load balancers ask that all the
//! time, and must not be misled by one that only looks well: a master whose disk
//! hangs follows its leader and answers, but lets each request wait for what it
//! has not applied.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use barque_apiserver::HealthCheck;
use barque_pipeline::pipeline::QuorumMonitor;
use barque_process::tick;
use barque_store::Store;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A master that was up to date within this time is ready. Clients wait as long,
/// and one slow moment of the group must not leave a balancer without any master.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// Time without a confirmed read that counts as an outage; reads are a second apart.
pub const OUTAGE_AFTER: Duration = Duration::from_secs(3);
/// Past outages that are kept.
const MAX_OUTAGES: usize = 64;

/// Ready is a master that knows a leader, keeps up with it, and has the namespace
/// `default`: without it, much of what clients ask for first is refused.
pub struct Readiness {
    store: Arc<dyn Store>,
    /// Whether leaders make what every cluster starts with.
    bootstraps: bool,
    patience: Duration,
    /// When this master was last known to have what was acknowledged anywhere.
    fresh_at: watch::Sender<Option<Instant>>,
    /// When that was first known.
    first_fresh_at: Mutex<Option<Instant>>,
    outages: Mutex<VecDeque<Range<Instant>>>,
}

impl Readiness {
    /// Judges a replica by what [`Readiness::follow`] finds out.
    pub fn new(store: Arc<dyn Store>, bootstraps: bool, patience: Duration) -> Arc<Self> {
        Arc::new(Self {
            store,
            bootstraps,
            patience,
            fresh_at: watch::Sender::new(None),
            first_fresh_at: Mutex::default(),
            outages: Mutex::default(),
        })
    }

    /// Time since a quorum last confirmed that this master is up to date.
    pub fn staleness(&self) -> Option<Duration> {
        self.fresh_at.borrow().map(|at| at.elapsed())
    }

    /// Changes with each such confirmation.
    pub fn confirmations(&self) -> watch::Receiver<Option<Instant>> {
        self.fresh_at.subscribe()
    }

    /// Past periods without such a confirmation, oldest first.
    pub fn outages(&self) -> VecDeque<Range<Instant>> {
        self.outages.lock().clone()
    }

    /// Whether a quorum confirmed this master throughout the seconds before a moment.
    pub fn had_quorum_until(&self, moment: Instant) -> bool {
        let is_long_before = |time: Instant| time + OUTAGE_AFTER <= moment;
        self.first_fresh_at.lock().is_some_and(is_long_before)
            && !self.fresh_at.borrow().is_some_and(is_long_before)
            && self.outages.lock().iter().all(|outage| is_long_before(outage.end) || !is_long_before(outage.start))
    }

    fn confirm(&self, now: Instant) {
        self.first_fresh_at.lock().get_or_insert(now);
        let previous = self.fresh_at.send_replace(Some(now));
        if let Some(since) = previous.filter(|since| now - *since >= OUTAGE_AFTER) {
            let mut outages = self.outages.lock();
            if outages.len() == MAX_OUTAGES {
                outages.pop_front();
            }
            outages.push_back(since..now);
        }
    }

    /// Asks again and again whether this master is up to date, as a client does
    /// who reads.
    pub async fn follow(self: Arc<Self>, quorum: Arc<QuorumMonitor>, shutdown: CancellationToken) {
        quorum.confirm();
        loop {
            if self.store.read_barrier(self.patience).await.is_ok() {
                self.confirm(Instant::now());
                quorum.confirm();
            }
            tokio::select! {
                () = tick::sleep(self.patience / 10) => {}
                () = shutdown.cancelled() => return,
            }
        }
    }
}

impl HealthCheck for Readiness {
    fn name(&self) -> &'static str {
        "group"
    }

    fn check(&self) -> Result<(), String> {
        if let Some(reason) = self.store.diagnosis() {
            return Err(reason);
        }
        if self.store.leadership().borrow().leader.is_none() {
            return Err("no leader is known".to_owned());
        }
        match self.staleness() {
            Some(age) if age < self.patience => {}
            Some(age) => return Err(format!("this master lags behind: it was up to date {} s ago", age.as_secs())),
            None => return Err("this master has not caught up yet".to_owned()),
        }
        let founded = !self.bootstraps || self.store.view().snapshot().find("namespaces", "", "default").is_some();
        if founded { Ok(()) } else { Err("there is no namespace \"default\" yet".to_owned()) }
    }
}

#[cfg(test)]
mod tests {
    use barque_store::{Leadership, MemoryStore, Revision, StoreError, Txn, TxnOutcome, View};
    use futures::FutureExt;
    use futures::future::BoxFuture;

    use super::*;

    /// Longest wait for anything.
    const DEADLINE: Duration = Duration::from_mins(1);

    #[test]
    fn a_master_vouches_for_no_quorum_right_after_its_start_or_an_outage() {
        let (readiness, start) = (Readiness::new(Arc::new(MemoryStore::default()), false, PATIENCE), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        for second in (0..=10).chain(220..=230) {
            readiness.confirm(at(second));
        }
        for (second, expected) in [(1, false), (11, true), (219, false), (221, false), (230, true), (240, false)] {
            assert_eq!(readiness.had_quorum_until(at(second)), expected, "{second}");
        }
    }

    /// A replica that does not keep up while it is stuck.
    struct Replica {
        store: MemoryStore,
        is_stuck: watch::Sender<bool>,
    }

    impl Store for Replica {
        fn propose(&self, txn: Txn, timeout: Duration) -> BoxFuture<'_, Result<TxnOutcome, StoreError>> {
            self.store.propose(txn, timeout)
        }

        fn read_barrier(&self, timeout: Duration) -> BoxFuture<'_, Result<Revision, StoreError>> {
            let mut is_stuck = self.is_stuck.subscribe();
            async move {
                let freed = async { is_stuck.wait_for(|is_stuck| !*is_stuck).await.is_ok() };
                match tokio::time::timeout(timeout, freed).await {
                    Ok(true) => Ok(self.store.view().revision()),
                    _ => Err(StoreError::ReadTimeout),
                }
            }
            .boxed()
        }

        fn view(&self) -> &Arc<View> {
            self.store.view()
        }

        fn leadership(&self) -> watch::Receiver<Leadership> {
            self.store.leadership()
        }
    }

    async fn becomes(readiness: &Readiness, ready: bool) {
        let changed = async {
            while readiness.check().is_ok() != ready {
                tokio::task::yield_now().await;
            }
        };
        assert!(tokio::time::timeout(DEADLINE, changed).await.is_ok(), "it should be ready: {ready}");
    }

    /// Keeps out load balancers that lead clients to a master which lets them wait.
    #[tokio::test]
    async fn a_master_that_does_not_keep_up_is_not_ready() {
        let replica = Arc::new(Replica { store: MemoryStore::default(), is_stuck: watch::Sender::new(true) });
        let readiness = Readiness::new(Arc::clone(&replica) as Arc<dyn Store>, false, Duration::from_millis(200));
        let shutdown = CancellationToken::new();
        let _end = shutdown.clone().drop_guard();
        tokio::spawn(Arc::clone(&readiness).follow(Arc::default(), shutdown));
        assert_eq!(readiness.check(), Err("this master has not caught up yet".to_owned()));
        for is_stuck in [false, true, false] {
            replica.is_stuck.send_replace(is_stuck);
            becomes(&readiness, !is_stuck).await;
        }
    }
}
