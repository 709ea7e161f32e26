//! Which devices there are, where they can be used, and which are taken.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::NodeSelector;
use barque_api::k8s_openapi::api::resource::v1::{
    AllocationResult, Device as DeviceSpec, DeviceClass, DeviceClassSpec, ResourceClaim, ResourceSlice,
};
use barque_api::policy::DeviceSelector;
use barque_api::quantity::Quantity;
use barque_runtime::ObjectName;
use parking_lot::Mutex;

use super::allocation_of;
use super::capacity::amount;
use super::holdings::Holdings;
use crate::node::NodeInfo;

/// Compiled selectors that are kept.
const MAX_SELECTORS: usize = 4_096;
/// Selectors of which a device remembers the verdict.
const MAX_VERDICTS: usize = 256;
/// With the name of a class: the extended resource that its devices always are.
const OF_CLASS: &str = "deviceclass.resource.kubernetes.io/";

/// What a device is called.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DeviceId {
    /// Name of its driver.
    pub driver: Arc<str>,
    /// Name of its pool.
    pub pool: Arc<str>,
    /// Its name in the pool.
    pub name: Arc<str>,
}

impl DeviceId {
    /// Its pool.
    #[must_use]
    pub fn pool_key(&self) -> PoolKey {
        (Arc::clone(&self.driver), Arc::clone(&self.pool))
    }
}

/// The nodes that can use a device.
#[derive(Debug, Clone, PartialEq)]
pub enum Reach {
    /// The one of this name.
    Node(Arc<str>),
    /// Those that a selector admits.
    Selected(NodeSelector),
    /// Every one.
    All,
}

impl Reach {
    fn of(node: Option<&String>, selector: Option<&NodeSelector>, all: Option<bool>) -> Option<Self> {
        match (node, selector) {
            (Some(node), _) => Some(Self::Node(Arc::from(node.as_str()))),
            (None, Some(selector)) => Some(Self::Selected(selector.clone())),
            (None, None) => (all == Some(true)).then_some(Self::All),
        }
    }

    fn includes(&self, node: &NodeInfo) -> bool {
        match self {
            Self::Node(name) => *name == node.name,
            Self::Selected(selector) => super::admits(Some(selector), node),
            Self::All => true,
        }
    }
}

/// A device.
#[derive(Debug)]
pub struct Device {
    /// What it is called.
    pub id: DeviceId,
    /// Who can use it.
    pub reach: Reach,
    /// The driver's description.
    pub spec: DeviceSpec,
    /// What selectors have said about it, by their text.
    verdicts: Mutex<HashMap<Arc<str>, Result<bool, String>>>,
}

impl Device {
    /// Whether several claims may have it.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.spec.allow_multiple_allocations == Some(true)
    }

    /// Whether a Pod that gets it has to wait until it is ready.
    #[must_use]
    pub fn has_conditions(&self) -> bool {
        self.spec.binding_conditions.as_ref().is_some_and(|conditions| !conditions.is_empty())
    }

    /// What it draws from the counters of its pool while a claim has it.
    pub fn draws(&self) -> impl Iterator<Item = (Counter, Quantity)> {
        let sets = self.spec.consumes_counters.iter().flatten();
        sets.flat_map(|set| {
            let counters = set.counters.iter();
            counters.map(move |(name, counter)| ((set.counter_set.clone(), name.clone()), amount(&counter.value)))
        })
    }
}

/// Driver and name of a pool.
pub type PoolKey = (Arc<str>, Arc<str>);

/// A counter that the devices of a pool share: names of its set and its own.
pub type Counter = (String, String);

struct Slice {
    object: Arc<ResourceSlice>,
    devices: Vec<Arc<Device>>,
}

impl Slice {
    fn new(object: Arc<ResourceSlice>) -> Self {
        let spec = &object.spec;
        let (driver, pool) = pool_of(&object);
        let shared = Reach::of(spec.node_name.as_ref(), spec.node_selector.as_ref(), spec.all_nodes);
        let device = |device: &DeviceSpec| {
            let own = Reach::of(device.node_name.as_ref(), device.node_selector.as_ref(), device.all_nodes);
            let reach = if spec.per_device_node_selection == Some(true) { own } else { shared.clone() };
            let id = DeviceId {
                driver: Arc::clone(&driver),
                pool: Arc::clone(&pool),
                name: Arc::from(device.name.as_str()),
            };
            Some(Arc::new(Device { id, reach: reach?, spec: device.clone(), verdicts: Mutex::default() }))
        };
        let devices = spec.devices.iter().flatten().filter_map(device).collect();
        Self { object, devices }
    }
}

fn pool_of(slice: &ResourceSlice) -> PoolKey {
    (Arc::from(slice.spec.driver.as_str()), Arc::from(slice.spec.pool.name.as_str()))
}

