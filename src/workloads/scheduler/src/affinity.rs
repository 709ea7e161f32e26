//! Affinity and anti-affinity between Pods (upstream's `InterPodAffinity`).

use std::collections::HashMap;
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::PodAffinityTerm;

use crate::failure::Rejection;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::selector::{Labels, Selector};
use crate::state::{ClusterState, Slot};
use crate::topology::Counts;

/// Labels of namespaces.
pub type Namespaces = HashMap<Arc<str>, Labels>;

/// Which Pods, and within which topology.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Term {
    selector: Selector,
    namespaces: Vec<String>,
    namespace_selector: Option<Selector>,
    topology_key: String,
}

impl Term {
    /// A term of a Pod in `namespace`. Its selector has had `matchLabelKeys` and
    /// `mismatchLabelKeys` merged since the Pod was made.
    #[must_use]
    pub fn of(term: &PodAffinityTerm, namespace: &str) -> Self {
        let mut namespaces = term.namespaces.clone().unwrap_or_default();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.push(namespace.to_owned());
        }
        Self {
            selector: Selector::of(term.label_selector.as_ref()),
            namespaces,
            namespace_selector: term.namespace_selector.as_ref().map(|s| Selector::of(Some(s))),
            topology_key: term.topology_key.clone(),
        }
    }

    /// Whether the term speaks of Pods with these labels in this namespace.
    #[must_use]
    pub fn matches(&self, namespace: &str, labels: &Labels, namespaces: &Namespaces) -> bool {
        let in_namespace = self.namespaces.iter().any(|n| n == namespace)
            || self.namespace_selector.as_ref().is_some_and(|selector| {
                selector.0.is_empty() || namespaces.get(namespace).is_some_and(|labels| selector.matches(labels))
            });
        in_namespace && self.selector.matches(labels)
    }
}

/// A preference; negative weights repel.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct WeightedTerm {
    /// 1 to 100, negative for anti-affinity.
    pub weight: i64,
    /// The term.
    pub term: Term,
}

/// All terms of a Pod.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Terms {
    /// Pods that must be near.
    pub required: Vec<Term>,
    /// Pods that must not be near.
    pub anti: Vec<Term>,
    /// Pods that should or should not be near.
    pub preferred: Vec<WeightedTerm>,
}

impl Terms {
    /// Whether any term speaks of such Pods.
    #[must_use]
    pub fn concern(&self, namespace: &str, labels: &Labels, namespaces: &Namespaces) -> bool {
        let preferred = self.preferred.iter().map(|p| &p.term);
        self.required.iter().chain(&self.anti).chain(preferred).any(|t| t.matches(namespace, labels, namespaces))
    }
}

/// Counts by topology key.
#[derive(Default)]
struct ByKey(Vec<(String, Counts)>);

impl ByKey {
    fn add(&mut self, state: &ClusterState, key: &str, slot: Slot, more: i64) {
        let at = self.0.iter().position(|(known, _)| known == key).unwrap_or_else(|| {
            self.0.push((key.to_owned(), Counts::new(state, key)));
            self.0.len() - 1
        });
        self.0[at].1.add(slot, more);
    }

    /// The numbers of the domains in which a node is.
    fn at(&self, slot: Slot) -> impl Iterator<Item = i64> {
        self.counts().filter_map(move |counts| counts.at(slot))
    }

    fn counts(&self) -> impl Iterator<Item = &Counts> {
        self.0.iter().map(|(_, counts)| counts)
    }
}

/// What the Pods in the cluster mean for one kind of incoming Pod; kept up to
/// date while a plan places Pods.
pub struct Neighbours {
    namespace: Arc<str>,
    labels: Arc<Labels>,
    own: Option<Arc<Terms>>,
    /// Per own required term.
    required: Vec<Counts>,
    /// Per own anti-affinity term.
    anti: Vec<Counts>,
    /// Pods there that do not want this one near.
    refused_by: ByKey,
    /// Sums of weights.
    preferred: ByKey,
    /// Pods there of which the required affinity wants this one near.
    wanted_by: ByKey,
    /// The Pod fulfils its own required terms.
    matches_itself: bool,
}

impl Neighbours {
    /// Of a Pod with these labels and terms, in a cluster.
    #[must_use]
    pub fn new(state: &ClusterState, namespace: &Arc<str>, labels: &Arc<Labels>, own: Option<&Arc<Terms>>) -> Self {
        let counts = |term: &Term| Counts::new(state, &term.topology_key);
        let namespaces = state.namespaces();
        let mut neighbours = Self {
            namespace: Arc::clone(namespace),
            labels: Arc::clone(labels),
            own: own.cloned(),
            required: own.iter().flat_map(|own| &own.required).map(counts).collect(),
            anti: own.iter().flat_map(|own| &own.anti).map(counts).collect(),
            refused_by: ByKey::default(),
            preferred: ByKey::default(),
            wanted_by: ByKey::default(),
            matches_itself: own
                .is_some_and(|t| t.required.iter().all(|term| term.matches(namespace, labels, namespaces))),
        };
        if own.is_some() {
            for (population, nodes) in state.populations() {
                let relation = neighbours.relation(&population.namespace, &population.labels, namespaces);
                if relation.is_empty() {
                    continue;
                }
                for (slot, count) in nodes {
                    neighbours.count_pods(state, &relation, *slot, i64::from(count.all));
                }
            }
        }
        for (terms, nodes) in state.terms() {
            if !terms.concern(namespace, labels, namespaces) {
                continue;
            }
            for (slot, count) in nodes {
                neighbours.count_terms(state, terms, *slot, i64::from(*count));
            }
        }
        neighbours
    }

