//! The routes that delete repositories, a slice in each request.

use std::time::Duration;

use barque_admin::routes::{DeleteVolumeBackups, DeleteVolumeRepositories};
use barque_admin::volume_backups::Deleted;
use barque_api::StatusError;
use barque_backup::{Bucket, S3Error};
use barque_pipeline::auth::User;
use barque_process::errors::chain;
use tokio::time::Instant;
use tracing::info;

use super::refused;
use crate::claims::Claim;
use crate::deletion::Selection;
use crate::record::Record;
use crate::{VolumeBackups, catalog};

/// One request deletes objects for about this long.
const DELETE_SLICE: Duration = Duration::from_secs(5);

impl VolumeBackups {
    pub(crate) async fn delete(&self, user: &User, request: DeleteVolumeBackups) -> Result<Deleted, StatusError> {
        self.forget(user, [&request.namespace, &request.claim, &request.id], Selection::Own, false).await
    }

    pub(crate) async fn delete_some(
        &self,
        user: &User,
        request: DeleteVolumeRepositories,
    ) -> Result<Deleted, StatusError> {
        let found = [Selection::Corrupt, Selection::Inherited].into_iter().find(|it| it.name() == Some(&request.which));
        let selection = found.ok_or_else(|| refused("the repositories to delete are `corrupt` or `inherited`"))?;
        self.forget(user, [&request.namespace, &request.claim, &request.id], selection, request.force).await
    }

    async fn forget(
        &self,
        user: &User,
        name: [&str; 3],
        selection: Selection,
        force: bool,
    ) -> Result<Deleted, StatusError> {
        let scope = self.scope(user, name[0], &[]).await?;
        let (name, mut deleted) = (name.join("/"), Deleted::default());
        let Some(claim) = scope.claims.iter().find(|it| it.repository == name && it.record != Record::default()) else {
            deleted.done = true;
            return Ok(deleted);
        };
        self.check_inherited(claim)?;
        self.check_writable(&claim.history).map_err(|error| refused(chain(&error)))?;
        let bucket = self.bucket().await.map_err(|error| refused(chain(&error)))?;
        let mut uploads = Vec::new();
        if selection == Selection::Inherited && !claim.record.is_deleting {
            let listed = bucket.list(Some(self.store.cluster_id())).await.map_err(|error| refused(chain(&error)))?;
            uploads.extend(listed.iter().map(|stored| (stored.epoch.0, stored.name.taken_at.as_second())));
        }
        let wait_minutes = if force { 0 } else { 2 * self.config.every_minutes };
        selection
            .check(claim, &scope.claims, &uploads, wait_minutes, self.now())
            .map_err(|why| refused(why.to_string()))?;
        if !claim.record.is_deleting {
            info!(user = user.name, repository = name, only = selection.name(), "deleting the backups of a volume");
            let mut next = claim.clone();
            (next.record.is_deleting, next.state.deleting) = (true, selection.name().map(str::to_owned));
            self.commit(&scope.snapshot, claim, next.writes(claim)).await?;
        } else if self.delete_slice(&bucket, claim, selection).await.map_err(|error| refused(chain(&error)))? {
            let next = selection.deleted(claim);
            let is_empty = selection == Selection::Own && next.state.lineage.entries.is_empty();
            let ops = if is_empty { claim.deletion() } else { next.writes(claim) };
            deleted.done = self.commit(&scope.snapshot, claim, ops).await?;
        }
        Ok(deleted)
    }

    /// Returns whether nothing is left.
    async fn delete_slice(&self, bucket: &Bucket, claim: &Claim, selection: Selection) -> Result<bool, S3Error> {
        let (cluster, deadline) = (self.store.cluster_id(), Instant::now() + DELETE_SLICE);
        for location in selection.locations(claim) {
            while !bucket.delete_from_repository(cluster, &location.folder(&claim.repository)).await? {
                if Instant::now() >= deadline {
                    return Ok(false);
                }
            }
        }
        for epoch in selection.epochs(claim) {
            catalog::write(bucket, cluster, &claim.repository, epoch, None).await?;
        }
        Ok(true)
    }
}
