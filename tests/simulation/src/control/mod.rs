//! Tests self-healing against a control: each seed runs with the optional automatic actions on, and with them off.
//!
//! Disk faults hit real Raft members ([`masters`]). Node faults take minutes to play out, so they hit the real
//! controllers and scheduler over an in-memory store ([`workload`]).

mod masters;
mod outcome;
mod workload;

use std::fs::File;
use std::path::PathBuf;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use self::masters::SlowDisks;
use self::outcome::{Expectation, Outcome, compare};
use self::workload::NodeFault;
use crate::judge::Judge;
use crate::systems::{self, Failure};
use crate::{Options, batch};

/// The environment variable that holds a run's [`Plan`].
pub const PLAN: &str = "BARQUE_SIMULATION_CONTROL";

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Case {
    Disks { slow: SlowDisks, sync_ms: u64 },
    Nodes { fault: NodeFault, replicas: usize },
}

impl Case {
    /// Six consecutive seeds have every fault.
    fn draw(seed: u64) -> (Self, Expectation) {
        let variant = (seed / 6 % 3) as usize;
        let nodes = |fault: NodeFault| Self::Nodes { fault, replicas: [2, 4, 3][variant] };
        match seed % 6 {
            1 => (Self::Disks { slow: SlowDisks::All, sync_ms: [2500, 5000, 3300][variant] }, Expectation::HoldsBack),
            2 => (nodes(NodeFault::BlockedZone), Expectation::HoldsBack),
            3 => (nodes(NodeFault::NewPodsExit), Expectation::Acts),
            4 => (nodes(NodeFault::NodeLost), Expectation::Helps),
            5 => (nodes(NodeFault::ZoneLost), Expectation::Helps),
            // Above 3 s the leader is unfit, and the control would transfer leadership too.
            _ => (Self::Disks { slow: SlowDisks::Leader, sync_ms: 2500 }, Expectation::Acts),
        }
    }
}

/// One of a seed's two runs.
#[derive(Debug, Serialize, Deserialize)]
pub struct Plan {
    seed: u64,
    case: Case,
    /// Whether the optional actions are on.
    acts: bool,
    trace: Option<PathBuf>,
}

/// Runs a plan inside the simulated system. The masters' disks are under `root`.
pub async fn execute(plan: Plan, root: PathBuf) -> Outcome {
    let judge = Judge::new(plan.trace.map(|path| File::create(path).expect("a file for the trace")));
    let targets = Targets::new().with_target("barque", LevelFilter::INFO);
    tracing_subscriber::registry().with(judge.clone().with_filter(targets)).init();
    let outcome = match plan.case {
        Case::Disks { slow, sync_ms } => masters::play(slow, sync_ms, plan.acts, plan.seed, root, &judge).await,
        Case::Nodes { fault, replicas } => workload::play(fault, replicas, plan.acts).await,
    };
    let (violations, _) = judge.verdict();
    assert!(violations.is_empty(), "{violations:?}");
    outcome
}

async fn simulate(plan: Plan, processor: usize) -> Result<Outcome, Failure> {
    let settings = [(PLAN, serde_json::to_string(&plan)?)];
    match systems::run(plan.seed, processor, settings).await? {
        Ok(printed) => Ok(serde_json::from_slice(&printed)?),
        Err((kind, detail)) => Err(format!("{plan:?} {kind}: {detail}").into()),
    }
}

/// Runs all seeds, and returns whether none failed.
pub fn run(options: &Options) -> Result<bool, Failure> {
    batch::prepare(options)?;
    let (seeds, failed) = (batch::seeds(&options.seeds)?, Mutex::new(0_u64));
    systems::work(options.jobs, seeds.clone(), async |seed: u64, processor: usize| {
        let (case, expectation) = Case::draw(seed);
        let plan = |acts: bool, name: &str| {
            let trace = options.traces.as_ref().map(|directory| directory.join(format!("{seed}-{name}.txt")));
            Plan { seed, case, acts, trace }
        };
        let on = simulate(plan(true, "on"), processor).await?;
        let off = simulate(plan(false, "off"), processor).await?;
        println!("seed {seed}: {case:?}\n  on:  {on}\n  off: {off}");
        let violations = compare(&on, &off, expectation);
        for violation in &violations {
            println!("  FAILED {}: {}", violation.kind, violation.detail);
        }
        *failed.lock() += u64::from(!violations.is_empty());
        Ok(())
    })?;
    let failed = failed.into_inner();
    println!("{} seeds, {failed} failed", seeds.end - seeds.start);
    Ok(failed == 0)
}
