//! Which Pods start again after a graceful shutdown, if their node boots without a
//! leader. The cluster may have replaced them by then, so only those qualify that
//! can run beside a replacement on another node. A Pod that must be unique and
//! can move is `unconfirmed` after a boot, and never does.

use std::collections::BTreeSet;

use barque_api::k8s_openapi::api::core::v1::PersistentVolume;
use barque_api::uniqueness::Access;
use barque_api::volume_properties::Properties;

use super::decide::already_terminal;
use super::model::{Desired, claims};
use super::ports::published;

/// Controllers whose Pods have no identity. An operator's Pods may have one.
const INTERCHANGEABLE: [&str; 3] = ["ReplicaSet", "ReplicationController", "DaemonSet"];

/// The kind of a Pod's controller.
pub(crate) fn controller(pod: &Desired) -> Option<&str> {
    let mut owners = pod.pod.metadata.owner_references.iter().flatten();
    owners.find(|owner| owner.controller == Some(true)).map(|owner| owner.kind.as_str())
}

/// Whether a Pod that a shutdown stops may start again without a leader.
pub(crate) fn is_resumable(pod: &Desired) -> bool {
    !pod.deleting() && !pod.unconfirmed && !is_given_up(pod) && tolerates_a_replacement(pod)
}

/// Whether a new Pod must wait until `other` has stopped. The cluster takes `other`
/// for ended and has given its volumes and ports away, but it may have been resumed.
pub(crate) fn waits_for(pod: &Desired, other: &Desired) -> bool {
    is_given_up(other)
        && !pod.accepted()
        && is_resumable(pod)
        && tolerates_a_replacement(other)
        && !host_resources(pod).is_disjoint(&host_resources(other))
}

fn is_given_up(pod: &Desired) -> bool {
    pod.removed || already_terminal(pod)
}

fn tolerates_a_replacement(pod: &Desired) -> bool {
    pod.restart_policy() == "Always"
        && controller(pod).is_none_or(|kind| INTERCHANGEABLE.contains(&kind))
        && !pod.spec().volumes.iter().flatten().filter_map(Properties::of_inline).any(Properties::can_be_detached)
        && pod.volumes.values().all(|volume| stays_usable(volume))
}

/// Whether the node may still use a volume whose claim has gone to a replacement.
/// A CSI, iSCSI or RBD volume may have been detached, whatever its access modes.
fn stays_usable(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| {
        let is_shared = Access::of(spec.access_modes.as_deref().unwrap_or_default()) == Access::Shared;
        Properties::of(volume).is_some_and(|it| !it.is_remote() || (is_shared && !it.can_be_detached()))
    })
}

/// The claims, host paths and host ports of a Pod.
fn host_resources(pod: &Desired) -> BTreeSet<String> {
    let claims = claims(&pod.pod).map(|(name, _)| format!("claim {}/{name}", pod.namespace()));
    let paths = pod.spec().volumes.iter().flatten().filter_map(|volume| volume.host_path.as_ref());
    let ports = published(pod.spec()).map(|(number, _)| format!("port {number}"));
    claims.chain(paths.map(|it| format!("path {}", it.path))).chain(ports).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use barque_api::typed;
    use serde_json::{Value, json};

    use super::*;
    use crate::pods::testing::desired;

    fn pod(kind: &str, mut spec: Value) -> Desired {
        spec["containers"] = json!([{"name": "a", "ports": [{"containerPort": 80}]}]);
        let mut pod = desired(spec);
        let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": "o", "uid": "o", "controller": true});
        Arc::make_mut(&mut pod.pod).metadata.owner_references =
            (!kind.is_empty()).then(|| vec![serde_json::from_value(owner).unwrap()]);
        pod
    }

    fn failed(mut pod: Desired) -> Desired {
        Arc::make_mut(&mut pod.pod).status = Some(typed::from_value(json!({"phase": "Failed"})).unwrap());
        pod
    }

    #[test]
    fn only_pods_without_an_identity_resume() {
        for (kind, expected) in
            [("ReplicaSet", true), ("DaemonSet", true), ("", true), ("StatefulSet", false), ("Cluster", false)]
        {
            assert_eq!(is_resumable(&pod(kind, json!({}))), expected, "{kind}");
        }
        assert!(!is_resumable(&pod("", json!({"restartPolicy": "OnFailure"}))));
        assert!(!is_resumable(&failed(pod("", json!({})))));
    }

    #[test]
    fn a_volume_that_another_node_may_have_taken_keeps_its_pod_stopped() {
        let (nfs, csi) = (json!({"server": "s", "path": "/"}), json!({"driver": "d", "volumeHandle": "h"}));
        for (spec, expected) in [
            (json!({"local": {"path": "/v"}, "accessModes": ["ReadWriteOnce"]}), true),
            (json!({"nfs": nfs, "accessModes": ["ReadWriteMany"]}), true),
            (json!({"nfs": nfs, "accessModes": ["ReadWriteOnce", "ReadOnlyMany"]}), false),
            (json!({"csi": csi, "accessModes": ["ReadWriteMany"]}), false),
        ] {
            let mut pod = pod("ReplicaSet", json!({}));
            let volume: PersistentVolume = typed::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
            pod.volumes.insert("data".to_owned(), Arc::new(volume));
            assert_eq!(is_resumable(&pod), expected, "{spec}");
        }
    }

    #[test]
    fn a_replacement_waits_for_the_pod_whose_claim_it_takes() {
        let with_claim = |name: &str| {
            pod("ReplicaSet", json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": name}}]}))
        };
        let (new, removed) = (with_claim("data"), Desired { removed: true, ..with_claim("data") });
        assert!(waits_for(&new, &failed(with_claim("data"))));
        assert!(waits_for(&new, &removed));
        assert!(!waits_for(&new, &failed(with_claim("other"))));
        assert!(!waits_for(&new, &with_claim("data")), "both are meant to run");
        assert!(!waits_for(&removed, &removed), "two Pods never wait for each other");
    }
}
