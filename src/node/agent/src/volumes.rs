//! A Pod's volumes on the host: where they are, their set-up and their release.
//!
//! The Pod's directory is the only state, so a restarted agent carries on from it.

pub(crate) mod claims;
mod container;
mod empty_dir;
pub(crate) mod host_paths;
mod kubelet_dir;
pub(crate) mod nfs;
pub(crate) mod node_local;
pub(crate) mod node_volumes;
mod ownership;
mod projection;
#[cfg(test)]
mod tests;
pub(crate) mod volume_deletion;

use std::collections::HashMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use barque_api::k8s_openapi::api::core::v1::Volume;
use barque_mounts::FsGroup;

pub use self::container::sub_path;
pub(crate) use self::container::{files_named_by, resolve, sub_path_key, sub_path_of};
pub(crate) use self::kubelet_dir::{nfs_target, publish as publish_in_kubelet_dir};
pub use self::projection::replace;
use crate::pods::env::Runtime;
use crate::pods::files::files;
use crate::pods::model::{Desired, claim};

/// In the data directory: a directory for each Pod, by uid.
pub(crate) const PODS: &str = "pods";
/// In the data directory: a short-lived mount, to find out whether the engine sees it.
pub(crate) const PROBE: &str = "mount-probe";
/// In the data directory: the trial of mounted namespaces, its verdict, and where their script is.
pub(crate) const NAMESPACES: &str = "namespaces";
/// In the data directory: a directory for each backup or restore that is running.
pub(crate) const BACKUPS: &str = "agent/backups";
/// In a Pod's directory: its own volumes, by name.
const VOLUMES: &str = "volumes";
/// In a Pod's directory: bind mounts, by container and index of the mount.
pub(crate) const SUB_PATHS: &str = "volume-subpaths";
/// In a Pod's directory: links to the `local` volumes that it uses.
const MOUNTED: &str = "mounted";

/// A volume as containers mount it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A directory or file of the host.
    Path(std::path::PathBuf),
    /// A volume of the engine: in memory, or of a server.
    Named(String),
}

/// Why a volume is not there.
#[derive(Debug, Clone, thiserror::Error)]
#[error("MountVolume.SetUp failed for volume {volume:?} : {problem}")]
pub struct VolumeError {
    /// Name of the volume.
    pub volume: String,
    /// What went wrong.
    pub problem: String,
}

/// Directory of a Pod.
pub fn pod_dir(data_dir: &Path, uid: &str) -> PathBuf {
    data_dir.join(PODS).join(uid)
}

/// Options of the engine's driver `local`, by their names.
pub type MountOptions = [(&'static str, String); 3];

/// Name of a Pod's volume that the engine mounts.
pub fn name_at_engine(uid: &str, volume: &str) -> String {
    format!("barque_{uid}_{volume}")
}

/// The Pod's UID in a [`name_at_engine`].
pub(crate) fn pod_at_engine(name: &str) -> Option<&str> {
    Some(name.strip_prefix("barque_")?.split_once('_')?.0)
}

/// The Pod's volumes that the engine can mount, and how: those in memory, and what
/// servers export by NFS.
pub fn mounted_by_engine(desired: &Desired) -> Vec<(&Volume, MountOptions)> {
    let volumes = desired.spec().volumes.iter().flatten();
    volumes.filter_map(|volume| Some((volume, mount_options(desired, volume)?))).collect()
}

/// Those of [`mounted_by_engine`] that the agent has not mounted itself.
pub(crate) fn left_to_engine<'a>(data_dir: &Path, desired: &'a Desired) -> Vec<(&'a Volume, MountOptions)> {
    let root = pod_dir(data_dir, desired.uid()).join(VOLUMES);
    let mut volumes = mounted_by_engine(desired);
    volumes.retain(|(volume, _)| !barque_mounts::is_mount_point(&root.join(&volume.name)).unwrap_or(false));
    volumes
}

fn mount_options(desired: &Desired, volume: &Volume) -> Option<MountOptions> {
    if let Some(dir) = volume.empty_dir.as_ref().filter(|_| empty_dir::is_in_memory(volume)) {
        let options = empty_dir::memory_options(desired, dir, None);
        return Some([("type", "tmpfs".to_owned()), ("device", "tmpfs".to_owned()), ("o", options)]);
    }
    Some(nfs::Export::of(desired, volume)?.engine_options(None))
}

/// Where each volume of the Pod is.
pub fn sources(data_dir: &Path, desired: &Desired) -> HashMap<String, Source> {
    let root = pod_dir(data_dir, desired.uid()).join(VOLUMES);
    let of_engine = left_to_engine(data_dir, desired);
    let source = |volume: &Volume| match &volume.host_path {
        Some(host) => Source::Path(PathBuf::from(&host.path)),
        None if of_engine.iter().any(|(other, _)| other.name == volume.name) => {
            Source::Named(name_at_engine(desired.uid(), &volume.name))
        }
        None => Source::Path(claims::place(desired, volume).unwrap_or_else(|| root.join(&volume.name))),
    };
    desired.spec().volumes.iter().flatten().map(|volume| (volume.name.clone(), source(volume))).collect()
}

/// The group that gets a Pod's volumes.
pub fn group(desired: &Desired) -> Option<u32> {
    u32::try_from(desired.spec().security_context.as_ref()?.fs_group?).ok()
}

/// The Pod's `fsGroup` with its change policy.
pub(crate) fn fs_group(desired: &Desired, read_only: bool) -> Option<FsGroup> {
    let policy = desired.spec().security_context.as_ref()?.fs_group_change_policy.as_deref();
    Some(FsGroup { gid: group(desired)?, read_only, on_root_mismatch: policy == Some("OnRootMismatch") })
}

/// Whether a volume counts as the Pod's ephemeral storage.
pub fn is_on_disk(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.empty_dir.as_ref().is_some_and(|dir| dir.medium.as_deref().unwrap_or_default().is_empty())
}

/// Makes and refreshes all volumes of a Pod, without mounting anything.
pub fn write(data_dir: &Path, desired: &Desired, runtime: &Runtime) -> Result<(), VolumeError> {
    SetUp { data_dir, desired, runtime, can_mount: false }.run().error.map_or(Ok(()), Err)
}

/// Makes and refreshes all volumes of a Pod.
pub(crate) struct SetUp<'a> {
    pub data_dir: &'a Path,
    pub desired: &'a Desired,
    pub runtime: &'a Runtime,
    /// The agent may mount, and the engine sees its mounts.
    pub can_mount: bool,
}

