//! The StatefulSet controller: Pods with names that stay, one after another.
//!
//! Rules and texts are those of upstream's `pkg/controller/statefulset`. A Pod
//! is made only when no Pod of its name is stored, and a Pod that is being
//! deleted stays stored until its node says that it has ended: so there are
//! never two of one identity.

mod claims;
mod identity;
mod status;
mod steps;

use std::collections::HashSet;
use std::sync::Arc;

use barque_api::k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec};
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use barque_runtime::{
    Batch, Controller, Event, EventKind, EventNote, EventSource, EventType, ObjectName, Picture, Reconcile,
    ReconcileContext, Write,
};

use crate::history::{self, History, REVISIONS};
use crate::indexes::{Indexes, Typed, decode};
use crate::owners::{self, Claim};
use crate::pods::Manager;
use crate::replacement_backoff::ReplacementBackoff;
use crate::{labels, patch};

const SETS: &str = "statefulsets.apps";
const CLAIMS: &str = "persistentvolumeclaims";
/// Label of a revision that holds its hash.
const REVISION_HASH: &str = "controller.kubernetes.io/hash";

static MANAGER: Manager = Manager { resource: SETS, api_version: "apps/v1", kind: "StatefulSet" };

/// See the module's documentation.
pub struct StatefulSetController {
    indexes: Arc<Indexes>,
    backoff: ReplacementBackoff,
}

impl StatefulSetController {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes, backoff: ReplacementBackoff::default() }
    }
}

impl Controller for StatefulSetController {
    fn name(&self) -> &'static str {
        "statefulset"
    }

    fn source(&self) -> EventSource {
        EventSource("statefulset-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[SETS, "pods", CLAIMS]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[SETS]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        match &*key.resource {
            SETS => vec![key.object.clone()],
            // Only the end of a claim lets something go on.
            CLAIMS if event.kind == EventKind::Deleted => claims::sets_of_claim(&key.object, snapshot),
            CLAIMS => Vec::new(),
            _ => {
                self.backoff.observe_by_slot(event, MANAGER.kind, |record| Some(record.key().object.name.to_string()));
                MANAGER.concerned(event, snapshot, &self.indexes)
            }
        }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(SETS, &key.namespace, &key.name) else { return Reconcile::done() };
        let Some(set) = decode::<StatefulSet>(Arc::clone(record)) else { return Reconcile::done() };
        let Some(spec) = &set.value.spec else { return Reconcile::done() };
        if labels::is_empty(&spec.selector) {
            return Reconcile::done();
        }
        let mut pods = Vec::new();
        let writes = claim(context, &self.indexes, &set, spec, &mut pods);
        if !writes.is_empty() {
            // The next pass sees what became of them.
            return Reconcile { batches: vec![Batch::of(writes)], ..Reconcile::default() };
        }
        Pass::begin(context, self, &set, spec, pods).run()
    }
}

/// Finds the Pods of a set; gives the writes that make Pods and revisions so.
fn claim(
    context: &ReconcileContext,
    indexes: &Indexes,
    set: &Typed<StatefulSet>,
    spec: &StatefulSetSpec,
    found: &mut Vec<Typed<Pod>>,
) -> Vec<Write> {
    let (metadata, uid) = (&set.value.metadata, set.record.uid());
    let name = &set.record.key().object;
    let mut writes = Vec::new();
    for pod in indexes.pods_of(context, &name.namespace, uid, &spec.selector) {
        let theirs = &pod.value.metadata;
        let selected = labels::matches(&spec.selector, theirs.labels.as_ref())
            && identity::ordinal(&name.name, &pod.record.key().object.name).is_some();
        match owners::claim(metadata, theirs, selected) {
            Claim::Ours => found.push(pod),
            Claim::Adopt => writes.push(owners::adopt("pods", &pod.record, theirs, reference(set))),
            Claim::Release => writes.push(owners::release("pods", &pod.record, theirs, uid)),
            Claim::Foreign => {}
        }
    }
    for revision in indexes.revisions_of(context, &name.namespace, uid, &spec.selector) {
        let theirs = &revision.value.metadata;
        let selected = labels::matches(&spec.selector, theirs.labels.as_ref());
        if owners::claim(metadata, theirs, selected) == Claim::Adopt {
            writes.push(owners::adopt(REVISIONS, &revision.record, theirs, reference(set)));
        }
    }
    writes
}

