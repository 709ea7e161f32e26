//! Pods that cannot be told apart form a group. For a group it is worked out
//! once which nodes are suitable, and these are kept sorted: a Pod costs
//! O(log nodes).
//!
//! The nodes lie on shelves. Where a placement changes only the node that was
//! chosen there is one for each number of siblings nearby ([`SimpleGroup`]). Where
//! it depends on other Pods there is one for each surrounding that such Pods can
//! make ([`GeneralGroup`]). Only groups with volumes or devices look at all their
//! nodes for each Pod. The others outlive their plan ([`Kept`]).

mod general;
mod kept;
mod rivals;
mod shelves;
mod simple;

use std::collections::HashSet;
use std::sync::Arc;

use barque_runtime::ObjectName;

use crate::failure::{Causes, Failure, Missing, Rejection};
use crate::node::{NodeInfo, Usage};
use crate::pod::PodInfo;
use crate::profile::{Plugin, Profile};
use crate::room::{reject_node, reject_room};
use crate::score::{self, Marks};
use crate::state::{ClusterState, Slot};
use crate::storage::Step;
use crate::work::Work;

pub use general::GeneralGroup;
pub use kept::{Kept, Key};
pub use simple::SimpleGroup;

/// A node that passes the filters that no placement can change.
struct Candidate {
    slot: Slot,
    /// See [`Marks`], as the following ones.
    taints: i64,
    preference: i64,
    images: i64,
}

impl Candidate {
    /// What is known of the node itself.
    fn marks(&self) -> Marks {
        let Self { taints, preference, images, .. } = *self;
        Marks { taints, preference, images, ..Marks::default() }
    }
}

/// The number of a node among the candidates, if it is one.
fn position(candidates: &[Candidate], slot: Slot) -> Option<usize> {
    // Each slot is there once at most, so the search is only as wide as the number
    // of those that are missing: mostly few or none.
    let behind = candidates.last()?.slot.0.checked_sub(slot.0)? as usize;
    let last = candidates.len() - 1;
    let (from, to) = (last.saturating_sub(behind), last.min(slot.0 as usize));
    let at = candidates[from..=to].binary_search_by_key(&slot, |candidate| candidate.slot).ok()?;
    Some(from + at)
}

/// Why a Pod has no place, and the nodes where the departure of less important
/// Pods could help.
#[derive(Clone)]
pub struct Refusal {
    /// For people.
    pub failure: Arc<Failure>,
    /// Where preemption may be tried.
    pub potential: Arc<[Slot]>,
}

/// Points for images that a node has already.
fn image_points(state: &ClusterState, node: &NodeInfo, pod: &PodInfo) -> i64 {
    if node.images.is_empty() || state.node_count() == 0 {
        return 0;
    }
    let present = pod.shape.images.iter().filter_map(|image| {
        let bytes = i128::from(*node.images.get(image)?) * i128::from(state.nodes_with(image));
        i64::try_from(bytes / state.node_count() as i128).ok()
    });
    score::images(present.fold(0, i64::saturating_add), pod.shape.images.len())
}

/// Suitable nodes by slot, and the failure so far made of those that are not.
fn candidates(
    work: &Work<'_>,
    profile: &Profile,
    pod: &PodInfo,
    missing: Option<&Missing>,
) -> (Vec<Candidate>, Failure) {
    let shape = &pod.shape;
    let names = shape.named_nodes().filter(|_| profile.filters.has(Plugin::NodeAffinity));
    // Terms that name nodes, and none that they agree about.
    let conflict = || Missing { text: "pod affinity terms conflict".to_owned(), causes: Causes::NODES };
    let conflict = names.as_ref().is_some_and(Vec::is_empty).then(conflict);
    let mut failure = Failure {
        nodes: u32::try_from(work.state.node_count()).unwrap_or(u32::MAX),
        missing: conflict.or_else(|| shape.missing.as_ref().or(missing).cloned()),
        ..Failure::default()
    };
    let mut found = Vec::new();
    if failure.missing.is_some() {
        return (found, failure);
    }
    let mut look = |slot: Slot, node: &NodeInfo| {
        let rejection =
            if work.is_within(node) { reject_node(profile, shape, node) } else { Some(Rejection::Elsewhere) };
        if let Some(rejection) = rejection {
            failure.count(&[rejection], false);
        } else {
            let (taints, preference) = score::liking(profile, node, shape);
            found.push(Candidate { slot, taints, preference, images: image_points(work.state, node, pod) });
        }
    };
    if let Some(names) = names {
        // No need to look at the others.
        let slots: HashSet<Slot> = names.iter().filter_map(|name| work.state.slot(name)).collect();
        let mut slots: Vec<Slot> = slots.into_iter().collect();
        slots.sort_unstable();
        for slot in &slots {
            if let Some(node) = work.state.node(*slot) {
                look(*slot, node);
            }
        }
        let others = work.state.node_count().saturating_sub(slots.len());
        failure.count_many(&[Rejection::NotNamed], false, u32::try_from(others).unwrap_or(u32::MAX));
    } else {
        for (slot, node) in work.state.nodes() {
            look(slot, node);
        }
    }
    (found, failure)
}

