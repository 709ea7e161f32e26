//! Takes one backup of a volume, and removes those that have expired.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Volume;
use barque_process::errors::chain;
use barque_proto::v1::backup_task_state::Phase;
use barque_proto::v1::{BackupTask, BackupTaskState, LocalVolume, Presence, TakeVolumeBackup};
use barque_restic::{Consistency, DATA, Label, Restic, Summary, expired};

use super::commands::{self, Commands};
use super::{Node, Task, TaskError, blocking, described};
use crate::pods::model::{Desired, claim};
use crate::volumes::node_volumes::restore::is_as_restored;
use crate::volumes::node_volumes::service::{VolumeLock, place};
use crate::volumes::{self, Source, node_local};

/// Between two checks that the volume is still used as it was.
const POLL: Duration = Duration::from_millis(100);

/// A Pod that has the volume.
struct User {
    pod: Arc<Desired>,
    volume: Volume,
    commands: Option<Commands>,
}

pub(super) async fn run(
    node: &Node,
    task: &Task,
    wanted: &BackupTask,
    options: &TakeVolumeBackup,
) -> Result<BackupTaskState, TaskError> {
    let begin = async { Ok((node.backups.acquire().await, node.scratch().await?)) };
    let (_permit, scratch) = task.unless_stopped(begin).await?;
    let outcome = task.unless_stopped(back_up(node, wanted, options, &scratch)).await;
    node.clean_up(scratch).await;
    outcome
}

async fn back_up(
    node: &Node,
    task: &BackupTask,
    options: &TakeVolumeBackup,
    scratch: &Path,
) -> Result<BackupTaskState, TaskError> {
    // Before any command of the Pod, which may lock its tables.
    let mut restic = node.open(task.repository.clone(), scratch, true).await?;
    let mut warnings = Vec::new();
    if let Err(error) = restic.renew_password().await {
        warnings.push(format!("a former recovery key still opens the repository: {}", chain(&error)));
    }
    let volume = task.volume.clone().unwrap_or_default();
    let mut taken = attempt(node, &mut restic, &volume, options, scratch).await;
    if let Err(TaskError::Restic(error)) = &taken
        && restic.recovers_from(error).await
    {
        taken = attempt(node, &mut restic, &volume, options, scratch).await;
    }
    let summary = taken?;
    let mut prunes = options.keep > 0;
    if let Some(file) = unloaded_dump(node, &restic, &volume).await? {
        prunes = false;
        warnings.push(format!(
            "the restored file {file} may not have been loaded, so old backups are kept; load it, and then delete it"
        ));
    }
    let old = expired(&restic.backups, &options.claim_uid, options.keep, options.keep_days);
    let old: Vec<String> = old.into_iter().filter(|_| prunes).map(|backup| backup.id.clone()).collect();
    if !old.is_empty()
        && let Err(error) = restic.forget(&old, true).await
    {
        warnings.push(format!("old backups were not removed: {}", chain(&error)));
    }
    let mut backups: Vec<_> = restic.backups.iter().map(described).collect();
    if let Some(newest) = backups.first_mut() {
        newest.bytes = Some(summary.bytes);
    }
    Ok(BackupTaskState { phase: Phase::Done.into(), message: warnings.join("; "), backups })
}

/// A command's output that a restore has put into the volume, while it is untouched. A database that has started
/// empty beside it gives good-looking backups, which would push out those with the data.
async fn unloaded_dump(node: &Node, restic: &Restic, volume: &LocalVolume) -> Result<Option<String>, TaskError> {
    let newest = restic.backups.first().filter(|it| it.consistency == Consistency::Command && !volume.path.is_empty());
    let Some(file) = newest.map(|backup| backup.entry.clone()) else { return Ok(None) };
    let path = place(node.data_dir(), volume)?;
    Ok(blocking(move || Ok(is_as_restored(&path, &file)?.then_some(file))).await?)
}

/// The Pod that has not ended and has the volume; of several, one that names commands.
fn user_of(node: &Node, name: &str) -> Result<Option<User>, TaskError> {
    let pods: Vec<Arc<Desired>> =
        node.runtime.workers.lock().values().map(|it| Arc::clone(&it.desired.borrow())).collect();
    let mut found = None;
    for pod in pods.into_iter().filter(|pod| !node.runtime.shared.pressure.has_ended(pod.uid())) {
        let is_it = |volume: &&Volume| {
            let behind = claim(&pod.pod, volume).and_then(|(claim, _)| pod.volumes.get(&claim));
            behind.is_some_and(|it| it.metadata.name.as_deref() == Some(name))
        };
        let Some(volume) = pod.spec().volumes.iter().flatten().find(is_it).cloned() else { continue };
        let commands = Commands::of(&pod, &volume)?;
        if found.is_none() || commands.is_some() {
            found = Some(User { pod, volume, commands });
        }
    }
    Ok(found)
}

