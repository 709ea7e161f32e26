//! The namespace controller: empties a namespace that is being deleted, then
//! lets it go; and makes sure that the system's own namespaces exist.
//!
//! Order, conditions and texts are those of upstream's
//! `pkg/controller/namespace`: Pods go first, and nothing else is touched
//! before they are gone. Of what other API servers keep, see
//! [`barque_runtime::outside_content`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Namespace, NamespaceCondition, NamespaceStatus};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::{Object, Reason, StatusError};
use barque_runtime::{
    Aftermath, Batch, Controller, DeleteOptions, Event, EventKind, EventSource, ObjectName, OnFailure, OutsideContent,
    OutsideNamespaces, Picture, Propagation, Reconcile, ReconcileContext, Record, Snapshot, Write, WriteKind,
    resource_name,
};
use serde_json::json;

use crate::garbage::Meta;
use crate::indexes::decode;
use crate::patch;

const NAMESPACES: &str = "namespaces";
/// The finalizer (of `spec`) by which a namespace waits for its content.
const FINALIZER: &str = "kubernetes";
const CONTENT_FAILURE: &str = "NamespaceDeletionContentFailure";
/// Namespaces that always exist.
pub const SYSTEM_NAMESPACES: &[&str] = &["default", "kube-node-lease", "kube-public", "kube-system"];
/// How often a namespace that waits for something is looked at, changes or not.
const RECHECK: Duration = Duration::from_secs(15);
/// The same, if other API servers have something in it: nobody tells when that
/// goes.
const RECHECK_OUTSIDE: Duration = Duration::from_secs(5);
/// How long other API servers are given before it is asked for their answer.
/// Most answer at once, and every namespace that goes waits for that.
const ASKING: Duration = Duration::from_millis(100);
/// A namespace that waits for the end of more objects than this...
const MANY_OBJECTS: usize = 512;
/// ...is not looked at again with each that goes, but after this long.
const PAUSE: Duration = Duration::from_secs(1);
/// A look reads every object: for each so many the pause is as much longer.
const OBJECTS_PER_PAUSE: usize = 20_000;

/// Whether a namespace is being deleted, so that nothing can be created in it.
pub fn is_terminating(snapshot: &Snapshot, namespace: &str) -> bool {
    snapshot.find(NAMESPACES, "", namespace).is_some_and(|record| record.object().is_terminating())
}

/// Whether a namespace exists and is not being deleted.
pub fn is_active(snapshot: &Snapshot, namespace: &str) -> bool {
    snapshot.find(NAMESPACES, "", namespace).is_some_and(|record| !record.object().is_terminating())
}

/// How long an object rests after a look at it when its namespace is being
/// deleted: what it says of its Pods, while one after another goes, is of little
/// interest, and it goes itself soon.
pub fn rest(snapshot: &Snapshot, namespace: &str) -> Option<Duration> {
    is_terminating(snapshot, namespace).then_some(PAUSE)
}

/// See the module's documentation.
pub struct NamespaceController {
    outside: Arc<dyn OutsideNamespaces>,
}

impl NamespaceController {
    /// A controller that has other API servers asked.
    pub fn new(outside: Arc<dyn OutsideNamespaces>) -> Self {
        Self { outside }
    }
}

