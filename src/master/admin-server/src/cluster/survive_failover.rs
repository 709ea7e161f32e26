//! Which stateful Pods fail over by themselves when their machine dies, and why the others do not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use barque_admin::survival::{FailoverObstacle, Fate, ResourceReport, StatefulPodReport, SurvivalReport};
use barque_api::fencing::{ANNOTATION, FENCE, WATCHDOG_CONDITION, opts_in};
use barque_api::k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use barque_api::uniqueness::Tie;
use barque_api::validation::Fields as _;
use barque_api::volume_properties::{Properties, ShutOut, fenced_data, fenced_volumes};
use barque_runtime::fencing::{Lease, PodRef};
use barque_runtime::twins;
use barque_scheduler::ClusterState;
use barque_scheduler::node::NodeInfo;
use barque_scheduler::pod::PodInfo;
use barque_scheduler::profile::Profiles;
use barque_scheduler::storage::Volume;
use barque_store::{Event, EventKind, ObjectName, Record, Snapshot};

use super::survive_forecast::forecast;

/// The cluster as the responding master sees it.
struct Cluster<'a> {
    snapshot: &'a Snapshot,
    nodes: Vec<NodeInfo>,
    scheduler: ClusterState,
    epoch: u32,
    has_fence_command: bool,
}

/// All that the scheduler knows, except the Pods.
fn without_pods(snapshot: &Snapshot, profiles: Arc<Profiles>) -> ClusterState {
    let mut state = ClusterState::new(profiles);
    let resources = ClusterState::RESOURCES.into_iter().filter(|resource| *resource != "pods");
    for record in resources.flat_map(|resource| snapshot.list(resource, None)) {
        state.apply(&Event::new(EventKind::Added, Arc::clone(record), None));
    }
    state
}

/// The bound Pods that must be unique; those that wait come first.
pub(super) fn stateful_pods(snapshot: &Snapshot, epoch: u32, has_fence_command: bool) -> Vec<StatefulPodReport> {
    let nodes = snapshot.list("nodes", None).filter_map(|node| Some(NodeInfo::of(node.typed::<Node>().ok()?.as_ref())));
    let scheduler = without_pods(snapshot, Arc::default());
    let cluster = Cluster { snapshot, nodes: nodes.collect(), scheduler, epoch, has_fence_command };
    let mut reports: Vec<_> = snapshot.list("pods", None).filter_map(|pod| cluster.report(pod)).collect();
    reports.sort_by_key(|report| report.fails_over);
    reports
}

/// A Pod does not fail over if its replacement would not be created or scheduled.
pub(super) fn check_placement(pods: &mut [StatefulPodReport], snapshot: &Snapshot, profiles: &Arc<Profiles>) {
    let mut by_node = BTreeMap::new();
    for pod in pods.iter_mut().filter(|pod| pod.fails_over) {
        let after = by_node
            .entry(pod.node.clone())
            .or_insert_with(|| forecast(snapshot, &BTreeSet::from([pod.node.as_str()]), profiles));
        if let Some(Err(why)) = after.stopped.get(&ObjectName::new(pod.namespace.as_str(), pod.name.as_str())) {
            (pod.fails_over, pod.obstacle, pod.why) = (false, Some(FailoverObstacle::Other), why.to_string());
        }
    }
    pods.sort_by_key(|pod| pod.fails_over);
}

/// Names, under their zones, the Pods whose failover relies on the watchdog alone. The verdict stays.
pub(super) fn note_frozen_writers(report: &mut SurvivalReport, snapshot: &Snapshot, nodes: &[NodeInfo]) {
    for pod in report.stateful_pods.iter().filter(|pod| pod.fails_over) {
        let own = nodes.iter().find(|node| *node.name == *pod.node).and_then(NodeInfo::zone);
        if let Some(zone) = report.zones.iter_mut().find(|it| it.quorum.survives && own == Some(it.zone.as_str()))
            && let Some(why) = frozen_writer_note(snapshot, &pod.namespace, &pod.name)
        {
            let (kind, namespace, name) = ("Pod".to_owned(), pod.namespace.clone(), pod.name.clone());
            zone.resources.push(ResourceReport { fate: Fate::Kept, kind, namespace, name, why: why.to_owned() });
        }
    }
}

fn frozen_writer_note(snapshot: &Snapshot, namespace: &str, name: &str) -> Option<&'static str> {
    let pod = snapshot.find("pods", namespace, name)?.typed::<Pod>().ok()?;
    let (bound, inline_paths) = (twins::volumes(snapshot, &pod), fenced_data(&pod, []));
    let mut note = None;
    for volume in fenced_volumes(&pod) {
        let properties = match &volume.persistent_volume_claim {
            Some(claim) => bound.iter().find(|it| it.0 == claim.claim_name).and_then(|it| Properties::of(&it.1)),
            None => {
                Properties::of_inline(volume).filter(|it| it.path().is_none_or(|path| inline_paths.contains(&path)))
            }
        };
        match properties.map(|it| it.shut_out) {
            Some(ShutOut::Never) => return Some("its storage does not refuse a frozen writer"),
            Some(ShutOut::Driver) => note = Some("its CSI driver may not refuse a frozen writer"),
            _ => {}
        }
    }
    note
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
        if let Some(tie @ Tie::HostPath(_)) = &tie {
            return Some((FailoverObstacle::VolumeTiedToNode, tie.to_string()));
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
        let lacking = self.scheduler.storage().lacking_elsewhere(&PodInfo::of(pod), &self.nodes);
        if !lacking.is_empty() {
            let reasons: Vec<_> = lacking.iter().map(|it| it.text()).collect();
            let why = format!("no other node can mount its volumes: {}", reasons.join(", "));
            return Some((FailoverObstacle::VolumeTiedToNode, why));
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
        let placement = Volume::of(volume);
        volume.spec.as_ref().is_none_or(|spec| spec.node_affinity.is_none())
            || self.nodes.iter().any(|other| &*other.name != node && placement.is_reachable_from(other))
    }
}

