//! The rules of [`barque_api::uniqueness`], applied to a snapshot: which bound Pods must not start.
//!
//! A bound Pod may run until its object has ended or is gone. That takes its agent's word, a fencing
//! lease's wait, or an administrator. So a Pod that a snapshot shows without a twin has none running.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use barque_api::uniqueness::writers::{claim_of, written};
use barque_api::uniqueness::{self, Exclusive, Holder, Tie};
use barque_api::volume_properties::{NodeStorage, fenced_data};
use barque_faults::Bug;
use barque_store::{Record, Snapshot};

use crate::controller::Picture;
use crate::epoch;
use crate::index::Index;
use crate::outline::Outline;
use crate::writers::{self, Rival};

fn claim(snapshot: &Snapshot, pod: &Pod, name: &str) -> Option<Arc<PersistentVolumeClaim>> {
    snapshot.find("persistentvolumeclaims", pod.metadata.namespace.as_deref()?, name)?.typed().ok()
}

/// What a Pod must not share. It must be unique if there is anything.
pub fn exclusives(snapshot: &Snapshot, pod: &Pod) -> Vec<Exclusive> {
    uniqueness::exclusives(pod, |name| claim(snapshot, pod, name)?.spec.as_ref()?.access_modes.clone())
}

/// The volumes of a Pod's bound claims, by the claims' names.
pub fn volumes<'a>(snapshot: &Snapshot, pod: &'a Pod) -> Vec<(&'a str, Arc<PersistentVolume>)> {
    let volume_of = |name: &'a str| {
        let claim = claim(snapshot, pod, name)?;
        Some((
            name,
            snapshot.find("persistentvolumes", "", claim.spec.as_ref()?.volume_name.as_deref()?)?.typed().ok()?,
        ))
    };
    pod.spec.iter().flat_map(uniqueness::claims).filter_map(volume_of).collect()
}

/// What keeps a bound Pod on its node.
pub fn tie(snapshot: &Snapshot, pod: &Pod) -> Option<Tie> {
    let volumes = volumes(snapshot, pod);
    let (spec, bound) = (pod.spec.as_ref()?, || volumes.iter().map(|(claim, volume)| (*claim, &**volume)));
    let storage = || NodeStorage::of(&*snapshot.find("nodes", "", spec.node_name.as_deref()?)?.typed::<Node>().ok()?);
    uniqueness::tie(spec, bound()).or_else(|| {
        let mut paths = fenced_data(pod, bound()).into_iter();
        paths
            .find(|path| storage().is_some_and(|it| it.is_on_own_disk(path)))
            .map(|path| Tie::HostPath(path.to_owned()))
    })
}

fn holder(outline: &Outline) -> Option<Holder<'_>> {
    Holder::new(&outline.node_name, &outline.phase, outline.metadata.deletion_timestamp.is_some())
}

/// Whether the workload that an object belongs to is gone, so that the garbage collector will delete it.
fn is_abandoned(snapshot: &Snapshot, namespace: &str, metadata: &ObjectMeta) -> bool {
    let Some(owner) = metadata.owner_references.iter().flatten().find(|it| it.controller == Some(true)) else {
        return false;
    };
    let resource = match owner.kind.as_str() {
        "ReplicaSet" => "replicasets.apps",
        "Deployment" => "deployments.apps",
        "ReplicationController" => "replicationcontrollers",
        "Job" => "jobs.batch",
        _ => return false,
    };
    let found = snapshot.find(resource, namespace, &owner.name).filter(|it| it.uid() == owner.uid);
    let found = found.and_then(|it| serde_json::from_value::<ObjectMeta>(it.field(&["metadata"])?).ok());
    // Only one step further, because owners can form a cycle.
    found.is_none_or(|it| {
        it.deletion_timestamp.is_some()
            || (owner.kind == "ReplicaSet" && is_of_deployment(&it) && is_abandoned(snapshot, namespace, &it))
    })
}

fn is_of_deployment(metadata: &ObjectMeta) -> bool {
    metadata.owner_references.iter().flatten().any(|it| it.controller == Some(true) && it.kind == "Deployment")
}

/// Whether a Pod must be unique, and may be running. One that cannot be decoded counts.
pub fn may_be_writing(snapshot: &Snapshot, record: &Record) -> bool {
    Outline::of(record).is_none_or(|outline| {
        outline.may_be_unique
            && holder(&outline).is_some()
            && !record.typed::<Pod>().is_ok_and(|pod| exclusives(snapshot, &pod).is_empty())
    })
}

/// A claim's key leaves out its access mode, which the Pod does not show.
fn index_key(namespace: &str, held: &Exclusive) -> Arc<str> {
    Arc::from(match held {
        Exclusive::Claim(name) | Exclusive::NodeClaim(name) => format!("{namespace}/{name}"),
        other => format!("{namespace}/{other:?}"),
    })
}

/// Paths can lie in each other, so all those of a node have one key.
fn data_key(namespace: &str, node: &str, data: &Path) -> Arc<str> {
    match claim_of(data) {
        Some(claim) => index_key(namespace, &Exclusive::NodeClaim(claim.to_owned())),
        None => Arc::from(format!("/{node}")),
    }
}

