//! The moves of `barque schedule rebalance`: chosen by score, under the rules of all moves.

use std::collections::HashMap;
use std::sync::Arc;

use barque_api::Object;
use barque_store::{Draft, Key, ObjectName, Op, Snapshot};
use serde_json::Value;

use super::workload::{BUDGETS, Obstacle, Workload};
use crate::load::{LoadError, load};
use crate::profile::Profiles;
use crate::rebalance::{Limits, Move, rebalance_among};

/// Proposes moves, each with the surge Pod whose creation begins it. `objects` are those of [`load`], and the Deployments.
pub fn propose(
    objects: Vec<Value>,
    profiles: Arc<Profiles>,
    limits: Limits,
) -> Result<Vec<(Move, Result<Object, Obstacle>)>, LoadError> {
    let snapshot = snapshot_of(&objects);
    let workloads = Workload::all(&snapshot, |_| true);
    let mut movable = HashMap::new();
    for workload in workloads.values().filter(|it| it.is_complete() && it.is_ready()) {
        // A wrong annotation is shown as its move's result.
        let pods =
            workload.pods.iter().filter(|pod| matches!(workload.check(pod), Ok(()) | Err(Obstacle::InvalidAnnotation)));
        movable.extend(pods.map(|pod| (pod.record.key().object.clone(), (workload, pod))));
    }
    let moves = rebalance_among(&mut load(objects, profiles)?, limits, |pod| movable.contains_key(&pod.name));
    let with_surge = |proposed: Move| {
        let (workload, pod) = movable.get(&ObjectName::new(proposed.namespace.as_str(), proposed.pod.as_str()))?;
        let surge = workload.surge(pod, &proposed.to);
        Some((proposed, surge))
    };
    Ok(moves.into_iter().filter_map(with_surge).collect())
}

/// The objects that the rules read, as a master has them.
pub fn snapshot_of(objects: &[Value]) -> Snapshot {
    let mut snapshot = Snapshot::default();
    for object in objects.iter().filter_map(|it| Object::from_value(it.clone()).ok()) {
        let resource = match object.kind() {
            "Pod" => "pods",
            "Node" => "nodes",
            "Event" => "events",
            "Deployment" => "deployments.apps",
            "ReplicaSet" => "replicasets.apps",
            "ReplicationController" => "replicationcontrollers",
            "PersistentVolume" => "persistentvolumes",
            "PersistentVolumeClaim" => "persistentvolumeclaims",
            "PodDisruptionBudget" => BUDGETS,
            _ => continue,
        };
        snapshot.stage(&Op::Put(Key::new(resource, object.namespace(), object.name()), Draft::encode(&object)));
    }
    snapshot
}
