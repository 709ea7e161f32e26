//! Creates and removes a volume's directory on its NFS server.
//!
//! The parent directory is mounted, opened and detached at once, and then reached by descriptor.
//! So no program that walks the agent's files finds the other volumes there. All of it
//! runs on threads that nothing joins, because a dead server blocks them without limit.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::PersistentVolume;
use barque_api::nfs_volumes;
use nix::fcntl::OFlag;
use nix::mount::MsFlags;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{Export, Negotiations, TIMEOUT};

/// In a Pod's directory: short-lived mounts for creation, by volume.
const CREATIONS: &str = "nfs-creations";
/// In the data directory: short-lived mounts for removal, by PersistentVolume.
pub(crate) const REMOVALS: &str = "agent/nfs-removals";
/// Any user may write, also if the server maps root to `nobody`.
const MODE: u32 = 0o777;
/// The mode between `mkdir`, which obeys the umask, and `chmod`. It tells a directory that another
/// node has not finished from one whose mode a Pod has changed.
const UNFINISHED: u32 = 0o1700;
/// Removals that run at once on one server. A dead one thus holds up no other.
const MAX_REMOVALS_PER_SERVER: usize = 4;
/// Pause before a removal that has to wait asks again.
const SLOT_PAUSE: Duration = Duration::from_millis(500);

/// The server of each running removal, by mount point.
static RUNNING: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());

/// A volume's place in its parent directory, which is on a detached mount.
struct Entry {
    parent: File,
    name: String,
}

impl Entry {
    fn open(export: &Export, target: &Path) -> Result<Self, String> {
        let (parent, name) = split(&export.path).ok_or_else(|| format!("{:?} has no parent", export.path))?;
        Export { path: parent.to_owned(), ..export.clone() }.mount_at(target, MsFlags::empty())?;
        let opened = File::options().read(true).custom_flags(OFlag::O_PATH.bits()).open(target);
        let parent = barque_mounts::unmount(target).and(opened);
        let parent = parent.map_err(|error| format!("{}: {error}", target.display()))?;
        Ok(Self { parent, name: name.to_owned() })
    }

    fn path(&self) -> PathBuf {
        Path::new("/proc/self/fd").join(self.parent.as_raw_fd().to_string()).join(&self.name)
    }

    /// Several nodes may do this at once, and one may die halfway.
    fn create(&self) -> io::Result<()> {
        let path = self.path();
        match DirBuilder::new().mode(UNFINISHED).create(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let found = fs::symlink_metadata(&path)?;
                if !found.is_dir() {
                    return Err(ErrorKind::NotADirectory.into());
                }
                // The setgid bit may be inherited.
                if found.mode() & 0o1777 != UNFINISHED {
                    return Ok(());
                }
            }
            created => created?,
        }
        let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
        File::options().read(true).custom_flags(flags.bits()).open(&path)?.set_permissions(Permissions::from_mode(MODE))
    }

    fn remove(&self) -> io::Result<()> {
        barque_mounts::remove_tree(&self.path())
    }
}

fn split(path: &str) -> Option<(&str, &str)> {
    let (parent, name) = path.rsplit_once('/').filter(|(_, name)| !matches!(*name, "" | "." | ".."))?;
    Some((if parent.is_empty() { "/" } else { parent }, name))
}

fn failure(action: &str, export: &Export, error: &io::Error) -> String {
    let hint = if error.kind() == ErrorKind::PermissionDenied { "; does the export have no_root_squash?" } else { "" };
    format!("cannot {action} {}:{}: {error}{hint}", export.server, export.path)
}

fn create(export: &Export, target: &Path) -> Result<String, String> {
    Entry::open(export, target)?.create().map_err(|error| failure("create", export, &error))?;
    Ok(String::new())
}

impl Negotiations {
    /// Creates the directory that `export` names, unless it exists. `pod` is the Pod's directory.
    pub async fn create_directory(&mut self, export: &Export, pod: &Path, volume: &str) -> Result<(), String> {
        self.run(export, &pod.join(CREATIONS).join(volume), create, TIMEOUT).await.map(drop)
    }
}

/// The right to run a removal. Its thread keeps it even when nobody waits for the result.
struct Slot(PathBuf);

