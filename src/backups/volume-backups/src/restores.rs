//! The next step of a restore; see [`barque_api::volume_restore`]. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_api::Object;
use barque_api::node_volumes::{self, DIRECTORY};
use barque_api::volume_copies::{Current, Identity};
use barque_api::volume_restore::{Cause, Phase, RESTORE, Restore};
use barque_proto::v1::backup_job_state::Failure;
use barque_proto::v1::backup_task_state::Phase as Reported;
use barque_proto::v1::{BackupTaskState, Presence};
use barque_store::Snapshot;

use crate::claims::{Claim, check_node, pods_with_claims};
use crate::lineage::{Choice, Entry, Unloaded};
use crate::loads;
use crate::placement::Decision;
use crate::record::message;
use crate::state::Prepared;

/// Why other backups are not restored in place on a volume that is not node-local.
pub const ONLY_DUMPS: &str = "only a bound node-local claim is restored in place; pass --to NEW_CLAIM. \
                              Others can load a dump, if their Pod names a barque.dev/restore-command";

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

/// The volume after its restore, with the record of the `copy` that its node has made. If the node names none,
/// the replaced copy must still not stay current: the record then gets `spare_id`, which no directory has.
pub fn ended(volume: &Object, copy: Option<Identity>, spare_id: String) -> Object {
    let (recorded, next) = (Current::of(volume).map(|current| current.identity), with(volume, None));
    let copy = copy.or_else(|| Some(Identity::new(spare_id, [recorded.as_ref()?])));
    let copy = copy.filter(|copy| recorded.as_ref().is_none_or(|recorded| copy.is_at_least(recorded)));
    match copy.zip(node_volumes::node(volume)) {
        Some((copy, node)) => Current::new(copy, node).applied_to(&next),
        None => next,
    }
}

/// Whether a volume's node is deleted, or another machine has joined under its name.
pub fn is_node_gone(snapshot: &Snapshot, volume: &Object, presence: Option<Presence>) -> bool {
    presence == Some(Presence::Absent)
        || node_volumes::node(volume).is_none_or(|node| snapshot.find("nodes", "", node).is_none())
}

/// Why such a volume must not get its backup yet. It may have moved after the cluster's backup was taken.
/// `others` are the other nodes, each with what it has of the volume, if that is known.
pub fn against_refilling(others: &[(String, Option<Presence>)]) -> Option<Decision> {
    let with = |wanted: Option<Presence>| others.iter().find(|(_, presence)| *presence == wanted).map(|(node, _)| node);
    let copy =
        with(Some(Presence::Used)).map(|node| format!("node {node} has a copy, which may be newer than the backup"));
    copy.or_else(|| with(None).map(|node| format!("node {node} has not said whether it has a newer copy")))
        .map(|why| Decision::Wait(Cause::Other, why))
}

fn is_cordoned(snapshot: &Snapshot, node: &str) -> bool {
    snapshot
        .find("nodes", "", node)
        .is_some_and(|it| it.object_once().get(&["spec", "unschedulable"]) == Some(&true.into()))
}

/// Where a volume without a node may go, the best first. Claims that Pods link must end up together, though the
/// scheduler may have put those Pods apart.
fn candidates(snapshot: &Snapshot, claims: &[Claim], claim: &Claim) -> Vec<String> {
    let mut pods = pods_with_claims(snapshot, claim.namespace());
    pods.retain(|pod| !pod.is_terminating());
    let mut others: Vec<&Claim> =
        claims.iter().filter(|it| it.namespace() == claim.namespace() && it.is_local()).collect();
    let (mut open, mut of_volumes, mut of_pods) = (vec![claim], BTreeSet::new(), BTreeSet::new());
    while let Some(linked) = open.pop() {
        of_volumes.extend(linked.volume.as_ref().and_then(|volume| node_volumes::node(volume)).map(str::to_owned));
        for pod in pods.extract_if(.., |pod| linked.is_used_by(pod)) {
            of_pods.insert(pod.text(&["spec", "nodeName"]).to_owned());
            open.extend(others.extract_if(.., |other| other.is_used_by(&pod)));
        }
    }
    of_volumes.into_iter().chain(of_pods).filter(|node| !is_cordoned(snapshot, node)).collect()
}

