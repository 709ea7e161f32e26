//! The metrics of an autoscaler, one by one: what each says, and which of them
//! counts.

use barque_api::Registry;
use barque_api::k8s_openapi::api::autoscaling::v2::{MetricIdentifier, MetricSpec, MetricTarget};
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity as Given;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::quantity::Quantity;
use barque_runtime::Usage;
use serde_json::{Value, json};

use super::measure::{self, Missing, OutsideMetrics};
use super::replicas::{self, Figures, Groups, Proposal, Tolerances, Youth, group};
use crate::labels::format_selector;

/// What metrics are judged by.
pub struct Sources<'a> {
    pub usage: &'a dyn Usage,
    /// Whether agents may still have to tell a new leader what Pods use.
    pub awaits_usage: bool,
    pub outside: &'a dyn OutsideMetrics,
    pub registry: &'a Registry,
    pub namespace: &'a str,
    /// The target's selector, as text.
    pub selector: String,
    pub pods: Vec<&'a Pod>,
    /// Replicas that are wanted now.
    pub current: i32,
    /// Replicas that there are.
    pub present: i32,
    pub tolerances: Tolerances,
    pub youth: Youth,
    pub now: Timestamp,
}

/// A metric that says nothing.
#[derive(Debug, PartialEq, Eq)]
pub struct Unusable {
    /// Of the condition and the event.
    pub reason: &'static str,
    /// See `reason`.
    pub message: String,
    /// The same, and whose failure it was.
    pub whole: String,
}

/// What all metrics say together.
#[derive(Debug, Default)]
pub struct Judged {
    /// The largest proposal.
    pub replicas: Option<i32>,
    /// The metric that made it.
    pub name: String,
    /// `status.currentMetrics`: one for each metric, without content if it says
    /// nothing.
    pub statuses: Vec<Value>,
    /// In the order of the metrics.
    pub problems: Vec<Unusable>,
}

/// What one metric says: the replicas, its name, its status.
type Said = (i32, String, Value);

fn milli(amount: Option<&Given>) -> Option<i64> {
    Quantity::parse(&amount?.0).ok().map(Quantity::milli_value)
}

fn shown(milli: i64) -> Value {
    json!(Quantity::from_milli(milli).to_string())
}

/// An amount of a resource: memory in binary notation where that is exact.
fn shown_of(resource: &str, milli: i64) -> Value {
    if resource == "memory" && milli % 1_000 == 0 {
        json!(Quantity::from_bytes(milli / 1_000).to_string())
    } else {
        shown(milli)
    }
}

fn within(context: &str) -> impl Fn(Missing) -> Missing {
    let context = context.to_owned();
    move |missing| match missing {
        Missing::Later => Missing::Later,
        Missing::Failed(why) => Missing::Failed(format!("{context}: {why}")),
    }
}

fn selector_of(metric: &MetricIdentifier) -> String {
    metric.selector.as_ref().map_or_else(|| "nil".to_owned(), format_selector)
}

/// A metric as messages name it.
fn described(metric: &MetricIdentifier) -> String {
    format!("external metric {}({})", metric.name, selector_of(metric))
}

