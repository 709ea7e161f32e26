//! `barque-jepsen unique`: a writer of each kind that must never run twice appends to a shared
//! directory, while an administrator operates the cluster and its hosts fail.

mod admin;
mod round;
mod state;
mod step;
mod summary;
mod writer;

use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_faults::Bug;
use clap::{Args, ValueEnum};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};

use self::admin::Admin;
use self::round::Round;
use self::state::{Running, settle};
use self::step::{Operation, Step};
use self::summary::{Record, Summary};
use self::writer::Kind;
use crate::failure::{Harness, violation};
use crate::verdict::Verdict;
use crate::writers::run::{check_armed, one_of, without_panic};
use crate::writers::{HOSTS, WriterCluster};

/// The planted bugs that only this kind of run can catch.
pub const BUGS: [Bug; 3] = [Bug::TwinStartsEarly, Bug::EpochForgets, Bug::BootRestartsWriter];
const LEASE_SECONDS: u64 = 15;
const RECOVERY_SECONDS: u64 = 180;
/// How long all writers must write after a repair, so that late effects count for their round.
const STEADY: Duration = Duration::from_secs(3);
/// A Pod with so many restarts is replaced between rounds: each further one doubles its back-off.
const MAX_RESTARTS: u64 = 2;

/// Options of `barque-jepsen unique`.
#[derive(Debug, Args)]
pub struct Options {
    /// Chooses the order of operations and faults, and their targets; a random one is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Operations and faults (default: all; with --bug, the one that exposes it).
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<Step>,
    /// Rounds of each (default: 1; with --bug, up to 3).
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: Option<u16>,
    /// Starts rounds for this long, instead of a number of them.
    #[arg(long, conflicts_with = "rounds", value_parser = clap::value_parser!(u64).range(1..=604_800))]
    seconds: Option<u64>,
    /// The agents' `fencing.leaseSeconds`.
    #[arg(long, default_value_t = LEASE_SECONDS, value_parser = clap::value_parser!(u64).range(5..=60))]
    lease_seconds: u64,
    /// Plants `twin-starts-early`, `epoch-forgets` or `boot-restarts-writer`. The run then passes only if it finds two writers.
    #[arg(long, value_parser = uniqueness_bug)]
    bug: Option<Bug>,
    /// All writers must write again within this time after a repair (s).
    #[arg(long, default_value_t = RECOVERY_SECONDS, value_parser = clap::value_parser!(u64).range(1..=3600))]
    recovery: u64,
    /// Where the verdict goes; a directory for this run is made in it.
    #[arg(long, default_value = "jepsen/store")]
    store: PathBuf,
}

fn uniqueness_bug(name: &str) -> Result<Bug, String> {
    one_of(&BUGS, name)
}

/// When a run ends, unless it finds a violation.
#[derive(Debug, Clone, Copy)]
enum Length {
    /// After so many rounds of each step.
    Rounds(u16),
    Time(Duration),
}

/// What a run does.
#[derive(Debug)]
pub struct Plan {
    seed: u64,
    steps: Vec<Step>,
    /// The writers that steps are aimed at. All writers run, and are checked.
    kinds: Vec<Kind>,
    length: Length,
    lease: Duration,
    bug: Option<Bug>,
    recovery: Duration,
}

impl Plan {
    fn everything(seed: u64) -> Self {
        Self {
            seed,
            steps: Step::value_variants().to_vec(),
            kinds: Kind::ALL.to_vec(),
            length: Length::Rounds(1),
            lease: Duration::from_secs(LEASE_SECONDS),
            bug: None,
            recovery: Duration::from_secs(RECOVERY_SECONDS),
        }
    }

    /// The run that exposes one of [`BUGS`]. Unless `planted`, it is the control run without the bug.
    pub fn exposing(bug: Bug, planted: bool, seed: u64) -> Self {
        let (operation, kind) = match bug {
            Bug::EpochForgets => (Operation::Restore, Kind::StatefulSet),
            Bug::BootRestartsWriter => (Operation::LateNetwork, Kind::ReadWriteOncePod),
            _ => (Operation::DeletePod, Kind::Compose),
        };
        Self {
            steps: vec![Step::Operation(operation)],
            kinds: vec![kind],
            // On a busy machine, the twin may start too slowly to overlap.
            length: Length::Rounds(3),
            bug: planted.then_some(bug),
            ..Self::everything(seed)
        }
    }

    fn from_options(options: &Options) -> Self {
        let seed = options.seed.unwrap_or_else(rand::random);
        let base = options.bug.map_or_else(|| Self::everything(seed), |bug| Self::exposing(bug, true, seed));
        let time = options.seconds.map(|seconds| Length::Time(Duration::from_secs(seconds)));
        Self {
            seed,
            steps: if options.faults.is_empty() { base.steps } else { options.faults.clone() },
            kinds: base.kinds,
            length: time.or(options.rounds.map(Length::Rounds)).unwrap_or(base.length),
            lease: Duration::from_secs(options.lease_seconds),
            bug: options.bug,
            recovery: Duration::from_secs(options.recovery),
        }
    }

