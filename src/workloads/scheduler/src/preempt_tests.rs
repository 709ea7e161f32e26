//! Preemption by example. Several cases are those of upstream's conformance
//! tests.

use std::sync::Arc;

use barque_runtime::ObjectName;
use serde_json::{Value, json};

use crate::budget::Budget;
use crate::fixtures::*;
use crate::node::NodeInfo;
use crate::plan::{Plan, PlanOptions, plan};
use crate::pod::PodInfo;
use crate::profile::{Profile, Profiles};
use crate::selector::Selector;
use crate::state::ClusterState;

const GPU: &str = "example.com/gpu";

fn run(state: &ClusterState, pods: impl IntoIterator<Item = PodInfo>) -> Plan {
    plan(state, &queue(pods), &PlanOptions { preempt: true, ..PlanOptions::default() })
}

fn victims(plan: &Plan) -> Vec<String> {
    plan.preemptions.iter().flat_map(|p| &p.victims).map(|victim| victim.name.name.to_string()).collect()
}

/// A node that only names the resource in its capacity, as whoever adds one by
/// hand does.
fn gpu_node(name: &str, count: u32) -> NodeInfo {
    node(name, json!({"status": {"capacity": {GPU: count.to_string()}}}))
}

fn wants(count: u32, priority: i32, more: Value) -> Value {
    let resources = json!({"requests": {GPU: count.to_string()}});
    let mut spec = json!({"priority": priority, "containers": [{"name": "c", "image": "i", "resources": resources}]});
    merge(&mut spec, more);
    spec
}

fn on(name: &str, node: &str, count: u32, priority: i32) -> PodInfo {
    labelled(name, json!({"app": name}), wants(count, priority, json!({"nodeName": node})))
}

#[test]
fn the_least_important_pod_goes() {
    let nodes = [gpu_node("a", 3), gpu_node("b", 3)];
    let state = cluster(nodes, [on("low", "b", 2, 1), on("medium", "a", 2, 100)]);
    let plan = run(&state, [pod("high", wants(2, 1000, json!({})))]);
    assert_eq!((victims(&plan), &*plan.preemptions[0].node), (vec!["low".to_owned()], "b"));
    let failure = plan.preemptions[0].failure.message();
    assert_eq!(failure, format!("0/2 nodes are available: 2 Insufficient {GPU}."));
    let plan = run(&state, [pod("same", wants(2, 1, json!({})))]);
    assert!(plan.preemptions.is_empty());
    let never = wants(2, 1000, json!({"preemptionPolicy": "Never"}));
    let plan = run(&state, [pod("polite", never)]);
    assert!(plan.failures[0].1.message().ends_with("preemption: not eligible due to preemptionPolicy=Never."));
    let plan = run(&state, [pod("large", wants(4, 1000, json!({})))]);
    assert!(plan.failures[0].1.message().ends_with("2 Preemption is not helpful for scheduling."));
}

#[test]
fn as_many_as_possible_stay() {
    let state = cluster([gpu_node("a", 1000)], [on("p1", "a", 200, 1), on("p2", "a", 300, 2), on("p3", "a", 450, 3)]);
    assert_eq!(victims(&run(&state, [pod("p4", wants(500, 4, json!({})))])), ["p2", "p1"]);
}

#[test]
fn spreading_counts_while_making_room() {
    let app = json!({"app": "x"});
    let low = |i: usize| labelled(&format!("low-{i}"), app.clone(), wants(3, 1, json!({"nodeName": "b"})));
    let high = labelled("high", app.clone(), wants(9, 1000, json!({"nodeName": "a"})));
    let state = cluster([gpu_node("a", 10), gpu_node("b", 10)], [high, low(1), low(2), low(3)]);
    let constraint = json!([{
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": app},
    }]);
    let medium = labelled("medium", app, wants(3, 100, json!({"topologySpreadConstraints": constraint})));
    assert_eq!(victims(&run(&state, [medium])).len(), 2, "one for the room, one for the skew");
}

