//! A container's mounts and devices.

use std::path::Path;

use barque_api::k8s_openapi::api::core::v1::{Container, VolumeMount};
use bollard::models::{
    DeviceMapping, HostConfig, Mount, MountBindOptions, MountBindOptionsPropagationEnum, MountType, MountVolumeOptions,
};

use super::Parts;
use crate::hosts;
use crate::pods::env::ConfigError;
use crate::pods::model::Desired;
use crate::volumes::{self, Source, claims};

/// Where containers of the Pod leave a message when they end, by default.
const TERMINATION_LOG: &str = "/dev/termination-log";
/// Annotation of a PersistentVolume: the group that may use its files.
const VOLUME_GROUP: &str = "pv.beta.kubernetes.io/gid";

/// Sets the mounts and devices, and adds the groups that volumes name.
pub(super) fn apply(
    desired: &Desired,
    container: &Container,
    parts: &Parts<'_>,
    host: &mut HostConfig,
) -> Result<(), ConfigError> {
    let spec = desired.spec();
    let volume = |name: &str| spec.volumes.iter().flatten().find(|volume| volume.name == name);
    let mut mounts = Vec::new();
    for mount in container.volume_mounts.iter().flatten() {
        let volume = volume(&mount.name);
        if volume.is_some_and(|volume| claims::is_device(desired, volume)) {
            return Err(ConfigError(format!("volume {:?} is a device and cannot be mounted", mount.name)));
        }
        let read_only = mount.read_only == Some(true) || volume.is_some_and(volumes::is_read_only);
        add(&mut mounts, bind(mount, read_only, parts)?);
    }
    let mut devices = Vec::new();
    for device in container.volume_devices.iter().flatten() {
        let volume = volume(&device.name).filter(|volume| claims::is_device(desired, volume));
        let (Some(volume), Some(Source::Path(path))) = (volume, parts.volumes.get(&device.name)) else {
            return Err(ConfigError(format!("volume {:?} is not a device", device.name)));
        };
        devices.push(DeviceMapping {
            path_on_host: Some(path.display().to_string()),
            path_in_container: Some(target(&device.device_path)),
            cgroup_permissions: Some(if volumes::is_read_only(volume) { "r" } else { "mrw" }.to_owned()),
        });
    }
    if let Some(hosts) = parts.hosts.filter(|_| mounts.iter().all(|mount| mount.target.as_deref() != Some(hosts::PATH)))
    {
        mounts.push(bind_file(hosts, hosts::PATH));
    }
    let message_path = container.termination_message_path.as_deref().unwrap_or(TERMINATION_LOG);
    add(&mut mounts, bind_file(parts.termination_log, &target(message_path)));
    host.mounts = Some(mounts);
    host.devices = (!devices.is_empty()).then_some(devices);
    let groups: Vec<String> = volume_groups(desired).collect();
    if !groups.is_empty() {
        host.group_add.get_or_insert_default().extend(groups);
    }
    Ok(())
}

/// Of two mounts at one path the later is visible; the engine would refuse both.
fn add(mounts: &mut Vec<Mount>, mount: Mount) {
    mounts.retain(|earlier| earlier.target != mount.target);
    mounts.push(mount);
}

/// Adds a file of the Pod, unless the container has a volume in its place.
pub(super) fn add_unless_taken(host: &mut HostConfig, mount: Mount) {
    let mounts = host.mounts.get_or_insert_default();
    if mounts.iter().all(|other| other.target.as_deref().map(Path::new) != mount.target.as_deref().map(Path::new)) {
        mounts.push(mount);
    }
}

/// The groups that may use the files of a Pod's PersistentVolumes.
fn volume_groups(desired: &Desired) -> impl Iterator<Item = String> {
    let annotations = desired.volumes.values().filter_map(|volume| volume.metadata.annotations.as_ref());
    let groups = annotations.filter_map(|all| all.get(VOLUME_GROUP));
    groups.filter(|group| group.parse::<u32>().is_ok()).cloned()
}

/// A path in a container as the engine compares it. Relative paths start at the root.
pub fn target(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    format!("/{}", parts.join("/"))
}

/// A file or directory of the host, as it is.
pub fn bind_file(source: &Path, target: &str) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        source: Some(source.display().to_string()),
        target: Some(target.to_owned()),
        ..Mount::default()
    }
}

