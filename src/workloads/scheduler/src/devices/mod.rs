//! Devices as far as they decide where a Pod can run (upstream's
//! `DynamicResources`).
//!
//! Drivers list devices in ResourceSlices, Pods claim some of them by class,
//! selectors and constraints. The scheduler picks a node and devices together
//! and writes them on the claim, with the Pod that uses them. The Pod is bound
//! when all of its claims say so. Devices may also stand for extended
//! resources.
//!
//! Source: `pkg/scheduler/framework/plugins/dynamicresources` and
//! `k8s.io/dynamic-resource-allocation`.

mod allocate;
mod capacity;
mod extended;
mod holdings;
mod inventory;

use std::collections::HashMap;
use std::sync::Arc;

use allocate::Request;
use barque_api::k8s_openapi::api::core::v1::{ContainerExtendedResourceRequest, NodeSelector};
use barque_api::k8s_openapi::api::resource::v1::{AllocationResult, DeviceRequestAllocationResult, ResourceClaim};
use barque_runtime::ObjectName;
pub(crate) use extended::ExtendedResources;
pub use extended::is_for_extended;
use holdings::Holdings;
pub use inventory::{DeviceId, Devices};

use crate::affinity::Namespaces;
use crate::failure::{Causes, Missing, Rejection};
use crate::node::NodeInfo;
use crate::pod::{NodeTerm, PodInfo};

/// Pods that may use a claim at once.
const MAX_USERS: usize = 256;
/// Label of namespaces whose claims may have devices beside those who use them.
const ADMIN_ACCESS: &str = "resource.kubernetes.io/admin-access";
/// Seconds that a device has to become ready for its Pod, unless a profile says
/// something else.
pub const READY_WITHIN: i64 = 600;

/// A claim that a Pod names.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DeviceClaim {
    /// Its name.
    pub name: Arc<str>,
    /// It is made for this Pod, and goes with it.
    pub made: bool,
}

/// What has to be written on a claim before its Pod can run.
#[derive(Debug, Clone, PartialEq)]
pub struct ClaimStep {
    /// The claim as it was when this was decided; one without a uid has to be
    /// made.
    pub claim: Arc<ResourceClaim>,
    /// The devices that it gets; `None` if it has some.
    pub allocation: Option<Arc<AllocationResult>>,
    /// For a claim for extended resources: which request serves which container.
    pub mappings: Vec<ContainerExtendedResourceRequest>,
}

/// What earlier decisions of the same plan have given away.
#[derive(Debug, Clone, Default)]
pub struct Given {
    claims: HashMap<ObjectName, Arc<AllocationResult>>,
    held: Holdings,
}

impl Given {
    /// Remembers a step.
    pub fn add(&mut self, step: &ClaimStep) {
        if let Some(allocation) = &step.allocation {
            self.held.add(allocation);
            self.claims.insert(name_of(&step.claim), Arc::clone(allocation));
        }
    }
}

/// Namespace and name of a claim.
pub fn name_of(claim: &ResourceClaim) -> ObjectName {
    let meta = &claim.metadata;
    ObjectName::new(meta.namespace.as_deref().unwrap_or_default(), meta.name.as_deref().unwrap_or_default())
}

fn allocation_of(claim: &ResourceClaim) -> Option<&AllocationResult> {
    claim.status.as_ref()?.allocation.as_ref()
}

/// Uids of those who use a claim.
fn users(claim: &ResourceClaim) -> impl Iterator<Item = &str> {
    let users = claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten());
    users.map(|user| user.uid.as_str())
}

/// Whether a node is among those that a selector admits; all are without one.
fn admits(selector: Option<&NodeSelector>, node: &NodeInfo) -> bool {
    selector.is_none_or(|selector| {
        selector.node_selector_terms.iter().any(|term| NodeTerm::of(term).matches(&node.name, &node.labels))
    })
}

/// Whether devices are ready that only become so for their Pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Readiness {
    Ready,
    Waits,
    /// They will not be.
    Failed,
}

