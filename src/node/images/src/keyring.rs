//! Which entries of a Docker configuration apply to an image.
//!
//! Rules: the kubelet's `pkg/credentialprovider`.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use glob::Pattern;
use serde_json::Value;

use crate::reference::{DOCKER_HUB, DOCKER_HUB_INDEX, Reference, split_port};

/// A login for a registry.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Credentials {
    /// User.
    pub username: String,
    /// Password.
    pub password: String,
    /// A token in place of both; empty if there is none.
    pub identity_token: String,
    /// The entry's key in its configuration.
    pub server: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("server", &self.server).finish_non_exhaustive()
    }
}

/// A login from one of a Pod's `imagePullSecrets`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullSecret {
    /// UID of the Secret.
    pub uid: String,
    /// The login.
    pub credentials: Credentials,
}

/// The logins for an image, the most specific first, each with the tag of its source.
/// A source is the `auths` of a `config.json`, or a whole `.dockercfg`.
pub fn lookup<T: Clone>(sources: impl IntoIterator<Item = (T, Value)>, image: &Reference) -> Vec<(T, Credentials)> {
    let mut found = Vec::new();
    for (tag, auths) in sources {
        for (key, entry) in auths.as_object().into_iter().flatten().filter(|(key, _)| covers(key, image)) {
            found.extend(read(key, entry).map(|credentials| (tag.clone(), credentials)));
        }
    }
    // Longer paths sort after their prefixes, and names after wildcards.
    found.sort_by(|(_, a), (_, b)| scope(&b.server).cmp(&scope(&a.server)));
    found
}

/// The entries of a pull Secret, whose decoded values `data` gives by key; `None` if it holds no Docker
/// configuration. Credential helpers that it names are never run.
pub fn auths<B: AsRef<[u8]>>(data: impl Fn(&str) -> Option<B>) -> Option<Value> {
    let parsed = |key: &str| serde_json::from_slice::<Value>(data(key)?.as_ref()).ok();
    let current = parsed(".dockerconfigjson").map(|config| field(&config, "auths").clone());
    current.filter(Value::is_object).or_else(|| parsed(".dockercfg"))
}

/// The logins for an image, the most specific first. Each Secret is given as its UID and its [`auths`].
pub fn of_secrets(secrets: impl IntoIterator<Item = (String, Value)>, image: &Reference) -> Vec<PullSecret> {
    lookup(secrets, image).into_iter().map(|(uid, credentials)| PullSecret { uid, credentials }).collect()
}

/// A field of an object, in any case, as Go reads JSON.
pub fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut fields = object.as_object().into_iter().flatten();
    fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Value::Null, |(_, value)| value)
}

/// The registry pattern and path prefix of a key.
fn scope(key: &str) -> (&str, &str) {
    let key = key.trim_start_matches("https://").trim_start_matches("http://");
    let (registry, path) = key.split_once('/').unwrap_or((key, ""));
    let path = match path.split_once('/').unwrap_or((path, "")) {
        ("v1" | "v2", rest) => rest,
        _ => path,
    };
    (if registry == DOCKER_HUB_INDEX { DOCKER_HUB } else { registry }, path)
}

pub(crate) fn covers(key: &str, image: &Reference) -> bool {
    let (registry, prefix) = scope(key);
    let ((pattern, wanted_port), (host, port)) = (split_port(registry), split_port(image.registry()));
    let (patterns, labels) = (pattern.split('.'), host.split('.'));
    let matches = |(pattern, label): (&str, &str)| {
        pattern == label || (pattern.contains('*') && Pattern::new(pattern).is_ok_and(|glob| glob.matches(label)))
    };
    wanted_port == port
        && patterns.clone().count() == labels.clone().count()
        && patterns.zip(labels).all(matches)
        && format!("{}/", image.path()).starts_with(prefix)
}

/// `None` for the empty entries that `docker login` leaves when a helper has the password.
fn read(key: &str, entry: &Value) -> Option<Credentials> {
    let text = |name| field(entry, name).as_str().unwrap_or_default().to_owned();
    let auth = STANDARD_NO_PAD.decode(text("auth").replace(['=', '\r', '\n'], "")).unwrap_or_default();
    let (username, password) = match String::from_utf8_lossy(&auth).split_once(':') {
        Some((username, password)) => (username.to_owned(), password.trim_end_matches('\0').to_owned()),
        None => (text("username"), text("password")),
    };
    let identity_token = text("identitytoken");
    let empty = username.is_empty() && password.is_empty() && identity_token.is_empty();
    (!empty).then(|| Credentials { username, password, identity_token, server: key.to_owned() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_match_as_in_the_kubelet() {
        for (key, image, expected) in [
            ("https://index.docker.io/v1/", "nginx:1", true),
            ("docker.io", "team/app", true),
            ("docker.io/library", "nginx", true),
            ("docker.io/team", "other/app", false),
            ("docker.io", "localhost/app", false),
            ("r.example", "nginx", false),
            ("https://r.example/v2/", "r.example/a", true),
            ("http://r.example/v1/a", "r.example/a/b", true),
            ("r.example/a", "r.example/ab", true),
            ("r.example/a/", "r.example/ab", false),
            ("*.example", "r.example/a", true),
            ("*.example", "a.r.example/a", false),
            ("*-docker.*.example", "eu-docker.pkg.example/a", true),
            ("r.example", "r.example.org/a", false),
            ("localhost:5000", "localhost:5000/a", true),
            ("localhost", "localhost:5000/a", false),
            ("[fd00::1]:5000", "[fd00::1]:5000/a", true),
            ("[fd00::1]:5000", "f:5000/a", false),
        ] {
            assert_eq!(covers(key, &image.parse().unwrap()), expected, "{key} {image}");
        }
    }

    #[test]
    fn specific_entries_come_first_and_equal_ones_keep_their_order() {
        let first = json!({"https://*.example/v1/": {"Username": "u", "Password": "any"},
            "r.example": {"auth": "dTph\nOmI=", "password": "overridden"}, "r.example/team/app": {}});
        let second = json!({"r.example": {"auth": "dTpjZA"}, "r.example/team": {"username": "u", "password": "team"}});
        let found = lookup([(1, first), (2, second), (3, json!([]))], &"r.example/team/app".parse().unwrap());
        let found: Vec<_> = found.iter().map(|(source, login)| (*source, login.password.as_str())).collect();
        assert_eq!(found, [(2, "team"), (1, "a:b"), (2, "cd"), (1, "any")]);
    }
}
