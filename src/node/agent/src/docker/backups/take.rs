//! Takes one backup of a volume, and checks that the repository has all of it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Volume;
use barque_backup::restic::{Consistency, DATA, Depth, Error, Label, Restic, Summary};
use barque_process::errors::chain;
use barque_proto::v1::{BackupJobState, BackupTask, LocalVolume, TakeJob, TakeVolumeBackup, VolumeBackup};

use super::commands::{self, Commands};
use super::upkeep::{corrupt, corruption_in};
use super::{Node, TaskError, blocking, described, listing};
use crate::fencing::lease::Gate;
use crate::pods::model::{Desired, claim};
use crate::volumes::node_volumes::copies::Copies;
use crate::volumes::node_volumes::restore::{is_as_restored, receipt_of};
use crate::volumes::node_volumes::service::{VolumeLock, place};
use crate::volumes::{self, Source, node_local};

/// Between two checks that the volume is still used as it was.
const POLL: Duration = Duration::from_millis(100);

/// A Pod that has the volume.
pub(super) struct User {
    pub pod: Arc<Desired>,
    volume: Volume,
    pub commands: Option<Commands>,
}

pub(super) async fn run(
    node: &Node,
    task: &BackupTask,
    options: &TakeVolumeBackup,
    job: &TakeJob,
    scratch: &Path,
) -> Result<BackupJobState, TaskError> {
    // Before any command of the Pod, which may lock its tables.
    let mut restic = match node.open(task.repository.clone(), scratch, !job.must_exist).await {
        Ok(restic) => restic,
        Err(error) => return corruption_in(&error).filter(|_| job.must_exist).map(corrupt).ok_or(error),
    };
    let mut warnings = Vec::new();
    if let Err(error) = restic.renew_password().await {
        warnings.push(format!("a former recovery key still opens the repository: {}", chain(&error)));
    }
    restic.set_lineage(&task.id, job.epoch, &job.parent);
    let predecessor_backups = list_predecessor(node, job, scratch).await?;
    if job.prune_first
        && let Err(error) = restic.prune().await
    {
        warnings.push(format!("the data of failed attempts was not removed: {}", chain(&error)));
    }
    let volume = task.volume.clone().unwrap_or_default();
    let before = observe(node, &volume).await;
    let mut taken = attempt(node, &mut restic, &volume, options, scratch).await;
    if let Err(TaskError::Restic(error)) = &taken
        && restic.recovers_from(error).await
    {
        taken = attempt(node, &mut restic, &volume, options, scratch).await;
    }
    // restic uploads nothing that its index lists, so a backup succeeds even if the bucket has lost its data.
    if matches!(taken, Ok(_) | Err(TaskError::Restic(Error::Failed(_) | Error::Bucket(_)))) {
        match restic.check(Depth::Structure).await {
            Ok(Some(why)) => return Ok(corrupt(&why)),
            Ok(None) => {}
            Err(error) => {
                let why = format!("the check after it failed: {}", chain(&error));
                return Err(TaskError::Refused(restic.discard(&taken?.0, why).await));
            }
        }
    }
    let (summary, is_loadable) = taken?;
    let dump = restic.backups.first().filter(|it| it.consistency == Consistency::Command).map(|it| it.entry.clone());
    if let Some(((copies, id, digest), backup)) = before.zip(restic.backups.first().map(described)) {
        // A dump need not have all that the files have.
        let digest = digest.filter(|_| dump.is_none());
        if let Err(error) = blocking(move || copies.note_backup(&id, &backup.id, digest)).await {
            tracing::warn!(volume = volume.name, %error, "cannot note which backup has a volume's copy");
        }
    }
    let named = commands::is_file_name(&job.restored_file).then(|| job.restored_file.clone());
    let unloaded = unloaded_dump(node, named, dump.clone(), &volume).await?;
    if let Some(file) = &unloaded {
        warnings.push(format!(
            "the restored file {file} may not have been loaded, so old backups are kept; load it, and then delete it"
        ));
    }
    let mut state = listing(&restic, warnings.join("; "));
    if let Some(newest) = state.task.as_mut().and_then(|task| task.backups.first_mut()) {
        newest.bytes = Some(summary.bytes);
    }
    (state.dump_file, state.is_loadable) = (dump.unwrap_or_default(), is_loadable);
    (state.has_restored_file, state.predecessor_backups) = (unloaded.is_some(), predecessor_backups);
    Ok(state)
}

