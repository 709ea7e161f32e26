//! An external attacher, kubelets and a cluster that loses leaders.

use std::time::Duration;

use barque_api::Object;
use barque_api::validation::Fields as _;
use barque_runtime::DeleteOptions;
use barque_runtime::fencing::Lease;
use serde_json::{Value, json};

use super::*;
use crate::binder::{CLAIMS, VOLUMES};
use crate::podgc::OUT_OF_SERVICE;
use crate::testing::Cluster;

const IN_USE: &str = "kubernetes.io/csi/disks.example.com^handle-v";

fn cluster() -> Cluster {
    let mut cluster =
        Cluster::with(
            |indexes| vec![Arc::new(AttachDetachController::new(Arc::clone(indexes))) as Arc<dyn Controller>],
        );
    for name in ["n1", "n2"] {
        let metadata = json!({"name": name, "annotations": {MANAGED: "true"}});
        let ready = json!({"type": "Ready", "status": "True"});
        cluster.create(NODES, json!({"metadata": metadata, "status": {"conditions": [ready]}}));
    }
    volume(&mut cluster, "v", "ReadWriteOnce");
    cluster
}

/// A volume and the claim `v` that it is bound to.
fn volume(cluster: &mut Cluster, name: &str, mode: &str) {
    let claim = json!({
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"volumeName": name}, "status": {"phase": "Bound"},
    });
    cluster.create(CLAIMS, claim);
    let claim = cluster.object(CLAIMS, "default", name).unwrap();
    let csi = json!({"driver": "disks.example.com", "volumeHandle": format!("handle-{name}")});
    let spec = json!({"csi": csi, "accessModes": [mode], "claimRef": {"uid": claim.uid()}});
    cluster.create(VOLUMES, json!({"metadata": {"name": name}, "spec": spec}));
}

fn pod(cluster: &mut Cluster, name: &str, node: &str, claim: &str) {
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]);
    let spec = json!({"nodeName": node, "volumes": volumes});
    cluster.create(PODS, json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}));
}

fn end_pod(cluster: &mut Cluster, name: &str) {
    cluster.delete(PODS, "default", name, DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() });
}

/// The driver's attacher does what is asked of it.
fn run_attacher(cluster: &mut Cluster) {
    for attachment in cluster.objects(ATTACHMENTS) {
        let held = attachment.finalizers().contains(&"external-attacher/disks");
        if attachment.is_terminating() && held {
            cluster.patch(ATTACHMENTS, "", attachment.name(), json!({"metadata": {"finalizers": null}}));
        } else if !attachment.at("status").flag("attached") {
            let finalizers = json!({"metadata": {"finalizers": ["external-attacher/disks"]}});
            cluster.patch(ATTACHMENTS, "", attachment.name(), finalizers);
            cluster.patch_status(ATTACHMENTS, "", attachment.name(), json!({"attached": true}));
        }
    }
}

fn settle(cluster: &mut Cluster) {
    let mut last = None;
    while last != Some(cluster.snapshot().revision()) {
        last = Some(cluster.snapshot().revision());
        cluster.settle();
        run_attacher(cluster);
        cluster.settle();
    }
}

/// Nodes with attachments.
fn attached_to(cluster: &Cluster) -> Vec<String> {
    let mut nodes: Vec<_> =
        cluster.objects(ATTACHMENTS).iter().map(|object| object.text(&["spec", "nodeName"]).to_owned()).collect();
    nodes.sort();
    nodes
}

fn reported(cluster: &Cluster, node: &str) -> Value {
    let node = cluster.object(NODES, "", node).unwrap();
    node.get(&["status", "volumesAttached"]).cloned().unwrap_or_default()
}

fn use_volumes(cluster: &mut Cluster, node: &str, volumes: &[&str]) {
    cluster.patch_status(NODES, "", node, json!({"volumesInUse": volumes}));
}

