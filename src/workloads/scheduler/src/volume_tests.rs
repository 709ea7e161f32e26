//! Pods with volumes: where they can run, and what is written first.

use std::sync::Arc;

use barque_api::typed;
use barque_runtime::ObjectName;
use serde_json::{Value, json};

use crate::fixtures::*;
use crate::plan::{Plan, PlanOptions, plan};
use crate::pod::PodInfo;
use crate::state::ClusterState;
use crate::storage::{Attachment, Capacity, Class, Step};

const ZONE: &str = "topology.kubernetes.io/zone";

fn run(state: &ClusterState, pods: impl IntoIterator<Item = PodInfo>) -> Plan {
    plan(state, &queue(pods), &PlanOptions::default())
}

fn message(plan: &Plan) -> String {
    plan.failures.first().map(|(_, failure)| failure.message()).unwrap_or_default()
}

fn with_claims(name: &str, claims: &[&str]) -> PodInfo {
    let volume = |claim: &&str| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}});
    pod(name, json!({"volumes": claims.iter().map(volume).collect::<Vec<_>>()}))
}

fn set_class(state: &mut ClusterState, class: Value) {
    let name: Arc<str> = Arc::from(class["metadata"]["name"].as_str().expect("a name"));
    let class = Class::of(&typed::from_value(class).expect("a StorageClass"));
    state.storage_mut().set_class(&name, Some(class));
}

fn late(name: &str, provisioner: &str) -> Value {
    json!({"metadata": {"name": name}, "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"})
}

fn open_claim(name: &str, class: &str) -> Value {
    json!({
        "metadata": {"name": name, "uid": format!("uid-{name}")},
        "spec": {"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}},
        "status": {"phase": "Pending"},
    })
}

fn local(name: &str, host: &str, size: &str) -> Value {
    let terms = json!([{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [host]}]}]);
    json!({
        "metadata": {"name": name, "resourceVersion": "7"},
        "spec": {
            "storageClassName": "local", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": size},
            "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
        },
        "status": {"phase": "Available"},
    })
}

fn three_nodes() -> ClusterState {
    cluster([node_in("a", "z1"), node_in("b", "z1"), node_in("c", "z2")], [])
}

#[test]
fn what_is_missing_is_said() {
    let mut state = three_nodes();
    let says = |state: &ClusterState, text: &str| {
        let message = message(&run(state, [with_claims("p", &["data"])]));
        assert!(message.starts_with(&format!("0/3 nodes are available: {text}.")), "{message}");
    };
    says(&state, "persistentvolumeclaim \"data\" not found");
    set_claim(&mut state, open_claim("data", "now"));
    says(&state, "pod has unbound immediate PersistentVolumeClaims");
    set_claim(
        &mut state,
        json!({"metadata": {"name": "data"}, "spec": {"volumeName": "v"}, "status": {"phase": "Lost"}}),
    );
    says(&state, "persistentvolumeclaim \"data\" bound to non-existent persistentvolume \"v\"");
}

#[test]
fn bound_volumes_decide_where_a_pod_runs() {
    let mut state = three_nodes();
    claim_bound_to(&mut state, "data", "ReadWriteOnce", Some((ZONE, "z2")));
    assert_eq!(&*run(&state, [with_claims("p", &["data"])]).binds[0].node, "c");
    claim_bound_to(&mut state, "far", "ReadWriteOnce", Some((ZONE, "z3")));
    let message = message(&run(&state, [with_claims("p", &["data", "far"])]));
    assert!(message.contains("3 node(s) didn't match PersistentVolume's node affinity."), "{message}");
}

#[test]
fn old_names_of_zone_labels_are_understood() {
    let mut state = three_nodes();
    claim_bound_to(&mut state, "data", "ReadWriteOnce", None);
    let labels = json!({"failure-domain.beta.kubernetes.io/zone": "z2", "topology.kubernetes.io/region": ""});
    set_volume(&mut state, json!({"metadata": {"name": "pv-data", "labels": labels}, "status": {"phase": "Bound"}}));
    assert_eq!(&*run(&state, [with_claims("p", &["data"])]).binds[0].node, "c");
}

