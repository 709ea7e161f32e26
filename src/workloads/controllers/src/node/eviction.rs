//! The taint eviction controller: deletes Pods that do not put up with a
//! `NoExecute` taint of their node, once their patience is over.
//!
//! The clock starts when the taint was put (or the Pod bound, if that was
//! later), which the objects say; a change of leader does not restart it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Node, Pod, Taint};
use barque_model::clock;
use barque_runtime::fencing::{LEASES, PodRef};
use barque_runtime::{
    Batch, Controller, Event, EventKind, EventSource, EventType, Liveness, ObjectName, Outline, Picture, Planned,
    Reconcile, ReconcileContext, Revision, Snapshot,
};
use parking_lot::Mutex;

use super::fencing::awaiting_fence;
use super::replacement::{NodeFailure, may_evict_early};
use super::taints::{Patience, patience};
use super::zones::{Zones, zone_of};
use super::{Ears, Hearing, NODES, NodeLifecycleOptions, UNREACHABLE, all_nodes, gives_up, node_taints};
use crate::indexes::{Indexes, Typed, decode};
use crate::{patch, pods};

/// See the module's documentation.
pub struct TaintEvictionController {
    options: NodeLifecycleOptions,
    liveness: Arc<dyn Liveness>,
    indexes: Arc<Indexes>,
    /// Pods with an eviction ahead, by node; only to tell when one is
    /// cancelled.
    planned: Mutex<HashMap<String, BTreeSet<ObjectName>>>,
    /// When (in the controller's own time) a taint that does not say when it
    /// was put was first noticed, by node and key.
    noticed: Mutex<HashMap<(String, String), Duration>>,
    /// As they were judged last, with the stamp of the Nodes then.
    zones: Mutex<Option<(Revision, Arc<Zones>)>>,
}

impl TaintEvictionController {
    /// A controller that holds evictions back as the node lifecycle does.
    pub fn new(options: NodeLifecycleOptions, liveness: Arc<dyn Liveness>, indexes: Arc<Indexes>) -> Self {
        Self {
            options,
            liveness,
            indexes,
            planned: Mutex::default(),
            noticed: Mutex::default(),
            zones: Mutex::default(),
        }
    }

    fn look_at(&self, context: &ReconcileContext, node: &Typed<Node>) -> Reconcile {
        let name = &*node.record.key().object.name;
        let taints: Vec<&Taint> = node_taints(&node.value).iter().filter(|taint| taint.effect == "NoExecute").collect();
        if taints.is_empty() && !self.planned.lock().contains_key(name) {
            return Reconcile::done();
        }
        let ages = self.ages(context, name, &taints);
        let taints: Vec<(&Taint, Duration)> = taints.into_iter().zip(ages).collect();
        let held_back = self.held_back(context, node);
        let replacement = if held_back { None } else { self.replacement(context, node) };
        let (mut due, mut ahead, mut next) = (Vec::new(), BTreeSet::new(), None::<Duration>);
        let on_node = self.indexes.pods_on(context, name);
        let covered = awaiting_fence(&context.snapshot, &node.record, self.options.has_fence_command);
        for pod in &on_node {
            if pod.value.metadata.deletion_timestamp.is_some() {
                continue;
            }
            let awaits_fence = match &covered {
                Ok(covered) => !covered.is_empty() && covered.contains(&PodRef::of(&pod.record)),
                // The lease may cover any Pod. The loop `fencing-leases` reports the error.
                Err(_) => true,
            };
            let Some(mut left) = time_left(&pod.value, &taints, held_back || awaits_fence, context) else { continue };
            if let Some(wait) = replacement
                && !awaits_fence
                && may_evict_early(&pod.value, &node.value, NodeFailure::Dead, context)
            {
                left = left.min(wait);
            }
            if left.is_zero() {
                due.push(pod);
            } else {
                ahead.insert(pod.record.key().object.clone());
                next = Some(next.map_or(left, |earlier| earlier.min(left)));
            }
        }
        // Another node may become able to take a waiting Pod, and its change does not lead here.
        if let Some(after) = self.options.replace_after.filter(|_| replacement.is_some()) {
            next = next.map(|next| next.min(after));
        }
        let mut reconcile = Reconcile { requeue_after: next, ..Reconcile::default() };
        if held_back && taints.iter().any(|(taint, _)| gives_up(taint)) {
            let soon = self.options.monitor_period;
            reconcile.requeue_after = Some(next.map_or(soon, |next| next.min(soon)));
        }
        self.tell_cancelled(name, &on_node, &due, ahead, held_back, &mut reconcile);
        if !due.is_empty() {
            let why = "Taint manager: deleting due to NoExecute taint";
            let mark = |pod: &&Typed<Pod>| pods::mark_disrupted(pod, context.now, "DeletionByTaintManager", why);
            reconcile.batches.push(Batch::of(due.iter().filter_map(mark)));
            let deletions = due.iter().map(|pod| {
                let message = format!("Marking for deletion Pod {}", pod.record.key().object);
                let note = patch::note("pods", &pod.record, EventType::Normal, "TaintManagerEviction", message);
                Planned { write: patch::delete("pods", &pod.record), notes: vec![note] }
            });
            reconcile.batches.push(Batch { writes: deletions.collect(), ..Batch::default() });
        }
        reconcile
    }

