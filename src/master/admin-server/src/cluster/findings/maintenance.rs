//! Keeps the reboot of a drained machine from paging anybody. No I/O.
//!
//! Only the monitor's findings are changed. The status shows them as they are, since operators wait for it before
//! they take the next machine.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use barque_admin::findings::{Finding, Health, Severity};
use barque_admin::status::MemberView;
use barque_api::clock;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_runtime::Outline;
use barque_store::Snapshot;

use super::conditions;
use super::members::MASTER_DOWN;

/// How long a drained node may be away.
const MAX_ABSENCE: Duration = Duration::from_mins(30);
/// What its master and its network get after the node is ready again.
const START_TIME: Duration = Duration::from_mins(2);
/// What a machine shows while it stops or starts. The objects of these findings are nodes.
const OF_NODE: [&str; 4] = ["AgentUnreachable", "NodeNotReady", "NodeUnfit", "PodNetworkFault"];
/// The same, with a master as the subject.
const OF_MASTER: [&str; 3] = [MASTER_DOWN, "MasterLagging", Finding::NOT_CHECKED];

/// The nodes that are cordoned, have no Pod that a drain would evict, and have left or returned lately.
fn rebooting(snapshot: &Snapshot, now: Timestamp) -> BTreeMap<String, Arc<Node>> {
    let mut nodes = BTreeMap::new();
    for record in snapshot.list("nodes", None) {
        let Ok(node) = record.typed::<Node>() else { continue };
        let limit = if conditions::has(&node, "Ready", "True") { START_TIME } else { MAX_ABSENCE };
        if node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true))
            && conditions::changed_at(&node, "Ready").is_some_and(|at| !clock::pause_left(now, at, limit).is_zero())
        {
            nodes.insert(record.key().object.name.to_string(), node);
        }
    }
    if nodes.is_empty() {
        return nodes;
    }
    for pod in snapshot.list("pods", None).filter_map(|record| Outline::of(record)) {
        let mut owners = pod.metadata.owner_references.iter().flatten();
        let stays = owners.any(|it| matches!(it.kind.as_str(), "DaemonSet" | "Node"));
        if !stays && !matches!(pod.phase.as_str(), "Succeeded" | "Failed") {
            nodes.remove(&pod.node_name);
        }
    }
    nodes
}

fn runs_on(master: &MemberView, node: &Node) -> bool {
    let host = master.address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
    let is_loopback = host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    node.metadata.name.as_ref() == Some(&master.name) || (!is_loopback && addresses.any(|it| it.address == host))
}

fn mark_planned(finding: &mut Finding) {
    (finding.severity, finding.planned) = (Severity::Info, true);
    finding.problem.push_str(" (after a drain)");
}

/// Marks the findings that drains explain, and takes drained nodes out of the objects of those they explain in part.
pub fn excuse_reboots(health: &mut Health, snapshot: &Snapshot, masters: &[MemberView], now: Timestamp) {
    let nodes = rebooting(snapshot, now);
    for finding in &mut health.findings {
        if OF_MASTER.contains(&finding.code.as_str()) {
            if masters.iter().any(|it| it.name == finding.subject && nodes.values().any(|node| runs_on(it, node))) {
                mark_planned(finding);
            }
        } else if OF_NODE.contains(&finding.code.as_str()) && !finding.objects.is_empty() {
            if finding.affected.is_empty() && finding.objects.iter().all(|it| nodes.contains_key(it)) {
                mark_planned(finding);
            } else {
                finding.objects.retain(|it| !nodes.contains_key(it));
            }
        }
    }
    // These workloads still serve. After an hour their finding is `NodeCordoned`.
    for finding in &mut health.applications {
        if finding.code == "WaitingForNode" && finding.severity == Severity::Warning {
            mark_planned(finding);
        }
    }
}

#[cfg(test)]
mod tests {
    use barque_admin::findings::Area;
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    /// Node `a` shares its machine with master `m1`, has one Pod, and fell silent at second 0.
    fn excused(is_cordoned: bool, owner: &str, second: i64, unready: &[&str]) -> Vec<Finding> {
        let ready = json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": "1970-01-01T00:00:00Z"});
        let node = json!({"metadata": {"name": "a"}, "spec": {"unschedulable": is_cordoned},
            "status": {"conditions": [ready], "addresses": [{"type": "InternalIP", "address": "fd00::1"}]}});
        let owner = json!({"apiVersion": "apps/v1", "kind": owner, "name": "o", "uid": "o", "controller": true});
        let pod = json!({"metadata": {"namespace": "n", "name": "p", "ownerReferences": [owner]},
            "spec": {"nodeName": "a", "containers": [{"name": "c"}]}});
        let (mut snapshot, mut health) = (Snapshot::default(), Health::default());
        for (key, object) in [(Key::new("nodes", "", "a"), node), (Key::new("pods", "n", "p"), pod)] {
            snapshot.stage(&Op::Put(key, Draft::encode(&Object::from_value(object).unwrap())));
        }
        let master =
            |id: u8| MemberView { name: format!("m{id}"), address: format!("[fd00::{id}]:1"), ..MemberView::default() };
        let finding = |code: &str| Finding::new(Area::Nodes, "", "").coded(code, Severity::Critical);
        health.findings.push(finding("NodeNotReady").shared_by(unready));
        health.findings.extend(["m1", "m2"].map(|name| finding(MASTER_DOWN).about(name)));
        excuse_reboots(&mut health, &snapshot, &[master(1), master(2)], Timestamp::from_second(second).unwrap());
        health.findings
    }

    #[test]
    fn only_a_drained_machine_is_excused_and_only_for_a_time() {
        for (is_cordoned, owner, second, expected) in [
            (true, "DaemonSet", 1_799, true),
            (true, "DaemonSet", 1_800, false),
            (true, "ReplicaSet", 60, false),
            (false, "DaemonSet", 60, false),
        ] {
            let planned: Vec<bool> = excused(is_cordoned, owner, second, &["a"]).iter().map(|it| it.planned).collect();
            assert_eq!(planned, [expected, expected, false], "{is_cordoned} {owner} {second}");
        }
    }

    #[test]
    fn a_drained_node_hides_no_dead_one() {
        let finding = excused(true, "DaemonSet", 60, &["a", "b"]).remove(0);
        assert_eq!((finding.severity, finding.objects), (Severity::Critical, vec!["b".to_owned()]));
    }
}
