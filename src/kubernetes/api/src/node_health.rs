//! The one verdict on a node, read from its conditions and taints. The scheduler, moves, evictions, load balancers
//! and findings all use it, so that no action takes a node for healthy while the status reports it.

use crate::fencing::WATCHDOG_CONDITION;
use crate::k8s_openapi::api::core::v1::{Node, NodeCondition, Taint};
use crate::machine::{DISK_LOW, DNS_UNAVAILABLE, DUPLICATE_CONDITION, FOREIGN_WRITER, PORTS_SKIPPED, UNFIT};

/// The `PreferNoSchedule` taint of a node that has failed repeatedly.
pub const UNRELIABLE: &str = "barque.dev/unreliable";

const READY: &str = "Ready";
const NETWORK: &str = "NetworkUnavailable";
/// The conditions that are faults when `True`.
const KNOWN: [(&str, FaultKind); 8] = [
    (UNFIT, FaultKind::Unfit),
    ("DiskPressure", FaultKind::DiskPressure),
    (DISK_LOW, FaultKind::DiskLow),
    ("MemoryPressure", FaultKind::MemoryPressure),
    ("PIDPressure", FaultKind::PidPressure),
    (DNS_UNAVAILABLE, FaultKind::DnsDown),
    ("VirtualIPLinkDown", FaultKind::LinkDown),
    (DUPLICATE_CONDITION, FaultKind::Duplicate),
];
/// Barque's other conditions. Encryption depends on a setting, and a machine may well have no watchdog.
/// Unknown listeners only keep new ports off the node.
const OWN: [&str; 7] =
    [READY, NETWORK, "PodTrafficUnencrypted", WATCHDOG_CONDITION, "ListenersUnknown", PORTS_SKIPPED, FOREIGN_WRITER];
/// Words in other programs' types that are bad when `True`. They cover the defaults of node-problem-detector.
const BAD_WORDS: &str =
    "corrupt deadlock error fail frequent notready pressure problem readonly shutdown unavailable unhealthy unready";
/// The endings of those that are bad when `False`.
const GOOD_ENDINGS: [&str; 2] = ["Ready", "Healthy"];
/// Taints that say that the machine is off.
const OFF_TAINTS: [&str; 2] = ["node.kubernetes.io/out-of-service", "node.cloudprovider.kubernetes.io/shutdown"];

/// What can be wrong with a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// It sends no heartbeats. Its other conditions are stale, and are ignored.
    Silent,
    /// It says that it is not ready, or has never reported.
    NotReady,
    /// A disk or the container runtime fails.
    Unfit,
    /// A disk is beyond an eviction threshold.
    DiskPressure,
    /// A disk is near one.
    DiskLow,
    /// It lacks memory.
    MemoryPressure,
    /// It lacks process ids.
    PidPressure,
    /// Its DNS process keeps failing.
    DnsDown,
    /// A link for virtual IPs has no carrier.
    LinkDown,
    /// Another machine claims to be this node.
    Duplicate,
    /// It is ready, but still tainted as switched off.
    OutOfService,
    /// It has the taint [`UNRELIABLE`].
    Unreliable,
    /// Its Pod network is not set up.
    NoNetwork,
    /// Its Pod network is set up, but reaches no other node.
    Partitioned,
    /// It does not reach some nodes. Both sides report this, so the fault may be another node's.
    PeersUnreachable,
    /// A setting or firewall of its machine obstructs the Pod network.
    HostNetwork,
    /// Another program, such as node-problem-detector, reports a bad condition.
    Foreign,
}

impl FaultKind {
    /// What the status and reason of the condition `NetworkUnavailable` mean.
    pub fn of_network(status: &str, reason: &str) -> Option<Self> {
        match (status, reason) {
            ("True", "TunnelBlocked") => Some(Self::Partitioned),
            ("True", _) => Some(Self::NoNetwork),
            ("False", "PeersUnreachable") => Some(Self::PeersUnreachable),
            ("False", "HostNetworkProblem") => Some(Self::HostNetwork),
            _ => None,
        }
    }

    /// Whether a node with this fault is [a last resort](Verdict::is_last_resort).
    pub fn ranks_last(self) -> bool {
        matches!(self, Self::Unreliable | Self::DnsDown | Self::HostNetwork | Self::Foreign)
    }

    /// Whether a taint keeps new Pods off a node with this fault.
    pub fn repels_pods(self) -> bool {
        matches!(
            self,
            Self::Silent
                | Self::NotReady
                | Self::Unfit
                | Self::DiskPressure
                | Self::MemoryPressure
                | Self::PidPressure
                | Self::OutOfService
                | Self::NoNetwork
                | Self::Partitioned
        )
    }
}

/// One fault, and what shows it.
#[derive(Debug, Clone, Copy)]
pub struct Fault<'a> {
    /// What is wrong.
    pub kind: FaultKind,
    /// The condition that reports it, if one does.
    pub condition: Option<&'a NodeCondition>,
    /// The taint that reports it, if one does.
    pub taint: Option<&'a Taint>,
}

/// All that is wrong with a node. A cordon is no fault.
#[derive(Debug, Clone)]
pub struct Verdict<'a> {
    /// A lack of readiness comes first, and the stages of a filling disk follow, the worst first.
    pub faults: Vec<Fault<'a>>,
}

