//! Inspecting, creating, checking and mounting a device's file system.

use std::path::Path;
use std::time::Duration;

use super::blank;
use super::failure::Failure;
use super::lun::Lun;
use super::system::{self, accept, blocking};
use crate::paths;

/// For `mkfs` and `fsck`.
const SLOW_TIMEOUT: Duration = Duration::from_hours(1);
/// blkid's exit status if it recognizes nothing, or cannot read.
const NO_SIGNATURE: i32 = 2;
/// fsck's exit statuses after it has repaired everything.
const REPAIRED: [i32; 3] = [1, 2, 3];
/// Has systemd unmount it before the network stops.
const NETWORK_DEVICE: &str = "_netdev";

impl Lun {
    /// Makes sure that the device has a file system of the wanted type. Changes nothing unless `write`.
    pub async fn prepare_file_system(&self, device: &Path, write: bool) -> Result<(), Failure> {
        let (path, wanted) = (device.display().to_string(), self.disk.fs_type.as_str());
        let probe = self.run("blkid", &["-p", "-o", "export", path.as_str()]).await;
        let found = match probe {
            Ok(found) => describe(&found),
            Err(Failure::Program { status: NO_SIGNATURE, .. }) if write => return self.format(device).await,
            Err(Failure::Program { status: NO_SIGNATURE, .. }) => return Err(Failure::ReadOnly),
            Err(failure) => return Err(failure),
        };
        if found != wanted {
            return Err(Failure::OtherContent { found, wanted: wanted.to_owned() });
        }
        // XFS and Btrfs recover when they are mounted.
        if write && wanted.starts_with("ext") {
            let program = format!("fsck.{wanted}");
            accept(system::run(&*self.runner, &program, &["-p", path.as_str()], SLOW_TIMEOUT).await, &REPAIRED)?;
        }
        Ok(())
    }

    async fn format(&self, device: &Path) -> Result<(), Failure> {
        blank::check(device).await?;
        let (path, program) = (device.display().to_string(), format!("mkfs.{}", self.disk.fs_type));
        tracing::info!(iqn = self.disk.iqn, lun = self.disk.lun, program, "formatting a blank iSCSI volume");
        // Never forced, and without discarding blocks.
        let mut arguments =
            if self.disk.fs_type.starts_with("ext") { vec!["-m", "0", "-E", "nodiscard"] } else { vec!["-K"] };
        arguments.extend(["-q", path.as_str()]);
        system::run(&*self.runner, &program, &arguments, SLOW_TIMEOUT).await.map(drop)
    }

    pub async fn mount_file_system(&self, device: &Path, mount_options: &[String]) -> Result<(), Failure> {
        self.create_mount_point(&self.staging).await?;
        let mut options = vec![NETWORK_DEVICE.to_owned()];
        options.extend_from_slice(mount_options);
        if self.disk.read_only {
            options.push("ro".to_owned());
        }
        let (source, target) = (device.display().to_string(), self.staging.display().to_string());
        let (kind, options) = (self.disk.fs_type.as_str(), options.join(","));
        let arguments = ["-t", kind, "-o", options.as_str(), "--source", source.as_str(), "--target", target.as_str()];
        self.run("mount", &arguments).await.map(drop)
    }

    pub async fn bind(&self, source: &Path, target: &Path, read_only: bool) -> Result<(), Failure> {
        if paths::is_mounted(target)? {
            return Ok(());
        }
        self.create_mount_point(target).await?;
        let options = format!("bind,{NETWORK_DEVICE}{}", if read_only { ",ro" } else { "" });
        let (source, target) = (source.display().to_string(), target.display().to_string());
        let arguments = ["-o", options.as_str(), "--source", source.as_str(), "--target", target.as_str()];
        self.run("mount", &arguments).await.map(drop)
    }

    async fn create_mount_point(&self, path: &Path) -> Result<(), Failure> {
        let directory = if self.block { path.parent().unwrap_or(path) } else { path }.to_owned();
        paths::blocking(move || paths::create_dir(&directory)).await?;
        if self.block {
            blocking("create", path, |path| std::fs::File::options().append(true).create(true).open(path).map(drop))
                .await?;
        }
        Ok(())
    }

    /// Unmounts, and removes the mount point with up to `parents` empty directories above it.
    pub async fn unmount(&self, path: &Path, parents: usize) -> Result<(), Failure> {
        if paths::is_mounted(path)? {
            let text = path.display().to_string();
            self.run("umount", &[text.as_str()]).await?;
        }
        let path = path.to_owned();
        Ok(paths::blocking(move || paths::remove(&path, parents)).await?)
    }
}

/// What `blkid -o export` has found: a file system's type, or a description of something else.
fn describe(output: &str) -> String {
    let value = |key: &str| output.lines().find_map(|line| line.strip_prefix(key));
    match (value("PTTYPE="), value("TYPE=")) {
        (Some(table), _) => format!("a {table} partition table"),
        (None, Some(kind)) => kind.to_owned(),
        (None, None) => "an unknown signature".to_owned(),
    }
}
