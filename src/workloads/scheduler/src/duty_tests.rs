//! The duty over an in-memory store, with a client that applies writes simply.

mod status;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use barque_api::world::World;
use barque_api::{Object, StatusError};
use barque_runtime::{Client, Duty, DutyContext, EventSource, LeaderToken, Record, Term, Write, WriteKind, run_duties};
use barque_store::{Draft, Key, MemoryStore, Op, OpResult, Precondition, RequestId, Store, Txn, TxnOutcome};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::duty::{Scheduler, SchedulerOptions, duty};
use crate::fixtures::*;
use crate::node::NodeInfo;
use crate::plan::{Plan, PlanOptions, plan};
use crate::pod::PodInfo;
use crate::profile::{Profile, Profiles};
use crate::state::ClusterState;

/// Whether a held write may go on, and a guard that it drops when it has ended.
type Verdict = (Result<(), StatusError>, DropGuard);

struct FakeClient {
    store: Arc<MemoryStore>,
    world: World,
    /// Binds that are refused before any is let through.
    refusals: AtomicUsize,
    /// Holds up the next write of a condition of this resource, until it is given a result.
    held: Mutex<Option<(&'static str, oneshot::Receiver<Verdict>)>>,
}

impl FakeClient {
    async fn put(
        &self,
        key: Key,
        object: &Object,
        preconditions: Vec<Precondition>,
    ) -> Result<Arc<Record>, StatusError> {
        let results = self.propose(preconditions, vec![Op::Put(key, Draft::encode(object))]).await?;
        Ok(Arc::clone(results[0].record.as_ref().unwrap()))
    }

    async fn propose(&self, preconditions: Vec<Precondition>, ops: Vec<Op>) -> Result<Vec<OpResult>, StatusError> {
        let request_id = RequestId(self.world.new_request_id());
        let txn = Txn { request_id, actor_term: None, preconditions, ops };
        match self.store.propose(txn, Duration::from_secs(1)).await {
            Ok(TxnOutcome::Committed { results, .. }) => Ok(results),
            other => Err(StatusError::internal(format!("{other:?}"))),
        }
    }

    async fn change(&self, key: Key, change: impl FnOnce(&mut Object)) -> Result<Arc<Record>, StatusError> {
        let snapshot = self.store.view().snapshot();
        let record = snapshot.get(&key).ok_or_else(|| StatusError::internal("not found"))?;
        let mut object = Object::clone(record.object());
        change(&mut object);
        self.put(key.clone(), &object, vec![Precondition::Revision(key, record.revision())]).await
    }
}

#[async_trait]
impl Client for FakeClient {
    async fn write(&self, _: Term, _: EventSource, write: Write) -> Result<Arc<Record>, StatusError> {
        let key = Key::new(write.resource, write.namespace.as_str(), write.name.as_str());
        let is_status = matches!(write.kind, WriteKind::StrategicPatchStatus(_));
        let held = self.held.lock().take_if(|(resource, _)| is_status && *resource == write.resource);
        let verdict = match held {
            Some((_, verdict)) => Some(verdict.await.expect("the test dropped a held write")),
            None => None,
        };
        if let Some((Err(error), _)) = &verdict {
            return Err(error.clone());
        }
        if let WriteKind::StrategicPatchStatus(patch) = &write.kind {
            let current = self.store.view().snapshot().get(&key).map(|record| record.revision().to_string());
            if patch["metadata"]["resourceVersion"].as_str().is_some_and(|it| Some(it) != current.as_deref()) {
                return Err(StatusError::conflict("", write.resource, &write.name, "the object has been modified"));
            }
        }
        match write.kind {
            WriteKind::Create(object) => self.put(key, &object, vec![]).await,
            WriteKind::Bind { node, .. } => {
                let refused =
                    self.refusals.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok();
                if refused {
                    return Err(StatusError::internal("not today"));
                }
                self.change(key, |pod| pod.set(&["spec", "nodeName"], json!(node))).await
            }
            WriteKind::StrategicPatchStatus(patch) | WriteKind::PatchStatus(patch) => {
                let change = |pod: &mut Object| {
                    for (field, value) in patch["status"].as_object().into_iter().flatten() {
                        pod.set(&["status", field], value.clone());
                    }
                };
                self.change(key, change).await
            }
            WriteKind::Patch(patch) if key.resource.starts_with("persistent") => {
                let change = |object: &mut Object| {
                    let mut value = Value::Object(std::mem::take(&mut object.0));
                    merge(&mut value, json!({"metadata": {"annotations": patch["metadata"]["annotations"]}}));
                    merge(&mut value, json!({"spec": patch.get("spec").cloned().unwrap_or_else(|| json!({}))}));
                    *object = Object::from_value(value).unwrap();
                };
                self.change(key, change).await
            }
            WriteKind::Delete(_) => {
                let record = self.store.view().snapshot().get(&key).cloned();
                let record = record.ok_or_else(|| StatusError::internal("not found"))?;
                self.propose(vec![], vec![Op::Delete(key)]).await.map(|_| record)
            }
            WriteKind::Patch(_) => Err(StatusError::internal("not needed here")),
            other => panic!("unexpected write {other:?}"),
        }
    }