async fn attempt(
    node: &Node,
    restic: &mut Restic,
    volume: &LocalVolume,
    options: &TakeVolumeBackup,
    scratch: &Path,
) -> Result<Summary, TaskError> {
    let (engine, is_local) = (&node.runtime.shared.engine, !volume.path.is_empty());
    let user = user_of(node, &volume.name)?;
    let commands = user.as_ref().and_then(|user| Some((user.commands.as_ref()?, &user.pod)));
    let consistency = match commands {
        Some((commands, _)) if commands.output.is_some() => Consistency::Command,
        Some(_) => Consistency::Hooks,
        None if is_local && node.runtime.check_idle(&volume.name).is_ok() => Consistency::Stopped,
        None => Consistency::Live,
    };
    let label = Label { claim_uid: &options.claim_uid, time: options.time, consistency };
    let work = async {
        // A move, a restore or a deletion would take files away, which would look like the Pod's own doing.
        let _lock = is_local.then(|| VolumeLock::take(&place(node.data_dir(), volume)?)).transpose()?;
        if consistency != Consistency::Command {
            mount(directory(node, volume, user.as_ref()).await?, scratch.join(DATA)).await?;
        }
        let mut stream = None;
        if let Some((commands, pod)) = commands {
            let container = commands.begin(engine, pod, scratch).await?;
            if let Some((command, file)) = &commands.output {
                stream = Some((
                    commands::output(engine, &container, command, options.max_output_bytes, scratch).await?,
                    file,
                ));
            }
        }
        Ok::<_, TaskError>(match stream {
            Some((output, file)) => restic.back_up_stream(file, output, label).await?,
            None => restic.back_up_files(scratch, label).await?,
        })
    };
    let taken = tokio::select! {
        taken = work => taken,
        why = disturbance(node, volume, user.as_ref(), consistency) => Err(TaskError::Refused(why.to_owned())),
    };
    let mounted = scratch.join(DATA);
    let unmounted = blocking(move || barque_mounts::unmount(&mounted)).await;
    let after = commands::run_pending(engine, scratch).await;
    let summary = taken?;
    if let Err(error) = after {
        // The container may have restarted, and written to the files.
        return Err(TaskError::Refused(restic.discard(&summary, chain(&error)).await));
    }
    unmounted?;
    Ok(summary)
}

/// Completes when the backup must stop: it would be less consistent than it says, or keep a volume attached.
async fn disturbance(node: &Node, volume: &LocalVolume, user: Option<&User>, consistency: Consistency) -> &'static str {
    loop {
        if consistency == Consistency::Stopped && node.runtime.check_idle(&volume.name).is_err() {
            return "a Pod has started on the volume meanwhile";
        }
        if let Some(user) = user.filter(|_| volume.path.is_empty() || consistency == Consistency::Hooks) {
            let now = node.runtime.workers.lock().get(user.pod.uid()).map(|it| Arc::clone(&it.desired.borrow()));
            let is_staying = now.is_some_and(|pod| !pod.deleting() && !pod.removed && !pod.fenced);
            if !is_staying || node.runtime.shared.pressure.has_ended(user.pod.uid()) {
                return "its Pod has stopped meanwhile";
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Where the volume's files are. An empty mount point must never pass for them.
async fn directory(node: &Node, volume: &LocalVolume, user: Option<&User>) -> Result<PathBuf, TaskError> {
    let (shared, data_dir) = (&node.runtime.shared, node.data_dir().to_owned());
    if !volume.path.is_empty() {
        let path = place(&data_dir, volume)?;
        let located = path.clone();
        let is_there = move || {
            Ok(match node_local::locate(&data_dir, &located)?.presence() {
                Presence::Used => true,
                Presence::Unknown => std::fs::read_dir(&located)?.next().is_some(),
                _ => false,
            })
        };
        let missing = || TaskError::Refused(format!("the volume's directory {} is missing", path.display()));
        return if blocking(is_there).await? { Ok(path) } else { Err(missing()) };
    }
    let unmounted = || TaskError::Refused("no Pod has the volume mounted".to_owned());
    let User { pod, volume, .. } = user.ok_or_else(unmounted)?;
    if volumes::claims::is_device(pod, volume) {
        return Err(TaskError::Refused("a block volume has no files; name a command, or opt out".to_owned()));
    }
    if let Some(path) = volumes::claims::place(pod, volume) {
        return Ok(path);
    }
    let mut sources = volumes::sources(&data_dir, pod);
    sources.extend(shared.csi_sources(pod));
    let path = match sources.remove(&volume.name).ok_or_else(unmounted)? {
        Source::Path(path) => path,
        Source::Named(name) => shared.engine.docker.inspect_volume(&name).await?.mountpoint.into(),
    };
    let point = path.clone();
    if blocking(move || barque_mounts::is_mount_point(&point)).await? { Ok(path) } else { Err(unmounted()) }
}

/// restic reads as root, and a container could swap a directory for a link to the node's files meanwhile.
async fn mount(directory: PathBuf, at: PathBuf) -> Result<(), TaskError> {
    match blocking(move || barque_mounts::bind_for_reading(&directory, &at)).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(TaskError::Refused("backups of files need Linux 5.10".to_owned())),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(TaskError::Refused(format!(
            "the agent cannot mount the volume, for which it must run as root: {error}"
        ))),
        Err(error) => Err(error.into()),
    }
}
