//! Checks that a Pod that must be unique never runs twice, whatever an honest
//! administrator and the faults do to the cluster, in random order.
//!
//! The pipeline, controllers, scheduler, session server and the agent's `Member` and
//! `Session` are real. The store ([`store`]), the container runtime ([`runtime`]) and the
//! node's side of the fencing lease ([`lease`]) are models: Raft would take too much CPU
//! time for runs of several minutes, and the runtime has to be the ground truth.

mod admin;
mod cluster;
mod control_plane;
mod engine;
mod host;
mod lease;
mod operations;
mod oracle;
mod runtime;
pub mod store;
mod workloads;

use std::fs::File;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use self::cluster::Cluster;
use self::operations::Operation;
pub use self::oracle::TWO_WRITERS;
use crate::bugs::Bug;
use crate::judge::Judge;
use crate::run::Report;
use crate::systems::{self, Failure};
use crate::{Options, batch};

/// The environment variable that holds a run's [`Plan`].
pub const PLAN: &str = "BARQUE_SIMULATION_UNIQUE";
/// Runs last so many times `--seconds`: a single failover takes most of a minute.
const LENGTH_FACTOR: u64 = 3;
/// Runs that the search for the operations that matter may take.
const MAX_SHRINK_RUNS: u32 = 30;
/// Lines of the trace that are printed for a failed run.
const TRACE_LINES: usize = 40;

/// What one run does.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[allow(clippy::unsafe_derive_deserialize, reason = "the unsafe code is inside `select!`")]
pub struct Plan {
    seed: u64,
    operations: Vec<Operation>,
    bug: Option<Bug>,
    trace: Option<PathBuf>,
}

impl Plan {
    /// The plan of a seed.
    pub fn draw(options: &Options, seed: u64, bug: Option<Bug>) -> Self {
        Self { seed, operations: operations::draw(seed, options.seconds * LENGTH_FACTOR), bug, trace: None }
    }

    /// Runs it in a simulated system of its own.
    pub async fn simulate(&self, processor: usize) -> Result<Report, Failure> {
        batch::launch((PLAN, serde_json::to_string(self)?), self.seed, self.bug, processor).await
    }

    /// Runs it inside the simulated system. The nodes' disks are under `root`.
    pub async fn execute(self, root: &Path) -> Report {
        let judge = Judge::new(self.trace.map(|path| File::create(path).expect("a file for the trace")));
        let targets = Targets::new().with_target("barque", LevelFilter::INFO);
        tracing_subscriber::registry().with(judge.clone().with_filter(targets)).init();

        let cluster = Cluster::bootstrap(root, judge.clone()).await;
        tokio::select! {
            biased;
            violation = cluster.run_hosts() => judge.accuse(TWO_WRITERS, violation),
            () = cluster.run_operations(&self.operations) => {}
        }
        let (violations, trace) = judge.verdict();
        Report {
            lines: if violations.is_empty() { Vec::new() } else { judge.last_lines() },
            violations: violations.into_iter().map(|found| (found.kind.to_owned(), found.detail)).collect(),
            trace,
            simulated: judge.now() / 1_000_000,
            ..Report::default()
        }
    }
}

/// Runs all seeds; whether none failed.
pub fn run(options: &Options) -> Result<bool, Failure> {
    batch::prepare(options)?;
    let seeds = batch::seeds(&options.seeds)?;
    let (failed, simulated_ms) = (Mutex::new(Vec::new()), Mutex::new(0));
    systems::work(options.jobs, seeds.clone(), async |seed, processor| {
        let plan = Plan::draw(options, seed, options.bug);
        let traced = |suffix: &str| {
            let trace = options.traces.as_ref().map(|directory| directory.join(format!("{seed}{suffix}.txt")));
            Plan { trace, ..plan.clone() }
        };
        let mut report = traced("").simulate(processor).await?;
        if options.twice && traced("-again").simulate(processor).await?.trace != report.trace {
            report.violations.push(("not-repeatable".to_owned(), "the traces of two runs differ".to_owned()));
        }
        *simulated_ms.lock() += report.simulated;
        if !report.violations.is_empty() {
            failed.lock().push(seed);
            explain(&plan, &report, processor).await?;
        }
        Ok(())
    })?;
    let (failed, minutes) = (failed.into_inner(), simulated_ms.into_inner() / 60_000);
    println!("{} runs, {} failed; {minutes} simulated minutes", seeds.end - seeds.start, failed.len());
    if !failed.is_empty() {
        println!("failed: {failed:?}");
    }
    Ok(failed.is_empty())
}

/// Prints a failure. Unless its bug was planted, also finds the operations that cause it.
async fn explain(plan: &Plan, report: &Report, processor: usize) -> Result<(), Failure> {
    let mut lines = vec![format!("seed {} failed", plan.seed)];
    lines.extend(report.violations.iter().map(|(kind, detail)| format!("  {kind}: {detail}")));
    let end = &report.lines[report.lines.len().saturating_sub(TRACE_LINES)..];
    lines.extend(end.iter().map(|line| format!("    {line}")));
    println!("{}", lines.join("\n"));

    let Some((kind, _)) = report.violations.first().filter(|_| plan.bug.is_none()) else { return Ok(()) };
    let (needed, runs) = systems::shrink(&plan.operations, MAX_SHRINK_RUNS, async |operations| {
        let again = Plan { operations, ..plan.clone() }.simulate(processor).await?;
        Ok(again.violations.iter().any(|(other, _)| other == kind))
    })
    .await?;
    let (seed, all) = (plan.seed, plan.operations.len());
    println!("seed {seed}: of {all} operations, {} are needed ({runs} repetitions):", needed.len());
    for operation in needed {
        println!("  {operation}");
    }
    Ok(())
}
