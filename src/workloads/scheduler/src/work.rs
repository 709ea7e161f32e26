//! The state as it will be with the plan so far.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use barque_runtime::ObjectName;

use crate::node::{NodeInfo, Usage};
use crate::pod::PodInfo;
use crate::state::{ClusterState, Slot};
use crate::storage::Taken;

/// See the module's documentation.
pub struct Work<'a> {
    /// The state before the plan.
    pub state: &'a ClusterState,
    /// The nodes that the plan has changed...
    changed: Vec<Changed>,
    /// ... and their numbers there by slot, counted from 1: a plan for few Pods
    /// pays for all other nodes with nothing but zeros.
    numbers: Vec<u32>,
    /// The changes, in order.
    pub touched: Vec<Slot>,
    /// Pods that the plan has placed, in order.
    pub placed: Vec<(Arc<PodInfo>, Slot)>,
    /// Those of them that mount volumes.
    mounting: HashMap<Slot, Vec<Arc<PodInfo>>>,
    /// Pods for which room is kept.
    reserved: HashMap<Slot, Vec<Arc<PodInfo>>>,
    /// Nodes that have more room than groups remember.
    pub risen: Vec<Slot>,
    /// Pods that the plan pushes out.
    pub leaving: HashSet<ObjectName>,
    /// Volumes and claims that the plan has used.
    pub taken: Taken,
    /// What the plan has spent of disruption budgets.
    pub spent: HashMap<ObjectName, i64>,
    /// Only nodes on which this label has this value are looked at.
    pub within: Option<(String, String)>,
}

/// A node that the plan has changed.
struct Changed {
    /// What it is used for now.
    usage: Usage,
    /// How often it has been changed.
    version: u32,
}

/// Where a trial began.
pub struct Checkpoint {
    placed: usize,
    reserved: HashMap<Slot, Vec<Arc<PodInfo>>>,
    leaving: HashSet<ObjectName>,
    taken: Taken,
    spent: HashMap<ObjectName, i64>,
}

fn mounts(pod: &PodInfo) -> bool {
    pod.shape.uses_storage()
}

impl<'a> Work<'a> {
    /// Nothing is planned yet.
    pub fn new(state: &'a ClusterState) -> Self {
        let mut reserved: HashMap<Slot, Vec<Arc<PodInfo>>> = HashMap::new();
        for pod in state.nominated() {
            if let Some(slot) = pod.nominated.as_deref().and_then(|node| state.slot(node)) {
                reserved.entry(slot).or_default().push(Arc::clone(pod));
            }
        }
        Self {
            state,
            changed: Vec::new(),
            numbers: vec![0; state.slot_count()],
            touched: Vec::new(),
            placed: Vec::new(),
            mounting: HashMap::new(),
            reserved,
            risen: Vec::new(),
            leaving: HashSet::new(),
            taken: Taken::default(),
            spent: HashMap::new(),
            within: None,
        }
    }

