//! The free space that the databases need to live.
//!
//! Below the reserve, writes that add data are refused while deletes go on.
//! Below a quarter of it a ballast file is given back, so that deletes and
//! compaction have room to make room. Below an eighth nothing is written any
//! more: this replica stops acknowledging and waits, without failing, until
//! there is room again. Only elections may use half of what is left then, and
//! votes all of it. Another program may take every byte that is given back, so the
//! end of the ballast is kept for elections, and released just before each write.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use nix::fcntl::{OFlag, posix_fallocate};
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;
use tracing::{error, info, warn};

/// A smaller reserve, in bytes, needs no ballast.
const MIN_RESERVE: u64 = 4 << 10;

/// This fraction of the reserve stays in the ballast for elections.
const ELECTION_DIVISOR: u64 = 16;
/// Released on top of an election's write, for framing and partly filled blocks.
const ELECTION_SLACK_BYTES: u64 = 16 << 10;

/// Free and total space of a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Available to this process.
    pub free: u64,
    /// Size of the file system.
    pub total: u64,
}

/// Asks for the space of the file system that holds a path.
pub type SpaceProbe = Arc<dyn Fn(&Path) -> io::Result<Space> + Send + Sync>;

/// The file system's own answer.
#[must_use]
pub fn system_probe() -> SpaceProbe {
    Arc::new(|path| {
        let stat = statvfs(path)?;
        let unit = stat.fragment_size();
        Ok(Space { free: stat.blocks_available() * unit, total: stat.blocks() * unit })
    })
}

/// Whether the file system of a database lets files be written past the page
/// cache. Tables are hardly ever read, and making room for them there, to write
/// them out all at once, cost a busy replica a quarter of its rate.
pub(crate) fn writes_directly(database: &Path) -> bool {
    // A file without a name leaves nothing behind.
    let flags = (OFlag::O_TMPFILE | OFlag::O_DIRECT).bits();
    database.parent().is_some_and(|dir| File::options().write(true).custom_flags(flags).open(dir).is_ok())
}

/// See the module's documentation.
pub struct DiskGuard {
    dir: PathBuf,
    wanted_reserve: u64,
    probe: SpaceProbe,
    free: AtomicU64,
    total: AtomicU64,
    reserve: AtomicU64,
    low: AtomicBool,
    /// A write failed for lack of space since the last probe that saw room.
    failed: AtomicBool,
    /// Length of the ballast file, in bytes.
    ballast: Mutex<u64>,
}

impl DiskGuard {
    /// Watches the file system of a directory.
    pub fn new(dir: &Path, wanted_reserve: u64, probe: SpaceProbe) -> Self {
        let guard = Self {
            dir: dir.into(),
            wanted_reserve,
            probe,
            free: AtomicU64::new(u64::MAX),
            total: AtomicU64::new(0),
            reserve: AtomicU64::new(wanted_reserve),
            low: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            ballast: Mutex::new(ballast_bytes(dir)),
        };
        guard.check();
        guard
    }

    /// Looks at the disk, and gives back or takes the ballast accordingly.
    pub fn check(&self) {
        let space = match (self.probe)(&self.dir) {
            Ok(space) => space,
            Err(error) => {
                error!(%error, dir = %self.dir.display(), "cannot read free disk space");
                return;
            }
        };
        let reserve = self.wanted_reserve.min(space.total / 8).max(1);
        self.reserve.store(reserve, Ordering::Relaxed);
        self.free.store(space.free, Ordering::Relaxed);
        self.total.store(space.total, Ordering::Relaxed);
        let was_low = self.low.load(Ordering::Relaxed);
        let for_elections = reserve / ELECTION_DIVISOR;
        let mut ballast = self.ballast.lock();
        let is_held = *ballast > for_elections;
        // Ballasts that were given back (masters may share a file system) look
        // like room and are not: they must fit in again first.
        let owed = if is_held { 0 } else { reserve.saturating_mul(2) };
        let is_low = if was_low {
            space.free < reserve.saturating_add(reserve / 4).saturating_add(owed)
        } else {
            space.free < reserve || self.failed.load(Ordering::Relaxed)
        };
        if !is_low {
            self.failed.store(false, Ordering::Relaxed);
        }
        if was_low != is_low {
            self.low.store(is_low, Ordering::Relaxed);
            if is_low {
                warn!(free = space.free, reserve, "the disk is full: only deletes are accepted");
            } else {
                info!(free = space.free, reserve, "disk space is available; accepting writes");
            }
        }
        if is_held && (space.free < reserve / 4 || self.failed.load(Ordering::Relaxed)) {
            match shorten_ballast(&self.dir, for_elections) {
                Ok(()) => *ballast = for_elections,
                Err(error) => error!(%error, "cannot release the disk reserve"),
            }
        } else if !is_held && reserve >= MIN_RESERVE && space.free > reserve.saturating_mul(2) {
            match take_ballast(&self.dir, *ballast, reserve / 2) {
                Ok(()) => *ballast = reserve / 2,
                Err(error) => warn!(%error, "cannot allocate the disk reserve"),
            }
        }
    }

