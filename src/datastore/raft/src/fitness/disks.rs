//! Whether a slow disk is one master's fault or everyone's. No I/O.
//!
//! When shared storage slows down, one master notices first, and when it recovers, one notices last. So another
//! disk counts as faster only if it has synced since the slow write began, and had no slow sync lately.

use std::time::Duration;

use crate::measure::Measured;

/// The longest that a fit master takes for a write to its log while a quorum is faster.
pub(crate) const MAX_WRITE: Duration = Duration::from_secs(3);
/// The same whatever the others take.
pub(crate) const HUNG_WRITE: Duration = Duration::from_secs(10);
/// A disk is faster only by this factor.
const FASTER: u32 = 3;
/// A shared fault may reach the masters this far apart.
const ONSET: Duration = Duration::from_millis(500);

/// What another voter has reported.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerDisk {
    /// The longest of its recent syncs and its write in progress.
    pub peak: Duration,
    /// Time since its last known sync ended.
    pub synced_ago: Duration,
}

/// This master's disk, and those of the other voters that respond.
#[derive(Debug)]
pub(crate) struct Disks {
    pub writing_for: Duration,
    pub sync: Measured,
    pub peers: Vec<PeerDisk>,
    /// The size of a majority.
    pub quorum: usize,
}

impl Disks {
    /// The last sync counts: a disk on which each write is slow is no better between two of them.
    pub fn write_time(&self) -> Duration {
        self.writing_for.max(self.sync.last)
    }

    pub fn is_slower_than(&self, peer: PeerDisk) -> bool {
        peer.peak <= self.write_time() / FASTER
    }

    /// Whether writes here take over `limit`, and a quorum without this master is known to be faster.
    pub fn is_outlier(&self, limit: Duration) -> bool {
        let own = self.write_time();
        let slow_for = if self.sync.last > limit { self.sync.last + self.sync.age } else { self.writing_for };
        let is_faster =
            |peer: &&PeerDisk| self.is_slower_than(**peer) && peer.synced_ago < slow_for.saturating_sub(ONSET);
        own > limit && self.peers.iter().filter(is_faster).count() >= self.quorum
    }

    /// Whether its disk makes this master unfit.
    pub fn is_stalled(&self) -> bool {
        self.write_time() > HUNG_WRITE || self.is_outlier(MAX_WRITE)
    }

    /// Whether an election would wait for a sync of over `limit`.
    pub fn is_quorum_slow(&self, limit: Duration) -> bool {
        let mut times: Vec<Duration> = self.peers.iter().map(|peer| peer.peak).chain([self.write_time()]).collect();
        times.sort_unstable();
        times.iter().take(self.quorum).any(|time| *time > limit)
    }
}

#[cfg(test)]
#[path = "disks_tests.rs"]
mod tests;
