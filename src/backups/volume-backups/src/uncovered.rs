//! The data that Pods write outside of claims, and that so is in no backup. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use barque_api::Object;
use barque_api::volume_restore::BACKUP;
use barque_store::{Record, Snapshot};
use serde_json::Value;

/// Annotation of a Pod or namespace: the places that need no backup, between commas, or `*`.
pub const IGNORE: &str = "barque.dev/backup-ignore";
/// They belong to the node, and hold no application's data.
const OF_THE_NODE: [&str; 15] = [
    "/dev",
    "/etc/cni",
    "/etc/localtime",
    "/etc/timezone",
    "/lib/modules",
    "/opt/cni",
    "/proc",
    "/run",
    "/sys",
    "/tmp",
    "/var/lib/containerd",
    "/var/lib/docker",
    "/var/lib/kubelet",
    "/var/log",
    "/var/run",
];
const SOURCES: [&str; 7] =
    ["\"hostPath\"", "\"nfs\"", "\"iscsi\"", "\"csi\"", "\"rbd\"", "\"cephfs\"", "\"glusterfs\""];

/// Where a volume's data is, if it outlives the Pod and can be written.
fn place(volume: &Value) -> Option<String> {
    let field = |source: &str, name: &str| volume[source][name].as_str().filter(|_| volume[source]["readOnly"] != true);
    if let Some(text) = field("hostPath", "path") {
        let path = Path::new(text);
        let is_of_node = path.parent().is_none()
            || path.extension().is_some_and(|extension| extension == "sock")
            || matches!(field("hostPath", "type"), Some("Socket" | "CharDevice"))
            || OF_THE_NODE.iter().any(|system| path.starts_with(system));
        return (!is_of_node).then(|| text.to_owned());
    }
    if let Some(image) = field("rbd", "image") {
        return Some(format!("rbd:{}/{image}", field("rbd", "pool").unwrap_or("rbd")));
    }
    if volume["cephfs"].is_object() && volume["cephfs"]["readOnly"] != true {
        return Some(format!("cephfs:{}", field("cephfs", "path").unwrap_or("/")));
    }
    if let Some(path) = field("glusterfs", "path") {
        return Some(format!("glusterfs:{path}"));
    }
    let share = field("nfs", "server").zip(field("nfs", "path")).map(|(server, path)| format!("{server}:{path}"));
    share.or_else(|| field("iscsi", "iqn").or(field("csi", "driver")).map(str::to_owned))
}

/// The places that a Pod may write to.
pub fn places(pod: &Object) -> Vec<String> {
    let list = |field: &str| pod.get(&["spec", field]).and_then(Value::as_array).into_iter().flatten();
    let is_written = |volume: &&Value| {
        let containers = list("containers").chain(list("initContainers"));
        let mut mounts = containers.filter_map(|container| container["volumeMounts"].as_array()).flatten();
        mounts.any(|mount| mount["name"] == volume["name"] && mount["readOnly"] != true)
    };
    list("volumes").filter(is_written).filter_map(place).collect()
}

fn ignores(object: &Object, place: &str) -> bool {
    let mut named = object.annotation(IGNORE).into_iter().flat_map(|all| all.split(',')).map(str::trim);
    named.any(|it| it == "*" || (!it.is_empty() && Path::new(place).starts_with(it)))
}

/// By namespace, the places that nobody has opted out.
pub fn all(snapshot: &Snapshot) -> BTreeMap<String, BTreeSet<String>> {
    // Most Pods have no such volume, and need not be decoded.
    let may_have =
        |pod: &Record| std::str::from_utf8(pod.bytes()).is_ok_and(|json| SOURCES.iter().any(|it| json.contains(it)));
    let mut found = BTreeMap::<String, BTreeSet<String>>::new();
    for pod in snapshot.list("pods", None).filter(|pod| may_have(pod)).map(|pod| pod.object_once()) {
        let Some(namespace) = snapshot.find("namespaces", "", pod.namespace()).map(|it| it.object()) else { continue };
        if namespace.annotation(BACKUP) == Some("false")
            || matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed")
        {
            continue;
        }
        for place in places(&pod).into_iter().filter(|place| !ignores(&pod, place) && !ignores(namespace, place)) {
            found.entry(pod.namespace().to_owned()).or_default().insert(place);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn inline_ceph_and_gluster_volumes_count_unless_read_only() {
        for (kind, mut source, expected) in [
            ("rbd", json!({"pool": "fast", "image": "db"}), "rbd:fast/db"),
            ("cephfs", json!({"monitors": ["a"]}), "cephfs:/"),
            ("glusterfs", json!({"endpoints": "e", "path": "media"}), "glusterfs:media"),
        ] {
            assert_eq!(place(&json!({kind: source})).as_deref(), Some(expected));
            source["readOnly"] = json!(true);
            assert_eq!(place(&json!({kind: source})), None);
        }
    }
}
