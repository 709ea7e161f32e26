//! The planner over plain objects, with a clock that the tests turn.

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::machine::UNFIT;
use barque_api::pod_move::{CAUSE, FAILED_MOVE};
use barque_api::world::format_time;
use barque_runtime::WriteKind;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::manual::snapshot_of;
use super::planner::Planner;
use super::{Obstacle, Proposal, Strategy};
use crate::explain::explain;
use crate::fixtures::{cluster, merge, node, node_json, pod, pod_json, pod_of, queue, requests};
use crate::node::{UNRELIABLE, ZONE};
use crate::plan::{PlanOptions, plan};
use crate::pod::MOVE_TO;
use crate::rebalance::Limits;

/// The Deployment `web` with the Pods `p0`, `p1` and so on. A surge Pod is named `new`.
struct Scene {
    objects: Vec<Value>,
    planner: Planner,
    at: Instant,
    now: Timestamp,
}

fn ready(status: &str) -> Value {
    json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": status}]}})
}

fn waiting(reason: &str) -> Value {
    let container = json!({"name": "main", "image": "i", "imageID": "", "ready": false, "restartCount": 0,
        "state": {"waiting": {"reason": reason}}});
    json!({"status": {"phase": "Pending", "conditions": [], "containerStatuses": [container]}})
}

/// Ready again after one crash.
fn restarted(at: Timestamp) -> Value {
    let container = json!({"name": "main", "image": "i", "imageID": "", "ready": true, "restartCount": 1,
        "state": {"running": {"startedAt": format_time(at)}}});
    json!({"status": {"containerStatuses": [container]}})
}

fn annotated(key: &str, value: &str) -> Value {
    json!({"metadata": {"annotations": {key: value}}})
}

fn owned_by(kind: &str, name: &str) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": true});
    json!({"metadata": {"ownerReferences": [owner]}})
}

