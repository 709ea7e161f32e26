use std::time::Duration;

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::PersistentVolumeClaim;
use barque_api::typed;
use barque_runtime::DeleteOptions;
use serde_json::{Value, json};

use super::*;
use crate::testing::Cluster;

fn cluster() -> Cluster {
    Cluster::with(|indexes| vec![Arc::new(StatefulSetController::new(Arc::clone(indexes))) as _])
}

fn template(image: &str) -> Value {
    json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": image}]}})
}

fn create(cluster: &mut Cluster, replicas: i32, more: Value) {
    let mut spec = json!({
        "replicas": replicas, "serviceName": "peers", "selector": {"matchLabels": {"app": "web"}},
        "template": template("v1"), "podManagementPolicy": "OrderedReady", "revisionHistoryLimit": 10,
        "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": 1}},
    });
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    let metadata = json!({"name": "web", "namespace": "default", "annotations": {"note": "kept"}});
    cluster.create(SETS, json!({"metadata": metadata, "spec": spec}));
}

fn patch_spec(cluster: &mut Cluster, spec: Value) {
    cluster.patch(SETS, "default", "web", json!({"spec": spec}));
}

fn set(cluster: &Cluster) -> Object {
    cluster.object(SETS, "default", "web").unwrap()
}

fn status(cluster: &Cluster, field: &str) -> i64 {
    set(cluster).integer(&["status", field]).unwrap_or(0)
}

/// Names and images of the Pods; `-` for those that are being deleted.
fn shown(cluster: &Cluster) -> Vec<String> {
    let image = |pod: &Object| pod.get(&["spec", "containers"]).unwrap()[0]["image"].as_str().unwrap().to_owned();
    let pods = cluster.objects("pods");
    pods.iter()
        .map(|pod| format!("{}{} {}", if pod.is_terminating() { "-" } else { "" }, pod.name(), image(pod)))
        .collect()
}

/// One step of the agents after the controller has come to rest.
fn step(cluster: &mut Cluster) -> Vec<String> {
    cluster.run_pods();
    cluster.settle();
    shown(cluster)
}

fn told(cluster: &Cluster, text: &str) -> bool {
    cluster.told().iter().any(|told| told == text)
}

#[test]
fn pods_come_and_go_in_order() {
    let mut cluster = cluster();
    create(&mut cluster, 3, json!({}));
    cluster.settle();
    assert_eq!(shown(&cluster), ["web-0 v1"]);
    step(&mut cluster);
    assert_eq!(shown(&cluster), ["web-0 v1"], "bound is not ready");
    assert_eq!(step(&mut cluster), ["web-0 v1", "web-1 v1"]);
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["web-0 v1", "web-1 v1", "web-2 v1"]);
    let pod = cluster.object("pods", "default", "web-1").unwrap();
    assert_eq!(pod.label(identity::NAME_LABEL), Some("web-1"));
    assert_eq!(pod.label(identity::INDEX_LABEL), Some("1"));
    assert_eq!((pod.text(&["spec", "hostname"]), pod.text(&["spec", "subdomain"])), ("web-1", "peers"));
    assert_eq!(pod.controller().unwrap().kind, "StatefulSet");
    let revision = set(&cluster).text(&["status", "currentRevision"]).to_owned();
    assert_eq!(pod.label("controller-revision-hash"), Some(revision.as_str()));
    assert_eq!(set(&cluster).text(&["status", "updateRevision"]), revision);
    for field in ["replicas", "readyReplicas", "availableReplicas", "currentReplicas", "updatedReplicas"] {
        assert_eq!(status(&cluster, field), 3, "{field}");
    }
    assert_eq!((status(&cluster, "observedGeneration"), status(&cluster, "collisionCount")), (1, 0));
    assert!(told(&cluster, "SuccessfulCreate: create Pod web-2 in StatefulSet web successful"));
    let writes = cluster.writes();
    cluster.advance(Duration::from_hours(1));
    cluster.settle_with_pods();
    assert_eq!(cluster.writes(), writes, "nothing is left to write");

    patch_spec(&mut cluster, json!({"replicas": 1}));
    cluster.settle();
    assert_eq!(shown(&cluster), ["web-0 v1", "web-1 v1", "-web-2 v1"]);
    assert_eq!(step(&mut cluster), ["web-0 v1", "-web-1 v1"]);
    assert_eq!(step(&mut cluster), ["web-0 v1"]);
    assert!(told(&cluster, "SuccessfulDelete: delete Pod web-2 in StatefulSet web successful"));
    assert_eq!((status(&cluster, "replicas"), status(&cluster, "availableReplicas")), (1, 1));
}

