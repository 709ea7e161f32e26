//! The cluster's recovery key: one record in the store, which is never changed.

use barque_api::world::World;
use barque_backup::RecoveryKey;
use barque_master::records;
use barque_raft::RaftStore;
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Precondition, Snapshot, Store, StoreError};

use super::BARRIER_TIMEOUT;

const KEYS: Table<String> = Table::new(registry::RECOVERY_KEYS);
const NAME: &str = "current";

/// `None` if the cluster has none.
pub fn read(snapshot: &Snapshot) -> Result<Option<RecoveryKey>, DecodeError> {
    let parse = |text: String| RecoveryKey::parse(&text).map_err(|_| DecodeError::new(KEYS.key(NAME)));
    KEYS.get(snapshot, NAME)?.map(parse).transpose()
}

/// Creates the key unless there is one, and returns whichever the cluster has then.
pub async fn ensure(store: &RaftStore, world: &World) -> Result<RecoveryKey, StoreError> {
    // Committed state, so an administrator gets the key even when the quorum is lost.
    if let Some(key) = read(&store.view().snapshot())? {
        return Ok(key);
    }
    let put = KEYS.put(NAME, &RecoveryKey::generate().reveal());
    records::commit(store, world, vec![Precondition::Absent(KEYS.key(NAME))], vec![put]).await?;
    store.read_barrier(BARRIER_TIMEOUT).await?;
    read(&store.view().snapshot())?.ok_or_else(|| StoreError::Internal("the recovery key was not stored".into()))
}

/// The state for an unencrypted backup, whose reader must not be able to open the sealed ones.
pub fn hidden(snapshot: &Snapshot) -> Snapshot {
    let mut copy = snapshot.clone();
    copy.stage(&KEYS.delete(NAME));
    copy
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_key_is_in_no_record() {
        let (key, mut snapshot) = (RecoveryKey::generate(), Snapshot::default());
        snapshot.stage(&KEYS.put(NAME, &key.reveal()));
        assert_eq!(KEYS.records(&hidden(&snapshot)).count(), 0);
        assert_eq!(read(&snapshot), Ok(Some(key)));
        snapshot.stage(&KEYS.put(NAME, &"no key".to_owned()));
        assert!(read(&snapshot).is_err(), "or backups would be written unsealed");
    }
}