/// The volume after a step that needs no task. `presence` is what its node has of it, if that is known, and
/// `decision` says where it goes if that node is gone.
pub fn advanced(
    snapshot: &Snapshot,
    claims: &[Claim],
    claim: &Claim,
    presence: Option<Presence>,
    decision: Decision,
) -> Option<Object> {
    let (volume, restore) = (claim.volume.as_ref()?, claim.restore()?);
    let placed = |name: &String| {
        let node = check_node(snapshot, name).ok().and(snapshot.find("nodes", "", name))?.object_once();
        Some(restore.placed_on(volume, &node, node.annotation(DIRECTORY)?))
    };
    let has_source = claim.state.placement.is_some() || claim.is_scheduled() || claim.newest().is_some();
    match restore.phase {
        Phase::Awaiting if !has_source => Some(with(volume, None)),
        Phase::Awaiting if is_node_gone(snapshot, volume, presence) => match decision {
            Decision::Node(name) => placed(&name),
            Decision::Scheduler => Some(restore.at(Phase::Unplaced).applied_to(volume)),
            Decision::Wait(cause, why) => {
                let next = restore.clone().with_error(Some(cause), why);
                (next != restore).then(|| next.applied_to(volume))
            }
        },
        // If the directory is lost, its disk may only be unmounted.
        Phase::Awaiting => presence.filter(|it| *it != Presence::Lost).map(|_| with(volume, None)),
        Phase::Unplaced => candidates(snapshot, claims, claim).iter().find_map(placed),
        Phase::Filling if restore.cause() == Some(Cause::NoRoom) => {
            is_cordoned(snapshot, node_volumes::node(volume)?).then(|| restore.at(Phase::Unplaced).applied_to(volume))
        }
        Phase::Filling => match choice(claims, claim, &restore) {
            Some(choice) => {
                // The claim's users can read this.
                let next = restore.clone().with_error(Some(Cause::Undecided), choice.redacted().to_string());
                (next != restore).then(|| next.applied_to(volume))
            }
            None => (restore.cause() == Some(Cause::Undecided)).then(|| restore.at(Phase::Filling).applied_to(volume)),
        },
        Phase::Switching if !claim.is_local() && claim.has_finished(&restore.id) => Some(with(volume, None)),
        _ => None,
    }
}

/// The Pods that are in a restore's way, and whose controllers make new ones.
pub fn pods_to_delete(snapshot: &Snapshot, claim: &Claim) -> Vec<Arc<Object>> {
    let Some((volume, restore)) = claim.volume.as_ref().zip(claim.restore()) else { return Vec::new() };
    let mut pods = if restore.phase.holds_pods() && claim.is_local() { claim.pods(snapshot) } else { Vec::new() };
    let is_in_the_way = |node: &str| match restore.phase {
        Phase::Unplaced => is_cordoned(snapshot, node),
        // Two Pods of a volume without a node may have been scheduled apart.
        Phase::Filling => node_volumes::node(volume) != Some(node),
        _ => true,
    };
    pods.retain(|pod| {
        is_in_the_way(pod.text(&["spec", "nodeName"])) && pod.controller().is_some() && !pod.is_terminating()
    });
    pods
}

fn key(restore: &Restore) -> String {
    format!("{} {}", restore.id, restore.of_claim.as_deref().unwrap_or_default())
}

/// What has been settled for this restore.
pub fn prepared<'a>(claim: &'a Claim, restore: &Restore) -> Option<&'a Prepared> {
    claim
        .state
        .prepared
        .as_ref()
        .filter(|prepared| prepared.key == key(restore) && (claim.has_inherited() || restore.repository.is_empty()))
}

/// The id of the backup that it takes, if that is known.
pub fn backup_of(claim: &Claim, restore: &Restore) -> Option<String> {
    let entry = prepared(claim, restore).and_then(|prepared| prepared.entry.as_ref());
    entry.map(|entry| entry.id().to_owned()).or_else(|| restore.backup.clone())
}

/// A claim whose catalog has to be read before the backup can be found.
pub fn awaited<'a>(claims: &'a [Claim], claim: &Claim, restore: &Restore) -> Option<&'a Claim> {
    let is_involved = |it: &&Claim| [&claim.repository, &restore.repository].contains(&&it.repository);
    claims.iter().filter(is_involved).find(|it| !it.has_inherited() && !restore.repository.is_empty())
}

