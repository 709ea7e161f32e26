//! `defaults`: which generation of default settings a cluster uses. It is recorded
//! when the cluster is created, so that an upgrade does not change its behaviour.

use serde::{Deserialize, Serialize};

/// The generations that a file can name. [`GENERATIONS`](crate::generations::GENERATIONS) says what each turns on,
/// and has the later ones. An option that is set overrides its default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub enum Defaults {
    /// That of a configuration which names none.
    #[default]
    V1 = 1,
    /// Generation 2.
    V2 = 2,
    /// Generation 3.
    V3 = 3,
    /// Generation 4.
    V4 = 4,
}

impl Defaults {
    /// What the files of new clusters get.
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
