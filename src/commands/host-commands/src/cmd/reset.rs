//! `barque reset`: its flags and its prompt.

use std::error::Error;
use std::path::PathBuf;

use barque_install::reset::{Options, Plan};
use barque_process::{err, out, outln};
use clap::Args;

use crate::cmd::doctor::DirArgs;

/// Options of `barque reset`.
#[derive(Debug, Args)]
pub struct ResetArgs {
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Also delete the data of this node's local volumes.
    #[arg(long)]
    delete_volumes: bool,
    /// Reset even if the cluster is unreachable or would lose quorum.
    #[arg(long)]
    force: bool,
    /// An administrator's kubeconfig, with which a node or witness removes itself from the cluster.
    #[arg(long)]
    kubeconfig: Option<PathBuf>,
    /// Another master, for when this machine's is down.
    #[arg(long, short = 's')]
    server: Option<String>,
    #[command(flatten)]
    dirs: DirArgs,
}

/// Runs `barque reset`.
pub async fn run(args: ResetArgs) -> Result<(), Box<dyn Error>> {
    let ResetArgs { yes, delete_volumes, force, kubeconfig, server, dirs } = args;
    let Some(plan) = Plan::make(dirs.read()?, Options { kubeconfig, server, delete_volumes, force }).await? else {
        outln!("Barque is not installed on this machine.");
        return Ok(());
    };
    out!("{plan}");
    if !yes {
        err!("Continue? [y/N] ");
        let mut reply = String::new();
        std::io::stdin().read_line(&mut reply)?;
        if !["y", "yes"].contains(&reply.trim().to_lowercase().as_str()) {
            return Err("nothing was changed; in a script, pass --yes".into());
        }
    }
    Ok(plan.run().await?)
}