    /// What a node is used for, as a Pod of this priority sees it: with the
    /// Pods for which room is kept, unless they matter less.
    pub fn usage(&self, slot: Slot, priority: i32) -> Option<Cow<'_, Usage>> {
        let usage = match self.changed(slot) {
            Some(changed) => &changed.usage,
            None => self.state.usage(slot)?,
        };
        if self.reserved.is_empty() {
            return Some(Cow::Borrowed(usage));
        }
        let mut usage = Cow::Borrowed(usage);
        for pod in self.expected_on(slot, priority) {
            usage.to_mut().add(pod);
        }
        Some(usage)
    }

    /// A node that may be looked at.
    pub fn is_within(&self, node: &NodeInfo) -> bool {
        self.within.as_ref().is_none_or(|(key, value)| node.labels.get(key) == Some(value))
    }

    /// Number of changes of a node.
    pub fn version(&self, slot: Slot) -> u32 {
        self.changed(slot).map_or(0, |changed| changed.version)
    }

    /// Nodes that are, or have been, other than the state says; some more than once.
    pub fn altered(&self) -> impl Iterator<Item = Slot> {
        self.touched.iter().chain(self.reserved.keys()).copied()
    }

    fn changed(&self, slot: Slot) -> Option<&Changed> {
        let number = *self.numbers.get(slot.0 as usize)?;
        self.changed.get(number.checked_sub(1)? as usize)
    }

    /// Notes a change of a node, and gives what the node is used for.
    fn touch(&mut self, slot: Slot) -> &mut Usage {
        self.touched.push(slot);
        let number = &mut self.numbers[slot.0 as usize];
        if *number == 0 {
            self.changed.push(Changed { usage: self.state.usage(slot).cloned().unwrap_or_default(), version: 0 });
            *number = u32::try_from(self.changed.len()).expect("far fewer than 2^32 nodes");
        }
        let changed = &mut self.changed[*number as usize - 1];
        changed.version += 1;
        &mut changed.usage
    }

    /// A Pod is placed.
    pub fn take(&mut self, pod: &Arc<PodInfo>, slot: Slot) {
        self.touch(slot).add(pod);
        self.placed.push((Arc::clone(pod), slot));
        if mounts(pod) {
            self.mounting.entry(slot).or_default().push(Arc::clone(pod));
        }
    }

    /// The Pods on a node that mount volumes, as a Pod of this priority sees
    /// them: those that run there, without those that the plan pushes out,
    /// those of the plan, and those for which room is kept.
    pub fn mounting_on(&self, slot: Slot, priority: i32) -> impl Iterator<Item = &Arc<PodInfo>> {
        let running = self.state.pods_on(slot).filter(|pod| mounts(pod) && !self.leaving.contains(&pod.name));
        let kept = self.expected_on(slot, priority).filter(|pod| mounts(pod));
        running.chain(self.mounting.get(&slot).into_iter().flatten()).chain(kept)
    }

    /// Pods for which room is kept on a node, as a Pod of this priority sees
    /// them.
    pub fn expected_on(&self, slot: Slot, priority: i32) -> impl Iterator<Item = &Arc<PodInfo>> + Clone {
        self.reserved.get(&slot).into_iter().flatten().filter(move |pod| pod.priority >= priority)
    }

    /// Keeps room for a Pod.
    pub fn reserve(&mut self, pod: &Arc<PodInfo>, slot: Slot) {
        self.reserved.entry(slot).or_default().push(Arc::clone(pod));
        self.touch(slot);
    }

    /// Gives back the room that is kept for a Pod, and says where it was.
    pub fn release(&mut self, pod: &PodInfo) -> Option<Slot> {
        let slot = self.state.slot(pod.nominated.as_deref()?)?;
        let kept = self.reserved.get_mut(&slot)?;
        let at = kept.iter().position(|other| other.name == pod.name)?;
        kept.swap_remove(at);
        if kept.is_empty() {
            self.reserved.remove(&slot);
        }
        self.touch(slot);
        self.risen.push(slot);
        Some(slot)
    }

    /// Gives back the room that is kept on a node for Pods that matter less
    /// than `priority`, and says whose it was.
    pub fn displace(&mut self, slot: Slot, priority: i32) -> Vec<Arc<PodInfo>> {
        let Some(kept) = self.reserved.get_mut(&slot) else { return Vec::new() };
        let (less, rest): (Vec<_>, Vec<_>) = kept.drain(..).partition(|pod| pod.priority < priority);
        if rest.is_empty() {
            self.reserved.remove(&slot);
        } else {
            *kept = rest;
        }
        if !less.is_empty() {
            self.touch(slot);
            self.risen.push(slot);
        }
        less
    }

    /// Begins a trial.
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            placed: self.placed.len(),
            reserved: self.reserved.clone(),
            leaving: self.leaving.clone(),
            taken: self.taken.clone(),
            spent: self.spent.clone(),
        }
    }

    /// Undoes everything since a checkpoint.
    pub fn undo(&mut self, checkpoint: Checkpoint) {
        for (pod, slot) in self.placed.split_off(checkpoint.placed) {
            self.touch(slot).remove(&pod);
            if let Some(mounting) = self.mounting.get_mut(&slot) {
                mounting.retain(|other| other.name != pod.name);
            }
            self.risen.push(slot);
        }
        let slots: HashSet<Slot> = self.reserved.keys().chain(checkpoint.reserved.keys()).copied().collect();
        for slot in slots {
            let names = |reserved: &HashMap<Slot, Vec<Arc<PodInfo>>>| -> Vec<ObjectName> {
                reserved.get(&slot).into_iter().flatten().map(|pod| pod.name.clone()).collect()
            };
            if names(&self.reserved) != names(&checkpoint.reserved) {
                self.touch(slot);
                self.risen.push(slot);
            }
        }
        self.reserved = checkpoint.reserved;
        self.leaving = checkpoint.leaving;
        self.taken = checkpoint.taken;
        self.spent = checkpoint.spent;
    }

    /// Changes whenever the answer to "is there a place for this Pod" may.
    pub fn stamp(&self) -> (usize, usize, usize) {
        (self.placed.len(), self.risen.len(), self.leaving.len())
    }
}
