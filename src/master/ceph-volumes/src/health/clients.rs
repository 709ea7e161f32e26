//! Masters and nodes that lack a client of Ceph or Gluster.

use std::collections::BTreeSet;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::network::abridged;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::validation::Fields as _;
use barque_api::volume_properties::{Client, NodeStorage};
use barque_runtime::Outline;
use barque_store::Snapshot;
use serde_json::Value;

fn missing(client: Client, problem: &str) -> Finding {
    let remedy = format!("install the package {} there", client.package());
    Finding::new(Area::Storage, problem, remedy).coded("VolumeClientMissing", Severity::Warning)
}

/// For the own report of a master that has `volumes.ceph`. Any master may come to lead.
pub fn master_finding() -> Option<Finding> {
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin".into());
    let has = |program: &str| std::env::split_paths(&path).any(|directory| directory.join(program).is_file());
    let problem = "a master lacks the program rbd or ceph, which it needs to manage Ceph volumes as the leader";
    (!Client::Rbd.is_installed(has)).then(|| missing(Client::Rbd, problem).about("masters"))
}

/// The clients that PersistentVolumes need, and the inline volumes of pending Pods. A running Pod has its client.
fn needed(snapshot: &Snapshot) -> BTreeSet<Client> {
    let mut needed = BTreeSet::new();
    let mut add = |source: &Value| {
        let clients = [Client::Rbd, Client::CephFs, Client::GlusterFs];
        needed.extend(clients.into_iter().filter(|it| source.given(it.name()).is_some()));
    };
    for spec in snapshot.list("persistentvolumes", None).filter_map(|it| it.field(&["spec"])) {
        add(&spec);
    }
    let pending = snapshot.list("pods", None).filter(|pod| Outline::of(pod).is_some_and(|it| it.phase == "Pending"));
    for volumes in pending.filter_map(|pod| pod.field(&["spec", "volumes"])) {
        for volume in volumes.as_array().into_iter().flatten() {
            add(volume);
        }
    }
    needed
}

/// The nodes that lack a client which a volume or the setting `volumes.ceph` needs.
pub fn node_findings(snapshot: &Snapshot, has_setting: bool) -> Vec<Finding> {
    let mut clients = needed(snapshot);
    clients.extend(has_setting.then_some(Client::Rbd));
    let findings = clients.into_iter().filter_map(|client| {
        // An agent that sends no report is too old to mount these volumes.
        let lacking = snapshot.list("nodes", None).filter(|node| {
            let storage = node.typed::<Node>().ok().and_then(|node| NodeStorage::of(&node));
            storage.is_none_or(|it| !it.has(client))
        });
        let nodes: Vec<String> = lacking.map(|node| node.key().object.name.to_string()).collect();
        let (kind, names) = (client.name(), abridged(nodes.iter().cloned()));
        let finding = missing(client, &format!("these nodes report no client for {kind} volumes: {names}"));
        (!nodes.is_empty()).then(|| finding.about(kind).shared_by(&nodes))
    });
    findings.collect()
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    fn put(snapshot: &mut Snapshot, resource: &str, value: Value) {
        let object = Object::from_value(value).unwrap();
        snapshot.stage(&Op::Put(Key::new(resource, "", object.name()), Draft::encode(&object)));
    }

    #[test]
    fn a_client_is_missed_only_if_something_needs_it() {
        let mut snapshot = Snapshot::default();
        for (name, client) in [("a", "rbd"), ("b", "glusterfs")] {
            let annotations = json!({(NodeStorage::ANNOTATION): json!({"clients": [client]}).to_string()});
            put(&mut snapshot, "nodes", json!({"metadata": {"name": name, "annotations": annotations}}));
        }
        assert!(node_findings(&snapshot, false).is_empty());
        assert_eq!(node_findings(&snapshot, true)[0].objects, ["b"]);
        put(&mut snapshot, "persistentvolumes", json!({"metadata": {"name": "v"}, "spec": {"glusterfs": {}}}));
        assert_eq!(node_findings(&snapshot, false)[0].objects, ["a"]);
    }
}
