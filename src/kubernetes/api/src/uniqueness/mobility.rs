//! Whether a Pod's replacement could run on another node. The answer needs no list of Nodes, so that
//! an agent and the masters come to the same one.

use std::fmt;

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, PersistentVolume, PodSpec};

use crate::volume_properties::{Properties, Reach, SCRATCH_REMEDY, SHARED_PATHS};

const HOSTNAME: &str = "kubernetes.io/hostname";

/// Why a Pod cannot move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tie {
    /// Only its node reaches the volume of this claim.
    Claim(String),
    /// Its node selector or node affinity admits one node.
    Selector,
    /// It is fenced, and its node found this `hostPath` on its own disk.
    HostPath(String),
}

impl fmt::Display for Tie {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Claim(claim) => write!(formatter, "claim {claim:?} is tied to this node"),
            Self::Selector => formatter.write_str("its node selector or affinity admits only this node"),
            Self::HostPath(path) => write!(
                formatter,
                "hostPath {path} is on the node's own disk; if all nodes share it, list it in {SHARED_PATHS}; \
                 {SCRATCH_REMEDY}"
            ),
        }
    }
}

/// What keeps a bound Pod on its node. `volumes` are those of its claims, by the claims' names.
pub fn tie<'a>(spec: &PodSpec, volumes: impl IntoIterator<Item = (&'a str, &'a PersistentVolume)>) -> Option<Tie> {
    if let Some(claim) = tied_claims(spec, volumes).next() {
        return Some(Tie::Claim(claim.to_owned()));
    }
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
    let is_selected = spec.node_selector.as_ref().is_some_and(|selector| selector.contains_key(HOSTNAME));
    (is_selected || required.is_some_and(|it| admits_one(it, |key, _| names_a_node(key)))).then_some(Tie::Selector)
}

/// Those of a bound Pod's [claims](super::claims) whose volumes only its node reaches.
pub(super) fn tied_claims<'a>(
    spec: &PodSpec,
    volumes: impl IntoIterator<Item = (&'a str, &'a PersistentVolume)>,
) -> impl Iterator<Item = &'a str> {
    let node = spec.node_name.as_deref().unwrap_or_default();
    let lasting = volumes.into_iter().filter(|(name, _)| super::claims(spec).any(|claim| claim == *name));
    lasting.filter(move |(_, volume)| is_tied(volume, node)).map(|(name, _)| name)
}

/// Whether only `node` reaches a volume that a Pod uses there.
pub(super) fn is_tied(volume: &PersistentVolume, node: &str) -> bool {
    let Some(spec) = &volume.spec else { return false };
    let is_local = Properties::of(volume).is_some_and(|it| matches!(it.reach, Reach::Local(_)));
    // CSI drivers for local disks have topology keys of their own, with the node's name as the value.
    let is_of_one_node = |key: &str, value: &str| is_local || names_a_node(key) || value == node;
    let required = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref());
    required.map_or(is_local, |required| admits_one(required, is_of_one_node))
}

fn names_a_node(key: &str) -> bool {
    matches!(key, HOSTNAME | "metadata.name")
}

/// Whether all terms demand the same single value, under a key whose values each belong to one node.
fn admits_one(selector: &NodeSelector, is_of_one_node: impl Fn(&str, &str) -> bool) -> bool {
    let single = |it: &NodeSelectorRequirement| match it.values.as_deref() {
        Some([value]) if it.operator == "In" && is_of_one_node(&it.key, value) => Some(value.clone()),
        _ => None,
    };
    let mut values = selector.node_selector_terms.iter().map(|term| {
        let mut requirements = term.match_expressions.iter().chain(&term.match_fields).flatten();
        requirements.find_map(single)
    });
    values.next().flatten().is_some_and(|first| values.all(|value| value.as_ref() == Some(&first)))
}
