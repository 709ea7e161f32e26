//! Unfit nodes, and brakes: what is predicted and reported is what happens.

use barque_api::machine::{DISK_LOW, UNFIT};
use barque_api::node_health::UNRELIABLE;

use super::*;
use crate::node::unfit::UnfitNodeController;

const NAMES: [&str; 7] = ["n0", "n1", "n2", "n3", "n4", "n5", "n6"];

/// A node in each of these zones, with a ReplicaSet's Pod of its name.
fn running(zones: &str) -> Cluster {
    let mut cluster = Cluster::with_liveness(|indexes, liveness| {
        let (ears, options): (Arc<dyn Liveness>, _) = (Arc::clone(liveness) as _, NodeLifecycleOptions::default());
        vec![
            Arc::new(NodeLifecycleController::new(options.clone(), Arc::clone(&ears), Arc::clone(indexes))) as _,
            Arc::new(TaintEvictionController::new(options, ears, Arc::clone(indexes))) as _,
            Arc::new(UnfitNodeController::default()) as _,
        ]
    });
    let spec = json!({"selector": {}, "template": {"spec": {"containers": []}}});
    cluster.create("replicasets.apps", json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec}));
    let uid = cluster.object("replicasets.apps", "default", "web").unwrap().uid().to_owned();
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": uid, "controller": true});
    for (name, zone) in NAMES.into_iter().zip(zones.chars()) {
        node(&mut cluster, name);
        cluster.patch("nodes", "", name, json!({"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}}));
        pod(&mut cluster, name, name, five_minutes());
        cluster.patch("pods", "default", name, json!({"metadata": {"ownerReferences": [owner]}}));
    }
    pass(&mut cluster, 12, &NAMES[..zones.len()]);
    cluster
}

fn set_unfit(cluster: &mut Cluster, name: &str, status: &str) {
    let conditions = json!([{"type": "Ready", "status": "True"}, {"type": UNFIT, "status": status}]);
    cluster.patch_status("nodes", "", name, json!({"conditions": conditions}));
}

fn kill(cluster: &mut Cluster, name: &str) {
    cluster.patch_status("pods", "default", name, json!({"conditions": [{"type": "Ready", "status": "False"}]}));
}

fn holding(cluster: &Cluster) -> Option<Brake> {
    Brake::holding(&cluster.snapshot()).into_keys().next()
}

#[test]
fn the_loss_of_three_nodes_is_braked_as_predicted_and_reported() {
    for (zones, brake, evictions) in [
        ("aaaabbb", None, 3),
        ("aaabb", Some(Brake::MostAway), 3),
        ("aaaab", Some(Brake::Zone), 0),
        ("abc", Some(Brake::AllAway), 0),
    ] {
        let mut cluster = running(zones);
        assert_eq!(Brake::after_loss(&cluster.snapshot(), &["n0", "n1", "n2"].into()), brake, "{zones}");
        pass(&mut cluster, 12, &NAMES[3..zones.len()]);
        assert_eq!(holding(&cluster), brake, "{zones}");
        pass(&mut cluster, 370, &NAMES[3..zones.len()]);
        assert_eq!(evicted(&cluster), evictions, "{zones}");
    }
}

#[test]
fn an_unfit_node_gets_no_pods_and_loses_only_those_that_are_dead_and_replaceable() {
    let mut cluster = running("ab");
    pod(&mut cluster, "bare", "n0", five_minutes());
    kill(&mut cluster, "bare");
    set_unfit(&mut cluster, "n0", "True");
    pass(&mut cluster, 20, &NAMES[..2]);
    assert_eq!(taints_of(&cluster, "n0"), ["not-ready:NoSchedule"]);
    assert_eq!(evicted(&cluster), 0);
    kill(&mut cluster, "n0");
    pass(&mut cluster, 2, &NAMES[..2]);
    assert_eq!(evicted(&cluster), 1);
    set_unfit(&mut cluster, "n0", "False");
    cluster.settle();
    assert!(taints_of(&cluster, "n0").is_empty());
}

#[test]
fn nothing_is_evicted_while_most_nodes_are_unfit_nor_while_they_recover() {
    let mut cluster = running("abc");
    for (status, brake) in [("True", Some(Brake::MostUnfit)), ("False", None)] {
        for name in ["n0", "n1"] {
            kill(&mut cluster, name);
            set_unfit(&mut cluster, name, status);
            pass(&mut cluster, 5, &NAMES[..3]);
        }
        pass(&mut cluster, 20, &NAMES[..3]);
        assert_eq!((evicted(&cluster), holding(&cluster)), (0, brake));
    }
}

#[test]
fn the_brake_of_a_zone_covers_machines_unless_they_are_known_to_be_dead() {
    let mut cluster = running("aaaabbb");
    for name in NAMES {
        let conditions =
            json!([{"type": "Ready", "status": "True"}, {"type": "NetworkUnavailable", "status": "False"}]);
        cluster.patch_status("nodes", "", name, json!({"conditions": conditions}));
    }
    assert_eq!(Brake::after_loss(&cluster.snapshot(), &["n0", "n1", "n2"].into()), None);
    pass(&mut cluster, 60, &NAMES[3..]);
    assert_eq!((given_up(&cluster), holding(&cluster)), (0, Some(Brake::Zone)));
}

/// Keeps out a Pod that runs on two nodes, because Docker was stopped under its init container.
#[test]
fn a_pod_without_surge_leaves_an_unfit_node_only_once_its_processes_are_gone() {
    for (strategy, evictions) in
        [(json!({"type": "Recreate"}), 0), (json!({"rollingUpdate": {"maxSurge": 0}}), 0), (json!({}), 1)]
    {
        let mut cluster = running("ab");
        let spec = json!({"selector": {}, "strategy": strategy, "template": {}});
        cluster.create("deployments.apps", json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec}));
        let uid = cluster.object("deployments.apps", "default", "web").unwrap().uid().to_owned();
        let owner =
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": uid, "controller": true});
        cluster.patch("replicasets.apps", "default", "web", json!({"metadata": {"ownerReferences": [owner]}}));
        set_unfit(&mut cluster, "n0", "True");
        for (sandbox, expected) in [("True", evictions), ("False", 1)] {
            let status = json!({
                "conditions": [
                    {"type": "Ready", "status": "False"}, {"type": "PodReadyToStartContainers", "status": sandbox},
                ],
                "initContainerStatuses": [{"name": "migrate", "state": {"running": {}}}],
            });
            cluster.patch_status("pods", "default", "n0", status);
            pass(&mut cluster, 20, &NAMES[..2]);
            assert_eq!(evicted(&cluster), expected, "{strategy} {sandbox}");
        }
    }
}

