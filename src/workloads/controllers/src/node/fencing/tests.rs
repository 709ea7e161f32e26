//! The duty over a store in memory, and what it changes for taint eviction.

use barque_api::world::World;
use barque_runtime::fencing::Terms;
use barque_runtime::{Controller, run_duties};
use barque_store::tables::{Table, registry};
use barque_store::{RequestId, Store, Txn};
use futures::FutureExt;
use serde_json::json;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::attachdetach::ATTACHMENTS;
use crate::binder::CLAIMS;
use crate::node::{TaintEvictionController, UNREACHABLE};
use crate::testing::Cluster;

/// Longer than any test.
const LONG_WAIT_MS: u64 = 3_600_000;

/// Records its calls.
#[derive(Default)]
struct PowerSwitch(Mutex<Vec<String>>);

#[async_trait]
impl FenceCommand for PowerSwitch {
    async fn fence(&self, node: &str, address: &str) -> Result<(), FenceError> {
        self.0.lock().push(format!("{node} {address}"));
        Ok(())
    }
}

/// The node `dead` has been silent for over its grace period. It has the Pods `db`, which its
/// lease covers, and `plain`. Each has its own volume, and they share a third.
fn populate(cluster: &mut Cluster, wait_ms: Option<u64>, suspended: bool) -> Lease {
    let addresses = json!([{"type": "InternalIP", "address": "192.0.2.1"}]);
    for (name, ready) in [("dead", "Unknown"), ("alive", "True")] {
        let status = json!({"conditions": [{"type": "Ready", "status": ready}], "addresses": addresses});
        cluster.create(NODES, json!({"metadata": {"name": name}, "status": status}));
    }
    for name in ["db", "plain", "shared"] {
        let metadata = json!({"name": name, "namespace": "default"});
        cluster.create(CLAIMS, json!({"metadata": metadata, "spec": {"volumeName": name}}));
        let spec = json!({"attacher": "disks", "nodeName": "dead", "source": {"persistentVolumeName": name}});
        cluster.create(ATTACHMENTS, json!({"metadata": {"name": name}, "spec": spec}));
    }
    for name in ["db", "plain"] {
        let volumes =
            [name, "shared"].map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
        let metadata = json!({"name": name, "namespace": "default"});
        cluster.create("pods", json!({"metadata": metadata, "spec": {"nodeName": "dead", "volumes": volumes}}));
    }
    cluster.liveness.beat("dead");
    cluster.advance(Duration::from_secs(11));
    cluster.liveness.beat("alive");
    let snapshot = cluster.snapshot();
    let pods = BTreeSet::from([PodRef::of(snapshot.find("pods", "default", "db").unwrap())]);
    let node_uid = snapshot.find(NODES, "", "dead").unwrap().uid().to_owned();
    let lease = Lease { generation: 1, terms: Terms { pods, wait_ms }, node_uid, suspended, ..Lease::default() };
    cluster.put_lease("dead", &lease);
    lease
}

fn duty(cluster: &Cluster, command: Option<Arc<dyn FenceCommand>>) -> Fencing {
    let options = FencingOptions { heartbeat_period: Box::new(|_| Duration::from_secs(1)), epoch_of: |_| 0, command };
    Fencing::new(options, NodeLifecycleOptions::default(), Arc::clone(&cluster.liveness) as _)
}

/// Runs the duty until `db` is gone.
async fn fence(cluster: &Cluster, command: Option<Arc<dyn FenceCommand>>) {
    let store = cluster.store();
    let mut changes = store.view().subscribe();
    let duties: Vec<Arc<dyn Duty>> = vec![Arc::new(duty(cluster, command))];
    let running =
        run_duties(store, cluster.client(), World::system(), duties, Default::default(), CancellationToken::new());
    let deleted = async {
        while cluster.object("pods", "default", "db").is_some() {
            changes.changed().await.unwrap();
        }
    };
    tokio::select! {
        () = running => panic!("the duties have ended"),
        result = timeout(Duration::from_mins(2), deleted) => result.unwrap(),
    }
}

#[tokio::test]
async fn only_the_covered_pod_and_its_own_volume_are_released() {
    let mut cluster = Cluster::with(|_| Vec::new());
    populate(&mut cluster, Some(50), false);
    fence(&cluster, None).await;
    assert!(cluster.object("pods", "default", "plain").is_some());
    let last = cluster.history("pods").pop().unwrap();
    assert_eq!(last.text(&["status", "phase"]), "Failed");
    assert!(last.has_condition("DisruptionTarget", "True"));
    let own = cluster.object(ATTACHMENTS, "", "db").unwrap().uid().to_owned();
    assert_eq!(Lease::find(&cluster.snapshot(), "dead").unwrap().fenced_attachments, BTreeSet::from([own]));
}

#[tokio::test]
async fn the_fence_command_releases_a_lease_without_a_wait() {
    let mut cluster = Cluster::with(|_| Vec::new());
    populate(&mut cluster, None, false);
    let switch = Arc::new(PowerSwitch::default());
    fence(&cluster, Some(Arc::clone(&switch) as _)).await;
    assert_eq!(*switch.0.lock(), ["dead 192.0.2.1"]);
}

