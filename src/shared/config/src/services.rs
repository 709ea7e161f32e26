//! `services`: cluster IP and node port ranges.

use std::ops::RangeInclusive;

use barque_model::service_range::Block;
use serde::{Deserialize, Serialize};

use crate::error::ConfigError;

/// Addresses that Services get.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ServicesConfig {
    /// Range of cluster IPs, as in `10.96.0.0/16`, or one of each family, as in
    /// `10.96.0.0/16,fd00:96::/108`: the first is of the default family.
    pub cluster_ip_range: String,
    /// Range of node ports, as in `30000-32767`.
    pub node_port_range: String,
}

impl ServicesConfig {
    /// The address at which Pods reach the API: the range's first one.
    pub fn api_address(&self) -> Option<String> {
        Some(self.blocks().ok()?.0.nth(1).to_string())
    }

    /// The range of node ports.
    ///
    /// # Errors
    /// When it cannot be read, or is empty.
    pub fn node_ports(&self) -> Result<RangeInclusive<u16>, ConfigError> {
        let range = &self.node_port_range;
        range
            .split_once('-')
            .and_then(|(from, to)| Some(from.trim().parse().ok()?..=to.trim().parse().ok()?))
            .filter(|ports: &RangeInclusive<u16>| !ports.is_empty() && *ports.start() > 0)
            .ok_or_else(|| ConfigError::Option {
                option: "services.nodePortRange",
                problem: format!("{range:?} is not a range such as 30000-32767"),
            })
    }

    /// The ranges of cluster IPs.
    ///
    /// # Errors
    /// When one cannot be read, or there are others than one of each family.
    pub fn blocks(&self) -> Result<(Block, Option<Block>), ConfigError> {
        let problem = |problem: String| ConfigError::Option { option: "services.clusterIpRange", problem };
        let ranges = self.cluster_ip_range.split(',').map(|range| range.trim().parse::<Block>());
        let ranges = ranges.collect::<Result<Vec<_>, _>>().map_err(|error| problem(error.to_string()))?;
        match ranges.as_slice() {
            [only] => Ok((*only, None)),
            [first, second] if first.family() != second.family() => Ok((*first, Some(*second))),
            _ => Err(problem("must be one range, or one of each family".to_owned())),
        }
    }
}

impl Default for ServicesConfig {
    fn default() -> Self {
        Self { cluster_ip_range: "10.96.0.0/16".to_owned(), node_port_range: "30000-32767".to_owned() }
    }
}
