//! Pods that keep more on the node's disk than they may.
//!
//! Rules: `pkg/kubelet/eviction`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::{Container, Volume};
use barque_api::kinds::resources::pod_limits;
use barque_api::typed::to_value;
use barque_mounts::{Usage, disk_usage};
use barque_process::tick;
use bollard::errors::Error;
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::InspectContainerOptionsBuilder;

use crate::engine::{Engine, is_status, labels, message};
use crate::eviction::pods::is_critical;
use crate::pods::model::{Desired, limit};
use crate::quantity;
use crate::volumes::{is_on_disk, pod_dir};

/// Time between two looks.
const PERIOD: Duration = Duration::from_secs(10);
/// Name of what is limited.
const RESOURCE: &str = "ephemeral-storage";
/// Length of the random name of a volume that the engine makes for an image's `VOLUME`.
const ANONYMOUS_NAME: usize = 64;

/// What a Pod keeps on the disk.
#[derive(Default)]
pub struct Used {
    /// Writable layers, by running container.
    pub layers: BTreeMap<String, Usage>,
    /// Logs with their rotated files, by running container.
    pub logs: BTreeMap<String, Usage>,
    /// By volume, as far as they are on disk and go with the Pod.
    pub volumes: BTreeMap<String, Usage>,
    /// Ended containers and anonymous volumes: an eviction frees them, but no limit counts them.
    pub other: Usage,
}

fn limit_of(container: &Container) -> Option<&str> {
    limit(container, RESOURCE)
}

/// The limit of a volume that is a directory of the Pod's own.
fn size_limit(volume: &Volume) -> Option<&str> {
    let dir = volume.empty_dir.as_ref().filter(|dir| dir.medium.as_deref().unwrap_or_default().is_empty())?;
    dir.size_limit.as_ref().map(|limit| limit.0.as_str())
}

/// Whether anything says how much a Pod may keep.
pub fn is_limited(desired: &Desired) -> bool {
    let spec = desired.spec();
    if is_critical(spec) {
        return false;
    }
    let of_pod = spec.resources.as_ref().and_then(|resources| resources.limits.as_ref());
    of_pod.is_some_and(|limits| limits.contains_key(RESOURCE))
        || desired.containers().any(|(_, container)| limit_of(container).is_some())
        || spec.volumes.iter().flatten().any(|volume| size_limit(volume).is_some())
}

/// What a Pod may keep in all, as text and in bytes.
fn whole(desired: &Desired) -> Option<(String, i64)> {
    let limit = *pod_limits(&to_value(desired.spec())).get(RESOURCE).filter(|limit| limit.signum() > 0)?;
    Some((limit.to_string(), limit.value()))
}

/// Waits until a Pod keeps more than it may; gives what is said about it.
pub async fn exceeded(engine: &Engine, desired: &Desired) -> String {
    loop {
        tick::sleep(PERIOD).await;
        match measure(engine, desired).await {
            Ok(used) => {
                if let Some(problem) = problem(desired, &used) {
                    return problem;
                }
            }
            Err(error) => {
                tracing::debug!(
                    pod = desired.full_name(),
                    error = message(&error),
                    "cannot measure a Pod's ephemeral storage"
                );
            }
        }
    }
}

fn problem(desired: &Desired, used: &Used) -> Option<String> {
    let bytes = |of: &BTreeMap<String, Usage>, name: &str| of.get(name).map_or(0, |usage| usage.bytes as i64);
    let exceeds = |used: i64, limit: &str| quantity::units(limit).is_some_and(|limit| limit > 0 && used > limit);
    for volume in desired.spec().volumes.iter().flatten() {
        if let Some(limit) = size_limit(volume).filter(|limit| exceeds(bytes(&used.volumes, &volume.name), limit)) {
            return Some(format!("Usage of EmptyDir volume \"{}\" exceeds the limit \"{limit}\". ", volume.name));
        }
    }
    let sum =
        total([&used.layers, &used.logs, &used.volumes].into_iter().flat_map(BTreeMap::values).copied()).bytes as i64;
    if let Some((limit, _)) = whole(desired).filter(|(_, bytes)| sum > *bytes) {
        return Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}. "));
    }
    for (_, container) in desired.containers() {
        let name = &container.name;
        let written = bytes(&used.layers, name) + bytes(&used.logs, name);
        if let Some(limit) = limit_of(container).filter(|limit| exceeds(written, limit)) {
            return Some(format!("Container {name} exceeded its local ephemeral storage limit \"{limit}\". "));
        }
    }
    None
}

/// Walks all that a Pod keeps on the disk.
pub async fn measure(engine: &Engine, desired: &Desired) -> Result<Used, Error> {
    let mut used = Used::default();
    for found in engine.find(&[(labels::UID, desired.uid())]).await? {
        let Some(name) = found.labels.get(labels::CONTAINER).filter(|name| *name != labels::SANDBOX) else { continue };
        let [layer, logs, anonymous] = match measure_container(engine, &found.id).await {
            Err(error) if is_status(&error, 404) => continue,
            measured => measured?,
        };
        used.other = total([used.other, anonymous]);
        if found.running {
            used.layers.insert(name.clone(), layer);
            used.logs.insert(name.clone(), logs);
        } else {
            used.other = total([used.other, layer, logs]);
        }
    }
    let dir = pod_dir(&engine.data_dir, desired.uid()).join("volumes");
    for volume in desired.spec().volumes.iter().flatten().filter(|volume| is_on_disk(volume)) {
        let path = dir.join(&volume.name);
        let usage = tokio::task::spawn_blocking(move || walk(&path)).await.map_err(io::Error::other)?;
        used.volumes.insert(volume.name.clone(), usage.unwrap_or_default());
    }
    Ok(used)
}

