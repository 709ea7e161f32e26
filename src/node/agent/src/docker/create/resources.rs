//! CPU and memory limits of containers and Pods, and OOM scores.
//!
//! Rules: `pkg/kubelet/cm` and `pkg/kubelet/qos`.

use std::collections::BTreeMap;

use barque_api::k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use barque_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use bollard::models::HostConfig;

use crate::cgroups::{Resources, cpu_quota, cpu_shares};
use crate::engine::{CPU_PERIOD, Site};
use crate::pods::model::{Desired, Limits};
use crate::pods::qos;
use crate::quantity;

/// OOM score adjustments. The kernel adds a process's share of memory, in thousandths.
pub(super) const OOM_SANDBOX: i64 = -998;
const OOM_GUARANTEED: i64 = -997;
const OOM_BEST_EFFORT: i64 = 1000;

/// What a container may use by its own `resources`.
pub fn limits(container: &Container) -> Limits {
    effective(&PodSpec::default(), container)
}

/// What a container may use. Without a limit of its own it gets the Pod's, so that language
/// runtimes can size themselves.
pub(in crate::docker) fn effective(spec: &PodSpec, container: &Container) -> Limits {
    let most = |name| limited(&container.resources, name).or_else(|| limited(&spec.resources, name));
    Limits {
        cpu_shares: cpu_shares(requested(&container.resources, "cpu").or(most("cpu")).unwrap_or(0)).cast_signed(),
        cpu_quota: most("cpu").map_or(0, cpu_quota).cast_signed(),
        memory: most("memory").unwrap_or(0).cast_signed(),
    }
}

/// What a Pod's containers may use together, overhead included.
pub(in crate::docker) fn pod(spec: &PodSpec, pids: Option<u64>) -> Resources {
    if qos::class(spec) == "BestEffort" {
        return Resources { pids, ..Resources::default() };
    }
    let with_overhead = |name, total: u64| total.saturating_add(amount(&spec.overhead, name).unwrap_or(0));
    let most = |name| {
        let total =
            limited(&spec.resources, name).or_else(|| peak(spec, |container| limited(&container.resources, name)))?;
        Some(with_overhead(name, total))
    };
    let cpu = requested(&spec.resources, "cpu").unwrap_or_else(|| peak_request(spec, "cpu"));
    Resources {
        cpu_request: with_overhead("cpu", cpu),
        cpu_quota: most("cpu").map(cpu_quota),
        memory: most("memory"),
        pids,
    }
}

pub(super) fn apply(site: &Site, desired: &Desired, container: &Container, host: &mut HostConfig) {
    let limits = effective(desired.spec(), container);
    host.cpu_shares = Some(limits.cpu_shares);
    if limits.cpu_quota > 0 {
        host.cpu_period = Some(CPU_PERIOD);
        host.cpu_quota = Some(limits.cpu_quota);
    }
    if limits.memory > 0 {
        host.memory = Some(limits.memory);
        host.memory_swap = Some(limits.memory);
    }
    host.oom_score_adj = Some(oom_score(desired.spec(), container, site.memory));
}

/// Burstable containers rank between the other classes, lower the more memory they request.
fn oom_score(spec: &PodSpec, container: &Container, capacity: i64) -> i64 {
    let class = qos::class(spec);
    if class == "Guaranteed" || spec.priority_class_name.as_deref() == Some("system-node-critical") {
        return OOM_GUARANTEED;
    }
    if class == "BestEffort" {
        return OOM_BEST_EFFORT;
    }
    let request = |container: &Container| requested(&container.resources, "memory").unwrap_or(0);
    let init = spec.init_containers.as_deref().unwrap_or_default();
    let mut bytes = request(container);
    // A sidecar is not killed before all the containers that it serves.
    if is_sidecar(container) && init.iter().any(|other| other.name == container.name) {
        bytes = bytes.max(spec.containers.iter().map(request).min().unwrap_or(0));
    }
    let unassigned = requested(&spec.resources, "memory").unwrap_or(0).saturating_sub(peak_request(spec, "memory"));
    bytes = bytes.saturating_add(unassigned / (init.len() + spec.containers.len()).max(1) as u64);
    let share = (i128::from(bytes) * 1000 / i128::from(capacity.max(1))).min(1000) as i64;
    (1000 - share).clamp(1000 + OOM_GUARANTEED, OOM_BEST_EFFORT - 1)
}

