//! A Lease in `kube-node-lease` for every node that lives, as a kubelet keeps
//! one: for those who look there, `kubectl describe node` among them. Nothing
//! here is decided by it. Heartbeats stay out of the log; the leader renews the
//! Leases by what it hears, a few at a time.
//!
//! Source: `pkg/kubelet/util/nodelease.go` and `component-helpers/apimachinery/lease`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_api::k8s_openapi::api::coordination::v1::Lease;
use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_micro_time;
use barque_model::clock;
use barque_runtime::{
    Batch, Controller, Event, EventSource, Liveness, ObjectName, Picture, Reconcile, ReconcileContext, Record, Write,
    WriteKind,
};
use parking_lot::Mutex;
use serde_json::json;

use super::{Ears, Hearing, NODES, NodeLifecycleOptions, all_nodes};
use crate::indexes::{Typed, decode};
use crate::patch;

const LEASES: &str = "leases.coordination.k8s.io";
const NAMESPACE: &str = "kube-node-lease";
/// Pause between passes, and between a kubelet's renewals.
const PERIOD: Duration = Duration::from_secs(10);
/// Leases written in one pass, and so together in the log: five a second.
const MAX_PER_PASS: usize = 50;
/// A Lease holds for so many intervals between its renewals.
const INTERVALS: u32 = 4;

/// How Leases are renewed in a cluster of so many nodes.
struct Pace {
    /// All have had their turn after an interval.
    leases_per_pass: usize,
    /// From one renewal of a Lease to the next.
    interval: Duration,
}

impl Pace {
    fn of(nodes: usize) -> Self {
        let passes = nodes.div_ceil(MAX_PER_PASS).max(1);
        Self { leases_per_pass: nodes.div_ceil(passes), interval: PERIOD * passes as u32 }
    }
}

/// See the module's documentation.
pub struct NodeLeaseController {
    options: NodeLifecycleOptions,
    liveness: Arc<dyn Liveness>,
    /// When this leader renewed the Leases of nodes. Only a cache: what it does
    /// not know is left alone for a little longer.
    renewed: Mutex<HashMap<Arc<str>, Timestamp>>,
}

impl NodeLeaseController {
    /// A controller that hears of nodes through `liveness`.
    pub fn new(options: NodeLifecycleOptions, liveness: Arc<dyn Liveness>) -> Self {
        Self { options, liveness, renewed: Mutex::default() }
    }
}

impl Controller for NodeLeaseController {
    fn name(&self) -> &'static str {
        "node-lease"
    }

    fn source(&self) -> EventSource {
        EventSource("node-lease-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[]
    }

    fn always(&self) -> Vec<ObjectName> {
        vec![ObjectName::new("", NODES)]
    }

    fn keys(&self, _event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        Vec::new()
    }

    fn reconcile(&self, context: &ReconcileContext, _key: &ObjectName) -> Reconcile {
        let (snapshot, now) = (&context.snapshot, context.now);
        let nodes = all_nodes(snapshot);
        let pace = Pace::of(nodes.len());
        let ears = Ears::new(&self.options, self.liveness.as_ref(), context);
        let mut renewed = self.renewed.lock();
        renewed.retain(|node, _| snapshot.find(NODES, "", node).is_some());
        let mut due: Vec<_> = nodes
            .iter()
            .filter(|node| ears.hear(&node.value) == Hearing::Alive)
            .filter_map(|node| {
                let name = &node.record.key().object.name;
                let lease = snapshot.find(LEASES, NAMESPACE, name);
                Some((left_if_due(lease, renewed.get(name).copied(), now)?, node, lease))
            })
            .collect();
        due.sort_by_key(|(left, ..)| *left);
        due.truncate(pace.leases_per_pass);
        renewed.extend(due.iter().map(|(_, node, _)| (Arc::clone(&node.record.key().object.name), now)));
        let writes: Vec<_> = due.into_iter().filter_map(|(_, node, lease)| renew(node, lease, &pace, now)).collect();
        let batches = if writes.is_empty() { Vec::new() } else { vec![Batch::of(writes).best_effort()] };
        // Without the rest a resync would bring the next pass forward.
        Reconcile { batches, requeue_after: Some(PERIOD), rest: Some(PERIOD), ..Reconcile::default() }
    }
}

