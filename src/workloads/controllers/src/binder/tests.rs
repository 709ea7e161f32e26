use barque_api::Object;
use barque_runtime::DeleteOptions;

use super::*;
use crate::testing::Cluster;

fn cluster() -> Cluster {
    Cluster::with(|indexes| vec![Arc::new(VolumeBinder::new(Arc::clone(indexes))) as _])
}

fn volume(cluster: &mut Cluster, name: &str, size: &str, more: Value) {
    let mut spec = json!({"capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/x"},
        "persistentVolumeReclaimPolicy": "Retain", "volumeMode": "Filesystem"});
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    let metadata = json!({"name": name, "labels": {"volume": name}});
    cluster.create(VOLUMES, json!({"metadata": metadata, "spec": spec, "status": {"phase": "Pending"}}));
}

fn claim(cluster: &mut Cluster, name: &str, size: &str, more: Value) {
    let mut spec = json!({"resources": {"requests": {"storage": size}}, "accessModes": ["ReadWriteOnce"],
        "storageClassName": "", "volumeMode": "Filesystem"});
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    let metadata = json!({"name": name, "namespace": "default"});
    cluster.create(CLAIMS, json!({"metadata": metadata, "spec": spec, "status": {"phase": "Pending"}}));
}

fn storage_class(cluster: &mut Cluster, name: &str, more: Value) {
    let mut value =
        json!({"metadata": {"name": name}, "provisioner": NO_PROVISIONER, "volumeBindingMode": "Immediate"});
    for (key, part) in more.as_object().unwrap() {
        value[key] = part.clone();
    }
    cluster.create(CLASSES, value);
}

fn get(cluster: &Cluster, claim: &str) -> Object {
    cluster.object(CLAIMS, "default", claim).unwrap()
}

/// Phase and volume of a claim.
fn bound(cluster: &Cluster, claim: &str) -> (String, String) {
    let claim = get(cluster, claim);
    (claim.text(&["status", "phase"]).to_owned(), claim.text(&["spec", "volumeName"]).to_owned())
}

fn to(volume: &str) -> (String, String) {
    ("Bound".to_owned(), volume.to_owned())
}

fn pending() -> (String, String) {
    ("Pending".to_owned(), String::new())
}

fn volume_phase(cluster: &Cluster, name: &str) -> String {
    cluster.object(VOLUMES, "", name).unwrap().text(&["status", "phase"]).to_owned()
}

#[test]
fn a_claim_gets_the_smallest_volume_that_fits() {
    let mut cluster = cluster();
    for (name, size) in [("large", "10Gi"), ("small", "1Gi"), ("middle", "5Gi")] {
        volume(&mut cluster, name, size, json!({}));
    }
    claim(&mut cluster, "c", "2Gi", json!({}));
    cluster.settle();
    assert_eq!(bound(&cluster, "c"), to("middle"));
    let object = get(&cluster, "c");
    assert_eq!(object.get(&["status", "capacity"]), Some(&json!({"storage": "5Gi"})));
    assert_eq!(object.get(&["status", "accessModes"]), Some(&json!(["ReadWriteOnce"])));
    assert_eq!((object.annotation(BIND_COMPLETED), object.annotation(BOUND_BY_CONTROLLER)), (Some("yes"), Some("yes")));
    let object = cluster.object(VOLUMES, "", "middle").unwrap();
    let refers = object.get(&["spec", "claimRef"]).unwrap();
    assert_eq!((&refers["name"], &refers["kind"]), (&json!("c"), &json!("PersistentVolumeClaim")));
    assert_eq!(refers["uid"], get(&cluster, "c").uid());
    assert_eq!(
        ["large", "small", "middle"].map(|name| volume_phase(&cluster, name)),
        ["Available", "Available", "Bound"]
    );
    let writes = cluster.writes();
    cluster.patch(CLAIMS, "default", "c", json!({"metadata": {"labels": {"x": "y"}}}));
    cluster.settle();
    assert_eq!(cluster.writes(), writes);
}

#[test]
fn what_a_claim_asks_for_must_be_there() {
    for (offer, wish, fits) in [
        (json!({}), json!({}), true),
        (json!({"accessModes": ["ReadWriteOnce", "ReadOnlyMany"]}), json!({"accessModes": ["ReadOnlyMany"]}), true),
        (json!({}), json!({"accessModes": ["ReadWriteMany"]}), false),
        (json!({"storageClassName": "fast"}), json!({"storageClassName": "fast"}), true),
        (json!({"storageClassName": "fast"}), json!({}), false),
        (json!({"volumeMode": "Block"}), json!({}), false),
        (json!({"volumeMode": "Block"}), json!({"volumeMode": "Block"}), true),
        (json!({}), json!({"selector": {"matchLabels": {"volume": "v"}}}), true),
        (json!({}), json!({"selector": {"matchLabels": {"volume": "w"}}}), false),
        (json!({"volumeAttributesClassName": "gold"}), json!({}), false),
        (json!({"capacity": {"storage": "1023Mi"}}), json!({}), false),
    ] {
        let mut cluster = cluster();
        volume(&mut cluster, "v", "1Gi", offer.clone());
        claim(&mut cluster, "c", "1Gi", wish.clone());
        cluster.settle();
        assert_eq!(bound(&cluster, "c") == to("v"), fits, "{offer} {wish}");
    }
}

