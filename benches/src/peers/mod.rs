//! Barque, Kubernetes, Swarm and Nomad on three test hosts each, in what their users feel.
//! `benches/README.md` has the method.

mod api;
mod barque;
mod docker;
mod kubernetes;
mod markers;
mod nomad;
mod round;
mod swarm;
mod system;
mod table;
mod usage;

use std::path::PathBuf;

use clap::ValueEnum;
use futures::future::join_all;
use serde_json::json;

use self::round::{Contender, Part, Sample};
use self::system::Settings;
use self::table::Table;
use crate::report::Report;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Name {
    Barque,
    /// A second cluster of Barque, which shows the method's noise.
    BarqueAgain,
    /// Kubernetes with containerd and routed Pods, without DNS or Pod cgroups.
    Kubernetes,
    /// Swarm with all containers on an overlay network.
    SwarmOverlay,
    /// Swarm with the containers that start and idle on each host's own bridge.
    Swarm,
    Nomad,
    /// The engines alone, as a baseline.
    Docker,
}

impl Name {
    fn label(self) -> &'static str {
        match self {
            Self::Barque => "Barque",
            Self::BarqueAgain => "Barque again",
            Self::Kubernetes => "Kubernetes",
            Self::SwarmOverlay => "Swarm, overlay",
            Self::Swarm => "Swarm",
            Self::Nomad => "Nomad",
            Self::Docker => "Docker",
        }
    }

    async fn launch(self, settings: Settings, arguments: &Arguments) -> Result<Box<dyn Contender>, String> {
        match self {
            Self::Barque | Self::BarqueAgain => round::launch::<barque::Barque>(settings, arguments).await,
            Self::Kubernetes => round::launch::<kubernetes::Kubernetes>(settings, arguments).await,
            Self::SwarmOverlay => round::launch::<swarm::Swarm<true>>(settings, arguments).await,
            Self::Swarm => round::launch::<swarm::Swarm<false>>(settings, arguments).await,
            Self::Nomad => round::launch::<nomad::Nomad>(settings, arguments).await,
            Self::Docker => round::launch::<docker::Docker>(settings, arguments).await,
        }
    }
}

/// What to measure.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The systems.
    #[arg(long, value_delimiter = ',', default_value = "barque,kubernetes,swarm-overlay,swarm,nomad,docker")]
    systems: Vec<Name>,
    /// Their settings.
    #[arg(long, value_delimiter = ',', default_value = "defaults,tuned")]
    settings: Vec<Settings>,
    /// The measurements.
    #[arg(long, value_delimiter = ',', default_value = "one,update,many,idle,power-cut")]
    parts: Vec<Part>,
    /// How often; each round has new clusters.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// The containers that start at once, idle, and lose a host.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(3..=300))]
    containers: u16,
    /// Seconds over which idle CPU time is measured. Less than a minute misses some periodic work.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    idle_seconds: u64,
    /// Seconds after which a measurement is given up, and reported as over the limit.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    limit_seconds: u64,
    /// Nomad's program.
    #[arg(long, env = "NOMAD", default_value = "nomad")]
    nomad: PathBuf,
}

/// One round: all systems run, and take each step in turn, so that a drift of the machine's speed reaches all.
/// One that fails does not stop the others.
async fn measure(names: &[Name], settings: Settings, arguments: &Arguments) -> Vec<Result<Sample, String>> {
    let mut contenders = Vec::new();
    for name in names {
        contenders.push(name.launch(settings, arguments).await);
    }
    for step in round::steps(arguments) {
        let take = async |contender: &mut Result<Box<dyn Contender>, String>| {
            if let Ok(running) = contender
                && let Err(error) = running.take(step).await
            {
                *contender = Err(error);
            }
        };
        if step.is_simultaneous() {
            join_all(contenders.iter_mut().map(&take)).await;
        } else {
            for contender in &mut contenders {
                take(contender).await;
            }
        }
    }
    contenders.into_iter().map(|contender| contender.map(|it| it.finish())).collect()
}

/// Each round begins with another system.
pub async fn run(arguments: &Arguments, report: &mut Report) -> Result<(), String> {
    let (mut table, mut failures) = (Table::new(arguments), Vec::new());
    if arguments.systems.contains(&Name::Nomad) {
        report.add("nomad", json!(crate::environment::version(&arguments.nomad.to_string_lossy())));
    }
    if arguments.systems.contains(&Name::Kubernetes) {
        // A missing program fails its own column, and not the others.
        report.add("kubernetes", json!(kubernetes::versions().ok()));
    }
    for round in 1..=arguments.rounds {
        for (turn, &settings) in arguments.settings.iter().enumerate() {
            eprintln!("measuring {settings:?}, round {round} of {}", arguments.rounds);
            let mut names = arguments.systems.clone();
            // It has no settings.
            names.retain(|name| *name != Name::Docker || turn == 0);
            let first = usize::from(round - 1) % names.len().max(1);
            names.rotate_left(first);
            for (&name, result) in names.iter().zip(measure(&names, settings, arguments).await) {
                let settings = if name == Name::Docker { Settings::Defaults } else { settings };
                let column = format!("{}, {settings:?}", name.label()).to_lowercase();
                match result {
                    Ok(sample) => {
                        let record = json!({"system": column, "round": round, "sample": sample});
                        eprintln!("{record}");
                        report.add("peers", record);
                        table.add(name, settings, sample);
                    }
                    Err(error) => {
                        eprintln!("{column}, round {round}: {error}");
                        failures.push(format!("{column}, round {round}"));
                    }
                }
            }
        }
    }
    report.line(&table.to_string());
    if failures.is_empty() { Ok(()) } else { Err(format!("missing from the table: {}", failures.join("; "))) }
}
