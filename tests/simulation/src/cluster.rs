//! The masters together, and what faults do to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_model::member::MemberRole;
use barque_raft::feature_level;
use barque_raft_model::FEATURE_LEVEL;
use barque_raft_model::options::Member;
use barque_store::{MasterId, Store};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::disk::Disk;
use crate::faults::{Fault, What, Who};
use crate::judge::Judge;
use crate::master::{Door, Master, member, signal};
use crate::network::{Network, USUAL_DELAY};
use crate::run::Plan;

/// For an order to the leader.
const ORDER: Duration = Duration::from_secs(5);

/// See the module's documentation.
pub struct Cluster {
    masters: BTreeMap<MasterId, tokio::sync::Mutex<Master>>,
    /// The members that it is bootstrapped with.
    founders: Vec<Member>,
    doors: Mutex<BTreeMap<MasterId, Door>>,
    network: Arc<Network>,
    judge: Judge,
    begun: Instant,
}

impl Cluster {
    /// Founds a cluster.
    pub async fn found(disk: &Disk, judge: Judge, plan: &Plan) -> Arc<Self> {
        let network = Network::new(plan.seed, plan.bug);
        let master = |id| Master::new(id, Arc::clone(&network), disk.clone(), plan);
        let masters = (1..=plan.masters).map(MasterId).map(|id| (id, tokio::sync::Mutex::new(master(id)))).collect();
        let role = |id: u64| if plan.witness == Some(id) { MemberRole::Witness } else { MemberRole::Voter };
        let founder = |id: u64| Member { role: role(id), ..member(MasterId(id)) };
        let founders = (1..=plan.masters - plan.spares).map(founder).collect();
        let mut cluster = Self { masters, founders, doors: Mutex::default(), network, judge, begun: Instant::now() };
        for id in cluster.ids() {
            cluster.start(id).await;
        }
        for founder in &cluster.founders {
            cluster.initialize(founder.id).await;
        }
        if plan.has_short_rings() {
            // Until then, what leaves a ring is lost to the checkers.
            cluster.await_feature_level().await;
            cluster.begun = Instant::now();
        }
        Arc::new(cluster)
    }

    async fn await_feature_level(&self) {
        let deadline = Instant::now() + ORDER;
        let has_risen = |door: Door| feature_level(&door.store.view().snapshot()) == FEATURE_LEVEL;
        let is_ready =
            |founder: &Member| founder.role == MemberRole::Witness || self.door(founder.id).is_some_and(has_risen);
        while !self.founders.iter().all(is_ready) {
            if Instant::now() >= deadline {
                self.judge.accuse("not-founded", format!("the feature level did not rise within {ORDER:?}"));
                return;
            }
            sleep(Duration::from_millis(10)).await;
        }
    }

    async fn initialize(&self, id: MasterId) {
        let Some(door) = self.door(id) else { return };
        let (store, members) = (door.store.clone(), self.founders.clone());
        if let Some(Err(error)) = door.ask(async move { store.initialize(&members).await }).await {
            self.judge.accuse("not-founded", format!("master {id}: {error}"));
        }
    }

    /// The network between the masters.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// All masters, whether they run or not.
    pub fn ids(&self) -> Vec<MasterId> {
        self.masters.keys().copied().collect()
    }

    /// The way into a master, if it runs.
    pub fn door(&self, id: MasterId) -> Option<Door> {
        self.doors.lock().get(&id).cloned()
    }

    /// Whoever leads, to its own knowledge.
    pub fn leader(&self) -> Option<MasterId> {
        let doors = self.doors.lock();
        let leading = doors.iter().filter(|(id, door)| door.store.leadership().borrow().leader == Some(**id));
        leading.max_by_key(|(_, door)| door.store.leadership().borrow().term).map(|(id, _)| *id)
    }

    fn resolve(&self, who: Who) -> Option<MasterId> {
        match who {
            Who::Leader => self.leader(),
            Who::Master(id) => Some(MasterId(id)),
        }
    }

    /// Starts a master that does not run.
    pub async fn start(&self, id: MasterId) {
        let mut master = self.masters[&id].lock().await;
        if master.door().is_some() {
            return;
        }
        match master.start().await {
            Ok(()) => {
                if let Some(door) = master.door() {
                    self.doors.lock().insert(id, door);
                }
            }
            // Nothing that was done to it excuses that.
            Err(error) => self.judge.accuse("does-not-open", format!("master {id}: {error}")),
        }
    }

    /// Ends a master's process, or cuts its machine's power.
    pub async fn kill(&self, id: MasterId, power: bool) {
        let mut master = self.masters[&id].lock().await;
        self.doors.lock().remove(&id);
        master.kill(power);
    }

    /// Kills a master, and starts it on an empty disk.
    pub async fn replace_disk(&self, id: MasterId) {
        self.kill(id, false).await;
        self.masters[&id].lock().await.wipe();
        self.start(id).await;
        self.initialize(id).await;
    }

    async fn black_out(&self, until: Instant) {
        for id in self.ids() {
            self.kill(id, true).await;
        }
        sleep_until(until).await;
        for id in self.ids() {
            self.start(id).await;
        }
    }

