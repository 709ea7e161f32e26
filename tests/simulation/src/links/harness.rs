//! A healthy cluster at rest, and what all cases do with it.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_store::{Draft, MasterId, Op, Precondition, RequestId, Store, StoreError, Term, Txn, TxnOutcome};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::clients::{NAMESPACE, RESOURCE, key};
use crate::cluster::Cluster;
use crate::disk::Disk;
use crate::faults::Mode;
use crate::judge::Judge;
use crate::master::Door;
use crate::run::Plan;

/// For the first election, and for the members to learn of each other's health and distance.
pub const WARM_UP: Duration = Duration::from_secs(3);
/// For a small write on a healthy path, which takes milliseconds.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(50);

/// The members of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Topology {
    Three,
    /// Two masters, and a witness with the highest id.
    Witness,
    Five,
    /// One master, and a second that runs but has not joined.
    OneAndSpare,
}

impl Topology {
    pub fn size(self) -> usize {
        match self {
            Self::OneAndSpare => 2,
            Self::Three | Self::Witness => 3,
            Self::Five => 5,
        }
    }
}

/// See the module's documentation.
pub struct Harness {
    pub cluster: Arc<Cluster>,
    pub judge: Judge,
    pub seed: u64,
    requests: Cell<u64>,
}

impl Harness {
    pub async fn start(topology: Topology, seed: u64, disk: &Disk, judge: Judge) -> Self {
        let masters = topology.size() as u64;
        let witness = (topology == Topology::Witness).then_some(masters);
        judge.set_witness(witness);
        let spares = u64::from(topology == Topology::OneAndSpare);
        let plan = Plan { witness, spares, ..Plan::draw(seed, masters, 0, Mode::Safety) };
        let cluster = Cluster::found(disk, judge.clone(), &plan).await;
        sleep(WARM_UP).await;
        let harness = Self { cluster, judge, seed, requests: Cell::new(0) };
        assert_ne!(Some(harness.leader().0), witness, "the witness leads a healthy cluster");
        harness
    }

    pub fn door(&self, id: MasterId) -> Door {
        self.cluster.door(id).expect("the master runs")
    }

    /// The leader before any fault.
    pub fn leader(&self) -> MasterId {
        self.cluster.leader().expect("a healthy cluster has a leader")
    }

    /// All others, by id.
    pub fn followers(&self) -> Vec<MasterId> {
        let leader = self.leader();
        self.cluster.ids().into_iter().filter(|id| *id != leader).collect()
    }

    /// The highest term of any master that runs, be it a candidate's.
    pub fn term(&self) -> Term {
        let doors = self.cluster.ids().into_iter().filter_map(|id| self.cluster.door(id));
        doors.map(|door| door.store.status().term).max().expect("a master runs")
    }

    /// Reports a violation if any term has begun after `since`.
    pub fn check_no_election(&self, since: Term) {
        let now = self.term();
        if now != since {
            self.judge.accuse("new-term", format!("the term rose from {since} to {now}"));
        }
    }

    /// Whether `id` has a vote, as far as `observer` knows.
    pub fn is_voter(&self, observer: MasterId, id: MasterId) -> bool {
        let status = self.door(observer).store.status();
        status.members.iter().any(|known| known.member.id == id && known.voter)
    }

    /// How many of the objects that were written a master has.
    pub fn objects(&self, id: MasterId) -> usize {
        let door = self.door(id);
        let snapshot = door.store.view().snapshot();
        snapshot.count(RESOURCE)
    }

    /// Creates one small object through a master.
    pub async fn write(&self, through: MasterId, timeout: Duration) -> Result<(), StoreError> {
        self.create(through, 1, "x", timeout).await
    }

    /// Creates `count` objects that hold `value`, in one transaction.
    pub async fn create(
        &self,
        through: MasterId,
        count: usize,
        value: &str,
        timeout: Duration,
    ) -> Result<(), StoreError> {
        let request = self.requests.get() + 1;
        self.requests.set(request);
        let (mut preconditions, mut ops) = (Vec::new(), Vec::new());
        for number in 0..count {
            let name = format!("write-{request}-{number}");
            let metadata = json!({"name": name, "namespace": NAMESPACE, "uid": name});
            let object = json!({"metadata": metadata, "data": {"value": value}});
            preconditions.push(Precondition::Absent(key(RESOURCE, &name)));
            ops.push(Op::Put(key(RESOURCE, &name), Draft::encode(&Object::from_value(object).expect("an object"))));
        }
        let txn = Txn { request_id: RequestId(request.into()), actor_term: None, preconditions, ops };
        let door = self.door(through);
        let store = door.store.clone();
        let response = door.ask(async move { store.propose(txn, timeout).await }).await;
        let outcome = response.expect("the master runs")?;
        if !matches!(outcome, TxnOutcome::Committed { .. }) {
            self.judge.accuse("applied-twice", format!("write {request} found its own objects"));
        }
        Ok(())
    }
}

/// Whether a condition comes true before the timeout.
pub async fn within(timeout: Duration, condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !condition() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL).await;
    }
    true
}
