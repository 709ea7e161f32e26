//! Plans by example: each filter, its wording, and what is preferred.

use serde_json::{Value, json};

use crate::fixtures::*;
use crate::node::NodeInfo;
use crate::plan::{Plan, PlanOptions, plan};
use crate::pod::{NodeTerm, PodInfo};
use crate::profile::{Profile, Profiles};
use crate::state::ClusterState;

fn run(state: &ClusterState, pods: impl IntoIterator<Item = PodInfo>) -> Plan {
    plan(state, &queue(pods), &PlanOptions { preempt: true, ..PlanOptions::default() })
}

/// A cluster of one node, and a profile for its Pods.
fn with_profile(profile: Profile) -> ClusterState {
    let mut state = ClusterState::new(std::sync::Arc::new(Profiles::new(vec![profile])));
    state.set_node(node("a", json!({})));
    state
}

fn binds(plan: &Plan) -> Vec<(String, String)> {
    plan.binds.iter().map(|b| (b.pod.name.name.to_string(), b.node.to_string())).collect()
}

fn nodes_of(plan: &Plan) -> Vec<String> {
    let mut nodes: Vec<_> = binds(plan).into_iter().map(|(_, node)| node).collect();
    nodes.sort();
    nodes
}

fn message(plan: &Plan) -> String {
    plan.failures.first().map(|(_, failure)| failure.message()).unwrap_or_default()
}

fn running(name: &str, node: &str, labels: Value, spec: Value) -> PodInfo {
    let mut spec = spec;
    merge(&mut spec, json!({"nodeName": node}));
    labelled(name, labels, spec)
}

fn owned(name: &str, owner: &str) -> PodInfo {
    let mut value = pod_json(name, requests(10, 10));
    value["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": owner, "controller": true}]);
    pod_of(value)
}

fn three_nodes() -> Vec<NodeInfo> {
    vec![node_in("a", "z1"), node_in("b", "z1"), node_in("c", "z2")]
}

#[test]
fn no_nodes() {
    assert_eq!(message(&run(&cluster([], []), [pod("p", json!({}))])), "no nodes available to schedule pods");
}

#[test]
fn reasons_are_counted_per_node() {
    let nodes = [
        node("a", json!({"spec": {"taints": [{"key": "dedicated", "value": "db", "effect": "NoSchedule"}]}})),
        node("b", json!({"spec": {"unschedulable": true}})),
        node("c", json!({})),
        node("d", json!({"status": {"allocatable": {"pods": "0"}}})),
    ];
    let plan = run(&cluster(nodes, []), [pod("p", requests(5000, 16 << 10))]);
    assert_eq!(
        message(&plan),
        "0/4 nodes are available: 1 Too many pods, 1 node(s) had untolerated taint(s), \
         1 node(s) were unschedulable, 2 Insufficient cpu, 2 Insufficient memory. preemption: 0/4 nodes are \
         available: 4 Preemption is not helpful for scheduling."
    );
}

#[test]
fn who_may_see_the_nodes_learns_of_their_taints() {
    let taint = json!({"key": "dedicated", "value": "db", "effect": "NoSchedule"});
    let state = cluster([node("a", json!({"spec": {"taints": [taint]}}))], []);
    let explained = crate::explain::explain(&state, &std::sync::Arc::new(pod("p", json!({}))));
    assert_eq!(explained.nodes[0].rejected[0].reason, "node(s) had untolerated taint {dedicated: db}");
}

#[test]
fn a_taken_port_does_not_hide_missing_resources() {
    let wants = |cpu: &str| {
        let ports = json!([{"containerPort": 80, "hostPort": 8080}]);
        json!({"containers": [{"name": "c", "image": "i", "ports": ports, "resources": {"requests": {"cpu": cpu}}}]})
    };
    let state = cluster([node("a", json!({}))], [running("r", "a", json!({}), wants("1"))]);
    for (cpu, expected) in [("1", vec!["NodePorts"]), ("100", vec!["NodePorts", "NodeResourcesFit"])] {
        let explained = crate::explain::explain(&state, &std::sync::Arc::new(pod("p", wants(cpu))));
        let plugins: Vec<_> = explained.nodes[0].rejected.iter().map(|reason| reason.plugin).collect();
        assert_eq!(plugins, expected, "{cpu}");
    }
}

