//! What the leader tells nodes about the network. The records are derived from API
//! objects, travel in a node's assignment as JSON and are kept in its state file.
//! Agents that do not know them ignore them, and unknown fields are ignored too.

use std::collections::BTreeSet;
use std::net::IpAddr;

use barque_model::k8s_openapi::api::core::v1::Node;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::addresses::NodeAddresses;

// A condition's message is a stored format.
const KEYS_PREFIX: &str = "keys: ";

/// Resource name of the one [`Settings`](barque_model::pod_network::Settings) record.
pub const SETTINGS: &str = "network.barque.io/settings";
/// Resource name of records that each hold a list of [`Peer`]s.
pub const PEERS: &str = "network.barque.io/peers";
/// Resource name of an empty record, which is there while the option `ports.allAddresses` is on.
pub const ALL_ADDRESSES: &str = "network.barque.io/all-addresses";
/// Resource name of [`Policy`] records.
pub const POLICIES: &str = "network.barque.io/policies";

/// The node condition by which an agent reports on its network.
pub const CONDITION: &str = "NetworkUnavailable";
/// Its reason when everything is set up, but no other node answers.
pub const BLOCKED: &str = "TunnelBlocked";
/// Its reason when the Pod network is set up, but the machine has a [`Problem`](crate::host::Problem).
pub const HOST_PROBLEM: &str = "HostNetworkProblem";

/// The node condition by which an agent reports on encryption, and publishes its
/// public keys: see [`encryption_message`].
pub const ENCRYPTION: &str = "PodTrafficUnencrypted";
/// Its reason when the node neither sends nor accepts Pod traffic in clear text.
pub const ENCRYPTED: &str = "Encrypted";
/// Its reason while traffic with some peers is still in clear text.
pub const SWITCHING: &str = "Switching";

/// A WireGuard public key: 32 bytes in base64. Safe within the input of `wg`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct PublicKey(String);

/// Text that is not a [`PublicKey`]. It is not quoted, since it may be a mangled private key.
#[derive(Debug, thiserror::Error)]
#[error("not a WireGuard key: expected 32 bytes in base64")]
pub struct InvalidKey;

impl TryFrom<String> for PublicKey {
    type Error = InvalidKey;

    fn try_from(text: String) -> Result<Self, InvalidKey> {
        let [digits @ .., last, b'='] = text.as_bytes() else { return Err(InvalidKey) };
        // `wg` refuses a whole configuration if the two spare bits of one key are not zero.
        let is_valid = digits.len() == 42
            && digits.iter().all(|it| it.is_ascii_alphanumeric() || b"+/".contains(it))
            && b"AEIMQUYcgkosw048".contains(last);
        if is_valid { Ok(Self(text)) } else { Err(InvalidKey) }
    }
}

impl std::fmt::Display for PublicKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The message of [`ENCRYPTION`]. It is stored, and [`Peer::of`] reads the keys from
/// it, so its form must not change.
pub fn encryption_message(keys: Option<&[PublicKey; 2]>, detail: &str) -> String {
    match keys {
        Some([first, second]) => format!("{KEYS_PREFIX}{first} {second}; {detail}"),
        None => format!("{KEYS_PREFIX}none; {detail}"),
    }
}

fn keys_in(message: &str) -> Option<[PublicKey; 2]> {
    let (keys, _) = message.strip_prefix(KEYS_PREFIX)?.split_once(';')?;
    let (first, second) = keys.split_once(' ')?;
    let key = |text: &str| PublicKey::try_from(text.to_owned()).ok();
    Some([key(first)?, key(second)?])
}

/// A node, as other nodes need to know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    /// Its name.
    pub name: String,
    /// Its `InternalIP`.
    pub address: IpAddr,
    /// Its Pod ranges.
    pub pod_cidrs: Vec<IpNet>,
    /// Whether it can be expected to answer probes. Routes do not depend on this.
    pub state: PeerState,
    /// Its `ExternalIP`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<IpAddr>,
    /// Whether it can only open connections.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dial_out: bool,
    /// The public keys of its two WireGuard devices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<[PublicKey; 2]>,
    /// Whether its credentials are revoked. It then has no keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revoked: bool,
}

/// What a node reports about its network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PeerState {
    /// It works.
    Up,
    /// It is set up, but reaches no other node.
    Blocked,
    /// The node is not ready, or its network is not set up.
    #[serde(other)]
    Down,
}