impl Scene {
    /// A node's zone is the first letter of its name.
    fn new(nodes: &[&str], pods: &[&str]) -> Self {
        let now = "2026-01-01T00:00:00Z".parse().unwrap();
        let mut scene = Self { objects: Vec::new(), planner: Planner::default(), at: Instant::now(), now };
        for name in nodes {
            scene.objects.push(node_json(name, json!({"metadata": {"labels": {ZONE: &name[..1]}}})));
            scene.set(name, ready("True"));
        }
        let (count, template) = (pods.len(), pod_json("template", json!({})));
        for (kind, name) in [("Deployment", "web"), ("ReplicaSet", "set")] {
            scene.objects.push(json!({
                "apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": "default", "uid": name},
                "spec": {"replicas": count, "selector": {}, "template": {"spec": template["spec"]}},
                "status": {"replicas": count},
            }));
        }
        scene.set("web", json!({"status": {"updatedReplicas": count}}));
        scene.set("set", owned_by("Deployment", "web"));
        for (number, node) in pods.iter().enumerate() {
            let name = format!("p{number}");
            scene.objects.push(pod_json(&name, json!({"nodeName": node})));
            scene.set(&name, owned_by("ReplicaSet", "set"));
            scene.set(&name, ready("True"));
        }
        assert_eq!(scene.after(0), "");
        scene
    }

    fn bunched() -> Self {
        Self::new(&["a1", "b1"], &["a1", "a1"])
    }

    /// The first of two moves has begun, and its Pod is ready.
    fn moving() -> Self {
        let mut scene = Self::new(&["a1", "b1"], &["a1"; 4]);
        assert_eq!(scene.after(60), "create on b1");
        scene.set("new", ready("True"));
        scene
    }

    /// A null removes a label or an annotation.
    fn set(&mut self, name: &str, more: Value) {
        let object = self.objects.iter_mut().find(|it| it["metadata"]["name"] == name).unwrap();
        merge(object, more);
        for map in object["metadata"].as_object_mut().unwrap().values_mut().filter_map(Value::as_object_mut) {
            map.retain(|_, value| !value.is_null());
        }
    }

    /// Makes a pass so many seconds later, and applies and lists its writes.
    fn after(&mut self, seconds: u64) -> String {
        self.at += Duration::from_secs(seconds);
        self.now += Duration::from_secs(seconds);
        let (snapshot, at, now) = (snapshot_of(&self.objects), self.at, self.now);
        let mut writes = self.planner.nodes.observe(&snapshot, true, at, now);
        let mut actions = self.planner.advance(&snapshot, at, now);
        let stuck = self.planner.find_stuck(&snapshot, now);
        actions.extend(self.planner.begin(&snapshot, &Arc::default(), &stuck, true, at, now));
        writes.extend(actions.into_iter().flat_map(|action| action.writes));
        writes.into_iter().map(|write| self.apply(&write.name, write.kind)).collect::<Vec<_>>().join(", ")
    }

    fn apply(&mut self, name: &str, kind: WriteKind) -> String {
        match kind {
            WriteKind::Create(pod) => {
                let node = pod.annotation(MOVE_TO).unwrap().to_owned();
                let mut pod = Value::Object(pod.0);
                let metadata = json!({"name": "new", "uid": "new", "creationTimestamp": format_time(self.now)});
                merge(&mut pod, json!({"metadata": metadata, "spec": {"nodeName": node}}));
                self.objects.push(pod);
                format!("create on {node}")
            }
            WriteKind::Delete(_) => {
                self.objects.retain(|it| it["metadata"]["name"] != name);
                format!("delete {name}")
            }
            WriteKind::Patch(patch) if patch["metadata"]["labels"].is_object() => {
                self.set(name, patch);
                "keep new".to_owned()
            }
            WriteKind::Patch(patch) | WriteKind::PatchStatus(patch) => {
                self.set(name, patch);
                format!("patch {name}")
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn spread_returns_new_pod_first_within_the_budget_and_across_a_leader_change() {
    let mut scene = Scene::bunched();
    scene.objects.push(json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "budget", "namespace": "default"},
        "spec": {"selector": {}}, "status": {"currentHealthy": 2, "desiredHealthy": 2, "disruptionsAllowed": 0},
    }));
    assert_eq!(scene.after(59), "");
    assert_eq!(scene.after(1), "create on b1");
    scene.planner = Planner::default();
    scene.set("new", ready("True"));
    assert_eq!(scene.after(60), "patch new");
    assert_eq!(scene.after(10), "");
    scene.set("budget", json!({"status": {"disruptionsAllowed": 1}}));
    assert_eq!(scene.after(1), "patch budget, delete p0, keep new");
    assert_eq!(scene.after(3_600), "");
}

#[test]
fn only_a_strict_improvement_is_a_move() {
    assert_eq!(Scene::new(&["a1", "a2"], &["a1", "a1"]).after(60), "create on a2");
    assert_eq!(Scene::new(&["a1", "a2", "b1"], &["a1", "a1"]).after(60), "create on b1");
    assert_eq!(Scene::new(&["a1", "b1"], &["a1", "a1", "b1"]).after(60), "");
    assert_eq!(Scene::new(&["a1", "b1"], &["a1"]).after(60), "");
}

