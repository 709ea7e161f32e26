//! Taking in what changes, and what is planned before the store says so.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use barque_api::k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use barque_api::k8s_openapi::api::core::v1::{Node, ReplicationController, Service};
use barque_api::k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim, ResourceSlice};
use barque_api::k8s_openapi::api::storage::v1::{CSIDriver, CSINode};
use barque_api::typed::Decode;
use barque_runtime::panics::guard;
use barque_runtime::{Event, EventKind, ObjectName, Record, Snapshot};
use tracing::warn;

use super::{ClusterState, Entry};
use crate::budget::Budget;
use crate::defaults::Workload;
use crate::failure::Causes;
use crate::gang::Group;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::profile::Profiles;
use crate::selector::Labels;
use crate::storage::{Attachment, Capacity, Claim, Class, Volume};

/// What a change means for the queue.
#[derive(Debug, Clone, Default)]
pub struct Effect {
    /// Changes of this kind happened: waiting Pods may fit now.
    pub woken: Option<Causes>,
    /// The Pod that changed.
    pub pod: Option<PodChange>,
}

impl Effect {
    fn if_changed(changed: bool, causes: Causes) -> Self {
        Self { woken: changed.then_some(causes), pod: None }
    }
}

fn labels(record: &Record) -> Labels {
    let labels = record.object().labels().into_iter().flatten();
    labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

/// The object of a change, unless it is gone or cannot be decoded.
fn decoded<T: Decode>(event: &Event) -> Option<Arc<T>> {
    if event.kind == EventKind::Deleted {
        return None;
    }
    let typed = event.record.typed::<T>();
    typed
        .inspect_err(|error| warn!(object = %event.record.key(), %error, "ignoring an object that cannot be decoded"))
        .ok()
}

/// What matters of the object of a change, unless it is gone or cannot be read.
fn read<T: Decode, I>(event: &Event, of: fn(&T) -> I) -> Option<I> {
    guard("scheduler", event.record.key(), || decoded::<T>(event).map(|object| of(&object))).flatten()
}

/// What became of a Pod, for the queue.
#[derive(Debug, Clone)]
pub enum PodChange {
    /// It waits for a node; `changed` if what it asks for is new.
    Pending(Arc<PodInfo>, bool),
    /// It is held by scheduling gates.
    Gated(Arc<PodInfo>),
    /// Nothing to do for it.
    Settled(ObjectName),
}

impl ClusterState {
    /// What a new queue has to know: the Pods that wait, by name.
    #[must_use]
    pub fn waiting(&self) -> Vec<PodChange> {
        let unplaced = self.pods.values().filter(|entry| entry.at.is_none()).map(|entry| &entry.info);
        let mut pods: Vec<_> = unplaced.filter(|pod| pod.is_pending() || pod.is_held()).cloned().collect();
        pods.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        pods.into_iter()
            .map(|pod| if pod.gated { PodChange::Gated(pod) } else { PodChange::Pending(pod, true) })
            .collect()
    }

    /// Reads a whole snapshot. Call it only on demand, so that a healthy cluster does not hold the state twice.
    pub fn of(snapshot: &Snapshot, profiles: &Arc<Profiles>) -> Self {
        let mut state = Self::new(Arc::clone(profiles));
        for record in Self::RESOURCES.into_iter().flat_map(|resource| snapshot.list(resource, None)) {
            state.apply(&Event::new(EventKind::Added, Arc::clone(record), None));
        }
        state
    }

    /// Takes in one change of one of [`Self::RESOURCES`]. Applying a change
    /// again, or an older one of the same object before a newer one, is fine.
    pub fn apply(&mut self, event: &Event) -> Effect {
        let gone = event.kind == EventKind::Deleted;
        let name = &event.record.key().object;
        match &*event.record.key().resource {
            "namespaces" => self.set_namespace(&name.name, (!gone).then(|| labels(&event.record))),
            "nodes" => {
                let mut effect = match read(event, NodeInfo::of) {
                    Some(node) => self.set_node(node),
                    None => self.remove_node(&name.name),
                };
                if self.storage.set_report(&name.name, decoded::<Node>(event).as_deref()) {
                    effect.woken = Some(effect.woken.unwrap_or_default().and(Causes::VOLUMES));
                }
                effect
            }
            "pods" => match self.read_pod(event) {
                Some(pod) => self.set_pod(pod),
                None => self.remove_pod(name),
            },
            "persistentvolumeclaims" => {
                Effect::if_changed(self.storage.set_claim(name, read(event, Claim::of)), Causes::VOLUMES)
            }
            "persistentvolumes" => {
                Effect::if_changed(self.storage.set_volume(&name.name, read(event, Volume::of)), Causes::VOLUMES)
            }
            "storageclasses.storage.k8s.io" => {
                Effect::if_changed(self.storage.set_class(&name.name, read(event, Class::of)), Causes::VOLUMES)
            }
            "csidrivers.storage.k8s.io" => {
                let driver = decoded::<CSIDriver>(event);
                Effect::if_changed(self.storage.set_driver(&name.name, driver.as_deref()), Causes::VOLUMES)
            }
            "csistoragecapacities.storage.k8s.io" => {
                Effect::if_changed(self.storage.set_capacity(name, read(event, Capacity::of)), Causes::VOLUMES)
            }
            "csinodes.storage.k8s.io" => {
                let drivers = decoded::<CSINode>(event);
                Effect::if_changed(self.storage.set_limits(&name.name, drivers.as_deref()), Causes::VOLUMES)
            }
            "volumeattachments.storage.k8s.io" => {
                let attachment = read(event, Attachment::of);
                Effect::if_changed(self.storage.set_attachment(&name.name, attachment), Causes::VOLUMES)
            }
            "deviceclasses.resource.k8s.io" => {
                let class = decoded::<DeviceClass>(event);
                // Its devices may stand for a resource of which there was too little.
                Effect::if_changed(self.devices.set_class(&name.name, class), Causes::DEVICES.and(Causes::ROOM))
            }
            "resourceslices.resource.k8s.io" => {
                let slice = decoded::<ResourceSlice>(event);
                Effect::if_changed(self.devices.set_slice(&name.name, slice), Causes::DEVICES)
            }
            "resourceclaims.resource.k8s.io" => {
                let claim = decoded::<ResourceClaim>(event);
                Effect::if_changed(self.devices.set_claim(name, claim), Causes::DEVICES)
            }
            "poddisruptionbudgets.policy" => {
                match read(event, Budget::of) {
                    Some(budget) => self.budgets.insert(name.clone(), budget),
                    None => self.budgets.remove(name),
                };
                Effect::default()
            }
            "podgroups.scheduling.k8s.io" => self.set_group(name, read(event, Group::of)),
            "services" => {
                let service = decoded::<Service>(event);
                self.selecting.set_service(name, service.as_deref());
                Effect::default()
            }
            "replicationcontrollers" => self.set_workload::<ReplicationController>(event),
            "replicasets.apps" => self.set_workload::<ReplicaSet>(event),
            "statefulsets.apps" => self.set_workload::<StatefulSet>(event),
            _ => Effect::default(),
        }
    }

    /// The Pod of a change, unless it is gone or cannot be read.
    fn read_pod(&mut self, event: &Event) -> Option<PodInfo> {
        if event.kind == EventKind::Deleted {
            return None;
        }
        guard("scheduler", event.record.key(), || PodInfo::read(&event.record, &mut self.alike)).flatten()
    }

    fn set_workload<W: Workload + Decode>(&mut self, event: &Event) -> Effect {
        let workload = decoded::<W>(event);
        self.selecting.set_workload(event.record.uid(), workload.as_deref());
        Effect::default()
    }

    /// Takes a group of Pods in, or out.
    pub fn set_group(&mut self, name: &ObjectName, group: Option<Group>) -> Effect {
        let changed = match group {
            Some(group) => self.groups.insert(name.clone(), group.clone()).as_ref() != Some(&group),
            None => self.groups.remove(name).is_some(),
        };
        Effect::if_changed(changed, Causes::GROUPS)
    }

    /// Takes a disruption budget in.
    pub fn set_budget(&mut self, name: ObjectName, budget: Budget) {
        self.budgets.insert(name, budget);
    }

    /// Takes the labels of a namespace in, or the namespace out.
    pub fn set_namespace(&mut self, name: &Arc<str>, labels: Option<Labels>) -> Effect {
        let changed = match labels {
            Some(labels) => self.namespaces.insert(Arc::clone(name), labels.clone()).as_ref() != Some(&labels),
            None => self.namespaces.remove(name).is_some(),
        };
        if changed {
            // Terms may select namespaces by their labels.
            self.kept.forget(|key| key.labels.is_some());
        }
        Effect::if_changed(changed, Causes::PODS)
    }

    /// Adds or replaces a node.
    pub fn set_node(&mut self, node: NodeInfo) -> Effect {
        let slot = self.slot_of(&Arc::clone(&node.name));
        let place = self.slots[slot.0 as usize].as_mut().expect("slot_of gives a used slot");
        if place.node.as_deref() == Some(&node) {
            return Effect::default();
        }
        for image in node.images.keys() {
            *self.images.entry(Arc::clone(image)).or_insert(0) += 1;
        }
        let node = Arc::new(node);
        match place.node.replace(Arc::clone(&node)) {
            None => {
                self.node_count += 1;
                self.topologies.forget();
            }
            Some(before) => {
                if before.labels != node.labels {
                    self.topologies.forget();
                }
                self.forget_images(&before);
                let same = NodeInfo { images: BTreeMap::new(), ..NodeInfo::clone(&before) }
                    == NodeInfo { images: BTreeMap::new(), ..NodeInfo::clone(&node) };
                // Images make a node better, not possible.
                if same {
                    let differs = |image: &Arc<str>| before.images.get(image) != node.images.get(image);
                    self.kept.forget(|key| key.shape.images.iter().any(differs));
                    return Effect::default();
                }
            }
        }
        self.nodes_changed();
        Effect { woken: Some(Causes::NODES.and(Causes::ROOM).and(Causes::PODS)), pod: None }
    }

    /// Takes a node out.
    pub fn remove_node(&mut self, name: &str) -> Effect {
        let Some(slot) = self.by_name.get(name).copied() else { return Effect::default() };
        let place = self.slots[slot.0 as usize].as_mut().expect("by_name names used slots");
        if let Some(gone) = place.node.take() {
            self.node_count -= 1;
            self.topologies.forget();
            self.forget_images(&gone);
            self.nodes_changed();
        }
        self.release(slot);
        // The least crowded domain may be another one now.
        Effect { woken: Some(Causes::PODS), pod: None }
    }

    /// A node has come, gone, or changed in more than its images.
    fn nodes_changed(&mut self) {
        self.largest = OnceLock::new();
        self.kept.forget(|_| true);
    }

    fn forget_images(&mut self, node: &NodeInfo) {
        for image in node.images.keys() {
            if let Some(count) = self.images.get_mut(image) {
                *count -= 1;
                if *count == 0 {
                    self.images.remove(image);
                }
            }
        }
    }

    /// Replaces a Pod that stays where it is counted, and is counted as before:
    /// most changes of Pods are of that kind. False if it is another change.
    fn replace(&mut self, info: &Arc<PodInfo>) -> bool {
        let Some(entry) = self.pods.get_mut(&info.name) else { return false };
        let known = &entry.info;
        let is_same = known.uid == info.uid
            && Arc::ptr_eq(&known.shape, &info.shape)
            && known.labels == info.labels
            && known.owner == info.owner
            && known.group == info.group
            && known.priority == info.priority
            && known.terminating == info.terminating
            && !info.terminal;
        let node = info.node.as_ref().and_then(|node| self.by_name.get(node));
        let Some(slot) = node.copied().filter(|slot| is_same && entry.at == Some(*slot)) else { return false };
        entry.info = Arc::clone(info);
        entry.assumed = false;
        if let Some(place) = &mut self.slots[slot.0 as usize] {
            place.pods.insert(info.name.clone(), Arc::clone(info));
        }
        true
    }

    /// Adds or replaces a Pod.
    pub fn set_pod(&mut self, mut info: PodInfo) -> Effect {
        info.shape = self.intern(info.shape);
        let profile = self.profiles.position(&info.scheduler);
        info.ours = profile.is_some();
        info.profile = profile.unwrap_or(0);
        let info = Arc::new(info);
        if self.replace(&info) {
            return Effect { woken: None, pod: Some(PodChange::Settled(info.name.clone())) };
        }
        let previous = self.pods.remove(&info.name);
        let same_uid = previous.as_ref().is_some_and(|entry| entry.info.uid == info.uid);
        let mut woken: Option<Causes> = None;
        let mut at = None;
        let mut assumed = false;
        if !info.terminal {
            if let Some(node) = &info.node {
                at = Some(self.slot_of(node));
            } else if let Some(entry) = previous.as_ref().filter(|entry| entry.assumed && same_uid) {
                at = entry.at;
                assumed = true;
            }
        }
        if let Some(entry) = &previous
            && let Some(slot) = entry.at
        {
            self.uncount(&entry.info, slot);
            if at != Some(slot) {
                woken = Some(Causes::ROOM.and(Causes::PODS));
            } else if entry.info.shape != info.shape {
                // Resized in place.
                woken = Some(Causes::ROOM.and(Causes::PODS));
            } else if entry.info.labels != info.labels || entry.info.terminating != info.terminating {
                woken = Some(Causes::PODS);
            }
        } else if at.is_some() {
            woken = Some(Causes::PODS);
        }
        if let Some(slot) = at {
            self.count(&info, slot);
        }
        if let Some(slot) = previous.as_ref().and_then(|entry| entry.at) {
            self.release(slot);
        }
        if let Some(entry) = &previous {
            self.discharge(&entry.info);
        }
        let known = previous.as_ref().is_some_and(|entry| entry.at.is_some() || entry.info.is_pending());
        if self.enlist(&info, at.is_some()) && !known {
            woken = Some(woken.unwrap_or_default().and(Causes::GROUPS));
        }
        let reserved = previous.as_ref().is_some_and(|entry| entry.at.is_none() && entry.info.nominated.is_some());
        if at.is_none() && info.nominated.is_some() && info.is_pending() {
            self.nominated.insert(info.name.clone(), Arc::clone(&info));
        } else if self.nominated.remove(&info.name).is_some() && at.is_none() && reserved {
            woken = Some(woken.unwrap_or_default().and(Causes::ROOM).and(Causes::PODS));
        }
        let pod = if assumed || !info.is_pending() {
            if info.is_held() { PodChange::Gated(Arc::clone(&info)) } else { PodChange::Settled(info.name.clone()) }
        } else {
            let changed = previous.is_none_or(|entry| {
                !same_uid
                    || entry.info.shape != info.shape
                    || entry.info.labels != info.labels
                    || !entry.info.is_pending()
            });
            PodChange::Pending(Arc::clone(&info), changed)
        };
        self.pods.insert(info.name.clone(), Entry { info, at, assumed });
        Effect { woken, pod: Some(pod) }
    }

    /// Takes a Pod out.
    pub fn remove_pod(&mut self, name: &ObjectName) -> Effect {
        let mut woken = None;
        if self.nominated.remove(name).is_some() {
            woken = Some(Causes::ROOM.and(Causes::PODS));
        }
        if let Some(entry) = self.pods.remove(name) {
            self.discharge(&entry.info);
            if let Some(slot) = entry.at {
                self.uncount(&entry.info, slot);
                self.release(slot);
                woken = Some(Causes::ROOM.and(Causes::PODS));
            }
        }
        Effect { woken, pod: Some(PodChange::Settled(name.clone())) }
    }

    /// Counts a pending Pod on a node although the store does not say so yet.
    /// False if the Pod is not pending any more.
    pub fn assume(&mut self, pod: &PodInfo, node: &Arc<str>) -> bool {
        let Some(entry) = self.pods.get(&pod.name) else { return false };
        if entry.info.uid != pod.uid || entry.at.is_some() || !entry.info.is_pending() {
            return false;
        }
        let info = Arc::clone(&entry.info);
        let slot = self.slot_of(node);
        self.count(&info, slot);
        self.nominated.remove(&info.name);
        self.discharge(&info);
        self.enlist(&info, true);
        self.pods.insert(info.name.clone(), Entry { info, at: Some(slot), assumed: true });
        true
    }

    /// Keeps room for a pending Pod on a node although the store does not say
    /// so yet.
    pub fn nominate(&mut self, pod: &PodInfo, node: &Arc<str>) {
        let Some(entry) = self.pods.get_mut(&pod.name) else { return };
        if entry.info.uid != pod.uid || entry.at.is_some() || !entry.info.is_pending() {
            return;
        }
        let info = Arc::new(PodInfo { nominated: Some(Arc::clone(node)), ..PodInfo::clone(&entry.info) });
        entry.info = Arc::clone(&info);
        self.nominated.insert(info.name.clone(), info);
    }

    /// Releases the room that is kept for a Pod. False if there is none.
    pub(crate) fn clear_nomination(&mut self, name: &ObjectName) -> bool {
        let (Some(_), Some(entry)) = (self.nominated.remove(name), self.pods.get_mut(name)) else { return false };
        entry.info = Arc::new(PodInfo { nominated: None, ..PodInfo::clone(&entry.info) });
        true
    }

    /// Takes an assumption back. Gives the Pod if it still waits for a node.
    pub fn forget(&mut self, pod: &PodInfo) -> Option<Arc<PodInfo>> {
        let entry = self.pods.get_mut(&pod.name)?;
        if !entry.assumed || entry.info.uid != pod.uid {
            return None;
        }
        entry.assumed = false;
        let info = Arc::clone(&entry.info);
        if let Some(slot) = entry.at.take() {
            self.uncount(&info, slot);
            self.release(slot);
            self.discharge(&info);
            self.enlist(&info, false);
            if info.nominated.is_some() && info.is_pending() {
                self.nominated.insert(info.name.clone(), Arc::clone(&info));
            }
        }
        info.is_pending().then_some(info)
    }
}
