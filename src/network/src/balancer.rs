//! How the leader tells nodes who serves a LoadBalancer Service: a condition in the
//! Service's status, written together with its addresses.

use std::fmt;
use std::net::IpAddr;

use barque_model::k8s_openapi::api::core::v1::Service;
use barque_model::k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::records::Protocol;

// A condition's message is a released format.
const HELD_BY: &str = " held by ";
const SINCE: &str = " since revision ";
const AT_NODES: &str = "Served at the addresses of nodes";
const WITHDRAWN: &str = "; not advertised while their nodes fail: ";

/// Type of the condition. Only Services whose addresses Barque assigned have it.
pub const CONDITION: &str = "barque.io/LoadBalancer";
/// Its reason for a Service that is served at the nodes' own addresses.
pub const NODE_ADDRESSES: &str = "NodeAddresses";
/// Its reason for a Service with virtual IPs; the message is a [`Holder`].
pub const VIRTUAL_IP: &str = "VirtualIP";

/// A Service's [`CONDITION`].
pub fn condition(service: &Service) -> Option<&Condition> {
    service.status.as_ref()?.conditions.as_ref()?.iter().find(|it| it.type_ == CONDITION)
}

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

/// The node that holds a Service's virtual IPs. Its text form is stored and read
/// by agents, so it must not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// At most one of each family.
    pub addresses: Vec<IpAddr>,
    /// The node's name.
    pub node: String,
    /// The store's revision when the node was chosen. The later choice wins.
    pub epoch: u64,
}

impl Holder {
    /// `None` for a Service without virtual IPs.
    pub fn of(service: &Service) -> Option<Self> {
        let message = &condition(service).filter(|it| it.reason == VIRTUAL_IP)?.message;
        let (addresses, rest) = message.split_once(HELD_BY)?;
        let (node, epoch) = rest.split_once(SINCE)?;
        let addresses = addresses.split(',').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        Some(Self { addresses, node: node.to_owned(), epoch: epoch.parse().ok()? })
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<String> = self.addresses.iter().map(IpAddr::to_string).collect();
        write!(f, "{}{HELD_BY}{}{SINCE}{}", addresses.join(","), self.node, self.epoch)
    }
}
