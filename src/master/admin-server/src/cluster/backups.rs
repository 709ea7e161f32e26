//! `/barque/v1/backups` and `/barque/v1/recovery-key`.

use std::time::Duration;

use barque_admin::backups::{BackupList, MasterBackups, Taken};
use barque_admin::messages::ExportedKey;
use barque_admin::routes::{
    ExportRecoveryKey, ExportRecoveryKeyById, ListBackups, ListOwnBackups, RotateRecoveryKey, TakeBackup,
};
use barque_api::{Reason, StatusError};
use barque_backup::{RecoveryKey, stored_keys};
use barque_cluster_backups::failures::Step;
use barque_cluster_backups::{failures, recovery_key};
use barque_model::member::MemberRole;
use barque_pipeline::auth::User;
use barque_raft_model::options::Member;
use barque_store::Store;
use futures::future::join_all;
use tokio::time::timeout;
use tracing::{info, warn};

use super::findings::record_export;
use super::orders::refused;
use super::{ClusterPaths, store_error};

/// For the record of an export. Without a quorum the key must still come soon.
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);

impl ClusterPaths {
    /// Asks all masters, and needs no quorum.
    pub(super) async fn list_backups(&self, _: &User, request: ListBackups) -> Result<BackupList, StatusError> {
        let mut members = self.store.members();
        members.retain(|member| member.role != MemberRole::Witness);
        let mut asked = Vec::new();
        for member in &members {
            asked.push(self.backups_of(member));
        }
        let masters = join_all(asked).await;
        let bucket = if request.bucket { self.backups.report_bucket().await } else { None };
        let snapshot = self.store.view().snapshot();
        let recovery_key_id = stored_keys::current(&snapshot)?.map(|key| key.id());
        let problems = [Step::Write, Step::Upload].map(|step| failures::problems(&snapshot, &members, step)).concat();
        Ok(BackupList { recovery_key_id, masters, bucket, problems })
    }

    async fn backups_of(&self, master: &Member) -> MasterBackups {
        if master.id == self.store.id() {
            return self.backups.report().await;
        }
        let answer = self.order(master, ListOwnBackups {}).await;
        answer.unwrap_or_else(|error| MasterBackups {
            name: master.name.clone(),
            error: Some(error.to_string()),
            ..MasterBackups::default()
        })
    }

    /// Responds to another master.
    pub(super) async fn own_backups(&self, _: &User, _: ListOwnBackups) -> Result<MasterBackups, StatusError> {
        Ok(self.backups.report().await)
    }

    pub(super) async fn take_backup(&self, _: &User, request: TakeBackup) -> Result<Taken, StatusError> {
        self.backups.take_now(request.upload.unwrap_or(true)).await
    }

    pub(super) async fn export_recovery_key(
        &self,
        user: &User,
        _: ExportRecoveryKey,
    ) -> Result<ExportedKey, StatusError> {
        let key = recovery_key::ensure(&self.store, &self.world).await.map_err(store_error)?;
        info!(user = user.name, id = key.id(), "the recovery key was exported");
        Ok(self.export(user, &key).await)
    }

    pub(super) async fn export_recovery_key_by_id(
        &self,
        user: &User,
        ExportRecoveryKeyById { id }: ExportRecoveryKeyById,
    ) -> Result<ExportedKey, StatusError> {
        let key = stored_keys::find(&self.store.view().snapshot(), &id)?;
        let key =
            key.ok_or_else(|| StatusError::new(Reason::NotFound, "the cluster has had no recovery key with this id"))?;
        info!(user = user.name, id, "the recovery key was exported");
        Ok(self.export(user, &key).await)
    }

    pub(super) async fn rotate_recovery_key(
        &self,
        user: &User,
        request: RotateRecoveryKey,
    ) -> Result<ExportedKey, StatusError> {
        let new = RecoveryKey::parse(&request.body.key).map_err(|error| StatusError::bad_request(error.to_string()))?;
        self.barrier().await?;
        let snapshot = self.store.view().snapshot();
        if stored_keys::current(&snapshot)?.as_ref() != Some(&new) {
            if stored_keys::find(&snapshot, &new.id())?.is_some() {
                return Err(refused("this key has been replaced, and cannot come back"));
            }
            if recovery_key::replace(&self.store, &self.world, &snapshot, &new).await.map_err(store_error)? != new {
                return Err(refused("the recovery key was changed at the same time"));
            }
            info!(user = user.name, id = new.id(), "the recovery key was rotated");
        }
        Ok(self.export(user, &new).await)
    }

    /// Reveals a key, and records that, so that the status no longer says to save it.
    async fn export(&self, user: &User, key: &RecoveryKey) -> ExportedKey {
        let record = record_export(&self.store.view().snapshot(), key, &user.name);
        if let Some(record) = record {
            let written = timeout(RECORD_TIMEOUT, self.write(Vec::new(), vec![record])).await;
            if !matches!(written, Ok(Ok(_))) {
                warn!(id = key.id(), "cannot record the export of the recovery key");
            }
        }
        ExportedKey { key: key.reveal(), id: key.id() }
    }
}
