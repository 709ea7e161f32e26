//! When the next fault may start, and how many faults a run needs for a verdict.
//!
//! A fault that hits an idle cluster tests little, so faults wait while clients get
//! few responses. What counts as few depends on the machine and the build profile, so
//! it is measured in the run itself. The wait is bounded: a slow run still gets faults.

use std::time::Duration;

use super::Tempo;
use crate::scenario::Scenario;

/// The baseline is measured for this long, or for a tenth of a shorter run.
const WARM_UP: Duration = Duration::from_secs(3);
/// Faults wait while the call rate is below this share of the baseline...
const BASELINE_PERCENT: u64 = 25;
/// ...or below this share of the rate that a verdict needs.
const LEAST_RATE_PERCENT: u64 = 110;
/// The wait ends this many intervals after the previous fault started.
const MAX_INTERVALS: u32 = 2;
/// A verdict needs one in this many of the faults that fit into the run.
const REQUIRED_ONE_IN: u32 = 4;
/// Members need time to restart, so no run is expected to inject faults more often.
const MIN_PERIOD: Duration = Duration::from_secs(1);
/// The approximate duration of a fault that [runs alone](Scenario::runs_alone).
const ALONE: Duration = Duration::from_secs(25);

/// Holds faults back while the call rate is low.
#[derive(Debug)]
pub struct Pace {
    warm_up: Duration,
    max_gap: Duration,
    least_rate: u64,
    baseline: Option<u64>,
}

impl Pace {
    /// The pace of a run of this `length`. With a `least_rate` of 0, faults never wait.
    pub fn new(length: Duration, interval: Duration, least_rate: u64) -> Self {
        Self { warm_up: WARM_UP.min(length / 10), max_gap: interval * MAX_INTERVALS, least_rate, baseline: None }
    }

    /// Calls per second before the first fault, once that has been measured.
    pub fn baseline(&self) -> Option<u64> {
        self.baseline
    }

    /// Whether a fault may start, when clients have had `answered` responses in
    /// `elapsed` and the previous fault started `gap` ago.
    pub fn allows(&mut self, elapsed: Duration, answered: u64, gap: Duration) -> bool {
        if self.least_rate == 0 {
            return true;
        }
        if self.baseline.is_none() && elapsed < self.warm_up {
            return false;
        }
        let rate = answered * 1000 / (elapsed.as_millis() as u64).max(1);
        let baseline = *self.baseline.get_or_insert(rate);
        let target = (baseline * BASELINE_PERCENT).max(self.least_rate.saturating_mul(LEAST_RATE_PERCENT));
        rate * 100 >= target || gap >= self.max_gap
    }
}

impl Tempo {
    /// The fewest faults of these kinds that justify a verdict on a run of this `length`.
    pub fn least_faults(&self, kinds: &[Scenario], length: Duration) -> usize {
        if kinds.is_empty() {
            return 0;
        }
        // The mean of the distribution that the nemesis draws from.
        let drawn = self.shortest + self.longest.saturating_sub(self.shortest) / 3;
        let duration = |fault: &Scenario| if fault.runs_alone() { ALONE } else { fault.lasts().unwrap_or(drawn) };
        // Many faults cannot overlap, so long ones come less often than the interval says.
        let mean = kinds.iter().map(duration).sum::<Duration>() / kinds.len() as u32;
        let period = self.interval.max(mean).max(MIN_PERIOD);
        ((length.as_millis() / (period * REQUIRED_ONE_IN).as_millis()) as usize).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(2500);
    const LENGTH: Duration = Duration::from_mins(4);

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    fn warmed_up(baseline: u64, least_rate: u64) -> Pace {
        let mut pace = Pace::new(LENGTH, INTERVAL, least_rate);
        assert!(!pace.allows(seconds(2), 2 * baseline, LENGTH), "the baseline is not known yet");
        pace.allows(WARM_UP, WARM_UP.as_secs() * baseline, WARM_UP);
        assert_eq!(pace.baseline(), Some(baseline));
        pace
    }

    #[test]
    fn faults_wait_for_a_share_of_the_baseline_on_any_machine() {
        for baseline in [60, 4000] {
            let mut pace = warmed_up(baseline, 10);
            assert!(pace.allows(seconds(100), 25 * baseline, INTERVAL), "{baseline}");
            assert!(!pace.allows(seconds(100), 24 * baseline, INTERVAL), "{baseline}");
        }
    }

    #[test]
    fn faults_wait_for_the_least_rate_if_that_is_higher() {
        let mut pace = warmed_up(200, 100);
        assert!(pace.allows(seconds(10), 1100, INTERVAL) && !pace.allows(seconds(10), 1000, INTERVAL));
    }

    #[test]
    fn the_wait_is_bounded() {
        assert!(warmed_up(200, 100).allows(seconds(100), 0, 2 * INTERVAL));
    }

    #[test]
    fn a_short_run_has_a_short_warm_up_and_an_unpaced_run_has_none() {
        assert!(Pace::new(seconds(10), INTERVAL, 10).allows(seconds(1), 50, seconds(1)));
        assert!(Pace::new(LENGTH, INTERVAL, 0).allows(Duration::ZERO, 0, Duration::ZERO));
    }

    #[test]
    fn the_least_number_of_faults_follows_length_interval_and_duration() {
        let default = Tempo::default();
        assert_eq!(default.least_faults(&[Scenario::Kill], LENGTH), 24);
        assert_eq!(default.least_faults(&[Scenario::Kill], seconds(1)), 1);
        assert_eq!(default.least_faults(&[Scenario::Exile], LENGTH), 1);
        assert_eq!(default.least_faults(&[Scenario::LongRoundTrips], LENGTH), 2);
        assert_eq!(default.least_faults(&[], LENGTH), 0);
        let rare = Tempo { interval: seconds(20), ..Tempo::default() };
        assert_eq!(rare.least_faults(&[Scenario::Kill], LENGTH), 3);
        let instant = Tempo { interval: seconds(0), shortest: seconds(0), longest: seconds(0), ..Tempo::default() };
        assert_eq!(instant.least_faults(&[Scenario::Kill], LENGTH), 60);
    }
}