/// A backup of `source` as `claim` refers to it.
pub fn lent(source: &Claim, entry: &Entry, claim: &Claim) -> Entry {
    let owner = entry.owner.as_ref().unwrap_or(&source.repository);
    Entry { owner: Some(owner.clone()).filter(|owner| *owner != claim.repository), ..entry.clone() }
}

/// The backups between which somebody has to choose before a restore that names none goes on.
pub fn choice<'a>(claims: &'a [Claim], claim: &'a Claim, restore: &Restore) -> Option<Choice<'a>> {
    if restore.repository.is_empty() || prepared(claim, restore).is_some() || awaited(claims, claim, restore).is_some()
    {
        return None;
    }
    if restore.of_claim.is_some() && (claim.current().is_some() || restore.repository == claim.repository) {
        return claim.choice();
    }
    let source = claims.iter().find(|it| it.repository == restore.repository)?;
    source.choice_as_source().filter(|_| restore.backup.is_none())
}

/// The backup that a restore means, if the cluster knows it.
pub fn resolve(claims: &[Claim], claim: &Claim, restore: &Restore) -> Option<Entry> {
    if restore.of_claim.is_some() && (claim.state.is_unlisted || claim.current().is_some()) {
        return claim.current().filter(|_| !claim.state.is_unlisted).cloned();
    }
    let source = claims.iter().find(|it| it.repository == restore.repository)?;
    let is_own_line = restore.of_claim.is_some() && source.repository == claim.repository;
    let entry = match &restore.backup {
        Some(id) => source.state.lineage.find(id),
        None => source.state.lineage.current().filter(|_| !source.state.is_unlisted && !is_own_line),
    };
    entry.map(|entry| lent(source, entry, claim))
}

/// Settles what the claim's restore takes, once it has a node.
pub fn prepare(snapshot: &Snapshot, claims: &[Claim], claim: &Claim) -> Option<Prepared> {
    let restore =
        claim.restore().filter(|it| matches!(it.phase, Phase::Copying | Phase::Switching | Phase::Filling))?;
    if prepared(claim, &restore).is_some() || awaited(claims, claim, &restore).is_some() {
        return prepared(claim, &restore).cloned();
    }
    if choice(claims, claim, &restore).is_some() {
        return None;
    }
    let entry = resolve(claims, claim, &restore);
    if !claim.is_local() {
        return Some(Prepared { key: key(&restore), entry, leaves_empty: true });
    }
    // Not before the volume has a node.
    node_volumes::node(claim.volume.as_ref()?)?;
    // A database may refuse a directory that is not empty, and its command gets the dump from the bucket.
    let will_load = if claim.users(snapshot).is_empty() {
        claim.has_line() && claim.state.lineage.own().find(|it| it.is_dump()).is_some_and(|it| it.is_loadable)
    } else {
        !loads::loaders(snapshot, claim).is_empty()
    };
    let leaves_empty = match &entry {
        Some(entry) => entry.is_dump() && will_load && restore.phase != Phase::Switching,
        None => restore.repository.is_empty(),
    };
    Some(Prepared { key: key(&restore), entry, leaves_empty })
}

/// What follows from a node's report, or from the reason why there is none. `None` is the end.
pub fn after(restore: &Restore, report: Result<&BackupTaskState, &str>, failure: Failure) -> Option<Restore> {
    let (phase, error) = match (restore.phase, report.map(|state| (state.phase(), state.message.as_str()))) {
        (_, Ok((Reported::Done, _))) => return None,
        (Phase::Copying, Ok((Reported::Copied, _))) => return Some(restore.at(Phase::Switching)),
        // It is not tried again: nobody expects the data to go back hours later.
        (Phase::Copying | Phase::Switching, Ok((Reported::Failed, why))) | (Phase::Copying, Err(why)) => {
            (Phase::Failed, why)
        }
        // The last failure stays in sight during the next attempt.
        (_, Ok((_, ""))) => return Some(restore.clone()),
        (phase, Ok((_, why)) | Err(why)) => (phase, why),
    };
    let cause = match failure {
        Failure::Unspecified => None,
        Failure::NoRoom => Some(Cause::NoRoom),
        Failure::NoBackup => Some(Cause::NoBackup),
        Failure::Other => Some(Cause::Other),
    };
    Some(restore.at(phase).with_error(cause, message(error)))
}

