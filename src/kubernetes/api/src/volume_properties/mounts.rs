//! What a node reports of the volumes that it has mounted for Pods.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

use crate::rbd::SECRET_MONITORS;

/// One volume of one Pod. It is reported only if it was mounted with a Secret, or is stalled.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MountReport {
    /// The Pod's UID.
    pub pod: String,
    /// The Secret's namespace and name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<(String, String)>,
    /// The [fingerprint](credential_fingerprint) of what the kernel was given, and uses whenever it reconnects.
    /// `None` if an agent of 0.4.0 or earlier has mounted the volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credential: Option<String>,
    /// Its reads or writes hang, or its file system has stopped taking writes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stalled: bool,
}

/// Identifies the credential in a Secret's `data`. The Secret's UID is the salt, so that whoever may read only Nodes
/// cannot test guesses of a password. A mapping follows Ceph's monitors by itself, so those do not count.
pub fn credential_fingerprint(uid: &str, data: Option<&Map<String, Value>>) -> String {
    let mut entries: Vec<(&String, &Value)> = data.into_iter().flatten().filter(|it| it.0 != SECRET_MONITORS).collect();
    entries.sort_by_key(|(key, _)| *key);
    let digest = Sha256::digest(serde_json::json!([uid, entries]).to_string());
    crate::hex::encode(&digest[..8])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Nodes store it, and masters of later versions compare it.
    #[test]
    fn a_fingerprint_changes_only_with_the_credential() {
        let of = |uid: &str, data: Value| credential_fingerprint(uid, data.as_object());
        let first = of("u", json!({"user": "a", "key": "k", "monitors": "m"}));
        assert_eq!((first.as_str(), of("u", json!({"key": "k", "user": "a"}))), ("7de805cbbdf512e3", first.clone()));
        assert_ne!(first, of("u", json!({"key": "k", "user": "b"})));
        assert_ne!(first, of("other", json!({"key": "k", "user": "a"})));
    }
}
