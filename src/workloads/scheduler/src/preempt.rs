//! Preemption: which Pods of lower priority have to go so that one of higher
//! priority has a place.
//!
//! Source of the rules: upstream's `DefaultPreemption`. On each node where it
//! could help all less important Pods are taken away; then as many as possible
//! are put back, those that a disruption budget protects first. Among the
//! nodes the one is chosen where the loss matters least.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use barque_runtime::ObjectName;

use crate::failure::Rejection;
use crate::group::Group;
use crate::pod::PodInfo;
use crate::state::Slot;
use crate::work::Work;

/// Pods that have to go from one node.
#[derive(Debug, Clone, Default)]
pub struct Victims {
    /// The most important first; none if it is enough to wait for Pods that
    /// are going already.
    pub pods: Vec<Arc<PodInfo>>,
    /// How many of them are protected by a disruption budget.
    violations: usize,
}

/// How much a loss matters; less is better. A failed node comes last: its victims would never end.
type Price = (bool, usize, Option<i32>, i64, usize, Reverse<i64>, Slot);

impl Victims {
    fn price(&self, slot: Slot, has_failed: bool) -> Price {
        let highest = self.pods.first().map(|pod| pod.priority);
        // Many Pods of low priority matter more than one.
        let sum = self.pods.iter().map(|pod| i64::from(pod.priority) - i64::from(i32::MIN) + 1).sum();
        let oldest = self.pods.iter().filter(|pod| Some(pod.priority) == highest).map(|pod| pod.started).min();
        (has_failed, self.violations, highest, sum, self.pods.len(), Reverse(oldest.unwrap_or(i64::MAX)), slot)
    }
}

/// The most important first: by priority, then by time of running.
fn sort(pods: &mut [Arc<PodInfo>]) {
    pods.sort_by(|a, b| (Reverse(a.priority), a.started, &a.name).cmp(&(Reverse(b.priority), b.started, &b.name)));
}

/// Whether the loss of each Pod, in this order, violates a disruption budget.
fn violating(work: &Work<'_>, pods: &[Arc<PodInfo>]) -> Vec<bool> {
    let namespaces: HashSet<&Arc<str>> = pods.iter().map(|pod| &pod.name.namespace).collect();
    let budgets = work.state.budgets().filter(|(name, _)| namespaces.contains(&name.namespace));
    let mut budgets: Vec<_> = budgets
        .map(|(name, budget)| (name, budget, budget.allowed - work.spent.get(name).copied().unwrap_or(0)))
        .collect();
    pods.iter()
        .map(|pod| {
            let mut violates = false;
            for (name, budget, left) in &mut budgets {
                if name.namespace == pod.name.namespace && budget.protects(pod) {
                    *left -= 1;
                    violates |= *left < 0;
                }
            }
            violates
        })
        .collect()
}

/// The Pods that have to go from a node so that `pod` fits.
///
/// # Errors
/// What is in the way even without any of them.
fn victims_on(work: &Work<'_>, group: &mut Group, pod: &PodInfo, slot: Slot) -> Result<Victims, Vec<Rejection>> {
    let (Some(node), Some(usage)) = (work.state.node(slot), work.usage(slot, pod.priority)) else {
        return Err(Vec::new());
    };
    let mut usage = usage.into_owned();
    let less = work.state.pods_on(slot).filter(|other| other.priority < pod.priority);
    let mut removed: Vec<Arc<PodInfo>> = less.map(Arc::clone).collect();
    sort(&mut removed);
    let mut gone: HashSet<ObjectName> = HashSet::new();
    for other in &removed {
        usage.remove(other);
        group.shift(work, other, slot, -1);
        gone.insert(other.name.clone());
    }
    let in_the_way = group.reject(work, pod, slot, node, &usage, &gone);
    let mut victims = Victims::default();
    if in_the_way.is_empty() {
        // Those that are going anyway are not asked to stay.
        let leaving = |other: &PodInfo| other.terminating || work.leaving.contains(&other.name);
        let staying: Vec<Arc<PodInfo>> = removed.iter().filter(|other| !leaving(other)).cloned().collect();
        let violates = violating(work, &staying);
        for protected in [true, false] {
            for (other, _) in staying.iter().zip(&violates).filter(|(_, violates)| **violates == protected) {
                usage.add(other);
                group.shift(work, other, slot, 1);
                gone.remove(&other.name);
                if group.reject(work, pod, slot, node, &usage, &gone).is_empty() {
                    continue;
                }
                usage.remove(other);
                group.shift(work, other, slot, -1);
                gone.insert(other.name.clone());
                victims.violations += usize::from(protected);
                victims.pods.push(Arc::clone(other));
            }
        }
        sort(&mut victims.pods);
    }
    restore(work, group, slot, &removed, &gone);
    if in_the_way.is_empty() { Ok(victims) } else { Err(in_the_way) }
}

