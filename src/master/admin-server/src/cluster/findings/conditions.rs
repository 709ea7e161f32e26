//! The code, severity and wording of each fault in a node's [`Verdict`]. Pure.

use barque_admin::findings::Severity::{self, Critical, Info, Warning};
use barque_api::k8s_openapi::api::core::v1::{Node, NodeCondition};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::machine::{FOREIGN_WRITER, MEMORY_CGROUP, PORTS_SKIPPED};
use barque_api::node_health::{self, FaultKind, Verdict};
use barque_controllers::unfit_cause;

pub const NOT_READY: &str = "NodeNotReady";
pub const NODE_UNFIT: &str = "NodeUnfit";
pub const NO_NETWORK: &str = "NodeNetworkUnavailable";

const MAX_QUOTED_CHARS: usize = 300;
const REPAIR: &str = "free or repair the disk, or restart Docker or repair what the error names; see docs/operate/node-failure.md#repair-an-unfit-node";
const FREE_DISK: &str = "free space in the agent's data directory (nodefs) or Docker's (imagefs). After evictions, \
                         the node takes Pods again only 5 minutes later; see docs/operate/node-resources.md";
const RELIEVE: &str = "free some, or limit the Pods that use most; see docs/operate/node-resources.md";
const DOCTOR: &str = "run `barque doctor` there, and read the agent's log";
const ENABLE_MEMORY: &str = "on Raspberry Pi OS, add cgroup_enable=memory to the line in /boot/firmware/cmdline.txt, and \
                             reboot; elsewhere, run `barque doctor` there";

/// Kind, code, severity, effect and remedy. A disk keeps its code when eviction begins.
const KNOWN: [(FaultKind, &str, Severity, &str, &str); 7] = [
    (FaultKind::Unfit, NODE_UNFIT, Critical, "cannot run Pods", REPAIR),
    (FaultKind::DiskPressure, "NodeDiskLow", Critical, "cannot run Pods: its disk is nearly full", FREE_DISK),
    (FaultKind::DiskLow, "NodeDiskLow", Warning, "will evict Pods if its disk fills further", FREE_DISK),
    (FaultKind::MemoryPressure, "NodeMemoryPressure", Warning, "may evict Pods for lack of memory", RELIEVE),
    (FaultKind::PidPressure, "NodePidPressure", Warning, "may evict Pods for lack of process ids", RELIEVE),
    (FaultKind::DnsDown, "NodeDnsDown", Critical, "cannot serve DNS to Pods: the DNS process keeps failing", DOCTOR),
    (FaultKind::LinkDown, "NodeLinkDown", Warning, "cannot hold virtual IPs: a link has no carrier", DOCTOR),
];

/// Something that is wrong with a node that still reports.
pub struct Fault {
    pub code: &'static str,
    pub subject: String,
    pub severity: Severity,
    /// Follows the names of the nodes.
    pub effect: String,
    pub remedy: String,
    pub since: Option<Timestamp>,
}

/// The start of a text that a node or a user wrote.
pub fn quote(text: &str) -> String {
    text.replace(char::is_control, " ").chars().take(MAX_QUOTED_CHARS).collect()
}

fn all(node: &Node) -> impl Iterator<Item = &NodeCondition> {
    node.status.iter().flat_map(|status| status.conditions.iter().flatten())
}

pub fn find<'a>(node: &'a Node, kind: &str) -> Option<&'a NodeCondition> {
    all(node).find(|it| it.type_ == kind)
}

pub fn has(node: &Node, kind: &str, status: &str) -> bool {
    find(node, kind).is_some_and(|it| it.status == status)
}

pub fn changed_at(node: &Node, kind: &str) -> Option<Timestamp> {
    Some(find(node, kind)?.last_transition_time.as_ref()?.0)
}

/// The types of the conditions that are `True`, and may be good or bad.
pub fn unjudged(node: &Node) -> impl Iterator<Item = String> {
    node_health::unjudged(node).map(|it| quote(&it.type_))
}

