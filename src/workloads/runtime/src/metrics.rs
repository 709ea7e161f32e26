//! What can be measured about leader duties, under the names that Kubernetes'
//! controllers use. One set for the process: counts go on over changes of
//! leadership, as scrapers expect.

use std::sync::LazyLock;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// Names of duties and controllers: a fixed list.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Name {
    name: &'static str,
}

type Durations = Family<Name, Histogram, fn() -> Histogram>;

struct Metrics {
    leads: Family<Name, Gauge>,
    depth: Family<Name, Gauge>,
    adds: Family<Name, Counter>,
    retries: Family<Name, Counter>,
    waited: Durations,
    worked: Durations,
    panics: Counter,
    fenced_pods: Counter,
    fence_command_failures: Counter,
    loop_passes: Family<Name, Counter>,
    loop_failures: Family<Name, Counter>,
    loop_failing: Family<Name, Gauge>,
    loop_last_failure: Family<Name, Gauge>,
}

fn durations() -> Histogram {
    // From 10 µs to 40 s.
    Histogram::new(exponential_buckets(0.000_01, 4.0, 12))
}

static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    leads: Family::default(),
    depth: Family::default(),
    adds: Family::default(),
    retries: Family::default(),
    waited: Family::new_with_constructor(durations),
    worked: Family::new_with_constructor(durations),
    panics: Counter::default(),
    fenced_pods: Counter::default(),
    fence_command_failures: Counter::default(),
    loop_passes: Family::default(),
    loop_failures: Family::default(),
    loop_failing: Family::default(),
    loop_last_failure: Family::default(),
});

/// Shows the metrics.
pub fn register(registry: &mut Registry) {
    let metrics = &*METRICS;
    let name = "leader_election_master_status";
    registry.register(name, "1 while the controller runs on this master", metrics.leads.clone());
    registry.register("workqueue_depth", "Keys in the work queue, including delayed ones", metrics.depth.clone());
    registry.register("workqueue_adds", "Keys that were added", metrics.adds.clone());
    registry.register("workqueue_retries", "Keys requeued after a failure", metrics.retries.clone());
    let name = "workqueue_queue_duration_seconds";
    registry.register(name, "Time a key waits in the queue before it is processed", metrics.waited.clone());
    let name = "workqueue_work_duration_seconds";
    registry.register(name, "Time to process a key, including writes", metrics.worked.clone());
    let name = "barque_duty_panics";
    registry.register(name, "Panics while reconciling an object", metrics.panics.clone());
    registry.register("barque_fenced_pods", "Pods released by fencing their node", metrics.fenced_pods.clone());
    let name = "barque_fence_command_failures";
    registry.register(name, "Runs of the fence command that failed", metrics.fence_command_failures.clone());
    registry.register("barque_loop_passes", "Passes of a loop of the leader", metrics.loop_passes.clone());
    registry.register("barque_loop_failures", "Passes that reported an error", metrics.loop_failures.clone());
    registry.register("barque_loop_failing", "1 if a loop's last pass reported an error", metrics.loop_failing.clone());
    let name = "barque_loop_last_failure_timestamp_seconds";
    registry.register(name, "Unix time of a loop's last error; 0 for none", metrics.loop_last_failure.clone());
}

/// Counts Pods that were released by fencing their node.
pub fn count_fenced_pods(pods: u64) {
    METRICS.fenced_pods.inc_by(pods);
}

/// Counts a failed run of the fence command.
pub fn count_fence_command_failure() {
    METRICS.fence_command_failures.inc();
}

/// Work of a duty on one object has panicked.
pub(crate) fn count_panic() {
    METRICS.panics.inc();
}

/// Tells that a duty runs, for as long as it lives.
pub(crate) struct Leading(Gauge);

impl Leading {
    pub(crate) fn new(duty: &'static str) -> Self {
        let gauge = METRICS.leads.get_or_create_owned(&Name { name: duty });
        gauge.set(1);
        Self(gauge)
    }
}

impl Drop for Leading {
    fn drop(&mut self) {
        self.0.set(0);
    }
}

/// The metrics of one loop, for as long as it runs.
pub(crate) struct LoopMeter {
    passes: Counter,
    failures: Counter,
    failing: Gauge,
    last_failure: Gauge,
}

impl LoopMeter {
    pub(crate) fn new(name: &'static str) -> Self {
        let (metrics, name) = (&*METRICS, Name { name });
        Self {
            passes: metrics.loop_passes.get_or_create_owned(&name),
            failures: metrics.loop_failures.get_or_create_owned(&name),
            failing: metrics.loop_failing.get_or_create_owned(&name),
            last_failure: metrics.loop_last_failure.get_or_create_owned(&name),
        }
    }

    /// `failed_at` is in Unix seconds.
    pub(crate) fn count_pass(&self, failed_at: Option<i64>) {
        self.passes.inc();
        self.failing.set(i64::from(failed_at.is_some()));
        if let Some(time) = failed_at {
            self.failures.inc();
            self.last_failure.set(time);
        }
    }
}

impl Drop for LoopMeter {
    fn drop(&mut self) {
        self.failing.set(0);
    }
}

/// The metrics of one queue.
pub(crate) struct QueueMeter {
    pub(crate) depth: Gauge,
    pub(crate) adds: Counter,
    pub(crate) retries: Counter,
    pub(crate) waited: Histogram,
    pub(crate) worked: Histogram,
}

impl QueueMeter {
    pub(crate) fn new(name: &'static str) -> Self {
        let (metrics, name) = (&*METRICS, Name { name });
        Self {
            depth: metrics.depth.get_or_create_owned(&name),
            adds: metrics.adds.get_or_create_owned(&name),
            retries: metrics.retries.get_or_create_owned(&name),
            waited: metrics.waited.get_or_create_owned(&name),
            worked: metrics.worked.get_or_create_owned(&name),
        }
    }
}

impl Drop for QueueMeter {
    fn drop(&mut self) {
        // Nothing waits on a master that does not lead.
        self.depth.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_counted_is_shown() {
        let mut registry = Registry::default();
        register(&mut registry);
        let leading = Leading::new("test-duty");
        let meter = QueueMeter::new("test-queue");
        meter.adds.inc();
        meter.depth.set(7);
        meter.waited.observe(0.5);
        assert_eq!(crate::panics::guard("test-duty", &"this", || "whole"), Some("whole"));
        assert!(crate::panics::guard::<()>("test-duty", &"that", || panic!("planted")).is_none());
        let page = || {
            let mut text = String::new();
            prometheus_client::encoding::text::encode(&mut text, &registry).expect("text");
            text
        };
        let text = page();
        for line in [
            "leader_election_master_status{name=\"test-duty\"} 1",
            "workqueue_adds_total{name=\"test-queue\"} 1",
            "workqueue_depth{name=\"test-queue\"} 7",
            "workqueue_queue_duration_seconds_count{name=\"test-queue\"} 1",
        ] {
            assert!(text.contains(line), "no {line} in {text}");
        }
        // Other tests plant panics, too.
        assert!(text.contains("barque_duty_panics_total ") && !text.contains("barque_duty_panics_total 0"), "{text}");
        drop((leading, meter));
        let text = page();
        assert!(text.contains("leader_election_master_status{name=\"test-duty\"} 0"), "{text}");
        assert!(text.contains("workqueue_depth{name=\"test-queue\"} 0"), "{text}");
    }
}
