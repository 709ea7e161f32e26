//! The rules of [`barque_api::uniqueness::writers`], applied to a snapshot.

use std::sync::Arc;

use barque_api::uniqueness::ANNOTATION;
use barque_api::uniqueness::writers::{Writer, describe, overlap, written};
use barque_api::validation::Fields as _;
use barque_store::{Record, Snapshot};
use serde_json::Value;

/// The data that a Pod writes to, if the rules apply to it.
pub(crate) fn writer(snapshot: &Snapshot, pod: &Record) -> Option<Writer> {
    let spec = spec(pod)?;
    let metadata = deployment(snapshot, pod).and_then(|deployment| deployment.field(&["metadata"]));
    Some(Writer::new(&pod.key().object.namespace, &metadata.unwrap_or_default(), &spec))
}

/// A Pod's spec, if the rules apply to it.
pub(crate) fn spec(pod: &Record) -> Option<Value> {
    pod.field(&["metadata", "annotations", ANNOTATION])?;
    pod.field(&["spec"])
}

/// The Pod of `barque run` belongs to its Deployment without a ReplicaSet.
fn deployment<'a>(snapshot: &'a Snapshot, pod: &Record) -> Option<&'a Arc<Record>> {
    let owner = |record: &Record, kind: &str, resource: &str| {
        let owners = record.field(&["metadata", "ownerReferences"])?;
        let owner = owners.as_array()?.iter().find(|owner| owner.text("kind") == kind)?;
        let found = snapshot.find(resource, &record.key().object.namespace, owner.text("name"));
        found.filter(|found| found.uid() == owner.text("uid"))
    };
    match owner(pod, "ReplicaSet", "replicasets.apps") {
        Some(set) => owner(set, "Deployment", "deployments.apps"),
        None => owner(pod, "Deployment", "deployments.apps"),
    }
}

/// Another Pod that may be running.
#[derive(Clone, Copy)]
pub(crate) struct Rival<'a> {
    pub pod: &'a Record,
    pub node: &'a str,
    /// Its workload is gone.
    pub is_abandoned: bool,
}

/// Why `own`, on `node`, must not start beside a rival. It names nothing of another namespace.
pub(crate) fn why_held(snapshot: &Snapshot, own: &Writer, node: &str, rival: Rival<'_>) -> Option<String> {
    let (other, is_on_same_node) = (writer(snapshot, rival.pod)?, rival.node == node);
    let who = if other.namespace == own.namespace {
        format!("the Pod {} on node {}", rival.pod.key().object.name, rival.node)
    } else {
        "a Pod of another namespace on this node".to_owned()
    };
    // No record is left of a deleted Deployment, and a rollback may restore one that has none. Such a Pod ends
    // without waiting for any other, so even those that shared its data can wait for it.
    let template = deployment(snapshot, rival.pod).and_then(|found| found.field(&["spec", "template", "spec"]));
    let wanted = template.as_ref().map(written);
    let given_up = own.common(&other, is_on_same_node).find(|(_, theirs)| {
        rival.is_abandoned || wanted.as_ref().is_some_and(|wanted| !wanted.iter().any(|data| overlap(data, theirs)))
    });
    if let Some((data, _)) = given_up {
        return Some(format!("{who} also writes to {}, and is being stopped", describe(data)));
    }
    let data = describe(own.conflict(&other, is_on_same_node)?);
    Some(format!(
        "{who} also writes to {data}, and has not ended. To replace its service, remove that, as an apply with --prune \
         does. To run both, set x-shares-data: true on one of the two services, and apply it"
    ))
}
