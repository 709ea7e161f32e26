//! Zones that are lost on paper.

use barque_raft::MemberStatus;
use barque_raft_model::options::Member;
use barque_scheduler::profile::Profile;
use barque_store::{Draft, Key, Limits, MasterId, MemoryStore, Op, RequestId, Txn};
use serde_json::json;

use super::*;

/// With the scheduler as it is without a configuration.
fn survey(members: &[MemberStatus]) -> Survey {
    let mut members = members.to_vec();
    for (id, it) in (1..).zip(&mut members) {
        it.member.id = MasterId(id);
    }
    let up = || members.iter().filter(|it| it.connected).map(|it| it.member.id);
    let described = up().map(|id| (id, barque_raft::Description { reaches: up().collect(), ..Default::default() }));
    Survey::new(members.clone(), described.collect())
}

fn report(snapshot: &Snapshot, members: &[MemberStatus], leader: Option<&str>) -> SurvivalReport {
    super::report(snapshot, &survey(members), leader, &Arc::default(), &VirtualIps::default(), &Inventory::default())
}

fn member(name: &str, zone: &str, role: MemberRole) -> MemberStatus {
    let member = Member { name: name.to_owned(), zone: zone.to_owned(), role, ..Member::default() };
    MemberStatus { member: Member { id: MasterId(1), ..member }, voter: role.votes(), connected: true, lag: None }
}

fn three_zones() -> Vec<MemberStatus> {
    ["a", "b", "c"].map(|zone| member(&format!("m-{zone}"), zone, MemberRole::Voter)).to_vec()
}

async fn snapshot(objects: Vec<(&str, Value)>) -> Arc<Snapshot> {
    let store = MemoryStore::new(Limits::default());
    for (number, (resource, object)) in objects.into_iter().enumerate() {
        let object = Object::from_value(object).unwrap();
        let key = Key::new(resource, object.namespace(), object.name());
        let ops = vec![Op::Put(key, Draft::encode(&object))];
        let txn = Txn { request_id: RequestId(number as u128 + 1), actor_term: None, preconditions: vec![], ops };
        store.propose(txn, std::time::Duration::from_secs(5)).await.unwrap();
    }
    store.view().snapshot()
}

fn node(name: &str, zone: &str, cpu: &str) -> (&'static str, Value) {
    let node = json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "labels": {"topology.kubernetes.io/zone": zone}},
        "status": {"allocatable": {"cpu": cpu, "memory": "8Gi", "pods": "110"},
                   "conditions": [{"type": "Ready", "status": "True"}]},
    });
    ("nodes", node)
}

fn pod(name: &str, node: &str, owner: Option<(&str, &str)>, spec: Value) -> (&'static str, Value) {
    let owners: Vec<Value> = owner
        .into_iter()
        .map(|(kind, name)| json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": true}))
        .collect();
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default", "uid": name, "ownerReferences": owners},
        "spec": {
            "nodeName": node, "schedulerName": "default-scheduler",
            "containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": "1"}}}],
        },
        "status": {"phase": "Running"},
    });
    for (key, value) in spec.as_object().unwrap() {
        pod["spec"][key] = value.clone();
    }
    ("pods", pod)
}

fn replica_set(name: &str, deployment: &str) -> (&'static str, Value) {
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": deployment, "uid": "d", "controller": true});
    let set = json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {"name": name, "namespace": "default", "uid": name, "ownerReferences": [owner]},
    });
    ("replicasets.apps", set)
}

fn zone<'a>(report: &'a SurvivalReport, name: &str) -> &'a ZoneReport {
    report.zones.iter().find(|zone| zone.zone == name).unwrap()
}

fn fates(zone: &ZoneReport) -> Vec<(String, Fate)> {
    zone.workloads.iter().map(|w| (format!("{}/{}", w.kind, w.name), w.fate)).collect()
}

