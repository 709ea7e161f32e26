//! What an agent may say about its Node object, and what becomes of it. Pure.
//!
//! Labels: the last ones that the agent asked for are kept in an annotation, so
//! that a later difference shows who changed what. A label that somebody else
//! has changed or removed stays as it is, except the well-known ones that
//! describe the machine.

use barque_api::Object;
use barque_api::json::member;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::machine::{DISK_LOW, DNS_UNAVAILABLE, FOREIGN_WRITER, MachineIdentity, PORTS_SKIPPED, UNFIT};
use barque_api::world::format_time;
use barque_runtime::Record;
use barque_store::Snapshot;
use barque_teams::node_labels;
use serde_json::{Map, Value, json};

/// Annotation with the labels that the agent asked for last.
pub const AGENT_LABELS: &str = barque_runtime::epoch::AGENT_LABELS;
/// Labels that describe the machine: always as the agent says.
const MACHINE_LABELS: [&str; 6] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "node.kubernetes.io/instance-type",
];
/// Labels of this domain are out of nodes' reach.
const RESTRICTED_DOMAIN: &str = "node-restriction.kubernetes.io/";
const PROVIDER_ID: &[&str] = &["spec", "providerID"];

/// Why an agent's Node object is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// It is not JSON, or not an object.
    #[error("the Node object is not valid JSON")]
    Malformed,
    /// It is about another node.
    #[error("the Node object is named {0:?}, not as the session's node")]
    OtherName(String),
    /// A label that nodes must not set.
    #[error("a node may not set the label {0:?}")]
    RestrictedLabel(String),
}

/// The object as an agent sees itself, checked.
///
/// # Errors
/// See [`NodeError`].
pub fn parse(json: &[u8], node: &str) -> Result<Object, NodeError> {
    let object: Map<String, Value> = barque_api::json::from_untrusted(json).map_err(|_| NodeError::Malformed)?;
    let mut object = Object(object);
    // With it, an agent could pass any label off as its own.
    object.remove(&["metadata", "annotations", AGENT_LABELS]);
    if object.name() != node {
        return Err(NodeError::OtherName(object.name().to_owned()));
    }
    let restricted = object.labels().into_iter().flat_map(Map::keys).find(|key| key.contains(RESTRICTED_DOMAIN));
    if let Some(label) = restricted {
        return Err(NodeError::RestrictedLabel(label.clone()));
    }
    Ok(object)
}

/// Refuses a label that a kubelet could not set, unless the agent had it before this rule held.
pub(crate) fn check_labels(agent: &Object, snapshot: &Snapshot) -> Result<(), NodeError> {
    let had = |label: &str, value: &Value| {
        let last =
            snapshot.find("nodes", "", agent.name()).map(|node| node.text(&["metadata", "annotations", AGENT_LABELS]));
        last.and_then(|text| serde_json::from_str::<Value>(&text).ok())
            .is_some_and(|last| last.get(label) == Some(value))
    };
    let mut labels = agent.labels().into_iter().flatten();
    let new = labels.find(|(label, value)| node_labels::is_forbidden(label) && !had(label, value));
    new.map_or(Ok(()), |(label, _)| Err(NodeError::RestrictedLabel(label.clone())))
}

/// The machine that a stored Node was last given to. One that cannot be decoded is like no other machine.
pub(crate) fn machine(node: &Record) -> Option<MachineIdentity> {
    let node = node.excerpt(|_, field| field == "annotations").object;
    MachineIdentity::of(&node).unwrap_or_else(|_| Some(MachineIdentity::default()))
}

/// The object to create for a node that is not known yet.
#[must_use]
pub fn create(agent: &Object, now: Timestamp) -> Object {
    let labels = agent.labels().cloned().unwrap_or_default();
    let mut annotations =
        agent.get(&["metadata", "annotations"]).and_then(Value::as_object).cloned().unwrap_or_default();
    annotations.insert(AGENT_LABELS.to_owned(), Value::String(Value::Object(labels.clone()).to_string()));
    let mut node = Object::default();
    node.set(&["apiVersion"], json!("v1"));
    node.set(&["kind"], json!("Node"));
    node.set(&["metadata"], json!({"name": agent.name(), "labels": labels, "annotations": annotations}));
    node.set(&["spec"], agent.get(&["spec"]).cloned().unwrap_or_else(|| json!({})));
    // With a range of its choice, a node would get the traffic of another's Pods.
    for field in ["podCIDR", "podCIDRs"] {
        node.remove(&["spec", field]);
    }
    node.set(&["status"], Value::Object(status(&Map::new(), &status_of(agent), now)));
    node
}

