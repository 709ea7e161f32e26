//! Writes that come before a bind: Pods that have to go, volumes that have to
//! come.

use std::sync::Arc;

use barque_api::k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use barque_api::world::format_time;
use barque_api::{Object, Reason, StatusError};
use barque_runtime::{DeleteOptions, DutyContext, EventSource, Record, Write, WriteKind};
use serde_json::{Value, json};

use crate::devices::{ClaimStep, is_for_extended, name_of};
use crate::pod::PodInfo;
use crate::storage::{SELECTED_NODE, Step};

/// Storage name of claims for devices.
const CLAIMS: &str = "resourceclaims.resource.k8s.io";
/// Finalizer of a claim that has devices.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// Annotation of a volume: who set the reference to its claim was a program.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

fn of_pod(pod: &PodInfo, kind: WriteKind) -> Write {
    let (namespace, name) = (pod.name.namespace.to_string(), pod.name.name.to_string());
    Write { resource: "pods", namespace, name, kind }
}

/// Deletes Pods that stand in the way of another one, after saying on them
/// why. Gives those that go because of that, and whether nobody is left in the
/// way.
pub async fn preempt(
    context: &DutyContext,
    source: EventSource,
    preemptor: &PodInfo,
    victims: &[Arc<PodInfo>],
) -> (Vec<Arc<PodInfo>>, bool) {
    let now = format_time(context.world.now());
    let marks = victims.iter().map(|victim| {
        let mut condition = json!({
            "type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler",
            "message": format!("{}: preempting to accommodate a higher priority pod", preemptor.scheduler),
            "lastProbeTime": null, "lastTransitionTime": now,
        });
        if let Some(generation) = victim.generation.filter(|generation| *generation > 0) {
            condition["observedGeneration"] = json!(generation);
        }
        let patch = json!({"metadata": {"uid": victim.uid}, "status": {"conditions": [condition]}});
        of_pod(victim, WriteKind::StrategicPatchStatus(patch))
    });
    let marked = context.client.write_all(context.token.term(), source, marks.collect()).await;
    // Whoever is gone already has made room.
    let gone = |error: &StatusError| matches!(error.reason, Reason::NotFound);
    let (mut evicted, mut left, mut all_go) = (Vec::new(), Vec::new(), true);
    for (victim, result) in victims.iter().zip(marked) {
        match result {
            Ok(_) => left.push(Arc::clone(victim)),
            Err(error) if gone(&error) => {}
            Err(error) => {
                tracing::debug!(pod = %victim.name, %error, "cannot mark a preemption victim");
                all_go = false;
            }
        }
    }
    let deletes = left.iter().map(|victim| {
        let options = DeleteOptions { uid: Some(victim.uid.clone()), ..DeleteOptions::default() };
        of_pod(victim, WriteKind::Delete(options))
    });
    let deleted = context.client.write_all(context.token.term(), source, deletes.collect()).await;
    for (victim, result) in left.into_iter().zip(deleted) {
        match result {
            Ok(_) => evicted.push(victim),
            Err(error) if gone(&error) => {}
            Err(error) => {
                tracing::debug!(pod = %victim.name, %error, "cannot delete a preemption victim");
                all_go = false;
            }
        }
    }
    (evicted, all_go)
}

/// Writes what a Pod's claims need for it to run on a node.
///
/// # Errors
/// The first write that fails; the others may have been done.
pub async fn prepare(
    context: &DutyContext,
    source: EventSource,
    pod: &PodInfo,
    node: &Arc<str>,
    steps: &[Step],
) -> Result<(), StatusError> {
    for step in steps {
        if let Step::Devices(step) = step {
            give_devices(context, source, pod, step).await?;
        }
    }
    let writes: Vec<Write> = steps.iter().filter_map(|step| step_write(step, node)).collect();
    let results = context.client.write_all(context.token.term(), source, writes).await;
    results.into_iter().try_for_each(|result| result.map(drop))
}

fn step_write(step: &Step, node: &Arc<str>) -> Option<Write> {
    Some(match step {
        Step::Devices(_) => return None,
        Step::Keep { volume, version, claim, uid } => {
            let claim_ref = json!({
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "namespace": claim.namespace, "name": claim.name, "uid": uid,
            });
            let patch = json!({
                "metadata": {"resourceVersion": version, "annotations": {BOUND_BY_CONTROLLER: "yes"}},
                "spec": {"claimRef": claim_ref},
            });
            Write {
                resource: "persistentvolumes",
                namespace: String::new(),
                name: volume.to_string(),
                kind: WriteKind::Patch(patch),
            }
        }
        Step::Select { claim, uid } => Write {
            resource: "persistentvolumeclaims",
            namespace: claim.namespace.to_string(),
            name: claim.name.to_string(),
            kind: WriteKind::Patch(json!({"metadata": {"uid": uid, "annotations": {SELECTED_NODE: node}}})),
        },
    })
}