#[test]
fn a_volume_is_attached_while_pods_need_it() {
    let mut cluster = cluster();
    pod(&mut cluster, "a", "n1", "v");
    pod(&mut cluster, "b", "n1", "v");
    cluster.settle();
    let attachments = cluster.objects(ATTACHMENTS);
    assert_eq!(attachments.len(), 1);
    let spec = json!({"attacher": "disks.example.com", "nodeName": "n1", "source": {"persistentVolumeName": "v"}});
    assert_eq!(attachments[0].get(&["spec"]), Some(&spec));
    assert_eq!(reported(&cluster, "n1"), Value::Null, "nothing is attached yet");

    settle(&mut cluster);
    assert_eq!(reported(&cluster, "n1"), json!([{"name": IN_USE, "devicePath": ""}]));
    let told = "SuccessfulAttachVolume: AttachVolume.Attach succeeded for volume \"v\"";
    assert_eq!(cluster.told(), [told, told], "each Pod is told");

    use_volumes(&mut cluster, "n1", &[IN_USE]);
    end_pod(&mut cluster, "a");
    settle(&mut cluster);
    assert_eq!(attached_to(&cluster), ["n1"], "the other Pod needs it");
    end_pod(&mut cluster, "b");
    cluster.advance(Duration::from_hours(1));
    settle(&mut cluster);
    assert_eq!(attached_to(&cluster), ["n1"], "a node that works is waited for");
    use_volumes(&mut cluster, "n1", &[]);
    settle(&mut cluster);
    assert!(attached_to(&cluster).is_empty());
    assert_eq!(reported(&cluster, "n1"), json!([]));
}

#[test]
fn a_node_hears_that_a_volume_goes_before_it_is_detached() {
    let mut cluster = cluster();
    pod(&mut cluster, "a", "n1", "v");
    settle(&mut cluster);
    end_pod(&mut cluster, "a");
    cluster.settle();
    let attachment = cluster.objects(ATTACHMENTS).pop().unwrap();
    assert!(attachment.is_terminating());
    let version = |object: &Object| object.resource_version().parse::<u64>().unwrap();
    assert_eq!(reported(&cluster, "n1"), json!([]));
    assert!(version(&cluster.object(NODES, "", "n1").unwrap()) < version(&attachment));
}

#[test]
fn an_iscsi_file_system_needs_no_attacher_and_is_on_one_node_at_a_time() {
    let source = json!({"targetPortal": "p", "iqn": "iqn.2026-01.org.example:a", "lun": 1});
    check_built_in("iscsi", source, "kubernetes.io/csi/iscsi.barque.dev^iqn.2026-01.org.example:a:1");
}

#[test]
fn an_rbd_file_system_needs_no_attacher_and_is_on_one_node_at_a_time() {
    let source = json!({"monitors": ["m"], "pool": "p", "image": "i"});
    check_built_in("rbd", source, "kubernetes.io/csi/rbd.barque.dev^p/i");
}

fn check_built_in(kind: &str, source: Value, disk: &str) {
    let mut cluster = cluster();
    volume(&mut cluster, "disk", "ReadWriteMany");
    cluster.patch(VOLUMES, "", "disk", json!({"spec": {"csi": null, kind: source}}));
    pod(&mut cluster, "a", "n1", "disk");
    cluster.settle();
    assert_eq!(reported(&cluster, "n1"), json!([{"name": disk, "devicePath": ""}]));

    use_volumes(&mut cluster, "n1", &[disk]);
    pod(&mut cluster, "b", "n2", "disk");
    end_pod(&mut cluster, "a");
    cluster.advance(Duration::from_secs(2));
    cluster.settle();
    assert_eq!(attached_to(&cluster), ["n1"], "it is still mounted there");
    use_volumes(&mut cluster, "n1", &[]);
    cluster.settle();
    cluster.advance(Duration::from_secs(2));
    cluster.settle();
    assert_eq!(attached_to(&cluster), ["n2"]);
    assert_eq!(reported(&cluster, "n2"), json!([{"name": disk, "devicePath": ""}]));
}

