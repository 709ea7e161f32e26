//! Custom resource definitions: gives them their names, and clears away their
//! objects before they go.
//!
//! Serving them is no leader duty: every master does so from its own store.
//!
//! Source: `k8s.io/apiextensions-apiserver/pkg/controller/{status,establish,finalizer}`.

use std::time::Duration;

use barque_api::crd::{self, naming};
use barque_api::{Object, Reason, StatusError};
use barque_runtime::{
    Aftermath, Batch, Controller, DeleteOptions, Event, EventSource, ObjectName, OnFailure, Picture, Reconcile,
    ReconcileContext, Record, Write, WriteKind, resource_name,
};
use serde_json::{Value, json};

use crate::{RegistrySource, patch};

/// Objects of a definition that are deleted in one pass.
const DELETIONS_PER_PASS: usize = 500;
/// Pause before another look at objects that do not go at once.
const CLEANUP_PAUSE: Duration = Duration::from_millis(500);
/// Pause after a deletion has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
const DELETION_FAILED: &str = "InstanceDeletionFailed";

/// See the module's documentation.
pub struct DefinitionController {
    registry: RegistrySource,
}

impl DefinitionController {
    /// A controller for definitions besides the kinds of a registry.
    pub fn new(registry: RegistrySource) -> Self {
        Self { registry }
    }
}

fn group(crd: &Object) -> &str {
    crd.text(&["spec", "group"])
}

impl Controller for DefinitionController {
    fn name(&self) -> &'static str {
        "customresourcedefinition"
    }

    fn source(&self) -> EventSource {
        EventSource("kube-apiserver")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[crd::STORAGE]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let changed = event.record.object();
        let mut keys = vec![event.record.key().object.clone()];
        // Names that one definition gives up may be what another waits for.
        let others = snapshot.list(crd::STORAGE, None).filter(|other| {
            let other = other.object();
            group(other) == group(changed) && !other.has_condition("NamesAccepted", "True")
        });
        keys.extend(others.map(|other| other.key().object.clone()));
        keys.dedup();
        keys
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(crd::STORAGE, "", &key.name) else { return Reconcile::done() };
        let definition = record.object();
        if definition.is_terminating() {
            return if definition.finalizers().contains(&crd::CLEANUP_FINALIZER) {
                self.clean_up(context, record)
            } else {
                Reconcile::done()
            };
        }
        let others: Vec<_> = context.snapshot.list(crd::STORAGE, None).map(|other| other.object().clone()).collect();
        let next = naming::next_status(definition, others.iter().map(|other| &**other), context.now);
        match next {
            Some(status) => Reconcile::write(set_status(record, Value::Object(status))),
            None => Reconcile::done(),
        }
    }

    /// Names are given one after another.
    fn concurrency(&self) -> usize {
        1
    }
}

/// Replaces the status of this version.
fn set_status(record: &Record, status: Value) -> Write {
    let mut object = Object::clone(record.object());
    object.0.insert("status".to_owned(), status);
    object.set(&["metadata", "resourceVersion"], json!(record.revision().to_string()));
    patch::write_to(crd::STORAGE, record, WriteKind::UpdateStatus(object))
}

/// Lets a definition go, as far as its objects hold it.
fn release(record: &Record) -> Write {
    let finalizers = record.object().finalizers();
    let rest: Vec<&str> = finalizers.into_iter().filter(|name| *name != crd::CLEANUP_FINALIZER).collect();
    let rest = if rest.is_empty() { Value::Null } else { json!(rest) };
    let metadata = json!({
        "uid": record.uid(), "resourceVersion": record.revision().to_string(), "finalizers": rest,
    });
    patch::write_to(crd::STORAGE, record, WriteKind::Patch(json!({"metadata": metadata})))
}

