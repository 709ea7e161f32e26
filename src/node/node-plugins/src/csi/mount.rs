//! Staging and publishing a volume, and the reverse. Every step can be repeated.

use std::path::Path;

use barque_api::validation::Fields as _;
use serde_json::{Value, json};
use tonic::Code;

use crate::csi::api::{self, STORAGE};
use crate::csi::driver::{Capability, Driver, call, request};
use crate::csi::proto::{Empty, PublishRequest, StageRequest, UnpublishRequest, UnstageRequest};
use crate::csi::record::{Ready, Record};
use crate::csi::task::Task;
use crate::csi::{Error, Host as _, Strings, Volume, node, paths};

const TOKENS_KEY: &str = "csi.storage.k8s.io/serviceAccount.tokens";

impl Task {
    /// Mounts the volume, or publishes it again unless `first`. `spec` is the CSIDriver's.
    pub async fn set_up(&mut self, volume: &Volume, spec: &Value, first: bool) -> Result<(), Error> {
        let socket = self.manager.registry.endpoint(&volume.source.driver)?;
        volume.check_lifecycle(spec)?;
        let publish_context = if volume.is_attachable(spec) { self.attachment(volume).await? } else { Strings::new() };
        let host = &self.host;
        let mut secrets = api::secret(host, &volume.source.node_publish_secret_ref).await?;
        let mut volume_context = volume.context(spec);
        if let requests @ [_, ..] = spec.list("tokenRequests") {
            let tokens = self.tokens.get(host, volume, requests).await?;
            let place = if spec.flag("serviceAccountTokenInSecrets") { &mut secrets } else { &mut volume_context };
            place.insert(TOKENS_KEY.to_owned(), tokens);
        }

        let _operation = self.operation.lock().await;
        let mut driver = Driver::open(&socket).await?;
        if first {
            self.check_exclusive(volume)?;
            // The file may still say `ready`, from before the mount was lost.
            self.save(|record| record.ready = None).await?;
            if volume.claim.is_some() && driver.has(Capability::StageUnstageVolume) {
                self.stage(&mut driver, volume, publish_context.clone()).await?;
            }
            self.prepare(volume, &self.target).await?;
        }
        let publish = PublishRequest {
            volume_id: volume.source.volume_handle.clone(),
            publish_context,
            staging_target_path: self.record().staged_at(),
            target_path: self.target.display().to_string(),
            volume_capability: Some(volume.capability(&driver.capabilities)),
            readonly: volume.read_only,
            secrets,
            volume_context,
        };
        let publish = call("NodePublishVolume", driver.client.node_publish_volume(request(publish)));
        self.recorded(|record| &mut record.published, &self.target, publish).await?;
        // Republishing may replace an inline volume's files.
        if (first || volume.claim.is_none()) && volume.needs_fs_group(spec, &driver.capabilities) {
            host.apply_fs_group(&volume.pod, &self.target)
                .await
                .map_err(Error::file("apply fsGroup to", &self.target))?;
        }
        Ok(())
    }

    /// The scheduler cannot see a force-deleted Pod that still runs, nor one created with `nodeName`.
    pub fn check_exclusive(&self, volume: &Volume) -> Result<(), Error> {
        self.manager.check_exclusive(volume, &self.record())
    }

