//! Records which mount each `hostPath` and `local` volume was on, so that no Pod starts beneath a mount that is late.
//!
//! Each path has a file, which outlives its Pods. An administrator accepts a change by deleting it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use barque_api::k8s_openapi::api::core::v1::Volume;
use barque_api::volume_properties::{AUTOMOUNT, Backing, Properties, fenced_data, is_system_path, share_name};
use barque_mounts::Mount;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::hash::stable_hash;
use crate::pods::model::{Desired, claim};

/// In the data directory.
const RECORDS: &str = "agent/host-paths";
/// Beyond so many, the records that were used least recently are removed.
const MAX_RECORDS: usize = 1024;

/// Two Pods may have one path.
static WRITING: Mutex<()> = Mutex::new(());

/// Why a Pod cannot use a host path yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostPathError {
    #[error(
        "{path} was on the {file_system} mount at {point}, and waits for it; \
         if it was moved on purpose, run `rm {}` on the node", file.display()
    )]
    NotMounted { path: String, file_system: String, point: String, file: PathBuf },
    #[error("cannot use the record {} of a host path: {error}", file.display())]
    Record { file: PathBuf, error: io::Error },
    #[error(transparent)]
    Path(#[from] io::Error),
}

/// It names no device, since those change between boots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    path: String,
    mount_point: String,
    file_system: String,
    backing: Backing,
    /// A fenced Pod has kept data here.
    is_fenced: bool,
}

impl Record {
    fn new(path: &str, mount: &Mount) -> Self {
        Self {
            path: path.to_owned(),
            mount_point: mount.point.to_string_lossy().into_owned(),
            file_system: mount.file_system.clone(),
            backing: share_of(mount).map_or(Backing::OwnDisk, Backing::Share),
            is_fenced: false,
        }
    }

    fn has_own_mount(&self) -> bool {
        !is_system_path(Path::new(&self.mount_point)) && self.file_system != AUTOMOUNT
    }

    /// Whether the path is still on its mount, or on one that was added on top of it.
    fn admits(&self, now: &Self) -> bool {
        // A bind mount that was made before its share shows the disk.
        let has_lost_share = self.backing != Backing::OwnDisk && now.backing == Backing::OwnDisk;
        now.has_own_mount() && Path::new(&now.mount_point).starts_with(&self.mount_point) && !has_lost_share
    }
}

/// The name of the share that a mount shows.
pub(crate) fn share_of(mount: &Mount) -> Option<String> {
    share_name(&mount.file_system, &mount.source, &mount.root.to_string_lossy())
}

/// Where a Pod's `hostPath`, `local` or node-local volume is.
fn path_of<'a>(desired: &'a Desired, volume: &'a Volume) -> Option<&'a str> {
    let bound = || Properties::of(desired.volumes.get(&claim(&desired.pod, volume)?.0)?);
    Properties::of_inline(volume).or_else(bound)?.path()
}

/// All of these.
pub(crate) fn paths_of(desired: &Desired) -> impl Iterator<Item = &str> {
    desired.spec().volumes.iter().flatten().filter_map(move |volume| path_of(desired, volume))
}

/// The path of a volume, if its mount is recorded.
pub(super) fn watched<'a>(data_dir: &Path, desired: &'a Desired, volume: &'a Volume) -> Option<&'a str> {
    let path = path_of(desired, volume)?;
    let mut mounts = desired.containers().flat_map(|(_, container)| container.volume_mounts.iter().flatten());
    let is_exempt = is_system_path(Path::new(path))
        // Node-local volumes have a check of their own.
        || Path::new(path).starts_with(super::node_volumes::directory(data_dir))
        // The Pod would wait for a mount that it makes itself.
        || mounts.any(|it| it.name == volume.name && it.mount_propagation.as_deref() == Some("Bidirectional"));
    (!is_exempt).then_some(path)
}

fn file_of(data_dir: &Path, path: &str) -> PathBuf {
    data_dir.join(RECORDS).join(format!("{:016x}.json", stable_hash(path.bytes())))
}

