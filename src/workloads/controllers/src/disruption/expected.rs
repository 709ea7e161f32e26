//! How many Pods a budget should see, by the sizes of their controllers.

use std::collections::BTreeMap;

use barque_api::Registry;
use barque_api::k8s_openapi::api::autoscaling::v2::CrossVersionObjectReference;
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::api::policy::v1::PodDisruptionBudget;
use barque_api::k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use barque_api::resource::split_api_version;
use barque_runtime::Snapshot;

use crate::autoscaler::target::{self, Target};
use crate::deployment::scaled;
use crate::indexes::Typed;
use crate::owners::controller_of;

/// What a budget expects.
#[derive(Debug, PartialEq, Eq)]
pub struct Expected {
    /// Pods there should be.
    pub pods: i32,
    /// Pods that should be healthy.
    pub healthy: i32,
    /// Names of Pods whose controller is unknown to the budget.
    pub unmanaged: Vec<String>,
}

/// Why the expectation cannot be computed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExpectedError {
    /// A percentage of an unknown number.
    #[error("found no controllers for pod {0:?}")]
    NoController(String),
    /// A controller whose size cannot be known.
    #[error("{0} does not implement the scale subresource")]
    NoScale(String),
}

/// Counts what a budget expects of the Pods it selects.
pub fn count(
    snapshot: &Snapshot,
    registry: &Registry,
    budget: &PodDisruptionBudget,
    pods: &[Typed<Pod>],
) -> Result<Expected, ExpectedError> {
    // A budget that says nothing allows nothing.
    let nothing = Expected { pods: 0, healthy: 0, unmanaged: Vec::new() };
    let Some(spec) = &budget.spec else { return Ok(nothing) };
    if let Some(max_unavailable) = &spec.max_unavailable {
        let (total, unmanaged) = scale(snapshot, registry, pods)?;
        let healthy = (total - scaled(max_unavailable, total, true)).max(0);
        return Ok(Expected { pods: total, healthy, unmanaged });
    }
    match &spec.min_available {
        Some(IntOrString::Int(number)) => {
            Ok(Expected { pods: pods.len() as i32, healthy: *number, unmanaged: Vec::new() })
        }
        Some(percent) => {
            let (total, unmanaged) = scale(snapshot, registry, pods)?;
            Ok(Expected { pods: total, healthy: scaled(percent, total, true), unmanaged })
        }
        None => Ok(nothing),
    }
}

/// Sum of the sizes of all controllers of the Pods.
fn scale(snapshot: &Snapshot, registry: &Registry, pods: &[Typed<Pod>]) -> Result<(i32, Vec<String>), ExpectedError> {
    let mut sizes: BTreeMap<String, i32> = BTreeMap::new();
    let mut unmanaged = Vec::new();
    for pod in pods {
        let name = pod.record.key().object.name.to_string();
        let Some(owner) = controller_of(&pod.value.metadata) else {
            unmanaged.push(name);
            continue;
        };
        if sizes.contains_key(&owner.uid) {
            continue;
        }
        let namespace = &pod.record.key().object.namespace;
        let find = |api_version: &str, kind: &str, name: &str, uid: &str| {
            let reference = CrossVersionObjectReference {
                api_version: Some(api_version.to_owned()),
                kind: kind.to_owned(),
                name: name.to_owned(),
            };
            scale_of(snapshot, registry, namespace, &reference, uid)
        };
        let mut found = find(&owner.api_version, &owner.kind, &owner.name, &owner.uid)?;
        let above = found.as_ref().and_then(|found| found.record.object().controller());
        if let Some(above) = above.filter(|above| owner.kind == "ReplicaSet" && above.kind == "Deployment") {
            found = find(&above.api_version, &above.kind, &above.name, &above.uid)?;
            // Pods of several ReplicaSets of one Deployment count once; the
            // ReplicaSet is remembered only to save looking it up again.
            sizes.insert(owner.uid.clone(), 0);
        }
        let found = found.ok_or(ExpectedError::NoController(name))?;
        sizes.insert(found.record.uid().to_owned(), found.wanted);
    }
    Ok((sizes.values().sum(), unmanaged))
}

/// A controller of any kind that has a `scale`, if it is still there.
fn scale_of(
    snapshot: &Snapshot,
    registry: &Registry,
    namespace: &str,
    reference: &CrossVersionObjectReference,
    uid: &str,
) -> Result<Option<Target>, ExpectedError> {
    let (group, _) = split_api_version(reference.api_version.as_deref().unwrap_or_default());
    let row = target::row(registry, group, &reference.kind);
    if let Some(row) = row.filter(|row| row.subresource("scale").is_none()) {
        return Err(ExpectedError::NoScale(row.storage.to_string()));
    }
    let found = target::find(snapshot, registry, namespace, reference).ok();
    Ok(found.filter(|found| found.record.uid() == uid))
}