impl Slot {
    fn take(target: &Path, server: &str) -> Option<Self> {
        let mut running = RUNNING.lock();
        let on_server = running.values().filter(|other| *other == server).count();
        if running.contains_key(target) || on_server >= MAX_REMOVALS_PER_SERVER {
            return None;
        }
        running.insert(target.to_owned(), server.to_owned());
        Some(Self(target.to_owned()))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        RUNNING.lock().remove(&self.0);
    }
}

/// Removes the directory of a volume of the NFS provisioner, if it exists. If the future is
/// dropped before the server has responded, nothing is removed.
pub(crate) async fn remove(data_dir: &Path, volume: &PersistentVolume) -> Result<(), String> {
    let spec = volume.spec.as_ref().filter(|_| nfs_volumes::is_provisioned_typed(volume));
    let export = spec
        .and_then(|spec| Some(Export::new(spec.nfs.as_ref()?, spec.mount_options.as_deref().unwrap_or_default())))
        .ok_or_else(|| "the directory was not created for this volume".to_owned())?;
    let target = data_dir.join(REMOVALS).join(volume.metadata.name.as_deref().unwrap_or_default());
    let slot = loop {
        if let Some(slot) = Slot::take(&target, &export.server) {
            break slot;
        }
        tokio::time::sleep(SLOT_PAUSE).await;
    };
    let (sender, receiver) = oneshot::channel::<Result<(), String>>();
    let work = move || {
        let entry = Entry::open(&export, &target);
        let _ = fs::remove_dir(&target);
        // The policy may be Retain by now.
        if sender.is_closed() {
            drop(entry);
        } else {
            let removed = entry.and_then(|entry| entry.remove().map_err(|error| failure("delete", &export, &error)));
            let _ = sender.send(removed);
        }
        drop(slot);
    };
    let thread = std::thread::Builder::new().name("nfs-remove".to_owned());
    thread.spawn(work).map_err(|error| format!("cannot start a thread: {error}"))?;
    receiver.await.map_err(|_| "the removal was interrupted".to_owned())?
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// A local directory stands in for the export.
    fn entry(export: &Path) -> Entry {
        Entry { parent: File::open(export).unwrap(), name: "volume".to_owned() }
    }

    #[test]
    fn creation_finishes_another_nodes_work_and_keeps_a_pods() {
        let export = tempfile::tempdir().unwrap();
        let path = export.path().join("volume");
        let created = || {
            entry(export.path()).create().unwrap();
            fs::metadata(&path).unwrap().mode() & 0o1777
        };
        assert_eq!(created(), MODE);
        for (found, expected) in [(UNFINISHED, MODE), (0o700, 0o700)] {
            fs::set_permissions(&path, Permissions::from_mode(found)).unwrap();
            assert_eq!(created(), expected);
        }
    }

    #[test]
    fn links_are_never_followed() {
        let export = tempfile::tempdir().unwrap();
        let (path, other, entry) = (export.path().join("volume"), export.path().join("other"), entry(export.path()));
        fs::create_dir(&other).unwrap();
        fs::write(other.join("rows"), "orders").unwrap();
        symlink(&other, &path).unwrap();
        assert_eq!(entry.create().unwrap_err().kind(), ErrorKind::NotADirectory);
        entry.remove().unwrap();
        entry.create().unwrap();
        fs::create_dir(path.join("data")).unwrap();
        symlink("../../other", path.join("data/link")).unwrap();
        entry.remove().unwrap();
        entry.remove().expect("another node was faster");
        assert!(!path.exists() && other.join("rows").exists());
    }

    #[test]
    fn a_path_must_name_an_entry() {
        assert_eq!([split("/a/b"), split("/b")], [Some(("/a", "b")), Some(("/", "b"))]);
        assert_eq!(["/", "/a/", "/a/..", "a"].map(split), [None; 4]);
    }

    #[test]
    fn removals_are_bounded_for_each_volume_and_server() {
        let take = |volume: usize, server: &str| Slot::take(Path::new(&format!("{server}/{volume}")), server);
        let stuck: Vec<Slot> = (0..MAX_REMOVALS_PER_SERVER).map(|volume| take(volume, "dead").unwrap()).collect();
        assert!(take(MAX_REMOVALS_PER_SERVER, "dead").is_none());
        let running = take(0, "alive");
        assert!(running.is_some() && take(0, "alive").is_none());
        drop(stuck);
        assert!(take(0, "dead").is_some());
    }
}
