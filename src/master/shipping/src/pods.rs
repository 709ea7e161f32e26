//! The images that Pods name, and their logins. No I/O.

use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::ByteString;
use barque_api::validation::Fields as _;
use barque_images::keyring::{self, PullSecret};
use barque_images::{PullPolicy, Reference};
use barque_runtime::Outline;
use barque_store::{Record, Snapshot};
use serde_json::Value;

const MAX_SECRETS: usize = 100;

/// The image of a container or a volume.
pub struct Use {
    pub image: Reference,
    pub policy: PullPolicy,
}

impl Use {
    /// `None` for an invalid name, which no node asks for.
    fn new(image: &str, policy: &str) -> Option<Self> {
        let policy = match policy {
            "Always" => PullPolicy::Always,
            "Never" => PullPolicy::Never,
            _ => PullPolicy::IfNotPresent,
        };
        Some(Self { image: image.parse().ok()?, policy })
    }
}

fn of_containers(containers: &[Value]) -> impl Iterator<Item = Use> {
    containers.iter().filter_map(|it| Use::new(it.text("image"), it.text("imagePullPolicy")))
}

/// What a Pod with this spec needs in order to start.
pub fn images(spec: &Value) -> impl Iterator<Item = Use> {
    let volumes = spec.list("volumes").iter().filter_map(|volume| volume.given("image"));
    let volumes = volumes.filter_map(|it| Use::new(it.text("reference"), it.text("pullPolicy")));
    of_containers(spec.list("containers")).chain(of_containers(spec.list("initContainers"))).chain(volumes)
}

/// With which policies a spec names an image, in any spelling. Ephemeral containers count.
pub fn policies(spec: &Value, image: &Reference) -> Vec<PullPolicy> {
    let (all, name) = (images(spec).chain(of_containers(spec.list("ephemeralContainers"))), image.to_string());
    all.filter(|it| it.image.to_string() == name).map(|it| it.policy).collect()
}

/// What a container was started from.
pub struct Started {
    pub node: String,
    /// As the spec names it, in full.
    pub image: String,
    /// A digest or an id, with `sha256:`.
    pub digest: String,
    /// Whether that is a digest in the image's repository.
    pub is_pullable: bool,
}

/// From the `imageID`s in a Pod's status.
pub fn started(pod: &Object) -> Vec<Started> {
    let (spec, status) = (pod.at("spec"), pod.at("status"));
    let of = |container: &Value| {
        let mut statuses = status.list("containerStatuses").iter().chain(status.list("initContainerStatuses"));
        let (_, id) = statuses.find(|it| it["name"] == container["name"])?.text("imageID").split_once("://")?;
        let image = container.text("image").parse::<Reference>().ok()?;
        Some(Started {
            node: spec.text("nodeName").to_owned(),
            image: image.to_string(),
            digest: id.rsplit('@').next()?.to_owned(),
            is_pullable: id
                .parse::<Reference>()
                .is_ok_and(|it| it.has_digest() && it.repository() == image.repository()),
        })
    };
    spec.list("containers").iter().chain(spec.list("initContainers")).filter_map(of).collect()
}

/// The bound Pods that have not finished.
pub fn active<'a>(snapshot: &'a Snapshot, namespace: Option<&str>) -> Vec<(&'a Arc<Record>, Arc<Outline>)> {
    let all = snapshot.list("pods", namespace).filter_map(|record| Some((record, Outline::of(record)?)));
    all.filter(|(_, pod)| !pod.node_name.is_empty() && !matches!(pod.phase.as_str(), "Succeeded" | "Failed")).collect()
}

/// False if a Pod or a Node surely does not name the image's repository. It decodes nothing.
pub fn may_name(record: &Record, image: &Reference) -> bool {
    str::from_utf8(record.bytes()).is_ok_and(|json| json.contains(image.path().trim_start_matches("library/")))
}

/// The names in a list of `imagePullSecrets`.
pub fn secret_names(list: &[Value]) -> Vec<String> {
    list.iter().map(|it| it.text("name").to_owned()).collect()
}

/// The logins for an image in the named Secrets. Those in `new` stand in for the stored ones.
pub fn logins(
    snapshot: &Snapshot,
    namespace: &str,
    names: &[String],
    new: &[Value],
    image: &Reference,
) -> Vec<PullSecret> {
    let secrets = names.iter().take(MAX_SECRETS).filter_map(|name| {
        let stored = snapshot.find("secrets", namespace, name);
        let auths = match new.iter().find(|it| it.at("metadata").text("name") == name.as_str()) {
            Some(secret) => auths(secret.at("stringData"), secret.at("data")),
            None => auths(&Value::Null, &stored?.field(&["data"])?),
        };
        // A UID gives access to what its Secret has pulled, so it is never the client's word.
        Some((stored.map_or("", |it| it.uid()).to_owned(), auths?))
    });
    keyring::of_secrets(secrets, image)
}

fn auths(plain: &Value, encoded: &Value) -> Option<Value> {
    keyring::auths(|key| match plain.at(key).as_str() {
        Some(text) => Some(text.as_bytes().to_vec()),
        None => serde_json::from_value::<ByteString>(encoded.at(key).clone()).ok().map(|bytes| bytes.0),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_image_is_found_in_any_place_and_spelling() {
        let spec = json!({
            "containers": [{"image": "web", "imagePullPolicy": "Always"}, {"image": "web:2"}],
            "volumes": [{"image": {"reference": "library/web", "pullPolicy": "Never"}}],
            "ephemeralContainers": [{"image": "docker.io/web:latest"}],
        });
        let expected = [PullPolicy::Always, PullPolicy::Never, PullPolicy::IfNotPresent];
        assert_eq!(policies(&spec, &"web:latest".parse().unwrap()), expected);
    }

    #[test]
    fn only_a_digest_in_the_images_repository_can_be_pulled() {
        let digest = format!("sha256:{}", "a".repeat(64));
        for (prefix, expected) in
            [("docker-pullable://web@", true), ("docker-pullable://db@", false), ("docker://", false)]
        {
            let spec = json!({"containers": [{"name": "c", "image": "web:1"}]});
            let status = json!({"containerStatuses": [{"name": "c", "imageID": format!("{prefix}{digest}")}]});
            let found = started(&Object::from_value(json!({"metadata": {}, "spec": spec, "status": status})).unwrap());
            assert_eq!((&found[0].digest, found[0].is_pullable), (&digest, expected));
        }
    }

    #[test]
    fn a_new_secret_cannot_claim_a_uid() {
        let config = json!({"auths": {"r.example": {"username": "u", "password": "p"}}}).to_string();
        let secret = json!({"metadata": {"name": "s", "uid": "theirs"}, "stringData": {".dockerconfigjson": config}});
        let found = logins(&Snapshot::default(), "shop", &["s".to_owned()], &[secret], &"r.example/a".parse().unwrap());
        assert_eq!((found[0].uid.as_str(), found[0].credentials.password.as_str()), ("", "p"));
    }
}
