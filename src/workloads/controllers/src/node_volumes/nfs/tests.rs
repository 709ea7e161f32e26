//! The NFS provisioner, with the binder and the protection controllers.

use std::collections::BTreeSet;
use std::time::Duration;

use barque_api::Object;
use barque_runtime::DeleteOptions;
use serde_json::Value;

use super::*;
use crate::binder::{DEFAULT_CLASS, SELECTED_NODE, VolumeBinder};
use crate::expansion::ExpansionController;
use crate::node_volumes::NODES;
use crate::protection::{ClaimProtection, VolumeProtection};
use crate::testing::Cluster;

fn with_setting(export: Option<&'static str>) -> Cluster {
    let mut cluster = Cluster::with(move |indexes| {
        vec![
            Arc::new(VolumeBinder::new(Arc::clone(indexes))) as _,
            Arc::new(ClaimProtection::new(Arc::clone(indexes))) as _,
            Arc::new(VolumeProtection) as _,
            Arc::new(ExpansionController) as _,
            Arc::new(NfsVolumes::new(Arc::clone(indexes), export.map(|text| text.parse().unwrap()))) as _,
        ]
    });
    cluster.settle();
    cluster
}

fn merged(mut base: Value, more: Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

/// A cluster without the setting, with a user's class `nfs` and the claim `c`.
fn with_claim(class: Value, spec: Value) -> Cluster {
    let mut cluster = with_setting(None);
    assert!(cluster.objects(CLASSES).is_empty());
    let base = json!({"metadata": {"name": "nfs"}, "provisioner": PROVISIONER, "volumeBindingMode": "Immediate",
        "parameters": {"server": "[fd00::1]", "path": "/srv/"}});
    cluster.create(CLASSES, merged(base, class));
    let base = json!({"resources": {"requests": {"storage": "1Gi"}}, "accessModes": ["ReadWriteMany"],
        "storageClassName": "nfs", "volumeMode": "Filesystem"});
    let metadata = json!({"name": "c", "namespace": "default"});
    cluster.create(CLAIMS, json!({"metadata": metadata, "spec": merged(base, spec), "status": {"phase": "Pending"}}));
    cluster.settle();
    cluster
}

fn volume(cluster: &Cluster) -> Object {
    cluster.objects(VOLUMES).pop().unwrap()
}

fn delete(cluster: &mut Cluster, resource: &'static str, namespace: &str, name: &str) {
    cluster.delete(resource, namespace, name, DeleteOptions::default());
    cluster.settle();
}

fn add_node(cluster: &mut Cluster, name: &str, runtime: &str, ready: &str, is_supported: bool) {
    let annotations = if is_supported { json!({nfs_volumes::SUPPORTED: "true"}) } else { json!({}) };
    cluster.create(NODES, json!({"metadata": {"name": name, "annotations": annotations}}));
    let conditions = json!([{"type": "Ready", "status": ready}]);
    let status = json!({"conditions": conditions, "nodeInfo": {"containerRuntimeVersion": runtime}});
    cluster.patch_status(NODES, "", name, status);
}

/// The node that is to delete the directory, some time later.
fn deleter_after(cluster: &mut Cluster, time: Duration) -> Option<String> {
    cluster.advance(time);
    cluster.settle();
    barque_api::node_volumes::to_be_emptied(&volume(cluster)).map(str::to_owned)
}

fn was_told(cluster: &Cluster, part: &str) -> bool {
    cluster.told().iter().any(|text| text.contains(part))
}

#[test]
fn the_class_follows_the_setting_and_keeps_other_changes() {
    let mut cluster = with_setting(Some("files:/srv"));
    let class = cluster.object(CLASSES, "", "nfs").unwrap();
    assert_eq!((class.text(&["provisioner"]), class.annotation(DEFAULT_CLASS)), (PROVISIONER, None));
    // The parameters are those of an earlier setting.
    let metadata = json!({"annotations": {DEFAULT_CLASS: "true"}});
    let changes = json!({"metadata": metadata, "mountOptions": ["noatime"], "parameters": {"server": "old"}});
    cluster.patch(CLASSES, "", "nfs", changes);
    cluster.settle();
    let class = cluster.object(CLASSES, "", "nfs").unwrap();
    assert_eq!(class.get(&["parameters"]), Some(&json!({"server": "files", "path": "/srv"})));
    assert_eq!(class.get(&["mountOptions"]), Some(&json!(["noatime"])));
    assert_eq!(class.annotation(DEFAULT_CLASS), Some("true"));
}

#[test]
fn a_class_that_someone_else_created_is_not_replaced() {
    let mut cluster = with_setting(Some("files:/srv"));
    cluster.delete(CLASSES, "", "nfs", DeleteOptions::default());
    cluster.create(CLASSES, json!({"metadata": {"name": "nfs"}, "provisioner": "nfs.csi.k8s.io"}));
    cluster.settle();
    assert_eq!(cluster.object(CLASSES, "", "nfs").unwrap().text(&["provisioner"]), "nfs.csi.k8s.io");
    assert!(was_told(&cluster, "SettingIgnored: volumes.nfs is files:/srv"));
}

#[test]
fn a_claim_gets_a_directory_and_expands() {
    let zones = json!([{"matchLabelExpressions": [{"key": "zone", "values": ["a"]}]}]);
    let mut cluster = with_claim(json!({"mountOptions": ["hard"], "allowedTopologies": zones}), json!({}));
    let made = volume(&cluster);
    let source = json!({"server": "fd00::1", "path": format!("/srv/default_c_{}", made.name())});
    assert_eq!(made.get(&["spec", "nfs"]), Some(&source));
    assert_eq!(made.get(&["spec", "mountOptions"]), Some(&json!(["hard"])));
    let terms = json!([{"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]}]);
    assert_eq!(made.get(&["spec", "nodeAffinity", "required", "nodeSelectorTerms"]), Some(&terms));
    cluster.patch(CLAIMS, "default", "c", json!({"spec": {"resources": {"requests": {"storage": "3Gi"}}}}));
    cluster.settle();
    assert_eq!(cluster.object(CLAIMS, "default", "c").unwrap().text(&["status", "capacity", "storage"]), "3Gi");
    assert!(!was_told(&cluster, "ExternalExpanding"));
}

#[test]
fn a_class_may_wait_for_the_first_pod_which_uses_the_volume() {
    let mut cluster = with_claim(json!({"volumeBindingMode": "WaitForFirstConsumer"}), json!({}));
    assert!(cluster.objects(VOLUMES).is_empty());
    cluster.patch(CLAIMS, "default", "c", json!({"metadata": {"annotations": {SELECTED_NODE: "n1"}}}));
    cluster.settle();
    assert_eq!(volume(&cluster).get(&["spec", "nodeAffinity"]), None);
    assert_eq!(volume(&cluster).annotation(barque_api::node_volumes::UNUSED), Some("true"));
    let spec = json!({"nodeName": "n1", "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]});
    cluster.create(PODS, json!({"metadata": {"name": "p", "namespace": "default"}, "spec": spec}));
    let set_up = json!({"conditions": [{"type": "PodReadyToStartContainers", "status": "True"}]});
    cluster.patch_status(PODS, "default", "p", set_up);
    cluster.settle();
    assert_eq!(volume(&cluster).annotation(barque_api::node_volumes::UNUSED), None);
}

#[test]
fn what_cannot_be_served_is_refused_with_an_event() {
    let parameters = |parameters: Value| json!({"parameters": parameters});
    for (class, spec, why) in [
        (json!({}), json!({"volumeMode": "Block"}), "block volumes are not supported"),
        (json!({}), json!({"selector": {"matchLabels": {"a": "b"}}}), "selector is not supported"),
        (
            json!({}),
            json!({"dataSource": {"kind": "PersistentVolumeClaim", "name": "x"}}),
            "data sources are not supported",
        ),
        (parameters(json!({"server": "files", "share": "/srv"})), json!({}), "unknown parameter \"share\""),
        (parameters(json!({"server": "files"})), json!({}), "the parameter path is required"),
        (parameters(json!({"server": "files,soft", "path": "/srv"})), json!({}), "is not a host name"),
    ] {
        let cluster = with_claim(class, spec);
        assert!(was_told(&cluster, why) && cluster.objects(VOLUMES).is_empty(), "{why}: {:?}", cluster.told());
    }
}

#[test]
fn able_nodes_take_turns_at_deleting() {
    let mut cluster = with_claim(json!({}), json!({}));
    add_node(&mut cluster, "simulated", "simulated://1", "True", true);
    // Deleting needs no class.
    delete(&mut cluster, CLASSES, "", "nfs");
    assert_eq!(deleter_after(&mut cluster, reclaim::TURN), None);
    delete(&mut cluster, CLAIMS, "default", "c");
    assert_eq!(deleter_after(&mut cluster, Duration::ZERO).as_deref(), Some("simulated"));
    add_node(&mut cluster, "old", "docker://28", "True", false);
    add_node(&mut cluster, "down", "docker://28", "Unknown", true);
    assert_eq!(deleter_after(&mut cluster, reclaim::RECHECK), None);
    assert!(was_told(&cluster, "VolumeFailedDelete: no ready node"));
    add_node(&mut cluster, "a", "docker://28", "True", true);
    add_node(&mut cluster, "b", "docker://28", "True", true);
    let tried: BTreeSet<String> = (0..2).map(|_| deleter_after(&mut cluster, reclaim::TURN).unwrap()).collect();
    assert_eq!(tried, BTreeSet::from(["a".to_owned(), "b".to_owned()]));
    assert!(was_told(&cluster, "has not deleted the directory; trying node"));
    // An operator gives up.
    let name = volume(&cluster).name().to_owned();
    cluster.patch(VOLUMES, "", &name, json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
    cluster.settle();
    assert!(cluster.objects(VOLUMES).is_empty());
}

#[test]
fn a_retained_directory_is_never_given_to_a_node() {
    let mut cluster = with_claim(json!({"reclaimPolicy": "Retain"}), json!({}));
    add_node(&mut cluster, "a", "docker://28", "True", true);
    delete(&mut cluster, CLAIMS, "default", "c");
    let left = volume(&cluster);
    assert_eq!((left.text(&["status", "phase"]), left.is_terminating()), ("Released", false));
    delete(&mut cluster, VOLUMES, "", left.name());
    assert!(cluster.objects(VOLUMES).is_empty());
    assert!(cluster.history(VOLUMES).iter().all(|version| version.annotation(nfs_volumes::DELETE_ON).is_none()));
}