fn of_claim(claim: &ResourceClaim, kind: WriteKind) -> Write {
    let name = name_of(claim);
    Write { resource: CLAIMS, namespace: name.namespace.to_string(), name: name.name.to_string(), kind }
}

/// What a Pod says about its extended resources that are devices.
fn extended_status(pod: &PodInfo, status: Value) -> Write {
    let patch = json!({"metadata": {"uid": pod.uid}, "status": {"extendedResourceClaimStatus": status}});
    of_pod(pod, WriteKind::PatchStatus(patch))
}

/// Makes the claim for a Pod's extended resources. The Pod names it before it
/// has devices: with these the Pod may run.
async fn make_claim(
    context: &DutyContext,
    source: EventSource,
    pod: &PodInfo,
    step: &ClaimStep,
) -> Result<Arc<Record>, StatusError> {
    let (claim, term) = (&*step.claim, context.token.term());
    let mut object = json!(claim);
    object["metadata"]["finalizers"] = json!([FINALIZER]);
    let object = Object::from_value(object).unwrap_or_default();
    let record = context.client.write(term, source, of_claim(claim, WriteKind::Create(object))).await?;
    let status = json!({"resourceClaimName": claim.metadata.name, "requestMappings": step.mappings});
    context.client.write(term, source, extended_status(pod, status)).await?;
    Ok(record)
}

/// Writes devices on a claim, and who uses them. Nobody deletes a claim that
/// has devices: first of all it gets a finalizer.
async fn give_devices(
    context: &DutyContext,
    source: EventSource,
    pod: &PodInfo,
    step: &ClaimStep,
) -> Result<(), StatusError> {
    let (claim, term) = (&*step.claim, context.token.term());
    let user = json!({"resource": "pods", "name": pod.name.name, "uid": pod.uid});
    let Some(allocation) = &step.allocation else {
        // Many Pods may share a claim and come at once: none of them has to wait
        // for the others. A claim without devices takes no users.
        let patch = json!({"metadata": {"uid": claim.metadata.uid}, "status": {"reservedFor": [user]}});
        let write = of_claim(claim, WriteKind::StrategicPatchStatus(patch));
        return context.client.write(term, source, write).await.map(drop);
    };
    let mut metadata = json!({"uid": claim.metadata.uid, "resourceVersion": claim.metadata.resource_version});
    let mut finalizers = claim.metadata.finalizers.clone().unwrap_or_default();
    if claim.metadata.uid.is_none() {
        let record = make_claim(context, source, pod, step).await?;
        metadata = json!({"uid": record.uid(), "resourceVersion": record.revision().0.to_string()});
    } else if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
        finalizers.push(FINALIZER.to_owned());
        let mut held = metadata.clone();
        held["finalizers"] = json!(finalizers);
        let write = of_claim(claim, WriteKind::Patch(json!({"metadata": held})));
        let record = context.client.write(term, source, write).await?;
        metadata["resourceVersion"] = json!(record.revision().0.to_string());
    }
    let mut allocation = AllocationResult::clone(allocation);
    allocation.allocation_timestamp = Some(Time(context.world.now()));
    let results = allocation.devices.iter_mut().flat_map(|devices| devices.results.iter_mut().flatten());
    for part in results.filter(|result| result.consumed_capacity.is_some()) {
        part.share_id = Some(context.world.new_uid());
    }
    let patch = json!({"metadata": metadata, "status": {"allocation": allocation, "reservedFor": [user]}});
    context.client.write(term, source, of_claim(claim, WriteKind::PatchStatus(patch))).await.map(drop)
}

/// Takes devices back from claims that nobody uses but this Pod. A claim for its
/// extended resources goes: what it asks for depends on the node.
///
/// # Errors
/// The first write that fails; the others may have been done.
pub async fn release(
    context: &DutyContext,
    source: EventSource,
    pod: &PodInfo,
    claims: &[Arc<ResourceClaim>],
) -> Result<(), StatusError> {
    let writes = claims.iter().map(|claim| {
        let metadata = json!({"uid": claim.metadata.uid, "resourceVersion": claim.metadata.resource_version});
        let patch = json!({"metadata": metadata, "status": {"allocation": null, "reservedFor": null, "devices": null}});
        of_claim(claim, WriteKind::PatchStatus(patch))
    });
    let term = context.token.term();
    let results = context.client.write_all(term, source, writes.collect()).await;
    results.into_iter().try_for_each(|result| result.map(drop))?;
    for claim in claims {
        if is_for_extended(claim) {
            context.client.write(term, source, extended_status(pod, Value::Null)).await?;
            let options = DeleteOptions { uid: claim.metadata.uid.clone(), ..DeleteOptions::default() };
            context.client.write(term, source, of_claim(claim, WriteKind::Delete(options))).await?;
        }
    }
    Ok(())
}
