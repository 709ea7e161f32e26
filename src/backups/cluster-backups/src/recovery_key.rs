//! Creates and rotates the cluster's recovery key.

use barque_api::world::World;
use barque_backup::{RecoveryKey, stored_keys};
use barque_master_core::records;
use barque_raft::RaftStore;
use barque_store::{Snapshot, Store, StoreError};

use super::BARRIER_TIMEOUT;

/// Creates the key unless there is one, and returns whichever the cluster has then.
pub async fn ensure(store: &RaftStore, world: &World) -> Result<RecoveryKey, StoreError> {
    // Committed state, so an administrator gets the key even when the quorum is lost.
    let snapshot = store.view().snapshot();
    if let Some(key) = stored_keys::current(&snapshot)? {
        return Ok(key);
    }
    replace(store, world, &snapshot, &RecoveryKey::generate()).await
}

/// Replaces the key unless it has changed since the snapshot, and returns whichever the cluster has then.
pub async fn replace(
    store: &RaftStore,
    world: &World,
    snapshot: &Snapshot,
    new: &RecoveryKey,
) -> Result<RecoveryKey, StoreError> {
    let (unchanged, ops) = stored_keys::replace(snapshot, new)?;
    records::commit(store, world, vec![unchanged], ops).await?;
    store.read_barrier(BARRIER_TIMEOUT).await?;
    let stored = stored_keys::current(&store.view().snapshot())?;
    stored.ok_or_else(|| StoreError::Internal("the recovery key was not stored".into()))
}
