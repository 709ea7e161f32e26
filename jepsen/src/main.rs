//! `barque-jepsen`: a cluster in network namespaces, clients that write down
//! what they see, faults, and a verdict.
#![allow(clippy::expect_used, reason = "a test harness: a failure here fails the run")]

mod bugs;
mod cluster;
mod containers;
mod coverage;
mod disk;
mod failure;
mod fencing;
mod game_day;
mod interruption;
mod lost_majority;
mod maintenance;
mod nemesis;
mod observed;
mod part;
mod partial;
mod plan;
mod porcupine;
mod readiness;
mod record;
mod report;
mod restore;
mod run;
mod scenario;
mod soak;
mod table;
mod unique;
mod verdict;
mod workload;
mod writers;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};

use crate::failure::Harness;
use crate::nemesis::Tempo;
use crate::plan::Plan;
use crate::scenario::Scenario;
use crate::verdict::Verdict;
use crate::workload::Workload;

/// Puts a cluster under faults and checks that it kept its promises.
///
/// Exit status: 0 no violation, 1 violations, 2 usage or setup error, 3 no verdict.
#[derive(Debug, Parser)]
#[command(version, args_conflicts_with_subcommands = true)]
struct Options {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    run: RunOptions,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Switches on one known bug after another and sees that it is caught.
    Bugs(bugs::Options),
    /// Injects faults into the host of a fenced Pod, and looks for two writers and lost appends.
    Fencing(fencing::Options),
    /// Overlaps an administrator's operations, cuts the power in the middle, and restores backups.
    GameDay(game_day::Options),
    /// Stops, starts, pauses and removes containers by hand, and restarts Docker and containerd.
    Maintenance(maintenance::Options),
    /// Makes machines half work, and checks that the status and its predictions are true.
    Partial(partial::Options),
    /// Runs the batches that docs/internals/correctness.md is about.
    Record(record::Options),
    /// Upgrades one cluster from the last release, and keeps it under deploys, maintenance and faults.
    Soak(soak::Options),
    /// Runs a writer of each unique kind under operations and faults, and looks for two writers and lost appends.
    Unique(unique::Options),
}

#[derive(Debug, clap::Args)]
struct RunOptions {
    /// How long faults are injected (s).
    #[arg(long, default_value_t = 120)]
    seconds: u64,
    /// Ends earlier, after so many faults.
    #[arg(long)]
    count: Option<usize>,
    /// Chooses the faults; a random one is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Masters.
    #[arg(long, default_value_t = 3)]
    masters: u64,
    /// How many of the masters are witnesses.
    #[arg(long, default_value_t = 0)]
    witnesses: u64,
    /// Simulated nodes; 0 leaves out agents and Pods.
    #[arg(long, default_value_t = 6)]
    nodes: u32,
    /// Nodes with real containers, if there is Docker.
    #[arg(long, default_value_t = 3)]
    docker_nodes: u32,
    /// Runs a mixed cluster: every second master and agent starts on this binary of the last release.
    #[arg(long, value_name = "PATH", value_parser = binary)]
    previous: Option<PathBuf>,
    /// Clients of each workload.
    #[arg(long, default_value_t = 4)]
    clients: usize,
    /// What clients do (default: all but `large`).
    #[arg(long, value_enum, value_delimiter = ',')]
    workloads: Vec<Workload>,
    /// Faults to choose from (default: all up to `restore`).
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<Scenario>,
    /// Mean time between the beginnings of two faults (ms).
    #[arg(long, default_value_t = 2500)]
    interval: u64,
    /// How long a fault lasts, from and to (ms).
    #[arg(long, value_delimiter = ',', num_args = 1, default_values_t = [500, 5000])]
    lasting: Vec<u64>,
    /// Where the verdict goes; a directory for this run is made in it.
    #[arg(long, default_value = "jepsen/store")]
    store: PathBuf,
    /// Fewer answered calls per second than this make the run void (default: 10,
    /// or 0 with a fault that judges availability itself). With 0, faults never wait
    /// for the call rate.
    #[arg(long)]
    least_rate: Option<u64>,
    /// Fewer faults than this make the run void (default: a quarter of those that fit
    /// into its length).
    #[arg(long)]
    least_faults: Option<usize>,
    /// Ends with the first violation.
    #[arg(long)]
    stop_at_once: bool,
    /// After the last fault every master must serve within this time (s).
    #[arg(long, default_value_t = 10)]
    recovery: u64,
}

/// The absolute path of an existing file.
fn binary(path: &str) -> Result<PathBuf, String> {
    let found = std::fs::canonicalize(path).ok().filter(|path| path.is_file());
    found.ok_or_else(|| "no such file; `make previous` builds the last release".to_owned())
}

impl RunOptions {
    fn plan(&self) -> Plan {
        let longest = self.lasting.last().copied().unwrap_or(self.lasting[0]);
        let least_rate =
            if self.faults.iter().any(|fault| fault.runs_alone()) { 0 } else { Plan::default().least_rate };
        Plan {
            seed: self.seed.unwrap_or_else(rand::random),
            time: Duration::from_secs(self.seconds),
            count: self.count,
            masters: self.masters,
            witnesses: self.witnesses,
            nodes: self.nodes,
            docker: self.docker_nodes,
            previous: self.previous.clone(),
            clients: self.clients,
            workloads: (!self.workloads.is_empty()).then(|| self.workloads.clone()),
            faults: (!self.faults.is_empty()).then(|| self.faults.clone()),
            tempo: Tempo {
                interval: Duration::from_millis(self.interval),
                shortest: Duration::from_millis(self.lasting[0]),
                longest: Duration::from_millis(longest),
                ..Tempo::default()
            },
            least_rate: self.least_rate.unwrap_or(least_rate),
            least_faults: self.least_faults,
            hasty: self.stop_at_once,
            recovery: Duration::from_secs(self.recovery),
            ..Plan::default()
        }
    }
}

async fn execute(options: Options) -> Harness<Verdict> {
    let of_all_runs = |passed: bool| if passed { Verdict::Passed } else { Verdict::Failed };
    match options.command {
        Some(Command::Bugs(bugs)) => return bugs::catch(&bugs).await.map(of_all_runs),
        Some(Command::Fencing(options)) => return fencing::execute(&options).await,
        Some(Command::GameDay(options)) => return game_day::execute(&options).await,
        Some(Command::Maintenance(options)) => return maintenance::execute(&options).await,
        Some(Command::Partial(options)) => return partial::execute(&options).await,
        Some(Command::Record(record)) => return record::keep(&record).await.map(of_all_runs),
        Some(Command::Soak(options)) => return soak::execute(&options).await,
        Some(Command::Unique(options)) => return unique::execute(&options).await,
        None => {}
    }
    let (summary, store) = run::recorded(&options.run.plan(), &options.run.store).await?;
    verdict::print(&summary, &store);
    Ok(summary.verdict)
}

#[tokio::main]
async fn main() -> ExitCode {
    // Whatever was made is removed, however the run ends.
    let interrupted = async {
        interruption::wait().await?;
        Err("interrupted".into())
    };
    let outcome = tokio::select! {
        outcome = execute(Options::parse()) => outcome,
        interrupted = interrupted => interrupted,
    };
    match outcome {
        Ok(verdict) => ExitCode::from(verdict.exit_status()),
        Err(error) => {
            eprintln!("barque-jepsen: {error}");
            ExitCode::from(2)
        }
    }
}
