//! The moves of `barque schedule rebalance`: chosen by score, under the rules of all moves.

use std::collections::HashMap;
use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::api::core::v1::{Pod, Volume};
use barque_api::pod_move::FAILED_MOVE;
use barque_store::{Draft, Key, ObjectName, Op, Snapshot};
use serde_json::Value;

use super::nodes::healthy_nodes;
use super::workload::{BUDGETS, Obstacle, Replica, Workload, check_opt_out, is_local};
use crate::load::{LoadError, load};
use crate::profile::Profiles;
use crate::rebalance::{Limits, Move, rebalance_among};

/// How Pods are moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strategy {
    /// The new Pod comes first.
    Surge,
    /// The old Pod goes first. Pods with local data stay.
    Evict,
    /// The old Pod goes first, and loses its local data.
    EvictLosingData,
}

/// The Pods that would score higher on another node.
#[derive(Debug, Default)]
pub struct Proposal {
    /// Each with the surge Pod whose creation begins it, or with `None` for an eviction.
    pub moves: Vec<(Move, Result<Option<Object>, Obstacle>)>,
    /// What would help after those moves, but the strategy forbids. [`Limits::moves`] does not apply.
    pub skipped: Vec<(Move, Obstacle)>,
}

impl Proposal {
    /// `objects` are those of [`load`], and the Deployments, which only [`Strategy::Surge`] cannot do without.
    pub fn new(
        objects: Vec<Value>,
        profiles: Arc<Profiles>,
        limits: Limits,
        strategy: Strategy,
    ) -> Result<Self, LoadError> {
        let snapshot = snapshot_of(&objects);
        let workloads = Workload::all(&snapshot, |_| strategy == Strategy::Surge);
        let states: HashMap<&str, Result<&Workload<'_>, Obstacle>> =
            workloads.iter().map(|(uid, it)| (*uid, check_steady(it).map(|()| it))).collect();
        let (mut movable, mut obstacles) = (HashMap::new(), HashMap::new());
        for pod in Replica::all(&snapshot) {
            let verdict: Result<Option<&Workload<'_>>, Obstacle> = if strategy == Strategy::Surge {
                let workload = pod.owner().and_then(|owner| states.get(owner.uid.as_str()).copied());
                let surge = workload.unwrap_or(Err(Obstacle::Irreplaceable)).and_then(|it| match it.check(&pod) {
                    // A wrong annotation is shown as its move's result.
                    Ok(()) | Err(Obstacle::InvalidAnnotation) => Ok(Some(it)),
                    Err(obstacle) => Err(obstacle),
                });
                // An obstacle that also prevents an eviction is the one to remove first.
                surge.map_err(|obstacle| check_eviction(&snapshot, &pod, strategy).err().unwrap_or(obstacle))
            } else {
                check_eviction(&snapshot, &pod, strategy).map(|()| None)
            };
            let name = pod.record.key().object.clone();
            match verdict {
                Ok(workload) => {
                    movable.insert(name, (workload, pod));
                }
                Err(obstacle) => {
                    obstacles.insert(name, obstacle);
                }
            }
        }
        let name = |it: &Move| ObjectName::new(it.namespace.as_str(), it.pod.as_str());
        let healthy = healthy_nodes(&snapshot);
        let is_open = |node: &str| healthy.contains(node);
        let (mut state, mut proposal) = (load(objects, profiles)?, Self::default());
        for proposed in rebalance_among(&mut state, limits, |pod| movable.contains_key(&pod.name), is_open) {
            let (workload, pod) = &movable[&name(&proposed)];
            let surge = workload.map(|it| it.surge(pod, &proposed.to)).transpose();
            proposal.moves.push((proposed, surge));
        }
        let unlimited = Limits { moves: limits.looks, ..limits };
        for proposed in rebalance_among(&mut state, unlimited, |pod| obstacles.contains_key(&pod.name), is_open) {
            let obstacle = obstacles[&name(&proposed)];
            proposal.skipped.push((proposed, obstacle));
        }
        Ok(proposal)
    }
}

fn check_steady(workload: &Workload<'_>) -> Result<(), Obstacle> {
    if !workload.is_complete() {
        return Err(Obstacle::Changing);
    }
    if workload.is_ready() { Ok(()) } else { Err(Obstacle::NotReady) }
}

/// Disruption budgets are left to the Eviction API.
fn check_eviction(snapshot: &Snapshot, replica: &Replica<'_>, strategy: Strategy) -> Result<(), Obstacle> {
    let pod = replica.record.typed_once::<Pod>().map_err(|_| Obstacle::Irreplaceable)?;
    let namespace = &*replica.record.key().object.namespace;
    let find = |kind: &str, name: &str, uid: &str| -> Option<Arc<Object>> {
        snapshot.find(resource_of(kind)?, namespace, name).filter(|it| it.uid() == uid).map(|it| it.object_once())
    };
    let set = replica.owner().and_then(|it| find(&it.kind, &it.name, &it.uid));
    let deployment = set.as_ref().and_then(|set| set.controller()).and_then(|it| find(&it.kind, &it.name, &it.uid));
    check_opt_out(snapshot, deployment.as_deref().or(set.as_deref()), &pod)?;
    if replica.is("Ready") && set.as_ref().is_some_and(|set| set.annotation(FAILED_MOVE).is_some()) {
        return Err(Obstacle::FailedMove);
    }
    if set.is_some_and(|set| !set.text(&["spec", "template", "spec", "nodeName"]).is_empty()) {
        return Err(Obstacle::Pinned);
    }
    let claimed_path = |volume: &Volume| -> Option<Value> {
        let name = &volume.persistent_volume_claim.as_ref()?.claim_name;
        let claim = snapshot.find("persistentvolumeclaims", namespace, name)?;
        let bound = snapshot.find("persistentvolumes", "", &claim.text(&["spec", "volumeName"]))?;
        bound.field(&["spec", "hostPath"]).or_else(|| bound.field(&["spec", "local"]))
    };
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    if strategy != Strategy::EvictLosingData && volumes.any(|it| is_local(it) || claimed_path(it).is_some()) {
        return Err(Obstacle::LocalData);
    }
    Ok(())
}

fn resource_of(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "Pod" => "pods",
        "Node" => "nodes",
        "Namespace" => "namespaces",
        "Event" => "events",
        "Deployment" => "deployments.apps",
        "ReplicaSet" => "replicasets.apps",
        "ReplicationController" => "replicationcontrollers",
        "PersistentVolume" => "persistentvolumes",
        "PersistentVolumeClaim" => "persistentvolumeclaims",
        "PodDisruptionBudget" => BUDGETS,
        "StatefulSet" => "statefulsets.apps",
        _ => return None,
    })
}

/// The objects that the rules read, as a master has them.
pub fn snapshot_of(objects: &[Value]) -> Snapshot {
    let mut snapshot = Snapshot::default();
    for object in objects.iter().filter_map(|it| Object::from_value(it.clone()).ok()) {
        let Some(resource) = resource_of(object.kind()) else { continue };
        snapshot.stage(&Op::Put(Key::new(resource, object.namespace(), object.name()), Draft::encode(&object)));
    }
    snapshot
}