#[test]
fn a_claim_for_one_pod_is_used_by_one() {
    let mut state = three_nodes();
    claim_bound_to(&mut state, "data", "ReadWriteOncePod", None);
    let plan = run(&state, [with_claims("p", &["data"]), with_claims("q", &["data"])]);
    assert_eq!((plan.binds.len(), plan.failures.len()), (1, 1));
    assert!(message(&plan).contains("ReadWriteOncePod access mode already in-use by another pod"));
}

#[test]
fn late_claims_get_a_volume_of_the_node_or_ask_for_one() {
    let mut state = three_nodes();
    set_class(&mut state, late("local", "kubernetes.io/no-provisioner"));
    set_volume(&mut state, local("small", "a", "1Gi"));
    set_volume(&mut state, local("big", "b", "50Gi"));
    set_volume(&mut state, local("right", "b", "6Gi"));
    set_claim(&mut state, open_claim("data", "local"));
    let plan = run(&state, [with_claims("p", &["data"])]);
    let prepared = &plan.preparations[0];
    assert_eq!(&*prepared.node, "b", "the only node with volumes that are large enough");
    let Step::Keep { volume, version, uid, .. } = &prepared.steps[0] else { panic!("{:?}", prepared.steps) };
    assert_eq!((&**volume, version.as_str(), uid.as_str()), ("right", "7", "uid-data"));
    // Each volume is given away once.
    set_claim(&mut state, open_claim("more", "local"));
    set_claim(&mut state, open_claim("most", "local"));
    let plan = run(&state, ["data", "more", "most"].map(|claim| with_claims(claim, &[claim])));
    assert_eq!((plan.preparations.len(), plan.failures.len()), (2, 1));
    assert!(message(&plan).contains("3 node(s) didn't find available persistent volumes to bind."));

    let mut made = late("made", "example.com/disk");
    let expression = json!({"key": ZONE, "values": ["z2"]});
    made["allowedTopologies"] = json!([{"matchLabelExpressions": [expression]}]);
    set_class(&mut state, made);
    set_claim(&mut state, open_claim("new", "made"));
    let plan = run(&state, [with_claims("p", &["new"])]);
    assert_eq!(&*plan.preparations[0].node, "c");
    assert!(matches!(&plan.preparations[0].steps[..], [Step::Select { .. }]));
    // The choice stands until whoever makes the volume takes it back.
    let mut chosen = open_claim("new", "made");
    chosen["metadata"]["annotations"] = json!({"volume.kubernetes.io/selected-node": "a"});
    set_claim(&mut state, chosen);
    let plan = run(&state, [with_claims("p", &["new"])]);
    assert_eq!((&*plan.preparations[0].node, plan.preparations[0].steps.len()), ("a", 0));
}

#[test]
fn late_claims_choose_by_size_and_by_class_of_attributes() {
    let mut state = three_nodes();
    set_class(&mut state, late("local", "kubernetes.io/no-provisioner"));
    for (name, size) in [("six", "6Gi"), ("fifty", "50Gi")] {
        set_volume(&mut state, local(name, "a", size));
    }
    set_claim(&mut state, open_claim("large", "local"));
    let mut small = open_claim("small", "local");
    small["spec"]["resources"]["requests"]["storage"] = json!("1Gi");
    set_claim(&mut state, small.clone());
    let given = |state: &ClusterState| -> Vec<String> {
        let plan = run(state, [with_claims("p", &["large", "small"])]);
        let steps = plan.preparations.first().map(|prepared| prepared.steps.clone()).unwrap_or_default();
        let keeps = steps.iter().filter_map(|step| match step {
            Step::Keep { volume, claim, .. } => Some(format!("{}={volume}", claim.name)),
            _ => None,
        });
        keeps.collect()
    };
    assert_eq!(given(&state), ["small=six", "large=fifty"]);
    small["spec"]["volumeAttributesClassName"] = json!("gold");
    set_claim(&mut state, small);
    assert!(given(&state).is_empty(), "no volume is of that class");
    let mut gold = local("gold", "a", "50Gi");
    gold["spec"]["volumeAttributesClassName"] = json!("gold");
    set_volume(&mut state, gold);
    assert_eq!(given(&state), ["small=gold", "large=six"]);
}

