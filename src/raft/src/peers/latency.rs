//! The recent latency of one peer. A median, unlike a mean, follows a lasting change
//! within a few samples and ignores a single pause.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;

use crate::election::timeouts::Latency;

/// Round trips that are remembered.
const SAMPLES: usize = 5;

#[derive(Debug, Default)]
pub(crate) struct PeerLatency {
    round_trips: Mutex<VecDeque<Duration>>,
    sync: Mutex<Duration>,
}

impl PeerLatency {
    pub fn note_round_trip(&self, took: Duration) {
        let mut recent = self.round_trips.lock();
        recent.push_front(took);
        recent.truncate(SAMPLES);
    }

    /// Takes in what the peer reports of its disk.
    pub fn note_sync(&self, took: Duration) {
        *self.sync.lock() = took;
    }

    pub fn get(&self) -> Latency {
        let mut sorted = Vec::from(self.round_trips.lock().clone());
        sorted.sort_unstable();
        let last = sorted.len().saturating_sub(1);
        let at = |index: usize| sorted.get(index).copied().unwrap_or_default();
        Latency { round_trip: at(last / 2), peak_round_trip: at(last), sync: *self.sync.lock() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pause_is_ignored_and_a_lasting_change_is_followed() {
        let latency = PeerLatency::default();
        let medians = [1, 2000, 1, 1, 1, 1, 150, 150, 150].map(|millis| {
            latency.note_round_trip(Duration::from_millis(millis));
            latency.get().round_trip.as_millis()
        });
        assert_eq!(medians, [1, 1, 1, 1, 1, 1, 1, 1, 150]);
    }
}