fn bind(mount: &VolumeMount, read_only: bool, parts: &Parts<'_>) -> Result<Mount, ConfigError> {
    let Some(source) = parts.volumes.get(&mount.name) else {
        return Err(ConfigError(format!("cannot find volume {:?} to mount into container", mount.name)));
    };
    let sub_path = volumes::sub_path_of(mount, parts.environment)?;
    let (source, sub_path) = match parts.volumes.get(&volumes::sub_path_key(&mount.name, &sub_path)) {
        Some(bound) => (bound, String::new()),
        None => (source, sub_path),
    };
    let propagation = match mount.mount_propagation.as_deref() {
        Some("HostToContainer") => Some(MountBindOptionsPropagationEnum::RSLAVE),
        Some("Bidirectional") => Some(MountBindOptionsPropagationEnum::RSHARED),
        _ => None,
    };
    let (typ, source) = match source {
        Source::Path(path) if sub_path.is_empty() => (MountType::BIND, path.display().to_string()),
        Source::Path(path) => (MountType::BIND, volumes::sub_path(path, &sub_path)?.display().to_string()),
        Source::Named(name) if sub_path.is_empty() => (MountType::VOLUME, name.clone()),
        Source::Named(_) => {
            return Err(ConfigError(format!("cannot find subPath {sub_path:?} of volume {:?}", mount.name)));
        }
    };
    let is_bind = typ == MountType::BIND;
    // Without being told, the engine fills new volumes with what the image has
    // at their place.
    let as_it_is = MountVolumeOptions { no_copy: Some(true), ..MountVolumeOptions::default() };
    Ok(Mount {
        typ: Some(typ),
        source: Some(source),
        target: Some(target(&mount.mount_path)),
        read_only: read_only.then_some(true),
        bind_options: is_bind.then(|| MountBindOptions {
            propagation,
            // From version 25, Docker would make submounts read-only too.
            read_only_non_recursive: read_only.then_some(true),
            ..MountBindOptions::default()
        }),
        volume_options: (!is_bind).then_some(as_it_is),
        ..Mount::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docker::create::container;
    use crate::docker::create::tests::{body, site};
    use crate::pods::env::Environment;
    use crate::pods::testing::{desired, sandbox as a_sandbox};
    use barque_api::typed;
    use serde_json::{Value, json};

    #[test]
    fn mounts() {
        let made = body(json!({"containers": [{"name": "a", "image": "i", "volumeMounts": [
            {"name": "d", "mountPath": "/d", "readOnly": true}, {"name": "m", "mountPath": "/m"}]}]}));
        let mounts = made.host_config.and_then(|host| host.mounts).expect("set");
        let shown: Vec<_> =
            mounts.iter().map(|m| (m.source.as_deref().unwrap_or(""), m.target.as_deref().unwrap_or(""))).collect();
        assert_eq!(
            shown,
            [("/tmp/d", "/d"), ("barque_u_m", "/m"), ("/tmp/h", "/etc/hosts"), ("/tmp/t", "/dev/termination-log")]
        );
        assert_eq!(mounts[0].read_only, Some(true));
        assert_eq!(mounts[0].bind_options.as_ref().and_then(|options| options.read_only_non_recursive), Some(true));
        assert_eq!(mounts[1].volume_options.as_ref().and_then(|options| options.no_copy), Some(true));
    }

    #[test]
    fn volumes_may_name_a_group_for_their_files() {
        let mut pod = desired(json!({"containers": [{"name": "a", "image": "i"}]}));
        for (claim, group) in [("a", "777"), ("b", "wheel")] {
            let volume = json!({"metadata": {"name": claim, "annotations": {VOLUME_GROUP: group}}});
            pod.volumes.insert(claim.to_owned(), std::sync::Arc::new(typed::from_value(volume).expect("a volume")));
        }
        assert_eq!(volume_groups(&pod).collect::<Vec<_>>(), ["777"]);
    }

    #[test]
    fn block_volumes_are_devices() {
        let volume =
            json!({"metadata": {"name": "d"}, "spec": {"volumeMode": "Block", "local": {"path": "/dev/loop9"}}});
        let volume = std::sync::Arc::new(typed::from_value(volume).expect("a volume"));
        let made = |how: Value| {
            let mut spec = json!({"containers": [{"name": "a", "image": "i"}],
                "volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": "c", "readOnly": true}}]});
            spec["containers"][0].as_object_mut().expect("a map").extend(how.as_object().expect("a map").clone());
            let mut pod = desired(spec);
            pod.volumes.insert("c".to_owned(), std::sync::Arc::clone(&volume));
            let parts = Parts {
                sandbox: &a_sandbox(true),
                restarts: 0,
                backoff_seconds: 0,
                environment: &Environment::default(),
                volumes: &volumes::sources(Path::new("/data"), &pod),
                termination_log: Path::new("/tmp/t"),
                hosts: None,
                image_id: "",
                image_user: "",
                target: None,
            };
            container(&site(), &pod, &pod.spec().containers[0], &parts)
        };
        let body = made(json!({"volumeDevices": [{"name": "d", "devicePath": "/dev/x"}]})).expect("builds");
        let device = DeviceMapping {
            path_on_host: Some("/dev/loop9".to_owned()),
            path_in_container: Some("/dev/x".to_owned()),
            cgroup_permissions: Some("r".to_owned()),
        };
        assert_eq!(body.host_config.and_then(|host| host.devices), Some(vec![device]));
        let refused = made(json!({"volumeMounts": [{"name": "d", "mountPath": "/x"}]})).expect_err("no directory");
        assert_eq!(refused.0, "volume \"d\" is a device and cannot be mounted");
    }
}