#[test]
fn some_pods_stay() {
    let near =
        json!({"weight": 1, "preference": {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["a"]}]}});
    let affinity = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [near]}});
    for (names, change) in [
        ("web", annotated("barque.dev/rebalance", "false")),
        ("p0 p1", annotated("barque.dev/rebalance", "no")),
        ("p0 p1", annotated("barque.dev/failover", "fence")),
        ("p0 p1", owned_by("Job", "set")),
        ("p0 p1", json!({"spec": {"volumes": [{"name": "v", "emptyDir": {}}]}})),
        ("p0 p1", json!({"spec": {"affinity": affinity}})),
        ("web", json!({"spec": {"paused": true}})),
        ("web", json!({"spec": {"strategy": {"type": "Recreate"}}})),
        ("web", json!({"spec": {"strategy": {"rollingUpdate": {"maxSurge": 0}}}})),
        ("web", json!({"status": {"updatedReplicas": 1}})),
        ("p1", ready("False")),
        ("p0 p1", annotated("cluster-autoscaler.kubernetes.io/safe-to-evict", "false")),
        ("p0 p1", annotated("cluster-autoscaler.kubernetes.io/safe-to-evict", "on-completion")),
        ("p0 p1", annotated("descheduler.alpha.kubernetes.io/prefer-no-eviction", "")),
        ("p0 p1", annotated("karpenter.sh/do-not-disrupt", "30m")),
        ("p0 p1", annotated("karpenter.sh/do-not-evict", "true")),
        ("web", annotated("karpenter.sh/do-not-disrupt", "true")),
        ("a1", annotated("karpenter.sh/do-not-disrupt", "true")),
        ("a1", annotated("cluster-autoscaler.kubernetes.io/scale-down-disabled", "true")),
    ] {
        let mut scene = Scene::bunched();
        for name in names.split(' ') {
            scene.set(name, change.clone());
        }
        assert_eq!(scene.after(60), "", "{change}");
    }
}

#[test]
fn other_values_and_an_override_are_no_opt_out() {
    for annotations in [
        json!({"cluster-autoscaler.kubernetes.io/safe-to-evict": "true", "karpenter.sh/do-not-disrupt": "false"}),
        json!({"cluster-autoscaler.kubernetes.io/safe-to-evict": "false", "barque.dev/rebalance": "true"}),
    ] {
        let mut scene = Scene::bunched();
        for name in ["p0", "p1"] {
            scene.set(name, json!({"metadata": {"annotations": annotations}}));
        }
        assert_eq!(scene.after(60), "create on b1", "{annotations}");
    }
}

#[test]
fn only_a_probed_pod_that_is_moved_by_command_takes_less_than_a_minute() {
    let probe = json!({"tcpSocket": {"port": 80}});
    for (probe, cause, serves, completes) in [
        (None, Some("spread"), 60, 70),
        (None, None, 60, 70),
        (Some(&probe), Some("spread"), 1, 60),
        (Some(&probe), None, 1, 11),
    ] {
        let mut scene = Scene::moving();
        let container = json!({"name": "main", "image": "i", "readinessProbe": probe});
        scene.set("new", json!({"metadata": {"annotations": {CAUSE: cause}}, "spec": {"containers": [container]}}));
        for second in 1..completes {
            assert_eq!(scene.after(1), if second == serves { "patch new" } else { "" }, "{second}");
        }
        assert_eq!(scene.after(1), "delete p0, keep new");
    }
}

#[test]
fn spreading_pauses_after_a_move_by_command() {
    let mut scene = Scene::moving();
    scene.set("new", json!({"metadata": {"annotations": {CAUSE: null}}}));
    assert_eq!([scene.after(60), scene.after(10)], ["patch new", "delete p0, keep new"]);
    assert_eq!([scene.after(14), scene.after(1)], ["", "create on b1"]);
}

#[test]
fn after_one_bad_move_working_pods_stay_under_any_leader() {
    let (undone, late) = ("patch set, patch new, delete new", "patch set, patch new");
    let crash = restarted(Timestamp::UNIX_EPOCH);
    for (steps, failure, seconds, expected) in [
        (0, crash.clone(), 20, undone),
        (0, waiting("ErrImagePull"), 20, undone),
        (0, ready("False"), 610, undone),
        (1, ready("False"), 1, undone),
        (2, ready("False"), 300, late),
        (2, crash, 300, late),
    ] {
        let mut scene = Scene::moving();
        for writes in ["patch new", "delete p0, keep new"].into_iter().take(steps) {
            assert_eq!(scene.after(60), writes);
        }
        scene.planner = Planner::default();
        scene.set("new", failure);
        assert_eq!(scene.after(seconds), expected);
        if expected == late {
            scene.set("new", ready("True"));
        }
        scene.planner = Planner::default();
        assert_eq!([scene.after(1), scene.after(86_400)], ["", ""]);
        scene.set("set", json!({"metadata": {"annotations": {FAILED_MOVE: null}}}));
        assert_eq!(scene.after(10), "create on b1");
    }
}

