//! Why a Pod goes where it goes: the verdict of every filter and every score
//! for every node.

use std::collections::HashSet;
use std::sync::Arc;

use serde::Serialize;

use crate::defaults::with_defaults;
use crate::failure::Rejection;
use crate::group::GeneralGroup;
use crate::plan::{PlanOptions, plan};
use crate::pod::PodInfo;
use crate::profile::Plugin;
use crate::room::{ABOUT_NODES, ports_taken, reject_by, reject_resources};
use crate::score::{FULL, Scale, total};
use crate::state::ClusterState;
use crate::work::Work;

/// What would become of a Pod, and why.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// Namespace and name.
    pub pod: String,
    /// Its profile.
    pub scheduler_name: String,
    /// What is done with it now.
    pub outcome: Outcome,
    /// Every node: the suitable ones first, the best on top.
    pub nodes: Vec<Verdict>,
}

/// What is done with a Pod.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// It is bound to this node.
    Bound(String),
    /// It is bound to this node as soon as its volumes are.
    WaitsForVolumes(String),
    /// Pods of lower priority have to go first.
    Preempts {
        /// Where.
        node: String,
        /// Which.
        victims: Vec<String>,
    },
    /// There is no place for it: the message of its event.
    Unschedulable(String),
}

/// What is said about one node.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    /// Its name.
    pub node: String,
    /// Filters that reject it, and why.
    pub rejected: Vec<Reason>,
    /// Points by plugin, if no filter rejects it.
    pub scores: Vec<Score>,
    /// Their weighted sum.
    pub total: f64,
}

/// Why a filter rejects a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reason {
    /// The filter.
    pub plugin: &'static str,
    /// In upstream's words, with more detail.
    pub reason: String,
}

/// What a plugin gives.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Score {
    /// The plugin.
    pub plugin: &'static str,
    /// 0 to 100, or far below for a node that is ranked last.
    pub points: f64,
    /// By which they are multiplied.
    pub weight: i64,
}

fn points(milli: i64) -> f64 {
    milli as f64 * 100.0 / FULL as f64
}

/// Explains the placement of a Pod that waits, or of one that the cluster does
/// not know.
#[must_use]
pub fn explain(state: &ClusterState, pod: &Arc<PodInfo>) -> Explanation {
    let defaulted = with_defaults(state, std::slice::from_ref(pod));
    let pod = &defaulted[0];
    let profile = state.profile(pod);
    let mut work = Work::new(state);
    let _ = work.release(pod);
    let mut group = GeneralGroup::new(&work, pod, true);
    let feasible = group.feasible(&work, pod);
    let mut scale = Scale::default();
    for (_, marks) in &feasible {
        scale.take(marks);
    }
    let mut nodes = Vec::new();
    for (slot, node) in state.nodes() {
        let Some(usage) = work.usage(slot, pod.priority) else { continue };
        let mut rejections: Vec<Rejection> = Vec::new();
        let filters = Plugin::FILTERS.into_iter().filter(|plugin| profile.filters.has(*plugin));
        for plugin in filters {
            match plugin {
                _ if ABOUT_NODES.contains(&plugin) => rejections.extend(reject_by(plugin, profile, &pod.shape, node)),
                Plugin::NodePorts => rejections.extend(ports_taken(&pod.shape, &usage).then_some(Rejection::Ports)),
                Plugin::NodeResourcesFit => rejections.extend(reject_resources(profile, &pod.shape, node, &usage)),
                _ => rejections.extend(group.reject_by(plugin, &work, pod, slot, node, &HashSet::new())),
            }
        }
        let marks = feasible.iter().find(|(at, _)| *at == slot).map(|(_, marks)| scale.points(marks));
        let scores = marks
            .iter()
            .flatten()
            .zip(Plugin::SCORES)
            .zip(profile.weights)
            .map(|((milli, plugin), weight)| Score { plugin: plugin.name(), points: points(*milli), weight });
        let reason = |rejection: &Rejection| Reason {
            plugin: rejection.plugin().name(),
            reason: rejection.detail().into_owned(),
        };
        nodes.push(Verdict {
            node: node.name.to_string(),
            rejected: rejections.iter().map(reason).collect(),
            scores: scores.collect(),
            total: marks.as_ref().map_or(0.0, |marks| points(total(marks, profile))),
        });
    }
    nodes.sort_by(|a, b| {
        (a.scores.is_empty(), b.total, &a.node)
            .partial_cmp(&(b.scores.is_empty(), a.total, &b.node))
            .unwrap_or(std::cmp::Ordering::Equal)
    });
    Explanation {
        pod: pod.name.to_string(),
        scheduler_name: profile.name.to_string(),
        outcome: outcome(state, pod),
        nodes,
    }
}

/// A member of a group is decided about together with the others.
pub(crate) fn with_group(state: &ClusterState, pod: &Arc<PodInfo>) -> Vec<Arc<PodInfo>> {
    let mut queue = vec![Arc::clone(pod)];
    if let Some((_, _, Some(members))) = state.group_of(pod) {
        let others = members.waiting.iter().filter(|name| **name != pod.name);
        queue.extend(others.filter_map(|name| state.pending(name)).cloned());
    }
    queue
}

fn outcome(state: &ClusterState, pod: &Arc<PodInfo>) -> Outcome {
    let plan = plan(state, &with_group(state, pod), &PlanOptions { preempt: true, ..PlanOptions::default() });
    let own = |other: &Arc<PodInfo>| other.name == pod.name;
    if let Some(bind) = plan.binds.iter().find(|bind| own(&bind.pod)) {
        return Outcome::Bound(bind.node.to_string());
    }
    if let Some(preparation) = plan.preparations.iter().find(|preparation| own(&preparation.pod)) {
        return Outcome::WaitsForVolumes(preparation.node.to_string());
    }
    if let Some(preemption) = plan.preemptions.iter().find(|preemption| own(&preemption.pod)) {
        let victims = preemption.victims.iter().map(|victim| victim.name.to_string()).collect();
        return Outcome::Preempts { node: preemption.node.to_string(), victims };
    }
    let failure = plan.failures.iter().find(|(other, _)| own(other));
    Outcome::Unschedulable(failure.map_or_else(String::new, |(_, failure)| failure.message()))
}