/// The fingerprint of a directory. Without one, its copy counts as having writes that are in no backup.
pub(super) async fn digest(directory: PathBuf) -> Option<u64> {
    let found = blocking(move || barque_mounts::fingerprint(&directory)).await;
    found.inspect_err(|error| tracing::debug!(%error, "cannot fingerprint a volume")).ok().map(|found| found.digest)
}

/// A node-local volume's copy before its backup: its id, if it has an identity, and its fingerprint.
async fn observe(node: &Node, volume: &LocalVolume) -> Option<(Copies, String, Option<u64>)> {
    let copies = Copies::new(node.data_dir(), &place(node.data_dir(), volume).ok()?);
    let reading = copies.clone();
    let found = blocking(move || reading.in_place()).await;
    let found = found.inspect_err(|error| tracing::debug!(%error, "cannot read a volume's identity")).ok()??;
    Some((copies, found.id().to_owned(), digest(found.path).await))
}

async fn list_predecessor(node: &Node, job: &TakeJob, scratch: &Path) -> Result<Vec<VolumeBackup>, TaskError> {
    let Some(repository) = job.predecessor.clone() else { return Ok(Vec::new()) };
    match node.open(Some(repository), scratch, false).await {
        Ok(restic) => Ok(restic.backups.iter().map(described).collect()),
        // A password that this cluster does not know is that of an original which has gone on.
        Err(TaskError::Restic(Error::NoRepository | Error::WrongPassword)) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// A command's output that a restore has put into the volume, while it is untouched. A database that has started
/// empty beside it gives good-looking backups, which would push out those with the data.
///
/// The leader has `named` it if it knows of the restore. That counts also after a move, which leaves the receipt behind.
async fn unloaded_dump(
    node: &Node,
    named: Option<String>,
    dump: Option<String>,
    volume: &LocalVolume,
) -> Result<Option<String>, TaskError> {
    let is_named = named.is_some();
    let Some(file) = named.or(dump).filter(|_| !volume.path.is_empty()) else { return Ok(None) };
    let path = place(node.data_dir(), volume)?;
    let find = move || {
        let has_moved = is_named && !receipt_of(&path).try_exists()? && path.join(&file).symlink_metadata().is_ok();
        Ok((has_moved || is_as_restored(&path, &file)?).then_some(file))
    };
    Ok(blocking(find).await?)
}

/// The Pod that has not ended and has the volume; of several, one that names commands.
pub(super) fn user_of(node: &Node, name: &str) -> Result<Option<User>, TaskError> {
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

/// Also returns whether the Pod names a restore command.
async fn attempt(
    node: &Node,
    restic: &mut Restic,
    volume: &LocalVolume,
    options: &TakeVolumeBackup,
    scratch: &Path,
) -> Result<(Summary, bool), TaskError> {
    let (engine, is_local) = (&node.runtime.shared.engine, !volume.path.is_empty());
    let user = user_of(node, &volume.name)?;
    let commands = user.as_ref().and_then(|user| Some((user.commands.as_ref()?, &user.pod)));
    let commands = commands.filter(|(commands, _)| commands.shape_backups());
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
    Ok((summary, commands.is_some_and(|(commands, _)| commands.load.is_some())))
}

/// Completes when the backup must stop: it would be less consistent than it says, or keep a volume attached.
async fn disturbance(node: &Node, volume: &LocalVolume, user: Option<&User>, consistency: Consistency) -> &'static str {
    loop {
        if consistency == Consistency::Stopped && node.runtime.check_idle(&volume.name).is_err() {
            return "a Pod has started on the volume meanwhile";
        }
        if let Some(user) = user.filter(|_| volume.path.is_empty() || consistency == Consistency::Hooks) {
            // The backup's mount keeps the device open, and the watchdog resets a node that cannot release it.
            let standing = node.runtime.shared.fencing.get().and_then(|fencing| fencing.standing(user.pod.uid()));
            if standing.is_some_and(|it| it.gate == Gate::Lost) {
                return "its Pod has lost the fencing lease";
            }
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
        let is_there = move || node_local::has_data(&data_dir, &located);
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
