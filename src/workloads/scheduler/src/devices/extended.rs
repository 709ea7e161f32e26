//! Extended resources that devices provide.
//!
//! A DeviceClass may stand for an extended resource. A Pod that asks for it
//! gets devices of that class on nodes which do not offer the resource
//! themselves. It has one claim for all of them, which is made when its node is
//! chosen: what has to come from devices depends on the node.
//!
//! Source: `extendeddynamicresources.go` and `extendedresourcecache` upstream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::{Container, ContainerExtendedResourceRequest, PodSpec};
use barque_api::k8s_openapi::api::resource::v1::{
    DeviceClaim, DeviceRequest, ExactDeviceRequest, ResourceClaim, ResourceClaimSpec,
};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use barque_runtime::ObjectName;

use super::{Devices, Need, Readiness, readiness};
use crate::failure::Rejection;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::resources::Resources;

/// Annotation of the claim.
const ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";
/// Between the names of the Pod and its claim.
const INFIX: &str = "-extended-resources-";
/// Bytes of the longest name.
const MAX_NAME: usize = 253;

/// What a Pod asks for of extended resources.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct ExtendedResources {
    containers: Vec<Asking>,
    /// Resources that devices can provide, with their classes.
    classes: Vec<(Arc<str>, Arc<str>)>,
    /// Name of the claim for these devices.
    claim: Option<Arc<str>>,
}

/// A container that asks for extended resources.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Asking {
    name: String,
    /// Its place among the init containers and containers.
    place: usize,
    /// It ends before the next one begins.
    ends: bool,
    /// Resources, their place among all that it requests, and how many.
    wants: Vec<(Arc<str>, usize, i64)>,
}

impl Asking {
    fn of(place: usize, container: &Container, ends: bool) -> Option<Self> {
        let requests = container.resources.as_ref()?.requests.as_ref()?;
        // Most ask for none.
        if !requests.keys().any(|name| name.contains('/')) {
            return None;
        }
        let amounts = Resources::from_quantities(requests).other;
        let want = |(at, name): (usize, &String)| {
            let (name, amount) = amounts.get_key_value(name.as_str())?;
            (name.contains('/') && *amount > 0).then(|| (Arc::clone(name), at, *amount))
        };
        let wants: Vec<_> = requests.keys().enumerate().filter_map(want).collect();
        (!wants.is_empty()).then(|| Self { name: container.name.clone(), place, ends, wants })
    }

    /// The request for a resource: its name and how many devices.
    fn request(&self, resource: &str) -> Option<(String, i64)> {
        let (_, at, count) = self.wants.iter().find(|(name, ..)| **name == *resource)?;
        Some((format!("container-{}-request-{at}", self.place), *count))
    }
}

/// Requests of the claim, and which of them serve which container.
type Asked = (Vec<DeviceRequest>, Vec<ContainerExtendedResourceRequest>);

impl ExtendedResources {
    /// What the containers of a Pod ask for.
    #[must_use]
    pub fn of(spec: &PodSpec) -> Self {
        let first = spec.init_containers.iter().flatten();
        let first = first.map(|container| (container, container.restart_policy.as_deref() != Some("Always")));
        let all = first.chain(spec.containers.iter().map(|container| (container, false)));
        let containers = all.enumerate().filter_map(|(place, (container, ends))| Asking::of(place, container, ends));
        Self { containers: containers.collect(), ..Self::default() }
    }

    /// The same with the classes of devices as they are now; `None` if devices
    /// have nothing to do with it.
    #[must_use]
    pub fn with_classes(&self, devices: &Devices, pod: &PodInfo) -> Option<Self> {
        if self.containers.is_empty() {
            return None;
        }
        let names: BTreeSet<&Arc<str>> =
            self.containers.iter().flat_map(|container| container.wants.iter().map(|(name, ..)| name)).collect();
        let class = |name: &Arc<str>| Some((Arc::clone(name), Arc::clone(devices.class_for(name)?)));
        let classes: Vec<_> = names.into_iter().filter_map(class).collect();
        let claim = claim_name(pod);
        let key = ObjectName::new(Arc::clone(&pod.name.namespace), Arc::clone(&claim));
        // A claim that was made before has to be seen to also without classes.
        let counts = !classes.is_empty() || devices.claim(&key).is_some();
        counts.then(|| Self { containers: self.containers.clone(), classes, claim: Some(claim) })
    }

