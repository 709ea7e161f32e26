//! Checks every revision of a scenario's Pods against `minAvailable`. A timeline shows
//! only one state a second, and none under the fault modes.

use std::collections::HashSet;

use barque_store::{Event, EventKind, Revision, View};
use serde_json::Value;

/// Fails if a deletion after revision `since` took the Pods that have been ready below
/// `min_available`. A Pod that only lost its readiness still counts: no controller chose that.
///
/// # Errors
/// Names the deleted Pod, or says that the history is compacted.
pub fn check(view: &View, since: Revision, min_available: usize) -> Result<(), String> {
    let (events, _) = view.changes("pods", since, usize::MAX).map_err(|error| error.to_string())?;
    let mut available = HashSet::new();
    for event in &events {
        let (pod, uid) = (event.record.object(), event.record.uid());
        if event.kind == EventKind::Deleted || pod.is_terminating() {
            if available.remove(uid) && available.len() + 1 == min_available {
                let (name, revision) = (pod.name(), event.record.revision());
                return Err(format!("deleting {name} at revision {revision} leaves fewer than {min_available} Pods"));
            }
        } else if is_ready(event) {
            available.insert(uid);
        }
    }
    Ok(())
}

fn is_ready(event: &Event) -> bool {
    let conditions = event.record.object().get(&["status", "conditions"]).and_then(Value::as_array);
    conditions.into_iter().flatten().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}
