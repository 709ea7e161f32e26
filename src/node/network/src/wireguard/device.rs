//! A device's configuration, in the output and input formats of `wg`. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use ipnet::IpNet;

use super::state::Key;
use crate::records::PublicKey;

/// Keeps NAT mappings open, and makes even an idle slot shake hands.
const KEEPALIVE_SECONDS: u32 = 25;

/// A peer's entry on a device.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entry {
    /// What is sent to it, and accepted from it.
    pub ranges: BTreeSet<IpNet>,
    /// In a wanted entry, `None` keeps the address that WireGuard has learnt.
    pub endpoint: Option<SocketAddr>,
}

/// What a device has. The default is one that is missing, or has another key or port.
#[derive(Debug, Clone, Default)]
pub struct Device {
    pub is_ours: bool,
    /// With the last handshake in Unix seconds, or 0.
    pub peers: BTreeMap<PublicKey, (Entry, i64)>,
}

/// A change of a device.
#[derive(PartialEq, Eq)]
pub enum Update {
    /// A whole configuration, with the private key. It ends all sessions.
    Replace(String),
    /// Leaves the other peers alone.
    Amend { removed: Vec<PublicKey>, config: String },
}

impl fmt::Debug for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replace(_) => f.write_str("Replace(..)"),
            Self::Amend { removed, config } => write!(f, "Amend({removed:?}, {config:?})"),
        }
    }
}

impl Device {
    /// Reads `wg show DEVICE dump`, for a device that should have this key and port.
    pub fn parse(dump: &str, key: &PublicKey, port: u16) -> Self {
        let mut lines = dump.lines().map(|line| line.split('\t').collect::<Vec<_>>());
        let head = lines.next().unwrap_or_default();
        if !matches!(head[..], [_, public, listen, ..] if public == key.to_string() && listen == port.to_string()) {
            return Self::default();
        }
        let peers = lines.filter_map(|fields| {
            let [key, _, endpoint, ranges, handshake, ..] = fields[..] else { return None };
            let ranges = ranges.split(',').filter_map(|range| range.parse().ok()).collect();
            let entry = Entry { ranges, endpoint: endpoint.parse().ok() };
            Some((PublicKey::try_from(key.to_owned()).ok()?, (entry, handshake.parse::<i64>().ok()?)))
        });
        Self { is_ours: true, peers: peers.collect() }
    }

    /// The least change that gives the device these peers.
    pub fn update(&self, key: &Key, port: u16, wanted: &BTreeMap<PublicKey, Entry>) -> Update {
        let mut config = String::new();
        for (public, Entry { ranges, endpoint }) in wanted {
            let found = self.peers.get(public).map(|(entry, _)| entry);
            if found.is_some_and(|it| it.ranges == *ranges && (endpoint.is_none() || it.endpoint == *endpoint)) {
                continue;
            }
            let ranges = ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            config.push_str(&format!(
                "[Peer]\nPublicKey={public}\nAllowedIPs={ranges}\nPersistentKeepalive={KEEPALIVE_SECONDS}\n"
            ));
            config.extend(endpoint.map(|endpoint| format!("Endpoint={endpoint}\n")));
        }
        if self.is_ours {
            let removed = self.peers.keys().filter(|public| !wanted.contains_key(*public)).cloned().collect();
            Update::Amend { removed, config }
        } else {
            Update::Replace(format!("[Interface]\nPrivateKey={}\nListenPort={port}\n{config}", key.private))
        }
    }
}
