//! What is measured on a node, and the amounts it is compared with.

use barque_api::quantity::Quantity;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::eviction::OptionError;

/// An eviction signal. The aliases are for `--set`, whose keys cannot contain dots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Signal {
    /// Bytes of memory.
    #[serde(rename = "memory.available", alias = "memoryAvailable")]
    Memory,
    /// Bytes on the file system of the agent's directory.
    #[serde(rename = "nodefs.available", alias = "nodefsAvailable")]
    NodeFs,
    /// Inodes there.
    #[serde(rename = "nodefs.inodesFree", alias = "nodefsInodesFree")]
    NodeFsInodes,
    /// Bytes on the engine's file system.
    #[serde(rename = "imagefs.available", alias = "imagefsAvailable")]
    ImageFs,
    /// Inodes there.
    #[serde(rename = "imagefs.inodesFree", alias = "imagefsInodesFree")]
    ImageFsInodes,
    /// Process ids.
    #[serde(rename = "pid.available", alias = "pidAvailable")]
    Pids,
}

impl Signal {
    /// The kubelet's name for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory.available",
            Self::NodeFs => "nodefs.available",
            Self::NodeFsInodes => "nodefs.inodesFree",
            Self::ImageFs => "imagefs.available",
            Self::ImageFsInodes => "imagefs.inodesFree",
            Self::Pids => "pid.available",
        }
    }

    /// The resource that it measures.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::NodeFs | Self::ImageFs => "ephemeral-storage",
            Self::NodeFsInodes | Self::ImageFsInodes => "inodes",
            Self::Pids => "pids",
        }
    }

    /// The Node condition that it raises.
    pub fn condition(self) -> Condition {
        match self {
            Self::Memory => Condition::Memory,
            Self::Pids => Condition::Pid,
            _ => Condition::Disk,
        }
    }

    /// Whether it is measured in bytes.
    pub fn is_bytes(self) -> bool {
        matches!(self, Self::Memory | Self::NodeFs | Self::ImageFs)
    }

    pub(crate) fn format(self, amount: u64) -> String {
        if self.is_bytes() { Quantity::from_bytes(amount as i64).to_string() } else { amount.to_string() }
    }
}

/// A pressure condition of a Node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// `MemoryPressure`
    Memory,
    /// `DiskPressure`
    Disk,
    /// `PIDPressure`
    Pid,
}

impl Condition {
    /// Its `type`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "MemoryPressure",
            Self::Disk => "DiskPressure",
            Self::Pid => "PIDPressure",
        }
    }
}

/// One measurement. A signal may have several, as the engine may use several disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observation {
    /// What was measured.
    pub signal: Signal,
    /// What is left.
    pub available: u64,
    /// The total; 0 where there is none, as for inodes on btrfs.
    pub capacity: u64,
}

/// A quantity (`100Mi`) or a share of the capacity (`10%`).
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "String")]
pub enum Amount {
    /// Bytes, inodes or process ids.
    Absolute(u64),
    /// From 0 to 100.
    Percent(f64),
}

impl Amount {
    /// The amount in the signal's unit.
    pub fn of(self, capacity: u64) -> u64 {
        match self {
            Self::Absolute(amount) => amount,
            Self::Percent(percent) => (capacity as f64 * percent / 100.0) as u64,
        }
    }
}

impl TryFrom<Value> for Amount {
    type Error = OptionError;

    fn try_from(value: Value) -> Result<Self, OptionError> {
        let amount = match value.as_str().and_then(|text| text.strip_suffix('%')) {
            Some(text) => text.parse::<f64>().ok().filter(|share| (0.0..=100.0).contains(share)).map(Self::Percent),
            None if value.is_null() => None,
            None => Quantity::from_json(&value).ok().and_then(|it| u64::try_from(it.value()).ok()).map(Self::Absolute),
        };
        amount.ok_or_else(|| OptionError::Amount(value.to_string()))
    }
}

impl From<Amount> for String {
    fn from(amount: Amount) -> Self {
        match amount {
            Amount::Absolute(amount) => amount.to_string(),
            Amount::Percent(percent) => format!("{percent}%"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn amounts_are_quantities_or_percentages() {
        for (value, expected) in [(json!("1Ki"), 1024), (json!(7), 7), (json!("7.5%"), 75), (json!("0%"), 0)] {
            let amount = Amount::try_from(value).unwrap();
            assert_eq!(amount.of(1000), expected);
            assert_eq!(Amount::try_from(json!(amount)), Ok(amount));
        }
        for value in json!(["-1", "101%", "-1%", "NaN%", "%", "<10%", "10MB", null, true]).as_array().unwrap() {
            assert!(Amount::try_from(value.clone()).is_err(), "{value}");
        }
    }
}
