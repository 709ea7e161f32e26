//! Records in the cluster that a volume has been used. A volume is provisioned with
//! [`UNUSED`], and its agent creates an empty directory only while that is there. So
//! a machine that has lost its disk, or was reinstalled, starts no Pod without its data.

use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::node_volumes::{UNUSED, shows_use};
use barque_runtime::{ObjectName, ReconcileContext, Record, Snapshot, Write};
use serde_json::json;

use crate::binder::{CLAIMS, VOLUMES, patched};
use crate::indexes::Indexes;
use crate::pods;
use crate::protection::claims_of;

/// The volumes of a Pod that count as unused.
pub fn unused_volumes(record: &Record, snapshot: &Snapshot) -> Vec<ObjectName> {
    let Some(pod) = pods::with_claims(record) else { return Vec::new() };
    let unused = |claim: String| {
        let claim = snapshot.find(CLAIMS, &record.key().object.namespace, &claim)?;
        let volume = snapshot.find(VOLUMES, "", claim.object().text(&["spec", "volumeName"]))?;
        volume.object().annotation(UNUSED).map(|_| volume.key().object.clone())
    };
    claims_of(&pod).filter_map(unused).collect()
}

/// The write that removes [`UNUSED`], if a Pod has used the volume.
pub fn mark(context: &ReconcileContext, indexes: &Indexes, volume: &Record) -> Option<Write> {
    let object = volume.object();
    object.annotation(UNUSED)?;
    let claim =
        ObjectName::new(object.text(&["spec", "claimRef", "namespace"]), object.text(&["spec", "claimRef", "name"]));
    // A Pod that has ended may have used an earlier claim of that name.
    let provisioned = object.text(&["metadata", "creationTimestamp"]).parse::<Timestamp>().ok();
    let has_used = |pod: &Pod| shows_use(pod) && !is_from_before(pod, provisioned);
    let is_used = indexes.pods_with_claim(context, &claim).iter().any(|pod| has_used(&pod.value));
    is_used.then(|| patched(VOLUMES, volume, json!({"metadata": {"annotations": {UNUSED: null}}})))
}

/// Whether a Pod has ended, and was bound before this time. A volume's Pods are bound after it was provisioned.
fn is_from_before(pod: &Pod, time: Option<Timestamp>) -> bool {
    let bound = pods::condition(pod, "PodScheduled").and_then(|condition| condition.last_transition_time.as_ref());
    pods::is_terminal(pod) && bound.zip(time).is_some_and(|(bound, time)| bound.0 < time)
}
