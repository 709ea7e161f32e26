//! What a Pod asks of the node's images, with the logins in its `imagePullSecrets`.

pub use barque_images::keyring::Credentials;
use barque_images::keyring::{self, PullSecret};
use barque_images::{InvalidReference, PullPolicy, Reference, Request};
use serde_json::Value;

use super::model::Desired;

/// Why a Pod waits for an image that may be in an archive.
pub(crate) const IMPORTING: &str = "the node is importing its image archives";

/// The request for the image of a container or volume.
pub(crate) fn request(desired: &Desired, image: &str, policy: Option<&str>) -> Result<Request, InvalidReference> {
    let image = image.parse()?;
    let policy = match policy {
        Some("Always") => PullPolicy::Always,
        Some("Never") => PullPolicy::Never,
        _ => PullPolicy::IfNotPresent,
    };
    Ok(Request { secrets: pull_secrets(desired, &image), image, policy })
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
    let found = keyring::lookup(secret_names(desired).filter_map(|name| auths(desired, name)), image);
    found.into_iter().map(|(uid, credentials)| PullSecret { uid, credentials }).collect()
}

/// A Secret's UID and entries. Credential helpers that it names are never run.
fn auths(desired: &Desired, name: &str) -> Option<(String, Value)> {
    let secret = desired.secrets.get(name)?;
    let parsed = |key: &str| serde_json::from_slice::<Value>(&secret.data.as_ref()?.get(key)?.0).ok();
    let current = parsed(".dockerconfigjson").map(|config| keyring::field(&config, "auths").clone());
    let entries = current.filter(Value::is_object).or_else(|| parsed(".dockercfg"))?;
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
