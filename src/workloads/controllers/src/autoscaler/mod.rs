//! Horizontal autoscalers: the size of a target follows what its Pods use, or
//! what other metrics say.
//!
//! [`replicas`] says how many replicas a metric asks for, [`behavior`] what of
//! that is allowed now. Rules, texts and times are upstream's
//! (`pkg/controller/podautoscaler`).

mod behavior;
mod measure;
mod metric;
mod replicas;
pub mod target;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec};
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::selector::LabelSelector;
use barque_api::selector::Operator::{DoubleEquals, Equals};
use barque_api::world::format_time;
use barque_api::{Object, StatusError};
use barque_model::clock;
use barque_runtime::{
    Aftermath, Batch, Controller, Event, EventKind, EventNote, EventSource, EventType, ObjectName, Picture, Planned,
    Reconcile, ReconcileContext, Usage,
};
use parking_lot::Mutex;
use serde_json::{Value, json};

use self::behavior::{History, Limits, limit};
pub use self::measure::{NoOutsideMetrics, OutsideMetrics};
use self::metric::{Judged, Sources};
use self::replicas::{Tolerances, Youth};
use self::target::Target;
use crate::duties::RegistrySource;
use crate::indexes::{Indexes, Typed, decode};
use crate::patch;
use crate::selecting::place_of_pairs;

const AUTOSCALERS: &str = "horizontalpodautoscalers.autoscaling";
/// Pause before answers that are on their way are looked for.
const ANSWER_PAUSE: Duration = Duration::from_secs(1);
/// Within this time agents have told a new leader what their Pods use.
const FIRST_USAGE: Duration = Duration::from_secs(30);

/// Times and tolerances; the defaults are upstream's.
#[derive(Debug, Clone)]
pub struct AutoscalerOptions {
    /// Each autoscaler is looked at this often.
    pub period: Duration,
    /// How far usage may be from its target, as a part of it, unless the
    /// autoscaler says so itself.
    pub tolerance: f64,
    /// Processors of a Pod are not judged by this much of its life.
    pub cpu_initialization: Duration,
    /// A Pod that became unready within this time was never ready.
    pub readiness_delay: Duration,
    /// A size is reduced to the largest that was wanted in this time.
    pub downscale_stabilization: Duration,
}

impl Default for AutoscalerOptions {
    fn default() -> Self {
        Self {
            period: Duration::from_secs(15),
            tolerance: 0.1,
            cpu_initialization: Duration::from_mins(5),
            readiness_delay: Duration::from_secs(30),
            downscale_stabilization: Duration::from_mins(5),
        }
    }
}

/// What is remembered of an autoscaler under this term.
struct Memory {
    uid: String,
    /// Begins when the target is seen for the first time.
    history: Option<History>,
    /// When it was looked at last, and what it said then.
    looked: Option<(Timestamp, Arc<HorizontalPodAutoscaler>)>,
}

/// See the module's documentation.
pub struct AutoscalerController {
    options: AutoscalerOptions,
    registry: RegistrySource,
    usage: Arc<dyn Usage>,
    outside: Arc<dyn OutsideMetrics>,
    indexes: Arc<Indexes>,
    memory: Arc<Mutex<HashMap<ObjectName, Memory>>>,
}

impl AutoscalerController {
    /// A controller that remembers nothing yet.
    pub fn new(
        options: AutoscalerOptions,
        registry: RegistrySource,
        usage: Arc<dyn Usage>,
        outside: Arc<dyn OutsideMetrics>,
        indexes: Arc<Indexes>,
    ) -> Self {
        Self { options, registry, usage, outside, indexes, memory: Arc::default() }
    }
}

fn selects(selector: &LabelSelector, pod: &Typed<Pod>) -> bool {
    let labels = pod.value.metadata.labels.as_ref();
    selector.matches_with(|key| labels?.get(key).map(String::as_str))
}

