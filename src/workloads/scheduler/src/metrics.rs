//! What can be measured about scheduling, under upstream's names.

use std::sync::LazyLock;
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::SCHEDULER_NAME;

/// What became of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The Pod has a node.
    Scheduled,
    /// No node takes it.
    Unschedulable,
    /// The bind was refused or failed.
    Error,
}

impl Outcome {
    fn as_str(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Unschedulable => "unschedulable",
            Self::Error => "error",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Attempt {
    profile: &'static str,
    result: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Queue {
    queue: &'static str,
}

/// See the module's documentation.
pub(crate) struct Metrics {
    attempts: Family<Attempt, Counter>,
    durations: Family<Attempt, Histogram, fn() -> Histogram>,
    algorithm: Histogram,
    waited: Histogram,
    pending: Family<Queue, Gauge>,
    preemptions: Counter,
    victims: Histogram,
}

/// From 0.1 ms to 50 s.
fn attempt_durations() -> Histogram {
    Histogram::new(exponential_buckets(0.000_1, 2.0, 20))
}

/// The process's.
pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    attempts: Family::default(),
    durations: Family::new_with_constructor(attempt_durations),
    algorithm: attempt_durations(),
    // From 1 ms to 17 minutes.
    waited: Histogram::new(exponential_buckets(0.001, 2.0, 21)),
    pending: Family::default(),
    preemptions: Counter::default(),
    victims: Histogram::new(exponential_buckets(1.0, 2.0, 7)),
});

/// Shows the metrics.
pub fn register(registry: &mut Registry) {
    let metrics = &*METRICS;
    let name = "scheduler_schedule_attempts";
    registry.register(name, "Attempts to schedule Pods, by result", metrics.attempts.clone());
    let name = "scheduler_scheduling_attempt_duration_seconds";
    registry.register(name, "Time of an attempt: plan and bind", metrics.durations.clone());
    let name = "scheduler_scheduling_algorithm_duration_seconds";
    registry.register(name, "Duration of a scheduling pass, for all its Pods", metrics.algorithm.clone());
    let name = "scheduler_pod_scheduling_sli_duration_seconds";
    registry.register(name, "Time from first seeing a Pod to its bind", metrics.waited.clone());
    let name = "scheduler_pending_pods";
    registry.register(name, "Pending Pods, by queue", metrics.pending.clone());
    let name = "scheduler_preemption_attempts";
    registry.register(name, "Preemptions", metrics.preemptions.clone());
    let name = "scheduler_preemption_victims";
    registry.register(name, "Pods evicted by a preemption", metrics.victims.clone());
}

/// Nothing waits on a master that does not schedule: says so when dropped.
pub(crate) struct Scheduling;

impl Drop for Scheduling {
    fn drop(&mut self) {
        METRICS.pending(crate::queue::PendingQueue::default().counts());
    }
}

impl Metrics {
    /// An attempt has ended.
    pub(crate) fn attempt(&self, outcome: Outcome, took: Duration) {
        let labels = Attempt { profile: SCHEDULER_NAME, result: outcome.as_str() };
        self.attempts.get_or_create(&labels).inc();
        self.durations.get_or_create(&labels).observe(took.as_secs_f64());
    }

    /// A plan was made.
    pub(crate) fn planned(&self, took: Duration) {
        self.algorithm.observe(took.as_secs_f64());
    }

    /// A Pod got its node so long after it was first seen.
    pub(crate) fn bound_after(&self, waited: Duration) {
        self.waited.observe(waited.as_secs_f64());
    }

    /// So many Pods had to go for one.
    pub(crate) fn preempted(&self, victims: usize) {
        self.preemptions.inc();
        self.victims.observe(victims as f64);
    }

    /// So many wait.
    pub(crate) fn pending(&self, counts: [(&'static str, usize); 3]) {
        for (queue, count) in counts {
            self.pending.get_or_create(&Queue { queue }).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}