#[tokio::test]
async fn the_quorum_rule_decides_for_masters() {
    let empty = snapshot(vec![]).await;
    let survives = |members: &[MemberStatus]| {
        let report = report(&empty, members, Some("m-a"));
        report.zones.iter().map(|z| (z.zone.clone(), z.quorum.survives)).collect::<Vec<_>>()
    };
    let all = |zones: &[(&str, bool)]| zones.iter().map(|(z, s)| ((*z).to_owned(), *s)).collect::<Vec<_>>();
    assert_eq!(survives(&three_zones()), all(&[("a", true), ("b", true), ("c", true)]));
    let two = [
        member("m1", "a", MemberRole::Voter),
        member("m2", "a", MemberRole::Voter),
        member("m3", "b", MemberRole::Voter),
    ];
    assert_eq!(survives(&two), all(&[("a", false), ("b", true)]));
    let witness = [
        member("m1", "a", MemberRole::Voter),
        member("m2", "b", MemberRole::Voter),
        member("w", "c", MemberRole::Witness),
    ];
    assert_eq!(survives(&witness), all(&[("a", true), ("b", true), ("c", true)]));
    // A learner does not count, and one that is down already neither.
    let learner = [
        member("m1", "a", MemberRole::Voter),
        member("m2", "b", MemberRole::Voter),
        member("l", "c", MemberRole::Learner),
    ];
    assert_eq!(survives(&learner), all(&[("a", false), ("b", false), ("c", true)]));
    let mut down = three_zones();
    down[2].connected = false;
    assert_eq!(survives(&down), all(&[("a", false), ("b", false), ("c", true)]));
    let report = report(&empty, &down, Some("m-a"));
    assert!(zone(&report, "a").quorum.leader_lost && !report.survives);
    assert_eq!(zone(&report, "a").quorum.why, "1 of 3 voters would be left, 2 are needed");
}

/// Keeps out an all-clear for masters that may all stand in one zone.
#[tokio::test]
async fn what_has_no_zone_is_told_and_nothing_counts_as_safe() {
    let zoned = snapshot(vec![node("a1", "a", "8"), node("b1", "b", "8")]).await;
    assert!(report(&zoned, &three_zones(), None).survives);
    let nowhere = ["m1", "m2", "m3"].map(|name| member(name, "", MemberRole::Voter));
    let masters = report(&zoned, &nowhere, None);
    assert!(masters.zones.iter().all(|zone| zone.quorum.survives), "as far as one can see");
    assert_eq!((masters.survives, masters.members_without_zone.len()), (false, 3));
    let stray = snapshot(vec![node("a1", "a", "8"), node("x1", "", "8")]).await;
    let nodes = report(&stray, &three_zones(), None);
    assert_eq!((nodes.survives, nodes.nodes_without_zone), (false, 1));
}

#[tokio::test]
async fn the_scheduler_decides_for_workloads() {
    let pinned = json!({"nodeSelector": {"topology.kubernetes.io/zone": "a"}});
    let snapshot = snapshot(vec![
        node("a1", "a", "8"),
        node("b1", "b", "3"),
        replica_set("web-1", "web"),
        pod("web-1-x", "a1", Some(("ReplicaSet", "web-1")), json!({})),
        pod("web-1-y", "b1", Some(("ReplicaSet", "web-1")), json!({})),
        pod("db-0", "a1", Some(("StatefulSet", "db")), json!({})),
        pod("pinned-0", "a1", Some(("StatefulSet", "pinned")), pinned),
        pod("bare", "a1", None, json!({})),
        pod("log-a", "a1", Some(("DaemonSet", "log")), json!({})),
    ])
    .await;
    let report = report(&snapshot, &three_zones(), None);
    let lost = zone(&report, "a");
    assert_eq!((lost.nodes_lost, lost.nodes_left), (1, 1));
    let text = |name: &str, fate: Fate| (name.to_owned(), fate);
    assert_eq!(
        fates(lost),
        [
            text("Pod/bare", Fate::Lost),
            text("StatefulSet/pinned", Fate::Lost),
            text("StatefulSet/db", Fate::Interrupted),
            text("Deployment/web", Fate::Kept),
        ]
    );
    assert!(lost.workloads[1].why.contains("node affinity/selector"), "{}", lost.workloads[1].why);
    assert_eq!(lost.workloads[0].why, "no controller would recreate it");
    assert_eq!(fates(zone(&report, "b")), [text("Deployment/web", Fate::Kept)]);
    assert!(!report.survives);
}

#[tokio::test]
async fn room_is_shared_by_all_that_need_it() {
    let mut objects = vec![node("a1", "a", "4"), node("b1", "b", "2"), replica_set("web-1", "web")];
    objects.push(pod("web-1-y", "b1", Some(("ReplicaSet", "web-1")), json!({})));
    for name in ["x", "z"] {
        objects.push(pod(&format!("web-1-{name}"), "a1", Some(("ReplicaSet", "web-1")), json!({})));
    }
    let snapshot = snapshot(objects).await;
    let report = report(&snapshot, &three_zones(), None);
    let web = &zone(&report, "a").workloads[0];
    assert_eq!((web.fate, web.kept, web.lost, web.replaced), (Fate::Reduced, 1, 2, 1));
    assert!(web.why.contains("Insufficient cpu"), "{}", web.why);
    assert!(report.survives, "reduced is not lost");
    assert!(report.zones.iter().any(|zone| zone.zone == "c" && zone.workloads.is_empty()));
}

