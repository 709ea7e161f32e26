//! The requests of a replication stream that have no response yet, and how long the next response may take.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;

/// A peer that acknowledges nothing for that long, though its connection lives, is asked
/// again: its disk may be full or hung. An entry may wait for two slow syncs.
const STALLED: Duration = Duration::from_secs(15);
/// A request gets the time that its bytes need at this rate on top. Sending it again would only start over.
const MIN_BYTES_PER_SECOND: u32 = 32 << 10;

/// Their sizes in bytes, the oldest first. Flow control and the log bound their number.
#[derive(Default)]
pub(crate) struct Backlog(Mutex<VecDeque<usize>>);

impl Backlog {
    pub fn sent(&self, bytes: usize) {
        self.0.lock().push_back(bytes);
    }

    pub fn acknowledged(&self) {
        self.0.lock().pop_front();
    }

    /// `None` if no response is due.
    pub fn timeout(&self) -> Option<Duration> {
        let bytes = *self.0.lock().front()?;
        Some(STALLED + Duration::from_secs(bytes as u64) / MIN_BYTES_PER_SECOND)
    }

    /// How often to look whether one has become due.
    pub const IDLE: Duration = STALLED;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps out a large entry that is sent again and again, because a thin link needs longer than the timeout.
    #[test]
    fn the_oldest_request_gets_the_time_that_its_bytes_need() {
        let backlog = Backlog::default();
        assert_eq!(backlog.timeout(), None);
        backlog.sent(0);
        backlog.sent(8 << 20);
        assert_eq!(backlog.timeout(), Some(Duration::from_secs(15)));
        backlog.acknowledged();
        assert_eq!(backlog.timeout(), Some(Duration::from_secs(15 + 256)));
        backlog.acknowledged();
        assert_eq!(backlog.timeout(), None);
    }
}
