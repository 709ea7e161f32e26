//! Version 4 of the payload that Alertmanager sends to webhooks:
//! <https://prometheus.io/docs/alerting/latest/configuration/#webhook_config>.

use std::collections::BTreeMap;

use barque_admin::findings::Finding;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::message::{Message, line};

const MAX_ALERTS: usize = 200;
const MAX_VALUE_BYTES: usize = 2000;
/// Go's zero time, the end of an alert that fires.
const NO_END: &str = "0001-01-01T00:00:00Z";

type Labels = BTreeMap<&'static str, String>;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Alert {
    status: &'static str,
    labels: Labels,
    annotations: Labels,
    starts_at: String,
    ends_at: String,
    #[serde(rename = "generatorURL")]
    generator_url: &'static str,
    fingerprint: String,
}

/// `now` is the start of an open finding that has none.
pub fn payload(message: &Message, receiver: &str, now: Timestamp) -> Value {
    let Message { cluster, group, opened, ongoing, .. } = message;
    let mut all = message.changes();
    all.extend(ongoing.iter().map(|finding| (finding, None)));
    let alerts: Vec<_> = all.iter().take(MAX_ALERTS).map(|(finding, end)| alert(message, finding, *end, now)).collect();
    let common_labels = common(alerts.iter().map(|alert| &alert.labels));
    let group_labels =
        if message.escalation.is_some() { common_labels.clone() } else { Labels::from([("cluster", cluster.clone())]) };
    json!({
        "version": "4",
        "groupKey": format!("{{}}/{{group={group:?}}}:{}", label_set(&group_labels)),
        "truncatedAlerts": all.len() - alerts.len(),
        "status": if opened.is_empty() && ongoing.is_empty() { "resolved" } else { "firing" },
        "receiver": receiver,
        "groupLabels": group_labels,
        "commonLabels": common_labels,
        "commonAnnotations": common(alerts.iter().map(|alert| &alert.annotations)),
        "externalURL": "",
        "alerts": alerts,
    })
}

fn alert(message: &Message, finding: &Finding, end: Option<Timestamp>, now: Timestamp) -> Alert {
    let escalation = message.escalation.filter(|count| *count > 0).map(|count| count.to_string()).unwrap_or_default();
    let identity = labels(&[
        ("cluster", message.cluster.as_str()),
        ("alertname", finding.code.as_str()),
        ("severity", finding.severity.to_string().as_str()),
        ("area", finding.area.name().as_str()),
        ("subject", finding.subject.as_str()),
        ("escalation", escalation.as_str()),
    ]);
    let digest = Sha256::digest(match message.escalation {
        Some(_) => label_set(&identity),
        // In the shared group, it stays the same while the finding lasts.
        None => format!("{}/{}", message.cluster, finding.key()),
    });
    let impact = if finding.impact.is_empty() { String::new() } else { format!("Impact: {}. ", finding.impact) };
    Alert {
        status: if end.is_some() { "resolved" } else { "firing" },
        labels: identity,
        annotations: labels(&[
            ("summary", finding.problem.as_str()),
            ("description", format!("{impact}Remedy: {}", finding.remedy).as_str()),
        ]),
        starts_at: finding.since.clone().unwrap_or_else(|| format_time(end.unwrap_or(now))),
        ends_at: end.map_or_else(|| NO_END.to_owned(), format_time),
        generator_url: "",
        fingerprint: barque_api::hex::encode(&digest[..8]),
    }
}

/// As in `{a="1", b="2"}`.
fn label_set(labels: &Labels) -> String {
    let pairs: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    format!("{{{}}}", pairs.join(", "))
}

/// As in Prometheus, an empty label is absent.
fn labels(pairs: &[(&'static str, &str)]) -> Labels {
    pairs.iter().filter(|pair| !pair.1.is_empty()).map(|(name, value)| (*name, line(value, MAX_VALUE_BYTES))).collect()
}

fn common<'a>(mut all: impl Iterator<Item = &'a Labels>) -> Labels {
    let mut common = all.next().cloned().unwrap_or_default();
    for labels in all {
        common.retain(|name, value| labels.get(name) == Some(&*value));
    }
    common
}
