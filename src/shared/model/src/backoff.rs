//! Exponential backoff, without state, clock or jitter.
//!
//! A caller keeps either its count of failures ([`Backoff::delay`]) or its last delay ([`Backoff::next`]), and
//! adds its own jitter.

use std::time::Duration;

/// Delays that double from `initial` up to `max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The first delay.
    pub initial: Duration,
    /// The longest delay.
    pub max: Duration,
}

impl Backoff {
    /// Delays from `initial` up to `max`.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max }
    }

    /// Delays that keep doubling, for a caller that bounds its attempts.
    pub const fn uncapped(initial: Duration) -> Self {
        Self::new(initial, Duration::MAX)
    }

    /// `initial × 2^doublings`, at most `max`. The factor saturates at [`u32::MAX`].
    pub fn delay(self, doublings: u32) -> Duration {
        self.initial.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }

    /// Twice `previous`, at most `max`. A `previous` of zero means no delay so far, and gives `initial`.
    pub fn next(self, previous: Duration) -> Duration {
        if previous.is_zero() { self.initial } else { previous.saturating_mul(2).min(self.max) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CRASH_LOOP: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_mins(5));

    #[test]
    fn delays_double_up_to_the_cap_by_count_and_by_step() {
        let mut previous = Duration::ZERO;
        for (doublings, seconds) in (0..).zip([10, 20, 40, 80, 160, 300, 300]) {
            previous = CRASH_LOOP.next(previous);
            assert_eq!(previous.as_secs(), seconds);
            assert_eq!(CRASH_LOOP.delay(doublings).as_secs(), seconds);
        }
    }

    #[test]
    fn a_stored_delay_from_another_sequence_is_doubled_and_capped() {
        assert_eq!(CRASH_LOOP.next(Duration::from_secs(3)), Duration::from_secs(6));
        assert_eq!(CRASH_LOOP.next(Duration::from_hours(1)), CRASH_LOOP.max);
    }

    #[test]
    fn large_counts_and_delays_do_not_overflow() {
        for doublings in [31, 32, 64, u32::MAX] {
            assert_eq!(CRASH_LOOP.delay(doublings), CRASH_LOOP.max);
        }
        let uncapped = Backoff::uncapped(Duration::from_secs(u64::MAX));
        assert_eq!(uncapped.delay(1), Duration::MAX);
        assert_eq!(uncapped.next(Duration::MAX), Duration::MAX);
    }

    #[test]
    fn a_zero_initial_delay_stays_zero() {
        let immediate = Backoff::uncapped(Duration::ZERO);
        assert_eq!(immediate.delay(u32::MAX), Duration::ZERO);
        assert_eq!(immediate.next(Duration::ZERO), Duration::ZERO);
    }
}
