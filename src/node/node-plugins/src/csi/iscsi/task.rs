//! What a mount's [`Task`] does for an iSCSI volume in place of calling a CSI driver.

use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_api::fencing;

use super::disk::Disk;
use super::lun::Lun;
use super::reservation::{Access, Notice, key_of};
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::fields::secret_reference;
use crate::csi::builtin::mounter::Mounter;
use crate::csi::record::Record;
use crate::csi::task::Task;
use crate::csi::{Error, Volume, api, paths};

/// Between checks of a reservation.
const VERIFY_PERIOD: Duration = Duration::from_secs(5);

pub fn lun_of(record: &Record, disk: &Disk, state_dir: &Path) -> Lun {
    Lun {
        disk: disk.clone(),
        staging: record.staging.clone(),
        marker: state_dir.join(format!("{}.reserved", disk.name())),
        root: PathBuf::from("/"),
        mounter: Mounter::new(record.block),
    }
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
        let (secret, fingerprint) = api::credential(&self.host, &secret_reference(&lun.disk.secret)).await?;

        let _operation = self.operation.lock().await;
        self.check_sharing(volume, "iqn and lun")?;
        if paths::is_mounted(&lun.staging)? {
            let notice = lun.keep(access, self.confirm(volume)).await?;
            self.announce(volume, notice);
            self.inherit_credential();
            self.mark_staged(volume).await?;
        } else {
            self.connect_with(fingerprint);
            self.mark_staged(volume).await?;
            let staged = lun.stage(&secret, &volume.mount_options, access, self.confirm(volume)).await;
            // No session or reservation stays while the Pod waits. If this fails, the tear-down repeats it.
            if staged.is_err() && lun.unstage().await.is_ok() {
                self.save(|record| record.staged = false).await?;
            }
            self.announce(volume, staged?);
        }
        self.publish(volume).await?;
        self.apply_fs_group(volume).await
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
}
