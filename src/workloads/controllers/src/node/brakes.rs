//! Why the Pods of failed nodes are not replaced, by the rules that the controllers act on. It needs only a snapshot,
//! so any master can tell.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_runtime::{Outline, Snapshot};

use super::outage::is_isolated;
use super::zones::{Zones, most_are_unfit, zone_of};
use super::{NodeLifecycleOptions, all_nodes, gives_up, node_taints, ready, unfit_cause};
use crate::indexes::Typed;
use crate::owners::controller_of;
use crate::pods;

/// A safeguard that keeps Pods from being replaced. The lesser is the stronger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Brake {
    /// No node is ready.
    AllAway,
    /// Most nodes of the zone are not ready, and are not known to be dead.
    Zone,
    /// Most nodes of the cluster are not ready.
    MostAway,
    /// Only nodes on the masters' machines are heard.
    MastersIsolated,
    /// Most nodes are unfit or not ready.
    MostUnfit,
}

impl fmt::Display for Brake {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::AllAway => "no Pod is evicted while no node is ready",
            Self::Zone => "most nodes of the zone are not ready, and their machines are not known to be dead",
            Self::MostAway => "Pods wait for their toleration (5 min by default) while most nodes are not ready",
            Self::MastersIsolated => {
                "Pods wait for their toleration (5 min by default) while only the masters' own machines are heard"
            }
            Self::MostUnfit => "no Pod is evicted early while most nodes cannot run Pods",
        })
    }
}

impl Brake {
    /// The brakes that hold now, each with the nodes on which Pods wait for it.
    pub fn holding(snapshot: &Snapshot) -> BTreeMap<Self, BTreeSet<String>> {
        let (braked, mut found) = (by_node(snapshot, &BTreeSet::new()), BTreeMap::<Self, BTreeSet<String>>::new());
        if braked.is_empty() {
            return found;
        }
        for pod in snapshot.list("pods", None).filter_map(|record| Outline::of(record)) {
            let Some(brake) = braked.get(&pod.node_name) else { continue };
            let waits = match brake {
                // Workers that failed one after the other were not spared, and their Pods are marked.
                Self::MastersIsolated => pods::is_ready(&*pod),
                Self::MostUnfit => !pods::is_ready(&*pod),
                _ => true,
            };
            if waits && pods::is_active(&*pod) && controller_of(&pod.metadata).is_some_and(|it| it.kind != "DaemonSet")
            {
                found.entry(*brake).or_default().insert(pod.node_name.clone());
            }
        }
        found
    }

    /// The strongest brake that would hold for these nodes if they fell silent together.
    pub fn after_loss(snapshot: &Snapshot, lost: &BTreeSet<&str>) -> Option<Self> {
        let braked = by_node(snapshot, lost);
        lost.iter().filter_map(|name| braked.get(*name)).min().copied()
    }
}

/// The brake of each failed node, with those in `lost` taken as silent.
fn by_node(snapshot: &Snapshot, lost: &BTreeSet<&str>) -> BTreeMap<String, Brake> {
    let nodes = all_nodes(snapshot);
    let is_lost = |node: &Typed<Node>| lost.contains(&*node.record.key().object.name);
    let is_ready = |node: &Typed<Node>| !is_lost(node) && ready(&node.value) == "True";
    let is_silent = |node: &Typed<Node>| is_lost(node) || ready(&node.value) == "Unknown";
    // The thresholds of zones cannot be configured.
    let zones = Zones::judged_by(&nodes, &NodeLifecycleOptions::default(), is_ready);
    let records =
        |silent: bool| nodes.iter().filter(|it| is_silent(it) == silent).map(|it| &it.record).collect::<Vec<_>>();
    let (is_cut_off, are_unfit) = (is_isolated(snapshot, &records(false), &records(true)), most_are_unfit(&nodes));
    // Only the leader knows which machines are down, and it taints those within seconds.
    let untainted = nodes.iter().filter(|it| !is_ready(it) && !node_taints(&it.value).iter().any(gives_up));
    let with_untainted: BTreeSet<_> = untainted.map(|it| zone_of(&it.value)).collect();
    let brake = |node: &Typed<Node>| {
        let is_down = || is_lost(node) || !with_untainted.contains(&zone_of(&node.value));
        if !is_ready(node) && zones.brakes(&node.value, is_down()) {
            Some(Brake::Zone)
        } else if is_ready(node) || zones.allows_replacement() {
            if is_silent(node) {
                is_cut_off.then_some(Brake::MastersIsolated)
            } else {
                (are_unfit && unfit_cause(&node.value).is_some()).then_some(Brake::MostUnfit)
            }
        } else if zones.all_disrupted() {
            Some(Brake::AllAway)
        } else {
            Some(Brake::MostAway)
        }
    };
    nodes.iter().filter_map(|node| brake(node).map(|it| (node.record.key().object.name.to_string(), it))).collect()
}