/// The slices of a pool.
#[derive(Default)]
struct Pool {
    slices: BTreeSet<Arc<str>>,
    /// The newest generation.
    generation: i64,
    /// All slices of it are there.
    is_complete: bool,
}

/// See the module's documentation.
#[derive(Default)]
pub struct Devices {
    classes: HashMap<Arc<str>, Arc<DeviceClass>>,
    slices: BTreeMap<Arc<str>, Slice>,
    pools: BTreeMap<PoolKey, Pool>,
    /// Slices of devices that are on one node...
    on_node: HashMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// ... and all others.
    elsewhere: BTreeSet<Arc<str>>,
    claims: HashMap<ObjectName, Arc<ResourceClaim>>,
    /// Devices that claims are about to get: decided, but not stored yet.
    assumed: HashMap<ObjectName, Arc<AllocationResult>>,
    held: Holdings,
    /// Seconds since 1970: devices that are not ready in time are given up.
    now: i64,
    /// Compiled selectors, by their text.
    selectors: Mutex<HashMap<Arc<str>, Result<DeviceSelector, String>>>,
}

impl Devices {
    /// Takes a class in, or out. This and the following say whether anything
    /// has changed.
    pub fn set_class(&mut self, name: &Arc<str>, class: Option<Arc<DeviceClass>>) -> bool {
        match class {
            None => self.classes.remove(name).is_some(),
            Some(class) => self.classes.insert(Arc::clone(name), Arc::clone(&class)) != Some(class),
        }
    }

    /// Takes a slice in, or out.
    pub fn set_slice(&mut self, name: &Arc<str>, slice: Option<Arc<ResourceSlice>>) -> bool {
        if let (Some(known), Some(slice)) = (self.slices.get(name), &slice)
            && known.object.spec == slice.spec
        {
            return false;
        }
        if let Some(gone) = self.slices.remove(name) {
            self.elsewhere.remove(name);
            if let Some(node) = gone.object.spec.node_name.as_deref()
                && let Some(slices) = self.on_node.get_mut(node)
            {
                slices.remove(name);
                if slices.is_empty() {
                    self.on_node.remove(node);
                }
            }
            self.update_pool(pool_of(&gone.object), |pool| {
                pool.slices.remove(name);
            });
        }
        if let Some(slice) = slice {
            let of = match slice.spec.node_name.as_deref() {
                Some(node) => self.on_node.entry(Arc::from(node)).or_default(),
                None => &mut self.elsewhere,
            };
            of.insert(Arc::clone(name));
            let key = pool_of(&slice);
            self.slices.insert(Arc::clone(name), Slice::new(slice));
            self.update_pool(key, |pool| {
                pool.slices.insert(Arc::clone(name));
            });
        }
        true
    }

    fn update_pool(&mut self, key: PoolKey, change: impl FnOnce(&mut Pool)) {
        let pool = self.pools.entry(key.clone()).or_default();
        change(pool);
        if pool.slices.is_empty() {
            self.pools.remove(&key);
            return;
        }
        let described = |name: &Arc<str>| Some(&self.slices.get(name)?.object.spec.pool);
        let newest = pool.slices.iter().filter_map(described).max_by_key(|pool| pool.generation);
        let Some((generation, wanted)) = newest.map(|pool| (pool.generation, pool.resource_slice_count)) else {
            return;
        };
        let there = pool.slices.iter().filter_map(described).filter(|pool| pool.generation == generation).count();
        pool.generation = generation;
        pool.is_complete = i64::try_from(there) == Ok(wanted);
    }

    /// Takes a claim in, or out.
    pub fn set_claim(&mut self, name: &ObjectName, claim: Option<Arc<ResourceClaim>>) -> bool {
        if claim.is_some() && self.claims.get(name) == claim.as_ref() {
            return false;
        }
        self.with_claim(name, |devices| {
            // A claim that is new here may have been made for what is assumed.
            let known = devices.claims.get(name);
            let stays = claim.as_ref().is_some_and(|claim| {
                allocation_of(claim).is_none() && known.is_none_or(|known| known.metadata.uid == claim.metadata.uid)
            });
            if !stays {
                devices.assumed.remove(name);
            }
            match claim {
                Some(claim) => devices.claims.insert(name.clone(), claim),
                None => devices.claims.remove(name),
            };
        });
        true
    }

    /// Counts devices as taken although the store does not say so yet.
    pub fn assume(&mut self, name: &ObjectName, allocation: Arc<AllocationResult>) {
        self.with_claim(name, |devices| {
            devices.assumed.insert(name.clone(), allocation);
        });
    }

    /// Takes an assumption back.
    pub fn forget(&mut self, name: &ObjectName) {
        self.with_claim(name, |devices| {
            devices.assumed.remove(name);
        });
    }

    /// Changes a claim, and counts its devices anew.
    fn with_claim(&mut self, name: &ObjectName, change: impl FnOnce(&mut Self)) {
        if let Some(allocation) = self.allocation(name) {
            self.held.remove(&allocation);
        }
        change(self);
        if let Some(allocation) = self.allocation(name) {
            self.held.add(&allocation);
        }
    }

