//! Counts what the agent does, under the kubelet's metric names.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::exposition::{Family, Page, labels};
use crate::stats::PodRef;

/// Upper bounds, in seconds.
const BUCKETS: [f64; 14] = [0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 600.0, 3600.0];

#[derive(Default)]
struct Histogram {
    cumulative: [u64; BUCKETS.len()],
    count: u64,
    sum: f64,
}

/// A family, its labels, and the uid of the Pod that the series ends with, if any.
type Key = (Family, String, String);

#[derive(Default)]
struct Series {
    counters: BTreeMap<Key, u64>,
    histograms: BTreeMap<Key, Histogram>,
}

impl Series {
    fn count(&mut self, family: Family, pairs: &[(&str, &str)], uid: &str, by: u64) {
        *self.counters.entry((family, labels(pairs), uid.to_owned())).or_default() += by;
    }

    fn observe(&mut self, family: Family, pairs: &[(&str, &str)], uid: &str, took: Duration) {
        let histogram = self.histograms.entry((family, labels(pairs), uid.to_owned())).or_default();
        histogram.count += 1;
        histogram.sum += took.as_secs_f64();
        for (count, bound) in histogram.cumulative.iter_mut().zip(BUCKETS) {
            *count += u64::from(took.as_secs_f64() <= bound);
        }
    }

    fn render(&self, page: &mut Page) {
        for ((family, labels, _), value) in &self.counters {
            page.header(*family, "counter");
            page.add(*family, &[labels], *value);
        }
        let mut last = None;
        for ((family, labels, _), histogram) in &self.histograms {
            // A Pod may overlap with its successor of the same name.
            if last.replace((family, labels)) == Some((family, labels)) {
                continue;
            }
            page.header(*family, "histogram");
            let [bucket, sum, count] = ["bucket", "sum", "count"].map(|suffix| format!("{}_{suffix}", family.0));
            for (value, bound) in histogram.cumulative.iter().zip(BUCKETS) {
                page.line(&bucket, &[labels, &format!("le=\"{bound}\"")], value);
            }
            page.line(&bucket, &[labels, "le=\"+Inf\""], histogram.count);
            page.line(&sum, &[labels], histogram.sum);
            page.line(&count, &[labels], histogram.count);
        }
    }
}

/// See the module.
#[derive(Default)]
pub struct Recorder {
    node: Mutex<Series>,
    probes: Mutex<Series>,
}

impl Recorder {
    /// A `Liveness`, `Readiness` or `Startup` probe has run. `passed` is `None` if it could not.
    pub fn probe(&self, pod: &PodRef, container: &str, kind: &str, passed: Option<bool>, took: Duration) {
        let result = passed.map_or("unknown", |passed| if passed { "successful" } else { "failed" });
        let pairs = [
            ("container", container),
            ("namespace", &pod.namespace),
            ("pod", &pod.name),
            ("probe_type", kind),
            ("pod_uid", &pod.uid),
            ("result", result),
        ];
        let mut probes = self.probes.lock();
        probes.count(("prober_probe_total", "Probes by result"), &pairs, &pod.uid, 1);
        probes.observe(("prober_probe_duration_seconds", "Duration of probes"), &pairs[..4], &pod.uid, took);
    }

    /// A call to the container engine has ended.
    pub fn operation(&self, name: &'static str, succeeded: bool, took: Duration) {
        let (mut node, pairs) = (self.node.lock(), [("operation_type", name)]);
        node.count(("kubelet_runtime_operations_total", "Engine operations"), &pairs, "", 1);
        node.count(("kubelet_runtime_operations_errors_total", "Failed operations"), &pairs, "", (!succeeded).into());
        node.observe(("kubelet_runtime_operations_duration_seconds", "Duration of operations"), &pairs, "", took);
    }

    /// A Pod has reached phase `Running`, this long after the node accepted it.
    pub fn pod_started(&self, took: Duration) {
        let mut node = self.node.lock();
        node.count(("kubelet_started_pods_total", "Pods started"), &[], "", 1);
        node.observe(("kubelet_pod_start_duration_seconds", "Time until a new Pod runs"), &[], "", took);
    }

    /// A Pod is evicted because of a signal such as `memory.available`.
    pub fn eviction(&self, signal: &str) {
        self.node.lock().count(("kubelet_evictions", "Evicted Pods"), &[("eviction_signal", signal)], "", 1);
    }

    /// Drops the series of Pods whose uid `keep` rejects.
    pub fn retain_pods(&self, keep: impl Fn(&str) -> bool) {
        let mut probes = self.probes.lock();
        probes.counters.retain(|(.., uid), _| keep(uid));
        probes.histograms.retain(|(.., uid), _| keep(uid));
    }

    /// The body of `/metrics/probes`.
    pub fn render_probes(&self) -> String {
        let mut page = Page::default();
        self.probes.lock().render(&mut page);
        page.text
    }

    pub(crate) fn render(&self, page: &mut Page) {
        self.node.lock().render(page);
    }
}
