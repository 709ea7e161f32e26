//! The options of a group that configuration files and backups name.

use std::time::Duration;

use barque_model::member::MemberRole;
use barque_store::MasterId;
use serde::{Deserialize, Serialize};

/// A master as others reach it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Member {
    /// Its id.
    pub id: MasterId,
    /// Its name.
    pub name: String,
    /// `host:port` of its peer service.
    pub address: String,
    /// Failure zone, "" for none.
    pub zone: String,
    /// Where clients reach it, "" if unknown.
    pub url: String,
    /// What it shall be in the group.
    pub role: MemberRole,
}

/// Where leadership shall be. A leader hands over by itself when a rule has
/// held for a while and somebody is clearly better off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// Zones in which the leader shall stand, the best first.
    pub preferred_zones: Vec<String>,
    /// A leader whose syncs take longer on average is slow.
    pub slow_disk: Duration,
    /// A leader whose round trips to its voters take longer is half cut.
    pub slow_peers: Duration,
    /// How long a reason must hold.
    pub settle: Duration,
    /// After a change of leader nothing is done for that long.
    pub pause: Duration,
}

impl Default for Placement {
    fn default() -> Self {
        Self {
            preferred_zones: Vec::new(),
            slow_disk: Duration::from_secs(1),
            slow_peers: Duration::from_secs(1),
            settle: Duration::from_secs(3),
            pause: Duration::from_secs(10),
        }
    }
}
