//! Arithmetic with stored times, any of which a wrong clock may have written. Nothing here is used for safety.
//!
//! Nobody can tell whether a time in the future is wrong, or the reader's own clock. So:
//!
//! - A pause that began in the future is over: [`pause_left`]. Ending it early does no harm.
//! - A timer that destroys something treats such a time as missing, and counts from when it first saw it.
//! - What is newest follows from revisions, never from times.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;

/// How far the clocks of working machines may differ.
pub const SKEW: Duration = Duration::from_mins(5);

/// How long ago `then` was; zero if it lies in the future.
pub fn since(now: Timestamp, then: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(then)).unwrap_or(Duration::ZERO)
}

/// How long until `start + length`; zero once it has passed.
pub fn until(now: Timestamp, start: Timestamp, length: Duration) -> Duration {
    if start > now { length.saturating_add(since(start, now)) } else { length.saturating_sub(since(now, start)) }
}

/// Whether something that has happened is dated later than [`SKEW`] explains.
pub fn is_future(now: Timestamp, then: Timestamp) -> bool {
    since(then, now) > SKEW
}

/// How long ago `then` was, unless it [is in the future](is_future).
pub fn age(now: Timestamp, then: Timestamp) -> Option<Duration> {
    (!is_future(now, then)).then(|| since(now, then))
}

/// As [`until`], but zero if `start` [is in the future](is_future).
pub fn pause_left(now: Timestamp, start: Timestamp, length: Duration) -> Duration {
    if is_future(now, start) { Duration::ZERO } else { until(now, start, length) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skew_is_waited_out_and_a_wrong_clock_is_not() {
        let at = |second: i64| Timestamp::from_second(second).unwrap();
        let left = [-60, -10, 300, 301].map(|start| pause_left(at(0), at(start), Duration::from_secs(30)).as_secs());
        assert_eq!(left, [0, 20, 330, 0]);
        assert_eq!([-10, 300, 301].map(|then| Some(age(at(0), at(then))?.as_secs())), [Some(10), Some(0), None]);
    }
}
