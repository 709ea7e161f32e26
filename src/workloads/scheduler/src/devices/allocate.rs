//! The search for devices on one node that satisfy all claims of a Pod
//! together: requests in their order, devices in that of their slices, going
//! back where constraints or later requests cannot be met.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use barque_api::k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceAttribute, DeviceConstraint,
    DeviceRequestAllocationResult, DeviceSelector, DeviceToleration, ExactDeviceRequest, ResourceClaim,
};
use barque_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use barque_api::quantity::Quantity;
use barque_api::tolerations::tolerates_device;

use super::capacity::{self, Amounts, amount};
use super::holdings::Holdings;
use super::inventory::{Counter, Device, DeviceId, Devices, PoolKey, Reach};
use crate::failure::Rejection;
use crate::node::NodeInfo;

/// Devices that a claim may get.
const MAX_RESULTS: usize = 32;
/// Alternatives that a request may name.
const MAX_ALTERNATIVES: usize = 8;
/// Devices that are tried for a Pod on a node before it is given up.
const MAX_TRIALS: usize = 100_000;

/// One of the requests of a claim.
#[derive(Debug)]
pub struct Request {
    /// The first one that can be met is.
    alternatives: Vec<Wish>,
}

impl Request {
    /// Whether it may get devices beside those who have them.
    pub fn is_for_admin(&self) -> bool {
        self.alternatives.iter().any(|wish| wish.admin)
    }

    /// Whether it depends on the node what it gets.
    pub fn has_alternatives(&self) -> bool {
        self.alternatives.len() > 1
    }

    /// The more the earlier the alternative comes that it gets.
    pub fn earliness(&self, allocation: &AllocationResult) -> i64 {
        let results = || allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
        let is_met = |wish: &Wish| results().any(|result| result.request == wish.name);
        let is_alternative = |wish: &Wish| wish.name.contains('/');
        let met = self.alternatives.iter().position(|wish| is_alternative(wish) && is_met(wish));
        met.map_or(0, |at| MAX_ALTERNATIVES.saturating_sub(at) as i64)
    }
}

/// What a request, or one of its alternatives, asks for.
#[derive(Debug)]
struct Wish {
    /// `request`, or `request/alternative`.
    name: String,
    class: String,
    /// Those of the class come first.
    selectors: Vec<Arc<str>>,
    /// `None` for all that there are.
    count: Option<usize>,
    tolerations: Vec<DeviceToleration>,
    /// To look after devices, whoever has them.
    admin: bool,
    /// How much of each device, where that is said.
    amounts: Amounts,
}

impl Devices {
    /// What a claim asks for.
    ///
    /// # Errors
    /// What it asks for that does not exist.
    pub fn requests(&self, claim: &ResourceClaim) -> Result<Vec<Request>, String> {
        let requests = claim.spec.devices.iter().flat_map(|devices| devices.requests.iter().flatten());
        let mut parsed = Vec::new();
        for request in requests {
            let name = &request.name;
            let mut alternatives = Vec::new();
            if let Some(exactly) = &request.exactly {
                alternatives.push(self.wish(name.clone(), exactly)?);
            }
            for one in request.first_available.iter().flatten() {
                let exactly = ExactDeviceRequest {
                    admin_access: None,
                    allocation_mode: one.allocation_mode.clone(),
                    capacity: one.capacity.clone(),
                    count: one.count,
                    device_class_name: one.device_class_name.clone(),
                    selectors: one.selectors.clone(),
                    tolerations: one.tolerations.clone(),
                };
                alternatives.push(self.wish(format!("{name}/{}", one.name), &exactly)?);
            }
            parsed.push(Request { alternatives });
        }
        Ok(parsed)
    }

    fn wish(&self, name: String, request: &ExactDeviceRequest) -> Result<Wish, String> {
        let class = &request.device_class_name;
        let Some(described) = self.class(class) else {
            return Err(format!("request {name}: device class {class} does not exist"));
        };
        let all = described.selectors.iter().flatten().chain(request.selectors.iter().flatten());
        let text = |selector: &DeviceSelector| Some(Arc::from(selector.cel.as_ref()?.expression.as_str()));
        let count = usize::try_from(request.count.unwrap_or(1)).unwrap_or(usize::MAX);
        let amounts = request.capacity.iter().flat_map(|capacity| capacity.requests.iter().flatten());
        Ok(Wish {
            name,
            class: class.clone(),
            selectors: all.filter_map(text).collect(),
            count: (request.allocation_mode.as_deref() != Some("All")).then_some(count),
            tolerations: request.tolerations.clone().unwrap_or_default(),
            admin: request.admin_access == Some(true),
            amounts: amounts.map(|(name, text)| (name.clone(), amount(text))).collect(),
        })
    }
}