impl Controller for NamespaceController {
    fn name(&self) -> &'static str {
        "namespace"
    }

    fn source(&self) -> EventSource {
        EventSource("namespace-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[NAMESPACES]
    }

    fn watches_everything(&self) -> bool {
        true
    }

    fn always(&self) -> Vec<ObjectName> {
        SYSTEM_NAMESPACES.iter().map(|name| ObjectName::new("", *name)).collect()
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        if &*key.resource == NAMESPACES {
            return vec![key.object.clone()];
        }
        // The end of an object may be what its namespace waits for.
        let namespace = &key.object.namespace;
        if event.kind == EventKind::Deleted && !namespace.is_empty() && is_terminating(snapshot, namespace) {
            return vec![ObjectName::new("", Arc::clone(namespace))];
        }
        Vec::new()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(NAMESPACES, "", &key.name) else {
            return if SYSTEM_NAMESPACES.contains(&&*key.name) { create(&key.name) } else { Reconcile::done() };
        };
        let Some(namespace) = decode::<Namespace>(Arc::clone(record)) else { return Reconcile::done() };
        if namespace.value.metadata.deletion_timestamp.is_none() {
            return Reconcile::done();
        }
        let finalizers = namespace.value.spec.as_ref().and_then(|spec| spec.finalizers.clone()).unwrap_or_default();
        if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
            return Reconcile::done();
        }
        let mut content = Content::of(&context.snapshot, &key.name);
        let outside = if content.has_pods() {
            Some(OutsideContent::default())
        } else {
            self.outside.clear(&key.name, record.uid())
        };
        if let Some(outside) = &outside {
            content.add(outside);
        }
        if content.is_empty() && outside.as_ref().is_some_and(OutsideContent::is_done) {
            let rest: Vec<&String> = finalizers.iter().filter(|finalizer| *finalizer != FINALIZER).collect();
            let mut object = Object::clone(record.object());
            object.set(&["spec", "finalizers"], json!(rest));
            return Reconcile::write(patch::write_to(NAMESPACES, record, WriteKind::Finalize(object)));
        }
        let (mut reconcile, deletions) = (Reconcile::default(), content.deletions());
        let mut status = namespace.value.status.clone().unwrap_or_default();
        // A failure stands until nothing is left to delete. Otherwise each attempt would clear it, and set it again.
        let is_failing = !deletions.is_empty()
            && status.conditions.iter().flatten().any(|it| it.type_ == CONTENT_FAILURE && it.status == "True");
        if let Some(outside) = &outside {
            status.phase = Some("Terminating".to_owned());
            for (kind, finding) in findings(&content, outside) {
                if !(is_failing && kind == CONTENT_FAILURE) {
                    set_condition(&mut status, kind, finding, context.now);
                }
            }
            reconcile.requeue_after = Some(if outside.is_done() { RECHECK } else { RECHECK_OUTSIDE });
            reconcile
                .batches
                .extend(patch::status(NAMESPACES, record, &status).map(|it| Batch::of([it]).best_effort()));
        } else {
            reconcile.requeue_after = Some(ASKING);
        }
        if deletions.is_empty() {
            reconcile.rest = pause_for(content.size());
        } else {
            let on_failure = Some(report_failure(Arc::clone(record), status, context.now));
            reconcile.batches.push(Batch { on_failure, ..Batch::of(deletions).best_effort() });
            // An error whose text varies changes the namespace each time.
            reconcile.rest = is_failing.then_some(RECHECK_OUTSIDE);
        }
        reconcile
    }
}

/// Puts the error of a deletion, such as that of a webhook, into the status that was just written.
fn report_failure(record: Arc<Record>, before: NamespaceStatus, now: Timestamp) -> OnFailure {
    Box::new(move |error: &StatusError| {
        let mut status = before.clone();
        if !matches!(error.reason, Reason::Conflict | Reason::Timeout) {
            set_condition(&mut status, CONTENT_FAILURE, deletion_failed(&[&error.message]), now);
        }
        Aftermath {
            writes: Vec::from_iter(patch::status_after(NAMESPACES, &record, &before, &status)),
            events: Vec::new(),
        }
    })
}

/// How long a namespace rests that waits for the end of so many objects.
fn pause_for(objects: usize) -> Option<Duration> {
    let pauses = u32::try_from(objects.div_ceil(OBJECTS_PER_PAUSE)).unwrap_or(u32::MAX);
    (objects > MANY_OBJECTS).then(|| PAUSE.saturating_mul(pauses))
}

fn create(name: &str) -> Reconcile {
    let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    match Object::from_value(object) {
        Ok(object) => Reconcile::write(patch::create(NAMESPACES, object)),
        Err(_) => Reconcile::done(),
    }
}

