//! What the scheduler knows about the cluster, kept up to date change by
//! change: nodes with the sums of what runs there, and Pods counted by what
//! filters ask about (label sets, owners, affinity terms), so that a pass never
//! walks over all Pods.

mod changes;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use barque_runtime::{Alike, ObjectName};
pub use changes::{Effect, PodChange};

use crate::affinity::{Namespaces, Terms};
use crate::budget::Budget;
use crate::defaults::Selecting;
use crate::devices::Devices;
use crate::gang::{Group, Members};
use crate::group::Kept;
use crate::node::{NodeInfo, Usage};
use crate::pod::{PodInfo, Shape};
use crate::profile::{Profile, Profiles};
use crate::selector::Labels;
use crate::storage::Storage;
use crate::topology::{Topologies, Topology};

/// A node's place in the state; stable while the node or its Pods exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Slot(pub u32);

/// Pods that no selector can tell apart.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Population {
    /// Their namespace.
    pub namespace: Arc<str>,
    /// Their labels.
    pub labels: Arc<Labels>,
}

/// Pods of a population on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Head {
    /// All of them.
    pub all: u32,
    /// Those marked for deletion.
    pub terminating: u32,
}

struct NodeSlot {
    name: Arc<str>,
    node: Option<Arc<NodeInfo>>,
    usage: Usage,
    pods: HashMap<ObjectName, Arc<PodInfo>>,
}

struct Entry {
    info: Arc<PodInfo>,
    /// Where it is counted.
    at: Option<Slot>,
    /// Counted on a plan's word, before the store has said so.
    assumed: bool,
}

/// See the module's documentation.
#[derive(Default)]
pub struct ClusterState {
    slots: Vec<Option<NodeSlot>>,
    by_name: HashMap<Arc<str>, Slot>,
    free: Vec<Slot>,
    node_count: usize,
    pods: HashMap<ObjectName, Entry>,
    populations: HashMap<Population, HashMap<Slot, Head>>,
    owners: HashMap<Arc<str>, HashMap<Slot, u32>>,
    terms: HashMap<Arc<Terms>, HashMap<Slot, u32>>,
    namespaces: Namespaces,
    shapes: HashSet<Arc<Shape>>,
    prune_shapes_at: usize,
    alike: Alike<PodInfo>,
    profiles: Arc<Profiles>,
    /// Pods without a node for which room is kept on one.
    nominated: BTreeMap<ObjectName, Arc<PodInfo>>,
    budgets: BTreeMap<ObjectName, Budget>,
    groups: HashMap<ObjectName, Group>,
    members: HashMap<ObjectName, Members>,
    storage: Storage,
    devices: Devices,
    selecting: Selecting,
    /// Pods by owner that ask to survive the loss of a zone.
    kin: HashMap<Arc<str>, u32>,
    /// Placed Pods by what they use.
    users: HashMap<Used, HashMap<Slot, u32>>,
    /// Nodes that have an image.
    images: HashMap<Arc<str>, u32>,
    topologies: Topologies,
    /// See [`Self::largest`].
    largest: OnceLock<(i64, i64)>,
    kept: Kept,
}

impl ClusterState {
    /// Resources whose changes matter.
    pub const RESOURCES: [&'static str; 19] = [
        "namespaces",
        "csidrivers.storage.k8s.io",
        "csistoragecapacities.storage.k8s.io",
        "storageclasses.storage.k8s.io",
        "persistentvolumes",
        "persistentvolumeclaims",
        "csinodes.storage.k8s.io",
        "volumeattachments.storage.k8s.io",
        "poddisruptionbudgets.policy",
        "deviceclasses.resource.k8s.io",
        "resourceslices.resource.k8s.io",
        "resourceclaims.resource.k8s.io",
        "podgroups.scheduling.k8s.io",
        "services",
        "replicationcontrollers",
        "replicasets.apps",
        "statefulsets.apps",
        "nodes",
        "pods",
    ];

    /// An empty state for these profiles.
    #[must_use]
    pub fn new(profiles: Arc<Profiles>) -> Self {
        Self { profiles, ..Self::default() }
    }

    /// A Pod that waits for a node.
    #[must_use]
    pub fn pending(&self, name: &ObjectName) -> Option<&Arc<PodInfo>> {
        self.pods.get(name).filter(|entry| entry.at.is_none() && entry.info.is_pending()).map(|entry| &entry.info)
    }

