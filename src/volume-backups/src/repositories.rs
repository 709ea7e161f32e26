//! What a node is told about a repository and a volume.

use barque_api::Object;
use barque_api::node_volumes::{self, ENFORCE_SIZE};
use barque_api::quantity::Quantity;
use barque_backup::{Bucket, S3Error, stored_keys};
use barque_proto::v1::{LocalVolume, ResticRepository};
use barque_store::Snapshot;
use barque_store::tables::DecodeError;

use crate::VolumeBackups;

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
    /// Reads the credentials each time, so that new ones need no restart.
    pub(crate) async fn access(&self, snapshot: &Snapshot, name: &str) -> Result<ResticRepository, AccessError> {
        let s3 = self.config.s3.clone().ok_or(AccessError::NoBucket)?;
        let keys =
            Some(stored_keys::all(snapshot)?).filter(|keys| !keys.is_empty()).ok_or(AccessError::NoRecoveryKey)?;
        let (options, cluster, name) =
            (self.config.volumes.clone(), self.store.cluster_id().to_owned(), name.to_owned());
        let found =
            tokio::task::spawn_blocking(move || Bucket::repository(&s3, &options, &cluster, &name, &keys)).await??;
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

/// Only a node-local volume has a path.
pub fn volume_for_node(volume: &Object) -> LocalVolume {
    let size = volume.get(&["spec", "capacity", "storage"]).and_then(|size| Quantity::from_json(size).ok());
    let limit = size.filter(|_| volume.annotation(ENFORCE_SIZE) == Some("true"));
    LocalVolume {
        name: volume.name().to_owned(),
        path: node_volumes::node(volume)
            .map(|_| volume.text(&["spec", "local", "path"]).to_owned())
            .unwrap_or_default(),
        limit_bytes: limit.and_then(|size| u64::try_from(size.value()).ok()),
        unused: false,
    }
}
