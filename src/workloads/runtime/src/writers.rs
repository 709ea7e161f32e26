//! The rules of [`barque_api::uniqueness::writers`], applied to a snapshot.

use std::sync::Arc;

use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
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

/// The Compose project of a Pod.
pub(crate) fn project(pod: &ObjectMeta) -> Option<&str> {
    pod.labels.as_ref()?.get("app.kubernetes.io/part-of").map(String::as_str)
}

/// [`project`], if the Pod is a Job's.
pub(crate) fn project_of_job(pod: &ObjectMeta) -> Option<&str> {
    project(pod).filter(|_| pod.owner_references.iter().flatten().any(|owner| owner.kind == "Job"))
}

/// The data that a Job's Pod writes to.
pub(crate) fn job(pod: &Record) -> Option<Writer> {
    Some(Writer::new(&pod.key().object.namespace, &Value::Null, &pod.field(&["spec"])?))
}

fn owner<'a>(snapshot: &'a Snapshot, record: &Record, kind: &str, resource: &str) -> Option<&'a Arc<Record>> {
    let owners = record.field(&["metadata", "ownerReferences"])?;
    let owner = owners.as_array()?.iter().find(|owner| owner.text("kind") == kind)?;
    let found = snapshot.find(resource, &record.key().object.namespace, owner.text("name"));
    found.filter(|found| found.uid() == owner.text("uid"))
}

fn replica_set<'a>(snapshot: &'a Snapshot, pod: &Record) -> Option<&'a Arc<Record>> {
    owner(snapshot, pod, "ReplicaSet", "replicasets.apps")
}

/// The Pod of `barque run` belongs to its Deployment without a ReplicaSet.
fn deployment<'a>(snapshot: &'a Snapshot, pod: &Record) -> Option<&'a Arc<Record>> {
    owner(snapshot, replica_set(snapshot, pod).map_or(pod, |set| &**set), "Deployment", "deployments.apps")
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

/// Why a project's Job, on `node`, must not start beside a service of that project. The two share their data on
/// purpose, but a migration is for the new version: it waits for a Pod that is being replaced.
///
/// One transaction creates the Job and updates the service, so the old Pod may not be terminating yet. The Deployment
/// controller scales its ReplicaSet down before it reports the update as observed, which leaves no gap.
pub(crate) fn why_job_is_held(snapshot: &Snapshot, job: &Writer, node: &str, rival: Rival<'_>) -> Option<String> {
    let other = writer(snapshot, rival.pod).filter(|other| other.namespace == job.namespace)?;
    let (data, _) = job.common(&other, rival.node == node).next()?;
    let number = |record: &Record, path: [&str; 2]| record.field(&path).and_then(|value| value.as_i64());
    let is_unobserved = |deployment: &Arc<Record>| {
        number(deployment, ["metadata", "generation"]) > number(deployment, ["status", "observedGeneration"])
    };
    let is_replaced = rival.is_abandoned
        || rival.pod.field(&["metadata", "deletionTimestamp"]).is_some()
        || replica_set(snapshot, rival.pod).is_some_and(|set| number(set, ["spec", "replicas"]) == Some(0))
        || deployment(snapshot, rival.pod).is_some_and(is_unobserved);
    let (name, data) = (&rival.pod.key().object.name, describe(data));
    is_replaced.then(|| format!("the Pod {name} on node {} also writes to {data}, and is being stopped", rival.node))
}
