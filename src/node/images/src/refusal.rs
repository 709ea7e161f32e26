//! Puts a registry's refusal of an image into plain words.
//!
//! Docker passes it on only as text, which differs by image store and registry. Most registries do not tell a missing
//! repository from a private one. Nothing but the message depends on this.

/// It comes first, because reports shorten long messages.
const ADVICE: &str = "the image does not exist or is private; check its name, its tag and the registry's login";

/// Each row has the parts of one wording, in lower case.
const WORDINGS: &[&[&str]] = &[
    &["pull access denied"],
    // The error codes of the OCI distribution specification, as the classic image store prints them.
    &["manifest unknown"],
    &["name unknown"],
    &[": denied"],
    &[": unauthorized"],
    &["unauthorized: "],
    &["no basic auth credentials"],
    // The containerd image store.
    &["failed to resolve reference", ": not found"],
    &["unexpected status", "401 unauthorized"],
    &["unexpected status", "403 forbidden"],
];

/// Docker's message, after advice if it says that the image is unknown or access is denied.
pub fn explain(message: String) -> String {
    let lower = message.to_lowercase();
    let is_refusal = WORDINGS.iter().any(|parts| parts.iter().all(|part| lower.contains(part)));
    if is_refusal { format!("{ADVICE}: {message}") } else { message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_told_from_a_failure_to_ask() {
        let resolving = |rest: &str| format!("failed to resolve reference \"r.test/a:1\": {rest}");
        for message in [
            "pull access denied for ngnix, repository does not exist or may require 'docker login'".to_owned(),
            "manifest for nginx:0 not found: manifest unknown: manifest unknown".to_owned(),
            "Head \"https://r.test/v2/a/manifests/1\": denied".to_owned(),
            "unauthorized: access to the requested resource is not authorized".to_owned(),
            "error from registry: unauthorized".to_owned(),
            resolving("r.test/a:1: not found"),
            resolving("unexpected status from HEAD request to https://r.test/v2/a/manifests/1: 403 Forbidden"),
        ] {
            assert_eq!(explain(message.clone()), format!("{ADVICE}: {message}"));
        }
        for message in [
            "toomanyrequests: You have reached your pull rate limit".to_owned(),
            "open /etc/docker/certs.d/r.test: permission denied".to_owned(),
            "no match for platform in manifest: not found".to_owned(),
            resolving("failed to do request: dial tcp: lookup r.test: no such host"),
            resolving("unexpected status from POST request to https://r.test/token: 429 Too Many Requests"),
        ] {
            assert_eq!(explain(message.clone()), message);
        }
    }
}
