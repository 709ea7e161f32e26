//! What a restore from a backup does to Nodes and their Pods, before the cluster starts.
//!
//! Afterwards every node is silent, which the controllers take for an outage of the control plane:
//! they would replace nothing. So the restore tells the nodes that still run from the absent ones,
//! and the absent ones lose the Pods that a dead machine loses early. Their other Pods stay bound,
//! because an absent machine may only be partitioned.

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use barque_store::{Draft, Op, Snapshot};
use serde_json::{Value, json};

use super::replacement::is_replaceable;
use super::{NODES, UNREACHABLE, taints};
use crate::indexes::decode;
use crate::pods;

/// Messages of the condition `Ready`, which the node's first heartbeat replaces.
const ABSENT: &str = "The node did not respond when the cluster was restored.";
const AWAITED: &str = "The node has not connected since the cluster was restored.";
/// For so long, a restore vouches that an absent machine is off.
const ABSENCE_SECONDS: i64 = 24 * 60 * 60;

/// Whether a Node was absent at a restore within the last day, and has not connected since.
pub fn is_absent_since_restore(node: &Object, now: Timestamp) -> bool {
    list(node, &["status", "conditions"])
        .iter()
        .filter(|it| it["type"] == "Ready" && it["status"] == "Unknown" && it["message"] == ABSENT)
        .filter_map(|it| it["lastTransitionTime"].as_str()?.parse::<Timestamp>().ok())
        .any(|restored| (now.as_second() - restored.as_second()).abs() < ABSENCE_SECONDS)
}

/// The changes to the Nodes and Pods of a backup. Nodes that are not `survivors` are absent.
pub fn nodes_after_restore(snapshot: &Snapshot, survivors: &BTreeSet<String>, now: Timestamp) -> Vec<Op> {
    let mut ops = Vec::new();
    for record in snapshot.list(NODES, None) {
        let mut node = Object::clone(record.object());
        let message = if survivors.contains(node.name()) { AWAITED } else { ABSENT };
        set_ready(&mut node, json!({"status": "Unknown", "reason": "NodeStatusUnknown", "message": message}), now);
        // The scheduler starts before the controller that would add it.
        let mut all = list(&node, &["spec", "taints"]);
        all.retain(|it| it["key"] != UNREACHABLE || it["effect"] != "NoSchedule");
        all.push(json!(taints::new(UNREACHABLE, "NoSchedule", now)));
        node.set(&["spec", "taints"], Value::Array(all));
        ops.push(Op::Put(record.key().clone(), Draft::encode(&node)));
    }

    let unreachable = taints::new(UNREACHABLE, "NoExecute", now);
    for pod in snapshot.list("pods", None).filter_map(|record| decode::<Pod>(Arc::clone(record))) {
        let (record, pod) = (&pod.record, &*pod.value);
        let node = pods::node_name(pod);
        if node.is_empty() || survivors.contains(node) || pods::is_terminal(pod) {
            continue;
        }
        // A finalizer, such as a Job's, is owed the ordinary way of deletion.
        let has_finalizers = pod.metadata.finalizers.as_ref().is_some_and(|it| !it.is_empty());
        if !has_finalizers && is_replaceable(pod, &unreachable, snapshot) {
            ops.push(Op::Delete(record.key().clone()));
        } else if pods::is_ready(pod) {
            let mut object = Object::clone(record.object());
            set_ready(&mut object, json!({"status": "False", "reason": "NodeNotReady"}), now);
            ops.push(Op::Put(record.key().clone(), Draft::encode(&object)));
        }
    }
    ops
}

fn list(object: &Object, path: &[&str]) -> Vec<Value> {
    object.get(path).and_then(Value::as_array).cloned().unwrap_or_default()
}

fn set_ready(object: &mut Object, mut condition: Value, now: Timestamp) {
    condition["type"] = json!("Ready");
    condition["lastTransitionTime"] = json!(format_time(now));
    let mut all = list(object, &["status", "conditions"]);
    all.retain(|it| it["type"] != "Ready");
    all.push(condition);
    object.set(&["status", "conditions"], Value::Array(all));
}

#[cfg(test)]
mod tests {
    use barque_store::Key;

    use super::*;

    fn put(snapshot: &mut Snapshot, resource: &str, namespace: &str, name: &str, mut value: Value) {
        for (field, text) in [("name", name), ("uid", name), ("namespace", namespace)] {
            value["metadata"][field] = json!(text);
        }
        let draft = Draft::encode(&Object::from_value(value).unwrap());
        snapshot.stage(&Op::Put(Key::new(resource, namespace, name), draft));
    }

    #[test]
    fn only_absent_nodes_lose_pods_and_only_replaceable_ones() {
        let mut snapshot = Snapshot::default();
        let ready = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
        for name in ["alive", "absent"] {
            put(&mut snapshot, NODES, "", name, json!({"status": ready}));
        }
        let set = json!({"spec": {"selector": {}, "template": {"spec": {"containers": []}}}});
        put(&mut snapshot, "replicasets.apps", "default", "owner", set);
        for (name, node, kind) in [
            ("kept", "alive", "ReplicaSet"),
            ("replaced", "absent", "ReplicaSet"),
            ("fenced", "absent", "ReplicaSet"),
            ("db-0", "absent", "StatefulSet"),
        ] {
            let owner =
                json!({"apiVersion": "apps/v1", "kind": kind, "name": "owner", "uid": "owner", "controller": true});
            let toleration =
                json!({"key": UNREACHABLE, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300});
            let spec = json!({"nodeName": node, "containers": [], "tolerations": [toleration]});
            let annotations = json!({"barque.dev/failover": if name == "fenced" { "fence" } else { "" }});
            let pod = json!({"metadata": {"ownerReferences": [owner], "annotations": annotations}, "spec": spec, "status": ready});
            put(&mut snapshot, "pods", "default", name, pod);
        }

        for op in nodes_after_restore(&snapshot, &BTreeSet::from(["alive".to_owned()]), Timestamp::UNIX_EPOCH) {
            snapshot.stage(&op);
        }

        let is_ready =
            |name| snapshot.find("pods", "default", name).map(|it| it.object().has_condition("Ready", "True"));
        assert_eq!(["kept", "replaced", "fenced", "db-0"].map(is_ready), [Some(true), None, Some(false), Some(false)]);
        for (name, is_absent) in [("alive", false), ("absent", true)] {
            let node = snapshot.find(NODES, "", name).unwrap().object();
            assert!(node.has_condition("Ready", "Unknown"), "{name}");
            assert_eq!(list(node, &["spec", "taints"])[0]["effect"], "NoSchedule");
            let after = |seconds| is_absent_since_restore(node, Timestamp::from_second(seconds).unwrap());
            assert_eq!([0, ABSENCE_SECONDS - 1, ABSENCE_SECONDS].map(after), [is_absent, is_absent, false], "{name}");
        }
    }
}
