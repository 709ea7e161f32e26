//! The order of the steps that make a logical unit usable on a node, and of those that give it up.

use std::fs::File;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::lun::Lun;
use super::reservation::{Access, Notice};
use super::session::names;
use crate::csi::builtin::blank;
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::system::blocking;
use crate::csi::{Error, Strings};

impl Lun {
    /// Mounts the file system or the device at the staging path. See [`Lun::protect`] for `confirm`.
    pub async fn stage(
        &self,
        secret: &Strings,
        mount_options: &[String],
        access: Access,
        confirm: impl Future<Output = Result<(), Error>>,
    ) -> Result<Option<Notice>, Failure> {
        let device = self.connect(secret).await?;
        if !flush_if_idle(&device).await? {
            return Err(Failure::Busy(device));
        }
        // From before a reboot.
        self.remove_marker().await?;
        let notice = self.protect(&device, access, false, confirm).await?;
        if self.disk.read_only {
            // Even a read-only mount would replay the journal.
            let path = device.display().to_string();
            self.run("blockdev", &["--setro", path.as_str()]).await?;
        } else {
            // Another node's reservation can refuse MODE SENSE at the login. The kernel then assumes that
            // the disk has no write cache, and would never ask the target to flush it.
            let rescan = self.in_sysfs(&device).join("device/rescan");
            blocking("write", &rescan, |rescan| std::fs::write(rescan, "1")).await?;
        }
        if self.mounter.block {
            self.mounter.bind(&device, &self.staging, false).await?;
        } else {
            let (mounter, disk) = (&self.mounter, &self.disk);
            if !mounter.check_file_system(&device, &disk.fs_type, access.write).await? {
                blank::check(&device).await?;
                let program = format!("mkfs.{}", disk.fs_type);
                tracing::info!(iqn = disk.iqn, lun = disk.lun, program, "formatting a blank iSCSI volume");
                mounter.format(&device, &disk.fs_type).await?;
            }
            mounter.mount(&device, &self.staging, &disk.fs_type, mount_options, disk.read_only).await?;
        }
        Ok(notice)
    }

    /// Checks the reservation of a staged volume, or adds one for a Pod that has opted in since.
    pub async fn keep(
        &self,
        access: Access,
        confirm: impl Future<Output = Result<(), Error>>,
    ) -> Result<Option<Notice>, Failure> {
        let reserved = self.is_reserved().await?;
        if !reserved && !access.fence {
            return Ok(None);
        }
        let device = self.session().await?.and_then(|session| session.device);
        let device = device.ok_or(Failure::NoDevice(self.disk.lun))?;
        if reserved {
            self.verify(&device, access.key).await
        } else {
            self.protect(&device, access, true, confirm).await
        }
    }

    /// Undoes as much of [`Lun::stage`] as has happened.
    pub async fn unstage(&self) -> Result<(), Failure> {
        self.mounter.unmount(&self.staging, 1).await?;
        let session = self.session().await?;
        if let Some(session) = session {
            if let Some(device) = &session.device {
                // A copy of the mount in another namespace can still write. If the device mapper has the
                // device instead, it was never mounted.
                if !flush_if_idle(device).await? && !self.has_holders(device).await? {
                    return Err(Failure::Busy(device.clone()));
                }
                self.release(device).await?;
            }
            self.log_out(&session).await?;
        }
        self.delete_records().await?;
        self.remove_marker().await
    }

    fn in_sysfs(&self, device: &Path) -> PathBuf {
        self.root.join("sys/class/block").join(device.file_name().unwrap_or_default())
    }

    async fn has_holders(&self, device: &Path) -> Result<bool, Failure> {
        let holders = self.in_sysfs(device).join("holders");
        Ok(!blocking("read", &holders, names).await?.is_empty())
    }
}

/// Flushes a device, or returns false if the kernel has it mounted or claimed. A failed flush is only
/// logged: the kernel has dropped those pages, so they cannot reach the target later.
async fn flush_if_idle(device: &Path) -> Result<bool, Failure> {
    blocking("flush", device, |device| {
        let flags = OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC;
        let flushed = match rustix::fs::open(device, flags, Mode::empty()) {
            Err(Errno::BUSY) => return Ok(false),
            Err(errno) => Err(std::io::Error::from(errno)),
            Ok(descriptor) => File::from(descriptor).sync_all(),
        };
        if let Err(error) = flushed {
            tracing::warn!(device = %device.display(), %error, "cannot flush an iSCSI device");
        }
        Ok(true)
    })
    .await
}
