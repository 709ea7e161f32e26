//! Spares a poller from reading files that have not changed: a `stat` is one system
//! call, and a read is five.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Polls that read after a change. Timestamps are coarse, so a write just after the
/// first read may leave the stamp as it was.
const READS_PER_CHANGE: u8 = 2;

/// Device, inode, size, and ctime in seconds and nanoseconds.
type Stamp = (u64, u64, u64, i64, i64);

fn stamp(path: &Path) -> Option<Stamp> {
    let file = path.metadata().ok()?;
    Some((file.dev(), file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
}

/// The metadata of some files at the last poll. Polls must be over a second apart.
pub(crate) struct Stamps {
    files: Vec<(PathBuf, Option<Stamp>)>,
    reads: u8,
}

impl Stamps {
    pub fn new(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        Self { files: paths.into_iter().map(|path| (path, None)).collect(), reads: 0 }
    }

    /// Whether the files must be read now. Follows symbolic links.
    pub fn may_have_changed(&mut self) -> bool {
        for (path, last) in &mut self.files {
            let now = stamp(path);
            if now.is_none() || now != *last {
                *last = now;
                self.reads = 0;
            }
        }
        self.reads = self.reads.saturating_add(1);
        self.reads <= READS_PER_CHANGE
    }

    /// Has the files read again, after a failure.
    pub fn invalidate(&mut self) {
        self.reads = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_twice_after_a_change_and_always_while_missing() {
        let directory = tempfile::tempdir().unwrap();
        let (path, next) = (directory.path().join("file"), directory.path().join("next"));
        let mut stamps = Stamps::new([path.clone()]);
        let polls = |stamps: &mut Stamps| (0..5).filter(|_| stamps.may_have_changed()).count();
        assert_eq!(polls(&mut stamps), 5);
        for text in ["a", "b"] {
            std::fs::write(&next, text).unwrap();
            std::fs::rename(&next, &path).unwrap();
            assert_eq!(polls(&mut stamps), 2);
        }
        assert_eq!(polls(&mut stamps), 0);
        stamps.invalidate();
        assert_eq!(polls(&mut stamps), 2);
    }
}
