//! Reads the catalogs of earlier epochs, and writes this one's.

use barque_backup::S3Error;
use barque_process::errors::chain;
use barque_runtime::{LoopError, Pass};
use barque_store::Snapshot;
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::{CALL_TIMEOUT, Controller, RETRY_PAUSE, save};
use crate::catalog;
use crate::claims::Claim;
use crate::record::message;
use crate::repositories::AccessError;

/// In one pass.
const MAX_CATALOGS: usize = 16;

/// A new task or change gets a fresh attempt, so that it does not fail by an old error.
fn pause_key(claim: &Claim) -> String {
    let task = claim.record.task.as_ref().map(|task| task.id.as_str());
    format!("{} {} {}", claim.repository, claim.state.lineage.serial, task.unwrap_or_default())
}

impl Controller<'_> {
    /// Returns whether a record has changed.
    pub(super) async fn sync_catalogs(
        &mut self,
        pass: &mut Pass<'_>,
        snapshot: &Snapshot,
        claims: &[Claim],
    ) -> Result<bool, LoopError> {
        let is_due = |claim: &Claim| {
            let may_publish = !claim.record.is_deleting && self.master.check_writable(&claim.history).is_ok();
            if claim.has_inherited() { may_publish && !claim.is_published() } else { claim.needs_lineage() }
        };
        let mut due: Vec<&Claim> = claims.iter().filter(|claim| is_due(claim)).collect();
        if !due.is_empty() {
            pass.again_after(RETRY_PAUSE);
        }
        due.retain(|claim| !self.paused.contains_key(&pause_key(claim)));
        due.sort_by_key(|claim| (claim.record.task.is_none(), claim.state.catalog_failure.is_some()));
        due.truncate(MAX_CATALOGS);
        let (mut calls, mut has_changed) = (Vec::new(), false);
        for claim in &due {
            calls.push(timeout(CALL_TIMEOUT, self.sync_catalog(claim)));
        }
        let outcomes = join_all(calls).await;
        for (claim, outcome) in due.into_iter().zip(outcomes) {
            let next = outcome.unwrap_or(Err(S3Error::Timeout.into())).unwrap_or_else(|error| {
                self.paused.insert(pause_key(claim), Instant::now() + RETRY_PAUSE);
                let mut next = claim.clone();
                next.state.catalog_failure = Some(message(&chain(&error)));
                next
            });
            if next.differs_from(claim) {
                save(pass.context, snapshot, claim, &next).await?;
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    async fn sync_catalog(&self, claim: &Claim) -> Result<Claim, AccessError> {
        let (bucket, cluster, mut next) = (self.master.bucket().await?, self.master.store.cluster_id(), claim.clone());
        let earlier: Vec<u32> = claim.unread_epochs().into_iter().filter(|epoch| *epoch != claim.epoch()).collect();
        if let Some(&parent) = earlier.first() {
            next.inherit(parent, catalog::read(&bucket, cluster, &claim.repository, earlier).await?);
        } else {
            let lineage = Some(&claim.state.lineage).filter(|lineage| !lineage.entries.is_empty());
            catalog::write(&bucket, cluster, &claim.repository, claim.epoch(), lineage).await?;
            (next.state.published, next.state.catalog_failure) = (claim.state.lineage.serial, None);
        }
        Ok(next)
    }
}
