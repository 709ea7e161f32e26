//! Faults, chosen by a seed: each begins, lasts, and is undone; they overlap.

mod begin;
mod degraded;
mod links;
mod mixed;
mod operators;
mod pace;
mod storage_quota;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use barque_chaos::Fault;
use barque_chaos::history::Violation;
use barque_chaos::network::losses::{Loss, Losses};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;

pub use self::pace::Pace;
use crate::cluster::{Clock, Cluster, PerVersion};
use crate::disk::{Disk, REPORTED, Trouble};
use crate::failure::Harness;
use crate::scenario::{Event, Forgetting, Scenario};
use crate::workload::{Run, every_master_serves};

/// What a fault has done so far.
#[derive(Default)]
struct Begun {
    victims: Vec<String>,
    detail: String,
    losses: Vec<Loss>,
}

/// Flipped bits of which nobody knows yet what becomes of them.
struct Flipped {
    victim: String,
    detail: String,
    /// How much the victim had said before, in bytes.
    said: u64,
}

/// A fault that is on.
struct Active {
    fault: Scenario,
    victims: Vec<String>,
    detail: String,
    losses: Vec<Loss>,
    since: u64,
    until: u64,
    /// A node in exile was declared dead.
    declared: bool,
}

impl Active {
    /// Who was asked to stop has a while for that.
    fn is_over(&self, cluster: &Cluster, now: u64) -> bool {
        let stops = matches!(self.fault, Scenario::Restart | Scenario::Upgrade)
            && self.victims.iter().any(|name| cluster.runs(name))
            && now < self.since + STOP;
        self.until <= now && !stops
    }
}

/// How long faults last and how often they come.
#[derive(Debug, Clone)]
pub struct Tempo {
    /// Mean time between the beginnings of two faults.
    pub interval: Duration,
    /// The shortest fault.
    pub shortest: Duration,
    /// The longest one.
    pub longest: Duration,
    /// So many faults at the same time, at most.
    pub together: usize,
    /// So many writes are acknowledged after each beginning and end before the
    /// next one: a fault that hits a cluster at rest proves nothing.
    pub writes: u64,
}

impl Default for Tempo {
    fn default() -> Self {
        Self {
            interval: Duration::from_millis(2500),
            shortest: Duration::from_millis(500),
            longest: Duration::from_secs(5),
            together: usize::MAX,
            writes: 0,
        }
    }
}

/// The nemesis.
pub struct Nemesis {
    random: StdRng,
    faults: Vec<Scenario>,
    forgetting: &'static [Forgetting],
    active: Vec<Active>,
    /// What it did.
    pub events: Vec<Event>,
    /// Masters whose data were damaged, replaced or removed, and how often.
    pub harmed: BTreeMap<String, usize>,
    /// What became of flipped bits, and how often.
    pub flips: BTreeMap<&'static str, usize>,
    /// Flipped bits that a master read, kept, and said nothing about.
    pub unnoticed: Vec<String>,
    /// Violations seen during the faults that run alone.
    pub found: Vec<Violation>,
    /// The longest time without service under sustained latency.
    pub longest_gap: Option<Duration>,
    /// Confirmed leadership transfers across versions, by the transferee's version.
    pub transfers: PerVersion,
    /// When the latest fault started, in nanoseconds since the run began.
    pub injected_at: u64,
    flipped: Option<Flipped>,
    next: u64,
    next_copy: u64,
    /// Writes at the last beginning or end of a fault.
    written: u64,
    tempo: Tempo,
    losses: Losses,
    run: Arc<Run>,
    /// Orders to the cluster that are repeated until they are taken.
    orders: JoinSet<()>,
    /// Masters that were removed and are to join again.
    joining: BTreeSet<String>,
}

const SECOND: u64 = 1_000_000_000;
/// For a member to end by itself when it is asked to.
const STOP: u64 = 8 * SECOND;
/// Between two copies of a disk.
const COPY_INTERVAL: u64 = 4 * SECOND;
/// After a fault that was not possible, another one is tried.
const ANOTHER: u64 = SECOND / 10;

impl Nemesis {
    /// A nemesis that begins a fault every so often.
    pub fn new(
        seed: u64,
        faults: Vec<Scenario>,
        forgetting: &'static [Forgetting],
        tempo: Tempo,
        run: Arc<Run>,
    ) -> Self {
        Self {
            random: StdRng::seed_from_u64(seed),
            faults,
            forgetting,
            active: Vec::new(),
            events: Vec::new(),
            harmed: BTreeMap::new(),
            flips: BTreeMap::new(),
            unnoticed: Vec::new(),
            found: Vec::new(),
            longest_gap: None,
            transfers: PerVersion::default(),
            injected_at: 0,
            flipped: None,
            next: 0,
            next_copy: 0,
            written: 0,
            tempo,
            losses: Losses::default(),
            run,
            orders: JoinSet::new(),
            joining: BTreeSet::new(),
        }
    }

    /// How many faults there were and are.
    pub fn count(&self) -> usize {
        self.events.len() + self.active.len()
    }

