//! Which machine is a node. Two machines can have the same name and certificate, because disks and
//! virtual machines get copied. See `docs/rfd/0018-one-writer.md`.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Object;
use crate::k8s_openapi::api::core::v1::Node;
use crate::validation::Fields as _;

/// The Node annotation that holds its [`MachineIdentity`] as JSON.
pub const ANNOTATION: &str = "barque.dev/machine";
/// The Node annotation that says whether the engine can limit memory: `true` or `false`. Simulated nodes lack it.
pub const MEMORY_CGROUP: &str = "barque.dev/memory-cgroup";
/// The Node condition that is `True` while another machine claims to be the node. Its message names both.
pub const DUPLICATE_CONDITION: &str = "DuplicateMachine";
/// The Node condition that is `True` while a disk or the container runtime fails, so that no Pod can start.
pub const UNFIT: &str = "Unfit";
/// The Node condition that is `True` while a disk is near an eviction threshold, or beyond it.
pub const DISK_LOW: &str = "DiskLow";
/// The Node condition that is `True` while the node's DNS process cannot be restarted.
pub const DNS_UNAVAILABLE: &str = "DNSUnavailable";
/// The reason of the condition `NetworkUnavailable` if Pods run on Docker's network.
pub const DOCKER_NETWORK: &str = "DockerNetwork";
/// Its reason if CNI plugins connect the Pods.
pub const EXTERNAL_CNI: &str = "ExternalCni";
/// Its reason while the agent does not know yet which network it has, or whether that works.
pub const NETWORK_STARTING: &str = "NetworkStarting";
/// Its reason if Pods run on Docker's network, and the agent cannot use nftables.
pub const NO_SERVICES: &str = "DockerNetworkWithoutServices";
/// The Node condition that is there while a published port is not served at some address. The node is not at fault.
pub const PORTS_SKIPPED: &str = "PortsSkipped";
/// The Node condition that is there while a container that is not Barque's writes to a unique Pod's volume.
pub const FOREIGN_WRITER: &str = "ForeignWriter";
/// The code of the refusal that tells a machine to run nothing, because another one is the node.
pub const DUPLICATE: &str = "DuplicateMachine";

/// What a copy of a machine's disk does not share with its original.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MachineIdentity {
    /// Random, and new after each boot.
    pub instance: String,
    /// The node's address.
    pub address: String,
    /// The firmware's UUID; "" if there is none.
    pub system_uuid: String,
    /// The hardware addresses of its network cards.
    pub macs: BTreeSet<String>,
    /// It was refused because another machine was the node at the same time, so no likeness to that one counts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
}

impl MachineIdentity {
    /// The identity of a machine that has not been refused.
    pub fn new(instance: String, address: String, system_uuid: String, macs: BTreeSet<String>) -> Self {
        Self { instance, address, system_uuid, macs, is_copy: false }
    }

    /// That of a Node; `None` for a simulated node, and for one whose agent has not reported it.
    ///
    /// # Errors
    /// If the annotation cannot be decoded.
    pub fn of(node: &Object) -> Result<Option<Self>, serde_json::Error> {
        node.annotation(ANNOTATION).map(serde_json::from_str).transpose()
    }

    /// The value of [`ANNOTATION`].
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("it is plain data")
    }

    /// Whether it has the hardware of `other`. A new network card or a new mainboard makes it another machine.
    pub fn has_hardware_of(&self, other: &Self) -> bool {
        self.system_uuid == other.system_uuid && !self.macs.is_disjoint(&other.macs)
    }

    /// Whether it may be `earlier` at a later time: it has not rebooted, or kept its address or its hardware.
    pub fn continues(&self, earlier: &Self) -> bool {
        let is_alike = self.instance == earlier.instance || self.address == earlier.address;
        (is_alike || self.has_hardware_of(earlier)) && (!self.is_copy || self == earlier)
    }
}

impl fmt::Display for MachineIdentity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.macs.first() {
            Some(mac) => write!(formatter, "{} ({mac})", self.address),
            None => formatter.write_str(&self.address),
        }
    }
}