/// The result of a [`SetUp`].
#[derive(Default)]
pub(crate) struct Outcome {
    /// The first volume that failed.
    pub error: Option<VolumeError>,
    /// A volume failed, and has no older content for containers to start with.
    pub incomplete: bool,
    /// Messages of `AlreadyMountedVolume` events.
    pub warnings: Vec<String>,
}

impl SetUp<'_> {
    /// One failed volume does not hold up the others, such as the one with the token.
    pub fn run(&self) -> Outcome {
        let pod = pod_dir(self.data_dir, self.desired.uid());
        let root = pod.join(VOLUMES);
        let closed = [&self.data_dir.join(PODS), &pod, &root].into_iter().try_for_each(|path| make_private(path));
        let closed = closed.map_err(|error| error.to_string());
        let mut outcome = Outcome::default();
        for volume in self.desired.spec().volumes.iter().flatten() {
            let path = root.join(&volume.name);
            if let Err(problem) = closed.clone().and_then(|()| self.volume(&path, volume, &mut outcome.warnings)) {
                outcome.incomplete |= volume.empty_dir.is_some() || !projection::has_content(&path);
                outcome.error.get_or_insert(VolumeError { volume: volume.name.clone(), problem });
            }
        }
        outcome
    }

    fn volume(&self, path: &Path, volume: &Volume, warnings: &mut Vec<String>) -> Result<(), String> {
        let Self { data_dir, desired, runtime, .. } = *self;
        let text = |error: io::Error| error.to_string();
        if let Some(path) = host_paths::watched(data_dir, desired, volume) {
            host_paths::verify(data_dir, path).map_err(|error| error.to_string())?;
        }
        let has_driver = volume.csi.is_some() || volume.iscsi.is_some() || volume.rbd.is_some();
        if volume.image.is_some() || is_share(volume) || has_driver {
            // The content comes from the engine or a driver.
            Ok(())
        } else if let Some(host) = &volume.host_path {
            host_path(Path::new(&host.path), host.type_.as_deref().unwrap_or_default())
        } else if let Some(source) = &volume.empty_dir {
            empty_dir::set_up(self, path, &volume.name, source).map_err(text)
        } else if let Some((claim, _)) = claim(&desired.pod, volume) {
            claims::prepare(data_dir, desired, &claim)?;
            let local = desired.volumes.get(&claim).and_then(|volume| volume.spec.as_ref()?.local.as_ref());
            if let Some(local) = local.filter(|_| !claims::is_device(desired, volume)) {
                warnings.extend(ownership::mount(data_dir, desired, volume, Path::new(&local.path)).map_err(text)?);
            }
            Ok(())
        } else {
            let content = files(desired, volume, runtime).ok_or("this type of volume is not supported on this node")?;
            projection::set_up(self, path, volume, &content.map_err(|error| error.0)?).map_err(text)
        }
    }
}

/// Frees the volumes and devices of a Pod that has ended. What its status needs stays.
pub(crate) fn release(data_dir: &Path, uid: &str) -> io::Result<()> {
    let pod = pod_dir(data_dir, uid);
    let volumes = fs::read_dir(pod.join(VOLUMES)).into_iter().flatten().flatten().map(|entry| entry.path());
    // All are tried: a file that cannot be deleted must not keep a Secret on the node.
    let mut result = kubelet_dir::unpublish(&pod);
    for path in [pod.join(barque_node_plugins::devices::RECORD_FILE), pod.join(MOUNTED), pod.join(SUB_PATHS)]
        .into_iter()
        .chain(volumes)
    {
        result = result.and(barque_mounts::unmount_and_remove(&path));
    }
    result
}

