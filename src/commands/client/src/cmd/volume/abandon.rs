//! `barque volume abandon`: gives up the claims of a dead node.
//!
//! The claims are deleted before their Pods. A claim that is being deleted admits no new Pod
//! and lasts as long as its old one, so an interrupted command finds the rest of its work again.

use barque_admin::remote::{Remote, RemoteError};
use barque_admin::volume_backups::{ClaimBackups, VolumeBackup};
use barque_api::volume_restore::{Phase, Restore};
use barque_api::{Object, node_volumes};
use barque_operations::volume::VolumeError;
use barque_operations::volume::api::{self, VOLUMES, claim_path, full_name, mounts, pod_path};
use clap::Args;
use reqwest::Method;
use serde_json::{Value, json};

use super::{backups, object_name, restore};
use crate::cmd::claim_backups;
use crate::cmd::output::{Output, table};
use crate::cmd::remedy::Remedy;

#[derive(Debug, Args)]
pub struct AbandonArgs {
    /// The dead node.
    #[arg(long, value_parser = object_name)]
    node: String,
    /// Confirm that the machine is off, and that the data may be lost. Without it, only list what would be deleted.
    #[arg(long, short)]
    yes: bool,
    /// Keep each claim that has a backup, and restore its current one on the node that gets its next Pod.
    #[arg(long)]
    restore: bool,
}

/// A claim to give up.
struct Loss {
    claim: Object,
    volume: Object,
    /// Those on the dead node.
    pods: Vec<Object>,
    backup: Option<VolumeBackup>,
    listed: ClaimBackups,
}

impl Loss {
    fn policy(&self) -> &str {
        self.volume.text(&["spec", "persistentVolumeReclaimPolicy"])
    }

    /// The cluster was restored, or the volume is being filled: the bucket may have a backup that is not listed.
    fn may_have_other(&self) -> bool {
        let is_settled = self.backup.is_some() && !self.listed.lineage.is_provisional;
        !is_settled && self.unfinished().is_some()
    }

    fn unfinished(&self) -> Option<Restore> {
        Restore::of(&self.volume).filter(|it| matches!(it.phase, Phase::Awaiting | Phase::Filling))
    }

    /// It holds no data, and its Pods need it.
    fn is_empty(&self) -> bool {
        self.listed.lineage.is_anchor || self.unfinished().is_some_and(|it| it.repository.is_empty())
    }

    /// The commands of which one lets its restore go on, if that has to ask.
    fn choices(&self) -> Option<String> {
        let choice = self.listed.choice().filter(|_| self.backup.is_none() && !self.is_empty())?;
        let (name, namespace) = (self.claim.name(), self.claim.namespace());
        let [newest, earlier] = [&choice.newest.id, &choice.earlier.id]
            .map(|id| Remedy::new("barque volume restore {} -n {} --backup {} --yes", &[name, namespace, id]));
        let newest = if newest == earlier {
            format!("`{}`, to go on without any data", Remedy::new("kubectl delete pvc {} -n {}", &[name, namespace]))
        } else {
            format!("`{newest}`")
        };
        Some(format!("{namespace}/{name}: {choice}. Its Pods wait for one of these:\n  {newest}\n  `{earlier}`\n"))
    }

    /// It has no current backup in today's bucket, but a former bucket has some.
    fn is_elsewhere(&self) -> bool {
        let mut own = self.listed.backups.iter().filter(|backup| backup.claim_uid == self.claim.uid());
        self.backup.is_none() && own.any(backups::is_elsewhere)
    }

    fn is_restorable(&self) -> bool {
        self.backup.is_some()
            || self.is_elsewhere()
            || self.choices().is_some()
            || self.may_have_other()
            || self.is_empty()
    }

    fn pod_names(&self) -> Vec<&str> {
        self.pods.iter().map(Object::name).collect()
    }

    fn json(&self) -> Value {
        json!({
            "namespace": self.claim.namespace(), "claim": self.claim.name(), "volume": self.volume.name(),
            "reclaimPolicy": self.policy(), "pods": self.pod_names(), "backup": self.backup,
        })
    }

    fn row(&self) -> Vec<String> {
        let size = self.volume.text(&["spec", "capacity", "storage"]);
        vec![full_name(&self.claim), size.to_owned(), self.policy().to_owned(), self.pod_names().join(",")]
    }
}

async fn find_losses(remote: &Remote, node: &str) -> Result<Vec<Loss>, VolumeError> {
    let mut volumes = api::list(remote, VOLUMES).await?;
    let pods = api::list(remote, &format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}")).await?;
    // An interrupted run may have taken a volume off the node, and left its Pods.
    let is_unplaced = |volume: &Object| Restore::of(volume).is_some_and(|restore| restore.phase == Phase::Unplaced);
    volumes.retain(|volume| node_volumes::node(volume) == Some(node) || is_unplaced(volume));
    match api::get(remote, &format!("/api/v1/nodes/{node}")).await? {
        Some(found) if found.has_condition("Ready", "True") => return Err(VolumeError::NodeIsReady(node.to_owned())),
        None if volumes.is_empty() => return Err(VolumeError::NoNode(node.to_owned())),
        _ => {}
    }
    let (backups, mut losses) = (claim_backups::fetch_if_allowed(remote).await?, Vec::new());
    for volume in volumes {
        let [namespace, name, uid] =
            ["namespace", "name", "uid"].map(|field| volume.text(&["spec", "claimRef", field]));
        if uid.is_empty() {
            continue;
        }
        // A claim with another uid is the replacement from an earlier run.
        let claim = api::get(remote, &claim_path(namespace, name)).await?.filter(|claim| claim.uid() == uid);
        if let Some(claim) = claim {
            let pods: Vec<Object> = pods.iter().filter(|pod| mounts(pod, &claim)).cloned().collect();
            let of_claim = backups.items.iter().find(|item| item.claim_uid.as_deref() == Some(uid));
            let listed = of_claim.cloned().unwrap_or_default();
            // A restore that has not come to an end goes on with the backup that it has named.
            let begun = listed
                .restore
                .as_ref()
                .filter(|it| it.of_claim.is_none() && matches!(it.phase, Phase::Awaiting | Phase::Filling));
            let mut known =
                backups.items.iter().filter(|item| item.namespace == namespace).flat_map(|item| &item.backups);
            let named = begun.and_then(|restore| known.find(|it| restore.backup.as_ref() == Some(&it.id)));
            let backup = named.or(listed.current().filter(|_| listed.choice().is_none())).cloned();
            if !is_unplaced(&volume) || !pods.is_empty() {
                losses.push(Loss { claim, volume, pods, backup, listed });
            }
        }
    }
    Ok(losses)
}

