//! What a plugin adds to a container, independent of the container engine.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::devices::Error;
use crate::devices::proto::ContainerAllocateResponse;

/// Annotations with this prefix list CDI devices, separated by commas.
const CDI_PREFIX: &str = "cdi.k8s.io/";

/// What a container needs to use its devices of one resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Grant {
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// Files and directories of the host.
    pub mounts: Vec<Mount>,
    /// Device nodes of the host.
    pub devices: Vec<DeviceNode>,
    /// For the container runtime; without those that list CDI devices.
    pub annotations: BTreeMap<String, String>,
    /// Names in the Container Device Interface, such as `nvidia.com/gpu=0`; sorted and unique.
    pub cdi_devices: Vec<String>,
}

/// A bind mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Mount {
    /// An absolute path.
    pub host_path: String,
    /// Where the container sees it.
    pub container_path: String,
    /// The container cannot write to it.
    pub read_only: bool,
}

/// A character or block device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeviceNode {
    /// An absolute path.
    pub host_path: String,
    /// Where the container sees it.
    pub container_path: String,
    /// Some of `r`, `w` and `m`, as the devices cgroup names them.
    pub permissions: String,
}

impl Grant {
    /// Checks a plugin's response, so that a wrong one is not saved and used for every restart.
    pub(crate) fn of(response: ContainerAllocateResponse) -> Result<Self, Error> {
        if let Some(name) = response.envs.keys().find(|name| name.is_empty() || name.contains('=')) {
            return Err(Error::Invalid(format!("the plugin returned the invalid variable name {name:?}")));
        }
        let mut grant = Self { env: response.envs, ..Self::default() };
        for mount in response.mounts {
            check_paths(&mount.host_path, &mount.container_path)?;
            let (host_path, container_path) = (mount.host_path, mount.container_path);
            grant.mounts.push(Mount { host_path, container_path, read_only: mount.read_only });
        }
        for device in response.devices {
            check_paths(&device.host_path, &device.container_path)?;
            let (host_path, container_path) = (device.host_path, device.container_path);
            let permissions = if device.permissions.is_empty() { "rwm".to_owned() } else { device.permissions };
            grant.devices.push(DeviceNode { host_path, container_path, permissions });
        }
        grant.cdi_devices.extend(response.cdi_devices.into_iter().map(|device| device.name));
        for (key, value) in response.annotations {
            if key.starts_with(CDI_PREFIX) {
                grant.cdi_devices.extend(value.split(',').filter(|name| !name.is_empty()).map(str::to_owned));
            } else {
                grant.annotations.insert(key, value);
            }
        }
        grant.cdi_devices.sort();
        grant.cdi_devices.dedup();
        Ok(grant)
    }
}

fn check_paths(host: &str, container: &str) -> Result<(), Error> {
    if host.starts_with('/') && !container.is_empty() {
        return Ok(());
    }
    Err(Error::Invalid(format!("the plugin maps {host:?} to {container:?}, but both must be absolute paths")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::devices::proto::{CdiDevice, DeviceSpec};

    #[test]
    fn cdi_names_come_from_the_field_and_from_annotations() {
        let annotations = [("cdi.k8s.io/plugin_1", "a.test/gpu=1,a.test/gpu=0"), ("other", "x")];
        let response = ContainerAllocateResponse {
            annotations: annotations.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            cdi_devices: vec![CdiDevice { name: "a.test/gpu=1".to_owned() }],
            ..ContainerAllocateResponse::default()
        };
        let grant = Grant::of(response).unwrap();
        assert_eq!(grant.cdi_devices, ["a.test/gpu=0", "a.test/gpu=1"]);
        assert_eq!(grant.annotations.into_keys().collect::<Vec<_>>(), ["other"]);
    }

    #[test]
    fn a_device_needs_both_paths() {
        let grant = |host: &str, container: &str| {
            let device = DeviceSpec { host_path: host.into(), container_path: container.into(), ..Default::default() };
            Grant::of(ContainerAllocateResponse { devices: vec![device], ..Default::default() })
        };
        assert_eq!(grant("/dev/a", "/dev/b").unwrap().devices[0].permissions, "rwm");
        assert!(grant("a", "/dev/b").is_err() && grant("/dev/a", "").is_err());
    }
}
