//! Back-off for replacing Pods that nodes reject. A rejection takes milliseconds,
//! and the replacement usually meets the same one. The failed Pods are the only
//! state, so the back-off survives a leader change.

use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::stuck::is_rejected_by_node;
use barque_model::backoff::Backoff;
use barque_runtime::Outline;

use crate::clock;
use crate::indexes::Typed;

/// Older rejections do not count.
const WINDOW: Duration = Duration::from_hours(1);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(5));

/// How long a set with these failed Pods still waits before it creates `missing` ones.
pub(super) fn remaining(failed: &[Typed<Outline>], missing: usize, now: Timestamp) -> Option<Duration> {
    let rejection = |pod: &Typed<Outline>| {
        let created = pod.value.metadata.creation_timestamp.as_ref()?.0;
        let is_recent = clock::age(now, created).is_some_and(|age| age < WINDOW);
        (is_recent && is_rejected_by_node(pod.record.object())).then_some(created)
    };
    let rejected: Vec<Timestamp> = failed.iter().filter_map(rejection).collect();
    // One rejection for each Pod may be a race with the scheduler.
    let doublings = rejected.len().checked_div(missing)?.checked_sub(2)?;
    let delay = BACKOFF.delay(u32::try_from(doublings).unwrap_or(u32::MAX));
    Some(clock::until(now, rejected.into_iter().max()?, delay)).filter(|left| !left.is_zero())
}
