//! The DaemonSet controller: one Pod on each node that takes it.
//!
//! Rules and texts are those of upstream's `pkg/controller/daemon`. A Pod is
//! made for one node, by an affinity to the node's name; the scheduler puts it
//! there when the node has room for it.

mod nodes;
mod status;
mod steps;
mod update;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_api::k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetSpec};
use barque_api::k8s_openapi::api::core::v1::{Node, Pod, Toleration};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use barque_runtime::{
    Batch, Controller, Event, EventKind, EventNote, EventSource, EventType, ObjectName, Picture, Reconcile,
    ReconcileContext, Write,
};
use serde_json::{Value, json};

use crate::history::{self, HASH_LABEL, History, REVISIONS};
use crate::indexes::{Indexes, Typed, decode};
use crate::owners::{self, Claim};
use crate::pods::Manager;
use crate::replacement_backoff::ReplacementBackoff;
use crate::{labels, patch, pods, template};

use nodes::Fit;

const SETS: &str = "daemonsets.apps";
/// Annotation that counts the templates; it was a field once.
const GENERATION_ANNOTATION: &str = "deprecated.daemonset.template.generation";
/// Label of a Pod: the count of its template.
const GENERATION_LABEL: &str = "pod-template-generation";

static MANAGER: Manager = Manager { resource: SETS, api_version: "apps/v1", kind: "DaemonSet" };

/// See the module's documentation.
pub struct DaemonSetController {
    indexes: Arc<Indexes>,
    backoff: ReplacementBackoff,
}

impl DaemonSetController {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes, backoff: ReplacementBackoff::default() }
    }
}