/// Whether a device has no taint that keeps this request away.
fn is_tolerated(device: &Device, tolerations: &[DeviceToleration]) -> bool {
    let keeps_away = |effect: &str| matches!(effect, "NoSchedule" | "NoExecute");
    let mut taints = device.spec.taints.iter().flatten().filter(|taint| keeps_away(&taint.effect));
    taints.all(|taint| tolerations.iter().any(|toleration| tolerates_device(toleration, taint)))
}

/// An attribute by its full name; its own driver's need no domain.
fn attribute<'a>(device: &'a Device, name: &str) -> Option<&'a DeviceAttribute> {
    let attributes = device.spec.attributes.as_ref()?;
    let short = || name.split_once('/').filter(|(domain, _)| *domain == &*device.id.driver).map(|(_, short)| short);
    attributes.get(name).or_else(|| attributes.get(short()?))
}

struct Choice<'a> {
    claim: usize,
    wish: &'a Wish,
    device: &'a Arc<Device>,
    /// What is taken of it, if others may have it too.
    amounts: Option<Amounts>,
    /// It has been taken off the counters of its pool.
    draws: bool,
}

/// Whether a constraint is about a request: it names it, or all of its
/// alternatives, or nothing in particular.
fn concerns(requests: Option<&[String]>, name: &str) -> bool {
    let request = name.split_once('/').map_or(name, |(request, _)| request);
    requests.is_none_or(|requests| requests.is_empty() || requests.iter().any(|r| r == name || r == request))
}

struct Search<'a> {
    devices: &'a Devices,
    node: &'a NodeInfo,
    reachable: Vec<&'a Arc<Device>>,
    given: &'a Holdings,
    /// What is left of the counters of pools that were looked at.
    counters: HashMap<PoolKey, BTreeMap<Counter, Quantity>>,
    claims: &'a [(&'a ResourceClaim, &'a [Request])],
    /// All requests with the number of their claim.
    requests: Vec<(usize, &'a Request)>,
    chosen: Vec<Choice<'a>>,
    trials: usize,
}

impl<'a> Search<'a> {
    /// Whether somebody has a device, or a part of it, or would get it.
    fn is_used(&self, id: &DeviceId) -> bool {
        let chosen = self.chosen.iter().any(|choice| !choice.wish.admin && choice.device.id == *id);
        chosen || self.devices.held().has(id) || self.given.has(id)
    }

    /// Chooses a device for a claim, if it is free, or enough of it.
    fn choose(&mut self, claim: usize, wish: &'a Wish, device: &'a Arc<Device>) -> bool {
        let (id, shared) = (&device.id, device.is_shared());
        let Some(amounts) = capacity::taken(device, &wish.amounts) else { return false };
        let mut draws = false;
        if wish.admin {
            // Once is enough.
            if self.chosen.iter().any(|choice| choice.claim == claim && choice.device.id == *id) {
                return false;
            }
        } else {
            let is_free = if shared { self.has_left(device, &amounts) } else { !self.is_used(id) };
            if !is_free {
                return false;
            }
            // Parts of one device draw once.
            draws = !self.is_used(id) && device.draws().next().is_some();
            if draws && !self.draw(device) {
                return false;
            }
        }
        self.chosen.push(Choice { claim, wish, device, amounts: shared.then_some(amounts), draws });
        true
    }

    /// Takes back the last choice.
    fn unchoose(&mut self) {
        let Some(choice) = self.chosen.pop().filter(|choice| choice.draws) else { return };
        let Some(counters) = self.counters.get_mut(&choice.device.id.pool_key()) else { return };
        for (counter, drawn) in choice.device.draws() {
            if let Some(left) = counters.get_mut(&counter) {
                *left = left.plus(drawn);
            }
        }
    }

    /// Whether so much is left of a device that several may have.
    fn has_left(&self, device: &Device, amounts: &Amounts) -> bool {
        let id = &device.id;
        let (held, given) = (self.devices.held(), self.given);
        let chosen = || self.chosen.iter().filter(|choice| !choice.wish.admin && choice.device.id == *id);
        let mut all = device.spec.capacity.iter().flatten();
        !held.has_alone(id)
            && !given.has_alone(id)
            && all.all(|(name, capacity)| {
                let parts = chosen().filter_map(|choice| choice.amounts.as_ref()?.get(name)).chain(amounts.get(name));
                let others = held.amount(id, name).plus(given.amount(id, name));
                parts.fold(others, |sum, part| sum.plus(*part)) <= amount(&capacity.value)
            })
    }

