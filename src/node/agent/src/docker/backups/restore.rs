//! Restores one backup into a node-local volume. For any other volume, the leader ends the task once the dump is read.

use std::path::Path;
use std::time::Duration;

use barque_api::volume_copies::{Identity, new_id};
use barque_backup::restic::{Backup, Consistency, DATA, Restic};
use barque_proto::v1::backup_task::Work;
use barque_proto::v1::backup_task_state::Phase;
use barque_proto::v1::restore_volume_backup::Mode;
use barque_proto::v1::{BackupJobState, BackupTask, RestoreVolumeBackup, VolumeBackup};

use super::{Node, Task, TaskError, blocking, described, done, room, take};
use crate::docker::volume_copies::{free, identity_message, identity_of};
use crate::volumes::node_volumes::copies::Label;
use crate::volumes::node_volumes::restore::Restore;
use crate::volumes::node_volumes::service::{VolumeLock, place};

const POLL: Duration = Duration::from_millis(200);

/// The backup whose id starts like this, or without one the newest, of one claim or of any.
pub(super) fn choose<'a>(restic: &'a Restic, id: &str, claim_uid: &str) -> Result<&'a Backup, TaskError> {
    let mut all = restic.backups.iter();
    let found = all.find(|it| it.id.starts_with(id) && (claim_uid.is_empty() || it.claim_uid == claim_uid));
    found.ok_or_else(|| match id {
        "" => TaskError::NoBackup,
        _ => TaskError::Refused(format!("the bucket has no backup {id}")),
    })
}

async fn lock(path: &Path) -> VolumeLock {
    loop {
        match VolumeLock::take(path) {
            Ok(lock) => return lock,
            Err(_) => tokio::time::sleep(POLL).await,
        }
    }
}

pub(super) async fn run(
    node: &Node,
    task: &Task,
    wanted: &BackupTask,
    options: &RestoreVolumeBackup,
    leaves_empty: bool,
) -> Result<BackupJobState, TaskError> {
    let volume = wanted.volume.clone().unwrap_or_default();
    let (data_dir, path) = (node.data_dir().to_owned(), place(node.data_dir(), &volume)?);
    let identity = Identity::new(new_id(&node.runtime.shared.engine.world.new_uid()), None);
    let (label, current) =
        (Label::new(identity, task.copies.claim.clone()), task.copies.current.as_ref().map(identity_of));
    let restore = Restore { data_dir, path, limit: volume.limit_bytes, id: wanted.id.clone(), label, current };
    let staging = restore.staging();
    // A cancelled restore may still be removing its copy.
    let (_lock, scratch) = task.unless_stopped(async { Ok((lock(&staging).await, node.scratch().await?)) }).await?;
    let outcome = async {
        let asking = restore.clone();
        if blocking(move || asking.has_happened()).await? {
            return Ok(done(Vec::new(), "it has happened before".to_owned()));
        }
        let backup = task
            .unless_stopped(copy(node, wanted, options, (leaves_empty, &task.copies.expendable), &restore, &scratch))
            .await?;
        let mut committing = restore.clone();
        if let Some(backup) = &backup {
            committing.label.backup.clone_from(&backup.id);
            committing.label.digest = take::digest(restore.copy()).await.filter(|_| !leaves_empty);
        }
        task.state.send_modify(|state| state.task.get_or_insert_default().set_phase(Phase::Copied));
        let (lock, replaces) = task.unless_stopped(wait_for_turn(node, task, &volume.name, &restore.path)).await?;
        // Not stopped halfway: a failure must mean that the volume is as it was.
        blocking(move || committing.commit(replaces).inspect(|()| drop(lock))).await?;
        tracing::info!(volume = volume.name, backup = backup.as_ref().map(|it| &it.id), "restored a volume");
        Ok(done(backup.into_iter().collect(), String::new()))
    };
    let (mut outcome, copies) = (outcome.await, restore.copies());
    if let Ok(state) = &mut outcome {
        match blocking(move || copies.in_place()).await {
            Ok(found) => {
                state.copy = found.filter(|it| it.is_identified).map(|it| identity_message(&it.label.identity));
            }
            Err(error) => tracing::warn!(volume = volume.name, %error, "cannot read the identity of a restored copy"),
        }
    }
    if !task.shutdown.is_cancelled()
        && let Err(error) = blocking(move || restore.discard()).await
    {
        tracing::warn!(volume = volume.name, %error, "cannot clear what a restore has left beside the volume");
    }
    node.clean_up(scratch).await;
    outcome
}

