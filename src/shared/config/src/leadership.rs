//! `leadership`: where the leader should run.

use barque_raft_model::options::Placement;
use serde::{Deserialize, Serialize};

/// Where leadership shall be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LeadershipConfig {
    /// Zones in which the leader shall stand, the best first; empty: anywhere.
    pub preferred_zones: Vec<String>,
    /// A leader whose synced writes take longer on average hands over to one
    /// that is clearly faster.
    pub slow_disk_ms: u64,
    /// The same for its round trips to a majority.
    pub slow_peers_ms: u64,
    /// How long a reason must hold.
    pub settle_ms: u64,
    /// Nothing is done for that long after a change of leader.
    pub pause_ms: u64,
}

impl Default for LeadershipConfig {
    fn default() -> Self {
        let rules = Placement::default();
        let millis = |duration: std::time::Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self {
            preferred_zones: rules.preferred_zones,
            slow_disk_ms: millis(rules.slow_disk),
            slow_peers_ms: millis(rules.slow_peers),
            settle_ms: millis(rules.settle),
            pause_ms: millis(rules.pause),
        }
    }
}

impl LeadershipConfig {
    /// The rules that follow.
    #[must_use]
    pub fn placement(&self) -> Placement {
        let millis = std::time::Duration::from_millis;
        Placement {
            preferred_zones: self.preferred_zones.clone(),
            slow_disk: millis(self.slow_disk_ms),
            slow_peers: millis(self.slow_peers_ms),
            settle: millis(self.settle_ms),
            pause: millis(self.pause_ms),
        }
    }
}