impl Controller for DaemonSetController {
    fn name(&self) -> &'static str {
        "daemonset"
    }

    fn source(&self) -> EventSource {
        EventSource("daemonset-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[SETS, "pods", "nodes"]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[SETS]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        match &*key.resource {
            SETS => vec![key.object.clone()],
            "nodes" if !matters(event) => Vec::new(),
            "nodes" => snapshot.list(SETS, None).map(|record| record.key().object.clone()).collect(),
            _ => {
                self.backoff.observe_by_slot(event, MANAGER.kind, |record| {
                    let pod = record.typed::<Pod>().ok()?;
                    nodes::target(&pod).map(ToOwned::to_owned)
                });
                MANAGER.concerned(event, snapshot, &self.indexes)
            }
        }
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(SETS, &key.namespace, &key.name) else { return Reconcile::done() };
        let Some(set) = decode::<DaemonSet>(Arc::clone(record)) else { return Reconcile::done() };
        let Some(spec) = &set.value.spec else { return Reconcile::done() };
        if labels::is_empty(&spec.selector) {
            let text = "This daemon set is selecting all pods. A non-empty selector is required.";
            let note = patch::note(SETS, &set.record, EventType::Warning, "SelectingAll", text);
            return Reconcile { events: vec![note], ..Reconcile::default() };
        }
        if set.value.metadata.deletion_timestamp.is_some() {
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

/// Whether a change of a node may change where daemons run.
fn matters(event: &Event) -> bool {
    let Some(before) = event.previous.as_ref().filter(|_| event.kind == EventKind::Modified) else { return true };
    let (Ok(old), Ok(new)) = (before.typed::<Node>(), event.record.typed::<Node>()) else { return true };
    let [was, is] = [&old, &new].map(|node| {
        let spec = node.spec.as_ref();
        (&node.metadata.labels, spec.and_then(|spec| spec.taints.as_ref()), spec.and_then(|spec| spec.unschedulable))
    });
    was != is
}

/// Finds the Pods of a set; gives the writes that make Pods and revisions so.
fn claim(
    context: &ReconcileContext,
    indexes: &Indexes,
    set: &Typed<DaemonSet>,
    spec: &DaemonSetSpec,
    found: &mut Vec<Typed<Pod>>,
) -> Vec<Write> {
    let (metadata, uid) = (&set.value.metadata, set.record.uid());
    let namespace = &set.record.key().object.namespace;
    let mut writes = Vec::new();
    for pod in indexes.pods_of(context, namespace, uid, &spec.selector) {
        let theirs = &pod.value.metadata;
        match owners::claim(metadata, theirs, labels::matches(&spec.selector, theirs.labels.as_ref())) {
            Claim::Ours => found.push(pod),
            Claim::Adopt => writes.push(owners::adopt("pods", &pod.record, theirs, reference(set))),
            Claim::Release => writes.push(owners::release("pods", &pod.record, theirs, uid)),
            Claim::Foreign => {}
        }
    }
    for revision in indexes.revisions_of(context, namespace, uid, &spec.selector) {
        let theirs = &revision.value.metadata;
        let selected = labels::matches(&spec.selector, theirs.labels.as_ref());
        if owners::claim(metadata, theirs, selected) == Claim::Adopt {
            writes.push(owners::adopt(REVISIONS, &revision.record, theirs, reference(set)));
        }
    }
    writes
}

fn reference(set: &Typed<DaemonSet>) -> OwnerReference {
    owners::controller_reference("apps/v1", "DaemonSet", &set.value.metadata)
}

/// A node with its daemon's Pods, the oldest first.
struct Place {
    fit: Fit,
    /// Pods that have not both ended and been marked for deletion.
    pods: Vec<Typed<Pod>>,
}

/// One look at one DaemonSet.
struct Pass<'a> {
    context: &'a ReconcileContext,
    backoff: &'a ReplacementBackoff,
    set: &'a Typed<DaemonSet>,
    spec: &'a DaemonSetSpec,
    history: History,
    /// All nodes, by name.
    places: BTreeMap<Arc<str>, Place>,
    /// Pods made for nodes that do not exist, and not bound yet.
    stranded: Vec<Typed<Pod>>,
    /// Hashes of all Pods.
    live: HashSet<String>,
    requeue_after: Option<Duration>,
    notes: Vec<EventNote>,
}

impl<'a> Pass<'a> {
    fn begin(
        context: &'a ReconcileContext,
        controller: &'a DaemonSetController,
        set: &'a Typed<DaemonSet>,
        spec: &'a DaemonSetSpec,
        pods: Vec<Typed<Pod>>,
    ) -> Self {
        let name = &set.record.key().object;
        let uid = set.record.uid();
        let existing = controller.indexes.revisions_managed_by(context, uid);
        let owner = history::Owner {
            record: &set.record,
            reference: reference(set),
            hash_label: HASH_LABEL,
            collisions: set.value.status.as_ref().and_then(|status| status.collision_count).unwrap_or(0),
        };
        let taken = |revision: &str| context.snapshot.find(REVISIONS, &name.namespace, revision).is_some();
        let history = History::of(&owner, existing, taken);
        let live = pods.iter().map(|pod| hash(&pod.value).to_owned()).collect();
        let mut places = find_places(context, spec);
        let mut stranded = Vec::new();
        for pod in pods {
            if pods::is_terminal(&pod.value) && pod.value.metadata.deletion_timestamp.is_some() {
                continue;
            }
            let place = nodes::target(&pod.value).and_then(|node| places.get_mut(node));
            match place {
                Some(place) => place.pods.push(pod),
                None if pods::node_name(&pod.value).is_empty() => stranded.push(pod),
                None => {}
            }
        }
        for place in places.values_mut() {
            place.pods.sort_by_key(|pod| {
                let created = pod.value.metadata.creation_timestamp.as_ref().map(|time| time.0);
                (pods::node_name(&pod.value).is_empty(), created, pod.record.key().object.name.clone())
            });
        }
        Self {
            context,
            backoff: &controller.backoff,
            set,
            spec,
            history,
            places,
            stranded,
            live,
            requeue_after: None,
            notes: Vec::new(),
        }
    }

    fn run(mut self) -> Reconcile {
        let mut reconcile = Reconcile::default();
        let mut plan = self.manage();
        plan.create.retain(|node| self.may_replace(node));
        if plan.is_empty() {
            plan = self.roll();
            plan.create.retain(|node| self.may_replace(node));
        }
        self.carry_out(plan, &mut reconcile);
        let live = self.live.iter().map(String::as_str).collect();
        let excess = self.history.excess(self.spec.revision_history_limit, &live);
        if !excess.is_empty() {
            reconcile.batches.push(Batch::of(excess).best_effort());
        }
        let status = self.status();
        reconcile.requeue_after = self.requeue_after;
        reconcile.events = self.notes;
        patch::show(&mut reconcile, patch::status(SETS, &self.set.record, &status));
        if !self.history.writes.is_empty() {
            // Pods name their revision: it comes first.
            reconcile.batches.insert(0, Batch::of(self.history.writes));
        }
        reconcile
    }

    fn hash(&self) -> &str {
        &self.history.present().hash
    }

    fn is_available(&self, pod: &Pod) -> bool {
        pods::is_available(pod, self.spec.min_ready_seconds.unwrap_or(0), self.context.now)
    }

    fn look_again_in(&mut self, pause: Duration) {
        self.requeue_after = Some(self.requeue_after.map_or(pause, |before| before.min(pause)));
    }

    fn note(&self, kind: EventType, reason: &'static str, message: impl Into<String>) -> EventNote {
        patch::note(SETS, &self.set.record, kind, reason, message)
    }

    /// The Pod of the present template for a node.
    fn new_pod(&self, node: &str) -> Option<Object> {
        let name = &self.set.record.key().object;
        let mut template = Arc::unwrap_or_clone(template::of(&self.set.record)?);
        template::insert(&mut template, &["metadata", "labels"], HASH_LABEL, self.hash());
        if let Some(generation) = self.set.record.object().annotation(GENERATION_ANNOTATION) {
            template::insert(&mut template, &["metadata", "labels"], GENERATION_LABEL, generation);
        }
        let tolerations = all_tolerations(&template["spec"]);
        template::insert(&mut template, &["spec"], "tolerations", tolerations);
        let rule = json!({"key": "metadata.name", "operator": "In", "values": [node]});
        let required = json!({"nodeSelectorTerms": [{"matchFields": [rule]}]});
        let path = ["spec", "affinity", "nodeAffinity"];
        template::insert(&mut template, &path, "requiredDuringSchedulingIgnoredDuringExecution", required);
        let metadata = template::generated(&format!("{}-", name.name), &self.context.world);
        template::pod(&template, metadata, &name.namespace, &reference(self.set))
    }
}

/// The hash of the template that a Pod was made from.
fn hash(pod: &Pod) -> &str {
    let labels = pod.metadata.labels.as_ref();
    labels.and_then(|labels| labels.get(HASH_LABEL)).map(String::as_str).unwrap_or_default()
}

/// Tolerations of a template (the JSON of a `PodSpec`) and those of every
/// daemon.
fn all_tolerations(spec: &Value) -> Vec<Value> {
    let mut all = spec.get("tolerations").and_then(Value::as_array).cloned().unwrap_or_default();
    let host_network = spec.get("hostNetwork") == Some(&Value::Bool(true));
    for toleration in nodes::default_tolerations(host_network) {
        if !all.contains(&toleration) {
            all.push(toleration);
        }
    }
    all
}

fn find_places(context: &ReconcileContext, spec: &DaemonSetSpec) -> BTreeMap<Arc<str>, Place> {
    let Some(pod) = &spec.template.spec else { return BTreeMap::new() };
    let more = nodes::default_tolerations(pod.host_network == Some(true)).into_iter();
    let mut tolerations: Vec<Toleration> = more.filter_map(|value| serde_json::from_value(value).ok()).collect();
    tolerations.extend(pod.tolerations.iter().flatten().cloned());
    let all = context.snapshot.list("nodes", None).filter_map(|record| decode::<Node>(Arc::clone(record)));
    all.map(|node| {
        let fit = nodes::fit(pod, &tolerations, &node.value);
        (Arc::clone(&node.record.key().object.name), Place { fit, pods: Vec::new() })
    })
    .collect()
}

#[cfg(test)]
mod tests;