/// What the conditions of a claim's devices say; they have so many seconds.
fn readiness(claim: &ResourceClaim, now: i64, within: i64) -> Readiness {
    let Some(allocation) = allocation_of(claim) else { return Readiness::Ready };
    let since = allocation.allocation_timestamp.as_ref().map_or(i64::MAX, |time| time.0.as_second());
    // A time in the future was written under a wrong clock, and must not put off the timeout.
    let is_future = since != i64::MAX && since - now > barque_model::clock::SKEW.as_secs().cast_signed();
    let is_late = is_future || since.saturating_add(within) < now;
    let of = |result: &DeviceRequestAllocationResult| {
        let wanted = result.binding_conditions.iter().flatten();
        let devices = claim.status.iter().flat_map(|status| status.devices.iter().flatten());
        let mut own = devices.filter(|device| {
            (&device.driver, &device.pool, &device.device, &device.share_id)
                == (&result.driver, &result.pool, &result.device, &result.share_id)
        });
        let conditions = own.next().and_then(|device| device.conditions.as_deref()).unwrap_or_default();
        let holds = |name: &String| conditions.iter().any(|c| c.type_ == *name && c.status == "True");
        if wanted.clone().next().is_none() {
            Readiness::Ready
        } else if result.binding_failure_conditions.iter().flatten().any(holds) {
            Readiness::Failed
        } else if wanted.clone().all(holds) {
            Readiness::Ready
        } else if is_late {
            Readiness::Failed
        } else {
            Readiness::Waits
        }
    };
    let results = allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
    results.map(of).max().unwrap_or(Readiness::Ready)
}

/// A claim of a Pod.
struct Need {
    claim: Arc<ResourceClaim>,
    /// Its devices, also those that are still being written down.
    allocation: Option<Arc<AllocationResult>>,
    /// What it asks for, if it has no devices yet.
    requests: Vec<Request>,
    /// See [`ClaimStep`].
    mappings: Vec<ContainerExtendedResourceRequest>,
    readiness: Readiness,
}

impl Need {
    /// Whether the store says that a Pod may use its devices, now.
    fn is_settled(&self, pod: &PodInfo) -> bool {
        self.readiness == Readiness::Ready && self.is_written(pod)
    }

    /// The same, but they need not be ready.
    fn is_written(&self, pod: &PodInfo) -> bool {
        allocation_of(&self.claim).is_some() && users(&self.claim).any(|uid| uid == pod.uid)
    }
}

/// What claims for devices mean for the placement of the Pods that have them.
pub struct Needs {
    /// Claims that are the same on all nodes.
    claims: Vec<Need>,
    ready_within: i64,
}

impl Devices {
    /// What a Pod's claims for devices mean for its placement. Devices have
    /// `ready_within` seconds to become ready.
    ///
    /// # Errors
    /// What is missing, when no node can help.
    pub fn needs(&self, pod: &PodInfo, namespaces: &Namespaces, ready_within: i64) -> Result<Needs, Missing> {
        let labels = namespaces.get(&pod.name.namespace);
        let is_trusted = labels.and_then(|labels| labels.get(ADMIN_ACCESS)).is_some_and(|value| value == "true");
        let mut claims = Vec::new();
        for DeviceClaim { name, made } in &pod.shape.devices {
            let key = ObjectName::new(Arc::clone(&pod.name.namespace), Arc::clone(name));
            let need = self.need(pod, &key, *made, ready_within);
            let need = need.map_err(|text| Missing { text, causes: Causes::DEVICES })?;
            if !is_trusted && need.requests.iter().any(Request::is_for_admin) {
                let text = format!(
                    "resourceclaim \"{name}\": admin access to devices requires the `{ADMIN_ACCESS}: true` label on the \
                     containing namespace"
                );
                return Err(Missing { text, causes: Causes::PODS });
            }
            claims.push(need);
        }
        Ok(Needs { claims, ready_within })
    }

    fn need(&self, pod: &PodInfo, key: &ObjectName, made: bool, ready_within: i64) -> Result<Need, String> {
        let name = &key.name;
        let claim = self.claim(key).ok_or_else(|| format!("resourceclaim.resource.k8s.io \"{name}\" not found"))?;
        if claim.metadata.deletion_timestamp.is_some() {
            return Err(format!("resourceclaim \"{name}\" is being deleted"));
        }
        let owned = claim.metadata.owner_references.iter().flatten().any(|owner| owner.uid == pod.uid);
        if made && !owned {
            return Err(format!("ResourceClaim {key} was not created for pod {} (pod is not owner)", pod.name));
        }
        let is_user = users(claim).any(|uid| uid == pod.uid);
        if !is_user && users(claim).count() >= MAX_USERS {
            return Err("resourceclaim in use".to_owned());
        }
        let allocation = self.allocation(key);
        let requests = if allocation.is_some() { Vec::new() } else { self.requests(claim)? };
        let readiness = readiness(claim, self.now(), ready_within);
        Ok(Need { claim: Arc::clone(claim), allocation, requests, mappings: Vec::new(), readiness })
    }

