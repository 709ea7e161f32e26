//! Keeps a node-local volume that has been used from being replaced by an empty directory.
//!
//! Two records say that a volume has been used. The cluster's survives the machine: the
//! controller removes [`UNUSED`] from the PersistentVolume once a Pod's status shows it.
//! The node's needs no master: a file with the identity of the directory. That identity
//! also tells a volume that its Pod left empty from a mount point without its disk.
//! Nothing is written into the volume, because databases refuse to initialize beside other files.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use barque_api::k8s_openapi::api::core::v1::PersistentVolume;
pub(super) use barque_api::node_volumes::{UNUSED, shows_use};
use barque_proto::v1::{Presence, VolumeLocation};
use parking_lot::Mutex;

use crate::migrate;
use crate::pods::model::Desired;

/// In the data directory, and so not on a disk that is mounted for the volumes: a file for each volume.
const RECORDS: &str = "agent/volumes";
/// Appended to a volume's path: the file by which an operator accepts an empty volume, once.
const ACCEPT: &str = ".accept-empty";
/// The record of a volume that a move has taken to another node, or whose directory was set aside.
const MOVED: &str = "moved\n";

/// Pods that share a volume set it up at the same time.
static CHECKING: Mutex<()> = Mutex::new(());

/// What is at a volume's path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Missing,
    Empty,
    Data,
}

fn content(path: &Path) -> io::Result<Content> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Content::Missing),
        // A container has closed it to an agent without root.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(Content::Data),
        entries => entries?,
    };
    for entry in entries {
        // A new file system has this directory.
        if entry?.file_name() != "lost+found" {
            return Ok(Content::Data);
        }
    }
    Ok(Content::Empty)
}

/// Inode numbers are reused, and device numbers change at a boot: so the inode and its birth time, where there is one.
pub(super) fn identity(path: &Path) -> io::Result<String> {
    let metadata = fs::metadata(path)?;
    let born = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    Ok(format!("{} {}\n", metadata.ino(), born.as_nanos()))
}

fn record_of(data_dir: &Path, path: &Path) -> PathBuf {
    data_dir.join(RECORDS).join(path.file_name().unwrap_or_default())
}

pub(super) fn write_record(data_dir: &Path, path: &Path) -> io::Result<()> {
    fs::create_dir_all(data_dir.join(RECORDS))?;
    barque_process::files::write(&record_of(data_dir, path), identity(path)?.as_bytes()).map_err(|error| error.source)
}

/// Makes sure that the directory at `path` is the volume. It is created only if the cluster
/// says that the volume `is_new` and this node has no record of it, or if an operator accepts the loss.
pub(super) fn ensure(data_dir: &Path, path: &Path, is_new: bool) -> io::Result<()> {
    let _checking = CHECKING.lock();
    let mut accept = path.as_os_str().to_owned();
    accept.push(ACCEPT);
    let is_accepted = fs::remove_file(&accept).is_ok();
    let recorded = match fs::read_to_string(record_of(data_dir, path)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        // A corrupt record matches no directory, and so keeps out only an empty one.
        recorded => Some(recorded.unwrap_or_default()),
    };
    let found = content(path)?;
    if found != Content::Missing {
        super::node_volumes::end_move(path)?;
    }
    if found != Content::Missing && recorded == Some(identity(path)?) {
        return Ok(());
    }
    if found == Content::Data {
        // It was moved or restored. A full disk must not keep its Pod from starting.
        if let Err(error) = write_record(data_dir, path) {
            tracing::warn!(path = %path.display(), %error, "cannot record a volume's directory");
        }
        return Ok(());
    }
    if is_accepted || (is_new && recorded.is_none()) {
        fs::create_dir_all(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o777))?;
        // A power cut must not leave the record without the directory.
        File::open(path.parent().unwrap_or(path))?.sync_all()?;
        return write_record(data_dir, path);
    }
    if recorded.as_deref() == Some(MOVED) {
        return Err(io::Error::other(
            "the volume was moved to another node or set aside, which the cluster has forgotten in a restore; \
             `barque cluster status` names the command that reaches its data",
        ));
    }
    let state = if found == Content::Missing { "is missing" } else { "was replaced by an empty one" };
    let path = path.display();
    Err(io::Error::other(format!(
        "the volume has been used, but its directory {path} {state}; mount its disk or restore its data, \
         or accept an empty volume with `touch {path}{ACCEPT}` on the node"
    )))
}