#[test]
fn tolerations_open_nodes() {
    let nodes = [node(
        "a",
        json!({"spec": {
            "unschedulable": true,
            "taints": [{"key": "k", "value": "v", "effect": "NoExecute"}],
        }}),
    )];
    let state = cluster(nodes, []);
    let tolerate = |tolerations: Value| run(&state, [pod("p", json!({"tolerations": tolerations}))]).binds.len();
    assert_eq!(tolerate(json!([{"operator": "Exists"}])), 1);
    let unschedulable = json!({"key": "node.kubernetes.io/unschedulable", "operator": "Exists"});
    assert_eq!(tolerate(json!([unschedulable, {"key": "k", "value": "v"}])), 1);
    assert_eq!(tolerate(json!([unschedulable, {"key": "k", "value": "other"}])), 0);
    assert_eq!(tolerate(json!([unschedulable, {"key": "k", "value": "v", "effect": "NoSchedule"}])), 0);
}

#[test]
fn node_selector_and_affinity() {
    let nodes = [node("a", json!({"metadata": {"labels": {"disk": "ssd"}}})), node("b", json!({}))];
    let state = cluster(nodes, []);
    assert_eq!(nodes_of(&run(&state, [pod("p", json!({"nodeSelector": {"disk": "ssd"}}))])), ["a"]);
    let wanted = |expressions: Value| {
        let terms = json!({"nodeSelectorTerms": [expressions]});
        json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}})
    };
    let absent = json!({"matchExpressions": [{"key": "disk", "operator": "DoesNotExist"}]});
    assert_eq!(nodes_of(&run(&state, [pod("p", wanted(absent))])), ["b"]);
    let plan = run(&state, [pod("p", json!({"nodeSelector": {"disk": "tape"}}))]);
    assert_eq!(
        message(&plan),
        "0/2 nodes are available: 2 node(s) didn't match Pod's node affinity/selector. preemption: 0/2 nodes are \
         available: 2 Preemption is not helpful for scheduling."
    );
    let named = |name: &str| json!({"key": "metadata.name", "operator": "In", "values": [name]});
    assert_eq!(nodes_of(&run(&state, [pod("p", wanted(json!({"matchFields": [named("b")]})))])), ["b"]);
    let both = wanted(json!({"matchFields": [named("a"), named("b")]}));
    assert_eq!(
        message(&run(&state, [pod("p", both)])),
        "0/2 nodes are available: pod affinity terms conflict. preemption: 0/2 nodes are available: 2 Preemption is \
         not helpful for scheduling."
    );
    let preferred = json!({"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": 10, "preference": {"matchExpressions": [{"key": "disk", "operator": "Exists"}]}},
    ]}}});
    let pods = (0..3).map(|i| pod(&format!("p{i}"), preferred.clone()));
    assert_eq!(nodes_of(&run(&state, pods)), ["a", "a", "a"]);
}

#[test]
fn capacity_is_used_up_and_never_exceeded() {
    let plan = run(&cluster(three_nodes(), []), (0..20).map(|i| pod(&format!("p{i:02}"), requests(1000, 64))));
    assert_eq!(plan.binds.len(), 12);
    for name in ["a", "b", "c"] {
        assert_eq!(nodes_of(&plan).iter().filter(|n| *n == name).count(), 4, "evenly");
    }
    assert_eq!(
        message(&plan),
        "0/3 nodes are available: 3 Insufficient cpu. preemption: 0/3 nodes are available: 3 No preemption victims \
         found for incoming pod."
    );
}

#[test]
fn best_effort_pods_run_beside_those_that_have_taken_all() {
    let state = cluster([node("a", json!({}))], [running("critical", "a", json!({}), requests(4000, 8192))]);
    let plan = run(&state, [pod("best-effort", json!({})), pod("modest", requests(1, 1))]);
    assert_eq!(binds(&plan), [("best-effort".to_owned(), "a".to_owned())]);
}

#[test]
fn extended_resources_and_ports() {
    let gpu = json!({"containers": [{"name": "c", "image": "i", "resources": {"requests": {"example.com/gpu": "1"}}}]});
    let nodes = [node("a", json!({"status": {"allocatable": {"example.com/gpu": "1"}}})), node("b", json!({}))];
    let state = cluster(nodes, []);
    let plan = run(&state, [pod("p1", gpu.clone()), pod("p2", gpu)]);
    assert_eq!(binds(&plan), [("p1".to_owned(), "a".to_owned())]);
    assert!(message(&plan).starts_with("0/2 nodes are available: 2 Insufficient example.com/gpu."));

    let port = |ip: &str| {
        let ports = json!([{"containerPort": 80, "hostPort": 8080, "hostIP": ip}]);
        json!({"containers": [{"name": "c", "image": "i", "ports": ports}]})
    };
    let pods = [pod("p1", port("")), pod("p2", port("10.0.0.1")), pod("p3", port("10.0.0.1"))];
    let plan = run(&state, pods);
    assert_eq!(nodes_of(&plan), ["a", "b"]);
    assert!(message(&plan).contains("2 node(s) didn't have free ports for the requested pod ports."));
}