fn index_keys(record: &Record) -> Vec<Arc<str>> {
    let is_live = Outline::of(record).is_some_and(|outline| outline.may_be_unique && holder(&outline).is_some());
    let Some(pod) = is_live.then(|| record.typed::<Pod>().ok()).flatten() else { return Vec::new() };
    let mut held = uniqueness::exclusives(&pod, |_| None);
    held.retain(|held| !matches!(held, Exclusive::Identity(_)));
    let namespace = &record.key().object.namespace;
    let mut keys: BTreeSet<Arc<str>> = held.iter().map(|held| index_key(namespace, held)).collect();
    if let Some(spec) = writers::spec(record) {
        let node = spec["nodeName"].as_str().unwrap_or_default();
        keys.extend(written(&spec).iter().map(|data| data_key(namespace, node, data)));
    }
    keys.into_iter().collect()
}

/// Finds the twins of Pods.
pub struct Twins {
    holders: Index,
    enforces_read_write_once: bool,
}

impl Twins {
    /// Without `enforces_read_write_once`, only its volume's attachment keeps such a claim to one node.
    pub fn new(enforces_read_write_once: bool) -> Self {
        Self { holders: Index::new("pods", index_keys), enforces_read_write_once }
    }

    /// By UID, why those of `pods` that must not start wait. `awaited` gives [`epoch::awaited`].
    pub fn holds<'a>(
        &self,
        picture: &Picture,
        pods: impl Iterator<Item = &'a Arc<Record>>,
        awaited: impl Fn() -> Arc<[String]>,
    ) -> BTreeMap<String, String> {
        let hold = |record: &Arc<Record>| {
            let outline = Outline::of(record)?;
            if !outline.may_be_unique {
                let why = self.other_writer(picture, record, &outline)?;
                return Some((record.uid().to_owned(), why));
            }
            let (holder, pod) = (holder(&outline)?, record.typed::<Pod>().ok()?);
            let held = exclusives(picture, &pod);
            let twin = held.iter().find_map(|held| self.twin(picture, record, holder, held));
            let twin = twin.or_else(|| self.other_writer(picture, record, &outline));
            let why = twin.or_else(|| former_twin(picture, &pod, holder.node, &held, &awaited()))?;
            Some((record.uid().to_owned(), why))
        };
        pods.filter_map(hold).collect()
    }

    fn twin(&self, picture: &Picture, pod: &Record, own: Holder<'_>, held: &Exclusive) -> Option<String> {
        match held {
            Exclusive::Identity(_) => return None,
            Exclusive::NodeClaim(_) if !self.enforces_read_write_once => return None,
            Exclusive::Key(_) if barque_faults::bug(Bug::TwinStartsEarly) => return None,
            _ => {}
        }
        let others = self.holders.lookup(&picture.view, picture, &index_key(&pod.key().object.namespace, held));
        // Its node has the claim already. Any other user has started before that was enforced, or waits.
        let runs_here = |other: &Arc<Record>| {
            Outline::of(other).is_some_and(|outline| {
                holder(&outline).is_some_and(|other| other.has_started && other.node == own.node)
            })
        };
        if matches!(held, Exclusive::NodeClaim(_)) && others.iter().any(runs_here) {
            return None;
        }
        others.iter().filter(|other| other.uid() != pod.uid()).find_map(|other| {
            let outline = Outline::of(other)?;
            let mut other_holder = holder(&outline)?;
            other_holder.is_ending |= is_abandoned(picture, &other.key().object.namespace, &outline.metadata);
            let (name, node) = (&other.key().object.name, &outline.node_name);
            held.blocks(own, other_holder)
                .then(|| format!("the Pod {name} on node {node} also has {held}, and has not ended"))
        })
    }

    /// A Pod that has started was allowed to, so every later writer has waited for it or shares with it.
    fn other_writer(&self, picture: &Picture, pod: &Record, outline: &Outline) -> Option<String> {
        let own = holder(outline).filter(|own| !own.has_started && !barque_faults::bug(Bug::TwinStartsEarly))?;
        let project = writers::project_of_job(&outline.metadata);
        let writer = writers::writer(picture, pod);
        let is_unique = writer.is_some();
        let writer = writer.or_else(|| project.and_then(|_| writers::job(pod)))?;
        let keys: BTreeSet<Arc<str>> =
            writer.data.iter().map(|data| data_key(&writer.namespace, own.node, data)).collect();
        let others = keys.iter().flat_map(|key| self.holders.lookup(&picture.view, picture, key));
        others.filter(|other| other.uid() != pod.uid()).find_map(|other| {
            let outline = Outline::of(&other)?;
            let is_abandoned = is_abandoned(picture, &other.key().object.namespace, &outline.metadata);
            let rival = Rival { pod: &other, node: &outline.node_name, is_abandoned };
            if is_unique {
                writers::why_held(picture, &writer, own.node, rival)
            } else if writers::project(&outline.metadata) == project {
                writers::why_job_is_held(picture, &writer, own.node, rival)
            } else {
                None
            }
        })
    }
}

/// Why a twin that the store does not show may be running.
fn former_twin(snapshot: &Snapshot, pod: &Pod, node: &str, held: &[Exclusive], awaited: &[String]) -> Option<String> {
    if held.is_empty() || awaited.is_empty() || barque_faults::bug(Bug::EpochForgets) {
        return None;
    }
    let volumes = volumes(snapshot, pod);
    let can_be_elsewhere = uniqueness::can_have_twin_elsewhere(
        held,
        pod.spec.as_ref()?,
        volumes.iter().map(|(claim, volume)| (*claim, &**volume)),
    );
    if can_be_elsewhere {
        Some(epoch::describe(awaited))
    } else {
        awaited.iter().any(|it| it == node).then(|| epoch::describe(&[node.to_owned()]))
    }
}

#[cfg(test)]
#[path = "twins_tests.rs"]
mod tests;
