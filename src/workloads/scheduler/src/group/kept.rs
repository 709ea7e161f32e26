//! Groups outlive their plan, so that Pods which come one by one share work as
//! those do that wait together.
//!
//! A group that is kept counts the Pods of the state and none of a plan, which may
//! never come true. The state notes every Pod that comes to a node or leaves it;
//! when the group is needed again it counts these, and ranks their nodes anew.
//! After any other change that concerns it, and when it is too far behind, it is
//! forgotten. A plan takes its groups out and puts them back at its end: a panic
//! leaves nothing half done.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Group;
use crate::pod::{PodInfo, Shape};
use crate::selector::Labels;
use crate::state::Slot;
use crate::work::Work;

/// Groups that are kept: those that were used last.
const MAX_GROUPS: usize = 32;
/// A group that counts more things by domain is made anew.
const MAX_WIDTH: usize = 32;
/// Changes by which a group may be behind: to follow more is no less work than to
/// begin anew in a large cluster.
const MAX_CHANGES: usize = 8_192;

/// Pods that cannot be told apart: by nodes, or, if their labels matter, at all.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Key {
    /// Uid of their owner.
    pub owner: Option<Arc<str>>,
    /// Their priority.
    pub priority: i32,
    /// Place of their profile.
    pub profile: usize,
    /// What they ask for.
    pub shape: Arc<Shape>,
    /// Their namespace and labels, if these matter.
    pub labels: Option<(Arc<str>, Arc<Labels>)>,
}

impl Key {
    /// Whether the group is kept. Changes of volumes and devices are not followed,
    /// and groups that look at few nodes or none are quickly made.
    fn lasts(&self) -> bool {
        let shape = &self.shape;
        !shape.uses_storage() && !shape.needs_devices() && shape.missing.is_none() && shape.named_nodes().is_none()
    }
}

/// A Pod has come to a node (`by` is 1), or has left it (-1).
pub(super) struct Change {
    pub(super) pod: Arc<PodInfo>,
    pub(super) slot: Slot,
    pub(super) by: i64,
}

struct Resting {
    key: Key,
    group: Group,
    /// The number of the first change that it does not know.
    next: usize,
    /// Nodes that it may have ranked as only its last plan saw them.
    altered: Vec<Slot>,
}

/// See the module's documentation.
#[derive(Default)]
pub struct Kept {
    /// The one that is furthest behind comes first.
    groups: Mutex<VecDeque<Resting>>,
    /// As far back as any group needs them...
    changes: VecDeque<Change>,
    /// ... and the number of the first one.
    first: usize,
}

impl Kept {
    /// A Pod comes to a node (`by` is 1), or leaves it (-1).
    pub fn note(&mut self, pod: &Arc<PodInfo>, slot: Slot, by: i64) {
        let (groups, next) = (self.groups.get_mut(), self.first + self.changes.len());
        while groups.front().is_some_and(|resting| next - resting.next >= MAX_CHANGES) {
            groups.pop_front();
        }
        let needed = groups.front().map_or(next, |resting| resting.next);
        self.changes.drain(..needed - self.first);
        self.first = needed;
        if !groups.is_empty() {
            self.changes.push_back(Change { pod: Arc::clone(pod), slot, by });
        }
    }

    /// Something has changed that the groups which it concerns cannot follow.
    pub fn forget(&mut self, concerns: impl Fn(&Key) -> bool) {
        self.groups.get_mut().retain(|resting| !concerns(&resting.key));
    }

    /// Takes the groups of a plan that is over.
    pub fn keep(&self, work: &Work<'_>, groups: impl Iterator<Item = (Key, Group)>) {
        let next = self.first + self.changes.len();
        let mut altered: Vec<Slot> = work.altered().collect();
        altered.sort_unstable();
        altered.dedup();
        for (key, mut group) in groups.filter(|(key, _)| key.lasts()).take(MAX_GROUPS) {
            match &mut group {
                Group::Simple(group) => group.rewind(work),
                Group::General(group) if group.width() > MAX_WIDTH => continue,
                Group::General(group) => group.rewind(work),
            }
            let resting = Resting { key, group, next, altered: altered.clone() };
            let mut kept = self.groups.lock();
            if kept.len() >= MAX_GROUPS {
                kept.pop_front();
            }
            kept.push_back(resting);
        }
    }

    /// Takes the group of a Pod out, if it is kept, and brings it up to date.
    pub fn recall(&self, work: &Work<'_>, key: &Key, pod: &PodInfo) -> Option<Group> {
        let Resting { mut group, next, altered: mut stale, .. } = {
            let mut kept = self.groups.lock();
            let at = kept.iter().rposition(|resting| resting.key == *key)?;
            kept.remove(at)?
        };
        let changes = self.changes.range(next - self.first..);
        stale.extend(changes.clone().map(|change| change.slot).chain(work.altered()));
        stale.sort_unstable();
        stale.dedup();
        match &mut group {
            Group::Simple(group) => group.resume(work, pod, changes, &stale),
            Group::General(group) => group.resume(work, pod, changes, &stale),
        }
        Some(group)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{cluster, node, pod, queue, requests};
    use crate::plan::{PlanOptions, plan};
    use crate::state::ClusterState;

    /// Where a Pod of this size would go.
    fn place(state: &ClusterState, milli_cpu: u64) -> String {
        let pods = queue([pod("p", requests(milli_cpu, 1))]);
        plan(state, &pods, &PlanOptions::default()).binds[0].node.to_string()
    }

    /// How many groups and changes are kept.
    fn kept(state: &ClusterState) -> (usize, usize) {
        (state.kept().groups.lock().len(), state.kept().changes.len())
    }

    fn two_nodes() -> ClusterState {
        cluster([node("a", json!({})), node("b", json!({}))], [])
    }

    #[test]
    fn the_next_plan_goes_on_with_the_same_group() {
        let mut state = two_nodes();
        assert_eq!([place(&state, 100), place(&state, 100)], ["a", "a"], "the first plan has not come true");
        state.set_pod(pod("other", json!({"nodeName": "a"})));
        assert_eq!(place(&state, 100), "b");
        assert_eq!(kept(&state), (1, 1), "no second group was made");
        state.set_node(node("a", json!({"status": {"images": [{"names": ["other"], "sizeBytes": 1}]}})));
        assert_eq!(kept(&state).0, 1, "it is not their image");
        state.set_node(node("b", json!({"spec": {"unschedulable": true}})));
        assert_eq!(place(&state, 100), "a");
    }

    #[test]
    fn what_is_kept_is_bounded() {
        let mut state = two_nodes();
        for size in 1..=2 * MAX_GROUPS as u64 {
            assert_eq!(place(&state, size), "a");
        }
        let other = pod("other", json!({"nodeName": "a"}));
        for _ in 0..MAX_CHANGES / 2 {
            state.set_pod(other.clone());
            state.remove_pod(&other.name);
        }
        assert_eq!(kept(&state), (MAX_GROUPS, MAX_CHANGES));
        state.set_pod(other);
        assert_eq!(kept(&state), (0, 0));
        assert_eq!(place(&state, 2 * MAX_GROUPS as u64), "b");
    }
}
