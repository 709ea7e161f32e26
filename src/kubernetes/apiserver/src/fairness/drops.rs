//! What a level has not worked on, and when clients may ask again: the more is
//! dropped, the later. Pure: told in which second it is.
//!
//! Rules: upstream's `DroppedRequestsTracker`.

use std::collections::VecDeque;

/// Longest time after which clients may ask again, in seconds.
const MAX_RETRY_SECONDS: u32 = 32;
/// So many dropped requests for each second of that time make it longer.
const TOO_MANY: u64 = 3;

/// Why a request is not worked on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dropped {
    /// There was no place to wait.
    Rejected,
    /// Waiting took too long.
    TimedOut,
    /// The client went away while it waited.
    Cancelled,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Drops {
    /// By reason, in the order of [`Dropped`].
    pub totals: [u64; 3],
    /// How many there were in each of the last seconds that had any.
    history: VecDeque<(u64, u64)>,
    retry_seconds: u32,
    /// When that was last raised.
    raised: Option<u64>,
}

impl Default for Drops {
    fn default() -> Self {
        Self { totals: [0; 3], history: VecDeque::new(), retry_seconds: 1, raised: None }
    }
}

impl Drops {
    /// Counts a request, and gives in how many seconds clients may ask again.
    pub(super) fn count(&mut self, why: Dropped, second: u64) -> u32 {
        self.totals[why as usize] += 1;
        if let Some((last, count)) = self.history.back_mut()
            && *last == second
        {
            *count += 1;
            return self.retry_seconds;
        }
        self.history.retain(|(then, _)| second.saturating_sub(*then) <= u64::from(MAX_RETRY_SECONDS));
        self.adapt(second);
        self.history.push_back((second, 1));
        self.retry_seconds
    }

    /// Doubles the time after many drops, once within that time; shortens it by a
    /// second after few.
    fn adapt(&mut self, second: u64) {
        let wait = u64::from(self.retry_seconds);
        let recent = self.history.iter().filter(|(then, _)| second.saturating_sub(*then) <= wait);
        let dropped: u64 = recent.map(|(_, count)| count).sum();
        let may_rise = self.raised.is_none_or(|then| second.saturating_sub(then) >= wait);
        if may_rise && dropped >= TOO_MANY * wait {
            self.retry_seconds = (self.retry_seconds * 2).min(MAX_RETRY_SECONDS);
            self.raised = Some(second);
        } else if dropped < wait && self.retry_seconds > 1 {
            self.retry_seconds -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_come_back_later_the_more_is_dropped() {
        let mut drops = Drops::default();
        let mut in_second = |second: u64, count: usize| {
            let times: Vec<u32> = (0..count).map(|_| drops.count(Dropped::Rejected, second)).collect();
            assert!(times.windows(2).all(|pair| pair[0] == pair[1]), "{times:?}");
            times[0]
        };
        // It changes with the first drop of a second, by what came before.
        assert_eq!(in_second(0, 3), 1);
        assert_eq!(in_second(1, 3), 2);
        assert_eq!(in_second(2, 100), 2, "it has just been raised");
        assert_eq!(in_second(3, 100), 4);
        assert_eq!(in_second(7, 100), 8);
        assert_eq!(in_second(15, 100), 16);
        assert_eq!(in_second(31, 200), 32);
        assert_eq!(in_second(63, 100), 32, "that is the longest");
        for (second, expected) in [(100, 31), (140, 30), (180, 29)] {
            assert_eq!(in_second(second, 1), expected, "after little else");
        }
        assert_eq!(drops.totals, [709, 0, 0]);
    }
}
