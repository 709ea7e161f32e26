//! What a mount's [`Task`] does for an iSCSI volume in place of calling a CSI driver.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_api::fencing;

use super::disk::Disk;
use super::failure::Failure;
use super::lun::Lun;
use super::reservation::{Access, Notice, key_of};
use super::system::{HostRunner, blocking};
use crate::proto::VolumeUsage;
use crate::proto::volume_usage::Unit;
use crate::record::Record;
use crate::task::Task;
use crate::{Error, Host as _, Request, Volume, api, paths};

/// Between checks of a reservation.
const VERIFY_PERIOD: Duration = Duration::from_secs(5);

fn lun_of(record: &Record, disk: &Disk, state_dir: &Path) -> Lun {
    Lun {
        disk: disk.clone(),
        block: record.block,
        staging: record.staging.clone(),
        marker: state_dir.join(format!("{}.reserved", disk.name())),
        root: PathBuf::from("/"),
        runner: Arc::new(HostRunner),
    }
}

/// How many directories above a Pod's mount point belong to it.
fn above_target(record: &Record) -> usize {
    if record.block { 1 } else { 3 }
}

impl Task {
    /// Mounts the volume, or checks its reservation. Returns the time until the next round.
    pub async fn maintain_iscsi(&self, volume: &Volume, disk: &Disk) -> Result<Duration, Error> {
        let lun = lun_of(&self.record(), disk, &self.manager.settings.state_dir);
        let access = Access {
            key: key_of(&self.manager.settings.node),
            write: !volume.read_only,
            fence: !volume.read_only && fencing::opts_in(volume.pod.metadata.annotations.as_ref()),
        };
        if self.record().ready.is_none() {
            self.set_up_iscsi(volume, &lun, access).await?;
            self.mark_ready().await?;
            self.manager.host.changed(volume.pod_uid());
        } else {
            let _operation = self.operation.lock().await;
            match lun.keep(access, self.confirm(volume)).await {
                Ok(notice) => self.announce(volume, notice),
                Err(failure @ (Failure::ReservationLost | Failure::Reserved(_))) => {
                    self.warn(volume, "ReservationLost", &failure.to_string());
                    return Ok(Duration::MAX);
                }
                Err(failure) => {
                    let error = Error::from(failure).text();
                    tracing::warn!(iqn = disk.iqn, lun = disk.lun, error, "cannot check a SCSI reservation");
                    return Ok(VERIFY_PERIOD);
                }
            }
        }
        Ok(if lun.is_reserved().await? { VERIFY_PERIOD } else { Duration::MAX })
    }

    async fn set_up_iscsi(&self, volume: &Volume, lun: &Lun, access: Access) -> Result<(), Error> {
        lun.disk.check()?;
        self.confirm(volume).await?;
        let host = &self.host;
        let secret = api::secret(host, &lun.disk.secret_reference()).await?;

        let _operation = self.operation.lock().await;
        self.check_exclusive(volume)?;
        // Otherwise a Pod could use another's session without knowing its secret.
        let differs = |other: &Record| other.iscsi.as_ref() != Some(&lun.disk) || other.block != lun.block;
        if self.sharing_the_stage().iter().any(differs) {
            return Err(Failure::Conflict.into());
        }
        let mark_staged = |record: &mut Record| {
            record.iscsi = Some(lun.disk.clone());
            record.staged = true;
            // The file may still say `ready`, from before the mount was lost.
            record.ready = None;
        };
        if paths::is_mounted(&lun.staging)? {
            let notice = lun.keep(access, self.confirm(volume)).await?;
            self.announce(volume, notice);
            self.save(mark_staged).await?;
        } else {
            self.save(mark_staged).await?;
            let staged = lun.stage(&secret, &volume.mount_options, access, self.confirm(volume)).await;
            // No session or reservation stays while the Pod waits. If this fails, the tear-down repeats it.
            if staged.is_err() && lun.unstage().await.is_ok() {
                self.save(|record| record.staged = false).await?;
            }
            self.announce(volume, staged?);
        }
        self.save(|record| record.published = true).await?;
        lun.bind(&lun.staging, &self.target, volume.read_only).await?;
        if !volume.block && !volume.read_only {
            host.apply_fs_group(&volume.pod, &self.target)
                .await
                .map_err(Error::file("apply fsGroup to", &self.target))?;
        }
        Ok(())
    }