#[test]
fn nodes_declare_what_they_can_do() {
    let feature = "RestartAllContainersOnContainerExits";
    let able = node("b", json!({"status": {"declaredFeatures": [feature]}}));
    let rules = json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [1]}}]);
    let wants = || pod("p", json!({"containers": [{"name": "main", "image": "i", "restartPolicyRules": rules}]}));
    assert_eq!(nodes_of(&run(&cluster([node("a", json!({})), able], []), [wants()])), ["b"]);
    let refused = message(&run(&cluster([node("a", json!({}))], []), [wants()]));
    let reason = format!("1 node declared features check failed - unsatisfied requirements: {feature}.");
    assert!(refused.contains(&reason), "{refused}");
}

#[test]
fn siblings_are_spread_over_zones_and_nodes() {
    let plan = run(&cluster(three_nodes(), []), (0..6).map(|i| owned(&format!("p{i}"), "rs")));
    let nodes = nodes_of(&plan);
    let on = |name: &str| nodes.iter().filter(|n| *n == name).count();
    assert_eq!((on("a"), on("b"), on("c")), (2, 2, 2), "{nodes:?}");
    let plan = run(&cluster(three_nodes(), []), (0..2).map(|i| owned(&format!("p{i}"), "rs")));
    assert!(nodes_of(&plan).contains(&"c".to_owned()), "one in each zone");
}

#[test]
fn soft_taints_are_avoided_while_there_is_room() {
    let soft = json!({"spec": {"taints": [{"key": "k", "effect": "PreferNoSchedule"}]}});
    let state = cluster([node("a", soft), node("b", json!({}))], []);
    let plan = run(&state, (0..5).map(|i| pod(&format!("p{i}"), requests(1000, 64))));
    assert_eq!(nodes_of(&plan), ["a", "b", "b", "b", "b"]);
}

#[test]
fn a_node_with_a_fault_gets_only_the_pods_that_fit_nowhere_else() {
    let faulty = || json!({"status": {"conditions": [{"type": "DNSUnavailable", "status": "True"}]}});
    for (other, expected) in [(json!({}), ["a", "a", "b", "b", "b", "b"]), (faulty(), ["a", "a", "a", "b", "b", "b"])] {
        let state = cluster([node("a", faulty()), node("b", other)], []);
        let plan = run(&state, (0..6).map(|i| pod(&format!("p{i}"), requests(1000, 2000))));
        assert_eq!(nodes_of(&plan), expected);
    }
}

/// Keeps out a replacement that goes back to the dead node, which is the emptiest one.
#[test]
fn a_failed_node_comes_last_whatever_a_pod_tolerates() {
    let ready = |status: &str| json!({"type": "Ready", "status": status});
    let reporting = |conditions: Value| json!({"status": {"conditions": conditions}});
    let unfit = json!([ready("True"), {"type": barque_api::machine::UNFIT, "status": "True"}]);
    let unreliable = json!([ready("True"), {"type": "DNSUnavailable", "status": "True"}]);
    for failed in [json!([ready("Unknown")]), json!([ready("False")]), unfit] {
        for other in [json!([ready("True")]), unreliable.clone()] {
            for toleration in [json!({"operator": "Exists"}), json!({"operator": "Exists", "effect": "NoSchedule"})] {
                let state = cluster([node("a", reporting(failed.clone())), node("b", reporting(other.clone()))], []);
                let mut spec = requests(1000, 64);
                spec["tolerations"] = json!([toleration]);
                let plan = run(&state, (0..5).map(|i| pod(&format!("p{i}"), spec.clone())));
                assert_eq!(nodes_of(&plan), ["a", "b", "b", "b", "b"], "{failed} {other} {toleration}");
            }
        }
    }
}

fn spread(key: &str, when: &str, max_skew: i32) -> Value {
    json!({"topologySpreadConstraints": [{
        "topologyKey": key, "whenUnsatisfiable": when, "maxSkew": max_skew,
        "labelSelector": {"matchLabels": {"app": "web"}},
    }]})
}

