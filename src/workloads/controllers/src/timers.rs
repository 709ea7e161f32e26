//! Timers that began under a clock that was ahead.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_model::clock::{is_future, until};
use barque_runtime::ReconcileContext;
use parking_lot::Mutex;

/// Timers beyond these wait for the wall clock, or for the next leader.
const MAX_NOTICED: usize = 100_000;

/// For timers whose end destroys something: when a controller first saw each start that lies in the future.
#[derive(Default)]
pub struct Timers(Mutex<BTreeMap<Timestamp, Duration>>);

impl Timers {
    /// As [`until`], but a start in the future counts from when it was first seen.
    pub fn left(&self, context: &ReconcileContext, start: Timestamp, length: Duration) -> Duration {
        if !is_future(context.now, start) {
            return until(context.now, start, length);
        }
        let mut noticed = self.0.lock();
        if noticed.len() < MAX_NOTICED {
            noticed.entry(start).or_insert(context.running_for);
        }
        noticed.get(&start).map_or(length, |at| length.saturating_sub(context.running_for.saturating_sub(*at)))
    }
}
