//! Tells a dead machine from a stopped agent: both miss heartbeats, but only a live
//! kernel answers probes. Every master probes, so that a new leader already knows
//! which machines used to answer it.
//!
//! Silence may be a broken link, so the other masters are asked to probe too. That
//! starts before the verdict is due, which therefore never waits for them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::machine::has_machine;
use barque_network::addresses::NodeAddresses;
use barque_network::reachability::{Detector, PROBE_TIMEOUT, Target, answers};
use barque_runtime::Liveness;
use barque_store::{Record, View};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::options::SessionOptions;

/// Pauses between the probes of a machine that is well, and of one that is not known to be.
const ROUTINE_PERIOD: Duration = Duration::from_mins(1);
const SHORT_PERIOD: Duration = Duration::from_millis(500);
/// Up to so many nodes all get the short period, which finds a dead one a second sooner.
const SMALL_CLUSTER: usize = 32;
/// A heartbeat is overdue this long after its period. Followers learn of it by gossip.
const LEADER_SLACK: Duration = Duration::from_millis(100);
const FOLLOWER_SLACK: Duration = Duration::from_secs(2);
/// A heartbeat that arrives this long into a machine's silence was sent during it.
const MAX_TRANSIT: Duration = Duration::from_secs(1);
/// The Nodes are listed once a second, and less often beyond so many.
const NODES_PER_SECOND: usize = 1_000;
/// Other masters are asked after so many misses, which leaves them two ticks until the verdict.
const INDIRECT_AFTER_MISSES: u32 = 3;
/// The pause between indirect probes.
const INDIRECT_PERIOD: Duration = Duration::from_secs(1);

/// Whether the machine at an address responds to any other master.
pub type IndirectProbe = Box<dyn Fn(SocketAddr) -> BoxFuture<'static, bool> + Send + Sync>;

/// Which of the live machines this master reaches.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Reach {
    /// How many respond to it.
    pub responding: usize,
    /// The nodes that respond only to other masters, sorted.
    pub unreachable: Vec<String>,
}

impl Reach {
    /// Whether it misses most of them. It may always reach some, such as its own machine.
    pub fn is_isolated(&self) -> bool {
        self.unreachable.len() > self.responding
    }
}

/// Heartbeats, with [`Liveness::down_for`] from probes.
pub struct MachineMonitor {
    heartbeats: Arc<dyn Liveness>,
    down: Mutex<BTreeMap<String, Duration>>,
    indirect_probe: OnceLock<IndirectProbe>,
    /// Where machines are probed, each with the external address that is probed along with it.
    addresses: Mutex<BTreeMap<SocketAddr, Option<SocketAddr>>>,
    reach: Mutex<Reach>,
    round_ended: Notify,
}

impl MachineMonitor {
    /// No machine is down until it runs.
    pub fn new(heartbeats: Arc<dyn Liveness>) -> Arc<Self> {
        Arc::new(Self {
            heartbeats,
            down: Mutex::default(),
            indirect_probe: OnceLock::new(),
            addresses: Mutex::default(),
            reach: Mutex::default(),
            round_ended: Notify::new(),
        })
    }

    /// Sets how other masters are asked; only the first call counts. Without it, this master decides alone.
    pub fn probe_indirectly_with(&self, probe: IndirectProbe) {
        let _ = self.indirect_probe.set(probe);
    }

    /// As of the last round of probes.
    pub fn reach(&self) -> Reach {
        self.reach.lock().clone()
    }

    /// Waits until the next round of probes has updated [`Self::reach`].
    pub async fn next_round(&self) {
        self.round_ended.notified().await;
    }

    /// Whether a node is probed at this address.
    pub(crate) fn watches(&self, address: SocketAddr) -> bool {
        self.addresses.lock().contains_key(&address)
    }

