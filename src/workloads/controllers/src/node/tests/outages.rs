//! Pods stay ready through outages of the control plane, and not on dead nodes.

use barque_api::member::MASTER_ADDRESS;
use parking_lot::Mutex;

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

/// The nodes whose machines fail their probes while they are silent. Of the others, nothing is known.
type Failing = Arc<Mutex<Vec<&'static str>>>;

struct Probed(Arc<dyn Liveness>, Failing);

impl Liveness for Probed {
    fn last_seen(&self, node: &str) -> Option<Duration> {
        self.0.last_seen(node)
    }

    fn leading_for(&self) -> Duration {
        self.0.leading_for()
    }

    fn down_for(&self, node: &str) -> Option<Duration> {
        self.last_seen(node).filter(|age| *age > Duration::from_secs(2) && self.1.lock().iter().any(|it| **it == *node))
    }
}

/// The machine of every silent node is down.
pub(super) fn probed(nodes: usize, masters: usize) -> Cluster {
    let options = NodeLifecycleOptions { replace_after: Some(Duration::from_secs(15)), ..Default::default() };
    populate(with_probes(options, Arc::new(Mutex::new(NAMES.to_vec()))), nodes, masters)
}

/// With a grace of 4 s, a node is late after 2.7 s, and a spared one is awaited for 12 s.
fn tuned(nodes: usize, masters: usize, failing: &[&'static str]) -> (Cluster, Failing) {
    let options = NodeLifecycleOptions {
        monitor_grace: Duration::from_secs(4),
        replace_after: Some(Duration::from_secs(5)),
        ..Default::default()
    };
    let failing = Arc::new(Mutex::new(failing.to_vec()));
    (populate(with_probes(options, Arc::clone(&failing)), nodes, masters), failing)
}

fn with_probes(options: NodeLifecycleOptions, failing: Failing) -> Cluster {
    Cluster::with_liveness(move |indexes, liveness| {
        let ears: Arc<dyn Liveness> = Arc::new(Probed(Arc::clone(liveness) as _, Arc::clone(&failing)));
        vec![
            Arc::new(NodeLifecycleController::new(options.clone(), Arc::clone(&ears), Arc::clone(indexes))) as _,
            Arc::new(TaintEvictionController::new(options.clone(), ears, Arc::clone(indexes))) as _,
        ]
    })
}

#[test]
fn a_new_leader_does_not_wait_long_for_a_machine_that_is_down() {
    let mut cluster = probed(3, 0);
    pass(&mut cluster, 10, &NAMES[..2]);
    cluster.new_leader();
    pass(&mut cluster, 5, &NAMES[..2]);
    assert_eq!(disturbed(&cluster), "n3");
}

/// Keeps out a wait of three more graces for the former leader's machine.
#[test]
fn survivors_that_are_late_for_a_new_leader_do_not_spare_a_machine_that_is_down() {
    for heard in [0, 1] {
        let (mut cluster, _) = tuned(3, 3, &["n3"]);
        // The last gossip was a second old, and so were the heartbeats in it.
        cluster.advance(Duration::from_secs(2));
        cluster.new_leader();
        pass(&mut cluster, 1, &NAMES[..heard]);
        pass(&mut cluster, 2, &NAMES[..2]);
        assert_eq!(disturbed(&cluster), "", "{heard} heard at first");
        pass(&mut cluster, 1, &NAMES[..2]);
        assert_eq!(disturbed(&cluster), "n3", "{heard} heard at first");
        pass(&mut cluster, 2, &NAMES[..2]);
        assert_eq!((evicted(&cluster), disturbed(&cluster).as_str()), (1, "n3"), "{heard} heard at first");
    }
}

/// Only the masters' nodes are heard for some seconds before and after a leader change. Then all but the last return.
#[test]
fn the_last_node_is_awaited_unless_only_a_leader_change_spoke_for_an_outage_and_it_is_down() {
    for (case, nodes, masters, failing, before, after) in [
        ("no probe ever got through", 3, 0, vec![], 2, 1),
        ("the only node", 1, 0, vec!["n1"], 2, 60),
        ("both nodes fail their probes", 2, 0, vec!["n1", "n2"], 2, 2),
        ("both workers fail their probes", 5, 3, vec!["n4", "n5"], 2, 2),
        ("no node is heard for long", 3, 0, vec!["n3"], 2, 60),
        ("the isolation outlasts the takeover", 5, 3, vec!["n5"], 2, 5),
        ("the isolation is older than the takeover", 5, 3, vec!["n5"], 9, 1),
    ] {
        let (mut cluster, _) = tuned(nodes, masters, &failing);
        pass(&mut cluster, before, &NAMES[..masters]);
        cluster.new_leader();
        pass(&mut cluster, after, &NAMES[..masters]);
        pass(&mut cluster, 12, &NAMES[..nodes - 1]);
        assert_eq!(disturbed(&cluster), "", "{case}");
    }
}

#[test]
fn a_machine_that_responds_again_during_the_takeover_stays_spared() {
    let (mut cluster, failing) = tuned(3, 3, &["n3"]);
    cluster.advance(Duration::from_secs(2));
    cluster.new_leader();
    pass(&mut cluster, 1, &[]);
    pass(&mut cluster, 2, &NAMES[..2]);
    failing.lock().clear();
    pass(&mut cluster, 10, &NAMES[..2]);
    assert_eq!(disturbed(&cluster), "");
}

/// The probes stall with the leader, so their verdict comes after its first pass.
#[test]
fn after_a_stall_the_probes_end_the_wait_only_if_most_nodes_were_heard_at_once() {
    for (heard, expected) in [(2, "n3"), (0, "")] {
        let (mut cluster, failing) = tuned(3, 0, &[]);
        cluster.advance(Duration::from_secs(15));
        pass(&mut cluster, 1, &NAMES[..heard]);
        pass(&mut cluster, 1, &NAMES[..2]);
        assert_eq!(disturbed(&cluster), "", "{heard} heard at once");
        failing.lock().push("n3");
        pass(&mut cluster, 5, &NAMES[..2]);
        assert_eq!(disturbed(&cluster), expected, "{heard} heard at once");
    }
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
