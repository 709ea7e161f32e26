//! Decides whether a master's Service or Pod range contradicts the cluster's.
//!
//! The cluster's ranges are those from which its first addresses came. A master is at fault
//! only if another one agrees with all of them. So some master always serves, ranges may
//! grow or gain a family one master at a time, and all masters together may renumber.

use std::net::IpAddr;

use barque_api::networks::Network;
use barque_config::ServerConfig;
use barque_store::Snapshot;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const SERVICES: &str = "services.clusterIpRange";
const PODS: &str = "podNetworks.clusterCidrs";

/// The ranges from which a master allocates, as CIDRs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ranges {
    services: Vec<String>,
    pods: Vec<String>,
}

/// An address that the cluster has allocated.
pub struct Anchor {
    option: &'static str,
    owner: String,
    address: IpAddr,
}

impl Ranges {
    pub fn of(config: &ServerConfig) -> Self {
        let services = config.services.cluster_ip_range.split(',').map(|range| range.trim().to_owned()).collect();
        Self { services, pods: config.pod_networks.cluster_cidrs.clone() }
    }

    fn named(&self, option: &str) -> &[String] {
        if option == SERVICES { &self.services } else { &self.pods }
    }

    /// `None` without a range of the address's family.
    fn contains(&self, anchor: &Anchor) -> Option<bool> {
        let mut ranges = self.named(anchor.option).iter().filter_map(|range| range.parse::<Network>().ok());
        ranges.find(|range| range.is_ipv4() == anchor.address.is_ipv4()).map(|range| range.contains(anchor.address))
    }
}

/// The address of the Service `kubernetes`, and the start of the oldest node's Pod range.
pub fn anchors(snapshot: &Snapshot) -> Vec<Anchor> {
    let service = snapshot.find("services", "default", "kubernetes").and_then(|record| {
        let address = record.object().get(&["spec", "clusterIP"])?.as_str()?.parse::<IpAddr>().ok()?;
        Some(Anchor { option: SERVICES, owner: "the Service kubernetes".to_owned(), address })
    });
    let nodes = snapshot.list("nodes", None).filter_map(|record| {
        let node = record.object_once();
        let address = node.get(&["spec", "podCIDR"])?.as_str()?.parse::<Network>().ok()?.nth(0);
        let created = node.get(&["metadata", "creationTimestamp"]).and_then(Value::as_str).map(str::to_owned);
        Some((created, node.name().to_owned(), address))
    });
    let node = nodes.min().map(|(_, name, address)| Anchor { option: PODS, owner: format!("node {name}"), address });
    service.into_iter().chain(node).collect()
}

/// Why a master with these ranges must not serve, given the names and ranges of the others.
pub fn conflict(own: &Ranges, others: &[(String, Ranges)], anchors: &[Anchor]) -> Option<String> {
    anchors.iter().filter(|anchor| own.contains(anchor) == Some(false)).find_map(|anchor| {
        let (name, theirs) = others.iter().find(|(_, theirs)| {
            theirs.contains(anchor) == Some(true) && anchors.iter().all(|any| theirs.contains(any) != Some(false))
        })?;
        let Anchor { option, owner, address } = anchor;
        let [own, theirs] = [own, theirs].map(|ranges| ranges.named(option).join(","));
        Some(format!("its {option} is {own}, but {name} has {theirs} and {owner} uses {address}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges((services, pods): (&str, &str)) -> Ranges {
        let list = |text: &str| text.split_terminator(',').map(str::to_owned).collect();
        Ranges { services: list(services), pods: list(pods) }
    }

    #[test]
    fn a_master_is_at_fault_only_if_another_agrees_with_the_allocated_addresses() {
        let anchor = |option, address: &str| Anchor { option, owner: String::new(), address: address.parse().unwrap() };
        let anchors = [anchor(SERVICES, "10.96.0.1"), anchor(PODS, "10.244.0.0")];
        let right = ("10.96.0.0/16", "10.244.0.0/16");
        for (own, other, is_at_fault) in [
            (("10.97.0.0/16", "10.244.0.0/16"), right, true),
            (("10.96.0.0/16", "10.9.0.0/16"), right, true),
            (right, ("10.97.0.0/16", "10.9.0.0/16"), false),
            (("10.96.0.0/12,fd00:96::/108", "10.244.0.0/15"), right, false),
            (("10.96.0.0/16", ""), right, false),
            (("10.96.0.0/16", "10.9.0.0/16"), ("10.96.0.0/16", ""), false),
            (("10.97.0.0/16", "10.244.0.0/16"), ("10.96.0.0/16", "10.9.0.0/16"), false),
        ] {
            let found = conflict(&ranges(own), &[("m2".to_owned(), ranges(other))], &anchors);
            assert_eq!(found.is_some(), is_at_fault, "{own:?} beside {other:?}");
        }
    }
}