/// The highest sum over containers that run at the same time; `None` if any container has no amount.
fn peak(spec: &PodSpec, of: impl Fn(&Container) -> Option<u64>) -> Option<u64> {
    let (mut running, mut peak) = (0u64, 0);
    let init = spec.init_containers.iter().flatten().map(|container| (container, is_sidecar(container)));
    for (container, stays) in init.chain(spec.containers.iter().map(|container| (container, true))) {
        let total = running.saturating_add(of(container)?);
        peak = total.max(peak);
        if stays {
            running = total;
        }
    }
    Some(peak)
}

fn peak_request(spec: &PodSpec, name: &str) -> u64 {
    peak(spec, |container| requested(&container.resources, name).or(Some(0))).unwrap_or(0)
}

fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

fn limited(resources: &Option<ResourceRequirements>, name: &str) -> Option<u64> {
    amount(&resources.as_ref()?.limits, name).filter(|amount| *amount > 0)
}

fn requested(resources: &Option<ResourceRequirements>, name: &str) -> Option<u64> {
    amount(&resources.as_ref()?.requests, name).or_else(|| limited(resources, name))
}

/// Millicores or bytes.
fn amount(list: &Option<BTreeMap<String, Quantity>>, name: &str) -> Option<u64> {
    let text = &list.as_ref()?.get(name)?.0;
    u64::try_from(if name == "cpu" { quantity::milli(text)? } else { quantity::units(text)? }).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::pods::testing::desired;

    fn sized(name: &str, cpu: &str, memory: &str) -> Value {
        json!({"name": name, "resources": {"limits": {"cpu": cpu, "memory": memory}}})
    }

    fn cgroup(spec: &Value) -> (u64, Option<u64>, Option<u64>) {
        let resources = pod(desired(spec.clone()).spec(), None);
        (resources.cpu_request, resources.cpu_quota, resources.memory)
    }

    #[test]
    fn a_pod_gets_the_peak_of_its_containers_plus_overhead() {
        let mut spec = json!({"overhead": {"cpu": "10m", "memory": "1"},
            "initContainers": [sized("s", "100m", "10"), sized("i", "1", "5")],
            "containers": [sized("a", "200m", "20"), sized("b", "300m", "30")]});
        spec["initContainers"][0]["restartPolicy"] = json!("Always");
        assert_eq!(cgroup(&spec), (1110, Some(111_000), Some(61)));
        spec["initContainers"][1] = json!({"name": "i"});
        assert_eq!(cgroup(&spec), (610, None, None));
        spec["resources"] = json!({"requests": {"cpu": "2"}, "limits": {"memory": "100"}});
        assert_eq!(cgroup(&spec), (2010, None, Some(101)));
        assert_eq!(cgroup(&json!({"overhead": {"cpu": "1"}, "containers": [{"name": "a"}]})), (0, None, None));
    }

    #[test]
    fn containers_inherit_pod_limits_and_huge_amounts_saturate() {
        let pod = desired(json!({"resources": {"limits": {"cpu": "1", "memory": "100"}},
            "containers": [{"name": "a"}, sized("b", "1m", "7"), sized("c", "9P", "1")]}));
        let [a, b, c] = [0, 1, 2].map(|at| effective(pod.spec(), &pod.spec().containers[at]));
        assert_eq!(a, Limits { cpu_shares: 1024, cpu_quota: 100_000, memory: 100 });
        assert_eq!(b, Limits { cpu_shares: 2, cpu_quota: 1000, memory: 7 });
        assert_eq!(c.cpu_shares, 262_144);
    }

    #[test]
    fn oom_scores() {
        let asks = |name: &str, memory: &str| json!({"name": name, "resources": {"requests": {"memory": memory}}});
        let (plain, sidecar) = (json!({"name": "a"}), json!({"name": "a", "restartPolicy": "Always"}));
        for (spec, score) in [
            (json!({"containers": [plain]}), 1000),
            (json!({"containers": [plain], "priorityClassName": "system-node-critical"}), -997),
            (json!({"containers": [plain], "priorityClassName": "system-cluster-critical"}), 1000),
            (json!({"containers": [sized("a", "1", "1")]}), -997),
            (json!({"containers": [plain], "resources": {"limits": {"cpu": "1", "memory": "1"}}}), -997),
            (json!({"containers": [asks("a", "100")]}), 900),
            (json!({"containers": [asks("a", "5000")]}), 3),
            (json!({"containers": [plain, asks("b", "100")]}), 999),
            (json!({"containers": [asks("b", "100"), asks("c", "200")], "initContainers": [sidecar]}), 900),
            (json!({"containers": [plain, asks("b", "100")], "resources": {"requests": {"memory": "500"}}}), 800),
        ] {
            let pod = desired(spec.clone());
            assert_eq!(oom_score(pod.spec(), pod.container("a").unwrap().1, 1000), score, "{spec}");
        }
    }
}
