//! `emptyDir` volumes, on disk, in memory and in huge pages.
//!
//! Rules: `pkg/volume/emptydir`.

use std::io;
use std::path::Path;

use barque_api::k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Volume};
use barque_api::kinds::resources::pod_limits;
use barque_api::typed::to_value;

use super::{SetUp, fs_group, group, has_started, make_directory};
use crate::pods::model::{Desired, limit};
use crate::{hugepages, quantity};

pub(super) fn is_in_memory(volume: &Volume) -> bool {
    volume.empty_dir.as_ref().is_some_and(|dir| dir.medium.as_deref() == Some("Memory"))
}

pub(super) fn set_up(pod: &SetUp<'_>, path: &Path, name: &str, source: &EmptyDirVolumeSource) -> io::Result<()> {
    match source.medium.as_deref().unwrap_or_default() {
        "Memory" => {
            // Containers that started without this directory share a volume of the engine.
            if !pod.can_mount || (!path.exists() && has_started(pod.data_dir, pod.desired)) {
                return Ok(());
            }
            let allocatable = pod.runtime.allocatable.iter().find(|(resource, _)| resource == "memory");
            let allocatable = allocatable.and_then(|(_, amount)| quantity::units(amount));
            barque_mounts::mount_tmpfs(path, &memory_options(pod.desired, source, allocatable))?;
        }
        medium if medium.starts_with(hugepages::MEDIUM) => mount_huge_pages(pod, path, medium, source)?,
        _ if path.exists() => {}
        "" => {
            // Renamed last, so that a crash leaves no directory with the wrong mode.
            let staged = path.with_extension("part");
            make_directory(&staged, 0o777)?;
            if let Some(group) = fs_group(pod.desired, false) {
                barque_mounts::set_group(&staged, group)?;
            }
            std::fs::rename(staged, path)?;
        }
        medium => return Err(io::Error::other(format!("storage medium {medium:?} is not supported on this node"))),
    }
    let mut mounts = pod.desired.containers().flat_map(|(_, container)| container.volume_mounts.iter().flatten());
    let propagates =
        mounts.any(|mount| mount.name == name && mount.mount_propagation.as_ref().is_some_and(|mode| mode != "None"));
    if propagates && pod.can_mount { barque_mounts::make_shared(path) } else { Ok(()) }
}

/// The size is the lesser of `sizeLimit` and the Pod's huge pages, which holds without cgroups too.
fn mount_huge_pages(pod: &SetUp<'_>, path: &Path, medium: &str, source: &EmptyDirVolumeSource) -> io::Result<()> {
    let (page_size, requested) = hugepages::of_medium(pod.desired.spec(), medium).map_err(io::Error::other)?;
    if !pod.can_mount {
        return Err(io::Error::other(format!("medium {medium} needs an agent that can mount: run it as root")));
    }
    let own = source.size_limit.as_ref().and_then(|limit| quantity::units(&limit.0)).filter(|bytes| *bytes > 0);
    let size = own.map_or(requested, |own| requested.min(own.unsigned_abs()));
    let options = format!("pagesize={page_size},size={size},mode=1777");
    let Some(group) = group(pod.desired) else { return barque_mounts::mount_hugetlbfs(path, &options) };
    barque_mounts::mount_hugetlbfs(path, &format!("{options},gid={group}"))?;
    // hugetlbfs drops the set-group-ID bit from its `mode` option.
    make_directory(path, 0o3777)
}

/// Mount options. The size is the least of `sizeLimit`, the Pod's memory limit and
/// the node's allocatable memory.
pub(super) fn memory_options(desired: &Desired, source: &EmptyDirVolumeSource, allocatable: Option<i64>) -> String {
    let own = source.size_limit.as_ref().and_then(|limit| quantity::units(&limit.0));
    let size = [own, memory_limit(desired), allocatable].into_iter().flatten().filter(|bytes| *bytes > 0).min();
    let mode = group(desired).map_or_else(|| "mode=1777".to_owned(), |group| format!("mode=3777,gid={group}"));
    mode + &size.map(|bytes| format!(",size={bytes}")).unwrap_or_default()
}

/// A Pod has a memory limit if it states one, or if all of its containers do.
fn memory_limit(desired: &Desired) -> Option<i64> {
    let own = desired.spec().resources.as_ref().and_then(|resources| resources.limits.as_ref()?.get("memory"));
    let all = desired.containers().all(|(_, container)| limit(container, "memory").and_then(quantity::units) > Some(0));
    let total = pod_limits(&to_value(desired.spec())).get("memory")?.value();
    (own.is_some() || all).then_some(total)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::testing::desired;

    #[test]
    fn the_size_is_the_least_limit() {
        let resources = json!({"limits": {"memory": "300"}});
        let (limited, free) = (json!({"name": "a", "resources": resources}), json!({"name": "b"}));
        for (spec, size_limit, expected) in [
            (json!({"containers": [limited, limited]}), "0", "mode=1777,size=600"),
            (json!({"containers": [limited]}), "100", "mode=1777,size=100"),
            (json!({"containers": [limited, free]}), "5000", "mode=1777,size=1000"),
            (json!({"containers": [free], "resources": resources}), "500", "mode=1777,size=300"),
            (json!({"containers": [free], "securityContext": {"fsGroup": 7}}), "0", "mode=3777,gid=7,size=1000"),
        ] {
            let source = serde_json::from_value(json!({"sizeLimit": size_limit})).unwrap();
            assert_eq!(memory_options(&desired(spec), &source, Some(1000)), expected);
        }
    }
}
