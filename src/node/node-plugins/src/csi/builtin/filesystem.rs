//! Inspecting, creating, checking and growing a device's file system.

use std::path::Path;
use std::time::Duration;

use super::failure::Failure;
use super::mounter::Mounter;
use super::system::{self, accept};

/// For `mkfs`, `fsck` and growing.
const SLOW_TIMEOUT: Duration = Duration::from_hours(1);
/// blkid's exit status if it recognizes nothing, or cannot read.
const NO_SIGNATURE: i32 = 2;
/// fsck's exit statuses after it has repaired everything.
const REPAIRED: [i32; 3] = [1, 2, 3];
pub const FILE_SYSTEMS: [&str; 5] = ["ext2", "ext3", "ext4", "xfs", "btrfs"];

impl Mounter {
    /// Checks the device's file system, and repairs it if `write`. False if there is none, and one may be created.
    pub async fn check_file_system(&self, device: &Path, wanted: &str, write: bool) -> Result<bool, Failure> {
        let path = device.display().to_string();
        let probe = self.run("blkid", &["-p", "-o", "export", path.as_str()]).await;
        let found = match probe {
            Ok(found) => describe(&found),
            Err(Failure::Program { status: NO_SIGNATURE, .. }) if write => return Ok(false),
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
        Ok(true)
    }

    /// The caller has found the device blank.
    pub async fn format(&self, device: &Path, fs_type: &str) -> Result<(), Failure> {
        let (path, program) = (device.display().to_string(), format!("mkfs.{fs_type}"));
        // Never forced, and without discarding blocks.
        let mut arguments = if fs_type.starts_with("ext") { vec!["-m", "0", "-E", "nodiscard"] } else { vec!["-K"] };
        arguments.extend(["-q", path.as_str()]);
        system::run(&*self.runner, &program, &arguments, SLOW_TIMEOUT).await.map(drop)
    }

    /// Grows a mounted file system to the size of its device.
    pub async fn grow(&self, device: &Path, mount_point: &Path, fs_type: &str) -> Result<(), Failure> {
        let (device, mount_point) = (device.display().to_string(), mount_point.display().to_string());
        let (program, arguments) = match fs_type {
            "xfs" => ("xfs_growfs", vec!["-d", mount_point.as_str()]),
            "btrfs" => ("btrfs", vec!["filesystem", "resize", "max", mount_point.as_str()]),
            _ => ("resize2fs", vec![device.as_str()]),
        };
        system::run(&*self.runner, program, &arguments, SLOW_TIMEOUT).await.map(drop)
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
