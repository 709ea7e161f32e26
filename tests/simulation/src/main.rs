//! `barque-simulate`: a whole cluster in one process, under a seed.
//!
//! Masters are real: openraft, RocksDB, the flusher, snapshots, forwarding,
//! reads. What is not real is the operating system below them (`world.c`) and
//! the network between them ([`network`]): time, chance, threads, disks and
//! messages do what the seed says. So a seed that fails fails again, in the
//! same way, as often as one likes.
//!
//! In the same system, [`scenarios`] show what controllers and scheduler do,
//! hours of it in seconds, and [`changes`] what becomes of workloads that people
//! change again and again. [`unique`] checks that unique Pods never run twice, and
//! [`control`] that self-healing is no worse than doing nothing. [`survive`] checks predictions of a zone's loss.
//! [`links`] checks the masters behind firewalls and on slow links.

mod batch;
mod bugs;
mod cable;
mod changes;
mod clients;
mod cluster;
mod control;
mod disk;
mod faults;
mod judge;
mod links;
mod master;
mod network;
mod nodes;
mod office;
mod people;
mod play;
mod run;
mod scenarios;
mod survive;
mod systems;
mod unique;
mod uplink;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use crate::bugs::Bug;
use crate::disk::Disk;
use crate::faults::Mode;

/// Runs a whole cluster in one process, again and again, each time under
/// another seed, and checks that it keeps its promises.
#[derive(Debug, Parser)]
#[command(version)]
pub struct Options {
    /// Seeds: a number of them, or a range such as 100..200.
    #[arg(long, default_value = "20")]
    seeds: String,
    /// Runs at the same time (default: one for each processor).
    #[arg(long)]
    jobs: Option<usize>,
    /// How long faults are injected in each run (simulated seconds).
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Masters.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(2..=9))]
    masters: u64,
    /// What runs are after.
    #[arg(long, value_enum, default_value_t = Mode::Safety)]
    mode: Mode,
    /// Writes the trace of each run into a directory.
    #[arg(long)]
    traces: Option<PathBuf>,
    /// Plants a bug, to see whether it is caught.
    #[arg(long, value_enum)]
    bug: Option<Bug>,
    /// Plants each bug in turn, and runs seeds until it is caught.
    #[arg(long, conflicts_with = "bug")]
    bugs: bool,
    /// Has masters do all the duties of a leader, for simulated nodes and
    /// people who run workloads on them.
    #[arg(long)]
    workloads: bool,
    /// Runs each seed twice and compares.
    #[arg(long)]
    twice: bool,
    /// Changes workloads at random instead, and compares what becomes of them
    /// with new ones.
    #[arg(long)]
    changes: bool,
    /// Checks instead that unique Pods never run twice, under random operations
    /// and faults for three times `--seconds`.
    #[arg(long, conflicts_with_all = ["changes", "scenarios", "workloads"])]
    unique: bool,
    /// Runs each seed with the optional automatic actions on and off instead, and
    /// fails if "on" serves less or never comes to rest.
    #[arg(long, conflicts_with_all = [
        "bug", "bugs", "changes", "masters", "mode", "scenarios", "seconds", "twice", "unique", "workloads",
    ])]
    control: bool,
    /// Kills a zone instead, and compares what still runs with the prediction of
    /// `barque cluster survive`.
    #[arg(long, conflicts_with_all = [
        "bug", "bugs", "changes", "control", "masters", "mode", "scenarios", "seconds", "traces", "twice", "unique",
        "workloads",
    ])]
    survive: bool,
    /// Checks the masters behind firewalls and on slow links instead. Each seed
    /// runs all cases, or those whose names begin with PREFIX.
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = "", conflicts_with_all = [
        "bug", "bugs", "changes", "control", "masters", "mode", "scenarios", "seconds", "survive", "twice", "unique",
        "workloads",
    ])]
    links: Option<String>,
    /// Plays the scenarios of a directory instead, or one, and compares what
    /// happens with the timeline beside it.
    #[arg(long)]
    scenarios: Option<PathBuf>,
    /// Plays each scenario under so many hardships only, the next one under others.
    #[arg(long, requires = "scenarios")]
    hardships: Option<usize>,
    /// Writes down what happens in scenarios, for the next time.
    #[arg(long, requires = "scenarios")]
    accept: bool,
}

fn main() -> ExitCode {
    if let Some(part) = std::env::var_os(scenarios::PART) {
        // Inside the simulated system.
        return scenarios::play(part.to_str().expect("text"));
    }
    if let Some(plan) = std::env::var_os(unique::PLAN) {
        let plan: unique::Plan = serde_json::from_str(plan.to_str().expect("text")).expect("a plan");
        report_and_exit(plan.execute(&root()));
    }
    if let Some(plan) = std::env::var_os(control::PLAN) {
        let plan: control::Plan = serde_json::from_str(plan.to_str().expect("text")).expect("a plan");
        report_and_exit(control::execute(plan, root()));
    }
    if let Some(plan) = std::env::var_os(links::PLAN) {
        let plan: links::Plan = serde_json::from_str(plan.to_str().expect("text")).expect("a plan");
        report_and_exit(links::execute(plan, root()));
    }
    if let Ok(seed) = std::env::var(survive::SEED) {
        report_and_exit(survive::execute(seed.parse().expect("a seed")));
    }
    let Some(plan) = std::env::var_os(batch::PLAN) else {
        let options = Options::parse();
        let done = match &options.scenarios {
            Some(path) => scenarios::run(path, &options),
            None if options.changes => changes::run(&options),
            None if options.control => control::run(&options),
            None if options.links.is_some() => links::run(&options),
            None if options.survive => survive::run(&options),
            None if options.bugs => batch::catch_bugs(&options),
            None if options.unique || options.bug.is_some_and(Bug::breaks_uniqueness) => unique::run(&options),
            None => batch::run(&options),
        };
        return match done {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(error) => {
                eprintln!("barque-simulate: {error}");
                ExitCode::from(2)
            }
        };
    };
    // Inside the simulated system.
    let plan: run::Plan = serde_json::from_str(plan.to_str().expect("text")).expect("a plan");
    let disk = Disk::new(root(), plan.seed);
    report_and_exit(run::run(plan, disk))
}

/// Where the disks of this simulated system are.
fn root() -> PathBuf {
    PathBuf::from(std::env::var_os(systems::ROOT).expect("a directory"))
}

fn report_and_exit<R: serde::Serialize>(work: impl Future<Output = R>) -> ! {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let report = runtime.block_on(work);
    println!("{}", serde_json::to_string(&report).expect("a report"));
    // Masters still run; the simulated system ends without them.
    std::process::exit(0);
}
