//! A container's CPU and memory limits and its OOM score.

use barque_api::k8s_openapi::api::core::v1::Container;
use bollard::models::HostConfig;

use super::Site;
use crate::pods::model::{Desired, Limits};
use crate::pods::qos;
use crate::quantity;

/// Length of one scheduling period, in microseconds.
pub const CPU_PERIOD: i64 = 100_000;

/// What a container may use, as its Pod says.
pub fn limits(container: &Container) -> Limits {
    let cpu_request = request(container, "cpu").and_then(quantity::milli).unwrap_or(0);
    let cpu = limit(container, "cpu").and_then(quantity::milli).filter(|milli| *milli > 0);
    Limits {
        cpu_shares: (cpu_request * 1024 / 1000).clamp(2, 262_144),
        cpu_quota: cpu.map_or(0, |milli| (milli * CPU_PERIOD / 1000).max(1000)),
        memory: limit(container, "memory").and_then(quantity::units).filter(|bytes| *bytes > 0).unwrap_or(0),
    }
}

/// A container's limit of a resource, as text.
pub fn limit<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    container.resources.as_ref()?.limits.as_ref()?.get(name).map(|amount| amount.0.as_str())
}

fn request<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    requests.and_then(|requests| requests.get(name)).map(|amount| amount.0.as_str()).or(limit(container, name))
}

pub(super) fn apply(site: &Site, desired: &Desired, container: &Container, host: &mut HostConfig) {
    let limits = limits(container);
    host.cpu_shares = Some(limits.cpu_shares);
    if limits.cpu_quota > 0 {
        host.cpu_period = Some(CPU_PERIOD);
        host.cpu_quota = Some(limits.cpu_quota);
    }
    if limits.memory > 0 {
        host.memory = Some(limits.memory);
        host.memory_swap = Some(limits.memory);
    }
    host.oom_score_adj = Some(match qos::class(desired.spec()) {
        // Kubernetes goes below zero here; engines without CAP_SYS_RESOURCE
        // (rootless ones) cannot, and the order stays the same.
        "Guaranteed" => 0,
        "BestEffort" => 1000,
        _ => {
            let bytes = request(container, "memory").and_then(quantity::units).unwrap_or(0);
            let share = i128::from(bytes) * 1000 / i128::from(site.memory.max(1));
            i64::try_from((1000 - share).clamp(3, 999)).unwrap_or(999)
        }
    });
}
