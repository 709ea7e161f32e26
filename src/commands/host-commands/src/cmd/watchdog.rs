//! `barque watchdog`: the process that holds the watchdog device for an agent.

use std::path::PathBuf;

use barque_agent::watchdog::{Directory, Error};
use clap::Args;

/// Arguments of `barque watchdog`.
#[derive(Debug, Args)]
pub struct WatchdogArgs {
    /// The agent's directory below `/run/barque-fencing`.
    directory: PathBuf,
}

/// Pings the device until the agent's deadline, and ends when the agent disarms it.
pub fn run(args: WatchdogArgs) -> Result<(), Error> {
    barque_agent::watchdog::protect_process();
    barque_agent::watchdog::hold(&Directory::at(args.directory))
}
