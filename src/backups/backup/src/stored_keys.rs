//! The cluster's recovery keys in the store: the current one, and its predecessors by id.
//!
//! Every backup holds them all, so the current key and the newest backup open every older one.

use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Precondition, Snapshot};

use crate::key::RecoveryKey;

const KEYS: Table<String> = Table::new(registry::RECOVERY_KEYS);
const CURRENT: &str = "current";

fn get(snapshot: &Snapshot, name: &str) -> Result<Option<RecoveryKey>, DecodeError> {
    let parse = |text: String| RecoveryKey::parse(&text).map_err(|_| DecodeError::new(KEYS.key(name)));
    KEYS.get(snapshot, name)?.map(parse).transpose()
}

/// The key that seals backups; `None` if the cluster has none.
pub fn current(snapshot: &Snapshot) -> Result<Option<RecoveryKey>, DecodeError> {
    get(snapshot, CURRENT)
}

/// The current or a former key.
pub fn find(snapshot: &Snapshot, id: &str) -> Result<Option<RecoveryKey>, DecodeError> {
    let candidates = [current(snapshot)?, get(snapshot, id)?];
    Ok(candidates.into_iter().flatten().find(|key| key.id() == id))
}

/// All keys, the current one first.
pub fn all(snapshot: &Snapshot) -> Result<Vec<RecoveryKey>, DecodeError> {
    let mut keys: Vec<RecoveryKey> = current(snapshot)?.into_iter().collect();
    for record in KEYS.records(snapshot) {
        keys.extend(get(snapshot, &record.key().object.name)?.filter(|key| !keys.contains(key)));
    }
    Ok(keys)
}

/// The transaction that makes a key the current one, and keeps its predecessor.
pub fn replace(snapshot: &Snapshot, new: &RecoveryKey) -> Result<(Precondition, Vec<Op>), DecodeError> {
    let former = current(snapshot)?.filter(|old| old != new).map(|old| KEYS.put(&old.id(), &old.reveal()));
    Ok((KEYS.unchanged(snapshot, CURRENT), former.into_iter().chain([KEYS.put(CURRENT, &new.reveal())]).collect()))
}

/// The state for an unencrypted backup, whose reader must not be able to open the sealed ones.
pub fn hidden(snapshot: &Snapshot) -> Snapshot {
    let mut copy = snapshot.clone();
    for record in KEYS.records(snapshot) {
        copy.stage(&Op::Delete(record.key().clone()));
    }
    copy
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_keys_are_found_by_id_and_hidden_with_the_current_one() {
        let (mut snapshot, keys) = (Snapshot::default(), [(); 3].map(|()| RecoveryKey::generate()));
        assert_eq!(current(&snapshot), Ok(None));
        for key in &keys {
            replace(&snapshot, key).unwrap().1.iter().for_each(|op| snapshot.stage(op));
        }
        assert_eq!(current(&snapshot), Ok(Some(keys[2].clone())));
        for key in &keys {
            assert_eq!(find(&snapshot, &key.id()), Ok(Some(key.clone())));
        }
        assert_eq!(find(&snapshot, CURRENT), Ok(None));
        assert_eq!(hidden(&snapshot).count(KEYS.resource()), 0);
    }
}
