//! Tells administrators to save a recovery key that masters have created, and nobody has exported. No I/O.

use barque_admin::findings::{Area, Finding, Severity};
use barque_backup::{RecoveryKey, stored_keys};
use barque_store::tables::{DecodeError, Table, registry};
use barque_store::{Op, Snapshot};

/// By the key's id, the user who first exported it.
const EXPORTS: Table<String> = Table::new(registry::RECOVERY_KEY_EXPORTS);

/// The record that `user` has the key, unless somebody has had it before.
pub fn record_export(snapshot: &Snapshot, key: &RecoveryKey, user: &str) -> Option<Op> {
    let id = key.id();
    EXPORTS.record(snapshot, &id).is_none().then(|| EXPORTS.put(&id, &user.to_owned()))
}

/// A finding while the current key has no such record.
pub fn finding(snapshot: &Snapshot) -> Result<Option<Finding>, DecodeError> {
    let id = stored_keys::current(snapshot)?.map(|key| key.id());
    Ok(id.filter(|id| EXPORTS.record(snapshot, id).is_none()).map(|id| {
        let problem = format!("the recovery key {id} may not be saved, and a restore on new machines needs it");
        let remedy = "run `barque cluster recovery-key`, and save the key off these machines";
        Finding::new(Area::Backups, problem, remedy).coded("RecoveryKeyNotSaved", Severity::Info)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_a_finding_until_it_is_exported() {
        let mut snapshot = Snapshot::default();
        assert_eq!(finding(&snapshot), Ok(None));
        for key in [RecoveryKey::generate(), RecoveryKey::generate()] {
            for op in stored_keys::replace(&snapshot, &key).unwrap().1 {
                snapshot.stage(&op);
            }
            assert!(finding(&snapshot).unwrap().unwrap().problem.contains(&key.id()));
            let export = record_export(&snapshot, &key, "alice").unwrap();
            snapshot.stage(&export);
            assert_eq!(finding(&snapshot), Ok(None));
            assert!(record_export(&snapshot, &key, "bob").is_none());
        }
    }
}