    async fn write_all(
        &self,
        term: Term,
        source: EventSource,
        writes: Vec<Write>,
    ) -> Vec<Result<Arc<Record>, StatusError>> {
        let mut results = Vec::new();
        for write in writes {
            results.push(self.write(term, source, write).await);
        }
        results
    }

    async fn write_together(&self, _: Term, _: EventSource, binds: Vec<Write>) -> Result<(), StatusError> {
        let snapshot = self.store.view().snapshot();
        let ops = binds.into_iter().map(|write| {
            let WriteKind::Bind { node, .. } = write.kind else { panic!("unexpected write") };
            let key = Key::new(write.resource, write.namespace.as_str(), write.name.as_str());
            let mut pod = Object::clone(snapshot.get(&key).unwrap().object());
            pod.set(&["spec", "nodeName"], json!(node));
            Op::Put(key, Draft::encode(&pod))
        });
        self.propose(vec![], ops.collect()).await.map(drop)
    }
}

struct Cluster {
    store: Arc<MemoryStore>,
    client: Arc<FakeClient>,
    revoke: CancellationToken,
}

impl Cluster {
    fn start(refusals: usize) -> Self {
        Self::with(refusals, SchedulerOptions::default())
    }

    fn with(refusals: usize, options: SchedulerOptions) -> Self {
        let cluster = Self::without_scheduler(refusals);
        cluster.run(duty(options));
        cluster
    }

    fn without_scheduler(refusals: usize) -> Self {
        let store = Arc::new(MemoryStore::default());
        let client = FakeClient {
            store: Arc::clone(&store),
            world: World::system(),
            refusals: refusals.into(),
            held: Mutex::default(),
        };
        Self { store, client: Arc::new(client), revoke: CancellationToken::new() }
    }

    fn run(&self, duty: Arc<dyn Duty>) {
        let context = DutyContext {
            store: Arc::clone(&self.store) as Arc<dyn Store>,
            client: Arc::clone(&self.client) as Arc<dyn Client>,
            token: LeaderToken::new(Term(1), self.revoke.clone()),
            world: self.client.world.clone(),
        };
        tokio::spawn(async move { duty.run(context).await });
    }

    async fn put(&self, resource: &'static str, value: Value) {
        let object = Object::from_value(value).unwrap();
        let key = Key::new(resource, object.namespace(), object.name());
        self.client.put(key, &object, vec![]).await.unwrap();
    }

