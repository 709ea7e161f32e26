//! How a Pod's status as its agent sees it becomes the stored one. Pure.

use std::collections::HashSet;

use serde_json::{Map, Value};

/// Conditions that only the agent's word decides: absent there, absent at all.
const AGENT_CONDITIONS: [&str; 6] =
    ["PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready", "PodResizePending", "PodResizeInProgress"];
/// The scheduler's condition: an agent cannot change it.
const FOREIGN_CONDITION: &str = "PodScheduled";
/// Fields of the status that masters set.
const MASTER_FIELDS: [&str; 5] = [
    "qosClass",
    "nominatedNodeName",
    "resourceClaimStatuses",
    "extendedResourceClaimStatus",
    "nodeAllocatableResourceClaimStatuses",
];

/// The status to store; equal to `stored` if nothing changes.
#[must_use]
pub fn merge(stored: &Map<String, Value>, reported: Map<String, Value>) -> Map<String, Value> {
    let mut merged = reported;
    for field in MASTER_FIELDS {
        match stored.get(field) {
            Some(value) => merged.insert(field.to_owned(), value.clone()),
            None if field == "qosClass" => None,
            None => merged.remove(field),
        };
    }
    if let Some(start) = stored.get("startTime").filter(|v| !v.is_null()) {
        merged.insert("startTime".to_owned(), start.clone());
    }
    if matches!(phase(stored), Some("Succeeded" | "Failed")) && phase(stored) != phase(&merged) {
        // A Pod that has ended does not come back.
        for field in ["phase", "reason", "message"] {
            match stored.get(field) {
                Some(value) => merged.insert(field.to_owned(), value.clone()),
                None => merged.remove(field),
            };
        }
    }
    if phase(stored) == phase(&merged) && !merged.contains_key("reason") && !merged.contains_key("message") {
        // As with kubelets, what somebody wrote about this phase stays.
        for field in ["reason", "message"] {
            merged.extend(stored.get(field).map(|value| (field.to_owned(), value.clone())));
        }
    }
    let mut conditions = conditions(stored.get("conditions"), merged.remove("conditions"));
    // What a node acts on has been scheduled.
    if let Some(generation) = merged.get("observedGeneration").filter(|value| !value.is_null()) {
        for scheduled in conditions.iter_mut().filter(|condition| condition["type"] == FOREIGN_CONDITION) {
            scheduled["observedGeneration"] = generation.clone();
        }
    }
    if !conditions.is_empty() || stored.contains_key("conditions") {
        merged.insert("conditions".to_owned(), Value::Array(conditions));
    }
    for list in ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"] {
        let containers = merged.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for container in containers.filter_map(Value::as_object_mut) {
            // It is stored with one, if only an empty one.
            container.entry("lastState").or_insert_with(|| Value::Object(Map::new()));
        }
    }
    merged.retain(|_, value| !value.is_null());
    merged
}

fn phase(status: &Map<String, Value>) -> Option<&str> {
    status.get("phase").and_then(Value::as_str)
}

