//! How long something takes, smoothed over its recent past.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Weight of a new value in the mean: one in so many.
const WEIGHT: u32 = 8;
/// For how many times its own length an outlier is expected again: the syncs of one election.
const OUTLIER_LIFETIME: u32 = 4;
/// For how long [`Delays`] remembers one.
const DELAY_WINDOW: Duration = Duration::from_secs(20);
/// Shorter delays are not remembered, which bounds their number.
const MIN_DELAY: Duration = Duration::from_millis(50);

/// A duration that is measured again and again.
#[derive(Debug, Default)]
pub struct Smoothed(Mutex<Option<(Measured, Instant)>>);

/// What was measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Measured {
    /// The last value.
    pub last: Duration,
    /// The mean, in which older values fade.
    pub mean: Duration,
    /// Time since the last value.
    pub age: Duration,
}

impl Measured {
    /// What the next value is likely to be. A long one may begin a lasting change, so it
    /// counts at once. But no other may follow, so it soon counts only as far
    /// as the earlier ones confirm it.
    pub(crate) fn expected(self) -> Duration {
        if self.age < self.last.saturating_mul(OUTLIER_LIFETIME) {
            return self.last;
        }
        let earlier_mean = self.mean.saturating_mul(WEIGHT).saturating_sub(self.last) / (WEIGHT - 1);
        self.last.min(earlier_mean)
    }
}

impl Smoothed {
    /// Takes a value in.
    pub fn note(&self, value: Duration) {
        let mut slot = self.0.lock();
        let mean = slot.map_or(value, |(before, _)| before.mean * (WEIGHT - 1) / WEIGHT + value / WEIGHT);
        *slot = Some((Measured { last: value, mean, age: Duration::ZERO }, Instant::now()));
    }

    /// What is known; `None` before the first value.
    #[must_use]
    pub fn get(&self) -> Option<Measured> {
        (*self.0.lock()).map(|(measured, at)| Measured { age: at.elapsed(), ..measured })
    }
}

/// The recent delays of something that is done one at a time.
#[derive(Debug, Default)]
pub(crate) struct Delays(VecDeque<(Instant, Duration)>);

impl Delays {
    pub fn note(&mut self, now: Instant, delay: Duration) {
        self.0.retain(|(at, _)| now - *at < DELAY_WINDOW);
        if delay >= MIN_DELAY {
            self.0.push_back((now, delay));
        }
    }

    pub fn recent(&self, now: Instant) -> impl Iterator<Item = Duration> {
        self.0.iter().filter(move |(at, _)| now - *at < DELAY_WINDOW).map(|(_, delay)| *delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_outlier_expires_and_a_lasting_value_does_not() {
        for (earlier, last, expected) in [(8, 800, [800, 8]), (800, 800, [800, 800]), (800, 8, [8, 8])] {
            let smoothed = Smoothed::default();
            smoothed.note(Duration::from_millis(earlier));
            smoothed.note(Duration::from_millis(last));
            let measured = smoothed.get().expect("measured");
            let after = |seconds| Measured { age: Duration::from_secs(seconds), ..measured }.expected().as_millis();
            assert_eq!([3, 4].map(after), expected, "{last} ms after {earlier} ms");
        }
    }

    #[tokio::test]
    async fn old_values_fade() {
        let smoothed = Smoothed::default();
        assert_eq!(smoothed.get(), None);
        smoothed.note(Duration::from_millis(800));
        assert_eq!(smoothed.get().map(|m| m.mean), Some(Duration::from_millis(800)));
        for _ in 0..60 {
            smoothed.note(Duration::from_millis(8));
        }
        let measured = smoothed.get().expect("measured");
        assert_eq!(measured.last, Duration::from_millis(8));
        assert!(measured.mean < Duration::from_millis(12), "{measured:?}");
    }
}
