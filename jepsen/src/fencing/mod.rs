//! `barque-jepsen fencing`: one writer with a StatefulSet identity appends to a shared volume
//! while its host fails, on test hosts with Docker and an emulated watchdog.

mod ceph;
mod check;
mod summary;
mod workload;

use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_faults::Bug;
use barque_tests::wait::DEADLINE;
use clap::Args;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use self::ceph::Ceph;
use self::summary::{Round, Summary};
use self::workload::{WRITER, Workload};
use crate::failure::Harness;
use crate::verdict::Verdict;
use crate::writers::nemesis::{DETECTION, DOCKER_GRACE, Nemesis};
use crate::writers::run::{check_armed, one_of, without_panic};
use crate::writers::scenario::{Expected, Scenario};
use crate::writers::{HOSTS, WriterCluster};

/// The planted bugs that only this kind of run can catch.
pub const BUGS: [Bug; 2] = [Bug::FenceTooEarly, Bug::LeaseNeverEnds];
/// The default faults with Ceph. Under each, the old client cannot unmap, and so must be blocklisted.
const CEPH_FAULTS: [Scenario; 3] = [Scenario::PowerOff, Scenario::Partition, Scenario::Frozen];
const SHORT_LEASE: Duration = Duration::from_secs(8);
/// Long enough for a replacement to start before it ends, if the leader does not wait.
const LONG_LEASE: Duration = Duration::from_secs(40);
/// How long a cluster must be healthy after a repair, so that late effects count for their round.
const STEADY: Duration = Duration::from_secs(5);
const MILLISECOND: u64 = 1_000_000;

/// Options of `barque-jepsen fencing`.
#[derive(Debug, Args)]
pub struct Options {
    /// Chooses the order of faults, the leader's host and when hosts reboot; a random one is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Faults to inject (default: all but `busy` and `frozen`; with --bug, `partition`).
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<Scenario>,
    /// Put the writer's file on Ceph RBD. The default faults are then `power-off`, `partition` and `frozen`.
    #[arg(long, conflicts_with = "bug")]
    ceph: bool,
    /// Rounds of each fault.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// The agents' `fencing.leaseSeconds` (default: 8; with --bug fence-too-early, 40).
    #[arg(long, value_parser = clap::value_parser!(u64).range(5..=120))]
    lease_seconds: Option<u64>,
    /// Plants `fence-too-early` or `lease-never-ends`. The run then passes only if it finds two writers.
    #[arg(long, value_parser = fencing_bug)]
    bug: Option<Bug>,
    /// How long the fault `busy` lasts.
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    busy_seconds: u64,
    /// Writes must resume within this time after the leader's wait, and after a repair (s).
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u64).range(1..=3600))]
    recovery: u64,
    /// Where the verdict goes; a directory for this run is made in it.
    #[arg(long, default_value = "jepsen/store")]
    store: PathBuf,
}

fn fencing_bug(name: &str) -> Result<Bug, String> {
    one_of(&BUGS, name)
}

/// What a run does.
#[derive(Debug)]
pub struct Plan {
    seed: u64,
    faults: Vec<Scenario>,
    rounds: u16,
    lease: Duration,
    bug: Option<Bug>,
    ceph: bool,
    busy: Duration,
    recovery: Duration,
}

impl Plan {
    /// The run that exposes one of [`BUGS`]. Unless `planted`, it is the control run without the bug.
    pub fn exposing(bug: Bug, planted: bool, seed: u64) -> Self {
        Self {
            seed,
            faults: vec![Scenario::Partition],
            rounds: 1,
            lease: if bug == Bug::FenceTooEarly { LONG_LEASE } else { SHORT_LEASE },
            bug: planted.then_some(bug),
            ceph: false,
            busy: Duration::ZERO,
            recovery: DEADLINE,
        }
    }

    fn from_options(options: &Options) -> Self {
        let seed = options.seed.unwrap_or_else(rand::random);
        let exposing = options.bug.map(|bug| Self::exposing(bug, true, seed));
        let defaults = if options.ceph { CEPH_FAULTS.to_vec() } else { Scenario::defaults() };
        let (faults, lease) = exposing.map_or((defaults, SHORT_LEASE), |plan| (plan.faults, plan.lease));
        Self {
            seed,
            faults: if options.faults.is_empty() { faults } else { options.faults.clone() },
            rounds: options.rounds,
            lease: options.lease_seconds.map_or(lease, Duration::from_secs),
            bug: options.bug,
            ceph: options.ceph,
            busy: Duration::from_secs(options.busy_seconds),
            recovery: Duration::from_secs(options.recovery),
        }
    }

    /// How long a fault lasts unless another writer takes over. `wait` is the leader's.
    fn limit(&self, fault: Scenario, wait: Duration) -> Duration {
        match fault {
            Scenario::Busy => self.busy,
            Scenario::DockerHung | Scenario::DockerKilled => DOCKER_GRACE + wait + self.recovery,
            _ if fault.expected() == Expected::Replaced => wait + self.recovery,
            _ => wait + DETECTION,
        }
    }
}

