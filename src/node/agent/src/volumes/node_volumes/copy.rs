//! The copy of a volume on the target of a move, or of an import.
//!
//! It is written beside its final place, and renamed once it is verified. A receipt, written
//! before that, says which move and attempt made it. A directory without the receipt of
//! this move is never replaced or deleted.
//!
//! All functions block.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::{quota, receipt_of, remove, remove_directory, sibling, sync_parent};
use crate::volumes::node_local;

/// The end of the name of a copy that is being written.
pub(super) const PARTIAL: &str = "partial";

/// One attempt of a move, on its target.
#[derive(Clone)]
pub(crate) struct Target {
    pub data_dir: PathBuf,
    /// The volume's final place.
    pub path: PathBuf,
    pub limit: Option<u64>,
    pub move_id: String,
    pub attempt: u64,
}

/// Fails if something is at a volume's place.
pub(super) fn check_vacant(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(_) => Err(io::Error::other(format!("{} already exists; rename or delete it", path.display()))),
    }
}

impl Target {
    /// Where the copy is written.
    pub fn staging(&self) -> PathBuf {
        sibling(&self.path, PARTIAL)
    }

    /// The attempt of this move that has put a copy in place.
    fn placed_attempt(&self) -> Option<u64> {
        let receipt = fs::read_to_string(receipt_of(&self.path)).ok()?;
        let (move_id, attempt) = receipt.trim_end().rsplit_once(' ')?;
        attempt.parse().ok().filter(|_| move_id == self.move_id)
    }

    /// Removes what earlier attempts have left, and creates the empty staging directory.
    pub fn begin(&self) -> io::Result<()> {
        match self.placed_attempt() {
            Some(placed) if placed < self.attempt => remove(&self.data_dir, &self.path)?,
            Some(_) => return Err(io::Error::other("another command has copied the volume meanwhile")),
            None => check_vacant(&self.path)?,
        }
        self.remove_staging()?;
        fs::create_dir(self.staging())?;
        // The limit follows in `commit`, so that a volume that exceeds it can still be moved.
        if self.limit.is_some() { quota::join_project(&self.staging()) } else { Ok(()) }
    }

    /// Puts the synced and verified copy in place.
    pub fn commit(&self) -> io::Result<()> {
        if let Some(limit) = self.limit {
            quota::enforce(&self.staging(), limit)?;
        }
        check_vacant(&self.path)?;
        let receipt = format!("{} {}\n", self.move_id, self.attempt);
        barque_process::files::write(&receipt_of(&self.path), receipt.as_bytes()).map_err(|error| error.source)?;
        fs::rename(self.staging(), &self.path)?;
        sync_parent(&self.path)?;
        node_local::write_record(&self.data_dir, &self.path)
    }

    pub fn remove_staging(&self) -> io::Result<()> {
        remove_directory(&self.staging())
    }

    /// Removes all that this move has copied.
    pub fn discard(&self) -> io::Result<()> {
        self.remove_staging()?;
        if self.placed_attempt().is_some() { remove(&self.data_dir, &self.path) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(data_dir: &Path, move_id: &str, attempt: u64) -> Target {
        let path = data_dir.join("volumes/pvc-1");
        fs::create_dir_all(data_dir.join("volumes")).unwrap();
        Target { data_dir: data_dir.to_owned(), path, limit: None, move_id: move_id.to_owned(), attempt }
    }

    fn copy(target: &Target, rows: &str) -> io::Result<()> {
        target.begin()?;
        fs::write(target.staging().join("rows"), rows)?;
        target.commit()
    }

    #[test]
    fn only_a_later_attempt_of_the_same_move_replaces_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let of = |move_id: &str, attempt: u64| target(dir.path(), move_id, attempt);
        of("a", 1).begin().unwrap();
        copy(&of("a", 2), "old").unwrap();
        copy(&of("a", 3), "new").unwrap();
        for stale in [of("a", 2), of("a", 3), of("b", 9)] {
            assert!(copy(&stale, "stale").is_err());
        }
        of("b", 9).discard().unwrap();
        assert_eq!(fs::read_to_string(of("a", 3).path.join("rows")).unwrap(), "new");
        of("a", 4).discard().unwrap();
        assert_eq!(fs::read_dir(dir.path().join("volumes")).unwrap().count(), 0);
    }

    #[test]
    fn an_empty_copy_is_not_taken_for_a_lost_volume() {
        let dir = tempfile::tempdir().unwrap();
        let target = target(dir.path(), "a", 1);
        target.begin().unwrap();
        target.commit().unwrap();
        node_local::ensure(dir.path(), &target.path, false).unwrap();
    }
}
