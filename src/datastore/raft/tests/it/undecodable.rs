//! Intact data in an unknown format stops a master, and no file changes.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use barque_raft::disk::{DiskGuard, system_probe};
use barque_raft::recovery::{self, RecoveryError};
use barque_raft::state::StateMachine;
use barque_raft::state::snapshot::SnapshotDir;
use barque_raft::{Options, RaftStore};
use barque_raft_model::FEATURE_LEVEL;
use barque_raft_model::options::Member;
use barque_raft_model::vault::{KeyRing, Vault};
use barque_store::{Limits, MasterId};
use openraft::storage::RaftStateMachine;
use rocksdb::DB;

use crate::authority::Authority;

const ENTRY_1: &[u8] = b"e\0\0\0\0\0\0\0\x01";
/// A known format version, and then no valid value of any type.
const UNKNOWN: &[u8] = &[1, 255];

fn new_master(dir: &Path) -> Options {
    let options = Options::new(MasterId(1), "m1", "test", dir, Authority::new().master(1));
    recovery::found(&options, &Member { id: MasterId(1), name: "m1".to_owned(), ..Member::default() }).unwrap();
    options
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|item| item.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path));
            found.insert(path, Vec::new());
        } else {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

/// Stores a value under a right checksum.
fn store(database: &Path, key: &[u8], content: &[u8]) {
    let sum = crc32c::crc32c(&[key, content].concat()).to_le_bytes();
    let db = DB::open_default(database).unwrap();
    db.put(key, [&sum[..], content].concat()).unwrap();
    db.flush().unwrap();
}

/// Appends a record with a right checksum to RocksDB's files with this in their names.
fn append_record(database: &Path, name: &str, kind: u8, content: u8) {
    let sum = crc32c::crc32c(&[kind, content]).rotate_right(15).wrapping_add(0xa282_ead8);
    for item in fs::read_dir(database).unwrap().map(Result::unwrap) {
        if item.file_name().to_string_lossy().contains(name) {
            let mut file = fs::File::options().append(true).open(item.path()).unwrap();
            file.write_all(&[sum.to_le_bytes(), [1, 0, kind, content]].concat()).unwrap();
        }
    }
}

async fn check(expected: &str, change: impl FnOnce(&Path)) {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let mut options = new_master(dir);
    // A start would remove the snapshot, and encrypt the blank entry.
    fs::create_dir_all(dir.join("snapshots/built")).unwrap();
    store(&dir.join("log"), ENTRY_1, &[1, 1, 1, 0]);
    options.vault = Vault::new(&KeyRing::parse(&KeyRing::new_line()).unwrap());
    change(dir);
    let before = files(dir);

    let Err(RecoveryError::Open(recovering)) = recovery::inspect(&options) else { panic!("{expected}: not refused") };
    let starting = RaftStore::open(options).await.err().expect(expected);
    for error in [starting, recovering] {
        assert!(error.is_unknown_format() && !error.is_damage(), "{expected}: {error:?}");
        assert!(error.to_string().contains(expected), "{expected}: {error}");
    }
    let unchanged = files(dir) == before;
    assert!(unchanged, "{expected}: files were changed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_records() {
    for key in ["vote", "committed", "purged", "a new kind"] {
        check(key, |dir| store(&dir.join("log"), key.as_bytes(), UNKNOWN)).await;
    }
    let added_field: &[u8] = &[1, 1, 1, 0, 0];
    let new_payload: &[u8] = &[1, 1, 1, 3];
    let new_transactions: &[u8] = &[1, 1, 1, 1, 2, 1, 255];
    for entry in [UNKNOWN, added_field, new_payload, new_transactions] {
        check("cannot decode log entry 1", |dir| store(&dir.join("log"), ENTRY_1, entry)).await;
    }
    check("written by a newer version", |dir| store(&dir.join("log"), ENTRY_1, &[9])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_records() {
    for key in ["meta", "opods", "h12345678", "r12345678", "fpods", "a new kind"] {
        check(key, |dir| store(&dir.join("state"), key.as_bytes(), UNKNOWN)).await;
    }
    let encrypted = Vault::new(&KeyRing::parse(&KeyRing::new_line()).unwrap()).seal(b"opods", &0);
    check("opods", |dir| store(&dir.join("state"), b"opods", &encrypted[4..8])).await;

    let half_installed = |dir: &Path| {
        store(&dir.join("state"), b"meta", UNKNOWN);
        fs::rename(dir.join("state"), dir.join("state.new")).unwrap();
    };
    check("state.new", half_installed).await;
    let beside_a_corrupt_log = |dir: &Path| {
        store(&dir.join("state"), b"meta", UNKNOWN);
        fs::remove_file(dir.join("log.tail")).unwrap();
    };
    check("meta", beside_a_corrupt_log).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn side_files() {
    for name in ["identity.json", "rejoin.json", "exchange.json"] {
        check(name, |dir| fs::write(dir.join(name), r#"{"format": 2}"#).unwrap()).await;
    }
    let slot = [&[7; 40][..], &crc32c::crc32c(&[7; 40]).to_le_bytes()].concat();
    check("tail marker", |dir| fs::write(dir.join("log.tail"), slot).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_of_rocksdb() {
    let add_family = |dir: &Path| {
        DB::open_default(dir.join("state")).unwrap().create_cf("new", &rocksdb::Options::default()).unwrap();
    };
    check("cannot decode the database", add_family).await;
    check("cannot decode the database", |dir| append_record(&dir.join("state"), "MANIFEST", 1, 99)).await;
    check("cannot decode the record", |dir| append_record(&dir.join("log"), ".log", 99, 0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_checksum_is_still_corruption() {
    for key in ["vote", "a new kind"] {
        let dir = tempfile::tempdir().unwrap();
        let options = new_master(dir.path());
        DB::open_default(dir.path().join("log")).unwrap().put(key, b"no checksum").unwrap();
        assert!(RaftStore::open(options).await.err().unwrap().is_damage(), "{key}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_from_a_peer_replaces_nothing() {
    let (own, peer) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let options = new_master(own.path());
    let before = recovery::inspect(&options).unwrap();
    let received = peer.path().join("received");
    store(&received, b"meta", UNKNOWN);

    let disk = Arc::new(DiskGuard::new(own.path(), 1, system_probe()));
    let mut state =
        StateMachine::open(own.path(), Limits::default(), Vault::default(), disk, 1 << 20, false, FEATURE_LEVEL)
            .unwrap();
    let error = state.install_snapshot(&Default::default(), SnapshotDir::new(received)).await.unwrap_err();
    assert!(error.to_string().contains("cannot decode state record"), "{error}");
    drop(state);
    assert_eq!(recovery::inspect(&options).unwrap(), before);
}