/// One node that takes one volume of a driver.
fn one_place(driver: &str) -> ClusterState {
    let mut state = cluster([node("a", json!({}))], []);
    let driver = json!({"name": driver, "nodeID": "a", "allocatable": {"count": 1}});
    let drivers = typed::from_value(json!({"metadata": {"name": "a"}, "spec": {"drivers": [driver]}}));
    state.storage_mut().set_limits(&Arc::from("a"), Some(&drivers.expect("a CSINode")));
    state
}

/// The claims `one` and `two`, each with a volume of the driver `d`.
fn set_bound_claims(state: &mut ClusterState) {
    for name in ["one", "two"] {
        claim_bound_to(state, name, "ReadWriteOnce", None);
        set_volume(
            state,
            json!({
                "metadata": {"name": format!("pv-{name}")},
                "spec": {"csi": {"driver": "d", "volumeHandle": name}}, "status": {"phase": "Bound"},
            }),
        );
    }
}

#[test]
fn nodes_take_a_limited_number_of_volumes() {
    let mut state = one_place("d");
    set_bound_claims(&mut state);
    claim_bound_to(&mut state, "other", "ReadWriteOnce", None);
    let volume = json!({"metadata": {"name": "pv-other"}, "spec": {"csi": {"driver": "e", "volumeHandle": "one"}}});
    set_volume(&mut state, volume);
    state.set_pod(PodInfo { node: Some(Arc::from("a")), ..with_claims("o", &["other"]) });
    let plan = run(&state, [with_claims("p", &["one"]), with_claims("q", &["one"]), with_claims("r", &["two"])]);
    assert_eq!(plan.binds.len(), 2, "the same volume counts once, and one of another driver does not");
    assert!(message(&plan).contains("1 node(s) exceed max volume count."));
}

#[test]
fn volumes_that_are_still_attached_take_places() {
    let mut state = one_place("d");
    set_bound_claims(&mut state);
    let source = json!({"persistentVolumeName": "pv-one"});
    let attachment = json!({"metadata": {"name": "x"}, "spec": {"attacher": "d", "nodeName": "a", "source": source}});
    let attachment = Attachment::of(&typed::from_value(attachment).expect("a VolumeAttachment"));
    let name: Arc<str> = Arc::from("x");
    assert!(state.storage_mut().set_attachment(&name, Some(attachment)));
    let has_place = |state: &ClusterState, claim: &str| !run(state, [with_claims("p", &[claim])]).binds.is_empty();
    assert_eq!((has_place(&state, "one"), has_place(&state, "two")), (true, false));
    assert!(state.storage_mut().set_attachment(&name, None));
    assert!(has_place(&state, "two"));
}

#[test]
fn volumes_that_are_yet_to_be_made_take_places() {
    let mut state = one_place("example.com/disk");
    set_class(&mut state, late("made", "example.com/disk"));
    for claim in ["one", "two"] {
        set_claim(&mut state, open_claim(claim, "made"));
    }
    let (first, second) = (with_claims("p", &["one"]), with_claims("q", &["two"]));
    let plan = run(&state, [first.clone(), second.clone()]);
    assert_eq!((plan.preparations.len(), plan.failures.len()), (1, 1));
    assert!(message(&plan).contains("1 node(s) exceed max volume count."), "{}", message(&plan));
    // The place is kept while the volume is made.
    state.set_pod(first.clone());
    state.nominate(&first, &Arc::from("a"));
    assert!(run(&state, [second]).preparations.is_empty());
}