    /// Waits until something about a Pod is so.
    async fn until(&self, pod: &str, what: impl Fn(&Object) -> bool) {
        let mut revisions = self.store.view().subscribe();
        let wait = async {
            loop {
                revisions.mark_unchanged();
                let snapshot = self.store.view().snapshot();
                if snapshot.find("pods", "default", pod).is_some_and(|record| what(record.object())) {
                    return;
                }
                revisions.changed().await.unwrap();
            }
        };
        let in_time = tokio::time::timeout(Duration::from_secs(20), wait).await;
        assert!(
            in_time.is_ok(),
            "pod {pod}: {:?}",
            self.store.view().snapshot().find("pods", "default", pod).map(|r| r.object().clone())
        );
    }

    /// Waits for an event.
    async fn until_told(&self, reason: &str, message: &str) {
        let event = (reason.to_owned(), message.to_owned());
        let mut revisions = self.store.view().subscribe();
        let wait = async {
            while !self.events().contains(&event) {
                revisions.changed().await.unwrap();
            }
        };
        let in_time = tokio::time::timeout(Duration::from_secs(20), wait).await;
        assert!(in_time.is_ok(), "{event:?} is not among {:?}", self.events());
    }

    fn events(&self) -> Vec<(String, String)> {
        let snapshot = self.store.view().snapshot();
        let events = snapshot.list("events", None);
        events.map(|r| (r.object().text(&["reason"]).to_owned(), r.object().text(&["message"]).to_owned())).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.revoke.cancel();
    }
}

async fn eventually(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), wait).await.expect(what);
}