    /// Asks the masters whether this node may use the volume now. Assignments on disk can be outdated.
    async fn confirm(&self, volume: &Volume) -> Result<(), Error> {
        if volume.claim.is_some() {
            return self.attachment(volume).await.map(drop);
        }
        let name = volume.pod.metadata.name.as_deref().unwrap_or_default();
        let path = format!("/api/v1/namespaces/{}/pods/{name}", volume.namespace());
        let pod = self.host.request(&path, Request::Get).await?;
        if pod["metadata"]["uid"] == volume.pod_uid() {
            Ok(())
        } else {
            Err(Error::Invalid("the Pod has been replaced".to_owned()))
        }
    }

    fn announce(&self, volume: &Volume, notice: Option<Notice>) {
        match notice {
            None => {}
            Some(Notice::Unprotected(why)) => {
                let message = format!("the target will not refuse the writes of a frozen node: {why}");
                self.warn(volume, "ReservationUnavailable", &message);
            }
            Some(Notice::Restored) => {
                let message = "the target refused writes after a reconnect, and accepts them again; \
                               delete the Pod if it still gets I/O errors";
                self.warn(volume, "ReservationRestored", message);
            }
        }
    }

    fn warn(&self, volume: &Volume, reason: &str, message: &str) {
        self.manager.host.event(&volume.pod, "Warning", reason, &format!("volume {:?}: {message}", volume.name));
    }

    /// Like [`Task::tear_down`], it needs no master.
    pub async fn tear_down_iscsi(&self, disk: &Disk) -> Result<(), Error> {
        let _operation = self.operation.lock().await;
        let (record, dir) = (self.record(), self.manager.settings.state_dir.clone());
        let lun = lun_of(&record, disk, &dir);
        lun.unmount(&record.target, above_target(&record)).await?;
        self.mount().record.published = false;
        if record.staged && self.sharing_the_stage().is_empty() {
            lun.unstage().await?;
        }
        self.mount().record.staged = false;
        paths::blocking(move || record.delete(&dir)).await
    }
}

/// The bytes and inodes of a mounted volume.
pub async fn usage(record: &Record) -> Result<Vec<VolumeUsage>, Error> {
    if record.block {
        return Ok(Vec::new());
    }
    let found =
        blocking("measure", &record.target, |path| rustix::fs::statvfs(path).map_err(std::io::Error::from)).await?;
    let entry = |unit: Unit, size: u64, [total, free, available]: [u64; 3]| VolumeUsage {
        available: (available * size) as i64,
        total: (total * size) as i64,
        used: (total.saturating_sub(free) * size) as i64,
        unit: unit.into(),
    };
    Ok(vec![
        entry(Unit::Bytes, found.f_frsize, [found.f_blocks, found.f_bfree, found.f_bavail]),
        entry(Unit::Inodes, 1, [found.f_files, found.f_ffree, found.f_ffree]),
    ])
}

/// Unmounts the iSCSI volumes in a stopped agent's state directory, and logs out of their targets. It blocks.
pub fn release_iscsi(state_dir: &Path) -> Result<(), Error> {
    let mut mounts = Vec::new();
    for record in Record::load_all(state_dir)? {
        if let Some(disk) = record.iscsi.as_ref().filter(|_| record.staged) {
            mounts.push((lun_of(&record, disk, state_dir), record.target.clone(), above_target(&record)));
        }
    }
    if mounts.is_empty() {
        return Ok(());
    }
    let no_runtime = Error::file("release the iSCSI volumes of", state_dir);
    // The caller's thread may belong to another runtime.
    let thread = std::thread::spawn(move || -> Result<(), Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(no_runtime)?;
        let result = runtime.block_on(release_all(&mounts));
        runtime.shutdown_background();
        result
    });
    Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
}

async fn release_all(mounts: &[(Lun, PathBuf, usize)]) -> Result<(), Failure> {
    for (lun, target, parents) in mounts {
        lun.unmount(target, *parents).await?;
    }
    for (lun, ..) in mounts {
        lun.unstage().await?;
    }
    Ok(())
}
