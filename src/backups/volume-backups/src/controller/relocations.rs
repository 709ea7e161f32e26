//! Notices a change of the bucket, and asks the bucket which backups it has.

use barque_backup::S3Error;
use barque_process::errors::chain;
use barque_runtime::{LoopError, Pass};
use barque_store::Snapshot;
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::{CALL_TIMEOUT, Controller, MAX_PAUSE, RETRY_PAUSE, save};
use crate::claims::Claim;
use crate::record::message;
use crate::relocation::{self, Listing};
use crate::repositories::AccessError;

/// In one pass.
const MAX_LISTINGS: usize = 16;

fn pause_key(claim: &Claim) -> String {
    format!("{} listing {}", claim.repository, relocation::is_unchecked(claim))
}

impl Controller<'_> {
    /// Returns whether a record has changed.
    pub(super) async fn follow_bucket(
        &mut self,
        pass: &mut Pass<'_>,
        snapshot: &Snapshot,
        claims: &[Claim],
    ) -> Result<bool, LoopError> {
        let Some(address) = self.master.config.s3.as_ref().map(relocation::address) else { return Ok(false) };
        let (mut due, mut has_changed) = (Vec::<&Claim>::new(), false);
        for claim in claims {
            if let Some(next) = relocation::after_change(claim, &address) {
                save(pass.context, snapshot, claim, &next).await?;
                has_changed = true;
            } else if claim.has_inherited() && (relocation::is_unchecked(claim) || relocation::awaits_copy(claim)) {
                pass.again_after(RETRY_PAUSE);
                due.push(claim);
            }
        }
        due.retain(|claim| !self.paused.contains_key(&pause_key(claim)));
        due.sort_by_key(|claim| (claim.state.catalog_failure.is_some(), !relocation::is_unchecked(claim)));
        due.truncate(MAX_LISTINGS);
        let mut calls = Vec::new();
        for claim in &due {
            calls.push(timeout(CALL_TIMEOUT, self.list_backups(claim)));
        }
        let outcomes = join_all(calls).await;
        for (claim, outcome) in due.into_iter().zip(outcomes) {
            let (next, pause) = match outcome.unwrap_or(Err(S3Error::Timeout.into())) {
                Ok(listing) => (relocation::after_listing(claim, &address, &listing), MAX_PAUSE),
                Err(error) => {
                    let mut next = claim.clone();
                    // Writing the catalog clears it, and that follows only the first listing.
                    if relocation::is_unchecked(claim) {
                        next.state.catalog_failure = Some(message(&chain(&error)));
                    }
                    (next, RETRY_PAUSE)
                }
            };
            self.paused.insert(pause_key(&next), Instant::now() + pause);
            if next.differs_from(claim) {
                save(pass.context, snapshot, claim, &next).await?;
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    async fn list_backups(&self, claim: &Claim) -> Result<Listing, AccessError> {
        let (bucket, mut listing) = (self.master.bucket().await?, Listing::new());
        for folder in relocation::folders(claim) {
            let ids = bucket.snapshot_ids(self.master.store.cluster_id(), &folder).await?;
            listing.insert(folder, ids);
        }
        Ok(listing)
    }
}