    /// Waits until one of the masters that run leads.
    async fn election(&self) {
        let doors = self.doors.lock().clone();
        let leads = |(id, door): (MasterId, Door)| async move {
            let mut leadership = door.store.leadership();
            leadership.wait_for(|now| now.leader == Some(id)).await.is_ok()
        };
        let mut elections: FuturesUnordered<_> = doors.into_iter().map(leads).collect();
        // Whoever dies meanwhile is not elected.
        while elections.next().await == Some(false) {}
    }

    fn around(&self, id: MasterId, from: bool, to: bool) -> Vec<(MasterId, MasterId)> {
        let others = self.ids().into_iter().filter(|other| *other != id);
        others
            .flat_map(|other| [(from, (id, other)), (to, (other, id))])
            .filter_map(|(wanted, direction)| wanted.then_some(direction))
            .collect()
    }

    async fn cut(&self, directions: Vec<(MasterId, MasterId)>, until: Instant) {
        self.network.cut(&directions, true);
        sleep_until(until).await;
        self.network.cut(&directions, false);
    }

    async fn block(&self, calls: Vec<(MasterId, MasterId)>, until: Instant) {
        self.network.block(&calls, true);
        sleep_until(until).await;
        self.network.block(&calls, false);
    }

    /// Lets a fault happen at its time, and ends it.
    pub async fn suffer(self: Arc<Self>, fault: Fault) {
        sleep_until(self.begun + Duration::from_millis(fault.at)).await;
        let until = Instant::now() + Duration::from_millis(fault.lasts);
        self.judge.note(format_args!("FAULT {:?} for {} ms, leader {:?}", fault.what, fault.lasts, self.leader()));
        match fault.what {
            What::Kill(who) | What::PowerCut(who) => {
                let Some(id) = self.resolve(who) else { return };
                self.kill(id, matches!(fault.what, What::PowerCut(_))).await;
                sleep_until(until).await;
                self.start(id).await;
            }
            What::Blackout => self.black_out(until).await,
            What::BlackoutAtElection => {
                if let Some(id) = self.leader() {
                    self.kill(id, false).await;
                }
                // Other faults may keep everybody from leading.
                let _ = timeout_at(until, self.election()).await;
                self.black_out(until).await;
            }
            What::Pause(who) => {
                let Some(id) = self.resolve(who) else { return };
                {
                    let master = self.masters[&id].lock().await;
                    if master.door().is_none() {
                        return;
                    }
                    signal(id, Signal::SIGSTOP);
                }
                sleep_until(until).await;
                // Without the lock: who starts it anew meanwhile holds that, and
                // waits for it.
                signal(id, Signal::SIGCONT);
            }
            What::Isolate { who, hears, heard } => {
                let Some(id) = self.resolve(who) else { return };
                self.cut(self.around(id, !heard, !hears), until).await;
            }
            What::Between(one, other) => {
                let (one, other) = (MasterId(one), MasterId(other));
                self.cut(vec![(one, other), (other, one)], until).await;
            }
            What::BlockCalls { from, to } => self.block(vec![(MasterId(from), MasterId(to))], until).await,
            What::Firewall { who, inbound } => {
                let Some(id) = self.resolve(who) else { return };
                self.block(self.around(id, !inbound, inbound), until).await;
            }
            What::Throttle { who, kbit_per_second } => {
                let Some(id) = self.resolve(who) else { return };
                self.network.limit(id, Some(kbit_per_second));
                sleep_until(until).await;
                self.network.limit(id, None);
            }
            What::Slow(delay) => {
                self.network.slow(Duration::from_millis(delay));
                sleep_until(until).await;
                self.network.slow(USUAL_DELAY);
            }
            What::Disturb { repeated, broken } => {
                self.network.disturb(repeated, broken);
                sleep_until(until).await;
                self.network.disturb(0, 0);
            }
            What::FullDisk(who) => {
                let Some(id) = self.resolve(who) else { return };
                self.masters[&id].lock().await.fill_disk(true);
                sleep_until(until).await;
                self.masters[&id].lock().await.fill_disk(false);
            }
            What::HandOver(to) => {
                let Some(door) = self.door(MasterId(to)) else { return };
                let store = door.store.clone();
                // It may be refused, or the leader may be gone.
                let _ = door.ask(async move { store.hand_over(Some(MasterId(to)), ORDER).await }).await;
            }
        }
    }

    /// Waits until all masters run and have the same state; what keeps them
    /// from it after that long, otherwise.
    pub async fn agree(&self, patience: Duration) -> Result<(), String> {
        let deadline = Instant::now() + patience;
        loop {
            let doors: Vec<Door> = self.doors.lock().values().cloned().collect();
            let states: Vec<_> = doors.iter().map(|door| door.store.status()).collect();
            let first = states.first().ok_or("nobody runs")?;
            let led = states.iter().all(|state| state.leader.is_some() && state.leader == first.leader);
            let same = states.iter().all(|state| (state.revision, state.digest) == (first.revision, first.digest));
            if led && same && states.len() == self.masters.len() {
                return Ok(());
            }
            if Instant::now() > deadline {
                let about: Vec<_> = states
                    .iter()
                    .map(|s| {
                        let (leader, log, applied) = (s.leader, s.last_log_index, s.applied_index);
                        format!(
                            "{}: {:?}, {leader:?} leads in {}, log {log:?}, applied {applied:?}",
                            s.id, s.role, s.term
                        )
                    })
                    .collect();
                return Err(about.join("; "));
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}
