//! `barque-jepsen game-day`: an administrator's operations overlap on hosts with systemd, the power fails in the
//! middle of them, and backups from any moment are restored.

mod accidents;
pub mod disaster;
pub mod fleet;
pub mod observers;
pub mod operations;
mod partial;
pub mod plan;
pub mod repair;

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_chaos::history::accidents::{Step, draw};
use barque_chaos::observer::{History, Observer, SUFFERING_LIMIT};
use clap::Args;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use self::disaster::Backups;
use self::fleet::{BUCKET_HOST, Fleet, NODES, Setup};
use self::observers::{NODE_GRACE, Observers, observe};
use self::plan::{Incident, Operation, Round};
use crate::failure::{Harness, violation};
use crate::observed::{Evidence, VERDICT_TIMEOUT, impact};
use crate::verdict::Verdict;
use crate::writers::run::without_panic;

/// How long a master is without power.
const MASTER_OUTAGE: Duration = Duration::from_secs(15);
/// Long enough for the status to be checked.
const NODE_OUTAGE: Duration = NODE_GRACE.saturating_add(Duration::from_secs(8));

/// Options of `barque-jepsen game-day`.
#[derive(Debug, Args)]
pub struct Options {
    /// Chooses the pairs of operations, the faults and their times, or the accidents; a random one is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// The operations in their order, two for each round (default: all, shuffled).
    #[arg(long, value_enum, value_delimiter = ',')]
    operations: Vec<Operation>,
    /// The fault of each round (default: two power cuts and three disasters).
    #[arg(long, value_parser = Incident::parser(), value_delimiter = ',')]
    faults: Vec<Incident>,
    /// Instead of the rounds, runs so many accidents to one claim (default: 12).
    #[arg(long, value_name = "N", num_args = 0..=1, default_missing_value = "12")]
    #[arg(conflicts_with_all = ["operations", "faults"])]
    accidents: Option<usize>,
    /// Runs these accidents, such as `write,back-up,abandon:1`. The number picks a machine or a backup.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["operations", "faults"])]
    steps: Vec<Step>,
    /// Where the verdict goes; a directory for this run is made in it.
    #[arg(long, default_value = "jepsen/store")]
    store: PathBuf,
}

/// A round that has been repaired.
#[derive(Debug, Serialize)]
struct Record {
    round: Round,
    /// Of each operation: `done`, `failed` (refused, or hit by the fault), or `interrupted` by a disaster.
    outcomes: [&'static str; 2],
    seconds: u64,
}

#[derive(Debug, Default, Serialize)]
struct Summary {
    seed: u64,
    rounds: Vec<Record>,
    acknowledged: usize,
    statuses: usize,
    evidence: Evidence,
    violations: Vec<Violation>,
    /// Why the run was aborted.
    broken: Option<String>,
}

async fn cut_power(fleet: &Fleet, round: &Round, command_host: &'static str) {
    let leader = {
        let state = fleet.state();
        state.leader.as_ref().and_then(|name| state.host_of(name))
    };
    let (host, outage) = match round.fault {
        Incident::CutNode => (NODES[round.choice % NODES.len()], NODE_OUTAGE),
        Incident::CutLeader => (leader.unwrap_or(command_host), MASTER_OUTAGE),
        _ => (command_host, MASTER_OUTAGE),
    };
    let name = fleet.state().machines[host].name.clone();
    fleet.power_off(host);
    sleep(outage).await;
    // Unless it was lost for good meanwhile.
    let is_wanted = NODES.contains(&host) || (name.is_some() && fleet.state().machines[host].name == name);
    if is_wanted {
        fleet.power_on(host);
    }
}

/// Returns early for a disaster, at the moment when that strikes.
async fn play(fleet: &Fleet, round: &Round, observer: &Observer) -> Harness<[&'static str; 2]> {
    let admin = |offset: usize| fleet.admin(round.choice + offset).ok_or("no master is up");
    let (first_host, second_host) = (admin(0)?, admin(2)?);
    let [mut first, mut second] = ["interrupted"; 2];
    let operate = async |index: usize, host: &str, delay: Duration, outcome: &mut &'static str| {
        sleep(delay).await;
        let result = operations::carry_out(fleet, round.operations[index], host, round.choice).await;
        *outcome = if result.is_ok() { "done" } else { "failed" };
    };
    let is_idle = Cell::new(false);
    let work = async {
        let backup = async {
            sleep(round.backup_at).await;
            let _ = fleet.run(second_host, "barque cluster backup now").await;
        };
        tokio::join!(
            operate(0, first_host, Duration::ZERO, &mut first),
            operate(1, second_host, round.second_at, &mut second),
            backup
        );
        is_idle.set(true);
    };
    if round.fault.is_disaster() {
        let _ = tokio::time::timeout(round.fault_at, work).await;
    } else {
        let fault = async {
            sleep(round.fault_at).await;
            if let Incident::Partial(fault) = round.fault {
                return partial::strike(fleet, observer, fault, round.choice, &is_idle).await;
            }
            cut_power(fleet, round, first_host).await;
            Ok(())
        };
        let ((), struck) = tokio::join!(work, fault);
        struck?;
    }
    Ok([first, second])
}