/// The merge patch of metadata, and of a first `providerID`, for a node that exists; none if all is well.
#[must_use]
pub fn metadata_patch(stored: &Object, agent: &Object) -> Option<Value> {
    let empty = Map::new();
    let wanted = agent.labels().unwrap_or(&empty);
    let current = stored.labels().unwrap_or(&empty);
    let last: Map<String, Value> =
        stored.annotation(AGENT_LABELS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let mut labels = Map::new();
    for (key, value) in wanted {
        let machine = MACHINE_LABELS.contains(&key.as_str());
        // Untouched since the agent last set it, or never set by it.
        let ours = current.get(key) == last.get(key);
        if current.get(key) != Some(value) && (machine || ours) {
            labels.insert(key.clone(), value.clone());
        }
    }
    for (key, value) in &last {
        if !wanted.contains_key(key) && current.get(key) == Some(value) {
            labels.insert(key.clone(), Value::Null);
        }
    }
    let mut annotations = Map::new();
    for (key, value) in agent.get(&["metadata", "annotations"]).and_then(Value::as_object).into_iter().flatten() {
        if stored.annotation(key) != value.as_str() {
            annotations.insert(key.clone(), value.clone());
        }
    }
    if last != *wanted {
        annotations.insert(AGENT_LABELS.to_owned(), Value::String(Value::Object(wanted.clone()).to_string()));
    }
    let adds_id = stored.text(PROVIDER_ID).is_empty() && !agent.text(PROVIDER_ID).is_empty();
    if labels.is_empty() && annotations.is_empty() && !adds_id {
        return None;
    }
    let mut metadata = json!({"uid": stored.uid()});
    if !labels.is_empty() {
        metadata["labels"] = Value::Object(labels);
    }
    if !annotations.is_empty() {
        metadata["annotations"] = Value::Object(annotations);
    }
    let mut patch = json!({"metadata": metadata});
    if adds_id {
        patch["spec"] = json!({"providerID": agent.text(PROVIDER_ID)});
    }
    Some(patch)
}

/// The warning for an agent whose `providerID` is not its Node's. Refusing the agent would evict its Pods.
pub(crate) fn provider_id_conflict(stored: &Object, agent: &Object) -> Option<String> {
    let (kept, wanted) = (stored.text(PROVIDER_ID), agent.text(PROVIDER_ID));
    (!kept.is_empty() && !wanted.is_empty() && kept != wanted).then(|| {
        format!(
            "the agent's option providerID is {wanted:?}, but the Node has {kept:?}, which cannot be changed; \
             correct the option, or remove the node and join it again"
        )
    })
}

/// `status` of an object, empty if absent.
#[must_use]
pub fn status_of(object: &Object) -> Map<String, Value> {
    object.get(&["status"]).and_then(Value::as_object).cloned().unwrap_or_default()
}

/// The status to store; equal to `stored` if nothing changes. Times of
/// heartbeats alone are no change.
#[must_use]
pub fn status(stored: &Map<String, Value>, agent: &Map<String, Value>, now: Timestamp) -> Map<String, Value> {
    let mut merged = stored.clone();
    for (key, value) in agent {
        if key != "conditions" && !value.is_null() {
            merged.insert(key.clone(), value.clone());
        }
    }
    // An empty list clears the images and is stored as none; an agent that does
    // not know them yet says nothing.
    if merged.get("images").and_then(Value::as_array).is_some_and(Vec::is_empty) {
        merged.remove("images");
    }
    // Resources that others advertise on the node, such as `example.com/thing`,
    // are none of the agent's.
    for field in ["capacity", "allocatable"] {
        let advertised = stored.get(field).and_then(Value::as_object).into_iter().flatten();
        let Some(Value::Object(amounts)) = merged.get_mut(field) else { continue };
        for (name, amount) in advertised.filter(|(name, _)| name.contains('/')) {
            amounts.entry(name.as_str()).or_insert_with(|| amount.clone());
        }
    }
    if !merged.contains_key("allocatable")
        && let Some(capacity) = merged.get("capacity").cloned()
    {
        merged.insert("allocatable".to_owned(), capacity);
    }
    let list =
        |status: &Map<String, Value>| status.get("conditions").and_then(Value::as_array).cloned().unwrap_or_default();
    let kind = |condition: &Value| condition.get("type").and_then(Value::as_str).unwrap_or_default().to_owned();
    let mut reported = list(agent);
    reported.retain(Value::is_object);
    if !reported.iter().any(|condition| kind(condition) == "Ready") {
        reported.push(json!({
            "type": "Ready", "status": "True", "reason": "AgentReady", "message": "the agent is connected",
        }));
    }
    let mut conditions = list(stored);
    // After a downgrade, the agent would never take these back.
    for own in
        [UNFIT, DISK_LOW, DNS_UNAVAILABLE, PORTS_SKIPPED, FOREIGN_WRITER, barque_network::host::listeners::CONDITION]
    {
        conditions.retain(|old| kind(old) != own || reported.iter().any(|new| kind(new) == own));
    }
    for mut condition in reported {
        let at = conditions.iter().position(|c| kind(c) == kind(&condition));
        let before = at.map(|at| &conditions[at]);
        let said = |c: &Value| ["status", "reason", "message"].map(|field| c.get(field).cloned());
        if before.is_some_and(|before| said(before) == said(&condition)) {
            continue;
        }
        let same_status = before.filter(|before| before.get("status") == condition.get("status"));
        // An agent never learns that it was declared unknown, so its time is that of an earlier transition.
        let was_unknown = before.is_some_and(|before| before["status"] == "Unknown");
        let since = same_status
            .and_then(|before| before.get("lastTransitionTime"))
            .or_else(|| condition.get("lastTransitionTime").filter(|_| !was_unknown))
            .filter(|v| !v.is_null())
            .cloned();
        condition["lastTransitionTime"] = since.unwrap_or_else(|| json!(format_time(now)));
        if condition.get("lastHeartbeatTime").is_none_or(Value::is_null) {
            condition["lastHeartbeatTime"] = json!(format_time(now));
        }
        match at {
            Some(at) => conditions[at] = condition,
            None => {
                // Tools take the last condition for `Ready`, where the kubelet puts it.
                let ready = conditions.iter().position(|c| kind(c) == "Ready").unwrap_or(conditions.len());
                conditions.insert(ready, condition);
            }
        }
    }
    merged.insert("conditions".to_owned(), Value::Array(conditions));
    merged
}

/// Whether somebody has declared the node's state unknown: its agent, which is
/// here, knows better. Asked at heartbeats, so only the conditions are decoded
/// of the stored JSON.
#[must_use]
pub fn is_unknown(stored: &[u8]) -> bool {
    let text = member(stored, "status").and_then(|status| member(status, "conditions"));
    let conditions: Vec<Value> = text.and_then(|text| serde_json::from_slice(text).ok()).unwrap_or_default();
    conditions.iter().any(|c| c.get("status").and_then(Value::as_str) == Some("Unknown"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_keeps_a_forbidden_label_but_gets_no_new_one() {
        let role = "node-role.kubernetes.io/control-plane";
        let ask = |labels: Value| {
            let annotations = json!({AGENT_LABELS: labels.to_string()});
            parse(
                json!({"metadata": {"name": "n", "labels": labels, "annotations": annotations}}).to_string().as_bytes(),
                "n",
            )
            .unwrap()
        };
        let (agent, mut snapshot) =
            (ask(json!({role: "", "kubernetes.io/os": "linux", "disk": "ssd"})), Snapshot::default());
        assert_eq!(agent.annotation(AGENT_LABELS), None);
        assert_eq!(check_labels(&agent, &snapshot), Err(NodeError::RestrictedLabel(role.to_owned())));
        let stored = barque_store::Draft::encode(&create(&agent, Timestamp::UNIX_EPOCH));
        snapshot.stage(&barque_store::Op::Put(barque_store::Key::new("nodes", "", "n"), stored));
        assert_eq!(check_labels(&agent, &snapshot), Ok(()));
        assert!(check_labels(&ask(json!({role: "other"})), &snapshot).is_err());
    }

    fn agent(labels: Value) -> Object {
        let value = json!({
            "metadata": {"name": "n", "labels": labels},
            "status": {"capacity": {"cpu": "4"}, "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]},
        });
        parse(value.to_string().as_bytes(), "n").unwrap()
    }

    fn stored(agent: &Object) -> Object {
        let mut node = create(agent, Timestamp::UNIX_EPOCH);
        node.set(&["metadata", "uid"], json!("u"));
        node
    }

    #[test]
    fn a_new_node_is_ready_and_allocatable() {
        let node = create(&agent(json!({"a": "1"})), Timestamp::UNIX_EPOCH);
        assert_eq!(node.get(&["status", "allocatable", "cpu"]), Some(&json!("4")));
        let ready = &node.get(&["status", "conditions"]).unwrap()[0];
        assert_eq!((&ready["type"], &ready["status"]), (&json!("Ready"), &json!("True")));
        assert_eq!(ready["lastTransitionTime"], "1970-01-01T00:00:00Z");
    }

    #[test]
    fn an_agent_does_not_choose_its_pod_range() {
        let mut agent = agent(json!({}));
        agent.set(&["spec"], json!({"podCIDR": "10.244.1.0/25", "podCIDRs": ["10.244.1.0/25"], "providerID": "p"}));
        assert_eq!(stored(&agent).get(&["spec"]), Some(&json!({"providerID": "p"})));
    }

    #[test]
    fn a_provider_id_is_set_once() {
        let with = |id: &str| {
            let mut agent = agent(json!({}));
            agent.set(PROVIDER_ID, json!(id));
            agent
        };
        for (kept, wanted, is_set, conflicts) in
            [("", "a", true, false), ("a", "a", false, false), ("a", "", false, false), ("a", "b", false, true)]
        {
            let (node, agent) = (stored(&with(kept)), with(wanted));
            let spec = metadata_patch(&node, &agent).map(|patch| patch["spec"].clone());
            assert_eq!(spec, is_set.then(|| json!({"providerID": wanted})));
            assert_eq!(provider_id_conflict(&node, &agent).is_some(), conflicts);
        }
    }

    #[test]
    fn connecting_again_changes_nothing() {
        let agent = agent(json!({"a": "1"}));
        let node = stored(&agent);
        assert_eq!(metadata_patch(&node, &agent), None);
        let before = status_of(&node);
        let later = Timestamp::from_second(1_000).unwrap();
        assert_eq!(status(&before, &status_of(&agent), later), before);
    }

    #[test]
    fn labels_of_others_are_left_alone() {
        let mut node =
            stored(&agent(json!({"a": "1", "b": "1", "gone": "1", "kept": "1", "kubernetes.io/os": "linux"})));
        node.set(&["metadata", "labels", "b"], json!("by-hand"));
        node.set(&["metadata", "labels", "kept"], json!("by-hand"));
        node.set(&["metadata", "labels", "mine"], json!("x"));
        node.set(&["metadata", "labels", "kubernetes.io/os"], json!("beos"));
        let patch =
            metadata_patch(&node, &agent(json!({"a": "2", "b": "2", "mine": "y", "kubernetes.io/os": "linux"})));
        let labels = patch.unwrap()["metadata"]["labels"].clone();
        assert_eq!(labels, json!({"a": "2", "gone": null, "kubernetes.io/os": "linux"}));
    }

    #[test]
    fn conditions_are_merged_and_heartbeat_times_are_no_change() {
        let agent = agent(json!({}));
        let mut node = stored(&agent);
        let set = json!([
            {"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown", "lastTransitionTime": "t0"},
            {"type": "NetworkUnavailable", "status": "False"},
        ]);
        node.set(&["status", "conditions"], set);
        assert!(is_unknown(&serde_json::to_vec(&node.0).unwrap()));
        let said = json!({"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": "t5"}]});
        let now = Timestamp::from_second(1_000).unwrap();
        let merged = status(&status_of(&node), said.as_object().unwrap(), now);
        assert_eq!(merged["conditions"][0]["status"], "True");
        assert_eq!(merged["conditions"][0]["lastTransitionTime"], "1970-01-01T00:16:40Z");
        assert_eq!(merged["conditions"][1]["type"], "NetworkUnavailable");
        let said = json!({"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": "t6"}]});
        assert_eq!(status(&merged, said.as_object().unwrap(), now), merged);
    }

    #[test]
    fn a_return_from_unknown_is_dated_by_the_leader() {
        let with = |status: &str, since: &str| {
            let ready = json!({"type": "Ready", "status": status, "lastTransitionTime": since});
            Map::from_iter([("conditions".to_owned(), json!([ready]))])
        };
        for (stored, expected) in [("Unknown", "1970-01-01T00:00:00Z"), ("False", "agent"), ("True", "stored")] {
            let merged = status(&with(stored, "stored"), &with("True", "agent"), Timestamp::UNIX_EPOCH);
            assert_eq!(merged["conditions"][0]["lastTransitionTime"], expected, "{stored}");
        }
    }

    #[test]
    fn ready_stays_last_when_a_condition_is_added() {
        let said = json!({"conditions": [{"type": "Late", "status": "False"}]});
        let before = status_of(&stored(&agent(json!({}))));
        let merged = status(&before, said.as_object().unwrap(), Timestamp::UNIX_EPOCH);
        assert_eq!(merged["conditions"][0]["type"], "Late");
        assert_eq!(merged["conditions"][1]["type"], "Ready");
    }

    #[test]
    fn resources_that_others_advertise_stay() {
        let agent = agent(json!({}));
        let mut node = stored(&agent);
        for field in ["capacity", "allocatable"] {
            node.set(&["status", field], json!({"cpu": "2", "gone": "1", "example.com/thing": "5"}));
        }
        let merged = status(&status_of(&node), &status_of(&agent), Timestamp::UNIX_EPOCH);
        assert_eq!(merged["capacity"], json!({"cpu": "4", "example.com/thing": "5"}));
        let said = json!({"allocatable": {"cpu": "3"}});
        let merged = status(&merged, said.as_object().unwrap(), Timestamp::UNIX_EPOCH);
        assert_eq!(merged["allocatable"], json!({"cpu": "3", "example.com/thing": "5"}));
    }

    /// Keeps out: Nodes that are written because their agent started anew.
    #[test]
    fn images_stay_until_the_agent_knows_better() {
        let merge =
            |held: &Map<String, Value>, said: Value| status(held, said.as_object().unwrap(), Timestamp::UNIX_EPOCH);
        let images = json!([{"names": ["i:1"], "sizeBytes": 7}]);
        let held = merge(&Map::new(), json!({"images": images}));
        assert_eq!(held["images"], images);
        assert_eq!(merge(&held, json!({})), held);
        assert!(!merge(&held, json!({"images": []})).contains_key("images"));
    }

    /// Keeps out: a condition that is a text, and ends the task of its session.
    #[test]
    fn conditions_that_are_no_objects_are_left_out() {
        let said = json!({"conditions": ["Ready", 7]});
        let merged = status(&Map::new(), said.as_object().unwrap(), Timestamp::UNIX_EPOCH);
        assert_eq!(merged["conditions"].as_array().unwrap().len(), 1);
    }

    #[test]
    fn what_is_refused() {
        assert_eq!(parse(b"[]", "n"), Err(NodeError::Malformed));
        assert_eq!(parse(br#"{"metadata":{"name":"m"}}"#, "n"), Err(NodeError::OtherName("m".into())));
        let label = br#"{"metadata":{"name":"n","labels":{"x.node-restriction.kubernetes.io/a":"b"}}}"#;
        assert!(matches!(parse(label, "n"), Err(NodeError::RestrictedLabel(_))));
    }
}
