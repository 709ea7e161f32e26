//! Findings about nodes that cannot run Pods, and about brakes that keep Pods from being replaced. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_admin::findings::{Area, Finding};
use barque_admin::network::abridged;
use barque_api::clock;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_controllers::{Brake, unfit_cause};
use barque_store::Snapshot;

/// Nodes word their causes themselves, so there may be as many as nodes.
const MAX_CAUSES: usize = 20;
/// The time that the leader needs to taint the dead machines of a zone.
const TAINT_DELAY: Duration = Duration::from_secs(10);

/// Such a node takes no Pods long before the agent's test of the disk fails.
fn lacks_space(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|it| it.type_ == "DiskPressure" && it.status == "True")
}

/// Whether a node has stopped being ready too recently to say that its machine is not known to be dead.
fn has_just_failed(snapshot: &Snapshot, name: &str, now: Timestamp) -> bool {
    let node = snapshot.find("nodes", "", name).and_then(|record| record.typed::<Node>().ok());
    let mut conditions = node.iter().flat_map(|it| &it.status).flat_map(|it| it.conditions.iter().flatten());
    let since = conditions.find(|it| it.type_ == "Ready").and_then(|it| it.last_transition_time.as_ref());
    since.is_some_and(|since| !clock::pause_left(now, since.0, TAINT_DELAY).is_zero())
}

pub fn findings(snapshot: &Snapshot, now: Timestamp) -> Vec<Finding> {
    let mut unfit: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for record in snapshot.list("nodes", None) {
        // A Node that cannot be decoded is reported as not ready.
        let Ok(node) = record.typed::<Node>() else { continue };
        if let Some(cause) = unfit_cause(&node).or_else(|| lacks_space(&node).then_some("its disk is nearly full")) {
            unfit.entry(cause.to_owned()).or_default().push(record.key().object.name.to_string());
        }
    }
    let unfit = unfit.into_iter().take(MAX_CAUSES).map(|(cause, nodes)| {
        Finding::new(
            Area::Nodes,
            format!("{} cannot run Pods: {cause}", abridged(nodes)),
            "free or repair the disk, or restart Docker; see docs/operate/node-failure.md#repair-an-unfit-node",
        )
    });
    let mut holding = Brake::holding(snapshot);
    holding.retain(|brake, nodes| *brake != Brake::Zone || !nodes.iter().all(|it| has_just_failed(snapshot, it, now)));
    let brakes = holding.into_iter().map(|(brake, nodes)| {
        let remedy = if brake == Brake::MostUnfit {
            "repair the nodes, or delete their Pods that are not ready"
        } else {
            "check the nodes and their links to the masters; if the machines are off, \
             see docs/operate/node-failure.md#release-the-pods-of-a-dead-machine"
        };
        Finding::new(Area::Nodes, format!("the Pods of {} are not being replaced: {brake}", abridged(nodes)), remedy)
    });
    unfit.chain(brakes).collect()
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn unfit_nodes_are_named_with_their_cause_unless_they_are_silent() {
        let mut snapshot = Snapshot::default();
        for (name, ready, unfit) in
            [("a", "True", "False"), ("b", "True", "True"), ("c", "Unknown", "True"), ("d", "True", "False")]
        {
            let conditions = json!([
                {"type": "Unfit", "status": unfit, "message": "writes to /d hang"}, {"type": "Ready", "status": ready},
                {"type": "DiskPressure", "status": if name == "d" { "True" } else { "False" }},
            ]);
            let node = json!({"metadata": {"name": name}, "status": {"conditions": conditions}});
            snapshot.stage(&Op::Put(Key::new("nodes", "", name), Draft::encode(&Object::from_value(node).unwrap())));
        }
        let problems: Vec<String> =
            findings(&snapshot, Timestamp::UNIX_EPOCH).into_iter().map(|it| it.problem).collect();
        assert_eq!(problems, ["d cannot run Pods: its disk is nearly full", "b cannot run Pods: writes to /d hang"]);
    }
}
