//! Pods stay ready through outages of the control plane, and not on dead nodes.

use barque_api::member::MASTER_ADDRESS;

use super::*;

const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

/// Each node has a Pod of its name that tolerates no taint. The first nodes are on masters' machines.
fn running(nodes: usize, masters: usize) -> Cluster {
    populate(cluster(), nodes, masters)
}

fn populate(mut cluster: Cluster, nodes: usize, masters: usize) -> Cluster {
    for (number, name) in NAMES[..nodes].iter().enumerate() {
        let address = format!("192.0.2.{}", number + 1);
        node(&mut cluster, name);
        cluster.patch_status("nodes", "", name, json!({"addresses": [{"type": "InternalIP", "address": address}]}));
        pod(&mut cluster, name, name, json!([]));
        if number < masters {
            let metadata = json!({
                "name": name, "namespace": "kube-system",
                "labels": {"apiserver.kubernetes.io/identity": "kube-apiserver"},
                "annotations": {"barque.internal/master": name, MASTER_ADDRESS: format!("{address}:6443")},
            });
            cluster.create("leases.coordination.k8s.io", json!({"metadata": metadata}));
        }
    }
    pass(&mut cluster, 12, &NAMES[..nodes]);
    cluster
}

/// Pods that were unready or deleted at any time.
fn disturbed(cluster: &Cluster) -> String {
    let mut versions = cluster.history("pods");
    versions.retain(|pod| pod.is_terminating() || !pod.has_condition("Ready", "True"));
    let names: std::collections::BTreeSet<&str> = versions.iter().map(|pod| pod.name()).collect();
    names.into_iter().collect::<Vec<_>>().join(" ")
}

#[test]
fn pods_stay_ready_while_masters_are_isolated_and_nodes_return_one_by_one() {
    for (nodes, masters, seconds) in [(1, 0, 600), (2, 0, 15), (5, 0, 600), (3, 1, 15), (5, 3, 15)] {
        for changes_leader in [false, true] {
            let mut cluster = running(nodes, masters);
            pass(&mut cluster, seconds, &NAMES[..masters]);
            assert_eq!(ready_of(&cluster, NAMES[nodes - 1]).0, "Unknown");
            for back in masters + 1..=nodes {
                pass(&mut cluster, 1, &NAMES[..back]);
                if changes_leader {
                    cluster.new_leader();
                }
                pass(&mut cluster, 20, &NAMES[..back]);
            }
            assert_eq!(disturbed(&cluster), "", "{nodes} nodes, {masters} on masters, new leader: {changes_leader}");
        }
    }
}

#[test]
fn nodes_get_time_to_reconnect_when_one_that_was_lost_earlier_returns_first() {
    let mut cluster = running(3, 0);
    pass(&mut cluster, 11, &NAMES[..2]);
    pass(&mut cluster, 120, &[]);
    pass(&mut cluster, 30, &["n3"]);
    assert_eq!(disturbed(&cluster), "n3");
    pass(&mut cluster, 1, &["n3"]);
    assert_eq!(disturbed(&cluster), "n1 n2 n3");
}

/// The leader sees a majority of late nodes only for a moment, between two rounds.
#[test]
fn an_outage_shorter_than_the_grace_spares_the_last_node_to_return() {
    for phase in 0..4 {
        let mut cluster = running(3, 0);
        pass(&mut cluster, phase, &NAMES[..3]);
        pass(&mut cluster, 8, &[]);
        pass(&mut cluster, 10, &NAMES[..2]);
        assert_eq!(disturbed(&cluster), "", "{phase}");
    }
}

#[test]
fn a_stall_or_restart_is_noticed_even_if_most_nodes_are_back_before_the_first_pass() {
    for (changes_leader, forgets) in [(false, false), (true, false), (true, true)] {
        let mut cluster = running(3, 0);
        cluster.advance(Duration::from_secs(15));
        if forgets {
            cluster.liveness.forget();
        }
        if changes_leader {
            cluster.new_leader();
        }
        pass(&mut cluster, 30, &NAMES[..2]);
        assert_eq!(disturbed(&cluster), "");
        pass(&mut cluster, 1, &NAMES[..2]);
        assert_eq!(disturbed(&cluster), "n3", "it has had time to reconnect");
    }
}

