//! What controllers ask about a Pod.

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Container, Pod, PodCondition, PodSpec};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use barque_model::clock;
use barque_runtime::{Event, ObjectName, Outline, Picture, Record, Write, WriteKind};
use serde_json::json;

use crate::indexes::{Indexes, Typed};
use crate::owners::controller_of;
use crate::patch;

/// Init containers that run beside the others.
pub fn sidecars(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().filter(|container| container.restart_policy.as_deref() == Some("Always"))
}

/// A kind of objects that manage Pods.
pub struct Manager {
    /// Storage name.
    pub resource: &'static str,
    pub api_version: &'static str,
    pub kind: &'static str,
}

impl Manager {
    /// The objects of the kind that a change of a Pod concerns.
    pub fn concerned(&self, event: &Event, picture: &Picture, indexes: &Indexes) -> Vec<ObjectName> {
        let versions = [Some(&event.record), event.previous.as_ref()];
        let mut keys: Vec<_> =
            versions.into_iter().flatten().flat_map(|record| self.of_pod(record, picture, indexes)).collect();
        keys.dedup();
        keys
    }

    /// The Pod's controller, or all that select it when it has none.
    fn of_pod(&self, record: &Arc<Record>, picture: &Picture, indexes: &Indexes) -> Vec<ObjectName> {
        let Some(pod) = Outline::of(record) else { return Vec::new() };
        let (metadata, namespace) = (&pod.metadata, &record.key().object.namespace);
        if let Some(owner) = controller_of(metadata) {
            let ours = owner.kind == self.kind && owner.api_version == self.api_version;
            return ours.then(|| ObjectName::new(Arc::clone(namespace), owner.name.as_str())).into_iter().collect();
        }
        if metadata.labels.as_ref().is_none_or(|labels| labels.is_empty()) {
            return Vec::new();
        }
        indexes.selecting(picture, self.resource, namespace, metadata.labels.as_ref())
    }
}

/// A Pod, whole or in outline.
pub trait PodView {
    fn meta(&self) -> &ObjectMeta;
    fn phase(&self) -> &str;
    fn conditions(&self) -> &[PodCondition];
}

impl PodView for Pod {
    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn phase(&self) -> &str {
        phase(self)
    }

    fn conditions(&self) -> &[PodCondition] {
        self.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default()
    }
}

impl PodView for Outline {
    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn phase(&self) -> &str {
        &self.phase
    }

    fn conditions(&self) -> &[PodCondition] {
        &self.conditions
    }
}

impl<T: PodView> PodView for Arc<T> {
    fn meta(&self) -> &ObjectMeta {
        T::meta(self)
    }

    fn phase(&self) -> &str {
        T::phase(self)
    }

    fn conditions(&self) -> &[PodCondition] {
        T::conditions(self)
    }
}

/// The whole Pod, if it has volumes that are claims: most have none, and are not
/// decoded.
pub fn with_claims(record: &Record) -> Option<Arc<Pod>> {
    Outline::of(record).filter(|pod| pod.mounts_claims).and_then(|_| record.typed::<Pod>().ok())
}

/// `status.phase`, "" if unset.
pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// The node that the Pod is bound to, "" if none.
pub fn node_name(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

/// Whether its containers have all ended for good.
pub fn is_terminal(pod: &impl PodView) -> bool {
    matches!(pod.phase(), "Succeeded" | "Failed")
}

/// Whether it is to be counted: neither ended nor being deleted.
pub fn is_active(pod: &impl PodView) -> bool {
    !is_terminal(pod) && pod.meta().deletion_timestamp.is_none()
}

/// Whether it is being deleted and has not ended yet.
pub fn is_terminating(pod: &impl PodView) -> bool {
    !is_terminal(pod) && pod.meta().deletion_timestamp.is_some()
}

/// A condition by its type.
pub fn condition<'a>(pod: &'a impl PodView, kind: &str) -> Option<&'a PodCondition> {
    pod.conditions().iter().find(|condition| condition.type_ == kind)
}

/// When a bound Pod got its node. One that was created with `nodeName` lacks the condition until its agent reports.
pub fn bound_at(pod: &Pod) -> Option<Timestamp> {
    let scheduled = condition(pod, "PodScheduled").and_then(|condition| condition.last_transition_time.as_ref());
    scheduled.or(pod.metadata.creation_timestamp.as_ref()).map(|time| time.0)
}

/// Whether it is ready to serve.
pub fn is_ready(pod: &impl PodView) -> bool {
    condition(pod, "Ready").is_some_and(|condition| condition.status == "True")
}

/// Since when it is ready; `None` if it is not, or does not say since when.
pub fn ready_since(pod: &impl PodView) -> Option<Timestamp> {
    let ready = condition(pod, "Ready").filter(|condition| condition.status == "True")?;
    ready.last_transition_time.as_ref().map(|time| time.0)
}

/// Whether it has been ready for long enough to count as available.
pub fn is_available(pod: &impl PodView, min_ready_seconds: i32, now: Timestamp) -> bool {
    if !is_ready(pod) {
        return false;
    }
    min_ready_seconds <= 0 || available_in(pod, min_ready_seconds, now) == Some(Duration::ZERO)
}

/// How long until a ready Pod becomes available if it stays ready.
pub fn available_in(pod: &impl PodView, min_ready_seconds: i32, now: Timestamp) -> Option<Duration> {
    let since = ready_since(pod)?;
    let needed = Duration::from_secs(u64::try_from(min_ready_seconds).unwrap_or(0));
    Some(clock::pause_left(now, since, needed))
}

/// Says why a Pod is about to be deleted, once: a leader that comes after
/// another one gets on to the deletion.
pub fn mark_disrupted(pod: &Typed<Pod>, now: Timestamp, reason: &str, message: &str) -> Option<Write> {
    if condition(&pod.value, "DisruptionTarget").is_some_and(|condition| condition.status == "True") {
        return None;
    }
    let condition = json!({
        "type": "DisruptionTarget", "status": "True", "reason": reason, "message": message,
        "lastTransitionTime": format_time(now), "observedGeneration": pod.value.metadata.generation,
    });
    let patch = json!({"metadata": {"uid": pod.record.uid()}, "status": {"conditions": [condition]}});
    Some(patch::write_to("pods", &pod.record, WriteKind::StrategicPatchStatus(patch)))
}