    /// Name of the claim for devices, if there may be one.
    #[must_use]
    pub fn claim(&self) -> Option<&Arc<str>> {
        self.claim.as_ref()
    }

    /// Whether a resource comes from devices on a node that has so much.
    #[must_use]
    pub fn is_from_devices(&self, resource: &str, allocatable: &Resources) -> bool {
        self.classes.iter().any(|(name, _)| **name == *resource)
            && allocatable.other.get(resource).is_none_or(|amount| *amount == 0)
    }

    /// What has to come from devices on a node that has so much.
    fn asked(&self, allocatable: &Resources) -> Asked {
        let mut asked = Asked::default();
        for (resource, class) in &self.classes {
            if self.is_from_devices(resource, allocatable) {
                self.ask(resource, class, &mut asked);
            }
        }
        asked.0.sort_by(|a, b| a.name.cmp(&b.name));
        asked
    }

    /// Containers that run at the same time have devices of their own. One that
    /// ends before uses theirs; what it needs beyond that is there once for all
    /// containers of this kind.
    fn ask(&self, resource: &str, class: &str, (requests, mappings): &mut Asked) {
        let mapping = |container: &Asking, request: &str| ContainerExtendedResourceRequest {
            container_name: container.name.clone(),
            request_name: request.to_owned(),
            resource_name: resource.to_owned(),
        };
        let asking = |ends: bool| {
            let containers = self.containers.iter().filter(move |container| container.ends == ends);
            containers.filter_map(move |container| Some((container, container.request(resource)?)))
        };
        let mut all: Vec<(String, i64)> = Vec::new();
        for (container, (name, count)) in asking(false) {
            mappings.push(mapping(container, &name));
            all.push((name, count));
        }
        let mut most: Option<(String, i64)> = None;
        let mut short = Vec::new();
        for (container, (name, count)) in asking(true) {
            let mut left = count;
            for (_, (later, devices)) in asking(false).filter(|(later, _)| later.place > container.place) {
                if left > 0 {
                    mappings.push(mapping(container, &later));
                    left -= devices;
                }
            }
            if left > 0 {
                short.push(container);
                if most.as_ref().is_none_or(|(_, most)| *most < left) {
                    most = Some((name, left));
                }
            }
        }
        if let Some((name, count)) = most {
            mappings.extend(short.into_iter().map(|container| mapping(container, &name)));
            all.push((name, count));
        }
        requests.extend(all.into_iter().map(|(name, count)| DeviceRequest {
            name,
            exactly: Some(ExactDeviceRequest {
                allocation_mode: Some("ExactCount".to_owned()),
                count: Some(count),
                device_class_name: class.to_owned(),
                ..ExactDeviceRequest::default()
            }),
            first_available: None,
        }));
    }
}

/// The same each time, so that a claim which was made before is found again.
fn claim_name(pod: &PodInfo) -> Arc<str> {
    let name = &*pod.name.name;
    let room = MAX_NAME.saturating_sub(INFIX.len() + pod.uid.len());
    let head = name.get(..room).unwrap_or(name).trim_end_matches(['-', '.']);
    Arc::from(format!("{head}{INFIX}{}", pod.uid))
}

/// Whether a claim was made for extended resources.
pub fn is_for_extended(claim: &ResourceClaim) -> bool {
    let annotations = claim.metadata.annotations.as_ref();
    annotations.is_some_and(|annotations| annotations.get(ANNOTATION).is_some_and(|value| value == "true"))
}

