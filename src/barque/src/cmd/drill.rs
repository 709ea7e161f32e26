//! `barque drill`: adds the shared `--output` flag to the command in `barque-devtools`.

use barque_devtools::drill::{self, DrillArgs, DrillError};
use clap::Args;

use crate::cmd::output::Output;

/// Options of `barque drill`.
#[derive(Debug, Args)]
pub struct DrillCommand {
    #[command(flatten)]
    pub args: DrillArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text")]
    pub output: Output,
}

/// Runs the drill.
pub async fn run(DrillCommand { mut args, output }: DrillCommand) -> Result<(), DrillError> {
    args.json |= output == Output::Json;
    drill::run(args).await
}
