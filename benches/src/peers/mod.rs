//! Barque, Swarm and Nomad on the same three test hosts, in what their users feel. `benches/README.md` has the method.

mod barque;
mod docker;
mod markers;
mod nomad;
mod round;
mod swarm;
mod system;
mod table;
mod usage;

use std::path::PathBuf;

use clap::ValueEnum;
use serde_json::json;

use self::round::Part;
use self::system::Settings;
use self::table::Table;
use crate::report::Report;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Name {
    Barque,
    Swarm,
    Nomad,
    /// The engines alone, as a baseline.
    Docker,
}

/// What to measure.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The systems.
    #[arg(long, value_delimiter = ',', default_value = "barque,swarm,nomad,docker")]
    systems: Vec<Name>,
    /// Their settings.
    #[arg(long, value_delimiter = ',', default_value = "defaults,tuned")]
    settings: Vec<Settings>,
    /// The measurements.
    #[arg(long, value_delimiter = ',', default_value = "one,update,many,idle,power-cut")]
    parts: Vec<Part>,
    /// How often; each round has a new cluster.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// The containers that start at once, idle, and lose a host.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(3..=300))]
    containers: u16,
    /// Seconds over which idle CPU time is measured.
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..))]
    idle_seconds: u64,
    /// Seconds after which a measurement is given up, and reported as over the limit.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    limit_seconds: u64,
    /// Nomad's program.
    #[arg(long, env = "NOMAD", default_value = "nomad")]
    nomad: PathBuf,
}

/// Systems take turns, so that a drift of the machine's speed reaches all. A round that fails does not stop the others.
pub async fn run(arguments: &Arguments, report: &mut Report) -> Result<(), String> {
    let (mut table, mut failures) = (Table::new(arguments), Vec::new());
    if arguments.systems.contains(&Name::Nomad) {
        report.add("nomad", json!(crate::environment::version(&arguments.nomad.to_string_lossy())));
    }
    for round in 1..=arguments.rounds {
        for &name in &arguments.systems {
            let all = if name == Name::Docker { &[Settings::Defaults] } else { &arguments.settings[..] };
            for &settings in all {
                let column = format!("{name:?}, {settings:?}").to_lowercase();
                eprintln!("measuring {column}, round {round} of {}", arguments.rounds);
                let result = match name {
                    Name::Barque => round::run::<barque::Barque>(settings, arguments).await,
                    Name::Swarm => round::run::<swarm::Swarm>(settings, arguments).await,
                    Name::Nomad => round::run::<nomad::Nomad>(settings, arguments).await,
                    Name::Docker => round::run::<docker::Docker>(settings, arguments).await,
                };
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