#[test]
fn hard_spread_constraints_hold_within_a_plan() {
    let app = json!({"app": "web"});
    let running = [running("r1", "a", app.clone(), json!({})), running("r2", "a", app.clone(), json!({}))];
    let mut nodes = three_nodes();
    nodes.push(node("d", json!({})));
    let state = cluster(nodes, running);
    let zone = |i| labelled(&format!("p{i}"), app.clone(), spread("topology.kubernetes.io/zone", "DoNotSchedule", 1));
    let plan = run(&state, (0..3).map(zone));
    // z1 has 2, z2 none: the first two must go to z2, then both have 2.
    assert_eq!(plan.binds.iter().take(2).map(|b| &*b.node).collect::<Vec<_>>(), ["c", "c"]);
    assert_eq!(plan.binds.len(), 3);

    let state = cluster(
        [
            node_in("a", "z1"),
            node(
                "c",
                json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "z2"}},
            "status": {"allocatable": {"pods": "0"}}}),
            ),
            node("d", json!({})),
        ],
        [labelled("r1", app.clone(), json!({"nodeName": "a"}))],
    );
    let plan = run(&state, [zone(0)]);
    assert_eq!(
        message(&plan),
        "0/3 nodes are available: 1 Too many pods, 1 node(s) didn't match pod topology spread constraints, \
         1 node(s) didn't match pod topology spread constraints (missing required label). preemption: 0/3 nodes \
         are available: 1 Preemption is not helpful for scheduling, 2 No preemption victims found for incoming pod."
    );
}

#[test]
fn soft_spread_constraints_are_preferred() {
    let app = json!({"app": "web"});
    let state = cluster(three_nodes(), []);
    let soft = |i| labelled(&format!("p{i}"), app.clone(), spread("kubernetes.io/hostname", "ScheduleAnyway", 1));
    assert_eq!(nodes_of(&run(&state, (0..3).map(soft))), ["a", "b", "c"]);
}

#[test]
fn domains_without_suitable_nodes_do_not_weigh() {
    let full = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "z2"}}, "spec": {"unschedulable": true}});
    let nodes = (0..30).map(|i| node(&format!("x{i}"), full.clone()));
    let pods = [("r1", "a"), ("r2", "x0"), ("r3", "x1"), ("r4", "x2")];
    let pods = pods.map(|(name, node)| running(name, node, json!({"app": "web"}), json!({})));
    let state = cluster(nodes.chain([node_in("a", "z1"), node_in("b", "z2")]), pods);
    let soft = |key: &str| spread(key, "ScheduleAnyway", 1)["topologySpreadConstraints"][0].clone();
    let both = json!([soft("kubernetes.io/hostname"), soft("topology.kubernetes.io/zone")]);
    let web = labelled("p", json!({"app": "web"}), json!({"topologySpreadConstraints": both}));
    // Both keys have two domains to choose from: one Pod on the node and one in its
    // zone are less than three in the other zone.
    assert_eq!(nodes_of(&run(&state, [web])), ["a"]);
}

#[test]
fn an_empty_selector_of_a_constraint_counts_nothing() {
    let taints = json!({"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}});
    let state = cluster([node("a", json!({})), node("b", taints)], []);
    let bound = |selector: Value| {
        let mut spec = spread("kubernetes.io/hostname", "DoNotSchedule", 1);
        spec["topologySpreadConstraints"][0]["labelSelector"] = selector;
        let pods = (0..3).map(|i| labelled(&format!("p{i}"), json!({"app": "web"}), spec.clone()));
        run(&state, pods).binds.len()
    };
    assert_eq!((bound(json!({"matchLabels": {"app": "web"}})), bound(json!({}))), (1, 3));
}

fn affinity(kind: &str, labels: Value, key: &str) -> Value {
    let term = json!([{"labelSelector": {"matchLabels": labels}, "topologyKey": key}]);
    json!({"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": term}}})
}

#[test]
fn anti_affinity_holds_for_both_sides_and_within_a_plan() {
    let alone = affinity("podAntiAffinity", json!({"app": "web"}), "kubernetes.io/hostname");
    let web = |i: usize| labelled(&format!("w{i}"), json!({"app": "web"}), alone.clone());
    let plan = run(&cluster(three_nodes(), []), (0..4).map(web));
    assert_eq!(nodes_of(&plan), ["a", "b", "c"]);
    assert!(message(&plan).contains("3 node(s) didn't match pod anti-affinity rules."), "{}", message(&plan));

    // A Pod without terms of its own is kept away from one that wants to be alone.
    let state = cluster(three_nodes(), [running("r", "a", json!({}), alone.clone())]);
    let plan =
        run(&state, [labelled("p", json!({"app": "web"}), json!({"nodeSelector": {"kubernetes.io/hostname": "a"}}))]);
    assert!(
        message(&plan).contains("1 node(s) didn't satisfy existing pods anti-affinity rules"),
        "{}",
        message(&plan)
    );
}

