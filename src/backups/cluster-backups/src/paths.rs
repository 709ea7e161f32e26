//! `/barque/v1/backup`, `/barque/v1/history` and `/barque/v1/undelete`.

use std::sync::Arc;

use barque_admin::messages::{ObjectHistory, ObjectRevision, Undeletion};
use barque_admin::routes::{GetHistory, GetPastObject, StreamBackup, Undelete};
use barque_api::{Reason, StatusError};
use barque_apiserver::{OwnAnswer, Router};
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::history::{Change, History, Version};
use barque_pipeline::pipeline::{Pipeline, RequestContext, Target};
use barque_store::Revision;
use barque_teams::rights::Right;
use futures::StreamExt;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::service::Backups;
use super::{CONTENT_TYPE, stream};

/// Backups that one master streams at once.
const BACKUPS_AT_ONCE: usize = 2;
/// Who owns the fields of what is put back.
const FIELD_MANAGER: &str = "barque-undelete";

/// The paths of this module.
pub struct BackupPaths {
    backups: Arc<Backups>,
    pipeline: Arc<Pipeline>,
    slots: Arc<Semaphore>,
}

impl BackupPaths {
    /// Over a master's backups and its pipeline.
    pub fn new(backups: Arc<Backups>, pipeline: Arc<Pipeline>) -> Self {
        Self { backups, pipeline, slots: Arc::new(Semaphore::new(BACKUPS_AT_ONCE)) }
    }

    /// Adds the routes.
    pub fn register(self, router: &mut Router) {
        let paths = &Arc::new(self);
        router.route_raw(paths, Self::backup);
        router.route(paths, Self::history);
        router.route(paths, Self::past_object);
        router.route(paths, Self::undelete);
    }

    async fn backup(&self, user: &User, StreamBackup { rate, format }: StreamBackup) -> Result<OwnAnswer, StatusError> {
        self.pipeline.require_right(user, Right::Backups).await?;
        let slot = Arc::clone(&self.slots).try_acquire_owned().map_err(|_| {
            let text = format!("this master is already streaming {BACKUPS_AT_ONCE} backups");
            let mut error = StatusError::new(Reason::TooManyRequests, text);
            error.retry_after_seconds = Some(10);
            error
        })?;
        let source = &self.backups.source;
        let now = source.world.now();
        let prepared = if format >= 2 {
            source.prepare(now).await?
        } else {
            source.prepare_format_1(now).await.map_err(|error| barque_pipeline::pipeline::store_error(&error))?
        };
        let (header, pieces) = (prepared.header, prepared.pieces);
        tracing::info!(user = user.name, revision = header.revision, id = header.id, "streaming a backup");
        let pieces = stream(pieces, rate).map(move |piece| {
            let _ = &slot;
            piece
        });
        Ok(OwnAnswer::Stream(CONTENT_TYPE, pieces.boxed()))
    }

    fn target(&self, kind: &str, namespace: &str, name: &str) -> Result<Target, StatusError> {
        if kind.is_empty() {
            return Err(StatusError::bad_request("the parameter kind is missing"));
        }
        self.pipeline.named_target(kind, namespace, name)
    }

    async fn history(&self, user: &User, request: GetHistory) -> Result<ObjectHistory, StatusError> {
        let target = self.target(&request.kind, &request.namespace, &request.name)?;
        let history = self.pipeline.history(&RequestContext::for_user(Arc::new(user.clone())), &target).await?;
        Ok(shown(&target, &history))
    }

    async fn past_object(&self, user: &User, request: GetPastObject) -> Result<Value, StatusError> {
        let target = self.target(&request.kind, &request.namespace, &request.name)?;
        let history = self.pipeline.history(&RequestContext::for_user(Arc::new(user.clone())), &target).await?;
        let version = history.at(&target, Revision(request.revision))?;
        Ok(Value::Object(version.record.object().0.clone()))
    }

    async fn undelete(&self, user: &User, request: Undelete) -> Result<Undeletion, StatusError> {
        let target = self.target(&request.kind, &request.namespace, &request.name)?;
        let mut context = RequestContext::for_user(Arc::new(user.clone()));
        context.dry_run = request.dry_run;
        context.field_manager = Arc::from(FIELD_MANAGER);
        let revision = match request.revision {
            Some(revision) => Revision(revision),
            None => before_deletion(&self.pipeline.history(&context, &target).await?, &target)?,
        };
        let written = self.pipeline.undelete(&context, &target, revision).await?;
        Ok(Undeletion {
            api_version: "barque/v1".to_owned(),
            kind: "Undeletion".to_owned(),
            resource: target.resource.storage.to_string(),
            revision: revision.0.to_string(),
            object: Value::Object(written.record.object().0.clone()),
            warnings: written.warnings,
        })
    }
}

/// The last revision at which a deleted object was there.
fn before_deletion(history: &History, target: &Target) -> Result<Revision, StatusError> {
    match history.versions.last() {
        Some(Version { change: Change::Deleted, revision, .. }) => Ok(Revision(revision.0.saturating_sub(1))),
        // Whoever asks is told that it exists.
        Some(version) => Ok(version.revision),
        None => Err(StatusError::bad_request(format!("no history is available for {:?}", target.name))),
    }
}

fn shown(target: &Target, history: &History) -> ObjectHistory {
    let items = history.versions.iter().map(|version| ObjectRevision {
        revision: version.revision.0.to_string(),
        change: version.change.as_str().to_owned(),
        time: version.time.clone(),
        by: version.by.clone(),
        uid: version.record.object().uid().to_owned(),
    });
    ObjectHistory {
        api_version: "barque/v1".to_owned(),
        kind: "History".to_owned(),
        resource: target.resource.storage.to_string(),
        namespace: target.namespace.clone(),
        name: target.name.clone(),
        complete_after: history.floor.0.to_string(),
        revision: history.newest.0.to_string(),
        items: items.collect(),
    }
}
