//! `barque-jepsen game-day`: an administrator's operations overlap on hosts with systemd, the power fails in the
//! middle of them, and backups from any moment are restored.

mod disaster;
mod observers;
mod operations;
mod plan;
mod repair;
mod site;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use barque_history::Violation;
use clap::Args;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use self::disaster::Backups;
use self::observers::{NODE_GRACE, Observers};
use self::plan::{Fault, Operation, Round};
use self::site::{NODES, Site};
use crate::cluster::Harness;
use crate::site::run::without_panic;
use crate::verdict::{Verdict, violation};

/// How long a master is without power.
const MASTER_OUTAGE: Duration = Duration::from_secs(15);
/// Long enough for the status to be checked.
const NODE_OUTAGE: Duration = NODE_GRACE.saturating_add(Duration::from_secs(8));

/// Options of `barque-jepsen game-day`.
#[derive(Debug, Args)]
pub struct Options {
    /// Chooses the pairs of operations, the faults and their times; a random one is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// The operations in their order, two for each round (default: all, shuffled).
    #[arg(long, value_enum, value_delimiter = ',')]
    operations: Vec<Operation>,
    /// The fault of each round (default: two power cuts and three disasters).
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<Fault>,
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
    violations: Vec<Violation>,
    /// Why the run was aborted.
    broken: Option<String>,
}

async fn cut_power(site: &Site, round: &Round, command_host: &'static str) -> Harness<()> {
    let leader = {
        let state = site.state();
        state.leader.as_ref().and_then(|name| state.host_of(name))
    };
    let (host, outage) = match round.fault {
        Fault::CutNode => (NODES[round.choice % NODES.len()], NODE_OUTAGE),
        Fault::CutLeader => (leader.unwrap_or(command_host), MASTER_OUTAGE),
        _ => (command_host, MASTER_OUTAGE),
    };
    let name = site.state().machines[host].name.clone();
    site.power_off(host)?;
    sleep(outage).await;
    // Unless it was lost for good meanwhile.
    let is_wanted = NODES.contains(&host) || (name.is_some() && site.state().machines[host].name == name);
    if is_wanted { site.power_on(host) } else { Ok(()) }
}

async fn play(site: &Site, round: &Round, observers: &Observers, backups: &mut Backups) -> Harness<[&'static str; 2]> {
    let admin = |offset: usize| site.admin(round.choice + offset).ok_or("no master is up");
    let (first_host, second_host) = (admin(0)?, admin(2)?);
    let [mut first, mut second] = ["interrupted"; 2];
    let operate = async |index: usize, host: &str, delay: Duration, outcome: &mut &'static str| {
        sleep(delay).await;
        let result = operations::carry_out(site, round.operations[index], host, round.choice).await;
        *outcome = if result.is_ok() { "done" } else { "failed" };
    };
    let work = async {
        let backup = async {
            sleep(round.backup_at).await;
            let _ = site.run(second_host, "barque cluster backup now").await;
        };
        tokio::join!(
            operate(0, first_host, Duration::ZERO, &mut first),
            operate(1, second_host, round.second_at, &mut second),
            backup
        );
    };
    if round.fault.is_disaster() {
        let _ = tokio::time::timeout(round.fault_at, work).await;
        disaster::strike(site, round, observers, backups).await?;
    } else {
        let fault = async {
            sleep(round.fault_at).await;
            cut_power(site, round, first_host).await
        };
        tokio::join!(work, fault).1?;
    }
    Ok([first, second])
}

/// Repairs and checks the cluster after so many rounds. False after a violation.
async fn settle(site: &Site, observers: &Observers, rounds: usize, cancels: bool) -> Harness<bool> {
    let found = match repair::repair(site, cancels).await? {
        Some(problems) => vec![violation("no-recovery", format!("no named command ends this: {problems}"))],
        None => repair::check(site, observers, rounds).await?,
    };
    let mut seen = observers.seen();
    seen.violations.extend(found);
    Ok(seen.violations.is_empty())
}

async fn run(site: &Site, rounds: Vec<Round>, observers: &Observers, summary: &mut Summary) -> Harness<()> {
    let mut backups = Backups::default();
    let mut is_well = settle(site, observers, 0, false).await?;
    for round in rounds {
        if !is_well {
            break;
        }
        let start = Instant::now();
        site.note(&format!("=== {round:?}"));
        let outcomes = play(site, &round, observers, &mut backups).await?;
        is_well = settle(site, observers, summary.rounds.len() + 1, round.cancels).await?;
        let seconds = start.elapsed().as_secs();
        println!("{:?} {outcomes:?}, {:?} after {:.0?}: {seconds} s", round.operations, round.fault, round.fault_at);
        summary.rounds.push(Record { round, outcomes, seconds });
    }
    Ok(())
}

/// Runs the command.
pub async fn execute(options: &Options) -> Harness<Verdict> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let rounds = plan::draw(&mut StdRng::seed_from_u64(seed), &options.operations, &options.faults);
    let store = crate::report::directory(&options.store, seed)?;
    println!("seed {seed}; {}", store.display());
    let site = Arc::new(without_panic(Site::boot(&store.join("commands.log"))).await?);
    let mut summary = Summary { seed, ..Summary::default() };
    let mut outcome = without_panic(operations::set_up(&site)).await;
    if outcome.is_ok() {
        let observers = Observers::start(&site);
        outcome = without_panic(run(&site, rounds, &observers, &mut summary)).await;
        let mut seen = observers.seen();
        (summary.acknowledged, summary.statuses) = (seen.acknowledged, seen.statuses);
        summary.violations = std::mem::take(&mut seen.violations);
    }
    summary.broken = outcome.err().map(|error| error.to_string());
    site.keep_journals(&store).await?;
    std::fs::write(store.join("summary.json"), serde_json::to_vec_pretty(&summary)?)?;
    for Violation { kind, detail } in &summary.violations {
        println!("{kind}: {detail}");
    }
    if let Some(why) = &summary.broken {
        println!("aborted: {why}");
    }
    let verdict =
        Verdict::of(&summary.violations, summary.broken.is_none() && summary.acknowledged > 0 && summary.statuses > 0);
    println!(
        "{} acknowledged writes, {} statuses checked: {}",
        summary.acknowledged,
        summary.statuses,
        verdict.headline()
    );
    Ok(verdict)
}
