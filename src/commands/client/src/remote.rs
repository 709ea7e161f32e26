//! The commands that every build has.

use std::error::Error;

use barque_process::shutdown::run_to_end;
use clap::Subcommand;

use crate::cmd::apply::ApplyArgs;
use crate::cmd::apply::diff::DiffArgs;
use crate::cmd::cluster::ClusterArgs;
use crate::cmd::connect::ConnectArgs;
use crate::cmd::console::ConsoleArgs;
use crate::cmd::image::ImageArgs;
use crate::cmd::release::exec::ExecArgs;
use crate::cmd::release::history::ReleaseHistoryArgs;
use crate::cmd::release::logs::LogsArgs;
use crate::cmd::release::ps::PsArgs;
use crate::cmd::release::remove::RemoveArgs;
use crate::cmd::release::restart::RestartArgs;
use crate::cmd::release::rollback::ReleaseRollbackArgs;
use crate::cmd::release::run::RunArgs;
use crate::cmd::schedule::ScheduleArgs;
use crate::cmd::status::StatusArgs;
use crate::cmd::volume::VolumeArgs;
use crate::cmd::{apply, cluster, connect, console, image, release, schedule, status, volume};

/// The command to run.
#[derive(Debug, Subcommand)]
pub enum RemoteCommand {
    /// Get access to a cluster over SSH, and add it to your kubeconfig as a context.
    Connect(Box<ConnectArgs>),
    /// Show the cluster's health and problems. Short for `barque cluster status`.
    Status(StatusArgs),
    /// Inspect and operate a running cluster.
    Cluster(ClusterArgs),
    /// Back up and restore volumes, and list, move or abandon node-local ones.
    Volume(Box<VolumeArgs>),
    /// Ship local images to the cluster without a registry, and list or remove them.
    Image(ImageArgs),
    /// Open the web console, logged in with the kubeconfig's credentials.
    Console(ConsoleArgs),
    /// Apply manifests or a Compose file: all objects or none.
    Apply(Box<ApplyArgs>),
    /// Show what apply would change. Exits with 1 if there are differences, and with 2 on an error.
    Diff(Box<DiffArgs>),
    /// List the revisions of releases.
    History(ReleaseHistoryArgs),
    /// Undo revisions of a release: all objects in one transaction.
    Rollback(ReleaseRollbackArgs),
    /// List the workloads and addresses of a release.
    Ps(PsArgs),
    /// Print the logs of all containers of a release.
    Logs(LogsArgs),
    /// Run a command in a workload of a release, and exit with its code.
    Exec(ExecArgs),
    /// Run a command in a new, one-off container of a service, and exit with its code.
    Run(Box<RunArgs>),
    /// Restart services as a rollout, and wait until they are healthy.
    Restart(RestartArgs),
    /// Delete the objects of a release, except those that hold data.
    Remove(RemoveArgs),
    /// Explain and replay scheduling decisions, and rebalance Pods.
    Schedule(Box<ScheduleArgs>),
}

impl RemoteCommand {
    pub fn run(self) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Schedule(args) => Ok(runtime()?.block_on(schedule::run(*args))?),
            Self::Apply(args) => Ok(runtime()?.block_on(apply::run(*args))?),
            Self::Diff(args) => runtime()?.block_on(apply::diff::run(*args)),
            Self::History(args) => Ok(runtime()?.block_on(release::history::run(args))?),
            Self::Rollback(args) => Ok(runtime()?.block_on(release::rollback::run(args))?),
            Self::Ps(args) => Ok(runtime()?.block_on(release::ps::run(args))?),
            Self::Logs(args) => Ok(runtime()?.block_on(release::logs::run(args))?),
            Self::Exec(args) => run_to_end(runtime()?, release::exec::run(args)),
            Self::Run(args) => run_to_end(runtime()?, release::run::run(*args)),
            Self::Restart(args) => Ok(runtime()?.block_on(release::restart::run(args))?),
            Self::Remove(args) => Ok(runtime()?.block_on(release::remove::run(args))?),
            Self::Connect(args) => Ok(runtime()?.block_on(connect::run(*args))?),
            Self::Console(args) => Ok(runtime()?.block_on(console::run(args))?),
            Self::Status(args) => runtime()?.block_on(status::run(args)),
            Self::Cluster(args) => runtime()?.block_on(cluster::run(args)),
            Self::Volume(args) => run_to_end(runtime()?, volume::run(*args)),
            Self::Image(args) => Ok(runtime()?.block_on(image::run(args))?),
        }
    }
}

/// The runtime of a command.
pub fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()
}