#[test]
fn a_failure_during_or_after_a_docker_outage_is_no_bad_move() {
    for status in ["True", "False"] {
        let mut scene = Scene::moving();
        assert_eq!([scene.after(60), scene.after(60)], ["patch new", "delete p0, keep new"]);
        let unfit = json!({"type": UNFIT, "status": status, "lastTransitionTime": format_time(scene.now)});
        scene.set("b1", json!({"status": {"conditions": [{"type": "Ready", "status": "True"}, unfit]}}));
        scene.set("new", ready("False"));
        assert_eq!(scene.after(1), "", "{status}");
    }
}

#[test]
fn a_crashing_replica_stops_moves_until_it_has_recovered() {
    let mut scene = Scene::moving();
    scene.set("p3", restarted(scene.now));
    assert_eq!(scene.after(1), "patch new, delete new");
    assert_eq!(scene.after(598), "");
    assert_eq!(scene.after(1), "create on b1");
}

#[test]
fn an_unhealthy_node_gets_no_pod_even_at_the_last_moment() {
    let mut scene = Scene::moving();
    assert_eq!(scene.after(60), "patch new");
    let network = json!({"type": "NetworkUnavailable", "status": "False", "reason": "PeersUnreachable"});
    scene.set("b1", json!({"status": {"conditions": [{"type": "Ready", "status": "True"}, network]}}));
    assert_eq!(scene.after(10), "patch new, delete new");
    assert_eq!(scene.after(3_600), "");
    scene.set("a1", json!({"spec": {"unschedulable": true}}));
    let proposal = Proposal::new(scene.objects.clone(), Arc::default(), Limits::default(), Strategy::Surge).unwrap();
    assert!(proposal.moves.is_empty());
    scene.set("b1", json!({"status": {"images": [{"names": ["i:latest"]}]}}));
    scene.set("p0", waiting("ImagePullBackOff"));
    assert_eq!(scene.after(60), "");
}

#[test]
fn no_pod_moves_to_where_others_cannot_start_unless_they_are_a_teams() {
    let mut scene = Scene::bunched();
    scene.objects.push(pod_json("other", json!({"nodeName": "b1"})));
    scene.set("other", waiting("ImagePullBackOff"));
    scene.set("a1", json!({"status": {"images": [{"names": ["i:latest"]}]}}));
    assert_eq!(scene.after(60), "");
    let metadata = json!({"name": "default", "labels": {"barque.dev/team": "shop"}});
    scene.objects.push(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}));
    assert_eq!(scene.after(10), "create on b1");
}

#[test]
fn a_stuck_pod_moves_despite_a_bad_move_but_stays_if_it_starts() {
    let mut scene = Scene::new(&["a1", "b1"], &["a1"]);
    scene.set("set", annotated(FAILED_MOVE, "the new Pod failed"));
    scene.set("p0", waiting("ImagePullBackOff"));
    assert_eq!(scene.after(60), "create on b1");
    scene.set("set", json!({"metadata": {"annotations": {FAILED_MOVE: null}}}));
    scene.set("p0", ready("True"));
    scene.set("new", ready("True"));
    assert_eq!(scene.after(5), "patch new, delete new");
}

#[test]
fn an_unscheduled_move_is_undone_and_backs_off_and_a_needed_pod_is_kept() {
    let mut scene = Scene::bunched();
    assert_eq!(scene.after(60), "create on b1");
    scene.set("new", json!({"spec": {"nodeName": ""}}));
    assert_eq!(scene.after(10), "");
    assert_eq!(scene.after(10), "patch new, delete new");
    assert_eq!(scene.after(290), "");
    assert_eq!(scene.after(10), "create on b1");
    scene.set("set", json!({"spec": {"replicas": 3}}));
    assert_eq!(scene.after(1), "keep new");
}

