//! The names and ports that are the cluster's own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// See the module. The store does not have them.
#[derive(Debug, Clone, Default)]
pub struct Reserved {
    /// Who uses each port of the machines, by protocol in capitals and number.
    pub ports: BTreeMap<(String, u16), String>,
    /// Those of the masters, and their virtual IP.
    pub addresses: BTreeSet<IpAddr>,
    /// The range of node ports.
    pub node_ports: Option<RangeInclusive<u16>>,
    /// The API's published name, and the apex of the zone that Barque writes to.
    pub names: Vec<String>,
}
