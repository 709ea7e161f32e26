//! The Pods that a rollout may rely on.
//!
//! A ReplicaSet's status lags behind its Pods, and the Pods lag behind deletes that are in
//! flight. So a Pod counts only if both show it, and only once the ReplicaSet controller
//! has observed the current spec: until then it may be acting on a smaller, earlier size.

use std::time::Duration;

use super::Pass;
use super::history::Set;
use crate::pods;

/// Until Pods that disagree with a status are counted again. If they change back before
/// the ReplicaSet controller looks, no new status wakes the Deployment.
pub const RECOUNT_DELAY: Duration = Duration::from_secs(1);

/// The active Pods of one ReplicaSet.
#[derive(Debug, Clone, Copy, Default)]
pub struct PodCounts {
    /// Those that run, ready or not.
    pub started: i32,
    /// Those that are available in the snapshot.
    pub available: i32,
}

impl Set {
    /// Whether the ReplicaSet controller has completed a pass over the stored spec.
    pub fn is_observed(&self) -> bool {
        self.existing.as_ref().is_some_and(|set| {
            set.value.status.as_ref().and_then(|status| status.observed_generation) >= set.value.metadata.generation
        })
    }

    /// An upper bound of [`Set::reliable`] that needs no Pods.
    pub fn reported(&self) -> i32 {
        if self.is_observed() { self.available().min(self.replicas) } else { 0 }
    }

    /// The available Pods that remain when the set has reached its size.
    pub fn reliable(&self, counts: PodCounts) -> i32 {
        self.reported().min(counts.available)
    }
}

impl Pass<'_> {
    /// Linear in the set's Pods, like the ReplicaSet controller's pass behind each status.
    pub fn count_pods(&self, set: &Set) -> PodCounts {
        let mut counts = PodCounts::default();
        if set.existing.is_none() || set.replicas == 0 {
            return counts;
        }
        for pod in self.indexes.outlines_managed_by(self.context, set.uid()).into_iter().map(|pod| pod.value) {
            if pods::is_active(&pod) {
                counts.started += i32::from(pod.phase == "Running" || pods::is_ready(&pod));
                counts.available += i32::from(pods::is_available(&pod, set.min_ready_seconds, self.context.now));
            }
        }
        counts
    }
}