impl Controller for AutoscalerController {
    fn name(&self) -> &'static str {
        "horizontalpodautoscaling"
    }

    fn source(&self) -> EventSource {
        EventSource("horizontal-pod-autoscaler")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[AUTOSCALERS]
    }

    fn keys(&self, event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        let key = &event.record.key().object;
        if event.kind == EventKind::Deleted {
            self.memory.lock().remove(key);
        }
        vec![key.clone()]
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let record = context.snapshot.find(AUTOSCALERS, &key.namespace, &key.name).cloned();
        let Some(autoscaler) = record.and_then(decode::<HorizontalPodAutoscaler>) else {
            self.memory.lock().remove(key);
            return Reconcile::done();
        };
        if let Some(pause) = self.too_early(&autoscaler, context.now) {
            return Reconcile { requeue_after: Some(pause), ..Reconcile::default() };
        }
        let mut pass = Pass {
            controller: self,
            context,
            autoscaler: &autoscaler,
            status: Status::of(&autoscaler),
            events: Vec::new(),
        };
        let outcome = pass.run();
        if matches!(outcome, Outcome::Later) {
            return Reconcile { requeue_after: Some(ANSWER_PAUSE), ..Reconcile::default() };
        }
        self.remember(&autoscaler, |memory| memory.looked = Some((context.now, Arc::clone(&autoscaler.value))));
        let mut reconcile = Reconcile { requeue_after: Some(self.options.period), ..Reconcile::default() };
        if let Outcome::Resized(batch) = outcome {
            reconcile.batches.push(batch);
        }
        reconcile.writes.extend(pass.status.write(&autoscaler, context.now));
        reconcile.events = pass.events;
        reconcile
    }
}

impl AutoscalerController {
    /// How long until the next look, which a change of the object itself makes
    /// due. What this controller writes is no such change.
    fn too_early(&self, autoscaler: &Typed<HorizontalPodAutoscaler>, now: Timestamp) -> Option<Duration> {
        let key = &autoscaler.record.key().object;
        let mut all = self.memory.lock();
        let memory = all.get_mut(key)?;
        if memory.uid != autoscaler.record.uid() {
            all.remove(key);
            return None;
        }
        let (at, before) = memory.looked.as_ref()?;
        let pause = clock::pause_left(now, *at, self.options.period);
        (before.spec == autoscaler.value.spec && !pause.is_zero()).then_some(pause)
    }

    /// Works on what is remembered of an autoscaler.
    fn remember<T>(&self, autoscaler: &Typed<HorizontalPodAutoscaler>, work: impl FnOnce(&mut Memory) -> T) -> T {
        let uid = autoscaler.record.uid().to_owned();
        let mut all = self.memory.lock();
        let key = autoscaler.record.key().object.clone();
        work(all.entry(key).or_insert_with(|| Memory { uid, history: None, looked: None }))
    }
}

/// The status as it is to be.
#[derive(Clone)]
struct Status {
    current: i32,
    desired: i32,
    metrics: Option<Vec<Value>>,
    rescaled: bool,
    conditions: BTreeMap<&'static str, (bool, String, String)>,
}

/// Conditions in the order in which they are shown.
const CONDITIONS: [&str; 3] = ["AbleToScale", "ScalingActive", "ScalingLimited"];

impl Status {
    fn of(autoscaler: &Typed<HorizontalPodAutoscaler>) -> Self {
        let status = autoscaler.value.status.as_ref();
        let desired = status.map_or(0, |status| status.desired_replicas);
        let current = status.and_then(|status| status.current_replicas).unwrap_or(0);
        Self { current, desired, metrics: None, rescaled: false, conditions: BTreeMap::new() }
    }

    fn set(&mut self, kind: &'static str, holds: bool, reason: &str, message: impl Into<String>) {
        self.conditions.insert(kind, (holds, reason.to_owned(), message.into()));
    }