#[cfg(test)]
mod tests {
    use barque_api::Object;
    use barque_api::volume_properties::NodeStorage;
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

    /// A fenced Pod on the node `a`, which alone has the CSI driver `d`. `reports` are those of `a` and `b`.
    fn two_nodes(source: &Value, is_inline: bool, reports: [&Value; 2]) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for (name, report) in ["a", "b"].into_iter().zip(reports) {
            let metadata = json!({"name": name, "annotations": {(NodeStorage::ANNOTATION): report.to_string()}});
            put(&mut snapshot, "nodes", json!({"metadata": metadata, "status": {"allocatable": {"pods": "9"}}}));
        }
        let drivers = json!({"metadata": {"name": "a"}, "spec": {"drivers": [{"name": "d", "nodeID": "a"}]}});
        put(&mut snapshot, "csinodes.storage.k8s.io", drivers);
        put(&mut snapshot, "persistentvolumes", json!({"metadata": {"name": "v"}, "spec": source}));
        let bound = json!({"name": "c", "namespace": "n", "annotations": {"pv.kubernetes.io/bind-completed": "yes"}});
        put(&mut snapshot, "persistentvolumeclaims", json!({"metadata": bound, "spec": {"volumeName": "v"}}));
        let mut volume = if is_inline { source.clone() } else { json!({"persistentVolumeClaim": {"claimName": "c"}}) };
        volume["name"] = json!("v");
        let owner =
            json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "s", "uid": "s", "controller": true});
        let metadata = json!({
            "name": "p", "namespace": "n", "uid": "p", "annotations": {ANNOTATION: FENCE}, "ownerReferences": [owner],
        });
        let container = json!({"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
        let spec = json!({"nodeName": "a", "containers": [container], "volumes": [volume]});
        put(&mut snapshot, "pods", json!({"metadata": metadata, "spec": spec}));
        let pod = PodRef { namespace: "n".to_owned(), name: "p".to_owned(), uid: "p".to_owned() };
        let terms = Terms { pods: BTreeSet::from([pod]), wait_ms: Some(35_000) };
        snapshot.stage(&Lease { terms, ..Lease::default() }.put("a"));
        snapshot
    }

    #[test]
    fn no_failover_is_promised_to_a_cordoned_node() {
        let mut snapshot = two_nodes(&json!({"emptyDir": {}}), true, [&Value::Null; 2]);
        let mut pods = stateful_pods(&snapshot, 0, false);
        check_placement(&mut pods, &snapshot, &Arc::default());
        assert!(pods[0].fails_over, "{pods:?}");
        put(&mut snapshot, "nodes", json!({"metadata": {"name": "b"}, "spec": {"unschedulable": true}}));
        check_placement(&mut pods, &snapshot, &Arc::default());
        assert!(!pods[0].fails_over && pods[0].why.contains("were unschedulable"), "{pods:?}");
    }

    #[test]
    fn storage_that_accepts_a_frozen_writer_is_noted() {
        for (source, expected) in [
            (json!({"nfs": {"server": "f", "path": "/"}}), Some("its storage does not refuse a frozen writer")),
            (json!({"csi": {"driver": "d"}}), Some("its CSI driver may not refuse a frozen writer")),
            (json!({"rbd": {"monitors": ["m"], "image": "i"}}), None),
        ] {
            for is_inline in [false, true] {
                assert_eq!(frozen_writer_note(&two_nodes(&source, is_inline, [&Value::Null; 2]), "n", "p"), expected);
            }
        }
    }

    #[test]
    fn no_failover_is_promised_or_scheduled_to_a_node_without_the_volume() {
        let (path, csi) = (json!({"hostPath": {"path": "/mnt/db"}}), json!({"csi": {"driver": "d"}}));
        let rbd = json!({"rbd": {"monitors": ["m"], "image": "i"}});
        let [own, shared] = [json!("ownDisk"), json!({"share": "nfs:f:/a"})].map(|it| json!({"data": {"/mnt/db": it}}));
        for (source, first, second, why) in [
            (&path, &own, json!({}), "own disk"),
            (&path, &shared, json!({}), "share"),
            (&path, &shared, json!({"shares": {"/mnt": "nfs:f:/b"}}), "share"),
            (&path, &shared, json!({"shares": {"/mnt": "nfs:f:/a"}}), ""),
            (&csi, &own, json!({}), "CSI driver"),
            (&csi, &own, Value::Null, ""),
            (&rbd, &own, json!({}), "rbd client"),
            (&rbd, &own, json!({"clients": ["rbd"]}), ""),
            (&rbd, &own, Value::Null, ""),
        ] {
            for is_inline in [false, true] {
                let snapshot = two_nodes(source, is_inline, [first, &second]);
                let report = stateful_pods(&snapshot, 0, false).remove(0);
                assert!(report.fails_over == why.is_empty() && report.why.contains(why), "{second} {report:?}");

                let pod = snapshot.find("pods", "n", "p").unwrap().typed::<Pod>().unwrap();
                let mut state = without_pods(&snapshot, Arc::default());
                state.remove_node("a");
                state.set_pod(PodInfo { node: None, ..PodInfo::of(&pod) });
                let plan = barque_scheduler::plan(&state, &state.queue(), &Default::default());
                let may_be_another_replica = is_inline && why == "own disk";
                assert_eq!(
                    plan.binds.len(),
                    usize::from(report.fails_over || may_be_another_replica),
                    "{source} {second}"
                );
            }
        }
    }
}
