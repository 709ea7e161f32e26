//! Tests the masters on the networks of the real world: behind firewalls that block calls in one direction
//! ([`firewall`]), and on slow links ([`bandwidth`]). [`transfer`] measures what a leadership transfer costs writers.
//!
//! Each case has a simulated system of its own, so its durations do not depend on the machine, and its failure
//! hides no other.

mod bandwidth;
mod firewall;
mod harness;
mod patterns;
mod transfer;

use std::fmt;
use std::fs::File;
use std::path::PathBuf;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use self::harness::{Harness, Topology};
use self::patterns::Pattern;
use crate::disk::Disk;
use crate::judge::Judge;
use crate::systems::{self, Failure};
use crate::{Options, batch};

/// The environment variable that holds a run's [`Plan`].
pub const PLAN: &str = "BARQUE_SIMULATION_LINKS";

#[derive(Debug, Serialize, Deserialize)]
enum Case {
    Blocked(Pattern),
    Learner,
    LargestWrite { is_forwarded: bool },
    Snapshot,
    Transfer,
}

impl Case {
    fn all(seed: u64) -> Vec<Self> {
        let others = [
            Self::Learner,
            Self::LargestWrite { is_forwarded: false },
            Self::LargestWrite { is_forwarded: true },
            Self::Snapshot,
            Self::Transfer,
        ];
        patterns::all(seed).into_iter().map(Self::Blocked).chain(others).collect()
    }

    fn topology(&self) -> Topology {
        match self {
            Self::Blocked(pattern) => pattern.topology,
            Self::Learner => Topology::OneAndSpare,
            Self::LargestWrite { .. } | Self::Snapshot | Self::Transfer => Topology::Three,
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blocked(pattern) => write!(f, "{pattern}"),
            Self::Learner => f.write_str("learner"),
            Self::LargestWrite { is_forwarded: false } => f.write_str("bandwidth: write through the leader"),
            Self::LargestWrite { is_forwarded: true } => f.write_str("bandwidth: write through a follower"),
            Self::Snapshot => f.write_str("bandwidth: snapshot"),
            Self::Transfer => f.write_str("transfer"),
        }
    }
}

/// One case under one seed.
#[derive(Debug, Serialize, Deserialize)]
pub struct Plan {
    seed: u64,
    case: Case,
    trace: Option<PathBuf>,
}

/// What came of a [`Plan`].
#[derive(Serialize, Deserialize)]
pub struct Outcome {
    /// What was measured, for people.
    summary: String,
    /// Kind and detail.
    violations: Vec<(String, String)>,
}

/// Runs a plan inside the simulated system. The masters' disks are under `root`.
pub async fn execute(plan: Plan, root: PathBuf) -> Outcome {
    let judge = Judge::new(plan.trace.as_ref().map(|path| File::create(path).expect("a file for the trace")));
    let targets = Targets::new().with_target("barque_raft", LevelFilter::TRACE);
    tracing_subscriber::registry().with(judge.clone().with_filter(targets)).init();
    let harness = Harness::start(plan.case.topology(), plan.seed, &Disk::new(root, plan.seed), judge.clone()).await;
    let summary = match &plan.case {
        Case::Blocked(pattern) => firewall::blocked_calls(&harness, pattern).await,
        Case::Learner => firewall::blocked_learner(&harness).await,
        Case::LargestWrite { is_forwarded } => bandwidth::largest_write(&harness, *is_forwarded).await,
        Case::Snapshot => bandwidth::snapshot(&harness).await,
        Case::Transfer => transfer::under_load(&harness).await,
    };
    let (violations, _) = judge.verdict();
    Outcome { summary, violations: violations.into_iter().map(|found| (found.kind.to_owned(), found.detail)).collect() }
}

async fn simulate(plan: &Plan, processor: usize) -> Result<Outcome, Failure> {
    let settings = [(PLAN, serde_json::to_string(plan)?)];
    Ok(match systems::run(plan.seed, processor, settings).await? {
        Ok(printed) => serde_json::from_slice(&printed)?,
        Err((kind, detail)) => Outcome { summary: "no result".to_owned(), violations: vec![(kind.to_owned(), detail)] },
    })
}

/// Runs the selected cases under all seeds, and returns whether none failed.
pub fn run(options: &Options) -> Result<bool, Failure> {
    batch::prepare(options)?;
    let prefix = options.links.as_deref().unwrap_or_default();
    let mut plans = Vec::new();
    for seed in batch::seeds(&options.seeds)? {
        for case in Case::all(seed).into_iter().filter(|case| case.to_string().starts_with(prefix)) {
            let name = case.to_string().replace(':', "").replace(' ', "_").replace('>', "-");
            let trace = options.traces.as_ref().map(|directory| directory.join(format!("{seed}-{name}.txt")));
            plans.push(Plan { seed, case, trace });
        }
    }
    if plans.is_empty() {
        return Err(format!("no case has a name that begins with {prefix:?}").into());
    }
    let (count, failed) = (plans.len(), Mutex::new(Vec::<String>::new()));
    systems::work(options.jobs, plans, async |plan: Plan, processor: usize| {
        let outcome = simulate(&plan, processor).await?;
        let name = format!("{} (seed {})", plan.case, plan.seed);
        let verdict = if outcome.violations.is_empty() { "ok" } else { "FAILED" };
        println!("{verdict:<7} {name}: {}", outcome.summary);
        for (kind, detail) in &outcome.violations {
            println!("          {kind}: {detail}");
        }
        if !outcome.violations.is_empty() {
            failed.lock().push(name);
        }
        Ok(())
    })?;
    let failed = failed.into_inner();
    println!("{count} cases, {} failed", failed.len());
    for name in &failed {
        println!("  {name}");
    }
    Ok(failed.is_empty())
}