#[test]
fn in_parallel_nobody_waits() {
    let mut cluster = cluster();
    create(&mut cluster, 3, json!({"podManagementPolicy": "Parallel"}));
    cluster.settle();
    assert_eq!(shown(&cluster), ["web-0 v1", "web-1 v1", "web-2 v1"]);
    cluster.settle_with_pods();
    patch_spec(&mut cluster, json!({"replicas": 1}));
    cluster.settle();
    assert_eq!(shown(&cluster), ["web-0 v1", "-web-1 v1", "-web-2 v1"]);
}

#[test]
fn ordinals_may_start_elsewhere() {
    let mut cluster = cluster();
    create(&mut cluster, 2, json!({"ordinals": {"start": 5}}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["web-5 v1", "web-6 v1"]);
    patch_spec(&mut cluster, json!({"ordinals": {"start": 4}}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["web-4 v1", "web-5 v1"]);
}

#[test]
fn an_update_replaces_one_pod_after_another_from_the_last() {
    let mut cluster = cluster();
    create(&mut cluster, 3, json!({}));
    cluster.settle_with_pods();
    let first = set(&cluster).text(&["status", "currentRevision"]).to_owned();
    patch_spec(&mut cluster, json!({"template": template("v2")}));
    cluster.settle();
    assert_eq!(shown(&cluster), ["web-0 v1", "web-1 v1", "-web-2 v1"]);
    assert_eq!(set(&cluster).text(&["status", "currentRevision"]), first);
    assert_ne!(set(&cluster).text(&["status", "updateRevision"]), first);
    let mut seen = Vec::new();
    for _ in 0..30 {
        let pods = step(&mut cluster);
        assert!(pods.iter().filter(|pod| !pod.starts_with('-')).count() >= 2, "{pods:?}");
        if seen.last() != Some(&pods) {
            seen.push(pods);
        }
    }
    assert_eq!(seen.last().unwrap(), &["web-0 v2", "web-1 v2", "web-2 v2"]);
    assert_ne!(set(&cluster).text(&["status", "currentRevision"]), first);
    assert_eq!((status(&cluster, "currentReplicas"), status(&cluster, "updatedReplicas")), (3, 3));
}

#[test]
fn a_partition_keeps_the_lower_ones_back() {
    let mut cluster = cluster();
    create(&mut cluster, 4, json!({}));
    cluster.settle_with_pods();
    let rolling = |partition: i32| json!({"type": "RollingUpdate", "rollingUpdate": {"partition": partition}});
    patch_spec(&mut cluster, json!({"updateStrategy": rolling(2), "template": template("v2")}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["web-0 v1", "web-1 v1", "web-2 v2", "web-3 v2"]);
    assert_eq!((status(&cluster, "currentReplicas"), status(&cluster, "updatedReplicas")), (2, 2));
    // One that is lost comes back as it was.
    cluster.delete("pods", "default", "web-1", DeleteOptions::default());
    cluster.delete("pods", "default", "web-3", DeleteOptions::default());
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["web-0 v1", "web-1 v1", "web-2 v2", "web-3 v2"]);
    patch_spec(&mut cluster, json!({"updateStrategy": rolling(0)}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["web-0 v2", "web-1 v2", "web-2 v2", "web-3 v2"]);
    assert_eq!(set(&cluster).text(&["status", "currentRevision"]), set(&cluster).text(&["status", "updateRevision"]));
}

#[test]
fn several_may_be_replaced_at_once() {
    for (most, at_once) in [(json!(2), 2), (json!("50%"), 2), (json!("10%"), 1), (json!(9), 4)] {
        let mut cluster = cluster();
        create(&mut cluster, 4, json!({"podManagementPolicy": "Parallel"}));
        cluster.settle_with_pods();
        let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": most}});
        patch_spec(&mut cluster, json!({"updateStrategy": strategy, "template": template("v2")}));
        cluster.settle();
        let going = cluster.objects("pods").iter().filter(|pod| pod.is_terminating()).count();
        assert_eq!(going, at_once, "{most}");
        assert!(cluster.object("pods", "default", "web-3").unwrap().is_terminating(), "{most}");
        cluster.settle_with_pods();
        assert_eq!(shown(&cluster), ["web-0 v2", "web-1 v2", "web-2 v2", "web-3 v2"], "{most}");
    }
}

/// An update may be what mends a Pod.
#[test]
fn what_does_not_work_holds_no_update_up() {
    for (most, first) in [(1, vec!["web-2"]), (2, vec!["web-0", "web-2"])] {
        let mut cluster = cluster();
        let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 0, "maxUnavailable": most}});
        create(&mut cluster, 3, json!({"podManagementPolicy": "Parallel", "updateStrategy": strategy}));
        cluster.settle_with_pods();
        let unready = json!([{"type": "Ready", "status": "False", "lastTransitionTime": cluster.now_text()}]);
        cluster.patch_status("pods", "default", "web-0", json!({"conditions": unready}));
        patch_spec(&mut cluster, json!({"template": template("v2")}));
        cluster.settle();
        let pods = cluster.objects("pods");
        let going: Vec<_> = pods.iter().filter(|pod| pod.is_terminating()).map(Object::name).collect();
        assert_eq!(going, first, "{most}");
        cluster.settle_with_pods();
        assert_eq!(shown(&cluster), ["web-0 v2", "web-1 v2", "web-2 v2"], "{most}");
    }
}

