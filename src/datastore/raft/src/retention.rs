//! How long a leader keeps its log for peers that are behind: until it has
//! outgrown its bound, and no longer.
//!
//! Raft purges the log after each snapshot, and waits with that for every peer
//! that is being sent entries, but for none that is being sent a snapshot. Left
//! at that, a peer whose snapshot takes a while finds the entries after it gone,
//! again and again; and one that is always behind lets the log fill the disk.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use crate::types::LogId;

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct Retention {
    /// Snapshots on their way to peers.
    transfers: AtomicUsize,
    /// The log has to get shorter in spite of them.
    is_pressed: AtomicBool,
    /// A snapshot was put off. Raft asks again only when the next one is due.
    is_owed: AtomicBool,
    /// Peers that have fewer entries are not waited for.
    least_entries: AtomicU64,
}

/// Puts new snapshots off, until it is dropped.
pub(crate) struct Transfer<'a>(&'a Retention);

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        self.0.transfers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Retention {
    /// To be held while a snapshot is sent.
    pub fn transfer(&self) -> Transfer<'_> {
        self.transfers.fetch_add(1, Ordering::Relaxed);
        Transfer(self)
    }

    /// Says whether the log has to get shorter, whoever needs it.
    pub fn press(&self, is_pressed: bool) {
        self.is_pressed.store(is_pressed, Ordering::Relaxed);
    }

    fn holds_back(&self) -> bool {
        self.transfers.load(Ordering::Relaxed) > 0 && !self.is_pressed.load(Ordering::Relaxed)
    }

    /// Whether a snapshot that is due is made now.
    pub fn grants_snapshot(&self) -> bool {
        let holds_back = self.holds_back();
        self.is_owed.store(holds_back, Ordering::Relaxed);
        !holds_back
    }

    /// Whether a snapshot that was put off would be granted now.
    pub fn owes_snapshot(&self) -> bool {
        self.is_owed.load(Ordering::Relaxed) && !self.holds_back()
    }

    /// Stops waiting for peers that lack an entry; with `None` all are waited for.
    pub fn give_up_without(&self, entry: Option<LogId>) {
        self.least_entries.store(entry.map_or(0, |entry| entry.index + 1), Ordering::Relaxed);
    }

    /// Whether the log is kept for a peer that has it up to an entry.
    pub fn waits_for(&self, stored: Option<LogId>) -> bool {
        stored.map_or(0, |last| last.index + 1) >= self.least_entries.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_wait_for_the_last_transfer_unless_the_log_presses() {
        let retention = Retention::default();
        let (one, other) = (retention.transfer(), retention.transfer());
        drop(one);
        assert!(!retention.grants_snapshot() && !retention.owes_snapshot());
        retention.press(true);
        assert!(retention.owes_snapshot() && retention.grants_snapshot());
        assert!(!retention.owes_snapshot(), "it has been made");
        retention.press(false);
        assert!(!retention.grants_snapshot());
        drop(other);
        assert!(retention.owes_snapshot() && retention.grants_snapshot());
    }
}
