//! An hour of samples for each of a bounded number of series. No I/O, and no clock: a time is the caller's count
//! of seconds, which must never go back.

use std::collections::{HashMap, VecDeque};

/// How far a series reaches back.
const RETENTION_SECONDS: u64 = 3_600;
/// The shortest period at which a ring holds all of that time.
pub const MIN_PERIOD_SECONDS: u32 = 20;
/// The size of a ring.
const MAX_SAMPLES: usize = RETENTION_SECONDS as usize / MIN_PERIOD_SECONDS as usize;
/// A ring grows by this many samples at a time: doubling would overshoot its size.
const GROWTH: usize = 20;

fn is_retained(time: u64, now: u64) -> bool {
    now.saturating_sub(time) < RETENTION_SECONDS
}

struct Ring<T> {
    samples: VecDeque<(u64, T)>,
    /// When the series began, if earlier samples of it may have found no room.
    truncated_at: Option<u64>,
}

impl<T> Ring<T> {
    fn push(&mut self, now: u64, sample: T) {
        while self.samples.len() >= MAX_SAMPLES
            || self.samples.front().is_some_and(|(time, _)| !is_retained(*time, now))
        {
            self.samples.pop_front();
        }
        if self.samples.len() == self.samples.capacity() {
            self.samples.reserve_exact(GROWTH);
        }
        self.samples.push_back((now, sample));
    }

    fn newest(&self) -> u64 {
        self.samples.back().map_or(0, |(time, _)| *time)
    }
}

/// See the module.
pub struct Rings<T> {
    max_series: usize,
    series: HashMap<String, Ring<T>>,
    /// When a series was last refused or evicted.
    overflowed_at: Option<u64>,
}

impl<T: Copy> Rings<T> {
    pub fn new(max_series: usize) -> Self {
        Self { max_series, series: HashMap::new(), overflowed_at: None }
    }

    /// Adds one sample to each of these series. A new series displaces the one that has been idle longest, but
    /// never one that is still sampled: otherwise none would reach back an hour.
    pub fn record(&mut self, now: u64, samples: impl IntoIterator<Item = (String, T)>) {
        self.series.retain(|_, ring| is_retained(ring.newest(), now));
        let mut newcomers = Vec::new();
        for (key, sample) in samples {
            match self.series.get_mut(&key) {
                Some(ring) => ring.push(now, sample),
                None => newcomers.push((key, sample)),
            }
        }
        let truncated_at = self.has_overflowed(now).then_some(now);
        let excess = (self.series.len() + newcomers.len()).saturating_sub(self.max_series);
        if excess > 0 {
            self.overflowed_at = Some(now);
            self.evict_idle(now, excess);
        }
        for (key, sample) in newcomers.into_iter().take(self.max_series - self.series.len()) {
            let mut ring = Ring { samples: VecDeque::new(), truncated_at };
            ring.push(now, sample);
            self.series.insert(key, ring);
        }
    }

    fn evict_idle(&mut self, now: u64, count: usize) {
        let idle = self.series.iter().filter(|(_, ring)| ring.newest() < now);
        let mut idle: Vec<(u64, String)> = idle.map(|(key, ring)| (ring.newest(), key.clone())).collect();
        idle.sort_unstable();
        for (_, key) in idle.into_iter().take(count) {
            self.series.remove(&key);
        }
    }

    fn has_overflowed(&self, now: u64) -> bool {
        self.overflowed_at.is_some_and(|time| is_retained(time, now))
    }

    /// The last hour of a series with its times, oldest first.
    pub fn samples(&self, key: &str, now: u64) -> Vec<(u64, T)> {
        let all = self.series.get(key).into_iter().flat_map(|ring| &ring.samples);
        all.copied().filter(|(time, _)| is_retained(*time, now)).collect()
    }

    /// Whether samples of the last hour may be missing for lack of room.
    pub fn is_truncated(&self, key: &str, now: u64) -> bool {
        match self.series.get(key) {
            Some(ring) => ring.truncated_at.is_some_and(|time| is_retained(time, now)),
            None => self.has_overflowed(now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(rings: &mut Rings<u64>, now: u64, keys: &[&str]) {
        rings.record(now, keys.iter().map(|key| ((*key).to_owned(), now)));
    }

    fn times(rings: &Rings<u64>, key: &str, now: u64) -> Vec<u64> {
        rings.samples(key, now).into_iter().map(|(time, _)| time).collect()
    }

    #[test]
    fn a_gap_is_not_filled() {
        let mut rings = Rings::new(2);
        record(&mut rings, 0, &["a", "b"]);
        record(&mut rings, 20, &["b"]);
        record(&mut rings, 40, &["a", "b"]);
        assert_eq!(rings.samples("a", 60), [(0, 0), (40, 40)]);
        assert!(!rings.is_truncated("a", 60) && !rings.is_truncated("unknown", 60));
    }

    #[test]
    fn a_ring_wraps_around_within_its_size() {
        for (period, expected) in [(1, MAX_SAMPLES), (20, MAX_SAMPLES), (60, 60)] {
            let mut rings = Rings::new(1);
            for round in 0..=500 {
                record(&mut rings, round * period, &["a"]);
            }
            let kept = times(&rings, "a", 500 * period);
            assert_eq!((kept.len(), kept.last()), (expected, Some(&(500 * period))));
            assert!(kept.is_sorted());
            assert_eq!(rings.series["a"].samples.capacity(), expected);
        }
    }

    #[test]
    fn a_series_ends_an_hour_after_its_last_sample() {
        let mut rings = Rings::new(1);
        record(&mut rings, 0, &["a"]);
        assert_eq!(times(&rings, "a", RETENTION_SECONDS - 1), [0]);
        assert!(times(&rings, "a", RETENTION_SECONDS).is_empty());
        record(&mut rings, RETENTION_SECONDS, &["b"]);
        assert_eq!(times(&rings, "b", RETENTION_SECONDS), [RETENTION_SECONDS]);
        assert!(!rings.is_truncated("a", RETENTION_SECONDS));
    }

    #[test]
    fn a_series_without_room_is_truncated_until_it_has_a_whole_hour() {
        let mut rings = Rings::new(1);
        record(&mut rings, 0, &["a", "b"]);
        record(&mut rings, 20, &["b", "a"]);
        assert_eq!(times(&rings, "a", 20), [0, 20]);
        assert!(times(&rings, "b", 20).is_empty());
        assert!(rings.is_truncated("b", 20) && !rings.is_truncated("a", 20));

        record(&mut rings, 40, &["b"]);
        assert_eq!(times(&rings, "b", 40), [40]);
        assert!(rings.is_truncated("b", 40) && !rings.is_truncated("b", 40 + RETENTION_SECONDS));
    }

    #[test]
    fn the_longest_idle_series_is_evicted() {
        let mut rings = Rings::new(3);
        record(&mut rings, 0, &["live", "older", "newer"]);
        record(&mut rings, 20, &["live", "newer"]);
        record(&mut rings, 40, &["new", "live"]);
        assert_eq!(["live", "older", "newer", "new"].map(|key| times(&rings, key, 40).len()), [3, 0, 2, 1]);
        assert!(rings.is_truncated("older", 40) && !rings.is_truncated("new", 40));
    }
}