#[test]
fn storage_that_is_full_is_left_out() {
    let mut state = three_nodes();
    set_class(&mut state, late("made", "example.com/disk"));
    set_claim(&mut state, open_claim("new", "made"));
    let driver =
        typed::from_value(json!({"metadata": {"name": "example.com/disk"}, "spec": {"storageCapacity": true}}));
    state.storage_mut().set_driver(&Arc::from("example.com/disk"), Some(&driver.expect("a CSIDriver")));
    for (zone, size) in [("z1", "1Gi"), ("z2", "100Gi")] {
        let capacity = json!({
            "metadata": {"name": zone}, "storageClassName": "made", "capacity": size,
            "nodeTopology": {"matchLabels": {ZONE: zone}},
        });
        let capacity = Capacity::of(&typed::from_value(capacity).expect("a CSIStorageCapacity"));
        state.storage_mut().set_capacity(&ObjectName::new("default", zone), Some(capacity));
    }
    assert_eq!(&*run(&state, [with_claims("p", &["new"])]).preparations[0].node, "c");
    state.storage_mut().set_capacity(&ObjectName::new("default", "z2"), None);
    let message = message(&run(&state, [with_claims("p", &["new"])]));
    assert!(message.contains("3 node(s) did not have enough free storage."), "{message}");
}

fn nodes_of(plan: &Plan) -> Vec<&str> {
    plan.binds.iter().map(|bind| &*bind.node).collect()
}

#[test]
fn pods_with_one_read_write_once_claim_share_a_node_where_that_is_enforced() {
    for (enforces, nodes) in [(false, 3), (true, 1)] {
        let profiles = crate::profile::Profiles::default();
        let mut state =
            ClusterState::new(Arc::new(if enforces { profiles.enforcing_read_write_once(true) } else { profiles }));
        for name in ["a", "b", "c"] {
            state.set_node(node_in(name, "z1"));
        }
        claim_bound_to(&mut state, "data", "ReadWriteOnce", None);
        let plan = run(&state, ["p", "q", "r"].map(|name| with_claims(name, &["data"])));
        let used: std::collections::BTreeSet<_> = nodes_of(&plan).into_iter().collect();
        assert_eq!((plan.binds.len(), used.len()), (3, nodes));
    }
}

#[test]
fn a_read_write_once_claim_that_two_nodes_share_stays_usable_there_and_spreads_no_further() {
    let mut state = ClusterState::new(Arc::new(crate::profile::Profiles::default().enforcing_read_write_once(true)));
    for name in ["a", "b", "c"] {
        state.set_node(node_in(name, "z1"));
    }
    claim_bound_to(&mut state, "data", "ReadWriteOnce", None);
    for node in ["a", "b"] {
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
        state.set_pod(pod_of(pod_json(node, json!({"nodeName": node, "volumes": volumes}))));
    }
    let plan = run(&state, ["p", "q", "r"].map(|name| with_claims(name, &["data"])));
    assert_eq!((plan.binds.len(), nodes_of(&plan).contains(&"c")), (3, false));
}

#[test]
fn of_the_pods_with_one_unique_annotation_one_is_placed() {
    let unique = |name: &str, value: &str| {
        let mut pod = pod_json(name, json!({}));
        merge(&mut pod, json!({"metadata": {"annotations": {"barque.dev/unique": value}}}));
        pod_of(pod)
    };
    let plan = run(&three_nodes(), [unique("p", "db"), unique("q", "db"), unique("r", "cache")]);
    assert_eq!(plan.binds.len(), 2);
    assert!(message(&plan).contains("the other pod with the same barque.dev/unique"), "{}", message(&plan));
}

#[test]
fn a_later_plan_keeps_to_the_node_that_is_being_written_on_a_common_claim() {
    let mut state = three_nodes();
    set_class(&mut state, late("late", "example.com/disks"));
    for claim in ["common", "own"] {
        set_claim(&mut state, open_claim(claim, "late"));
    }
    let node = |state: &ClusterState| run(state, [with_claims("q", &["common", "own"])]).preparations[0].node.clone();
    let preferred = node(&state);
    let other: Arc<str> = Arc::from(if &*preferred == "c" { "a" } else { "c" });
    let first = run(&state, [with_claims("p", &["common"])]).preparations.remove(0);
    state.storage_mut().assume(&first.pod.name, &first.steps, &other);
    assert_eq!(node(&state), other);
    assert!(state.storage_mut().forget(&first.pod.name));
    assert_eq!(node(&state), preferred);
}
