//! The restore drill's reading of the volumes' backups, with this machine's restic.

use std::fmt;

use barque_admin::volume_backups::VolumeBackup;
use barque_api::world::World;
use barque_backup::{Bucket, S3Config};
use barque_config::BackupConfig;
use barque_process::errors::chain;
use barque_restic::{Repository, Restic};
use barque_server::restore::Objects;
use serde::Serialize;
use tokio::sync::mpsc;

use super::source::{self, Credentials};
use crate::error::Error;

/// A claim's newest backup, which was read to its end.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ReadVolume {
    /// `NAMESPACE/NAME`
    pub claim: String,
    /// Its size is that of the stream.
    pub backup: VolumeBackup,
}

impl fmt::Display for ReadVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { claim, backup } = self;
        let (age, kib) = (backup.ago(World::system().now().as_second()), backup.bytes.unwrap_or(0).div_ceil(1024));
        write!(f, "{claim}: {}, {age}, {kib} KiB: {}", backup.id, backup.explanation())
    }
}

/// Fails if a claim that should have a backup has none that can be read. The flags override the cluster's bucket.
pub(super) async fn read_all(
    objects: &Objects,
    mut config: BackupConfig,
    flags: &Credentials,
) -> Result<Vec<ReadVolume>, Error> {
    let failed = |error: &dyn std::error::Error| Error::Drill(chain(error));
    let (snapshot, cluster_id) = (objects.snapshot(), &objects.header().cluster_id);
    let expected = barque_server::volume_backups::repositories(snapshot, &config).map_err(|error| failed(&error))?;
    let Some(s3) = config.s3.clone().filter(|_| !expected.is_empty()) else { return Ok(Vec::new()) };
    let s3 = S3Config {
        endpoint: flags.s3_endpoint.clone().unwrap_or(s3.endpoint),
        region: flags.s3_region.clone().unwrap_or(s3.region),
        credentials_file: flags.s3_credentials_file.clone().or(s3.credentials_file),
        ca_file: flags.s3_ca_file.clone().or(s3.ca_file),
        ..s3
    };
    config.volumes.credentials_file = None;
    let keys = objects.recovery_keys().map_err(|error| failed(&error))?;
    let (mut read, mut problems) = (Vec::new(), Vec::new());
    for (name, claim_uid) in expected {
        let claim = name.rsplit_once('/').map_or(&*name, |(claim, _)| claim).to_owned();
        let repository =
            Bucket::repository(&s3, &config.volumes, cluster_id, &name, &keys).map_err(|error| failed(&error))?;
        match read_newest(repository, &claim_uid, source::private_directory()?.path()).await {
            Ok(backup) => read.push(ReadVolume { claim, backup }),
            Err(error @ barque_restic::Error::NotInstalled) => return Err(failed(&error)),
            Err(error) => problems.push(format!("claim {claim}: {}", chain(&error))),
        }
    }
    if problems.is_empty() { Ok(read) } else { Err(Error::Drill(problems.join("; "))) }
}

async fn read_newest(
    repository: Repository,
    claim_uid: &str,
    scratch: &std::path::Path,
) -> Result<VolumeBackup, barque_restic::Error> {
    let restic = Restic::open(repository, scratch, Some(&scratch.join("cache")), false).await?;
    let newest =
        restic.backups.iter().find(|it| it.claim_uid == claim_uid).ok_or(barque_restic::Error::NoRepository)?;
    let (output, mut chunks) = mpsc::channel(1);
    let dump = async {
        let output = output;
        restic.dump(newest, &output).await
    };
    let mut bytes = 0;
    let count = async {
        while let Some(chunk) = chunks.recv().await {
            bytes += chunk.len() as u64;
        }
    };
    tokio::join!(dump, count).0?;
    let mut backup = VolumeBackup::default();
    (backup.id, backup.time, backup.bytes) = (newest.id.chars().take(8).collect(), newest.time, Some(bytes));
    (backup.claim_uid, backup.consistency) = (claim_uid.to_owned(), newest.consistency.name().to_owned());
    Ok(backup)
}
