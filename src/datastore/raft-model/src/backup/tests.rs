use barque_model::Object;
use barque_store::{Draft, Key, RememberedOutcome, RememberedResult, RequestId};
use serde_json::json;

use super::*;
use crate::vault::{KeyRing, Vault};

fn header() -> Header {
    Header {
        id: "00ff".to_owned(),
        cluster_id: "c".to_owned(),
        master: "m1".to_owned(),
        revision: 1_000,
        term: 7,
        taken_at: "2026-11-26T10:00:00Z".to_owned(),
        version: "0.1.0".to_owned(),
        encrypted: false,
        members: vec![Member { name: "m1".to_owned(), ..Member::default() }],
    }
}

fn record(number: u64, bytes: usize) -> Arc<Record> {
    let object = json!({"kind": "ConfigMap", "metadata": {"name": number, "uid": number}, "data": "x".repeat(bytes)});
    let draft = Draft::encode(&Object::from_value(object).expect("an object"));
    Arc::new(Record::seal(Key::new("configmaps", "default", number.to_string()), &draft, Revision(number)))
}

fn remembered(number: u64) -> Remembered {
    let key = Key::new("configmaps", "default", number.to_string());
    let result = RememberedResult { key, revision: Revision(number), changed: true };
    let outcome = RememberedOutcome::Committed { revision: Revision(number), results: vec![result] };
    Remembered { sequence: number, request: RequestId(number.into()), outcome }
}

fn items(objects: u64, bytes: usize) -> Vec<Item> {
    let objects = (1..=objects).map(|number| Item::Object(record(number, bytes)));
    objects.chain([Item::Remembered(remembered(3))]).collect()
}

fn make(items: &[Item], vault: &Vault) -> Vec<u8> {
    let (mut writer, mut file) = Writer::begin(header(), vault.clone());
    for item in items {
        file.extend(writer.add(item.clone()).into_iter().flatten());
    }
    file.extend(writer.finish());
    file
}

fn keys() -> Vault {
    Vault::new(&KeyRing::parse(&KeyRing::new_line()).expect("a key"))
}

fn verify(file: &[u8], vault: &Vault) -> Result<Summary, BackupError> {
    Reader::open(file)?.verify(vault)
}

fn contents(file: &[u8], vault: &Vault) -> Result<(Header, Contents), BackupError> {
    Reader::open(file)?.contents(vault)
}

#[test]
fn what_was_written_is_read() {
    for vault in [Vault::default(), keys()] {
        // An empty one, one chunk, many chunks, an object larger than a chunk.
        for items in [vec![], items(3, 10), items(700, 2_000), items(2, 1 << 20)] {
            let file = make(&items, &vault);
            let (header, read) = contents(&file, &vault).expect("intact");
            assert_eq!(header, Header { encrypted: vault.encrypts(), ..self::header() });
            let objects = read.objects.into_iter().map(Item::Object);
            let read: Vec<_> = objects.chain(read.remembered.into_iter().map(Item::Remembered)).collect();
            assert_eq!(read, items);
            let summary = verify(&file, &vault).expect("intact");
            let remembered = items.iter().filter(|item| matches!(item, Item::Remembered(_))).count();
            assert_eq!(summary.objects as usize + remembered, items.len());
            assert_eq!((summary.bytes, summary.opened), (file.len() as u64, true));
        }
    }
}

#[test]
fn every_flipped_bit_and_every_cut_is_seen() {
    for (vault, reader) in [(Vault::default(), Vault::default()), (keys(), Vault::default())] {
        let file = make(&items(4, 60), &vault);
        verify(&file, &reader).expect("intact");
        for at in 0..file.len() {
            for bit in 0..8 {
                let mut damaged = file.clone();
                damaged[at] ^= 1 << bit;
                assert!(verify(&damaged, &reader).is_err(), "a flip of bit {bit} at {at} went unseen");
                if bit == at % 8 {
                    assert!(contents(&damaged, &vault).is_err(), "a flip at {at} was restored");
                }
            }
            assert!(verify(&file[..at], &reader).is_err(), "a cut at {at} went unseen");
            assert!(contents(&file[..at], &vault).is_err(), "a cut at {at} was restored");
        }
        let longer = [file.as_slice(), b"\0"].concat();
        assert!(matches!(verify(&longer, &reader), Err(BackupError::Damaged { at: Place::Trailer, .. })));
    }
}

