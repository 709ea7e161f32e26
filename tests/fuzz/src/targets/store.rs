//! What comes back from disk, and backups.

use std::sync::{Arc, LazyLock};

use barque_api::Object;
use barque_backup::{Backup, RecoveryKey};
use barque_raft::types;
use barque_raft_model::backup::{Header, Item, Reader, Writer};
use barque_raft_model::vault::{KeyRing, Vault};
use barque_store::{Draft, Key, Record, Revision, Txn, TxnOutcome, codec};
use serde_json::json;

/// The key under which values lie here.
const KEY: &[u8] = b"key";

/// Transactions as the log holds them: what is understood is written alike.
pub fn transaction(bytes: &[u8]) {
    if let Ok(txns) = codec::decode::<Vec<Txn>>(bytes) {
        let written = codec::encode(&txns);
        assert_eq!(codec::decode::<Vec<Txn>>(&written).expect("what was written can be read"), txns);
    }
    let _ = codec::decode::<Vec<TxnOutcome>>(bytes);
}

/// Entries of the log, whatever they hold.
pub fn entry(bytes: &[u8]) {
    let _ = types::is_entry(bytes);
}

/// Stored values behind a checksum that fits, plain and encrypted.
pub fn envelope(bytes: &[u8]) {
    static VAULT: LazyLock<Vault> = LazyLock::new(|| {
        let line = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n";
        Vault::new(&KeyRing::parse(line).expect("a key"))
    });
    let sum = crc32c::crc32c_append(crc32c::crc32c(KEY), bytes);
    let stored = [&sum.to_le_bytes(), bytes].concat();
    for vault in [&Vault::default(), &*VAULT] {
        let _ = vault.open::<Vec<Txn>>(KEY, &stored);
        if let Ok(Some(renewed)) = vault.renew(KEY, &stored) {
            assert!(vault.renew(KEY, &renewed).expect("just written").is_none());
        }
        let _ = vault.open::<Vec<Txn>>(KEY, bytes);
    }
}

/// Files of keys.
pub fn key_ring(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes)
        && let Ok(ring) = KeyRing::parse(text)
    {
        let stored = Vault::new(&ring).seal(KEY, &7_u64);
        assert_eq!(Vault::new(&ring).open::<u64>(KEY, &stored).expect("the same keys"), 7);
    }
}

/// Backups: any file; and a real one that holds the input, which is read as it
/// was written, or not at all when a bit of it has turned.
pub fn backup(bytes: &[u8]) {
    let read = |file: &[u8]| {
        let contents = Reader::open(file).and_then(|reader| reader.contents(&Vault::default()));
        contents.map(|(_, contents)| contents.objects)
    };
    let _ = read(bytes);
    let text = String::from_utf8_lossy(bytes).into_owned();
    let object = Object::from_value(json!({"metadata": {"name": "c", "uid": "u"}, "data": {"text": text}}));
    let draft = Draft::encode(&object.expect("an object"));
    let record = Arc::new(Record::seal(Key::new("configmaps", "default", "c"), &draft, Revision(7)));
    let header = Header {
        id: "0".to_owned(),
        cluster_id: "c".to_owned(),
        master: "m".to_owned(),
        revision: 7,
        term: 1,
        taken_at: "2026-01-01T00:00:00Z".to_owned(),
        version: "0".to_owned(),
        encrypted: false,
        members: Vec::new(),
    };
    let (mut writer, mut file) = Writer::begin(header, Vault::default());
    file.extend(writer.add(Item::Object(Arc::clone(&record))).unwrap_or_default());
    file.extend(writer.finish());
    assert_eq!(read(&file).expect("it was just written"), [record]);
    let at = crc32c::crc32c(bytes) as usize % file.len();
    file[at] ^= 1 << (bytes.len() % 8);
    assert!(read(&file).is_err(), "nobody has noticed what happened to byte {at}");
}

/// Backups of format 2: any file; and the input as a head with the right length, key id and
/// checksum, which must not open, because the key is random.
pub fn sealed_backup(bytes: &[u8]) {
    static RECOVERY_KEY: LazyLock<RecoveryKey> = LazyLock::new(RecoveryKey::generate);
    let _ = Backup::open(bytes).and_then(|backup| backup.verify(&Vault::default()));
    let _ = RecoveryKey::parse(&String::from_utf8_lossy(bytes));
    let id = u64::from_str_radix(&RECOVERY_KEY.id(), 16).expect("an id has 64 bits").to_be_bytes();
    let length = u32::try_from(id.len() + bytes.len()).expect("inputs are small").to_le_bytes();
    let mut file = [b"BARQUE-BACKUP-2\n".as_slice(), length.as_slice(), id.as_slice(), bytes].concat();
    let checksum = crc32c::crc32c(&file);
    file.extend(checksum.to_le_bytes());
    if let Ok(mut backup) = Backup::open(file.as_slice()) {
        assert!(backup.unseal(&RECOVERY_KEY).is_err(), "a forged head was opened");
    }
}
