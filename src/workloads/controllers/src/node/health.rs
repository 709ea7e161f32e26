//! The node lifecycle controller: conditions and taints.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::node_health::{FaultKind, Verdict};
use barque_api::world::format_time;
use barque_model::clock;
use barque_runtime::{
    Batch, Controller, Event, EventNote, EventSource, EventType, Liveness, ObjectName, Picture, Planned, Reconcile,
    ReconcileContext, Record, Revision, Write, WriteKind,
};
use parking_lot::Mutex;
use serde_json::json;

use super::outage::{OutageGuard, late_after};
use super::zones::{ZoneName, Zones, zone_of};
use super::{
    Ears, Hearing, NODES, NOT_READY, NodeLifecycleOptions, UNREACHABLE, all_nodes, conditions, gives_up, node_taints,
    ready, taints,
};
use crate::indexes::{Indexes, Typed, decode};
use crate::{patch, pods};

/// Key of the look at all nodes.
const CLUSTER: &str = ":cluster";
/// Nodes that came longer before a leader are no news to it: the one before has
/// told of them.
const UNTOLD: Duration = Duration::from_secs(3);

/// What a look at all nodes has found. For as long as it holds, there is nothing
/// to do for any but those that it names and those that change.
struct Round {
    /// Changes of Nodes up to here have been looked at.
    seen: Revision,
    /// When it was, in the controller's own time. Each term has another controller.
    at: Duration,
    /// Those that are not well, or whose grace may end while this holds.
    doubtful: BTreeMap<Arc<str>, Typed<Node>>,
    /// No node is [late](late_after) before this time.
    late_at: Duration,
}

/// See the module's documentation.
pub struct NodeLifecycleController {
    options: NodeLifecycleOptions,
    liveness: Arc<dyn Liveness>,
    indexes: Arc<Indexes>,
    /// When a node of a zone was last given up (in the controller's own time).
    /// Only a cache: the taints say it too, while they last.
    given_up: Mutex<HashMap<ZoneName, Duration>>,
    /// Nodes with their uids; only to tell when one comes or goes.
    known: Mutex<HashMap<Arc<str>, String>>,
    /// The last look at all nodes. Only a cache.
    round: Mutex<Option<Round>>,
    outage: Mutex<OutageGuard>,
}

impl NodeLifecycleController {
    /// A controller that hears of nodes through `liveness`.
    pub fn new(options: NodeLifecycleOptions, liveness: Arc<dyn Liveness>, indexes: Arc<Indexes>) -> Self {
        Self {
            options,
            liveness,
            indexes,
            given_up: Mutex::default(),
            known: Mutex::default(),
            round: Mutex::default(),
            outage: Mutex::default(),
        }
    }

    /// The nodes for which there may be something to do; all others are ready
    /// and within their grace. Also whether any node at all may be late.
    fn doubtful(&self, context: &ReconcileContext) -> (Vec<Typed<Node>>, bool) {
        // Nodes that live are heard twice in a grace, so a third of it is left to them.
        let holds_for = self.options.monitor_grace / 3;
        let longest_silence = Cell::new(Duration::ZERO);
        let stays_well = |node: &Typed<Node>| {
            let age = self.liveness.last_seen(&node.record.key().object.name);
            longest_silence.set(longest_silence.get().max(age.unwrap_or(Duration::MAX)));
            age.is_some_and(|age| age + holds_for <= self.options.monitor_grace)
                && ready(&node.value) == "True"
                && conditions::restore(node, context.now).is_none()
        };
        let in_doubt = |record: &Arc<Record>| {
            let node = decode::<Node>(Arc::clone(record)).filter(|node| !stays_well(node))?;
            Some((Arc::clone(&record.key().object.name), node))
        };
        let seen = context.snapshot.revision();
        let mut last = self.round.lock();
        let holding = last.take().filter(|round| context.running_for < round.at + holds_for);
        // Of thousands of nodes some always change: that is no reason to look at all.
        let followed = holding.and_then(|mut round| {
            let (changes, _) = context.view.changes(NODES, round.seen, usize::MAX).ok()?;
            for key in changes.iter().map(|change| change.record.key()) {
                round.doubtful.remove(&key.object.name);
                round.doubtful.extend(context.snapshot.get(key).and_then(in_doubt));
            }
            Some(Round { seen, ..round })
        });
        let round = last.insert(followed.unwrap_or_else(|| {
            let doubtful = context.snapshot.list(NODES, None).filter_map(in_doubt).collect();
            let late_at = context.running_for + late_after(&self.options).saturating_sub(longest_silence.get());
            Round { seen, at: context.running_for, doubtful, late_at }
        }));
        (round.doubtful.values().cloned().collect(), context.running_for >= round.late_at)
    }

