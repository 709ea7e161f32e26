//! Where a node's agent can be dialled, according to its Node.

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_network::addresses::NodeAddresses;
use barque_store::Record;

/// See the module.
#[derive(Debug, PartialEq, Eq)]
pub struct AgentAddress {
    /// The `InternalIP`. At another site some other machine may have it, so check the certificate.
    pub internal: String,
    /// The `ExternalIP`, if it differs.
    pub external: Option<String>,
    /// The same at both addresses.
    pub port: u16,
    /// Whether the agent accepts no connections, and must not be dialled.
    pub dial_out: bool,
}

impl AgentAddress {
    /// `None` if the agent has not reported an address and a port.
    pub fn of(record: &Record) -> Option<Self> {
        let node = record.typed::<Node>().ok()?;
        Self::of_node(&node)
    }

    fn of_node(node: &Node) -> Option<Self> {
        let status = node.status.as_ref()?;
        let internal = status.addresses.as_ref()?.iter().find(|it| it.type_ == "InternalIP")?;
        let port = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
        let addresses = NodeAddresses::of(node);
        let external = addresses.and_then(|it| it.external.filter(|external| *external != it.internal));
        Some(Self {
            internal: internal.address.clone(),
            external: external.map(|address| address.to_string()),
            port: u16::try_from(port).ok().filter(|port| *port > 0)?,
            dial_out: addresses.is_some_and(|it| it.dial_out),
        })
    }
}

#[cfg(test)]
mod tests {
    use barque_network::addresses::DIAL_OUT;
    use serde_json::json;

    use super::*;

    fn address(dial_out: bool, external: &str, port: u16) -> Option<AgentAddress> {
        let node = json!({"metadata": {"annotations": {DIAL_OUT: dial_out.to_string()}}, "status": {
            "addresses": [{"type": "ExternalIP", "address": external}, {"type": "InternalIP", "address": "10.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        }});
        AgentAddress::of_node(&serde_json::from_value(node).unwrap())
    }

    #[test]
    fn an_agent_has_one_or_two_addresses_or_dials_out() {
        let plain = || AgentAddress { internal: "10.0.0.1".to_owned(), external: None, port: 7, dial_out: false };
        assert_eq!(address(false, "10.0.0.1", 7), Some(plain()));
        assert_eq!(address(true, "", 7), Some(AgentAddress { dial_out: true, ..plain() }));
        let external = Some("203.0.113.1".to_owned());
        assert_eq!(address(false, "203.0.113.1", 7), Some(AgentAddress { external, ..plain() }));
        assert_eq!(address(false, "", 0), None);
    }
}
