//! `barque volume`: lists, imports, moves and abandons node-local volumes, and backs claims up.

mod abandon;
mod adopt;
mod backups;
mod copies;
mod forget;
mod images;
pub(crate) mod import;
mod list;
mod restore;
mod review;

use std::error::Error;

use barque_admin::remote::{Remote, RemoteArgs};
use barque_api::node_volumes;
use barque_operations::volume::{VolumeError, relocate};
use clap::{Args, Subcommand};
use serde_json::json;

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
    /// List node-local volumes with their usage, and whether their size is enforced, and the copies that are out of service.
    List(list::ListArgs),
    /// Copy a directory, a tar archive or a Docker volume into a new node-local claim.
    Import(import::command::ImportArgs),
    /// Move a claim's data to another node. Its Pods are stopped for the copy.
    Move(MoveArgs),
    /// Delete the claims of a dead node, so that StatefulSets recreate them empty elsewhere.
    Abandon(abandon::AbandonArgs),
    /// List the backup that each claim would be restored from, or all of one.
    Backups(backups::ClaimsArgs),
    /// Back claims up now, and wait for that.
    Backup(backups::ClaimsArgs),
    /// Restore a backup into a new claim, or in place. Its Pods are stopped once the copy is verified.
    Restore(restore::RestoreArgs),
    /// Put a copy that is out of service into a claim. The present data is set aside.
    UseCopy(copies::UseCopyArgs),
    /// Delete a copy that is out of service.
    DeleteCopy(copies::DeleteCopyArgs),
    /// Print a backup: the output of the Pod's command, or the files as a tar archive.
    Dump(backups::DumpArgs),
    /// Delete all backups of a claim from the bucket.
    Forget(forget::ForgetArgs),
    /// Read all data of the claims' backups back, and wait for that.
    Verify(backups::ClaimsArgs),
    /// Declare a claim's present data right, as after its backups have shrunk.
    Accept(review::AcceptArgs),
    /// Take over the Ceph volumes after a restore or recovery. The original cluster must be off.
    Adopt(adopt::AdoptArgs),
    /// List Ceph's images with their claims, also those without a volume.
    Images(images::ImagesArgs),
}

#[derive(Debug, Args)]
struct MoveArgs {
    /// The PersistentVolumeClaim.
    #[arg(value_parser = object_name)]
    claim: String,
    /// Its namespace; by default that of the kubeconfig.
    #[arg(long, short, value_parser = object_name)]
    namespace: Option<String>,
    /// The node to move it to.
    #[arg(long, value_name = "NODE", value_parser = object_name, required_unless_present = "cancel")]
    to: Option<String>,
    /// Undo an unfinished move, and let the Pods start on the old node.
    #[arg(long)]
    cancel: bool,
}

/// Accepts the name of an object, so that it is safe in a path.
fn object_name(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
    if text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(is_allowed) {
        Ok(text.to_owned())
    } else {
        Err("a name consists of lower-case letters, digits, '-' and '.'".to_owned())
    }
}

/// Runs a subcommand.
pub async fn run(VolumeArgs { remote, output, action }: VolumeArgs) -> Result<(), Box<dyn Error>> {
    let remote = Remote::open(&remote)?;
    let result = match action {
        VolumeAction::List(args) => list::run(&remote, &args, output).await,
        VolumeAction::Import(args) => return Ok(import::command::run(&remote, args, output).await?),
        VolumeAction::Move(args) => move_claim(&remote, &args, output).await,
        VolumeAction::Abandon(args) => abandon::run(&remote, &args, output).await,
        VolumeAction::Backups(args) => backups::list(&remote, &args, output).await,
        VolumeAction::Backup(args) => backups::take(&remote, &args, output).await,
        VolumeAction::Restore(args) => restore::run(&remote, &args, output).await,
        VolumeAction::UseCopy(args) => copies::use_copy(&remote, &args, output).await,
        VolumeAction::DeleteCopy(args) => copies::delete(&remote, &args, output).await,
        VolumeAction::Dump(args) => backups::dump(&remote, &args).await,
        VolumeAction::Forget(args) => forget::run(&remote, &args, output).await,
        VolumeAction::Verify(args) => review::verify(&remote, &args, output).await,
        VolumeAction::Accept(args) => review::accept(&remote, &args, output).await,
        VolumeAction::Adopt(args) => adopt::run(&remote, &args, output).await,
        VolumeAction::Images(args) => images::run(&remote, &args, output).await,
    };
    Ok(result?)
}

async fn move_claim(remote: &Remote, args: &MoveArgs, output: Output) -> Result<(), VolumeError> {
    let (namespace, claim) = (args.namespace.as_deref().unwrap_or(remote.namespace()), &args.claim);
    let volume = relocate(remote, namespace, claim, args.to.as_deref(), args.cancel, &output).await?;
    let node = node_volumes::node(&volume).unwrap_or_default();
    let result = json!({"namespace": namespace, "claim": claim, "volume": volume.name(), "node": node});
    output.print(&result, format!("Claim {namespace}/{claim} is on node {node}."));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_inside_their_path() {
        let accepted = ["data-db-0", "a.b", "", "..", "a/b", "a?b"].map(|name| object_name(name).is_ok());
        assert_eq!(accepted, [true, true, false, false, false, false]);
    }
}
