//! Whether damage to a table of the Raft log touches any entry that is still in use.
//!
//! A purge deletes a range of keys, whose blocks stay in their table until a compaction. A master
//! that checks its log skips those blocks, but its readahead fetches them from the disk.

use std::io;

use rocksdb::{DB, IteratorMode, Options};

use super::volume::Volume;

const DIRECTORY: &str = "/log/";

/// Whether `path` is a table of the log, and RocksDB still reads every record there with a valid checksum.
pub fn is_harmless(volume: &Volume, path: &str) -> io::Result<bool> {
    if !(path.starts_with(DIRECTORY) && path.ends_with(".sst")) {
        return Ok(false);
    }
    let copy = tempfile::tempdir()?;
    for (path, number) in volume.paths() {
        if let (Some(name), Some(file)) = (path.strip_prefix(DIRECTORY), volume.file(number)) {
            std::fs::write(copy.path().join(name), &file.content[..])?;
        }
    }
    let log = DB::open_for_read_only(&Options::default(), copy.path(), false);
    Ok(log.is_ok_and(|log| log.iterator(IteratorMode::Start).all(|record| record.is_ok())))
}

#[cfg(test)]
mod tests {
    use rocksdb::{DBCompressionType, WriteBatch};

    use super::*;
    use crate::disk::volume::ROOT;

    /// A log with one table of 1000 entries, of which the first 500 are purged.
    fn half_purged_log() -> Volume {
        let directory = tempfile::tempdir().unwrap();
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_compression_type(DBCompressionType::None);
        let log = DB::open(&options, directory.path()).unwrap();
        for index in 0..1000_u64 {
            log.put(index.to_be_bytes(), [7; 1000]).unwrap();
        }
        log.flush().unwrap();
        let mut purge = WriteBatch::default();
        purge.delete_range(0_u64.to_be_bytes(), 500_u64.to_be_bytes());
        log.write(purge).unwrap();
        drop(log);

        let mut volume = Volume::new(1 << 30);
        let parent = volume.create(ROOT, "log".as_ref(), true).unwrap();
        for file in std::fs::read_dir(directory.path()).unwrap().map(Result::unwrap) {
            let number = volume.create(parent, &file.file_name(), false).unwrap();
            volume.write(number, 0, &std::fs::read(file.path()).unwrap()).unwrap();
        }
        volume
    }

    #[test]
    fn only_damage_to_purged_entries_is_harmless() {
        let log = half_purged_log();
        let (path, number) = log.paths().into_iter().find(|(path, _)| path.ends_with(".sst")).unwrap();
        let damaged_at = |at| {
            let mut log = log.clone();
            log.flip(number, at, 3);
            log
        };
        assert!(is_harmless(&damaged_at(250_000), &path).unwrap());
        assert!(!is_harmless(&damaged_at(750_000), &path).unwrap());
        assert!(!is_harmless(&log, "/state/000012.sst").unwrap(), "the log says nothing about the state");
    }
}
