//! The JSON in the annotations of `autoscaling/v1`, as Go encodes it: fields in the order of
//! their structs, some of them also when they are unset.

use serde_json::{Map, Value};

/// One order that agrees with all the structs. Other keys follow alphabetically.
const ORDER: &str = "type status lastTransitionTime reason message object pods resource containerResource external \
    kind name apiVersion target metricName metricSelector targetValue currentValue targetAverageUtilization \
    currentAverageUtilization targetAverageValue currentAverageValue selector averageValue container matchLabels \
    ScaleUp ScaleDown StabilizationWindowSeconds SelectPolicy Policies Tolerance Type Value PeriodSeconds";

/// The text of an annotation.
pub(super) fn encode(key: &str, value: &Value) -> String {
    let name = key.rsplit('/').next().unwrap_or_default();
    let mut text = render(name, name, value);
    for special in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        text = text.replace(special, &format!("\\u{:04x}", u32::from(special)));
    }
    text
}

fn render(annotation: &str, field: &str, value: &Value) -> String {
    match value {
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(|item| render(annotation, field, item)).collect();
            format!("[{}]", items.join(","))
        }
        Value::Object(given) if field != "matchLabels" => {
            let mut members: Vec<_> = with_unset(annotation, field, given.clone()).into_iter().collect();
            members.sort_by_cached_key(|(key, _)| ORDER.split(' ').take_while(|known| *known != key.as_str()).count());
            let member = |(key, value): &(String, Value)| {
                format!("{}:{}", Value::from(key.as_str()), render(annotation, key, value))
            };
            format!("{{{}}}", members.iter().map(member).collect::<Vec<_>>().join(","))
        }
        other => other.to_string(),
    }
}

fn with_unset(annotation: &str, field: &str, mut members: Map<String, Value>) -> Map<String, Value> {
    let (keys, unset) = match (annotation, field) {
        ("metrics", "object") => ("targetValue", Some("0")),
        ("current-metrics", "object" | "external") => ("currentValue", Some("0")),
        ("current-metrics", "pods" | "resource" | "containerResource") => ("currentAverageValue", Some("0")),
        (_, "conditions") => ("lastTransitionTime", None),
        (_, "behavior") => ("ScaleUp ScaleDown", None),
        (_, "ScaleUp" | "ScaleDown") => ("StabilizationWindowSeconds SelectPolicy Policies Tolerance", None),
        _ => return members,
    };
    for key in keys.split(' ') {
        members.entry(key).or_insert_with(|| Value::from(unset));
    }
    members
}
