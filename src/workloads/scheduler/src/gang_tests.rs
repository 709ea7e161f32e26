//! Groups that run together or not at all.

use barque_runtime::ObjectName;
use serde_json::{Value, json};

use crate::fixtures::*;
use crate::gang::Group;
use crate::plan::{Plan, PlanOptions, plan};
use crate::pod::PodInfo;
use crate::state::ClusterState;

fn member(name: &str, group: &str, milli_cpu: u64, more: Value) -> PodInfo {
    let mut spec = requests(milli_cpu, 64);
    merge(&mut spec, json!({"schedulingGroup": {"podGroupName": group}}));
    merge(&mut spec, more);
    pod(name, spec)
}

fn members(group: &str, count: usize, milli_cpu: u64) -> Vec<PodInfo> {
    (0..count).map(|i| member(&format!("{group}-{i}"), group, milli_cpu, json!({}))).collect()
}

fn state(min_count: usize, topology: Option<&str>, pods: &[PodInfo]) -> ClusterState {
    let nodes = [node_in("a", "z1"), node_in("b", "z2"), node_in("c", "z2")];
    let mut state = cluster(nodes, pods.iter().cloned());
    let group = Group { min_count, topology: topology.map(ToOwned::to_owned) };
    state.set_group(&ObjectName::new("default", "g"), Some(group));
    state
}

fn run(state: &ClusterState) -> Plan {
    plan(state, &state.queue(), &PlanOptions { preempt: true, ..PlanOptions::default() })
}

#[test]
fn all_or_nothing() {
    let fits = run(&state(3, None, &members("g", 3, 3000)));
    assert_eq!(fits.binds.len(), 3);
    assert!(fits.binds.iter().all(|bind| bind.gang.as_ref().is_some_and(|gang| *gang.name == *"g")));
    let mut pods = members("g", 4, 3000);
    // What a group does not get is there for others.
    pods.push(pod("other", requests(4000, 64)));
    let plan = run(&state(4, None, &pods));
    assert_eq!((plan.binds.len(), &*plan.binds[0].pod.name.name), (1, "other"));
    assert_eq!(plan.failures.len(), 4);
    let some = run(&state(2, None, &members("g", 4, 3000)));
    assert_eq!((some.binds.len(), some.failures.len()), (3, 1), "more than needed may wait");
}

#[test]
fn a_group_waits_until_it_is_complete() {
    let message = |plan: &Plan| plan.failures[0].1.message();
    let plan = run(&state(3, None, &members("g", 2, 100)));
    assert!(message(&plan).contains("waiting for minCount pods from a gang"), "{}", message(&plan));
    let plan = run(&state(1, None, &members("unknown", 1, 100)));
    assert!(message(&plan).contains("waiting for pods's pod group \"unknown\""), "{}", message(&plan));
    // Those that run already count.
    let mut pods = members("g", 2, 100);
    pods.push(member("g-9", "g", 100, json!({"nodeName": "a"})));
    assert_eq!(run(&state(3, None, &pods)).binds.len(), 2);
}

#[test]
fn a_group_stays_within_one_domain() {
    let plan = run(&state(3, Some("topology.kubernetes.io/zone"), &members("g", 3, 2000)));
    let mut nodes: Vec<_> = plan.binds.iter().map(|bind| &*bind.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    assert_eq!((plan.binds.len(), nodes), (3, vec!["b", "c"]), "one node of z1 is too small for all");
    assert!(run(&state(3, Some("rack"), &members("g", 3, 100))).binds.is_empty(), "no node has such a label");
}

#[test]
fn a_group_makes_room_together() {
    let more = json!({"priority": 10});
    let mut pods: Vec<PodInfo> = (0..3).map(|i| member(&format!("g-{i}"), "g", 3000, more.clone())).collect();
    let mut low = requests(3000, 64);
    merge(&mut low, json!({"nodeName": "a"}));
    pods.push(pod("low", low));
    let plan = run(&state(3, None, &pods));
    assert_eq!((plan.binds.len(), plan.preemptions.len(), plan.preparations.len()), (0, 1, 2), "nobody starts alone");
    assert_eq!(&*plan.preemptions[0].victims[0].name.name, "low");
}
