//! `barque status`: short for `barque cluster status`.

use std::error::Error;

use barque_admin::remote::RemoteArgs;
use clap::Args;

use crate::cmd::cluster::members::{self, MemberAction, StatusChecks};
use crate::cmd::output::Output;

/// Options of `barque status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(flatten)]
    checks: StatusChecks,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text")]
    output: Output,
}

/// Runs `barque status`.
pub async fn run(args: StatusArgs) -> Result<(), Box<dyn Error>> {
    members::run(args.remote, MemberAction::Status(args.checks), args.output).await
}
