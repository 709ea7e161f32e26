//! The state of a cluster from plain objects, as `kubectl get -o json` shows
//! them: for looking at decisions away from the cluster.

use std::sync::Arc;

use barque_api::k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use barque_api::k8s_openapi::api::core::v1::{
    Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController, Service,
};
use barque_api::k8s_openapi::api::policy::v1::PodDisruptionBudget;
use barque_api::k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim, ResourceSlice};
use barque_api::k8s_openapi::api::scheduling::v1alpha2::PodGroup;
use barque_api::k8s_openapi::api::storage::v1::{
    CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment,
};
use barque_api::typed::from_value as read;
use barque_runtime::ObjectName;
use serde_json::Value;

use crate::budget::Budget;
use crate::gang::Group;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::profile::Profiles;
use crate::state::ClusterState;
use crate::storage::{Attachment, Capacity, Claim, Class, Volume};

/// API paths of everything that matters for scheduling.
pub const PATHS: [&str; 19] = [
    "/api/v1/namespaces",
    "/apis/storage.k8s.io/v1/csidrivers",
    "/apis/storage.k8s.io/v1/csistoragecapacities",
    "/apis/storage.k8s.io/v1/storageclasses",
    "/api/v1/persistentvolumes",
    "/api/v1/persistentvolumeclaims",
    "/apis/storage.k8s.io/v1/csinodes",
    "/apis/storage.k8s.io/v1/volumeattachments",
    "/apis/policy/v1/poddisruptionbudgets",
    "/apis/resource.k8s.io/v1/deviceclasses",
    "/apis/resource.k8s.io/v1/resourceslices",
    "/apis/resource.k8s.io/v1/resourceclaims",
    "/apis/scheduling.k8s.io/v1alpha2/podgroups",
    "/api/v1/services",
    "/api/v1/replicationcontrollers",
    "/apis/apps/v1/replicasets",
    "/apis/apps/v1/statefulsets",
    "/api/v1/nodes",
    "/api/v1/pods",
];

/// An object that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{kind} {name:?} cannot be read")]
pub struct LoadError {
    kind: String,
    name: String,
    #[source]
    source: serde_json::Error,
}

/// The objects in a document: itself, or the items of a list, however deep.
#[must_use]
pub fn objects(document: Value) -> Vec<Value> {
    let is_list = document["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
    match document {
        Value::Object(mut map) if is_list => match map.remove("items") {
            Some(Value::Array(items)) => items.into_iter().flat_map(objects).collect(),
            _ => Vec::new(),
        },
        Value::Null => Vec::new(),
        other => vec![other],
    }
}

/// Puts a state together. Kinds that do not matter are left out.
///
/// # Errors
/// For the first object that is not of the kind that it says.
pub fn load(objects: Vec<Value>, profiles: Arc<Profiles>) -> Result<ClusterState, LoadError> {
    let mut state = ClusterState::new(profiles);
    for object in objects {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (kind, meta) = (text(&object["kind"]), &object["metadata"]);
        let name = ObjectName::new(text(&meta["namespace"]), text(&meta["name"]));
        let uid = text(&meta["uid"]);
        let failed = |source| LoadError { kind: kind.clone(), name: name.to_string(), source };
        match kind.as_str() {
            "Namespace" => {
                let labels = read::<Namespace>(object).map_err(failed)?.metadata.labels.unwrap_or_default();
                state.set_namespace(&name.name, Some(labels));
            }
            "Node" => {
                let node = read::<Node>(object).map_err(failed)?;
                state.set_node(NodeInfo::of(&node));
                state.storage_mut().set_report(&name.name, Some(&node));
            }
            "Pod" => {
                state.set_pod(PodInfo::of(&read::<Pod>(object).map_err(failed)?));
            }
            "PersistentVolumeClaim" => {
                let claim = Claim::of(&read::<PersistentVolumeClaim>(object).map_err(failed)?);
                state.storage_mut().set_claim(&name, Some(claim));
            }
            "PersistentVolume" => {
                let volume = Volume::of(&read::<PersistentVolume>(object).map_err(failed)?);
                state.storage_mut().set_volume(&name.name, Some(volume));
            }
            "StorageClass" => {
                let class = Class::of(&read::<StorageClass>(object).map_err(failed)?);
                state.storage_mut().set_class(&name.name, Some(class));
            }
            "CSIDriver" => {
                let driver = read::<CSIDriver>(object).map_err(failed)?;
                state.storage_mut().set_driver(&name.name, Some(&driver));
            }
            "CSIStorageCapacity" => {
                let capacity = Capacity::of(&read::<CSIStorageCapacity>(object).map_err(failed)?);
                state.storage_mut().set_capacity(&name, Some(capacity));
            }
            "CSINode" => {
                let drivers = read::<CSINode>(object).map_err(failed)?;
                state.storage_mut().set_limits(&name.name, Some(&drivers));
            }
            "VolumeAttachment" => {
                let attachment = Attachment::of(&read::<VolumeAttachment>(object).map_err(failed)?);
                state.storage_mut().set_attachment(&name.name, Some(attachment));
            }
            "PodDisruptionBudget" => {
                let budget = Budget::of(&read::<PodDisruptionBudget>(object).map_err(failed)?);
                state.set_budget(name, budget);
            }
            "DeviceClass" => {
                let class = read::<DeviceClass>(object).map_err(failed)?;
                state.devices_mut().set_class(&name.name, Some(Arc::new(class)));
            }
            "ResourceSlice" => {
                let slice = read::<ResourceSlice>(object).map_err(failed)?;
                state.devices_mut().set_slice(&name.name, Some(Arc::new(slice)));
            }
            "ResourceClaim" => {
                let claim = read::<ResourceClaim>(object).map_err(failed)?;
                state.devices_mut().set_claim(&name, Some(Arc::new(claim)));
            }
            "PodGroup" => {
                let group = Group::of(&read::<PodGroup>(object).map_err(failed)?);
                state.set_group(&name, Some(group));
            }
            "Service" => {
                let service = read::<Service>(object).map_err(failed)?;
                state.selecting_mut().set_service(&name, Some(&service));
            }
            "ReplicationController" => {
                let workload = read::<ReplicationController>(object).map_err(failed)?;
                state.selecting_mut().set_workload(&uid, Some(&workload));
            }
            "ReplicaSet" => {
                let workload = read::<ReplicaSet>(object).map_err(failed)?;
                state.selecting_mut().set_workload(&uid, Some(&workload));
            }
            "StatefulSet" => {
                let workload = read::<StatefulSet>(object).map_err(failed)?;
                state.selecting_mut().set_workload(&uid, Some(&workload));
            }
            _ => {}
        }
    }
    Ok(state)
}