    /// Whether the machine that is probed at this address responds there, or at its external address.
    pub(crate) fn probe(&self, address: SocketAddr) -> BoxFuture<'static, bool> {
        let external = self.addresses.lock().get(&address).copied().flatten();
        let addresses = std::iter::once(address).chain(external);
        let probes: FuturesUnordered<_> = addresses.map(|address| answers(address, PROBE_TIMEOUT)).collect();
        probes.any(std::future::ready).boxed()
    }

    /// Probes for ever. Simulated nodes have no machine, and report no network.
    pub async fn run(self: Arc<Self>, view: Arc<View>) {
        Arc::clone(&self).run_with(view, has_machine, |address| self.probe(address)).await;
    }

    /// Like [`Self::run`], over another network.
    pub async fn run_with<F: Future<Output = bool> + Send + 'static>(
        self: Arc<Self>,
        view: Arc<View>,
        has_machine: fn(&Node) -> bool,
        probe: impl Fn(SocketAddr) -> F,
    ) {
        let (mut detector, mut list_at) = (Detector::default(), Instant::now());
        let mut indirect = Detector::default();
        loop {
            let nodes = view.snapshot().count("nodes");
            if list_at <= Instant::now() {
                self.list(&view, has_machine, &mut detector);
                list_at = Instant::now() + Duration::from_secs(1 + (nodes / NODES_PER_SECOND) as u64);
            }
            let slack = if self.leading_for().is_zero() { FOLLOWER_SLACK } else { LEADER_SLACK };
            let overdue = SessionOptions::default().heartbeat_period(nodes) + slack;
            let period = |node: &str, target: &Target| {
                let is_well = target.has_answered() && self.last_seen(node).is_some_and(|age| age < overdue);
                if is_well && nodes > SMALL_CLUSTER { ROUTINE_PERIOD } else { SHORT_PERIOD }
            };
            tokio::join!(detector.tick(period, &probe), self.tick_indirect(&mut indirect));
            self.compare(&mut detector, &mut indirect);
            self.judge(&mut detector, &mut indirect, overdue);
            self.round_ended.notify_waiters();
        }
    }

    fn tick_indirect<'a>(&'a self, indirect: &'a mut Detector) -> BoxFuture<'a, ()> {
        match self.indirect_probe.get() {
            Some(probe) => indirect.tick(|_, _| INDIRECT_PERIOD, probe).boxed(),
            None => std::future::ready(()).boxed(),
        }
    }

    /// Has the machines that miss probes probed indirectly. Once one responds there,
    /// only its silence towards the other masters counts.
    fn compare(&self, detector: &mut Detector, indirect: &mut Detector) {
        let suspects = detector.targets().filter(|(_, target)| target.misses() >= INDIRECT_AFTER_MISSES);
        indirect.watch(suspects.map(|(node, target)| (node.clone(), target.address())));
        let responds = |target: &Target| target.has_answered() && target.silent_for().is_none();
        let elsewhere: BTreeSet<&String> =
            indirect.targets().filter(|(_, target)| responds(target)).map(|(node, _)| node).collect();
        let mut reach = Reach::default();
        for (node, target) in detector.targets_mut() {
            if responds(target) {
                reach.responding += 1;
            } else if target.silent_for().is_some() && elsewhere.contains(node) {
                target.distrust();
                reach.unreachable.push(node.clone());
            }
        }
        *self.reach.lock() = reach;
    }

    fn list(&self, view: &View, has_machine: fn(&Node) -> bool, detector: &mut Detector) {
        let snapshot = view.snapshot();
        let machines = snapshot.list("nodes", None).filter_map(|record| {
            let name = &record.key().object.name;
            self.last_seen(name)?;
            let node = record.typed::<Node>().ok().filter(|node| has_machine(node))?;
            Machine::of(name, &node)
        });
        let machines = told_apart(machines.collect());
        *self.addresses.lock() = machines.iter().map(|it| (it.address, it.external)).collect();
        detector.watch(machines.into_iter().map(|it| (it.node, it.address)));
    }

    fn judge(&self, detector: &mut Detector, indirect: &mut Detector, overdue: Duration) {
        // Then the fault may be on this side. After it, those that return last must not count as dead.
        let silent = detector.targets().filter_map(|(_, target)| target.silent_for()).count();
        let most_are_silent = silent * 2 > detector.targets().len();
        let mut down = BTreeMap::new();
        for (node, target) in detector.targets_mut().chain(indirect.targets_mut()) {
            let Some(silence) = target.down_for() else { continue };
            let age = self.last_seen(node).unwrap_or_default();
            if most_are_silent || age + MAX_TRANSIT < silence {
                target.distrust();
            } else if age >= overdue {
                down.insert(node.clone(), silence);
            }
        }
        let before = std::mem::replace(&mut *self.down.lock(), down.clone());
        for node in down.keys().filter(|node| !before.contains_key(*node)) {
            tracing::warn!(node, "machine is down: heartbeats and TCP probes timed out");
        }
    }
}

/// Whether a machine responds now at the internal address of a Node.
pub(crate) async fn responds(record: &Record) -> bool {
    let node = record.typed::<Node>().ok().filter(|node| has_machine(node));
    match node.and_then(|node| Machine::of(&record.key().object.name, &node)) {
        Some(machine) => answers(machine.address, PROBE_TIMEOUT).await,
        None => false,
    }
}

/// Where a node is probed: at its agent's port, which firewalls leave open to masters.
struct Machine {
    node: String,
    /// It also names the machine in requests to other masters.
    address: SocketAddr,
    external: Option<SocketAddr>,
}

impl Machine {
    /// `None` for a dial-out node: it would count as silent, or another machine would respond for it.
    fn of(name: &str, node: &Node) -> Option<Self> {
        let addresses = NodeAddresses::of(node).filter(|it| !it.dial_out)?;
        let port = node.status.as_ref()?.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
        let port = u16::try_from(port).ok()?;
        let external = addresses.external.map(|ip| SocketAddr::new(ip, port));
        Some(Self { node: name.to_owned(), address: SocketAddr::new(addresses.internal, port), external })
    }
}

/// Machines at different sites may have the same internal address. Those are probed only at their external one.
fn told_apart(mut machines: Vec<Machine>) -> Vec<Machine> {
    let mut seen = BTreeSet::new();
    let shared: BTreeSet<SocketAddr> = machines.iter().map(|it| it.address).filter(|it| !seen.insert(*it)).collect();
    for machine in machines.iter_mut().filter(|it| shared.contains(&it.address)) {
        machine.address = machine.external.take().unwrap_or(machine.address);
    }
    machines
}

impl Liveness for MachineMonitor {
    fn last_seen(&self, node: &str) -> Option<Duration> {
        self.heartbeats.last_seen(node)
    }

    fn leading_for(&self) -> Duration {
        self.heartbeats.leading_for()
    }

    fn down_for(&self, node: &str) -> Option<Duration> {
        self.down.lock().get(node).copied()
    }
}

#[cfg(test)]
#[path = "machines_tests.rs"]
mod tests;
