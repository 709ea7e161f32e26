//! Pods with claims for devices: where they can run, and what they get.

use std::sync::Arc;

use barque_api::typed::{self, Decode};
use barque_runtime::ObjectName;
use serde_json::{Value, json};

use crate::devices::{ClaimStep, DeviceId, name_of};
use crate::failure::Causes;
use crate::fixtures::*;
use crate::plan::{Plan, PlanOptions, Preparation, plan};
use crate::pod::PodInfo;
use crate::selector::Labels;
use crate::state::ClusterState;
use crate::storage::Step;

const DRIVER: &str = "gpu.example.com";

fn parsed<T: Decode>(value: Value) -> Option<Arc<T>> {
    Some(Arc::new(typed::from_value(value).expect("an object")))
}

/// Nodes `a` and `b` with GPUs: two small ones, and a small and a large one.
fn gpus() -> ClusterState {
    let mut state = cluster([node("a", json!({})), node("b", json!({})), node("none", json!({}))], []);
    let selector = json!({"cel": {"expression": format!("device.driver == '{DRIVER}'")}});
    let config = json!({"opaque": {"driver": DRIVER, "parameters": {"from": "class"}}});
    let class = json!({"metadata": {"name": "gpu"}, "spec": {"selectors": [selector], "config": [config]}});
    state.devices_mut().set_class(&Arc::from("gpu"), parsed(class));
    slice(&mut state, "a", &[("a0", 8, 0), ("a1", 8, 1)]);
    slice(&mut state, "b", &[("b0", 8, 0), ("b1", 80, 0)]);
    state
}

