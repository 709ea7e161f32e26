//! The controllers of ReplicaSets and of ReplicationControllers: as many Pods
//! of a template are kept alive as asked.
//!
//! The two kinds differ in how they are written, not in what they do: a
//! ReplicationController is looked at as the ReplicaSet that it would be.
//! Rules and texts are those of upstream's `pkg/controller/replicaset`. It
//! needs no cache of expectations: the snapshot of a pass contains everything
//! that earlier passes wrote.

mod rank;

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetCondition, ReplicaSetSpec, ReplicaSetStatus};
use barque_api::k8s_openapi::api::core::v1::ReplicationController;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, OwnerReference, Time};
use barque_api::pod_move::REPLACES;
use barque_api::{Object, StatusError};
use barque_runtime::{
    Aftermath, Batch, Controller, Event, EventSource, EventType, ObjectName, OnFailure, Outline, Picture, Planned,
    Reconcile, ReconcileContext, Record, Write,
};

use crate::indexes::{Indexes, Typed, decode};
use crate::owners::{self, Claim, controller_of};
use crate::pods::Manager;
use crate::replacement_backoff::ReplacementBackoff;
use crate::{labels, namespace, patch, pods, template};

pub use rank::least_useful_first;

const REPLICA_SETS: &str = "replicasets.apps";
const CONTROLLERS: &str = "replicationcontrollers";
/// Most Pods that one pass creates or deletes.
const BURST: usize = 500;
/// Creations of the first batch of a set that has made a [`BURST`] of Pods and
/// met no failure. So many writes are in vain, once, if it meets one now.
const PROVEN_FIRST_BATCH: usize = 64;
/// A pass goes over all Pods of a set: one of a [`BURST`] or more rests so long
/// for each of them...
const REST_PER_POD: Duration = Duration::from_micros(40);
/// ...and no longer than this.
const MAX_REST: Duration = Duration::from_secs(1);

/// A kind that keeps Pods alive.
struct Flavour {
    /// Name of the duty.
    duty: &'static str,
    source: EventSource,
    watches: &'static [&'static str],
    manager: Manager,
    /// An object as a ReplicaSet.
    view: fn(Arc<Record>) -> Option<Typed<ReplicaSet>>,
    /// Whether Pods that are ending are counted in the status.
    counts_terminating: bool,
}

static REPLICA_SET: Flavour = Flavour {
    duty: "replicaset",
    source: EventSource("replicaset-controller"),
    watches: &[REPLICA_SETS, "pods"],
    manager: Manager { resource: REPLICA_SETS, api_version: "apps/v1", kind: "ReplicaSet" },
    view: decode::<ReplicaSet>,
    counts_terminating: true,
};

static REPLICATION_CONTROLLER: Flavour = Flavour {
    duty: "replicationcontroller",
    source: EventSource("replication-controller"),
    watches: &[CONTROLLERS, "pods"],
    manager: Manager { resource: CONTROLLERS, api_version: "v1", kind: "ReplicationController" },
    view: as_replica_set,
    counts_terminating: false,
};

/// See the module's documentation.
pub struct ReplicaSetController {
    flavour: &'static Flavour,
    indexes: Arc<Indexes>,
    backoff: ReplacementBackoff,
}

impl ReplicaSetController {
    /// A controller of ReplicaSets that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { flavour: &REPLICA_SET, indexes, backoff: ReplacementBackoff::default() }
    }

    /// A controller of ReplicationControllers.
    pub fn of_replication_controllers(indexes: Arc<Indexes>) -> Self {
        Self { flavour: &REPLICATION_CONTROLLER, indexes, backoff: ReplacementBackoff::default() }
    }
}

/// A ReplicationController as the ReplicaSet that it would be.
fn as_replica_set(record: Arc<Record>) -> Option<Typed<ReplicaSet>> {
    let controller = decode::<ReplicationController>(record)?;
    let value = &controller.value;
    let spec = value.spec.as_ref().map(|spec| ReplicaSetSpec {
        replicas: spec.replicas,
        min_ready_seconds: spec.min_ready_seconds,
        selector: LabelSelector { match_labels: spec.selector.clone(), match_expressions: None },
        template: spec.template.clone(),
    });
    let status = value.status.as_ref().map(|status| ReplicaSetStatus {
        replicas: status.replicas,
        fully_labeled_replicas: status.fully_labeled_replicas,
        ready_replicas: status.ready_replicas,
        available_replicas: status.available_replicas,
        terminating_replicas: None,
        observed_generation: status.observed_generation,
        conditions: status.conditions.as_ref().map(|conditions| {
            let same = conditions.iter().map(|condition| ReplicaSetCondition {
                type_: condition.type_.clone(),
                status: condition.status.clone(),
                reason: condition.reason.clone(),
                message: condition.message.clone(),
                last_transition_time: condition.last_transition_time.clone(),
            });
            same.collect()
        }),
    });
    let set = ReplicaSet { metadata: value.metadata.clone(), spec, status };
    Some(Typed { record: controller.record, value: Arc::new(set) })
}

