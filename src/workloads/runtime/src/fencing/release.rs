//! The leader's decisions: when to suspend a lease, and when to release its Pods.

use std::time::Duration;

use barque_faults::Bug;

use super::{Facts, Lease, PodRef};

/// The wait grows by one part in so many, because the rates of clocks may differ by 2 %.
const CLOCK_DRIFT_DIVISOR: u32 = 50;

/// What the leader knows besides the node's own objects.
#[derive(Debug, Clone, Copy, Default)]
pub struct Observations {
    /// The node's heartbeats are late.
    pub is_late: bool,
    /// The time since this master first saw this very revision of the suspended record.
    pub suspended_for: Duration,
    /// The fence command has succeeded, and the record is unchanged since before it started.
    pub is_powered_off: bool,
    /// Some node is ready, so a replacement may find a place.
    pub has_ready_node: bool,
}

/// A write, to be made only if the record is unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Stores the lease as suspended.
    Suspend(Lease),
    /// Stores it with its running Pods as fenced.
    Release(Lease),
    /// Stores the lease of a deleted Node without its wait, which has passed. The Pods
    /// are not fenced, because a later Node of that name may run them.
    Expire(Lease),
    /// Deletes the record of a deleted Node.
    Remove,
}

/// What to do about a lease now. `facts` must know all its Pods.
pub fn next_step(lease: &Lease, facts: &Facts, observed: &Observations) -> Option<Step> {
    let running = lease.running(facts);
    let is_current = lease.belongs_to(facts);
    if running.is_empty() || (!is_current && lease.terms.wait_ms.is_none()) {
        // While its Pods exist, the record protects a later Node of that name.
        let is_obsolete = facts.node_uid.is_none() && facts.bound.is_empty();
        return is_obsolete.then_some(Step::Remove);
    }
    if !lease.suspended {
        let is_suspect = !is_current || observed.is_late || !facts.is_ready;
        return is_suspect.then(|| Step::Suspend(Lease { suspended: true, ..lease.clone() }));
    }
    let has_waited = lease.terms.wait_ms.map(Duration::from_millis).is_some_and(|wait| {
        observed.suspended_for >= wait + wait / CLOCK_DRIFT_DIVISOR || barque_faults::bug(Bug::FenceTooEarly)
    });
    let mut next = lease.clone();
    if !is_current {
        next.terms.wait_ms = None;
        return has_waited.then_some(Step::Expire(next));
    }
    // After a restore, the node may have withdrawn a promise that the record still holds.
    let has_stopped = observed.is_powered_off || (has_waited && lease.epoch == facts.epoch);
    // While the Node is ready, the scheduler could put the replacement back on it.
    if !has_stopped || facts.is_ready || !observed.has_ready_node {
        return None;
    }
    next.fenced.retain(|pod| facts.bound.contains(pod));
    next.fenced.extend(running);
    Some(Step::Release(next))
}

/// The record that marks as fenced those of `pods` which it does not name, and how many they are.
/// `pods` must be known to start only under a lease, and `facts` must know them too.
pub fn release_unleased(current: Option<&Lease>, facts: &Facts, pods: &[PodRef]) -> Option<(Lease, usize)> {
    let none = Lease { node_uid: facts.node_uid.clone()?, epoch: facts.epoch, ..Lease::default() };
    let lease = current.unwrap_or(&none);
    // A write would start the wait of the other Pods again.
    let is_waiting = lease.terms.wait_ms.is_some() && !lease.running(facts).is_empty();
    let unleased: Vec<&PodRef> = pods.iter().filter(|pod| lease.pods().all(|named| named != *pod)).collect();
    if facts.is_ready || is_waiting || !lease.belongs_to(facts) || unleased.is_empty() {
        return None;
    }
    let mut next = lease.clone();
    next.fenced.retain(|pod| facts.bound.contains(pod));
    next.fenced.extend(unleased.iter().copied().cloned());
    Some((next, unleased.len()))
}
