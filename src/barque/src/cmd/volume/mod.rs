//! `barque volume`: lists, moves and abandons node-local volumes.

mod abandon;
mod api;
mod error;
mod list;
mod relocate;

use barque_admin::remote::{Remote, RemoteArgs};
use clap::{Args, Subcommand};

use self::error::VolumeError;
use crate::cmd::output::Output;

/// Options of `barque volume`.
#[derive(Debug, Args)]
pub struct VolumeArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text", global = true)]
    output: Output,
    #[command(subcommand)]
    action: VolumeAction,
}

#[derive(Debug, Subcommand)]
enum VolumeAction {
    /// List node-local volumes with their usage, and whether their size is enforced.
    List(list::ListArgs),
    /// Move a claim's data to another node. Its Pods are stopped for the copy.
    Move(relocate::MoveArgs),
    /// Delete the claims of a dead node, so that StatefulSets recreate them empty elsewhere.
    Abandon(abandon::AbandonArgs),
}

/// Runs a subcommand.
pub async fn run(VolumeArgs { remote, output, action }: VolumeArgs) -> Result<(), VolumeError> {
    let remote = Remote::open(&remote)?;
    match action {
        VolumeAction::List(args) => list::run(&remote, &args, output).await,
        VolumeAction::Move(args) => relocate::run(&remote, &args, output).await,
        VolumeAction::Abandon(args) => abandon::run(&remote, &args, output).await,
    }
}