impl DefinitionController {
    fn clean_up(&self, context: &ReconcileContext, record: &std::sync::Arc<Record>) -> Reconcile {
        // A definition is named like the storage of its objects, and so is a built-in
        // kind, whose objects are none of its business.
        let name = &*record.key().object.name;
        let Some(resource) = resource_name(name) else { return Reconcile::done() };
        let is_built_in = (self.registry)().by_storage(name).is_some_and(|row| row.custom().is_none());
        let most = if is_built_in { 0 } else { DELETIONS_PER_PASS };
        let left: Vec<_> = context.snapshot.list(resource, None).take(most).cloned().collect();
        let (value, why) = if is_built_in {
            ("False", ("OverlappingBuiltInResource", "instances overlap with built-in resources in storage"))
        } else if !left.is_empty() {
            ("True", ("InstanceDeletionInProgress", "CustomResource deletion is in progress"))
        } else if record.object().has_condition("Established", "True") {
            ("False", ("InstanceDeletionCompleted", "removed all instances"))
        } else {
            ("False", ("NeverEstablished", "resource was never established"))
        };
        let mut status = record.object().get(&["status"]).and_then(Value::as_object).cloned().unwrap_or_default();
        naming::set_condition(&mut status, context.now, "Terminating", value, why);
        let status = Value::Object(status);
        let news = (record.object().get(&["status"]) != Some(&status)).then(|| set_status(record, status));
        if left.is_empty() {
            // Somebody else may hold the definition still, and wants to know.
            return Reconcile::write(news.unwrap_or_else(|| release(record)));
        }
        let going = |object: &&std::sync::Arc<Record>| !object.object_cached().is_terminating();
        let deletions =
            left.iter().filter(going).map(|object| patch::delete_with(resource, object, DeleteOptions::default()));
        // A failure stands until nothing is left to delete.
        let is_failing = left.iter().any(|object| going(&object))
            && crd::condition(record.object(), "Terminating").is_some_and(|it| it["reason"] == DELETION_FAILED);
        let (news, record, now) = (news.filter(|_| !is_failing), std::sync::Arc::clone(record), context.now);
        let report: OnFailure = Box::new(move |error: &StatusError| {
            let before = record.object().get(&["status"]).and_then(Value::as_object);
            let mut status = before.cloned().unwrap_or_default();
            let message = format!("could not delete all instances: {}", error.message);
            naming::set_condition(&mut status, now, "Terminating", "True", (DELETION_FAILED, &message));
            let is_news = before != Some(&status) && !matches!(error.reason, Reason::Conflict | Reason::Timeout);
            Aftermath {
                writes: Vec::from_iter(is_news.then(|| set_status(&record, status.into()))),
                events: Vec::new(),
            }
        });
        Reconcile {
            batches: vec![Batch { on_failure: news.is_none().then_some(report), ..Batch::of(deletions).best_effort() }],
            writes: news.into_iter().collect(),
            rest: is_failing.then_some(FAILURE_PAUSE),
            requeue_after: Some(CLEANUP_PAUSE),
            ..Reconcile::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use std::sync::Arc;

    fn definition(plural: &str, kind: &str) -> Value {
        json!({
            "metadata": {"name": format!("{plural}.example.com")},
            "spec": {"group": "example.com", "scope": "Namespaced", "names": {
                "plural": plural, "singular": kind.to_lowercase(), "kind": kind, "listKind": format!("{kind}List")}},
            "status": {"storedVersions": ["v1"]},
        })
    }

    fn condition(cluster: &Cluster, name: &str, kind: &str) -> String {
        let object = cluster.object(crd::STORAGE, "", name).unwrap();
        crd::condition(&object, kind).map(|c| c["status"].as_str().unwrap_or_default().to_owned()).unwrap_or_default()
    }

    fn cluster() -> Cluster {
        let registry = Arc::new(barque_api::kinds::builtin());
        let source: RegistrySource = Arc::new(move || Arc::clone(&registry));
        Cluster::with(move |_| vec![Arc::new(DefinitionController::new(Arc::clone(&source))) as _])
    }

    #[test]
    fn whoever_holds_a_definition_learns_that_its_objects_are_gone() {
        let mut cluster = cluster();
        let mut held = definition("things", "Thing");
        held["metadata"]["finalizers"] = json!([crd::CLEANUP_FINALIZER, "example.com/hold"]);
        cluster.create(crd::STORAGE, held);
        cluster.settle();
        cluster.delete(crd::STORAGE, "", "things.example.com", DeleteOptions::default());
        cluster.settle();
        let left = cluster.object(crd::STORAGE, "", "things.example.com").unwrap();
        assert_eq!(left.finalizers(), ["example.com/hold"]);
        let told = crd::condition(&left, "Terminating").unwrap();
        assert_eq!((&told["status"], &told["reason"]), (&json!("False"), &json!("InstanceDeletionCompleted")));
    }

    #[test]
    fn objects_of_a_built_in_kind_outlive_a_definition_of_its_name() {
        const POLICIES: &str = "networkpolicies.networking.k8s.io";
        let mut cluster = cluster();
        cluster.create(POLICIES, json!({"metadata": {"name": "a", "namespace": "default"}}));
        let mut twin = definition("networkpolicies", "NetworkPolicy");
        twin["metadata"] = json!({"name": POLICIES, "finalizers": [crd::CLEANUP_FINALIZER]});
        twin["spec"]["group"] = json!("networking.k8s.io");
        cluster.create(crd::STORAGE, twin);
        cluster.settle();
        cluster.delete(crd::STORAGE, "", POLICIES, DeleteOptions::default());
        cluster.settle();
        assert!(cluster.object(crd::STORAGE, "", POLICIES).is_none());
        assert!(cluster.object(POLICIES, "default", "a").is_some());
    }

    #[test]
    fn names_are_given_and_freed() {
        let mut cluster = cluster();
        cluster.create(crd::STORAGE, definition("things", "Thing"));
        cluster.settle();
        assert_eq!(condition(&cluster, "things.example.com", "Established"), "True");
        cluster.create(crd::STORAGE, definition("others", "Thing"));
        cluster.settle();
        assert_eq!(condition(&cluster, "others.example.com", "NamesAccepted"), "False");
        assert_eq!(condition(&cluster, "others.example.com", "Established"), "False");
        cluster.delete(crd::STORAGE, "", "things.example.com", DeleteOptions::default());
        cluster.settle();
        assert_eq!(condition(&cluster, "others.example.com", "Established"), "True");
    }
}