/// Keeps out a Job that runs twice, because it ended while Docker was being upgraded.
#[test]
fn a_pod_whose_result_is_unknown_stays_on_an_unfit_node() {
    let mut cluster = running("ab");
    cluster.patch("pods", "default", "n0", json!({"spec": {"restartPolicy": "Never"}}));
    set_unfit(&mut cluster, "n0", "True");
    for (state, expected) in [(json!({"running": {}}), 0), (json!({"waiting": {"reason": "RunContainerError"}}), 1)] {
        let conditions =
            json!([{"type": "Ready", "status": "False"}, {"type": "PodReadyToStartContainers", "status": "False"}]);
        let containers = json!([{"name": "work", "state": state}]);
        cluster.patch_status(
            "pods",
            "default",
            "n0",
            json!({"conditions": conditions, "containerStatuses": containers}),
        );
        pass(&mut cluster, 20, &NAMES[..2]);
        assert_eq!(evicted(&cluster), expected, "{state}");
    }
}

#[test]
fn a_pod_stays_on_an_unfit_node_while_no_other_could_take_it() {
    let mut cluster = running("ab");
    kill(&mut cluster, "n0");
    set_unfit(&mut cluster, "n0", "True");
    for (is_cordoned, evictions) in [(true, 0), (false, 1)] {
        cluster.patch("nodes", "", "n1", json!({"spec": {"unschedulable": is_cordoned}}));
        pass(&mut cluster, 20, &NAMES[..2]);
        assert_eq!(evicted(&cluster), evictions);
    }
}

#[test]
fn a_pod_stays_on_an_unfit_node_while_the_status_reports_the_other() {
    let network = json!({"type": "NetworkUnavailable", "status": "False", "reason": "PeersUnreachable"});
    for fault in [network, json!({"type": DISK_LOW, "status": "True"})] {
        let (mut cluster, ready) = (running("ab"), json!({"type": "Ready", "status": "True"}));
        kill(&mut cluster, "n0");
        set_unfit(&mut cluster, "n0", "True");
        cluster.patch_status("nodes", "", "n1", json!({"conditions": [ready, fault]}));
        pass(&mut cluster, 20, &NAMES[..2]);
        assert_eq!(evicted(&cluster), 0, "{fault}");
    }
}

#[test]
fn a_partitioned_node_gets_pods_only_while_all_are_partitioned() {
    let mut cluster = running("ab");
    for (name, status, taints) in [("n0", "True", 1), ("n1", "True", 0), ("n1", "False", 1)] {
        let network = json!({"type": "NetworkUnavailable", "status": status, "reason": "TunnelBlocked"});
        cluster.patch_status("nodes", "", name, json!({"conditions": [{"type": "Ready", "status": "True"}, network]}));
        pass(&mut cluster, 12, &NAMES[..2]);
        assert_eq!(taints_of(&cluster, "n0").len(), taints, "{name} {status}");
    }
}

#[test]
fn an_unready_pod_stays_on_an_unfit_node_if_it_may_serve_or_no_node_is_better() {
    let term = json!({"matchExpressions": [{"key": "gpu", "operator": "Exists"}]});
    let affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
    for (resource, namespace, name, spec, evictions) in [
        ("services", "default", "web", json!({"publishNotReadyAddresses": false}), 1),
        ("services", "default", "web", json!({"publishNotReadyAddresses": true}), 0),
        ("pods", "default", "n0", json!({"hostNetwork": true}), 0),
        ("pods", "default", "n0", json!({"affinity": {"nodeAffinity": affinity}}), 0),
        ("nodes", "", "n1", json!({"taints": [{"key": UNRELIABLE, "effect": "PreferNoSchedule"}]}), 0),
    ] {
        let (mut cluster, labels) = (running("ab"), json!({"app": "web"}));
        let service = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {"selector": labels}});
        cluster.create("services", service);
        cluster.patch("pods", "default", "n0", json!({"metadata": {"labels": labels}}));
        cluster.patch(resource, namespace, name, json!({"spec": spec}));
        let status = json!({
            "phase": "Running",
            "conditions": [
                {"type": "Ready", "status": "False"}, {"type": "PodReadyToStartContainers", "status": "True"},
            ],
            "containerStatuses": [{"name": "main", "state": {"running": {}}}],
        });
        cluster.patch_status("pods", "default", "n0", status);
        set_unfit(&mut cluster, "n0", "True");
        pass(&mut cluster, 20, &NAMES[..2]);
        assert_eq!(evicted(&cluster), evictions, "{spec}");
    }
}
