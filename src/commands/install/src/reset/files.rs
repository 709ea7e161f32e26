//! Which files a reset removes. They are named one by one, because the directories may also hold
//! an operator's backups, or be shared with other software.

use std::path::{Path, PathBuf};

use barque_backup::BackupName;
use barque_node_client::masters::SAVED_MASTERS;

use crate::error::Error;

pub const MASTER_CREDENTIALS: &[&str] = &["pki", "kubeconfig"];
pub const MASTER_STATE: &[&str] = &[
    "before-epoch-#",
    "before-epoch-#-#",
    "damage.tmp",
    "damage.txt",
    "damaged",
    "damaged-#",
    "duplicate.json",
    "duplicate.tmp",
    "exchange.json",
    "exchange.tmp",
    "identity.json",
    "identity.tmp",
    "log",
    "log.tail",
    "log.torn-#",
    "no-quorum.json",
    "pid",
    "rejoin.json",
    "rejoin.tmp",
    "reserve",
    "settings",
    "snapshots",
    "staging",
    "state",
    "state.new",
    "state.old",
    "state.torn-#",
    "trust.json",
    "upgrade",
];
pub const NODE_CREDENTIALS: &[&str] = &["agent.crt", "agent.key", "ca.crt"];
pub const NODE_STATE: &[&str] = &[
    "local-address",
    "agent",
    "csi",
    "device-resources.json",
    "dns",
    "dns-log.json",
    "image-archives.json",
    "image-pulls.corrupt",
    "image-pulls.json",
    "image-pulls.lock",
    "master-ids.json",
    SAVED_MASTERS,
    "mount-probe",
    "namespaces",
    "network",
    "pid",
    "pods",
    "shipped-images",
    "upgrade",
];
/// In a node's data directory.
pub const VOLUMES: &str = "volumes";

/// The default of the agent's `kubeletDir`.
pub const KUBELET_DIR: &str = "/var/lib/kubelet";
/// Holds the links to containers' logs.
pub const LOG_DIR: &str = "/var/log";
/// What the agent creates in `kubeletDir`, children first.
const KUBELET_SUBDIRS: &[&str] = &[
    "device-plugins",
    "plugins/kubernetes.io/csi/volumeDevices/publish",
    "plugins/kubernetes.io/csi/volumeDevices/staging",
    "plugins/kubernetes.io/csi/volumeDevices",
    "plugins/kubernetes.io/csi",
    "plugins/kubernetes.io/iscsi",
    "plugins/kubernetes.io/rbd",
    "plugins/kubernetes.io",
    "plugins",
    "plugins_registry",
    "pods",
];

/// Those of the names that exist in a directory, each after the temporary files of its interrupted writes.
/// In a name, `#` stands for a number.
pub fn existing(directory: &Path, names: &[&str]) -> Vec<PathBuf> {
    let present = entries(directory);
    let mut found = Vec::new();
    for name in names {
        for pattern in [format!("{name}.tmp"), format!("{name}.#.tmp"), (*name).to_owned()] {
            let matching =
                present.iter().filter(|path| path.file_name().is_some_and(|it| fits(&it.to_string_lossy(), &pattern)));
            found.extend(matching.cloned());
        }
    }
    found
}

fn fits(name: &str, pattern: &str) -> bool {
    let Some((before, after)) = pattern.split_once('#') else { return name == pattern };
    let Some(rest) = name.strip_prefix(before) else { return false };
    let tail = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    tail.len() < rest.len() && fits(tail, after)
}

/// Removes the directories that the agent creates where CSI drivers and log shippers look, if they are
/// empty. If `kubelet_dir` has other entries, a kubelet may use them all, and they stay.
/// The sockets in `device-plugins` go first.
pub fn remove_empty_node_dirs(kubelet_dir: &Path, log_dir: &Path) {
    // Fails if a kubelet or another agent serves them.
    let _ = barque_node_plugins::devices::remove_sockets(kubelet_dir);
    let mut directories: Vec<PathBuf> = KUBELET_SUBDIRS.iter().map(|name| kubelet_dir.join(name)).collect();
    if !entries(kubelet_dir).iter().all(|path| directories.contains(path)) {
        return;
    }
    directories.extend([kubelet_dir.to_owned(), log_dir.join("containers"), log_dir.join("pods")]);
    for directory in directories {
        // Fails for a mount point, and if anything is left in it.
        let _ = std::fs::remove_dir(directory);
    }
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

/// Removes the backups that a master has written, and their directory unless the operator has files there.
pub fn remove_backups(directory: &Path) -> Result<(), Error> {
    for path in entries(directory) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if BackupName::parse(name.trim_start_matches('.').trim_end_matches(".tmp")).is_some() {
            remove(&path)?;
        }
    }
    let _ = std::fs::remove_dir(directory);
    Ok(())
}

pub fn entries(directory: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_and_remains_of_crashes_go_and_the_operators_files_stay() {
        let foreign = ["image-pulls.json.bak", "images", "log.torn-", "masters.json.old.tmp", "state.1", "volumes"];
        for (names, own) in [
            (NODE_STATE, ["image-pulls.corrupt", "image-pulls.lock", "masters.json.41.tmp", "masters.json"]),
            (MASTER_STATE, ["before-epoch-3-2", "log.torn-000012", "state.old", "trust.json.tmp"]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            for name in own.iter().chain(&foreign) {
                std::fs::write(dir.path().join(name), "").unwrap();
            }
            assert_eq!(existing(dir.path(), names), own.map(|name| dir.path().join(name)));
        }
    }

    #[test]
    fn empty_node_directories_go_unless_a_kubelet_shares_them() {
        let dir = tempfile::tempdir().unwrap();
        let (kubelet, log) = (dir.path().join("kubelet"), dir.path().join("log"));
        for name in ["kubelet/pki", "kubelet/plugins/kubernetes.io", "kubelet/pods", "log/containers", "log/pods/x"] {
            std::fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        std::fs::create_dir(kubelet.join("device-plugins")).unwrap();
        drop(std::os::unix::net::UnixListener::bind(kubelet.join("device-plugins/plugin.sock")).unwrap());
        remove_empty_node_dirs(&kubelet, &log);
        assert!(kubelet.join("pods").exists() && log.join("containers").exists());
        std::fs::remove_dir(kubelet.join("pki")).unwrap();
        remove_empty_node_dirs(&kubelet, &log);
        assert!(!kubelet.exists());
        assert_eq!(entries(&log), [log.join("pods")]);
    }
}
