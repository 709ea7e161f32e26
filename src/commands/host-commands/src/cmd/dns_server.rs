//! `barque dns-server`: the DNS process that an agent starts for its Pods.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

use barque_agent::Options;
use barque_config::LogConfig;
use barque_process::parent;
use clap::Args;
use tokio_util::sync::CancellationToken;

use crate::logging;

/// The agent's `log` settings, beside the DNS directory. Both processes write to one log.
const LOG_CONFIG_FILE: &str = "dns-log.json";
const WORKER_THREADS: usize = 2;

/// Arguments of `barque dns-server`.
#[derive(Debug, Args)]
pub struct DnsServerArgs {
    /// The `dns` directory in the agent's data directory.
    directory: PathBuf,
}

/// Makes the agent of this process serve DNS through this command.
pub fn enable(config: &Options) {
    barque_agent::services::dns::use_separate_process();
    if let Err(error) = save_log_config(&config.log, &config.data_dir) {
        tracing::warn!(%error, "cannot pass the log settings on to the DNS process");
    }
}

fn save_log_config(log: &LogConfig, data_dir: &Path) -> io::Result<()> {
    std::fs::write(data_dir.join(LOG_CONFIG_FILE), serde_json::to_vec(log)?)
}

/// Serves until it is replaced or stopped, or the `barque dev` that it belongs to is gone.
pub fn run(args: &DnsServerArgs) -> Result<(), Box<dyn Error>> {
    // Unreadable log settings must not keep DNS down.
    let saved = std::fs::read(args.directory.with_file_name(LOG_CONFIG_FILE)).unwrap_or_default();
    logging::install(&serde_json::from_slice::<LogConfig>(&saved).unwrap_or_default())?;
    let runtime =
        barque_process::tick::runtime(tokio::runtime::Builder::new_multi_thread().worker_threads(WORKER_THREADS))?;
    let orphaned = CancellationToken::new();
    runtime.spawn(parent::watch(orphaned.clone()));
    runtime.block_on(orphaned.run_until_cancelled(barque_network::dns::process::run(&args.directory))).transpose()?;
    Ok(())
}
