//! Huge pages: what the node has, and what a Pod, a container or a volume gets of them.
//!
//! Only [`pools`] does I/O.

use std::collections::BTreeMap;
use std::path::Path;

use barque_api::k8s_openapi::api::core::v1::{Container, Node, PodSpec, ResourceRequirements};
use barque_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use barque_api::kinds::resources;
use barque_api::quantity::Quantity as Amount;
use barque_api::typed::to_value;

use crate::quantity;

/// Where the kernel has a directory for each page size.
pub(crate) const SYSFS: &str = "/sys/kernel/mm/hugepages";
/// The start of a resource's name, before the page size.
pub(crate) const PREFIX: &str = "hugepages-";
/// An `emptyDir`'s medium, which a hyphen and a page size may follow.
pub(crate) const MEDIUM: &str = "HugePages";

/// Bytes by page size in bytes.
pub(crate) type Pages = BTreeMap<u64, u64>;

/// Why a volume has no page size.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MediumError {
    #[error("medium {0} needs huge pages: add a limit such as hugepages-2Mi, of the same page size, to a container")]
    NotRequested(String),
    #[error("the Pod requests several page sizes: name one in the medium, as in HugePages-2Mi")]
    Ambiguous,
}

/// The sizes of which the machine has reserved pages. `directory` is [`SYSFS`].
pub(crate) fn pools(directory: &Path) -> Pages {
    let pool = |entry: std::fs::DirEntry| -> Option<(u64, u64)> {
        let kib: u64 = entry.file_name().to_str()?.strip_prefix(PREFIX)?.strip_suffix("kB")?.parse().ok()?;
        let count = |file: &str| std::fs::read_to_string(entry.path().join(file)).ok()?.trim().parse::<u64>().ok();
        // Surplus pages are borrowed from ordinary memory while they are in use.
        let pages = count("nr_hugepages")?.saturating_sub(count("surplus_hugepages").unwrap_or(0));
        let size = kib.checked_mul(1024)?;
        Some((size, size.checked_mul(pages).filter(|bytes| *bytes > 0)?))
    };
    std::fs::read_dir(directory).into_iter().flatten().flatten().filter_map(pool).collect()
}

/// Adds pools to a Node's resources, and takes them off its allocatable memory.
pub(crate) fn advertise(node: &mut Node, pools: &Pages) {
    let status = node.status.get_or_insert_default();
    let (capacity, allocatable) = (status.capacity.get_or_insert_default(), status.allocatable.get_or_insert_default());
    for (&size, &bytes) in pools {
        capacity.insert(resource_name(size), Quantity(text(bytes)));
        allocatable.insert(resource_name(size), Quantity(text(bytes)));
        if let Some(memory) = allocatable.get_mut("memory") {
            memory.0 = text(positive(&memory.0).unwrap_or(0).saturating_sub(bytes));
        }
    }
}

/// As in `hugepages-2Mi`.
pub(crate) fn resource_name(size: u64) -> String {
    format!("{PREFIX}{}", text(size))
}

/// The huge pages among names and amounts of resources.
pub(crate) fn among<'a>(amounts: impl Iterator<Item = (&'a String, &'a String)>) -> Pages {
    amounts.filter_map(|(name, amount)| Some((positive(name.strip_prefix(PREFIX)?)?, positive(amount)?))).collect()
}

/// What a Pod takes from its node. Validation makes requests and limits of huge pages equal.
pub(crate) fn requested(spec: &PodSpec) -> Pages {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut all = containers.map(|container| &container.resources).chain([&spec.resources]);
    if all.all(|resources| stated(resources).is_empty()) {
        return Pages::new();
    }
    let limits = resources::pod_limits(&to_value(spec));
    let limits: BTreeMap<String, String> = limits.into_iter().map(|(name, it)| (name, it.to_string())).collect();
    among(limits.iter())
}

/// The limits of a Pod's cgroup: zero for each size that it does not request.
///
/// A Pod with a `hostPath` and no request gets none. It may use the host's hugetlbfs, which was
/// the only way to huge pages before nodes reported them.
pub(crate) fn pod_limits(spec: &PodSpec, pools: &Pages) -> Pages {
    let requested = requested(spec);
    if requested.is_empty() && spec.volumes.iter().flatten().any(|volume| volume.host_path.is_some()) {
        return Pages::new();
    }
    pools.keys().map(|size| (*size, requested.get(size).copied().unwrap_or(0))).collect()
}

/// The limits of a container's cgroup: its own, or else those of `spec.resources`, or else zero.
/// Sizes that the Pod does not request are left to the Pod's cgroup.
pub(crate) fn container_limits(spec: &PodSpec, container: &Container, pools: &Pages) -> Pages {
    let (own, shared) = (stated(&container.resources), stated(&spec.resources));
    let sizes = requested(spec).into_keys().filter(|size| pools.contains_key(size));
    sizes.map(|size| (size, own.get(&size).or(shared.get(&size)).copied().unwrap_or(0))).collect()
}

