//! Masters and nodes that cannot use the key of `volumes.ceph`, before a Pod fails over to one of them.

use std::collections::BTreeSet;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::network::abridged;
use barque_api::Object;
use barque_api::k8s_openapi::ByteString;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::rbd::{SECRET_KEY, SECRET_NAME, SECRET_NAMESPACE};
use barque_api::volume_properties::{Client, NodeStorage, credential_fingerprint};
use barque_ceph::{AES_KEY_REMEDY, client_lacks_aes256k, is_aes256k};
use barque_store::Snapshot;
use serde::Deserialize as _;
use serde_json::Value;

const CODE: &str = "CephKeyUnsupported";
const NEW_CLIENT: &str = "install Ceph's client 19.2.6, 20.2.4 or later there";
/// The first whose Ceph client knows the type.
const KERNEL_MAJOR: u32 = 7;

/// The Secret that the leader keeps equal to the setting, if its key has the new type.
fn new_secret(snapshot: &Snapshot) -> Option<&Object> {
    let secret: &Object = snapshot.find("secrets", SECRET_NAMESPACE, SECRET_NAME)?.object();
    let ByteString(key) = ByteString::deserialize(secret.get(&["data", SECRET_KEY])?).ok()?;
    is_aes256k(&String::from_utf8_lossy(&key)).then_some(secret)
}

fn finding(subject: &str, problem: &str, upgrade: &str) -> Finding {
    Finding::new(Area::Storage, problem, format!("{upgrade}, or {AES_KEY_REMEDY}"))
        .coded(CODE, Severity::Warning)
        .about(subject)
}

/// For the own report of a master that has `volumes.ceph`. It may block while it tries the client.
pub fn master_key_finding(snapshot: &Snapshot) -> Option<Finding> {
    let problem = "a master's Ceph client is too old for the key's type, aes256k";
    (new_secret(snapshot).is_some() && client_lacks_aes256k()).then(|| finding("masters", problem, NEW_CLIENT))
}

/// The nodes whose programs or kernel cannot use the key.
pub fn node_key_findings(snapshot: &Snapshot) -> Vec<Finding> {
    let Some(secret) = new_secret(snapshot) else { return Vec::new() };
    let present = Some(credential_fingerprint(secret.uid(), secret.get(&["data"]).and_then(Value::as_object)));
    let (mut old_clients, mut old_kernels, mut proven) = (Vec::new(), Vec::new(), BTreeSet::new());
    for node in snapshot.list("nodes", None).filter_map(|record| record.typed::<Node>().ok()) {
        let Some(storage) = NodeStorage::of(&node).filter(|storage| storage.has(Client::Rbd)) else { continue };
        let name = node.metadata.name.clone().unwrap_or_default();
        let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
        let kernel = info.map(|info| info.kernel_version.clone()).unwrap_or_default();
        // Distributions backport.
        if storage.mounts.iter().any(|mount| mount.credential == present) {
            proven.insert(kernel.clone());
        }
        if kernel.split('.').next().and_then(|major| major.parse::<u32>().ok()).is_some_and(|it| it < KERNEL_MAJOR) {
            old_kernels.push((name.clone(), kernel));
        }
        old_clients.extend(storage.lacks_aes256k.then_some(name));
    }
    let old_kernels = old_kernels.into_iter().filter(|(_, kernel)| !proven.contains(kernel)).map(|(name, _)| name);
    let of_nodes = |(subject, nodes, what, upgrade): (&str, Vec<String>, &str, &str)| {
        let problem = format!("Ceph's key has the type aes256k, {what}: {}", abridged(nodes.iter().cloned()));
        (!nodes.is_empty()).then(|| finding(subject, &problem, upgrade).shared_by(&nodes))
    };
    let kernels = "which a kernel before 7.0 refuses unless it has a backport, as on these nodes";
    [
        ("clients", old_clients, "and the Ceph client of these nodes is too old for it", NEW_CLIENT),
        ("kernels", old_kernels.collect(), kernels, "install a newer kernel there"),
    ]
    .into_iter()
    .filter_map(of_nodes)
    .collect()
}

#[cfg(test)]
mod tests {
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn nodes_that_cannot_use_a_new_key_are_named() {
        let named = |key: &str, is_mounted: bool| {
            let mut snapshot = Snapshot::default();
            let mut put = |resource: &str, namespace: &str, value: Value| {
                let object = Object::from_value(value).unwrap();
                snapshot.stage(&Op::Put(Key::new(resource, namespace, object.name()), Draft::encode(&object)));
            };
            let data = json!({"key": ByteString(key.into())});
            put("secrets", SECRET_NAMESPACE, json!({"metadata": {"name": SECRET_NAME, "uid": "u"}, "data": data}));
            let credential = is_mounted.then(|| credential_fingerprint("u", data.as_object()));
            for (name, kernel, more) in [
                ("a", "7.0.1", json!({"clients": ["rbd"], "lacksAes256k": true})),
                ("b", "6.12.9", json!({"clients": ["rbd"]})),
                ("c", "6.12.9", json!({"clients": ["rbd"], "mounts": [{"pod": "p", "credential": credential}]})),
                ("d", "6.1.0", json!({})),
            ] {
                let metadata = json!({"name": name, "annotations": {(NodeStorage::ANNOTATION): more.to_string()}});
                put("nodes", "", json!({"metadata": metadata, "status": {"nodeInfo": {"kernelVersion": kernel}}}));
            }
            let found = node_key_findings(&snapshot);
            found.iter().map(|it| format!("{} {}", it.subject, it.objects.join(","))).collect::<Vec<_>>().join("; ")
        };
        assert_eq!(named("AgAAAA==", false), "clients a; kernels b,c");
        assert_eq!(named("AgAAAA==", true), "clients a");
        assert_eq!(named("AQAAAA==", false), "");
    }
}
