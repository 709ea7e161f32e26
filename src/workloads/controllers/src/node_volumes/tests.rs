use barque_runtime::DeleteOptions;

use super::*;
use crate::binder::{SELECTED_NODE, VolumeBinder};
use crate::protection::{ClaimProtection, VolumeProtection};
use crate::testing::Cluster;

fn cluster() -> Cluster {
    let mut cluster = Cluster::with(|indexes| {
        vec![
            Arc::new(VolumeBinder::new(Arc::clone(indexes))) as _,
            Arc::new(ClaimProtection::new(Arc::clone(indexes))) as _,
            Arc::new(VolumeProtection) as _,
            Arc::new(NodeVolumes::new(Arc::clone(indexes))) as _,
        ]
    });
    let annotations = json!({node_volumes::DIRECTORY: "/data/volumes"});
    let labels = json!({"kubernetes.io/hostname": "host-1"});
    cluster.create(NODES, json!({"metadata": {"name": "n1", "labels": labels, "annotations": annotations}}));
    cluster.settle();
    cluster
}

fn claim(cluster: &mut Cluster, name: &str, more: Value) {
    let mut spec = json!({"resources": {"requests": {"storage": "1Gi"}}, "accessModes": ["ReadWriteOnce"],
        "storageClassName": CLASS, "volumeMode": "Filesystem"});
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    let metadata = json!({"name": name, "namespace": "default"});
    cluster.create(CLAIMS, json!({"metadata": metadata, "spec": spec, "status": {"phase": "Pending"}}));
    cluster.settle();
}

/// As the scheduler does it.
fn select(cluster: &mut Cluster, claim: &str, node: &str) {
    cluster.patch(CLAIMS, "default", claim, json!({"metadata": {"annotations": {SELECTED_NODE: node}}}));
    cluster.settle();
}

fn volume(cluster: &Cluster) -> Object {
    cluster.objects(VOLUMES).pop().unwrap()
}

fn phase(cluster: &Cluster, claim: &str) -> String {
    cluster.object(CLAIMS, "default", claim).unwrap().text(&["status", "phase"]).to_owned()
}

#[test]
fn a_cluster_has_a_default_class_that_people_may_change() {
    let mut cluster = cluster();
    let class = cluster.object(CLASSES, "", CLASS).unwrap();
    assert_eq!(class.annotation(DEFAULT_CLASS), Some("true"));
    cluster.patch(CLASSES, "", CLASS, json!({"metadata": {"annotations": {DEFAULT_CLASS: "false"}}}));
    let annotations = json!({DEFAULT_CLASS: "true"});
    cluster.create(CLASSES, json!({"metadata": {"name": "other", "annotations": annotations}, "provisioner": "x"}));
    cluster.settle();
    assert_eq!(cluster.object(CLASSES, "", CLASS).unwrap().annotation(DEFAULT_CLASS), Some("false"));
    cluster.delete(CLASSES, "", CLASS, DeleteOptions::default());
    cluster.settle();
    assert_eq!(cluster.object(CLASSES, "", CLASS).unwrap().annotation(DEFAULT_CLASS), Some("false"));
}

#[test]
fn a_claim_gets_a_directory_of_the_node_that_its_pod_was_given() {
    let mut cluster = cluster();
    claim(&mut cluster, "c", json!({}));
    assert_eq!((phase(&cluster, "c").as_str(), cluster.objects(VOLUMES).len()), ("Pending", 0));
    select(&mut cluster, "c", "n1");
    assert_eq!(phase(&cluster, "c"), "Bound");
    let made = volume(&cluster);
    assert_eq!(made.text(&["spec", "local", "path"]), format!("/data/volumes/{}", made.name()));
    let affinity = made.get(&["spec", "nodeAffinity", "required", "nodeSelectorTerms"]).unwrap();
    assert_eq!(affinity[0]["matchExpressions"][0]["values"], json!(["host-1"]));
    assert_eq!(made.text(&["spec", "persistentVolumeReclaimPolicy"]), "Delete");
    assert!(
        cluster.told().contains(&format!("ProvisioningSucceeded: Successfully provisioned volume {}", made.name()))
    );
}

