//! Which Pods must never run twice, which Pods are each other's twins, and whether a Pod can move.
//! Everything that starts, replaces or releases a Pod asks here. See `docs/rfd/0018-one-writer.md`.

mod mobility;
#[cfg(test)]
mod tests;
pub mod writers;

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use self::mobility::tied_claims;
pub use self::mobility::{Tie, tie};
use crate::fencing::opts_in;
use crate::volume_properties::Properties;

/// Of the Pods in a namespace that have this annotation with the same value, one runs at a time.
pub const ANNOTATION: &str = "barque.dev/unique";
/// The reason of the event and of the container state of a Pod that must not start yet.
pub const WAITING: &str = "WaitingForTwin";
/// The resource name of the record in a node's assignment that says which of its Pods must not start: a JSON map
/// from UID to reason. What runs of them goes on. Agents that do not know the record ignore it.
pub const HOLDS: &str = "uniqueness.barque.io/holds";
/// The label whose value ends the name of a Deployment's ReplicaSet.
const TEMPLATE_HASH: &str = "pod-template-hash";

/// Who may use a claim at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Any Pods.
    Shared,
    /// The Pods of one node.
    OneNode,
    /// One Pod.
    OnePod,
}

impl Access {
    /// Of a claim or volume with these access modes. `ReadOnlyMany` beside `ReadWriteOnce` still allows only one writer.
    pub fn of(modes: &[String]) -> Self {
        let has = |mode: &str| modes.iter().any(|it| it == mode);
        if has("ReadWriteOncePod") {
            Self::OnePod
        } else if has("ReadWriteMany") || (has("ReadOnlyMany") && !has("ReadWriteOnce")) {
            Self::Shared
        } else {
            Self::OneNode
        }
    }
}

/// Something in a Pod's namespace that the Pod must not share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Exclusive {
    /// The name of a StatefulSet's Pod. The store lets one Pod have it.
    Identity(String),
    /// A value of [`ANNOTATION`].
    Key(String),
    /// A fenced Pod's place in a workload. Its replicas run together, but none starts while another is ending.
    Replica(String),
    /// A `ReadWriteOncePod` claim.
    Claim(String),
    /// A `ReadWriteOnce` claim, which the Pods of one node may share.
    NodeClaim(String),
}

impl fmt::Display for Exclusive {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Identity(name) => write!(formatter, "the StatefulSet identity {name}"),
            Self::Key(key) => write!(formatter, "the annotation {ANNOTATION}: {key:?}"),
            Self::Replica(workload) => write!(formatter, "a fenced replica of {workload}"),
            Self::Claim(name) => write!(formatter, "the ReadWriteOncePod claim {name}"),
            Self::NodeClaim(name) => write!(formatter, "the ReadWriteOnce claim {name}"),
        }
    }
}

/// A Pod's value of [`ANNOTATION`].
pub fn key(annotations: Option<&BTreeMap<String, String>>) -> Option<&str> {
    annotations?.get(ANNOTATION).map(String::as_str)
}

/// Whether an update must stop a Pod with these annotations before it starts the one that replaces it.
pub fn forbids_surge(annotations: Option<&BTreeMap<String, String>>) -> bool {
    opts_in(annotations) || key(annotations).is_some()
}

/// What a Pod's metadata alone makes it hold.
pub fn by_metadata(metadata: &ObjectMeta) -> Vec<Exclusive> {
    let name = metadata.name.as_deref().unwrap_or_default();
    let owner = metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
    let mut held: Vec<Exclusive> =
        key(metadata.annotations.as_ref()).map(str::to_owned).map(Exclusive::Key).into_iter().collect();
    if owner.is_some_and(|owner| owner.kind == "StatefulSet") {
        held.push(Exclusive::Identity(name.to_owned()));
    } else if opts_in(metadata.annotations.as_ref()) {
        let hash = metadata.labels.as_ref().and_then(|labels| labels.get(TEMPLATE_HASH));
        // A DaemonSet's Pods on other nodes do not replace it.
        held.push(Exclusive::Replica(match owner.filter(|owner| owner.kind != "DaemonSet") {
            None => format!("Pod {name}"),
            Some(owner) => match hash.and_then(|hash| owner.name.strip_suffix(hash.as_str())?.strip_suffix('-')) {
                Some(deployment) => format!("Deployment {deployment}"),
                None => format!("{} {}", owner.kind, owner.name),
            },
        }));
    }
    held
}

/// The names of the claims that a Pod can hand on. An ephemeral volume ends with it.
pub fn claims(spec: &PodSpec) -> impl Iterator<Item = &str> {
    spec.volumes
        .iter()
        .flatten()
        .filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.as_str()))
}

/// Everything that a Pod holds. It must be unique if there is anything.
/// `modes_of` gives a claim's access modes; one that it does not know counts as `ReadWriteOnce`.
pub fn exclusives(pod: &Pod, modes_of: impl Fn(&str) -> Option<Vec<String>>) -> Vec<Exclusive> {
    let mut held = by_metadata(&pod.metadata);
    for name in pod.spec.iter().flat_map(claims).map(str::to_owned) {
        match Access::of(&modes_of(&name).unwrap_or_default()) {
            Access::Shared => {}
            Access::OneNode => held.push(Exclusive::NodeClaim(name)),
            Access::OnePod => held.push(Exclusive::Claim(name)),
        }
    }
    held
}

/// A Pod that is bound to a node, and that neither its agent, a lease nor an administrator has declared ended.
#[derive(Debug, Clone, Copy)]
pub struct Holder<'a> {
    /// Its node.
    pub node: &'a str,
    /// It is past the phase `Pending`, so it was once allowed to start.
    pub has_started: bool,
    /// It is being deleted.
    pub is_ending: bool,
}

impl<'a> Holder<'a> {
    /// `None` for a Pod that is not bound, or has ended.
    pub fn new(node: &'a str, phase: &str, is_ending: bool) -> Option<Self> {
        let is_live = !node.is_empty() && !matches!(phase, "Succeeded" | "Failed");
        is_live.then_some(Self { node, has_started: phase == "Running", is_ending })
    }
}

impl Exclusive {
    /// Whether `pod` must not start while `other` holds this too.
    ///
    /// Of two twins that have both not started, neither may: either could have been allowed to a moment ago.
    pub fn blocks(&self, pod: Holder<'_>, other: Holder<'_>) -> bool {
        match self {
            Self::Identity(_) | Self::Key(_) | Self::Claim(_) => !pod.has_started || other.has_started,
            // Pods that shared a claim before it was enforced go on.
            Self::NodeClaim(_) => !pod.has_started && pod.node != other.node,
            Self::Replica(_) => !pod.has_started && other.is_ending,
        }
    }
}

/// Whether a bound Pod that holds `held` can have a twin on another machine that writes to the same data.
/// `volumes` are those of its claims, by the claims' names.
pub fn can_have_twin_elsewhere<'a>(
    held: &[Exclusive],
    spec: &PodSpec,
    volumes: impl IntoIterator<Item = (&'a str, &'a PersistentVolume)>,
) -> bool {
    let tied: Vec<&str> = tied_claims(spec, volumes).collect();
    let is_all_local = !tied.is_empty()
        && claims(spec).all(|claim| tied.contains(&claim))
        && !spec.volumes.iter().flatten().filter_map(Properties::of_inline).any(Properties::is_remote);
    held.iter().any(|held| match held {
        Exclusive::Identity(_) => true,
        Exclusive::Key(_) | Exclusive::Replica(_) => !is_all_local,
        Exclusive::Claim(name) | Exclusive::NodeClaim(name) => !tied.contains(&name.as_str()),
    })
}
