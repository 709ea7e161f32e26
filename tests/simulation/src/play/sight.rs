//! What leaders' duties see of the store when they are unlucky.
//!
//! In a master all duties share one view. When a term begins it has everything
//! that was committed before, and it has every write that a duty was answered.
//! Still, a decision is carried out some time after the state it was made on,
//! and others write meanwhile. That is played here: duties look at replicas of
//! their own, which take changes in later, and their writes take their time. A
//! replica without a history shows them states only: what came and went in
//! between is never heard of.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::StatusError;
use barque_runtime::{Client, EventSource, Write};
use barque_store::{
    Leadership, Limits, MemoryStore, Record, Replica, Revision, Store, StoreError, Term, Txn, TxnOutcome, View,
};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use crate::office::Outlook;

/// What is made hard for leaders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hardship {
    /// They die after each so many of their writes.
    Deaths(u64),
    /// They decide on a state that is over.
    Stale,
    /// They do not see what happens between one state and a later one.
    Hidden,
    /// What happens first is seen last by some, and written last by others.
    Reordered,
    /// One that is no longer the leader does not know it, and goes on.
    Deposed,
}

impl Hardship {
    /// All that a scenario has to bear.
    pub const ALL: &'static [Self] =
        &[Self::Deaths(1), Self::Deaths(2), Self::Deaths(5), Self::Stale, Self::Hidden, Self::Reordered, Self::Deposed];

    /// For people.
    pub fn describe(self) -> String {
        match self {
            Self::Deaths(writes) => format!("leaders that die after {writes} writes"),
            Self::Stale => "leaders that decide on a state that is over".to_owned(),
            Self::Hidden => "leaders that do not see everything that happens".to_owned(),
            Self::Reordered => "leaders that see and write things in another order".to_owned(),
            Self::Deposed => "a former leader that goes on".to_owned(),
        }
    }

    /// How duties see the store, if not as it is.
    pub fn eyes(self) -> Option<Eyes> {
        let all = Limits::default();
        let none = Limits { history_events_per_resource: 0, ..Limits::default() };
        match self {
            Self::Deaths(_) | Self::Deposed => None,
            Self::Stale => Some(Eyes { lag: 500..5_000, writing: 1..1_000, limits: all }),
            Self::Hidden => Some(Eyes { lag: 5_000..30_000, writing: 1..2, limits: none }),
            Self::Reordered => Some(Eyes { lag: 1..500, writing: 1..2_000, limits: all }),
        }
    }
}

/// How a duty sees the store.
#[derive(Clone)]
pub struct Eyes {
    /// After how long it sees what has changed (ms).
    pub lag: Range<u64>,
    /// How long its writes take (ms).
    pub writing: Range<u64>,
    /// What it can look up of the past.
    pub limits: Limits,
}

/// The store of a scenario. Others can follow it in their own time.
#[derive(Default)]
pub struct Source {
    store: MemoryStore,
    followers: Mutex<Vec<Arc<Follower>>>,
}

impl Source {
    /// No master leads until the next term.
    pub fn lose_quorum(&self) {
        self.store.set_established(false);
    }

    /// Another master leads, and has seen everything that there was before.
    pub fn next_term(&self) {
        for follower in &*self.followers.lock() {
            follower.catch_up();
        }
        let term = self.store.leadership().borrow().term;
        self.store.set_term(Term(term.0 + 1));
        self.store.set_established(true);
    }
}

impl Store for Source {
    fn propose(&self, txn: Txn, timeout: Duration) -> BoxFuture<'_, Result<TxnOutcome, StoreError>> {
        let followers = self.followers.lock();
        let term = self.store.leadership().borrow().term;
        for follower in &*followers {
            follower.state.lock().waiting.push((term, txn.clone()));
            follower.news.notify_one();
        }
        // It is applied when this returns, in the same order as by followers.
        self.store.propose(txn, timeout)
    }

    fn read_barrier(&self, timeout: Duration) -> BoxFuture<'_, Result<Revision, StoreError>> {
        self.store.read_barrier(timeout)
    }

    fn view(&self) -> &Arc<View> {
        self.store.view()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.store.leadership()
    }
}

struct Behind {
    replica: Replica,
    waiting: Vec<(Term, Txn)>,
}

/// A replica that takes changes in when it is told to, all at once.
struct Follower {
    state: Mutex<Behind>,
    view: Arc<View>,
    news: Notify,
}

impl Follower {
    /// Follows a store in which nothing has been written yet.
    fn of(source: &Source, limits: Limits) -> Arc<Self> {
        let replica = Replica::new(limits);
        let view = Arc::clone(replica.view());
        let state = Mutex::new(Behind { replica, waiting: Vec::new() });
        let follower = Arc::new(Self { state, view, news: Notify::new() });
        source.followers.lock().push(Arc::clone(&follower));
        follower
    }

    fn catch_up(&self) {
        let mut state = self.state.lock();
        let Behind { replica, waiting } = &mut *state;
        if waiting.is_empty() {
            return;
        }
        for (term, txn) in waiting.drain(..) {
            replica.apply(term, &[txn]);
        }
        replica.publish();
    }