#[test]
fn budgets_are_respected_if_possible() {
    let nodes = [gpu_node("a", 2), gpu_node("b", 2)];
    let mut state = cluster(nodes, [on("guarded", "a", 2, 1), on("free", "b", 2, 5)]);
    let selector = json!({"matchLabels": {"app": "guarded"}});
    let selector = Selector::of(Some(&serde_json::from_value(selector).expect("a selector")));
    let budget = Budget { selector, allowed: 0, ..Budget::default() };
    state.set_budget(ObjectName::new("default", "b"), budget.clone());
    let high = || pod("high", wants(2, 10, json!({})));
    assert_eq!(victims(&run(&state, [high()])), ["free"], "although it matters more");
    // One that may go once goes once, also within a plan.
    state.set_budget(ObjectName::new("default", "b"), Budget { allowed: 1, ..budget });
    assert_eq!(victims(&run(&state, [high()])), ["guarded"]);
    let both = run(&state, [high(), pod("higher", wants(2, 10, json!({})))]);
    assert_eq!(victims(&both), ["guarded", "free"]);
}

/// However few nodes it is enough to look at.
#[test]
fn the_search_goes_on_for_the_sake_of_a_budget() {
    let profile = Profile { min_candidate_percent: 0, min_candidates: 1, ..Profile::default() };
    let mut state = ClusterState::new(Arc::new(Profiles::new(vec![profile])));
    for at in 0..5 {
        let name = format!("n{at}");
        state.set_node(gpu_node(&name, 2));
        let app = if at == 3 { "free" } else { "guarded" };
        let labels = json!({"app": app});
        state.set_pod(labelled(&format!("{app}-{at}"), labels, wants(2, 1, json!({"nodeName": name}))));
    }
    let selector = json!({"matchLabels": {"app": "guarded"}});
    let selector = Selector::of(Some(&serde_json::from_value(selector).expect("a selector")));
    state.set_budget(ObjectName::new("default", "b"), Budget { selector, ..Budget::default() });
    // Where the search begins depends on the Pod.
    for name in ["a", "b", "c", "d", "e"] {
        assert_eq!(victims(&run(&state, [pod(name, wants(2, 10, json!({})))])), ["free-3"]);
    }
}

#[test]
fn who_has_not_started_goes_first() {
    let mut started = pod_json("a", wants(1, 1, json!({"nodeName": "a"})));
    started["status"]["startTime"] = json!("2026-01-01T00:00:00Z");
    let state = cluster([gpu_node("a", 2)], [pod_of(started), on("b", "a", 1, 1)]);
    assert_eq!(victims(&run(&state, [pod("high", wants(1, 10, json!({})))])), ["b"]);
}

