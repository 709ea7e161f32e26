//! The types of volume that have a built-in driver, and the dispatch to those drivers.

use std::path::Path;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{self as core, CSIPersistentVolumeSource, PersistentVolume, Pod};

use crate::csi::builtin::failure::Failure;
use crate::csi::record::Record;
use crate::csi::task::Task;
use crate::csi::{Error, Volume, iscsi, rbd, shares};

/// Pods share a staged volume only if all of this is equal.
#[derive(Debug, Clone, PartialEq)]
pub enum BuiltIn {
    Iscsi(iscsi::Disk),
    Rbd(rbd::Disk),
    Share(shares::Share),
}

impl BuiltIn {
    pub fn inline(pod: &Pod, entry: &core::Volume) -> Option<Self> {
        let found = entry.iscsi.as_ref().map(|source| Self::Iscsi(iscsi::Disk::inline(pod, source)));
        let found = found.or_else(|| shares::Share::inline(pod, entry).map(Self::Share));
        found.or_else(|| entry.rbd.as_ref().map(|source| Self::Rbd(rbd::Disk::inline(pod, source))))
    }

    pub fn persistent(pod: &Pod, volume: &PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        let found = iscsi::Disk::persistent(pod, spec).map(Self::Iscsi);
        let found = found.or_else(|| shares::Share::persistent(pod, volume).map(Self::Share));
        found.or_else(|| rbd::Disk::persistent(pod, volume).map(Self::Rbd))
    }

    /// The driver and handle by which the manager knows it.
    pub fn as_csi(&self) -> CSIPersistentVolumeSource {
        match self {
            Self::Iscsi(disk) => disk.as_csi(),
            Self::Rbd(disk) => disk.as_csi(),
            Self::Share(share) => share.as_csi(),
        }
    }

    /// Whether no Pod may write.
    pub fn is_read_only(&self) -> bool {
        match self {
            Self::Iscsi(disk) => disk.read_only,
            Self::Rbd(disk) => disk.read_only,
            Self::Share(share) => share.read_only,
        }
    }

    /// Whether it is a block device, whose PersistentVolume gets a VolumeAttachment.
    pub fn is_disk(&self) -> bool {
        matches!(self, Self::Iscsi(_) | Self::Rbd(_))
    }

    /// The kubelet's name of the driver, in paths.
    pub fn plugin(&self) -> &'static str {
        match self {
            Self::Iscsi(_) => "iscsi",
            Self::Rbd(_) => "rbd",
            Self::Share(share) => share.plugin(),
        }
    }

    /// The name of the directory in which it is staged.
    pub fn name(&self) -> String {
        match self {
            Self::Iscsi(disk) => disk.name(),
            Self::Rbd(disk) => disk.name(),
            Self::Share(share) => share.id.clone(),
        }
    }

    /// Mounts the volume, or checks its mount. Returns the time until the next round.
    pub async fn maintain(&self, task: &mut Task, volume: &Volume) -> Result<Duration, Error> {
        let pause = match self {
            Self::Iscsi(disk) => Box::pin(task.maintain_iscsi(volume, disk)).await?,
            Self::Share(share) => Box::pin(task.maintain_share(volume, share)).await?,
            // It counts the failures to grow a mounted volume.
            Self::Rbd(disk) => return Box::pin(task.maintain_rbd(volume, disk)).await,
        };
        task.reset_backoff();
        Ok(pause)
    }

    /// Undoes as much of the staging as has happened.
    pub async fn unstage(&self, record: &Record, state_dir: &Path) -> Result<(), Failure> {
        match self {
            Self::Iscsi(disk) => iscsi::lun_of(record, disk, state_dir).unstage().await,
            Self::Share(_) => Ok(shares::wait_for_exit(&record.target).await?),
            Self::Rbd(disk) => rbd::Stage::new(record, disk).unstage().await,
        }
    }
}

/// Whether a Pod's PersistentVolume is an `iscsi` or `rbd` volume that is mounted for writing.
pub fn is_writable_disk(pod: &Pod, volume: &PersistentVolume) -> bool {
    BuiltIn::persistent(pod, volume).is_some_and(|source| source.is_disk() && !source.is_read_only())
}
