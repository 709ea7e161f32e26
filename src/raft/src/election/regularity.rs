//! Whether the leader's messages have been regular enough for a short silence to mean
//! that it has failed. Overloaded machines and lossy links show in smaller delays first.

use std::time::Duration;

use tokio::time::Instant;

use crate::types::Vote;

/// How long a start, or one delay, rules out early elections.
const PENALTY: Duration = Duration::from_secs(10);
/// Penalties add up to no more than this.
const MAX_PENALTY: Duration = Duration::from_mins(1);
/// The same for a new leader, which is busy starting its controllers.
const NEW_LEADER_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Regularity {
    /// The last message of a leader.
    last: Option<(Vote, Instant)>,
    regular_from: Instant,
}

impl Regularity {
    pub fn new(now: Instant) -> Self {
        Self { last: None, regular_from: now + PENALTY }
    }

    /// Records a message of the leader. The gap between two leaders is no delay.
    pub fn note_message(&mut self, now: Instant, leader: Vote, heartbeat: Duration) {
        match self.last.replace((leader, now)) {
            Some((previous, at)) if previous == leader => self.note_event(now, at + heartbeat, heartbeat),
            _ => self.regular_from = self.regular_from.max(now + NEW_LEADER_GRACE),
        }
    }

    /// Records a message or a local timer. It is delayed if over a heartbeat interval late.
    pub fn note_event(&mut self, now: Instant, expected: Instant, heartbeat: Duration) {
        if now > expected + heartbeat {
            self.regular_from = (self.regular_from.max(now) + PENALTY).min(now + MAX_PENALTY);
        }
    }

    /// Judged at the leader's last message, so that no penalty ends during a silence.
    pub fn is_regular(&self, leader: Option<Vote>) -> bool {
        self.last.is_some_and(|(vote, at)| Some(vote) == leader && at >= self.regular_from)
    }
}
