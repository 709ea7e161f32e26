//! Connects device plugins to the Docker runtime: the Node's resources, and containers' devices.

use std::path::Path;
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::Container;
use barque_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use barque_config::AgentError;
use barque_node_plugins::devices::{Error, Grant, Manager, Request, Settings};
use bollard::models::{DeviceMapping, DeviceRequest, HostConfig, Mount, MountBindOptions};

use super::DockerRuntime;
use super::create::{self, bind_file};
use crate::member::Member;
use crate::node::line_of;
use crate::options::Options;
use crate::pods::model::{Desired, Kind};
use crate::{csi, quantity, volumes};

/// In the data directory.
const RESOURCES_FILE: &str = "device-resources.json";

impl DockerRuntime {
    /// Enables device plugins. Call it before the first Pod arrives.
    pub(crate) fn start_devices(&self, options: &Options) -> Result<(), AgentError> {
        let resources_file = options.data_dir.join(RESOURCES_FILE);
        let failed = AgentError::file("load device resources from", resources_file.clone());
        let settings = Settings {
            kubelet_dir: csi::kubelet_dir(options)?,
            resources_file,
            pods_dir: options.data_dir.join(volumes::PODS),
            boot_id: line_of("/proc/sys/kernel/random/boot_id"),
        };
        let manager = Arc::new(Manager::open(settings).map_err(std::io::Error::other).map_err(failed)?);
        let _ = self.shared.devices.set(Arc::clone(&manager));
        self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(async move { manager.serve().await }));
        Ok(())
    }

    /// Keeps the plugins' resources in the Node's status. One without a plugin is reported
    /// as 0, because masters keep an extended resource that an agent omits.
    pub(crate) fn report_devices(&self, member: Arc<Member>) {
        let Some(manager) = self.shared.devices.get().cloned() else { return };
        self.tasks.spawn(self.shutdown.clone().run_until_cancelled_owned(async move {
            loop {
                let amounts = manager.amounts();
                member.edit_status(|status| {
                    for (name, amount) in amounts {
                        let [all, healthy] = [amount.capacity, amount.allocatable].map(|n| Quantity(n.to_string()));
                        status.capacity.get_or_insert_default().insert(name.clone(), all);
                        status.allocatable.get_or_insert_default().insert(name, healthy);
                    }
                });
                manager.changed().await;
            }
        }));
    }
}

/// The devices of a container that is about to be created. They are freed with the Pod's volumes.
pub(super) async fn allocate_devices(
    manager: Option<&Arc<Manager>>,
    desired: &Desired,
    kind: Kind,
    container: &Container,
) -> Result<Vec<Grant>, Error> {
    let Some(manager) = manager else { return Ok(Vec::new()) };
    manager.allocate(&request(desired, kind, container)).await
}

fn request(desired: &Desired, kind: Kind, container: &Container) -> Request {
    let limits = container.resources.iter().flat_map(|resources| resources.limits.iter().flatten());
    let count = |amount: &Quantity| usize::try_from(quantity::units(&amount.0)?).ok();
    Request {
        pod_uid: desired.uid().to_owned(),
        container: container.name.clone(),
        init: kind == Kind::Init,
        limits: limits.filter_map(|(name, amount)| Some((name.clone(), count(amount)?))).collect(),
    }
}

/// The plugins' variables.
pub(super) fn variables(grants: &[Grant]) -> Vec<(String, String)> {
    grants.iter().flat_map(|grant| grant.env.clone()).collect()
}

/// Adds all but the variables. A path that the container uses already stays as it is.
///
/// Call it after [`adapt`](super::mounts::adapt::adapt), which would relabel the host's files for SELinux.
pub(super) fn apply(grants: &[Grant], host: &mut HostConfig) {
    for grant in grants {
        for mount in &grant.mounts {
            let target = create::target(&mount.container_path);
            if !is_taken(host, &target) {
                let read_only = mount.read_only.then_some(true);
                // From version 25, Docker would make submounts read-only too.
                let options = MountBindOptions { read_only_non_recursive: read_only, ..MountBindOptions::default() };
                let bind = bind_file(Path::new(&mount.host_path), &target);
                host.mounts.get_or_insert_default().push(Mount { read_only, bind_options: Some(options), ..bind });
            }
        }
        for device in &grant.devices {
            let target = Some(create::target(&device.container_path));
            let devices = host.devices.get_or_insert_default();
            if devices.iter().all(|other| other.path_in_container != target) {
                devices.push(DeviceMapping {
                    path_on_host: Some(device.host_path.clone()),
                    path_in_container: target,
                    cgroup_permissions: Some(device.permissions.clone()),
                });
            }
        }
        if !grant.annotations.is_empty() {
            host.annotations.get_or_insert_default().extend(grant.annotations.clone());
        }
        if !grant.cdi_devices.is_empty() {
            host.device_requests.get_or_insert_default().push(DeviceRequest {
                driver: Some("cdi".to_owned()),
                device_ids: Some(grant.cdi_devices.clone()),
                ..DeviceRequest::default()
            });
        }
    }
}

/// Whether something is mounted at `target`. The engine refuses two mounts at one path.
fn is_taken(host: &HostConfig, target: &str) -> bool {
    host.mounts.iter().flatten().any(|mount| mount.target.as_deref() == Some(target))
        || host.binds.iter().flatten().any(|bind| bind.split(':').nth(1) == Some(target))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn grants_are_added_once_and_the_containers_own_mounts_win() {
        let mount = |path: &str| json!({"hostPath": "/opt/lib", "containerPath": path, "readOnly": true});
        let first = json!({"env": {}, "mounts": [mount("/own/"), mount("/relabelled"), mount("/lib/gpu")],
            "devices": [{"hostPath": "/dev/gpu0", "containerPath": "/dev/gpu", "permissions": "rw"}],
            "annotations": {"a": "b"}, "cdiDevices": ["a.test/gpu=0"]});
        let first: Grant = serde_json::from_value(first).unwrap();
        let second = Grant { cdi_devices: Vec::new(), ..first.clone() };
        let mut host = HostConfig {
            mounts: Some(vec![bind_file(Path::new("/volume"), "/own")]),
            binds: Some(vec!["/volume:/relabelled:rw,Z".to_owned()]),
            ..HostConfig::default()
        };
        apply(&[first, second], &mut host);
        let host = serde_json::to_value(host).unwrap();
        let added = json!({"Type": "bind", "Source": "/opt/lib", "Target": "/lib/gpu", "ReadOnly": true,
            "BindOptions": {"ReadOnlyNonRecursive": true}});
        assert_eq!(host["Mounts"], json!([{"Type": "bind", "Source": "/volume", "Target": "/own"}, added]));
        let device = json!({"PathOnHost": "/dev/gpu0", "PathInContainer": "/dev/gpu", "CgroupPermissions": "rw"});
        assert_eq!(host["Devices"], json!([device]));
        assert_eq!(host["DeviceRequests"], json!([{"Driver": "cdi", "DeviceIDs": ["a.test/gpu=0"]}]));
        assert_eq!(host["Annotations"], json!({"a": "b"}));
    }
}
