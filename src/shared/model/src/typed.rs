//! Objects as the types of [`k8s_openapi`]. A few of these insist on a time
//! where upstream's have a zero time when none is given. Objects without it are
//! valid, so whoever reads stored objects by type reads them here: the schema
//! table tells where times are missing.
//!
//! What reads or writes such a type is thousands of functions, and a crate that
//! calls for them through [`serde`] compiles them anew. So each kind in use is
//! listed here ([`Decode`], [`Encode`]), always goes through text, and is
//! compiled once.

use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, Endpoints, EphemeralContainer, Namespace, Node, NodeStatus, PersistentVolume,
    PersistentVolumeClaim, Pod, PodSpec, PodStatus, ReplicationController, Secret, Service, Volume,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::node::v1::RuntimeClass;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::ClusterRole;
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim, ResourceSlice};
use k8s_openapi::api::scheduling::v1alpha2::PodGroup;
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use serde_json::{Error, Map, Value};

use crate::object::split_api_version;
use crate::schema::{self, Type, TypeDef};

/// Go's zero time.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// A type that can be read from JSON.
pub trait Decode: Sized + Send + Sync + 'static {
    /// Decodes JSON that lacks nothing; see [`from_slice`] for objects.
    ///
    /// # Errors
    /// When a field is missing or has a type that this one does not accept.
    fn decode(json: &[u8]) -> Result<Self, Error>;
}

/// A type that can be written as JSON.
pub trait Encode {
    /// Its JSON.
    fn encode(&self) -> Vec<u8>;
}

macro_rules! decode {
    ($($kind:ty),+ $(,)?) => {$(
        impl Decode for $kind {
            #[inline(never)]
            fn decode(json: &[u8]) -> Result<Self, Error> {
                serde_json::from_slice(json)
            }
        }
    )+};
}

/// For kinds of which very many are kept. A list that is read has room for four
/// entries at least, and a container or a volume takes kilobytes; a copy has room
/// for what it holds.
macro_rules! decode_tightly {
    ($($kind:ty),+ $(,)?) => {$(
        impl Decode for $kind {
            #[inline(never)]
            fn decode(json: &[u8]) -> Result<Self, Error> {
                serde_json::from_slice::<Self>(json).map(|roomy| Self::clone(&roomy))
            }
        }
    )+};
}

macro_rules! encode {
    ($($kind:ty),+ $(,)?) => {$(
        impl Encode for $kind {
            #[inline(never)]
            fn encode(&self) -> Vec<u8> {
                serde_json::to_vec(self).expect("all keys are texts")
            }
        }
    )+};
}

decode!(
    CSIDriver,
    CSINode,
    CSIStorageCapacity,
    ClusterRole,
    ConfigMap,
    Container,
    ControllerRevision,
    CronJob,
    DaemonSet,
    DeviceClass,
    EndpointSlice,
    Endpoints,
    HorizontalPodAutoscaler,
    Job,
    Lease,
    Namespace,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    PodDisruptionBudget,
    PodGroup,
    PodSpec,
    PodStatus,
    ReplicationController,
    ResourceClaim,
    ResourceSlice,
    RuntimeClass,
    Secret,
    Service,
    StatefulSet,
    StorageClass,
    Value,
    Volume,
    VolumeAttachment,
);

decode_tightly!(Deployment, Pod, ReplicaSet);

encode!(EphemeralContainer, Node, NodeStatus, Pod, PodSpec, PodStatus);

/// Decodes the JSON of an object. Only one that its type refuses is searched
/// for missing times.
///
/// # Errors
/// When a field has a type that `T` does not accept.
pub fn from_slice<T: Decode>(json: &[u8]) -> Result<T, Error> {
    T::decode(json).or_else(|_| T::decode(&with_zero_times(json)?))
}

/// As [`from_slice`], for an object that is no text any more.
///
/// # Errors
/// See there.
pub fn from_value<T: Decode>(object: Value) -> Result<T, Error> {
    from_slice(object.to_string().as_bytes())
}

/// The fields of something typed, for those who look them up by name.
#[must_use]
pub fn to_value<T: Encode>(typed: &T) -> Value {
    crate::json::read(&typed.encode()).expect("it was just encoded")
}

fn with_zero_times(json: &[u8]) -> Result<Vec<u8>, Error> {
    let mut object = crate::json::read(json)?;
    let (group, version) = split_api_version(object["apiVersion"].as_str().unwrap_or_default());
    let shape = schema::builtin().kind(group, version, object["kind"].as_str().unwrap_or_default());
    if let (Some(shape), Some(fields)) = (shape, object.as_object_mut()) {
        fill_fields(fields, shape);
    }
    Ok(object.to_string().into_bytes())
}

fn fill_fields(fields: &mut Map<String, Value>, shape: &TypeDef) {
    // To Go, a field that is null is one that is not given.
    fields.retain(|_, value| !value.is_null());
    for field in &shape.fields {
        if let Some(value) = fields.get_mut(&field.name) {
            fill(value, &field.ty);
        } else if field.required && matches!(field.ty, Type::Time | Type::MicroTime) {
            fields.insert(field.name.clone(), ZERO_TIME.into());
        }
    }
}

fn fill(value: &mut Value, ty: &Type) {
    match (ty, value) {
        (Type::Time | Type::MicroTime, value) if value.is_null() => *value = ZERO_TIME.into(),
        (Type::Struct { def, .. }, Value::Object(fields)) => fill_fields(fields, def.get()),
        (Type::List { items, .. }, Value::Array(list)) => {
            for item in list {
                fill(item, items);
            }
        }
        (Type::Map { values, .. }, Value::Object(map)) => {
            for value in map.values_mut() {
                fill(value, values);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_required_time_that_is_not_given_is_zero() {
        let given = "2026-01-02T03:04:05Z";
        let object = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": "a", "deletionTimestamp": null},
            "status": {"conditions": [
                {"type": "A"}, {"type": "B", "lastTransitionTime": null}, {"type": "C", "lastTransitionTime": given}]}
        });
        let service: Service = from_slice(object.to_string().as_bytes()).expect("a Service");
        assert_eq!(from_value::<Service>(object).expect("a Service"), service);
        assert_eq!(service.metadata.deletion_timestamp, None);
        let conditions = service.status.and_then(|status| status.conditions).expect("conditions");
        let times: Vec<_> = conditions.iter().map(|one| one.last_transition_time.0.to_string()).collect();
        assert_eq!(times, [ZERO_TIME, ZERO_TIME, given]);
    }

    #[test]
    fn a_time_in_a_map_may_be_null() {
        let budget: PodDisruptionBudget = from_value(json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "status": {"disruptedPods": {"a": null}}
        }))
        .expect("a PodDisruptionBudget");
        let pods = budget.status.and_then(|status| status.disrupted_pods).expect("Pods");
        assert_eq!(pods["a"].0.to_string(), ZERO_TIME);
    }

    #[test]
    fn what_is_written_can_be_read() {
        let object = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a"}, "spec": {"podCIDR": "b"}});
        let node: Node = from_value(object.clone()).expect("a Node");
        assert_eq!(to_value(&node), object);
        assert_eq!(Node::decode(&node.encode()).expect("a Node"), node);
    }

    #[test]
    fn what_is_wrong_stays_wrong() {
        for text in [r#"{"apiVersion": "v1", "kind": "Service", "spec": 1}"#, r#"{"kind": 1}"#, "[]", "{"] {
            assert!(from_slice::<Service>(text.as_bytes()).is_err(), "{text}");
        }
    }
}
