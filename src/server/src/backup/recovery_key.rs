//! The cluster's recovery key: one record in the store, which is never changed.

use barque_api::world::World;
use barque_backup::RecoveryKey;
use barque_raft::RaftStore;
use barque_store::{Key, Op, Precondition, Snapshot, Store, StoreError};

use super::BARRIER_TIMEOUT;
use crate::records;

/// Not served by the API.
const RESOURCE: &str = "recoverykeys.barque";

fn record() -> Key {
    Key::new(RESOURCE, "", "current")
}

pub fn read(snapshot: &Snapshot) -> Option<RecoveryKey> {
    RecoveryKey::parse(&records::read::<String>(snapshot.get(&record())?)?).ok()
}

/// Creates the key unless there is one, and returns whichever the cluster has then.
pub async fn ensure(store: &RaftStore, world: &World) -> Result<RecoveryKey, StoreError> {
    // Committed state, so an administrator gets the key even when the quorum is lost.
    if let Some(key) = read(&store.view().snapshot()) {
        return Ok(key);
    }
    let put = records::put(record(), &RecoveryKey::generate().reveal());
    records::commit(store, world, vec![Precondition::Absent(record())], vec![put]).await?;
    store.read_barrier(BARRIER_TIMEOUT).await?;
    read(&store.view().snapshot()).ok_or_else(|| StoreError::Internal("the stored recovery key is invalid".into()))
}

/// The state for an unencrypted backup, whose reader must not be able to open the sealed ones.
pub fn hidden(snapshot: &Snapshot) -> Snapshot {
    let mut copy = snapshot.clone();
    copy.stage(&Op::Delete(record()));
    copy
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_key_is_in_no_record() {
        let (key, mut snapshot) = (RecoveryKey::generate(), Snapshot::default());
        snapshot.stage(&records::put(record(), &key.reveal()));
        assert_eq!(hidden(&snapshot).list(RESOURCE, None).count(), 0);
        assert_eq!(read(&snapshot), Some(key));
    }
}
