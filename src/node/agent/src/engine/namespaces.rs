//! Sandboxes that are no containers: a network and an IPC namespace, mounted in the Pod's directory (RFD 0028).
//!
//! The id `ns_UID_RANDOM` gives the directory. It is never used again, because init containers run once for each id.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use barque_mounts::{is_mount_point, unmount_and_remove};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use crate::threads::aside;
use crate::volumes::{PODS, pod_dir};

/// Files of a sandbox. `tools/shim.sh` knows the first two.
pub const NET: &str = "net";
pub const IPC: &str = "ipc";
pub const SHM: &str = "shm";
pub const HOSTNAME: &str = "hostname";
/// A directory in which `tools/shim.sh` notes the containers that it has started.
const STARTED: &str = "started";
const RECORD: &str = "record.json";
/// In a Pod's directory.
const SANDBOXES: &str = "sandboxes";
const ID_PREFIX: &str = "ns_";
/// What Docker sets below `net.ipv4` in a network namespace of its own.
const SYSCTLS: [(&str, &str); 2] = [("ping_group_range", "0 2147483647"), ("ip_unprivileged_port_start", "0")];

/// Whether a sandbox's id is of this kind.
pub fn is_mounted(id: &str) -> bool {
    id.starts_with(ID_PREFIX)
}

/// What Docker would know of a sandbox container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub attempt: u32,
    /// When the agent accepted the Pod, in RFC 3339.
    pub start_time: String,
    /// When the sandbox was created, likewise.
    pub created: String,
    /// The process whose end would have ended a sandbox container.
    pub dockerd: String,
    /// Whether that process leaves containers running when it ends.
    #[serde(default)]
    pub live_restore: bool,
}

/// A sandbox as it was found.
pub struct Listed {
    pub id: String,
    pub mounts: Mounts,
    pub record: Record,
    pub is_live: bool,
}

/// The directory of one sandbox.
#[derive(Debug, Clone)]
pub struct Mounts(pub PathBuf);

impl Mounts {
    /// The id and the directory for a new sandbox.
    pub fn allocate(data_dir: &Path, uid: &str) -> (String, Self) {
        let id = format!("{ID_PREFIX}{uid}_{:016x}", rand::random::<u64>());
        let directory = pod_dir(data_dir, uid).join(SANDBOXES).join(&id);
        (id, Self(directory))
    }

    /// `None` for the id of a container.
    pub fn of(data_dir: &Path, id: &str) -> Option<Self> {
        let (uid, _) = id.strip_prefix(ID_PREFIX)?.rsplit_once('_')?;
        Some(Self(pod_dir(data_dir, uid).join(SANDBOXES).join(id)))
    }

    /// After a failure, call [`Self::remove`]. Nothing is synced: a machine that loses the files has lost the mounts too.
    pub async fn create(&self, record: Record, hostname: String, shm_bytes: i64) -> io::Result<()> {
        let dir = self.0.clone();
        aside(move || {
            fs::create_dir_all(dir.parent().unwrap_or(&dir))?;
            DirBuilder::new().mode(0o700).create(&dir)?;
            fs::write(dir.join(RECORD), serde_json::to_vec(&record)?)?;
            fs::write(dir.join(HOSTNAME), format!("{hostname}\n"))?;
            fs::set_permissions(dir.join(HOSTNAME), Permissions::from_mode(0o644))?;
            fs::create_dir(dir.join(STARTED))?;
            fs::create_dir(dir.join(SHM))?;
            let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
            let options = format!("mode=1777,size={shm_bytes}");
            mount(Some("shm"), &dir.join(SHM), Some("tmpfs"), flags, Some(options.as_str()))?;
            unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWIPC)?;
            for (name, value) in SYSCTLS {
                fs::write(format!("/proc/sys/net/ipv4/{name}"), value)?;
            }
            for kind in [IPC, NET] {
                let (source, target) = (Path::new("/proc/thread-self/ns").join(kind), dir.join(kind));
                File::create(&target)?;
                mount(Some(&source), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
            }
            Ok(())
        })
        .await
    }

    /// Whether containers can join it.
    pub async fn is_live(&self) -> io::Result<bool> {
        self.blocking(has_mounts).await
    }

    pub async fn record(&self) -> io::Result<Record> {
        self.blocking(read_record).await
    }

    pub async fn rewrite(&self, record: &Record) -> io::Result<()> {
        let bytes = serde_json::to_vec(record)?;
        self.blocking(move |dir| barque_process::files::write(&dir.join(RECORD), &bytes).map_err(|error| error.source))
            .await
    }

