//! Filters that need nothing but the node and the sums of what runs there.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_faults::Bug;

use crate::failure::Rejection;
use crate::node::{NodeInfo, TaintInfo, UNSCHEDULABLE, Usage};
use crate::pod::Shape;
use crate::profile::{Plugin, Profile};

/// Filters on the node object alone.
pub const ABOUT_NODES: [Plugin; 4] =
    [Plugin::NodeUnschedulable, Plugin::TaintToleration, Plugin::NodeAffinity, Plugin::NodeDeclaredFeatures];

/// Why a node is not suitable whatever runs there, if it is not.
pub fn reject_node(profile: &Profile, shape: &Shape, node: &NodeInfo) -> Option<Rejection> {
    ABOUT_NODES
        .into_iter()
        .filter(|plugin| profile.filters.has(*plugin))
        .find_map(|plugin| reject_by(plugin, profile, shape, node))
}

/// One of these filters.
pub fn reject_by(plugin: Plugin, profile: &Profile, shape: &Shape, node: &NodeInfo) -> Option<Rejection> {
    match plugin {
        Plugin::NodeUnschedulable => {
            let taint =
                || TaintInfo { key: UNSCHEDULABLE.to_owned(), value: String::new(), effect: "NoSchedule".to_owned() };
            (node.unschedulable && !shape.tolerates(&taint())).then_some(Rejection::Unschedulable)
        }
        Plugin::TaintToleration => {
            let taint = node.taints.iter().find(|taint| !shape.tolerates(taint))?;
            Some(Rejection::Taint(taint.key.clone(), taint.value.clone()))
        }
        Plugin::NodeAffinity => {
            let added = profile.added_required.as_ref();
            if added.is_some_and(|terms| !terms.iter().any(|term| term.matches(&node.name, &node.labels))) {
                return Some(Rejection::EnforcedAffinity);
            }
            (!shape.selects(&node.name, &node.labels)).then_some(Rejection::NodeAffinity)
        }
        Plugin::NodeDeclaredFeatures => {
            if let Some(field) = shape.unsupported.filter(|field| node.lacks(field)) {
                return Some(Rejection::Feature(field));
            }
            let missing =
                shape.features.iter().copied().find(|feature| !node.features.iter().any(|own| own == feature))?;
            Some(Rejection::Feature(missing))
        }
        _ => None,
    }
}

/// Whether there is room for the Pod.
#[must_use]
pub fn has_room(profile: &Profile, shape: &Shape, node: &NodeInfo, usage: &Usage) -> bool {
    if barque_faults::bug(Bug::Overcommitted) {
        return true;
    }
    let request = &shape.requests.resources;
    let (total, used) = (&node.allocatable, &usage.requested);
    let fits = |request: i64, total: i64, used: i64| request <= 0 || request <= total.saturating_sub(used);
    let fit = || {
        usage.pods < node.max_pods
            && fits(request.milli_cpu, total.milli_cpu, used.milli_cpu)
            && fits(request.memory, total.memory, used.memory)
            && fits(request.ephemeral_storage, total.ephemeral_storage, used.ephemeral_storage)
            && request.other.iter().all(|(name, amount)| {
                let of = |map: &BTreeMap<Arc<str>, i64>| map.get(name).copied().unwrap_or(0);
                fits(*amount, of(&total.other), of(&used.other))
                    || profile.ignores(name)
                    || shape.extended.is_from_devices(name, total)
            })
    };
    (!profile.filters.has(Plugin::NodeResourcesFit) || fit())
        && (!profile.filters.has(Plugin::NodePorts) || !ports_taken(shape, usage))
}

/// Whether a host port that the Pod wants is in use.
#[must_use]
pub fn ports_taken(shape: &Shape, usage: &Usage) -> bool {
    shape.ports.iter().any(|port| usage.ports.keys().any(|used| port.conflicts(used)))
}

/// Why there is no room; empty if there is.
#[must_use]
pub fn reject_room(profile: &Profile, shape: &Shape, node: &NodeInfo, usage: &Usage) -> Vec<Rejection> {
    if profile.filters.has(Plugin::NodePorts) && ports_taken(shape, usage) {
        return vec![Rejection::Ports];
    }
    if !profile.filters.has(Plugin::NodeResourcesFit) {
        return Vec::new();
    }
    reject_resources(profile, shape, node, usage)
}

/// What the node has too little of; empty if it has enough of everything.
#[must_use]
pub fn reject_resources(profile: &Profile, shape: &Shape, node: &NodeInfo, usage: &Usage) -> Vec<Rejection> {
    let mut reasons = Vec::new();
    if usage.pods >= node.max_pods {
        reasons.push(Rejection::TooManyPods);
    }
    let mut check = |resource: &str, request: i64, total: i64, used: i64| {
        if request > 0 && request > total.saturating_sub(used) {
            reasons.push(Rejection::Insufficient { resource: Arc::from(resource), never: request > total });
        }
    };
    let request = &shape.requests.resources;
    let (total, used) = (&node.allocatable, &usage.requested);
    check("cpu", request.milli_cpu, total.milli_cpu, used.milli_cpu);
    check("memory", request.memory, total.memory, used.memory);
    check("ephemeral-storage", request.ephemeral_storage, total.ephemeral_storage, used.ephemeral_storage);
    let counts = |name: &str| !profile.ignores(name) && !shape.extended.is_from_devices(name, total);
    for (name, amount) in request.other.iter().filter(|(name, _)| counts(name)) {
        let of = |map: &BTreeMap<Arc<str>, i64>| map.get(name).copied().unwrap_or(0);
        check(name, *amount, of(&total.other), of(&used.other));
    }
    reasons
}
