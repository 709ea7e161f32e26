//! Many seeds, each in a system of its own; what fails is repeated with ever
//! fewer faults.

use std::collections::BTreeSet;
use std::fmt;
use std::io::Write as _;
use std::ops::Range;

use clap::ValueEnum;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::bugs::Bug;
use crate::faults::Fault;
use crate::run::{Plan, Report};
use crate::systems::{self, Failure};
use crate::{Options, unique};

/// What a run is told.
pub const PLAN: &str = "BARQUE_SIMULATION_PLAN";
/// Repetitions that the search for the faults that matter may take.
const REPETITIONS: u32 = 60;
/// Lines of the trace that are shown of a run that failed.
const LINES: usize = 40;
/// What came of many runs is told after each so many: they may be broken off.
const NEWS: u64 = 100;
const UNARMED: &str = "the masters have no bugs to switch on: build with `--features barque/faults`";

/// Reads `20` or `100..200`.
pub fn seeds(text: &str) -> Result<Range<u64>, Failure> {
    let range = match text.split_once("..") {
        Some((from, to)) => from.parse().ok().zip(to.parse().ok()).map(|(from, to)| from..to),
        None => text.parse().ok().map(|count: u64| 1..count.saturating_add(1)),
    };
    range.filter(|range| !range.is_empty()).ok_or_else(|| format!("{text:?} is no range of seeds").into())
}

fn plan(options: &Options, seed: u64, bug: Option<Bug>) -> Plan {
    let mut plan = Plan::draw(seed, options.masters, options.seconds * 1000, options.mode);
    plan.bug = bug;
    plan.workloads = options.workloads;
    plan
}

/// Runs a plan in a simulated system of its own.
async fn simulate(plan: &Plan, processor: usize) -> Result<Report, Failure> {
    launch((PLAN, serde_json::to_string(plan)?), plan.seed, plan.bug, processor).await
}

/// Starts a simulated system that finds its `plan` in an environment variable.
pub async fn launch(
    plan: (&'static str, String),
    seed: u64,
    bug: Option<Bug>,
    processor: usize,
) -> Result<Report, Failure> {
    let lying = if bug == Some(Bug::LyingDisks) { "yes" } else { "" };
    let in_masters = bug.and_then(Bug::in_masters).map_or("", barque_faults::Bug::name);
    let settings =
        [plan, ("BARQUE_SIMULATION_LYING_DISKS", lying.to_owned()), (barque_faults::BUGS, in_masters.to_owned())];
    let settings = settings.into_iter().filter(|(_, value)| !value.is_empty());
    Ok(match systems::run(seed, processor, settings).await? {
        Ok(report) => serde_json::from_slice(&report)?,
        Err((kind, detail)) => Report { violations: vec![(kind.to_owned(), detail)], ..Report::default() },
    })
}

/// What all runs came to.
#[derive(Default)]
struct Sum {
    runs: u64,
    failed: Vec<u64>,
    simulated: u64,
    operations: usize,
    answered: usize,
    undecided: usize,
    faults: usize,
    terms: usize,
    entries: usize,
}

impl Sum {
    fn add(&mut self, plan: &Plan, report: &Report) {
        self.runs += 1;
        self.simulated += report.simulated;
        self.operations += report.operations;
        self.answered += report.answered;
        self.undecided += report.undecided;
        self.faults += plan.faults.len();
        self.terms += report.terms;
        self.entries += report.entries;
        if !report.violations.is_empty() {
            self.failed.push(plan.seed);
        }
        if self.runs.is_multiple_of(NEWS) {
            println!("so far: {self}");
        }
    }
}

impl fmt::Display for Sum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let usage = getrusage(UsageWho::RUSAGE_CHILDREN).map(|usage| usage.user_time() + usage.system_time());
        let cpu = usage.map_or(0, |time| time.num_milliseconds()).max(1) as f64 / 60_000.0;
        let hours = self.simulated as f64 / 3_600_000.0;
        write!(
            f,
            "{} runs, {} failed; {hours:.2} simulated hours in {cpu:.1} minutes of CPU, {:.2} per minute; {} faults, \
             {} calls ({} answered), {} terms, {} log entries; linearizability undecided for {} registers",
            self.runs,
            self.failed.len(),
            hours / cpu,
            self.faults,
            self.operations,
            self.answered,
            self.terms,
            self.entries,
            self.undecided
        )?;
        if self.failed.is_empty() { Ok(()) } else { write!(f, "\nfailed: {:?}", self.failed) }
    }
}

/// Checks that the bug can be planted, and makes the directory for traces.
pub fn prepare(options: &Options) -> Result<(), Failure> {
    if options.bug.is_some_and(|bug| !bug.is_possible()) {
        return Err(UNARMED.into());
    }
    if let Some(traces) = &options.traces {
        std::fs::create_dir_all(traces)?;
    }
    Ok(())
}

