//! Whether the leader's messages have been regular enough for a short silence to mean
//! that it has failed. Overloaded machines and lossy links show in smaller delays first.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::types::Vote;

/// How long a start, or one delay, rules out early elections.
const PENALTY: Duration = Duration::from_secs(10);
/// Penalties add up to no more than this.
const MAX_PENALTY: Duration = Duration::from_mins(1);
/// The same for a new leader, which is busy starting its controllers.
const NEW_LEADER_GRACE: Duration = Duration::from_secs(1);
/// This many late messages within [`LOSS_WINDOW`] mean packet loss. 20% loss causes about twenty.
const LOSS_DELAYS: usize = 5;
const LOSS_WINDOW: Duration = Duration::from_secs(10);
/// Longer gaps are outages, or the pauses by which a leader without a quorum lets its
/// followers elect another. They must not lengthen the lease.
const MAX_LOSS_GAP: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Regularity {
    /// The last message of a leader.
    last: Option<(Vote, Instant)>,
    regular_from: Instant,
    /// When the last late messages of that leader came, oldest first.
    delays: VecDeque<Instant>,
}

impl Regularity {
    pub fn new(now: Instant) -> Self {
        Self { last: None, regular_from: now + PENALTY, delays: VecDeque::new() }
    }

    /// Records a message of the leader. The gap between two leaders is no delay.
    pub fn note_message(&mut self, now: Instant, leader: Vote, heartbeat: Duration) {
        match self.last.replace((leader, now)) {
            Some((previous, at)) if previous == leader => {
                self.note_event(now, at + heartbeat, heartbeat);
                if now > at + heartbeat * 2 && now < at + MAX_LOSS_GAP {
                    if self.delays.len() == LOSS_DELAYS {
                        self.delays.pop_front();
                    }
                    self.delays.push_back(now);
                }
            }
            _ => {
                self.regular_from = self.regular_from.max(now + NEW_LEADER_GRACE);
                self.delays.clear();
            }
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

    /// Whether the leader's messages are late again and again. Judged like [`Self::is_regular`].
    pub fn is_lossy(&self, leader: Option<Vote>) -> bool {
        let oldest = self.delays.front().filter(|_| self.delays.len() == LOSS_DELAYS);
        self.last.zip(oldest).is_some_and(|((vote, at), oldest)| Some(vote) == leader && at < *oldest + LOSS_WINDOW)
    }
}
