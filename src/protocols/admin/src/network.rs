//! The response of `/barque/v1/cluster/network`.

use std::collections::BTreeMap;

use barque_config::PodNetworkBackend;
use serde::{Deserialize, Serialize};

/// The state of the Pod network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NetworkStatus {
    /// The backend, as the responding master is configured.
    pub backend: PodNetworkBackend,
    /// The Pod ranges.
    pub cluster_cidrs: Vec<String>,
    /// With a backend: the number of Pods outside their node's `podCIDR`, for
    /// each node that still has some.
    pub unmigrated_pods: BTreeMap<String, usize>,
    /// Faults, each with its remedy.
    pub problems: Vec<String>,
}

/// The first few items and the number of the rest, for a one-line message.
pub fn abridged(items: impl IntoIterator<Item = String>) -> String {
    const MAX_LISTED: usize = 5;
    let mut items = items.into_iter();
    let listed = items.by_ref().take(MAX_LISTED).collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => listed,
        rest => format!("{listed} and {rest} more"),
    }
}
