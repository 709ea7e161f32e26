//! `barque volume restore`. The leader does the work, so the command only asks and waits.

use std::time::Duration;

use barque_admin::pace::Pace;
use barque_admin::remote::Remote;
use barque_admin::routes::{CancelVolumeRestore, RestoreVolume};
use barque_admin::volume_backups::{ClaimBackups, RestoreRequest, VolumeBackup};
use barque_api::volume_restore::{Cause, Phase, SOURCE_GROUP, SOURCE_KIND, repository};
use barque_operations::volume::VolumeError;
use barque_operations::volume::api::{self, claim_path};
use clap::Args;
use reqwest::Method;
use serde_json::json;

use super::backups::{self, ClaimArgs};
use super::{copies, object_name};
use crate::cmd::claim_backups;
use crate::cmd::output::Output;
use crate::cmd::remedy::Remedy;

/// For the leader to make a new claim's volume.
const BINDING_TIMEOUT: Duration = Duration::from_secs(30);
/// For a controller to replace the Pod that a restore has deleted.
const POD_TIMEOUT: Duration = Duration::from_secs(5);
/// Where the leader has no limit. A database may need a few attempts to accept connections.
const LOAD_ATTEMPTS: u32 = 3;

#[derive(Debug, Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    claim: ClaimArgs,
    /// The backup's id; by default the claim's current one.
    #[arg(long, value_name = "ID", value_parser = object_name)]
    backup: Option<String>,
    /// Restore into a new node-local claim with this name, and leave the claim as it is.
    #[arg(long, value_name = "NEW_CLAIM", value_parser = object_name)]
    to: Option<String>,
    /// The new claim's node; by default that of its first Pod.
    #[arg(long, requires = "to", value_parser = object_name)]
    node: Option<String>,
    /// Confirm that the claim's present data is replaced.
    #[arg(long, short, conflicts_with = "to")]
    yes: bool,
    /// Cancel an unfinished restore, or clear one that has failed.
    #[arg(long, conflicts_with_all = ["backup", "to", "yes"])]
    cancel: bool,
    /// Put back the data that the last restore has replaced. The restored data is set aside.
    #[arg(long, conflicts_with_all = ["backup", "to", "cancel"])]
    undo: bool,
}

pub async fn request(
    remote: &Remote,
    namespace: &str,
    claim: &str,
    backup: &str,
    abandon: bool,
) -> Result<ClaimBackups, VolumeError> {
    let body = RestoreRequest { backup: backup.to_owned(), abandon };
    Ok(remote.call(RestoreVolume { namespace: namespace.to_owned(), claim: claim.to_owned(), body }).await?.body)
}

pub async fn run(remote: &Remote, args: &RestoreArgs, output: Output) -> Result<(), VolumeError> {
    let (namespace, claim) = (args.claim.namespace(remote), &args.claim.claim);
    if args.undo {
        return copies::switch(remote, &args.claim, "", args.yes, output).await;
    }
    if args.cancel {
        let before =
            remote.call(CancelVolumeRestore { namespace: namespace.clone(), claim: claim.clone() }).await?.body;
        let text =
            if before.restore.is_some() { "The restore is cancelled." } else { "The claim has no unfinished restore." };
        output.print(&json!({"namespace": namespace, "claim": claim, "cancelled": before.restore.is_some()}), text);
        return Ok(());
    }
    let list = claim_backups::fetch(remote, &namespace, "").await?;
    backups::note_passed_over(&list, claim, args.backup.as_deref());
    let (owner, backup) = backups::choose(&list, claim, args.backup.as_deref())?;
    output.note(format!("Backup of claim {namespace}/{}: {}", owner.claim, backups::describe(backup)));
    let target = args.to.as_ref().unwrap_or(claim);
    let is_done = if args.to.is_some() {
        create_claim(remote, owner, backup, target, args.node.as_deref()).await?;
        args.node.is_some() && wait(remote, &namespace, target, None, output).await?
    } else if args.yes {
        let id = request(remote, &namespace, claim, &backup.id, false).await?.restore.map(|restore| restore.id);
        wait(remote, &namespace, claim, id, output).await?
    } else {
        return Err(VolumeError::UnconfirmedRestore);
    };
    if is_done && args.to.is_none() && backup.consistency == "command" {
        wait_for_load(remote, &namespace, claim, output).await?;
    }
    let state = if is_done { "has" } else { "gets, before its next Pod starts," };
    let result = json!({"namespace": namespace, "claim": target, "backup": backup, "restored": is_done});
    output.print(&result, format!("Claim {namespace}/{target} {state} the data of backup {}.", backup.id));
    if is_done && args.to.is_none() && copies::has_former(remote, &namespace, claim).await {
        let undo = Remedy::new("barque volume restore {} -n {} --undo --yes", &[claim, &namespace]);
        output.note(format!("Its former data is set aside. To go back to that, run `{undo}`"));
    }
    Ok(())
}

