//! Spreading Pods over topology domains (upstream's `PodTopologySpread`):
//! explicit constraints, and the default one by owner.

use std::collections::BTreeMap;
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::TopologySpreadConstraint;

use crate::failure::Rejection;
use crate::node::{HOSTNAME, NodeInfo, ZONE};
use crate::pod::{PodInfo, Shape};
use crate::score::Crowd;
use crate::selector::{Labels, Selector};
use crate::state::{ClusterState, Slot};
use crate::topology::{Counts, Topology};

/// One constraint.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Constraint {
    topology_key: String,
    max_skew: u32,
    min_domains: u32,
    selector: Selector,
    honor_affinity: bool,
    honor_taints: bool,
    /// Nodes without the label are compared by the other constraints.
    is_optional: bool,
}

impl Constraint {
    /// A constraint of a Pod with these labels.
    #[must_use]
    pub fn of(constraint: &TopologySpreadConstraint, labels: &Labels) -> Self {
        let mut selector = Selector::of(constraint.label_selector.as_ref());
        selector.merge_keys(constraint.match_label_keys.as_deref().unwrap_or_default(), labels);
        Self {
            topology_key: constraint.topology_key.clone(),
            max_skew: u32::try_from(constraint.max_skew).unwrap_or(1),
            min_domains: constraint.min_domains.and_then(|n| u32::try_from(n).ok()).unwrap_or(1),
            // Unlike elsewhere an empty selector selects nothing.
            selector: if selector.0.is_empty() { Selector::of(None) } else { selector },
            honor_affinity: constraint.node_affinity_policy.as_deref() != Some("Ignore"),
            honor_taints: constraint.node_taints_policy.as_deref() == Some("Honor"),
            is_optional: false,
        }
    }

    /// A constraint that a configuration gives to all Pods without any; what it
    /// counts follows from what selects the Pod.
    #[must_use]
    pub fn by_default(constraint: &TopologySpreadConstraint, selector: &Selector) -> Self {
        Self { selector: selector.clone(), ..Self::of(constraint, &Labels::new()) }
    }

    /// What Pods without constraints have where nothing is configured (upstream's
    /// `systemDefaultConstraints`).
    #[must_use]
    pub fn by_system(selector: &Selector) -> Vec<Self> {
        let constraint = |(topology_key, max_skew): (&str, u32)| Self {
            topology_key: topology_key.to_owned(),
            max_skew,
            min_domains: 1,
            selector: selector.clone(),
            honor_affinity: true,
            honor_taints: false,
            is_optional: true,
        };
        Vec::from([(HOSTNAME, 3), (ZONE, 5)].map(constraint))
    }

    fn includes(&self, shape: &Shape, node: &NodeInfo) -> bool {
        (!self.honor_affinity || shape.selects(&node.name, &node.labels))
            && (!self.honor_taints || node.taints.iter().all(|taint| shape.tolerates(taint)))
    }
}

/// Pods per domain for one constraint.
struct Tally {
    pods: Counts,
    /// The nodes that count, by slot.
    included: Vec<bool>,
    /// Domains with such nodes, by their number of Pods.
    domains: BTreeMap<i64, usize>,
    /// How much a Pod counts, see [`Domains::weigh`].
    weight: i64,
    /// The Pod that is to be placed is one of those that are counted.
    self_match: bool,
}

impl Tally {
    fn includes(&self, slot: Slot) -> bool {
        self.included.get(slot.0 as usize).copied().unwrap_or(false)
    }

    /// There are fewer domains than there should be.
    fn lacks_domains(&self, constraint: &Constraint) -> bool {
        constraint.min_domains > 1 && self.domains.values().sum::<usize>() < constraint.min_domains as usize
    }

    /// The Pods of the domain that has the fewest.
    fn least(&self, constraint: &Constraint) -> i64 {
        if self.lacks_domains(constraint) { 0 } else { self.domains.first_key_value().map_or(0, |(pods, _)| *pods) }
    }

    /// The same when one of the domains with so many Pods has `more` besides.
    fn least_with(&self, constraint: &Constraint, pods: i64, more: i64) -> i64 {
        if self.lacks_domains(constraint) {
            return 0;
        }
        let is_other = |(count, domains): &(&i64, &usize)| **count != pods || **domains > 1;
        let others = self.domains.iter().find(is_other);
        others.map_or(pods + more, |(least, _)| (*least).min(pods + more))
    }

    fn shift(&mut self, slot: Slot, by: i64) {
        let Some((before, after)) = self.pods.add(slot, by) else { return };
        if let Some(domains) = self.domains.get_mut(&before) {
            *domains -= 1;
            if *domains == 0 {
                self.domains.remove(&before);
            }
        }
        *self.domains.entry(after).or_insert(0) += 1;
    }
}

/// Pods per domain for each of a list of constraints; kept up to date while a
/// plan places Pods.
pub struct Domains {
    shape: Arc<Shape>,
    namespace: Arc<str>,
    hard: bool,
    tallies: Vec<Tally>,
}

