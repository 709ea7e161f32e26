//! Where Pods would run after the loss of some nodes. The controllers' part and the scheduler take turns on a
//! private copy of the cluster until neither has anything left to do.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use barque_api::pod_move::REPLACES;
use barque_controllers::{NodeLoss, Unreplaced};
use barque_runtime::Outline;
use barque_scheduler::profile::Profiles;
use barque_scheduler::{ClusterState, Failure, dry_run};
use barque_store::{ObjectName, Op, Snapshot};

/// Each Pod of an ordered StatefulSet takes a pass, and a preemption two. What is left then counts as not replaced.
const MAX_PASSES: usize = 1_000;

/// Why nothing would run in place of a Pod.
pub(super) enum Stranded {
    Unreplaced(Unreplaced),
    Unschedulable(Arc<Failure>),
    OtherScheduler,
    OnLostNode,
}

impl fmt::Display for Stranded {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreplaced(why) => write!(formatter, "{why}"),
            Self::Unschedulable(failure) => formatter.write_str(&failure.message()),
            Self::OtherScheduler => formatter.write_str("another scheduler would have to place it"),
            Self::OnLostNode => formatter.write_str("its tolerations would let it be placed on a lost node"),
        }
    }
}

pub(super) struct Forecast {
    /// The Pods that would die with their node or be preempted, each with the node of its replacement.
    pub stopped: BTreeMap<ObjectName, Result<Arc<str>, Stranded>>,
    /// The Pods that are pending today and would get a node, such as standbys.
    pub started: BTreeMap<ObjectName, Arc<str>>,
}

fn is_active(pod: &Outline) -> bool {
    pod.metadata.deletion_timestamp.is_none() && !matches!(pod.phase.as_str(), "Succeeded" | "Failed")
}

/// Leaves out the extra Pod of each move under way. While the old Pod is active it is no replica, and nothing would
/// replace it.
pub(super) fn without_moves(snapshot: &Snapshot) -> Snapshot {
    let mut rest = snapshot.clone();
    for record in snapshot.list("pods", None) {
        if let Some(pod) = Outline::of(record)
            && let Some(old) = pod.metadata.labels.as_ref().and_then(|labels| labels.get(REPLACES))
            && old != record.uid()
            && snapshot
                .list("pods", Some(&*record.key().object.namespace))
                .any(|it| it.uid() == old && Outline::of(it).as_deref().is_some_and(is_active))
        {
            rest.stage(&Op::Delete(record.key().clone()));
        }
    }
    rest
}

fn node_of(state: &ClusterState, pod: &ObjectName) -> Option<Arc<str>> {
    Some(Arc::clone(&state.node(state.slot_of_pod(pod)?)?.name))
}

pub(super) fn forecast(snapshot: &Snapshot, lost: &BTreeSet<&str>, profiles: &Arc<Profiles>) -> Forecast {
    let (mut state, mut loss) = (ClusterState::of(snapshot, profiles), NodeLoss::new(snapshot, lost));
    let live_node = |state: &ClusterState, pod: &ObjectName| node_of(state, pod).filter(|it| !lost.contains(&**it));
    let pending = state.queue();
    // The agents that are left finish the deletions under way.
    for (pod, _) in state.placed().filter(|(pod, _)| pod.terminating && live_node(&state, &pod.name).is_some()) {
        loss.delete_pod(&pod.name);
    }
    let mut failures = BTreeMap::new();
    for _ in 0..MAX_PASSES {
        for change in loss.reconcile(|pod| live_node(&state, pod).is_some()) {
            state.apply(&change);
        }
        let plan = dry_run(&mut state);
        failures.extend(plan.failures.into_iter().map(|(pod, failure)| (pod.name.clone(), failure)));
        let mut has_changed = !plan.binds.is_empty() || !plan.preparations.is_empty();
        for preemption in plan.preemptions {
            // A victim on a lost node never ends.
            for victim in preemption.victims.iter().filter(|_| !lost.contains(&*preemption.node)) {
                loss.delete_pod(&victim.name);
                has_changed = true;
            }
            failures.insert(preemption.pod.name.clone(), preemption.failure);
        }
        if !has_changed {
            break;
        }
    }
    let place = |pod: ObjectName| match node_of(&state, &pod) {
        Some(node) if lost.contains(&*node) => Err(Stranded::OnLostNode),
        Some(node) => Ok(node),
        None => Err(failures.get(&pod).cloned().map_or(Stranded::OtherScheduler, Stranded::Unschedulable)),
    };
    let stopped = loss.into_replacements().into_iter();
    Forecast {
        stopped: stopped.map(|(old, new)| (old, new.map_err(Stranded::Unreplaced).and_then(place))).collect(),
        started: pending.iter().filter_map(|pod| Some((pod.name.clone(), live_node(&state, &pod.name)?))).collect(),
    }
}