/// Notes that the volume is on another node now, which a restored cluster may not know.
pub(super) fn record_move(data_dir: &Path, path: &Path) -> io::Result<()> {
    fs::create_dir_all(data_dir.join(RECORDS))?;
    barque_process::files::write(&record_of(data_dir, path), MOVED.as_bytes()).map_err(|error| error.source)
}

/// What this node has of a volume. A copy that a move has just put in place counts as used.
pub(crate) fn locate(data_dir: &Path, path: &Path) -> io::Result<VolumeLocation> {
    let recorded = match fs::read_to_string(record_of(data_dir, path)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        recorded => Some(recorded?),
    };
    let found = if path.try_exists()? { Some(identity(path)?) } else { None };
    let presence = match (recorded.as_deref(), found.as_deref()) {
        (Some(MOVED), _) => Presence::Moved,
        (None, None) => Presence::Absent,
        (Some(_), None) => Presence::Lost,
        (recorded, found) if recorded == found => Presence::Used,
        _ => Presence::Unknown,
    };
    Ok(VolumeLocation { presence: presence.into(), identity: found.unwrap_or_default().trim_end().to_owned() })
}

/// Whether the directory is the volume's. An empty mount point must never pass for it.
pub(crate) fn has_data(data_dir: &Path, path: &Path) -> io::Result<bool> {
    Ok(locate(data_dir, path)?.presence() == Presence::Used || content(path)? == Content::Data)
}