    /// With fast replacement: the least time until an unreachable node will have been down for long enough.
    fn replacement(&self, context: &ReconcileContext, node: &Typed<Node>) -> Option<Duration> {
        let after = self.options.replace_after?;
        if !node_taints(&node.value).iter().any(|taint| gives_up(taint) && taint.key == UNREACHABLE) {
            return None;
        }
        let down_for = self.liveness.down_for(&node.record.key().object.name);
        let down_for = down_for.filter(|_| self.zones(&context.snapshot).allows_replacement());
        Some(after.saturating_sub(down_for.unwrap_or_default()))
    }

    /// How long ago each taint was put.
    fn ages(&self, context: &ReconcileContext, node: &str, taints: &[&Taint]) -> Vec<Duration> {
        let mut noticed = self.noticed.lock();
        noticed.retain(|(other, key), _| other != node || taints.iter().any(|taint| taint.key == *key));
        let age = |taint: &&Taint| match taint.time_added.as_ref().and_then(|added| clock::age(context.now, added.0)) {
            Some(age) => age,
            None => {
                let when = noticed.entry((node.to_owned(), taint.key.clone())).or_insert(context.running_for);
                context.running_for.saturating_sub(*when)
            }
        };
        taints.iter().map(age).collect()
    }

    /// Whether Pods of a node that looks dead are to be left alone: this
    /// leader has not listened for long enough, the node is heard again, or
    /// so much looks dead that something else must be wrong.
    fn held_back(&self, context: &ReconcileContext, node: &Typed<Node>) -> bool {
        if !node_taints(&node.value).iter().any(gives_up) {
            return false;
        }
        let ears = Ears::new(&self.options, self.liveness.as_ref(), context);
        if !ears.may_evict() {
            return true;
        }
        // A node may be heard and still say that it is not ready.
        let silent = super::ready(&node.value) == "Unknown";
        if silent && ears.hear(&node.value) != Hearing::Silent {
            return true;
        }
        let zones = self.zones(&context.snapshot);
        let is_braked = zones.brakes(&node.value, self.liveness.is_down(&node.record.key().object.name));
        zones.pause(&zone_of(&node.value), is_braked).is_none()
    }

    /// Judging them takes all nodes, and each that was given up asks in every period
    /// for as long as it is held back.
    fn zones(&self, snapshot: &Snapshot) -> Arc<Zones> {
        let stamp = snapshot.changed(NODES);
        let mut last = self.zones.lock();
        last.take_if(|(judged, _)| *judged != stamp);
        let (_, zones) = last.get_or_insert_with(|| (stamp, Arc::new(Zones::of(&all_nodes(snapshot), &self.options))));
        Arc::clone(zones)
    }

    fn tell_cancelled(
        &self,
        node: &str,
        on_node: &[Typed<Pod>],
        due: &[&Typed<Pod>],
        ahead: BTreeSet<ObjectName>,
        held_back: bool,
        reconcile: &mut Reconcile,
    ) {
        let mut planned = self.planned.lock();
        if held_back {
            // Nothing is cancelled, only postponed.
            return;
        }
        let before = planned.remove(node).unwrap_or_default();
        for pod in on_node {
            let name = &pod.record.key().object;
            let evicted = due.iter().any(|other| other.record.key().object == *name);
            let deleted = pod.value.metadata.deletion_timestamp.is_some();
            if before.contains(name) && !ahead.contains(name) && !evicted && !deleted {
                let message = format!("Cancelling deletion of Pod {name}");
                let note = patch::note("pods", &pod.record, EventType::Normal, "TaintManagerEviction", message);
                reconcile.events.push(note);
            }
        }
        if !ahead.is_empty() {
            planned.insert(node.to_owned(), ahead);
        }
    }
}