impl Domains {
    /// Counts for a Pod of this shape; `hard` chooses the list of constraints.
    #[must_use]
    pub fn new(state: &ClusterState, shape: &Arc<Shape>, namespace: &Arc<str>, labels: &Labels, hard: bool) -> Self {
        let constraints = if hard { &shape.hard_spread } else { &shape.soft_spread };
        let tally = |constraint: &Constraint| Tally {
            pods: Counts::new(state, &constraint.topology_key),
            included: vec![false; state.slot_count()],
            domains: BTreeMap::new(),
            weight: 0,
            self_match: constraint.selector.matches(labels),
        };
        let mut tallies: Vec<Tally> = constraints.iter().map(tally).collect();
        if !constraints.is_empty() {
            for (slot, node) in state.nodes() {
                // A node without one of the labels is left out everywhere.
                let counts = |(constraint, tally): (&Constraint, &Tally)| {
                    constraint.is_optional || tally.pods.at(slot).is_some()
                };
                if constraints.iter().zip(&tallies).all(counts) {
                    for (constraint, tally) in constraints.iter().zip(&mut tallies) {
                        tally.included[slot.0 as usize] = constraint.includes(shape, node);
                    }
                }
            }
            for (population, nodes) in state.populations().filter(|(pods, _)| pods.namespace == *namespace) {
                for (constraint, tally) in constraints.iter().zip(&mut tallies) {
                    if constraint.selector.matches(&population.labels) {
                        for (slot, head) in nodes.iter().filter(|(slot, _)| tally.included[slot.0 as usize]) {
                            tally.pods.add(*slot, i64::from(head.all - head.terminating));
                        }
                    }
                }
            }
            for tally in &mut tallies {
                let mut known = vec![false; tally.pods.topology().domain_count()];
                for (slot, _) in state.nodes().filter(|(slot, _)| tally.included[slot.0 as usize]) {
                    if let (Some(domain), Some(pods)) = (tally.pods.topology().domain(slot), tally.pods.at(slot))
                        && !std::mem::replace(&mut known[domain], true)
                    {
                        *tally.domains.entry(pods).or_insert(0) += 1;
                    }
                }
            }
        }
        Self { shape: Arc::clone(shape), namespace: Arc::clone(namespace), hard, tallies }
    }

    /// The constraints with what is counted for them.
    fn constraints(&self) -> impl Iterator<Item = (&Constraint, &Tally)> {
        let constraints = if self.hard { &self.shape.hard_spread } else { &self.shape.soft_spread };
        constraints.iter().zip(&self.tallies)
    }

    /// Whether there are no constraints.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tallies.is_empty()
    }

    /// What is counted by domain.
    pub fn counts(&self) -> impl Iterator<Item = &Counts> {
        self.tallies.iter().map(|tally| &tally.pods)
    }

    /// By constraint, the topology if its domains are small, unless every node is
    /// one of them.
    pub fn small(&self) -> impl Iterator<Item = Option<&Topology>> {
        self.constraints().map(|(constraint, tally)| {
            let topology = &**tally.pods.topology();
            (topology.is_fine() && constraint.topology_key != HOSTNAME).then_some(topology)
        })
    }

    /// Whether a node is compared with others: it has the labels of all
    /// constraints, or these are optional.
    #[must_use]
    pub fn compares(&self, slot: Slot) -> bool {
        self.constraints().all(|(constraint, tally)| constraint.is_optional || tally.pods.at(slot).is_some())
    }

    /// Weighs the constraints: the more domains have nodes that admit the Pod and
    /// are compared, the more each Pod there counts (upstream's
    /// `topologyNormalizingWeight`). `nodes` is the number of these nodes,
    /// `domains` gives that of their domains, by constraint and topology.
    pub fn weigh(&mut self, nodes: usize, domains: impl Fn(usize, &Topology) -> usize) {
        let constraints = if self.hard { &self.shape.hard_spread } else { &self.shape.soft_spread };
        for (number, (constraint, tally)) in constraints.iter().zip(&mut self.tallies).enumerate() {
            let by_node = constraint.topology_key == HOSTNAME;
            tally.weight = weight(if by_node { nodes } else { domains(number, tally.pods.topology()) });
        }
    }

    /// A Pod has been placed on a node (`by` is 1), or leaves it (-1). Says
    /// whether that makes a difference.
    pub fn shift(&mut self, namespace: &str, labels: &Labels, slot: Slot, by: i64) -> bool {
        if self.tallies.is_empty() || *self.namespace != *namespace {
            return false;
        }
        let constraints = if self.hard { &self.shape.hard_spread } else { &self.shape.soft_spread };
        let mut differs = false;
        for (constraint, tally) in constraints.iter().zip(&mut self.tallies) {
            if tally.includes(slot) && constraint.selector.matches(labels) {
                tally.shift(slot, by);
                differs = true;
            }
        }
        differs
    }

    /// Why a node is not admissible, if it is not.
    #[must_use]
    pub fn reject(&self, slot: Slot) -> Option<Rejection> {
        for (constraint, tally) in self.constraints() {
            let Some(pods) = tally.pods.at(slot) else { return Some(Rejection::SpreadLabelMissing) };
            if pods + i64::from(tally.self_match) > tally.least(constraint) + i64::from(constraint.max_skew) {
                return Some(Rejection::Spread);
            }
        }
        None
    }

    /// By constraint, how many of the Pods that are expected on a node it counts.
    pub fn expected<'a>(
        &self,
        slot: Slot,
        pods: impl Iterator<Item = &'a Arc<PodInfo>> + Clone,
    ) -> impl Iterator<Item = i64> {
        self.constraints().map(move |(constraint, tally)| {
            let own = pods.clone().filter(|pod| tally.includes(slot) && pod.name.namespace == self.namespace);
            own.filter(|pod| constraint.selector.matches(&pod.labels)).count() as i64
        })
    }

    /// Why a node is not admissible any more when the Pods have come that are
    /// expected there, if it is not.
    #[must_use]
    pub fn reject_beside<'a>(
        &self,
        slot: Slot,
        expected: impl Iterator<Item = &'a Arc<PodInfo>> + Clone,
    ) -> Option<Rejection> {
        self.constraints().zip(self.expected(slot, expected)).find_map(|((constraint, tally), more)| {
            let pods = tally.pods.at(slot).filter(|_| more > 0)?;
            let most = tally.least_with(constraint, pods, more) + i64::from(constraint.max_skew);
            (pods + more + i64::from(tally.self_match) > most).then_some(Rejection::Spread)
        })
    }

    /// How crowded a node's domains are, as the constraints were last weighed.
    #[must_use]
    pub fn crowd(&self, slot: Slot) -> Crowd {
        let mut near = 0i64;
        for (constraint, tally) in self.constraints() {
            let Some(pods) = tally.pods.at(slot) else {
                if constraint.is_optional {
                    continue;
                }
                return Crowd::OUTSIDE;
            };
            near += pods * tally.weight + i64::from(constraint.max_skew.saturating_sub(1)) * UNIT;
        }
        Crowd { near, zone: 0 }
    }
}

