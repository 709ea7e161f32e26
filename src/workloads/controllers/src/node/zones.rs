//! Zones and their brakes: how fast nodes of a zone may be given up.
//!
//! Unlike upstream's, the brake does not cover dead machines while most of the cluster is ready: the masters are
//! then on the larger side of any partition, and losing most of a zone is no worse than losing all of it.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_api::k8s_openapi::api::core::v1::Node;
use barque_api::machine::has_machine;
use barque_api::node_health::{Verdict, is_widespread};
use barque_faults::Bug;

use super::{NodeLifecycleOptions, ready};
use crate::indexes::Typed;

const REGION: &str = "topology.kubernetes.io/region";
const ZONE: &str = "topology.kubernetes.io/zone";

/// Region and zone of a node; nodes without labels share one zone.
pub type ZoneName = (String, String);

/// The zone of a node.
pub fn zone_of(node: &Node) -> ZoneName {
    let label = |key: &str| node.metadata.labels.as_ref().and_then(|labels| labels.get(key)).cloned();
    (label(REGION).unwrap_or_default(), label(ZONE).unwrap_or_default())
}

/// Whether so many nodes cannot run Pods that the cause is probably a common one.
pub fn most_are_unfit(nodes: &[Typed<Node>]) -> bool {
    is_widespread(nodes.iter().filter(|it| !Verdict::of(&it.value).runs_pods()).count(), nodes.len())
}

/// How a zone looks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ZoneState {
    /// Most nodes are ready.
    Normal,
    /// So many are not that the zone itself seems to have a problem.
    PartialDisruption,
    /// None is ready.
    FullDisruption,
}

/// All zones of a cluster.
pub struct Zones {
    zones: BTreeMap<ZoneName, (ZoneState, usize)>,
    most_are_away: bool,
    eviction_rate: f64,
    secondary_eviction_rate: f64,
    large_zone_nodes: usize,
}

impl Zones {
    /// Judges the zones by the Ready conditions of their nodes.
    pub fn of(nodes: &[Typed<Node>], options: &NodeLifecycleOptions) -> Self {
        Self::judged_by(nodes, options, |node| ready(&node.value) == "True")
    }

    /// Like [`Self::of`], for a prediction.
    pub fn judged_by(
        nodes: &[Typed<Node>],
        options: &NodeLifecycleOptions,
        is_ready: impl Fn(&Typed<Node>) -> bool,
    ) -> Self {
        let mut counts: BTreeMap<ZoneName, (usize, usize)> = BTreeMap::new();
        for node in nodes {
            let (good, bad) = counts.entry(zone_of(&node.value)).or_default();
            if is_ready(node) { *good += 1 } else { *bad += 1 }
        }
        let most_are_away = counts.values().map(|(_, bad)| bad).sum::<usize>() * 2 > nodes.len();
        let judge = |good: usize, bad: usize| {
            if good == 0 && bad > 0 {
                ZoneState::FullDisruption
            } else if bad > 2 && bad as f64 / (good + bad) as f64 >= options.unhealthy_zone_threshold {
                ZoneState::PartialDisruption
            } else {
                ZoneState::Normal
            }
        };
        let zones = counts.into_iter().map(|(zone, (good, bad))| (zone, (judge(good, bad), good + bad))).collect();
        Self {
            zones,
            most_are_away,
            eviction_rate: options.eviction_rate,
            secondary_eviction_rate: options.secondary_eviction_rate,
            large_zone_nodes: options.large_zone_nodes,
        }
    }

    /// Whether no node of any zone is ready: then the fault is ours.
    pub fn all_disrupted(&self) -> bool {
        !barque_faults::bug(Bug::MassEviction)
            && self.zones.values().all(|(state, _)| *state == ZoneState::FullDisruption)
    }

    /// Whether so few nodes are in trouble that dead machines may be given up quickly.
    pub fn allows_replacement(&self) -> bool {
        !self.most_are_away
    }

    /// Whether its zone's brake covers a node that is not ready. One without a machine counts as down.
    pub fn brakes(&self, node: &Node, is_down: bool) -> bool {
        self.zones.get(&zone_of(node)).is_some_and(|(state, _)| *state == ZoneState::PartialDisruption)
            && (self.most_are_away || !is_down && has_machine(node))
    }

    /// Least time between two nodes of a zone that are given up; `None` if
    /// none may be.
    pub fn pause(&self, zone: &ZoneName, is_braked: bool) -> Option<Duration> {
        if self.all_disrupted() {
            return None;
        }
        let (_, size) = self.zones.get(zone)?;
        let rate = match (is_braked, *size > self.large_zone_nodes) {
            (false, _) => self.eviction_rate,
            (true, true) => self.secondary_eviction_rate,
            (true, false) => 0.0,
        };
        (rate > 0.0).then(|| Duration::from_secs_f64(1.0 / rate))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node_record;
    use serde_json::json;

    fn nodes(zone: &str, good: usize, bad: usize) -> Vec<Typed<Node>> {
        (0..good + bad)
            .map(|number| {
                let status = if number < good { "True" } else { "Unknown" };
                node_record(
                    &format!("{zone}{number}"),
                    json!({"metadata": {"labels": {ZONE: zone}},
                        "status": {"conditions": [{"type": "Ready", "status": status}]}}),
                )
            })
            .collect()
    }

    #[test]
    fn brakes() {
        let options = NodeLifecycleOptions::default();
        let (normal, slow) = (Some(Duration::from_secs(10)), Some(Duration::from_secs(100)));
        for (what, zones, expected) in [
            ("one of three is dead", vec![nodes("a", 2, 1)], normal),
            ("two of three: too few to judge the zone", vec![nodes("a", 1, 2)], normal),
            ("five of nine is 55.6 %", vec![nodes("a", 4, 5)], None),
            ("eleven of twenty is 55 %", vec![nodes("a", 9, 11)], None),
            ("ten of twenty", vec![nodes("a", 10, 10)], normal),
            ("a large zone goes on slowly", vec![nodes("a", 20, 40)], slow),
            ("a zone of two is dead", vec![nodes("a", 0, 3), nodes("b", 3, 0)], normal),
            ("everything is dead", vec![nodes("a", 0, 3), nodes("b", 0, 2)], None),
        ] {
            let nodes: Vec<_> = zones.into_iter().flatten().collect();
            let zones = Zones::of(&nodes, &options);
            let zone = (String::new(), "a".to_owned());
            let is_braked = zones.zones[&zone].0 == ZoneState::PartialDisruption;
            assert_eq!(zones.pause(&zone, is_braked), expected, "{what}");
        }
    }
}
