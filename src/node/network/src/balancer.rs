//! How the leader tells nodes who serves a LoadBalancer Service: a condition in the
//! Service's status, written together with its addresses.

use std::net::IpAddr;

use barque_model::k8s_openapi::api::core::v1::Service;
use barque_model::load_balancer::condition;

use crate::records::Protocol;

// A condition's message is a stored format.
const AT_NODES: &str = "Served at the addresses of nodes";
const WITHDRAWN: &str = "; not advertised while their nodes fail: ";

/// The condition's reason for a Service that is served at the nodes' own addresses.
pub const NODE_ADDRESSES: &str = "NodeAddresses";

/// The ports that a Service may use at the nodes' addresses; `None` unless it is
/// served there. A port added to its spec must not capture a node's own traffic
/// before the leader has checked it.
pub fn granted_ports(service: &Service) -> Option<Vec<(Protocol, u16)>> {
    condition(service).filter(|it| it.reason == NODE_ADDRESSES)?;
    let first = service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?.first()?;
    let ports = first.ports.iter().flatten().filter(|port| port.error.is_none());
    Some(ports.filter_map(|it| Some((Protocol::parse(Some(&it.protocol))?, it.port.try_into().ok()?))).collect())
}

/// The message that goes with [`NODE_ADDRESSES`], from which [`withdrawn_addresses`] reads.
pub fn node_addresses_message(withdrawn: &[IpAddr]) -> String {
    let listed: Vec<String> = withdrawn.iter().map(IpAddr::to_string).collect();
    if listed.is_empty() { AT_NODES.to_owned() } else { format!("{AT_NODES}{WITHDRAWN}{}", listed.join(",")) }
}

/// The addresses of failed nodes that a Service no longer lists. They are still served, because clients and DNS
/// records may still have them.
pub fn withdrawn_addresses(service: &Service) -> Vec<IpAddr> {
    let parts =
        condition(service).filter(|it| it.reason == NODE_ADDRESSES).and_then(|it| it.message.split_once(WITHDRAWN));
    parts.into_iter().flat_map(|(_, listed)| listed.split(',')).filter_map(|it| it.parse().ok()).collect()
}
