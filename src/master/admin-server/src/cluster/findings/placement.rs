//! Findings about the nodes that the scheduler ranks last, and about Pods that cannot start where they are. No I/O.

use std::time::Duration;

use barque_admin::findings::{Area, Finding, Health, Severity};
use barque_admin::network::abridged;
use barque_api::clock;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_scheduler::moves::{penalty, stranded};
use barque_store::Snapshot;
use barque_teams::review::team;

pub const STRANDED: &str = "PodsCannotStart";
/// A penalty is a problem only so long after the last failure. Later it is a precaution, which nobody should wait for.
const RECENT: Duration = Duration::from_mins(1);

/// Extends the summary of the nodes, which must be there already.
pub fn add(health: &mut Health, snapshot: &Snapshot, now: Timestamp) {
    let (mut all, mut recent, mut names) = (Vec::new(), Vec::new(), Vec::new());
    for record in snapshot.list("nodes", None) {
        let node = record.typed::<Node>().ok();
        let Some(taint) = node.as_deref().and_then(penalty) else { continue };
        let text = format!("{} ({})", record.key().object.name, taint.value.as_deref().unwrap_or("tainted"));
        if taint.time_added.as_ref().is_some_and(|time| !clock::pause_left(now, time.0, RECENT).is_zero()) {
            recent.push(text.clone());
            names.push(&record.key().object.name);
        }
        all.push(text);
    }
    if !all.is_empty() {
        health.summary.entry(Area::Nodes).or_default().push_str(&format!("; ranked last: {}", abridged(all)));
    }
    if !recent.is_empty() {
        let problem = format!("unreliable nodes are ranked last for new Pods: {}", abridged(recent));
        let finding = Finding::new(Area::Nodes, problem, "run `barque doctor` on them");
        health.findings.push(finding.coded("NodeUnreliable", Severity::Info).shared_by(names));
    }
}

/// It takes a look at all Pods. A team can cause this, so its Pods are among the applications.
pub fn of_stranded_pods(snapshot: &Snapshot, now: Timestamp) -> Option<Finding> {
    let mut all = stranded(snapshot, now);
    all.retain(|_, pods| {
        pods.retain(|pod| team(snapshot, pod.split('/').next().unwrap_or_default()).is_none());
        !pods.is_empty()
    });
    let (nodes, pods): (Vec<String>, Vec<Vec<String>>) = all.into_iter().unzip();
    (!nodes.is_empty()).then(|| {
        let problem = format!(
            "Pods cannot start on {}, for lack of an image or a sandbox: {}",
            abridged(nodes.iter().cloned()),
            abridged(pods.concat())
        );
        Finding::new(
            Area::Nodes,
            problem,
            "see `kubectl describe pod POD -n NAMESPACE`, and docs/reference/scheduling.md#pods-that-cannot-start",
        )
        .coded(STRANDED, Severity::Warning)
        .shared_by(nodes)
    })
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_penalty_is_a_problem_only_at_first() {
        let taint = json!({"key": "barque.dev/unreliable", "value": "flapping", "effect": "PreferNoSchedule",
            "timeAdded": "2026-01-01T00:00:00Z"});
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a"}, "spec": {"taints": [taint]}});
        let mut snapshot = Snapshot::default();
        snapshot.stage(&Op::Put(Key::new("nodes", "", "a"), Draft::encode(&Object::from_value(node).unwrap())));
        for (now, problems) in [("2026-01-01T00:00:59Z", 1), ("2026-01-01T00:01:00Z", 0)] {
            let mut health = Health::default();
            add(&mut health, &snapshot, now.parse().unwrap());
            assert_eq!(health.findings.len(), problems);
            assert_eq!(health.summary[&Area::Nodes], "; ranked last: a (flapping)");
        }
    }
}
