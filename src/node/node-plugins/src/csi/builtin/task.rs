//! The steps of a mount's [`Task`] that all built-in drivers take.

use super::failure::Failure;
use super::mounter::Mounter;
use super::system::blocking;
use crate::csi::proto::VolumeUsage;
use crate::csi::proto::volume_usage::Unit;
use crate::csi::record::Record;
use crate::csi::task::Task;
use crate::csi::{Error, Host as _, Request, Volume, paths};

impl Task {
    /// Asks the masters whether this node may use the volume now. Assignments on disk can be outdated.
    pub async fn confirm(&self, volume: &Volume) -> Result<(), Error> {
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

    /// Checks that the Pod may join those that have staged the volume. `identity` names the fields that identify it.
    pub fn check_sharing(&self, volume: &Volume, identity: &'static str) -> Result<(), Error> {
        self.check_exclusive(volume)?;
        // Otherwise a Pod could use another's session without knowing its secret.
        let differs = |other: &Record| other.built_in() != volume.built_in || other.block != volume.block;
        if self.sharing_the_stage().iter().any(differs) {
            return Err(Failure::Conflict(identity).into());
        }
        Ok(())
    }

    /// Records that the volume may be staged.
    pub async fn mark_staged(&self, volume: &Volume) -> Result<(), Error> {
        self.save(|record| {
            record.set_built_in(volume.built_in.clone());
            record.staged = true;
            // The file may still say `ready`, from before the mount was lost.
            record.ready = None;
        })
        .await
    }

    /// Notes the credential of a new connection. It is saved with the record's next change.
    pub fn connect_with(&self, fingerprint: Option<String>) {
        self.mount().record.credential = fingerprint;
    }

    /// A Pod that joins a staged volume gets the connection that is there, whatever the Secret has now.
    pub fn inherit_credential(&self) {
        if let Some(other) = self.sharing_the_stage().pop() {
            self.connect_with(other.credential);
        }
    }

    /// Bind-mounts the staged volume for the Pod.
    pub async fn publish(&self, volume: &Volume) -> Result<(), Error> {
        self.save(|record| record.published = true).await?;
        Ok(Mounter::new(volume.block).bind(&self.record().staging, &self.target, volume.read_only).await?)
    }

    pub async fn apply_fs_group(&self, volume: &Volume) -> Result<(), Error> {
        if volume.block || volume.read_only {
            return Ok(());
        }
        self.host.apply_fs_group(&volume.pod, &self.target).await.map_err(Error::file("apply fsGroup to", &self.target))
    }

    pub fn warn(&self, volume: &Volume, reason: &str, message: &str) {
        self.manager.host.event(&volume.pod, "Warning", reason, &format!("volume {:?}: {message}", volume.name));
    }

    /// Like [`Task::tear_down`], it needs no master. `unstage` runs only for the volume's last Pod.
    pub async fn tear_down_built_in(&self, unstage: impl Future<Output = Result<(), Failure>>) -> Result<(), Error> {
        let _operation = self.operation.lock().await;
        let (record, dir) = (self.record(), self.manager.settings.state_dir.clone());
        unpublish(&record).await?;
        self.mount().record.published = false;
        if record.staged && self.sharing_the_stage().is_empty() {
            unstage.await?;
            self.remove_rbd_writer();
        }
        self.mount().record.staged = false;
        paths::blocking(move || record.delete(&dir)).await
    }
}

/// Removes a Pod's mount point, with the directories above it that belong to it.
pub async fn unpublish(record: &Record) -> Result<(), Failure> {
    if record.share.is_some() {
        Mounter::new(false).unmount_share(&record.target).await?;
    }
    Mounter::new(record.block).unmount(&record.target, if record.block { 1 } else { 3 }).await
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