/// Removes the record of a volume that was deleted.
pub(super) fn forget(data_dir: &Path, path: &Path) -> io::Result<()> {
    match fs::remove_file(record_of(data_dir, path)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Starts keeping records, unless there are some. See [`migrate::unrecorded_volumes`] for the first ones.
pub(crate) fn start_records(data_dir: &Path, volumes: &Path, ran_before: bool) -> io::Result<()> {
    let records = data_dir.join(RECORDS);
    if records.exists() {
        return Ok(());
    }
    fs::create_dir_all(records)?;
    migrate::unrecorded_volumes(volumes, ran_before)?.iter().try_for_each(|path| write_record(data_dir, path))
}

/// Whether the cluster knows of no use of the volume, so that this Pod may get it empty.
pub(super) fn is_new(desired: &Desired, volume: &PersistentVolume) -> bool {
    if is_unused(volume) { !shows_use(&desired.pod) } else { migrate::was_provisioned_for(volume, desired) }
}

/// Whether the Pod has a volume whose first use the cluster does not know of yet.
pub(crate) fn has_unreported_use(desired: &Desired) -> bool {
    desired.volumes.values().any(|volume| is_unused(volume)) && !shows_use(&desired.pod)
}

pub(crate) fn is_unused(volume: &PersistentVolume) -> bool {
    volume.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(UNUSED))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use barque_api::typed;
    use serde_json::{Value, json};

    use super::*;
    use crate::pods::testing::desired;

    /// A data directory, and the path of a volume in it that holds data.
    fn used_volume() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("volumes/pvc-1");
        ensure(dir.path(), &path, true).unwrap();
        fs::write(path.join("rows"), "orders").unwrap();
        (dir, path)
    }

    fn refusal(data_dir: &Path, path: &Path, is_new: bool) -> String {
        ensure(data_dir, path, is_new).unwrap_err().to_string()
    }

    /// The cluster may still call it new: it was restored, or has not heard from the node.
    #[test]
    fn a_used_volume_is_refused_until_its_data_is_back() {
        let (dir, path) = used_volume();
        let disk = dir.path().join("disk");
        fs::rename(&path, &disk).unwrap();
        assert!(refusal(dir.path(), &path, true).contains("is missing"));
        assert!(!path.exists());
        fs::create_dir_all(path.join("lost+found")).unwrap();
        assert!(refusal(dir.path(), &path, true).contains("replaced by an empty one"));
        fs::copy(disk.join("rows"), path.join("rows")).unwrap();
        ensure(dir.path(), &path, false).unwrap();
        fs::remove_file(path.join("rows")).unwrap();
        ensure(dir.path(), &path, false).expect("a Pod may empty its own volume");
    }

    #[test]
    fn a_corrupt_record_does_not_hold_up_a_volume_with_data() {
        let (dir, path) = used_volume();
        fs::write(record_of(dir.path(), &path), b"\xff").unwrap();
        ensure(dir.path(), &path, false).unwrap();
        assert_eq!(fs::read_to_string(record_of(dir.path(), &path)).unwrap(), identity(&path).unwrap());
    }

    #[test]
    fn a_wiped_machine_gives_no_empty_volume() {
        let dir = tempfile::tempdir().unwrap();
        let (volumes, path) = (dir.path().join("volumes"), dir.path().join("volumes/pvc-1"));
        assert!(refusal(dir.path(), &path, false).contains("is missing"));
        fs::create_dir_all(&path).unwrap();
        // The agent's first start, and its second.
        for ran_before in [false, true] {
            start_records(dir.path(), &volumes, ran_before).unwrap();
            assert!(refusal(dir.path(), &path, false).contains("replaced by an empty one"));
        }
    }

    #[test]
    fn an_upgraded_agent_adopts_empty_volumes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("volumes/pvc-1");
        fs::create_dir_all(&path).unwrap();
        start_records(dir.path(), &dir.path().join("volumes"), true).unwrap();
        ensure(dir.path(), &path, false).unwrap();
    }

    #[test]
    fn accepting_an_empty_volume_counts_once() {
        let (dir, path) = used_volume();
        fs::remove_dir_all(&path).unwrap();
        let accept = dir.path().join("volumes/pvc-1.accept-empty");
        assert!(refusal(dir.path(), &path, false).contains(&format!("`touch {}`", accept.display())));
        fs::write(accept, "").unwrap();
        ensure(dir.path(), &path, false).unwrap();
        ensure(dir.path(), &path, false).unwrap();
        fs::remove_dir(&path).unwrap();
        assert!(refusal(dir.path(), &path, false).contains("is missing"));
    }

    #[test]
    fn only_the_first_pod_finds_a_volume_new() {
        let at = |time: &str| format!("2026-01-01T{time}Z");
        let check = |annotations: Value, created: &str, status: Value| {
            let metadata = json!({"annotations": annotations, "creationTimestamp": at("12:00:00")});
            let volume: PersistentVolume = typed::from_value(json!({"metadata": metadata})).unwrap();
            let object = json!({"metadata": {"creationTimestamp": at(created)}, "status": status});
            let mut pod = desired(json!({"containers": []}));
            pod.pod = Arc::new(typed::from_value(object).unwrap());
            pod.volumes.insert("c".to_owned(), Arc::new(volume));
            (is_new(&pod, &pod.volumes["c"]), has_unreported_use(&pod))
        };
        let holds = |kind: &str, since: &str| {
            let condition = json!({"type": kind, "status": "True", "lastTransitionTime": at(since)});
            json!({"conditions": [condition]})
        };
        let unused = || json!({UNUSED: "true"});
        assert_eq!(check(unused(), "13:00:00", json!({})), (true, true));
        assert_eq!(check(unused(), "13:00:00", holds("PodReadyToStartContainers", "13:00:01")), (false, false));
        // Used, or provisioned by an earlier release.
        assert_eq!(check(json!({}), "11:59:59", holds("PodScheduled", "12:00:01")), (true, false));
        assert_eq!(check(json!({}), "11:59:59", holds("PodScheduled", "13:00:00")), (false, false));
        assert_eq!(check(json!({}), "11:59:59", json!({"startTime": at("12:00:01")})), (false, false));
        assert_eq!(check(json!({}), "12:00:30", holds("PodScheduled", "12:00:30")), (false, false));
    }
}
