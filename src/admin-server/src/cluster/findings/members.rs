//! Findings about masters and nodes. No I/O.

use std::collections::BTreeSet;

use barque_admin::findings::{Area, Finding};
use barque_admin::network::abridged;
use barque_admin::status::ClusterStatus;
use barque_raft::{Survey, Unfit};
use barque_runtime::fencing::is_ready;
use barque_store::{MasterId, Snapshot};

/// Entries that a member may lack without it being a problem.
const MAX_LAG: u64 = 10_000;

pub fn silence(name: &str) -> String {
    format!("{name} does not respond")
}

pub fn of_members(status: &ClusterStatus, survey: &Survey) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add = |problem: String, remedy: &str| found.push(Finding::new(Area::Masters, problem, remedy));
    let ClusterStatus { voters, reachable, needed, .. } = *status;
    if voters > 0 && reachable < needed {
        add(
            format!(
                "quorum is lost: only {reachable} of {voters} voters respond, {needed} are needed; writes are unavailable"
            ),
            "start the other masters; if they are lost for good, see docs/operate/disaster-recovery.md#lost-quorum",
        );
    } else if status.leader.is_none() {
        add("there is no leader".to_owned(), "wait a few seconds; then check the links and disks of the masters");
    } else if !survey.survives(|_| false) {
        add("too few voters are fit and connected: writes may be unavailable".to_owned(), "see the other problems");
    } else if status.tolerates == 0 && voters > 1 {
        add("losing one more voter would lose quorum".to_owned(), "run three or five voters, and keep all of them up");
    }
    for (a, b) in survey.cut_links() {
        add(format!("the link between {a} and {b} is down"), "run `barque doctor` on both machines");
    }
    let has_quorum = reachable >= needed && status.leader.is_some();
    let newest = status.members.iter().filter_map(|member| member.feature_level).max();
    for member in &status.members {
        let name = &member.name;
        let log = format!("run `barque doctor` and `journalctl -u barque` on {name}");
        if !member.reachable {
            let replace = format!("barque cluster token create --replace {name}");
            add(silence(name), &format!("start it; if it is lost for good, run `{replace}`"));
        }
        match survey.unfit(MasterId(member.id)) {
            // These have other findings.
            None | Some(Unfit::Unreachable | Unfit::DiskFull) => {}
            Some(Unfit::OutOfSync) if !has_quorum => {}
            Some(Unfit::NoData) if !member.voter => {}
            Some(why) if why.is_of_disk() => {
                add(
                    format!("{name} is unfit: {why}"),
                    &format!("see `dmesg` on {name}, and repair or replace its disk"),
                );
            }
            Some(why) => add(format!("{name} is unfit: {why}"), &log),
        }
        if member.disk_full {
            add(format!("the disk of {name} is full"), "free space in its data directory");
        }
        if member.diverged {
            let problem = format!("the state of {name} differs from that of another member");
            add(problem, "see docs/operate/disaster-recovery.md");
        }
        if let Some(lag) = member.lag.filter(|lag| *lag > MAX_LAG) {
            add(format!("{name} is {lag} log entries behind"), &format!("if it does not catch up, {log}"));
        }
        if let (Some(reads), Some(newest)) = (member.feature_level, newest)
            && reads < newest
        {
            let level = status.feature_level;
            add(
                format!(
                    "{name} supports feature level {reads} and others {newest}: the cluster stays at {level} until all are upgraded"
                ),
                "finish the upgrade with `barque cluster upgrade`",
            );
        }
        if member.reachable && !member.voter && member.role != "learner" {
            add(format!("{name} is not a voter yet"), &format!("it votes when it has caught up; otherwise {log}"));
        }
    }
    found
}

/// Not among [`of_members`], which scripts wait on during an upgrade.
pub fn of_versions(status: &ClusterStatus) -> Option<Finding> {
    let versions: BTreeSet<&str> = status.members.iter().filter(|it| it.reachable).map(|it| &*it.version).collect();
    let problem = format!("the masters run {}", versions.iter().copied().collect::<Vec<_>>().join(" and "));
    (versions.len() > 1)
        .then(|| Finding::new(Area::Masters, problem, "finish the upgrade with `barque cluster upgrade`"))
}

/// A summary, and a finding unless all are ready.
pub fn of_nodes(snapshot: &Snapshot) -> (String, Option<Finding>) {
    let unready = snapshot.list("nodes", None).filter(|node| !is_ready(node));
    let unready: Vec<String> = unready.map(|node| node.key().object.name.to_string()).collect();
    let (count, all) = (unready.len(), snapshot.count("nodes"));
    let finding = Finding::new(
        Area::Nodes,
        format!("{count} of {all} nodes are not ready: {}", abridged(unready)),
        "see `kubectl describe node`, and delete those that are gone for good",
    );
    (format!("{} of {all} are ready", all - count), (count > 0).then_some(finding))
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn nodes_that_are_not_ready_are_named() {
        let mut snapshot = Snapshot::default();
        assert_eq!(of_nodes(&snapshot).1, None);
        for (name, ready) in [("a", "True"), ("b", "Unknown"), ("c", "False")] {
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status});
            snapshot.stage(&Op::Put(Key::new("nodes", "", name), Draft::encode(&Object::from_value(node).unwrap())));
        }
        let (summary, finding) = of_nodes(&snapshot);
        assert_eq!([summary, finding.unwrap().problem], ["1 of 3 are ready", "2 of 3 nodes are not ready: b, c"]);
    }
}
