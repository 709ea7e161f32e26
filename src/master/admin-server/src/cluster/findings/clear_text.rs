//! The finding about Pod traffic that crosses a public network unencrypted. No I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::network::abridged;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_config::ServerConfig;
use barque_network::addresses::{NodeAddresses, is_public};
use barque_store::Snapshot;

const REMEDY: &str = "install wireguard-tools on every node, allow UDP 8473 and 8474 between them, and run \
    `barque cluster config set wireguard.enabled=true`; or move each machine to its private address, which \
    `sudo barque doctor` names there; see docs/operate/networking.md#public-and-private-networks";

/// Nodes that do not encrypt although the cluster should are another finding.
pub fn finding(snapshot: &Snapshot, config: &ServerConfig) -> Option<Finding> {
    if !config.pod_networks.has_backend() || config.wireguard.is_enabled() {
        return None;
    }
    // A Node that cannot be decoded is reported as not ready.
    let nodes = snapshot.list("nodes", None).filter_map(|record| {
        let node = record.typed::<Node>().ok()?;
        Some((record.key().object.name.to_string(), NodeAddresses::of(&node)?.internal))
    });
    of_addresses(nodes)
}

/// Tunnels end at the nodes' internal addresses, so one public end suffices. Nodes that share one are on one machine.
fn of_addresses(nodes: impl Iterator<Item = (String, IpAddr)>) -> Option<Finding> {
    let nodes: Vec<(String, IpAddr)> = nodes.collect();
    let machines: BTreeSet<IpAddr> = nodes.iter().map(|(_, address)| *address).collect();
    let names: Vec<String> =
        nodes.into_iter().filter(|(_, address)| is_public(*address)).map(|(name, _)| name).collect();
    (machines.len() > 1 && !names.is_empty()).then(|| {
        let problem = format!("Pod traffic to the public addresses of {} is not encrypted", abridged(names.clone()));
        Finding::new(Area::Network, problem, REMEDY).coded("PodTrafficPublic", Severity::Info).shared_by(names)
    })
}

#[cfg(test)]
mod tests {
    use barque_admin::findings::Health;

    use super::*;

    fn check(addresses: &[&str]) -> Option<Finding> {
        of_addresses(addresses.iter().zip(1..).map(|(address, n)| (format!("n{n}"), address.parse().unwrap())))
    }

    #[test]
    fn a_public_address_among_several_machines_is_advisory() {
        assert!(check(&["203.0.113.1", "203.0.113.1"]).is_none());
        assert!(check(&["10.0.0.3", "100.64.0.4", "fd00::5"]).is_none());
        assert!(check(&["203.0.113.1", "10.0.0.2"]).is_some());
        let mut health = Health::default();
        health.findings.extend(check(&["203.0.113.1", "10.0.0.2", "2001:db8::3"]));
        health.mark_advisory();
        assert!(health.findings[0].advisory);
        assert_eq!(health.findings[0].objects, ["n1", "n3"]);
    }
}