fn list(value: Option<&Value>) -> &[Value] {
    value.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn kind(condition: &Value) -> &str {
    condition.get("type").and_then(Value::as_str).unwrap_or_default()
}

/// All other conditions belong to controllers.
fn agent_may_write(condition: &Value) -> bool {
    match kind(condition) {
        "DisruptionTarget" => condition["reason"] == "TerminationByKubelet",
        kind => kind == FOREIGN_CONDITION || AGENT_CONDITIONS.contains(&kind),
    }
}

fn conditions(stored: Option<&Value>, reported: Option<Value>) -> Vec<Value> {
    let stored = list(stored);
    let reported = match reported {
        Some(Value::Array(all)) => all,
        _ => Vec::new(),
    };
    let mut merged: Vec<Value> = Vec::new();
    for mut condition in reported.into_iter().filter(agent_may_write) {
        let kind_of_this = kind(&condition);
        let before = stored.iter().find(|c| kind(c) == kind_of_this);
        if kind_of_this == FOREIGN_CONDITION
            && let Some(before) = before
        {
            merged.push(before.clone());
            continue;
        }
        // The time of the last transition is that of the first report of it.
        if let Some(before) = before.filter(|b| b.get("status") == condition.get("status"))
            && let Some(since) = before.get("lastTransitionTime").filter(|v| !v.is_null())
        {
            condition["lastTransitionTime"] = since.clone();
        }
        if let (Some(probe), Some(map)) = (before.and_then(|b| b.get("lastProbeTime")), condition.as_object_mut()) {
            map.insert("lastProbeTime".to_owned(), probe.clone());
        }
        merged.push(condition);
    }
    let present: HashSet<&str> = merged.iter().map(kind).collect();
    let stays = |condition: &&Value| !present.contains(kind(condition)) && !AGENT_CONDITIONS.contains(&kind(condition));
    let mut others: Vec<Value> = stored.iter().filter(stays).cloned().collect();
    merged.append(&mut others);
    // Equal sets are equal lists, so that order alone writes nothing.
    let position = |c: &Value| stored.iter().position(|s| kind(s) == kind(c)).unwrap_or(usize::MAX);
    merged.sort_by_key(position);
    merged
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn map(value: Value) -> Map<String, Value> {
        value.as_object().unwrap().clone()
    }

    #[test]
    fn the_same_report_again_changes_nothing() {
        let stored = map(json!({
            "phase": "Pending", "qosClass": "BestEffort",
            "conditions": [{"type": "PodScheduled", "status": "True", "lastTransitionTime": "t0"}],
        }));
        let report = map(json!({
            "phase": "Running", "podIP": "10.0.0.1", "startTime": "t1",
            "conditions": [
                {"type": "Ready", "status": "True", "lastTransitionTime": "t1"},
                {"type": "PodScheduled", "status": "False", "lastTransitionTime": "t9"},
            ],
        }));
        let once = merge(&stored, report.clone());
        assert_eq!(
            Value::Object(once.clone()),
            json!({
                "phase": "Running", "podIP": "10.0.0.1", "startTime": "t1", "qosClass": "BestEffort",
                "conditions": [
                    {"type": "PodScheduled", "status": "True", "lastTransitionTime": "t0"},
                    {"type": "Ready", "status": "True", "lastTransitionTime": "t1"},
                ],
            })
        );
        assert_eq!(merge(&once, report), once);
    }

    #[test]
    fn every_condition_of_a_running_pod_is_of_the_generation_that_runs() {
        let stored = map(json!({"conditions": [{"type": "PodScheduled", "status": "True", "observedGeneration": 1}]}));
        let merged = merge(&stored, map(json!({"phase": "Running", "observedGeneration": 2})));
        let scheduled = json!({"type": "PodScheduled", "status": "True", "observedGeneration": 2});
        assert_eq!(merged["conditions"], json!([scheduled]));
    }

    #[test]
    fn foreign_conditions_stay_and_the_agents_own_ones_go() {
        let stored = map(json!({"phase": "Running", "containerStatuses": [1], "conditions": [
            {"type": "DisruptionTarget", "status": "True"},
            {"type": "Ready", "status": "True", "lastTransitionTime": "t0"},
            {"type": "PodResizePending", "status": "True"},
        ]}));
        let report = map(json!({"phase": "Running", "conditions": [
            {"type": "Ready", "status": "False", "lastTransitionTime": "t5"},
        ]}));
        assert_eq!(
            Value::Object(merge(&stored, report)),
            json!({"phase": "Running", "conditions": [
                {"type": "DisruptionTarget", "status": "True"},
                {"type": "Ready", "status": "False", "lastTransitionTime": "t5"},
            ]})
        );
    }

    #[test]
    fn a_stale_copy_undoes_no_write_of_others() {
        let stored = map(json!({"phase": "Running", "message": "noted", "conditions": [
            {"type": "example.com/gate", "status": "True"}, {"type": "DisruptionTarget", "status": "False"},
        ]}));
        let mut report = json!({"phase": "Running", "conditions": [
            {"type": "example.com/gate", "status": "False"},
            {"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"},
            {"type": "example.com/removed", "status": "True"},
        ]});
        assert_eq!(merge(&stored, map(report.clone())), stored);
        report["conditions"][1]["reason"] = json!("TerminationByKubelet");
        assert_eq!(merge(&stored, map(report))["conditions"][1]["status"], "True");
    }

    #[test]
    fn an_ended_pod_does_not_come_back() {
        let stored = map(json!({"phase": "Failed", "reason": "NodeLost"}));
        let merged = merge(&stored, map(json!({"phase": "Running", "message": "hello"})));
        assert_eq!(Value::Object(merged), json!({"phase": "Failed", "reason": "NodeLost"}));
    }
}