/// What stands for 1 in the sum of Pods and their weights: enough for thousandths
/// of points, and not too much for numbers of Pods.
const UNIT: i64 = 1 << 15;

/// `ln(domains + 2)`, in [`UNIT`]s.
fn weight(domains: usize) -> i64 {
    ((domains as f64 + 2.0).ln() * UNIT as f64).round() as i64
}

/// The default for Pods with an owner and no constraints of their own: few
/// siblings on the same node and in the same zone.
#[derive(Default)]
pub struct Siblings {
    /// Without one nobody is counted.
    owner: Option<Arc<str>>,
    /// By slot.
    on_nodes: Vec<i64>,
    in_zones: Counts,
}

impl Siblings {
    /// Siblings of Pods with this owner.
    #[must_use]
    pub fn new(state: &ClusterState, owner: Option<&Arc<str>>) -> Self {
        let Some(owner) = owner else { return Self::default() };
        let on_nodes = vec![0; state.slot_count()];
        let mut siblings = Self { owner: Some(Arc::clone(owner)), on_nodes, in_zones: Counts::new(state, ZONE) };
        for (slot, count) in state.siblings(owner).into_iter().flatten() {
            siblings.add(*slot, i64::from(*count));
        }
        siblings
    }

    /// A Pod has been placed on a node (`by` is 1), or leaves it (-1). Says
    /// whether it is a sibling.
    pub fn shift(&mut self, pod: &PodInfo, slot: Slot, by: i64) -> bool {
        let counts = self.owner.is_some() && pod.owner == self.owner && !pod.terminating;
        if counts {
            self.add(slot, by);
        }
        counts
    }

    fn add(&mut self, slot: Slot, more: i64) {
        // A newer slot has no node, only Pods that name one.
        if let Some(siblings) = self.on_nodes.get_mut(slot.0 as usize) {
            *siblings += more;
        }
        self.in_zones.add(slot, more);
    }

    /// Siblings on a node.
    #[must_use]
    pub fn on_node(&self, slot: Slot) -> i64 {
        self.on_nodes.get(slot.0 as usize).copied().unwrap_or(0)
    }

    /// Siblings in the zone of a node.
    #[must_use]
    pub fn in_zone_of(&self, slot: Slot) -> i64 {
        self.in_zones.at(slot).unwrap_or(0)
    }

    /// What is counted by zone.
    #[must_use]
    pub fn in_zones(&self) -> &Counts {
        &self.in_zones
    }

    /// How crowded it is around a node.
    #[must_use]
    pub fn crowd(&self, slot: Slot) -> Crowd {
        Crowd { near: self.on_node(slot), zone: self.in_zone_of(slot) }
    }
}
