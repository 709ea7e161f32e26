//! Every controller of Pods, against everything that can take its Pods away.

use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_runtime::DeleteOptions;
use serde_json::{Value, json};

use crate::daemonset::DaemonSetController;
use crate::job::JobController;
use crate::replicaset::ReplicaSetController;
use crate::statefulset::StatefulSetController;
use crate::testing::Cluster;

const REPLICA_SETS: &str = "replicasets.apps";
const JOBS: &str = "jobs.batch";
const WORKLOADS: [&str; 5] = [REPLICA_SETS, "replicationcontrollers", "statefulsets.apps", "daemonsets.apps", JOBS];

/// What happens to a Pod.
#[derive(Debug, Clone, Copy)]
enum Fate {
    /// Its node sets the phase `Failed` with this reason.
    Fails(&'static str),
    /// It gets `DisruptionTarget` with this reason, and is deleted.
    Disrupted(&'static str),
    /// It is ready until its node falls silent, and is then evicted.
    DiesWithNode,
    /// A user deletes it.
    Deleted,
}

/// A node, and a workload `w` with its Pods. The Job does not count disruptions as failures.
fn running(resource: &'static str, replicas: usize) -> Cluster {
    let mut cluster = Cluster::with(|indexes| {
        vec![
            Arc::new(ReplicaSetController::new(Arc::clone(indexes))) as _,
            Arc::new(ReplicaSetController::of_replication_controllers(Arc::clone(indexes))) as _,
            Arc::new(StatefulSetController::new(Arc::clone(indexes))) as _,
            Arc::new(DaemonSetController::new(Arc::clone(indexes))) as _,
            Arc::new(JobController::new(Arc::clone(indexes))) as _,
        ]
    });
    cluster.create("nodes", json!({"metadata": {"name": "n"}, "spec": {}}));
    let labels = json!({"app": "w"});
    let pod = json!({"nodeName": "n", "containers": [{"name": "c", "image": "v1"}]});
    let mut spec = json!({
        "replicas": replicas, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    });
    if resource == "replicationcontrollers" {
        spec["selector"] = labels;
    } else if resource == JOBS {
        let ignore = json!({"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]});
        spec["podFailurePolicy"] = json!({"rules": [ignore]});
        spec["podReplacementPolicy"] = json!("Failed");
        spec["backoffLimit"] = json!(6);
        spec["parallelism"] = json!(replicas);
    }
    cluster.create(resource, json!({"metadata": {"name": "w", "namespace": "default"}, "spec": spec}));
    cluster.settle();
    assert_eq!(active(&cluster).len(), replicas, "{resource}");
    cluster
}

fn active(cluster: &Cluster) -> Vec<Object> {
    let mut pods = cluster.objects("pods");
    pods.retain(|pod| !pod.is_terminating() && pod.text(&["status", "phase"]) != "Failed");
    pods
}

fn strike(cluster: &mut Cluster, pod: &str, fate: Fate) {
    let now = cluster.now_text();
    let target =
        |why: &str| json!({"type": "DisruptionTarget", "status": "True", "reason": why, "lastTransitionTime": now});
    let status: Value = match fate {
        Fate::Fails(reason) => json!({"phase": "Failed", "reason": reason}),
        Fate::Disrupted(reason) => json!({"conditions": [target(reason)]}),
        Fate::DiesWithNode => {
            let ready = json!({"type": "Ready", "status": "False", "reason": "NodeNotReady"});
            json!({"conditions": [ready, target("DeletionByTaintManager")]})
        }
        Fate::Deleted => json!({}),
    };
    cluster.patch_status("pods", "default", pod, status);
    if !matches!(fate, Fate::Fails(_)) {
        cluster.delete("pods", "default", pod, DeleteOptions::default());
        // As an agent reports a container that it has killed.
        cluster.patch_status("pods", "default", pod, json!({"phase": "Failed"}));
        cluster.confirm_terminations();
    }
}

/// Strikes all Pods when they are `age` old, and gives the seconds until they are replaced.
fn round(cluster: &mut Cluster, age: u64, fate: Fate) -> u64 {
    cluster.advance(Duration::from_secs(age));
    let pods = active(cluster);
    for pod in &pods {
        strike(cluster, pod.name(), fate);
    }
    for seconds in 0..=600 {
        cluster.settle();
        if active(cluster).len() == pods.len() {
            return seconds;
        }
        cluster.advance(Duration::from_secs(1));
    }
    panic!("no replacement after {fate:?}");
}

fn rounds<const N: usize>(cluster: &mut Cluster, age: u64, fate: Fate) -> [u64; N] {
    std::array::from_fn(|_| round(cluster, age, fate))
}

#[test]
fn replacements_that_are_lost_at_once_back_off_whatever_takes_them() {
    for fate in [
        Fate::Fails("OutOfcpu"),
        Fate::Fails("Evicted"),
        Fate::Fails("UnexpectedAdmissionError"),
        Fate::Disrupted("DeletionByTaintManager"),
        Fate::Disrupted("DeletionByDeviceTaintManager"),
        Fate::Disrupted("DeletionByPodGC"),
        Fate::Disrupted("PreemptionByScheduler"),
    ] {
        // A Job's own pauses and its `backoffLimit` apply to Pods that fail.
        for resource in WORKLOADS.into_iter().filter(|resource| *resource != JOBS || !matches!(fate, Fate::Fails(_))) {
            assert_eq!(rounds::<5>(&mut running(resource, 1), 0, fate), [0, 1, 2, 4, 8], "{resource} {fate:?}");
        }
    }
}

/// Keeps out Pods without end under a webhook that changes the labels by which their owner selects them.
#[test]
fn replacements_that_their_owner_releases_back_off() {
    for resource in [REPLICA_SETS, "replicationcontrollers", "daemonsets.apps"] {
        let mut cluster = running(resource, 1);
        for _ in 0..10 {
            for pod in active(&cluster) {
                cluster.patch("pods", "default", pod.name(), json!({"metadata": {"labels": {"app": "other"}}}));
            }
            cluster.settle();
        }
        assert_eq!(active(&cluster).len(), 2, "{resource}");
        cluster.advance(Duration::from_secs(1));
        cluster.settle();
        assert_eq!(active(&cluster).len(), 3, "{resource}");
    }
}

#[test]
fn ordinary_replacements_never_wait() {
    for (fate, age) in [
        (Fate::Deleted, 0),
        (Fate::Disrupted("EvictionByEvictionAPI"), 0),
        (Fate::DiesWithNode, 15),
        (Fate::Disrupted("PreemptionByScheduler"), 60),
    ] {
        for resource in WORKLOADS.into_iter().filter(|resource| *resource != JOBS) {
            assert_eq!(rounds::<5>(&mut running(resource, 1), age, fate), [0; 5], "{resource} {fate:?}");
        }
    }
}

#[test]
fn the_pause_grows_by_rounds_and_not_by_pods_up_to_five_minutes() {
    let pauses = rounds::<12>(&mut running(REPLICA_SETS, 8), 0, Fate::Disrupted("DeletionByTaintManager"));
    assert_eq!(pauses, [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
}

#[test]
fn a_pause_holds_only_the_lost_pods_and_ends_with_a_change_of_the_spec() {
    let (mut cluster, fate) = (running(REPLICA_SETS, 2), Fate::Fails("OutOfcpu"));
    assert_eq!(rounds::<2>(&mut cluster, 0, fate), [0, 1]);
    let pods = active(&cluster);
    strike(&mut cluster, pods[0].name(), fate);
    strike(&mut cluster, pods[1].name(), Fate::Deleted);
    cluster.settle();
    assert_eq!(active(&cluster).len(), 1);
    cluster.patch(REPLICA_SETS, "default", "w", json!({"spec": {"minReadySeconds": 1}}));
    cluster.settle();
    assert_eq!(active(&cluster).len(), 2);
}

#[test]
fn a_streak_is_forgotten_after_ten_quiet_minutes() {
    let (mut cluster, fate) = (running(REPLICA_SETS, 1), Fate::Fails("OutOfcpu"));
    assert_eq!(rounds::<3>(&mut cluster, 0, fate), [0, 1, 2]);
    assert_eq!(round(&mut cluster, 600, Fate::Deleted), 0);
    assert_eq!(rounds::<2>(&mut cluster, 0, fate), [0, 1]);
}
