//! Which objects a Pod needs on its node, besides itself.

use std::collections::BTreeSet;

use barque_api::k8s_openapi::api::core::v1::{EnvFromSource, EnvVar, Pod, Volume};
use barque_runtime::Key;

/// Storage name of ConfigMaps.
pub const CONFIG_MAPS: &str = "configmaps";
/// Storage name of Secrets.
pub const SECRETS: &str = "secrets";
/// Storage name of PersistentVolumeClaims.
pub const CLAIMS: &str = "persistentvolumeclaims";
/// Storage name of RuntimeClasses.
pub const RUNTIME_CLASSES: &str = "runtimeclasses.node.k8s.io";

/// The ConfigMaps, Secrets and claims that a Pod's volumes, environment and
/// image pulls refer to, and its RuntimeClass, whether or not they exist. It may
/// look only at what Pods that are [`Alike`](barque_runtime::Alike) have in common.
#[must_use]
pub fn references(pod: &Pod) -> BTreeSet<Key> {
    let mut found = Found { pod, keys: BTreeSet::new() };
    let Some(spec) = &pod.spec else { return found.keys };
    for volume in spec.volumes.iter().flatten() {
        found.in_volume(volume);
    }
    for container in spec.init_containers.iter().flatten().chain(&spec.containers) {
        found.in_environment(container.env.as_deref(), container.env_from.as_deref());
    }
    for container in spec.ephemeral_containers.iter().flatten() {
        found.in_environment(container.env.as_deref(), container.env_from.as_deref());
    }
    for secret in spec.image_pull_secrets.iter().flatten() {
        found.add(SECRETS, &secret.name);
    }
    found.keys.extend(spec.runtime_class_name.as_deref().map(|class| Key::new(RUNTIME_CLASSES, "", class)));
    found.keys
}

struct Found<'a> {
    pod: &'a Pod,
    keys: BTreeSet<Key>,
}

impl Found<'_> {
    fn add(&mut self, resource: &str, name: &str) {
        if !name.is_empty() {
            let namespace = self.pod.metadata.namespace.as_deref().unwrap_or_default();
            self.keys.insert(Key::new(resource, namespace, name));
        }
    }

    fn in_volume(&mut self, volume: &Volume) {
        if let Some(source) = &volume.config_map {
            self.add(CONFIG_MAPS, &source.name);
        }
        if let Some(name) = volume.secret.as_ref().and_then(|source| source.secret_name.as_deref()) {
            self.add(SECRETS, name);
        }
        if let Some(source) = &volume.persistent_volume_claim {
            self.add(CLAIMS, &source.claim_name);
        }
        if volume.ephemeral.is_some() {
            let claim = format!("{}-{}", self.pod.metadata.name.as_deref().unwrap_or_default(), volume.name);
            self.add(CLAIMS, &claim);
        }
        for source in volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten()) {
            if let Some(source) = &source.config_map {
                self.add(CONFIG_MAPS, &source.name);
            }
            if let Some(source) = &source.secret {
                self.add(SECRETS, &source.name);
            }
        }
    }

    fn in_environment(&mut self, variables: Option<&[EnvVar]>, sources: Option<&[EnvFromSource]>) {
        for source in variables.into_iter().flatten().filter_map(|variable| variable.value_from.as_ref()) {
            if let Some(key) = &source.config_map_key_ref {
                self.add(CONFIG_MAPS, &key.name);
            }
            if let Some(key) = &source.secret_key_ref {
                self.add(SECRETS, &key.name);
            }
        }
        for source in sources.into_iter().flatten() {
            if let Some(source) = &source.config_map_ref {
                self.add(CONFIG_MAPS, &source.name);
            }
            if let Some(source) = &source.secret_ref {
                self.add(SECRETS, &source.name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use barque_api::typed;
    use serde_json::json;

    #[test]
    fn every_place_that_can_refer() {
        let pod: Pod = typed::from_value(json!({
            "metadata": {"name": "p", "namespace": "ns"},
            "spec": {
                "volumes": [
                    {"configMap": {"name": "c1"}}, {"secret": {"secretName": "s1"}}, {"emptyDir": {}},
                    {"persistentVolumeClaim": {"claimName": "v1"}}, {"name": "e", "ephemeral": {}},
                    {"projected": {"sources": [
                        {"configMap": {"name": "c2"}}, {"secret": {"name": "s2"}}, {"downwardAPI": {}},
                    ]}},
                ],
                "initContainers": [{"envFrom": [{"configMapRef": {"name": "c3"}}, {"secretRef": {"name": "s3"}}]}],
                "containers": [{"env": [
                    {"name": "A", "valueFrom": {"configMapKeyRef": {"name": "c4", "key": "k"}}},
                    {"name": "B", "valueFrom": {"secretKeyRef": {"name": "s4", "key": "k"}}},
                    {"name": "C", "value": "x"},
                    {"name": "D", "valueFrom": {"secretKeyRef": {"name": "s4", "key": "other"}}},
                ]}],
                "imagePullSecrets": [{"name": "s5"}],
                "runtimeClassName": "r",
            },
        }))
        .unwrap();
        let names: Vec<_> = references(&pod).into_iter().map(|key| key.to_string()).collect();
        let claims = ["p-e", "v1"].map(|name| format!("persistentvolumeclaims ns/{name}"));
        let maps = (1..=4).map(|i| format!("configmaps ns/c{i}"));
        let class = [Key::new(RUNTIME_CLASSES, "", "r").to_string()];
        let secrets = (1..=5).map(|i| format!("secrets ns/s{i}"));
        let expected: Vec<String> = maps.chain(claims).chain(class).chain(secrets).collect();
        assert_eq!(names, expected);
    }
}
