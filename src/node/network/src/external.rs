//! The agent's option `externalTraffic`: which clients outside the cluster may use
//! a node's node ports, load balancer addresses, external IPs and host ports.
//!
//! Its values end up in nftables rules, so they exist only in parsed form.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::records::cidr;

/// The kernel's `IFNAMSIZ`, without the terminating zero.
const MAX_INTERFACE_NAME: usize = 15;

/// A client must match both lists. An empty list matches every client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ExternalTraffic {
    /// The interfaces on which connections may arrive.
    pub interfaces: Vec<InterfacePattern>,
    /// The addresses from which they may come.
    pub sources: Vec<SourceRange>,
}

impl ExternalTraffic {
    /// Whether any client is excluded.
    pub fn is_limited(&self) -> bool {
        !self.interfaces.is_empty() || !self.sources.is_empty()
    }
}

/// Why a value of [`ExternalTraffic`] is refused.
#[derive(Debug, thiserror::Error)]
pub enum InvalidValue {
    /// Not an [`InterfacePattern`].
    #[error(
        "{0:?} is not an interface name: use at most 15 letters, digits, `-`, `_` and `.`, as in eth1; \
         a final `*` matches any rest"
    )]
    Interface(String),
    /// Not a [`SourceRange`].
    #[error("{0:?} is not an IP address or a CIDR such as 10.0.0.0/8")]
    Source(String),
}

/// An interface's name, or a prefix of it followed by `*`. Safe within an nftables string.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct InterfacePattern(String);

impl InterfacePattern {
    pub(crate) fn matches(&self, name: &str) -> bool {
        self.0.strip_suffix('*').map_or(name == self.0, |prefix| name.starts_with(prefix))
    }
}

impl TryFrom<String> for InterfacePattern {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        let name = text.strip_suffix('*').unwrap_or(&text);
        let is_safe = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        if is_safe && !name.is_empty() && text.len() <= MAX_INTERFACE_NAME {
            Ok(Self(text))
        } else {
            Err(InvalidValue::Interface(text))
        }
    }
}

impl fmt::Display for InterfacePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A CIDR, or a single address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct SourceRange(pub(crate) IpNet);

impl TryFrom<String> for SourceRange {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        let range = cidr(&text).or_else(|| text.trim().parse::<IpAddr>().ok().map(IpNet::from));
        range.map(Self).ok_or(InvalidValue::Source(text))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(document: Value) -> Result<ExternalTraffic, String> {
        serde_json::from_value(document).map_err(|error| error.to_string())
    }

    #[test]
    fn values_are_normalized_and_can_be_written_again() {
        let given = json!({"interfaces": ["eth0.7", "wg*"], "sources": ["10.1.2.3/8", "192.0.2.1", "fd00::/64"]});
        let parsed = parse(given).unwrap();
        assert_eq!(
            json!(parsed),
            json!({"interfaces": ["eth0.7", "wg*"], "sources": ["10.0.0.0/8", "192.0.2.1/32", "fd00::/64"]})
        );
        let matching =
            ["eth0.7", "eth0.70", "wg1", "awg"].map(|name| parsed.interfaces.iter().any(|it| it.matches(name)));
        assert_eq!(matching, [true, false, true, false]);
    }

    #[test]
    fn text_that_could_change_a_rule_is_refused() {
        for name in ["", "*", "e*h", "eth0\" accept", "eth0\n", "a,b", "$x", "eth0:1", "sixteen-letters-"] {
            let error = parse(json!({"interfaces": [name]})).unwrap_err();
            assert!(error.starts_with(&format!("{name:?} is not an interface name")), "{error}");
        }
        for source in ["", "10.0.0.0/33", "example.com", "10.0.0.0/8 accept", "10.0.0.1-10.0.0.9"] {
            let error = parse(json!({"sources": [source]})).unwrap_err();
            assert!(error.starts_with(&format!("{source:?} is not an IP address")), "{error}");
        }
    }
}