    /// Number of nodes.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.node_count
    }

    /// All nodes.
    pub fn nodes(&self) -> impl Iterator<Item = (Slot, &Arc<NodeInfo>)> {
        self.slots
            .iter()
            .enumerate()
            .filter_map(|(at, place)| Some((Slot(u32::try_from(at).ok()?), place.as_ref()?.node.as_ref()?)))
    }

    /// The most thousandths of processors, and the most memory, that any node has.
    #[must_use]
    pub fn largest(&self) -> (i64, i64) {
        *self.largest.get_or_init(|| {
            self.nodes().fold((0, 0), |(cpu, memory), (_, node)| {
                (node.allocatable.milli_cpu.max(cpu), node.allocatable.memory.max(memory))
            })
        })
    }

    /// Every slot is below this number.
    #[must_use]
    pub fn slot_count(&self) -> usize {
        self.slots.len()
    }

    /// The domains of a label of nodes.
    #[must_use]
    pub fn topology(&self, key: &str) -> Arc<Topology> {
        self.topologies.get(key, self.nodes())
    }

    /// What earlier plans have worked out.
    pub(crate) fn kept(&self) -> &Kept {
        &self.kept
    }

    /// A node, unless only Pods remain of it.
    #[must_use]
    pub fn node(&self, slot: Slot) -> Option<&NodeInfo> {
        self.slots.get(slot.0 as usize)?.as_ref()?.node.as_deref()
    }

    /// What runs on a node.
    #[must_use]
    pub fn usage(&self, slot: Slot) -> Option<&Usage> {
        Some(&self.slots.get(slot.0 as usize)?.as_ref()?.usage)
    }

    /// What runs on a node of this name.
    #[must_use]
    pub fn usage_of(&self, node: &str) -> Option<&Usage> {
        self.usage(*self.by_name.get(node)?)
    }

    /// Placed Pods by label set and node.
    pub fn populations(&self) -> impl Iterator<Item = (&Population, &HashMap<Slot, Head>)> {
        self.populations.iter()
    }

    /// Placed Pods by affinity terms and node.
    pub fn terms(&self) -> impl Iterator<Item = (&Arc<Terms>, &HashMap<Slot, u32>)> {
        self.terms.iter()
    }

    /// Placed Pods of an owner (by its uid) by node.
    #[must_use]
    pub fn siblings(&self, owner: &Arc<str>) -> Option<&HashMap<Slot, u32>> {
        self.owners.get(owner)
    }

    /// The profile of a Pod.
    #[must_use]
    pub fn profile(&self, pod: &PodInfo) -> &Arc<Profile> {
        self.profiles.get(pod.profile)
    }

    /// All profiles.
    #[must_use]
    pub fn profiles(&self) -> &Arc<Profiles> {
        &self.profiles
    }

    /// The Pods that are placed on a node.
    pub fn pods_on(&self, slot: Slot) -> impl Iterator<Item = &Arc<PodInfo>> {
        self.slots.get(slot.0 as usize).and_then(Option::as_ref).into_iter().flat_map(|place| place.pods.values())
    }

    /// A placed Pod and its node.
    pub fn placed(&self) -> impl Iterator<Item = (&Arc<PodInfo>, Slot)> {
        self.pods.values().filter_map(|entry| Some((&entry.info, entry.at?)))
    }

    /// Where a Pod is placed.
    #[must_use]
    pub fn slot_of_pod(&self, name: &ObjectName) -> Option<Slot> {
        self.pods.get(name)?.at
    }

    /// Pods that wait for a node, most important first.
    #[must_use]
    pub fn queue(&self) -> Vec<Arc<PodInfo>> {
        let mut queue: Vec<_> =
            self.pods.values().filter(|e| e.at.is_none() && e.info.is_pending()).map(|e| Arc::clone(&e.info)).collect();
        queue.sort_by(|a, b| (b.priority, a.created, &a.name).cmp(&(a.priority, b.created, &b.name)));
        queue
    }

    /// The place of a node.
    #[must_use]
    pub fn slot(&self, node: &str) -> Option<Slot> {
        self.by_name.get(node).copied().filter(|slot| self.node(*slot).is_some())
    }

    /// Pods without a node for which room is kept on one.
    pub fn nominated(&self) -> impl Iterator<Item = &Arc<PodInfo>> {
        self.nominated.values()
    }

    /// All disruption budgets.
    pub fn budgets(&self) -> impl Iterator<Item = (&ObjectName, &Budget)> {
        self.budgets.iter()
    }

    /// Claims, volumes and classes.
    #[must_use]
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// The same, to be changed.
    pub fn storage_mut(&mut self) -> &mut Storage {
        &mut self.storage
    }

    /// Devices and claims for them.
    #[must_use]
    pub fn devices(&self) -> &Devices {
        &self.devices
    }

    /// The same, to be changed.
    pub fn devices_mut(&mut self) -> &mut Devices {
        &mut self.devices
    }

    /// Services and workloads that select Pods.
    #[must_use]
    pub fn selecting(&self) -> &Selecting {
        &self.selecting
    }

    /// The same, to be changed.
    pub fn selecting_mut(&mut self) -> &mut Selecting {
        &mut self.selecting
    }

    /// How many Pods of an owner there are, placed or not, if they ask to
    /// survive the loss of a zone.
    #[must_use]
    pub fn kin(&self, owner: &Arc<str>) -> u32 {
        self.kin.get(owner).copied().unwrap_or(0)
    }

    /// How many placed Pods use something, for each node that has any.
    pub(crate) fn users_by_node(&self, used: &Used) -> impl Iterator<Item = (Slot, u32)> {
        self.users.get(used).into_iter().flatten().map(|(slot, count)| (*slot, *count))
    }

    /// How many nodes have an image.
    #[must_use]
    pub fn nodes_with(&self, image: &Arc<str>) -> u32 {
        self.images.get(image).copied().unwrap_or(0)
    }

    /// The group that a Pod belongs to: its name, what is known of it, and who
    /// its members are.
    #[must_use]
    pub fn group_of(&self, pod: &PodInfo) -> Option<(ObjectName, Option<&Group>, Option<&Members>)> {
        let name = group_name(pod)?;
        let (group, members) = (self.groups.get(&name), self.members.get(&name));
        Some((name, group, members))
    }

    /// Whether the store has enough of a gang's Pods on nodes. Those of other schedulers do not count.
    pub(crate) fn is_gang_bound(&self, name: &ObjectName) -> bool {
        let (Some(group), Some(members)) = (self.groups.get(name), self.members.get(name)) else { return false };
        let placed = members.placed.iter().filter_map(|pod| self.pods.get(pod));
        group.is_gang() && placed.filter(|pod| pod.info.ours && !pod.assumed).count() >= group.min_count.max(1)
    }

    /// The pending Pods of a group.
    pub(crate) fn waiting_members(&self, name: &ObjectName) -> impl Iterator<Item = &ObjectName> {
        self.members.get(name).into_iter().flat_map(|members| &members.waiting)
    }

    /// Counts a Pod among its owner's and its group's. True if it has a group.
    fn enlist(&mut self, pod: &PodInfo, placed: bool) -> bool {
        if let Some(owner) = kin_of(pod) {
            *self.kin.entry(Arc::clone(owner)).or_insert(0) += 1;
        }
        let Some(name) = group_name(pod).filter(|_| !pod.terminal && !pod.terminating) else { return false };
        let members = self.members.entry(name).or_default();
        if placed {
            members.placed.insert(pod.name.clone());
        } else if pod.is_pending() {
            members.waiting.insert(pod.name.clone());
        }
        true
    }

    fn discharge(&mut self, pod: &PodInfo) {
        if let Some(owner) = kin_of(pod)
            && let Some(count) = self.kin.get_mut(owner)
        {
            *count -= 1;
            if *count == 0 {
                self.kin.remove(owner);
            }
        }
        let Some(name) = group_name(pod) else { return };
        if let Some(members) = self.members.get_mut(&name) {
            members.placed.remove(&pod.name);
            members.waiting.remove(&pod.name);
            if members.placed.is_empty() && members.waiting.is_empty() {
                self.members.remove(&name);
            }
        }
    }

    /// Labels of all namespaces.
    #[must_use]
    pub fn namespaces(&self) -> &Namespaces {
        &self.namespaces
    }

    fn slot_of(&mut self, name: &Arc<str>) -> Slot {
        if let Some(slot) = self.by_name.get(name) {
            return *slot;
        }
        let place = NodeSlot { name: Arc::clone(name), node: None, usage: Usage::default(), pods: HashMap::new() };
        let slot = if let Some(slot) = self.free.pop() {
            self.slots[slot.0 as usize] = Some(place);
            slot
        } else {
            self.slots.push(Some(place));
            Slot(u32::try_from(self.slots.len() - 1).expect("far fewer than 2^32 nodes"))
        };
        self.by_name.insert(Arc::clone(name), slot);
        slot
    }

    /// Gives a slot back when neither its node nor Pods remain.
    fn release(&mut self, slot: Slot) {
        let place = &mut self.slots[slot.0 as usize];
        if place.as_ref().is_some_and(|p| p.node.is_none() && p.usage.pods == 0)
            && let Some(gone) = place.take()
        {
            self.by_name.remove(&gone.name);
            self.free.push(slot);
        }
    }

    fn count(&mut self, pod: &Arc<PodInfo>, slot: Slot) {
        self.kept.note(pod, slot, 1);
        if let Some(place) = &mut self.slots[slot.0 as usize] {
            place.usage.add(pod);
            place.pods.insert(pod.name.clone(), Arc::clone(pod));
        }
        for used in Used::by(pod) {
            *self.users.entry(used).or_default().entry(slot).or_insert(0) += 1;
        }
        let population = Population { namespace: Arc::clone(&pod.name.namespace), labels: Arc::clone(&pod.labels) };
        let head = self.populations.entry(population).or_default().entry(slot).or_default();
        head.all += 1;
        head.terminating += u32::from(pod.terminating);
        if let Some(owner) = pod.owner.as_ref().filter(|_| !pod.terminating) {
            *self.owners.entry(Arc::clone(owner)).or_default().entry(slot).or_insert(0) += 1;
        }
        if let Some(terms) = &pod.shape.terms {
            *self.terms.entry(Arc::clone(terms)).or_default().entry(slot).or_insert(0) += 1;
        }
    }

    fn uncount(&mut self, pod: &Arc<PodInfo>, slot: Slot) {
        self.kept.note(pod, slot, -1);
        if let Some(place) = &mut self.slots[slot.0 as usize] {
            place.usage.remove(pod);
            place.pods.remove(&pod.name);
        }
        for used in Used::by(pod) {
            decrement(&mut self.users, &used, slot);
        }
        let population = Population { namespace: Arc::clone(&pod.name.namespace), labels: Arc::clone(&pod.labels) };
        if let Some(heads) = self.populations.get_mut(&population) {
            if let Some(head) = heads.get_mut(&slot) {
                head.all -= 1;
                head.terminating -= u32::from(pod.terminating);
                if head.all == 0 {
                    heads.remove(&slot);
                }
            }
            if heads.is_empty() {
                self.populations.remove(&population);
            }
        }
        if let Some(owner) = pod.owner.as_ref().filter(|_| !pod.terminating) {
            decrement(&mut self.owners, owner, slot);
        }
        if let Some(terms) = &pod.shape.terms {
            decrement(&mut self.terms, terms, slot);
        }
    }

    /// One instance of equal shapes.
    fn intern(&mut self, shape: Arc<Shape>) -> Arc<Shape> {
        if let Some(known) = self.shapes.get(&shape) {
            return Arc::clone(known);
        }
        if self.shapes.len() >= self.prune_shapes_at {
            self.shapes.retain(|shape| Arc::strong_count(shape) > 1);
            self.prune_shapes_at = (self.shapes.len() * 2).max(1024);
        }
        self.shapes.insert(Arc::clone(&shape));
        shape
    }
}