fn node_of(pod: &Object) -> &str {
    pod.text(&["spec", "nodeName"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_reads_pods_and_when_it_leads_knows_the_latest_too() {
    let cluster = Cluster::without_scheduler(0);
    cluster.store.set_established(false);
    tokio::spawn(run_duties(
        Arc::clone(&cluster.store) as Arc<dyn Store>,
        Arc::clone(&cluster.client) as Arc<dyn Client>,
        World::system(),
        vec![duty(SchedulerOptions::default())],
        HashSet::new(),
        cluster.revoke.clone(),
    ));
    let asking = |name: &str, milli_cpu: u64, more: Value| {
        let mut spec = requests(milli_cpu, 1);
        merge(&mut spec, more);
        pod_json(name, spec)
    };
    cluster.put("nodes", node_json("n", json!({"status": {"allocatable": {"cpu": "1"}}}))).await;
    for pod in [
        asking("early", 400, json!({"nodeName": "n"})),
        asking("large", 300, json!({})),
        asking("small", 100, json!({})),
        asking("gated", 100, json!({"schedulingGates": [{"name": "g"}]})),
    ] {
        cluster.put("pods", pod).await;
    }
    let read = || cluster.store.view().snapshot().list("pods", None).all(|pod| pod.is_outlined());
    eventually("a follower reads Pods", read).await;
    cluster.put("pods", asking("late", 400, json!({"nodeName": "n"}))).await;
    cluster.store.set_established(true);
    let reason = |pod: &Object| pod.get(&["status", "conditions"]).cloned().unwrap_or_default()[0]["reason"].clone();
    cluster.until("small", |pod| node_of(pod) == "n").await;
    cluster.until("large", |pod| reason(pod) == "Unschedulable").await;
    cluster.until("gated", |pod| reason(pod) == "SchedulingGated").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_waits_for_a_node_and_says_why() {
    let cluster = Cluster::start(0);
    cluster.put("pods", pod_json("p", requests(100, 64))).await;
    let says = |pod: &Object| {
        let condition = &pod.get(&["status", "conditions"]).cloned().unwrap_or_default()[0];
        condition["reason"] == "Unschedulable" && condition["message"] == "no nodes available to schedule pods"
    };
    cluster.until("p", says).await;
    cluster.put("nodes", node_json("n", json!({}))).await;
    cluster.until("p", |pod| node_of(pod) == "n").await;
    // Events are recorded a little later, and not always in their order.
    let scheduled = ("Scheduled".to_owned(), "Successfully assigned default/p to n".to_owned());
    let told = || {
        let events = cluster.events();
        events.contains(&scheduled) && events.iter().any(|(reason, _)| reason == "FailedScheduling")
    };
    eventually("the events are recorded", told).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn room_that_becomes_free_is_used_and_others_pods_are_left_alone() {
    let cluster = Cluster::start(0);
    cluster.put("nodes", node_json("n", json!({}))).await;
    let mut other = pod_json("other", json!({}));
    other["spec"]["schedulerName"] = json!("mine");
    cluster.put("pods", other).await;
    let mut gated = pod_json("gated", json!({}));
    gated["spec"]["schedulingGates"] = json!([{"name": "g"}]);
    cluster.put("pods", gated).await;
    cluster.put("pods", pod_json("a", requests(3000, 64))).await;
    cluster.until("a", |pod| node_of(pod) == "n").await;
    cluster.put("pods", pod_json("b", requests(3000, 64))).await;
    cluster.until("b", |pod| pod.get(&["status", "conditions"]).is_some()).await;
    let mut ended = pod_json("a", requests(3000, 64));
    ended["spec"]["nodeName"] = json!("n");
    ended["status"]["phase"] = json!("Succeeded");
    cluster.put("pods", ended).await;
    cluster.until("b", |pod| node_of(pod) == "n").await;
    let snapshot = cluster.store.view().snapshot();
    let find = |name| snapshot.find("pods", "default", name).unwrap().object().clone();
    assert_eq!(node_of(&find("other")), "");
    assert_eq!(node_of(&find("gated")), "");
    let says = |pod: &Object| {
        pod.get(&["status", "conditions"]).is_some_and(|conditions| conditions[0]["reason"] == "SchedulingGated")
    };
    cluster.until("gated", says).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_bind_is_taken_back_and_tried_again() {
    let cluster = Cluster::start(2);
    cluster.put("nodes", node_json("n", json!({}))).await;
    // Each fills more than half of the node: an assumption that is not taken
    // back would keep both out.
    cluster.put("pods", pod_json("p", requests(3000, 64))).await;
    cluster.until("p", |pod| node_of(pod) == "n").await;
    assert_eq!(cluster.client.refusals.load(Ordering::SeqCst), 0);
    let why = "running Bind plugin \"DefaultBinder\": Internal error occurred: not today";
    cluster.until_told("FailedScheduling", why).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_of_higher_priority_makes_room_and_says_so() {
    let cluster = Cluster::start(0);
    cluster.put("nodes", node_json("n", json!({}))).await;
    cluster.put("pods", pod_json("low", requests(3000, 64))).await;
    cluster.until("low", |pod| node_of(pod) == "n").await;
    let mut high = requests(3000, 64);
    merge(&mut high, json!({"priority": 9}));
    cluster.put("pods", pod_json("high", high)).await;
    cluster.until("high", |pod| node_of(pod) == "n").await;
    assert!(cluster.store.view().snapshot().find("pods", "default", "low").is_none());
    cluster.until_told("Preempted", "Preempted by pod uid-high on node n").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_come_from_the_profile() {
    let profile = Profile { name: Arc::from("packing"), ..Profile::default() };
    let profiles = Arc::new(Profiles::new(vec![profile]));
    let cluster = Cluster::with(0, SchedulerOptions { profiles, ..SchedulerOptions::default() });
    cluster.put("pods", pod_json("p", json!({"schedulerName": "packing"}))).await;
    cluster.until_told("FailedScheduling", "no nodes available to schedule pods").await;
    let snapshot = cluster.store.view().snapshot();
    let sources: Vec<_> = snapshot.list("events", None).map(|r| r.object().text(&["source", "component"])).collect();
    assert_eq!(sources, ["packing"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_waits_on_its_node_for_its_volume() {
    for claim_is_late in [false, true] {
        check_wait_for_volume(claim_is_late).await;
    }
}

async fn check_wait_for_volume(claim_is_late: bool) {
    let cluster = Cluster::start(0);
    let class = json!({
        "kind": "StorageClass", "apiVersion": "storage.k8s.io/v1", "metadata": {"name": "made"},
        "provisioner": "example.com/disk", "volumeBindingMode": "WaitForFirstConsumer",
    });
    cluster.put("storageclasses.storage.k8s.io", class).await;
    let mut claim = json!({
        "kind": "PersistentVolumeClaim", "apiVersion": "v1",
        "metadata": {"name": "data", "namespace": "default", "uid": "c"},
        "spec": {"storageClassName": "made"}, "status": {"phase": "Pending"},
    });
    if !claim_is_late {
        cluster.put("persistentvolumeclaims", claim.clone()).await;
    }
    cluster.put("nodes", node_json("n", json!({}))).await;
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    cluster.put("pods", pod_json("p", json!({"volumes": volumes}))).await;
    if claim_is_late {
        cluster.until_pod_says("p", "\"data\" not found").await;
        cluster.put("persistentvolumeclaims", claim.clone()).await;
        cluster.until_pod_says("p", "waiting for volumes to bind").await;
    }
    cluster.until("p", |pod| pod.text(&["status", "nominatedNodeName"]) == "n").await;
    eventually("the claim names the node", || {
        let snapshot = cluster.store.view().snapshot();
        let chosen = snapshot.find("persistentvolumeclaims", "default", "data").unwrap();
        chosen.object().annotation("volume.kubernetes.io/selected-node") == Some("n")
    })
    .await;
    let snapshot = cluster.store.view().snapshot();
    assert_eq!(node_of(snapshot.find("pods", "default", "p").unwrap().object()), "");
    // Somebody makes the volume.
    let volume = json!({"kind": "PersistentVolume", "apiVersion": "v1", "metadata": {"name": "v"}, "status": {"phase": "Bound"}});
    cluster.put("persistentvolumes", volume).await;
    claim["metadata"]["annotations"] = json!({"pv.kubernetes.io/bind-completed": "yes"});
    claim["spec"]["volumeName"] = json!("v");
    claim["status"]["phase"] = json!("Bound");
    cluster.put("persistentvolumeclaims", claim).await;
    cluster.until("p", |pod| node_of(pod) == "n").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_gets_a_claim_for_devices_that_stand_for_a_resource() {
    let cluster = Cluster::start(0);
    let class = json!({
        "kind": "DeviceClass", "apiVersion": "resource.k8s.io/v1", "metadata": {"name": "gpu"},
        "spec": {"extendedResourceName": "example.com/gpu"},
    });
    cluster.put("deviceclasses.resource.k8s.io", class).await;
    let pool = json!({"name": "n", "generation": 1, "resourceSliceCount": 1});
    let slice = json!({
        "kind": "ResourceSlice", "apiVersion": "resource.k8s.io/v1", "metadata": {"name": "n"},
        "spec": {"driver": "gpu.example.com", "nodeName": "n", "pool": pool, "devices": [{"name": "gpu-0"}]},
    });
    cluster.put("resourceslices.resource.k8s.io", slice).await;
    cluster.put("nodes", node_json("n", json!({}))).await;
    let resources = json!({"requests": {"example.com/gpu": "1"}});
    let containers = json!([{"name": "main", "image": "i", "resources": resources}]);
    cluster.put("pods", pod_json("p", json!({"containers": containers}))).await;
    cluster.until("p", |pod| node_of(pod) == "n").await;
    let snapshot = cluster.store.view().snapshot();
    let pod = snapshot.find("pods", "default", "p").unwrap().object();
    let name = pod.text(&["status", "extendedResourceClaimStatus", "resourceClaimName"]);
    assert_eq!(name, "p-extended-resources-uid-p");
    let claim = snapshot.find("resourceclaims.resource.k8s.io", "default", name).unwrap().object();
    assert_eq!(claim.finalizers(), ["resource.kubernetes.io/delete-protection"]);
    let users = json!([{"resource": "pods", "name": "p", "uid": "uid-p"}]);
    assert_eq!(claim.get(&["status", "reservedFor"]), Some(&users));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_bound_in_one_transaction() {
    let cluster = Cluster::start(0);
    cluster.put("nodes", node_json("n", json!({}))).await;
    let group = json!({
        "kind": "PodGroup", "apiVersion": "scheduling.k8s.io/v1alpha2",
        "metadata": {"name": "g", "namespace": "default"}, "spec": {"schedulingPolicy": {"gang": {"minCount": 2}}},
    });
    cluster.put("podgroups.scheduling.k8s.io", group).await;
    let member = || json!({"schedulingGroup": {"podGroupName": "g"}});
    cluster.put("pods", pod_json("a", member())).await;
    cluster.until("a", |pod| pod.get(&["status", "conditions"]).is_some()).await;
    assert_eq!(node_of(cluster.store.view().snapshot().find("pods", "default", "a").unwrap().object()), "");
    cluster.put("pods", pod_json("b", member())).await;
    cluster.until("a", |pod| node_of(pod) == "n").await;
    let snapshot = cluster.store.view().snapshot();
    assert_eq!(node_of(snapshot.find("pods", "default", "b").unwrap().object()), "n", "both or none");
}

/// Plans, but panics over Pods and nodes with the label `bug`.
fn plan_with_bug(state: &ClusterState, pods: &[Arc<PodInfo>], options: &PlanOptions) -> Plan {
    for pod in pods {
        assert!(!pod.labels.contains_key("bug"), "planted");
        let unfit = |(_, node): (_, &Arc<NodeInfo>)| {
            node.labels.contains_key("bug") && pod.shape.selects(&node.name, &node.labels)
        };
        assert!(!state.nodes().any(unfit), "planted");
    }
    plan(state, pods, options)
}

/// Pods that have to wait are not tried again before they change.
fn scheduler_with_bug() -> Arc<dyn Duty> {
    let hour = Duration::from_hours(1);
    let options = SchedulerOptions { backoff: (hour, hour), ..SchedulerOptions::default() };
    Arc::new(Scheduler::new(options, plan_with_bug))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_over_which_planning_panics_waits_alone_until_it_changes() {
    let cluster = Cluster::without_scheduler(0);
    cluster.put("nodes", node_json("n", json!({}))).await;
    // All are in the first plan.
    for number in 0..20 {
        let mut pod = pod_json(&format!("p{number}"), json!({}));
        if number % 7 == 3 {
            pod["metadata"]["labels"] = json!({"bug": ""});
        }
        cluster.put("pods", pod).await;
    }
    cluster.run(scheduler_with_bug());
    for number in 0..20 {
        let says = |pod: &Object| {
            let condition = &pod.get(&["status", "conditions"]).cloned().unwrap_or_default()[0];
            condition["reason"] == "SchedulerError" && node_of(pod).is_empty()
        };
        let unfit = number % 7 == 3;
        cluster.until(&format!("p{number}"), |pod| if unfit { says(pod) } else { node_of(pod) == "n" }).await;
    }
    let message = "scheduling this pod panicked, which is a bug: see the leader's log";
    cluster.until_told("FailedScheduling", message).await;
    cluster.put("pods", pod_json("p3", json!({}))).await;
    cluster.until("p3", |pod| node_of(pod) == "n").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_over_which_planning_panics_gets_no_pods_until_it_changes() {
    let cluster = Cluster::without_scheduler(0);
    cluster.put("nodes", node_json("a", json!({"metadata": {"labels": {"bug": ""}}}))).await;
    cluster.put("nodes", node_json("b", json!({}))).await;
    for name in ["p", "q"] {
        cluster.put("pods", pod_json(name, json!({}))).await;
    }
    cluster.run(scheduler_with_bug());
    for name in ["p", "q"] {
        cluster.until(name, |pod| node_of(pod) == "b").await;
    }
    cluster.put("nodes", node_json("a", json!({}))).await;
    cluster.put("pods", pod_json("r", json!({"nodeSelector": {"kubernetes.io/hostname": "a"}}))).await;
    cluster.until("r", |pod| node_of(pod) == "a").await;
}
