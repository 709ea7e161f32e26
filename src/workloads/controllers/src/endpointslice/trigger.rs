//! When that happened of which the newest change of a Service's endpoints
//! tells: readers see by it how long the news took.
//!
//! Upstream compares with what its controller remembers
//! (`k8s.io/endpointslice/util`); here what was listed before is asked.

use std::collections::HashMap;

use barque_api::k8s_openapi::api::core::v1::{Pod, Service};
use barque_api::world::format_time;

use crate::indexes::Typed;
use crate::pods;

/// The annotation that says so. It is written with other changes only.
pub const LAST_CHANGE: &str = "endpoints.kubernetes.io/last-change-trigger-time";

/// Pods that are listed for a Service, by uid, with whether they serve.
pub type Listed<'a> = HashMap<&'a str, bool>;

/// The first time at which a Pod became ready or unready that is new in the
/// list, or serves or no longer does so. What was first listed came with the
/// Service. `None` if the change has another reason.
pub fn trigger_time(
    service: &Typed<Service>,
    before: Option<&Listed<'_>>,
    now: &Listed<'_>,
    pods: &[Typed<Pod>],
) -> Option<String> {
    let Some(before) = before else {
        return service.value.metadata.creation_timestamp.as_ref().map(|time| format_time(time.0));
    };
    let changed = pods.iter().filter(|pod| {
        let serves = now.get(pod.record.uid());
        serves.is_some() && serves != before.get(pod.record.uid())
    });
    let times = changed.filter_map(|pod| pods::condition(&pod.value, "Ready")?.last_transition_time.as_ref());
    times.map(|time| time.0).min().map(format_time)
}