/// Whether masters can probe a node's machine. Simulated nodes have none, and report no network.
pub fn has_machine(node: &Node) -> bool {
    node.status.iter().flat_map(|status| status.conditions.iter().flatten()).any(|it| it.type_ == "NetworkUnavailable")
}

/// Whether no Service answers at a node, as when its agent is not root.
pub fn lacks_services(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|it| it.type_ == "NetworkUnavailable" && it.reason.as_deref() == Some(NO_SERVICES))
}

/// Whether Pods run, but only on nodes that [lack Services](lacks_services).
pub fn all_lack_services<N: Deref<Target = Node>>(nodes: impl IntoIterator<Item = N>) -> bool {
    let mut machines = nodes.into_iter().filter(|node| has_machine(node)).peekable();
    machines.peek().is_some() && machines.all(|node| lacks_services(&node))
}

/// Whether no node would enforce a NetworkPolicy: some run Pods on Docker's network, and none on the Pod network or
/// with CNI plugins. Simulated nodes and starting ones report no network, and do not count.
pub fn ignores_network_policies<'a>(nodes: impl IntoIterator<Item = &'a Object>) -> bool {
    let conditions = nodes.into_iter().flat_map(|node| node.at("status").list("conditions"));
    let networks = conditions.filter(|condition| condition.text("type") == "NetworkUnavailable");
    let reasons = networks.map(|condition| condition.text("reason"));
    let mut known = reasons.filter(|reason| *reason != NETWORK_STARTING).peekable();
    known.peek().is_some() && known.all(|reason| matches!(reason, DOCKER_NETWORK | NO_SERVICES))
}

/// Why a Service has no address if [`all_lack_services`], and how to reach the first TCP one of its `ports` instead.
pub fn without_services(namespace: &str, service: &str, ports: &[Value]) -> String {
    let why = "because the agents lack root or nftables";
    let tcp = ports.iter().find(|port| port["protocol"] == "TCP").and_then(|port| port["port"].as_u64());
    let Some(port) = tcp else { return why.to_owned() };
    // Only root can listen on a low port.
    let local = if port < 1_024 { port + 8_000 } else { port };
    format!("{why}; reach it with `kubectl -n {namespace} port-forward service/{service} {local}:{port}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(instance: &str, address: &str, uuid: &str, mac: &str) -> MachineIdentity {
        MachineIdentity::new(instance.into(), address.into(), uuid.into(), BTreeSet::from([mac.into()]))
    }

    #[test]
    fn policies_are_ignored_only_if_all_known_networks_are_dockers() {
        let node = |reason: &&str| {
            let kind = if reason.is_empty() { "Ready" } else { "NetworkUnavailable" };
            let status = serde_json::json!({"status": {"conditions": [{"type": kind, "reason": reason}]}});
            Object::from_value(status).unwrap()
        };
        for (reasons, expected) in [
            (vec![DOCKER_NETWORK], true),
            (vec![NO_SERVICES, NETWORK_STARTING, ""], true),
            (vec![DOCKER_NETWORK, EXTERNAL_CNI], false),
            (vec![DOCKER_NETWORK, "PodNetworkReady"], false),
            (vec![NETWORK_STARTING, ""], false),
            (vec![], false),
        ] {
            let nodes: Vec<Object> = reasons.iter().map(node).collect();
            assert_eq!(ignores_network_policies(&nodes), expected, "{reasons:?}");
        }
    }

    #[test]
    fn a_machine_stays_itself_while_it_keeps_its_boot_its_address_or_its_hardware() {
        let before = machine("1", "a", "u", "m");
        for (case, now, expected) in [
            ("rebooted", machine("2", "a", "u", "m"), true),
            ("got another address", machine("1", "b", "u", "m"), true),
            ("rebooted into another address", machine("2", "b", "u", "m"), true),
            ("restored onto new hardware at its address", machine("2", "a", "v", "n"), true),
            ("cloned", machine("2", "b", "v", "n"), false),
            ("cloned with its firmware's UUID", machine("2", "b", "u", "n"), false),
            ("a snapshot that was refused", MachineIdentity { is_copy: true, ..before.clone() }, false),
        ] {
            assert_eq!(now.continues(&before), expected, "{case}");
        }
    }
}
