//! Which Pods a DaemonSet lacks and which are too many.

use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_runtime::{Batch, EventType, OnFailure, Planned, Reconcile};

use super::{Fit, Pass, hash};
use crate::indexes::Typed;
use crate::{namespace, patch, pods, template};

/// Most Pods that one pass creates, and deletes.
const BURST: usize = 250;

/// What a pass does about Pods.
#[derive(Default)]
pub struct Plan {
    /// Nodes that get a Pod.
    pub create: Vec<Arc<str>>,
    pub delete: Vec<Typed<Pod>>,
}

impl Plan {
    pub fn is_empty(&self) -> bool {
        self.create.is_empty() && self.delete.is_empty()
    }
}

impl Pass<'_> {
    pub fn manage(&mut self) -> Plan {
        let mut plan = Plan { create: Vec::new(), delete: self.stranded.clone() };
        plan.delete.retain(|pod| pod.value.metadata.deletion_timestamp.is_none());
        let names: Vec<Arc<str>> = self.places.keys().cloned().collect();
        for node in names {
            let place = &self.places[&node];
            let (fit, all) = (place.fit, place.pods.clone());
            let staying = all.iter().filter(|pod| pod.value.metadata.deletion_timestamp.is_none()).cloned();
            match fit {
                Fit::Run if all.is_empty() => plan.create.push(node),
                Fit::Never => plan.delete.extend(staying),
                Fit::Run | Fit::Continue => {
                    let running: Vec<_> = staying.filter(|pod| !self.remove_ended(&node, pod, &mut plan)).collect();
                    self.prune(&node, fit, &running, &mut plan);
                }
            }
        }
        plan
    }

    /// Whether a node may get a new Pod now. If not, asks for a pass at the end of the pause.
    pub fn may_replace(&mut self, node: &str) -> bool {
        let Some(hold) = self.backoff.hold(&self.set.value.metadata, node, self.context.running_for) else {
            return true;
        };
        self.look_again_in(hold.left);
        false
    }

    /// Puts a Pod that has ended on the list of those to delete, now or when
    /// it is time. False if it runs.
    fn remove_ended(&mut self, node: &str, pod: &Typed<Pod>, plan: &mut Plan) -> bool {
        let name = &pod.record.key().object;
        match pods::phase(&pod.value) {
            "Failed" => {
                // It stays during a pause, because it shows why it failed.
                if self.may_replace(node) {
                    let text = format!("Found failed daemon pod {name} on node {node}, will try to kill it");
                    self.notes.push(self.note(EventType::Warning, "FailedDaemonPod", text));
                    plan.delete.push(pod.clone());
                }
                true
            }
            "Succeeded" => {
                let text = format!("Found succeeded daemon pod {name} on node {node}, will try to delete it");
                self.notes.push(self.note(EventType::Normal, "SucceededDaemonPod", text));
                plan.delete.push(pod.clone());
                true
            }
            _ => false,
        }
    }

    /// Deletes all but the oldest Pod on a node. While Pods are replaced by
    /// surge, an old one stays until the new one beside it is available.
    fn prune(&self, node: &Arc<str>, fit: Fit, running: &[Typed<Pod>], plan: &mut Plan) {
        if !self.surges() {
            plan.delete.extend(running.iter().skip(1).cloned());
            return;
        }
        if running.is_empty() && fit == Fit::Run {
            plan.create.push(Arc::clone(node));
        }
        let (new, old): (Vec<_>, Vec<_>) = running.iter().partition(|pod| hash(&pod.value) == self.hash());
        plan.delete.extend(new.iter().skip(1).chain(old.iter().skip(1)).map(|pod| (*pod).clone()));
        if let (Some(new), Some(old)) = (new.first(), old.first())
            && (!pods::is_ready(&old.value) || self.is_available(&new.value))
        {
            plan.delete.push((*old).clone());
        }
    }

    pub fn carry_out(&self, mut plan: Plan, reconcile: &mut Reconcile) {
        if namespace::is_terminating(&self.context.snapshot, &self.set.record.key().object.namespace) {
            plan.create.clear();
        }
        plan.create.truncate(BURST);
        plan.delete.truncate(BURST);
        if !plan.delete.is_empty() {
            let deletions = plan.delete.iter().map(|pod| {
                let text = format!("Deleted pod: {}", pod.record.key().object.name);
                let note = self.note(EventType::Normal, "SuccessfulDelete", text);
                Planned { write: patch::delete("pods", &pod.record), notes: vec![note] }
            });
            let on_failure = Some(self.failed("FailedDelete", "Error deleting"));
            reconcile.batches.push(Batch { writes: deletions.collect(), on_failure, best_effort: false });
        }
        let creations = plan.create.iter().filter_map(|node| {
            let pod = self.new_pod(node)?;
            let note = self.note(EventType::Normal, "SuccessfulCreate", format!("Created pod: {}", pod.name()));
            Some(Planned { write: patch::create("pods", pod), notes: vec![note] })
        });
        let on_failure = || self.failed("FailedCreate", "Error creating");
        reconcile.batches.extend(template::slow_start(creations.collect(), on_failure));
    }

    fn failed(&self, reason: &'static str, what: &'static str) -> OnFailure {
        patch::tell_failure(self.note(EventType::Warning, reason, what), None)
    }
}