    /// Conditions that nothing was said about stay, and so do metrics while there
    /// is no target.
    fn write(&self, autoscaler: &Typed<HorizontalPodAutoscaler>, now: Timestamp) -> Option<barque_runtime::Write> {
        let stored = autoscaler.record.object();
        let before = stored.get(&["status", "conditions"]).and_then(Value::as_array).cloned().unwrap_or_default();
        let find = |kind: &str| before.iter().find(|condition| condition["type"] == kind).cloned();
        let conditions = CONDITIONS.iter().filter_map(|kind| {
            let old = find(kind);
            let Some((holds, reason, message)) = self.conditions.get(kind) else { return old };
            let status = if *holds { "True" } else { "False" };
            let since = old.filter(|old| old["status"] == status).map(|old| old["lastTransitionTime"].clone());
            let since = since.filter(|since| !since.is_null()).unwrap_or_else(|| json!(format_time(now)));
            Some(json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since}))
        });
        let mut status = Object::default();
        if self.current != 0 {
            status.set(&["currentReplicas"], json!(self.current));
        }
        status.set(&["desiredReplicas"], json!(self.desired));
        status.set(&["conditions"], Value::Array(conditions.collect()));
        let metrics = match &self.metrics {
            Some(metrics) => Some(json!(metrics)),
            None => stored.get(&["status", "currentMetrics"]).cloned(),
        };
        if let Some(metrics) = metrics.filter(|metrics| metrics.as_array().is_some_and(|list| !list.is_empty())) {
            status.set(&["currentMetrics"], metrics);
        }
        let last = if self.rescaled {
            Some(json!(format_time(now)))
        } else {
            stored.get(&["status", "lastScaleTime"]).cloned()
        };
        if let Some(last) = last {
            status.set(&["lastScaleTime"], last);
        }
        patch::status(AUTOSCALERS, &autoscaler.record, &status.0)
    }
}

enum Outcome {
    /// Some answers are on their way.
    Later,
    /// Only the status is written.
    Steady,
    /// The target gets another size first.
    Resized(Batch),
}

/// One look at one autoscaler.
struct Pass<'a> {
    controller: &'a AutoscalerController,
    context: &'a ReconcileContext,
    autoscaler: &'a Typed<HorizontalPodAutoscaler>,
    status: Status,
    events: Vec<EventNote>,
}