    /// A write failed for lack of space.
    pub fn write_failed(&self) {
        self.failed.store(true, Ordering::Relaxed);
        self.check();
    }

    /// Whether writes that add data are refused.
    #[must_use]
    pub fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// Whether nothing at all is to be written.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.free.load(Ordering::Relaxed) < self.reserve.load(Ordering::Relaxed) / 8
    }

    /// Whether an exhausted disk has so many bytes left for an election.
    #[must_use]
    pub fn can_spare(&self, bytes: u64) -> bool {
        let kept = self.reserve.load(Ordering::Relaxed) / 16;
        self.free.load(Ordering::Relaxed) >= kept.saturating_add(bytes)
    }

    /// Finds room for an election's write of so many bytes, from the ballast if
    /// need be. Returns whether there is room.
    pub(crate) fn make_room_for_election(&self, bytes: u64) -> bool {
        if !self.is_exhausted() || self.can_spare(bytes) {
            return true;
        }
        let mut ballast = self.ballast.lock();
        let Some(rest) = ballast.checked_sub(bytes + ELECTION_SLACK_BYTES) else { return false };
        if let Err(error) = shorten_ballast(&self.dir, rest) {
            error!(%error, "cannot release disk space for an election");
            return false;
        }
        *ballast = rest;
        true
    }

    /// Free space as a percentage of the reserve.
    pub(crate) fn reserve_left_percent(&self) -> u64 {
        self.free.load(Ordering::Relaxed).saturating_mul(100) / self.reserve.load(Ordering::Relaxed).max(1)
    }

    /// The space as it was last looked at.
    #[must_use]
    pub fn space(&self) -> Space {
        Space { free: self.free.load(Ordering::Relaxed), total: self.total.load(Ordering::Relaxed) }
    }

    /// What to tell a client.
    #[must_use]
    pub fn message(&self) -> String {
        let free = self.free.load(Ordering::Relaxed) >> 20;
        let reserve = self.reserve.load(Ordering::Relaxed) >> 20;
        format!("{free} MiB free in {}, {reserve} MiB are reserved", self.dir.display())
    }
}

fn ballast_path(dir: &Path) -> PathBuf {
    dir.join("reserve")
}

fn ballast_bytes(dir: &Path) -> u64 {
    fs::metadata(ballast_path(dir)).map_or(0, |file| file.len())
}

fn shorten_ballast(dir: &Path, bytes: u64) -> io::Result<()> {
    File::options().write(true).open(ballast_path(dir))?.set_len(bytes)
}

fn take_ballast(dir: &Path, held: u64, bytes: u64) -> io::Result<()> {
    let file = File::options().write(true).create(true).truncate(false).open(ballast_path(dir))?;
    let length = i64::try_from(bytes).map_err(io::Error::other)?;
    posix_fallocate(&file, 0, length).map_err(|error| {
        let _ = file.set_len(held);
        io::Error::from(error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ballast_is_given_back_when_it_matters_and_taken_again_later() {
        let dir = tempfile::tempdir().expect("a directory");
        let free = Arc::new(AtomicU64::new(100 << 20));
        let probe: SpaceProbe = {
            let free = Arc::clone(&free);
            Arc::new(move |_| Ok(Space { free: free.load(Ordering::Relaxed), total: 1 << 30 }))
        };
        let guard = DiskGuard::new(dir.path(), 1 << 20, probe);
        assert!(!guard.is_low() && ballast_bytes(dir.path()) == 512 << 10);
        free.store(900 << 10, Ordering::Relaxed);
        guard.check();
        assert!(guard.is_low() && !guard.is_exhausted() && ballast_bytes(dir.path()) == 512 << 10);
        free.store(100 << 10, Ordering::Relaxed);
        guard.check();
        assert!(guard.is_low() && guard.is_exhausted() && ballast_bytes(dir.path()) == 64 << 10);
        assert!(guard.can_spare(30 << 10) && !guard.can_spare(40 << 10), "some of it stays for votes");
        assert!(guard.make_room_for_election(40 << 10) && ballast_bytes(dir.path()) == 8 << 10);
        assert!(!guard.make_room_for_election(40 << 10), "the ballast is used up");
        free.store(1100 << 10, Ordering::Relaxed);
        guard.check();
        assert!(guard.is_low(), "recovery needs some more room than the reserve");
        free.store(100 << 20, Ordering::Relaxed);
        guard.check();
        assert!(!guard.is_low() && ballast_bytes(dir.path()) == 512 << 10);
    }

    #[test]
    fn a_small_file_system_gets_a_small_reserve() {
        let dir = tempfile::tempdir().expect("a directory");
        let probe: SpaceProbe = Arc::new(|_| Ok(Space { free: 3 << 20, total: 16 << 20 }));
        assert!(!DiskGuard::new(dir.path(), 64 << 20, probe).is_low());
    }
}
