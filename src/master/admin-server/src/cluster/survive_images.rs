//! What the loss of nodes would do to the images that replacements need.

use std::collections::BTreeSet;

use barque_admin::network::abridged;
use barque_admin::survival::{FailoverObstacle, NEEDS_REGISTRY, StatefulPodReport};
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