async fn copy(
    node: &Node,
    task: &BackupTask,
    options: &RestoreVolumeBackup,
    (leaves_empty, expendable): (bool, &[String]),
    restore: &Restore,
    scratch: &Path,
) -> Result<Option<VolumeBackup>, TaskError> {
    let _permit = node.restores.acquire().await;
    let (beginning, sealing, replaces) = (restore.clone(), restore.clone(), options.mode() != Mode::Fill);
    blocking(move || beginning.begin(replaces)).await?;
    let mut restored = None;
    if task.repository.is_some() || !leaves_empty {
        let restic = node.open(task.repository.clone(), scratch, false).await?;
        let backup = choose(&restic, &options.backup, &options.claim_uid)?;
        if leaves_empty {
            restic.read(backup).await?;
        } else {
            write(node, &restic, backup, restore, expendable).await?;
        }
        restored = Some(described(backup));
    }
    blocking(move || sealing.seal()).await?;
    Ok(restored)
}

async fn write(
    node: &Node,
    restic: &Restic,
    backup: &Backup,
    restore: &Restore,
    expendable: &[String],
) -> Result<(), TaskError> {
    let target = match backup.consistency {
        Consistency::Command => restore.copy(),
        _ if backup.entry == DATA => restore.staging(),
        _ => return Err(TaskError::Refused("the backup is not that of a volume".to_owned())),
    };
    let (disk, eviction) = (restore.staging(), node.runtime.eviction.lock().clone());
    let size = restic.size(backup).await?;
    if room::check(&disk, size, &eviction).await.is_err() {
        // Sparse files may fit all the same. A restore is repeated, and must not download the backup each time.
        let known = node.holes.lock().get(&backup.id).copied();
        let holes = match known {
            Some(holes) => holes,
            None => restic.bytes_in_holes(backup).await?,
        };
        node.remember_holes(&backup.id, holes);
        let (needed, mut expendable) = (size.saturating_sub(holes), expendable.iter().cloned());
        while let Err(shortage) = room::check(&disk, needed, &eviction).await {
            let (data_dir, copy) = (restore.data_dir.clone(), expendable.next().ok_or(shortage)?);
            tracing::info!(copy, "deleting a copy that is backed up, to make room");
            blocking(move || free(&data_dir, &copy)).await?;
        }
    }
    tokio::select! {
        restored = restic.restore(backup, &target) => Ok(restored?),
        error = room::exhausted(&disk, &eviction) => Err(error.into()),
    }
}

/// Waits for the leader's word and, if data is replaced, for the Pods to stop. Returns whether it is.
async fn wait_for_turn(node: &Node, task: &Task, name: &str, path: &Path) -> Result<(VolumeLock, bool), TaskError> {
    loop {
        let mode = match &task.wanted.borrow().work {
            Some(Work::Restore(options)) => options.mode(),
            _ => Mode::Copy,
        };
        let obstacle = if mode == Mode::Replace { node.runtime.check_idle(name).err() } else { None };
        if mode != Mode::Copy
            && obstacle.is_none()
            && let Ok(lock) = VolumeLock::take(path)
        {
            return Ok((lock, mode == Mode::Replace));
        }
        let message = obstacle.map(|it| it.message().to_owned()).unwrap_or_default();
        task.state.send_modify(|state| state.task.get_or_insert_default().message = message);
        tokio::time::sleep(POLL).await;
    }
}