    /// A Pod has been placed on a node (`by` is 1), or leaves it (-1). Says
    /// whether that makes a difference.
    pub fn shift(
        &mut self,
        state: &ClusterState,
        namespace: &str,
        labels: &Labels,
        terms: Option<&Terms>,
        slot: Slot,
        by: i64,
    ) -> bool {
        let relation = self.relation(namespace, labels, state.namespaces());
        if !relation.is_empty() {
            self.count_pods(state, &relation, slot, by);
        }
        let counted = terms.is_some_and(|terms| self.count_terms(state, terms, slot, by));
        counted || !relation.is_empty()
    }

    /// What is counted by domain.
    pub fn counts(&self) -> impl Iterator<Item = &Counts> {
        let by_key = self.refused_by.counts().chain(self.preferred.counts()).chain(self.wanted_by.counts());
        self.required.iter().chain(&self.anti).chain(by_key)
    }

    /// Which own terms speak of such Pods.
    fn relation(&self, namespace: &str, labels: &Labels, namespaces: &Namespaces) -> Relation {
        let Some(own) = &self.own else { return Relation::default() };
        let matches = |term: &Term| term.matches(namespace, labels, namespaces);
        let positions = |terms: &[Term]| -> Vec<usize> {
            terms.iter().enumerate().filter(|(_, t)| matches(t)).map(|(i, _)| i).collect()
        };
        Relation {
            // As upstream: a Pod counts only if it fulfils all required terms.
            required: !own.required.is_empty() && own.required.iter().all(matches),
            anti: positions(&own.anti),
            preferred: own.preferred.iter().enumerate().filter(|(_, p)| matches(&p.term)).map(|(i, _)| i).collect(),
        }
    }

    fn count_pods(&mut self, state: &ClusterState, relation: &Relation, slot: Slot, count: i64) {
        let Some(own) = &self.own else { return };
        if relation.required {
            for counts in &mut self.required {
                counts.add(slot, count);
            }
        }
        for at in &relation.anti {
            self.anti[*at].add(slot, count);
        }
        for at in &relation.preferred {
            let WeightedTerm { weight, term } = &own.preferred[*at];
            self.preferred.add(state, &term.topology_key, slot, weight * count);
        }
    }

    /// False if none of the terms speaks of the incoming Pod.
    fn count_terms(&mut self, state: &ClusterState, terms: &Terms, slot: Slot, count: i64) -> bool {
        let concerns = |term: &&Term| term.matches(&self.namespace, &self.labels, state.namespaces());
        let mut counted = false;
        for term in terms.anti.iter().filter(concerns) {
            self.refused_by.add(state, &term.topology_key, slot, count);
            counted = true;
        }
        for term in terms.required.iter().filter(concerns) {
            self.wanted_by.add(state, &term.topology_key, slot, count);
            counted = true;
        }
        for WeightedTerm { weight, term } in terms.preferred.iter().filter(|preferred| concerns(&&preferred.term)) {
            self.preferred.add(state, &term.topology_key, slot, weight * count);
            counted = true;
        }
        counted
    }

    /// Why a node is not admissible, if it is not.
    #[must_use]
    pub fn reject(&self, slot: Slot) -> Option<Rejection> {
        if !self.required_hold(slot) {
            return Some(Rejection::PodAffinity);
        }
        if self.anti.iter().any(|counts| counts.at(slot).is_some_and(|pods| pods > 0)) {
            return Some(Rejection::PodAntiAffinity);
        }
        self.refused_by.at(slot).any(|pods| pods > 0).then_some(Rejection::ExistingAntiAffinity)
    }

    /// Why another Pod and this one cannot both be on a node, if they cannot.
    #[must_use]
    pub fn reject_beside(&self, other: &PodInfo, node: &NodeInfo, namespaces: &Namespaces) -> Option<Rejection> {
        let keeps_away = |term: &Term, namespace: &str, labels: &Labels| {
            node.labels.contains_key(&term.topology_key) && term.matches(namespace, labels, namespaces)
        };
        let mut own = self.own.iter().flat_map(|own| &own.anti);
        if own.any(|term| keeps_away(term, &other.name.namespace, &other.labels)) {
            return Some(Rejection::PodAntiAffinity);
        }
        let mut theirs = other.shape.terms.iter().flat_map(|terms| &terms.anti);
        theirs.any(|term| keeps_away(term, &self.namespace, &self.labels)).then_some(Rejection::ExistingAntiAffinity)
    }

    fn required_hold(&self, slot: Slot) -> bool {
        let mut near_all = true;
        for counts in &self.required {
            let Some(pods) = counts.at(slot) else { return false };
            near_all &= pods > 0;
        }
        // The first of a group that wants to be near itself may go anywhere.
        near_all || (self.matches_itself && self.required.iter().all(Counts::is_empty))
    }

    /// Sum of the weights of preferences; each Pod nearby that requires this
    /// one to be near counts with `hard_weight`.
    #[must_use]
    pub fn attraction(&self, slot: Slot, hard_weight: i64) -> i64 {
        self.preferred.at(slot).sum::<i64>() + hard_weight * self.wanted_by.at(slot).sum::<i64>()
    }
}

/// Positions of own terms that speak of some Pods.
#[derive(Default)]
struct Relation {
    required: bool,
    anti: Vec<usize>,
    preferred: Vec<usize>,
}

impl Relation {
    fn is_empty(&self) -> bool {
        !self.required && self.anti.is_empty() && self.preferred.is_empty()
    }
}
