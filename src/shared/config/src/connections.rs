//! `connections`: draining, connection age and concurrency limits.

use serde::{Deserialize, Serialize};

/// How long clients' connections last.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ConnectionsConfig {
    /// At a graceful stop `/readyz` fails for this long, in milliseconds,
    /// while everything is served as before: longer than a load balancer needs
    /// to notice.
    pub drain_delay_ms: u64,
    /// After that, requests that are under way have this long to finish.
    pub drain_timeout_ms: u64,
    /// Chance that the connection of a request is told to go after the answer,
    /// so that clients spread again over masters that have come back.
    pub goaway_chance: f64,
    /// A connection is told to go after this long at most, however little is
    /// asked on it; 0 is no limit.
    pub max_age_minutes: u64,
    /// Seats that the priority levels of this master share out: requests that are
    /// worked on at once.
    pub max_requests_in_flight: usize,
}

impl Default for ConnectionsConfig {
    fn default() -> Self {
        Self {
            drain_delay_ms: 3_000,
            drain_timeout_ms: 10_000,
            goaway_chance: 0.001,
            max_age_minutes: 30,
            max_requests_in_flight: 1_024,
        }
    }
}
