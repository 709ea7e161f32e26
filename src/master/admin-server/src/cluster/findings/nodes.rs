//! Findings about the state of nodes, and about brakes that keep Pods from being replaced. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::network::abridged;
use barque_api::clock;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_controllers::Brake;
use barque_raft_model::version::{OLDEST_MEMBER, is_too_old};
use barque_runtime::fencing::is_ready;
use barque_store::Snapshot;

use super::conditions::{self, Fault};

/// Nodes word their causes themselves, so there may be as many as nodes.
const MAX_CAUSES: usize = 20;
/// The time that the leader needs to taint the dead machines of a zone.
const TAINT_DELAY: Duration = Duration::from_secs(10);

/// A summary, and a finding unless all are ready.
pub fn of_nodes(snapshot: &Snapshot) -> (String, Option<Finding>) {
    let (mut unready, mut causes, mut times, mut unjudged) = (Vec::new(), Vec::new(), Vec::new(), BTreeSet::new());
    for record in snapshot.list("nodes", None) {
        let (name, node) = (&record.key().object.name, record.typed::<Node>().ok());
        if is_ready(record) {
            unjudged.extend(node.as_deref().into_iter().flat_map(conditions::unjudged));
            continue;
        }
        let cause = match node.as_deref().and_then(|it| conditions::find(it, "Ready")) {
            Some(ready) if ready.status == "False" => ready.message.as_deref().unwrap_or("no cause was given"),
            Some(_) => "its agent sends no heartbeats",
            None => "it has no readable status",
        };
        unready.push(name.to_string());
        causes.push(format!("{name}: {}", conditions::quote(cause)));
        times.extend(node.as_deref().and_then(|it| conditions::changed_at(it, "Ready")));
    }
    let (count, all) = (unready.len(), snapshot.count("nodes"));
    let finding = Finding::new(
        Area::Nodes,
        format!("{count} of {all} nodes are not ready: {}", abridged(unready.iter().cloned())),
        format!("see `kubectl describe node`, and delete those that are gone for good ({})", abridged(causes)),
    );
    let severity = if count == all { Severity::Critical } else { Severity::Warning };
    let finding = finding.coded(conditions::NOT_READY, severity).shared_by(unready).began(times.into_iter().min());
    let mut summary = format!("{} of {all} are ready", all - count);
    if !unjudged.is_empty() {
        summary.push_str(&format!("; other conditions that are true: {}", abridged(unjudged)));
    }
    (summary, (count > 0).then_some(finding))
}

/// The nodes whose agents last reported a version that is too old for these masters.
pub fn of_old_agents(snapshot: &Snapshot) -> Option<Finding> {
    let old = snapshot.list("nodes", None).filter(|node| {
        let kubelet = node.text(&["status", "nodeInfo", "kubeletVersion"]);
        kubelet.split_once("-barque.").is_some_and(|(_, version)| is_too_old(version))
    });
    let names: Vec<String> = old.map(|node| node.key().object.name.to_string()).collect();
    let problem = format!("the agents of {} are older than {OLDEST_MEMBER}", abridged(names.iter().cloned()));
    let remedy = format!("upgrade them to {OLDEST_MEMBER} first, and then to the masters' version");
    let finding = Finding::new(Area::Nodes, problem, remedy).coded("AgentTooOld", Severity::Warning);
    (!names.is_empty()).then(|| finding.shared_by(names))
}

/// One finding for the nodes that share a fault.
fn merge(faults: &[(&str, Fault)]) -> Option<Finding> {
    let (_, worst) = faults.iter().max_by_key(|(_, fault)| fault.severity)?;
    let mut effects: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for (name, fault) in faults {
        effects.entry(&fault.effect).or_default().insert((*name).to_owned());
    }
    let problem = abridged(effects.into_iter().map(|(effect, names)| format!("{} {effect}", abridged(names))));
    let finding = Finding::new(Area::Nodes, problem, &worst.remedy).coded(worst.code, worst.severity);
    let since = faults.iter().filter_map(|(_, fault)| fault.since).min();
    Some(finding.about(&worst.subject).shared_by(faults.iter().map(|(name, _)| name)).began(since))
}

/// Whether a node has stopped being ready too recently to say that its machine is not known to be dead.
fn has_just_failed(snapshot: &Snapshot, name: &str, now: Timestamp) -> bool {
    let node = snapshot.find("nodes", "", name).and_then(|record| record.typed::<Node>().ok());
    let since = node.and_then(|node| conditions::changed_at(&node, "Ready"));
    since.is_some_and(|since| !clock::pause_left(now, since, TAINT_DELAY).is_zero())
}