/// Runs the command.
pub async fn execute(options: &Options) -> Harness<Verdict> {
    check_armed(options.bug)?;
    let summary = recorded(&Plan::from_options(options), &options.store).await?;
    Ok(summary.verdict_on(options.bug))
}

/// Executes a plan, prints its summary, and keeps that and the logs in a new directory of `all`.
pub async fn recorded(plan: &Plan, all: &Path) -> Harness<Summary> {
    let store = crate::report::directory(all, plan.seed)?;
    println!("seed {}; {}", plan.seed, store.display());
    let cluster = without_panic(WriterCluster::launch(plan.lease, plan.bug, &[WRITER])).await?;
    let ceph = plan.ceph.then_some(Ceph(&cluster));
    let workload = Workload { cluster: &cluster, needs_watchdog: plan.bug.is_none(), ceph };
    without_panic(workload.create()).await?;
    let mut summary = Summary::new(plan.seed, plan.lease);
    let outcome = without_panic(rounds(plan, &workload, &mut summary)).await;
    summary.broken = outcome.err().map(|error| error.to_string());
    summary.violations.extend(workload.check_appends());
    summary.acknowledged = cluster.acknowledgements(WRITER).count();
    println!("\n{}", summary.text());
    std::fs::write(store.join("summary.json"), serde_json::to_vec_pretty(&summary)?)?;
    cluster.keep_logs(&store)?;
    Ok(summary)
}

/// Runs all rounds, or until the first violation.
async fn rounds(plan: &Plan, workload: &Workload<'_>, summary: &mut Summary) -> Harness<()> {
    let mut random = StdRng::seed_from_u64(plan.seed);
    let mut faults = plan.faults.repeat(usize::from(plan.rounds));
    faults.shuffle(&mut random);
    for fault in faults {
        round(plan, workload, fault, &mut random, summary).await?;
        if !summary.violations.is_empty() || !workload.check_appends().is_empty() {
            break;
        }
    }
    summary.violations.extend(workload.check_image().await?);
    Ok(())
}

async fn round(
    plan: &Plan,
    workload: &Workload<'_>,
    fault: Scenario,
    random: &mut StdRng,
    summary: &mut Summary,
) -> Harness<()> {
    let cluster = workload.cluster;
    let unfit = |why: String| format!("before {}: {why}", fault.name());
    let node = workload.settle(DEADLINE).await?.map_err(unfit)?.writer.node;
    // The leader is the first, second or third host, counting from the writer's.
    let offset: usize = random.random_range(usize::from(fault == Scenario::LeaderChangeInWait)..HOSTS.len());
    let position = HOSTS.iter().position(|host| *host == node).unwrap_or(0);
    let leader = cluster.hosts.lead_from(HOSTS[(position + offset) % HOSTS.len()]).await;
    sleep(STEADY).await;
    let before = workload.settle(DEADLINE).await?.map_err(unfit)?;

    let (survivor, reboots) = (HOSTS[random.random_range(0..HOSTS.len())], random.random_bool(0.5));
    let client = match workload.ceph {
        Some(ceph) if CEPH_FAULTS.contains(&fault) => Some((ceph, ceph.client().await?)),
        _ => None,
    };
    let hit = cluster.now();
    let nemesis = Nemesis { cluster, fault, host: &before.writer.node, leader: &leader, survivor, reboots };
    let is_replaced = || cluster.acknowledgements(WRITER).newest().is_some_and(|(writer, _)| writer != before.writer);
    let replaced = nemesis.run(plan.limit(fault, cluster.release_wait()), is_replaced).await?;
    let mut after = workload.settle(plan.recovery).await?;
    if after.is_ok() {
        sleep(STEADY).await;
        after = workload.settle(plan.recovery).await?;
    }
    summary.violations.extend(check::check(fault, plan.ceph, &before, replaced, &after));
    if replaced && let Some((ceph, client)) = client {
        summary.violations.extend(ceph.check_blocklisted(&client).await?);
    }

    let host = before.writer.node.clone();
    let resets = cluster.hosts.bed().watchdog(&host)?.resets;
    let successor = cluster.acknowledgements(WRITER).newest().filter(|(writer, _)| *writer != before.writer);
    let gap = cluster.acknowledgements(WRITER).longest_gap(hit, cluster.now());
    let round = Round {
        fault,
        gap_ms: gap / MILLISECOND,
        takeover_ms: successor.as_ref().map(|(_, progress)| progress.first.saturating_sub(hit) / MILLISECOND),
        moved: successor.is_some_and(|(writer, _)| writer.node != host),
        reset: before.hosts.iter().any(|old| old.name == host && old.resets != resets),
        host,
        leader,
    };
    println!("{}", round.line());
    if after.is_ok() && (round.reset || fault == Scenario::PowerOff) {
        workload.replace_bystander(&round.host).await?;
    }
    summary.rounds.push(round);
    Ok(())
}
