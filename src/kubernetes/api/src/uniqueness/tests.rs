use serde_json::{Value, json};

use super::mobility::is_tied;
use super::*;
use crate::typed;

fn modes(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn a_claim_with_one_writer_is_not_shared() {
    for (text, expected) in [
        ("ReadWriteOnce", Access::OneNode),
        ("ReadWriteOnce ReadOnlyMany", Access::OneNode),
        ("ReadWriteOncePod", Access::OnePod),
        ("ReadWriteOnce ReadWriteMany", Access::Shared),
        ("ReadOnlyMany", Access::Shared),
        ("", Access::OneNode),
    ] {
        assert_eq!(Access::of(&modes(text)), expected, "{text}");
    }
}

#[test]
fn each_kind_of_unique_pod_holds_something() {
    let fence = json!({"barque.dev/failover": "fence"});
    let replica = |workload: &str| vec![Exclusive::Replica(workload.to_owned())];
    for (kind, annotations, claim, expected) in [
        ("ReplicaSet", json!({}), "ReadWriteMany", vec![]),
        ("StatefulSet", fence.clone(), "ReadWriteMany", vec![Exclusive::Identity("p".to_owned())]),
        ("ReplicaSet", fence.clone(), "ReadWriteMany", replica("Deployment db")),
        ("DaemonSet", fence, "ReadWriteMany", replica("Pod p")),
        ("ReplicaSet", json!({ANNOTATION: "db"}), "ReadWriteMany", vec![Exclusive::Key("db".to_owned())]),
        ("ReplicaSet", json!({}), "ReadWriteOncePod", vec![Exclusive::Claim("data".to_owned())]),
        ("Job", json!({}), "ReadWriteOnce", vec![Exclusive::NodeClaim("data".to_owned())]),
    ] {
        let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": "db-7f", "uid": "o", "controller": true});
        let metadata = json!({"name": "p", "labels": {TEMPLATE_HASH: "7f"}, "annotations": annotations, "ownerReferences": [owner]});
        let spec =
            json!({"containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]});
        let pod: Pod = typed::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
        assert_eq!(exclusives(&pod, |_| Some(modes(claim))), expected, "{kind} {annotations} {claim}");
    }
}

#[test]
fn of_two_twins_at_most_one_may_start() {
    let mut holders = Vec::new();
    for (node, phase) in [("a", "Pending"), ("a", "Running"), ("b", "Pending"), ("b", "Running")] {
        holders.extend([false, true].map(|is_ending| Holder::new(node, phase, is_ending).unwrap()));
    }
    let name = String::new;
    for (one, other) in holders.iter().flat_map(|one| holders.iter().map(move |other| (*one, *other))) {
        for held in [Exclusive::Key(name()), Exclusive::Claim(name()), Exclusive::NodeClaim(name())] {
            // Both can have started on different nodes only before such claims were enforced.
            let may_share = matches!(held, Exclusive::NodeClaim(_))
                && (one.node == other.node || (one.has_started && other.has_started));
            assert_eq!(held.blocks(one, other) || held.blocks(other, one), !may_share, "{held} {one:?} {other:?}");
            assert!(!(held.blocks(one, other) && one.has_started && !other.has_started), "a newcomer stops no restart");
        }
        assert_eq!(Exclusive::Replica(name()).blocks(one, other), other.is_ending && !one.has_started);
    }
    assert!(Holder::new("a", "Failed", false).is_none() && Holder::new("", "Pending", false).is_none());
}

fn required(terms: &[(&str, &[&str])]) -> Value {
    let term = |(key, values): &(&str, &[&str])| json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
    json!({"nodeSelectorTerms": terms.iter().map(term).collect::<Value>()})
}

#[test]
fn a_volume_is_tied_by_its_affinity_whatever_its_source() {
    let host = "kubernetes.io/hostname";
    let tables: [(&str, &[(&str, &[&str])], bool); 8] = [
        ("hostPath", &[(host, &["n1"])], true),
        ("hostPath", &[], false),
        ("hostPath", &[(host, &["n1", "n2"])], false),
        ("hostPath", &[(host, &["n1"]), (host, &["n2"])], false),
        ("hostPath", &[("topology.topolvm.io/node", &["n1"])], true),
        ("hostPath", &[("topology.kubernetes.io/zone", &["a"])], false),
        ("local", &[("disk", &["serial-7"])], true),
        ("local", &[(host, &["n1", "n2"])], false),
    ];
    for (source, terms, expected) in tables {
        let affinity = (!terms.is_empty()).then(|| json!({"required": required(terms)}));
        let spec = json!({source: {"path": "/data"}, "nodeAffinity": affinity});
        let volume: PersistentVolume = typed::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        assert_eq!(is_tied(&volume, "n1"), expected, "{spec}");
    }
}

#[test]
fn a_pod_that_selects_one_node_cannot_move() {
    let affinity = |values: &[&str]| {
        let selector = required(&[("kubernetes.io/hostname", values)]);
        json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": selector}}})
    };
    for (mut spec, expected) in [
        (json!({"nodeSelector": {"kubernetes.io/hostname": "n1"}}), Some(Tie::Selector)),
        (json!({"nodeSelector": {"disk": "ssd"}}), None),
        (affinity(&["n1"]), Some(Tie::Selector)),
        (affinity(&["n1", "n2"]), None),
    ] {
        (spec["nodeName"], spec["containers"]) = (json!("n1"), json!([]));
        assert_eq!(tie(&typed::from_value::<PodSpec>(spec.clone()).unwrap(), []), expected, "{spec}");
    }
}

#[test]
fn only_a_pod_whose_data_is_all_on_its_node_has_no_twin_elsewhere() {
    let local: PersistentVolume =
        typed::from_value(json!({"metadata": {}, "spec": {"local": {"path": "/v"}}})).unwrap();
    let claim = |name: &str| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
    for (volumes, expected) in [
        (json!([claim("local")]), false),
        (json!([claim("local"), claim("shared")]), true),
        (json!([claim("local"), {"name": "n", "nfs": {"server": "s", "path": "/"}}]), true),
        (json!([{"name": "local", "ephemeral": {}}]), true),
    ] {
        let spec: PodSpec = typed::from_value(json!({"nodeName": "n", "containers": [], "volumes": volumes})).unwrap();
        let held = [Exclusive::Key("db".to_owned())];
        assert_eq!(can_have_twin_elsewhere(&held, &spec, [("local", &local)]), expected, "{volumes}");
    }
}