    /// Marks the volume as in use and, once it is attached, returns the attacher's publish context.
    pub async fn attachment(&self, volume: &Volume) -> Result<Strings, Error> {
        self.mount().record.in_use = true;
        let node = self.host.run(node::report_volumes_in_use(&self.manager)).await?;
        let (name, unique_name) = (volume.attachment(&self.manager.settings.node), self.record().unique_name());
        if !node::is_attached(&node, &unique_name) {
            return Err(Error::NotAttached(name));
        }
        let attachment = api::find(&self.host, &format!("{STORAGE}/volumeattachments/{name}")).await?;
        if !attachment["status"].flag("attached") || attachment["metadata"].given("deletionTimestamp").is_some() {
            return Err(Error::NotAttached(name));
        }
        let entries = attachment["status"].map("attachmentMetadata").into_iter().flatten();
        Ok(entries.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned())).collect())
    }

    async fn stage(&self, driver: &mut Driver, volume: &Volume, publish_context: Strings) -> Result<(), Error> {
        if self
            .sharing_the_stage()
            .iter()
            .any(|other| other.ready.is_some() && !other.is_lost(&self.manager.settings.boot_id))
        {
            return self.save(|record| record.staged = true).await;
        }
        let staging = self.record().staging;
        let stage = StageRequest {
            volume_id: volume.source.volume_handle.clone(),
            publish_context,
            staging_target_path: staging.display().to_string(),
            volume_capability: Some(volume.capability(&driver.capabilities)),
            secrets: api::secret(&self.host, &volume.source.node_stage_secret_ref).await?,
            volume_context: volume.source.volume_attributes.clone().unwrap_or_default(),
        };
        self.prepare(volume, &staging).await?;
        let directory = staging.clone();
        paths::blocking(move || paths::create_dir(&directory)).await?;
        let stage = call("NodeStageVolume", driver.client.node_stage_volume(request(stage)));
        self.recorded(|record| &mut record.staged, &staging, stage).await
    }

    /// The other mounts that rely on this one's staging path.
    pub fn sharing_the_stage(&self) -> Vec<Record> {
        let staging = self.record().staging;
        let mounts = self.manager.mounts.lock();
        let others = mounts.values().map(|mount| &mount.record).filter(|other| other.target != self.target);
        others.filter(|other| other.staged && other.staging == staging).cloned().collect()
    }

    async fn prepare(&self, volume: &Volume, mount_point: &Path) -> Result<(), Error> {
        let (node, mount_point) = (&self.manager.settings.node, mount_point.to_owned());
        let description = (!volume.block).then(|| {
            json!({
                "driverName": volume.source.driver, "volumeHandle": volume.source.volume_handle,
                "specVolID": volume.name, "volumeLifecycleMode": volume.lifecycle(),
                "nodeName": node, "attachmentID": volume.attachment(node),
            })
        });
        paths::blocking(move || paths::prepare(&mount_point, description)).await
    }

    /// Sets a flag on disk, then makes a call that may mount at `path`. If the call
    /// clearly did not, the flag is cleared: the driver may refuse to undo it, too.
    async fn recorded(
        &self,
        flag: fn(&mut Record) -> &mut bool,
        path: &Path,
        call: impl Future<Output = Result<Empty, Error>>,
    ) -> Result<(), Error> {
        if *flag(&mut self.record()) {
            return call.await.map(drop);
        }
        self.save(|record| *flag(record) = true).await?;
        let Err(error) = call.await else { return Ok(()) };
        if error.final_code().is_some() && !paths::is_mounted(path)? {
            self.save(|record| *flag(record) = false).await?;
        }
        Err(error)
    }

    pub async fn mark_ready(&self) -> Result<(), Error> {
        let mount_point = paths::is_mounted(&self.target)?;
        if !mount_point {
            self.target.symlink_metadata().map_err(Error::file("find the published volume at", &self.target))?;
        }
        let ready = Ready { boot_id: self.manager.settings.boot_id.clone(), mount_point };
        self.save(|record| record.ready = Some(ready.clone())).await
    }

    /// Undoes whatever the record says may have happened. Needs no master, and
    /// writes nothing, so that it works on a full disk.
    pub async fn tear_down(&self) -> Result<(), Error> {
        let record = self.record();
        if let Some(source) = record.built_in() {
            return self.tear_down_built_in(Box::pin(source.unstage(&record, &self.manager.settings.state_dir))).await;
        }
        let _operation = self.operation.lock().await;
        // How many directories above each path belong to this mount.
        let (above_target, above_staging) = if record.block { (1, 0) } else { (4, 1) };
        if record.published {
            let mut client = self.manager.registry.open(&record.driver).await?.client;
            let unpublish =
                UnpublishRequest { volume_id: record.handle.clone(), target_path: record.target.display().to_string() };
            undone(call("NodeUnpublishVolume", client.node_unpublish_volume(request(unpublish))).await)?;
        }
        let target = record.target.clone();
        paths::blocking(move || paths::remove(&target, above_target)).await?;
        self.mount().record.published = false;
        if self.sharing_the_stage().is_empty() {
            let staging = record.staging.clone();
            if record.staged || paths::is_mounted(&staging)? {
                let mut client = self.manager.registry.open(&record.driver).await?.client;
                let unstage = UnstageRequest {
                    volume_id: record.handle.clone(),
                    staging_target_path: staging.display().to_string(),
                };
                undone(call("NodeUnstageVolume", client.node_unstage_volume(request(unstage))).await)?;
            }
            paths::blocking(move || paths::remove(&staging, above_staging)).await?;
        }
        self.mount().record.staged = false;
        let dir = self.manager.settings.state_dir.clone();
        paths::blocking(move || record.delete(&dir)).await
    }
}

/// A volume that no longer exists needs no undoing; [`paths::remove`] checks that it is not mounted.
fn undone(result: Result<Empty, Error>) -> Result<(), Error> {
    match result {
        Err(error) if error.final_code() != Some(Code::NotFound) => Err(error),
        _ => Ok(()),
    }
}
