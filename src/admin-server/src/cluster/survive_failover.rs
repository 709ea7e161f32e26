//! Which stateful Pods fail over by themselves when their machine dies, and why the others do not.

use barque_admin::survival::{FailoverObstacle, StatefulPodReport};
use barque_api::fencing::{ANNOTATION, FENCE, WATCHDOG_CONDITION, opts_in};
use barque_api::k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use barque_api::uniqueness::Tie;
use barque_api::validation::Fields as _;
use barque_runtime::fencing::{Lease, PodRef};
use barque_runtime::twins;
use barque_scheduler::node::NodeInfo;
use barque_scheduler::pod::NodeTerm;
use barque_store::{Record, Snapshot};

/// The cluster as the responding master sees it.
struct Cluster<'a> {
    snapshot: &'a Snapshot,
    nodes: Vec<NodeInfo>,
    epoch: u32,
    has_fence_command: bool,
}

/// The bound Pods that must be unique; those that wait come first.
pub(super) fn stateful_pods(snapshot: &Snapshot, epoch: u32, has_fence_command: bool) -> Vec<StatefulPodReport> {
    let nodes = snapshot.list("nodes", None).filter_map(|node| Some(NodeInfo::of(node.typed::<Node>().ok()?.as_ref())));
    let cluster = Cluster { snapshot, nodes: nodes.collect(), epoch, has_fence_command };
    let mut reports: Vec<_> = snapshot.list("pods", None).filter_map(|pod| cluster.report(pod)).collect();
    reports.sort_by_key(|report| report.fails_over);
    reports
}