impl Controller for ReplicaSetController {
    fn name(&self) -> &'static str {
        self.flavour.duty
    }

    fn source(&self) -> EventSource {
        self.flavour.source
    }

    fn watches(&self) -> &'static [&'static str] {
        self.flavour.watches
    }

    fn surveys(&self) -> &'static [&'static str] {
        std::slice::from_ref(&self.flavour.manager.resource)
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        if &*event.record.key().resource == self.flavour.manager.resource {
            return vec![event.record.key().object.clone()];
        }
        self.backoff.observe(event, self.flavour.manager.kind);
        self.flavour.manager.concerned(event, snapshot, &self.indexes)
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(self.flavour.manager.resource, &key.namespace, &key.name) else {
            return Reconcile::done();
        };
        let Some(set) = (self.flavour.view)(Arc::clone(record)) else { return Reconcile::done() };
        Pass { context, flavour: self.flavour, indexes: &self.indexes, backoff: &self.backoff, set }.run()
    }
}

/// How long a set of so many Pods gathers their changes.
fn rest(size: usize) -> Option<Duration> {
    (size >= BURST).then(|| REST_PER_POD.saturating_mul(u32::try_from(size).unwrap_or(u32::MAX)).min(MAX_REST))
}

/// The position of a Pod that is about to replace another of these. It does not count yet.
fn surge(active: &[Typed<Outline>]) -> Option<usize> {
    active.iter().position(|new| {
        let replaced = new.value.metadata.labels.as_ref().and_then(|labels| labels.get(REPLACES)).map(String::as_str);
        replaced.is_some_and(|uid| uid != new.record.uid() && active.iter().any(|old| old.record.uid() == uid))
    })
}

/// One look at one ReplicaSet.
struct Pass<'a> {
    context: &'a ReconcileContext,
    flavour: &'static Flavour,
    indexes: &'a Indexes,
    backoff: &'a ReplacementBackoff,
    set: Typed<ReplicaSet>,
}

/// A ReplicaSet's Pods.
#[derive(Default)]
struct Claimed {
    active: Vec<Typed<Outline>>,
    terminating: usize,
    /// Whether the writes release a Pod.
    releases: bool,
    writes: Vec<Write>,
}