    /// Whether any fault is on.
    pub fn is_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Finds out what became of the bits that were flipped last; false if that
    /// cannot be said yet, because not all masters have opened their data.
    pub async fn judge_flips(&mut self, cluster: &Cluster) -> bool {
        if self.flipped.is_none() {
            return true;
        }
        if every_master_serves(&self.run).await.is_err() {
            return false;
        }
        if self.flipped.as_ref().is_some_and(|flipped| cluster.is_witness(&flipped.victim)) && !cluster.is_whole().await
        {
            return false;
        }
        if let Some(Flipped { victim, detail, said }) = self.flipped.take() {
            let reported = cluster.reports_damage(&victim, said).then_some(REPORTED);
            match reported.or_else(|| cluster.disk(&victim).and_then(Disk::excuse)) {
                Some(fate) => *self.flips.entry(fate).or_default() += 1,
                None => self.unnoticed.push(format!("{victim} read flipped bits and said nothing: {detail}")),
            }
        }
        true
    }

    /// Does what is due; another fault begins only if it may.
    ///
    /// # Errors
    /// When the harness cannot do it.
    pub async fn step(&mut self, cluster: &mut Cluster, now: u64, may_begin: bool) -> Harness<()> {
        let due: Vec<_> = self.active.extract_if(.., |active| active.is_over(cluster, now)).collect();
        for active in due {
            self.undo(cluster, active, now).await?;
        }
        self.tend(cluster).await?;
        self.declare(cluster, now);
        while self.orders.try_join_next().is_some() {}
        for active in &self.active {
            if active.fault == Scenario::Stutter {
                let flip = self.random.random_bool(0.5);
                for victim in &active.victims {
                    if flip { cluster.pause(victim) } else { cluster.revive(victim)? }
                }
            }
        }
        if self.faults.iter().any(|fault| matches!(fault, Scenario::OldCopy | Scenario::Amnesia))
            && now >= self.next_copy
        {
            // All disks at first, then one at a time.
            let count = if self.next_copy == 0 { usize::MAX } else { 1 };
            self.next_copy = now + COPY_INTERVAL;
            for name in self.shuffled(&cluster.masters()).iter().take(count) {
                if let Some(disk) = cluster.disk(name) {
                    disk.copy();
                }
            }
        }
        let idle = self.run.written() < self.written + self.tempo.writes;
        let waits = !may_begin || idle || now < self.next || self.active.len() >= self.tempo.together;
        if waits || self.faults.is_empty() {
            return Ok(());
        }
        let fault = self.choose(cluster.is_mixed());
        let (shortest, longest) = (self.tempo.shortest.as_nanos() as u64, self.tempo.longest.as_nanos() as u64);
        // Short ones are more frequent than long ones.
        let share: f64 = self.random.random();
        let lasts = shortest + (longest.saturating_sub(shortest) as f64 * share.powi(2)) as u64;
        let lasts = fault.lasts().map_or(lasts, |time| time.as_nanos() as u64);
        let Some(begun) = self.begin(cluster, fault).await? else {
            self.next = now + ANOTHER;
            return Ok(());
        };
        self.injected_at = now;
        let pause = self.tempo.interval.as_nanos() as u64;
        self.next = now + self.random.random_range(pause / 2..=pause * 3 / 2);
        self.written = self.run.written();
        let Begun { victims, detail, losses } = begun;
        println!("{:>7.2}s  {} {} {detail}", now as f64 / 1e9, fault.name(), victims.join(" "));
        // What it does may have taken a while.
        let until = self.run.now() + lasts;
        self.active.push(Active { fault, victims, detail, losses, since: now, until, declared: false });
        self.lose(cluster, &[])
    }

    /// Half of the time a kind that has not come yet: some are rarely possible.
    fn choose(&mut self, is_mixed: bool) -> Scenario {
        let over = self.events.iter().map(|event| event.fault);
        let came: Vec<Scenario> = over.chain(self.active.iter().map(|active| active.fault)).collect();
        let new: Vec<Scenario> = self.faults.iter().copied().filter(|fault| !came.contains(fault)).collect();
        // These take so long that a run has only a few.
        if let Some(fault) = new.iter().find(|fault| fault.runs_alone()) {
            return *fault;
        }
        if is_mixed && let Some(fault) = self.choose_mixed() {
            return fault;
        }
        let among = if new.is_empty() || self.random.random_bool(0.5) { &self.faults } else { &new };
        among[self.random.random_range(0..among.len())]
    }

    /// Lets the network lose what all faults together want, and something more.
    fn lose(&mut self, cluster: &Cluster, more: &[Loss]) -> Harness<()> {
        Ok(self.losses.set(cluster.network(), self.active.iter().flat_map(|active| &active.losses).chain(more))?)
    }

    /// Starts members that have ended although no fault holds them down, and
    /// lets those join again that were removed.
    ///
    /// # Errors
    /// When a process cannot be started.
    pub async fn tend(&mut self, cluster: &mut Cluster) -> Harness<()> {
        for name in self.joining.clone() {
            if let Some(id) = self.announce(cluster, &name).await {
                cluster.begin_anew(&name, id).await?;
                self.joining.remove(&name);
            }
        }
        for name in cluster.members() {
            if !cluster.runs(&name) && !self.holds(&name) {
                cluster.revive(&name)?;
            }
        }
        Ok(())
    }