pub fn findings(snapshot: &Snapshot, now: Timestamp) -> Vec<Finding> {
    let mut by_code: BTreeMap<&str, BTreeMap<String, Vec<(&str, Fault)>>> = BTreeMap::new();
    for record in snapshot.list("nodes", None) {
        // A Node that cannot be decoded is reported as not ready.
        let Ok(node) = record.typed::<Node>() else { continue };
        for fault in conditions::faults(&node) {
            let alike = by_code.entry(fault.code).or_default().entry(fault.subject.clone()).or_default();
            alike.push((&*record.key().object.name, fault));
        }
    }
    let faults = by_code.values().flat_map(|causes| causes.values().take(MAX_CAUSES)).filter_map(|it| merge(it));
    let mut holding = Brake::holding(snapshot);
    holding.retain(|brake, nodes| *brake != Brake::Zone || !nodes.iter().all(|it| has_just_failed(snapshot, it, now)));
    let brakes = holding.into_iter().map(|(brake, nodes)| {
        let remedy = if brake == Brake::MostUnfit {
            "repair the nodes, or delete their Pods that are not ready"
        } else {
            "check the nodes and their links to the masters; if the machines are off, \
             see docs/operate/node-failure.md#release-the-pods-of-a-dead-machine"
        };
        let problem = format!("the Pods of {} are not being replaced: {brake}", abridged(nodes.iter().cloned()));
        let finding = Finding::new(Area::Nodes, problem, remedy).coded("PodsNotReplaced", Severity::Critical);
        finding.about(format!("{brake:?}")).shared_by(nodes)
    });
    faults.chain(brakes).collect()
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    /// Each node has a name, the status of `Ready`, and further conditions.
    fn cluster(nodes: &[(&str, &str, &str)]) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for &(name, ready, others) in nodes {
            let all = others.split(' ').filter_map(|it| it.split_once('=')).chain([("Ready", ready)]);
            let all: Vec<_> = all.map(|(kind, is)| json!({"type": kind, "status": is, "message": "why"})).collect();
            let node = json!({"metadata": {"name": name}, "status": {"conditions": all}});
            snapshot.stage(&Op::Put(Key::new("nodes", "", name), Draft::encode(&Object::from_value(node).unwrap())));
        }
        snapshot
    }

    #[test]
    fn nodes_that_are_not_ready_are_named() {
        assert_eq!(of_nodes(&cluster(&[])).1, None);
        let nodes = [("a", "True", "EtcdIsVoter=True"), ("b", "Unknown", ""), ("c", "False", "")];
        let (summary, finding) = of_nodes(&cluster(&nodes));
        let finding = finding.unwrap();
        assert_eq!(summary, "1 of 3 are ready; other conditions that are true: EtcdIsVoter");
        assert_eq!(finding.problem, "2 of 3 nodes are not ready: b, c");
        assert!(finding.remedy.ends_with("(b: its agent sends no heartbeats, c: why)"));
    }

    #[test]
    fn faults_are_named_with_their_cause_unless_the_node_is_silent() {
        let snapshot = cluster(&[
            ("a", "True", "Unfit=False WatchdogAvailable=False KernelReady=True KernelDeadlock=False EtcdIsVoter=True"),
            ("b", "True", "Unfit=True DiskPressure=True MemoryPressure=True"),
            ("c", "Unknown", "Unfit=True DiskLow=True KernelDeadlock=True"),
            ("d", "True", "DiskPressure=True MemoryPressure=True KernelDeadlock=True StorageReady=False"),
        ]);
        let problems: Vec<_> = findings(&snapshot, Timestamp::UNIX_EPOCH).into_iter().map(|it| it.problem).collect();
        let expected = [
            "d reported KernelDeadlock=True (no reason)",
            "d reported StorageReady=False (no reason)",
            "d cannot run Pods: its disk is nearly full",
            "b, d may evict Pods for lack of memory",
            "b cannot run Pods: why",
        ];
        assert_eq!(problems, expected);
    }

    #[test]
    fn nodes_without_a_memory_cgroup_share_one_finding() {
        let mut snapshot = cluster(&[("old", "True", "")]);
        for (name, has_cgroup) in [("a", "false"), ("b", "true"), ("c", "false")] {
            let metadata = json!({"name": name, "annotations": {"barque.dev/memory-cgroup": has_cgroup}});
            let node = json!({"metadata": metadata, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
            snapshot.stage(&Op::Put(Key::new("nodes", "", name), Draft::encode(&Object::from_value(node).unwrap())));
        }
        let found = findings(&snapshot, Timestamp::UNIX_EPOCH);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].code, "NodeLimitsNotEnforced");
        assert_eq!(found[0].objects, ["a", "c"]);
    }

    #[test]
    fn only_barques_own_old_agents_are_too_old() {
        let mut snapshot = cluster(&[("silent", "True", "")]);
        assert_eq!(of_old_agents(&snapshot), None);
        for (name, version) in [("a", "v1.36.0-barque.0.5.0"), ("b", "v1.36.0-barque.0.6.0"), ("c", "v0.1.0")] {
            let node = json!({"metadata": {"name": name}, "status": {"nodeInfo": {"kubeletVersion": version}}});
            snapshot.stage(&Op::Put(Key::new("nodes", "", name), Draft::encode(&Object::from_value(node).unwrap())));
        }
        assert_eq!(of_old_agents(&snapshot).unwrap().problem, "the agents of a are older than 0.6.0");
    }

    #[test]
    fn a_conditions_type_stays_text() {
        assert!(of_nodes(&cluster(&[("a", "True", "Odd\u{1b}[2J\n!=True")])).0.ends_with("Odd [2J !"));
    }

    #[test]
    fn a_filling_disk_is_one_finding_that_becomes_critical() {
        for (stage, severity) in
            [("DiskLow=True", Severity::Warning), ("DiskLow=True DiskPressure=True", Severity::Critical)]
        {
            let found = findings(&cluster(&[("a", "True", stage)]), Timestamp::UNIX_EPOCH);
            let found: Vec<_> = found.iter().map(|it| (it.key(), it.severity)).collect();
            assert_eq!(found, [("nodes/NodeDiskLow/".to_owned(), severity)]);
        }
    }
}
