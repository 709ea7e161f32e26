//! The condition of a LoadBalancer Service that names the holder of its virtual IPs. Agents and clients read it.

use std::fmt;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

// A condition's message is a released format.
const HELD_BY: &str = " held by ";
const SINCE: &str = " since revision ";

/// Type of the condition. Only Services whose addresses Barque assigned have it.
pub const CONDITION: &str = "barque.io/LoadBalancer";
/// Its reason for a Service with virtual IPs; the message is a [`Holder`].
pub const VIRTUAL_IP: &str = "VirtualIP";

/// A Service's [`CONDITION`].
pub fn condition(service: &Service) -> Option<&Condition> {
    service.status.as_ref()?.conditions.as_ref()?.iter().find(|it| it.type_ == CONDITION)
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
