//! Nodes: a new one gets no Pods before somebody has found it ready, and none
//! gets what it cannot do.

use barque_api::kinds::resources::{Amounts, amounts, pod_requests};
use barque_api::quantity::Quantity;
use barque_api::status::Cause;
use barque_api::validation::Fields as _;
use barque_api::{Object, StatusError};
use serde_json::{Value, json};

use super::{PODS, is_new};
use crate::request::{Admission, AdmissionRequest, Admitted, Operation};

const NOT_READY: &str = "node.kubernetes.io/not-ready";
/// Declared by nodes that change the resources of a Pod as a whole while it runs.
const RESIZES_PODS: &str = "InPlacePodLevelResourcesVerticalScaling";
/// Declared by nodes that change the resources of init containers while they run.
const RESIZES_INIT: &str = "InPlacePodVerticalScalingInitContainers";

/// Keeps Pods off a new node.
pub(super) struct TaintNodesByCondition;

impl Admission for TaintNodesByCondition {
    fn name(&self) -> &'static str {
        "TaintNodesByCondition"
    }

    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        is_new(request, "nodes")
    }

    fn mutate(&self, _request: &AdmissionRequest<'_>, object: &mut Object) -> Result<(), StatusError> {
        let mut taints: Vec<Value> = object.at("spec").list("taints").to_vec();
        if taints.iter().any(|taint| taint.text("key") == NOT_READY && taint.text("effect") == "NoSchedule") {
            return Ok(());
        }
        taints.push(json!({"key": NOT_READY, "effect": "NoSchedule"}));
        object.set(&["spec", "taints"], Value::Array(taints));
        Ok(())
    }
}

/// Refuses changes of a Pod that its node has not declared to be able to make.
pub(super) struct NodeDeclaredFeatures;

impl Admission for NodeDeclaredFeatures {
    fn name(&self) -> &'static str {
        "NodeDeclaredFeatureValidator"
    }

    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        request.operation == Operation::Update
            && &*request.target.resource.storage == PODS
            && matches!(request.subresource, "" | "resize")
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        let spec = object.at("spec");
        let node = spec.text("nodeName");
        let mut needed = request.old.map(|old| needed(old.at("spec"), spec)).unwrap_or_default();
        if node.is_empty() || needed.is_empty() {
            return Ok(Admitted::default());
        }
        let status = find(request, object, node)?.at("status");
        needed.retain(|feature| status.texts("declaredFeatures").all(|declared| declared != *feature));
        if needed.is_empty() {
            return Ok(Admitted::default());
        }
        let needed = needed.join(", ");
        let why = format!("pod update requires features {needed} which are not available on node {node:?}");
        Err(super::forbidden(request, object, why))
    }
}

/// What a node must be able to do for a change of a Pod's spec.
fn needed(old: &Value, new: &Value) -> Vec<&'static str> {
    let resized = |old: &Value, new: &Value| old.at("resources") != new.at("resources");
    let mut init = old.list("initContainers").iter().zip(new.list("initContainers"));
    let init = init.any(|(old, new)| old.text("restartPolicy") != "Always" && resized(old, new));
    let features = [(resized(old, new), RESIZES_PODS), (init, RESIZES_INIT)];
    features.into_iter().filter_map(|(is_needed, feature)| is_needed.then_some(feature)).collect()
}

/// Refuses to resize a Pod to more than its whole node has.
pub(super) struct PodResize;

impl Admission for PodResize {
    fn name(&self) -> &'static str {
        "PodResizeValidator"
    }

    fn handles(&self, request: &AdmissionRequest<'_>) -> bool {
        request.operation == Operation::Update
            && &*request.target.resource.storage == PODS
            && request.subresource == "resize"
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Object) -> Result<Admitted, StatusError> {
        let spec = object.at("spec");
        let name = spec.text("nodeName");
        if name.is_empty() || request.old.is_some_and(|old| old.at("spec") == spec) {
            return Ok(Admitted::default());
        }
        let node = find(request, object, name)?;
        let refuse = |why: String, reason: &str| {
            let mut error = super::forbidden(request, object, why);
            error.causes.push(Cause { reason: reason.to_owned(), message: String::new(), field: String::new() });
            Err(error)
        };
        if let Some(system) = node.label("kubernetes.io/os").filter(|system| *system != "linux") {
            let why = format!("pod resize is only supported on linux nodes, node {name:?} is {system:?}");
            return refuse(why, "UnsupportedPlatform");
        }
        let (asked, room) = (pod_requests(spec), amounts(node.at("status").at("allocatable")));
        let lack = |resource: &str, number: fn(Quantity) -> i64| {
            let of = |amounts: &Amounts| amounts.get(resource).copied().unwrap_or_default();
            let (asked, room) = (of(&asked), of(&room));
            (asked > room).then(|| format!("{resource}, requested: {}, allocatable: {}", number(asked), number(room)))
        };
        let lacks = [lack("cpu", Quantity::milli_value), lack("memory", Quantity::value)];
        let lacks: Vec<String> = lacks.into_iter().flatten().collect();
        if lacks.is_empty() {
            return Ok(Admitted::default());
        }
        refuse(format!("node didn't have enough allocatable resources: {}", lacks.join("; ")), "NodeCapacity")
    }
}

/// The node that a Pod is on.
fn find<'a>(request: &AdmissionRequest<'a>, pod: &Object, node: &str) -> Result<&'a Object, StatusError> {
    let found = request.snapshot.find("nodes", "", node);
    let found = found.ok_or_else(|| super::forbidden(request, pod, format!("node {node:?} not found")))?;
    Ok(found.object())
}
