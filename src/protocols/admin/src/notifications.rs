//! The responses of the routes below `/barque/v1/cluster/notifications`, and a master's times without a quorum.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The longest mute: a week.
pub const MAX_MUTE_MINUTES: u64 = 7 * 24 * 60;

/// The mute in force.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Muted {
    /// Its end, RFC 3339; `None` if notifications are not muted.
    pub until: Option<String>,
}

/// One master's attempt to send a test to one receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The master's name.
    pub master: String,
    /// The receiver's name, `heartbeat`, or empty if the master could not be asked.
    pub receiver: String,
    /// `None` if the receiver took it.
    pub error: Option<String>,
}

impl Delivery {
    /// With all fields.
    pub fn new(master: &str, receiver: &str, error: Option<String>) -> Self {
        Self { master: master.to_owned(), receiver: receiver.to_owned(), error }
    }
}

/// The result of a test.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Deliveries {
    /// By master and receiver.
    pub deliveries: Vec<Delivery>,
}

/// A time in which a master was off or reached no quorum. It is given in ages, so clocks need not agree.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Gap {
    /// `None` if the master never had a quorum before.
    pub began_ago_ms: Option<u64>,
    /// Zero while it lasts.
    pub ended_ago_ms: u64,
    /// The store's revision at its end.
    pub revision: Option<u64>,
    /// The receivers that the master has told, and will tell of the end.
    pub notified: BTreeSet<String>,
}
