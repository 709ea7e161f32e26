//! What a backup must share with the cluster to restore it as it is today: keys, CA, members and settings.
//!
//! A backup's basis is read from the backup itself, so no record can claim more than it holds.

use std::collections::BTreeSet;
use std::io::Read;

use barque_backup::{Backup, FormatError, RecoveryKey, stored_keys};
use barque_config::ServerConfig;
use barque_pki::inspect;
use barque_process::files;
use barque_raft_model::backup::Reader;
use barque_raft_model::options::Member;
use barque_raft_model::vault::{KeyRing, Vault};
use barque_store::tables::registry::{CA_ROTATIONS, KEY_ROTATIONS, MEMBERS, RECOVERY_KEYS, SETTINGS};
use barque_store::{MasterId, Snapshot, StoreError};

use super::error::Error;

/// The tables whose changes go with a change of the basis. Files that are changed by hand have none.
pub const WATCHED: &[&str] =
    &[MEMBERS.resource, SETTINGS.resource, RECOVERY_KEYS.resource, CA_ROTATIONS.resource, KEY_ROTATIONS.resource];

/// See the module. Not `Debug`: it holds keys.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Basis {
    recovery_key: Option<RecoveryKey>,
    /// Fingerprints of the trusted CAs; the first one signs.
    cas: Vec<String>,
    /// The key that encrypts.
    encryption_key: Option<String>,
    members: BTreeSet<MasterId>,
    /// The settings are those of this revision.
    revision: u64,
}

fn fingerprints(bundle: &str) -> Vec<String> {
    inspect::all(bundle).into_iter().map(|ca| ca.fingerprint).collect()
}

fn first_key(file: &str) -> Option<String> {
    file.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned)
}

impl Basis {
    /// Of the cluster. It reads this master's files.
    pub fn today(config: &ServerConfig, snapshot: &Snapshot, members: &[Member]) -> Result<Self, Error> {
        let keys = config.storage.encryption_keys.as_deref().map(files::read_text).transpose()?;
        Ok(Self {
            recovery_key: stored_keys::current(snapshot).map_err(StoreError::from)?,
            cas: fingerprints(&files::read_text(&config.tls.ca)?),
            encryption_key: keys.as_deref().and_then(first_key),
            members: members.iter().map(|member| member.id).collect(),
            revision: snapshot.list(SETTINGS.resource, None).last().map_or(0, |latest| latest.revision().0),
        })
    }

    /// Of a backup, of which the start is enough if it is sealed. What today's keys do not reveal counts as today's.
    pub fn read(input: impl Read, today: &Self) -> Result<Self, FormatError> {
        let (mut backup, mut basis) = (Backup::open(input)?, today.clone());
        let is_sealed = backup.key_id().is_some();
        basis.recovery_key.take_if(|key| backup.key_id() != Some(key.id()));
        if let Some(key) = &basis.recovery_key {
            let bundle = backup.unseal(key)?.bundle;
            basis.cas = fingerprints(&bundle.ca);
            basis.encryption_key = bundle.encryption_keys.as_deref().and_then(first_key);
        }
        let mut reader = Reader::open(backup)?;
        basis.members = reader.header().members.iter().map(|member| member.id).collect();
        basis.revision = reader.header().revision;
        if !is_sealed {
            let mut opens = |key: &str| KeyRing::parse(key).is_ok_and(|key| reader.next(&Vault::new(&key)).is_ok());
            basis.encryption_key.take_if(|key| !opens(key));
        }
        Ok(basis)
    }

    /// What has changed since this backup was taken.
    pub fn lacks(&self, today: &Self) -> Vec<String> {
        let changes = [
            (self.recovery_key != today.recovery_key, "recovery key"),
            (self.cas != today.cas, "CA"),
            (self.encryption_key != today.encryption_key, "encryption key"),
            (self.members != today.members, "members"),
            (self.revision < today.revision, "settings"),
        ];
        changes.into_iter().filter(|(differs, _)| *differs).map(|(_, name)| name.to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use barque_backup::{Bundle, Sealer};
    use barque_pki::Authority;
    use barque_raft_model::backup::{Header, Writer};

    use super::*;

    fn new_ca() -> String {
        let now = "2030-01-01T00:00:00Z".parse().unwrap();
        Authority::open_or_create(tempfile::tempdir().unwrap().path(), now).unwrap().certificate_pem
    }

    #[test]
    fn a_backup_lacks_exactly_what_has_changed_since() {
        let (key, ca, keys) = (RecoveryKey::generate(), new_ca(), KeyRing::new_line());
        let then = Basis {
            recovery_key: Some(key.clone()),
            cas: fingerprints(&ca),
            encryption_key: first_key(&keys),
            members: [MasterId(1)].into(),
            revision: 5,
        };
        let header = serde_json::json!({"id": "00", "clusterId": "c", "master": "m1", "revision": 9, "term": 1,
                                        "takenAt": "", "version": "", "encrypted": true});
        let members = vec![Member { id: MasterId(1), ..Member::default() }];
        let header = Header { members, ..serde_json::from_value(header).unwrap() };
        let sealer = Sealer::new(&Bundle { ca, encryption_keys: Some(keys), ..Bundle::default() }, &key).unwrap();
        let (writer, start) = Writer::begin(header, sealer.vault());
        let backup = sealer.wrap([start, writer.finish()].into_iter()).collect::<Vec<_>>().concat();

        let lacks = |change: fn(&mut Basis)| {
            let mut today = then.clone();
            change(&mut today);
            Basis::read(backup.as_slice(), &today).unwrap().lacks(&today).join(", ")
        };
        assert_eq!(lacks(|today| today.revision = 9), "");
        assert_eq!(lacks(|today| today.revision = 10), "settings");
        assert_eq!(lacks(|today| today.recovery_key = Some(RecoveryKey::generate())), "recovery key");
        assert_eq!(lacks(|today| today.cas.extend(fingerprints(&new_ca()))), "CA");
        assert_eq!(lacks(|today| today.encryption_key = first_key(&KeyRing::new_line())), "encryption key");
        assert_eq!(lacks(|today| today.members = [MasterId(1), MasterId(2)].into()), "members");
    }
}
