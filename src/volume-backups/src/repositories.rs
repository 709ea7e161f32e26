//! What a node is told about a repository and a volume.

use std::time::Duration;

use barque_api::Object;
use barque_api::node_volumes::{self, ENFORCE_SIZE};
use barque_api::quantity::Quantity;
use barque_backup::{Bucket, RecoveryKey, S3Error, stored_keys};
use barque_proto::v1::{LocalVolume, ResticRepository};
use barque_store::Snapshot;
use barque_store::tables::DecodeError;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::VolumeBackups;

/// The leader's other tasks wait meanwhile.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(15);
const OUTPUT_FACTOR: u64 = 10;

#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error("the cluster has no bucket; set `backup.s3`")]
    NoBucket,
    #[error("the cluster has no recovery key; run `barque cluster recovery-key`, and store it")]
    NoRecoveryKey,
    #[error(transparent)]
    Keys(#[from] DecodeError),
    #[error(transparent)]
    Bucket(#[from] S3Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl VolumeBackups {
    /// For reading.
    pub(crate) async fn access(&self, snapshot: &Snapshot, name: &str) -> Result<ResticRepository, AccessError> {
        self.repository(name, stored_keys::all(snapshot)?).await
    }

    /// For a backup, which changes the repository's password to that of the first key. That is the key of the newest
    /// cluster backup in the bucket: a cluster that is restored from it would not know a later one.
    pub(crate) async fn access_to_write(
        &self,
        snapshot: &Snapshot,
        name: &str,
    ) -> Result<ResticRepository, AccessError> {
        let mut keys = stored_keys::all(snapshot)?;
        if keys.len() > 1 && self.off_site_key.lock().as_deref() != Some(&keys[0].id()) {
            let s3 = self.config.s3.clone().ok_or(AccessError::NoBucket)?;
            let bucket = spawn_blocking(move || Bucket::open(&s3)).await??;
            let id = timeout(BUCKET_TIMEOUT, bucket.newest_key_id(self.store.cluster_id())).await;
            let id = id.map_err(|_| S3Error::Timeout)??;
            keys.sort_by_key(|key| Some(key.id()) != id);
            *self.off_site_key.lock() = id;
        }
        self.repository(name, keys).await
    }

    /// Reads the credentials each time, so that new ones need no restart.
    async fn repository(&self, name: &str, keys: Vec<RecoveryKey>) -> Result<ResticRepository, AccessError> {
        let s3 = self.config.s3.clone().ok_or(AccessError::NoBucket)?;
        if keys.is_empty() {
            return Err(AccessError::NoRecoveryKey);
        }
        let (options, cluster, name) =
            (self.config.volumes.clone(), self.store.cluster_id().to_owned(), name.to_owned());
        let found = spawn_blocking(move || Bucket::repository(&s3, &options, &cluster, &name, &keys)).await??;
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
