//! Reads a data directory without writing to it, before it is opened.
//!
//! Opening changes files: RocksDB rewrites its own, old snapshots are removed, values
//! are re-encrypted. Data in a format that this version cannot decode must be refused
//! before any of that, so that the version that wrote it finds it as it was.
//!
//! No lock is held here, so all other failures are left for the real open to find:
//! what looks corrupt may be a database that another process is writing.

use rocksdb::DB;
use tracing::debug;

use crate::error::OpenError;
use crate::log::db::{self as log_db, Contents, Paths};
use crate::log::tail::Tail;
use crate::options::Options;
use crate::recovery::rejoin;
use crate::state::db::{self as state_db, Loaded};

/// What a database held, kept so that a start reads it only once.
pub(crate) struct Scan<T> {
    sequence: u64,
    contents: T,
}

impl<T> Scan<T> {
    pub fn new(db: &DB, contents: T) -> Self {
        Self { sequence: db.latest_sequence_number(), contents }
    }

    /// The contents, unless the database has been written since.
    pub fn if_current(self, db: &DB) -> Option<T> {
        (self.sequence == db.latest_sequence_number()).then_some(self.contents)
    }
}

/// The scans of those databases that could be read.
pub(crate) struct Preflight {
    pub log: Option<Scan<Contents>>,
    pub state: Option<Scan<Loaded>>,
}

/// Fails only for data that is intact and cannot be decoded.
pub(crate) fn run(options: &Options) -> Result<Preflight, OpenError> {
    let (dir, buffer_bytes) = (&options.data_dir, options.bounds.write_buffer_bytes);
    let paths = Paths::new(dir);
    decodable(rejoin::noted(dir))?;
    decodable(Tail::open(&paths.tail))?;
    // A crash may have interrupted the installation of a snapshot.
    let state_path = dir.join(if dir.join("state").exists() { "state" } else { "state.new" });
    let state = decodable(state_db::scan(&state_path, buffer_bytes, &options.vault))?;
    let applied = state.as_ref().and_then(|scan| scan.contents.meta.applied);
    let apply_from = (!options.witness).then(|| applied.map_or(0, |id| id.index + 1));
    let log = decodable(log_db::scan(&paths.database, buffer_bytes, &options.vault, apply_from))?;
    Ok(Preflight { log, state })
}

fn decodable<T>(result: Result<T, OpenError>) -> Result<Option<T>, OpenError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.is_unknown_format() => Err(error),
        Err(error) => {
            debug!(%error, "the format check skipped unreadable data");
            Ok(None)
        }
    }
}

#[cfg(test)]
mod tests {
    use barque_raft_model::envelope::seal;
    use barque_raft_model::vault::Vault;

    use super::*;
    use crate::format::Format;
    use crate::log::db::{COMMITTED_KEY, Purpose};
    use crate::types::LogId;

    #[test]
    fn a_scan_is_reused_only_if_nothing_was_written_since() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let open = |purpose| log_db::open_database(&path, 1 << 20, purpose).unwrap();
        let id = LogId::new_term_index(1, 2);
        open(Purpose::Create).put(COMMITTED_KEY, seal(COMMITTED_KEY, &id.to_repr())).unwrap();
        let [first, second] = [(); 2].map(|()| log_db::scan(&path, 1 << 20, &Vault::default(), None).unwrap());
        let db = open(Purpose::Check);
        assert_eq!(first.if_current(&db).unwrap().committed, Some(id));
        db.delete(COMMITTED_KEY).unwrap();
        assert!(second.if_current(&db).is_none());
    }
}