    async fn follow(self: Arc<Self>, lag: Range<u64>) {
        loop {
            self.news.notified().await;
            some_time(&lag).await;
            self.catch_up();
        }
    }
}

async fn some_time(milliseconds: &Range<u64>) {
    sleep(Duration::from_millis(rand::random_range(milliseconds.clone()))).await;
}

/// A store as a duty sees it.
pub struct Sight {
    source: Arc<Source>,
    follower: Arc<Follower>,
}

impl Sight {
    /// A view that lags behind, and a hand that takes its time.
    pub fn outlook(source: &Arc<Source>, client: Arc<dyn Client>, eyes: &Eyes) -> Outlook {
        let follower = Follower::of(source, eyes.limits.clone());
        tokio::spawn(Arc::clone(&follower).follow(eyes.lag.clone()));
        let hand = Hand { client, follower: Arc::clone(&follower), writing: eyes.writing.clone() };
        Outlook { store: Arc::new(Self { source: Arc::clone(source), follower }), client: Arc::new(hand) }
    }
}

impl Store for Sight {
    fn propose(&self, txn: Txn, timeout: Duration) -> BoxFuture<'_, Result<TxnOutcome, StoreError>> {
        async move {
            let outcome = self.source.propose(txn, timeout).await;
            self.follower.catch_up();
            outcome
        }
        .boxed()
    }

    fn read_barrier(&self, _timeout: Duration) -> BoxFuture<'_, Result<Revision, StoreError>> {
        self.follower.catch_up();
        futures::future::ready(Ok(self.follower.view.revision())).boxed()
    }

    fn view(&self) -> &Arc<View> {
        &self.follower.view
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.source.leadership()
    }
}

/// Writes some time after a decision. Whoever is answered sees what he has
/// written, and all that was written before.
struct Hand {
    client: Arc<dyn Client>,
    follower: Arc<Follower>,
    writing: Range<u64>,
}

#[async_trait]
impl Client for Hand {
    async fn write(&self, term: Term, source: EventSource, write: Write) -> Result<Arc<Record>, StatusError> {
        some_time(&self.writing).await;
        let written = self.client.write(term, source, write).await;
        self.follower.catch_up();
        written
    }

    async fn write_all(
        &self,
        term: Term,
        source: EventSource,
        writes: Vec<Write>,
    ) -> Vec<Result<Arc<Record>, StatusError>> {
        join_all(writes.into_iter().map(|write| self.write(term, source, write))).await
    }

    async fn write_together(&self, term: Term, source: EventSource, binds: Vec<Write>) -> Result<(), StatusError> {
        some_time(&self.writing).await;
        let written = self.client.write_together(term, source, binds).await;
        self.follower.catch_up();
        written
    }
}

/// What became of the writes of a former leader.
#[derive(Default)]
pub struct Refusals {
    /// Refused for their term.
    pub refused: u32,
    /// What was changed in spite of it.
    pub accepted: Vec<String>,
}

/// The store of a master that thinks it leads in a term that is over. It sees
/// what happens, late, and nobody confirms its reads.
pub struct Former {
    source: Arc<Source>,
    follower: Arc<Follower>,
    leadership: watch::Sender<Leadership>,
    refusals: Arc<Mutex<Refusals>>,
}

impl Former {
    /// How late it sees what happens (ms).
    const LAG: Range<u64> = 5_000..20_000;

    /// The leader of the present term, which ends.
    pub fn depose(source: &Arc<Source>) -> (Self, Arc<Mutex<Refusals>>) {
        let follower = Follower::of(source, Limits::default());
        tokio::spawn(Arc::clone(&follower).follow(Self::LAG));
        let refusals = Arc::<Mutex<Refusals>>::default();
        let leadership = watch::Sender::new(*source.leadership().borrow());
        source.next_term();
        (Self { source: Arc::clone(source), follower, leadership, refusals: Arc::clone(&refusals) }, refusals)
    }
}

impl Store for Former {
    fn propose(&self, txn: Txn, timeout: Duration) -> BoxFuture<'_, Result<TxnOutcome, StoreError>> {
        async move {
            let outcome = self.source.propose(txn, timeout).await;
            let mut refusals = self.refusals.lock();
            match &outcome {
                Ok(TxnOutcome::StaleTerm { .. }) => refusals.refused += 1,
                Ok(TxnOutcome::Committed { results, .. }) => {
                    let changed = results.iter().filter(|result| result.changed);
                    refusals.accepted.extend(changed.map(|result| format!("{:?}", result.record)));
                }
                _ => {}
            }
            outcome
        }
        .boxed()
    }

    fn read_barrier(&self, _timeout: Duration) -> BoxFuture<'_, Result<Revision, StoreError>> {
        futures::future::ready(Err(StoreError::ReadTimeout)).boxed()
    }

    fn view(&self) -> &Arc<View> {
        &self.follower.view
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }
}
