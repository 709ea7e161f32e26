//! Formatting, mounting and growing a mapped image, and giving it up.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use super::device::{Devices, Mapping, tag};
use super::disk::Disk;
use super::writers::Access;
use crate::csi::builtin::blank;
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::mounter::Mounter;
use crate::csi::builtin::system::blocking;
use crate::csi::record::Record;

/// The offset of `sb_inprogress` in an XFS superblock.
const XFS_IN_PROGRESS: usize = 126;

/// One image on this node.
pub struct Stage {
    pub devices: Devices,
    /// Where the file system or the device is mounted for all Pods.
    pub path: PathBuf,
}

impl Stage {
    pub fn new(record: &Record, disk: &Disk) -> Self {
        let (mounter, sysfs) = (Mounter::new(record.block), PathBuf::from("/sys/bus/rbd/devices"));
        let devices = Devices { disk: disk.clone(), mounter, sysfs, tag: tag(&record.staging) };
        Self { devices, path: record.staging.clone() }
    }

    /// `is_marked` if an earlier `mkfs` began on the blank image, and no Pod has had it since.
    pub async fn mount(
        &self,
        access: &Access,
        mapping: &Mapping,
        mut is_marked: bool,
        write: bool,
        options: &[String],
    ) -> Result<(), Failure> {
        let (Devices { disk, mounter, .. }, device) = (&self.devices, mapping.device.as_path());
        let path = device.display().to_string();
        // udev reads a new device, and another node may have written between then and step 4.
        mounter.run("blockdev", &["--flushbufs", path.as_str()]).await?;
        if !mounter.block {
            if is_marked && write && is_unfinished_xfs(device).await? {
                mounter.run("wipefs", &["--all", path.as_str()]).await?;
            }
            if !mounter.check_file_system(device, &disk.fs_type, write).await? {
                if !is_marked {
                    let extents = access.interruptible(access.image.extents()).await??;
                    access.interruptible(blank::check_extents(device, extents)).await??;
                }
                access.interruptible(access.image.set_formatting(&mapping.address)).await??;
                is_marked = true;
                tracing::info!(image = access.image.spec(), fs_type = disk.fs_type, "formatting a blank RBD image");
                mounter.format(device, &disk.fs_type).await?;
            }
        }
        if is_marked {
            access.interruptible(access.image.clear_formatting()).await??;
        }
        if mounter.block {
            mounter.bind(device, &self.path, false).await
        } else {
            mounter.mount(device, &self.path, &disk.fs_type, options, disk.read_only).await
        }
    }

    /// Grows the file system, once Ceph has told the kernel that the image has `wanted` bytes.
    pub async fn grow(&self, wanted: u64) -> Result<(), Failure> {
        let (Devices { disk, mounter, .. }, device) = (&self.devices, self.devices.only().await?.device);
        let found = blocking("measure", &device, |device| File::open(device)?.seek(SeekFrom::End(0))).await?;
        if found < wanted {
            return Err(Failure::TooSmall { found, wanted });
        }
        if mounter.block { Ok(()) } else { mounter.grow(&device, &self.path, &disk.fs_type).await }
    }

    /// Undoes as much of mapping and mounting as has happened.
    pub async fn unstage(&self) -> Result<(), Failure> {
        self.devices.mounter.unmount(&self.path, 1).await?;
        self.devices.unmap().await
    }
}

/// `mkfs.xfs` writes its signature first. The others write theirs last.
async fn is_unfinished_xfs(device: &Path) -> Result<bool, Failure> {
    blocking("read", device, |device| {
        let mut sector = [0_u8; 512];
        File::open(device)?.read_exact(&mut sector)?;
        Ok(sector.starts_with(b"XFSB") && sector[XFS_IN_PROGRESS] != 0)
    })
    .await
}
