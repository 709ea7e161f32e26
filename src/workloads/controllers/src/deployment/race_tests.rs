//! Rollouts in which the ReplicaSet controller lags. The tests run each pass themselves,
//! so a status can be stale and a decision can take effect late.

use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_runtime::runner::carry_out;
use barque_runtime::{Controller, DeleteOptions, EventSource, ObjectName, Reconcile, Term};
use futures::FutureExt;
use serde_json::{Value, json};

use super::tests::{create, of, patch, set_of, sizes, template};
use super::{DeploymentController, REPLICA_SETS};
use crate::replicaset::ReplicaSetController;
use crate::testing::Cluster;

const REPLICAS: i32 = 6;
const MIN_AVAILABLE: usize = 5;
/// Enough passes for a controller to converge.
const PASSES: usize = 6;

struct Rollout(Cluster);

impl Rollout {
    /// A Deployment of `v1` with its ReplicaSet, and no Pods yet.
    fn new(strategy: Value) -> Self {
        let mut cluster = Cluster::with(|_| Vec::new());
        create(&mut cluster, REPLICAS, "v1", json!({"strategy": strategy}));
        let rollout = Self(cluster);
        rollout.sync_deployment();
        rollout
    }

    /// After the first step from `v1` to `image`: five old Pods and three new ones.
    fn towards(image: &str) -> Self {
        let rolling = json!({"maxSurge": 2, "maxUnavailable": 1});
        let mut rollout = Self::new(json!({"type": "RollingUpdate", "rollingUpdate": rolling}));
        rollout.run_sets();
        rollout.set_image(image);
        rollout.run_sets();
        assert_eq!(rollout.0.objects("pods").len(), 8);
        rollout
    }

    fn commit(&self, reconcile: Reconcile) {
        let client = self.0.client();
        let (_, result) = carry_out(client.as_ref(), Term(1), EventSource("test"), reconcile).now_or_never().unwrap();
        result.unwrap();
    }

    fn sync_deployment(&self) {
        let controller = DeploymentController::new(Arc::default());
        for _ in 0..PASSES {
            self.commit(controller.reconcile(&self.0.context(), &ObjectName::new("default", "web")));
        }
    }

    fn decide_set(&self, set: &Object) -> Reconcile {
        ReplicaSetController::new(Arc::default()).reconcile(&self.0.context(), &ObjectName::new("default", set.name()))
    }

    fn sync_sets(&self) {
        for set in self.0.objects(REPLICA_SETS) {
            for _ in 0..PASSES {
                self.commit(self.decide_set(&set));
            }
        }
    }

    /// Every ReplicaSet gets its Pods, which start, and reports them.
    fn run_sets(&mut self) {
        self.sync_sets();
        while self.0.run_pods() {}
        self.sync_sets();
    }

    fn set_image(&mut self, image: &str) {
        // ReplicaSets are ordered by their age in seconds.
        self.0.advance(Duration::from_secs(1));
        patch(&mut self.0, json!({"template": template(image)}));
        self.sync_deployment();
    }

    fn running(&self, image: &str) -> Vec<Object> {
        let mut pods = self.0.objects("pods");
        pods.retain(|pod| is_running(pod) && pod.get(&["spec", "containers"]).unwrap()[0]["image"] == image);
        pods
    }

    fn set_ready(&mut self, image: &str, status: &str) {
        for pod in self.running(image) {
            let conditions = json!({"conditions": [{"type": "Ready", "status": status}]});
            self.0.patch_status("pods", "default", pod.name(), conditions);
        }
    }

    /// Completes the rollout, and checks `maxUnavailable` before each new Pod starts.
    fn finish(&mut self, image: &str) {
        for _ in 0..PASSES {
            self.sync_sets();
            let running = self.0.objects("pods").into_iter().filter(is_running).count();
            assert!(running >= MIN_AVAILABLE, "{running} Pods run: {:?}", sizes(&self.0));
            self.run_sets();
            self.sync_deployment();
        }
        assert_eq!((self.running(image).len(), self.0.objects("pods").len()), (6, 6));
    }
}

fn is_running(pod: &Object) -> bool {
    !pod.is_terminating() && pod.text(&["status", "phase"]) == "Running"
}

#[test]
fn a_rollback_does_not_count_on_pods_that_a_scale_down_deletes() {
    for deletes_are_late in [false, true] {
        let mut rollout = Rollout::towards("v2");
        rollout.sync_deployment();
        assert_eq!(sizes(&rollout.0), of(&[("v1", 2), ("v2", 6)]));
        let deletes = rollout.decide_set(&set_of(&rollout.0, "v1"));
        if deletes_are_late {
            rollout.set_image("v1");
            rollout.commit(deletes);
        } else {
            rollout.commit(deletes);
            rollout.set_image("v1");
        }
        rollout.finish("v1");
    }
}

#[test]
fn briefly_unready_pods_outlast_those_that_never_started() {
    for ready_before_the_step in [true, false] {
        let mut rollout = Rollout::towards("broken");
        rollout.set_ready("v1", "False");
        rollout.sync_sets();
        if ready_before_the_step {
            rollout.set_ready("v1", "True");
        }
        rollout.set_image("v2");
        rollout.set_ready("v1", "True");
        rollout.finish("v2");
    }
}

#[test]
fn a_deleted_pod_replaces_no_old_one_while_the_status_still_counts_it() {
    let mut rollout = Rollout::towards("v2");
    let lost = rollout.running("v2").remove(0);
    rollout.0.delete("pods", "default", lost.name(), DeleteOptions::default());
    rollout.sync_deployment();
    assert_eq!(sizes(&rollout.0), of(&[("v1", 3), ("v2", 5)]));
    rollout.finish("v2");
}

/// The ReplicaSet controller may never see the change, and then no status wakes the Deployment.
#[test]
fn a_step_that_waits_for_unready_pods_is_retried() {
    let mut rollout = Rollout::towards("v2");
    rollout.set_ready("v2", "False");
    let controller = DeploymentController::new(Arc::default());
    let reconcile = controller.reconcile(&rollout.0.context(), &ObjectName::new("default", "web"));
    assert!(reconcile.batches.is_empty(), "{reconcile:?}");
    assert_eq!(reconcile.requeue_after, Some(Duration::from_secs(1)));
}

#[test]
fn recreate_waits_for_old_pods_that_are_being_created() {
    let mut rollout = Rollout::new(json!({"type": "Recreate"}));
    let creates = rollout.decide_set(&set_of(&rollout.0, "v1"));
    rollout.set_image("v2");
    rollout.commit(creates);
    assert_eq!(sizes(&rollout.0), of(&[("v1", 0)]));
    rollout.run_sets();
    rollout.sync_deployment();
    assert_eq!(sizes(&rollout.0), of(&[("v1", 0), ("v2", 6)]));
}