    fn is_over(&self, rounds: usize, elapsed: Duration) -> bool {
        match self.length {
            Length::Rounds(each) => rounds >= usize::from(each) * self.steps.len(),
            Length::Time(time) => elapsed >= time,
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
    let cluster = without_panic(WriterCluster::launch(plan.lease, plan.bug, &Kind::ALL.map(Kind::name))).await?;
    let mut summary = Summary::new(plan.seed, plan.lease);
    let outcome = without_panic(rounds(plan, &cluster, &mut summary)).await;
    summary.broken = outcome.err().map(|error| error.to_string());
    summary.violations.extend(check_appends(&cluster));
    summary.acknowledged = Kind::ALL.iter().map(|kind| cluster.acknowledgements(kind.name()).count()).sum();
    if summary.verdict() != Verdict::Passed
        && let Err(error) = without_panic(admin::describe(&cluster, &store)).await
    {
        println!("cannot list Pods and Nodes: {error}");
    }
    println!("\n{}", summary.text());
    std::fs::write(store.join("summary.json"), serde_json::to_vec_pretty(&summary)?)?;
    cluster.keep_logs(&store)?;
    Ok(summary)
}

fn check_appends(cluster: &WriterCluster) -> Vec<Violation> {
    let mut all = Vec::new();
    for kind in Kind::ALL {
        let found = cluster.check_appends(kind.name(), |seen, log| seen.check_overlap(log, kind.exclusion()));
        all.extend(found.into_iter().map(|it| violation(it.kind, format!("{}: {}", kind.name(), it.detail))));
    }
    all
}

/// Runs all rounds, or until the first violation. Every step has its turn before any is repeated.
async fn rounds(plan: &Plan, cluster: &WriterCluster, summary: &mut Summary) -> Harness<()> {
    Admin::new(cluster).create_writers().await?;
    let (mut random, start) = (StdRng::seed_from_u64(plan.seed), Instant::now());
    loop {
        let mut steps = plan.steps.clone();
        steps.shuffle(&mut random);
        for step in steps {
            let outcome = round(plan, cluster, step, &mut random, summary).await;
            outcome.map_err(|error| format!("{}: {error}", step.name()))?;
            let has_failed = !summary.violations.is_empty() || !check_appends(cluster).is_empty();
            if has_failed || plan.is_over(summary.rounds.len(), start.elapsed()) {
                return Ok(());
            }
        }
    }
}

/// Waits until all writers write, and none would be slow to restart.
async fn prepare(plan: &Plan, cluster: &WriterCluster) -> Harness<Vec<Running>> {
    let unfit = |why: String| format!("before it began, {why}");
    let writers = settle(cluster, plan.recovery).await?.map_err(unfit)?;
    let worn: Vec<&Running> = writers.iter().filter(|pod| pod.restarts >= MAX_RESTARTS).collect();
    Admin::new(cluster).replace_pods(&worn).await?;
    Ok(settle(cluster, plan.recovery).await?.map_err(unfit)?)
}

async fn round(
    plan: &Plan,
    cluster: &WriterCluster,
    step: Step,
    random: &mut StdRng,
    summary: &mut Summary,
) -> Harness<()> {
    let before = prepare(plan, cluster).await?;
    let targets = if step.needs_fenced_pod() { Kind::FENCED.as_slice() } else { plan.kinds.as_slice() };
    let target = targets[random.random_range(0..targets.len())];
    let host = before.iter().find(|pod| pod.kind == target).ok_or("the target does not run")?.host;
    let other = other_than(host, random);
    let (survivor, returns_late) = (other_than(other, random), random.random_bool(0.5));

    let start = Instant::now();
    Round { cluster, before: &before, kinds: &plan.kinds, host, other, survivor, returns_late }.run(step).await?;
    let mut after = settle(cluster, plan.recovery).await?;
    if after.is_ok() {
        sleep(STEADY).await;
        after = settle(cluster, plan.recovery).await?;
    }
    if let Err(why) = after {
        summary.violations.push(violation("no-recovery", format!("after {} ({host}), {why}", step.name())));
    }
    let restarted = before.iter().filter(|pod| pod.successor(cluster).is_some()).map(|pod| pod.kind.name()).collect();
    let record = Record { step: step.name(), host, seconds: start.elapsed().as_secs(), restarted };
    println!("{}", record.line());
    summary.rounds.push(record);
    Ok(())
}

fn other_than(host: &str, random: &mut StdRng) -> &'static str {
    let others: Vec<&'static str> = HOSTS.into_iter().filter(|other| *other != host).collect();
    others[random.random_range(0..others.len())]
}