/// What is in a namespace.
#[derive(Default)]
struct Content {
    /// Number of objects by storage name of their resource.
    counts: BTreeMap<Arc<str>, usize>,
    /// Those that are not being deleted yet.
    left: BTreeMap<Arc<str>, Vec<Arc<Record>>>,
    /// Number of objects by finalizer.
    finalizers: BTreeMap<String, usize>,
}

impl Content {
    fn of(snapshot: &Snapshot, namespace: &str) -> Self {
        let mut content = Self::default();
        for resource in snapshot.resources() {
            for record in snapshot.list(&resource, Some(namespace)) {
                *content.counts.entry(Arc::clone(&resource)).or_default() += 1;
                let meta = Meta::of(record);
                for finalizer in meta.finalizers() {
                    *content.finalizers.entry(finalizer.clone()).or_default() += 1;
                }
                if !meta.is_terminating() {
                    content.left.entry(Arc::clone(&resource)).or_default().push(Arc::clone(record));
                }
            }
        }
        content
    }

    /// Adds what other API servers have. They delete it themselves.
    fn add(&mut self, outside: &OutsideContent) {
        for (resource, count) in &outside.counts {
            *self.counts.entry(Arc::from(resource.as_str())).or_default() += count;
        }
        for (finalizer, count) in &outside.finalizers {
            *self.finalizers.entry(finalizer.clone()).or_default() += count;
        }
    }

    fn has_pods(&self) -> bool {
        self.counts.contains_key("pods")
    }

    fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    fn size(&self) -> usize {
        self.counts.values().sum()
    }

    /// Deletions of the current stage: Pods, then everything else.
    fn deletions(&self) -> Vec<Write> {
        let stage: Vec<&Arc<Record>> = if self.has_pods() {
            self.left.get("pods").into_iter().flatten().collect()
        } else {
            self.left.values().flatten().collect()
        };
        let delete = |record: &Arc<Record>| {
            let options = DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
            Some(patch::delete_with(resource_name(&record.key().resource)?, record, options))
        };
        stage.into_iter().filter_map(delete).collect()
    }

    /// `pods. has 2 resource instances, deployments.apps has 1 ...`
    fn describe(&self) -> String {
        let parts = self.counts.iter().map(|(resource, count)| {
            // Core resources have an empty group, and the dot stays.
            let dot = if resource.contains('.') { "" } else { "." };
            format!("{resource}{dot} has {count} resource instances")
        });
        parts.collect::<Vec<_>>().join(", ")
    }

    /// `example.com/hold in 3 resource instances`
    fn describe_finalizers(&self) -> String {
        let parts = self.finalizers.iter().map(|(name, count)| format!("{name} in {count} resource instances"));
        parts.collect::<Vec<_>>().join(", ")
    }
}

/// `example.com/v1: stale GroupVersion discovery: example.com/v1`
fn describe_undiscovered(outside: &OutsideContent) -> String {
    let parts =
        outside.undiscovered.iter().map(|version| format!("{version}: stale GroupVersion discovery: {version}"));
    parts.collect::<Vec<_>>().join(", ")
}

/// The reason and message of a condition that holds, or of one that does not.
type Finding = Result<(&'static str, String), (&'static str, String)>;

fn deletion_failed(failures: &[&str]) -> Finding {
    let (count, failures) = (failures.len(), failures.join(", "));
    Ok(("ContentDeletionFailed", format!("Failed to delete all resource types, {count} remaining: {failures}")))
}