impl Pass<'_> {
    fn tell(&mut self, kind: EventType, reason: &'static str, message: impl Into<String>) {
        self.events.push(patch::note(AUTOSCALERS, &self.autoscaler.record, kind, reason, message));
    }

    /// Works on the history, which begins with the size that is found.
    fn history<T>(&self, current: i32, work: impl FnOnce(&mut History) -> T) -> T {
        let begin = || History::begin(current, self.context.now);
        self.controller.remember(self.autoscaler, |memory| work(memory.history.get_or_insert_with(begin)))
    }

    fn run(&mut self) -> Outcome {
        let spec = self.autoscaler.value.spec.clone();
        let namespace = &*self.autoscaler.record.key().object.namespace;
        let registry = (self.controller.registry)();
        let target = match target::find(&self.context.snapshot, &registry, namespace, &spec.scale_target_ref) {
            Ok(target) => target,
            Err(why) => {
                self.tell(EventType::Warning, "FailedGetScale", why.clone());
                let text = format!("the HPA controller was unable to get the target's current scale: {why}");
                self.status.set("AbleToScale", false, "FailedGetScale", text);
                return Outcome::Steady;
            }
        };
        let able = "the HPA controller was able to get the target's current scale";
        self.status.set("AbleToScale", true, "SucceededGetScale", able);
        let current = target.wanted;
        self.history(current, |_| ());
        let min = spec.min_replicas.unwrap_or(1);
        self.status.current = current;
        let (desired, reason) = if current == 0 && min != 0 {
            let text = "scaling is disabled since the replica count of the target is zero";
            self.status.set("ScalingActive", false, "ScalingDisabled", text);
            self.status.metrics = Some(Vec::new());
            (0, String::new())
        } else if current > spec.max_replicas {
            self.status.metrics = Some(Vec::new());
            (spec.max_replicas, "Current number of replicas above Spec.MaxReplicas".to_owned())
        } else if current < min {
            self.status.metrics = Some(Vec::new());
            (min, "Current number of replicas below Spec.MinReplicas".to_owned())
        } else {
            match self.by_metrics(&spec, &target, min) {
                Ok(Some(wish)) => wish,
                Ok(None) => return Outcome::Steady,
                Err(()) => return Outcome::Later,
            }
        };
        self.status.desired = desired;
        if desired == current { Outcome::Steady } else { self.resize(&target, desired, &reason) }
    }

    /// The size that the metrics ask for and the rules allow, and why. `None`
    /// if no metric can be used; an error while some are on their way.
    fn by_metrics(
        &mut self,
        spec: &HorizontalPodAutoscalerSpec,
        target: &Target,
        min: i32,
    ) -> Result<Option<(i32, String)>, ()> {
        self.status.metrics = Some(Vec::new());
        let Some(selector) = self.selector(target) else { return Ok(None) };
        let namespace = &self.autoscaler.record.key().object.namespace;
        let equal = selector.requirements.iter().filter(|rule| matches!(rule.operator, Equals | DoubleEquals));
        let pairs = equal.filter_map(|rule| Some((rule.key.as_str(), rule.values.first()?.as_str())));
        let mut pods = self.controller.indexes.pods_at(self.context, &place_of_pairs(namespace, pairs));
        pods.retain(|pod| selects(&selector, pod));
        if let Some(text) = self.rivals(&selector, &pods) {
            self.tell(EventType::Warning, "AmbiguousSelector", text.clone());
            self.status.set("ScalingActive", false, "AmbiguousSelector", text);
            return Ok(None);
        }
        let options = &self.controller.options;
        let rules = |up: bool| {
            let behavior = spec.behavior.as_ref()?;
            if up { behavior.scale_up.as_ref() } else { behavior.scale_down.as_ref() }
        };
        let tolerance = |up| {
            let given = rules(up).and_then(|rules| rules.tolerance.as_ref());
            let milli = given.and_then(|amount| barque_api::quantity::Quantity::parse(&amount.0).ok());
            milli.map_or(options.tolerance, |amount| amount.milli_value() as f64 / 1_000.0)
        };
        let registry = (self.controller.registry)();
        let is_first = self.controller.remember(self.autoscaler, |memory| memory.looked.is_none());
        let sources = Sources {
            usage: self.controller.usage.as_ref(),
            awaits_usage: is_first && self.context.running_for < FIRST_USAGE,
            outside: self.controller.outside.as_ref(),
            registry: &registry,
            namespace,
            selector: selector.to_string(),
            pods: pods.iter().map(|pod| &*pod.value).collect(),
            current: target.wanted,
            present: target.present,
            tolerances: Tolerances { up: tolerance(true), down: tolerance(false) },
            youth: Youth { cpu_initialization: options.cpu_initialization, readiness_delay: options.readiness_delay },
            now: self.context.now,
        };
        let Judged { replicas, name, statuses, problems } =
            sources.judge(spec.metrics.as_deref().unwrap_or_default())?;
        self.status.metrics = Some(statuses);
        for problem in &problems {
            self.tell(EventType::Warning, problem.reason, problem.message.clone());
        }
        let count = spec.metrics.as_ref().map_or(0, Vec::len);
        let shrinks = replicas.is_some_and(|replicas| replicas < target.wanted);
        let wanted = match (replicas, problems.first()) {
            (Some(replicas), None) => replicas,
            (Some(replicas), Some(_)) if !shrinks => replicas,
            (_, Some(first)) => {
                let text = format!("the HPA was unable to compute the replica count: {}", first.message);
                self.status.set("ScalingActive", false, first.reason, text);
                let invalid = problems.len();
                let text =
                    format!("invalid metrics ({invalid} invalid out of {count}), first error is: {}", first.whole);
                self.tell(EventType::Warning, "FailedComputeMetricsReplicas", text);
                return Ok(None);
            }
            (None, None) => return Ok(None),
        };
        let text = format!("the HPA was able to successfully calculate a replica count from {name}");
        self.status.set("ScalingActive", true, "ValidMetricFound", text);
        let current = target.wanted;
        let limits = Limits {
            min,
            max: spec.max_replicas,
            behavior: spec.behavior.as_ref(),
            stabilization: options.downscale_stabilization,
        };
        let now = self.context.now;
        let verdict = self.history(current, |history| limit(history, &limits, current, wanted, now));
        let (reason, message) = verdict.able;
        self.status.set("AbleToScale", true, reason, message);
        let (limited, (reason, message)) = verdict.limited;
        self.status.set("ScalingLimited", limited, reason, message);
        let why = if wanted > current { format!("{name} above target") } else { "All metrics below target".to_owned() };
        Ok(Some((verdict.replicas, why)))
    }

    fn selector(&mut self, target: &Target) -> Option<LabelSelector> {
        match &target.selector {
            Some(Ok(selector)) => return Some(selector.clone()),
            None => {
                self.tell(EventType::Warning, "SelectorRequired", "selector is required");
                let text = "the HPA target's scale is missing a selector";
                self.status.set("ScalingActive", false, "InvalidSelector", text);
            }
            Some(Err(why)) => {
                let text = format!("couldn't convert selector into a corresponding internal selector object: {why}");
                self.tell(EventType::Warning, "InvalidSelector", text.clone());
                self.status.set("ScalingActive", false, "InvalidSelector", text);
            }
        }
        None
    }

    /// Two autoscalers over the same Pods would work against each other.
    fn rivals(&self, selector: &LabelSelector, pods: &[Typed<Pod>]) -> Option<String> {
        let own = &self.autoscaler.record.key().object;
        let registry = (self.controller.registry)();
        let rivals = self.context.snapshot.list(AUTOSCALERS, Some(&own.namespace)).filter(|record| {
            if record.key().object == *own {
                return true;
            }
            let Some(other) = decode::<HorizontalPodAutoscaler>(Arc::clone(record)) else { return false };
            let reference = &other.value.spec.scale_target_ref;
            let target = target::find(&self.context.snapshot, &registry, &own.namespace, reference);
            let Some(Ok(theirs)) = target.ok().and_then(|target| target.selector) else { return false };
            pods.iter().any(|pod| selects(&theirs, pod))
        });
        let names: Vec<String> = rivals.map(|record| record.key().object.to_string()).collect();
        let list = names.join(" ");
        (names.len() > 1).then(|| format!("pods by selector {selector} are controlled by multiple HPAs: [{list}]"))
    }

    fn resize(&mut self, target: &Target, desired: i32, reason: &str) -> Outcome {
        let (current, now) = (target.wanted, self.context.now);
        let Some(write) = target.resize(desired) else { return Outcome::Steady };
        let mut failed = self.status.clone();
        failed.desired = self.autoscaler.value.status.as_ref().map_or(0, |status| status.desired_replicas);
        let text = format!("the HPA controller was able to update the target scale to {desired}");
        self.status.set("AbleToScale", true, "SucceededRescale", text);
        self.status.rescaled = true;
        self.history(current, |history| history.changed(current, desired, now));
        let told = |kind, reason, text| patch::note(AUTOSCALERS, &self.autoscaler.record, kind, reason, text);
        let size = format!("New size: {desired}; reason: {reason}");
        let success = told(EventType::Normal, "SuccessfulRescale", size.clone());
        let failure = told(EventType::Warning, "FailedRescale", size);
        let (memory, autoscaler) = (Arc::clone(&self.controller.memory), self.autoscaler.clone());
        let on_failure = move |error: &StatusError| {
            if let Some(memory) = memory.lock().get_mut(&autoscaler.record.key().object) {
                memory.history.iter_mut().for_each(History::undo);
                memory.looked = None;
            }
            let text = format!("the HPA controller was unable to update the target scale: {error}");
            failed.set("AbleToScale", false, "FailedUpdateScale", text);
            let message = format!("{}; error: {error}", failure.message);
            Aftermath {
                writes: failed.write(&autoscaler, now).into_iter().collect(),
                events: vec![EventNote { message, ..failure }],
            }
        };
        let planned = Planned { write, notes: vec![success] };
        Outcome::Resized(Batch { writes: vec![planned], on_failure: Some(Box::new(on_failure)), ..Batch::default() })
    }
}

#[cfg(test)]
mod tests;