    fn look_at_all(&self, context: &ReconcileContext) -> Reconcile {
        let ears = Ears::new(&self.options, self.liveness.as_ref(), context);
        let (nodes, may_be_late) = self.doubtful(context);
        let mut outage = self.outage.lock();
        outage.observe(&ears, context, &self.indexes, may_be_late);
        let mut reconcile = Reconcile { requeue_after: Some(self.options.monitor_period), ..Reconcile::default() };
        let (mut changes, mut marks) = (Vec::new(), Vec::new());
        for node in &nodes {
            match ears.hear(&node.value) {
                Hearing::Alive => {
                    changes.extend(conditions::restore(node, context.now).map(Planned::from));
                }
                Hearing::Silent => {
                    changes.extend(silence(node, context));
                    let name = &node.record.key().object.name;
                    // An agent may try unreachable masters before it finds a new leader.
                    if outage.is_lost(name) && (ears.may_evict() || self.liveness.is_down(name)) {
                        marks.extend(self.mark_pods(node, context));
                    }
                }
                Hearing::Unclear => {}
            }
        }
        // What changes a condition comes first; the rest follows in the pass
        // that it triggers, from what was stored.
        let quiet = changes.is_empty();
        push(&mut reconcile, changes);
        push(&mut reconcile, marks);
        let none_is_well = nodes.len() == context.snapshot.count(NODES);
        if quiet && ears.may_evict() && (none_is_well || nodes.iter().any(|node| is_to_be_given_up(&node.value))) {
            push(&mut reconcile, self.give_up(&all_nodes(&context.snapshot), &outage, context));
        }
        reconcile
    }

    /// The Pods of a lost node count as not ready, so that nothing is sent
    /// to them. Bound to the version: what the agent says goes before it.
    fn mark_pods(&self, node: &Typed<Node>, context: &ReconcileContext) -> Vec<Planned> {
        let on_node = self.indexes.pods_on(context, &node.record.key().object.name);
        let ready = on_node.into_iter().filter(|pod| pods::is_ready(&pod.value));
        ready
            .map(|pod| {
                let condition = json!({
                    "type": "Ready", "status": "False", "reason": "NodeNotReady",
                    "lastTransitionTime": format_time(context.now),
                    "observedGeneration": pod.value.metadata.generation,
                });
                let metadata = json!({"uid": pod.record.uid(), "resourceVersion": pod.record.revision().to_string()});
                let patch = json!({"metadata": metadata, "status": {"conditions": [condition]}});
                let write: Write = patch::write_to("pods", &pod.record, WriteKind::StrategicPatchStatus(patch));
                let note = patch::note("pods", &pod.record, EventType::Warning, "NodeNotReady", "Node is not ready");
                Planned { write, notes: vec![note] }
            })
            .collect()
    }

    /// What to tell of a node that has just come.
    fn registered(&self, node: &Typed<Node>, context: &ReconcileContext) -> Option<EventNote> {
        let (name, uid) = (&node.record.key().object.name, node.record.uid());
        let before = self.known.lock().insert(Arc::clone(name), uid.to_owned());
        let created = node.value.metadata.creation_timestamp.as_ref()?.0;
        let is_new =
            before.as_deref() != Some(uid) && clock::since(context.now, created) < context.running_for + UNTOLD;
        let message = format!("Node {name} event: Registered Node {name} in Controller");
        is_new.then(|| patch::note(NODES, &node.record, EventType::Normal, "RegisteredNode", message))
    }

    /// What to tell of a node that was there.
    fn removed(&self, node: &ObjectName) -> Option<EventNote> {
        let uid = self.known.lock().remove(&node.name)?;
        let name = &node.name;
        Some(EventNote {
            resource: NODES,
            object: node.clone(),
            uid,
            kind: EventType::Normal,
            reason: "RemovingNode",
            message: format!("Node {name} event: Removing Node {name} from Controller"),
            field_path: String::new(),
        })
    }