    /// Claims that have devices which only this Pod, or nobody, waits for: if
    /// it can run nowhere with them they are better given back.
    pub fn idle_claims(&self, pod: &PodInfo) -> Vec<Arc<ResourceClaim>> {
        let names = pod.shape.devices.iter().map(|claim| &claim.name).chain(pod.shape.extended.claim());
        let key = |name: &Arc<str>| ObjectName::new(Arc::clone(&pod.name.namespace), Arc::clone(name));
        let claims = names.filter_map(|name| self.claim(&key(name)));
        // One for extended resources is in the way also without devices.
        let is_left = |claim: &ResourceClaim| is_for_extended(claim) && claim.metadata.deletion_timestamp.is_none();
        let is_idle = |claim: &&Arc<ResourceClaim>| {
            (allocation_of(claim).is_some() || is_left(claim)) && users(claim).all(|uid| uid == pod.uid)
        };
        claims.filter(is_idle).map(Arc::clone).collect()
    }
}

impl Needs {
    /// Whether the store says of all claims that the Pod may use them on a node.
    #[must_use]
    pub fn are_settled(&self, devices: &Devices, pod: &PodInfo, node: &NodeInfo) -> bool {
        let extended = devices.extended(pod, node, self.ready_within);
        extended.is_ok_and(|extended| self.claims.iter().chain(&extended).all(|need| need.is_settled(pod)))
    }

    /// Why a node is not suitable, if it is not.
    #[must_use]
    pub fn reject(&self, devices: &Devices, pod: &PodInfo, node: &NodeInfo, given: &Given) -> Option<Rejection> {
        self.steps(devices, pod, node, given).err()
    }

    /// How early the alternatives come that a node has for the requests which
    /// name several: the score of a node that admits the Pod.
    #[must_use]
    pub fn earliness(&self, devices: &Devices, pod: &PodInfo, node: &NodeInfo, given: &Given) -> i64 {
        // To look for devices once more takes long.
        if !self.claims.iter().flat_map(|need| &need.requests).any(Request::has_alternatives) {
            return 0;
        }
        let steps = self.steps(devices, pod, node, given).unwrap_or_default();
        let of_step = |step: &ClaimStep| {
            let need = self.claims.iter().find(|need| Arc::ptr_eq(&need.claim, &step.claim))?;
            let allocation = step.allocation.as_ref()?;
            Some(need.requests.iter().map(|request| request.earliness(allocation)).sum::<i64>())
        };
        steps.iter().filter_map(of_step).sum()
    }

    /// What has to be written so that the Pod can run on a node.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn steps(
        &self,
        devices: &Devices,
        pod: &PodInfo,
        node: &NodeInfo,
        given: &Given,
    ) -> Result<Vec<ClaimStep>, Rejection> {
        let extended = devices.extended(pod, node, self.ready_within)?;
        let mut steps = Vec::new();
        let mut open = Vec::new();
        for need in self.claims.iter().chain(&extended) {
            let planned = given.claims.get(&name_of(&need.claim));
            let Some(allocation) = need.allocation.as_ref().or(planned) else {
                open.push(need);
                continue;
            };
            if need.readiness == Readiness::Failed || !admits(allocation.node_selector.as_ref(), node) {
                return Err(Rejection::DevicesElsewhere);
            }
            // What is not stored yet is waited for first.
            if !need.is_written(pod) && allocation_of(&need.claim).is_some() {
                steps.push(ClaimStep { claim: Arc::clone(&need.claim), allocation: None, mappings: Vec::new() });
            }
        }
        if open.is_empty() {
            return Ok(steps);
        }
        let requests: Vec<_> = open.iter().map(|need| (&*need.claim, &*need.requests)).collect();
        let allocations = allocate::allocate(devices, node, &given.held, &requests)?;
        let new = open.into_iter().zip(allocations).map(|(need, allocation)| ClaimStep {
            claim: Arc::clone(&need.claim),
            allocation: Some(Arc::new(allocation)),
            mappings: need.mappings.clone(),
        });
        steps.extend(new);
        Ok(steps)
    }
}
