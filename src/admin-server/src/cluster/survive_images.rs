//! What the loss of nodes would do to the images that replacements need.

use std::collections::BTreeSet;
use std::sync::Arc;

use barque_admin::network::abridged;
use barque_admin::survival::{FailoverObstacle, NEEDS_REGISTRY, StatefulPodReport};
use barque_scheduler::node::NodeInfo;
use barque_scheduler::pod::{NodeTerm, PodInfo};
use barque_shipping::Inventory;
use barque_store::ObjectName;

/// Collected over all zones.
#[derive(Default)]
pub(super) struct ImageNotes {
    pub from_registry: BTreeSet<String>,
    /// The workloads that survive only if an image does, of which that cannot be told.
    pub unknown: BTreeSet<String>,
}

impl ImageNotes {
    pub fn warnings(self) -> Vec<String> {
        let unknown = "it is unknown whether the images of these workloads would survive";
        let lists = [(unknown, self.unknown), (NEEDS_REGISTRY, self.from_registry)].into_iter();
        lists.filter(|(_, list)| !list.is_empty()).map(|(text, list)| format!("{text}: {}", abridged(list))).collect()
    }
}

/// Lets the scheduler place a Pod only on the nodes that have its images. False if it selects none of them.
pub(super) fn confine(pod: &mut PodInfo, nodes: &[NodeInfo], holders: &BTreeSet<String>) -> bool {
    let eligible = nodes.iter().filter(|it| holders.contains(&*it.name) && pod.shape.selects(&it.name, &it.labels));
    let terms: Vec<NodeTerm> = eligible.map(|node| NodeTerm::named(&node.name)).collect();
    let has_any = !terms.is_empty();
    Arc::make_mut(&mut pod.shape).required_nodes = Some(terms);
    has_any
}

/// A stateful Pod does not fail over if its image may die with its machine.
pub(super) fn check_stateful_pods(pods: &mut [StatefulPodReport], images: &Inventory) {
    for pod in pods.iter_mut().filter(|pod| pod.fails_over) {
        let name = ObjectName::new(pod.namespace.as_str(), pod.name.as_str());
        let prospect = images.prospect(&name, &BTreeSet::from([pod.node.as_str()]));
        let lost = prospect.only_on.filter(|(nodes, _)| nodes.is_empty()).map(|(_, why)| why);
        if let Some(why) = lost.or(prospect.doubt) {
            (pod.fails_over, pod.obstacle, pod.why) = (false, Some(FailoverObstacle::Other), why);
        }
    }
    pods.sort_by_key(|pod| pod.fails_over);
}
