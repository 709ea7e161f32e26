//! What a mount's [`Task`] does for an `rbd` volume in place of calling a CSI driver.

use std::path::Path;
use std::time::Duration;

use barque_api::rbd::{OWNERSHIP_PATH, Ownership};
use barque_ceph::{Image, Writer};

use super::device::Mapping;
use super::disk::Disk;
use super::empty;
use super::stage::Stage;
use super::writers::{Access, check_id};
use crate::csi::builtin::failure::Failure;
use crate::csi::builtin::fields::secret_reference;
use crate::csi::builtin::system::blocking;
use crate::csi::task::Task;
use crate::csi::{Error, Host as _, Request, Volume, api, paths};

/// Between looks at the mount table.
const CHECK_PERIOD: Duration = Duration::from_secs(30);

/// What it takes to remove this node's writer record. It holds the key, and so stays in memory.
pub struct Recorded {
    image: Image,
    id: String,
    address: String,
}

/// Whether a failure ends by itself or by a change elsewhere, of which this node is not told.
fn is_temporary(failure: &Failure) -> bool {
    matches!(
        failure,
        Failure::Ceph(barque_ceph::Error::Unreachable(_) | barque_ceph::Error::Timeout { .. })
            | Failure::NotOwned(_)
            | Failure::UnknownWatcher(_)
            | Failure::UnknownLocker(_)
            | Failure::OtherWriter { .. }
            | Failure::Displaced
            | Failure::NotAdopted
            | Failure::Interrupted
    )
}

fn is_of_mkfs(failure: &Failure) -> bool {
    matches!(failure, Failure::Program { program, .. } | Failure::Timeout(program, _) if program.starts_with("mkfs."))
}

fn has_stopped(staging: &Path) -> Result<bool, Error> {
    Ok(paths::find_mount(staging)?.is_some_and(|mount| mount.refuses_writes()))
}

impl Task {
    /// Mounts and grows the volume. Returns the time until the next round.
    pub async fn maintain_rbd(&mut self, volume: &Volume, disk: &Disk) -> Result<Duration, Error> {
        let (stage, first) = (Stage::new(&self.record(), disk), self.record().ready.is_none());
        if first {
            let result = self.set_up_rbd(volume, &stage).await;
            match result {
                Err(failure) if is_temporary(&failure) => return Ok(self.retry_soon(&Error::from(failure))),
                result => result?,
            }
        }
        let pause = self.settle(volume, first).await?;
        if volume.read_only || volume.block {
            return Ok(pause);
        }
        if has_stopped(&stage.path)? {
            let message = "the file system has become read-only, as it does when Ceph blocklists its client; \
                           delete the Pods that use it on this node to mount it again";
            self.warn(volume, "VolumeReadOnly", message);
            return Ok(pause);
        }
        Ok(pause.min(CHECK_PERIOD))
    }

    async fn set_up_rbd(&self, volume: &Volume, stage: &Stage) -> Result<(), Failure> {
        let (host, disk) = (&self.host, &stage.devices.disk);
        self.confirm(volume).await?;
        let (secret, fingerprint) = api::credential(host, &secret_reference(&disk.secret)).await?;
        let image = disk.open(&secret)?;
        let ownership: Ownership = serde_json::from_value(host.request(OWNERSHIP_PATH, Request::Get).await?)
            .map_err(|error| barque_ceph::Error::Decode(format!("the response to {OWNERSHIP_PATH}"), error))?;
        // While Ceph is down, each attempt ends here: without the lock, and at once if the Pod is deleted.
        let info = host.run(async { Ok(image.info().await) }).await??;
        if let Some(wanted) = &disk.image_id {
            check_id(&info, wanted)?;
        }
        let writer = Writer::new(self.manager.settings.node.as_str(), disk.volume.clone());
        let observer = host.clone();
        let is_unmounting = Box::new(move || observer.is_unmounting());
        let access = Access { image, info, ownership, writer, shared: disk.shared, is_unmounting };

        let _operation = self.operation.lock().await;
        self.check_sharing(volume, "pool and image")?;
        if paths::is_mounted(&stage.path)? {
            if !disk.read_only {
                let mapping = stage.devices.only().await?;
                access.interruptible(Box::pin(access.verify(&mapping.address))).await??;
                self.remember_writer(&access, &mapping);
            }
            self.inherit_credential();
            self.mark_staged(volume).await?;
        } else {
            self.connect_with(fingerprint);
            self.mark_staged(volume).await?;
            let staged = Box::pin(self.stage_rbd(volume, stage, &access, &disk.current_monitors(&secret))).await;
            if staged.as_ref().is_err_and(is_of_mkfs) {
                // The record stays in the image: the formatting mark counts only for a node that displaces it.
                self.manager.rbd_writers.lock().remove(&stage.path);
            }
            // No mapping stays while the Pod waits. If this fails, the tear-down repeats it.
            if staged.is_err() && stage.unstage().await.is_ok() {
                self.remove_rbd_writer();
                // The kernel may yet complete a mapping that has timed out or was interrupted.
                if !matches!(staged, Err(Failure::Interrupted | Failure::Ceph(barque_ceph::Error::Timeout { .. }))) {
                    self.save(|record| record.staged = false).await?;
                }
            }
            staged?;
        }
        if disk.image_id.is_some() && !volume.block && !volume.read_only {
            blocking("prepare", &stage.path, empty::prepare).await?;
        }
        self.publish(volume).await?;
        Ok(self.apply_fs_group(volume).await?)
    }

    async fn stage_rbd(
        &self,
        volume: &Volume,
        stage: &Stage,
        access: &Access,
        monitors: &[String],
    ) -> Result<(), Failure> {
        let devices = &stage.devices;
        devices.unmap().await?;
        let (mapping, is_marked) = if devices.disk.read_only {
            access.interruptible(access.metadata()).await??;
            (access.interruptible(devices.map(&access.image, monitors)).await??, false)
        } else {
            let map = async {
                devices.map(&access.image, monitors).await.inspect(|mapping| self.remember_writer(access, mapping))
            };
            access.interruptible(Box::pin(access.acquire(self.confirm(volume), map))).await??
        };
        stage
            .mount(access, &mapping, is_marked, !volume.read_only, &devices.disk.mount_options(&volume.mount_options))
            .await
    }

    fn remember_writer(&self, access: &Access, mapping: &Mapping) {
        let recorded =
            Recorded { image: access.image.clone(), id: access.info.id.clone(), address: mapping.address.clone() };
        let staging = self.record().staging;
        self.manager.rbd_writers.lock().insert(staging, recorded);
    }

    /// Removes an unmapped client's record in the background. If that fails, the next mount blocklists the client.
    pub fn remove_rbd_writer(&self) {
        let staging = self.record().staging;
        let Some(Recorded { image, id, address }) = self.manager.rbd_writers.lock().remove(&staging) else { return };
        self.manager.spawn(async move {
            if let Err(error) = image.remove_writer(&id, &address).await {
                tracing::info!(image = image.spec(), address, %error, "cannot remove the record of an unmapped client");
            }
        });
    }
}