/// A container's writable layer, logs and anonymous volumes.
async fn measure_container(engine: &Engine, id: &str) -> Result<[Usage; 3], Error> {
    let inspect =
        |size| engine.docker.inspect_container(id, Some(InspectContainerOptionsBuilder::new().size(size).build()));
    let seen = inspect(false).await?;
    let walked = tokio::task::spawn_blocking(move || {
        let is_random = |name: &str| name.len() == ANONYMOUS_NAME && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let mounts = seen.mounts.iter().flatten().filter(|mount| mount.name.as_deref().is_some_and(is_random));
        let anonymous = total(mounts.filter_map(|mount| walk(Path::new(mount.source.as_ref()?))));
        let logs = seen.log_path.as_ref().and_then(|path| logs(Path::new(path))).unwrap_or_default();
        (upper_dir(&seen).and_then(|dir| walk(&dir)), logs, anonymous)
    });
    let (layer, logs, anonymous) = walked.await.map_err(io::Error::other)?;
    let layer = match layer {
        Some(layer) => layer,
        // Without root or overlayfs. The engine counts no inodes.
        None => Usage { bytes: inspect(true).await?.size_rw.unwrap_or(0).max(0) as u64, inodes: 0 },
    };
    Ok([layer, logs, anonymous])
}

/// The directory of a writable layer. With the containerd image store only the kernel tells it.
fn upper_dir(seen: &ContainerInspectResponse) -> Option<PathBuf> {
    let mounted = || {
        let mounts = std::fs::read_to_string(format!("/proc/{}/mounts", seen.state.as_ref()?.pid?)).ok()?;
        let options = mounts.lines().find_map(|line| line.strip_prefix("overlay / overlay "))?;
        options.split([',', ' ']).find_map(|option| option.strip_prefix("upperdir=")).map(PathBuf::from)
    };
    let told = seen.graph_driver.as_ref().and_then(|driver| driver.data.get("UpperDir"));
    told.map(PathBuf::from).or_else(mounted).filter(|dir| dir.is_dir())
}

/// A log and its rotated files, `NAME.1` and so on.
fn logs(path: &Path) -> Option<Usage> {
    let name = path.file_name()?.as_encoded_bytes();
    let entries = std::fs::read_dir(path.parent()?).ok()?.flatten();
    let files = entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(name));
    Some(total(files.filter_map(|file| Some(Usage { bytes: file.metadata().ok()?.len(), inodes: 1 }))))
}

fn walk(path: &Path) -> Option<Usage> {
    disk_usage(path).inspect_err(|error| tracing::debug!(?path, %error, "cannot measure a directory")).ok()
}

fn total(parts: impl IntoIterator<Item = Usage>) -> Usage {
    let add = |sum: Usage, part: Usage| Usage { bytes: sum.bytes + part.bytes, inodes: sum.inodes + part.inodes };
    parts.into_iter().fold(Usage::default(), add)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::testing::desired;

    #[test]
    fn what_is_too_much() {
        let limits = |amount: &str| json!({"limits": {"ephemeral-storage": amount}});
        let pod = desired(json!({
            "containers": [{"name": "a", "resources": limits("1Ki")}, {"name": "b", "resources": limits("4Ki")}],
            "volumes": [{"name": "e", "emptyDir": {"sizeLimit": "2Ki"}}, {"name": "f", "emptyDir": {}}]}));
        assert!(is_limited(&pod));
        let free = json!({"containers": [{"name": "a"}], "volumes": [{"name": "e", "emptyDir": {}}]});
        assert!(!is_limited(&desired(free)));
        let critical = json!({"priority": 2_000_000_000, "containers": [{"name": "a", "resources": limits("1")}]});
        assert!(!is_limited(&desired(critical)));
        let told = |layers: [(&str, u64); 2], volumes: [(&str, u64); 2]| {
            let map = |rows: [(&str, u64); 2]| rows.map(|(name, bytes)| (name.to_owned(), Usage { bytes, inodes: 1 }));
            problem(&pod, &Used { layers: map(layers).into(), volumes: map(volumes).into(), ..Used::default() })
        };
        assert_eq!(told([("a", 1024), ("b", 1024)], [("e", 2048), ("f", 1024)]), None);
        let volume = "Usage of EmptyDir volume \"e\" exceeds the limit \"2Ki\". ";
        assert_eq!(told([("a", 0), ("b", 0)], [("e", 2049), ("f", 0)]).as_deref(), Some(volume));
        let whole = "Pod ephemeral local storage usage exceeds the total limit of containers 5Ki. ";
        assert_eq!(told([("a", 0), ("b", 0)], [("e", 0), ("f", 5121)]).as_deref(), Some(whole));
        let container = "Container a exceeded its local ephemeral storage limit \"1Ki\". ";
        assert_eq!(told([("a", 1025), ("b", 0)], [("e", 0), ("f", 0)]).as_deref(), Some(container));
    }

    #[test]
    fn rotated_logs_count() {
        let dir = tempfile::tempdir().expect("a directory");
        for name in ["c-json.log", "c-json.log.1", "config.v2.json"] {
            std::fs::write(dir.path().join(name), [1; 100]).expect("written");
        }
        assert_eq!(logs(&dir.path().join("c-json.log")), Some(Usage { bytes: 200, inodes: 2 }));
    }
}