#[test]
fn a_claim_gets_no_volume_until_its_import_has_filled_it() {
    let mut cluster = cluster();
    claim(&mut cluster, "c", json!({}));
    let record = |cluster: &mut Cluster, import: Value| {
        let annotations = json!({barque_api::volume_import::IMPORT: import.to_string()});
        cluster.patch(CLAIMS, "default", "c", json!({"metadata": {"annotations": annotations}}));
        cluster.settle();
    };
    record(&mut cluster, json!({"attempt": 1, "node": "n1"}));
    select(&mut cluster, "c", "n1");
    assert_eq!((phase(&cluster, "c").as_str(), cluster.objects(VOLUMES).len()), ("Pending", 0));
    select(&mut cluster, "c", "elsewhere");
    let uid = cluster.object(CLAIMS, "default", "c").unwrap().uid().to_owned();
    record(&mut cluster, json!({"attempt": 1, "node": "n1", "filled": uid}));
    let made = volume(&cluster);
    assert_eq!((node_volumes::node(&made), made.annotation(node_volumes::UNUSED)), (Some("n1"), None));
    assert_eq!(phase(&cluster, "c"), "Bound");
}

#[test]
fn new_volumes_get_a_limit_unless_their_class_opts_out() {
    let mut cluster = cluster();
    for (name, value) in [("before", json!("false")), ("after", Value::Null), ("mistyped", json!("yes"))] {
        cluster.patch(CLASSES, "", CLASS, json!({"metadata": {"annotations": {ENFORCE_SIZE: value}}}));
        claim(&mut cluster, name, json!({}));
        select(&mut cluster, name, "n1");
    }
    let volumes = cluster.objects(VOLUMES);
    let limited = volumes.iter().filter(|volume| volume.annotation(ENFORCE_SIZE) == Some("true"));
    let claims: Vec<&str> = limited.map(|volume| volume.text(&["spec", "claimRef", "name"])).collect();
    assert_eq!((volumes.len(), claims), (2, vec!["after"]));
    assert!(cluster.told().iter().any(|event| event.contains("must be true or false")));
}

#[test]
fn what_a_directory_cannot_be_is_refused() {
    for (wish, why) in [
        (json!({"accessModes": ["ReadWriteMany"]}), "access mode ReadWriteMany is not supported"),
        (json!({"volumeMode": "Block"}), "block volumes are not supported"),
        (json!({"selector": {"matchLabels": {"a": "b"}}}), "claim.spec.selector is not supported"),
        (json!({"dataSource": {"kind": "PersistentVolumeClaim", "name": "x"}}), "data sources are not supported"),
    ] {
        let mut cluster = cluster();
        claim(&mut cluster, "c", wish);
        select(&mut cluster, "c", "n1");
        let told = cluster.told();
        let expected = format!("ProvisioningFailed: failed to provision volume with StorageClass {CLASS:?}: ");
        assert!(told.iter().any(|text| text.starts_with(&expected) && text.contains(why)), "{why}: {told:?}");
        assert!(cluster.objects(VOLUMES).is_empty());
    }
}

#[test]
fn a_node_that_cannot_serve_is_given_up() {
    let mut cluster = cluster();
    cluster.create(NODES, json!({"metadata": {"name": "foreign"}}));
    claim(&mut cluster, "c", json!({}));
    for node in ["gone", "foreign"] {
        select(&mut cluster, "c", node);
        assert_eq!(cluster.object(CLAIMS, "default", "c").unwrap().annotation(SELECTED_NODE), None, "{node}");
    }
    select(&mut cluster, "c", "n1");
    assert_eq!(phase(&cluster, "c"), "Bound");
}

