//! What a node does differently for the Pods of a Compose project; see [`barque_api::compose`]. Pure.

use std::path::Path;

use barque_api::compose::{self, Image};
use barque_api::k8s_openapi::api::core::v1::{Container, Node, Pod};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_network::services::Services;
use bollard::models::ImageConfig;

use super::backoff::CRASH;
use super::model::{Failure, Memory, Waiting};

const NAME_LABEL: &str = "app.kubernetes.io/name";
const PROJECT_LABEL: &str = "app.kubernetes.io/part-of";

/// Labels the node.
pub(crate) fn offer(node: &mut Node) {
    let labels = [compose::NODE_LABEL, compose::ONE_OFF].map(|label| (label.to_owned(), "true".to_owned()));
    node.metadata.labels.get_or_insert_default().extend(labels);
}

pub(crate) fn annotation<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// The container of a Pod that `barque apply` has made from a Compose file. Such a Pod has no mark of its own,
/// and adding one would restart it.
pub(crate) fn service(pod: &Pod) -> Option<&Container> {
    let (labels, spec) = (pod.metadata.labels.as_ref()?, pod.spec.as_ref()?);
    let is_bare = spec.enable_service_links == Some(false) && spec.automount_service_account_token == Some(false);
    let recommended = labels.keys().filter(|key| key.starts_with("app.kubernetes.io/"));
    let is_of_compose = is_bare && recommended.eq([NAME_LABEL, PROJECT_LABEL]);
    spec.containers.first().filter(|container| is_of_compose && labels.get(NAME_LABEL) == Some(&container.name))
}

/// Whether the Pod runs a Compose project's Job. Other services start on its success.
pub(crate) fn is_job(pod: &Pod) -> bool {
    service(pod).is_some() && pod.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "Job")
}

/// Whether a later apply may give the Pod's service a claim for its image's volumes.
pub(crate) fn may_get_a_claim(pod: &Pod) -> bool {
    let is_of_deployment = pod.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "ReplicaSet");
    is_of_deployment && pod.spec.as_ref().is_some_and(|spec| spec.hostname.is_some())
}

/// A warning for each unmounted `VOLUME`. A mount further up does not help: the engine mounts its own over it.
pub(crate) fn warnings(container: &Container, declared: impl IntoIterator<Item = String>) -> Vec<String> {
    let is_mounted =
        |path: &String| container.volume_mounts.iter().flatten().any(|it| Path::new(&it.mount_path) == Path::new(path));
    let warning = |path: String| {
        format!("what is written to the image's VOLUME {path} is lost with this Pod: add it to the service's volumes")
    };
    declared.into_iter().filter(|path| !is_mounted(path)).map(warning).collect()
}

/// The names that resolve to the Pod itself, because it is its service's only one.
pub(crate) fn own_names(pod: &Pod, services: &Services) -> Vec<String> {
    let (Some(_), Some(labels)) = (service(pod), &pod.metadata.labels) else { return Vec::new() };
    let mut names = Vec::new();
    for offer in services.iter().filter(|offer| pod.metadata.namespace.as_deref() == Some(offer.namespace())) {
        let selector = offer.spec().and_then(|spec| spec.selector.as_ref());
        let selects = selector.is_some_and(|all| all.iter().all(|(key, value)| labels.get(key) == Some(value)));
        if selects && offer.annotation(compose::SINGLE).is_some() {
            let aliases = offer.annotation(compose::DNS_NAMES).unwrap_or_default().split(',');
            names.extend(aliases.chain([offer.name()]).map(str::to_owned));
        }
    }
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    names.retain(|name| !name.is_empty() && name.bytes().all(is_valid));
    names
}

/// What an image's configuration declares.
pub(crate) fn describe(container: &Container, config: ImageConfig) -> Image {
    Image::from_config(container.image.clone().unwrap_or_default(), &serde_json::json!(config))
}

/// Has a container wait, with the description of its image as the message.
pub(crate) fn report(memory: &mut Memory, container: &str, image: &Image, now: Timestamp) {
    let message = serde_json::to_string(image).expect("it has only strings and numbers");
    let waiting = Waiting { reason: compose::INSPECTED.to_owned(), message };
    let failure = Failure::after(memory.starts.get(container), waiting, now, CRASH);
    memory.starts.insert(container.to_owned(), failure);
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::services::testing::services;

    fn pod(labels: Value) -> Pod {
        let spec =
            json!({"enableServiceLinks": false, "automountServiceAccountToken": false, "containers": [{"name": "db"}]});
        serde_json::from_value(json!({"metadata": {"namespace": "ns", "labels": labels}, "spec": spec})).unwrap()
    }

    #[test]
    fn only_a_mount_at_the_same_path_keeps_the_data() {
        let mounts = json!([{"name": "a", "mountPath": "/data/"}, {"name": "b", "mountPath": "/var/lib"}]);
        let container = serde_json::from_value(json!({"name": "db", "volumeMounts": mounts})).unwrap();
        let found = warnings(&container, ["/data".to_owned(), "/var/lib/db".to_owned()]);
        assert!(found.len() == 1 && found[0].contains("VOLUME /var/lib/db is lost"), "{found:?}");
    }

    #[test]
    fn a_single_pod_has_its_services_names_and_a_charts_pod_has_none() {
        let labels = json!({NAME_LABEL: "db", PROJECT_LABEL: "shop"});
        let single = json!({compose::SINGLE: "true", compose::DNS_NAMES: "my_db,a b\n1.2.3.4"});
        let all = services(json!([
            {"name": "db", "annotations": single, "spec": {"selector": labels}},
            {"name": "db-published", "spec": {"selector": labels}},
            {"name": "web", "annotations": single, "spec": {"selector": {NAME_LABEL: "web"}}},
            {"name": "other", "namespace": "other", "annotations": single, "spec": {"selector": labels}},
        ]));
        assert_eq!(own_names(&pod(labels), &all), ["my_db", "db"]);
        let of_chart = pod(json!({NAME_LABEL: "db", PROJECT_LABEL: "shop", "app.kubernetes.io/instance": "x"}));
        assert!(service(&of_chart).is_none() && own_names(&of_chart, &all).is_empty());
    }

    #[test]
    fn an_images_volumes_are_described() {
        let config = serde_json::from_value(json!({"Volumes": {"/b": {}, "/a": {}}})).unwrap();
        assert_eq!(describe(&Container::default(), config).volumes, ["/a", "/b"]);
    }

    #[test]
    fn a_healthcheck_runs_in_the_images_shell() {
        for (config, expected) in [
            (json!({"Healthcheck": {"Test": ["CMD", "a", "b"], "Interval": 1_500_000_000}}), Some(("a|b", 2))),
            (json!({"Healthcheck": {"Test": ["CMD-SHELL", "a b"]}}), Some(("/bin/sh|-c|a b", 0))),
            (json!({"Healthcheck": {"Test": ["CMD-SHELL", "a"]}, "Shell": ["bash", "-ec"]}), Some(("bash|-ec|a", 0))),
            (json!({"Healthcheck": {"Test": ["NONE"]}}), None),
            (json!({}), None),
        ] {
            let check = describe(&Container::default(), serde_json::from_value(config).unwrap()).healthcheck;
            let found = check.map(|check| (check.command.join("|"), check.interval_seconds));
            assert_eq!(found.as_ref().map(|(command, seconds)| (command.as_str(), *seconds)), expected);
        }
    }
}