#[test]
fn claims_wait_for_volumes_that_come_later() {
    let mut cluster = cluster();
    claim(&mut cluster, "a", "1Gi", json!({}));
    claim(&mut cluster, "b", "1Gi", json!({}));
    cluster.settle();
    assert_eq!(bound(&cluster, "a"), pending());
    let text = "FailedBinding: no persistent volumes available for this claim and no storage class is set";
    assert_eq!(cluster.told()[0], text);
    volume(&mut cluster, "v", "1Gi", json!({}));
    cluster.settle();
    assert_eq!((bound(&cluster, "a"), bound(&cluster, "b")), (to("v"), pending()), "one volume, one claim");
}

#[test]
fn either_side_may_name_the_other() {
    let mut cluster = cluster();
    volume(&mut cluster, "mine", "5Gi", json!({"claimRef": {"namespace": "default", "name": "c"}}));
    volume(&mut cluster, "smaller", "1Gi", json!({}));
    cluster.settle();
    assert_eq!(volume_phase(&cluster, "mine"), "Available");
    claim(&mut cluster, "other", "2Gi", json!({}));
    claim(&mut cluster, "c", "1Gi", json!({}));
    cluster.settle();
    assert_eq!((bound(&cluster, "c"), bound(&cluster, "other")), (to("mine"), pending()));
    assert_eq!(cluster.object(VOLUMES, "", "mine").unwrap().annotation(BOUND_BY_CONTROLLER), None);
    claim(&mut cluster, "named", "1Gi", json!({"volumeName": "smaller"}));
    claim(&mut cluster, "late", "1Gi", json!({"volumeName": "smaller"}));
    claim(&mut cluster, "greedy", "9Gi", json!({"volumeName": "third"}));
    volume(&mut cluster, "third", "1Gi", json!({}));
    cluster.settle();
    let phase = |name: &str| bound(&cluster, name).0;
    let phases = [phase("named"), phase("late"), phase("greedy")];
    assert_eq!(phases.iter().filter(|phase| *phase == "Bound").count(), 1, "{phases:?}");
    let told = cluster.told();
    for text in [
        "FailedBinding: volume \"smaller\" already bound to a different claim.",
        "VolumeMismatch: Cannot bind to requested volume \"third\": requested PV is too small",
    ] {
        assert!(told.iter().any(|other| other == text), "{text}: {told:?}");
    }
}

#[test]
fn a_released_volume_is_kept_or_reported() {
    for (policy, phase) in [("Retain", "Released"), ("Delete", "Failed"), ("Recycle", "Failed")] {
        let mut cluster = cluster();
        volume(&mut cluster, "v", "1Gi", json!({"persistentVolumeReclaimPolicy": policy}));
        claim(&mut cluster, "c", "1Gi", json!({}));
        cluster.settle();
        cluster.delete(CLAIMS, "default", "c", DeleteOptions::default());
        cluster.settle();
        assert_eq!(volume_phase(&cluster, "v"), phase, "{policy}");
        claim(&mut cluster, "c", "1Gi", json!({}));
        cluster.settle();
        assert_eq!(bound(&cluster, "c"), pending(), "another claim of the name is another claim");
    }
}

#[test]
fn a_claim_that_loses_its_volume_is_lost() {
    let mut cluster = cluster();
    volume(&mut cluster, "v", "1Gi", json!({}));
    claim(&mut cluster, "c", "1Gi", json!({}));
    cluster.settle();
    cluster.delete(VOLUMES, "", "v", DeleteOptions::default());
    cluster.settle();
    assert_eq!(bound(&cluster, "c").0, "Lost");
    assert_eq!(get(&cluster, "c").get(&["status", "capacity"]), None);
    assert_eq!(cluster.told(), ["ClaimLost: Bound claim has lost its PersistentVolume. Data on the volume is lost!"]);
}

/// Keeps a bound claim from waiting for the next resync.
#[test]
fn a_volume_that_forgets_its_claim_is_reminded_at_once() {
    let mut cluster = cluster();
    volume(&mut cluster, "v", "1Gi", json!({}));
    claim(&mut cluster, "c", "1Gi", json!({}));
    cluster.settle();
    cluster.patch(VOLUMES, "", "v", json!({"spec": {"claimRef": null}}));
    cluster.settle();
    let object = cluster.object(VOLUMES, "", "v").unwrap();
    assert_eq!(object.text(&["spec", "claimRef", "uid"]), get(&cluster, "c").uid());
    assert_eq!(volume_phase(&cluster, "v"), "Bound");
}