/// Deletes exactly this object, if it is still there.
async fn delete(remote: &Remote, path: &str, object: &Object, grace_seconds: Option<u32>) -> Result<(), VolumeError> {
    let mut options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": object.uid()}});
    if let Some(seconds) = grace_seconds {
        options["gracePeriodSeconds"] = json!(seconds);
    }
    match remote.send(Method::DELETE, path, Some(&options)).await {
        Ok(_) | Err(RemoteError::Refused { code: 404 | 409, .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

pub async fn run(remote: &Remote, args: &AbandonArgs, output: Output) -> Result<(), VolumeError> {
    let node = &args.node;
    let losses = find_losses(remote, node).await?;
    let result = json!({"node": node, "claims": losses.iter().map(Loss::json).collect::<Vec<_>>()});
    if losses.is_empty() {
        output.print(&result, format!("No claim has a volume on node {node}."));
        return Ok(());
    }
    let mut rows = vec![["CLAIM", "SIZE", "POLICY", "PODS"].map(str::to_owned).to_vec()];
    rows.extend(losses.iter().map(Loss::row));
    let lost = if args.restore { "what was written since their last backups" } else { "their data" };
    output.note(format!("These claims lose {lost}, and their Pods are deleted by force:\n\n{}", table(&rows)));
    let kept = if args.restore { "Those with Retain, and restored ones," } else { "Those with Retain" };
    output.note(format!(
        "If node {node} still runs, these Pods run twice until it reaches a master. When it does, it stops them\n\
         and deletes the directories of volumes with the policy Delete. {kept} are kept.\n"
    ));
    if args.restore || losses.iter().any(Loss::is_restorable) {
        let line = |loss: &Loss| {
            let backup = match (loss.backup.as_ref().map(backups::describe), loss.may_have_other()) {
                _ if loss.is_empty() => {
                    "none is needed; it is created empty, and any bind mounts start anew".to_owned()
                }
                (None, _) if let Some(choice) = loss.listed.choice() => format!("you choose afterwards: {choice}"),
                (None, _) if loss.is_elsewhere() => {
                    "not in today's bucket; its Pods wait until you copy it there, or set backup.s3 back".to_owned()
                }
                (Some(known), true) => format!("{known}; or a newer one in the bucket"),
                (Some(known), false) => known,
                (None, true) => "the newest in the bucket".to_owned(),
                (None, false) => "none, so it is deleted".to_owned(),
            };
            format!("  {}: {backup}\n", full_name(&loss.claim))
        };
        let verb = if args.restore {
            "They go back to their last backups"
        } else {
            "With --restore they would go back to their last backups"
        };
        output.note(format!("{verb}:\n{}", losses.iter().map(line).collect::<String>()));
        losses
            .iter()
            .filter_map(|loss| backups::passed_over(&loss.listed))
            .for_each(|it| output.note(format!("Note: {it}")));
    }
    if !args.yes {
        return Err(VolumeError::Unconfirmed);
    }
    for loss in losses.iter().filter(|loss| node_volumes::node(&loss.volume).is_some()) {
        let claim = &loss.claim;
        if args.restore && loss.is_restorable() {
            let shown = loss.backup.as_ref().filter(|_| !loss.may_have_other() && !loss.is_empty());
            restore::request(remote, claim.namespace(), claim.name(), shown.map_or("", |it| &it.id), true).await?;
        } else {
            delete(remote, &claim_path(claim.namespace(), claim.name()), claim, None).await?;
        }
    }
    for pod in losses.iter().flat_map(|loss| &loss.pods) {
        delete(remote, &pod_path(pod), pod, Some(0)).await?;
    }
    let open: String = losses.iter().filter(|_| args.restore).filter_map(Loss::choices).collect();
    if !open.is_empty() {
        output.note(open);
        let why =
            format!("the volumes on node {node} are abandoned, but these claims wait for your choice of a backup");
        return Err(VolumeError::Step(why));
    }
    let mut text =
        format!("Abandoned the claims on node {node}. StatefulSets recreate theirs; create others yourself.");
    if args.restore && losses.iter().any(Loss::is_restorable) {
        text = format!(
            "Abandoned the volumes on node {node}. Their backups are restored before the next Pods start; see `{}`.",
            Remedy::new("barque volume backups -A", &[])
        );
    }
    output.print(&result, text);
    Ok(())
}
