//! Inspecting, creating and checking a device's file system.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::failure::Failure;
use super::mounter::Mounter;
use super::system::{self, accept, blocking};

/// For `mkfs` and `fsck`.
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

/// Flushes a device, or returns false if the kernel has it mounted or claimed. A failed flush is only
/// logged: the kernel has dropped those pages, so they cannot reach the target later.
pub async fn flush_if_idle(device: &Path) -> Result<bool, Failure> {
    blocking("flush", device, |device| {
        let flags = OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC;
        let flushed = match rustix::fs::open(device, flags, Mode::empty()) {
            Err(Errno::BUSY) => return Ok(false),
            Err(errno) => Err(std::io::Error::from(errno)),
            Ok(descriptor) => File::from(descriptor).sync_all(),
        };
        if let Err(error) = flushed {
            tracing::warn!(device = %device.display(), %error, "cannot flush a device");
        }
        Ok(true)
    })
    .await
}