#[test]
fn affinity_gathers_a_group_around_its_first_pod() {
    let together = affinity("podAffinity", json!({"app": "web"}), "topology.kubernetes.io/zone");
    let web = |i: usize| labelled(&format!("w{i}"), json!({"app": "web"}), together.clone());
    let plan = run(&cluster(three_nodes(), []), (0..4).map(web));
    assert_eq!(plan.binds.len(), 4);
    let in_z2 = nodes_of(&plan).iter().filter(|n| *n == "c").count();
    assert!(in_z2 == 0 || in_z2 == 4, "{:?}", nodes_of(&plan));

    let stranger = labelled("s", json!({"app": "other"}), together.clone());
    let plan = run(&cluster(three_nodes(), []), [stranger]);
    assert!(message(&plan).contains("3 node(s) didn't match pod affinity rules."), "{}", message(&plan));
}

/// The selector got the value `1` when the Pod was made.
#[test]
fn a_pod_that_is_relabelled_keeps_its_terms() {
    let mut near = affinity("podAffinity", json!({"version": "1"}), "kubernetes.io/hostname");
    near["affinity"]["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0]["matchLabelKeys"] =
        json!(["version"]);
    let state = cluster(three_nodes(), [running("r", "b", json!({"version": "1"}), json!({}))]);
    assert_eq!(nodes_of(&run(&state, [labelled("p", json!({"version": "2"}), near)])), ["b"]);
}

#[test]
fn a_profile_may_do_without_preemption() {
    let mut state = with_profile(Profile { preempts: false, ..Profile::default() });
    state.set_pod(running("low", "a", json!({}), requests(3500, 64)));
    let mut spec = requests(1000, 64);
    merge(&mut spec, json!({"priority": 100}));
    assert_eq!(message(&run(&state, [pod("p", spec)])), "0/1 nodes are available: 1 Insufficient cpu.");
}

#[test]
fn a_profile_may_add_affinity() {
    let term = json!({"matchExpressions": [{"key": "pool", "operator": "Exists"}]});
    let term = NodeTerm::of(&serde_json::from_value(term).expect("a term"));
    let state = with_profile(Profile { added_required: Some(vec![term]), ..Profile::default() });
    let message = message(&run(&state, [pod("p", json!({}))]));
    let expected = "0/1 nodes are available: 1 node(s) didn't match scheduler-enforced node affinity.";
    assert!(message.starts_with(expected), "{message}");
}

#[test]
fn ended_pods_and_lost_nodes_use_nothing() {
    let mut ended = pod_json("e", requests(4000, 64));
    ended["spec"]["nodeName"] = json!("a");
    ended["status"]["phase"] = json!("Succeeded");
    let mut state = cluster([node("a", json!({}))], [pod_of(ended)]);
    assert_eq!(run(&state, [pod("p", requests(4000, 64))]).binds.len(), 1);
    // A Pod of an unknown node is counted once the node appears.
    state.set_pod(running("r", "b", json!({}), requests(4000, 64)));
    state.set_node(node("b", json!({})));
    assert_eq!(nodes_of(&run(&state, (0..2).map(|i| pod(&format!("p{i}"), requests(4000, 64))))), ["a"]);
}

#[test]
fn enough_pods_survive_the_loss_of_a_zone() {
    let nodes = vec![node_in("a", "z1"), node_in("b", "z2")];
    let pods = |count: usize, survivors: &str| -> Vec<PodInfo> {
        let one = |i: usize| {
            let mut value = pod_json(&format!("p{i}"), json!({"nodeSelector": {}}));
            value["metadata"]["annotations"] = json!({"scheduling.barque.io/zone-loss-survivors": survivors});
            value["metadata"]["ownerReferences"] =
                json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r", "controller": true}]);
            pod_of(value)
        };
        (0..count).map(one).collect()
    };
    let placed = |count: usize, survivors: &str, full: bool| {
        let mut nodes = nodes.clone();
        nodes[1].max_pods = if full { 1 } else { 110 };
        let state = cluster(nodes, pods(count, survivors));
        nodes_of(&run(&state, state.queue().iter().map(|pod| PodInfo::clone(pod))))
    };
    assert_eq!(placed(4, "2", false), ["a", "a", "b", "b"]);
    assert_eq!(placed(4, "1", true), ["a", "a", "a", "b"]);
    assert_eq!(placed(4, "2", true), ["a", "a", "b"], "the fourth would make the loss of z1 too bad");
}

#[test]
fn images_that_are_there_attract() {
    let image = json!({"status": {"images": [{"names": ["i:latest"], "sizeBytes": 1_000_000_000}]}});
    let state = cluster([node("a", json!({})), node("b", image)], []);
    assert_eq!(nodes_of(&run(&state, [pod("p", json!({}))])), ["b"]);
}

#[test]
fn what_is_explained_is_what_happens() {
    let nodes = [node_in("a", "z1"), node("b", json!({"spec": {"unschedulable": true}})), node_in("c", "z2")];
    let state = cluster(nodes, [running("r", "a", json!({}), requests(2000, 64))]);
    let pod = std::sync::Arc::new(pod("p", requests(3000, 64)));
    let explained = crate::explain::explain(&state, &pod);
    assert_eq!(explained.outcome, crate::explain::Outcome::Bound("c".to_owned()));
    let order: Vec<_> = explained.nodes.iter().map(|verdict| verdict.node.as_str()).collect();
    assert_eq!(order, ["c", "a", "b"]);
    assert_eq!(explained.nodes[0].scores.len(), crate::profile::Plugin::SCORES.len());
    let rejected = |at: usize| explained.nodes[at].rejected[0].plugin;
    assert_eq!((rejected(1), rejected(2)), ("NodeResourcesFit", "NodeUnschedulable"));
}

#[test]
fn rebalancing_moves_what_its_node_would_not_take_and_what_crowds() {
    let mut nodes = three_nodes();
    nodes[1].unschedulable = true;
    let crowd = (0..4).map(|i| {
        let mut pod = owned(&format!("p{i}"), "rs");
        pod.node = Some("a".into());
        pod
    });
    let mut stranded = owned("stranded", "other");
    stranded.node = Some("b".into());
    let mut alone = pod("alone", json!({"nodeName": "b"}));
    alone.replaceable = false;
    let mut state = cluster(nodes, crowd.chain([stranded, alone]));
    let moves = crate::rebalance::rebalance(&mut state, crate::rebalance::Limits::default());
    let stranded = moves.iter().find(|step| step.pod == "stranded").expect("it has to go");
    assert!(stranded.reason.contains("node(s) were unschedulable"), "{stranded:?}");
    assert!(moves.iter().all(|step| step.pod != "alone"), "no controller would recreate it");
    assert!(moves.iter().filter(|step| step.from == "a").all(|step| step.to == "c"));
    assert!((1..4).contains(&moves.iter().filter(|step| step.from == "a").count()), "{moves:?}");
    assert!(
        crate::rebalance::rebalance(&mut state, crate::rebalance::Limits::default()).is_empty(),
        "it comes to an end"
    );
}

#[test]
fn unsupported_fields_keep_a_pod_off_docker_nodes() {
    let running =
        |name: &str| node(name, json!({"status": {"nodeInfo": {"containerRuntimeVersion": format!("{name}://1")}}}));
    let pods = || [pod("plain", json!({})), pod("p", json!({"hostUsers": false}))];
    let plan = run(&cluster([running("docker")], []), pods());
    assert_eq!(binds(&plan), [("plain".to_owned(), "docker".to_owned())]);
    assert!(message(&plan).contains("1 node(s) didn't support spec.hostUsers: false"), "{}", message(&plan));
    let plan = run(&cluster([running("docker"), running("simulated")], []), pods());
    assert!(binds(&plan).contains(&("p".to_owned(), "simulated".to_owned())));
}

#[test]
fn recursive_read_only_mounts_need_an_engine_that_has_them() {
    let mount = json!({"name": "v", "mountPath": "/v", "recursiveReadOnly": "Enabled"});
    for has in [false, true] {
        let status = json!({"nodeInfo": {"containerRuntimeVersion": "docker://1"},
            "runtimeHandlers": [{"name": "", "features": {"recursiveReadOnlyMounts": has}}]});
        let pod = pod("p", json!({"containers": [{"name": "c", "volumeMounts": [mount]}]}));
        assert_eq!(run(&cluster([node("a", json!({"status": status}))], []), [pod]).binds.len(), usize::from(has));
    }
}