/// Devices with memory in GiB and the part of the machine in which they are.
fn slice(state: &mut ClusterState, node: &str, devices: &[(&str, u32, i32)]) {
    let device = |(name, memory, numa): &(&str, u32, i32)| json!({"name": name, "attributes": {"numa": {"int": numa}}, "capacity": {"memory": {"value": format!("{memory}Gi")}}});
    let devices: Vec<Value> = devices.iter().map(device).collect();
    let pool = json!({"name": node, "generation": 1, "resourceSliceCount": 1});
    let spec = json!({"driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices});
    state.devices_mut().set_slice(&Arc::from(node), parsed(json!({"metadata": {"name": node}, "spec": spec})));
}

fn claim_json(name: &str, devices: Value) -> Value {
    json!({"metadata": {"name": name, "namespace": "default", "uid": name}, "spec": {"devices": devices}})
}

fn set_claim(state: &mut ClusterState, claim: Value) {
    let name = claim["metadata"]["name"].as_str().expect("a name").to_owned();
    state.devices_mut().set_claim(&ObjectName::new("default", name.as_str()), parsed(claim));
}

/// A claim with one request, to which `more` is added.
fn claim(state: &mut ClusterState, name: &str, more: Value) {
    let mut exactly = json!({"deviceClassName": "gpu"});
    merge(&mut exactly, more);
    set_claim(state, claim_json(name, json!({"requests": [{"name": "r", "exactly": exactly}]})));
}

fn with_claims(name: &str, claims: &[&str]) -> PodInfo {
    let claims: Vec<Value> = claims.iter().map(|claim| json!({"name": claim, "resourceClaimName": claim})).collect();
    pod(name, json!({"resourceClaims": claims}))
}

fn run(state: &ClusterState, pods: impl IntoIterator<Item = PodInfo>) -> Plan {
    plan(state, &queue(pods), &PlanOptions::default())
}

fn message(state: &ClusterState, claims: &[&str]) -> String {
    let plan = run(state, [with_claims("p", claims)]);
    plan.failures.first().map(|(_, failure)| failure.message()).unwrap_or_default()
}

/// The devices that the steps of a Pod give it, by request.
fn given(preparation: &Preparation) -> Vec<String> {
    let allocations = preparation.steps.iter().filter_map(|step| match step {
        Step::Devices(ClaimStep { allocation, .. }) => allocation.clone(),
        _ => None,
    });
    let results = allocations.filter_map(|allocation| allocation.devices.clone()?.results).flatten();
    results.map(|result| format!("{}={}", result.request, result.device)).collect()
}

/// The devices that a claim for these gets, if it gets any.
fn devices_for(devices: Value) -> Vec<String> {
    let mut state = gpus();
    set_claim(&mut state, claim_json("c", devices));
    run(&state, [with_claims("p", &["c"])]).preparations.first().map(given).unwrap_or_default()
}

#[test]
fn a_pod_runs_where_its_devices_are() {
    let mut state = gpus();
    let large = format!("device.capacity['{DRIVER}'].memory.isGreaterThan(quantity('10Gi'))");
    claim(&mut state, "c", json!({"selectors": [{"cel": {"expression": large}}]}));
    let plan = run(&state, [with_claims("p", &["c"])]);
    let prepared = &plan.preparations[0];
    assert_eq!((&*prepared.node, given(prepared)), ("b", vec!["r=b1".to_owned()]));
    let Step::Devices(ClaimStep { allocation: Some(allocation), .. }) = &prepared.steps[0] else {
        panic!("{:?}", prepared.steps)
    };
    let fields = json!([{"key": "metadata.name", "operator": "In", "values": ["b"]}]);
    let config = json!({"source": "FromClass", "requests": ["r"], "opaque": {"driver": DRIVER, "parameters": {"from": "class"}}});
    let result = json!({"request": "r", "driver": DRIVER, "pool": "b", "device": "b1"});
    let expected = json!({
        "devices": {"results": [result], "config": [config]},
        "nodeSelector": {"nodeSelectorTerms": [{"matchFields": fields}]},
    });
    assert_eq!(json!(allocation), expected);
}

#[test]
fn a_device_has_one_claim() {
    let mut state = gpus();
    let names = ["c0", "c1", "c2", "c3", "c4"];
    for name in names {
        claim(&mut state, name, json!({}));
    }
    let plan = run(&state, names.map(|name| with_claims(name, &[name])));
    let mut devices: Vec<String> = plan.preparations.iter().flat_map(given).collect();
    devices.sort();
    assert_eq!(devices, ["r=a0", "r=a1", "r=b0", "r=b1"]);
    let failure = &plan.failures[0].1;
    assert!(failure.message().contains("3 cannot allocate all claims."), "{}", failure.message());
    assert!(failure.causes().meets(Causes::DEVICES));
}

#[test]
fn what_is_decided_counts_until_it_is_stored_or_fails() {
    let mut state = gpus();
    claim(&mut state, "c", json!({"allocationMode": "All"}));
    let plan = run(&state, [with_claims("p", &["c"])]);
    let Step::Devices(ClaimStep { allocation: Some(allocation), .. }) = &plan.preparations[0].steps[0] else {
        panic!("{plan:?}")
    };
    let name = ObjectName::new("default", "c");
    let device = |name: &str| DeviceId { driver: DRIVER.into(), pool: name[..1].into(), name: name.into() };
    state.devices_mut().assume(&name, Arc::clone(allocation));
    assert!(state.devices().held().has(&device("a0")));
    // The finalizer comes first: no news about devices.
    let mut stored = claim_json("c", json!({"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}));
    stored["metadata"]["finalizers"] = json!(["f"]);
    set_claim(&mut state, stored.clone());
    assert!(state.devices().held().has(&device("a0")));
    state.devices_mut().forget(&name);
    assert!(!state.devices().held().has(&device("a0")));
    stored["status"] = json!({"allocation": allocation});
    set_claim(&mut state, stored);
    assert!(state.devices().held().has(&device("a1")));
    state.devices_mut().set_claim(&name, None);
    assert!(!state.devices().held().has(&device("a1")));
}

#[test]
fn a_pod_is_bound_when_its_claims_name_it() {
    let mut state = gpus();
    let result = json!({"request": "r", "driver": DRIVER, "pool": "b", "device": "b0"});
    let fields = json!([{"key": "metadata.name", "operator": "In", "values": ["b"]}]);
    let allocation = json!({
        "devices": {"results": [result]}, "nodeSelector": {"nodeSelectorTerms": [{"matchFields": fields}]},
    });
    let user = |pod: &str| json!({"resource": "pods", "name": pod, "uid": format!("uid-{pod}")});
    let mut stored = claim_json("c", json!({"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}));
    stored["status"] = json!({"allocation": allocation, "reservedFor": [user("p")]});
    set_claim(&mut state, stored);
    let plan = run(&state, [with_claims("p", &["c"]), with_claims("q", &["c"])]);
    assert_eq!((&*plan.binds[0].node, &*plan.binds[0].pod.name.name), ("b", "p"));
    let prepared = &plan.preparations[0];
    assert_eq!((&*prepared.node, prepared.steps.len(), given(prepared).len()), ("b", 1, 0), "it is only named");
}

#[test]
fn pods_share_what_one_of_them_gets() {
    let mut state = gpus();
    claim(&mut state, "c", json!({}));
    let plan = run(&state, [with_claims("p", &["c"]), with_claims("q", &["c"])]);
    assert_eq!(plan.preparations.len(), 2);
    assert_eq!(plan.preparations[0].node, plan.preparations[1].node);
    assert!(plan.preparations[1].steps.is_empty(), "the second one waits for the first");
}

#[test]
fn requests_and_constraints_are_met_together() {
    let exactly = |more: Value| {
        let mut exactly = json!({"deviceClassName": "gpu"});
        merge(&mut exactly, more);
        exactly
    };
    let large = format!("device.capacity['{DRIVER}'].memory.isGreaterThan(quantity('10Gi'))");
    let large = json!([{"cel": {"expression": large}}]);
    let numa = format!("{DRIVER}/numa");
    let two = json!([{"name": "r", "exactly": exactly(json!({"count": 2}))}]);
    for (devices, expected) in [
        (json!({"requests": two}), vec!["r=a0", "r=a1"]),
        (json!({"requests": two, "constraints": [{"matchAttribute": numa}]}), vec!["r=b0", "r=b1"]),
        (json!({"requests": two, "constraints": [{"distinctAttribute": numa}]}), vec!["r=a0", "r=a1"]),
        (json!({"requests": [{"name": "r", "exactly": exactly(json!({"count": 3}))}]}), vec![]),
        (
            json!({"requests": [{"name": "r", "exactly": exactly(json!({"allocationMode": "All"}))}]}),
            vec!["r=a0", "r=a1"],
        ),
        // The first request leaves to the second what only that one can use.
        (
            json!({"requests": [
                {"name": "any", "exactly": exactly(json!({}))},
                {"name": "large", "exactly": exactly(json!({"selectors": large}))},
            ]}),
            vec!["any=b0", "large=b1"],
        ),
        (
            json!({"requests": [{"name": "r", "firstAvailable": [
                {"name": "three", "deviceClassName": "gpu", "count": 3},
                {"name": "one", "deviceClassName": "gpu", "count": 1},
            ]}]}),
            vec!["r/one=a0"],
        ),
    ] {
        assert_eq!(devices_for(devices.clone()), expected, "{devices}");
    }
}

#[test]
fn the_node_with_the_earlier_alternative_is_better() {
    let mut state = gpus();
    let large = format!("device.capacity['{DRIVER}'].memory.isGreaterThan(quantity('10Gi'))");
    let alternatives = json!([
        {"name": "large", "deviceClassName": "gpu", "selectors": [{"cel": {"expression": large}}]},
        {"name": "any", "deviceClassName": "gpu"},
    ]);
    set_claim(&mut state, claim_json("c", json!({"requests": [{"name": "r", "firstAvailable": alternatives}]})));
    let plan = run(&state, [with_claims("p", &["c"])]);
    let prepared = &plan.preparations[0];
    assert_eq!((&*prepared.node, given(prepared)), ("b", vec!["r/large=b1".to_owned()]));
}

#[test]
fn what_is_missing_is_said() {
    let mut state = gpus();
    let says = |state: &ClusterState, text: &str| {
        let message = message(state, &["c"]);
        assert!(message.starts_with(&format!("0/3 nodes are available: {text}")), "{message}");
    };
    says(&state, "resourceclaim.resource.k8s.io \"c\" not found.");
    claim(&mut state, "c", json!({"deviceClassName": "nope"}));
    says(&state, "request r: device class nope does not exist.");
    let wrong = format!("device.attributes['{DRIVER}'].nope == 1");
    claim(&mut state, "c", json!({"selectors": [{"cel": {"expression": wrong}}]}));
    says(&state, "1 cannot allocate all claims, 2 request r: CEL runtime error: no such key: nope.");
}

#[test]
fn pools_that_change_and_tainted_devices_are_left_out() {
    let mut state = gpus();
    claim(&mut state, "c", json!({}));
    let pool = json!({"name": "a", "generation": 2, "resourceSliceCount": 2});
    let spec = json!({"driver": DRIVER, "nodeName": "a", "pool": pool, "devices": [{"name": "a0"}]});
    state.devices_mut().set_slice(&Arc::from("a-new"), parsed(json!({"metadata": {"name": "a-new"}, "spec": spec})));
    let taint = json!({"key": "broken", "effect": "NoSchedule"});
    let pool = json!({"name": "b", "generation": 1, "resourceSliceCount": 1});
    let devices = json!([{"name": "b0", "taints": [taint]}]);
    let spec = json!({"driver": DRIVER, "nodeName": "b", "pool": pool, "devices": devices});
    state.devices_mut().set_slice(&Arc::from("b"), parsed(json!({"metadata": {"name": "b"}, "spec": spec})));
    assert!(message(&state, &["c"]).contains("3 cannot allocate all claims."));
    claim(&mut state, "c", json!({"tolerations": [{"key": "broken", "operator": "Exists"}]}));
    assert_eq!(given(&run(&state, [with_claims("p", &["c"])]).preparations[0]), ["r=b0"]);
}

/// One more slice for node `a`, instead of what it had.
fn describe(state: &mut ClusterState, slices: &[Value]) {
    state.devices_mut().set_slice(&Arc::from("a"), None);
    for (at, more) in slices.iter().enumerate() {
        let name = format!("a{at}");
        let pool = json!({"name": "a", "generation": 2, "resourceSliceCount": slices.len()});
        let mut spec = json!({"driver": DRIVER, "nodeName": "a", "pool": pool});
        merge(&mut spec, more.clone());
        let slice = json!({"metadata": {"name": name}, "spec": spec});
        state.devices_mut().set_slice(&Arc::from(name), parsed(slice));
    }
    state.devices_mut().set_slice(&Arc::from("b"), None);
}

/// Who of so many Pods, each with a claim that asks for `wish`, gets what.
fn shares(state: &mut ClusterState, pods: usize, wish: &Value) -> Vec<String> {
    let names: Vec<String> = (0..pods).map(|number| format!("c{number}")).collect();
    for name in &names {
        claim(state, name, wish.clone());
    }
    let plan = run(state, names.iter().map(|name| with_claims(name, &[name])));
    plan.preparations.iter().flat_map(given).collect()
}

#[test]
fn devices_draw_from_the_counters_of_their_pool() {
    let counters = |amount: &str| json!({"memory": {"value": amount}});
    let device = |name: &str, amount: &str| json!({"name": name, "consumesCounters": [{"counterSet": "gpu", "counters": counters(amount)}]});
    let mut state = gpus();
    let sets = json!({"sharedCounters": [{"name": "gpu", "counters": counters("8Gi")}]});
    let devices = json!({"devices": [device("whole", "8Gi"), device("half-0", "4Gi"), device("half-1", "4Gi")]});
    describe(&mut state, &[sets, devices]);
    assert_eq!(shares(&mut state, 2, &json!({})), ["r=whole"], "nothing is left for a half");
    let halves = shares(&mut state, 2, &json!({"count": 2}));
    assert_eq!(halves, ["r=half-0", "r=half-1"], "the whole one is no good with a half");
    // What is stored counts as well.
    let result = json!({"request": "r", "driver": DRIVER, "pool": "a", "device": "half-1"});
    let mut stored = claim_json("other", json!({}));
    stored["status"] = json!({"allocation": {"devices": {"results": [result]}}});
    set_claim(&mut state, stored);
    assert_eq!(shares(&mut state, 2, &json!({})), ["r=half-0"]);
}

#[test]
fn claims_have_parts_of_a_device() {
    let mut state = gpus();
    let policy = json!({"default": "2Gi", "validRange": {"min": "2Gi", "max": "8Gi", "step": "2Gi"}});
    let capacity = json!({"memory": {"value": "10Gi", "requestPolicy": policy}});
    let device = json!({"name": "wide", "allowMultipleAllocations": true, "capacity": capacity});
    describe(&mut state, &[json!({"devices": [device]})]);
    let memory = |amount: &str| json!({"capacity": {"requests": {"memory": amount}}});
    assert_eq!(shares(&mut state, 4, &memory("3Gi")).len(), 2, "each takes 4 of 10");
    assert_eq!(shares(&mut state, 9, &json!({})).len(), 5, "each takes what is usual");
    assert_eq!(shares(&mut state, 1, &memory("9Gi")).len(), 0, "that is more than anybody may have");
    assert_eq!(shares(&mut state, 1, &json!({"capacity": {"requests": {"cores": "1"}}})).len(), 0);
    claim(&mut state, "c", memory("3Gi"));
    let plan = run(&state, [with_claims("p", &["c"])]);
    let Step::Devices(ClaimStep { allocation: Some(allocation), .. }) = &plan.preparations[0].steps[0] else {
        panic!("{plan:?}")
    };
    assert_eq!(json!(allocation)["devices"]["results"][0]["consumedCapacity"], json!({"memory": "4Gi"}));
    // Until it is stored, too, and after it was given back.
    let name = ObjectName::new("default", "c");
    state.devices_mut().assume(&name, Arc::clone(allocation));
    assert_eq!(shares(&mut state, 9, &json!({})).len(), 3);
    state.devices_mut().forget(&name);
    assert_eq!(shares(&mut state, 9, &json!({})).len(), 5);
}

#[test]
fn who_looks_after_devices_gets_them_beside_others() {
    let mut state = gpus();
    claim(&mut state, "user", json!({"allocationMode": "All"}));
    claim(&mut state, "admin", json!({"allocationMode": "All", "adminAccess": true}));
    let on_a = |name: &str| {
        let mut pod = with_claims(name, &[name]);
        let shape = Arc::make_mut(&mut pod.shape);
        shape.node_selector = vec![("kubernetes.io/hostname".to_owned(), "a".to_owned())];
        pod
    };
    assert!(message(&state, &["admin"]).contains("admin access to devices requires the"));
    let trusted = Labels::from([("resource.kubernetes.io/admin-access".to_owned(), "true".to_owned())]);
    state.set_namespace(&Arc::from("default"), Some(trusted));
    let plan = run(&state, [on_a("user"), on_a("admin")]);
    let all: Vec<_> = plan.preparations.iter().map(given).collect();
    assert_eq!(all, [["r=a0", "r=a1"], ["r=a0", "r=a1"]]);
}

#[test]
fn a_pod_waits_until_its_devices_are_ready() {
    let mut state = gpus();
    let device = json!({
        "name": "far", "bindsToNode": true, "bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"],
    });
    describe(&mut state, &[json!({"nodeName": null, "allNodes": true, "devices": [device]})]);
    claim(&mut state, "c", json!({}));
    let plan = run(&state, [with_claims("p", &["c"])]);
    let Step::Devices(ClaimStep { allocation: Some(allocation), .. }) = &plan.preparations[0].steps[0] else {
        panic!("{plan:?}")
    };
    let mut allocation = json!(allocation);
    assert_eq!(allocation["devices"]["results"][0]["bindingConditions"], json!(["Attached"]));
    assert!(allocation["nodeSelector"].is_object(), "it is for one node now");
    allocation["allocationTimestamp"] = json!("1970-01-01T00:01:40Z");
    let mut stored = claim_json("c", json!({"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}));
    stored["status"] = json!({
        "allocation": allocation, "reservedFor": [{"resource": "pods", "name": "p", "uid": "uid-p"}],
    });
    let mut outcome = |state: &mut ClusterState, condition: Option<&str>, now: i64| {
        if let Some(name) = condition {
            let time = "1970-01-01T00:02:00Z";
            let condition =
                json!({"type": name, "status": "True", "reason": "r", "message": "m", "lastTransitionTime": time});
            stored["status"]["devices"] =
                json!([{"driver": DRIVER, "pool": "a", "device": "far", "conditions": [condition]}]);
        }
        set_claim(state, stored.clone());
        state.devices_mut().set_time(now);
        let plan = run(state, [with_claims("p", &["c"])]);
        assert!(plan.preparations.iter().all(|preparation| preparation.steps.is_empty()), "{plan:?}");
        (plan.binds.len(), plan.preparations.len(), plan.failures.len())
    };
    assert_eq!(outcome(&mut state, None, 200), (0, 1, 0), "it waits");
    assert_eq!(outcome(&mut state, None, 701), (0, 0, 1), "for so long only");
    assert_eq!(outcome(&mut state, Some("Attached"), 701), (1, 0, 0));
    assert_eq!(outcome(&mut state, Some("Broken"), 200), (0, 0, 1));
    assert!(message(&state, &["c"]).contains("resourceclaim not available on the node"));
    assert_eq!(state.devices().idle_claims(&with_claims("p", &["c"])).len(), 1, "its devices are given back");
}

/// A Pod that asks for an extended resource.
fn with_resource(name: &str, count: u32) -> PodInfo {
    let resources = json!({"requests": {"example.com/gpu": count.to_string()}});
    pod(name, json!({"containers": [{"name": "main", "image": "i", "resources": resources}]}))
}

#[test]
fn extended_resources_come_from_devices_where_a_node_has_none() {
    let mut state = gpus();
    let pods = || [with_resource("p", 2), with_resource("q", 2), with_resource("r", 1)];
    assert_eq!(run(&state, pods()).failures.len(), 3, "no class stands for the resource");
    let class = json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "example.com/gpu"}});
    state.devices_mut().set_class(&Arc::from("gpu"), parsed(class));
    let plan = run(&state, pods());
    let placed: Vec<_> = plan.preparations.iter().map(|place| (&*place.node, given(place).join(" "))).collect();
    let devices = |one: &str, other: &str| format!("container-0-request-0={one} container-0-request-0={other}");
    assert_eq!(placed, [("a", devices("a0", "a1")), ("b", devices("b0", "b1"))]);
    assert!(plan.failures[0].1.message().contains("3 cannot allocate all claims."));
    let Step::Devices(step) = &plan.preparations[0].steps[0] else { panic!("{plan:?}") };
    let served = json!([
        {"containerName": "main", "requestName": "container-0-request-0", "resourceName": "example.com/gpu"},
    ]);
    assert_eq!(json!(step.mappings), served);

    // While that is being written the Pod waits for it.
    let (name, allocation) = (name_of(&step.claim), step.allocation.clone().expect("devices"));
    state.devices_mut().assume(&name, Arc::clone(&allocation));
    let mut stored = json!(&*step.claim);
    stored["metadata"]["uid"] = json!("c");
    set_claim(&mut state, stored.clone());
    let plan = run(&state, [with_resource("p", 2)]);
    assert_eq!((&*plan.preparations[0].node, plan.preparations[0].steps.len()), ("a", 0));
    let users = json!([{"resource": "pods", "name": "p", "uid": "uid-p"}]);
    stored["status"] = json!({"allocation": allocation, "reservedFor": users});
    set_claim(&mut state, stored.clone());
    assert_eq!(&*run(&state, [with_resource("p", 2)]).binds[0].node, "a");

    // A claim without devices is left over: it goes, and another one is made.
    stored["status"] = Value::Null;
    set_claim(&mut state, stored);
    let plan = run(&state, [with_resource("p", 2)]);
    assert_eq!(state.devices().idle_claims(&plan.failures[0].0).len(), 1);
    state.devices_mut().set_claim(&name, None);
    assert_eq!(given(&run(&state, [with_resource("p", 2)]).preparations[0]).len(), 2);

    // Nothing has to be written where the node has the resource itself.
    state.devices_mut().set_slice(&Arc::from("a"), None);
    state.devices_mut().set_slice(&Arc::from("b"), None);
    state.set_node(node("own", json!({"status": {"allocatable": {"example.com/gpu": "2"}}})));
    assert_eq!(&*run(&state, [with_resource("p", 2)]).binds[0].node, "own");
}

#[test]
fn the_newest_class_stands_for_a_resource() {
    let mut state = ClusterState::default();
    for (name, day) in [("old", 1), ("new-2", 2), ("new-1", 2)] {
        let metadata = json!({"name": name, "creationTimestamp": format!("2020-01-0{day}T00:00:00Z")});
        let class = json!({"metadata": metadata, "spec": {"extendedResourceName": "example.com/gpu"}});
        state.devices_mut().set_class(&Arc::from(name), parsed(class));
    }
    let class = |resource: &str| state.devices().class_for(resource).map(|name| name.to_string());
    assert_eq!(class("example.com/gpu").as_deref(), Some("new-1"));
    assert_eq!(class("deviceclass.resource.kubernetes.io/old").as_deref(), Some("old"));
    assert_eq!(class("deviceclass.resource.kubernetes.io/none"), None);
}
