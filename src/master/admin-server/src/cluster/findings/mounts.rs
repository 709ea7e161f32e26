//! What nodes report of their Pods' volumes: I/O that hangs, and credentials that have since been replaced. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use barque_admin::findings::{Area, Finding, Severity};
use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::validation::Fields as _;
use barque_api::volume_properties::{MountReport, NodeStorage, credential_fingerprint};
use barque_runtime::fencing::is_ready;
use barque_store::{Record, Snapshot};
use serde_json::Value;

/// Each has to be restarted, so more are named than in other findings.
const MAX_PODS: usize = 20;

/// The Pods that share a problem, by namespace and name, and their nodes.
#[derive(Default)]
struct Affected {
    pods: BTreeSet<(String, String)>,
    nodes: BTreeSet<String>,
}

impl Affected {
    fn add(&mut self, pod: &Record, node: &str) {
        self.pods.insert((pod.key().object.namespace.to_string(), pod.key().object.name.to_string()));
        self.nodes.insert(node.to_owned());
    }

    fn names(&self) -> String {
        let named: Vec<String> =
            self.pods.iter().take(MAX_PODS).map(|(space, name)| format!("{space}/{name}")).collect();
        match self.pods.len() - named.len() {
            0 => named.join(", "),
            more => format!("{} and {more} more", named.join(", ")),
        }
    }
}

/// When a Secret was last written. Times of this form sort as text.
fn changed_at(secret: &Object) -> &str {
    let writes = secret.at("metadata").list("managedFields").iter().map(|entry| entry.text("time"));
    writes.chain([secret.text(&["metadata", "creationTimestamp"])]).max().unwrap_or_default()
}

/// The mount's Secret, unless it is known to hold what the mount has.
fn doubted<'a>(snapshot: &'a Snapshot, mount: &MountReport) -> Option<&'a Object> {
    let (namespace, name) = mount.secret.as_ref()?;
    let secret: &Object = snapshot.find("secrets", namespace, name)?.object();
    let present = credential_fingerprint(secret.uid(), secret.get(&["data"]).and_then(Value::as_object));
    (mount.credential != Some(present)).then_some(secret)
}

pub fn findings(snapshot: &Snapshot) -> Vec<Finding> {
    let mut suspects = BTreeMap::<String, Vec<(&Record, MountReport)>>::new();
    for node in snapshot.list("nodes", None) {
        let mounts = node.typed::<Node>().ok().and_then(|it| NodeStorage::of(&it)).unwrap_or_default().mounts;
        for mount in mounts.into_iter().filter(|it| it.is_stalled || doubted(snapshot, it).is_some()) {
            suspects.entry(mount.pod.clone()).or_default().push((node, mount));
        }
    }
    if suspects.is_empty() {
        return Vec::new();
    }
    let (mut stalled, mut holders) = (Affected::default(), BTreeMap::<String, Affected>::new());
    for pod in snapshot.list("pods", None) {
        for (node, mount) in suspects.get(pod.uid()).into_iter().flatten() {
            let (name, object) = (&*node.key().object.name, pod.object_once());
            // A node speaks only for its own Pods.
            if object.text(&["spec", "nodeName"]) != name {
                continue;
            }
            if mount.is_stalled && is_ready(node) {
                stalled.add(pod, name);
            }
            let created = object.text(&["metadata", "creationTimestamp"]);
            if let Some(secret) =
                doubted(snapshot, mount).filter(|it| mount.credential.is_some() || changed_at(it) > created)
            {
                holders.entry(format!("{}/{}", secret.namespace(), secret.name())).or_default().add(pod, name);
            }
        }
    }
    let of_stalled = (!stalled.pods.is_empty()).then(|| {
        let problem = format!("reads or writes hang or fail on the volumes of these Pods: {}", stalled.names());
        let remedy = "check their storage, and that it still accepts the credential with which they were mounted; \
                      see docs/applications/persistent-volumes.md#if-a-volume-hangs";
        Finding::new(Area::Storage, problem, remedy)
            .coded("VolumeStalled", Severity::Critical)
            .shared_by(&stalled.nodes)
    });
    let of_holders = holders.iter().filter_map(|(secret, holders)| {
        let (namespace, name) = holders.pods.first()?;
        let problem = format!(
            "the Secret {secret} has changed, but these Pods still use its old credential: {}",
            holders.names()
        );
        let remedy = format!(
            "keep the old one valid until they have restarted, as by `kubectl delete pod {name} -n {namespace}`; \
             scale a Deployment to zero instead, because its next Pod may take over the mount"
        );
        let finding = Finding::new(Area::Storage, problem, remedy).coded("VolumeCredentialOld", Severity::Warning);
        Some(finding.about(secret).shared_by(&holders.nodes))
    });
    of_stalled.into_iter().chain(of_holders).collect()
}

#[cfg(test)]
mod tests {
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    /// The Secret was changed at noon, and has the key `new`.
    fn codes(mount: Value, created: &str, node: &str) -> String {
        let mut snapshot = Snapshot::default();
        let mut put = |resource: &str, namespace: &str, value: Value| {
            let object = Object::from_value(value).unwrap();
            snapshot.stage(&Op::Put(Key::new(resource, namespace, object.name()), Draft::encode(&object)));
        };
        let metadata =
            json!({"namespace": "ns", "name": "s", "uid": "u", "managedFields": [{"time": "2027-01-01T12:00:00Z"}]});
        put("secrets", "ns", json!({"metadata": metadata, "data": {"key": "new"}}));
        let metadata = json!({"name": "db", "uid": "p", "creationTimestamp": format!("2027-01-01T{created}:00Z")});
        put("pods", "ns", json!({"metadata": metadata, "spec": {"nodeName": node}}));
        let metadata =
            json!({"name": "a", "annotations": {(NodeStorage::ANNOTATION): json!({"mounts": [mount]}).to_string()}});
        put(
            "nodes",
            "",
            json!({"metadata": metadata, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}),
        );
        let found = findings(&snapshot);
        assert!(found.iter().all(|it| it.problem.ends_with(": ns/db") && it.objects == ["a"]), "{found:?}");
        found.iter().map(|it| it.code.as_str()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_pod_is_named_while_it_holds_an_old_credential_or_hangs() {
        let with = |key: Option<&str>| {
            let credential = key.map(|key| credential_fingerprint("u", json!({"key": key}).as_object()));
            json!({"pod": "p", "secret": ["ns", "s"], "credential": credential})
        };
        for (mount, created, node, expected) in [
            (with(Some("new")), "11:00", "a", ""),
            (with(Some("old")), "13:00", "a", "VolumeCredentialOld"),
            (with(Some("old")), "13:00", "other", ""),
            (with(None), "11:00", "a", "VolumeCredentialOld"),
            (with(None), "13:00", "a", ""),
            (json!({"pod": "p", "isStalled": true}), "11:00", "a", "VolumeStalled"),
        ] {
            assert_eq!(codes(mount.clone(), created, node), expected, "{mount} {created} {node}");
        }
    }
}
