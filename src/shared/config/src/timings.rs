//! `timings`: Raft and failure detection timeouts.

use serde::{Deserialize, Serialize};

/// Time limits, in milliseconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TimingsConfig {
    /// Period of the leader's heartbeats to its followers.
    pub heartbeat_ms: u64,
    /// A follower stands for election after silence of at least this long...
    pub election_min_ms: u64,
    /// ... and at most this long, chosen at random each time.
    pub election_max_ms: u64,
    /// A node that is silent for this long is no longer Ready.
    pub node_grace_ms: u64,
    /// Longest time that a write or a linearizable read waits for a quorum.
    pub request_timeout_ms: u64,
}

impl Default for TimingsConfig {
    fn default() -> Self {
        Self {
            heartbeat_ms: 50,
            election_min_ms: 150,
            election_max_ms: 300,
            node_grace_ms: 10_000,
            request_timeout_ms: 30_000,
        }
    }
}
