//! Which files a reset removes. They are named one by one, because the directories may also hold
//! an operator's backups, or be shared with other software.

use std::path::{Path, PathBuf};

use crate::error::Error;

pub const MASTER_CREDENTIALS: &[&str] = &["pki", "kubeconfig"];
pub const MASTER_STATE: &[&str] = &[
    "damage.txt",
    "damaged",
    "exchange.json",
    "identity.json",
    "log",
    "log.tail",
    "pid",
    "rejoin.json",
    "reserve",
    "snapshots",
    "staging",
    "state",
    "state.new",
    "trust.json",
];
pub const NODE_CREDENTIALS: &[&str] = &["agent.crt", "agent.key", "ca.crt"];
pub const NODE_STATE: &[&str] = &[
    "local-address",
    "agent",
    "csi",
    "dns",
    "dns-log.json",
    "image-archives.json",
    "image-pulls.json",
    "master-ids.json",
    "masters.json",
    "mount-probe",
    "network",
    "pid",
    "pods",
];
/// In a node's data directory.
pub const VOLUMES: &str = "volumes";

/// Those of the names that exist in a directory.
pub fn existing(directory: &Path, names: &[&str]) -> Vec<PathBuf> {
    names.iter().map(|name| directory.join(name)).filter(|path| path.symlink_metadata().is_ok()).collect()
}

/// Removes a file or tree. Mounts beneath it are detached, and keep their content. If it is a
/// mount point itself, it is a disk of its own, and is emptied.
pub fn remove(path: &Path) -> Result<(), Error> {
    let is_disk = !path.is_symlink()
        && path.is_dir()
        && barque_mounts::is_mount_point(path).map_err(Error::file("inspect", path))?;
    let trees = if is_disk { entries(path) } else { vec![path.to_owned()] };
    trees.iter().try_for_each(|tree| barque_mounts::unmount_and_remove(tree).map_err(Error::file("remove", tree)))
}

pub fn entries(directory: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}