#[test]
fn what_need_not_be_attached_is_not() {
    let mut cluster = cluster();
    cluster.create(DRIVERS, json!({"metadata": {"name": "disks.example.com"}, "spec": {"attachRequired": false}}));
    cluster.create(NODES, json!({"metadata": {"name": "other"}}));
    pod(&mut cluster, "a", "n1", "v");
    cluster.settle();
    assert!(attached_to(&cluster).is_empty(), "the driver does not want it");
    cluster.patch(DRIVERS, "", "disks.example.com", json!({"spec": {"attachRequired": true}}));
    cluster.settle();
    assert_eq!(attached_to(&cluster), ["n1"]);
    volume(&mut cluster, "w", "ReadWriteOnce");
    pod(&mut cluster, "b", "other", "w");
    cluster.settle();
    assert_eq!(attached_to(&cluster), ["n1"], "the kubelet of the other node does it by itself");
}

#[test]
fn a_claim_may_be_bound_after_its_pod() {
    let mut cluster = cluster();
    pod(&mut cluster, "a", "n1", "late");
    cluster.settle();
    assert!(attached_to(&cluster).is_empty());
    volume(&mut cluster, "late", "ReadWriteOnce");
    cluster.advance(Duration::from_secs(1));
    cluster.settle();
    assert_eq!(attached_to(&cluster), ["n1"]);
}

#[test]
fn an_exclusive_volume_moves_and_a_shared_one_does_not_wait() {
    let mut cluster = cluster();
    volume(&mut cluster, "shared", "ReadWriteMany");
    for (name, node) in [("a", "n1"), ("b", "n2")] {
        pod(&mut cluster, name, node, "v");
        pod(&mut cluster, &format!("{name}-shared"), node, "shared");
    }
    settle(&mut cluster);
    assert_eq!(attached_to(&cluster), ["n1", "n1", "n2"]);
    let told = |cluster: &Cluster| -> Vec<String> {
        cluster.told().into_iter().filter(|text| text.starts_with("FailedAttachVolume")).collect()
    };
    let used = "FailedAttachVolume: Multi-Attach error for volume \"v\" Volume is already used by pod(s) a";
    assert_eq!(told(&cluster), [used]);
    cluster.advance(Duration::from_secs(5));
    settle(&mut cluster);
    assert_eq!(told(&cluster), [used], "told once");

    end_pod(&mut cluster, "a");
    settle(&mut cluster);
    cluster.advance(Duration::from_secs(1));
    settle(&mut cluster);
    assert_eq!(attached_to(&cluster), ["n1", "n2", "n2"]);
}

#[test]
fn pods_hear_why_a_driver_fails() {
    let mut cluster = cluster();
    pod(&mut cluster, "a", "n1", "v");
    cluster.settle();
    let name = cluster.objects(ATTACHMENTS)[0].name().to_owned();
    for _ in 0..2 {
        cluster.patch_status(ATTACHMENTS, "", &name, json!({"attachError": {"message": "no such disk"}}));
        cluster.settle();
    }
    let text = "FailedAttachVolume: AttachVolume.Attach failed for volume \"v\" : no such disk";
    assert_eq!(cluster.told(), [text]);
}

/// A node broke while it had a volume mounted for a Pod that has ended since.
fn abandoned() -> Cluster {
    let mut cluster = cluster();
    pod(&mut cluster, "a", "n1", "v");
    settle(&mut cluster);
    use_volumes(&mut cluster, "n1", &[IN_USE]);
    let unknown = json!([{"type": "Ready", "status": "Unknown"}]);
    cluster.patch_status(NODES, "", "n1", json!({"conditions": unknown}));
    end_pod(&mut cluster, "a");
    settle(&mut cluster);
    cluster
}

#[test]
fn a_dead_node_loses_its_volumes_after_a_while() {
    let mut cluster = abandoned();
    cluster.advance(Duration::from_mins(5));
    settle(&mut cluster);
    assert_eq!(attached_to(&cluster), ["n1"]);
    cluster.advance(Duration::from_mins(1));
    settle(&mut cluster);
    assert!(attached_to(&cluster).is_empty());
}

#[test]
fn a_node_that_is_out_of_service_loses_them_at_once() {
    let mut cluster = abandoned();
    assert_eq!(attached_to(&cluster), ["n1"]);
    let taint = json!({"key": OUT_OF_SERVICE, "value": "nodeshutdown", "effect": "NoExecute"});
    cluster.patch(NODES, "", "n1", json!({"spec": {"taints": [taint]}}));
    settle(&mut cluster);
    assert!(attached_to(&cluster).is_empty());
}

