//! `upgrades`: whether `barque cluster upgrade` may act on this machine. It lets cluster
//! administrators run a binary as the service's user, so only the machine's own file says it.

use serde::{Deserialize, Serialize};

/// Upgrades through the API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct UpgradesConfig {
    /// Whether this service may be restarted, and its binary replaced.
    pub enabled: bool,
}

impl UpgradesConfig {
    /// Whether a file may leave it out.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
