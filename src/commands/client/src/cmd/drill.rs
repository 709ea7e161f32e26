//! The options of `barque drill`, which are the same in every build.

use barque_drill::DrillArgs;
use clap::Args;

use crate::cmd::output::Output;
use crate::cmd::release::api::seconds;
use crate::cmd::restore_flags::{CredentialArgs, PlanArgs};

/// Options of `barque drill`.
#[derive(Debug, Args)]
pub struct DrillCommand {
    /// The options for faults.
    #[command(flatten)]
    pub args: DrillArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "text")]
    pub output: Output,
    /// The options for `--restore`.
    #[command(flatten, next_help_heading = "Options for a restore drill")]
    pub restore: Box<RestoreDrillArgs>,
}

/// Options of `barque drill --restore`.
#[derive(Debug, Args)]
pub struct RestoreDrillArgs {
    /// Inject no faults, but restore a backup into a temporary directory and read it back. SOURCE is a file
    /// or s3://BUCKET/PREFIX; without it, a new backup is taken.
    #[arg(long, value_name = "SOURCE", conflicts_with_all = fault_flags())]
    pub restore: Option<Option<String>>,
    /// Also load each dump in an isolated scratch Pod of the running cluster, and fail if one is not loaded.
    #[arg(long, requires = "restore")]
    pub load_dumps: bool,
    /// How long each dump may take to load.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = seconds, requires = "load_dumps")]
    pub load_timeout: u64,
    /// What opens the backup.
    #[command(flatten)]
    pub credentials: CredentialArgs,
    /// What the restored cluster is to be.
    #[command(flatten)]
    pub plan: PlanArgs,
}

/// The flags that a restore drill would ignore.
fn fault_flags() -> Vec<clap::Id> {
    let all = DrillArgs::augment_args(clap::Command::new(""));
    let own = all.get_arguments().filter(|flag| !flag.is_global_set() && flag.get_id().as_str() != "json");
    own.map(|flag| flag.get_id().clone()).collect()
}