impl<'a> Verdict<'a> {
    /// Judges a node.
    pub fn of(node: &'a Node) -> Self {
        let find = |name: &str| conditions(node).find(|it| it.type_ == name);
        let reported = |kind: FaultKind, condition: Option<&'a NodeCondition>| Fault { kind, condition, taint: None };
        let mut faults = match find(READY).map(|it| it.status.as_str()) {
            Some("True") => Vec::new(),
            Some("Unknown") => return Self { faults: vec![reported(FaultKind::Silent, find(READY))] },
            _ => vec![reported(FaultKind::NotReady, find(READY))],
        };
        let is_ready = faults.is_empty();
        for (name, kind) in KNOWN {
            faults.extend(find(name).filter(|it| it.status == "True").map(|it| reported(kind, Some(it))));
        }
        for taint in node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()) {
            let kind = match taint.key.as_str() {
                UNRELIABLE if taint.effect == "PreferNoSchedule" => FaultKind::Unreliable,
                key if is_ready && OFF_TAINTS.contains(&key) => FaultKind::OutOfService,
                _ => continue,
            };
            faults.push(Fault { kind, condition: None, taint: Some(taint) });
        }
        if let Some(network) = find(NETWORK) {
            let kind = FaultKind::of_network(&network.status, network.reason.as_deref().unwrap_or_default());
            faults.extend(kind.map(|kind| reported(kind, Some(network))));
        }
        let bad = foreign(node).filter(|(it, bad)| *bad == Some(it.status.as_str()));
        faults.extend(bad.map(|(it, _)| reported(FaultKind::Foreign, Some(it))));
        Self { faults }
    }

    /// Whether it has any of these faults.
    pub fn has(&self, kinds: &[FaultKind]) -> bool {
        self.faults.iter().any(|it| kinds.contains(&it.kind))
    }

    /// Whether nothing is wrong. Only such a node is the target of a move.
    pub fn is_healthy(&self) -> bool {
        self.faults.is_empty()
    }

    /// Whether it is ready, and can start and stop containers.
    pub fn runs_pods(&self) -> bool {
        !self.has(&[FaultKind::Silent, FaultKind::NotReady, FaultKind::Unfit])
    }

    /// Whether no fault keeps new Pods away.
    pub fn takes_pods(&self) -> bool {
        !self.faults.iter().any(|it| it.kind.repels_pods())
    }

    /// Whether it gets only the Pods that fit nowhere else. A fault that does Pods no harm yet, or that may be
    /// another node's, does not count: it would put all replicas on the few nodes that do not report it.
    pub fn is_last_resort(&self) -> bool {
        self.faults.iter().any(|it| it.kind.ranks_last())
    }

    /// Whether it still forwards traffic, at least to its own Pods. That needs no container runtime, but a node
    /// that is fit and not ready is shutting down.
    pub fn forwards_traffic(&self) -> bool {
        !self.has(&[FaultKind::Silent, FaultKind::NoNetwork])
            && (self.has(&[FaultKind::Unfit]) || !self.has(&[FaultKind::NotReady]))
    }
}

/// Whether so many nodes fail that the cause is probably a common one.
pub fn is_widespread(failing: usize, nodes: usize) -> bool {
    failing * 2 > nodes
}

/// The conditions of other programs that are `True`, and may be good or bad.
pub fn unjudged(node: &Node) -> impl Iterator<Item = &NodeCondition> {
    foreign(node).filter(|(it, bad)| bad.is_none() && it.status == "True").map(|(it, _)| it)
}

fn conditions(node: &Node) -> impl Iterator<Item = &NodeCondition> {
    node.status.iter().flat_map(|status| status.conditions.iter().flatten())
}

/// The conditions of other programs, each with its bad status if the name tells.
fn foreign(node: &Node) -> impl Iterator<Item = (&NodeCondition, Option<&'static str>)> {
    let is_foreign = |kind: &str| !OWN.contains(&kind) && KNOWN.iter().all(|known| known.0 != kind);
    conditions(node).filter(move |it| is_foreign(&it.type_)).map(|it| {
        let name = it.type_.to_lowercase();
        let bad = BAD_WORDS.split(' ').any(|word| name.contains(word)).then_some("True");
        (it, bad.or_else(|| GOOD_ENDINGS.iter().any(|end| it.type_.ends_with(end)).then_some("False")))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_fault_rules_out_moves_and_only_what_else_it_must() {
        for (ready, kind, status, reason, expected) in [
            ("True", WATCHDOG_CONDITION, "False", "", "healthy runs takes forwards"),
            ("True", NETWORK, "False", "PeersUnreachable", "runs takes forwards"),
            ("True", NETWORK, "True", "TunnelBlocked", "runs forwards"),
            ("True", NETWORK, "True", "NetworkSetupFailed", "runs"),
            ("True", DISK_LOW, "True", "", "runs takes forwards"),
            ("True", "MemoryPressure", "True", "", "runs forwards"),
            ("True", DNS_UNAVAILABLE, "True", "", "runs takes last forwards"),
            ("True", "KernelDeadlock", "True", "", "runs takes last forwards"),
            ("False", UNFIT, "True", "RuntimeDown", "forwards"),
            ("False", UNFIT, "False", "", ""),
            ("Unknown", UNFIT, "True", "RuntimeDown", ""),
        ] {
            let all = json!([{"type": READY, "status": ready}, {"type": kind, "status": status, "reason": reason}]);
            let node: Node = crate::typed::from_value(json!({"metadata": {}, "status": {"conditions": all}})).unwrap();
            let verdict = Verdict::of(&node);
            let found = [
                verdict.is_healthy().then_some("healthy"),
                verdict.runs_pods().then_some("runs"),
                verdict.takes_pods().then_some("takes"),
                verdict.is_last_resort().then_some("last"),
                verdict.forwards_traffic().then_some("forwards"),
            ];
            assert_eq!(found.into_iter().flatten().collect::<Vec<_>>().join(" "), expected, "{all}");
        }
    }
}
