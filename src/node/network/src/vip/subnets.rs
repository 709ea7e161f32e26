//! Which of a machine's subnets have a working link, and the Node condition that
//! reports this to the leader. Pure.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use barque_model::k8s_openapi::api::core::v1::{Node, NodeCondition};
use ipnet::IpNet;

// A condition's message is a stored format.
const CARRIER: &str = "carrier: ";
const NO_CARRIER: &str = "; no carrier: ";

/// Type of the condition. Its message is a [`Subnets`].
const CONDITION: &str = "VirtualIPLinkDown";
/// Bounds the size of that message.
const MAX_SUBNETS: usize = 256;

/// The subnets of a machine's Ethernet interfaces, and whether each has carrier.
/// Its text form is stored and read by masters, so it must not change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subnets(BTreeMap<IpNet, bool>);

impl Subnets {
    /// From addresses, each with the carrier of its interface. One working interface
    /// is enough for a subnet.
    pub fn new(addresses: impl IntoIterator<Item = (IpNet, bool)>) -> Self {
        let mut subnets = BTreeMap::<IpNet, bool>::new();
        for (address, has_carrier) in addresses.into_iter().take(MAX_SUBNETS) {
            *subnets.entry(address.trunc()).or_default() |= has_carrier;
        }
        Self(subnets)
    }

    /// What a node reported. `None` until a Service has a virtual IP.
    pub fn of(node: &Node) -> Option<Self> {
        let conditions = node.status.as_ref()?.conditions.as_ref()?;
        let message = conditions.iter().find(|it| it.type_ == CONDITION)?.message.as_deref()?;
        let (up, down) = message.strip_prefix(CARRIER)?.split_once(NO_CARRIER)?;
        let all = up.split(", ").map(|it| (it, true)).chain(down.split(", ").map(|it| (it, false)));
        Some(Self::new(all.filter_map(|(text, has_carrier)| Some((text.parse::<IpNet>().ok()?, has_carrier)))))
    }

    /// Whether the most specific subnet of an address has carrier; `None` if it is in none.
    pub fn carrier(&self, address: IpAddr) -> Option<bool> {
        let matching = self.0.iter().filter(|(subnet, _)| subnet.contains(&address));
        matching.max_by_key(|(subnet, _)| subnet.prefix_len()).map(|(_, has_carrier)| *has_carrier)
    }

    /// The condition, without its times. It is true if one of `virtual_ips` is in a
    /// subnet without carrier.
    pub fn condition(&self, mut virtual_ips: impl Iterator<Item = IpAddr>) -> NodeCondition {
        let is_down = virtual_ips.any(|it| self.carrier(it) == Some(false));
        let (status, reason) = if is_down { ("True", "NoCarrier") } else { ("False", "LinksUp") };
        NodeCondition {
            type_: CONDITION.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(self.to_string()),
            ..NodeCondition::default()
        }
    }
}

impl fmt::Display for Subnets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |has_carrier: bool| {
            let all: Vec<String> = self.0.iter().filter(|it| *it.1 == has_carrier).map(|it| it.0.to_string()).collect();
            if all.is_empty() { "none".to_owned() } else { all.join(", ") }
        };
        write!(f, "{CARRIER}{}{NO_CARRIER}{}", list(true), list(false))
    }
}

#[cfg(test)]
mod tests {
    use barque_model::k8s_openapi::api::core::v1::NodeStatus;

    use super::*;

    #[test]
    fn the_most_specific_subnet_decides_and_the_condition_is_read_back() {
        let addresses = [("10.0.0.1/8", true), ("10.0.0.2/8", false), ("10.1.0.1/24", false), ("fd00::1/64", true)];
        let subnets = Subnets::new(addresses.map(|(text, has_carrier)| (text.parse::<IpNet>().unwrap(), has_carrier)));
        assert_eq!(subnets.to_string(), "carrier: 10.0.0.0/8, fd00::/64; no carrier: 10.1.0.0/24");
        for (address, carrier, status) in
            [("10.2.0.9", Some(true), "False"), ("10.1.0.9", Some(false), "True"), ("192.0.2.9", None, "False")]
        {
            let address: IpAddr = address.parse().unwrap();
            assert_eq!(subnets.carrier(address), carrier);
            assert_eq!(subnets.condition(std::iter::once(address)).status, status);
        }
        for subnets in [subnets, Subnets::default()] {
            let conditions = Some(vec![subnets.condition(std::iter::empty())]);
            let node = Node { status: Some(NodeStatus { conditions, ..NodeStatus::default() }), ..Node::default() };
            assert_eq!(Subnets::of(&node), Some(subnets));
        }
        assert_eq!(Subnets::of(&Node::default()), None);
    }
}
