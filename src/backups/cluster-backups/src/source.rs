//! Turns the store's current state into a backup of either format.

use std::sync::Arc;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::{World, format_time};
use barque_backup::{RecoveryKey, Sealer, stored_keys};
use barque_config::ServerConfig;
use barque_raft::RaftStore;
use barque_raft_model::backup::{Header, Pieces};
use barque_raft_model::vault::Vault;
use barque_store::{Snapshot, Store, StoreError};
use tracing::warn;

use super::error::Error;
use super::{BARRIER_TIMEOUT, BoxedPieces, bundle, recovery_key};

/// A backup whose revision is fixed. Its pieces are encoded as they are taken.
pub struct Prepared {
    pub header: Header,
    /// Set for format 2.
    pub key: Option<RecoveryKey>,
    pub pieces: BoxedPieces,
}

/// What a master makes backups of.
pub struct Source {
    pub store: RaftStore,
    pub config: Arc<ServerConfig>,
    pub world: World,
}

impl Source {
    /// The recovery key, which a cluster creates by itself if it encrypts its data. Its encryption
    /// keys then open the backups too, so a key that nobody has exported takes nothing away.
    pub async fn key(&self) -> Result<Option<RecoveryKey>, StoreError> {
        self.store.read_barrier(BARRIER_TIMEOUT).await?;
        let stored = stored_keys::current(&self.store.view().snapshot())?;
        if stored.is_some() || self.config.storage.encryption_keys.is_none() {
            return Ok(stored);
        }
        // A cluster that refuses writes still needs backups.
        let key = recovery_key::ensure(&self.store, &self.world).await;
        Ok(key.inspect_err(|error| warn!(%error, "cannot create the recovery key")).ok())
    }

    /// Format 2 if the cluster has a recovery key, and else format 1.
    pub async fn prepare(&self, now: Timestamp) -> Result<Prepared, Error> {
        let Some(key) = self.key().await? else { return Ok(self.prepare_format_1(now).await?) };
        let header = self.pieces(now).await?.header().clone();
        let config = Arc::clone(&self.config);
        let bundle = tokio::task::spawn_blocking(move || bundle::collect(&config)).await??;
        let sealer = Sealer::new(&bundle, &key)?;
        let pieces = self.pieces_of(&self.store.view().snapshot(), header, sealer.vault());
        Ok(Prepared { header: pieces.header().clone(), key: Some(key), pieces: Box::new(sealer.wrap(pieces)) })
    }

    /// What every version reads.
    pub async fn prepare_format_1(&self, now: Timestamp) -> Result<Prepared, StoreError> {
        let mut pieces = self.pieces(now).await?;
        let snapshot = self.store.view().snapshot();
        if self.config.storage.encryption_keys.is_none() && stored_keys::current(&snapshot) != Ok(None) {
            pieces = self.pieces_of(&stored_keys::hidden(&snapshot), pieces.header().clone(), Vault::default());
        }
        Ok(Prepared { header: pieces.header().clone(), key: None, pieces: Box::new(pieces) })
    }

    async fn pieces(&self, now: Timestamp) -> Result<Pieces, StoreError> {
        self.store.backup(format_time(now), env!("CARGO_PKG_VERSION"), BARRIER_TIMEOUT).await
    }

    /// Takes the place of the backup with this header. The snapshot must not be older.
    fn pieces_of(&self, snapshot: &Snapshot, header: Header, vault: Vault) -> Pieces {
        let remembered = self.store.view().remembered(snapshot.revision());
        Pieces::new(snapshot, remembered, Header { revision: snapshot.revision().0, ..header }, vault)
    }
}
