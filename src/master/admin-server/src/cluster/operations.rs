//! `/barque/v1/cluster/operations`, and the record of an upgrade.

use barque_admin::messages::{OperationList, UpgradeState};
use barque_admin::operations::Kind;
use barque_admin::revocation::Outcome;
use barque_admin::routes::{CancelOperation, ListOperations, RecordUpgrade};
use barque_api::{Reason, StatusError};
use barque_pipeline::auth::User;
use barque_store::Store;
use serde_json::json;

use super::ClusterPaths;
use super::orders::refused;

impl ClusterPaths {
    /// As this master knows them, also without a quorum.
    pub(super) async fn list_operations(&self, _: &User, _: ListOperations) -> Result<OperationList, StatusError> {
        Ok(OperationList { operations: self.operations.list()? })
    }

    pub(super) async fn cancel_operation(&self, user: &User, request: CancelOperation) -> Result<Outcome, StatusError> {
        self.barrier().await?;
        let kind: Kind = serde_json::from_value(json!(request.kind)).unwrap_or(Kind::Other);
        let Some(operation) = self.operations.list()?.into_iter().find(|it| it.kind == kind) else {
            return Err(StatusError::new(Reason::NotFound, format!("no operation {:?} is unfinished", request.kind)));
        };
        let message = match kind {
            Kind::CaRotation => self.cancel_ca_rotation(user).await?,
            Kind::KeyRotation => self.cancel_key_rotation(user).await?,
            Kind::Upgrade => {
                self.operations.cancel(kind, &user.name, Vec::new(), Vec::new()).await?;
                "the upgrade no longer holds up other operations. Each machine keeps the binary that it runs; \
                 `barque cluster upgrade --abort` rolls them back"
            }
            Kind::Replacement => {
                self.operations.cancel(kind, &user.name, Vec::new(), Vec::new()).await?;
                "the cluster no longer expects a successor. The old member stays removed"
            }
            _ => return Err(refused(format!("{operation}; {}", operation.remedy()))),
        };
        Ok(Outcome { message: message.to_owned() })
    }

    pub(super) async fn record_upgrade(
        &self,
        user: &User,
        request: RecordUpgrade,
    ) -> Result<OperationList, StatusError> {
        self.barrier().await?;
        let operations = &self.operations;
        match request.body {
            UpgradeState::Planned => drop(operations.admit(&self.store.view().snapshot(), Kind::Upgrade)?),
            UpgradeState::Begun { flags } => {
                operations.begin(Kind::Upgrade, &flags, &user.name, "checking the machines", Vec::new()).await?;
            }
            UpgradeState::Running { flags, progress } => match operations.check(Kind::Upgrade)? {
                Some(_) => operations.report(Kind::Upgrade, &progress).await,
                // It began under masters that keep no record.
                None => operations.adopt(Kind::Upgrade, &flags, &user.name, &progress).await?,
            },
            UpgradeState::Ended => operations.end(Kind::Upgrade, "", Vec::new()).await?,
        }
        Ok(OperationList { operations: operations.list()? })
    }
}
