//! The fields of Nodes, Pods and Events that a bundle holds. A field that is not listed here stays on the master.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::redact;

/// The resources that have a summary.
pub const RESOURCES: [&str; 3] = ["nodes", "pods", "events"];
/// The message of such an Event has the output of a probe or hook.
const QUOTING_REASONS: [&str; 4] = ["Unhealthy", "ProbeWarning", "FailedPostStartHook", "FailedPreStopHook"];
const PAGE_BYTES: usize = 1 << 20;

/// The summaries of consecutive objects.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Page {
    /// By namespace and name.
    pub items: Vec<Value>,
    /// `NAMESPACE/NAME` of the last one, if more follow.
    pub next: Option<String>,
}

impl Page {
    /// Takes as many objects as fit.
    pub fn of<E>(resource: &str, objects: impl Iterator<Item = Result<Value, E>>) -> Result<Self, E> {
        let (shape, mut page, mut bytes) = (shape(resource), Self::default(), 0);
        for object in objects {
            if let Some(last) = page.items.last().filter(|_| bytes >= PAGE_BYTES) {
                let parts = ["namespace", "name"].map(|field| last["metadata"][field].as_str().unwrap_or_default());
                page.next = Some(parts.join("/"));
                break;
            }
            let mut item = select(&object?, &shape);
            if QUOTING_REASONS.iter().any(|reason| item["reason"] == *reason) {
                item["message"] = redact::MARK.into();
            }
            bytes += item.to_string().len();
            page.items.push(item);
        }
        page.items.iter_mut().for_each(redact::json);
        Ok(page)
    }
}

/// A field with `true` is kept whole.
fn shape(resource: &str) -> Value {
    let with = |names: &str, mut nested: Value| {
        for name in names.split(' ') {
            nested[name] = true.into();
        }
        nested
    };
    let only = |names: &str| with(names, json!({}));
    let metadata = only("namespace name uid creationTimestamp deletionTimestamp finalizers ownerReferences");
    let detail = only("reason exitCode signal startedAt finishedAt");
    let state = json!({"waiting": detail, "running": detail, "terminated": detail});
    let status = with("name image ready started restartCount", json!({"state": state, "lastState": state}));
    let container = only("name image resources");
    match resource {
        "nodes" => json!({
            "metadata": with("labels", metadata),
            "spec": only("podCIDRs taints unschedulable"),
            "status": only("addresses allocatable capacity conditions daemonEndpoints nodeInfo volumesInUse"),
        }),
        "pods" => json!({
            "metadata": metadata,
            "spec": with("nodeName priority restartPolicy", json!({"containers": container, "initContainers": container})),
            "status": with("phase reason podIPs qosClass startTime", json!({
                "conditions": only("type status reason lastTransitionTime"),
                "containerStatuses": status,
                "initContainerStatuses": status,
            })),
        }),
        "events" => with(
            "type reason message involvedObject source reportingComponent count series eventTime firstTimestamp lastTimestamp",
            json!({"metadata": metadata}),
        ),
        _ => json!({}),
    }
}

fn select(value: &Value, shape: &Value) -> Value {
    match (value, shape) {
        (Value::Array(items), Value::Object(_)) => items.iter().map(|item| select(item, shape)).collect(),
        (_, Value::Object(fields)) => {
            fields.iter().filter_map(|(name, shape)| Some((name.clone(), select(value.get(name)?, shape)))).collect()
        }
        _ => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(resource: &str, objects: Vec<Value>) -> Page {
        Page::of(resource, objects.into_iter().map(Ok::<Value, ()>)).unwrap()
    }

    #[test]
    fn what_a_container_has_printed_is_left_out() {
        let pod = |ended: Value| json!({"status": {"containerStatuses": [{"lastState": {"terminated": ended}}]}});
        assert_eq!(
            page("pods", vec![pod(json!({"exitCode": 3, "message": "x"}))]).items,
            [pod(json!({"exitCode": 3}))]
        );
        assert_eq!(
            page("events", vec![json!({"reason": "Unhealthy", "message": "x"})]).items[0]["message"],
            redact::MARK
        );
    }

    #[test]
    fn a_full_page_says_where_to_go_on() {
        let event = json!({"metadata": {"namespace": "a", "name": "b"}, "message": "x".repeat(PAGE_BYTES)});
        assert_eq!(page("events", vec![event.clone()]).next, None);
        let first = page("events", vec![event, json!({})]);
        assert_eq!((first.items.len(), first.next.as_deref()), (1, Some("a/b")));
    }
}