#[test]
fn a_live_machine_is_not_powered_off_during_a_planned_stop() {
    let mut cluster = Cluster::with(|_| Vec::new());
    let mut lease = populate(&mut cluster, None, true);
    let conditions = json!([{"type": "Ready", "status": "Unknown"}, {"type": "WatchdogAvailable", "status": "True"}]);
    cluster.patch_status(NODES, "", "dead", json!({"conditions": conditions}));
    let options = NodeLifecycleOptions::default();
    assert!(!is_unreachable(&cluster.snapshot(), "dead", &lease, &options, &*cluster.liveness));
    lease.terms.wait_ms = Some(LONG_WAIT_MS);
    assert!(is_unreachable(&cluster.snapshot(), "dead", &lease, &options, &*cluster.liveness));
}

#[tokio::test]
async fn a_follower_times_a_suspension_until_the_record_changes() {
    let mut cluster = Cluster::with(|_| Vec::new());
    let lease = populate(&mut cluster, Some(LONG_WAIT_MS), true);
    let (fencing, store) = (duty(&cluster, None), cluster.store());
    let releases =
        |after: Duration| fencing.plan(&Picture::of(store.view()), 0, None, Instant::now() + after).writes.len();
    let much_later = Duration::from_hours(2);
    assert_eq!(releases(much_later), 0, "a restarted master has seen nothing");
    assert!(fencing.stand_by(store.view()).now_or_never().is_none());
    assert_eq!((releases(Duration::ZERO), releases(much_later)), (0, 1));
    cluster.put_lease("dead", &Lease { generation: 2, ..lease });
    assert_eq!(releases(much_later), 0);
}

#[test]
fn a_covered_pod_is_not_evicted_while_its_node_can_fence_it() {
    let mut cluster = Cluster::with_liveness(|indexes, liveness| {
        let (options, liveness) = (NodeLifecycleOptions::default(), Arc::clone(liveness) as Arc<dyn Liveness>);
        vec![Arc::new(TaintEvictionController::new(options, liveness, Arc::clone(indexes))) as Arc<dyn Controller>]
    });
    let mut lease = populate(&mut cluster, Some(LONG_WAIT_MS), true);
    cluster.patch(NODES, "", "dead", json!({"spec": {"taints": [{"key": UNREACHABLE, "effect": "NoExecute"}]}}));
    cluster.settle();
    let is_evicted = |cluster: &Cluster, name: &str| cluster.object("pods", "default", name).unwrap().is_terminating();
    assert!(is_evicted(&cluster, "plain") && !is_evicted(&cluster, "db"));
    let set_watchdog = |cluster: &mut Cluster, status: &str| {
        let conditions =
            json!([{"type": "Ready", "status": "Unknown"}, {"type": WATCHDOG_CONDITION, "status": status}]);
        cluster.patch_status(NODES, "", "dead", json!({"conditions": conditions}));
    };
    set_watchdog(&mut cluster, "True");
    lease.terms.wait_ms = None;
    cluster.put_lease("dead", &lease);
    cluster.settle();
    assert!(!is_evicted(&cluster, "db"), "a planned stop");
    set_watchdog(&mut cluster, "False");
    let later = Table::new(registry::FENCING_LEASES).put("dead", &json!({"terms": "of a later version"}));
    let txn = Txn { request_id: RequestId(1), actor_term: None, preconditions: Vec::new(), ops: vec![later] };
    cluster.store().propose(txn, Duration::from_secs(1)).now_or_never().unwrap().unwrap();
    cluster.settle();
    assert!(!is_evicted(&cluster, "db"), "a lease that cannot be decoded may cover any Pod");
    cluster.put_lease("dead", &Lease { generation: 2, ..lease });
    cluster.settle();
    assert!(is_evicted(&cluster, "db"));
}

#[test]
fn a_pod_that_was_bound_too_late_for_the_lease_is_released_if_it_was_created_fenced() {
    let mut cluster = Cluster::with(|_| Vec::new());
    let lease = populate(&mut cluster, None, true);
    let conditions = json!([{"type": "Ready", "status": "Unknown"}, {"type": WATCHDOG_CONDITION, "status": "True"}]);
    cluster.patch_status(NODES, "", "dead", json!({"conditions": conditions}));
    cluster.patch(NODES, "", "dead", json!({"spec": {"taints": [{"key": UNREACHABLE, "effect": "NoSchedule"}]}}));
    let fence = json!({"barque.dev/failover": "fence"});
    for (name, annotations, spec) in [
        ("late", fence.clone(), json!({})),
        ("annotated-later", json!({}), json!({})),
        ("pinned", fence.clone(), json!({"nodeName": "dead"})),
    ] {
        let (metadata, template) = (
            json!({"name": name, "namespace": "default"}),
            json!({"metadata": {"annotations": annotations}, "spec": spec}),
        );
        cluster.create(
            "controllerrevisions.apps",
            json!({"metadata": metadata, "revision": 1, "data": {"spec": {"template": template}}}),
        );
        let owner =
            json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": name, "uid": name, "controller": true});
        let metadata = json!({
            "name": name, "namespace": "default", "annotations": fence, "ownerReferences": [owner],
            "labels": {"controller-revision-hash": name},
        });
        cluster.create(
            "pods",
            json!({"metadata": metadata, "spec": {"nodeName": "dead"}, "status": {"phase": "Pending"}}),
        );
    }
    let writes = duty(&cluster, None).plan_unleased(&Picture::of(cluster.store().view()), 0).unwrap();
    let [LeaseWrite { step: Step::Release(next), .. }] = &writes[..] else { panic!("{} writes", writes.len()) };
    assert_eq!(next.fenced.iter().map(|pod| &pod.name).collect::<Vec<_>>(), ["late"]);
    assert_eq!(next.terms, lease.terms);
}
