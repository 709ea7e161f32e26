//! The log's database: its keys, and opening it with every record checked.

use std::path::{Path, PathBuf};

use barque_faults::Bug;
use barque_raft_model::envelope;
use barque_raft_model::vault::Vault;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use rocksdb::{
    BlockBasedOptions, DB, DBRecoveryMode, Direction, IteratorMode, Options, ReadOptions, WriteBatch, WriteOptions,
};
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use crate::error::OpenError;
use crate::format::Decoded;
use crate::log::cache::size_of;
use crate::log::tail::{Tail, TailMark};
use crate::preflight::Scan;
use crate::types::{Entry, LogId, Vote, term_of};
use crate::{database, records};

pub(crate) const VOTE_KEY: &[u8] = b"vote";
pub(crate) const COMMITTED_KEY: &[u8] = b"committed";
pub(crate) const PURGED_KEY: &[u8] = b"purged";
const ENTRY_PREFIX: u8 = b'e';
/// Bytes of entries that are encrypted anew in one write.
const RENEW_BYTES: usize = 4 << 20;
/// Size of the blocks in files. Entries are read in runs, all of them when the log
/// is opened, and each block is a question to the disk.
const BLOCK_BYTES: usize = 64 << 10;
/// How RocksDB says that options are in force and only their file was not written
/// (`DBImpl::SetOptions`).
const OPTIONS_UNWRITTEN: &str = "Unable to persist options";

/// The vote, counted: so that the loss of one is seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteRow {
    #[serde(with = "crate::format")]
    pub vote: Vote,
    pub count: u64,
}

pub(crate) fn entry_key(index: u64) -> [u8; 9] {
    let mut key = [ENTRY_PREFIX; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

/// What a log holds, all records checked.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub vote: Option<VoteRow>,
    pub committed: Option<LogId>,
    pub purged: Option<LogId>,
    pub last: Option<LogId>,
    pub first_index: u64,
    /// Of each entry, in bytes.
    pub sizes: Vec<usize>,
    /// Whether there was work for [`renew`], which reads all entries once more.
    needs_renewal: bool,
}

/// Where the files are.
#[derive(Debug, Clone)]
pub(crate) struct Paths {
    pub database: PathBuf,
    pub tail: PathBuf,
}

impl Paths {
    pub fn new(data_dir: &Path) -> Self {
        Self { database: data_dir.join("log"), tail: data_dir.join("log.tail") }
    }
}

/// When the replica in a directory ran last, within seconds: even an idle one rewrites its tail marker.
/// `None` if none has run there.
pub fn last_write(data_dir: &Path) -> Option<std::time::SystemTime> {
    Paths::new(data_dir).tail.metadata().ok()?.modified().ok().filter(|time| *time > std::time::UNIX_EPOCH)
}

/// What the database is opened for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// There is none yet.
    Create,
    /// All of it is read first. A compaction that is due would read and write as
    /// much again, on the same disk: there is none until that is over.
    Check,
    /// It was checked before.
    Reopen,
}

fn options(path: &Path, write_buffer_bytes: usize, purpose: Purpose) -> Options {
    let mut options = database::options(path, write_buffer_bytes);
    options.create_if_missing(purpose == Purpose::Create);
    options.set_disable_auto_compactions(purpose == Purpose::Check);
    // A torn end is what a crash leaves, so recovery stops at the first bad
    // record. Whether what follows was ever synced, and the end therefore is
    // damage, is decided by the tail marker.
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_max_write_buffer_number(3);
    options.set_max_open_files(128);
    // Large entries are compressed already.
    options.set_compression_type(rocksdb::DBCompressionType::None);
    let mut table = BlockBasedOptions::default();
    table.set_block_size(BLOCK_BYTES);
    table.set_format_version(database::TABLE_FORMAT);
    options.set_block_based_table_factory(&table);
    options
}

/// The term of the last vote in a data directory that nobody uses, if there is
/// a log with one.
pub(crate) fn voted_term(data_dir: &Path) -> Result<Option<u64>, OpenError> {
    let path = Paths::new(data_dir).database;
    if !path.join("CURRENT").exists() {
        return Ok(None);
    }
    records::check_manifest(&path)?;
    let failed = |error| OpenError::database(&path, error);
    let db = DB::open_for_read_only(&Options::default(), &path, false).map_err(failed)?;
    let Some(stored) = db.get(VOTE_KEY).map_err(failed)? else { return Ok(None) };
    let row: VoteRow = value(&path, VOTE_KEY, &stored)?;
    Ok(Some(row.vote.leader_id.term))
}

/// Opens the database alone.
pub(crate) fn open_database(path: &Path, write_buffer_bytes: usize, purpose: Purpose) -> Result<DB, OpenError> {
    if purpose != Purpose::Create {
        records::check_manifest(path)?;
        records::cut_torn_ends(path)?;
    }
    DB::open(&options(path, write_buffer_bytes, purpose), path).map_err(|error| OpenError::database(path, error))
}

