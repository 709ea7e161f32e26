//! `barque volume forget`.

use barque_admin::call::Options;
use barque_admin::remote::Remote;
use barque_admin::routes::{DeleteVolumeBackups, DeleteVolumeRepositories};
use barque_admin::volume_backups::VolumeBackup;
use barque_operations::volume::VolumeError;
use clap::Args;
use serde_json::json;

use super::backups::ClaimArgs;
use crate::cmd::claim_backups::fetch;
use crate::cmd::output::Output;

#[derive(Debug, Args)]
pub struct ForgetArgs {
    #[command(flatten)]
    claim: ClaimArgs,
    /// Delete only the repositories that were given up for corruption.
    #[arg(long)]
    corrupt: bool,
    /// Delete only the backups from before the cluster was restored or recovered. That cluster must be gone for good.
    #[arg(long, conflicts_with = "corrupt")]
    inherited: bool,
    /// Do not wait two backup periods after the restore, in which a running original would show itself.
    #[arg(long, requires = "inherited")]
    force: bool,
    /// Confirm. Without it, only say what would be deleted.
    #[arg(long, short)]
    yes: bool,
}

fn is(backup: &VolumeBackup, note: &str) -> bool {
    backup.notes().iter().any(|it| it == note)
}

pub async fn run(remote: &Remote, args: &ForgetArgs, output: Output) -> Result<(), VolumeError> {
    let (namespace, claim) = (args.claim.namespace(remote), &args.claim.claim);
    let items = fetch(remote, &namespace, claim).await?.items;
    if items.is_empty() {
        return Err(VolumeError::NoBackup(format!("of claim {namespace}/{claim}")));
    }
    let is_meant = |it: &&VolumeBackup| {
        is(it, "inherited") == args.inherited && (!args.corrupt || is(it, "corrupt") || is(it, "repaired"))
    };
    let (meant, others): (Vec<_>, Vec<_>) = items.iter().flat_map(|item| &item.backups).partition(is_meant);
    let (count, only) = (meant.len(), args.corrupt.then_some("corrupt").or(args.inherited.then_some("inherited")));
    if only.is_none() && !others.is_empty() {
        output.note(format!(
            "{} backups from before the cluster's restore stay; --inherited deletes those.",
            others.len()
        ));
    }
    if let Some(only) = only {
        output.note(format!("Only the {only} backups are deleted, and {} others stay.", others.len()));
    }
    if !args.yes {
        return Err(VolumeError::UnconfirmedDeletion(count));
    }
    for item in &items {
        let mut is_done = false;
        while !is_done {
            let (namespace, claim) = (namespace.clone(), claim.clone());
            let id = item.repository.rsplit('/').next().unwrap_or_default().to_owned();
            let reply = match only {
                Some(only) => {
                    let request =
                        DeleteVolumeRepositories { namespace, claim, which: only.to_owned(), id, force: args.force };
                    remote.call_with(request, Options::LONG).await?
                }
                None => remote.call_with(DeleteVolumeBackups { namespace, claim, id }, Options::LONG).await?,
            };
            is_done = reply.body.done;
        }
    }
    let result = json!({"namespace": namespace, "claim": claim, "deleted": count});
    let only = only.map(|only| format!("{only} ")).unwrap_or_default();
    output.print(&result, format!("Deleted the {count} {only}backups of claim {namespace}/{claim}."));
    Ok(())
}
