//! How long a Job waits before it replaces a Pod that failed.
//!
//! The pause doubles with each failure since the last success. Both are read
//! from the Pods that exist, so a new leader waits as the old one did.

use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::jiff::{SignedDuration, Timestamp};
use barque_model::backoff::Backoff;
use barque_model::clock;

use crate::pods;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_mins(10));

/// When a Pod has ended, as well as it can be told.
pub fn finished_at(pod: &Pod, now: Timestamp) -> Timestamp {
    let containers = pod.status.as_ref().and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
    let ends: Option<Vec<Timestamp>> = containers
        .iter()
        .map(|container| Some(container.state.as_ref()?.terminated.as_ref()?.finished_at.as_ref()?.0))
        .collect();
    let last = ends.and_then(|ends| ends.into_iter().max());
    let unready = || {
        let condition = pods::condition(pod, "Ready").filter(|condition| condition.status == "False")?;
        condition.last_transition_time.as_ref().map(|time| time.0)
    };
    let deleted = || {
        let marked = pod.metadata.deletion_timestamp.as_ref()?.0;
        let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
        Some(marked.checked_sub(SignedDuration::from_secs(grace)).unwrap_or(marked))
    };
    // What does not change from one look to the next, or the pause never ends.
    let told = || {
        let conditions = pod.status.as_ref()?.conditions.as_deref()?;
        conditions.iter().filter_map(|condition| condition.last_transition_time.as_ref()).map(|time| time.0).max()
    };
    let created = || pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
    last.or_else(unready).or_else(deleted).or_else(told).or_else(created).unwrap_or(now)
}

/// What is left of the pause after `failures` in a row, the last one at `last`.
pub fn remaining(failures: i32, last: Timestamp, now: Timestamp) -> Duration {
    if failures <= 0 {
        return Duration::ZERO;
    }
    clock::pause_left(now, last, BACKOFF.delay(failures.unsigned_abs() - 1))
}

/// What is left of the pause, from when Pods succeeded and failed.
pub fn after(successes: impl Iterator<Item = Timestamp>, failures: &[Timestamp], now: Timestamp) -> Duration {
    let is_past = |time: &Timestamp| !clock::is_future(now, *time);
    let success = successes.filter(is_past).max();
    let since: Vec<Timestamp> = failures
        .iter()
        .copied()
        .filter(is_past)
        .filter(|failure| success.is_none_or(|success| *failure > success))
        .collect();
    match since.iter().max() {
        Some(last) => remaining(i32::try_from(since.len()).unwrap_or(i32::MAX), *last, now),
        None => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{pod_record, timestamp};

    #[test]
    fn pauses_double_up_to_ten_minutes() {
        let at = timestamp("2026-01-01T00:00:00Z");
        for (failures, seconds) in [(0, 0), (1, 10), (2, 20), (3, 40), (6, 320), (7, 600), (100, 600)] {
            assert_eq!(remaining(failures, at, at), Duration::from_secs(seconds), "{failures}");
        }
        assert_eq!(remaining(1, at, timestamp("2026-01-01T00:00:04Z")), Duration::from_secs(6));
        assert_eq!(remaining(1, at, timestamp("2026-01-01T00:01:00Z")), Duration::ZERO);
    }

    #[test]
    fn a_success_ends_the_row() {
        let time = |second: u8| timestamp(&format!("2026-01-01T00:00:{second:02}Z"));
        let failures = [time(1), time(5), time(9)];
        let left = |success: Option<Timestamp>| after(success.into_iter(), &failures, time(9)).as_secs();
        assert_eq!((left(None), left(Some(time(3))), left(Some(time(7))), left(Some(time(9)))), (40, 20, 10, 0));
    }

    #[test]
    fn when_a_pod_ended() {
        let now = timestamp("2026-01-01T01:00:00Z");
        let container = |finished: &str| {
            json!({"name": "c", "image": "", "imageID": "", "ready": false,
            "restartCount": 0, "state": {"terminated": {"exitCode": 1, "finishedAt": finished}}})
        };
        let unready = json!([{"type": "Ready", "status": "False", "lastTransitionTime": "2026-01-01T00:20:00Z"}]);
        for (pod, expected) in [
            (
                json!({"status": {"conditions": unready, "containerStatuses": [
                    container("2026-01-01T00:10:00Z"), container("2026-01-01T00:11:00Z")]}}),
                "2026-01-01T00:11:00Z",
            ),
            (json!({"status": {"conditions": unready}}), "2026-01-01T00:20:00Z"),
            (
                json!({"metadata": {"deletionTimestamp": "2026-01-01T00:30:30Z", "deletionGracePeriodSeconds": 30}}),
                "2026-01-01T00:30:00Z",
            ),
            (
                json!({"status": {"conditions": [{"type": "DisruptionTarget", "status": "True",
                    "lastTransitionTime": "2026-01-01T00:40:00Z"}]}}),
                "2026-01-01T00:40:00Z",
            ),
            (json!({"metadata": {"creationTimestamp": "2026-01-01T00:50:00Z"}}), "2026-01-01T00:50:00Z"),
            (json!({}), "2026-01-01T01:00:00Z"),
        ] {
            assert_eq!(finished_at(&pod_record("p", pod.clone()).value, now), timestamp(expected), "{pod}");
        }
    }
}
