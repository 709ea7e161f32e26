//! Where a Pod should move, by the scheduler's own filters and scores.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use barque_runtime::ObjectName;

use super::nodes::Nodes;
use super::stuck::Stage;
use super::workload::{Replica, Workload};
use crate::explain::{Verdict, explain};
use crate::pod::PodInfo;
use crate::profile::Plugin;
use crate::state::ClusterState;

/// The scores that express somebody's wish. Spreading lowers none of them.
const PREFERENCES: [Plugin; 3] = [Plugin::TaintToleration, Plugin::NodeAffinity, Plugin::InterPodAffinity];

/// A workload's Pods by zone and by node.
pub struct Spread<'a> {
    nodes: &'a Nodes,
    by_zone: HashMap<&'a str, usize>,
    by_node: HashMap<&'a str, usize>,
}

impl<'a> Spread<'a> {
    pub fn of(pods: &'a [Replica<'_>], nodes: &'a Nodes) -> Self {
        let mut spread = Self { nodes, by_zone: HashMap::new(), by_node: HashMap::new() };
        for pod in pods {
            *spread.by_zone.entry(nodes.zone(pod.node())).or_default() += 1;
            *spread.by_node.entry(pod.node()).or_default() += 1;
        }
        spread
    }

    fn in_zone(&self, zone: &str) -> usize {
        self.by_zone.get(zone).copied().unwrap_or(0)
    }

    /// The Pods in a node's zone, and on the node.
    fn around(&self, node: &str) -> (usize, usize) {
        (self.in_zone(self.nodes.zone(node)), self.by_node.get(node).copied().unwrap_or(0))
    }

    /// The Pods whose move may improve it, the most crowded first. This looks at no other nodes than theirs.
    pub fn crowded<'p>(&self, pods: &[Replica<'p>]) -> Vec<Replica<'p>> {
        let Some(least) = self.nodes.steady_zones.iter().map(|zone| self.in_zone(zone)).min() else {
            return Vec::new();
        };
        let has_free_node = self.by_node.keys().filter(|it| self.nodes.is_steady(it)).count() < self.nodes.steady_count;
        let is_crowded = |(zone, node): (usize, usize)| zone > least + 1 || (node > 1 && has_free_node);
        let mut crowded: Vec<_> = pods.iter().filter(|pod| is_crowded(self.around(pod.node()))).cloned().collect();
        crowded.sort_by_cached_key(|pod| (Reverse(self.around(pod.node())), pod.outline.deletion_cost));
        crowded
    }

    /// Whether a move lowers the sum of the squares of the zones' counts, or keeps it and uses one more node.
    /// So moves cannot form a cycle.
    fn improves(&self, from: &str, to: &str) -> bool {
        let ((from_zone, from_node), (to_zone, to_node)) = (self.around(from), self.around(to));
        let keeps_zones = from_zone > to_zone || self.nodes.zone(from) == self.nodes.zone(to);
        from_zone > to_zone + 1 || (keeps_zones && from_node > 1 && to_node == 0)
    }

    /// The best node for a running Pod, if one improves the spread and the scheduler agrees.
    pub fn target(
        &self,
        state: &mut ClusterState,
        old: &Replica<'_>,
        is_open: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let pod = placed(state, old)?;
        let profile = state.profile(&pod);
        let is_scored = Plugin::SCORES
            .into_iter()
            .zip(profile.weights)
            .any(|(it, weight)| it == Plugin::PodTopologySpread && weight > 0);
        let asks = !pod.shape.hard_spread.is_empty() || !pod.shape.soft_spread.is_empty();
        if profile.packs() || !is_scored || !(asks || profile.spreads_siblings || !profile.default_spread.is_empty()) {
            return None;
        }
        // The new Pod must fit while the old one runs, and be better off once that is gone.
        let mut fitting: HashSet<String> = suitable(state, &pod).into_iter().map(|it| it.node).collect();
        fitting.retain(|node| self.nodes.is_steady(node) && is_open(node) && self.improves(old.node(), node));
        if fitting.is_empty() {
            return None;
        }
        state.remove_pod(&pod.name);
        let verdicts = suitable(state, &pod);
        state.set_pod(PodInfo::clone(&pod));
        let here = verdicts.iter().find(|it| it.node == old.node());
        let better =
            verdicts.iter().filter(|it| fitting.contains(&it.node) && here.is_none_or(|here| is_no_worse(it, here)));
        better.min_by_key(|it| self.around(&it.node)).map(|it| it.node.clone())
    }
}

