//! What a node is to do for a claim now. Pure.

use barque_api::volume_restore::{Phase, Restore};
use barque_api::{Object, node_volumes};
use barque_proto::v1::backup_job::Kind;
use barque_proto::v1::backup_task::Work;
use barque_proto::v1::restore_volume_backup::Mode;
use barque_proto::v1::{
    LoadJob, PruneJob, RestoreCopies, RestoreJob, RestoreVolumeBackup, TakeJob, TakeVolumeBackup, VerifyJob,
};
use barque_store::Snapshot;

use crate::claims::Claim;
use crate::copies::expiry;
use crate::copies::nodes::identity_message;
use crate::inventory::INVENTORIES;
use crate::lineage::{Entry, Location};
use crate::record::Task;
use crate::repositories::max_output_bytes;
use crate::{relocation, restores, verification};

/// A backup of files goes on from what failed attempts have uploaded, so that is removed only after so many.
const ATTEMPTS_PER_PRUNE: usize = 8;

#[derive(Debug, Clone)]
pub struct Job {
    pub id: String,
    pub node: String,
    /// The name of a claim's repositories, and which of them.
    pub repository: Option<(String, Location)>,
    pub work: Option<Work>,
    pub kind: Kind,
    pub obstacle: Option<Obstacle>,
}

/// Why a job is not sent.
#[derive(Debug, Clone)]
pub enum Obstacle {
    /// The leader has to read or write a catalog first.
    Catalog,
    /// It counts as the job's failure.
    Failure(String),
}

impl Job {
    fn new(id: String, node: &str, repository: Option<(String, Location)>, kind: Kind) -> Self {
        Self { id, node: node.to_owned(), repository, work: None, kind, obstacle: None }
    }

    pub fn writes(&self) -> bool {
        matches!(self.kind, Kind::Take(_) | Kind::Prune(_))
    }
}

fn for_catalog(claim: &Claim) -> Obstacle {
    claim.state.catalog_failure.clone().map_or(Obstacle::Catalog, Obstacle::Failure)
}

fn repository_of(claim: &Claim, entry: &Entry) -> (String, Location) {
    (entry.owner.clone().unwrap_or_else(|| claim.repository.clone()), entry.location)
}

fn restored_file(claim: &Claim) -> String {
    let unloaded = claim.unloaded().filter(|unloaded| unloaded.is_in_volume);
    unloaded.and_then(|it| claim.state.lineage.find(&it.backup)?.file.clone()).unwrap_or_default()
}

/// What a restore on this node needs to know about copies.
pub fn restore_copies(snapshot: &Snapshot, claims: &[Claim], claim: &Claim, node: &str) -> RestoreCopies {
    // An undecodable inventory, which is a finding, lets nothing be deleted.
    let expendable = match INVENTORIES.get(snapshot, node) {
        Ok(Some(inventory)) => {
            expiry::expendable(claims, &inventory).map(|it| format!("{}/{}", it.volume, it.id())).collect()
        }
        _ => Vec::new(),
    };
    RestoreCopies {
        current: claim.current_copy().map(|current| identity_message(&current.identity)),
        claim: format!("{}/{}", claim.namespace(), claim.name()),
        expendable,
    }
}

/// A claim has one job at a time.
pub fn of(snapshot: &Snapshot, claims: &[Claim], claim: &Claim) -> Option<Job> {
    let (volume, state) = (claim.volume.as_ref()?, &claim.state);
    if let Some(task) = &claim.record.task {
        let is_taken = state.pruning.as_ref() == Some(&task.id) && claim.has_inherited();
        return Some(if is_taken { prune(claim, task) } else { take(snapshot, claim, volume, task) });
    }
    if let Some(begun) = claim.restore().filter(|restore| restore.phase != Phase::Failed) {
        return restore(snapshot, claims, claim, &begun);
    }
    if let Some((task, backup)) = state.load.task.as_ref().zip(claim.loading()) {
        let (entry, mut load) = (state.lineage.find(backup), LoadJob::default());
        (load.backup, load.restored_file) = (backup.to_owned(), restored_file(claim));
        let job = Job::new(task.id.clone(), &task.node, entry.map(|it| repository_of(claim, it)), Kind::Load(load));
        let gone = || Obstacle::Failure(format!("the bucket has no backup {backup}"));
        let elsewhere = entry.and_then(relocation::obstacle).map(Obstacle::Failure);
        return Some(Job { obstacle: entry.is_none().then(gone).or(elsewhere), ..job });
    }
    let (task, mut verify) =
        (state.verification.task.as_ref().filter(|_| claim.has_inherited())?, VerifyJob::default());
    verify.parts = if task.is_whole { 1 } else { verification::PARTS };
    verify.part = state.verification.round % verify.parts + 1;
    let repository = (claim.repository.clone(), *task.locations.last()?);
    Some(Job::new(format!("{}-{}", task.id, task.locations.len()), &task.node, Some(repository), Kind::Verify(verify)))
}

