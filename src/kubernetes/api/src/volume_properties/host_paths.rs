//! Which host paths hold a Pod's data, and which file systems are shared between machines.

use std::path::Path;

use k8s_openapi::api::core::v1::{HostPathVolumeSource, PersistentVolume, Pod, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::fencing::opts_in;

/// Annotation of a Pod or PersistentVolume: comma-separated directories that have the same content on every node,
/// or whose content may be lost.
pub const SHARED_PATHS: &str = "barque.dev/shared-paths";
/// How a fenced Pod fails over although it writes to a path on its node's own disk.
pub const SCRATCH_REMEDY: &str = "if its data may be lost, use an emptyDir, \
                                  or list the path in the Pod template's annotation barque.dev/shared-paths";

/// What is at or below these belongs to the machine, and mounts come and go there.
const SYSTEM_PATHS: &[&str] = &[
    "/dev",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/resolv.conf",
    "/etc/ssl/certs",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/usr/lib/modules",
    "/usr/share/zoneinfo",
    "/var/lib/docker/containers",
    "/var/lib/kubelet",
    "/var/log",
    "/var/run",
];

/// Whether a path belongs to the machine rather than to an application.
pub fn is_system_path(path: &Path) -> bool {
    path == Path::new("/")
        || path == Path::new("/tmp")
        || (SYSTEM_PATHS.iter().any(|system| path.starts_with(system)) && !path.starts_with("/run/media"))
        // Volumes in any `kubeletDir`.
        || path.iter().any(|part| part.to_string_lossy().starts_with("kubernetes.io"))
}

/// Whether other machines can mount a file system of this type, as the mount table names it.
pub fn is_share(file_system: &str) -> bool {
    share_name(file_system, "", "/").is_some()
}

/// A name that is the same on all nodes that mount the same directory of a share, from the mount table's type,
/// source and root. `None` if it is no share.
pub fn share_name(file_system: &str, source: &str, root: &str) -> Option<String> {
    let (kind, export) = match file_system {
        "nfs" | "nfs4" => ("nfs", source),
        "cifs" | "smb3" => ("smb", source),
        "virtiofs" | "lustre" | "gpfs" => (file_system, source),
        // Each node may name other servers.
        "ceph" => ("ceph", source.find('/').map_or("", |at| &source[at..])),
        "fuse.glusterfs" => ("glusterfs", source.rsplit(':').next().unwrap_or(source).trim_start_matches('/')),
        // The source is the program's name, or a device's.
        "fuse.ceph-fuse" => ("ceph", ""),
        "gfs2" | "ocfs2" => (file_system, ""),
        _ => return None,
    };
    Some(format!("{kind}:{}{}", export.trim_end_matches('/'), root.trim_end_matches('/')))
}

/// An object's value of [`SHARED_PATHS`].
pub fn shared_paths(metadata: &ObjectMeta) -> &str {
    metadata.annotations.as_ref().and_then(|all| all.get(SHARED_PATHS)).map_or("", String::as_str)
}

/// Whether such a value covers a path.
pub fn is_declared_shared(declared: &str, path: &str) -> bool {
    let mut directories = declared.split(',').map(str::trim);
    directories.any(|directory| !directory.is_empty() && Path::new(path).starts_with(directory))
}

/// The path of an object's `hostPath`, if it may hold data that not every node has.
pub fn data_path<'a>(metadata: &ObjectMeta, host: &'a HostPathVolumeSource) -> Option<&'a str> {
    let is_exempt = matches!(host.type_.as_deref(), Some("Socket" | "CharDevice" | "BlockDevice"))
        || is_system_path(Path::new(&host.path))
        || is_declared_shared(shared_paths(metadata), &host.path);
    (!is_exempt).then_some(host.path.as_str())
}

/// The volumes that a Pod mounts for writing, if it has opted in to fencing.
pub fn fenced_volumes(pod: &Pod) -> Vec<&Volume> {
    let Some(spec) = pod.spec.as_ref().filter(|_| opts_in(pod.metadata.annotations.as_ref())) else {
        return Vec::new();
    };
    let is_written = |volume: &&Volume| {
        let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
        let mut mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
        volume.persistent_volume_claim.as_ref().is_none_or(|claim| claim.read_only != Some(true))
            && mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true))
    };
    spec.volumes.iter().flatten().filter(is_written).collect()
}

/// The [`data_path`]s among a Pod's [`fenced_volumes`]. `volumes` are those of its claims, by the claims' names.
pub fn fenced_data<'a>(
    pod: &'a Pod,
    volumes: impl IntoIterator<Item = (&'a str, &'a PersistentVolume)>,
) -> Vec<&'a str> {
    let written = fenced_volumes(pod);
    let mut paths: Vec<&str> =
        written.iter().copied().filter_map(|volume| data_path(&pod.metadata, volume.host_path.as_ref()?)).collect();
    for (name, volume) in volumes {
        if written.iter().filter_map(|it| it.persistent_volume_claim.as_ref()).any(|it| it.claim_name == name) {
            let path = volume.spec.as_ref().and_then(|spec| data_path(&volume.metadata, spec.host_path.as_ref()?));
            paths.extend(path.filter(|path| !is_declared_shared(shared_paths(&pod.metadata), path)));
        }
    }
    paths
}
