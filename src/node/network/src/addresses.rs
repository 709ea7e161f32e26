//! A node's addresses: the internal one, which its machine has, and the external
//! one, at which other sites and clients reach it.

use std::net::IpAddr;

use barque_model::k8s_openapi::api::core::v1::Node;

/// The Node annotation by which an agent says that nobody can connect to it. The
/// leader never removes annotations, so other agents set it to `"false"`.
pub const DIAL_OUT: &str = "barque.dev/dial-out";

/// How a node is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeAddresses {
    /// Its first `InternalIP`.
    pub internal: IpAddr,
    /// Its first `ExternalIP`. Behind NAT, the machine itself does not have it.
    pub external: Option<IpAddr>,
    /// Whether it can only open connections.
    pub dial_out: bool,
}

impl NodeAddresses {
    /// `None` for a node without an internal address.
    pub fn of(node: &Node) -> Option<Self> {
        let addresses = node.status.as_ref()?.addresses.as_ref()?;
        let first = |kind: &str| addresses.iter().find(|it| it.type_ == kind)?.address.parse::<IpAddr>().ok();
        let annotation = node.metadata.annotations.as_ref().and_then(|all| all.get(DIAL_OUT));
        Some(Self {
            internal: first("InternalIP")?,
            external: first("ExternalIP").filter(|address| can_be_external(*address)),
            dial_out: annotation.is_some_and(|value| value == "true"),
        })
    }

    /// The external address and the internal one, if Services list the former in place of the latter.
    pub fn alias(&self) -> Option<(IpAddr, IpAddr)> {
        let external = self.external.filter(|it| *it != self.internal && it.is_ipv4() == self.internal.is_ipv4())?;
        Some((external, self.internal))
    }
}

/// Whether an address is valid only within one site: private (RFC 1918, RFC 4193),
/// behind a carrier's NAT (RFC 6598), link-local or loopback.
pub fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            v4.is_private() || v4.is_link_local() || v4.is_loopback() || matches!(v4.octets(), [100, 64..=127, ..])
        }
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_unicast_link_local() || v6.is_loopback(),
    }
}

/// Whether traffic to an address is taken to cross a public network. The ranges for documentation
/// stand for such addresses. That for benchmarks (RFC 2544), which local clusters use, does not.
pub fn is_public(address: IpAddr) -> bool {
    let is_for_benchmarks = matches!(address, IpAddr::V4(v4) if matches!(v4.octets(), [198, 18 | 19, ..]));
    !is_private(address) && can_be_external(address) && !is_for_benchmarks
}

/// Whether an address can name one machine to others. A private one can: NAT also
/// joins private networks.
pub fn can_be_external(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.to_ipv4_mapped().is_some(),
    };
    !(is_special || address.is_loopback() || address.is_unspecified() || address.is_multicast())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn addresses_are_classified() {
        for private in ["10.0.0.1", "172.31.0.1", "192.168.1.1", "100.127.0.1", "127.0.0.1", "fd00::1", "fe80::1"] {
            assert!(is_private(ip(private)) && !is_public(ip(private)), "{private}");
        }
        for public in ["100.128.0.1", "172.32.0.1", "198.18.0.1", "198.51.100.1", "2001:db8::1"] {
            assert!(!is_private(ip(public)) && can_be_external(ip(public)), "{public}");
            assert_eq!(is_public(ip(public)), public != "198.18.0.1", "{public}");
        }
        for special in ["0.0.0.0", "127.0.0.1", "169.254.0.1", "224.0.0.1", "255.255.255.255", "::", "::ffff:10.0.0.1"]
        {
            assert!(!can_be_external(ip(special)), "{special}");
        }
    }

    #[test]
    fn a_node_has_an_internal_address_and_may_have_an_external_one() {
        let of = |dial_out: &str, addresses: &[(&str, &str)]| {
            let addresses: Vec<_> = addresses.iter().map(|it| json!({"type": it.0, "address": it.1})).collect();
            let node = json!({"metadata": {"annotations": {DIAL_OUT: dial_out}}, "status": {"addresses": addresses}});
            NodeAddresses::of(&serde_json::from_value(node).unwrap())
        };
        let (internal, external) = (("InternalIP", "10.0.0.1"), ("ExternalIP", "203.0.113.1"));
        let plain = NodeAddresses { internal: ip("10.0.0.1"), external: None, dial_out: false };
        assert_eq!(of("false", &[external, internal]), Some(NodeAddresses { external: Some(ip(external.1)), ..plain }));
        assert_eq!(of("true", &[internal]), Some(NodeAddresses { dial_out: true, ..plain }));
        assert_eq!(of("false", &[internal, ("ExternalIP", "127.0.0.1")]), Some(plain));
        assert_eq!(of("false", &[external]), None);
    }
}