/// See the module's documentation.
pub enum Group {
    /// Placements change only the node that was chosen.
    Simple(Box<SimpleGroup>),
    /// They may change all.
    General(Box<GeneralGroup>),
}

impl Group {
    /// Finds the best node for one more Pod.
    pub fn place(&mut self, work: &Work<'_>, pod: &PodInfo) -> Result<Slot, Refusal> {
        match self {
            Self::Simple(group) => group.place(work, pod),
            Self::General(group) => group.place(work, pod),
        }
    }

    /// Whether one node admits the Pod now.
    pub fn admits(&mut self, work: &Work<'_>, pod: &PodInfo, slot: Slot) -> bool {
        let (Some(node), Some(usage)) = (work.state.node(slot), work.usage(slot, pod.priority)) else { return false };
        let profile = work.state.profile(pod);
        if !work.is_within(node) || reject_node(profile, &pod.shape, node).is_some() {
            return false;
        }
        if let Self::General(group) = self {
            group.catch_up(work);
            if group.is_hopeless() {
                return false;
            }
        } else if pod.shape.missing.is_some() {
            return false;
        }
        self.reject(work, pod, slot, node, &usage, &HashSet::new()).is_empty()
    }

    /// Filters that placements can change, with `usage` on the node and
    /// without the Pods in `gone`.
    pub fn reject(
        &self,
        work: &Work<'_>,
        pod: &PodInfo,
        slot: Slot,
        node: &NodeInfo,
        usage: &Usage,
        gone: &HashSet<ObjectName>,
    ) -> Vec<Rejection> {
        let reasons = reject_room(work.state.profile(pod), &pod.shape, node, usage);
        match self {
            Self::General(group) if reasons.is_empty() => {
                group.reject(work, pod, slot, node, gone).into_iter().collect()
            }
            _ => reasons,
        }
    }

    /// A running Pod leaves its node (`by` is -1), or comes back (1).
    pub fn shift(&mut self, work: &Work<'_>, other: &PodInfo, slot: Slot, by: i64) {
        if let Self::General(group) = self {
            group.shift(work, other, slot, by);
        }
    }

    /// What has to be written before the Pod can run on a node; `None` if it
    /// can run there at once.
    pub fn steps(&self, work: &Work<'_>, pod: &PodInfo, slot: Slot) -> Option<Vec<Step>> {
        match self {
            Self::General(group) => group.steps(work, pod, slot),
            Self::Simple(_) => None,
        }
    }
}

/// Puts the failure together, of all nodes.
fn refuse(
    work: &Work<'_>,
    pod: &PodInfo,
    candidates: &[Candidate],
    failed: &Failure,
    reject: impl Fn(Slot, &NodeInfo, &Usage) -> Vec<Rejection>,
) -> Refusal {
    let (mut failure, mut potential) = (failed.clone(), Vec::new());
    for candidate in candidates {
        let slot = candidate.slot;
        let (Some(node), Some(usage)) = (work.state.node(slot), work.usage(slot, pod.priority)) else { continue };
        let reasons = reject(slot, node, &usage);
        let victims = usage.has_lower_than(pod.priority);
        failure.count(&reasons, victims);
        if victims && reasons.iter().all(Rejection::may_resolve) {
            potential.push(slot);
        }
    }
    Refusal { failure: Arc::new(failure), potential: potential.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidate_is_found_whichever_slots_are_missing() {
        let candidate = |number| Candidate { slot: Slot(number), taints: 0, preference: 0, images: 0 };
        for present in 0u32..64 {
            let numbers = (0u32..6).filter(|number| present & (1u32 << number) != 0);
            let candidates: Vec<Candidate> = numbers.map(candidate).collect();
            for slot in (0..8).map(Slot) {
                assert_eq!(position(&candidates, slot), candidates.iter().position(|one| one.slot == slot));
            }
        }
    }
}
