//! The one rule for early evictions, on dead and unfit nodes.

use barque_api::machine::{DISK_LOW, UNFIT};

use super::outages::probed;
use super::*;
use crate::node::replacement::{NodeFailure, may_evict_early};

/// Creates a ReplicaSet and its Pod `p` on `n1`. `spec` is that of the template.
fn replica(cluster: &mut Cluster, mut spec: Value) {
    spec["containers"] = json!([]);
    let set = json!({"selector": {}, "template": {"spec": spec}});
    cluster.create("replicasets.apps", json!({"metadata": {"name": "web", "namespace": "default"}, "spec": set}));
    let uid = cluster.object("replicasets.apps", "default", "web").unwrap().uid().to_owned();
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": uid, "controller": true});
    let lists = [spec["tolerations"].clone(), five_minutes()];
    spec["tolerations"] = lists.iter().filter_map(Value::as_array).flatten().cloned().collect();
    spec["nodeName"] = json!("n1");
    let metadata = json!({"name": "p", "namespace": "default", "ownerReferences": [owner]});
    cluster.create("pods", json!({"metadata": metadata, "spec": spec}));
}

/// `n1` fails in second 10, and `n2` is as `other` says. The Pod is bound in second `bound`.
fn is_evicted_early(failure: NodeFailure, spec: &Value, bound: u64, other: &Value) -> bool {
    let mut cluster = Cluster::with(|_| Vec::new());
    cluster.advance(Duration::from_secs(10));
    let (key, conditions) = match failure {
        NodeFailure::Dead => (UNREACHABLE, json!([{"type": "Ready", "status": "Unknown"}])),
        NodeFailure::Unfit => {
            (NOT_READY, json!([{"type": "Ready", "status": "True"}, {"type": UNFIT, "status": "True"}]))
        }
    };
    let taints = json!([{"key": key, "effect": "NoSchedule", "timeAdded": cluster.now_text()}]);
    let metadata = json!({"name": "n1", "labels": {"disk": "ssd", "kubernetes.io/hostname": "n1"}});
    let node = json!({"metadata": metadata, "spec": {"taints": taints}, "status": {"conditions": conditions}});
    cluster.create("nodes", node);
    let mut other = other.clone();
    other["metadata"]["name"] = json!("n2");
    if other["status"].is_null() {
        other["status"] = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    }
    cluster.create("nodes", other);
    let term = json!({"matchExpressions": [{"key": "disk", "operator": "Exists"}]});
    let volume = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
    cluster.create("persistentvolumes", json!({"metadata": {"name": "shared"}, "spec": volume}));
    let claim = json!({"accessModes": ["ReadWriteMany"], "volumeName": "shared"});
    let metadata = json!({"name": "shared", "namespace": "default"});
    cluster.create("persistentvolumeclaims", json!({"metadata": metadata, "spec": claim}));
    replica(&mut cluster, spec.clone());
    let time = format!("2026-01-01T00:00:{bound:02}Z");
    let scheduled = json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": time});
    cluster.patch_status("pods", "default", "p", json!({"conditions": [scheduled]}));
    cluster.advance(Duration::from_secs(10));

    let context = cluster.context();
    let pod = context.snapshot.find("pods", "default", "p").unwrap();
    let pod = pod.typed::<barque_api::k8s_openapi::api::core::v1::Pod>().unwrap();
    let node = context.snapshot.find(NODES, "", "n1").unwrap().typed::<Node>().unwrap();
    may_evict_early(&pod, &node, failure, &context)
}

#[test]
fn only_a_pod_that_came_before_the_failure_and_could_run_elsewhere_is_evicted_early() {
    let plain = json!({});
    let blanket = json!({"tolerations": [{"operator": "Exists", "effect": "NoSchedule"}]});
    let selector = json!({"nodeSelector": {"disk": "ssd"}});
    let mounting = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "shared"}}]});
    let with_disk = json!({"metadata": {"labels": {"disk": "ssd"}}});
    let tainted = json!({"spec": {"taints": [{"key": "team", "effect": "NoSchedule"}]}});
    let silent = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
    for (spec, bound, other, expected) in [
        (&plain, 9, &plain, true),
        (&plain, 10, &plain, true),
        (&plain, 11, &plain, false),
        (&blanket, 9, &plain, true),
        (&blanket, 10, &plain, false),
        (&blanket, 11, &plain, false),
        (&json!({"nodeName": "n1"}), 9, &plain, false),
        (&json!({"nodeSelector": {"kubernetes.io/hostname": "n1"}}), 9, &plain, false),
        (&selector, 9, &plain, false),
        (&selector, 9, &with_disk, true),
        (&mounting, 9, &plain, false),
        (&mounting, 9, &with_disk, true),
        (&plain, 9, &tainted, false),
        (&blanket, 9, &tainted, true),
        (&blanket, 9, &silent, false),
    ] {
        for failure in [NodeFailure::Dead, NodeFailure::Unfit] {
            assert_eq!(is_evicted_early(failure, spec, bound, other), expected, "{failure:?} {spec} {bound} {other}");
        }
    }
}

#[test]
fn a_node_with_a_minor_fault_is_better_only_than_a_dead_one() {
    let conditions = json!([{"type": "Ready", "status": "True"}, {"type": DISK_LOW, "status": "True"}]);
    let other = json!({"status": {"conditions": conditions}});
    for (failure, expected) in [(NodeFailure::Dead, true), (NodeFailure::Unfit, false)] {
        assert_eq!(is_evicted_early(failure, &json!({}), 9, &other), expected, "{failure:?}");
    }
}

fn is_terminating(cluster: &Cluster) -> bool {
    cluster.object("pods", "default", "p").unwrap().is_terminating()
}

#[test]
fn a_pod_leaves_a_dead_node_once_another_could_take_it() {
    let mut cluster = probed(3, 0);
    replica(&mut cluster, json!({"nodeSelector": {"disk": "ssd"}}));
    pass(&mut cluster, 60, &["n2", "n3"]);
    assert!(!is_terminating(&cluster));
    cluster.patch("nodes", "", "n2", json!({"metadata": {"labels": {"disk": "ssd"}}}));
    pass(&mut cluster, 16, &["n2", "n3"]);
    assert!(is_terminating(&cluster));
}

/// Keeps out Pods that are evicted as fast as they are created, once the node's taint is five minutes old.
#[test]
fn a_pod_that_is_created_on_a_dead_node_gets_its_whole_toleration() {
    let mut cluster = probed(3, 0);
    pass(&mut cluster, 400, &["n2", "n3"]);
    replica(&mut cluster, json!({"nodeName": "n1"}));
    pass(&mut cluster, 295, &["n2", "n3"]);
    assert!(!is_terminating(&cluster));
    pass(&mut cluster, 10, &["n2", "n3"]);
    assert!(is_terminating(&cluster));
}
