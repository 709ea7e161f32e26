//! What a node is told about a repository and a volume.

use std::time::Duration;

use barque_api::Object;
use barque_api::node_volumes::{self, ENFORCE_SIZE};
use barque_api::quantity::Quantity;
use barque_backup::restic::Repository;
use barque_backup::{Bucket, History, RecoveryKey, S3Error, stored_keys};
use barque_config::BackupConfig;
use barque_proto::v1::{LocalVolume, ResticRepository};
use barque_store::Snapshot;
use barque_store::tables::DecodeError;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::VolumeBackups;
use crate::catalog::CatalogError;
use crate::claims::Claim;
use crate::lineage::Location;

/// The leader's other tasks wait meanwhile.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(15);
const OUTPUT_FACTOR: u64 = 10;

#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error("the cluster has no bucket; set `backup.s3`")]
    NoBucket,
    #[error("the cluster has no recovery key; run `barque cluster recovery-key`, and store it")]
    NoRecoveryKey,
    #[error("this cluster is a copy, and writes nothing to its original's bucket; set another backup.s3.prefix")]
    Copy,
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    #[error(transparent)]
    Keys(#[from] DecodeError),
    #[error(transparent)]
    Bucket(#[from] S3Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// All repositories of a claim have the same passwords. It reads files, and sends no request.
pub fn open(
    config: &BackupConfig,
    cluster_id: &str,
    name: &str,
    location: Location,
    keys: &[RecoveryKey],
) -> Result<Repository, AccessError> {
    let s3 = config.s3.as_ref().ok_or(AccessError::NoBucket)?;
    if keys.is_empty() {
        return Err(AccessError::NoRecoveryKey);
    }
    let mut repository = Bucket::repository(s3, &config.volumes, cluster_id, name, keys)?;
    repository.url = location.folder(&repository.url);
    Ok(repository)
}

impl VolumeBackups {
    pub(crate) async fn bucket(&self) -> Result<Bucket, AccessError> {
        let s3 = self.config.s3.clone().ok_or(AccessError::NoBucket)?;
        Ok(spawn_blocking(move || Bucket::open(&s3)).await??)
    }

    pub(crate) fn check_writable(&self, history: &History) -> Result<(), AccessError> {
        let s3 = self.config.s3.as_ref().ok_or(AccessError::NoBucket)?;
        if history.may_write_to(s3) { Ok(()) } else { Err(AccessError::Copy) }
    }

    /// For reading.
    pub(crate) async fn access(
        &self,
        snapshot: &Snapshot,
        name: &str,
        location: Location,
    ) -> Result<ResticRepository, AccessError> {
        self.repository(name, location, stored_keys::all(snapshot)?).await
    }

    /// For a backup, which changes the repository's password to that of the first key. That is the key of the newest
    /// cluster backup in the bucket: a cluster that is restored from it would not know a later one.
    pub(crate) async fn access_to_write(
        &self,
        snapshot: &Snapshot,
        claim: &Claim,
    ) -> Result<ResticRepository, AccessError> {
        self.check_writable(&claim.history)?;
        let mut keys = stored_keys::all(snapshot)?;
        if keys.len() > 1 && self.off_site_key.lock().as_deref() != Some(&keys[0].id()) {
            let (bucket, epochs) = (self.bucket().await?, claim.history.epochs().collect::<Vec<_>>());
            let id =
                timeout(BUCKET_TIMEOUT, bucket.newest_key_id_of(self.store.cluster_id(), |it| epochs.contains(&it)))
                    .await;
            let id = id.map_err(|_| S3Error::Timeout)??;
            keys.sort_by_key(|key| Some(key.id()) != id);
            *self.off_site_key.lock() = id;
        }
        self.repository(&claim.repository, claim.target(), keys).await
    }

    /// Reads the credentials each time, so that new ones need no restart.
    async fn repository(
        &self,
        name: &str,
        location: Location,
        keys: Vec<RecoveryKey>,
    ) -> Result<ResticRepository, AccessError> {
        let (config, cluster, name) = (self.config.clone(), self.store.cluster_id().to_owned(), name.to_owned());
        let found = spawn_blocking(move || open(&config, &cluster, &name, location, &keys)).await??;
        Ok(ResticRepository {
            url: found.url,
            region: found.region,
            access_key_id: found.access_key_id,
            secret_access_key: found.secret_access_key,
            session_token: found.session_token,
            ca_pem: found.ca_pem,
            passwords: found.passwords,
            cpus: found.cpus,
            mib_per_second: found.mib_per_second,
        })
    }
}

fn capacity(volume: &Object) -> Option<u64> {
    let size = Quantity::from_json(volume.get(&["spec", "capacity", "storage"])?).ok()?;
    u64::try_from(size.value()).ok()
}

/// A dump can be larger than the files. One that never ends must not fill the bucket.
pub fn max_output_bytes(volume: &Object) -> u64 {
    capacity(volume).unwrap_or(0).saturating_mul(OUTPUT_FACTOR)
}

/// Only a node-local volume has a path.
pub fn volume_for_node(volume: &Object) -> LocalVolume {
    LocalVolume {
        name: volume.name().to_owned(),
        path: node_volumes::node(volume)
            .map(|_| volume.text(&["spec", "local", "path"]).to_owned())
            .unwrap_or_default(),
        limit_bytes: capacity(volume).filter(|_| volume.annotation(ENFORCE_SIZE) == Some("true")),
        unused: false,
    }
}

/// A place on a node for a volume that is not node-local. A restore that never goes beyond its copy reads the
/// backup to its end there, as for any other volume, and writes no data.
pub fn place_for_check(volume: &Object, node: &Object) -> LocalVolume {
    let directory = node.annotation(node_volumes::DIRECTORY).unwrap_or_default().trim_end_matches('/');
    let (name, path) = (volume.name().to_owned(), format!("{directory}/{}", volume.name()));
    LocalVolume { name, path, ..LocalVolume::default() }
}
