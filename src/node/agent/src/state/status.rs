//! Changes of a Pod's status alone, which are not worth a sync.
//!
//! A status is mostly the agent's own report. An agent that restarts reads it, so that running
//! containers stay ready and conditions keep their times; the page cache is enough for that.
//! After a power cut no container runs, and the history is in the Pod's checkpoint.
//! Only what others may have written must be synced: a terminal phase, and readiness gates.

use barque_model::json;
use bytes::Bytes;
use serde_json::Value;

use crate::assignments::Held;

/// A Pod's new status.
pub(super) struct Change {
    pub status: Value,
    pub needs_sync: bool,
}

/// `None` if more than the status has changed.
pub(super) fn change(old: &Held, new: &Held) -> Option<Change> {
    let ((old_pod, before), (pod, status)) = (split(&old.json)?, split(&new.json)?);
    if old.uid != new.uid || old_pod != pod {
        return None;
    }
    let mut gates = items(&pod["spec"]["readinessGates"]).map(|gate| &gate["conditionType"]);
    let needs_sync = is_terminal(&before)
        || is_terminal(&status)
        || gates.any(|kind| condition(&before, kind) != condition(&status, kind));
    Some(Change { status, needs_sync })
}

/// The Pod after a [`change`]. Its `managedFields`, which the agent never reads, stay as they were.
pub(super) fn apply(old: &Held, revision: u64, status: Value) -> Option<Held> {
    let mut pod = json::read(&old.json).ok()?;
    *pod.get_mut("status")? = status;
    if let Some(version) = pod.pointer_mut("/metadata/resourceVersion") {
        *version = Value::String(revision.to_string());
    }
    Some(Held { uid: old.uid.clone(), revision, json: Bytes::from(pod.to_string()) })
}

/// A Pod without what a status update changes, and its status.
fn split(text: &[u8]) -> Option<(Value, Value)> {
    let mut pod = json::read(text).ok()?;
    let status = pod.as_object_mut()?.remove("status")?;
    let metadata = pod.get_mut("metadata")?.as_object_mut()?;
    metadata.remove("managedFields");
    metadata.remove("resourceVersion");
    Some((pod, status))
}

fn is_terminal(status: &Value) -> bool {
    matches!(status["phase"].as_str(), Some("Succeeded" | "Failed"))
}

fn condition<'a>(status: &'a Value, kind: &Value) -> Option<&'a Value> {
    items(&status["conditions"]).find(|it| it["type"] == *kind).map(|it| &it["status"])
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