impl Peer {
    /// `None` for a node without a range, or whose agent does not report on its
    /// network: simulated nodes and agents from before the Pod network.
    pub fn of(node: &Node) -> Option<Self> {
        let status = node.status.as_ref()?;
        let condition = |kind: &str| status.conditions.iter().flatten().find(|it| it.type_ == kind);
        let network = condition(CONDITION)?;
        let state = match condition("Ready").is_some_and(|ready| ready.status == "True") {
            true if network.status == "False" => PeerState::Up,
            true if network.reason.as_deref() == Some(BLOCKED) => PeerState::Blocked,
            _ => PeerState::Down,
        };
        let NodeAddresses { internal: address, external, dial_out } = NodeAddresses::of(node)?;
        let keys = condition(ENCRYPTION).and_then(|it| keys_in(it.message.as_deref()?));
        let pod_cidrs = node.spec.as_ref()?.pod_cidrs.as_ref()?.iter().filter_map(|it| cidr(it)).collect();
        Some(Self {
            name: node.metadata.name.clone()?,
            address,
            pod_cidrs,
            state,
            external,
            dial_out,
            keys,
            revoked: false,
        })
    }
}

/// A transport protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// From a `protocol` field of the API, which defaults to TCP.
    pub fn parse(field: Option<&str>) -> Option<Self> {
        match field.unwrap_or("TCP") {
            "TCP" => Some(Self::Tcp),
            "UDP" => Some(Self::Udp),
            "SCTP" => Some(Self::Sctp),
            _ => None,
        }
    }
}

impl std::fmt::Display for Protocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        })
    }
}

/// A NetworkPolicy whose peers are resolved to addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Policy {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The label selector of the Pods that it isolates. Nodes evaluate it, so that
    /// it applies before a Pod's address is known to the leader.
    pub pod_selector: Value,
    /// Allowed incoming traffic; `None` if the policy does not isolate for ingress.
    pub ingress: Option<Vec<Rule>>,
    /// Allowed outgoing traffic; `None` if the policy does not isolate for egress.
    pub egress: Option<Vec<Rule>>,
}

/// Traffic is allowed when both its peer and its destination port match.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Rule {
    /// Every peer matches.
    pub any_peer: bool,
    /// Addresses of the selected Pods.
    pub pods: BTreeSet<IpAddr>,
    /// The `ipBlock`s.
    pub blocks: Vec<Block>,
    /// The selectors match the cluster's DNS server.
    pub dns: bool,
    /// Every port and protocol matches.
    pub any_port: bool,
    /// Inclusive port ranges.
    pub ports: Vec<(Protocol, u16, u16)>,
    /// Named ports.
    pub named_ports: Vec<(Protocol, String)>,
    /// For egress: what the named ports are at the peers.
    pub named_targets: BTreeSet<(IpAddr, Protocol, u16)>,
}

/// An `ipBlock`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The range.
    pub cidr: IpNet,
    /// Parts of it that do not match.
    pub except: Vec<IpNet>,
}

impl Block {
    /// Whether an address matches.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.cidr.contains(&address) && !self.except.iter().any(|except| except.contains(&address))
    }
}

/// Parses a range of the API, which tolerates padding, leading zeros and host bits in some fields.
pub fn cidr(text: &str) -> Option<IpNet> {
    barque_model::networks::parse_stored(text.trim()).ok().map(|range| range.trunc())
}

/// A digest that is the same in every version, for names and record versions.
pub fn digest(content: &[u8]) -> u128 {
    Sha256::digest(content).iter().take(16).fold(0, |sum, byte| sum << 8 | u128::from(*byte))
}

#[cfg(test)]
mod tests {
    use barque_model::pod_network::Settings;
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_survive_the_message_and_nothing_else_passes_for_one() {
        let key = |start: &str, end: &str| PublicKey::try_from(format!("{}{end}", start.repeat(42)));
        let keys = [key("+", "A=").unwrap(), key("z", "8=").unwrap()];
        assert_eq!(keys_in(&encryption_message(Some(&keys), "a; b")), Some(keys));
        assert_eq!(keys_in(&encryption_message(None, "wg is missing; install it")), None);
        for (start, end) in [("A", "B="), ("A", "AA"), ("A", "="), ("A", "A=\n"), ("\n", "A="), ("", "")] {
            assert!(key(start, end).is_err(), "{start:?} {end:?}");
        }
    }

    #[test]
    fn records_are_unchanged_without_external_addresses_and_encryption() {
        let stored = json!({"name": "a", "address": "10.0.0.1", "podCidrs": ["10.244.0.0/24"], "state": "up"});
        assert_eq!(json!(serde_json::from_value::<Peer>(stored.clone()).unwrap()), stored);
        assert!(json!(Settings::default()).get("wireguard").is_none());
    }
}