#[test]
fn a_broken_update_stops_and_can_be_taken_back() {
    let mut cluster = cluster();
    create(&mut cluster, 3, json!({"podManagementPolicy": "Parallel"}));
    cluster.settle_with_pods();
    patch_spec(&mut cluster, json!({"template": template("broken")}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["web-0 v1", "web-1 v1", "web-2 broken"]);
    patch_spec(&mut cluster, json!({"template": template("v1")}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["web-0 v1", "web-1 v1", "web-2 v1"]);
}

#[test]
fn on_delete_waits_for_somebody_to_delete() {
    let mut cluster = cluster();
    create(&mut cluster, 2, json!({"updateStrategy": {"type": "OnDelete"}}));
    cluster.settle_with_pods();
    patch_spec(&mut cluster, json!({"template": template("v2")}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["web-0 v1", "web-1 v1"]);
    assert_eq!(status(&cluster, "updatedReplicas"), 0);
    cluster.delete("pods", "default", "web-0", DeleteOptions::default());
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["web-0 v2", "web-1 v1"]);
    assert_eq!(status(&cluster, "updatedReplicas"), 1);
}

fn revisions(cluster: &Cluster) -> Vec<(i64, String)> {
    let mut all: Vec<_> = cluster
        .objects(REVISIONS)
        .iter()
        .map(|revision| {
            let data = revision.get(&["data"]).unwrap();
            assert_eq!(data["spec"]["template"]["$patch"], "replace");
            let image = data["spec"]["template"]["spec"]["containers"][0]["image"].as_str().unwrap();
            (revision.integer(&["revision"]).unwrap(), image.to_owned())
        })
        .collect();
    all.sort();
    all
}

#[test]
fn revisions_remember_templates() {
    let mut cluster = cluster();
    create(&mut cluster, 1, json!({"revisionHistoryLimit": 2}));
    cluster.settle_with_pods();
    let revision = &cluster.objects(REVISIONS)[0];
    assert_eq!((revision.label("app"), revision.annotation("note")), (Some("web"), Some("kept")));
    let hash = revision.label(REVISION_HASH).unwrap();
    assert_eq!(revision.name(), format!("web-{hash}"));
    assert_eq!(revision.controller().unwrap().uid, set(&cluster).uid());
    for image in ["v2", "v3", "v4"] {
        patch_spec(&mut cluster, json!({"template": template(image)}));
        cluster.settle_with_pods();
    }
    let all = |pairs: &[(i64, &str)]| pairs.iter().map(|(n, image)| (*n, (*image).to_owned())).collect::<Vec<_>>();
    assert_eq!(revisions(&cluster), all(&[(2, "v2"), (3, "v3"), (4, "v4")]));
    patch_spec(&mut cluster, json!({"template": template("v2")}));
    cluster.settle_with_pods();
    assert_eq!(revisions(&cluster), all(&[(3, "v3"), (4, "v4"), (5, "v2")]), "the old one becomes the last");
    assert_eq!(shown(&cluster), ["web-0 v2"]);
}

#[test]
fn a_taken_name_of_a_revision_is_avoided() {
    let mut first = cluster();
    create(&mut first, 1, json!({}));
    first.settle();
    let name = first.objects(REVISIONS)[0].name().to_owned();
    let mut cluster = cluster();
    cluster.create(REVISIONS, json!({"metadata": {"name": name, "namespace": "default"}, "revision": 1, "data": {}}));
    create(&mut cluster, 1, json!({}));
    cluster.settle_with_pods();
    assert_eq!(status(&cluster, "collisionCount"), 1);
    assert_ne!(set(&cluster).text(&["status", "updateRevision"]), name);
    assert_eq!(cluster.objects(REVISIONS).len(), 2);
}

#[test]
fn a_pod_that_ended_is_made_anew() {
    for (code, text) in [
        (1, "RecreatingFailedPod: StatefulSet default/web is recreating failed Pod web-0"),
        (0, "RecreatingTerminatedPod: StatefulSet default/web is recreating terminated Pod web-0"),
    ] {
        let mut cluster = cluster();
        create(&mut cluster, 2, json!({}));
        cluster.settle_with_pods();
        let uid = cluster.object("pods", "default", "web-0").unwrap().uid().to_owned();
        cluster.end_pod("default", "web-0", code);
        cluster.settle_with_pods();
        assert_ne!(cluster.object("pods", "default", "web-0").unwrap().uid(), uid);
        assert_eq!((shown(&cluster).len(), told(&cluster, text)), (2, true), "{:?}", cluster.told());
    }
}

#[test]
fn there_are_never_two_of_one_identity() {
    let mut cluster = cluster();
    create(&mut cluster, 2, json!({}));
    cluster.settle_with_pods();
    let uid = cluster.object("pods", "default", "web-0").unwrap().uid().to_owned();
    cluster.delete("pods", "default", "web-0", DeleteOptions::default());
    cluster.advance(Duration::from_hours(1));
    cluster.new_leader();
    cluster.settle();
    let pod = cluster.object("pods", "default", "web-0").unwrap();
    assert_eq!((pod.uid(), pod.is_terminating()), (uid.as_str(), true), "its node has not said that it ended");
    cluster.settle_with_pods();
    assert_ne!(cluster.object("pods", "default", "web-0").unwrap().uid(), uid);
}

#[test]
fn availability_takes_its_time() {
    let mut cluster = cluster();
    create(&mut cluster, 2, json!({"minReadySeconds": 30}));
    cluster.settle_with_pods();
    assert_eq!(
        (shown(&cluster).len(), status(&cluster, "readyReplicas"), status(&cluster, "availableReplicas")),
        (1, 1, 0)
    );
    cluster.advance(Duration::from_secs(30));
    cluster.settle_with_pods();
    assert_eq!((shown(&cluster).len(), status(&cluster, "availableReplicas")), (2, 1));
}

#[test]
fn a_set_that_is_to_be_empty_does_not_wait_for_availability() {
    let mut cluster = cluster();
    create(&mut cluster, 1, json!({"minReadySeconds": 3_600}));
    cluster.settle_with_pods();
    patch_spec(&mut cluster, json!({"replicas": 0}));
    cluster.settle_with_pods();
    assert!(shown(&cluster).is_empty());
}

#[test]
fn a_set_tells_how_many_pods_it_has_although_more_are_refused() {
    let mut cluster = cluster();
    cluster.limit("pods", 2);
    create(&mut cluster, 4, json!({"podManagementPolicy": "Parallel"}));
    cluster.settle_with_pods();
    assert_eq!(shown(&cluster), ["web-0 v1", "web-1 v1"]);
    assert_eq!((status(&cluster, "replicas"), status(&cluster, "readyReplicas")), (2, 2));
    let why = "pods \"web-2\" is forbidden: exceeded quota";
    assert!(told(&cluster, &format!("FailedCreate: create Pod web-2 in StatefulSet web failed error: {why}")));
}

fn volume_claims(name: &str) -> Value {
    let metadata = json!({"name": name, "labels": {"tier": "disk"}});
    json!([{"metadata": metadata, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        "status": {"phase": "Pending"}}])
}

#[test]
fn each_pod_has_claims_that_stay() {
    let mut cluster = cluster();
    let mut with_volume = template("v1");
    with_volume["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}, {"name": "tmp", "emptyDir": {}}]);
    create(&mut cluster, 2, json!({"volumeClaimTemplates": volume_claims("data"), "template": with_volume}));
    cluster.settle_with_pods();
    let claim = cluster.object(CLAIMS, "default", "data-web-1").unwrap();
    assert_eq!((claim.label("app"), claim.label("tier")), (Some("web"), Some("disk")));
    assert!(claim.owner_references().is_empty() && claim.get(&["status"]).is_none());
    let typed: PersistentVolumeClaim = typed::from_value(Value::Object(claim.0.clone())).unwrap();
    assert_eq!(typed.spec.unwrap().access_modes.unwrap(), ["ReadWriteOnce"]);
    let volumes = cluster.object("pods", "default", "web-1").unwrap().get(&["spec", "volumes"]).cloned();
    let claimed = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data-web-1"}});
    assert_eq!(volumes, Some(json!([claimed, {"name": "tmp", "emptyDir": {}}])));
    assert!(told(&cluster, "SuccessfulCreate: create Claim data-web-1 Pod web-1 in StatefulSet web success"));
    patch_spec(&mut cluster, json!({"replicas": 0}));
    cluster.settle_with_pods();
    assert_eq!(cluster.objects(CLAIMS).len(), 2);
    let uid = claim.uid().to_owned();
    patch_spec(&mut cluster, json!({"replicas": 2}));
    cluster.settle_with_pods();
    assert_eq!(cluster.object(CLAIMS, "default", "data-web-1").unwrap().uid(), uid);
}

#[test]
fn claims_go_with_whom_the_set_says() {
    let owners = |cluster: &Cluster, claim: &str| -> Vec<String> {
        let claim = cluster.object(CLAIMS, "default", claim).unwrap();
        claim.owner_references().iter().map(|owner| format!("{} {}", owner.kind, owner.name)).collect()
    };
    for (deleted, scaled, kept, condemned) in [
        ("Retain", "Retain", None, None),
        ("Delete", "Retain", Some("StatefulSet web"), Some("StatefulSet web")),
        ("Retain", "Delete", None, Some("Pod web-1")),
        ("Delete", "Delete", Some("StatefulSet web"), Some("Pod web-1")),
    ] {
        let mut cluster = cluster();
        let policy = json!({"whenDeleted": deleted, "whenScaled": scaled});
        let more =
            json!({"volumeClaimTemplates": volume_claims("data"), "persistentVolumeClaimRetentionPolicy": policy});
        create(&mut cluster, 2, more);
        cluster.settle_with_pods();
        let text = |owner: Option<&str>| owner.map(ToOwned::to_owned).into_iter().collect::<Vec<_>>();
        assert_eq!(owners(&cluster, "data-web-1"), text(kept), "{deleted} {scaled}");
        patch_spec(&mut cluster, json!({"replicas": 1}));
        cluster.settle();
        assert_eq!(owners(&cluster, "data-web-1"), text(condemned), "{deleted} {scaled}");
        assert_eq!(owners(&cluster, "data-web-0"), text(kept), "{deleted} {scaled}");
        // The policy may change.
        let policy = json!({"whenDeleted": "Retain", "whenScaled": "Retain"});
        patch_spec(&mut cluster, json!({"persistentVolumeClaimRetentionPolicy": policy}));
        cluster.settle();
        assert!(owners(&cluster, "data-web-0").is_empty(), "{deleted} {scaled}");
    }
}

#[test]
fn a_claim_that_goes_with_an_earlier_pod_is_waited_for() {
    let mut cluster = cluster();
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "web-0", "uid": "gone", "controller": true});
    let metadata = json!({"name": "data-web-0", "namespace": "default", "ownerReferences": [owner]});
    cluster.create(CLAIMS, json!({"metadata": metadata, "spec": {}}));
    create(&mut cluster, 1, json!({"volumeClaimTemplates": volume_claims("data")}));
    cluster.settle();
    assert!(cluster.objects("pods").is_empty());
    cluster.delete(CLAIMS, "default", "data-web-0", DeleteOptions::default());
    cluster.settle();
    assert_eq!(shown(&cluster), ["web-0 v1"]);
    assert!(cluster.object(CLAIMS, "default", "data-web-0").unwrap().owner_references().is_empty());
}

#[test]
fn pods_are_adopted_by_labels_and_name() {
    let mut cluster = cluster();
    let labels = json!({"app": "web"});
    for name in ["web-1", "web-x", "other-0"] {
        cluster.create(
            "pods",
            json!({"metadata": {"name": name, "namespace": "default", "labels": labels},
            "spec": {"containers": [{"name": "c", "image": "v1"}]}}),
        );
    }
    create(&mut cluster, 2, json!({}));
    cluster.settle_with_pods();
    let adopted = cluster.object("pods", "default", "web-1").unwrap();
    assert_eq!(adopted.controller().unwrap().uid, set(&cluster).uid());
    assert_eq!(adopted.label(identity::NAME_LABEL), Some("web-1"), "it gets the labels of its identity");
    for name in ["web-x", "other-0"] {
        assert!(cluster.object("pods", "default", name).unwrap().controller().is_none(), "{name}");
    }
    cluster.patch("pods", "default", "web-1", json!({"metadata": {"labels": {"app": "debug"}}}));
    cluster.settle();
    assert!(cluster.object("pods", "default", "web-1").unwrap().controller().is_none());
}

#[test]
fn a_set_that_is_being_deleted_does_nothing() {
    let mut cluster = cluster();
    create(&mut cluster, 2, json!({}));
    cluster.patch(SETS, "default", "web", json!({"metadata": {"finalizers": ["example.com/hold"]}}));
    cluster.delete(SETS, "default", "web", DeleteOptions::default());
    cluster.settle();
    assert!(cluster.objects("pods").is_empty() && cluster.objects(REVISIONS).is_empty());
}

#[test]
fn refused_changes_of_pods_are_reported() {
    let unlabelled = json!({"metadata": {"labels": {"statefulset.kubernetes.io/pod-name": null}}});
    for (resource, name, change, expected) in [
        ("pods", "web-0", unlabelled, "FailedUpdate: update"),
        (SETS, "web", json!({"spec": {"replicas": 0}}), "FailedDelete: delete"),
    ] {
        let mut cluster = cluster();
        create(&mut cluster, 1, json!({}));
        cluster.settle_with_pods();
        cluster.patch(resource, "default", name, change);
        let controller = StatefulSetController::new(Arc::default());
        let mut reconcile = controller.reconcile(&cluster.context(), &ObjectName::new("default", "web"));
        let error = barque_api::StatusError::forbidden("", "pods", "web-0", "no");
        let event = reconcile.batches.pop().unwrap().on_failure.unwrap()(&error).events.remove(0);
        let text = format!("{expected} Pod web-0 in StatefulSet web failed error: {error}");
        assert_eq!(format!("{}: {}", event.reason, event.message), text);
    }
}

#[test]
fn refusals_are_reported() {
    let mut cluster = cluster();
    create(&mut cluster, 1, json!({"volumeClaimTemplates": volume_claims("data")}));
    let controller = StatefulSetController::new(Arc::default());
    let mut reconcile = controller.reconcile(&cluster.context(), &ObjectName::new("default", "web"));
    let error = barque_api::StatusError::forbidden("", "pods", "web-0", "exceeded quota");
    let told: Vec<_> = reconcile
        .batches
        .drain(..)
        .filter_map(|batch| batch.on_failure)
        .map(|on_failure| {
            let event = on_failure(&error).events.remove(0);
            format!("{}: {}", event.reason, event.message)
        })
        .collect();
    let why = "pods \"web-0\" is forbidden: exceeded quota";
    assert_eq!(
        told,
        [
            format!("FailedCreate: create Claim data-web-0 for Pod web-0 in StatefulSet web failed error: {why}"),
            format!("FailedCreate: create Pod web-0 in StatefulSet web failed error: {why}"),
        ]
    );
}

#[test]
fn an_update_ends_well_whenever_the_leader_dies() {
    let scenario = |cluster: &mut Cluster| {
        let claims = json!({"volumeClaimTemplates": volume_claims("data")});
        create(cluster, 3, claims);
        cluster.settle_with_pods();
        patch_spec(cluster, json!({"template": template("v2"), "replicas": 4}));
        cluster.settle_with_pods();
        patch_spec(cluster, json!({"replicas": 2}));
        cluster.settle_with_pods();
        let counts = ["replicas", "readyReplicas", "currentReplicas", "updatedReplicas"];
        (shown(cluster), counts.map(|field| status(cluster, field)), revisions(cluster), cluster.objects(CLAIMS).len())
    };
    let mut reference = cluster();
    let expected = scenario(&mut reference);
    assert_eq!(expected.0, ["web-0 v2", "web-1 v2"]);
    for after in 0..reference.writes() {
        let mut cluster = cluster();
        cluster.die_after(after);
        assert_eq!(scenario(&mut cluster), expected, "the leader died after {after} writes");
    }
}
