//! Makes sure that a stopped Pod has left no dirty pages on a network file system.
//!
//! Unmounting is not enough. Docker and the agent unmount lazily, and the kernel shares one
//! superblock between the mounts of an export, so another Pod can keep it and its pages alive.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::PathBuf;

use barque_api::volume_properties::{is_share, is_system_path};
use barque_mounts::Mount;

/// Lists NFS superblocks until they are flushed and freed, whether or not they are mounted.
const NFS_VOLUMES: &str = "/proc/fs/nfsfs/volumes";

/// The network file systems of this moment.
pub struct Table {
    mounts: Vec<Mount>,
    /// Device numbers from [`NFS_VOLUMES`].
    superblocks: BTreeSet<String>,
}

impl Table {
    /// Touches no file system but `/proc`.
    pub fn read() -> io::Result<Self> {
        let volumes = match std::fs::read_to_string(NFS_VOLUMES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read?,
        };
        Ok(Self::new(barque_mounts::mount_table()?, &volumes))
    }

    fn new(mut mounts: Vec<Mount>, volumes: &str) -> Self {
        mounts.retain(|mount| is_share(&mount.file_system));
        let devices = volumes.lines().skip(1).filter_map(|line| line.split_whitespace().nth(3));
        Self { mounts, superblocks: devices.map(str::to_owned).collect() }
    }

    fn has(&self, device: &str) -> bool {
        self.superblocks.contains(device) || self.mounts.iter().any(|mount| mount.device == device)
    }

    /// The devices that a Pod uses, and those of `before` that still exist. Docker's
    /// volumes, CSI targets and the agent's own mounts all have the Pod's UID in their paths.
    pub fn used_by(&self, uid: &str, host_paths: &[PathBuf], mut before: BTreeSet<String>) -> BTreeSet<String> {
        before.retain(|device| self.has(device));
        let used = self.mounts.iter().filter(|mount| {
            let overlaps = |path: &PathBuf| {
                path.starts_with(&mount.point) || (mount.point.starts_with(path) && !is_system_path(path))
            };
            mount.point.to_string_lossy().contains(uid) || host_paths.iter().any(overlaps)
        });
        before.extend(used.map(|mount| mount.device.clone()));
        before
    }
}

/// Writes out what these devices hold. Blocks for as long as a server does not respond.
pub fn flush(devices: &BTreeSet<String>) -> io::Result<()> {
    if devices.is_empty() {
        return Ok(());
    }
    let table = Table::read()?;
    let is_synced = |mount: &Mount| File::open(&mount.point).is_ok_and(|file| nix::unistd::syncfs(file).is_ok());
    let is_flushed = |device: &String| {
        let through = table.mounts.iter().find(|mount| mount.device == *device && is_synced(mount));
        // If it was unmounted meanwhile, the directory beneath it was synced instead.
        !table.has(device) || through.is_some_and(|mount| Table::read().is_ok_and(|now| now.mounts.contains(mount)))
    };
    if !devices.iter().all(is_flushed) {
        // It is mounted only in a container, or root may not open it. This reaches every superblock.
        nix::unistd::sync();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_is_the_pods_until_its_superblock_is_gone() {
        let mounts = barque_mounts::parse_mount_table(
            b"1 0 8:1 / / rw - ext4 /dev/sda rw\n\
              2 1 0:51 / /var/lib/docker/volumes/barque_uid-1_data/_data rw - nfs4 :/a rw\n\
              3 1 0:52 / /var/lib/docker/volumes/barque_uid-2_data/_data rw - nfs4 :/b rw\n\
              4 1 0:53 / /mnt/shared rw - fuse.glusterfs files:/c rw\n\
              5 1 0:54 / /pods/uid-1/volumes/secret rw - tmpfs tmpfs rw\n",
        );
        let table = Table::new(mounts, "NV SERVER   PORT DEV   FSID  FSC\nv4 0a000001  801 0:60  1:2  no\n");
        let set = |devices: &[&str]| devices.iter().copied().map(str::to_owned).collect::<BTreeSet<_>>();
        assert_eq!(table.used_by("uid-1", &["/srv".into()], set(&[])), set(&["0:51"]));
        assert_eq!(table.used_by("uid-3", &["/mnt/shared/db".into()], set(&[])), set(&["0:53"]));
        assert_eq!(table.used_by("uid-3", &["/mnt".into(), "/".into()], set(&[])), set(&["0:53"]));
        assert_eq!(table.used_by("uid-3", &[], set(&["0:52", "0:60", "0:61"])), set(&["0:52", "0:60"]));
    }
}