/// `None` for the faults that have checks of their own: readiness, the Pod network, duplicates and unreliable nodes.
fn describe(node: &Node, fault: &node_health::Fault<'_>) -> Option<Fault> {
    if let Some(taint) = fault.taint.filter(|_| fault.kind == FaultKind::OutOfService) {
        let name = node.metadata.name.as_deref().unwrap_or("NAME");
        return Some(Fault {
            code: "NodeOutOfService",
            subject: taint.key.clone(),
            severity: Warning,
            effect: format!("cannot run Pods: ready, but still tainted {}", taint.key),
            remedy: format!("run `kubectl taint node {name} {}-`", taint.key),
            since: taint.time_added.as_ref().and_then(|added| changed_at(node, "Ready").max(Some(added.0))),
        });
    }
    let condition = fault.condition?;
    let since = changed_at(node, &condition.type_);
    if fault.kind == FaultKind::Foreign {
        let reason = condition.reason.as_deref().unwrap_or("no reason");
        return Some(Fault {
            code: "NodeCondition",
            subject: quote(&condition.type_),
            severity: Warning,
            effect: quote(&format!("reported {}={} ({reason})", condition.type_, condition.status)),
            remedy: "see `kubectl describe node`".to_owned(),
            since,
        });
    }
    let (_, code, severity, effect, remedy) = KNOWN.into_iter().find(|known| known.0 == fault.kind)?;
    let (subject, detail) = match fault.kind {
        FaultKind::Unfit => (unfit_cause(node), unfit_cause(node)),
        FaultKind::DiskLow => (None, condition.message.as_deref()),
        _ => (None, None),
    };
    Some(Fault {
        code,
        subject: quote(subject.unwrap_or_default()),
        severity,
        effect: detail.map_or_else(|| effect.to_owned(), |detail| format!("{effect}: {}", quote(detail))),
        remedy: remedy.to_owned(),
        since,
    })
}

/// Not in the verdict: Pods run there, and a cluster may have no other kind of node.
fn without_memory_cgroup(node: &Node) -> Option<Fault> {
    (node.metadata.annotations.as_ref()?.get(MEMORY_CGROUP)? == "false").then(|| Fault {
        code: "NodeLimitsNotEnforced",
        subject: String::new(),
        severity: Warning,
        effect: "cannot enforce memory limits or measure Pods: there is no memory cgroup".to_owned(),
        remedy: ENABLE_MEMORY.to_owned(),
        since: None,
    })
}

/// Not in the verdict either: the node serves the addresses that Services list.
fn with_skipped_ports(node: &Node) -> Option<Fault> {
    let message = find(node, PORTS_SKIPPED)?.message.as_deref()?;
    Some(Fault {
        code: "PortNotServed",
        subject: String::new(),
        severity: Info,
        effect: format!("cannot serve {}", quote(message)),
        remedy: "stop what has the port, or publish another one; see docs/applications/load-balancers.md".to_owned(),
        since: changed_at(node, PORTS_SKIPPED),
    })
}

/// Not in the verdict: the fault is one Pod's, and the node suits all others.
fn with_foreign_writer(node: &Node) -> Option<Fault> {
    let message = find(node, FOREIGN_WRITER)?.message.as_deref()?;
    Some(Fault {
        code: "ForeignWriter",
        subject: String::new(),
        severity: Critical,
        effect: format!("cannot keep other programs off a unique Pod's volume: {}", quote(message)),
        remedy:
            "stop that container with `docker stop`; see docs/reference/node-failure.md#containers-of-other-programs"
                .to_owned(),
        since: changed_at(node, FOREIGN_WRITER),
    })
}

/// A silent node's conditions are stale, and do not count.
pub fn faults(node: &Node) -> Vec<Fault> {
    let mut found: Vec<Fault> = Vec::new();
    for fault in Verdict::of(node).faults {
        // Only the worst stage of a filling disk counts.
        if found.is_empty() || !matches!(fault.kind, FaultKind::DiskPressure | FaultKind::DiskLow) {
            found.extend(describe(node, &fault));
        }
    }
    found.extend(without_memory_cgroup(node));
    found.extend(with_skipped_ports(node));
    found.extend(with_foreign_writer(node));
    found
}

/// The code of the fault that keeps Pods off the node.
pub fn obstacle(node: &Node) -> Option<&'static str> {
    let fault = Verdict::of(node).faults.into_iter().find(|it| it.kind.repels_pods())?;
    match fault.kind {
        FaultKind::Silent | FaultKind::NotReady => Some(NOT_READY),
        FaultKind::NoNetwork | FaultKind::Partitioned => Some(NO_NETWORK),
        _ => describe(node, &fault).map(|it| it.code),
    }
}