#[test]
fn a_volume_goes_after_its_data() {
    let mut cluster = cluster();
    claim(&mut cluster, "c", json!({}));
    select(&mut cluster, "c", "n1");
    assert_eq!(node_volumes::to_be_emptied(&volume(&cluster)), None);
    cluster.delete(CLAIMS, "default", "c", DeleteOptions::default());
    cluster.settle();
    let left = volume(&cluster);
    assert_eq!((left.is_terminating(), node_volumes::to_be_emptied(&left)), (true, Some("n1")));
    // The agent would now let go. Nobody does for a node that is gone.
    cluster.delete(NODES, "", "n1", DeleteOptions::default());
    cluster.settle();
    assert!(cluster.objects(VOLUMES).is_empty());
}

#[test]
fn retained_data_stays_and_so_does_its_volume_until_somebody_deletes_it() {
    let mut cluster = cluster();
    claim(&mut cluster, "c", json!({}));
    select(&mut cluster, "c", "n1");
    let name = volume(&cluster).name().to_owned();
    cluster.patch(VOLUMES, "", &name, json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
    cluster.delete(CLAIMS, "default", "c", DeleteOptions::default());
    cluster.settle();
    let left = volume(&cluster);
    assert_eq!((left.text(&["status", "phase"]), left.is_terminating()), ("Released", false));
    cluster.delete(VOLUMES, "", &name, DeleteOptions::default());
    cluster.settle();
    assert!(cluster.objects(VOLUMES).is_empty());
}

/// Keeps out a database that starts blank on a reinstalled machine, and a new volume that no Pod may create.
#[test]
fn a_volume_is_unused_until_a_pod_shows_that_it_was_set_up() {
    let mut cluster = cluster();
    let create_pod = |cluster: &mut Cluster, name: &str, status: Value| {
        let spec = json!({"nodeName": "n1", "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]});
        cluster.create(PODS, json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}));
        cluster.patch_status(PODS, "default", name, status);
        cluster.settle();
    };
    let long_ago = json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": "1971-01-01T00:00:00Z"});
    let containers = json!([{"name": "a", "containerID": "docker://1"}]);
    let ended = json!({"phase": "Succeeded", "conditions": [long_ago], "containerStatuses": containers});
    create_pod(&mut cluster, "of-an-earlier-claim", ended);
    claim(&mut cluster, "c", json!({}));
    select(&mut cluster, "c", "n1");
    let set_up = |status: &str| json!({"conditions": [{"type": "PodReadyToStartContainers", "status": status}]});
    create_pod(&mut cluster, "p", set_up("False"));
    assert_eq!(volume(&cluster).annotation(barque_api::node_volumes::UNUSED), Some("true"));
    cluster.patch_status(PODS, "default", "p", set_up("True"));
    cluster.settle();
    assert_eq!(volume(&cluster).annotation(barque_api::node_volumes::UNUSED), None);
}

#[test]
fn claims_grow() {
    let mut cluster = cluster();
    claim(&mut cluster, "c", json!({}));
    select(&mut cluster, "c", "n1");
    cluster.patch(CLAIMS, "default", "c", json!({"spec": {"resources": {"requests": {"storage": "3Gi"}}}}));
    cluster.settle();
    let grown = cluster.object(CLAIMS, "default", "c").unwrap();
    assert_eq!(grown.get(&["status", "capacity", "storage"]), Some(&json!("3Gi")));
    assert!(cluster.told().contains(&"VolumeResizeSuccessful: Resize volume succeeded".to_owned()));
}

#[test]
fn a_leader_that_dies_after_any_write_leaves_nothing_undone() {
    let mut cluster = cluster();
    cluster.die_every(1);
    claim(&mut cluster, "c", json!({}));
    select(&mut cluster, "c", "n1");
    assert_eq!((phase(&cluster, "c").as_str(), cluster.objects(VOLUMES).len()), ("Bound", 1));
}
