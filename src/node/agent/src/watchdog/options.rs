//! The section `fencing` of an agent's options.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

const LEASE_SECONDS: RangeInclusive<u32> = 5..=3600;
const TIMEOUT_SECONDS: RangeInclusive<u32> = 1..=600;

/// How a node fences the Pods that opt in to automatic failover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct FencingOptions {
    /// What resets the machine if the agent cannot stop those Pods.
    pub watchdog: Watchdog,
    /// How long they may run after the last renewal of the lease.
    pub lease_seconds: u32,
    /// The timeout of a device that someone else configures. When absent, the agent sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watchdog_timeout_seconds: Option<u32>,
}

impl Default for FencingOptions {
    fn default() -> Self {
        Self { watchdog: Watchdog::Softdog, lease_seconds: 10, watchdog_timeout_seconds: None }
    }
}

impl FencingOptions {
    /// [`Self::lease_seconds`].
    pub fn lease(&self) -> Duration {
        Duration::from_secs(self.lease_seconds.into())
    }

    /// Fails with the name of an option that is out of range, and the problem.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        let ranges = [
            ("fencing.leaseSeconds", Some(self.lease_seconds), LEASE_SECONDS),
            ("fencing.watchdogTimeoutSeconds", self.watchdog_timeout_seconds, TIMEOUT_SECONDS),
        ];
        for (option, value, range) in ranges {
            if value.is_some_and(|value| !range.contains(&value)) {
                return Err((option, format!("must be between {} and {}", range.start(), range.end())));
            }
        }
        Ok(())
    }
}

/// The choice of a watchdog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Watchdog {
    /// The kernel's software watchdog, loaded on demand.
    Softdog,
    /// None: the node's Pods are never released by time.
    Off,
    /// A device, by its absolute path.
    Path(PathBuf),
}

impl TryFrom<String> for Watchdog {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.as_str() {
            "softdog" => Ok(Self::Softdog),
            "off" => Ok(Self::Off),
            path if path.starts_with('/') => Ok(Self::Path(path.into())),
            _ => Err("must be softdog, off, or the absolute path of a device"),
        }
    }
}

impl From<Watchdog> for String {
    fn from(watchdog: Watchdog) -> Self {
        match watchdog {
            Watchdog::Softdog => "softdog".to_owned(),
            Watchdog::Off => "off".to_owned(),
            Watchdog::Path(path) => path.to_string_lossy().into_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn options_round_trip_and_bad_ones_are_refused() {
        let parse = serde_json::from_value::<FencingOptions>;
        for watchdog in ["softdog", "off", "/dev/watchdog1"] {
            let document = json!({"watchdog": watchdog, "leaseSeconds": 5});
            let options = parse(document.clone()).unwrap();
            assert_eq!((options.check(), serde_json::to_value(&options).unwrap()), (Ok(()), document));
        }
        assert!(parse(json!({"watchdog": "watchdog1"})).is_err());
        for (option, value) in [("leaseSeconds", 4), ("watchdogTimeoutSeconds", 0)] {
            assert!(parse(json!({option: value})).unwrap().check().unwrap_err().0.ends_with(option));
        }
    }
}
