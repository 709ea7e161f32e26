//! The recent latency of one peer. A median, unlike a mean, follows a lasting change
//! within a few samples and ignores a single pause. Samples never overlap in time, so a
//! pause is one sample however many requests waited through it.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::election::timeouts::Latency;
use crate::measure::Measured;

/// Round trips that are remembered.
const SAMPLES: usize = 5;
/// A round trip this much over the median has probably waited for a TCP retransmission.
const RETRANSMISSION: Duration = Duration::from_millis(150);
/// For how long that marks the link. Followers sample each other only once a second.
const DELAY_MEMORY: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct PeerLatency {
    round_trips: Mutex<RoundTrips>,
    sync: Mutex<Measured>,
}

#[derive(Debug, Default)]
struct RoundTrips {
    /// The newest first.
    recent: VecDeque<Duration>,
    /// When the newest ended.
    ended: Option<Instant>,
    /// When the last one ended that was delayed by a [`RETRANSMISSION`].
    delayed: Option<Instant>,
}

impl RoundTrips {
    fn median_and_peak(&self) -> (Duration, Duration) {
        let mut sorted = Vec::from(self.recent.clone());
        sorted.sort_unstable();
        let last = sorted.len().saturating_sub(1);
        let at = |index: usize| sorted.get(index).copied().unwrap_or_default();
        (at(last / 2), at(last))
    }
}

impl PeerLatency {
    pub fn note_round_trip(&self, began: Instant, ended: Instant) {
        let mut trips = self.round_trips.lock();
        if trips.ended.is_some_and(|previous| began < previous) {
            return;
        }
        trips.recent.push_front(ended - began);
        trips.recent.truncate(SAMPLES);
        trips.ended = Some(ended);
        if ended - began > trips.median_and_peak().0 + RETRANSMISSION {
            trips.delayed = Some(ended);
        }
    }

    /// Takes in what the peer reports of its disk.
    pub fn note_sync(&self, sync: Measured) {
        *self.sync.lock() = sync;
    }

    /// The peer's last sync, even if it was an outlier.
    pub fn last_sync(&self) -> Duration {
        self.sync.lock().last
    }

    pub fn get(&self) -> Latency {
        let trips = self.round_trips.lock();
        let (round_trip, peak_round_trip) = trips.median_and_peak();
        let delayed = trips.delayed.zip(trips.ended).is_some_and(|(delayed, ended)| ended - delayed < DELAY_MEMORY);
        Latency { round_trip, peak_round_trip, sync: self.sync.lock().expected(), delayed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// The latency after each of some round trips, given by their start and length in ms.
    fn after_each<const N: usize>(trips: [(u64, u64); N]) -> [Latency; N] {
        let (latency, start) = (PeerLatency::default(), Instant::now());
        trips.map(|(began, took)| {
            latency.note_round_trip(start + ms(began), start + ms(began + took));
            latency.get()
        })
    }

    fn medians<const N: usize>(trips: [(u64, u64); N]) -> [u128; N] {
        after_each(trips).map(|latency| latency.round_trip.as_millis())
    }

    #[test]
    fn one_pause_is_ignored_and_a_lasting_change_is_followed() {
        let mut began = 0;
        let trips = [1, 2000, 1, 1, 1, 1, 150, 150, 150].map(|took| {
            began += 3000;
            (began, took)
        });
        assert_eq!(medians(trips), [1, 1, 1, 1, 1, 1, 1, 1, 150]);
    }

    #[test]
    fn requests_that_wait_through_one_pause_are_one_sample() {
        assert_eq!(medians([(0, 1), (10, 1), (100, 600), (100, 601), (150, 552), (400, 303), (500, 204)]), [1; 7]);
    }

    #[test]
    fn a_retransmission_marks_the_link_for_a_while_and_distance_does_not() {
        let trips = [(0, 300), (1000, 300), (2000, 500), (30_000, 300), (33_000, 300)];
        assert_eq!(after_each(trips).map(|latency| latency.delayed), [false, false, true, true, false]);
    }

    #[test]
    fn a_slow_link_is_followed_though_requests_always_overlap() {
        let trips = [(0, 1), (10, 1), (100, 150), (200, 150), (300, 150), (400, 150), (500, 150)];
        assert_eq!(medians(trips), [1, 1, 1, 1, 1, 1, 150]);
    }
}
