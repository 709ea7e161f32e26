use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use super::*;
use crate::typed;

#[test]
fn a_source_has_the_same_properties_inline_and_in_a_persistent_volume() {
    let needs = Reach::Client;
    for (kind, source, file_system, reach, shut_out) in [
        ("hostPath", json!({"path": "/a"}), None, Reach::HostPath("/a"), ShutOut::Never),
        ("nfs", json!({"path": "/"}), Some("nfs"), Reach::Everywhere, ShutOut::Never),
        ("cephfs", json!({"path": "/"}), Some("ceph"), needs(Client::CephFs), ShutOut::Never),
        ("glusterfs", json!({"path": "v"}), Some("glusterfs"), needs(Client::GlusterFs), ShutOut::Never),
        ("iscsi", json!({"fsType": "xfs"}), Some("xfs"), needs(Client::Iscsi), ShutOut::Reservation),
        ("rbd", json!({"image": "i"}), Some("ext4"), needs(Client::Rbd), ShutOut::Blocklist),
        ("csi", json!({"driver": "d"}), None, Reach::Driver("d"), ShutOut::Driver),
    ] {
        let inline: Volume = serde_json::from_value(json!({"name": "v", kind: source})).unwrap();
        let volume: PersistentVolume = typed::from_value(json!({"metadata": {}, "spec": {kind: source}})).unwrap();
        let expected = Some(Properties { file_system, reach, shut_out });
        assert_eq!([Properties::of_inline(&inline), Properties::of(&volume)], [expected; 2], "{kind}");
    }
}

#[test]
fn only_written_paths_of_an_application_are_data() {
    for (host, read_only, shared, expected) in [
        (json!({"path": "/srv/db"}), false, "", 2),
        (json!({"path": "/srv/db"}), false, "/srv/d", 2),
        (json!({"path": "/srv/db"}), false, "/mnt, /srv", 0),
        (json!({"path": "/srv/db"}), true, "", 0),
        (json!({"path": "/srv/db", "type": "Socket"}), false, "", 0),
        (json!({"path": "/etc/localtime"}), false, "", 0),
        (json!({"path": "/var/run/docker.sock"}), false, "", 0),
    ] {
        let mounts = ["a", "b"].map(|name| json!({"name": name, "mountPath": name, "readOnly": read_only}));
        let volumes =
            json!([{"name": "a", "hostPath": host}, {"name": "b", "persistentVolumeClaim": {"claimName": "c"}}]);
        let pod = json!({
            "metadata": {"annotations": {"barque.dev/failover": "fence", SHARED_PATHS: shared}},
            "spec": {"containers": [{"name": "c", "volumeMounts": mounts}], "volumes": volumes},
        });
        let pod: Pod = typed::from_value(pod).unwrap();
        let volume: PersistentVolume = typed::from_value(json!({"metadata": {}, "spec": {"hostPath": host}})).unwrap();
        assert_eq!(fenced_data(&pod, [("c", &volume)]).len(), expected, "{host} {read_only} {shared}");
    }
}

#[test]
fn a_share_has_one_name_on_all_nodes() {
    for (file_system, source, root, expected) in [
        ("nfs4", "files:/a/", "/", Some("nfs:files:/a")),
        ("nfs", "files:/", "/a", Some("nfs:files:/a")),
        ("ceph", "10.0.0.1:6789,10.0.0.2:6789:/a", "/", Some("ceph:/a")),
        ("fuse.ceph-fuse", "ceph-fuse", "/a", Some("ceph:/a")),
        ("fuse.glusterfs", "n1:/v", "/", Some("glusterfs:v")),
        ("fuse.glusterfs", "localhost:v", "/", Some("glusterfs:v")),
        ("ext4", "/dev/sda", "/", None),
    ] {
        assert_eq!(share_name(file_system, source, root).as_deref(), expected, "{source}");
    }
}
