//! Tells kubelets for how long they may keep ConfigMaps and Secrets before
//! they ask again: the longer, the more nodes there are.
//!
//! Source: `pkg/controller/ttl`.

use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_runtime::{
    Batch, Controller, Event, EventKind, EventSource, ObjectName, Picture, Reconcile, ReconcileContext, Record,
    Snapshot, WriteKind,
};
use parking_lot::Mutex;
use serde_json::json;

use crate::{node, patch};

const NODES: &str = "nodes";
/// Annotation of a node, in seconds.
const TTL: &str = "node.alpha.kubernetes.io/ttl";

/// For clusters of `from` to `to` nodes. Sizes overlap, so that one node more
/// or less does not change all others again and again.
struct Step {
    from: usize,
    to: usize,
    seconds: &'static str,
}

const STEPS: [Step; 5] = [
    Step { from: 0, to: 100, seconds: "0" },
    Step { from: 90, to: 500, seconds: "15" },
    Step { from: 450, to: 1_000, seconds: "30" },
    Step { from: 900, to: 2_000, seconds: "60" },
    Step { from: 1_800, to: usize::MAX, seconds: "300" },
];

/// The step for a number of nodes, coming from another one.
fn step(before: usize, nodes: usize) -> usize {
    let mut step = before;
    while nodes > STEPS[step].to {
        step += 1;
    }
    while nodes < STEPS[step].from {
        step -= 1;
    }
    step
}

/// See the module's documentation.
#[derive(Default)]
pub struct NodeTtlController {
    /// The last step. Only a cache: a new leader reads it from the nodes.
    step: Mutex<Option<usize>>,
}

fn seconds(node: &Record) -> Option<String> {
    node.typed::<Node>().ok()?.metadata.annotations.as_ref()?.get(TTL).cloned()
}

/// The highest step that nodes have been told.
fn stored_step(snapshot: &Snapshot) -> usize {
    let told = snapshot.list(NODES, None).filter_map(|node| seconds(node));
    let steps = told.filter_map(|told| STEPS.iter().position(|step| step.seconds == told));
    steps.max().unwrap_or_default()
}

impl Controller for NodeTtlController {
    fn name(&self) -> &'static str {
        "ttl"
    }

    fn source(&self) -> EventSource {
        EventSource("ttl-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[NODES]
    }

    /// All nodes are looked at together: they are told the same.
    fn keys(&self, event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        let same = |previous: &Arc<Record>| seconds(previous) == seconds(&event.record);
        let concerned = event.kind == EventKind::Deleted || !event.previous.as_ref().is_some_and(same);
        if concerned { vec![ObjectName::new("", "")] } else { Vec::new() }
    }

    fn reconcile(&self, context: &ReconcileContext, _key: &ObjectName) -> Reconcile {
        let wanted = {
            let mut last = self.step.lock();
            let before = last.unwrap_or_else(|| stored_step(&context.snapshot));
            STEPS[*last.insert(step(before, context.snapshot.count(NODES)))].seconds
        };
        let others = context.snapshot.list(NODES, None).filter(|node| seconds(node).as_deref() != Some(wanted));
        let writes: Vec<_> = others
            .map(|node| {
                let patch = json!({"metadata": {"uid": node.uid(), "annotations": {TTL: wanted}}});
                patch::write_to(NODES, node, WriteKind::Patch(patch))
            })
            .collect();
        let batches = if writes.is_empty() { Vec::new() } else { vec![Batch::of(writes)] };
        Reconcile { batches, rest: node::rest(context.snapshot.count(NODES)), ..Reconcile::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use barque_runtime::DeleteOptions;

    use super::*;
    use crate::testing::Cluster;

    #[test]
    fn steps_overlap() {
        for (before, nodes, expected) in [
            (0, 100, 0),
            (0, 101, 1),
            (1, 90, 1),
            (1, 89, 0),
            (1, 501, 2),
            (2, 449, 1),
            (3, 2_001, 4),
            (4, 1_800, 4),
            (4, 1_799, 3),
            (0, 5_000, 4),
            (4, 3, 0),
        ] {
            assert_eq!(step(before, nodes), expected, "{before} {nodes}");
        }
    }

    fn told(cluster: &Cluster) -> BTreeSet<String> {
        cluster.objects(NODES).iter().map(|node| node.annotation(TTL).unwrap_or_default().to_owned()).collect()
    }

    #[test]
    fn all_nodes_are_told_the_same_also_by_the_next_leader() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(NodeTtlController::default()) as _]);
        let one = BTreeSet::from(["0".to_owned()]);
        let two = BTreeSet::from(["15".to_owned()]);
        for node in 0..=100 {
            assert!(node == 0 || told(&cluster) == one);
            cluster.create(NODES, json!({"metadata": {"name": format!("n{node}")}}));
            cluster.settle();
        }
        assert_eq!(told(&cluster), two);
        let remove = |cluster: &mut Cluster, nodes: std::ops::Range<usize>| {
            for node in nodes {
                cluster.delete(NODES, "", &format!("n{node}"), DeleteOptions::default());
            }
            cluster.settle();
        };
        remove(&mut cluster, 0..10);
        let writes = cluster.writes();
        cluster.new_leader();
        cluster.settle();
        assert_eq!((told(&cluster), cluster.writes()), (two, writes), "91 nodes are enough to stay");
        cluster.die_every(7);
        remove(&mut cluster, 10..12);
        assert_eq!(told(&cluster), one);
    }
}
