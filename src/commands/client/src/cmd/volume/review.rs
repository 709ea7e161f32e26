//! `barque volume verify` and `accept`.

use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use barque_admin::routes::{AcceptVolumeBackups, VerifyVolumeBackups};
use barque_admin::volume_backups::ClaimBackups;
use barque_operations::volume::VolumeError;
use barque_process::errors::chain;
use clap::Args;
use serde_json::json;

use super::backups::{ClaimArgs, ClaimsArgs};
use crate::cmd::claim_backups::poll;
use crate::cmd::output::Output;
use crate::cmd::unproven_dumps;

#[derive(Debug, Args)]
pub struct AcceptArgs {
    #[command(flatten)]
    claim: ClaimArgs,
    /// Confirm. Without it, only show the problem.
    #[arg(long, short)]
    yes: bool,
}

pub async fn accept(remote: &Remote, args: &AcceptArgs, output: Output) -> Result<(), VolumeError> {
    let (namespace, claim) = (args.claim.namespace(remote), &args.claim.claim);
    let ClaimBackups { problem, restore, lineage, .. } = poll(remote, &namespace, claim, &mut Pace::quick()).await?;
    let (accepted, effect) = if restore.is_some_and(|restore| restore.repository.is_empty()) {
        ("the loss of the data", "to start its Pods without that data")
    } else {
        ("the present data", "if the claim's present data is right; older backups then expire again")
    };
    let behind = Some(lineage.undecided)
        .filter(|count| *count > 0)
        .map(|count| format!("a restore has left {count} of its backups behind, which go 30 days after you accept"));
    let found = problem.into_iter().chain(behind).reduce(|problem, behind| format!("{problem}; {behind}"));
    output.relay(format!("Claim {namespace}/{claim}: {}", found.as_deref().unwrap_or("it has no problem")));
    if !args.yes {
        return Err(VolumeError::UnconfirmedAcceptance(effect));
    }
    let before = remote.call(AcceptVolumeBackups { namespace: namespace.clone(), claim: claim.clone() }).await?.body;
    let result = json!({"namespace": namespace, "claim": claim, "accepted": before.problem});
    output.print(&result, format!("Accepted {accepted} of claim {namespace}/{claim}."));
    Ok(())
}

async fn verify_one(remote: &Remote, namespace: &str, claim: &str) -> Result<ClaimBackups, VolumeError> {
    let mut state =
        remote.call(VerifyVolumeBackups { namespace: namespace.to_owned(), claim: claim.to_owned() }).await?.body;
    let mut pace = Pace::quick();
    while state.lineage.is_verifying {
        state = poll(remote, namespace, claim, &mut pace).await?;
    }
    state.lineage.verification_failure.clone().map_or(Ok(state), |why| Err(VolumeError::Step(why)))
}

pub async fn verify(remote: &Remote, args: &ClaimsArgs, output: Output) -> Result<(), VolumeError> {
    let mut items = args.list(remote).await?.items;
    items.retain(|item| item.claim_uid.is_some() && !item.backups.is_empty());
    if items.is_empty() {
        return Err(VolumeError::NoBackup("of an existing claim to verify".to_owned()));
    }
    let (mut sound, mut lines) = (Vec::new(), Vec::new());
    for ClaimBackups { namespace, claim, .. } in &items {
        match verify_one(remote, namespace, claim).await {
            Ok(state) => {
                lines.push(format!("verified the backups of claim {namespace}/{claim}"));
                sound.push(state);
            }
            Err(error) => output.relay(format!("claim {namespace}/{claim} was not verified: {}", chain(&error))),
        }
    }
    output.print(&json!({"items": sound}), lines.join("\n"));
    let read = sound
        .iter()
        .flat_map(|item| item.backups.iter().map(move |backup| (format!("{}/{}", item.namespace, item.claim), backup)));
    if let Some(note) = unproven_dumps::note(read) {
        output.note(note);
    }
    if sound.len() == items.len() { Ok(()) } else { Err(VolumeError::NotVerified(items.len() - sound.len())) }
}