/// A claim that has not been made yet: it has no uid.
fn claim(pod: &PodInfo, name: &str, requests: Vec<DeviceRequest>) -> ResourceClaim {
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Pod".to_owned(),
        name: pod.name.name.to_string(),
        uid: pod.uid.clone(),
        controller: Some(true),
        block_owner_deletion: None,
    };
    let metadata = ObjectMeta {
        name: Some(name.to_owned()),
        namespace: Some(pod.name.namespace.to_string()),
        annotations: Some(BTreeMap::from([(ANNOTATION.to_owned(), "true".to_owned())])),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    };
    let devices = DeviceClaim { requests: Some(requests), ..DeviceClaim::default() };
    ResourceClaim { metadata, spec: ResourceClaimSpec { devices: Some(devices) }, status: None }
}

impl Devices {
    /// The claim for extended resources that a Pod needs on a node, if it needs
    /// one there.
    ///
    /// # Errors
    /// If it has one that is of no use there.
    pub(super) fn extended(
        &self,
        pod: &PodInfo,
        node: &NodeInfo,
        ready_within: i64,
    ) -> Result<Option<Need>, Rejection> {
        let Some(name) = pod.shape.extended.claim() else { return Ok(None) };
        let key = ObjectName::new(Arc::clone(&pod.name.namespace), Arc::clone(name));
        let (requests, mappings) = pod.shape.extended.asked(&node.allocatable);
        let stored = self.claim(&key);
        let Some(allocation) = self.allocation(&key) else {
            if stored.is_some() {
                // Left over from an attempt that failed. It is made anew.
                return Err(Rejection::DevicesElsewhere);
            }
            if requests.is_empty() {
                return Ok(None);
            }
            let claim = Arc::new(claim(pod, name, requests));
            let requests = self.requests(&claim).map_err(|text| Rejection::DeviceSelector(Arc::from(text)))?;
            return Ok(Some(Need { claim, allocation: None, requests, mappings, readiness: Readiness::Ready }));
        };
        let results = allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
        let given: BTreeSet<&str> = results.map(|result| result.request.as_str()).collect();
        let asked: BTreeSet<&str> = requests.iter().map(|request| request.name.as_str()).collect();
        let is_going = stored.is_some_and(|claim| claim.metadata.deletion_timestamp.is_some());
        if is_going || given != asked {
            return Err(Rejection::DevicesElsewhere);
        }
        let claim = stored.map_or_else(|| Arc::new(claim(pod, name, requests)), Arc::clone);
        let readiness = readiness(&claim, self.now(), ready_within);
        Ok(Some(Need { claim, allocation: Some(allocation), requests: Vec::new(), mappings, readiness }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::pod;

    #[test]
    fn containers_that_end_use_the_devices_of_later_ones() {
        let wants = |name: &str, count: u32| {
            let requests = json!({"cpu": "1", "example.com/gpu": count.to_string()});
            json!({"name": name, "image": "i", "resources": {"requests": requests}})
        };
        let mut sidecar = wants("sidecar", 1);
        sidecar["restartPolicy"] = json!("Always");
        let of = |init: Value| {
            let pod = pod("p", json!({"initContainers": init, "containers": [wants("main", 1)]}));
            let classes = vec![(Arc::from("example.com/gpu"), Arc::from("gpu"))];
            let extended = ExtendedResources { classes, ..pod.shape.extended.clone() };
            let (requests, mappings) = extended.asked(&Resources::default());
            let count = |request: &DeviceRequest| request.exactly.as_ref().and_then(|exactly| exactly.count);
            let requests: Vec<_> = requests.iter().map(|r| format!("{}: {:?}", r.name, count(r))).collect();
            let mappings: Vec<_> =
                mappings.iter().map(|m| format!("{} {}", m.container_name, m.request_name)).collect();
            (requests.join(", "), mappings.join(", "))
        };
        let (requests, mappings) = of(json!([wants("small", 1), sidecar, wants("large", 4), wants("larger", 5)]));
        assert_eq!(
            requests,
            "container-1-request-1: Some(1), container-3-request-1: Some(4), container-4-request-1: Some(1)"
        );
        assert_eq!(
            mappings,
            "sidecar container-1-request-1, main container-4-request-1, small container-1-request-1, \
             large container-4-request-1, larger container-4-request-1, large container-3-request-1, \
             larger container-3-request-1"
        );
        assert_eq!(of(json!([])).0, "container-0-request-1: Some(1)");
    }
}