/// For how long a Lease still holds, if this leader is to renew it.
fn left_if_due(lease: Option<&Arc<Record>>, renewed_here: Option<Timestamp>, now: Timestamp) -> Option<Duration> {
    let Some((since, length)) = lease.and_then(held) else {
        // Those that end before the next pass go before new ones.
        return Some(PERIOD);
    };
    // The store keeps microseconds.
    let ours = renewed_here.is_some_and(|time| time.as_microsecond() == since.as_microsecond());
    // A former leader has renewed it, or its holder does: whoever does so in
    // time is not disturbed.
    let due = ours || clock::pause_left(now, since, length / 2).is_zero();
    due.then(|| clock::pause_left(now, since, length))
}

/// Since when a Lease holds, and for how long; `None` if it does not say.
fn held(record: &Arc<Record>) -> Option<(Timestamp, Duration)> {
    let lease = decode::<Lease>(Arc::clone(record))?;
    let spec = lease.value.spec.as_ref()?;
    let seconds = u64::try_from(spec.lease_duration_seconds?).ok()?;
    Some((spec.renew_time.as_ref()?.0, Duration::from_secs(seconds)))
}

/// Makes or renews the Lease of a node.
fn renew(node: &Typed<Node>, lease: Option<&Arc<Record>>, pace: &Pace, now: Timestamp) -> Option<Write> {
    let name = &*node.record.key().object.name;
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": name, "uid": node.record.uid()});
    let mut wanted = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": name, "namespace": NAMESPACE, "ownerReferences": [owner]},
        "spec": {
            "holderIdentity": name,
            "leaseDurationSeconds": (pace.interval * INTERVALS).as_secs(),
            "renewTime": format_micro_time(now),
        },
    });
    let Some(record) = lease else { return Some(patch::create(LEASES, Object::from_value(wanted).ok()?)) };
    // Refused if its holder comes first.
    wanted["metadata"]["resourceVersion"] = json!(record.revision().to_string());
    Some(patch::write_to(LEASES, record, WriteKind::Patch(wanted)))
}

#[cfg(test)]
mod tests {
    use barque_runtime::runner::carry_out;
    use barque_runtime::{DeleteOptions, NothingOutside, Term};
    use futures::FutureExt;

    use super::*;
    use crate::RegistrySource;
    use crate::garbage::GarbageCollector;
    use crate::testing::Cluster;

    fn cluster(nodes: &[&str]) -> Cluster {
        let kinds = Arc::new(barque_api::kinds::builtin());
        let registry: RegistrySource = Arc::new(move || Arc::clone(&kinds));
        let mut cluster = Cluster::with_liveness(move |_, liveness| {
            let options = NodeLifecycleOptions::default();
            vec![
                Arc::new(NodeLeaseController::new(options, Arc::clone(liveness) as _)) as _,
                Arc::new(GarbageCollector::new(Arc::clone(&registry), Arc::default(), Arc::new(NothingOutside))) as _,
            ]
        });
        for name in nodes {
            cluster.create(NODES, json!({"metadata": {"name": name}}));
        }
        cluster
    }

    /// Time passes, and these nodes give a sign of life; gives the number of
    /// writes that follow.
    fn pass(cluster: &mut Cluster, time: Duration, live: &[&str]) -> usize {
        let before = cluster.writes();
        cluster.advance(time);
        for node in live {
            cluster.liveness.beat(node);
        }
        cluster.settle();
        cluster.writes() - before
    }

    fn renewed(cluster: &Cluster, node: &str) -> String {
        cluster.object(LEASES, NAMESPACE, node).unwrap().text(&["spec", "renewTime"]).to_owned()
    }

    /// The node's holder renews its Lease itself; gives the time.
    fn renew_as_holder(cluster: &mut Cluster, node: &str) -> String {
        let now = cluster.now_text();
        cluster.patch(LEASES, NAMESPACE, node, json!({"spec": {"renewTime": now}}));
        now
    }