/// Runs all seeds; whether they were all well.
pub fn run(options: &Options) -> Result<bool, Failure> {
    prepare(options)?;
    let sum = Mutex::new(Sum::default());
    systems::work(options.jobs, seeds(&options.seeds)?, async |seed, processor| {
        let mut plan = plan(options, seed, options.bug);
        let trace = |end: &str| options.traces.as_ref().map(|directory| directory.join(format!("{seed}{end}.txt")));
        plan.trace = trace("");
        let mut report = simulate(&plan, processor).await?;
        if options.twice {
            plan.trace = trace("-again");
            let again = simulate(&plan, processor).await?;
            if again.trace != report.trace {
                let detail = format!("the trace is {:016x}, and then {:016x}", report.trace, again.trace);
                report.violations.push(("not-repeatable".to_owned(), detail));
            }
        }
        sum.lock().add(&plan, &report);
        if let Some((kind, _)) = report.violations.first() {
            eprintln!("seed {seed}: {kind}; looking for the faults that matter");
            plan.trace = None;
            let (faults, runs) = systems::shrink(&plan.faults, REPETITIONS, async |faults| {
                let again = simulate(&Plan { faults, ..plan.clone() }, processor).await?;
                Ok(again.violations.iter().any(|(other, _)| other == kind))
            })
            .await?;
            tell(seed, &plan, &report, &faults, runs);
        }
        Ok(())
    })?;
    let sum = sum.into_inner();
    println!("{sum}");
    Ok(sum.failed.is_empty())
}

async fn simulate_seed(
    options: &Options,
    is_unique: bool,
    seed: u64,
    bug: Option<Bug>,
    processor: usize,
) -> Result<Report, Failure> {
    if is_unique {
        unique::Plan::draw(options, seed, bug).simulate(processor).await
    } else {
        simulate(&plan(options, seed, bug), processor).await
    }
}

/// Plants each bug and runs seeds until it is caught; whether all were.
pub fn catch_bugs(options: &Options) -> Result<bool, Failure> {
    let seeds = seeds(&options.seeds)?;
    let escaped = Mutex::new(false);
    let is_wanted = |bug: &Bug| bug.is_possible() && (!options.unique || bug.breaks_uniqueness());
    let possible: Vec<Bug> = Bug::value_variants().iter().copied().filter(is_wanted).collect();
    if possible.is_empty() {
        return Err(UNARMED.into());
    }
    // Where nothing works, every bug would seem to be caught.
    let modes: BTreeSet<bool> = possible.iter().map(|bug| bug.breaks_uniqueness()).collect();
    systems::work(options.jobs, modes, async |is_unique, processor| {
        let seed = seeds.start;
        let report = simulate_seed(options, is_unique, seed, None, processor).await?;
        match report.violations.first() {
            Some((kind, detail)) => Err(format!("seed {seed} fails without any bug: {kind}: {detail}").into()),
            None => Ok(()),
        }
    })?;
    systems::work(options.jobs, possible, async |bug, processor| {
        let (name, begun) = (format!("{bug:?}"), Instant::now());
        for seed in seeds.clone() {
            let is_unique = bug.breaks_uniqueness();
            let report = simulate_seed(options, is_unique, seed, Some(bug), processor).await?;
            let found = report.violations.iter().find(|(kind, _)| !is_unique || kind == unique::TWO_WRITERS);
            if let Some((kind, detail)) = found {
                let (after, what) = (begun.elapsed().as_secs(), detail.lines().next().unwrap_or_default());
                println!("caught   {name:<18} with seed {seed}, after {after} s: {kind}: {what}");
                return Ok(());
            }
        }
        println!("ESCAPED  {name}");
        *escaped.lock() = true;
        Ok(())
    })?;
    Ok(!escaped.into_inner())
}

fn tell(seed: u64, plan: &Plan, report: &Report, faults: &[Fault], runs: u32) {
    let mut out = std::io::stdout().lock();
    let mut line = |text: String| {
        let _ = writeln!(out, "{text}");
    };
    line(format!("seed {seed} failed"));
    for (kind, detail) in &report.violations {
        line(format!("  {kind}: {detail}"));
    }
    line(format!("  of {} faults, {} are needed ({runs} repetitions):", plan.faults.len(), faults.len()));
    for fault in faults {
        line(format!("  {fault}"));
    }
    let last = report.lines.iter().rposition(|line| !line.contains("VIOLATION")).unwrap_or(0);
    for text in &report.lines[last.saturating_sub(LINES)..report.lines.len().min(last + 1)] {
        line(format!("    {text}"));
    }
}
