//! An in-memory store for one epoch. It can lose its quorum, and can be restored
//! from a snapshot the way `barque restore` and `barque recover` do it.

use std::sync::Arc;
use std::time::Duration;

use barque_api::world::World;
use barque_raft_model::epoch::Epoch;
use barque_store::{
    Leadership, Limits, MasterId, Op, Replica, RequestId, Restored, Revision, Snapshot, Store, StoreError, Term, Txn,
    TxnOutcome, View,
};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Where nodes find the leader.
pub const ADDRESS: &str = "master-1:1";
const LEADER: MasterId = MasterId(1);

/// See the module's documentation.
pub struct EpochStore {
    replica: Mutex<Replica>,
    view: Arc<View>,
    leadership: watch::Sender<Leadership>,
}

impl EpochStore {
    /// The store of a new cluster.
    pub fn empty() -> Self {
        Self::new(Replica::new(Limits::default()), Term(1))
    }

    fn new(replica: Replica, term: Term) -> Self {
        let view = Arc::clone(replica.view());
        let leadership = watch::Sender::new(Leadership { term, leader: Some(LEADER), established: true });
        Self { replica: Mutex::new(replica), view, leadership }
    }

    /// The store of the next epoch: the objects of `backup` after `changes`, without any history.
    pub fn successor(&self, backup: &Snapshot, changes: Vec<Op>) -> Self {
        let world = World::system();
        let epoch = Epoch(self.term().epoch()).successor(LEADER, world.now()).expect("a run has few epochs");
        let term = Term(epoch.first_term() + 1);
        let revision = Revision(world.now().as_microsecond().unsigned_abs()).max(self.view.revision().next());
        let mut objects = Vec::new();
        for resource in backup.resources() {
            objects.extend(backup.list(&resource, None).cloned());
        }
        let mut replica = Replica::new(Limits::default());
        replica.restore(Restored { revision, objects, base_floor: revision, ..Restored::default() });
        if !changes.is_empty() {
            let request_id = RequestId(world.new_request_id());
            replica.apply(term, &[Txn { request_id, actor_term: None, preconditions: Vec::new(), ops: changes }]);
            replica.publish();
        }
        Self::new(replica, term)
    }

    /// The current term.
    pub fn term(&self) -> Term {
        self.leadership.borrow().term
    }

    /// Whether reads and writes succeed.
    pub fn has_quorum(&self) -> bool {
        self.leadership.borrow().established
    }

    /// Reads and writes fail until the next term.
    pub fn lose_quorum(&self) {
        self.leadership.send_modify(|leadership| leadership.established = false);
    }

    /// A leader is elected.
    pub fn next_term(&self) {
        self.leadership.send_modify(|leadership| {
            leadership.term = Term(leadership.term.0 + 1);
            leadership.established = true;
        });
    }

    fn commit(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        if !self.has_quorum() {
            return Err(StoreError::NoLeader);
        }
        let mut replica = self.replica.lock();
        let applied = replica.apply(self.term(), &[txn]);
        replica.publish();
        applied.outcomes.into_iter().next().ok_or_else(|| StoreError::Internal("no outcome".to_owned()))
    }
}

impl Store for EpochStore {
    fn propose(&self, txn: Txn, _timeout: Duration) -> BoxFuture<'_, Result<TxnOutcome, StoreError>> {
        ready(self.commit(txn)).boxed()
    }

    fn read_barrier(&self, _timeout: Duration) -> BoxFuture<'_, Result<Revision, StoreError>> {
        ready(if self.has_quorum() { Ok(self.view.revision()) } else { Err(StoreError::ReadTimeout) }).boxed()
    }

    fn view(&self) -> &Arc<View> {
        &self.view
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }
}

impl barque_sessions::Masters for EpochStore {
    fn leader_address(&self) -> Option<String> {
        self.has_quorum().then(|| ADDRESS.to_owned())
    }

    fn addresses(&self) -> Vec<String> {
        vec![ADDRESS.to_owned()]
    }

    fn epoch(&self) -> u32 {
        self.term().epoch()
    }
}
