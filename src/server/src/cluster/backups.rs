//! `/barque/v1/backups` and `/barque/v1/recovery-key`.

use barque_admin::backups::{BackupList, MasterBackups};
use barque_api::{Reason, StatusError};
use barque_apiserver::{OwnAnswer, OwnRequest};
use barque_raft::{Member, MemberRole};
use barque_store::Store;
use futures::future::join_all;
use reqwest::StatusCode;
use serde_json::json;
use tracing::info;

use super::orders::report;
use super::{ClusterPaths, store_error};
use crate::backup::{failures, recovery_key};
use crate::cluster_admin::is_cluster_admin;

impl ClusterPaths {
    /// Asks all masters, and needs no quorum.
    pub(super) async fn list_backups(&self, with_bucket: bool) -> Result<OwnAnswer, StatusError> {
        let mut members = self.store.members();
        members.retain(|member| member.role != MemberRole::Witness);
        let mut asked = Vec::new();
        for member in &members {
            asked.push(self.backups_of(member));
        }
        let masters = join_all(asked).await;
        let bucket = if with_bucket { self.backups.report_bucket().await } else { None };
        let snapshot = self.store.view().snapshot();
        let recovery_key_id = recovery_key::read(&snapshot).map(|key| key.id());
        report(&BackupList { recovery_key_id, masters, bucket, problems: failures::problems(&snapshot, &members) })
    }

    async fn backups_of(&self, master: &Member) -> MasterBackups {
        if master.id == self.store.id() {
            return self.backups.report().await;
        }
        let answer = self.order(master, "/barque/v1/backups/own", &json!({})).await;
        answer.unwrap_or_else(|error| MasterBackups {
            name: master.name.clone(),
            error: Some(error.to_string()),
            ..MasterBackups::default()
        })
    }

    /// Responds to another master.
    pub(super) async fn own_backups(&self, request: &OwnRequest) -> Result<OwnAnswer, StatusError> {
        self.check_master(request)?;
        report(&self.backups.report().await)
    }

    pub(super) async fn take_backup(&self, request: &OwnRequest) -> Result<OwnAnswer, StatusError> {
        let upload = request.parameter("upload").is_none() || request.flag("upload")?;
        Ok(OwnAnswer::Json(StatusCode::CREATED, json!(self.backups.take_now(upload).await?)))
    }

    /// The key and any backup give the CA's key, so a grant of the URL is not enough.
    pub(super) async fn export_recovery_key(&self, request: &OwnRequest) -> Result<OwnAnswer, StatusError> {
        let user = &request.user;
        if !is_cluster_admin(&self.pipeline, user).await {
            let text = format!("user {:?} cannot export the recovery key: that requires cluster-admin", user.name);
            return Err(StatusError::new(Reason::Forbidden, text));
        }
        let key = recovery_key::ensure(&self.store, &self.world).await.map_err(store_error)?;
        info!(user = user.name, id = key.id(), "the recovery key was exported");
        Ok(OwnAnswer::Json(StatusCode::OK, json!({"key": key.reveal(), "id": key.id()})))
    }
}
