//! What the log's database and the state's have in common: both are written all
//! the time, and hardly read while a replica runs.

use std::path::Path;

use rocksdb::{DB, Env, LogLevel, Options};

use crate::disk::writes_directly;
use crate::error::OpenError;

/// Size at which RocksDB begins a new manifest.
const MANIFEST_BYTES: usize = 1 << 20;
/// Read from a file at once when a whole database is read, at a start.
pub(crate) const READ_BYTES: usize = 1 << 20;
/// Written to a file at once; a compaction reads twice as much ahead. A sync of the
/// log waits behind a piece of every table under way: with RocksDB's megabytes the p99
/// of a busy store's writes was 1.4 to 1.8 times as long. With half of this,
/// compactions fell behind.
const PIECE_BYTES: usize = 256 << 10;
/// Format of RocksDB's tables. RocksDB reports a later one as corruption, so a new
/// default must not reach a master that is downgraded, or a peer in a snapshot.
pub(crate) const TABLE_FORMAT: i32 = 7;
/// Log and state.
const DATABASES: i32 = 2;

/// Opens a database without changing or locking any of its files.
pub(crate) fn open_read_only(options: &Options, path: &Path) -> Result<DB, OpenError> {
    let failed = |error| OpenError::database(path, error);
    let db = DB::open_for_read_only(options, path, false).map_err(failed)?;
    // RocksDB refuses these only when it opens for writing.
    let families = DB::list_cf(options, path).map_err(failed)?;
    if families.len() > 1 {
        return Err(OpenError::undecodable(path, "the database", format!("it has the column families {families:?}")));
    }
    Ok(db)
}

/// The options that both begin with.
pub(crate) fn options(path: &Path, write_buffer_bytes: usize) -> Options {
    let mut options = Options::default();
    options.set_paranoid_checks(true);
    // Hardly a block is read twice, so the kernel need not find memory for copies.
    let directly = writes_directly(path);
    options.set_use_direct_io_for_flush_and_compaction(directly);
    options.set_use_direct_reads(directly);
    options.set_writable_file_max_buffer_size(PIECE_BYTES as u64);
    options.set_compaction_readahead_size(2 * PIECE_BYTES);
    options.set_write_buffer_size(write_buffer_bytes);
    // A flush and a compaction at a time. Their threads are the whole process's: with
    // one to flush both databases in small pieces, writes stalled for a second.
    options.set_max_background_jobs(2);
    let mut process = Env::new().expect("RocksDB's default environment is always there");
    process.set_high_priority_background_threads(DATABASES);
    process.set_low_priority_background_threads(DATABASES);
    // Many files may lie beside each other before they are written once more, as
    // one. Most entries of the log are gone by then.
    options.set_level_zero_file_num_compaction_trigger(16);
    options.set_level_zero_slowdown_writes_trigger(40);
    options.set_level_zero_stop_writes_trigger(64);
    // Left alone, RocksDB's messages grow until a restart, and the manifest, which is
    // read at every start and sent with every snapshot, to a gigabyte.
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    // Not a limit on the file's size: RocksDB crashes when it cannot begin the next.
    options.set_log_level(LogLevel::Warn);
    options.set_stats_dump_period_sec(0);
    options.set_keep_log_file_num(2);
    options
}