#[test]
fn a_stuck_pod_moves_only_to_where_it_may_start() {
    for (outcome, expected) in
        [(ready("False"), "delete p0, keep new"), (waiting("ErrImagePull"), "patch new, delete new")]
    {
        let mut scene = Scene::new(&["a1", "b1", "c1"], &["a1"]);
        scene.set("p0", waiting("ImagePullBackOff"));
        assert_eq!(scene.after(10), "");
        scene.set("c1", json!({"status": {"images": [{"names": ["i:latest"]}]}}));
        for reason in ["ContainerCreating", "CrashLoopBackOff", "CreateContainerConfigError"] {
            scene.set("p0", waiting(reason));
            assert_eq!(scene.after(10), "", "{reason}");
        }
        scene.set("p0", waiting("ImagePullBackOff"));
        assert_eq!(scene.after(1), "create on c1");
        scene.set("new", outcome);
        assert_eq!(scene.after(1), expected);
        assert_eq!(scene.after(200), "");
    }
}

#[test]
fn without_evidence_a_stuck_pod_is_tried_elsewhere_once() {
    let mut scene = Scene::new(&["a1", "b1"], &["a1"]);
    scene.set("p0", waiting("ImagePullBackOff"));
    assert_eq!(scene.after(60), "create on b1");
    scene.set("new", waiting("ErrImagePull"));
    assert_eq!(scene.after(1), "patch new, delete new");
    assert_eq!(scene.after(3_600), "");
}