#[tokio::test]
async fn no_replica_is_promised_that_its_controller_would_not_create() {
    let set = |name: &str, spec: Value| {
        ("statefulsets.apps", json!({"metadata": {"name": name, "namespace": "default", "uid": name}, "spec": spec}))
    };
    let pinned = json!({"nodeSelector": {"topology.kubernetes.io/zone": "a"}});
    for (spec, first, replaced, why) in [
        (json!({}), json!({}), 2, ""),
        (json!({}), pinned.clone(), 0, "node affinity/selector"),
        (json!({"podManagementPolicy": "Parallel"}), pinned, 1, "node affinity/selector"),
        (json!({"template": {"spec": {"nodeName": "a1"}}}), json!({}), 0, "its template names the node"),
    ] {
        let snapshot = snapshot(vec![
            node("a1", "a", "8"),
            node("b1", "b", "8"),
            set("db", spec),
            pod("db-0", "a1", Some(("StatefulSet", "db")), first),
            pod("db-1", "a1", Some(("StatefulSet", "db")), json!({})),
        ])
        .await;
        let report = report(&snapshot, &three_zones(), None);
        let db = &zone(&report, "a").workloads[0];
        assert!(db.replaced == replaced && db.why.contains(why), "{db:?}");
    }
}

/// Keeps out a verdict of another scheduler than the one that runs.
#[tokio::test]
async fn the_configured_profiles_decide() {
    let snapshot = snapshot(vec![
        node("a1", "a", "8"),
        node("b1", "b", "8"),
        pod("db-0", "a1", Some(("StatefulSet", "db")), json!({"schedulerName": "packing"})),
    ])
    .await;
    let usual = report(&snapshot, &three_zones(), None);
    assert_eq!(fates(zone(&usual, "a")), [("StatefulSet/db".to_owned(), Fate::Lost)]);
    assert_eq!(zone(&usual, "a").workloads[0].why, "another scheduler would have to place it");
    let packing = Profile { name: "packing".into(), ..Profile::default() };
    let profiles = Arc::new(Profiles::new(vec![Profile::default(), packing]));
    let configured = super::report(
        &snapshot,
        &survey(&three_zones()),
        None,
        &profiles,
        &VirtualIps::default(),
        &Inventory::default(),
    );
    assert_eq!(fates(zone(&configured, "a")), [("StatefulSet/db".to_owned(), Fate::Interrupted)]);
}

#[tokio::test]
async fn the_extra_pod_of_a_move_is_no_replica() {
    let web = |name: &str, node: &str| pod(name, node, Some(("ReplicaSet", "web")), json!({}));
    let mut extra = web("new", "b1");
    extra.1["metadata"]["labels"] = json!({barque_api::pod_move::REPLACES: "old"});
    let snapshot = snapshot(vec![node("a1", "a", "8"), node("b1", "b", "8"), web("old", "a1"), extra]).await;
    let report = report(&snapshot, &three_zones(), None);
    let row = &zone(&report, "a").workloads[0];
    assert_eq!((row.kept, row.replaced), (0, 1));
}

#[tokio::test]
async fn the_extra_pod_of_a_move_is_a_replica_once_the_old_one_ends() {
    let web = |name: &str, node: &str| pod(name, node, Some(("ReplicaSet", "web")), json!({}));
    for (part, field, value) in
        [("metadata", "deletionTimestamp", "2026-01-01T00:00:00Z"), ("status", "phase", "Failed")]
    {
        let (mut old, mut extra) = (web("old", "a1"), web("new", "b1"));
        old.1[part][field] = json!(value);
        extra.1["metadata"]["labels"] = json!({barque_api::pod_move::REPLACES: "old"});
        let snapshot = snapshot(vec![node("a1", "a", "8"), node("b1", "b", "8"), old, extra]).await;
        let report = report(&snapshot, &three_zones(), None);
        assert_eq!(zone(&report, "b").workloads[0].lost, 1, "{field}");
    }
}