    /// A claim.
    pub fn claim(&self, name: &ObjectName) -> Option<&Arc<ResourceClaim>> {
        self.claims.get(name)
    }

    /// The devices that a claim has, or is about to get.
    pub fn allocation(&self, name: &ObjectName) -> Option<Arc<AllocationResult>> {
        let stored = self.claims.get(name).and_then(|claim| allocation_of(claim));
        stored.map(|allocation| Arc::new(allocation.clone())).or_else(|| self.assumed.get(name).cloned())
    }

    /// What a class says.
    pub fn class(&self, name: &str) -> Option<&DeviceClassSpec> {
        self.classes.get(name).map(|class| &class.spec)
    }

    /// The class of the devices that stand for an extended resource. While one
    /// class takes over from another the newer one counts.
    pub fn class_for(&self, resource: &str) -> Option<&Arc<str>> {
        if let Some(name) = resource.strip_prefix(OF_CLASS) {
            return self.classes.get_key_value(name).map(|(name, _)| name);
        }
        let classes = self.classes.iter().map(|(name, class)| (name, &**class));
        let named = classes.filter(|(_, class)| class.spec.extended_resource_name.as_deref() == Some(resource));
        let created = |class: &DeviceClass| class.metadata.creation_timestamp.as_ref().map(|time| time.0);
        named.max_by_key(|(name, class)| (created(class), Reverse(*name))).map(|(name, _)| name)
    }

    /// What claims have of devices, or are about to get.
    pub fn held(&self) -> &Holdings {
        &self.held
    }

    /// The time, in seconds since 1970.
    pub fn now(&self) -> i64 {
        self.now
    }

    /// Time goes on.
    pub fn set_time(&mut self, now: i64) {
        self.now = now;
    }

    fn is_current(&self, slice: &Slice) -> bool {
        let pool = self.pools.get(&pool_of(&slice.object));
        pool.is_some_and(|pool| pool.is_complete && pool.generation == slice.object.spec.pool.generation)
    }

    /// The devices that a node can use, taken or not, those that are ready at
    /// once first. Pools that are being changed are left out.
    pub fn reachable(&self, node: &NodeInfo) -> Vec<&Arc<Device>> {
        let names = self.on_node.get(&node.name).into_iter().flatten().chain(&self.elsewhere);
        let current = names.filter_map(|name| self.slices.get(name)).filter(|slice| self.is_current(slice));
        let devices = current.flat_map(|slice| &slice.devices).filter(|device| device.reach.includes(node));
        let (late, mut ready): (Vec<_>, Vec<_>) = devices.partition(|device| device.has_conditions());
        ready.extend(late);
        ready
    }

    /// What is left of the counters of a pool when claims have what they have,
    /// and what is given away beside that.
    pub fn counters(&self, pool: &PoolKey, given: &Holdings) -> BTreeMap<Counter, Quantity> {
        let names = self.pools.get(pool).into_iter().flat_map(|pool| &pool.slices);
        let slices: Vec<&Slice> =
            names.filter_map(|name| self.slices.get(name)).filter(|slice| self.is_current(slice)).collect();
        let sets = slices.iter().flat_map(|slice| slice.object.spec.shared_counters.iter().flatten());
        let counters = sets.flat_map(|set| {
            set.counters.iter().map(move |(name, counter)| ((set.name.clone(), name.clone()), amount(&counter.value)))
        });
        let mut left: BTreeMap<Counter, Quantity> = counters.collect();
        let devices = slices.iter().flat_map(|slice| &slice.devices);
        for device in devices.filter(|device| self.held.has(&device.id) || given.has(&device.id)) {
            for (counter, drawn) in device.draws() {
                if let Some(left) = left.get_mut(&counter) {
                    *left = left.minus(drawn);
                }
            }
        }
        left
    }

    /// Whether a selector admits a device.
    ///
    /// # Errors
    /// What is wrong with the selector.
    pub fn selects(&self, selector: &Arc<str>, device: &Device) -> Result<bool, String> {
        if let Some(verdict) = device.verdicts.lock().get(selector) {
            return verdict.clone();
        }
        let mut selectors = self.selectors.lock();
        if selectors.len() >= MAX_SELECTORS {
            selectors.clear();
        }
        let compiled = selectors.entry(Arc::clone(selector)).or_insert_with(|| DeviceSelector::compile(selector));
        let verdict = match compiled {
            Ok(compiled) => compiled.admits(&device.id.driver, &device.spec),
            Err(error) => Err(error.clone()),
        };
        let mut verdicts = device.verdicts.lock();
        if verdicts.len() >= MAX_VERDICTS {
            verdicts.clear();
        }
        verdicts.insert(Arc::clone(selector), verdict.clone());
        verdict
    }
}
