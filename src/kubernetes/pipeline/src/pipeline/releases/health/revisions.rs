//! The templates that a workload has had: its ReplicaSets or ControllerRevisions.

use std::cmp::Reverse;

use barque_store::{Record, Snapshot};
use serde_json::Value;

const REPLICA_SETS: &str = "replicasets.apps";
const CONTROLLER_REVISIONS: &str = "controllerrevisions.apps";

/// Once the controller has seen the present template, the first one holds it.
pub(super) fn newest_first<'a>(snapshot: &'a Snapshot, workload: &Record) -> Vec<&'a Record> {
    let key = workload.key();
    let resource = if &*key.resource == super::DEPLOYMENTS { REPLICA_SETS } else { CONTROLLER_REVISIONS };
    let mut revisions: Vec<&Record> = Vec::new();
    for record in snapshot.list(resource, Some(&*key.object.namespace)) {
        let owners = record.object().get(&["metadata", "ownerReferences"]).and_then(Value::as_array);
        if owners.into_iter().flatten().any(|owner| owner["uid"] == workload.uid()) {
            revisions.push(record);
        }
    }
    revisions.sort_by_key(|revision| Reverse(number(revision)));
    revisions
}

fn number(revision: &Record) -> Option<i64> {
    let object = revision.object();
    object.integer(&["revision"]).or_else(|| object.annotation("deployment.kubernetes.io/revision")?.parse().ok())
}

/// The template as the workload had it.
pub(super) fn template(revision: &Record) -> Option<Value> {
    let object = revision.object();
    if &*revision.key().resource == CONTROLLER_REVISIONS {
        let mut template = object.get(&["data", "spec", "template"])?.clone();
        template.as_object_mut()?.remove("$patch");
        return Some(template);
    }
    let mut template = object.get(&["spec", "template"])?.clone();
    if let Some(labels) = template.pointer_mut("/metadata/labels").and_then(Value::as_object_mut) {
        labels.remove("pod-template-hash");
    }
    Some(template)
}