/// Repairs and checks the cluster after so many rounds. False after a violation.
async fn settle(
    fleet: &Fleet,
    observers: &Observers,
    observer: Observer,
    rounds: usize,
    cancels: bool,
) -> Harness<bool> {
    let found = match repair::repair(fleet, cancels).await? {
        Some(problems) => vec![violation("no-recovery", format!("no named command ends this: {problems}"))],
        None => repair::check(fleet, observers, rounds).await?,
    };
    // Whatever the observer suffers now, it suffers under a clean status.
    observer.until(VERDICT_TIMEOUT, |seen| seen.is_well(Duration::ZERO)).await;
    println!("observer: {}", impact(&observer, Duration::ZERO));
    observers.judge(fleet, observer);
    let mut seen = observers.seen();
    seen.violations.extend(found);
    Ok(seen.violations.is_empty())
}

async fn run(fleet: &Arc<Fleet>, rounds: Vec<Round>, observers: &Observers, summary: &mut Summary) -> Harness<()> {
    let mut backups = Backups::default();
    let mut is_well = settle(fleet, observers, observe(fleet), 0, false).await?;
    for round in rounds {
        if !is_well {
            break;
        }
        let start = Instant::now();
        fleet.site.note(&format!("=== {round:?}"));
        let mut observer = observe(fleet);
        observer.until(VERDICT_TIMEOUT, History::has_begun).await;
        let outcomes = play(fleet, &round, &observer).await?;
        if round.fault.is_disaster() {
            observers.judge(fleet, observer);
            disaster::strike(fleet, round.fault, round.choice, round.cancels, observers, &mut backups).await?;
            observer = observe(fleet);
        }
        is_well = settle(fleet, observers, observer, summary.rounds.len() + 1, round.cancels).await?;
        let seconds = start.elapsed().as_secs();
        println!("{:?} {outcomes:?}, {:?} after {:.0?}: {seconds} s", round.operations, round.fault, round.fault_at);
        summary.rounds.push(Record { round, outcomes, seconds });
    }
    if is_well {
        let observer = observe(fleet);
        observer.until(VERDICT_TIMEOUT, History::has_begun).await;
        partial::test_tolerance(fleet, &observer, &[], Some(SUFFERING_LIMIT)).await;
        observers.judge(fleet, observer);
    }
    Ok(())
}

/// Runs the command.
pub async fn execute(options: &Options) -> Harness<Verdict> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let store = crate::report::directory(&options.store, seed)?;
    println!("seed {seed}; {}", store.display());
    if !options.steps.is_empty() {
        return accidents::execute(seed, &options.steps, &store).await;
    }
    if let Some(count) = options.accidents {
        return accidents::execute(seed, &draw(seed, count), &store).await;
    }
    let rounds = plan::draw(&mut StdRng::seed_from_u64(seed), &options.operations, &options.faults);
    let data_disks = rounds.iter().any(|round| matches!(round.fault, Incident::Partial(fault) if fault.hits_disk()));
    let setup = Setup { data_disks, ..Setup::default() };
    let fleet = Arc::new(without_panic(Fleet::boot(&store.join("commands.log"), setup)).await?);
    let mut summary = Summary { seed, ..Summary::default() };
    let mut outcome = without_panic(operations::set_up(&fleet, "--disable ingress")).await;
    if outcome.is_ok() {
        let observers = Observers::start(&fleet);
        outcome = without_panic(run(&fleet, rounds, &observers, &mut summary)).await;
        let mut seen = observers.seen();
        (summary.acknowledged, summary.statuses) = (observers.writer.writes().total, seen.statuses);
        summary.evidence = std::mem::take(&mut seen.evidence);
        summary.violations = std::mem::take(&mut seen.violations);
    }
    summary.broken = outcome.err().map(|error| error.to_string());
    fleet.site.keep_journals(BUCKET_HOST, &store).await?;
    std::fs::write(store.join("summary.json"), serde_json::to_vec_pretty(&summary)?)?;
    for Violation { kind, detail } in &summary.violations {
        println!("{kind}: {detail}");
    }
    if let Some(why) = &summary.broken {
        println!("aborted: {why}");
    }
    let has_evidence = summary.evidence.report() && summary.acknowledged > 0 && summary.statuses > 0;
    let verdict = Verdict::of(&summary.violations, summary.broken.is_none() && has_evidence);
    println!(
        "{} acknowledged writes, {} statuses checked: {}",
        summary.acknowledged,
        summary.statuses,
        verdict.headline()
    );
    Ok(verdict)
}