fn findings(content: &Content, outside: &OutsideContent) -> [(&'static str, Finding); 5] {
    let finalizers = content.describe_finalizers();
    [
        (
            "NamespaceDeletionDiscoveryFailure",
            if outside.undiscovered.is_empty() {
                Err(("ResourcesDiscovered", "All resources successfully discovered".to_owned()))
            } else {
                let (count, groups) = (outside.undiscovered.len(), describe_undiscovered(outside));
                let message = format!(
                    "Discovery failed for some groups, {count} failing: unable to retrieve the complete list of server \
                     APIs: {groups}"
                );
                Ok(("DiscoveryFailed", message))
            },
        ),
        (
            "NamespaceDeletionGroupVersionParsingFailure",
            Err(("ParsedGroupVersions", "All legacy kube types successfully parsed".to_owned())),
        ),
        (
            CONTENT_FAILURE,
            if outside.failures.is_empty() {
                Err(("ContentDeleted", "All content successfully deleted, may be waiting on finalization".to_owned()))
            } else {
                deletion_failed(&outside.failures.iter().map(String::as_str).collect::<Vec<_>>())
            },
        ),
        (
            "NamespaceContentRemaining",
            if content.is_empty() {
                Err(("ContentRemoved", "All content successfully removed".to_owned()))
            } else {
                Ok(("SomeResourcesRemain", format!("Some resources are remaining: {}", content.describe())))
            },
        ),
        (
            "NamespaceFinalizersRemaining",
            if finalizers.is_empty() {
                Err(("ContentHasNoFinalizers", "All content-preserving finalizers finished".to_owned()))
            } else {
                let message = format!("Some content in the namespace has finalizers remaining: {finalizers}");
                Ok(("SomeFinalizersRemain", message))
            },
        ),
    ]
}

fn set_condition(status: &mut NamespaceStatus, kind: &str, finding: Finding, now: Timestamp) {
    let conditions = status.conditions.get_or_insert_default();
    let (value, (reason, message)) = match finding {
        Ok(trouble) => ("True", trouble),
        Err(fine) => ("False", fine),
    };
    let before = conditions.iter().position(|condition| condition.type_ == kind);
    let same = before.map(|at| &conditions[at]).is_some_and(|old| {
        old.status == value && old.reason.as_deref() == Some(reason) && old.message.as_ref() == Some(&message)
    });
    if same {
        return;
    }
    let unchanged = before.map(|at| &conditions[at]).filter(|old| old.status == value);
    let since = unchanged.and_then(|old| old.last_transition_time.clone()).unwrap_or(Time(now));
    let condition = NamespaceCondition {
        type_: kind.to_owned(),
        status: value.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_transition_time: Some(since),
    };
    match before {
        Some(at) => conditions[at] = condition,
        None => conditions.push(condition),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::testing::Cluster;
    use barque_runtime::NothingOutside;
    use parking_lot::Mutex;

    fn content(cluster: &Cluster, namespace: &str) -> Vec<String> {
        let snapshot = cluster.snapshot();
        let all = snapshot.resources().into_iter().filter(|resource| &**resource != "events");
        all.flat_map(|resource| {
            snapshot.list(&resource, Some(namespace)).map(|record| record.key().to_string()).collect::<Vec<_>>()
        })
        .collect()
    }

    #[test]
    fn system_namespaces_are_made_and_made_again() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(NamespaceController::new(Arc::new(NothingOutside))) as _]);
        cluster.settle();
        for name in SYSTEM_NAMESPACES {
            assert!(is_active(&cluster.snapshot(), name), "{name}");
        }
    }

    /// Other API servers, as a test says; `None` while they are being asked.
    #[derive(Default)]
    struct Outside {
        answer: Mutex<Option<OutsideContent>>,
        asked: Mutex<BTreeSet<String>>,
    }

    impl OutsideNamespaces for Outside {
        fn clear(&self, namespace: &str, _uid: &str) -> Option<OutsideContent> {
            self.asked.lock().insert(namespace.to_owned());
            self.answer.lock().clone()
        }
    }

    #[test]
    fn a_namespace_waits_for_what_other_servers_have_in_it() {
        let outside = Arc::new(Outside::default());
        let shared = Arc::clone(&outside);
        let mut cluster =
            Cluster::with(move |_| vec![Arc::new(NamespaceController::new(Arc::clone(&shared) as _)) as _]);
        cluster.create(NAMESPACES, json!({"metadata": {"name": "team"}}));
        cluster.create("pods", json!({"metadata": {"name": "p", "namespace": "team"}, "spec": {"nodeName": "n1"}}));
        cluster.delete(NAMESPACES, "", "team", DeleteOptions::default());
        cluster.settle();
        assert!(outside.asked.lock().is_empty(), "Pods go first");
        cluster.confirm_terminations();
        cluster.settle();
        assert_eq!(*outside.asked.lock(), BTreeSet::from(["team".to_owned()]));
        assert!(cluster.object(NAMESPACES, "", "team").is_some(), "they have not answered");

        let mut look = |answer: OutsideContent| {
            *outside.answer.lock() = Some(answer);
            cluster.advance(RECHECK);
            cluster.settle();
            let namespace = cluster.object(NAMESPACES, "", "team")?;
            let conditions = namespace.get(&["status", "conditions"])?.as_array()?.clone();
            let troubles = conditions.iter().filter(|condition| condition["status"] == "True");
            let text = |condition: &serde_json::Value| condition["message"].as_str().unwrap().to_owned();
            Some(troubles.map(text).collect::<Vec<_>>())
        };
        let one = |text: &str| BTreeMap::from([(text.to_owned(), 1)]);
        let told = look(OutsideContent {
            counts: one("widgets.example.com"),
            finalizers: one("example.com/hold"),
            ..OutsideContent::default()
        });
        let texts = [
            "Some resources are remaining: widgets.example.com has 1 resource instances",
            "Some content in the namespace has finalizers remaining: example.com/hold in 1 resource instances",
        ];
        assert_eq!(told.unwrap(), texts);
        let told = look(OutsideContent {
            undiscovered: BTreeSet::from(["example.com/v1".to_owned()]),
            failures: BTreeSet::from(["widgets is forbidden".to_owned()]),
            ..OutsideContent::default()
        });
        let texts = [
            "Discovery failed for some groups, 1 failing: unable to retrieve the complete list of server APIs: \
             example.com/v1: stale GroupVersion discovery: example.com/v1",
            "Failed to delete all resource types, 1 remaining: widgets is forbidden",
        ];
        assert_eq!(told.unwrap(), texts);
        assert_eq!(look(OutsideContent::default()), None, "it has gone");
    }

    #[test]
    fn the_more_there_is_to_read_the_longer_the_pause() {
        assert_eq!([512, 513, 20_000, 100_000].map(pause_for), [None, Some(PAUSE), Some(PAUSE), Some(PAUSE * 5)]);
    }

    #[test]
    fn a_namespace_goes_when_its_content_has_gone_pods_first() {
        let mut cluster = Cluster::with(|_| vec![Arc::new(NamespaceController::new(Arc::new(NothingOutside))) as _]);
        cluster.create(NAMESPACES, json!({"metadata": {"name": "team"}}));
        cluster.create("pods", json!({"metadata": {"name": "p", "namespace": "team"}, "spec": {"nodeName": "n1"}}));
        cluster.create("configmaps", json!({"metadata": {"name": "c", "namespace": "team"}}));
        let held = json!({"metadata": {"name": "s", "namespace": "team", "finalizers": ["example.com/hold"]}});
        cluster.create("secrets", held);
        cluster.delete(NAMESPACES, "", "team", DeleteOptions::default());
        cluster.settle();
        assert_eq!(content(&cluster, "team").len(), 3, "the Pod is still running on its node");
        let namespace = cluster.object(NAMESPACES, "", "team").unwrap();
        let remaining = namespace.get(&["status", "conditions"]).unwrap().as_array().unwrap()[3].clone();
        assert_eq!(remaining["type"], "NamespaceContentRemaining");
        assert_eq!(
            remaining["message"],
            "Some resources are remaining: configmaps. has 1 resource instances, pods. has 1 resource instances, \
             secrets. has 1 resource instances"
        );

        cluster.confirm_terminations();
        cluster.settle();
        assert_eq!(content(&cluster, "team"), ["secrets team/s"]);
        let namespace = cluster.object(NAMESPACES, "", "team").unwrap();
        let text = serde_json::to_string(&namespace.0).unwrap();
        assert!(text.contains("finalizers remaining: example.com/hold in 1 resource instances"), "{text}");

        cluster.patch("secrets", "team", "s", json!({"metadata": {"finalizers": null}}));
        cluster.settle();
        assert!(cluster.object(NAMESPACES, "", "team").is_none());
    }
}
