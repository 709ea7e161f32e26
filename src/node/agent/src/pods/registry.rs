//! What a Pod asks of the node's images, with the logins in its `imagePullSecrets`.

use barque_images::keyring::{self, Credentials, PullSecret};
use barque_images::shipped::{self, Name};
use barque_images::{InvalidReference, PullPolicy, Reference, Request};
use serde_json::Value;

use super::backoff::Schedule;
use super::model::Desired;

/// Why a Pod waits for an image that may be in an archive.
pub(crate) const IMPORTING: &str = "the node is importing its image archives";

/// Longest delay between attempts to get a shipped image, in seconds. No registry needs to be spared.
const MAX_SHIPPED_DELAY: u32 = 20;

/// Why a Pod cannot have an image on any node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("couldn't parse image name {0:?}: {1}")]
    Reference(String, InvalidReference),
    #[error(transparent)]
    Shipped(#[from] shipped::Invalid),
    #[error("image \"{name}\" was shipped to namespace {}, and only Pods of that namespace can use it", .name.namespace())]
    Namespace { name: Name },
}

/// The request for the image of a container or volume. Only this keeps a shipped image to its namespace.
pub(crate) fn request(desired: &Desired, text: &str, policy: Option<&str>) -> Result<Request, Unusable> {
    let image: Reference = text.parse().map_err(|error| Unusable::Reference(text.to_owned(), error))?;
    if Name::is_claimed_by(&image) {
        let name: Name = text.parse()?;
        if name.namespace() != desired.namespace() {
            return Err(Unusable::Namespace { name });
        }
        // So all Pods share one delivery.
        return Ok(Request { image, policy: PullPolicy::IfNotPresent, secrets: Vec::new() });
    }
    let policy = match policy {
        Some("Always") => PullPolicy::Always,
        Some("Never") => PullPolicy::Never,
        _ => PullPolicy::IfNotPresent,
    };
    Ok(Request { secrets: pull_secrets(desired, &image), image, policy })
}

/// The delays after failures to get an image.
pub(crate) fn retries(image: &str, usual: Schedule) -> Schedule {
    if image.parse::<Name>().is_ok() { Schedule { maximum: MAX_SHIPPED_DELAY, ..usual } } else { usual }
}

/// The Pod's logins for an image, the most specific first. Unreadable Secrets are skipped.
pub fn credentials(desired: &Desired, image: &str) -> Vec<Credentials> {
    let secrets = image.parse().map(|image| pull_secrets(desired, &image)).unwrap_or_default();
    secrets.into_iter().map(|secret| secret.credentials).collect()
}

/// A warning about the Pod's pull Secrets that are absent or hold no Docker configuration.
pub(crate) fn missing_secrets(desired: &Desired) -> Option<String> {
    let names = secret_names(desired).filter(|name| auths(desired, name).is_none()).collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| {
        format!("Unable to retrieve some image pull secrets ({names}); attempting to pull the image may not succeed.")
    })
}

fn secret_names(desired: &Desired) -> impl Iterator<Item = &str> {
    let names = desired.spec().image_pull_secrets.iter().flatten().map(|secret| secret.name.as_str());
    names.filter(|name| !name.is_empty())
}

fn pull_secrets(desired: &Desired, image: &Reference) -> Vec<PullSecret> {
    keyring::of_secrets(secret_names(desired).filter_map(|name| auths(desired, name)), image)
}

/// A Secret's UID and entries.
fn auths(desired: &Desired, name: &str) -> Option<(String, Value)> {
    let secret = desired.secrets.get(name)?;
    let entries = keyring::auths(|key| Some(&secret.data.as_ref()?.get(key)?.0))?;
    Some((secret.metadata.uid.clone().unwrap_or_default(), entries))
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    use super::*;
    use crate::pods::testing::{desired, with_secret};

    #[test]
    fn a_shipped_image_is_only_for_its_namespace_however_it_is_spelled() {
        let pod = desired(json!({"containers": []}));
        let name = |namespace: &str| format!("{}/{namespace}/web:{}", shipped::REGISTRY, "a".repeat(24));
        assert!(request(&pod, &name(pod.namespace()), None).is_ok());
        let with_digest = format!("{}@sha256:{}", name(pod.namespace()), "b".repeat(64));
        for image in [name("other"), name("other").replace("shipped", "Shipped"), with_digest] {
            assert!(request(&pod, &image, None).is_err(), "{image}");
        }
    }

    #[test]
    fn the_most_specific_entry_comes_first() {
        let mut pod =
            desired(json!({"containers": [], "imagePullSecrets": [{"name": "a"}, {"name": "b"}, {"name": "gone"}]}));
        let auth = STANDARD.encode("team:secret");
        let config = json!({"auths": {"r.io/team": {"auth": auth}, "other.io": {"username": "x"}}});
        with_secret(&mut pod, "a", &[(".dockercfg", r#"{"r.io": {"username": "all", "password": "p"}}"#)]);
        with_secret(&mut pod, "b", &[(".dockerconfigjson", &config.to_string())]);
        let found: Vec<_> = credentials(&pod, "r.io/team/app").into_iter().map(|c| (c.username, c.password)).collect();
        assert_eq!(found, [("team".to_owned(), "secret".to_owned()), ("all".to_owned(), "p".to_owned())]);
        assert!(credentials(&pod, "nginx").is_empty());
    }
}