fn reference(set: &Typed<StatefulSet>) -> OwnerReference {
    owners::controller_reference("apps/v1", "StatefulSet", &set.value.metadata)
}

/// One look at one StatefulSet.
struct Pass<'a> {
    context: &'a ReconcileContext,
    backoff: &'a ReplacementBackoff,
    set: &'a Typed<StatefulSet>,
    spec: &'a StatefulSetSpec,
    history: History,
    /// Position of the revision that Pods have unless they were updated.
    current: usize,
    /// The Pods that are to be, by ordinal from the first one on.
    replicas: Vec<Option<Typed<Pod>>>,
    /// Pods that are not to be, the last ordinal first.
    condemned: Vec<Typed<Pod>>,
    reconcile: Reconcile,
}

impl<'a> Pass<'a> {
    fn begin(
        context: &'a ReconcileContext,
        controller: &'a StatefulSetController,
        set: &'a Typed<StatefulSet>,
        spec: &'a StatefulSetSpec,
        pods: Vec<Typed<Pod>>,
    ) -> Self {
        let name = &set.record.key().object;
        let uid = set.record.uid();
        let status = set.value.status.as_ref();
        let existing = controller.indexes.revisions_managed_by(context, uid);
        let owner = history::Owner {
            record: &set.record,
            reference: reference(set),
            hash_label: REVISION_HASH,
            collisions: status.and_then(|status| status.collision_count).unwrap_or(0),
        };
        let taken = |revision: &str| context.snapshot.find(REVISIONS, &name.namespace, revision).is_some();
        let history = History::of(&owner, existing, taken);
        let named = status.and_then(|status| status.current_revision.as_deref()).unwrap_or_default();
        let current = history.all.iter().position(|revision| revision.name == named).unwrap_or(history.update);
        let start = i64::from(spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0));
        let count = usize::try_from(spec.replicas.unwrap_or(1)).unwrap_or(0);
        let mut replicas = vec![None; count];
        let mut condemned = Vec::new();
        for pod in pods {
            let Some(ordinal) = identity::ordinal(&name.name, &pod.record.key().object.name) else { continue };
            let place = usize::try_from(i64::from(ordinal) - start).ok().and_then(|at| replicas.get_mut(at));
            match place {
                Some(place) => *place = Some(pod),
                None => condemned.push((ordinal, pod)),
            }
        }
        condemned.sort_by_key(|(ordinal, _)| std::cmp::Reverse(*ordinal));
        let condemned = condemned.into_iter().map(|(_, pod)| pod).collect();
        let backoff = &controller.backoff;
        Self { context, backoff, set, spec, history, current, replicas, condemned, reconcile: Reconcile::default() }
    }

    fn run(mut self) -> Reconcile {
        let mut revisions = Vec::new();
        if self.set.value.metadata.deletion_timestamp.is_none() {
            revisions = std::mem::take(&mut self.history.writes);
            if self.process_replicas() && self.process_condemned() {
                self.update();
            }
            let excess = self.history.excess(self.spec.revision_history_limit, &self.live_revisions());
            if !excess.is_empty() {
                self.reconcile.batches.push(Batch::of(excess).best_effort());
            }
        }
        let status = self.status();
        patch::show(&mut self.reconcile, patch::status(SETS, &self.set.record, &status));
        if !revisions.is_empty() {
            // The status names them: it is not shown without them.
            self.reconcile.batches.insert(0, Batch::of(revisions));
        }
        self.reconcile
    }

    /// Names of the revisions that Pods have or are to have.
    fn live_revisions(&self) -> HashSet<&str> {
        let pods = self.replicas.iter().flatten().chain(&self.condemned);
        let mut live: HashSet<&str> = pods.map(|pod| identity::revision(&pod.value)).collect();
        live.insert(&self.history.all[self.current].name);
        live
    }

    fn namespace(&self) -> &str {
        &self.set.record.key().object.namespace
    }

    fn name(&self) -> &str {
        &self.set.record.key().object.name
    }

    fn start(&self) -> i32 {
        self.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0)
    }

    /// Whether Pods wait for those before them.
    fn is_ordered(&self) -> bool {
        self.spec.pod_management_policy.as_deref() != Some("Parallel")
    }

    fn note(&self, kind: EventType, reason: &'static str, message: impl Into<String>) -> EventNote {
        patch::note(SETS, &self.set.record, kind, reason, message)
    }
}

#[cfg(test)]
mod tests;