/// Checks every record without writing, and the transactions of the entries from
/// `apply_from` on.
pub(crate) fn scan(
    path: &Path,
    write_buffer_bytes: usize,
    vault: &Vault,
    apply_from: Option<u64>,
) -> Result<Scan<Contents>, OpenError> {
    records::check_manifest(path)?;
    records::check_write_ahead_logs(path)?;
    let db = database::open_read_only(&options(path, write_buffer_bytes, Purpose::Check), path)?;
    Ok(Scan::new(&db, check(&db, path, vault, apply_from)?))
}

/// Opens the log, or makes a new one when nothing exists and `may_create`.
pub(crate) fn open(
    paths: &Paths,
    write_buffer_bytes: usize,
    may_create: bool,
    vault: &Vault,
    scan: Option<Scan<Contents>>,
) -> Result<(DB, Tail, Contents), OpenError> {
    let exists = paths.database.join("CURRENT").exists();
    if !exists && !may_create {
        return Err(OpenError::damaged(&paths.database, "the log is missing"));
    }
    // The marker comes into being first: a log without one is damaged.
    let tail = if exists { Tail::open(&paths.tail)? } else { Tail::create(&paths.tail)? };
    let purpose = if exists { Purpose::Check } else { Purpose::Create };
    let db = open_database(&paths.database, write_buffer_bytes, purpose)?;
    let contents = match scan.and_then(|scan| scan.if_current(&db)) {
        Some(contents) => contents,
        None => check(&db, &paths.database, vault, None)?,
    };
    if exists {
        resume_compactions(&db, &paths.database)?;
    }
    check_tail(&db, &paths.database, &contents, tail.mark(), vault)?;
    if contents.needs_renewal {
        renew(&db, &paths.database, vault)?;
    }
    Ok((db, tail, contents))
}

fn resume_compactions(db: &DB, path: &Path) -> Result<(), OpenError> {
    match db.set_options(&[("disable_auto_compactions", "false")]) {
        // Nothing is opened by that file, and a master whose disk is nearly full
        // must start: or nothing could be deleted.
        Err(error) if error.to_string().contains(OPTIONS_UNWRITTEN) => {
            warn!(%error, path = %path.display(), "applied the log's options, but cannot write the options file");
            Ok(())
        }
        resumed => resumed.map_err(|error| OpenError::database(path, error)),
    }
}

fn value<T: serde::de::DeserializeOwned>(path: &Path, key: &[u8], stored: &[u8]) -> Result<T, OpenError> {
    envelope::open(key, stored).map_err(|source| OpenError::value(path, named(key), source))
}

fn named(key: &[u8]) -> String {
    if let [ENTRY_PREFIX, index @ ..] = key
        && let Ok(index) = <[u8; 8]>::try_from(index)
    {
        return format!("log entry {}", u64::from_be_bytes(index));
    }
    format!("log record {:?}", String::from_utf8_lossy(key))
}

/// Encrypts entries anew that are not under the vault's first key.
fn renew(db: &DB, path: &Path, vault: &Vault) -> Result<(), OpenError> {
    let failed = |error| OpenError::database(path, error);
    let mut synced = WriteOptions::default();
    synced.set_sync(true);
    let (mut batch, mut renewed) = (WriteBatch::default(), 0_usize);
    for item in db.iterator(IteratorMode::From(&[ENTRY_PREFIX], Direction::Forward)) {
        let (key, stored) = item.map_err(failed)?;
        if key.len() != 9 || key[0] != ENTRY_PREFIX {
            continue;
        }
        let fresh = vault.renew(&key, &stored).map_err(|source| OpenError::value(path, named(&key), source))?;
        let Some(fresh) = fresh else { continue };
        batch.put(&key, fresh);
        renewed += 1;
        if batch.size_in_bytes() >= RENEW_BYTES {
            db.write_opt(std::mem::take(&mut batch), &synced).map_err(failed)?;
        }
    }
    if renewed == 0 {
        return Ok(());
    }
    db.write_opt(batch, &synced).map_err(failed)?;
    // What was there before must not linger in older files.
    db.flush().map_err(failed)?;
    db.compact_range(None::<&[u8]>, None::<&[u8]>);
    info!(entries = renewed, path = %path.display(), "log entries were re-encrypted");
    Ok(())
}