/// Those for which room is made count as if they had come.
#[test]
fn who_wants_to_be_apart_makes_room_apart() {
    let app = json!({"app": "web"});
    let selector = json!({"matchLabels": app});
    let key = "kubernetes.io/hostname";
    let term = json!({"labelSelector": selector, "topologyKey": key});
    let alone = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    let constraint =
        json!({"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector});
    for apart in [json!({"affinity": alone}), json!({"topologySpreadConstraints": [constraint]})] {
        let names = ["a", "b", "c"];
        let low = (0..9).map(|i| on(&format!("low{i}"), names[i % 3], 1, 1));
        let state = cluster(names.map(|name| gpu_node(name, 3)), low);
        let web = |i: usize| labelled(&format!("web{i}"), app.clone(), wants(1, 10, apart.clone()));
        let plan = run(&state, (0..3).map(web));
        let mut nodes: Vec<&str> = plan.preemptions.iter().map(|preemption| &*preemption.node).collect();
        nodes.sort_unstable();
        assert_eq!((nodes, victims(&plan).len()), (names.to_vec(), 3), "{apart}");
    }
}

#[test]
fn room_is_kept_also_from_who_would_disturb() {
    let term = json!({"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"});
    let alone = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    let mut waiting = pod_json("high", wants(1, 10, json!({"affinity": alone})));
    waiting["status"]["nominatedNodeName"] = json!("a");
    let state = cluster([gpu_node("a", 3)], [pod_of(waiting)]);
    let bound = |app: &str| run(&state, [labelled("p", json!({"app": app}), wants(1, 1, json!({})))]).binds.len();
    assert_eq!((bound("other"), bound("web")), (1, 0));
}

#[test]
fn room_that_is_made_is_kept() {
    let mut going = pod_json("low", wants(2, 1, json!({"nodeName": "a"})));
    going["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    let mut waiting = pod_json("high", wants(2, 10, json!({})));
    waiting["status"]["nominatedNodeName"] = json!("a");
    let mut state = cluster([gpu_node("a", 2)], [pod_of(going.clone()), pod_of(waiting.clone())]);
    let plan = run(&state, [pod_of(waiting.clone())]);
    assert_eq!(plan.preemptions.len(), 1, "it goes for another reason: that need not be the best place");
    going["status"]["conditions"] =
        json!([{"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}]);
    state.set_pod(pod_of(going));
    let plan = run(&state, [pod_of(waiting.clone())]);
    let message = plan.failures[0].1.message();
    assert!(message.ends_with("not eligible due to a terminating pod on the nominated node."), "{message}");
    // Somebody else waits for the same room to become free.
    state.remove_pod(&ObjectName::new("default", "low"));
    let late = || pod("late", wants(2, 1, json!({})));
    assert!(run(&state, [late()]).binds.is_empty());
    let both = run(&state, [pod_of(waiting.clone()), late()]);
    assert_eq!((both.binds.len(), &*both.binds[0].pod.name.name), (1, "high"));
    let more_important = run(&state, [pod("vip", wants(2, 20, json!({})))]);
    assert_eq!(more_important.binds.len(), 1);
    let info = pod_of(waiting);
    assert!(state.assume(&info, &Arc::from("a")));
    assert_eq!(state.nominated().count(), 0);
}

#[test]
fn many_at_once_do_not_push_the_same_pod_twice() {
    let nodes = (0..6).map(|i| gpu_node(&format!("n{i}"), 1));
    let state = cluster(nodes, (0..6).map(|i| on(&format!("low{i}"), &format!("n{i}"), 1, 0)));
    let plan = run(&state, (0..8).map(|i| pod(&format!("high{i}"), wants(1, 9, json!({})))));
    let mut gone = victims(&plan);
    gone.sort();
    gone.dedup();
    assert_eq!((plan.preemptions.len(), gone.len(), plan.failures.len()), (6, 6, 2));
}

/// Prints how long it takes when a full cluster has to make room.
#[test]
fn a_thousand_pods_make_room_on_a_thousand_nodes() {
    let nodes = (0..1_000).map(|i| gpu_node(&format!("n{i:03}"), 10));
    let low = (0..10_000).map(|i| on(&format!("low{i:05}"), &format!("n{:03}", i % 1_000), 1, i % 3));
    let state = cluster(nodes, low);
    let started = tokio::time::Instant::now();
    let plan = run(&state, (0..1_000).map(|i| pod(&format!("high{i:03}"), wants(1, 9, json!({})))));
    println!("1,000 preemptions on 1,000 nodes with 10,000 Pods: {:?}", started.elapsed());
    assert_eq!((plan.preemptions.len(), victims(&plan).len()), (1_000, 1_000), "one for one");
    assert!(plan.preemptions.iter().flat_map(|p| &p.victims).all(|victim| victim.priority == 0), "the least important");
}

#[test]
fn a_dead_node_is_the_last_on_which_pods_are_preempted() {
    let silent = json!([{"type": "Ready", "status": "Unknown"}]);
    let dead = node("dead", json!({"status": {"capacity": {GPU: "1"}, "conditions": silent}}));
    let state = cluster([dead, gpu_node("live", 1)], [on("cheap", "dead", 1, 1), on("dear", "live", 1, 5)]);
    let tolerant = wants(1, 10, json!({"tolerations": [{"operator": "Exists"}]}));
    assert_eq!(victims(&run(&state, [pod("p", tolerant)])), ["dear"]);
}