fn take(snapshot: &Snapshot, claim: &Claim, volume: &Object, task: &Task) -> Job {
    let (lineage, target, mut take) = (&claim.state.lineage, claim.target(), TakeJob::default());
    let failed = claim.state.attempts.len().saturating_sub(1);
    let dumps = || claim.pods(snapshot).iter().any(|pod| pod.annotation("barque.dev/backup-command").is_some());
    take.prune_first = failed > 0 && !claim.is_read && ((failed + 1).is_multiple_of(ATTEMPTS_PER_PRUNE) || dumps());
    take.parent = lineage.head.clone().filter(|_| lineage.claim_uid == task.claim_uid).unwrap_or_default();
    take.must_exist = lineage.entries.iter().any(|entry| entry.is_at(target));
    (take.epoch, take.restored_file) = (target.epoch, restored_file(claim));
    let work = TakeVolumeBackup {
        claim_uid: task.claim_uid.clone(),
        time: task.started,
        max_output_bytes: max_output_bytes(volume),
    };
    // The id names the repository, so that the node begins anew if that changes.
    let job = Job::new(target.folder(&task.id), &task.node, Some((claim.repository.clone(), target)), Kind::Take(take));
    Job { work: Some(Work::Take(work)), obstacle: (!claim.has_inherited()).then(|| for_catalog(claim)), ..job }
}

/// It waits for the catalog, which must never name a backup that is gone.
fn prune(claim: &Claim, task: &Task) -> Job {
    let prune = PruneJob { backups: claim.state.lineage.doomed.clone() };
    let repository = Some((claim.repository.clone(), claim.target()));
    let job = Job::new(format!("{}-prune", task.id), &task.node, repository, Kind::Prune(prune));
    Job { obstacle: (!claim.is_published()).then(|| for_catalog(claim)), ..job }
}

fn restore(snapshot: &Snapshot, claims: &[Claim], claim: &Claim, restore: &Restore) -> Option<Job> {
    let mode = match restore.phase {
        Phase::Copying => Mode::Copy,
        Phase::Switching => Mode::Replace,
        Phase::Filling => Mode::Fill,
        _ => return None,
    };
    if restores::choice(claims, claim, restore).is_some() || (!claim.is_local() && mode != Mode::Copy) {
        return None;
    }
    let reader = match node_volumes::node(claim.volume.as_ref()?) {
        Some(node) => Ok(node.to_owned()),
        None => claim.node(snapshot),
    };
    let (node, prepared) = (reader.as_deref().unwrap_or_default(), restores::prepared(claim, restore));
    let (name, id) = restores::source(claim, restore);
    let (repository, backup, claim_uid) = match prepared.and_then(|prepared| prepared.entry.as_ref()) {
        Some(entry) => (repository_of(claim, entry), entry.id(), None),
        None => ((name.to_owned(), Location::FIRST), id, restore.of_claim.clone()),
    };
    let options = RestoreJob { leave_empty: prepared.is_some_and(|prepared| prepared.leaves_empty) };
    // By the time of the switch, the node has its copy.
    let unread = prepared.and_then(|prepared| prepared.entry.as_ref()).filter(|_| mode != Mode::Replace);
    let elsewhere = unread.and_then(|entry| relocation::obstacle_now(claims, claim, entry));
    let obstacle = match restores::awaited(claims, claim, restore) {
        _ if elsewhere.is_some() => elsewhere.map(Obstacle::Failure),
        _ if reader.is_err() => reader.as_ref().err().map(|why| Obstacle::Failure(why.to_string())),
        // The node would take the newest, of which nothing says that it is good.
        None if prepared.is_some() && backup.is_empty() && name == claim.repository && claim.has_only_foreign() => {
            Some(Obstacle::Failure("none of its backups is known to be good; name one".to_owned()))
        }
        awaited => prepared.is_none().then(|| awaited.map_or(Obstacle::Catalog, for_catalog)),
    };
    // A dump is read beforehand only where there is data to lose.
    let repository = (mode != Mode::Fill || !options.leave_empty).then_some(repository);
    let work =
        RestoreVolumeBackup { backup: backup.to_owned(), claim_uid: claim_uid.unwrap_or_default(), mode: mode.into() };
    let job = Job::new(restore.id.clone(), node, repository, Kind::Restore(options));
    Some(Job { work: Some(Work::Restore(work)), obstacle, ..job })
}