    /// Drops the note of a container that has been removed.
    pub async fn forget(&self, container: &str) -> io::Result<()> {
        match tokio::fs::remove_file(self.0.join(STARTED).join(container)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Ends it, and keeps its record. Containers that run keep their namespaces.
    pub async fn stop(&self) -> io::Result<()> {
        self.blocking(unmount).await
    }

    pub async fn remove(&self) -> io::Result<()> {
        self.blocking(unmount_and_remove).await
    }

    /// The content of its `/proc/net/dev`.
    pub async fn counters(&self) -> io::Result<String> {
        let net = self.0.join(NET);
        aside(move || {
            setns(File::open(net)?, CloneFlags::CLONE_NEWNET)?;
            fs::read_to_string("/proc/thread-self/net/dev")
        })
        .await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let dir = self.0.clone();
        spawn_blocking(move || work(&dir)).await?
    }
}

/// A Pod's sandboxes of this kind.
pub async fn list(data_dir: &Path, uid: &str) -> io::Result<Vec<Listed>> {
    let pod = pod_dir(data_dir, uid);
    let read = |dir: PathBuf| -> io::Result<Listed> {
        let id = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let (is_live, record) = (has_mounts(&dir)?, read_record(&dir)?);
        Ok(Listed { id, mounts: Mounts(dir), record, is_live })
    };
    spawn_blocking(move || -> io::Result<Vec<Listed>> { directories(&pod)?.into_iter().map(read).collect() }).await?
}

/// The one in which a Pod's containers can start.
pub async fn live(data_dir: &Path, uid: &str) -> io::Result<Option<Listed>> {
    Ok(list(data_dir, uid).await?.into_iter().find(|sandbox| sandbox.is_live))
}

/// The UIDs of the Pods that have mounted namespaces, whether or not a container runs in them. Blocks.
pub fn pods_with_mounted_namespaces(data_dir: &Path) -> io::Result<Vec<String>> {
    let pods = match data_dir.canonicalize().and_then(|dir| fs::read_dir(dir.join(PODS))) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        pods => pods?,
    };
    let mut uids = Vec::new();
    for pod in pods {
        let pod = pod?;
        if !pod.file_type()?.is_dir() {
            continue;
        }
        for sandbox in directories(&pod.path())? {
            if has_mounts(&sandbox)? {
                uids.push(pod.file_name().to_string_lossy().into_owned());
                break;
            }
        }
    }
    Ok(uids)
}

/// As [`Mounts::stop`], for all of a Pod's. Blocks.
pub fn stop_all(data_dir: &Path, uid: &str) -> io::Result<()> {
    directories(&pod_dir(data_dir, uid))?.iter().map(PathBuf::as_path).try_for_each(unmount)
}

fn directories(pod: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(pod.join(SANDBOXES)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| entry.map(|it| it.path())).collect(),
    }
}

fn has_mounts(dir: &Path) -> io::Result<bool> {
    Ok(is_mount_point(&dir.join(NET))? && is_mount_point(&dir.join(IPC))?)
}

/// A power cut may have lost or truncated it. An empty record names no dockerd, so nothing starts in its sandbox.
fn read_record(dir: &Path) -> io::Result<Record> {
    match fs::read(dir.join(RECORD)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Record::default()),
        bytes => Ok(serde_json::from_slice(&bytes?).unwrap_or_default()),
    }
}

fn unmount(dir: &Path) -> io::Result<()> {
    for path in [NET, IPC, SHM].map(|name| dir.join(name)) {
        barque_mounts::unmount(&path)?;
        // This frees the copies in containers that mount the host's root. A read-only disk must not fail a stop.
        if let Err(error) = unmount_and_remove(&path) {
            tracing::debug!(%error, path = %path.display(), "cannot remove a mount point");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_a_power_cut_leaves_is_a_dead_sandbox() {
        let data = tempfile::tempdir().unwrap();
        let (id, mounts) = Mounts::allocate(data.path(), "u");
        assert_eq!(Mounts::of(data.path(), &id).unwrap().0, mounts.0);
        assert!(Mounts::of(data.path(), &"0a".repeat(32)).is_none());
        fs::create_dir_all(&mounts.0).unwrap();
        for name in [NET, IPC, RECORD] {
            fs::write(mounts.0.join(name), "").unwrap();
        }
        let found = list(data.path(), "u").await.unwrap();
        assert_eq!((&found[0].id, found[0].is_live), (&id, false));
        assert!(pods_with_mounted_namespaces(data.path()).unwrap().is_empty());
        stop_all(data.path(), "u").unwrap();
        mounts.remove().await.unwrap();
        assert!(list(data.path(), "u").await.unwrap().is_empty());
    }
}