impl Sources<'_> {
    /// Asks all metrics. An error means that an answer is on its way.
    ///
    /// # Errors
    /// See above; there is nothing to say about it.
    pub fn judge(&self, metrics: &[MetricSpec]) -> Result<Judged, ()> {
        let mut judged = Judged::default();
        for metric in metrics {
            let (reason, failure, said) = self.ask(metric);
            match said {
                Ok((replicas, name, status)) => {
                    judged.statuses.push(status);
                    if judged.replicas.is_none_or(|most| replicas > most) {
                        judged.replicas = Some(replicas);
                        judged.name = name;
                    }
                }
                Err(Missing::Later) => return Err(()),
                Err(Missing::Failed(message)) => {
                    let whole = format!("failed to get {failure}: {message}");
                    judged.problems.push(Unusable { reason, message, whole });
                    judged.statuses.push(json!({"type": ""}));
                }
            }
        }
        Ok(judged)
    }

    /// What a metric says, with the reason for which it may say nothing, and what
    /// has failed then.
    fn ask(&self, spec: &MetricSpec) -> (&'static str, String, Result<Said, Missing>) {
        match spec {
            MetricSpec { resource: Some(source), .. } => {
                let said = self.resource(&source.name, None, &source.target);
                ("FailedGetResourceMetric", format!("{} resource metric value", source.name), said)
            }
            MetricSpec { container_resource: Some(source), .. } => {
                let said = self.resource(&source.name, Some(&source.container), &source.target);
                ("FailedGetContainerResourceMetric", format!("{} container metric value", source.container), said)
            }
            MetricSpec { pods: Some(source), .. } => {
                let said = self.pods_metric(&source.metric, &source.target);
                ("FailedGetPodsMetric", "pods metric value".to_owned(), said)
            }
            MetricSpec { object: Some(source), .. } => {
                let context = format!(
                    "unable to get metric {} on {} {}/{}",
                    source.metric.name, source.described_object.kind, self.namespace, source.described_object.name
                );
                let value = measure::of_object(
                    self.outside,
                    self.registry,
                    self.namespace,
                    &source.described_object,
                    &source.metric,
                );
                let name = format!("{} metric {}", source.described_object.kind, source.metric.name);
                let status = json!({"describedObject": source.described_object, "metric": source.metric});
                let said = value
                    .map_err(within(&context))
                    .and_then(|value| self.amount(value, &source.target, "object", status, name, &source.metric));
                let mut failure = "object metric value".to_owned();
                if source.target.average_value.is_some() {
                    failure.push_str(&format!(": failed to get {} object metric", source.metric.name));
                }
                ("FailedGetObjectMetric", failure, said)
            }
            MetricSpec { external: Some(source), .. } => {
                let (metric, selector) = (&source.metric.name, selector_of(&source.metric));
                let context = format!("unable to get external metric {}/{metric}/{selector}", self.namespace);
                let value = measure::external(self.outside, self.namespace, &source.metric);
                let status = json!({"metric": source.metric});
                let name = described(&source.metric);
                let said = value
                    .map_err(within(&context))
                    .and_then(|value| self.amount(value, &source.target, "external", status, name, &source.metric));
                let what = if source.target.average_value.is_some() {
                    format!("{metric} external metric")
                } else {
                    format!("external metric {metric}")
                };
                ("FailedGetExternalMetric", format!("{metric} external metric value: failed to get {what}"), said)
            }
            other => {
                let why = format!("unknown metric source type {:?}", other.type_);
                ("InvalidMetricSourceType", format!("{} metric value", other.type_), Err(why.into()))
            }
        }
    }

    fn group(&self, figures: &Figures, cpu: bool) -> Result<Groups, Missing> {
        if self.pods.is_empty() {
            return Err("no pods returned by selector while calculating replica count".to_owned().into());
        }
        Ok(group(&self.pods, figures, cpu, self.youth, self.now))
    }

    fn resource(&self, name: &str, container: Option<&str>, target: &MetricTarget) -> Result<Said, Missing> {
        let (kind, field) = match container {
            Some(_) => ("ContainerResource", "containerResource"),
            None => ("Resource", "resource"),
        };
        let said = |what: String, current: Value| {
            let mut source = json!({"name": name, "current": current});
            if let Some(container) = container {
                source["container"] = json!(container);
            }
            (what, json!({"type": kind, field: source}))
        };
        let figures = || {
            let context = format!("unable to get metrics for resource {name}");
            let known = measure::of_resource(self.usage, self.awaits_usage, &self.pods, name, container);
            known.map_err(within(&context))
        };
        if let Some(average) = milli(target.average_value.as_ref()) {
            let proposal = figures().and_then(|figures| {
                let groups = self.group(&figures, name == "cpu")?;
                Ok(replicas::by_average(self.current, average, &figures, &groups, self.tolerances)?)
            });
            let proposal = proposal.map_err(within(&format!("failed to get {name} usage")))?;
            let current = json!({"averageValue": shown_of(name, proposal.value)});
            let (what, status) = said(format!("{name} resource"), current);
            return Ok((proposal.replicas, what, status));
        }
        let Some(percent) = target.average_utilization else {
            let why = "invalid resource metric source: neither an average utilization target nor an average value \
                       (usage) target was set";
            return Err(why.to_owned().into());
        };
        let proposal = figures().and_then(|figures| {
            let groups = self.group(&figures, name == "cpu")?;
            let requests = replicas::requests(&self.pods, name, container)?;
            Ok(replicas::by_utilization(self.current, percent, &figures, &requests, &groups, self.tolerances)?)
        });
        let Proposal { replicas, percent, value } =
            proposal.map_err(within(&format!("failed to get {name} utilization")))?;
        let of = if container.is_some() { "container resource" } else { "resource" };
        let (what, status) = said(
            format!("{name} {of} utilization (percentage of request)"),
            json!({"averageUtilization": percent, "averageValue": shown_of(name, value)}),
        );
        Ok((replicas, what, status))
    }

    fn pods_metric(&self, metric: &MetricIdentifier, target: &MetricTarget) -> Result<Said, Missing> {
        let average = milli(target.average_value.as_ref())
            .ok_or_else(|| "invalid pods metric source: no average value target was set".to_owned())?;
        let figures = measure::of_pods(self.outside, self.namespace, &self.selector, metric, self.now)
            .map_err(within(&format!("unable to get metric {}", metric.name)))?;
        let groups = self.group(&figures, false)?;
        let proposal = replicas::by_average(self.current, average, &figures, &groups, self.tolerances)?;
        let current = json!({"averageValue": shown(proposal.value)});
        let status = json!({"type": "Pods", "pods": {"metric": metric, "current": current}});
        Ok((proposal.replicas, format!("pods metric {}", metric.name), status))
    }

    /// A metric that is one amount for all replicas.
    fn amount(
        &self,
        value: i64,
        target: &MetricTarget,
        field: &str,
        mut status: Value,
        name: String,
        metric: &MetricIdentifier,
    ) -> Result<Said, Missing> {
        let (proposal, current, name) = if let Some(average) = milli(target.average_value.as_ref()) {
            let proposal = replicas::by_share(self.present, average, value, self.tolerances);
            (proposal, json!({"averageValue": shown(proposal.value)}), described(metric))
        } else if let Some(whole) = milli(target.value.as_ref()) {
            let proposal = replicas::by_value(self.current, whole, value, &self.pods, self.tolerances)?;
            (proposal, json!({"value": shown(proposal.value)}), name)
        } else {
            let why =
                format!("invalid {field} metric source: neither a value target nor an average value target was set");
            return Err(why.into());
        };
        status["current"] = current;
        let kind = if field == "object" { "Object" } else { "External" };
        Ok((proposal.replicas, name, json!({"type": kind, field: status})))
    }
}
