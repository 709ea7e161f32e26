//! What the conditions and taints of one Node mean. Pure.

use barque_admin::findings::Severity::{self, Critical, Warning};
use barque_api::fencing::WATCHDOG_CONDITION;
use barque_api::k8s_openapi::api::core::v1::{Node, NodeCondition};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::machine::{DISK_LOW, DNS_UNAVAILABLE, DUPLICATE_CONDITION, UNFIT};
use barque_controllers::unfit_cause;
use barque_network::records;
use barque_runtime::epoch::OUT_OF_SERVICE;

pub const NOT_READY: &str = "NodeNotReady";
pub const NODE_UNFIT: &str = "NodeUnfit";
pub const NO_NETWORK: &str = "NodeNetworkUnavailable";

const MAX_QUOTED_CHARS: usize = 300;
const REPAIR: &str =
    "free or repair the disk, or restart Docker; see docs/operate/node-failure.md#repair-an-unfit-node";
const FREE_DISK: &str = "free space in the agent's data directory (nodefs) or Docker's (imagefs). After evictions, \
                         the node takes Pods again only 5 minutes later; see docs/operate/node-resources.md";
const RELIEVE: &str = "free some, or limit the Pods that use most; see docs/operate/node-resources.md";
const DOCTOR: &str = "run `barque doctor` there, and read the agent's log";

/// Type, code, severity, effect and remedy. A disk keeps its code when eviction begins.
const KNOWN: [(&str, &str, Severity, &str, &str); 7] = [
    (UNFIT, NODE_UNFIT, Critical, "cannot run Pods", REPAIR),
    ("DiskPressure", "NodeDiskLow", Critical, "cannot run Pods: its disk is nearly full", FREE_DISK),
    (DISK_LOW, "NodeDiskLow", Warning, "will evict Pods if its disk fills further", FREE_DISK),
    ("MemoryPressure", "NodeMemoryPressure", Warning, "may evict Pods for lack of memory", RELIEVE),
    ("PIDPressure", "NodePidPressure", Warning, "may evict Pods for lack of process ids", RELIEVE),
    (DNS_UNAVAILABLE, "NodeDnsDown", Critical, "cannot serve DNS to Pods: the DNS process keeps failing", DOCTOR),
    ("VirtualIPLinkDown", "NodeLinkDown", Warning, "cannot hold virtual IPs: a link has no carrier", DOCTOR),
];
/// These have other checks. A machine may well have no watchdog.
const ELSEWHERE: [&str; 5] =
    ["Ready", records::CONDITION, records::ENCRYPTION, DUPLICATE_CONDITION, WATCHDOG_CONDITION];
/// Words in other programs' types that are bad when `True`. They cover the defaults of node-problem-detector.
const BAD_WORDS: &str =
    "corrupt deadlock error fail frequent notready pressure problem readonly shutdown unavailable unhealthy unready";
/// The endings of those that are bad when `False`.
const GOOD_ENDINGS: [&str; 2] = ["Ready", "Healthy"];
/// Taints that say that the machine is off.
const OFF_TAINTS: [&str; 2] = [OUT_OF_SERVICE, "node.cloudprovider.kubernetes.io/shutdown"];

/// Something that is wrong with a node that still reports.
pub struct Fault {
    pub code: &'static str,
    pub subject: String,
    pub severity: Severity,
    /// Follows the names of the nodes.
    pub effect: String,
    pub remedy: String,
    pub since: Option<Timestamp>,
    repels_pods: bool,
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

/// The conditions of other programs, each with its bad status if the name tells.
fn foreign(node: &Node) -> impl Iterator<Item = (&NodeCondition, Option<&'static str>)> {
    let is_foreign = |kind: &str| !ELSEWHERE.contains(&kind) && KNOWN.iter().all(|known| known.0 != kind);
    all(node).filter(move |it| is_foreign(&it.type_)).map(|it| {
        let name = it.type_.to_lowercase();
        let bad = BAD_WORDS.split(' ').any(|word| name.contains(word)).then_some("True");
        (it, bad.or_else(|| GOOD_ENDINGS.iter().any(|end| it.type_.ends_with(end)).then_some("False")))
    })
}

/// The types of the conditions that are `True`, and may be good or bad.
pub fn unjudged(node: &Node) -> impl Iterator<Item = String> {
    foreign(node).filter(|(it, bad)| bad.is_none() && it.status == "True").map(|(it, _)| quote(&it.type_))
}

/// None for a silent node, whose conditions are stale.
pub fn faults(node: &Node) -> Vec<Fault> {
    let mut found: Vec<Fault> = Vec::new();
    if has(node, "Ready", "Unknown") {
        return found;
    }
    for (kind, code, severity, effect, remedy) in KNOWN {
        let Some(condition) = find(node, kind).filter(|it| it.status == "True") else { continue };
        // The first three are stages of a filling disk, and only the worst counts.
        if matches!(kind, "DiskPressure" | DISK_LOW) && !found.is_empty() {
            continue;
        }
        let (subject, detail) = match kind {
            UNFIT => (unfit_cause(node), unfit_cause(node)),
            DISK_LOW => (None, condition.message.as_deref()),
            _ => (None, None),
        };
        found.push(Fault {
            code,
            subject: quote(subject.unwrap_or_default()),
            severity,
            effect: detail.map_or_else(|| effect.to_owned(), |detail| format!("{effect}: {}", quote(detail))),
            remedy: remedy.to_owned(),
            since: changed_at(node, kind),
            repels_pods: kind == UNFIT || kind.ends_with("Pressure"),
        });
    }
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let forgotten = taints.filter(|it| OFF_TAINTS.contains(&it.key.as_str()) && has(node, "Ready", "True"));
    found.extend(forgotten.map(|taint| Fault {
        code: "NodeOutOfService",
        subject: taint.key.clone(),
        severity: Warning,
        effect: format!("cannot run Pods: ready, but still tainted {}", taint.key),
        remedy: format!("run `kubectl taint node {} {}-`", node.metadata.name.as_deref().unwrap_or("NAME"), taint.key),
        since: taint.time_added.as_ref().and_then(|added| changed_at(node, "Ready").max(Some(added.0))),
        repels_pods: true,
    }));
    found.extend(foreign(node).filter(|(it, bad)| *bad == Some(it.status.as_str())).map(|(it, _)| Fault {
        code: "NodeCondition",
        subject: quote(&it.type_),
        severity: Warning,
        effect: quote(&format!(
            "reported {}={} ({})",
            it.type_,
            it.status,
            it.reason.as_deref().unwrap_or("no reason")
        )),
        remedy: "see `kubectl describe node`".to_owned(),
        since: changed_at(node, &it.type_),
        repels_pods: false,
    }));
    found
}

/// The code of the fault that keeps Pods off the node.
pub fn obstacle(node: &Node) -> Option<&'static str> {
    if !has(node, "Ready", "True") {
        return Some(NOT_READY);
    }
    let fault = faults(node).into_iter().find(|it| it.repels_pods);
    fault.map(|it| it.code).or_else(|| has(node, records::CONDITION, "True").then_some(NO_NETWORK))
}
