//! When a master was last known to be in sync with a quorum. Time is an argument.

use std::time::Duration;

use tokio::time::Instant;

/// Failed reads say nothing about now once nobody has tried one for so long.
const READS_OUTDATED: Duration = Duration::from_secs(2);

/// Heartbeats alone prove too little: a follower may hear a leader that it cannot call, or apply nothing.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    heard: Option<Instant>,
    /// The start of the first read after the last successful one.
    trying_since: Option<Instant>,
    reads_in_flight: usize,
    read_ended: Option<Instant>,
}

impl Contact {
    /// A leader's message has arrived, or a quorum has acknowledged this leader's.
    pub fn hear(&mut self, at: Instant) {
        self.heard = self.heard.max(Some(at));
    }

    pub fn begin_read(&mut self, now: Instant) {
        self.trying_since = Some(self.failing_since(now).unwrap_or(now));
        self.reads_in_flight += 1;
    }

    pub fn end_read(&mut self, now: Instant, succeeded: bool) {
        self.reads_in_flight -= 1;
        self.read_ended = Some(now);
        if succeeded {
            self.trying_since = None;
            self.hear(now);
        }
    }

    pub fn silence(&self, now: Instant) -> Duration {
        self.heard.map_or(Duration::MAX, |at| now - at)
    }

    pub fn reads_failing(&self, now: Instant) -> Duration {
        self.failing_since(now).map_or(Duration::ZERO, |since| now - since)
    }

    fn failing_since(&self, now: Instant) -> Option<Instant> {
        let is_current = self.reads_in_flight > 0 || self.read_ended.is_some_and(|at| now - at < READS_OUTDATED);
        self.trying_since.filter(|_| is_current)
    }
}