fn read(file: &Path) -> Result<Option<Record>, HostPathError> {
    match std::fs::read(file).and_then(|bytes| serde_json::from_slice(&bytes).map_err(io::Error::from)) {
        Ok(record) => Ok(Some(record)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(HostPathError::Record { file: file.to_owned(), error }),
    }
}

/// The most recently used first.
fn files(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = match std::fs::read_dir(data_dir.join(RECORDS)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        entries => entries?.map(|entry| entry.map(|it| it.path())).collect::<io::Result<Vec<_>>>()?,
    };
    files.retain(|file| file.extension().is_some_and(|it| it == "json"));
    files.sort_by_cached_key(|file| std::cmp::Reverse(file.metadata().and_then(|it| it.modified()).ok()));
    Ok(files)
}

fn write(data_dir: &Path, record: &Record) -> io::Result<()> {
    std::fs::create_dir_all(data_dir.join(RECORDS))?;
    let file = file_of(data_dir, &record.path);
    barque_process::files::write(&file, &serde_json::to_vec(record)?).map_err(|error| error.source)?;
    files(data_dir)?.iter().filter(|it| **it != file).skip(MAX_RECORDS - 1).try_for_each(std::fs::remove_file)
}

/// The mount that a path is on, or would be created on. `None` for the root of a chroot.
fn observe(path: &str) -> io::Result<Option<Record>> {
    // This also triggers an automount.
    barque_process::shares::responds(Path::new(path))?;
    for ancestor in Path::new(path).ancestors() {
        match barque_mounts::containing(ancestor) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            found => return Ok(found?.map(|mount| Record::new(path, &mount))),
        }
    }
    Ok(None)
}

/// Fails while a path is not on its recorded mount. Creates nothing.
pub(super) fn verify(data_dir: &Path, path: &str) -> Result<(), HostPathError> {
    let file = file_of(data_dir, path);
    let Some(known) = read(&file)?.filter(Record::has_own_mount) else { return Ok(()) };
    if observe(path)?.is_some_and(|now| known.admits(&now)) {
        return Ok(());
    }
    Err(HostPathError::NotMounted { path: known.path, file_system: known.file_system, point: known.mount_point, file })
}

/// What [`record`] found.
#[derive(Debug, Default)]
pub(crate) struct Recorded {
    /// The paths of a fenced Pod's data that are on the node's own disk.
    pub on_own_disk: BTreeSet<String>,
    /// [`fenced`] has changed.
    pub has_news: bool,
}

/// Verifies and records the mounts of a Pod's paths. Unless the Pod `is_starting`, a recorded mount stays:
/// running containers do not see one that came later.
pub(crate) fn record(data_dir: &Path, desired: &Desired, is_starting: bool) -> Result<Recorded, HostPathError> {
    let (data, mut found) = (fenced_data(&desired.pod, desired.claims()), Recorded::default());
    for path in desired.spec().volumes.iter().flatten().filter_map(|volume| watched(data_dir, desired, volume)) {
        verify(data_dir, path)?;
        let Some(now) = observe(path)? else { continue };
        let (is_data, file) = (data.contains(&path) && may_hold_data(Path::new(path)), file_of(data_dir, path));
        let _writing = WRITING.lock();
        let known = read(&file)?;
        let mut next = known.clone().filter(|it| !is_starting || !it.admits(&now)).unwrap_or(now);
        next.is_fenced = is_data || known.as_ref().is_some_and(|it| it.is_fenced);
        if is_data && next.backing == Backing::OwnDisk {
            found.on_own_disk.insert(path.to_owned());
        }
        if known.as_ref() == Some(&next) {
            // Only the order of removal depends on it.
            let _ = is_starting.then(|| touch(&file));
        } else if next.is_fenced || next.has_own_mount() {
            match write(data_dir, &next) {
                Ok(()) => found.has_news |= next.is_fenced,
                Err(error) if is_data => return Err(HostPathError::Record { file, error }),
                Err(error) => tracing::warn!(path, %error, "cannot record the mount of a host path"),
            }
        }
    }
    Ok(found)
}