    /// Puts the taints that drive Pods away, one node of a zone at a time; or
    /// takes them all back when no node at all is ready.
    fn give_up(&self, nodes: &[Typed<Node>], outage: &OutageGuard, context: &ReconcileContext) -> Vec<Planned> {
        let zones = Zones::of(nodes, &self.options);
        if zones.all_disrupted() {
            let taken_back = nodes.iter().filter_map(|node| {
                let mut rest = node_taints(&node.value).to_vec();
                rest.retain(|taint| !gives_up(taint));
                taints::write(node, &rest)
            });
            return taken_back.map(Planned::from).collect();
        }
        let mut candidates: BTreeMap<ZoneName, Vec<&Typed<Node>>> = BTreeMap::new();
        for node in nodes {
            if is_to_be_given_up(&node.value) && !outage.is_awaited(&node.record.key().object.name, context) {
                candidates.entry(zone_of(&node.value)).or_default().push(node);
            }
        }
        let mut writes = Vec::new();
        let mut given_up = self.given_up.lock();
        for (zone, mut candidates) in candidates {
            let is_down = |node: &&Typed<Node>| self.liveness.is_down(&node.record.key().object.name);
            let is_braked = candidates.iter().all(|node| zones.brakes(&node.value, is_down(node)));
            candidates.retain(|node| is_braked || !zones.brakes(&node.value, is_down(node)));
            let Some(mut pause) = zones.pause(&zone, is_braked) else { continue };
            if self.options.replace_after.is_some() && zones.allows_replacement() && candidates.iter().any(is_down) {
                candidates.retain(is_down);
                pause = pause.min(self.options.monitor_period);
            }
            let in_this_term = given_up.get(&zone).map(|when| context.running_for.saturating_sub(*when));
            let by_taints = nodes
                .iter()
                .filter(|node| zone_of(&node.value) == zone)
                .flat_map(|node| node_taints(&node.value))
                .filter(|taint| gives_up(taint))
                .filter_map(|taint| taint.time_added.as_ref())
                .filter_map(|added| clock::age(context.now, added.0))
                .min();
            let last = [in_this_term, by_taints].into_iter().flatten().min();
            if last.is_some_and(|last| last < pause) {
                continue;
            }
            // The one that has been in trouble for longest.
            let longest = candidates.into_iter().max_by_key(|node| {
                let condition = super::condition(&node.value, "Ready");
                let since = condition.and_then(|condition| condition.last_transition_time.as_ref()).map(|time| time.0);
                (since.map(|since| clock::since(context.now, since)), Reverse(node.record.key().object.clone()))
            });
            let Some(node) = longest else { continue };
            let key = if ready(&node.value) == "False" { NOT_READY } else { UNREACHABLE };
            let mut list = taints::wanted(&node.value, context.now);
            list.push(taints::new(key, "NoExecute", context.now));
            writes.extend(taints::write(node, &list).map(Planned::from));
            given_up.insert(zone, context.running_for);
        }
        writes
    }
}

/// Whether no ready node reaches another. Then none is a better place for a Pod than the rest.
fn all_are_partitioned(context: &ReconcileContext) -> bool {
    let mut nodes = context.snapshot.list(NODES, None).filter_map(|record| record.typed::<Node>().ok());
    nodes.all(|node| Verdict::of(&node).has(&[FaultKind::Partitioned, FaultKind::Silent, FaultKind::NotReady]))
}

fn is_to_be_given_up(node: &Node) -> bool {
    matches!(ready(node), "False" | "Unknown") && !node_taints(node).iter().any(gives_up)
}

fn silence(node: &Typed<Node>, context: &ReconcileContext) -> Option<Planned> {
    let write = conditions::silence(node, context.now)?;
    let mut notes = Vec::new();
    if ready(&node.value) == "True" {
        let message = format!("Node {} status is now: NodeNotReady", node.record.key().object.name);
        notes.push(patch::note(NODES, &node.record, EventType::Normal, "NodeNotReady", message));
    }
    Some(Planned { write, notes })
}

/// One node that cannot be written must not keep the others waiting; all are
/// looked at again in the next period.
fn push(reconcile: &mut Reconcile, writes: Vec<Planned>) {
    if !writes.is_empty() {
        reconcile.batches.push(Batch { writes, on_failure: None, best_effort: true });
    }
}

impl Controller for NodeLifecycleController {
    fn name(&self) -> &'static str {
        "nodelifecycle"
    }

    fn source(&self) -> EventSource {
        EventSource("node-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[NODES]
    }

    fn always(&self) -> Vec<ObjectName> {
        vec![ObjectName::new("", CLUSTER)]
    }

    fn keys(&self, event: &Event, _snapshot: &Picture) -> Vec<ObjectName> {
        vec![event.record.key().object.clone()]
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        if &*key.name == CLUSTER {
            return self.look_at_all(context);
        }
        let Some(record) = context.snapshot.find(NODES, "", &key.name) else {
            return Reconcile { events: self.removed(key).into_iter().collect(), ..Reconcile::default() };
        };
        let Some(node) = decode::<Node>(Arc::clone(record)) else { return Reconcile::done() };
        let mut wanted = taints::wanted(&node.value, context.now);
        let is_partitioned = Verdict::of(&node.value).has(&[FaultKind::Partitioned]);
        if is_partitioned && all_are_partitioned(context) {
            wanted.retain(|taint| taint.key != taints::NO_NETWORK || taint.effect != "NoSchedule");
        }
        match taints::write(&node, &wanted) {
            // The next pass tells of the node: with a write that fails it would be lost.
            Some(write) => Reconcile::write(write),
            None => Reconcile {
                events: self.registered(&node, context).into_iter().collect(),
                // Its taint depends on the other nodes.
                requeue_after: is_partitioned.then_some(self.options.monitor_grace),
                ..Reconcile::default()
            },
        }
    }
}
