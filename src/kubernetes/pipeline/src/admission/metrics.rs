//! What can be measured about admission, under upstream's names. One set for
//! the process: it is plugins that are counted, and they are the same for all.

use std::cell::Cell;
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::request::Operation;
pub(crate) use crate::request::Step;

impl Step {
    fn as_str(self) -> &'static str {
        match self {
            Self::Admit => "admit",
            Self::Validate => "validate",
        }
    }
}

fn name_of(operation: Operation) -> &'static str {
    match operation {
        Operation::Create => "CREATE",
        Operation::Update => "UPDATE",
        Operation::Delete => "DELETE",
        Operation::Connect => "CONNECT",
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PluginLabels {
    name: &'static str,
    operation: &'static str,
    r#type: &'static str,
    rejected: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StepLabels {
    operation: &'static str,
    r#type: &'static str,
    rejected: &'static str,
}

/// Names of webhooks are an administrator's choice, and few.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct WebhookLabels {
    name: String,
    r#type: &'static str,
    code: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RejectionLabels {
    name: String,
    r#type: &'static str,
    operation: &'static str,
}

type Durations<L> = Family<L, Histogram, fn() -> Histogram>;

struct Metrics {
    plugins: Durations<PluginLabels>,
    steps: Durations<StepLabels>,
    /// The series of `steps` by operation, step and rejection, each looked up once.
    known_steps: [[[OnceLock<Histogram>; 2]; 2]; 4],
    calls: Durations<WebhookLabels>,
    webhooks: Family<WebhookLabels, Counter>,
    rejections: Family<RejectionLabels, Counter>,
}

/// From 1 µs to 16 s.
fn durations() -> Histogram {
    Histogram::new(exponential_buckets(0.000_001, 4.0, 13))
}

static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics {
    plugins: Family::new_with_constructor(durations),
    steps: Family::new_with_constructor(durations),
    known_steps: Default::default(),
    calls: Family::new_with_constructor(durations),
    webhooks: Family::default(),
    rejections: Family::default(),
});

/// Shows the metrics.
pub fn register(registry: &mut Registry) {
    let metrics = &*METRICS;
    let name = "apiserver_admission_controller_admission_duration_seconds";
    registry.register(name, "Time of an admission plugin", metrics.plugins.clone());
    let name = "apiserver_admission_step_admission_duration_seconds";
    registry.register(name, "Time of all admission plugins", metrics.steps.clone());
    let name = "apiserver_admission_webhook_admission_duration_seconds";
    registry.register(name, "Time of calls to admission webhooks", metrics.calls.clone());
    let name = "apiserver_admission_webhook_request";
    registry.register(name, "Calls to admission webhooks; code is 200, error or timeout", metrics.webhooks.clone());
    let name = "apiserver_admission_webhook_rejection";
    registry.register(name, "Writes rejected by admission webhooks", metrics.rejections.clone());
}

tokio::task_local! {
    /// How long the task's request has waited for webhooks.
    static WEBHOOK_TIME: Cell<Duration>;
}

/// The result of a request's work, and how long that has waited for admission webhooks.
pub async fn with_webhook_time<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let timed = async move {
        let result = work.await;
        (result, WEBHOOK_TIME.with(Cell::get))
    };
    WEBHOOK_TIME.scope(Cell::default(), timed).await
}

/// The task has waited for webhooks. Calls that ran in parallel count once.
pub(crate) fn waited_for_webhooks(took: Duration) {
    // Nobody measures the writes of controllers.
    let _ = WEBHOOK_TIME.try_with(|total| total.set(total.get() + took));
}

fn yes_or_no(rejected: bool) -> &'static str {
    if rejected { "true" } else { "false" }
}

/// All plugins have been asked.
pub(crate) fn step(step: Step, operation: Operation, rejected: bool, took: Duration) {
    let labels = StepLabels { operation: name_of(operation), r#type: step.as_str(), rejected: yes_or_no(rejected) };
    METRICS.known_steps[operation as usize][step as usize][usize::from(rejected)]
        .get_or_init(|| METRICS.steps.get_or_create_owned(&labels))
        .observe(took.as_secs_f64());
}

/// A webhook was called; `code` says what came of it.
pub(crate) fn called(step: Step, name: &str, code: &'static str, took: Duration) {
    let labels = WebhookLabels { name: name.to_owned(), r#type: step.as_str(), code };
    METRICS.calls.get_or_create(&labels).observe(took.as_secs_f64());
    METRICS.webhooks.get_or_create(&labels).inc();
}

/// A webhook has refused a write.
pub(crate) fn refused(step: Step, operation: Operation, name: &str) {
    let labels = RejectionLabels { name: name.to_owned(), r#type: step.as_str(), operation: name_of(operation) };
    METRICS.rejections.get_or_create(&labels).inc();
}

/// The durations of one plugin. What is accepted is looked up once: it is on
/// the way of every write, many times.
pub(crate) struct PluginMeter {
    name: &'static str,
    accepted: [[OnceLock<Histogram>; 2]; 4],
}

impl PluginMeter {
    pub(crate) fn new(name: &'static str) -> Self {
        Self { name, accepted: Default::default() }
    }

    pub(crate) fn observe(&self, step: Step, operation: Operation, rejected: bool, took: Duration) {
        let labels = PluginLabels {
            name: self.name,
            operation: name_of(operation),
            r#type: step.as_str(),
            rejected: yes_or_no(rejected),
        };
        if rejected {
            METRICS.plugins.get_or_create(&labels).observe(took.as_secs_f64());
            return;
        }
        self.accepted[operation as usize][step as usize]
            .get_or_init(|| METRICS.plugins.get_or_create_owned(&labels))
            .observe(took.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_are_told_apart_by_what_they_did() {
        let mut registry = Registry::default();
        register(&mut registry);
        let meter = PluginMeter::new("TestPlugin");
        meter.observe(Step::Validate, Operation::Connect, false, Duration::from_micros(3));
        meter.observe(Step::Validate, Operation::Connect, false, Duration::from_micros(3));
        meter.observe(Step::Admit, Operation::Create, true, Duration::from_micros(3));
        called(Step::Admit, "hook.example.com", "200", Duration::from_millis(3));
        refused(Step::Admit, Operation::Update, "hook.example.com");
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).expect("text");
        let name = "apiserver_admission_controller_admission_duration_seconds_count";
        for line in [
            format!("{name}{{name=\"TestPlugin\",operation=\"CONNECT\",type=\"validate\",rejected=\"false\"}} 2"),
            format!("{name}{{name=\"TestPlugin\",operation=\"CREATE\",type=\"admit\",rejected=\"true\"}} 1"),
            "apiserver_admission_webhook_request_total{name=\"hook.example.com\",type=\"admit\",code=\"200\"} 1".to_owned(),
            "apiserver_admission_webhook_rejection_total{name=\"hook.example.com\",type=\"admit\",operation=\"UPDATE\"} 1"
                .to_owned(),
        ] {
            assert!(text.contains(&line), "no {line} in {text}");
        }
    }
}
