//! `barque volume adopt`.

use barque_admin::network::abridged;
use barque_admin::remote::Remote;
use barque_admin::routes::AdoptCephVolumes;
use barque_operations::volume::VolumeError;
use clap::Args;
use serde_json::json;

use crate::cmd::output::Output;

#[derive(Debug, Args)]
pub struct AdoptArgs {
    /// Confirm that the original cluster is off. Without it, only list the volumes.
    #[arg(long, short)]
    yes: bool,
}

pub async fn run(remote: &Remote, args: &AdoptArgs, output: Output) -> Result<(), VolumeError> {
    let adoption = remote.call(AdoptCephVolumes { confirm: args.yes }).await?.body;
    if !adoption.is_needed {
        output.print(&json!(adoption), "There is nothing to adopt: this cluster may already use its Ceph volumes.");
        return Ok(());
    }
    for volume in &adoption.volumes {
        let claim = volume.claim.as_ref().map_or_else(|| "no claim".to_owned(), |claim| format!("claim {claim}"));
        output.note(format!("Volume {}: {claim}", volume.name));
    }
    if !args.yes {
        let effect = "once the cluster from which this one was restored or recovered is off: it loses its Ceph volumes";
        return Err(VolumeError::UnconfirmedAcceptance(effect));
    }
    let next = match abridged(adoption.awaited_nodes.iter().cloned()) {
        nodes if nodes.is_empty() => "Their Pods can start now.".to_owned(),
        nodes => format!("Their Pods can start once these nodes have returned or are deleted: {nodes}"),
    };
    output.print(&json!(adoption), format!("Adopted the Ceph volumes. {next}"));
    Ok(())
}