/// Start and end of each chunk, its length included.
fn chunks(file: &[u8]) -> Vec<std::ops::Range<usize>> {
    let number = |at: usize| u32::from_le_bytes(file[at..at + 4].try_into().expect("four bytes")) as usize;
    let mut at = MAGIC.len();
    at += 4 + number(at) + 4;
    let mut found = Vec::new();
    while number(at) > 0 {
        found.push(at..at + 4 + number(at));
        at = found.last().expect("just pushed").end;
    }
    found
}

#[test]
fn an_intact_chunk_in_another_format_is_not_called_damaged() {
    let (_, preamble) = Writer::begin(header(), Vault::default());
    let chunk = crate::envelope::seal(&Names::new(&preamble).chunk(0), &"another format");
    let file = [&preamble[..], &(chunk.len() as u32).to_le_bytes(), &chunk].concat();
    assert!(matches!(contents(&file, &Vault::default()), Err(BackupError::UnknownFormat)));
}

#[test]
fn chunks_can_be_neither_moved_nor_left_out_nor_borrowed() {
    let vault = keys();
    let file = make(&items(500, 2_000), &vault);
    let other = make(&items(500, 2_000), &vault);
    let chunks = chunks(&file);
    assert!(chunks.len() >= 3);
    let piece = |file: &[u8], at: usize| file[chunks[at].clone()].to_vec();
    let without = [&file[..chunks[1].start], &file[chunks[1].end..]].concat();
    let swapped = [&file[..chunks[0].start], &piece(&file, 1), &piece(&file, 0), &file[chunks[1].end..]].concat();
    let twice = [&file[..chunks[1].end], &piece(&file, 1), &file[chunks[1].end..]].concat();
    for (name, file) in [("left out", without), ("swapped", swapped), ("twice", twice)] {
        for vault in [&vault, &Vault::default()] {
            let error = verify(&file, vault).expect_err(name);
            assert!(matches!(error, BackupError::DamagedPart { .. } | BackupError::Damaged { .. }), "{name}: {error}");
        }
    }
    // The same place of another backup of the same cluster and revision.
    let (mut writer, mut sibling) = Writer::begin(Header { id: "01".to_owned(), ..header() }, vault.clone());
    for item in items(500, 2_000) {
        sibling.extend(writer.add(item).into_iter().flatten());
    }
    sibling.extend(writer.finish());
    let from = self::chunks(&sibling);
    let borrowed = [&file[..chunks[1].start], &sibling[from[1].clone()], &file[chunks[1].end..]].concat();
    let error = verify(&borrowed, &vault).expect_err("borrowed");
    assert!(matches!(error, BackupError::DamagedPart { at: Place::Chunk(1), .. }), "{error}");
    // Even from one with the same header: the digest of the whole notices.
    let from = self::chunks(&other);
    let mixed = [&file[..chunks[1].start], &other[from[1].clone()], &file[chunks[1].end..]].concat();
    let error = verify(&mixed, &vault).expect_err("mixed");
    assert!(matches!(error, BackupError::Damaged { at: Place::Trailer, .. }), "{error}");
}

#[test]
fn encrypted_backups_are_secret_and_ask_for_their_key() {
    let vault = keys();
    let secret = json!({"metadata": {"name": "s", "uid": "u"}, "data": {"password": "hunter2"}});
    let draft = Draft::encode(&Object::from_value(secret).expect("an object"));
    let record = Record::seal(Key::new("secrets", "default", "s"), &draft, Revision(1));
    let file = make(&[Item::Object(Arc::new(record))], &vault);
    assert!(!file.windows(7).any(|window| window == b"hunter2"));
    let summary = verify(&file, &Vault::default()).expect("checksums need no key");
    assert_eq!((summary.objects, summary.opened), (1, false));
    for wrong in [Vault::default(), keys()] {
        assert!(matches!(contents(&file, &wrong), Err(BackupError::MissingKey(_))));
    }
    assert!(matches!(verify(&file, &keys()), Err(BackupError::MissingKey(_))));
}

#[test]
fn other_files_are_not_taken_for_backups() {
    for other in [b"".as_slice(), b"x", b"BARQUE", &[0; 4096]] {
        assert!(matches!(verify(other, &Vault::default()), Err(BackupError::NotABackup)), "{other:?}");
    }
    let newer = [b"BARQUE-BACKUP-2\n".as_slice(), &[0; 100]].concat();
    assert!(matches!(verify(&newer, &Vault::default()), Err(BackupError::UnknownFormat)));
}
