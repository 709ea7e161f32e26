//! The jobs that need only a repository: removing backups, and reading them back.

use std::path::Path;

use barque_backup::restic::{Depth, Error};
use barque_proto::v1::{BackupJobState, BackupTask, PruneJob, VerifyJob};

use super::{Node, TaskError, done, listing};

/// What a failure to open a repository that has had backups says about it.
pub(super) fn corruption_in(error: &TaskError) -> Option<&'static str> {
    match error {
        TaskError::Restic(Error::NoRepository) => Some("it is missing, or has lost its file `config`"),
        TaskError::Restic(Error::WrongPassword) => Some("no recovery key opens it, or it has lost its key"),
        _ => None,
    }
}

/// The end of a job that has found nothing but corruption.
pub(super) fn corrupt(why: &str) -> BackupJobState {
    let mut state = done(Vec::new(), String::new());
    why.clone_into(&mut state.corruption);
    state
}

pub(super) async fn prune(
    node: &Node,
    task: &BackupTask,
    job: &PruneJob,
    scratch: &Path,
) -> Result<BackupJobState, TaskError> {
    let mut restic = node.open(task.repository.clone(), scratch, false).await?;
    // An earlier attempt may have removed some.
    let is_named = |id: &String| job.backups.iter().any(|named| !named.is_empty() && id.starts_with(named));
    let ids: Vec<String> = restic.backups.iter().map(|backup| backup.id.clone()).filter(is_named).collect();
    if !ids.is_empty() {
        restic.forget(&ids, false).await?;
    }
    restic.prune().await?;
    Ok(listing(&restic, String::new()))
}

pub(super) async fn verify(
    node: &Node,
    task: &BackupTask,
    job: &VerifyJob,
    scratch: &Path,
) -> Result<BackupJobState, TaskError> {
    let restic = match node.open(task.repository.clone(), scratch, false).await {
        Ok(restic) => restic,
        Err(error) => return corruption_in(&error).map(corrupt).ok_or(error),
    };
    let corruption = restic.check(Depth::Data(job.part, job.parts)).await?;
    Ok(corruption.map_or_else(|| listing(&restic, String::new()), |why| corrupt(&why)))
}
