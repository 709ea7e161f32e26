//! `barque-jepsen partial`: machines half work, and an observer checks that the status and its predictions are true.

mod cluster;
mod faults;
pub mod plan;
mod round;
mod slow_sync;

use std::path::PathBuf;
use std::time::Duration;

use barque_chaos::history::Violation;
use barque_tests::wait::poll;
use clap::Args;
use serde::Serialize;

use self::cluster::{Cluster, PAUSE};
use self::faults::{Faults, Slowdown};
use self::plan::Partial;
use crate::failure::{Harness, violation};
use crate::observed::{Evidence, VERDICT_TIMEOUT, list, seconds};
use crate::verdict::Verdict;
use crate::writers::run::without_panic;

const RECOVERY_TIMEOUT: Duration = Duration::from_mins(2);
/// Findings about a node that has failed, and about replicas that are not spread, outlast the repair.
const CLEAN_TIMEOUT: Duration = Duration::from_mins(12);

/// Options of `barque-jepsen partial`.
#[derive(Debug, Args)]
pub struct Options {
    /// Chooses the faults, and whether they hit followers (0 to 5, 12 to 17, ...) or the leader.
    /// A random one is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// The fault of each round (default: one of a master, and one of a node).
    /// Faults joined by `+` hold at once, as in `all-slow-syncs+flap`.
    #[arg(long, value_parser = Faults::parse, value_delimiter = ',')]
    faults: Vec<Faults>,
    /// The seed chooses one round with a fault of all machines, or with two faults at once.
    #[arg(long, conflicts_with = "faults")]
    combined: bool,
    /// How long each sync takes under `all-slow-syncs`, in milliseconds.
    #[arg(long, default_value_t = 2500, value_parser = clap::value_parser!(u64).range(1..=5000))]
    sync_ms: u64,
    /// Masters. With fewer than five, none can fail beside a faulty one.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(3..=5))]
    masters: u8,
    /// Where the verdict goes; a directory for this run is made in it.
    #[arg(long, default_value = "jepsen/store")]
    store: PathBuf,
}

#[derive(Debug, Default, Serialize)]
struct Summary {
    seed: u64,
    faults: Vec<Faults>,
    evidence: Evidence,
    violations: Vec<Violation>,
    /// Why the run was aborted.
    broken: Option<String>,
}

async fn check_clean(cluster: &Cluster) -> Harness<()> {
    let status = cluster.check_whole().await?;
    list(&status, "problems").next().map_or(Ok(()), |problem| Err(format!("the status is not clean: {problem}").into()))
}

async fn run(
    cluster: &Cluster,
    faults: &[Faults],
    hits_leader: bool,
    sync_ms: u64,
    summary: &mut Summary,
) -> Harness<()> {
    cluster.deploy().await?;
    for fault in faults {
        let limit = if summary.faults.iter().any(|it| it.node.is_some()) { CLEAN_TIMEOUT } else { RECOVERY_TIMEOUT };
        poll(limit, PAUSE, || check_clean(cluster)).await?;
        summary.faults.push(*fault);
        let observer = cluster.observe()?;
        let played = without_panic(round::play(cluster, &observer, *fault, hits_leader, sync_ms)).await;
        if played.is_ok() {
            let healed = observer.history().now();
            match poll(RECOVERY_TIMEOUT, PAUSE, || cluster.check_whole()).await {
                Ok(_) => println!("  whole {} after the repair", seconds(observer.history().now().checked_sub(healed))),
                Err(why) => summary.violations.push(violation("no-recovery", why.to_string())),
            }
            if !observer.until(VERDICT_TIMEOUT, |seen| seen.is_well(healed)).await {
                summary.violations.push(violation("no-recovery", "the observer suffers after the repair".to_owned()));
            }
        }
        summary.violations.extend(summary.evidence.add(&observer.history()));
        summary.violations.extend(played?);
        if !summary.violations.is_empty() {
            break;
        }
    }
    Ok(())
}

/// Runs the command.
pub async fn execute(options: &Options) -> Harness<Verdict> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let (drawn, hits_leader) = Faults::draw(seed, options.combined);
    let faults = if options.faults.is_empty() { drawn.as_slice() } else { options.faults.as_slice() };
    let store = crate::report::directory(&options.store, seed)?;
    println!("seed {seed}; {}", store.display());
    let data_disks = faults.iter().any(|it| it.partial().any(Partial::hits_disk));
    let mut environment = Vec::new();
    if faults.iter().any(|it| it.slowdown == Some(Slowdown::Syncs)) {
        environment.push(slow_sync::build(&store).await?);
    }
    let cluster = without_panic(Cluster::launch(options.masters.into(), data_disks, environment)).await?;
    let mut summary = Summary { seed, ..Summary::default() };
    let outcome = without_panic(run(&cluster, faults, hits_leader, options.sync_ms, &mut summary)).await;
    summary.broken = outcome.err().map(|error| error.to_string());
    cluster.hosts.keep_logs(&store)?;
    std::fs::write(store.join("summary.json"), serde_json::to_vec_pretty(&summary)?)?;
    for Violation { kind, detail } in &summary.violations {
        println!("{kind}: {detail}");
    }
    if let Some(why) = &summary.broken {
        println!("aborted: {why}");
    }
    let verdict = Verdict::of(&summary.violations, summary.evidence.report() && summary.broken.is_none());
    println!("{}", verdict.headline());
    Ok(verdict)
}
