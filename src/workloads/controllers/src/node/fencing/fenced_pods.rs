//! What follows a release: the fenced Pods are deleted, and their volumes detached.
//! The lease lists both, so a new leader continues where the last one stopped.

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::world::format_time;
use barque_runtime::fencing::{LEASES, Lease, PodRef};
use barque_runtime::{
    Batch, Controller, DeleteOptions, Event, EventSource, EventType, ObjectName, Picture, Planned, Reconcile,
    ReconcileContext, WriteKind,
};
use serde_json::json;

use super::SOURCE;
use crate::binder::CLAIMS;
use crate::indexes::{Indexes, Typed, decode};
use crate::protection::claims_of;
use crate::{patch, pods};

/// The UIDs of a node's VolumeAttachments that only the fenced Pods of `lease` use.
pub fn attachments_to_release(picture: &Picture, indexes: &Indexes, node: &str, lease: &Lease) -> BTreeSet<String> {
    let (mut released, mut kept) = (BTreeSet::<String>::new(), BTreeSet::<String>::new());
    for pod in indexes.pods_with_claims_on(picture, node) {
        let namespace = &pod.record.key().object.namespace;
        let claims = claims_of(&pod.value).filter_map(|claim| picture.find(CLAIMS, namespace, &claim));
        let volumes = claims.map(|claim| claim.object().text(&["spec", "volumeName"]).to_owned());
        if lease.fenced.contains(&PodRef::of(&pod.record)) {
            released.extend(volumes);
        } else if !pods::is_terminal(&pod.value) {
            kept.extend(volumes);
        }
    }
    let attachments = indexes.attachments_to(picture, node).into_iter().filter(|attachment| {
        let volume = attachment.object().text(&["spec", "source", "persistentVolumeName"]);
        (released.contains(volume) || lease.fenced_attachments.contains(attachment.uid())) && !kept.contains(volume)
    });
    attachments.map(|attachment| attachment.uid().to_owned()).collect()
}

/// Deletes fenced Pods without waiting for their node. Keys are names of nodes.
pub struct FencedPods;

/// Its owner must learn that the Pod has ended before it disappears.
fn mark_failed(pod: &Typed<Pod>, context: &ReconcileContext) -> Planned {
    let message = format!("Node {} was fenced; the Pod has stopped there and is deleted", pods::node_name(&pod.value));
    let condition = json!({
        "type": "DisruptionTarget", "status": "True", "reason": "DeletionByFencing", "message": message,
        "lastTransitionTime": format_time(context.now), "observedGeneration": pod.value.metadata.generation,
    });
    let status =
        json!({"metadata": {"uid": pod.record.uid()}, "status": {"phase": "Failed", "conditions": [condition]}});
    Planned {
        write: patch::write_to("pods", &pod.record, WriteKind::StrategicPatchStatus(status)),
        notes: vec![patch::note("pods", &pod.record, EventType::Warning, "Fenced", message)],
    }
}

impl Controller for FencedPods {
    fn name(&self) -> &'static str {
        "fencing"
    }

    fn source(&self) -> EventSource {
        EventSource(SOURCE)
    }

    fn watches(&self) -> &'static [&'static str] {
        &[LEASES]
    }

    fn keys(&self, event: &Event, _picture: &Picture) -> Vec<ObjectName> {
        vec![event.record.key().object.clone()]
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(lease) = Lease::find(&context.snapshot, &key.name) else { return Reconcile::done() };
        let (mut marks, mut deletions) = (Vec::new(), Vec::new());
        for record in lease.fenced.iter().filter_map(|pod| pod.find(&context.snapshot)) {
            let Some(pod) = decode::<Pod>(Arc::clone(record)) else { continue };
            if !pods::is_terminal(&pod.value) {
                marks.push(mark_failed(&pod, context));
            }
            // Otherwise only finalizers hold it.
            if pod.value.metadata.deletion_grace_period_seconds != Some(0) {
                let options = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
                deletions.push(patch::delete_with("pods", record, options));
            }
        }
        // A full disk or a webhook may refuse a status, which must not hold up the failover.
        let marks = Batch { writes: marks, on_failure: None, best_effort: true };
        let batches = [marks, Batch::of(deletions)].into_iter().filter(|batch| !batch.writes.is_empty());
        Reconcile { batches: batches.collect(), ..Reconcile::default() }
    }
}