fn is_no_worse(there: &Verdict, here: &Verdict) -> bool {
    let mut scores = Plugin::SCORES.iter().zip(there.scores.iter().zip(&here.scores));
    there.total >= here.total
        && scores.all(|(plugin, (new, old))| new.points >= old.points || !PREFERENCES.contains(plugin))
}

/// The best node for a stuck Pod, among those where something suggests that it would start. Otherwise a guess.
/// Also whether the Pod must be deleted first, as for its anti-affinity: one that has never run is no loss.
pub fn for_stuck(
    state: &mut ClusterState,
    workload: &Workload<'_>,
    old: &Replica<'_>,
    why: Stage,
    is_open: impl Fn(&str) -> bool,
    may_guess: impl Fn(&str) -> bool,
) -> Option<(String, bool)> {
    let pod = placed(state, old)?;
    let search = |state: &ClusterState| promising(state, workload, &pod, why, &is_open, &may_guess);
    let beside = search(state);
    if beside.is_some() || !old.has_never_run() {
        return beside.map(|node| (node, false));
    }
    state.remove_pod(&pod.name);
    let instead = search(state);
    state.set_pod(PodInfo::clone(&pod));
    instead.map(|node| (node, true))
}

fn promising(
    state: &ClusterState,
    workload: &Workload<'_>,
    pod: &PodInfo,
    why: Stage,
    is_open: impl Fn(&str) -> bool,
    may_guess: impl Fn(&str) -> bool,
) -> Option<String> {
    let proven: HashSet<&str> = workload.pods.iter().filter(|it| it.is("Ready")).map(Replica::node).collect();
    let has_images = |name: &str| {
        let node = state.slot(name).and_then(|slot| state.node(slot));
        node.is_some_and(|node| pod.shape.images.iter().all(|image| node.images.contains_key(image)))
    };
    let is_promising = |node: &str| match why {
        // A sandbox is much the same for all Pods.
        Stage::Sandbox => true,
        Stage::Image | Stage::Container => proven.contains(node) || has_images(node),
        Stage::Mount => proven.contains(node),
    };
    let open: Vec<String> = suitable(state, pod).into_iter().map(|it| it.node).filter(|node| is_open(node)).collect();
    open.iter().find(|node| is_promising(node)).or_else(|| open.iter().find(|node| may_guess(node))).cloned()
}

/// Counts a surge Pod on its node, for the decisions that follow.
pub fn reserve(state: &mut ClusterState, old: &Replica<'_>, node: &str) {
    if let Some(pod) = placed(state, old) {
        state.set_pod(PodInfo { node: Some(Arc::from(node)), ..copy(&pod) });
    }
}

/// `None` for a Pod of another scheduler.
fn placed(state: &ClusterState, pod: &Replica<'_>) -> Option<Arc<PodInfo>> {
    let name = &pod.record.key().object;
    state.pods_on(state.slot_of_pod(name)?).find(|it| it.name == *name && it.ours).cloned()
}

fn copy(pod: &PodInfo) -> PodInfo {
    let name = ObjectName::new(Arc::clone(&pod.name.namespace), format!("{} surge", pod.name.name));
    PodInfo { name, node: None, nominated: None, ..pod.clone() }
}

/// The nodes that admit one more such Pod, the best first.
fn suitable(state: &ClusterState, pod: &PodInfo) -> Vec<Verdict> {
    explain(state, &Arc::new(copy(pod))).nodes.into_iter().filter(|it| !it.scores.is_empty()).collect()
}
