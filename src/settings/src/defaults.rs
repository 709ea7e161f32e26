//! `defaults`: which generation of default settings a cluster uses. It is recorded
//! when the cluster is created, so that an upgrade does not change its behaviour.

use serde::{Deserialize, Serialize};

/// A generation of default settings. An option that is set overrides it. There will be no further
/// one: later defaults are in `barque_config::Extensions::for_new_cluster`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub enum Defaults {
    /// That of a configuration which names none.
    #[default]
    V1 = 1,
    /// Adds fast failover, LoadBalancer Services and the ingress controller.
    V2 = 2,
    /// Adds the cleanup finalizer of LoadBalancer Services. Versions that would never
    /// remove it refuse this generation. The class `node-local` enforces sizes. Masters take
    /// scheduled backups, under a recovery key. Traefik avoids dead nodes and allows long uploads.
    V3 = 3,
    /// A `ReadWriteOnce` claim is used on one node at a time, whatever its volume.
    V4 = 4,
}

impl Defaults {
    /// What new clusters get.
    pub const LATEST: Self = Self::V4;

    /// Whether a file may leave it out.
    pub fn is_implied(&self) -> bool {
        *self == Self::default()
    }
}

impl From<Defaults> for u8 {
    fn from(defaults: Defaults) -> Self {
        defaults as Self
    }
}

impl TryFrom<u8> for Defaults {
    type Error = String;

    fn try_from(number: u8) -> Result<Self, String> {
        match number {
            1 => Ok(Self::V1),
            2 => Ok(Self::V2),
            3 => Ok(Self::V3),
            4 => Ok(Self::V4),
            _ => Err(format!("defaults must be 1, 2, 3 or 4, not {number}")),
        }
    }
}