impl Pass<'_> {
    fn run(&self) -> Reconcile {
        let Some(spec) = &self.set.value.spec else { return Reconcile::done() };
        let wanted = usize::try_from(spec.replicas.unwrap_or(1)).unwrap_or(0);
        let min_ready_seconds = spec.min_ready_seconds.unwrap_or(0);
        let mut claimed = self.claim_pods(&spec.selector);
        if claimed.active.len() == wanted + 1
            && let Some(at) = surge(&claimed.active)
        {
            claimed.active.remove(at);
        }
        let status = self.status(&claimed, min_ready_seconds);
        let mut reconcile = Reconcile::default();
        if !claimed.writes.is_empty() {
            reconcile.batches.push(Batch::of(claimed.writes.iter().cloned()));
        }
        let mut delay = None;
        if self.set.value.metadata.deletion_timestamp.is_none() {
            let have = claimed.active.len();
            // A released Pod is replaced in the next pass, when the backoff has seen it go.
            if have < wanted && !claimed.releases {
                let hold = self.backoff.hold(&self.set.value.metadata, "", self.context.running_for);
                delay = hold.map(|hold| hold.left);
                let due = (wanted - have).saturating_sub(hold.map_or(0, |hold| hold.pods));
                if due > 0 {
                    self.create(&mut reconcile, due.min(BURST), &status);
                }
            } else if have > wanted {
                self.delete(&mut reconcile, &claimed.active, (have - wanted).min(BURST), &status);
            }
        }
        let next_check = self.next_availability(&claimed.active, min_ready_seconds, &status);
        // Pods that come or go lead to another pass, which has the numbers; but
        // how many serve must be known at once, and on the way to a large number.
        let shown = self.set.value.status.clone().unwrap_or_default();
        let serving =
            |status: &ReplicaSetStatus| (status.ready_replicas.unwrap_or(0), status.available_replicas.unwrap_or(0));
        let is_last = claimed.active.len().abs_diff(wanted) <= BURST;
        if reconcile.batches.is_empty() || !is_last || serving(&shown) != serving(&status) {
            reconcile.writes.extend(patch::status(self.flavour.manager.resource, &self.set.record, &status));
        }
        reconcile.requeue_after = next_check.into_iter().chain(delay).min();
        // A set that is on the way to its number goes on at once.
        let for_size = rest(claimed.active.len() + claimed.terminating).filter(|_| reconcile.batches.is_empty());
        reconcile.rest = namespace::rest(&self.context.snapshot, &self.set.record.key().object.namespace).max(for_size);
        reconcile
    }

    fn reference(&self) -> OwnerReference {
        owners::controller_reference(
            self.flavour.manager.api_version,
            self.flavour.manager.kind,
            &self.set.value.metadata,
        )
    }

    fn claim_pods(&self, selector: &LabelSelector) -> Claimed {
        let metadata = &self.set.value.metadata;
        let uid = self.set.record.uid();
        let namespace = &self.set.record.key().object.namespace;
        let mut claimed = Claimed::default();
        for pod in self.indexes.outlines_of(self.context, namespace, uid, selector) {
            let theirs = &pod.value.metadata;
            let selected = labels::matches(selector, theirs.labels.as_ref());
            if !pods::is_active(&pod.value) {
                let ours = selected && controller_of(theirs).is_some_and(|owner| owner.uid == uid);
                claimed.terminating += usize::from(ours && pods::is_terminating(&pod.value));
                continue;
            }
            match owners::claim(metadata, theirs, selected) {
                Claim::Ours => claimed.active.push(pod),
                Claim::Adopt => {
                    let owner = self.reference();
                    claimed.writes.push(owners::adopt("pods", &pod.record, theirs, owner));
                    claimed.active.push(pod);
                }
                Claim::Release => {
                    claimed.writes.push(owners::release("pods", &pod.record, theirs, uid));
                    claimed.releases = true;
                }
                Claim::Foreign => {}
            }
        }
        claimed
    }

    fn create(&self, reconcile: &mut Reconcile, count: usize, status: &ReplicaSetStatus) {
        let namespace = &self.set.record.key().object.namespace;
        if namespace::is_terminating(&self.context.snapshot, namespace) {
            return;
        }
        let planned = (0..count).filter_map(|_| self.new_pod()).map(|pod| self.creation(pod)).collect();
        let on_failure = || self.failed(status, "FailedCreate", "Error creating: ");
        let first = if self.is_proven(status) { PROVEN_FIRST_BATCH } else { template::FIRST_BATCH };
        reconcile.batches.extend(template::growing_from(first, planned, on_failure));
    }

    /// Whether the set has many Pods, and a pass over its present spec has ended
    /// without a failure.
    fn is_proven(&self, status: &ReplicaSetStatus) -> bool {
        let Some(shown) = &self.set.value.status else { return false };
        usize::try_from(status.replicas).is_ok_and(|have| have >= BURST)
            && shown.observed_generation == status.observed_generation
            && shown.conditions.iter().flatten().all(|condition| condition.type_ != "ReplicaFailure")
    }

    fn creation(&self, pod: Object) -> Planned {
        let message = format!("Created pod: {}", pod.name());
        let note = patch::note(
            self.flavour.manager.resource,
            &self.set.record,
            EventType::Normal,
            "SuccessfulCreate",
            message,
        );
        Planned { write: patch::create("pods", pod), notes: vec![note] }
    }

    fn new_pod(&self) -> Option<Object> {
        let name = &self.set.record.key().object;
        let owner = self.reference();
        let metadata = template::generated(&format!("{}-", name.name), &self.context.world);
        let stored = template::of(&self.set.record)?;
        template::pod(&stored, metadata, &name.namespace, &owner)
    }

    fn delete(&self, reconcile: &mut Reconcile, active: &[Typed<Outline>], count: usize, status: &ReplicaSetStatus) {
        let related = self.related_pods();
        let min_ready_seconds = self.set.value.spec.as_ref().and_then(|spec| spec.min_ready_seconds).unwrap_or(0);
        // A move's unproven Pod goes first, although it is alone on its node. The next pass ranks the others.
        let (active, count) = surge(active).map_or((active, count), |at| (&active[at..=at], 1));
        let victims = rank::victims(active, &related, count, min_ready_seconds, self.context.now);
        let writes = victims.into_iter().map(|pod| {
            let message = format!("Deleted pod: {}", pod.record.key().object.name);
            let note = patch::note(
                self.flavour.manager.resource,
                &self.set.record,
                EventType::Normal,
                "SuccessfulDelete",
                message,
            );
            Planned { write: patch::delete("pods", &pod.record), notes: vec![note] }
        });
        let on_failure = self.failed(status, "FailedDelete", "Error deleting: ");
        reconcile.batches.push(Batch { writes: writes.collect(), on_failure: Some(on_failure), best_effort: false });
    }

    /// Active Pods of all ReplicaSets with the same controller as this one, by
    /// the nodes of which doubled-up Pods are found.
    fn related_pods(&self) -> Vec<Typed<Outline>> {
        let sets = match controller_of(&self.set.value.metadata) {
            Some(owner) => self.indexes.replica_sets_managed_by(self.context, &owner.uid),
            None => vec![self.set.clone()],
        };
        sets.iter()
            .flat_map(|set| self.indexes.outlines_managed_by(self.context, set.record.uid()))
            .filter(|pod| pods::is_active(&pod.value))
            .collect()
    }

    /// What to report when Pods cannot be created or deleted.
    fn failed(&self, status: &ReplicaSetStatus, reason: &'static str, prefix: &'static str) -> OnFailure {
        let record = Arc::clone(&self.set.record);
        let resource = self.flavour.manager.resource;
        let before = self.set.value.status.clone().unwrap_or_default();
        let had_condition = before.conditions.iter().flatten().find(|c| c.type_ == "ReplicaFailure").cloned();
        let mut status = status.clone();
        let now = self.context.now;
        Box::new(move |error: &StatusError| {
            let message = format!("{prefix}{error}");
            let event = patch::note(resource, &record, EventType::Warning, reason, message);
            // The first failure is kept until there is none any more.
            let condition = had_condition.unwrap_or_else(|| ReplicaSetCondition {
                type_: "ReplicaFailure".to_owned(),
                status: "True".to_owned(),
                reason: Some(reason.to_owned()),
                message: Some(error.to_string()),
                last_transition_time: Some(Time(now)),
            });
            status.conditions.get_or_insert_default().push(condition);
            let writes = patch::status(resource, &record, &status).into_iter().collect();
            Aftermath { writes, events: vec![event] }
        })
    }

    /// The status without a failure.
    fn status(&self, claimed: &Claimed, min_ready_seconds: i32) -> ReplicaSetStatus {
        let template = self.set.value.spec.as_ref().and_then(|spec| spec.template.as_ref());
        let template_labels = template.and_then(|t| t.metadata.as_ref()).and_then(|m| m.labels.as_ref());
        let count = |predicate: &dyn Fn(&Outline) -> bool| {
            let number = claimed.active.iter().filter(|pod| predicate(&pod.value)).count();
            (number > 0).then_some(number as i32)
        };
        let before = self.set.value.status.as_ref();
        let conditions = before.and_then(|status| status.conditions.clone()).map(|mut conditions| {
            conditions.retain(|condition| condition.type_ != "ReplicaFailure");
            conditions
        });
        let ready_replicas = count(&pods::is_ready);
        let available_replicas = if min_ready_seconds > 0 {
            count(&|pod| pods::is_available(pod, min_ready_seconds, self.context.now))
        } else {
            ready_replicas
        };
        ReplicaSetStatus {
            replicas: claimed.active.len() as i32,
            fully_labeled_replicas: count(&|pod| labels::contains_all(template_labels, pod.metadata.labels.as_ref())),
            ready_replicas,
            available_replicas,
            terminating_replicas: self.flavour.counts_terminating.then_some(claimed.terminating as i32),
            observed_generation: self.set.value.metadata.generation,
            conditions: conditions.filter(|conditions| !conditions.is_empty()),
        }
    }

    /// When the next ready Pod becomes available.
    fn next_availability(
        &self,
        active: &[Typed<Outline>],
        min_ready_seconds: i32,
        status: &ReplicaSetStatus,
    ) -> Option<Duration> {
        if min_ready_seconds <= 0 || status.ready_replicas == status.available_replicas {
            return None;
        }
        active
            .iter()
            .filter_map(|pod| pods::available_in(&pod.value, min_ready_seconds, self.context.now))
            .filter(|left| !left.is_zero())
            .min()
    }
}

#[cfg(test)]
mod tests;