fn check(db: &DB, path: &Path, vault: &Vault, apply_from: Option<u64>) -> Result<Contents, OpenError> {
    let mut contents = Contents::default();
    let mut first = None;
    let mut once = ReadOptions::default();
    once.set_readahead_size(database::READ_BYTES);
    once.fill_cache(false);
    for item in db.iterator_opt(IteratorMode::Start, once) {
        let (key, stored) = item.map_err(|error| OpenError::database(path, error))?;
        match &*key {
            VOTE_KEY => contents.vote = Some(value(path, &key, &stored)?),
            COMMITTED_KEY => contents.committed = Some(value::<Decoded<LogId>>(path, &key, &stored)?.0),
            PURGED_KEY => contents.purged = Some(value::<Decoded<LogId>>(path, &key, &stored)?.0),
            [ENTRY_PREFIX, index @ ..] if index.len() == 8 => {
                let index = u64::from_be_bytes(index.try_into().expect("eight bytes"));
                let Decoded::<Entry>(entry) =
                    vault.open(&key, &stored).map_err(|source| OpenError::value(path, named(&key), source))?;
                let follows = contents.last.as_ref().is_none_or(|last| last.index + 1 == index);
                if !follows || entry.index() != index {
                    return Err(OpenError::damaged(path, format!("entry {index} does not follow the previous entry")));
                }
                if let EntryPayload::Normal(batch) = &entry.payload
                    && apply_from.is_some_and(|from| index >= from)
                {
                    batch.take_txns().map_err(|source| OpenError::value(path, named(&key), source.into()))?;
                }
                first.get_or_insert(index);
                contents.sizes.push(size_of(&entry));
                contents.needs_renewal |= vault.would_renew(&stored);
                contents.last = Some(entry.log_id());
            }
            _ => return Err(OpenError::unknown_key(path, named(&key), &key, &stored)),
        }
    }
    let after_purged = contents.purged.as_ref().map_or(0, |purged| purged.index + 1);
    if let Some(first) = first
        && first != after_purged
    {
        return Err(OpenError::damaged(path, format!("entries from {after_purged} to {first} are missing")));
    }
    contents.first_index = after_purged;
    contents.last = contents.last.or(contents.purged);
    Ok(contents)
}

fn check_tail(db: &DB, path: &Path, contents: &Contents, mark: TailMark, vault: &Vault) -> Result<(), OpenError> {
    if barque_faults::bug(Bug::TornTail) {
        return Ok(());
    }
    let next = contents.last.as_ref().map_or(0, |last| last.index + 1);
    if next < mark.next_index {
        let lost = format!("entries from {next} to {} were synced and are gone", mark.next_index - 1);
        return Err(OpenError::damaged(path, lost));
    }
    if mark.next_index > contents.first_index {
        let key = entry_key(mark.next_index - 1);
        let stored = db.get(key).map_err(|error| OpenError::database(path, error))?;
        let stored = stored.ok_or_else(|| OpenError::damaged(path, "the last synced entry is gone"))?;
        let Decoded::<Entry>(entry) =
            vault.open(&key, &stored).map_err(|source| OpenError::value(path, named(&key), source))?;
        if term_of(&entry.log_id()) < mark.last_term {
            return Err(OpenError::damaged(path, "the last synced entry was replaced by an older one"));
        }
    }
    let votes = contents.vote.as_ref().map_or(0, |row| row.count);
    if votes < mark.votes {
        return Err(OpenError::damaged(path, "the last vote is gone"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use barque_raft_model::vault::KeyRing;

    use super::*;
    use crate::format::Format;

    /// Keeps out a log whose purged entries stay on the disk after a restart.
    #[test]
    fn a_log_is_compacted_again_once_it_is_checked() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(dir.path());
        for _ in 0..2 {
            drop(open(&paths, 1 << 20, true, &Vault::default(), None).expect("opened"));
        }
        let files = std::fs::read_dir(&paths.database).expect("listed").map(|item| item.expect("an item").path());
        let last = files.filter(|file| file.to_string_lossy().contains("OPTIONS-")).max().expect("recorded");
        assert!(std::fs::read_to_string(last).expect("read").contains("disable_auto_compactions=false"));
    }

    /// Keeps out a start that fails for want of room for a file that nobody reads.
    #[test]
    fn options_that_cannot_be_written_down_do_not_end_a_start() {
        let dir = tempfile::tempdir().expect("a directory");
        let (path, away) = (dir.path().join("log"), dir.path().join("away"));
        drop(open_database(&path, 1 << 20, Purpose::Create).expect("made"));
        let db = open_database(&path, 1 << 20, Purpose::Check).expect("opened");
        // No new file can be made, as on a full disk.
        std::fs::rename(&path, &away).expect("moved away");
        db.set_options(&[("disable_auto_compactions", "true")]).expect_err("no place for the file");
        resume_compactions(&db, &path).expect("resumed");
        std::fs::rename(&away, &path).expect("moved back");
        db.put(b"key", b"value").expect("writes go on");
    }

    #[test]
    fn entries_are_read_again_only_for_a_new_key() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(dir.path());
        let opened = |vault: &Vault| open(&paths, 1 << 20, true, vault, None).expect("opened");
        let plain = Vault::default();
        let entry = <Entry as RaftEntry>::new_blank(LogId::new_term_index(1, 0));
        opened(&plain).0.put(entry_key(0), plain.seal(&entry_key(0), &entry.to_repr())).expect("written");
        let keyed = Vault::new(&KeyRing::parse(&KeyRing::new_line()).expect("a key"));
        assert_eq!([&plain, &keyed, &keyed].map(|vault| opened(vault).2.needs_renewal), [false, true, false]);
    }
}