    /// Undoes everything.
    ///
    /// # Errors
    /// When the harness cannot do it.
    pub async fn heal(&mut self, cluster: &mut Cluster, now: u64) -> Harness<()> {
        for active in std::mem::take(&mut self.active) {
            self.undo(cluster, active, now).await?;
        }
        for name in cluster.members() {
            if !self.joining.contains(&name) {
                cluster.revive(&name)?;
            }
            cluster.set_clock(&name, Clock::RIGHT)?;
        }
        Ok(())
    }

    /// Waits until the cluster has taken the last orders; false if it does not.
    pub async fn is_obeyed(&mut self, patience: Duration) -> bool {
        tokio::time::timeout(patience, async { while self.orders.join_next().await.is_some() {} }).await.is_ok()
    }

    /// Whether a fault has its hands on a member.
    fn holds(&self, name: &String) -> bool {
        let is_held = self.active.iter().any(|active| active.fault.holds() && active.victims.contains(name));
        is_held || self.joining.contains(name)
    }

    /// One of these that runs and that no other fault holds.
    fn victim(&mut self, cluster: &Cluster, among: &[String]) -> Option<String> {
        let free: Vec<_> = among.iter().filter(|name| cluster.runs(name) && !self.holds(name)).collect();
        if free.is_empty() {
            return None;
        }
        Some(free[self.random.random_range(0..free.len())].clone())
    }

    fn shuffled(&mut self, names: &[String]) -> Vec<String> {
        let mut shuffled = names.to_vec();
        for index in (1..shuffled.len()).rev() {
            shuffled.swap(index, self.random.random_range(0..=index));
        }
        shuffled
    }

    async fn undo(&mut self, cluster: &mut Cluster, active: Active, now: u64) -> Harness<()> {
        if !active.losses.is_empty() {
            self.lose(cluster, &[])?;
        }
        match active.fault {
            Scenario::OneWay => {
                let ends: Vec<&str> = active.victims.iter().map(String::as_str).collect();
                barque_chaos::heal(cluster.network(), Fault::OneWay, &ends)?;
            }
            Scenario::Kill
            | Scenario::KillLeader
            | Scenario::Outage
            | Scenario::Pause
            | Scenario::PauseLeader
            | Scenario::Stutter
            | Scenario::PowerCut
            | Scenario::PowerOutage
            | Scenario::LeaderBehind
            | Scenario::Corrupt
            | Scenario::OldCopy
            | Scenario::LostDisk
            | Scenario::LostMinority
            | Scenario::SustainedSlowDisks
            | Scenario::LongRoundTrips
            | Scenario::StorageQuota
            | Scenario::Amnesia => {
                // Another fault may have its hands on one of many.
                for victim in active.victims.iter().filter(|victim| !self.holds(victim)) {
                    cluster.revive(victim)?;
                    // It may hear only when it runs that its data are an older copy:
                    // then it stops, to be built anew.
                    if matches!(active.fault, Scenario::OldCopy | Scenario::Amnesia) {
                        cluster.may_end(victim);
                    }
                }
            }
            Scenario::Restart | Scenario::Upgrade => {
                cluster.kill(&active.victims)?;
                for victim in &active.victims {
                    cluster.revive(victim)?;
                }
            }
            Scenario::SlowDisk | Scenario::FullDisk | Scenario::BrokenDisk | Scenario::Place => {
                for victim in &active.victims {
                    if let Some(disk) = cluster.disk(victim) {
                        disk.trouble(Trouble::default());
                    }
                    cluster.order(victim, None)?;
                }
            }
            Scenario::Clock => {
                for victim in &active.victims {
                    cluster.set_clock(victim, Clock::RIGHT)?;
                }
            }
            Scenario::Delay => {
                for victim in &active.victims {
                    cluster.delay(victim, None)?;
                }
            }
            Scenario::Learner => self.dismiss_learner(),
            Scenario::Replace => {
                // Its process may not have heard of its removal yet.
                cluster.kill(&active.victims)?;
                self.joining.extend(active.victims.iter().cloned());
            }
            Scenario::Exile if active.declared => self.take_back(cluster).await,
            Scenario::Exile
            | Scenario::Rolling
            | Scenario::HandOver
            | Scenario::Certificate
            | Scenario::Authority
            | Scenario::Keys
            | Scenario::Restore
            | Scenario::LostMajority
            | Scenario::Halves
            | Scenario::Ring
            | Scenario::IsolateLeader
            | Scenario::Bridge
            | Scenario::IsolateAgents
            | Scenario::Lossy
            | Scenario::BlockInbound
            | Scenario::BlockOutbound
            | Scenario::LowBandwidth
            | Scenario::BlockedJoin
            | Scenario::SlowLink => {}
        }
        self.written = self.run.written();
        let Active { fault, victims, detail, since, .. } = active;
        self.events.push(Event { from: since, to: now, fault, victims, detail });
        Ok(())
    }
}