/// For a backup that the cluster does not know: the repository and the id, which is empty for the newest. With
/// `of_claim` that is the claim's own newest, and what the restore names is only the fallback.
pub fn source<'a>(claim: &'a Claim, restore: &'a Restore) -> (&'a str, &'a str) {
    match restore.of_claim {
        Some(_) => (&claim.repository, ""),
        None => (&restore.repository, restore.backup.as_deref().unwrap_or_default()),
    }
}

/// Why a verified backup could not take the place of the claim's data, if so.
pub fn against_switching(snapshot: &Snapshot, claim: &Claim) -> Option<String> {
    if !claim.is_local() {
        return loads::loaders(snapshot, claim).is_empty().then(|| ONLY_DUMPS.to_owned());
    }
    let bare = claim.pods(snapshot).into_iter().find(|pod| pod.controller().is_none())?;
    Some(format!("Pod {} has no controller and would not come back; delete it first", bare.name()))
}

/// Records that the claim has been given a backup. That comes before the volume's annotation goes, so that the end of
/// a restore can be told from its cancellation. `reported` is what the node has taken, and `has_happened_before` says
/// that the cluster has gone back to the middle of a restore that ended long ago.
pub fn finish(
    claim: &mut Claim,
    reported: Option<Entry>,
    copy: Option<Identity>,
    has_happened_before: bool,
) -> Option<()> {
    let restore = claim.restore()?;
    let prepared = prepared(claim, &restore)?.clone();
    let owner = Some(source(claim, &restore).0.to_owned()).filter(|name| *name != claim.repository);
    if let Some(entry) = prepared.entry.or(reported.map(|entry| Entry { owner, ..entry })) {
        let head = claim.state.lineage.head.clone().filter(|_| claim.has_line());
        let former_head = claim.unloaded().map_or(head, |earlier| earlier.former_head.clone());
        // A copy that still waited for its own dump is nothing to go back to.
        let former_copy = match claim.unloaded().filter(|_| claim.loading().is_some()) {
            Some(earlier) => earlier.former_copy.clone(),
            None => copy.as_ref().and_then(|copy| copy.replaces.first().cloned()),
        };
        let was_in_service = !claim.lacks_current_copy();
        claim.note_unserved();
        let unloaded = entry.is_dump().then(|| Unloaded {
            backup: entry.id().to_owned(),
            is_in_volume: !prepared.leaves_empty,
            is_automatic: restore.of_claim.is_none() || !has_happened_before,
            former_head,
            is_shared: false,
            copy: copy.map(|copy| copy.id),
            former_copy: former_copy.filter(|_| was_in_service),
            attempts_left: (restore.phase != Phase::Filling).then_some(loads::ATTEMPTS),
        });
        claim.go_back_to(entry, unloaded);
    }
    claim.record.restored = Some(restore.id);
    Some(())
}

/// A volume that is not node-local keeps its files, so its switch needs no node: the load does the rest.
pub fn switch_in_place(claim: &mut Claim) {
    let is_due = |restore: Restore| restore.phase == Phase::Switching && !claim.has_finished(&restore.id);
    if !claim.is_local() && claim.restore().is_some_and(is_due) {
        finish(claim, None, None, false);
    }
}

/// Corrects the result of [`after`] by what is known of the claim.
pub fn checked(snapshot: &Snapshot, claim: &Claim, before: Phase, mut next: Restore) -> Restore {
    if (before, next.phase) == (Phase::Copying, Phase::Switching)
        && let Some(why) = against_switching(snapshot, claim)
    {
        next = next.at(Phase::Failed).with_error(Some(Cause::Other), why);
    }
    let has_fallback = next.backup.is_some() || next.repository != claim.repository;
    let has_none = next.cause() == Some(Cause::NoBackup);
    if has_fallback && has_none && next.of_claim.take().is_some() {
        next = next.at(next.phase);
    }
    next
}
