//! Parsers of the arguments of `barque cluster access grant`.

use barque_api::names;
use barque_pki::FRONT_PROXY;

use crate::cmd::cluster::ttl;

/// The longest common name (RFC 5280, `ub-common-name`).
const MAX_NAME_BYTES: usize = 64;
/// The shortest lifetime that a CertificateSigningRequest may ask for.
const MIN_TTL_MINUTES: u64 = 10;
/// The longest lifetime that the signer gives; it would shorten a longer one silently.
const MAX_TTL_MINUTES: u64 = 365 * 24 * 60;

/// A user name that is not reserved, and is safe as a file name.
pub fn user(text: &str) -> Result<String, &'static str> {
    let lower = text.to_ascii_lowercase();
    if lower == FRONT_PROXY || ["system:", "barque:", "barque-"].iter().any(|prefix| lower.starts_with(prefix)) {
        return Err("this name is reserved for the cluster's own identities");
    }
    let is_valid = text.len() <= MAX_NAME_BYTES
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|next| next.is_ascii_alphanumeric() || "._-+@".contains(next));
    if is_valid {
        Ok(text.to_owned())
    } else {
        Err("expected up to 64 ASCII letters, digits and ._-+@, starting with a letter or digit")
    }
}

/// A namespace's name.
pub fn namespace(text: &str) -> Result<String, String> {
    match names::dns_label(text).into_iter().next() {
        Some(problem) => Err(problem),
        None => Ok(text.to_owned()),
    }
}

/// A certificate's lifetime, in seconds.
pub fn ttl_seconds(text: &str) -> Result<u64, &'static str> {
    ttl::minutes(text)
        .filter(|minutes| (MIN_TTL_MINUTES..=MAX_TTL_MINUTES).contains(minutes))
        .map(|minutes| minutes * 60)
        .ok_or("expected whole minutes from 10m to 365d, such as 8h or 30d")
}

/// The value of `--role`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoleName {
    /// `Role` or `ClusterRole`, if the user said which.
    pub kind: Option<&'static str>,
    pub name: String,
}

/// `NAME`, `role/NAME` or `clusterrole/NAME`.
pub fn role(text: &str) -> Result<RoleName, &'static str> {
    let (kind, name) = match text.split_once('/') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("role") => (Some("Role"), name),
        Some((kind, name)) if kind.eq_ignore_ascii_case("clusterrole") => (Some("ClusterRole"), name),
        _ => (None, text),
    };
    if name.is_empty() || !names::path_segment(name).is_empty() {
        return Err("expected NAME, role/NAME or clusterrole/NAME");
    }
    Ok(RoleName { kind, name: name.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_and_unsafe_names_are_refused() {
        for name in ["alice", "Alice.B+ci@example.com", "system"] {
            assert_eq!(user(name).as_deref(), Ok(name));
        }
        for name in ["system:node:n", "System:admin", "barque:master:1", "barque-admin", "front-proxy-client"] {
            assert!(user(name).unwrap_err().contains("reserved"), "{name}");
        }
        for name in ["", "../a", ".a", "a/b", "a b", "a\n", "oidc:a", "a,O=b", "a".repeat(65).as_str()] {
            assert!(user(name).is_err(), "{name}");
        }
    }

    #[test]
    fn lifetimes_are_those_that_the_signer_gives() {
        assert_eq!(["10m", "365d"].map(ttl_seconds), [Ok(600), Ok(31_536_000)]);
        for text in ["9m", "366d", "30", "-1h"] {
            assert!(ttl_seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_role_may_name_its_kind() {
        assert_eq!(role("system:x"), Ok(RoleName { kind: None, name: "system:x".to_owned() }));
        assert_eq!(role("role/a"), Ok(RoleName { kind: Some("Role"), name: "a".to_owned() }));
        for text in ["", "..", "role/", "pod/a", "clusterrole/a/b"] {
            assert!(role(text).is_err(), "{text}");
        }
    }
}