    /// Takes a device off the counters of its pool, if they have enough left.
    fn draw(&mut self, device: &Device) -> bool {
        let pool = device.id.pool_key();
        let (devices, given) = (self.devices, self.given);
        let counters = self.counters.entry(pool).or_insert_with_key(|pool| devices.counters(pool, given));
        let has = |(counter, drawn): (Counter, Quantity)| counters.get(&counter).is_some_and(|left| drawn <= *left);
        if !device.draws().all(has) {
            return false;
        }
        for (counter, drawn) in device.draws() {
            if let Some(left) = counters.get_mut(&counter) {
                *left = left.minus(drawn);
            }
        }
        true
    }

    /// The devices that are as wished.
    fn matching(&self, wish: &Wish) -> Result<Vec<&'a Arc<Device>>, String> {
        let mut matching = Vec::new();
        'devices: for device in &self.reachable {
            for selector in &wish.selectors {
                let admitted = self.devices.selects(selector, device);
                if !admitted.map_err(|error| format!("request {}: {error}", wish.name))? {
                    continue 'devices;
                }
            }
            if is_tolerated(device, &wish.tolerations) && capacity::taken(device, &wish.amounts).is_some() {
                matching.push(*device);
            }
        }
        Ok(matching)
    }

    /// Meets the requests from one on.
    fn meet(&mut self, at: usize) -> Result<bool, String> {
        let Some((claim, request)) = self.requests.get(at).copied() else { return Ok(true) };
        for wish in &request.alternatives {
            let matching = self.matching(wish)?;
            let met = match wish.count {
                Some(count) => self.pick(at, (claim, wish), &matching, count)?,
                None if matching.is_empty() => false,
                None => self.pick(at, (claim, wish), &matching, matching.len())?,
            };
            if met {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Chooses so many more devices for a request, and goes on with the next.
    fn pick(
        &mut self,
        at: usize,
        (claim, wish): (usize, &'a Wish),
        matching: &[&'a Arc<Device>],
        count: usize,
    ) -> Result<bool, String> {
        if count == 0 {
            return self.meet(at + 1);
        }
        for (index, device) in matching.iter().enumerate() {
            let left = matching.len() - index;
            if left < count || self.trials >= MAX_TRIALS {
                return Ok(false);
            }
            if !self.choose(claim, wish, device) {
                continue;
            }
            self.trials += 1;
            if self.obeys(claim) && self.pick(at, (claim, wish), &matching[index + 1..], count - 1)? {
                return Ok(true);
            }
            self.unchoose();
        }
        Ok(false)
    }

    /// Whether what is chosen for a claim obeys its constraints and limits.
    fn obeys(&self, claim: usize) -> bool {
        let chosen = || self.chosen.iter().filter(|choice| choice.claim == claim);
        let constraints = self.claims[claim].0.spec.devices.iter().flat_map(|d| d.constraints.iter().flatten());
        chosen().count() <= MAX_RESULTS
            && constraints.into_iter().all(|constraint: &DeviceConstraint| {
                let concerned = chosen().filter(|choice| concerns(constraint.requests.as_deref(), &choice.wish.name));
                let (name, is_same) = match (&constraint.match_attribute, &constraint.distinct_attribute) {
                    (Some(name), _) => (name, true),
                    (None, Some(name)) => (name, false),
                    (None, None) => return true,
                };
                let values: Option<Vec<_>> = concerned.map(|choice| attribute(choice.device, name)).collect();
                values.is_some_and(|values| {
                    let is_known = |at: usize| values[..at].contains(&values[at]);
                    (1..values.len()).all(|at| is_known(at) == is_same)
                })
            })
    }

    /// The result for a claim.
    fn allocation(&self, claim: usize) -> AllocationResult {
        let chosen: Vec<&Choice<'_>> = self.chosen.iter().filter(|choice| choice.claim == claim).collect();
        let texts =
            |amounts: &Amounts| amounts.iter().map(|(name, amount)| (name.clone(), Text(amount.to_string()))).collect();
        let conditions = |all: &Option<Vec<String>>| all.clone().filter(|all| !all.is_empty());
        let results = chosen.iter().map(|choice| DeviceRequestAllocationResult {
            admin_access: choice.wish.admin.then_some(true),
            binding_conditions: conditions(&choice.device.spec.binding_conditions),
            binding_failure_conditions: conditions(&choice.device.spec.binding_failure_conditions),
            consumed_capacity: choice.amounts.as_ref().map(texts),
            request: choice.wish.name.clone(),
            driver: choice.device.id.driver.to_string(),
            pool: choice.device.id.pool.to_string(),
            device: choice.device.id.name.to_string(),
            tolerations: (!choice.wish.tolerations.is_empty()).then(|| choice.wish.tolerations.clone()),
            ..DeviceRequestAllocationResult::default()
        });
        let config = self.configuration(claim, &chosen);
        let here = Reach::Node(Arc::clone(&self.node.name));
        AllocationResult {
            devices: Some(DeviceAllocationResult {
                results: Some(results.collect()),
                config: (!config.is_empty()).then_some(config),
            }),
            node_selector: selector(chosen.iter().map(|choice| {
                if choice.device.spec.binds_to_node == Some(true) { &here } else { &choice.device.reach }
            })),
            ..AllocationResult::default()
        }
    }

    /// Parameters for the drivers: those of the classes, then the claim's own.
    fn configuration(&self, claim: usize, chosen: &[&Choice<'_>]) -> Vec<DeviceAllocationConfiguration> {
        let mut all = Vec::new();
        let mut names = BTreeSet::new();
        for wish in chosen.iter().map(|choice| choice.wish) {
            if names.insert(&wish.name) {
                let class = self.devices.class(&wish.class).and_then(|class| class.config.as_ref());
                all.extend(class.into_iter().flatten().map(|config| DeviceAllocationConfiguration {
                    source: "FromClass".to_owned(),
                    requests: Some(vec![wish.name.clone()]),
                    opaque: config.opaque.clone(),
                }));
            }
        }
        let own = self.claims[claim].0.spec.devices.iter().flat_map(|devices| devices.config.iter().flatten());
        let own = own.filter(|config| names.iter().any(|name| concerns(config.requests.as_deref(), name)));
        all.extend(own.map(|config| DeviceAllocationConfiguration {
            source: "FromClaim".to_owned(),
            requests: config.requests.clone(),
            opaque: config.opaque.clone(),
        }));
        all
    }
}

/// The nodes that can use all of these devices; `None` for every node. The
/// selectors of slices have one term.
fn selector<'a>(reaches: impl Iterator<Item = &'a Reach>) -> Option<NodeSelector> {
    let mut joined = NodeSelectorTerm::default();
    for reach in reaches {
        match reach {
            Reach::All => {}
            Reach::Node(name) => {
                let field = NodeSelectorRequirement {
                    key: "metadata.name".to_owned(),
                    operator: "In".to_owned(),
                    values: Some(vec![name.to_string()]),
                };
                joined = NodeSelectorTerm { match_fields: Some(vec![field]), match_expressions: None };
                break;
            }
            Reach::Selected(selector) => {
                let Some(term) = selector.node_selector_terms.first() else { continue };
                for (all, own) in [
                    (&mut joined.match_expressions, &term.match_expressions),
                    (&mut joined.match_fields, &term.match_fields),
                ] {
                    for requirement in own.iter().flatten() {
                        let all = all.get_or_insert_default();
                        if !all.contains(requirement) {
                            all.push(requirement.clone());
                        }
                    }
                }
            }
        }
    }
    (joined != NodeSelectorTerm::default()).then(|| NodeSelector { node_selector_terms: vec![joined] })
}

/// Finds devices for claims on a node, without those in `given`. One result
/// for each claim.
///
/// # Errors
/// Why there are none.
pub fn allocate(
    devices: &Devices,
    node: &NodeInfo,
    given: &Holdings,
    claims: &[(&ResourceClaim, &[Request])],
) -> Result<Vec<AllocationResult>, Rejection> {
    let requests = claims.iter().enumerate();
    let requests = requests.flat_map(|(claim, (_, requests))| requests.iter().map(move |request| (claim, request)));
    let mut search = Search {
        devices,
        node,
        reachable: devices.reachable(node),
        given,
        counters: HashMap::new(),
        claims,
        requests: requests.collect(),
        chosen: Vec::new(),
        trials: 0,
    };
    match search.meet(0) {
        Ok(true) => Ok((0..claims.len()).map(|claim| search.allocation(claim)).collect()),
        Ok(false) => Err(Rejection::NoDevices),
        Err(why) => Err(Rejection::DeviceSelector(Arc::from(why))),
    }
}