/// How long a Pod may stay; `None` if for ever.
fn time_left(
    pod: &Pod,
    taints: &[(&Taint, Duration)],
    held_back: bool,
    context: &ReconcileContext,
) -> Option<Duration> {
    let bound_for = pods::bound_at(pod).and_then(|bound| clock::age(context.now, bound)).unwrap_or(Duration::MAX);
    let mut least = None::<Duration>;
    for (taint, age) in taints.iter().filter(|(taint, _)| !(held_back && gives_up(taint))) {
        let left = match patience(pod, taint) {
            Patience::Endless => continue,
            Patience::None => Duration::ZERO,
            Patience::For(length) => length.saturating_sub((*age).min(bound_for)),
        };
        least = Some(least.map_or(left, |earlier| earlier.min(left)));
    }
    least
}

impl Controller for TaintEvictionController {
    fn name(&self) -> &'static str {
        "tainteviction"
    }

    fn source(&self) -> EventSource {
        EventSource("taint-eviction-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[NODES, "pods", LEASES]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[NODES]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        if matches!(&*key.resource, NODES | LEASES) {
            return vec![key.object.clone()];
        }
        if event.kind == EventKind::Deleted {
            return Vec::new();
        }
        let Some(pod) = Outline::of(&event.record) else { return Vec::new() };
        let Some(record) = snapshot.find(NODES, "", &pod.node_name) else { return Vec::new() };
        let Some(node) = decode::<Node>(Arc::clone(record)) else { return Vec::new() };
        let tainted = node_taints(&node.value).iter().any(|taint| taint.effect == "NoExecute");
        tainted.then(|| record.key().object.clone()).into_iter().collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(NODES, "", &key.name) else {
            self.planned.lock().remove(&*key.name);
            self.noticed.lock().retain(|(node, _), _| *node != *key.name);
            return Reconcile::done();
        };
        match decode::<Node>(Arc::clone(record)) {
            Some(node) => self.look_at(context, &node),
            None => Reconcile::done(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::Cluster;

    fn cluster_and_controller() -> (Cluster, Arc<TaintEvictionController>) {
        let made = Arc::<Mutex<Vec<_>>>::default();
        let kept = Arc::clone(&made);
        let cluster = Cluster::with_liveness(move |indexes, liveness| {
            let ears: Arc<dyn Liveness> = Arc::clone(liveness) as _;
            let options = NodeLifecycleOptions::default();
            let controller = Arc::new(TaintEvictionController::new(options, ears, Arc::clone(indexes)));
            kept.lock().push(Arc::clone(&controller));
            vec![controller as _]
        });
        let controller = Arc::clone(&made.lock()[0]);
        (cluster, controller)
    }

    /// Keeps out a walk over all nodes for each one that is dead.
    #[test]
    fn zones_are_judged_anew_only_when_a_node_has_changed() {
        let (mut cluster, controller) = cluster_and_controller();
        cluster.create("nodes", json!({"metadata": {"name": "dead"}}));
        let before = controller.zones(&cluster.snapshot());
        assert!(before.all_disrupted());
        cluster.create("pods", json!({"metadata": {"name": "p", "namespace": "default"}}));
        assert!(Arc::ptr_eq(&before, &controller.zones(&cluster.snapshot())));
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        cluster.create("nodes", json!({"metadata": {"name": "well"}, "status": status}));
        assert!(!controller.zones(&cluster.snapshot()).all_disrupted());
    }

    /// Keeps out a memory that grows with every node that there ever was.
    #[test]
    fn nodes_that_are_gone_are_forgotten() {
        let (mut cluster, controller) = cluster_and_controller();
        let taints = json!([{"key": "drain", "effect": "NoExecute"}]);
        cluster.create("nodes", json!({"metadata": {"name": "n"}, "spec": {"taints": taints}}));
        let patient = json!([{"key": "drain", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60}]);
        let metadata = json!({"name": "p", "namespace": "default"});
        cluster.create("pods", json!({"metadata": metadata, "spec": {"nodeName": "n", "tolerations": patient}}));
        cluster.settle();
        let remembers = || (controller.planned.lock().len(), controller.noticed.lock().len());
        assert_eq!(remembers(), (1, 1));
        cluster.delete("nodes", "", "n", barque_runtime::DeleteOptions::default());
        cluster.settle();
        assert_eq!(remembers(), (0, 0));
    }
}
