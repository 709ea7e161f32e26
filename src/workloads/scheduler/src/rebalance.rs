//! Which running Pods would score higher elsewhere. [`crate::moves`] says which of them may move, and moves them.

use std::cmp::Reverse;
use std::sync::Arc;

use serde::Serialize;

use crate::explain::{Verdict, explain};
use crate::pod::PodInfo;
use crate::state::{ClusterState, Slot};

/// How much is moved.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Pods that are moved, at most.
    pub moves: usize,
    /// Pods that are looked at, at most, beginning with those on the fullest
    /// nodes.
    pub looks: usize,
    /// What the new node must have more than the old one, in percent of the old
    /// one's weighted points.
    pub gain_percent: f64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { moves: 20, looks: 1_000, gain_percent: 10.0 }
    }
}

/// A Pod that would be better off elsewhere.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Move {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub pod: String,
    /// Where it runs.
    pub from: String,
    /// Where the next one would run.
    pub to: String,
    /// Why.
    pub reason: String,
}

/// Share of a node that is in use, in thousandths: the fuller of CPU and
/// memory.
fn fullness(state: &ClusterState, slot: Slot) -> i64 {
    let (Some(node), Some(usage)) = (state.node(slot), state.usage(slot)) else { return 0 };
    let share = |used: i64, total: i64| used.saturating_mul(1000) / total.max(1);
    let (used, total) = (&usage.requested, &node.allocatable);
    share(used.milli_cpu, total.milli_cpu).max(share(used.memory, total.memory))
}

/// Proposes moves, the most useful first. The state is left as it would be
/// after them.
pub fn rebalance(state: &mut ClusterState, limits: Limits) -> Vec<Move> {
    rebalance_among(state, limits, |_| true, |_| true)
}

/// As [`rebalance`], for only some Pods and target nodes.
pub(crate) fn rebalance_among(
    state: &mut ClusterState,
    limits: Limits,
    may_move: impl Fn(&PodInfo) -> bool,
    is_open: impl Fn(&str) -> bool,
) -> Vec<Move> {
    let movable =
        |pod: &PodInfo| pod.replaceable && pod.ours && !pod.terminating && pod.group.is_none() && may_move(pod);
    let mut pods: Vec<(Arc<PodInfo>, Slot)> =
        state.placed().filter(|(pod, _)| movable(pod)).map(|(pod, slot)| (Arc::clone(pod), slot)).collect();
    pods.sort_by_cached_key(|(pod, slot)| (Reverse(fullness(state, *slot)), pod.priority, pod.name.clone()));
    let mut moves = Vec::new();
    for (pod, _) in pods.into_iter().take(limits.looks) {
        if moves.len() >= limits.moves {
            break;
        }
        let Some(from) = pod.node.clone() else { continue };
        // As if it were new.
        state.remove_pod(&pod.name);
        let fresh = PodInfo { node: None, nominated: None, gated: false, ..PodInfo::clone(&pod) };
        state.set_pod(fresh.clone());
        let explanation = explain(state, &Arc::new(fresh));
        let here = explanation.nodes.iter().find(|verdict| *verdict.node == *from);
        let best = explanation.nodes.iter().find(|it| *it.node == *from || is_open(&it.node));
        let best = best.filter(|best| !best.scores.is_empty() && *best.node != *from);
        let reason = best.and_then(|best| better(here, best, limits.gain_percent));
        state.remove_pod(&pod.name);
        let (Some(best), Some(reason)) = (best, reason) else {
            state.set_pod(PodInfo::clone(&pod));
            continue;
        };
        let to: Arc<str> = Arc::from(best.node.as_str());
        state.set_pod(PodInfo { node: Some(Arc::clone(&to)), ..PodInfo::clone(&pod) });
        moves.push(Move {
            namespace: pod.name.namespace.to_string(),
            pod: pod.name.name.to_string(),
            from: from.to_string(),
            to: to.to_string(),
            reason,
        });
    }
    moves
}

fn better(here: Option<&Verdict>, best: &Verdict, gain_percent: f64) -> Option<String> {
    let Some(here) = here else { return Some("its node is gone".to_owned()) };
    if let Some(first) = here.rejected.first() {
        return Some(format!("it no longer fits its node: {}", first.reason));
    }
    let gain = (best.total - here.total) * 100.0 / here.total.abs().max(1.0);
    (gain >= gain_percent).then(|| format!("{:.0} instead of {:.0} points", best.total, here.total))
}