#[test]
fn classes_decide_when_and_by_whom() {
    let mut cluster = cluster();
    storage_class(&mut cluster, "late", json!({"volumeBindingMode": "WaitForFirstConsumer"}));
    storage_class(&mut cluster, "local", json!({}));
    storage_class(&mut cluster, "cloud", json!({"provisioner": "example.com/disks"}));
    volume(&mut cluster, "v", "1Gi", json!({"storageClassName": "late"}));
    for name in ["late", "local", "cloud", "gone"] {
        claim(&mut cluster, name, "1Gi", json!({"storageClassName": name}));
    }
    cluster.settle();
    for name in ["late", "local", "cloud", "gone"] {
        assert_eq!(bound(&cluster, name), pending(), "{name}");
    }
    let told = cluster.told();
    for text in [
        "WaitForFirstConsumer: waiting for first consumer to be created before binding",
        "ProvisioningFailed: no volume plugin matched name: kubernetes.io/no-provisioner",
        "ProvisioningFailed: storageclass.storage.k8s.io \"gone\" not found",
    ] {
        assert!(told.iter().any(|other| other == text), "{text}: {told:?}");
    }
    assert!(told.iter().any(|text| text.starts_with("ExternalProvisioning: Waiting for a volume to be created")));
    assert_eq!(PROVISIONER.map(|key| get(&cluster, "cloud").annotation(key) == Some("example.com/disks")), [true; 2]);
    cluster.patch(CLAIMS, "default", "late", json!({"metadata": {"annotations": {SELECTED_NODE: "n1"}}}));
    cluster.settle();
    assert_eq!(bound(&cluster, "late"), pending(), "the node may not reach the volume");
    let claim = json!({"namespace": "default", "name": "late", "uid": get(&cluster, "late").uid()});
    cluster.patch(VOLUMES, "", "v", json!({"spec": {"claimRef": claim}}));
    cluster.settle();
    assert_eq!(bound(&cluster, "late"), to("v"));
}

#[test]
fn the_default_class_is_given_later_too() {
    let mut cluster = cluster();
    claim(&mut cluster, "c", "1Gi", json!({"storageClassName": null}));
    cluster.settle();
    let annotations = json!({"annotations": {DEFAULT_CLASS: "true"}});
    let mut metadata = json!({"name": "std"});
    metadata["annotations"] = annotations["annotations"].clone();
    storage_class(&mut cluster, "std", json!({"metadata": metadata}));
    volume(&mut cluster, "v", "1Gi", json!({"storageClassName": "std"}));
    cluster.settle();
    assert_eq!(get(&cluster, "c").text(&["spec", "storageClassName"]), "std");
    assert_eq!(bound(&cluster, "c"), to("v"));
}

#[test]
fn binding_goes_on_whenever_the_leader_dies() {
    let scenario = |cluster: &mut Cluster| {
        for name in ["v1", "v2", "v3"] {
            volume(cluster, name, "1Gi", json!({}));
        }
        for name in ["c1", "c2"] {
            claim(cluster, name, "1Gi", json!({}));
        }
        cluster.settle();
        let phases = ["v1", "v2", "v3"].map(|name| volume_phase(cluster, name));
        let bound = ["c1", "c2"].map(|name| bound(cluster, name));
        assert_ne!(bound[0].1, bound[1].1);
        (phases.iter().filter(|phase| *phase == "Bound").count(), bound.map(|bound| bound.0))
    };
    let mut reference = cluster();
    let expected = scenario(&mut reference);
    assert_eq!(expected, (2, ["Bound".to_owned(), "Bound".to_owned()]));
    for after in 0..reference.writes() {
        let mut cluster = cluster();
        cluster.die_after(after);
        assert_eq!(scenario(&mut cluster), expected, "the leader died after {after} writes");
    }
}

#[test]
fn a_claim_names_the_pods_that_it_waits_for() {
    let mut cluster = cluster();
    storage_class(&mut cluster, "late", json!({"volumeBindingMode": "WaitForFirstConsumer"}));
    claim(&mut cluster, "c", "1Gi", json!({"storageClassName": "late"}));
    cluster.settle();
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]);
    let spec = json!({"containers": [{"name": "c"}], "volumes": volumes});
    for (name, whom) in [("a", "pod a"), ("b", "pods a,b")] {
        cluster.create("pods", json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}));
        cluster.settle();
        let text = format!("WaitForPodScheduled: waiting for {whom} to be scheduled");
        assert!(cluster.told().contains(&text), "{:?}", cluster.told());
    }
}
