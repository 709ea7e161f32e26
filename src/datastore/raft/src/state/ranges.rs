//! Reads a whole database in ranges of keys, side by side. One reader alone
//! leaves the disk idle while it decodes, and all processors while it waits.

use std::path::Path;
use std::{iter, panic, thread};

use rocksdb::{DB, ReadOptions};

use crate::database::READ_BYTES;
use crate::error::OpenError;

/// Ranges at most. Each has a thread, and buffers for all files that reach into it.
const RANGES: usize = 4;

/// Shows every row to `take`, with what it has made of the earlier rows of the
/// same range, and gives that back for all ranges, in the order of the keys.
/// Nobody may write meanwhile.
pub(super) fn read<T: Default + Send>(
    db: &DB,
    path: &Path,
    take: impl Fn(&mut T, &[u8], &[u8]) -> Result<(), OpenError> + Sync,
) -> Result<Vec<T>, OpenError> {
    let files = db.live_files().map_err(|error| OpenError::database(path, error))?;
    // Files of level 0 have keys from everywhere.
    let starts = files.into_iter().filter(|file| file.level > 0).filter_map(|file| file.start_key);
    read_between(db, path, &cuts(starts.collect()), take)
}

/// Where to cut so that about as many files start in each range. A small
/// database is not cut.
fn cuts(mut starts: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    starts.sort_unstable();
    starts.dedup();
    let files = starts.len().div_ceil(RANGES).max(1);
    starts.into_iter().step_by(files).skip(1).collect()
}

fn read_between<T: Default + Send>(
    db: &DB,
    path: &Path,
    cuts: &[Vec<u8>],
    take: impl Fn(&mut T, &[u8], &[u8]) -> Result<(), OpenError> + Sync,
) -> Result<Vec<T>, OpenError> {
    let read_range = |from: &[u8], before: Option<&Vec<u8>>| -> Result<T, OpenError> {
        let mut options = ReadOptions::default();
        options.set_readahead_size(READ_BYTES);
        if let Some(before) = before {
            options.set_iterate_upper_bound(before.clone());
        }
        let (mut rows, mut made) = (db.raw_iterator_opt(options), T::default());
        rows.seek(from);
        while let Some((key, stored)) = rows.item() {
            take(&mut made, key, stored)?;
            rows.next();
        }
        // Damage ends the rows as their end does.
        rows.status().map_err(|error| OpenError::database(path, error))?;
        Ok(made)
    };
    let read_range = &read_range;
    thread::scope(|scope| {
        let mut readers = Vec::new();
        for (at, from) in cuts.iter().enumerate() {
            let reader = thread::Builder::new().name("state-reader".to_owned());
            let reader = reader.spawn_scoped(scope, move || read_range(from, cuts.get(at + 1)));
            readers.push(reader.map_err(|error| OpenError::io("start a reader of", path, error))?);
        }
        let others = readers.into_iter().map(|reader| reader.join().unwrap_or_else(|why| panic::resume_unwind(why)));
        iter::once(read_range(&[], cuts.first())).chain(others).collect()
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// A key of one byte for each letter.
    fn keys(letters: &str) -> Vec<Vec<u8>> {
        letters.bytes().map(|letter| vec![letter]).collect()
    }

    /// A database with these keys in one table.
    fn filled(path: &Path, letters: &str) -> DB {
        let db = DB::open_default(path).expect("opened");
        for key in keys(letters) {
            db.put(&key, &key).expect("written");
        }
        db.flush().expect("flushed");
        db
    }

    /// The keys of each range; `x` is refused.
    fn ranges(db: &DB, cuts: &str) -> Result<Vec<String>, OpenError> {
        read_between(db, db.path(), &keys(cuts), |seen: &mut String, key, _| {
            seen.push(char::from(key[0]));
            if key == b"x" { Err(OpenError::damaged(db.path(), "refused")) } else { Ok(()) }
        })
    }

    #[test]
    fn files_are_dealt_out_evenly() {
        for (starts, expected) in [("", ""), ("a", ""), ("bab", "b"), ("hgfedcba", "ceg"), ("abcdefghijk", "dgj")] {
            assert_eq!(cuts(keys(starts)), keys(expected), "{starts}");
        }
    }

    #[test]
    fn every_row_is_read_once_and_in_order() {
        let dir = tempfile::tempdir().expect("a directory");
        let db = filled(dir.path(), "bdfh");
        for (cuts, expected) in [("", "bdfh"), ("d", "b|dfh"), ("ceh", "b|d|f|h"), ("abz", "||bdfh|")] {
            assert_eq!(ranges(&db, cuts).expect("intact").join("|"), expected);
        }
    }

    #[test]
    fn what_one_reader_refuses_fails_all() {
        let dir = tempfile::tempdir().expect("a directory");
        let db = filled(dir.path(), "axz");
        for cuts in ["y", "by", "b"] {
            assert!(ranges(&db, cuts).is_err(), "{cuts}");
        }
    }

    #[test]
    fn a_damaged_table_is_not_taken_for_the_end() {
        let dir = tempfile::tempdir().expect("a directory");
        let db = filled(dir.path(), "bdfh");
        let table = dir.path().join(db.live_files().expect("listed")[0].name.trim_start_matches('/'));
        let mut bytes = fs::read(&table).expect("read");
        bytes[0] ^= 1;
        fs::write(&table, bytes).expect("written");
        assert!(ranges(&db, "d").expect_err("damaged").is_damage());
    }
}