/// The page size of a volume whose medium starts with [`MEDIUM`], and the Pod's bytes of that size.
pub(crate) fn of_medium(spec: &PodSpec, medium: &str) -> Result<(u64, u64), MediumError> {
    let requested = requested(spec);
    if medium == MEDIUM && requested.len() > 1 {
        return Err(MediumError::Ambiguous);
    }
    let named = medium.strip_prefix(MEDIUM).and_then(|rest| rest.strip_prefix('-')).and_then(positive);
    let found = requested.into_iter().find(|(size, _)| medium == MEDIUM || Some(*size) == named);
    found.ok_or_else(|| MediumError::NotRequested(medium.to_owned()))
}

fn stated(resources: &Option<ResourceRequirements>) -> Pages {
    let limits = resources.iter().filter_map(|resources| resources.limits.as_ref()).flatten();
    among(limits.map(|(name, amount)| (name, &amount.0)))
}

fn positive(amount: &str) -> Option<u64> {
    quantity::units(amount).filter(|units| *units > 0).map(i64::unsigned_abs)
}

fn text(bytes: u64) -> String {
    Amount::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX)).to_string()
}

#[cfg(test)]
mod tests {
    use barque_api::typed::from_value;
    use serde_json::{Value, json};

    use super::*;

    const MIB: u64 = 1 << 20;
    const SMALL: u64 = 2 * MIB;
    const LARGE: u64 = 1024 * MIB;

    fn container(limits: Value) -> Value {
        json!({"name": "c", "resources": {"limits": limits}})
    }

    fn spec(spec: Value) -> PodSpec {
        crate::pods::testing::desired(spec).spec().clone()
    }

    #[test]
    fn reserved_pages_are_advertised_instead_of_memory() {
        let sysfs = tempfile::tempdir().unwrap();
        for (size, pages, surplus) in [("2048", "18\n", "2\n"), ("1048576", "0\n", "0\n")] {
            let pool = sysfs.path().join(format!("hugepages-{size}kB"));
            std::fs::create_dir(&pool).unwrap();
            std::fs::write(pool.join("nr_hugepages"), pages).unwrap();
            std::fs::write(pool.join("surplus_hugepages"), surplus).unwrap();
        }
        let memory = json!({"memory": "1Gi"});
        let mut node: Node = from_value(json!({"status": {"capacity": memory, "allocatable": memory}})).unwrap();
        advertise(&mut node, &pools(sysfs.path()));
        let node = to_value(&node);
        assert_eq!(node["status"]["capacity"], json!({"memory": "1Gi", "hugepages-2Mi": "32Mi"}));
        assert_eq!(node["status"]["allocatable"], json!({"memory": "992Mi", "hugepages-2Mi": "32Mi"}));
        assert!(pools(&sysfs.path().join("missing")).is_empty());
    }

    #[test]
    fn what_is_not_requested_is_limited_to_zero() {
        let pools = Pages::from([(SMALL, LARGE), (LARGE, LARGE)]);
        let (some, none) = (container(json!({"hugepages-2Mi": "4Mi"})), container(json!({"hugepages-2Mi": "0"})));
        let (plain, host) = (container(json!({})), json!([{"name": "v", "hostPath": {"path": "/dev/hugepages"}}]));
        let shared = json!({"limits": {"hugepages-2Mi": "6Mi"}});
        let both = |mib: u64| Pages::from([(SMALL, mib * MIB), (LARGE, 0)]);
        let small = |mib: u64| Pages::from([(SMALL, mib * MIB)]);
        for (pod, of_pod, of_first) in [
            (json!({"containers": [some, some]}), both(8), small(4)),
            (json!({"containers": [plain], "initContainers": [some, some]}), both(4), small(0)),
            (json!({"containers": [plain], "resources": shared}), both(6), small(6)),
            (json!({"containers": [none]}), both(0), Pages::new()),
            (json!({"containers": [some], "volumes": host}), both(4), small(4)),
            (json!({"containers": [plain], "volumes": host}), Pages::new(), Pages::new()),
        ] {
            let pod = spec(pod);
            assert_eq!(pod_limits(&pod, &pools), of_pod);
            assert_eq!(container_limits(&pod, &pod.containers[0], &pools), of_first);
        }
    }

    #[test]
    fn a_volume_has_a_size_that_the_pod_requests() {
        let of =
            |limits: &Value, medium: &str| of_medium(&spec(json!({"containers": [container(limits.clone())]})), medium);
        let (one, two) = (json!({"hugepages-2Mi": "4Mi"}), json!({"hugepages-2Mi": "4Mi", "hugepages-1Gi": "1Gi"}));
        assert_eq!(of(&one, "HugePages"), Ok((SMALL, 4 * MIB)));
        assert_eq!(of(&two, "HugePages-1Gi"), Ok((LARGE, LARGE)));
        assert_eq!(of(&two, "HugePages"), Err(MediumError::Ambiguous));
        for (limits, medium) in [(&json!({}), "HugePages"), (&one, "HugePages-1Gi"), (&one, "HugePages-2Mi,uid=1")] {
            assert_eq!(of(limits, medium), Err(MediumError::NotRequested(medium.to_owned())));
        }
    }
}