/// Follows the load of a dump by the claim's Pod, or says that none has happened.
async fn wait_for_load(remote: &Remote, namespace: &str, claim: &str, output: Output) -> Result<(), VolumeError> {
    let (mut without_pod, mut has_begun, mut failures) = (Duration::ZERO, false, 0);
    let mut pace = Pace::quick();
    loop {
        let before = pace.paused();
        let found = claim_backups::poll(remote, namespace, claim, &mut pace).await?;
        if let Some(failed) = found.restore.filter(|restore| restore.cause() == Some(Cause::LoadFailed)) {
            output.note("The dump does not load, so the former data goes back into service");
            copies::wait_for_switch(remote, namespace, claim, output).await?;
            remote.call(CancelVolumeRestore { namespace: namespace.to_owned(), claim: claim.to_owned() }).await?;
            return Err(VolumeError::RestoreFailed(failed.error.unwrap_or_default()));
        }
        if found.restored.is_none() {
            return Err(VolumeError::Step("the restore was cancelled".to_owned()));
        }
        let lineage = found.lineage;
        if lineage.load_attempts_left == Some(0) && lineage.loading.is_some() && !lineage.has_fallback {
            let (problem, remedy) = (found.problem.unwrap_or_default(), lineage.remedy.unwrap_or_default());
            return Err(VolumeError::Step(format!("the restore has failed: {problem}\n  Fix: {remedy}")));
        }
        if lineage.load_failures >= LOAD_ATTEMPTS && lineage.load_attempts_left.is_none() {
            return Err(VolumeError::Step(format!(
                "the load is tried again, but {}",
                found.problem.unwrap_or_default()
            )));
        }
        if lineage.has_loader && !std::mem::replace(&mut has_begun, true) {
            output.note("Loading the dump once its Pod runs; this goes on if the command is interrupted");
        }
        if std::mem::replace(&mut failures, lineage.load_failures) < failures && lineage.load_attempts_left != Some(0) {
            output.note(format!("Attempt {failures} to load the dump has failed; trying again"));
        }
        if !lineage.has_loader {
            without_pod += pace.paused().saturating_sub(before);
        }
        if lineage.loading.is_none() || without_pod > POD_TIMEOUT {
            found.problem.iter().for_each(|problem| output.relay(format!("Warning: {problem}")));
            return Ok(());
        }
    }
}

/// With the user's own rights, as `kubectl create` would.
async fn create_claim(
    remote: &Remote,
    owner: &ClaimBackups,
    backup: &VolumeBackup,
    name: &str,
    node: Option<&str>,
) -> Result<(), VolumeError> {
    // Only administrators, who can read the namespace, see the backups of an earlier one.
    if let Ok(Some(namespace)) = api::get(remote, &format!("/api/v1/namespaces/{}", owner.namespace)).await
        && repository(&namespace, &owner.claim) != owner.repository
    {
        return Err(VolumeError::Step(format!(
            "the backup is of an earlier namespace with this name; create the claim, and restore it in place. \
             It must be node-local, and its Pod must have started. Then run `{}`",
            Remedy::new("barque volume restore {} -n {} --backup {} --yes", &[name, &owner.namespace, &backup.id])
        )));
    }
    let original = api::get(remote, &claim_path(&owner.namespace, &owner.claim)).await?;
    let size = original.and_then(|claim| claim.get(&["spec", "resources", "requests", "storage"]).cloned());
    let size = size.unwrap_or_else(|| json!(format!("{}Gi", backup.bytes.unwrap_or(0) / (1 << 29) + 1)));
    let source =
        json!({"apiGroup": SOURCE_GROUP, "kind": SOURCE_KIND, "name": format!("{}@{}", owner.claim, backup.id)});
    let mut claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {
            "accessModes": ["ReadWriteOnce"], "storageClassName": "node-local", "dataSourceRef": source,
            "resources": {"requests": {"storage": size}},
        },
    });
    if let Some(node) = node {
        claim["metadata"]["annotations"] = json!({"volume.kubernetes.io/selected-node": node});
    }
    let path = claim_path(&owner.namespace, "");
    remote.json(Method::POST, path.trim_end_matches('/'), Some(&claim)).await?;
    let mut pace = Pace::quick();
    while node.is_some() && pace.paused() < BINDING_TIMEOUT {
        let Some(claim) = api::get(remote, &claim_path(&owner.namespace, name)).await? else { break };
        if !claim.text(&["spec", "volumeName"]).is_empty() {
            return Ok(());
        }
        if claim.annotation("volume.kubernetes.io/selected-node").is_none() {
            break;
        }
        pace.pause().await;
    }
    node.map_or(Ok(()), |_| Err(VolumeError::Unprovisioned(format!("{name} -n {}", owner.namespace))))
}

/// Follows a restore to its end. False if it waits for a Pod.
async fn wait(
    remote: &Remote,
    namespace: &str,
    claim: &str,
    id: Option<String>,
    output: Output,
) -> Result<bool, VolumeError> {
    let mut pace = Pace::quick();
    let mut shown = None;
    loop {
        let found = claim_backups::poll(remote, namespace, claim, &mut pace).await?;
        let Some(restore) = found.restore else {
            // The restore into a new claim has that claim's UID.
            let is_done = found.restored.is_some() && found.restored == id.or(found.claim_uid);
            return if is_done { Ok(true) } else { Err(VolumeError::Step("the restore was cancelled".to_owned())) };
        };
        if id.as_ref().is_some_and(|id| *id != restore.id) {
            return Err(VolumeError::Step("another restore has taken the place of this one".to_owned()));
        }
        let text = match (restore.phase, restore.error) {
            (Phase::Failed, why) => {
                remote.call(CancelVolumeRestore { namespace: namespace.to_owned(), claim: claim.to_owned() }).await?;
                return Err(VolumeError::RestoreFailed(why.unwrap_or_default()));
            }
            (Phase::Filling, Some(why)) => {
                return Err(VolumeError::Step(format!("the restore fails, and is tried again: {why}")));
            }
            (Phase::Unplaced | Phase::Awaiting, _) => return Ok(false),
            (Phase::Switching, _) => "Stopping the Pods, and replacing the data",
            (Phase::Copying | Phase::Filling, _) => {
                "Writing and verifying a copy; this goes on if the command is interrupted"
            }
        };
        if shown.replace(text) != Some(text) {
            output.note(text);
        }
    }
}
