//! Adapters between the scheduler's own types and the signatures that releases have published.

use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::PodSpec;
use barque_api::volume_properties::Client;
use barque_runtime::Duty;
use serde_json::Value;

use crate::devices::{Devices, ExtendedResources};
use crate::duty::{SchedulerOptions, duty};
use crate::failure::Rejection;
use crate::load::LoadError;
use crate::moves::{Obstacle, Proposal, Strategy};
use crate::pod::{Extended, PodInfo};
use crate::profile::Profiles;
use crate::reach::Lack;
use crate::rebalance::{Limits, Move};
use crate::resources::Resources;

/// The scheduler with [`SchedulerOptions::enforce_read_write_once`].
#[must_use]
pub fn duty_enforcing_read_write_once(options: SchedulerOptions) -> Arc<dyn Duty> {
    duty(options.enforce_read_write_once(true))
}

/// The moves of a [`Proposal`] with [`Strategy::Surge`].
pub fn propose(
    objects: Vec<Value>,
    profiles: Arc<Profiles>,
    limits: Limits,
) -> Result<Vec<(Move, Result<Object, Obstacle>)>, LoadError> {
    let moves = Proposal::new(objects, profiles, limits, Strategy::Surge)?.moves;
    Ok(moves.into_iter().filter_map(|(proposed, surge)| Some((proposed, surge.transpose()?))).collect())
}

impl Extended {
    /// Only the extended resources that the containers of a Pod ask for.
    #[must_use]
    pub fn of(spec: &PodSpec) -> Self {
        Self { resources: ExtendedResources::of(spec), ..Self::default() }
    }

    /// The same with the current classes of devices; `None` if no devices are involved.
    #[must_use]
    pub fn with_classes(&self, devices: &Devices, pod: &PodInfo) -> Option<Self> {
        Some(Self { resources: self.resources.with_classes(devices, pod)?, ..self.clone() })
    }

    /// Name of the claim for devices, if there may be one.
    #[must_use]
    pub fn claim(&self) -> Option<&Arc<str>> {
        self.resources.claim()
    }

    /// Whether a resource comes from devices on a node that has so much.
    #[must_use]
    pub fn is_from_devices(&self, resource: &str, allocatable: &Resources) -> bool {
        self.resources.is_from_devices(resource, allocatable)
    }
}

/// [`Rejection`] can gain no variant, and was released with these texts in `Feature`.
impl From<Lack> for Rejection {
    fn from(lack: Lack) -> Self {
        Self::Feature(match lack {
            Lack::Client(Client::Rbd) => "node(s) didn't have the rbd client",
            Lack::Client(Client::CephFs) => "node(s) didn't have the cephfs client",
            Lack::Client(Client::GlusterFs) => "node(s) didn't have the glusterfs client",
            Lack::Client(Client::Iscsi) => "node(s) didn't have the iscsi client",
            Lack::Client(_) => "node(s) didn't have the volume's client",
            Lack::Driver => "node(s) didn't have the volume's CSI driver",
            Lack::Agreement => "node(s) disagreed on whether the hostPath is on a share",
            Lack::Share => "node(s) didn't have the share of the hostPath mounted",
            Lack::OwnDisk => "node(s) didn't have the disk with the data of the hostPath",
        })
    }
}

impl Rejection {
    /// Whether it stands for a [`Lack`].
    pub(crate) fn is_about_reach(&self) -> bool {
        Lack::all().any(|lack| Self::from(lack) == *self)
    }
}

#[cfg(test)]
mod tests {
    use barque_api::typed;
    use barque_runtime::ObjectName;
    use serde_json::json;

    use super::*;
    use crate::fixtures::{pod_json, pod_of};
    use crate::profile::Plugin;
    use crate::reach::Demand;

    #[test]
    fn every_lack_is_a_rejection_of_volume_binding() {
        for lack in Client::all().map(Lack::Client).chain([Lack::Driver, Lack::Agreement, Lack::Share, Lack::OwnDisk]) {
            assert_eq!(Rejection::from(lack).plugin(), Plugin::VolumeBinding, "{lack:?}");
        }
        assert_eq!(Rejection::Feature("spec.hostUsers").plugin(), Plugin::NodeDeclaredFeatures);
    }

    #[test]
    fn devices_leave_the_other_requirements_alone() {
        const GPU: &str = "example.com/gpu";
        let container = json!({"name": "c", "resources": {"requests": {GPU: "1"}}});
        let spec = json!({"containers": [container], "volumes": [{"name": "v", "csi": {"driver": "d"}}]});
        let mut pod = pod_json("p", spec.clone());
        pod["metadata"]["annotations"] = json!({"barque.dev/unique": "db"});
        let pod = pod_of(pod);
        assert!(pod.shape.disks.is_empty() && pod.shape.looks_at_pods());
        assert_eq!(Extended::of(&typed::from_value(spec).unwrap()).resources, pod.shape.extended.resources);

        let mut devices = Devices::default();
        let class = json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": GPU}});
        devices.set_class(&Arc::from("gpu"), Some(Arc::new(typed::from_value(class).unwrap())));
        let extended = pod.shape.extended.with_classes(&devices, &pod).unwrap();
        assert!(extended.claim().is_some() && extended.is_from_devices(GPU, &Resources::default()));
        assert_eq!(extended.unique, Some(ObjectName::new("default", "db")));
        assert_eq!(extended.demands, [Demand::Driver("d".to_owned())]);
    }

    #[test]
    fn read_write_once_is_an_option() {
        let options = SchedulerOptions::default;
        for enforces in [false, true] {
            assert_eq!(options().enforce_read_write_once(enforces).profiles.enforces_read_write_once(), enforces);
        }
        assert_eq!(duty_enforcing_read_write_once(options()).name(), "scheduler");
    }
}
