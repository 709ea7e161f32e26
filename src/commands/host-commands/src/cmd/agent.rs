//! `barque agent`: one node's agent, or a process that poses as many nodes.

use std::path::PathBuf;

use barque_agent::options::{RuntimeOptions, SimulatedOptions};
use barque_agent::{Agent, Options};
use barque_config::{AgentError, ConfigError, Source};
use barque_process::pidfile::{PidFile, PidFileError};
use barque_process::{parent, shutdown};
use clap::Args;
use tokio_util::sync::CancellationToken;

/// Options of `barque agent`.
#[derive(Debug, Args)]
pub struct AgentArgs {
    /// Configuration file (sample: cluster-configs/agent.yaml).
    #[arg(long, env = "BARQUE_CONFIG")]
    pub config: PathBuf,
    /// Validate the configuration and exit.
    #[arg(long)]
    pub check: bool,
    /// Overrides `runtime`.
    #[arg(long, env = "BARQUE_RUNTIME")]
    pub runtime: Option<RuntimeKind>,
    /// Overrides `simulated.count`.
    #[arg(long, env = "BARQUE_SIMULATED_COUNT")]
    pub count: Option<u32>,
    /// Overrides any other option, as in `simulated.crashRate=0.1`.
    #[arg(long, env = "BARQUE_SET", value_delimiter = ',')]
    pub set: Vec<String>,
}

/// What runs Pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum RuntimeKind {
    /// The Docker engine of this machine.
    Docker,
    /// Simulate Pods without running containers.
    Simulated,
}

/// Why an agent ends.
#[derive(Debug, thiserror::Error)]
pub enum AgentCommandError {
    /// Another agent has the data directory.
    #[error(transparent)]
    Taken(#[from] PidFileError),
    /// The agent itself.
    #[error(transparent)]
    Agent(#[from] AgentError),
    /// Signals cannot be received.
    #[error("cannot install signal handlers")]
    Signals(#[source] std::io::Error),
}

/// Runs until SIGTERM or SIGINT.
///
/// # Errors
/// When it cannot start, or its runtime is gone for good.
pub fn run(runtime: tokio::runtime::Runtime, config: Options) -> Result<(), AgentCommandError> {
    let _held = PidFile::take(&config.data_dir)?;
    shutdown::run_to_end(runtime, serve(config))
}

async fn serve(config: Options) -> Result<(), AgentCommandError> {
    let token = CancellationToken::new();
    shutdown::on_signal(&token).map_err(AgentCommandError::Signals)?;
    tokio::spawn(parent::watch(token.clone()));
    tokio::spawn(barque_install::keep_certificate_valid(config.clone()));
    if matches!(config.runtime, RuntimeOptions::Docker(_)) {
        super::dns_server::enable(&config);
    }
    Ok(Agent::serve(config, token).await?)
}

/// Reads an agent's configuration with all overrides, and checks it.
///
/// # Errors
/// When file or overrides are not valid.
pub fn configuration(args: &AgentArgs) -> Result<Options, ConfigError> {
    let source = Source::read(&args.config, &args.set)?.strict(args.check).with_flags(args.count.map(|_| "count"));
    let config = Options::load(source, |config| apply_flags(config, args))?;
    for master in config.masters.iter().filter(|master| master.ends_with(":6443") || !master.contains(':')) {
        let message = format!("option masters: check {master}: agents use the cluster port, 6444 by default");
        barque_config::source::warn(&args.config, message);
    }
    Ok(config)
}

fn apply_flags(config: &mut Options, args: &AgentArgs) -> Result<(), ConfigError> {
    let runtime = &mut config.runtime;
    match (args.runtime, &*runtime) {
        (Some(RuntimeKind::Simulated), RuntimeOptions::Docker(_)) => {
            *runtime = RuntimeOptions::Simulated(SimulatedOptions::default());
        }
        (Some(RuntimeKind::Docker), RuntimeOptions::Simulated(_)) => *runtime = RuntimeOptions::default(),
        _ => {}
    }
    if let Some(count) = args.count {
        match runtime {
            RuntimeOptions::Simulated(simulated) => simulated.count = count,
            RuntimeOptions::Docker(_) => {
                let problem = "requires the simulated runtime".to_owned();
                return Err(ConfigError::Option { option: "count", problem });
            }
        }
    }
    Ok(config.check()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_for_agents_is_valid() {
        let config = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../cluster-configs/agent.yaml");
        let args = AgentArgs { config, check: true, runtime: None, count: None, set: Vec::new() };
        let options = configuration(&args).unwrap();
        assert_eq!((options.node_name.as_str(), options.masters.len()), ("worker-1", 3));
        assert!(matches!(options.runtime, RuntimeOptions::Docker(_)));
    }
}
