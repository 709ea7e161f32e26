//! `barque-jepsen maintenance`: containers are stopped, started, paused and removed by hand, and Docker's daemons are
//! restarted. Afterwards every workload must run exactly once, and its status must be true.

mod check;
mod node;
mod plan;
mod round;
mod workload;

use std::path::PathBuf;
use std::time::Duration;

use barque_chaos::history::Violation;
use clap::{Args, ValueEnum};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::Serialize;
use tokio::time::Instant;

use self::node::Node;
use self::plan::Fault;
use crate::failure::Harness;
use crate::verdict::Verdict;
use crate::writers::run::without_panic;

/// Options of `barque-jepsen maintenance`.
#[derive(Debug, Args)]
pub struct Options {
    /// Chooses the faults and their victims; a random one is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// No round begins after this time (s).
    #[arg(long, default_value_t = 270)]
    seconds: u64,
    /// Faults to choose from (default: all). Each comes once before any comes again.
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Where the verdict goes; a directory for this run is made in it.
    #[arg(long, default_value = "jepsen/store")]
    store: PathBuf,
}

#[derive(Debug, Default, Serialize)]
struct Summary {
    seed: u64,
    faults: Vec<Fault>,
    violations: Vec<Violation>,
    /// Why the run was aborted.
    broken: Option<String>,
}

async fn run(node: &mut Node, options: &Options, summary: &mut Summary) -> Harness<()> {
    if let Some(problem) = node.settle(&[]).await?.first() {
        return Err(format!("before any fault, {}", problem.detail).into());
    }
    let faults = if options.faults.is_empty() { Fault::value_variants() } else { options.faults.as_slice() };
    let mut random = StdRng::seed_from_u64(summary.seed);
    let end = Instant::now() + Duration::from_secs(options.seconds);
    loop {
        for drawn in plan::draw(&mut random, faults) {
            summary.faults.push(drawn.fault);
            summary.violations = round::play(node, &drawn).await?;
            if !summary.violations.is_empty() || Instant::now() >= end {
                return Ok(());
            }
        }
    }
}

/// Runs the command.
pub async fn execute(options: &Options) -> Harness<Verdict> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let store = crate::report::directory(&options.store, seed)?;
    println!("seed {seed}; {}", store.display());
    let mut node = without_panic(Node::launch()).await?;
    let mut summary = Summary { seed, ..Summary::default() };
    let outcome = without_panic(run(&mut node, options, &mut summary)).await;
    summary.broken = outcome.err().map(|error| error.to_string());
    node.hosts.keep_logs(&store)?;
    std::fs::write(store.join("summary.json"), serde_json::to_vec_pretty(&summary)?)?;
    std::fs::write(store.join("seen.json"), serde_json::to_vec_pretty(&node.seen)?)?;
    for Violation { kind, detail } in &summary.violations {
        println!("{kind}: {detail}");
    }
    if let Some(why) = &summary.broken {
        println!("aborted: {why}");
    }
    let verdict = Verdict::of(&summary.violations, summary.broken.is_none());
    println!("{} rounds: {}", summary.faults.len(), verdict.headline());
    Ok(verdict)
}
