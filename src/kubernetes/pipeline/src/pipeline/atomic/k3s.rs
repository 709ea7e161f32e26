//! What manifests for k3s take for granted, and this cluster lacks. Pure.

use std::collections::BTreeSet;

use barque_api::resource::split_api_version;
use barque_api::validation::Fields as _;
use barque_store::{Record, Snapshot};
use serde_json::Value;

use crate::admission::BETA_CLASS;
use crate::pipeline::releases::needs::pod_spec;

const DIRECTORIES: [&str; 3] = ["/run/k3s", "/var/lib/rancher", "/etc/rancher"];

/// To append to the refusal of an unknown kind.
pub(super) fn kind_hint(api_version: &str) -> &'static str {
    match split_api_version(api_version).0 {
        "helm.cattle.io" => {
            "; k3s's Helm controller does not run here: use `helm install`, or ingress.extraArgs for Traefik"
        }
        "k3s.cattle.io" | "upgrade.cattle.io" => "; it manages k3s itself, so leave it out",
        "traefik.io" => "; install Traefik's CRDs, see docs/applications/ingress.md",
        "traefik.containo.us" => "; Traefik 3 reads only traefik.io/v1alpha1",
        _ => "",
    }
}

/// For an object of an apply, whose other objects are in the snapshot too.
pub(super) fn warnings(snapshot: &Snapshot, record: &Record) -> BTreeSet<String> {
    let (object, mut found) = (record.object_once(), BTreeSet::new());
    let spec = object.at("spec");
    let of_template = |claim: &Value| of_claim(snapshot, claim.at("metadata"), claim.at("spec"));
    match &*record.key().resource {
        "persistentvolumeclaims" => found.extend(of_claim(snapshot, object.at("metadata"), spec)),
        "persistentvolumes" => {
            found.extend(["hostPath", "local"].into_iter().filter_map(|source| of_path(spec.at(source))));
        }
        "statefulsets.apps" => {
            found.extend(spec.list("volumeClaimTemplates").iter().filter_map(of_template));
        }
        _ => {}
    }
    let Some(pod) = pod_spec(record.key(), &object) else { return found };
    found.extend(of_selectors(snapshot, pod));
    for volume in pod.list("volumes") {
        found.extend(of_template(volume.at("ephemeral").at("volumeClaimTemplate")));
        found.extend(of_path(volume.at("hostPath")));
    }
    found
}

fn of_path(source: &Value) -> Option<String> {
    let path = source.text("path");
    let is_of_k3s = DIRECTORIES.into_iter().any(|it| path.contains(it));
    is_of_k3s.then(|| format!("the hostPath {path} is k3s's, and Barque puts nothing there"))
}

fn of_claim(snapshot: &Snapshot, metadata: &Value, spec: &Value) -> Option<String> {
    let (place, class) = match metadata.at("annotations").text(BETA_CLASS) {
        "" => ("storageClassName", spec.text("storageClassName")),
        class => (BETA_CLASS, class),
    };
    let can_bind = class.is_empty()
        || !spec.text("volumeName").is_empty()
        || snapshot.find("storageclasses.storage.k8s.io", "", class).is_some()
        || snapshot.list("persistentvolumes", None).any(|it| it.text(&["spec", "storageClassName"]) == class);
    (!can_bind).then(|| format!("the StorageClass {class} does not exist; remove {place} to get the default"))
}

/// Only for the labels that k3s sets. Nodes with others may join later.
fn of_selectors(snapshot: &Snapshot, pod: &Value) -> Option<String> {
    // Without values, any will do.
    let unmet = |key: &str, values: Vec<&str>| {
        let is_of_k3s = key.starts_with("node-role.kubernetes.io/") || key.contains("k3s.") || values == ["k3s"];
        let mut labels = snapshot.list("nodes", None).filter_map(|it| it.field(&["metadata", "labels", key]));
        let is_unmet =
            is_of_k3s && !labels.any(|own| values.is_empty() || values.contains(&own.as_str().unwrap_or_default()));
        let value = values.first().copied().unwrap_or("true");
        is_unmet.then(|| {
            format!("no node matches its selector; remove that, or run `kubectl label node NODE {key}={value}`")
        })
    };
    let of_term = |term: &Value| {
        let mut required =
            term.list("matchExpressions").iter().filter(|it| matches!(it.text("operator"), "In" | "Exists"));
        required.find_map(|it| unmet(it.text("key"), it.texts("values").collect()))
    };
    let affinity = pod.at("affinity").at("nodeAffinity").at("requiredDuringSchedulingIgnoredDuringExecution");
    // Terms are alternatives.
    let terms: Option<Vec<String>> = affinity.list("nodeSelectorTerms").iter().map(of_term).collect();
    let selected = pod.entries("nodeSelector").find_map(|(key, value)| unmet(key, vec![value.as_str()?]));
    selected.or_else(|| terms?.into_iter().next())
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn what_only_k3s_provides_is_named() {
        let (plane, worker) = ("node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/worker");
        let any_of = |keys: &[&str]| {
            let term = |key: &&str| json!({"matchExpressions": [{"key": key, "operator": "Exists"}]});
            let required = json!({"nodeSelectorTerms": keys.iter().map(term).collect::<Vec<_>>()});
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}})
        };
        let (claim, mut snapshot) = (json!({"storageClassName": "local-path"}), Snapshot::default());
        for (storage, spec, expected) in [
            ("nodes", json!({}), None),
            ("pods", json!({"nodeSelector": {plane: "true"}}), Some(plane)),
            ("pods", json!({"nodeSelector": {worker: "true", "disk": "ssd"}}), None),
            ("deployments.apps", json!({"template": {"spec": any_of(&[plane])}}), Some(plane)),
            ("pods", any_of(&[plane, worker]), None),
            ("pods", json!({"volumes": [{"hostPath": {"path": "/run/k3s/containerd"}}]}), Some("hostPath")),
            ("persistentvolumeclaims", claim.clone(), Some("local-path")),
            ("statefulsets.apps", json!({"volumeClaimTemplates": [{"spec": claim}]}), Some("local-path")),
            (
                "statefulsets.apps",
                json!({"volumeClaimTemplates": [{"metadata": {"annotations": {BETA_CLASS: "local-path"}}}]}),
                Some(BETA_CLASS),
            ),
            ("persistentvolumes", json!({"hostPath": {"path": "/var/lib/rancher/k3s/storage/x"}}), Some("hostPath")),
            ("persistentvolumes", claim.clone(), None),
            ("persistentvolumeclaims", claim, None),
        ] {
            let object = json!({"metadata": {"name": "x", "labels": {worker: "true"}}, "spec": spec});
            let key = Key::new(storage, "", "x");
            snapshot.stage(&Op::Put(key.clone(), Draft::encode(&Object::from_value(object).unwrap())));
            let found = warnings(&snapshot, snapshot.get(&key).unwrap());
            assert_eq!(found.len(), usize::from(expected.is_some()), "{spec}");
            assert!(found.iter().zip(expected).all(|(text, part)| text.contains(part)), "{found:?}");
        }
    }
}