/// The part of [`release`] that ends a Pod's access to shared volumes. It can start again with its own.
pub(crate) fn unbind(data_dir: &Path, uid: &str) -> io::Result<()> {
    let pod = pod_dir(data_dir, uid);
    let unpublished = kubelet_dir::unpublish(&pod);
    barque_mounts::unmount_and_remove(&pod.join(SUB_PATHS)).and(unpublished)
}

/// Detaches what a stopped agent has mounted in its data directory or published below `kubeletDir`.
/// For a node whose containers are removed: volumes in memory lose their content.
pub fn unmount_all(data_dir: &Path) -> io::Result<()> {
    barque_mounts::unmount(&data_dir.join(PROBE))?;
    barque_mounts::unmount_beneath(&data_dir.join(NAMESPACES))?;
    barque_mounts::unmount_beneath(&data_dir.join(BACKUPS))?;
    barque_mounts::unmount_beneath(&data_dir.join(nfs::directory::REMOVALS))?;
    let unpublished = kubelet_dir::unpublish_all(data_dir);
    barque_mounts::unmount_beneath(&data_dir.join(PODS)).and(unpublished)
}

/// Removes a Pod's directory or a part of it. What is mounted there is detached, never emptied.
pub(crate) async fn remove(path: PathBuf) -> io::Result<()> {
    let work = move || kubelet_dir::unpublish(&path).and_then(|()| barque_mounts::unmount_and_remove(&path));
    tokio::task::spawn_blocking(work).await?
}

/// Whether any agent has created a container of the Pod: each has a termination log.
fn has_started(data_dir: &Path, desired: &Desired) -> bool {
    pod_dir(data_dir, desired.uid()).join("containers").exists()
}

/// Creates a directory if need be, and closes it to the node's other users.
pub(crate) fn make_private(path: &Path) -> io::Result<()> {
    make_directory(path, if nix::unistd::getegid().as_raw() == 0 { 0o750 } else { 0o700 })
}

/// Creates a directory if need be, and sets its mode whatever the umask.
fn make_directory(path: &Path, mode: u32) -> io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

/// Whether an inline volume is a directory of a file server.
pub(crate) fn is_share(volume: &Volume) -> bool {
    volume.nfs.is_some() || volume.cephfs.is_some() || volume.glusterfs.is_some()
}

/// Whether nobody may write to a volume, whatever the mounts say. In one of
/// configuration a container could lay links that lead the agent astray.
pub fn is_read_only(volume: &Volume) -> bool {
    let is_written_here = volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.projected.is_some()
        || volume.image.is_some();
    is_written_here
        || volume.csi.as_ref().is_some_and(|csi| csi.read_only == Some(true))
        || volume.iscsi.as_ref().is_some_and(|iscsi| iscsi.read_only == Some(true))
        || volume.rbd.as_ref().is_some_and(|rbd| rbd.read_only == Some(true))
        || volume.cephfs.as_ref().is_some_and(|cephfs| cephfs.read_only == Some(true))
        || volume.glusterfs.as_ref().is_some_and(|glusterfs| glusterfs.read_only == Some(true))
        || volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.read_only == Some(true))
}

/// Looks whether a path of the host is what it should be, and makes it if that
/// is wished.
pub fn host_path(path: &Path, kind: &str) -> Result<(), String> {
    use std::os::unix::fs::FileTypeExt as _;
    barque_process::shares::responds(path).map_err(|error| error.to_string())?;
    let found = fs::metadata(path).ok();
    let shown = path.display();
    let must = |ok: bool, what: &str| {
        if ok { Ok(()) } else { Err(format!("hostPath type check failed: {shown} is not a {what}")) }
    };
    match kind {
        "" => {
            // The engine insists on a path that exists.
            if found.is_none() {
                fs::create_dir_all(path).map_err(|error| error.to_string())?;
            }
            Ok(())
        }
        "DirectoryOrCreate" if found.is_none() => fs::create_dir_all(path).map_err(|error| error.to_string()),
        "FileOrCreate" if found.is_none() => fs::write(path, b"").map_err(|error| error.to_string()),
        "Directory" | "DirectoryOrCreate" => must(found.is_some_and(|m| m.is_dir()), "directory"),
        "File" | "FileOrCreate" => must(found.is_some_and(|m| m.is_file()), "file"),
        "Socket" => must(found.is_some_and(|m| m.file_type().is_socket()), "socket file"),
        "CharDevice" => must(found.is_some_and(|m| m.file_type().is_char_device()), "character device"),
        "BlockDevice" => must(found.is_some_and(|m| m.file_type().is_block_device()), "block device"),
        other => Err(format!("unknown hostPath type {other:?}")),
    }
}