    #[test]
    fn nodes_that_live_have_the_lease_of_a_kubelet() {
        let mut cluster = cluster(&["a", "b"]);
        pass(&mut cluster, PERIOD, &["a"]);
        let owners = |cluster: &Cluster, name: &str| {
            let (node, lease) = (cluster.object(NODES, "", name), cluster.object(LEASES, NAMESPACE, name));
            let owner = json!({"apiVersion": "v1", "kind": "Node", "name": name, "uid": node.unwrap().uid()});
            assert_eq!(lease.unwrap().get(&["metadata", "ownerReferences"]), Some(&json!([owner])));
        };
        owners(&cluster, "a");
        let spec = json!({
            "holderIdentity": "a", "leaseDurationSeconds": 40, "renewTime": "2026-01-01T00:00:10.000000Z",
        });
        assert_eq!(cluster.object(LEASES, NAMESPACE, "a").unwrap().get(&["spec"]), Some(&spec));
        assert!(cluster.object(LEASES, NAMESPACE, "b").is_none(), "nobody has heard of it");

        pass(&mut cluster, PERIOD, &["a", "b"]);
        assert_eq!(renewed(&cluster, "a"), "2026-01-01T00:00:20.000000Z");
        pass(&mut cluster, 2 * PERIOD, &["b"]);
        assert_eq!(renewed(&cluster, "a"), "2026-01-01T00:00:20.000000Z", "it is silent");
        assert_eq!(renewed(&cluster, "b"), "2026-01-01T00:00:40.000000Z");

        cluster.delete(NODES, "", "a", DeleteOptions::default());
        cluster.delete(NODES, "", "b", DeleteOptions::default());
        cluster.create(NODES, json!({"metadata": {"name": "b"}}));
        pass(&mut cluster, PERIOD, &["a", "b"]);
        assert!(cluster.object(LEASES, NAMESPACE, "a").is_none(), "it goes with its node");
        owners(&cluster, "b");
    }

    #[test]
    fn the_more_nodes_the_slower() {
        for (nodes, leases, seconds) in [(0, 0, 10), (1, 1, 10), (50, 50, 10), (51, 26, 20), (5_000, 50, 1_000)] {
            let pace = Pace::of(nodes);
            assert_eq!((pace.leases_per_pass, pace.interval.as_secs()), (leases, seconds), "{nodes} nodes");
        }
    }

    #[test]
    fn many_nodes_take_turns_and_a_new_leader_keeps_them() {
        let names: Vec<String> = (0..120).map(|number| format!("n{number}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut cluster = cluster(&names);
        let writes = |cluster: &mut Cluster, passes: usize| -> Vec<usize> {
            (0..passes).map(|_| pass(cluster, PERIOD, &names)).collect()
        };
        assert_eq!(writes(&mut cluster, 6), [40; 6]);
        assert_eq!(cluster.objects(LEASES).len(), names.len(), "each has had two turns");
        cluster.new_leader();
        // They hold for two minutes.
        assert_eq!(writes(&mut cluster, 7), [0, 0, 0, 40, 40, 40, 40]);
    }

    #[test]
    fn who_renews_the_lease_itself_is_not_disturbed() {
        let mut cluster = cluster(&["a"]);
        assert_eq!(pass(&mut cluster, PERIOD, &["a"]), 1);
        for _ in 0..5 {
            pass(&mut cluster, PERIOD / 2, &["a"]);
            renew_as_holder(&mut cluster, "a");
            assert_eq!(pass(&mut cluster, PERIOD / 2, &["a"]), 0);
        }
        let writes: Vec<usize> = (0..3).map(|_| pass(&mut cluster, PERIOD, &["a"])).collect();
        assert_eq!(writes, [0, 1, 1], "its holder has stopped");
    }

    #[test]
    fn a_holder_that_comes_first_wins() {
        let mut cluster = cluster(&["a"]);
        pass(&mut cluster, PERIOD, &["a"]);
        let leader = NodeLeaseController::new(NodeLifecycleOptions::default(), Arc::clone(&cluster.liveness) as _);
        cluster.advance(2 * PERIOD);
        cluster.liveness.beat("a");
        let decided = leader.reconcile(&cluster.context(), &leader.always()[0]);
        assert_eq!(decided.batches.len(), 1);
        let by_holder = renew_as_holder(&mut cluster, "a");
        let client = cluster.client();
        let done = carry_out(client.as_ref(), Term(1), leader.source(), decided).now_or_never();
        assert!(done.unwrap().1.is_ok());
        assert_eq!(renewed(&cluster, "a"), by_holder);
    }
}