/// Not a socket, a device or a file of the machine's configuration. The masters follow the node's report in this.
fn may_hold_data(path: &Path) -> bool {
    let Ok(found) = path.metadata() else { return true };
    found.is_dir() || (found.is_file() && !path.starts_with("/etc"))
}

fn touch(file: &Path) -> io::Result<()> {
    let now = nix::sys::time::TimeSpec::UTIME_NOW;
    Ok(nix::sys::stat::futimens(std::fs::File::open(file)?, &now, &now)?)
}

/// What the `limit` latest paths of fenced Pods were on. A corrupt record is reported by the Pod that it holds up.
pub(crate) fn fenced(data_dir: &Path, limit: usize) -> io::Result<BTreeMap<String, Backing>> {
    let records = files(data_dir)?.into_iter().filter_map(|file| read(&file).ok().flatten());
    Ok(records.filter(|it| it.is_fenced).take(limit).map(|it| (it.path, it.backing)).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::env::Runtime;
    use crate::pods::testing::desired;

    fn on(path: &str, point: &str, mounted: &str) -> Record {
        let line = format!("1 0 8:1 / {point} rw - {mounted} rw");
        Record::new(path, &barque_mounts::parse_mount_table(line.as_bytes())[0])
    }

    #[test]
    fn a_path_must_stay_on_its_mount_whatever_its_device() {
        for (before, point, now, expected) in [
            ("ext4 /dev/sdb", "/mnt/a", "ext4 /dev/sdc", true),
            ("ext4 /dev/sdb", "/mnt/a/db", "nfs files:/a", true),
            ("ext4 /dev/sdb", "/mnt", "ext4 /dev/sdb", false),
            ("ext4 /dev/sdb", "/mnt/a", "autofs systemd-1", false),
            ("nfs files:/a", "/", "ext4 /dev/sda", false),
            ("nfs files:/a", "/mnt/a", "ext4 /dev/sda", false),
        ] {
            let path = "/mnt/a/db";
            assert_eq!(on(path, "/mnt/a", before).admits(&on(path, point, now)), expected, "{before} {point} {now}");
        }
    }

    #[test]
    fn devices_and_files_under_etc_are_not_data() {
        assert!(may_hold_data(tempfile::NamedTempFile::new().unwrap().path()));
        for (path, expected) in [("/etc", true), ("/etc/passwd", false), ("/dev/null", false)] {
            assert_eq!(may_hold_data(Path::new(path)), expected, "{path}");
        }
    }

    #[test]
    fn nothing_is_created_beneath_a_late_share_until_its_record_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let point = dir.path().join("share").display().to_string();
        let path = format!("{point}/db");
        let pod = desired(json!({"containers": [], "volumes": [{"name": "v", "hostPath": {"path": path}}]}));
        let set_up = || crate::volumes::write(dir.path(), &pod, &Runtime::default());
        write(dir.path(), &on(&path, &point, "nfs files:/a")).unwrap();
        assert!(set_up().unwrap_err().problem.contains("was on the nfs mount"));
        assert!(record(dir.path(), &pod, true).is_err() && !Path::new(&point).exists());
        std::fs::remove_file(file_of(dir.path(), &path)).unwrap();
        set_up().unwrap();
        assert!(Path::new(&path).is_dir());
    }

    /// See `docs/internals/packaging.md`.
    #[test]
    fn the_records_of_released_agents_are_found() {
        let releases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/releases")).unwrap();
        let all = releases.map(|release| release.unwrap().path().join("applications/node"));
        let dirs: Vec<_> = all.filter(|dir| dir.exists()).collect();
        assert!(!dirs.is_empty(), "no release has applications/node");
        for dir in dirs {
            assert_eq!(read(&file_of(&dir, "/srv/tools")).unwrap(), Some(on("/srv/tools", "/srv", "tmpfs tmpfs")));
        }
    }
}
