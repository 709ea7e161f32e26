//! Format 2 against corruption, forgery, wrong keys, and its frozen fixture.

use std::path::Path;

use barque_raft_model::backup::Writer;
use serde_json::json;

use super::*;

fn format_1(vault: Vault) -> Vec<Vec<u8>> {
    let header = json!({"id": "1", "clusterId": "c", "master": "m", "revision": 5, "term": 1,
                        "takenAt": "t", "version": "v", "encrypted": false});
    let (writer, first) = Writer::begin(serde_json::from_value(header).unwrap(), vault);
    vec![first, writer.finish()]
}

/// The head, two pieces of format 1, and the tail.
fn pieces(bundle: &Bundle, key: &RecoveryKey) -> Vec<Vec<u8>> {
    let sealer = Sealer::new(bundle, key).unwrap();
    let inner = format_1(sealer.vault());
    sealer.wrap(inner.into_iter()).collect()
}

fn bundle() -> Bundle {
    Bundle { ca: "the CA".to_owned(), ca_key: Some("the CA's key".to_owned()), ..Bundle::default() }
}

fn verify_without_key(file: &[u8]) -> Result<Summary, FormatError> {
    Backup::open(file)?.verify(&Vault::default())
}

#[test]
fn the_recovery_key_alone_opens_a_backup() {
    let key = RecoveryKey::generate();
    let file = pieces(&bundle(), &key).concat();
    assert!(!String::from_utf8_lossy(&file).contains("the CA"));
    let (summary, unsealed) = verify(file.as_slice(), &key).unwrap();
    assert!(summary.header.encrypted && summary.opened && unsealed.bundle == bundle());
    assert_eq!(summary.bytes, file.len() as u64);
    assert!(!verify_without_key(&file).unwrap().opened);
    assert!(matches!(verify(file.as_slice(), &RecoveryKey::generate()), Err(FormatError::WrongKey { .. })));
}

#[test]
fn the_encryption_keys_open_both_formats() {
    let (keys, key) = (KeyRing::new_line(), RecoveryKey::generate());
    let vault = Vault::new(&KeyRing::parse(&keys).unwrap());
    let old = format_1(vault.clone()).concat();
    let new = pieces(&Bundle { encryption_keys: Some(keys), ..bundle() }, &key).concat();
    for file in [&old, &new] {
        assert!(Backup::open(file.as_slice()).unwrap().verify(&vault).unwrap().opened);
    }
    assert!(matches!(verify(old.as_slice(), &key), Err(FormatError::NotSealed)));
}

#[test]
fn every_changed_or_missing_byte_is_found_and_never_blamed_on_the_key() {
    let key = RecoveryKey::generate();
    let file = pieces(&bundle(), &key).concat();
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 1;
        for bad in [changed.as_slice(), &file[..at]] {
            assert!(verify_without_key(bad).is_err(), "byte {at}");
            let error = verify(bad, &key).err().unwrap();
            assert!(!matches!(error, FormatError::WrongKey { .. } | FormatError::NotSealed), "byte {at}: {error}");
        }
    }
    assert!(verify_without_key(&[file.as_slice(), b"x".as_slice()].concat()).is_err());
}

#[test]
fn other_objects_cannot_be_put_under_the_seal() {
    let key = RecoveryKey::generate();
    let mut forged = pieces(&bundle(), &key);
    forged[1..3].clone_from_slice(&format_1(Vault::default()));
    let forged = forged.concat();
    assert!(verify_without_key(&forged).is_ok(), "the checksums are right");
    assert!(matches!(verify(forged.as_slice(), &key), Err(FormatError::Forged)));
}

#[test]
fn the_fixture_opens() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/data/backup-format-2");
    let key = RecoveryKey::load(directory.join("recovery.key").to_str().unwrap()).unwrap();
    let (summary, unsealed) = verify(std::fs::File::open(directory.join("backup")).unwrap(), &key).unwrap();
    assert!(summary.opened && summary.objects > 0);
    let expected: serde_json::Value =
        serde_json::from_slice(&std::fs::read(directory.join("bundle.json")).unwrap()).unwrap();
    assert_eq!(json!(unsealed.bundle), expected);
}
