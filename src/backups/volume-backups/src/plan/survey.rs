//! Finds each claim's backup in the bucket, with the credentials that the nodes will get and this machine's restic.

use barque_admin::volume_backups::VolumeBackup;
use barque_backup::restic::{Backup, Consistency, Restic};
use barque_backup::{Bucket, S3Error};
use barque_process::errors::chain;
use futures::future::join_all;

use super::PlanRequest;
use super::decide::{Surveyed, is_lost, wanted};
use crate::catalog::{self, CatalogError};
use crate::claims::Claim;
use crate::lineage::{Lineage, Location};
use crate::migrate;
use crate::record::MAX_BACKUPS;
use crate::repositories::{self, AccessError};

const AT_ONCE: usize = 4;

#[derive(Debug, thiserror::Error)]
enum SurveyError {
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    #[error(transparent)]
    Restic(#[from] barque_backup::restic::Error),
}

pub(super) async fn all(request: &PlanRequest, claims: &[Claim]) -> Vec<Surveyed> {
    let mut all: Vec<Surveyed> = claims.iter().filter(|it| it.object.is_some()).cloned().map(Surveyed::new).collect();
    let may_have = |it: &Claim| (it.is_enabled && it.policy.is_wanted) || wanted(claims, it).is_some();
    let is_asked =
        |claim: &Claim| may_have(claim) && (request.reads_data || claim.volume.is_none() || is_lost(request, claim));
    let mut asked: Vec<&mut Surveyed> = all.iter_mut().filter(|it| is_asked(&it.claim)).collect();
    // A bucket that is down must not delay the restore of the masters by a timeout for each claim.
    let mut outage: Option<String> = None;
    for some in asked.chunks_mut(AT_ONCE) {
        let mut calls = Vec::new();
        for found in some.iter_mut() {
            found.failure.clone_from(&outage);
            calls.extend(outage.is_none().then(|| one(request, claims, found)));
        }
        let outcomes = join_all(calls).await;
        for (found, outcome) in some.iter_mut().zip(outcomes) {
            found.failure = outcome.as_ref().err().map(|error| chain(error));
            if let Err(SurveyError::Catalog(CatalogError::Bucket(S3Error::Timeout | S3Error::Unreachable(_)))) = outcome
            {
                outage.clone_from(&found.failure);
            }
        }
    }
    all
}

fn described(listed: &Backup) -> VolumeBackup {
    let mut backup = VolumeBackup::default();
    (backup.id, backup.time) = (listed.id.chars().take(8).collect(), listed.time);
    (backup.claim_uid, backup.consistency) = (listed.claim_uid.clone(), listed.consistency.name().to_owned());
    backup
}

/// `None` if the bucket has no such repository.
async fn open(
    request: &PlanRequest,
    claim: &Claim,
    name: &str,
    location: Location,
) -> Result<Option<Restic>, SurveyError> {
    let repository = repositories::open(&request.config, &request.cluster_id, name, location, &request.keys)?;
    let scratch = request.scratch.join(&claim.repository);
    tokio::fs::create_dir_all(&scratch).await.map_err(barque_backup::restic::Error::from)?;
    match Restic::open(repository, &scratch, Some(&scratch.join("cache")), false).await {
        Err(barque_backup::restic::Error::NoRepository) => Ok(None),
        opened => Ok(Some(opened?)),
    }
}

/// Those that are newer than all that the lineage knows, the newest first.
async fn later_backups(restic: &Restic, lineage: &Lineage) -> Result<Vec<VolumeBackup>, SurveyError> {
    let mut found = Vec::new();
    for listed in restic.backups.iter().take(MAX_BACKUPS).take_while(|it| lineage.find(&it.id).is_none()) {
        let mut backup = described(listed);
        // Without a size, an empty dump would pass for a good one.
        if listed.consistency == Consistency::Command {
            backup.bytes = Some(restic.size(listed).await?);
        }
        found.push(backup);
    }
    Ok(found)
}

async fn one(request: &PlanRequest, claims: &[Claim], found: &mut Surveyed) -> Result<(), SurveyError> {
    let (s3, claim) = (request.config.s3.as_ref().ok_or(AccessError::NoBucket)?, &mut found.claim);
    let bucket = Bucket::open(s3).map_err(AccessError::from)?;
    let catalog = catalog::read(&bucket, &request.cluster_id, &claim.repository, claim.unread_epochs()).await?;
    let has_catalog = catalog.is_some();
    claim.inherit(claim.epoch(), catalog);
    let mut place = (None, if claim.state.is_unlisted { Location::FIRST } else { claim.target() });
    let mut restic = open(request, claim, &claim.repository, place.1).await?;
    let listed = match &restic {
        Some(restic) => later_backups(restic, &claim.state.lineage).await?,
        None => Vec::new(),
    };
    if claim.state.is_unlisted && restic.iter().flat_map(|it| &it.backups).all(|backup| backup.task.is_none()) {
        let uid = claim.uid().map(str::to_owned);
        migrate::repository(&mut claim.state, uid.as_deref(), &listed, claim.policy.min_percent);
    } else {
        // Nothing says whether they are good. They can be restored by their ids.
        found.lacks_catalog = !has_catalog && !listed.is_empty();
        for backup in listed {
            claim.state.lineage.add_foreign(backup, place.1);
        }
    }
    claim.state.is_unlisted = false;
    found.entry = wanted(claims, claim);
    // A copy of the bucket may be incomplete. Only what is shown here stands in for a missing backup.
    let mut lineage = claim.state.lineage.clone();
    while let Some(entry) = &mut found.entry {
        if place != (entry.owner.clone(), entry.location) {
            place = (entry.owner.clone(), entry.location);
            restic = open(request, claim, entry.owner.as_ref().unwrap_or(&claim.repository), entry.location).await?;
        }
        let find = |id: &str| restic.as_ref()?.backups.iter().find(|backup| backup.id.starts_with(id));
        if let Some((restic, backup)) = restic.as_ref().zip(find(entry.id())) {
            if entry.backup.bytes.is_none() {
                entry.backup.bytes = Some(restic.size(backup).await?);
            }
            if request.reads_data {
                found.bytes_read = Some(restic.read(backup).await?);
            }
            break;
        }
        found.missing.get_or_insert_with(|| entry.id().to_owned());
        lineage.remove(|it| (it.location, &it.owner) == (entry.location, &entry.owner) && find(it.id()).is_none());
        found.entry = lineage.current().filter(|_| claim.has_line()).cloned();
    }
    Ok(())
}
