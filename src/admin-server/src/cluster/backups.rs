//! `/barque/v1/backups` and `/barque/v1/recovery-key`.

use barque_admin::backups::{BackupList, MasterBackups, Taken};
use barque_admin::messages::ExportedKey;
use barque_admin::routes::{ExportRecoveryKey, ListBackups, ListOwnBackups, TakeBackup};
use barque_api::StatusError;
use barque_apiserver::User;
use barque_backup_service::{failures, recovery_key};
use barque_raft::{Member, MemberRole};
use barque_store::Store;
use futures::future::join_all;
use tracing::info;

use super::{ClusterPaths, store_error};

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
        let recovery_key_id = recovery_key::read(&snapshot)?.map(|key| key.id());
        Ok(BackupList { recovery_key_id, masters, bucket, problems: failures::problems(&snapshot, &members) })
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
        Ok(ExportedKey { key: key.reveal(), id: key.id() })
    }
}
