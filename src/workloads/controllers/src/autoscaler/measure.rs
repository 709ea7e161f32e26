//! Where the figures come from: agents' own ones, and what other API servers
//! offer under `custom.metrics.k8s.io` and `external.metrics.k8s.io`.
//!
//! Source: `pkg/controller/podautoscaler/metrics`.

use std::sync::Arc;
use std::time::Duration;

use barque_api::Registry;
use barque_api::k8s_openapi::api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier};
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::quantity::Quantity;
use barque_api::resource::split_api_version;
use barque_api::status::qualified;
use barque_api::validation::Fields as _;
use barque_runtime::Usage;
use serde_json::Value;

use super::replicas::{Figure, Figures};
use crate::labels::format_selector;
use crate::pods;

/// The window of custom metrics that name none.
const DEFAULT_WINDOW: Duration = Duration::from_mins(1);

/// What other API servers measure. Controllers must not wait, so questions are
/// asked ahead: an answer that is not there yet comes with a later pass.
pub trait OutsideMetrics: Send + Sync + 'static {
    /// The document at a path below `/apis/GROUP/VERSION` of a group, or why
    /// there is none; `None` while it is being fetched.
    fn get(&self, group: &str, path: &str) -> Option<Result<Arc<Value>, String>>;
}

/// No other API server is asked.
pub struct NoOutsideMetrics;

impl OutsideMetrics for NoOutsideMetrics {
    fn get(&self, _group: &str, _path: &str) -> Option<Result<Arc<Value>, String>> {
        Some(Err("no API server serves these metrics".to_owned()))
    }
}

/// Why there is no figure.
#[derive(Debug, PartialEq, Eq)]
pub enum Missing {
    /// It is on its way.
    Later,
    /// For this reason.
    Failed(String),
}

impl From<String> for Missing {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

/// What agents measured of a resource: of whole Pods, or of one container.
///
/// # Errors
/// When nothing is known; with `awaited`, as long as anything is not known of a
/// Pod that runs.
pub fn of_resource(
    usage: &dyn Usage,
    awaited: bool,
    all: &[&Pod],
    resource: &str,
    container: Option<&str>,
) -> Result<Figures, Missing> {
    let mut figures = Figures::new();
    let mut known = false;
    for pod in all {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let Some(used) = usage.pod(pods::node_name(pod), uid) else {
            if awaited && pods::phase(pod) == "Running" {
                return Err(Missing::Later);
            }
            continue;
        };
        known = true;
        let wanted = used.containers.iter().filter(|candidate| container.is_none_or(|name| candidate.name == name));
        let amounts: Vec<u64> = wanted
            .filter_map(|container| match resource {
                // Both in thousandths; processors are told in billionths.
                "cpu" => Some(container.cpu_nanocores.div_ceil(1_000_000)),
                "memory" => Some(container.memory_bytes.saturating_mul(1_000)),
                _ => None,
            })
            .collect();
        if amounts.is_empty() {
            continue;
        }
        let value = i64::try_from(amounts.iter().sum::<u64>()).unwrap_or(i64::MAX);
        let figure = Figure { value, measured_at: used.measured_at, window: used.window };
        figures.insert(pod.metadata.name.clone().unwrap_or_default(), figure);
    }
    if known { Ok(figures) } else { Err("no metrics returned from resource metrics API".to_owned().into()) }
}

/// Escapes a part of a query.
fn escaped(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

fn query(parameters: &[(&str, String)]) -> String {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    let parts: Vec<String> = given.map(|(key, value)| format!("{key}={}", escaped(value))).collect();
    if parts.is_empty() { String::new() } else { format!("?{}", parts.join("&")) }
}

fn selector_of(metric: &MetricIdentifier) -> String {
    metric.selector.as_ref().map(format_selector).unwrap_or_default()
}

/// The items of an answer, of which there must be some.
fn items(outside: &dyn OutsideMetrics, group: &str, path: &str) -> Result<Vec<Value>, Missing> {
    let api = group.split('.').next().unwrap_or_default();
    let answer = outside.get(group, path).ok_or(Missing::Later)?;
    let document = answer.map_err(|why| format!("unable to fetch metrics from {api} metrics API: {why}"))?;
    let items = document.list("items");
    if items.is_empty() {
        Err(format!("no metrics returned from {api} metrics API").into())
    } else {
        Ok(items.to_vec())
    }
}

fn value_of(item: &Value) -> Result<i64, Missing> {
    let amount = Quantity::from_json(item.at("value")).map(Quantity::milli_value);
    amount.map_err(|error| format!("a value cannot be read: {error}").into())
}

/// A custom metric of each Pod that a selector selects.
///
/// # Errors
/// See [`Missing`].
pub fn of_pods(
    outside: &dyn OutsideMetrics,
    namespace: &str,
    selector: &str,
    metric: &MetricIdentifier,
    now: Timestamp,
) -> Result<Figures, Missing> {
    let query = query(&[("labelSelector", selector.to_owned()), ("metricLabelSelector", selector_of(metric))]);
    let path = format!("namespaces/{namespace}/pods/*/{}{query}", metric.name);
    let mut figures = Figures::new();
    for item in items(outside, "custom.metrics.k8s.io", &path)? {
        let seconds = item.int("windowSeconds").and_then(|seconds| u64::try_from(seconds).ok());
        let measured_at = item.text("timestamp").parse().unwrap_or(now);
        let window = seconds.map_or(DEFAULT_WINDOW, Duration::from_secs);
        let figure = Figure { value: value_of(&item)?, measured_at, window };
        figures.insert(item.at("describedObject").text("name").to_owned(), figure);
    }
    Ok(figures)
}

/// A custom metric of one object.
///
/// # Errors
/// See [`Missing`].
pub fn of_object(
    outside: &dyn OutsideMetrics,
    registry: &Registry,
    namespace: &str,
    object: &CrossVersionObjectReference,
    metric: &MetricIdentifier,
) -> Result<i64, Missing> {
    let (group, _) = split_api_version(object.api_version.as_deref().unwrap_or_default());
    let query = query(&[("metricLabelSelector", selector_of(metric))]);
    let path = if group.is_empty() && object.kind == "Namespace" {
        format!("namespaces/{namespace}/metrics/{}{query}", metric.name)
    } else {
        let row = registry.rows().iter().find(|row| row.group == group && row.kind == object.kind);
        let row = row.ok_or_else(|| format!("no matches for kind {:?}", object.kind))?;
        let resource = qualified(group, &row.plural);
        format!("namespaces/{namespace}/{resource}/{}/{}{query}", object.name, metric.name)
    };
    value_of(&items(outside, "custom.metrics.k8s.io", &path)?[0])
}

/// The sum of an external metric.
///
/// # Errors
/// See [`Missing`].
pub fn external(outside: &dyn OutsideMetrics, namespace: &str, metric: &MetricIdentifier) -> Result<i64, Missing> {
    let query = query(&[("labelSelector", selector_of(metric))]);
    let path = format!("namespaces/{namespace}/{}{query}", metric.name);
    let mut sum = 0_i64;
    for item in items(outside, "external.metrics.k8s.io", &path)? {
        sum = sum.saturating_add(value_of(&item)?);
    }
    Ok(sum)
}