#[test]
fn a_stuck_pod_is_reported_and_makes_way_only_if_nothing_of_it_runs() {
    let labels = json!({"app": "web"});
    let term = json!({"topologyKey": ZONE, "labelSelector": {"matchLabels": labels}});
    let apart = json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}});
    let mut partly = waiting("ImagePullBackOff");
    partly["status"]["containerStatuses"].as_array_mut().unwrap().push(json!({
        "name": "db", "image": "i", "imageID": "", "ready": true, "restartCount": 0, "state": {"running": {}},
    }));
    let local = json!({"volumes": [{"name": "v", "emptyDir": {}}]});
    let with_init = |state: Value| {
        let mut pod = waiting("ImagePullBackOff");
        pod["status"]["initContainerStatuses"] =
            json!([{"name": "init", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": state}]);
        pod
    };
    for (spec, status, expected) in [
        (&apart, with_init(json!({"running": {}})), ""),
        (&apart, with_init(json!({"terminated": {"exitCode": 0}})), "create on a2, delete p0"),
        (&apart, waiting("ImagePullBackOff"), "create on a2, delete p0"),
        (&apart, partly.clone(), ""),
        (&local, partly, ""),
    ] {
        let mut scene = Scene::new(&["a1", "a2"], &["a1"]);
        scene.set("p0", json!({"metadata": {"labels": labels}, "spec": spec}));
        scene.set("p0", status);
        assert!(super::stranded(&snapshot_of(&scene.objects), scene.now).is_empty(), "the image may be mistyped");
        scene.set("a2", json!({"status": {"images": [{"names": ["i:latest"]}]}}));
        assert_eq!(super::stranded(&snapshot_of(&scene.objects), scene.now)["a1"], ["default/p0"]);
        assert_eq!(scene.after(10), expected);
    }
}

#[test]
fn a_failed_mount_is_known_from_its_event() {
    let mut scene = Scene::new(&["a1", "b1", "c1"], &["a1", "c1"]);
    scene.set("p0", waiting("ContainerCreating"));
    let metadata = json!({"name": "p0.1", "namespace": "default"});
    scene.objects.push(json!({"apiVersion": "v1", "kind": "Event", "metadata": metadata, "reason": "FailedMount"}));
    assert_eq!(scene.after(10), "create on c1");
}

#[test]
fn flapping_is_penalized_for_a_while_but_an_outage_is_not() {
    for (victims, expected) in [("a1", "patch a1"), ("a1 b1", "")] {
        let mut scene = Scene::new(&["a1", "b1"], &[]);
        for (status, writes) in
            [("Unknown", ""), ("True", ""), ("False", ""), ("True", ""), ("Unknown", expected), ("True", "")]
        {
            for victim in victims.split(' ') {
                scene.set(victim, ready(status));
            }
            assert_eq!(scene.after(10), writes);
        }
        scene.planner = Planner::default();
        assert_eq!(scene.after(580), "");
        assert_eq!(scene.after(10), expected);
        assert_eq!(scene.after(10), "");
    }
}

#[test]
fn failed_starts_need_two_tenants_and_condemn_few_nodes() {
    let mut scene = Scene::new(&["a1", "b1", "c1"], &[]);
    for (tenant, expected) in [("one", ""), ("one", ""), ("two", "patch a1")] {
        for node in ["a1", "b1"] {
            scene.planner.nodes.note_failed_start(node, tenant.to_owned(), scene.at, scene.now);
        }
        assert_eq!(scene.after(1), expected);
    }
}

#[test]
fn a_penalty_outweighs_all_scores_but_is_no_filter() {
    let tainted =
        |name: &str, key: &str| node(name, json!({"spec": {"taints": [{"key": key, "effect": "PreferNoSchedule"}]}}));
    let mut large = pod("large", requests(3_000, 7_000));
    large.node = Some("full".into());
    let state = cluster([tainted("empty", UNRELIABLE), tainted("full", "other")], [large]);
    let mut surge = pod_json("p", json!({}));
    surge["metadata"]["annotations"] = json!({MOVE_TO: "empty"});
    for (new, expected) in
        [(pod("p", json!({})), "full"), (pod("p", requests(2_000, 1)), "empty"), (pod_of(surge), "empty")]
    {
        let pods = queue([new]);
        assert_eq!(explain(&state, &pods[0]).nodes[0].node, expected);
        for exhaustive in [false, true] {
            let options = PlanOptions { exhaustive, ..PlanOptions::default() };
            assert_eq!(&*plan(&state, &pods, &options).binds[0].node, expected);
        }
    }
}

#[test]
fn a_pod_that_scores_higher_elsewhere_moves_or_has_a_reason() {
    use Obstacle::{Irreplaceable, LocalData, NoSurge, NotReady, OptedOut, Pinned};
    let scratch = json!({"spec": {"volumes": [{"name": "v", "emptyDir": {}}]}});
    for (name, change, expected) in [
        ("p0", json!({}), [None; 3]),
        ("p0", owned_by("StatefulSet", "db"), [Some(Irreplaceable), None, None]),
        ("p0", ready("False"), [Some(NotReady), None, None]),
        ("p0", scratch, [Some(LocalData), Some(LocalData), None]),
        ("web", json!({"spec": {"strategy": {"type": "Recreate"}}}), [Some(NoSurge), None, None]),
        ("web", json!({"metadata": {"annotations": {"barque.dev/rebalance": "false"}}}), [Some(OptedOut); 3]),
        ("set", json!({"spec": {"template": {"spec": {"nodeName": "a1"}}}}), [Some(Pinned); 3]),
        ("set", annotated(FAILED_MOVE, "the new Pod failed"), [Some(Obstacle::FailedMove); 3]),
        ("a1", annotated("karpenter.sh/do-not-disrupt", "true"), [Some(Obstacle::NodeOptedOut); 3]),
    ] {
        let mut scene = Scene::new(&["a1", "b1"], &["a1"]);
        scene.set("a1", json!({"spec": {"unschedulable": true}}));
        scene.set(name, change.clone());
        let obstacles = [Strategy::Surge, Strategy::Evict, Strategy::EvictLosingData].map(|strategy| {
            let Proposal { moves, skipped } =
                Proposal::new(scene.objects.clone(), Arc::default(), Limits::default(), strategy).unwrap();
            assert_eq!(moves.len() + skipped.len(), 1, "{change}");
            assert!(moves.into_iter().all(|(_, surge)| surge.unwrap().is_some() == (strategy == Strategy::Surge)));
            skipped.first().map(|(_, obstacle)| *obstacle)
        });
        assert_eq!(obstacles, expected, "{change}");
    }
}
