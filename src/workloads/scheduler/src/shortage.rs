//! What the cluster lacks for a Pod that waits. The Pod's condition says that only in words.

use std::sync::Arc;

use crate::explain::with_group;
use crate::failure::{Causes, Rejection};
use crate::plan::{PlanOptions, plan};
use crate::pod::PodInfo;
use crate::state::ClusterState;

/// Neither field is set if only the Pod's own constraints are in the way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Shortage {
    /// A claim has no volume.
    pub lacks_volume: bool,
    /// A node has too little of a resource.
    pub lacks_room: bool,
}

impl Shortage {
    /// Plans the Pod, without preemption. A Pod of another scheduler gets the first profile.
    pub fn of(state: &ClusterState, pod: &Arc<PodInfo>) -> Self {
        let pod = state.pending(&pod.name).unwrap_or(pod);
        let plan = plan(state, &with_group(state, pod), &PlanOptions::default());
        let mut shortage = Self { lacks_volume: !plan.preparations.is_empty(), lacks_room: false };
        // Any member of a group may be the one that does not fit.
        for (member, failure) in &plan.failures {
            if let Some(missing) = &failure.missing {
                shortage.lacks_volume |= missing.causes == Causes::VOLUMES && state.storage().may_use_claims(member);
                continue;
            }
            for reason in failure.reasons.keys() {
                match reason {
                    Rejection::NoVolume | Rejection::StorageFull | Rejection::VolumeGone => {
                        shortage.lacks_volume = true;
                    }
                    Rejection::TooManyPods | Rejection::Insufficient { .. } => shortage.lacks_room = true,
                    _ => {}
                }
            }
        }
        shortage
    }
}
