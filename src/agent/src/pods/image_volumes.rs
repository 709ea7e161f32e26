//! The `VOLUME`s of an image that a Compose service does not mount. Docker would keep their data. Pure.

use std::path::Path;

use barque_api::k8s_openapi::api::core::v1::{Container, Pod};

/// Whether `barque apply` has made the Pod's template from a Compose file.
pub(crate) fn is_of_compose(pod: &Pod) -> bool {
    let has = |label: &str| pod.metadata.labels.as_ref().is_some_and(|all| all.contains_key(label));
    let is_bare = pod
        .spec
        .as_ref()
        .is_some_and(|it| it.enable_service_links == Some(false) && it.automount_service_account_token == Some(false));
    is_bare && has("app.kubernetes.io/name") && has("app.kubernetes.io/part-of")
}

/// A warning for each. A mount further up does not help, because the engine mounts its own volume over it.
pub(crate) fn warnings(container: &Container, declared: impl IntoIterator<Item = String>) -> Vec<String> {
    let is_mounted =
        |path: &String| container.volume_mounts.iter().flatten().any(|it| Path::new(&it.mount_path) == Path::new(path));
    let warning = |path: String| {
        format!("what is written to the image's VOLUME {path} is lost at each restart: add it to the service's volumes")
    };
    declared.into_iter().filter(|path| !is_mounted(path)).map(warning).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_mount_at_the_same_path_keeps_the_data() {
        let mounts = json!([{"name": "a", "mountPath": "/data/"}, {"name": "b", "mountPath": "/var/lib"}]);
        let container = serde_json::from_value(json!({"name": "db", "volumeMounts": mounts})).unwrap();
        let found = warnings(&container, ["/data".to_owned(), "/var/lib/db".to_owned()]);
        assert!(found.len() == 1 && found[0].contains("VOLUME /var/lib/db is lost"), "{found:?}");
    }
}