/// Puts back what was only taken away to see what would happen.
fn restore(work: &Work<'_>, group: &mut Group, slot: Slot, removed: &[Arc<PodInfo>], gone: &HashSet<ObjectName>) {
    for other in removed.iter().filter(|other| gone.contains(&other.name)) {
        group.shift(work, other, slot, 1);
    }
}

/// Changes of a node, and Pods that the plan pushes out if that may concern a
/// disruption budget: an offer is good as long as both are the same.
type Stamp = (u32, usize);

fn stamp(work: &Work<'_>, slot: Slot) -> Stamp {
    let guarded = work.state.budgets().next().is_some();
    (work.version(slot), if guarded { work.leaving.len() } else { 0 })
}

/// What preemption would cost on nodes that have been looked at. Pods that
/// cannot be told apart share it: each takes the best offer that is left.
#[derive(Default)]
pub struct Offers {
    potential: Option<Arc<[Slot]>>,
    /// Where the search began, so that not always the same nodes are looked at.
    start: usize,
    /// Nodes that have been looked at.
    looked: usize,
    open: BTreeMap<Price, (Stamp, Victims)>,
    in_vain: BTreeMap<Rejection, u32>,
}

impl Offers {
    /// The best node for preemption, and who has to go there.
    ///
    /// # Errors
    /// Reasons why it does not help anywhere, with numbers of nodes.
    pub fn take(
        &mut self,
        work: &Work<'_>,
        group: &mut Group,
        pod: &PodInfo,
        potential: &Arc<[Slot]>,
    ) -> Result<(Slot, Victims), BTreeMap<Rejection, u32>> {
        let same = self.potential.as_ref().is_some_and(|known| Arc::ptr_eq(known, potential));
        if !same || matches!(group, Group::General(_)) {
            let start = pod.uid.bytes().fold(0usize, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
            let start = start % potential.len().max(1);
            *self = Self { potential: Some(Arc::clone(potential)), start, ..Self::default() };
        }
        let profile = work.state.profile(pod);
        let enough = (potential.len() * profile.min_candidate_percent / 100).max(profile.min_candidates);
        loop {
            // The search goes on while every offer violates a disruption budget.
            while (self.open.len() < enough || !self.has_harmless()) && self.looked < potential.len() {
                let slot = potential[(self.looked + self.start) % potential.len()];
                self.looked += 1;
                self.look(work, group, pod, slot);
            }
            let Some(((.., slot), (seen, victims))) = self.open.pop_first() else {
                return Err(std::mem::take(&mut self.in_vain));
            };
            if seen == stamp(work, slot) {
                return Ok((slot, victims));
            }
            self.look(work, group, pod, slot);
        }
    }

    /// Whether an offer of a working node violates no disruption budget: then the first one is such.
    fn has_harmless(&self) -> bool {
        self.open.first_key_value().is_some_and(|((has_failed, violations, ..), _)| !*has_failed && *violations == 0)
    }

    fn look(&mut self, work: &Work<'_>, group: &mut Group, pod: &PodInfo, slot: Slot) {
        match victims_on(work, group, pod, slot) {
            Ok(victims) => {
                let has_failed = work.state.node(slot).is_some_and(|node| node.has_failed());
                self.open.insert(victims.price(slot, has_failed), (stamp(work, slot), victims));
            }
            Err(reasons) => {
                for reason in reasons {
                    *self.in_vain.entry(reason).or_insert(0) += 1;
                }
            }
        }
    }
}