#[test]
fn the_volume_of_a_fenced_pod_moves_at_once() {
    let mut cluster = cluster();
    pod(&mut cluster, "a", "n1", "v");
    settle(&mut cluster);
    use_volumes(&mut cluster, "n1", &[IN_USE]);
    cluster.patch_status(NODES, "", "n1", json!({"conditions": [{"type": "Ready", "status": "Unknown"}]}));
    let fenced_attachments = cluster.objects(ATTACHMENTS).iter().map(|it| it.uid().to_owned()).collect();
    cluster.put_lease("n1", &Lease { fenced_attachments, ..Lease::default() });
    settle(&mut cluster);
    assert_eq!(attached_to(&cluster), ["n1"], "a Pod still needs it");
    end_pod(&mut cluster, "a");
    pod(&mut cluster, "a", "n2", "v");
    settle(&mut cluster);
    cluster.advance(Duration::from_secs(1));
    settle(&mut cluster);
    assert_eq!(attached_to(&cluster), ["n2"]);
}

#[test]
fn attachments_to_deleted_nodes_go_too() {
    let mut cluster = cluster();
    pod(&mut cluster, "a", "n1", "v");
    settle(&mut cluster);
    cluster.delete(NODES, "", "n1", DeleteOptions::default());
    settle(&mut cluster);
    assert_eq!(attached_to(&cluster), ["n1"], "nobody says that it is unmounted");
    cluster.advance(Duration::from_mins(6));
    settle(&mut cluster);
    assert!(attached_to(&cluster).is_empty());
}

/// As after a restore of the cluster on new machines.
#[test]
fn an_rbd_volume_leaves_a_deleted_node_with_its_pod() {
    let mut cluster = cluster();
    cluster.patch(VOLUMES, "", "v", json!({"spec": {"csi": null, "rbd": {"pool": "p", "image": "i"}}}));
    pod(&mut cluster, "a", "n1", "v");
    cluster.settle();
    cluster.delete(NODES, "", "n1", DeleteOptions::default());
    pod(&mut cluster, "b", "n2", "v");
    for expected in ["n1", "n2"] {
        for _ in 0..3 {
            cluster.advance(Duration::from_secs(2));
            cluster.settle();
        }
        assert_eq!(attached_to(&cluster), [expected]);
        if expected == "n1" {
            end_pod(&mut cluster, "a");
        }
    }
}

/// A volume moves from node to node, another one is shared.
fn scenario(cluster: &mut Cluster) -> Vec<Value> {
    volume(cluster, "shared", "ReadWriteMany");
    pod(cluster, "a", "n1", "v");
    pod(cluster, "s", "n2", "shared");
    settle(cluster);
    use_volumes(cluster, "n1", &[IN_USE]);
    pod(cluster, "b", "n2", "v");
    settle(cluster);
    end_pod(cluster, "a");
    settle(cluster);
    use_volumes(cluster, "n1", &[]);
    settle(cluster);
    cluster.advance(Duration::from_secs(1));
    settle(cluster);
    let attachments = cluster.objects(ATTACHMENTS);
    let mut end: Vec<Value> = attachments.iter().map(|object| json!([object.name(), object.get(&["spec"])])).collect();
    end.extend(["n1", "n2"].map(|node| reported(cluster, node)));
    end
}

#[test]
fn leaders_may_die_after_any_write() {
    let mut reference = cluster();
    let expected = scenario(&mut reference);
    assert_eq!(attached_to(&reference), ["n2", "n2"]);
    let writes = reference.writes();
    assert!(writes >= 8, "{writes}");
    for after in 0..writes {
        let mut cluster = cluster();
        cluster.die_after(after);
        assert_eq!(scenario(&mut cluster), expected, "the leader died after {after} writes");
    }
    for lifetime in [1, 2, 3] {
        let mut cluster = cluster();
        cluster.die_every(lifetime);
        assert_eq!(scenario(&mut cluster), expected, "every leader died after {lifetime} writes");
    }
}
