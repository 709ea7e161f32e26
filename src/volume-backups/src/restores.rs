//! The next step of a restore; see [`barque_api::volume_restore`]. Pure.

use std::sync::Arc;

use barque_api::Object;
use barque_api::node_volumes::{self, DIRECTORY};
use barque_api::volume_restore::{Phase, RESTORE, Restore};
use barque_proto::v1::backup_task_state::Phase as Reported;
use barque_proto::v1::{BackupTaskState, Presence};
use barque_store::Snapshot;

use crate::claims::{Claim, check_node};
use crate::record::message;

/// How an agent says that the repository is missing, or has nothing of the claim.
const NO_BACKUP: &str = "the bucket has no backup of this claim";

/// The volume with another state of its restore, or with none.
pub fn with(volume: &Object, restore: Option<&Restore>) -> Object {
    restore.map_or_else(
        || {
            let mut volume = volume.clone();
            volume.remove(&["metadata", "annotations", RESTORE]);
            volume
        },
        |restore| restore.applied_to(volume),
    )
}

/// Whether a volume's node is deleted, or another machine has joined under its name.
pub fn is_node_gone(snapshot: &Snapshot, volume: &Object, presence: Option<Presence>) -> bool {
    presence == Some(Presence::Absent)
        || node_volumes::node(volume).is_none_or(|node| snapshot.find("nodes", "", node).is_none())
}

/// Why such a volume must not get its backup yet. It may have moved after the cluster's backup was taken.
/// `others` are the other nodes, each with what it has of the volume, if that is known.
pub fn against_refilling(others: &[(String, Option<Presence>)]) -> Option<String> {
    let with = |wanted: Option<Presence>| others.iter().find(|(_, presence)| *presence == wanted).map(|(node, _)| node);
    let copy =
        with(Some(Presence::Used)).map(|node| format!("node {node} has a copy, which may be newer than the backup"));
    copy.or_else(|| with(None).map(|node| format!("node {node} has not said whether it has a newer copy")))
}

/// The volume after a step that needs no task. `presence` is what its node has of it, if that is known, and
/// `obstacle` the result of [`against_refilling`].
pub fn advanced(
    snapshot: &Snapshot,
    claim: &Claim,
    presence: Option<Presence>,
    obstacle: Option<String>,
) -> Option<Object> {
    let (volume, restore) = (claim.volume.as_ref()?, claim.restore()?);
    match restore.phase {
        Phase::Awaiting if !claim.is_scheduled() && claim.newest().is_none() => Some(with(volume, None)),
        Phase::Awaiting if is_node_gone(snapshot, volume, presence) => {
            let mut next = restore.at(if obstacle.is_some() { Phase::Awaiting } else { Phase::Unplaced });
            next.error = obstacle;
            (next != restore).then(|| next.applied_to(volume))
        }
        // If the directory is lost, its disk may only be unmounted.
        Phase::Awaiting => presence.filter(|it| *it != Presence::Lost).map(|_| with(volume, None)),
        Phase::Unplaced => claim.pods(snapshot).iter().filter(|pod| !pod.is_terminating()).find_map(|pod| {
            let name = pod.text(&["spec", "nodeName"]);
            let node = check_node(snapshot, name).ok().and(snapshot.find("nodes", "", name))?.object_once();
            Some(restore.placed_on(volume, &node, node.annotation(DIRECTORY)?))
        }),
        _ => None,
    }
}

/// The Pods that are in a restore's way, and whose controllers make new ones.
pub fn pods_to_delete(snapshot: &Snapshot, claim: &Claim) -> Vec<Arc<Object>> {
    let Some((volume, restore)) = claim.volume.as_ref().zip(claim.restore()) else { return Vec::new() };
    let mut pods =
        if matches!(restore.phase, Phase::Switching | Phase::Filling) { claim.pods(snapshot) } else { Vec::new() };
    // Two Pods of a volume without a node may have been scheduled apart.
    let is_in_the_way = |pod: &Object| {
        restore.phase == Phase::Switching || node_volumes::node(volume) != Some(pod.text(&["spec", "nodeName"]))
    };
    pods.retain(|pod| is_in_the_way(pod) && pod.controller().is_some() && !pod.is_terminating());
    pods
}

/// What follows from a node's report, or from the reason why there is none. `None` is the end.
pub fn after(restore: &Restore, report: Result<&BackupTaskState, &str>) -> Option<Restore> {
    let (phase, error) = match (restore.phase, report.map(|state| (state.phase(), state.message.as_str()))) {
        (_, Ok((Reported::Done, _))) => return None,
        (Phase::Copying, Ok((Reported::Copied, _))) => (Phase::Switching, None),
        // It is not tried again: nobody expects the data to go back hours later.
        (Phase::Copying | Phase::Switching, Ok((Reported::Failed, why))) | (Phase::Copying, Err(why)) => {
            (Phase::Failed, Some(why))
        }
        // The last failure stays in sight during the next attempt.
        (_, Ok((_, ""))) => return Some(restore.clone()),
        (phase, Ok((_, why)) | Err(why)) => (phase, Some(why)),
    };
    let mut next = restore.at(phase);
    next.error = error.map(message);
    Some(next)
}

/// The repository and the backup's id, which is empty for the newest. With `of_claim` that is the claim's own newest,
/// and what the restore names is only the fallback.
pub fn source<'a>(claim: &'a Claim, restore: &'a Restore) -> (&'a str, &'a str) {
    match restore.of_claim {
        Some(_) => (&claim.repository, ""),
        None => (&restore.repository, restore.backup.as_deref().unwrap_or_default()),
    }
}

/// Why the claim's Pods cannot be stopped for a restore, if so.
pub fn against_stopping(snapshot: &Snapshot, claim: &Claim) -> Option<String> {
    let bare = claim.pods(snapshot).into_iter().find(|pod| pod.controller().is_none())?;
    Some(format!("Pod {} has no controller and would not come back; delete it first", bare.name()))
}

/// Corrects the result of [`after`] by what is known of the claim.
pub fn checked(snapshot: &Snapshot, claim: &Claim, before: Phase, mut next: Restore) -> Restore {
    if (before, next.phase) == (Phase::Copying, Phase::Switching)
        && let Some(why) = against_stopping(snapshot, claim)
    {
        (next.phase, next.error) = (Phase::Failed, Some(why));
    }
    let has_fallback = next.backup.is_some() || next.repository != claim.repository;
    let has_none = next.error.as_ref().is_some_and(|why| why.ends_with(NO_BACKUP));
    if has_fallback && has_none && next.of_claim.take().is_some() {
        next.error = None;
    }
    next
}