fn kin_of(pod: &PodInfo) -> Option<&Arc<str>> {
    pod.owner.as_ref().filter(|_| pod.shape.survivors > 0 && !pod.terminal && !pod.terminating)
}

fn group_name(pod: &PodInfo) -> Option<ObjectName> {
    Some(ObjectName::new(Arc::clone(&pod.name.namespace), Arc::clone(pod.group.as_ref()?)))
}

/// The claims that a Pod mounts.
pub fn claims_of(pod: &PodInfo) -> impl Iterator<Item = ObjectName> {
    let claims = pod.shape.claims.iter();
    claims.map(|claim| ObjectName::new(Arc::clone(&pod.name.namespace), Arc::clone(&claim.name)))
}

/// Something whose users are counted, because not all Pods may share it.
#[derive(PartialEq, Eq, Hash)]
pub(crate) enum Used {
    Claim(ObjectName),
    /// A value of `barque.dev/unique` in a namespace.
    Unique(ObjectName),
}

impl Used {
    pub fn by(pod: &PodInfo) -> impl Iterator<Item = Self> {
        claims_of(pod).map(Self::Claim).chain(pod.shape.unique.clone().map(Self::Unique))
    }
}

fn decrement<K: Eq + std::hash::Hash>(map: &mut HashMap<K, HashMap<Slot, u32>>, key: &K, slot: Slot) {
    let Some(counts) = map.get_mut(key) else { return };
    if let Some(count) = counts.get_mut(&slot) {
        *count -= 1;
        if *count == 0 {
            counts.remove(&slot);
        }
    }
    if counts.is_empty() {
        map.remove(key);
    }
}