impl Cluster<'_> {
    fn report(&self, record: &Record) -> Option<StatefulPodReport> {
        let pod = twins::may_be_writing(self.snapshot, record).then(|| record.typed::<Pod>().ok())??;
        let (reference, node) = (PodRef::of(record), pod.spec.as_ref()?.node_name.as_deref()?);
        let (obstacle, why) = self.obstacle(&pod, &reference, node).unzip();
        Some(StatefulPodReport {
            namespace: reference.namespace,
            name: reference.name,
            node: node.to_owned(),
            fails_over: obstacle.is_none(),
            obstacle,
            why: why.unwrap_or_default(),
        })
    }

    fn obstacle(&self, pod: &Pod, reference: &PodRef, node: &str) -> Option<(FailoverObstacle, String)> {
        let tie = twins::tie(self.snapshot, pod);
        if let Some(Tie::Claim(claim)) = &tie {
            return Some((
                FailoverObstacle::VolumeTiedToNode,
                format!("the volume of claim {claim} is tied to the node"),
            ));
        }
        if let Some((claim, _)) = twins::volumes(self.snapshot, pod).iter().find(|(_, it)| !self.is_reachable(it, node))
        {
            return Some((
                FailoverObstacle::VolumeTiedToNode,
                format!("no other node reaches the volume of claim {claim}"),
            ));
        }
        if tie.is_some() {
            return Some((FailoverObstacle::Other, "its node selector or affinity admits only this node".to_owned()));
        }
        if !opts_in(pod.metadata.annotations.as_ref()) {
            return Some((FailoverObstacle::NotOptedIn, format!("it lacks the annotation {ANNOTATION}: {FENCE}")));
        }
        if !pod.metadata.owner_references.iter().flatten().any(|owner| owner.controller == Some(true)) {
            return Some((FailoverObstacle::NoController, "no controller would recreate it".to_owned()));
        }
        let lease = Lease::find(self.snapshot, node).filter(|lease| lease.terms.pods.contains(reference));
        let has_wait = |lease: &Lease| lease.terms.wait_ms.is_some() && lease.epoch == self.epoch;
        if lease.as_deref().is_some_and(|lease| self.has_fence_command || has_wait(lease)) {
            return None;
        }
        let stored = self.snapshot.find("nodes", "", node).map(|node| node.object_once()).unwrap_or_default();
        let watchdog = stored.at("status").list("conditions").iter().find(|it| it.text("type") == WATCHDOG_CONDITION);
        Some(match watchdog {
            None => (FailoverObstacle::NoWatchdog, "the node's agent reports no watchdog".to_owned()),
            Some(watchdog) if watchdog.text("status") != "True" => {
                (FailoverObstacle::NoWatchdog, format!("the node has no usable watchdog: {}", watchdog.text("message")))
            }
            Some(_) if lease.is_some() => {
                let why = "the node's agent was stopped, or has not renewed its lease since a restore";
                (FailoverObstacle::NoLease, why.to_owned())
            }
            Some(_) => (FailoverObstacle::NoLease, "the node's lease does not cover it; see its events".to_owned()),
        })
    }

    /// Whether one of today's other nodes matches a volume's affinity, such as to a zone.
    fn is_reachable(&self, volume: &PersistentVolume, node: &str) -> bool {
        let affinity = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref());
        affinity.and_then(|affinity| affinity.required.as_ref()).is_none_or(|required| {
            let terms: Vec<_> = required.node_selector_terms.iter().map(NodeTerm::of).collect();
            let mut others = self.nodes.iter().filter(|other| &*other.name != node);
            others.any(|other| terms.iter().any(|term| term.matches(&other.name, &other.labels)))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use barque_api::Object;
    use barque_runtime::fencing::Terms;
    use barque_store::{Draft, Key, Op};
    use serde_json::{Value, json};

    use super::*;

    fn put(snapshot: &mut Snapshot, resource: &str, value: Value) {
        let object = Object::from_value(value).unwrap();
        snapshot.stage(&Op::Put(Key::new(resource, object.namespace(), object.name()), Draft::encode(&object)));
    }

    #[test]
    fn each_stateful_pod_gets_its_first_obstacle() {
        let mut snapshot = Snapshot::default();
        for (node, status, wait_ms) in [("armed", "True", Some(35_000)), ("bare", "False", None)] {
            let conditions = json!([{"type": WATCHDOG_CONDITION, "status": status}]);
            put(&mut snapshot, "nodes", json!({"metadata": {"name": node}, "status": {"conditions": conditions}}));
            let pod = PodRef { namespace: "default".to_owned(), name: node.to_owned(), uid: node.to_owned() };
            let terms = Terms { pods: BTreeSet::from([pod]), wait_ms };
            snapshot.stage(&Lease { terms, ..Lease::default() }.put(node));
        }
        let claim = json!({"metadata": {"name": "tied", "namespace": "default"}, "spec": {"volumeName": "v"}});
        put(&mut snapshot, "persistentvolumeclaims", claim);
        let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["armed"]}]});
        let spec = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
        put(&mut snapshot, "persistentvolumes", json!({"metadata": {"name": "v"}, "spec": spec}));
        for (name, node, value) in
            [("armed", "armed", FENCE), ("bare", "bare", FENCE), ("plain", "armed", ""), ("tied", "armed", FENCE)]
        {
            let owner =
                json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "s", "uid": "s", "controller": true});
            let metadata = json!({
                "name": name, "namespace": "default", "uid": name,
                "annotations": {ANNOTATION: value}, "ownerReferences": [owner],
            });
            let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": name}}]);
            put(&mut snapshot, "pods", json!({"metadata": metadata, "spec": {"nodeName": node, "volumes": volumes}}));
        }
        let obstacles = |epoch, has_command| -> Vec<_> {
            stateful_pods(&snapshot, epoch, has_command).into_iter().map(|report| report.obstacle).collect()
        };
        let (plain, tied) = (Some(FailoverObstacle::NotOptedIn), Some(FailoverObstacle::VolumeTiedToNode));
        assert_eq!(obstacles(0, false), [Some(FailoverObstacle::NoWatchdog), plain, tied, None]);
        assert_eq!(obstacles(0, true), [plain, tied, None, None]);
        assert_eq!(obstacles(1, false)[0], Some(FailoverObstacle::NoLease));
    }
}
