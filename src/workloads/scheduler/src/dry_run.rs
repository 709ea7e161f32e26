//! A scheduling pass whose decisions go into the state instead of the store.

use std::sync::Arc;

use crate::devices::{ClaimStep, name_of};
use crate::plan::{Plan, PlanOptions, Preemption, Preparation, keeps_nomination, plan};
use crate::state::ClusterState;
use crate::storage::Step;

/// Plans all pending Pods, and assumes that every bind succeeds and that volumes and devices are provided.
/// The caller removes the victims of preemptions; the next pass then places the Pods that wait for them.
pub fn dry_run(state: &mut ClusterState) -> Plan {
    let plan = plan(state, &state.queue(), &PlanOptions { preempt: true, ..PlanOptions::default() });
    for (pod, _) in plan.failures.iter().filter(|(_, failure)| !keeps_nomination(failure)) {
        state.clear_nomination(&pod.name);
    }
    for Preemption { pod, node, displaced, .. } in &plan.preemptions {
        state.nominate(pod, node);
        for other in displaced {
            state.clear_nomination(&other.name);
        }
    }
    for Preparation { pod, node, steps } in &plan.preparations {
        state.storage_mut().assume(&pod.name, steps, node);
        for step in steps {
            if let Step::Keep { volume, claim, uid, .. } = step {
                state.storage_mut().reserve(volume, claim, uid);
            } else if let Step::Devices(ClaimStep { claim, allocation: Some(allocation), .. }) = step {
                state.devices_mut().assume(&name_of(claim), Arc::clone(allocation));
            }
        }
        state.assume(pod, node);
    }
    for bind in &plan.binds {
        state.assume(&bind.pod, &bind.node);
    }
    plan
}