#[test]
fn the_pods_of_one_dead_node_leave_when_its_grace_ends() {
    for (nodes, masters) in [(2, 0), (2, 1), (3, 3), (4, 3), (5, 3)] {
        let mut cluster = running(nodes, masters);
        // An outage that is over changes nothing.
        pass(&mut cluster, 15, &[]);
        pass(&mut cluster, 1, &NAMES[..nodes]);
        pass(&mut cluster, 10, &NAMES[..nodes - 1]);
        assert_eq!(disturbed(&cluster), "");
        pass(&mut cluster, 1, &NAMES[..nodes - 1]);
        assert_eq!(disturbed(&cluster), NAMES[nodes - 1], "{nodes} nodes, {masters} on masters");
    }
}

#[test]
fn the_pods_of_a_dead_majority_leave_later_if_a_worker_is_heard() {
    let mut cluster = running(5, 0);
    pass(&mut cluster, 36, &NAMES[..2]);
    assert_eq!(disturbed(&cluster), "");
    pass(&mut cluster, 1, &NAMES[..2]);
    assert_eq!(disturbed(&cluster), "n3 n4 n5");
}

#[test]
fn nodes_that_were_lost_earlier_make_no_majority() {
    let mut cluster = running(5, 0);
    for alive in (1..5).rev() {
        cluster.new_leader();
        pass(&mut cluster, 11, &NAMES[..alive]);
        assert_eq!(disturbed(&cluster), NAMES[alive..].join(" "));
    }
}

/// Reports the machine of every silent node as down.
struct Probed(Arc<dyn Liveness>);

impl Liveness for Probed {
    fn last_seen(&self, node: &str) -> Option<Duration> {
        self.0.last_seen(node)
    }

    fn leading_for(&self) -> Duration {
        self.0.leading_for()
    }

    fn down_for(&self, node: &str) -> Option<Duration> {
        self.last_seen(node).filter(|age| *age > Duration::from_secs(2))
    }
}

pub(super) fn probed(nodes: usize, masters: usize) -> Cluster {
    let cluster = Cluster::with_liveness(|indexes, liveness| {
        let ears: Arc<dyn Liveness> = Arc::new(Probed(Arc::clone(liveness) as _));
        let options = NodeLifecycleOptions { replace_after: Some(Duration::from_secs(15)), ..Default::default() };
        vec![
            Arc::new(NodeLifecycleController::new(options.clone(), Arc::clone(&ears), Arc::clone(indexes))) as _,
            Arc::new(TaintEvictionController::new(options, ears, Arc::clone(indexes))) as _,
        ]
    });
    populate(cluster, nodes, masters)
}

#[test]
fn a_new_leader_does_not_wait_long_for_a_machine_that_is_down() {
    let mut cluster = probed(3, 0);
    pass(&mut cluster, 10, &NAMES[..2]);
    cluster.new_leader();
    pass(&mut cluster, 5, &NAMES[..2]);
    assert_eq!(disturbed(&cluster), "n3");
}

#[test]
fn isolated_masters_replace_no_pod_early() {
    let mut cluster = probed(5, 3);
    let metadata = json!({"name": "web", "namespace": "default"});
    let spec = json!({"selector": {}, "template": {"spec": {"containers": []}}});
    cluster.create("replicasets.apps", json!({"metadata": metadata, "spec": spec}));
    let uid = cluster.object("replicasets.apps", "default", "web").unwrap().uid().to_owned();
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": uid, "controller": true});
    for name in &NAMES[3..] {
        let change = json!({"metadata": {"ownerReferences": [owner]}, "spec": {"tolerations": five_minutes()}});
        cluster.patch("pods", "default", name, change);
    }
    assert_eq!(Brake::after_loss(&cluster.snapshot(), &["n4", "n5"].into()), Some(Brake::MastersIsolated));
    pass(&mut cluster, 120, &NAMES[..3]);
    assert!(Brake::holding(&cluster.snapshot()).contains_key(&Brake::MastersIsolated));
    assert_eq!((given_up(&cluster), disturbed(&cluster).as_str()), (2, ""));
    pass(&mut cluster, 35, &NAMES[..4]);
    assert_eq!((evicted(&cluster), disturbed(&cluster).as_str()), (1, "n5"), "the other worker is dead");
}
