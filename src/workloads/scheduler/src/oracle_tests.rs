//! Plans against a brute-force oracle: a Pod is placed if and only if some node
//! admits it at that moment, no other node has more points than the one where it
//! is placed, and the incremental state equals one built from scratch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;
use serde_json::{Value, json};

use crate::fixtures::*;
use crate::node::NodeInfo;
use crate::plan::{PlanOptions, plan};
use crate::pod::PodInfo;
use crate::profile::{Plugin, Profile, Profiles};
use crate::state::ClusterState;

const KEYS: [&str; 2] = ["kubernetes.io/hostname", "topology.kubernetes.io/zone"];

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// An extended resource.
const GPU: &str = "example.com/gpu";

/// The claim that only one Pod may use.
const ALONE: &str = "alone";

#[derive(Debug, Clone)]
struct Spec {
    /// In thousandths; `None` if it requests none, as for the following.
    cpu: Option<u64>,
    /// In MiB.
    memory: Option<u64>,
    gpu: bool,
    /// Puts up with the taints that some nodes have.
    tolerates: bool,
    label: u8,
    zone_selector: Option<u8>,
    port: bool,
    anti: Option<(u8, usize)>,
    near: Option<(u8, usize)>,
    spread: Option<(u8, usize)>,
    /// It may run although it is not spread.
    soft: bool,
    /// Is then spread over the domains of the other key as well, less evenly.
    twofold: bool,
    /// Rather near Pods with this label, or rather not.
    rather: Option<(u8, usize, i32)>,
    /// Rather in this zone.
    prefers: Option<u8>,
    owner: bool,
    /// Mounts this disk, for writing.
    disk: Option<u8>,
    /// Has a claim that is bound to a volume in this zone.
    volume: Option<u8>,
    /// Has the claim [`ALONE`].
    alone: bool,
    priority: i32,
}

impl Spec {
    /// CPU and memory that it requests.
    fn requested(&self) -> (u64, u64) {
        (self.cpu.unwrap_or(0), self.memory.unwrap_or(0))
    }

    /// The keys over whose domains it is spread, with the skew.
    fn skews(&self) -> Vec<(usize, i32)> {
        let Some((_, key)) = self.spread else { return Vec::new() };
        if self.soft && self.twofold { vec![(key, 1), (1 - key, 3)] } else { vec![(key, 1)] }
    }

    /// CPU and memory that it is thought to use.
    fn assumed(&self) -> (u64, u64) {
        (self.cpu.unwrap_or(100), self.memory.unwrap_or(200))
    }
}

fn spec() -> impl Strategy<Value = Spec> {
    let amount = |unit: u64| proptest::option::weighted(0.8, (0u64..8).prop_map(move |units| units * unit));
    let term = || proptest::option::weighted(0.15, (0u8..3, 0usize..2));
    let rather = proptest::option::weighted(0.15, (0u8..3, 0usize..2, prop_oneof![Just(-2), Just(3)]));
    let zone = || proptest::option::weighted(0.2, 0u8..3);
    (
        (amount(500), amount(512), proptest::bool::weighted(0.1), 0u8..3, zone(), proptest::bool::weighted(0.15)),
        (term(), term(), term(), any::<bool>(), rather, zone(), any::<bool>()),
        (proptest::option::weighted(0.15, 0u8..2), proptest::option::weighted(0.15, 0u8..3)),
        (proptest::bool::weighted(0.1), 0i32..4, any::<bool>(), any::<bool>()),
    )
        .prop_map(
            |(
                (cpu, memory, gpu, label, zone_selector, port),
                (anti, near, spread, soft, rather, prefers, owner),
                (disk, volume),
                (alone, priority, tolerates, twofold),
            )| {
                Spec {
                    cpu,
                    memory,
                    gpu,
                    tolerates,
                    label,
                    zone_selector,
                    port,
                    anti,
                    near,
                    spread,
                    soft,
                    twofold,
                    rather,
                    prefers,
                    owner,
                    disk,
                    volume,
                    alone,
                    priority,
                }
            },
        )
}

fn build(name: &str, spec: &Spec, node: Option<&str>) -> PodInfo {
    let one = |label: u8, key: usize| {
        let selector = json!({"matchLabels": {"l": label.to_string()}});
        json!({"labelSelector": selector, "topologyKey": KEYS[key]})
    };
    let mut requests = json!({});
    if let Some(cpu) = spec.cpu {
        requests["cpu"] = json!(format!("{cpu}m"));
    }
    if let Some(memory) = spec.memory {
        requests["memory"] = json!(format!("{memory}Mi"));
    }
    if spec.gpu {
        requests[GPU] = json!("1");
    }
    let container = json!({"name": "main", "image": "i", "resources": {"requests": requests}});
    let mut value = pod_json(name, json!({"containers": [container]}));
    value["metadata"]["labels"] = json!({"l": spec.label.to_string()});
    if spec.owner {
        value["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r", "controller": true}]);
    }
    let mut more = json!({"priority": spec.priority, "volumes": []});
    let mut volume = |source: Value| {
        let volumes = more["volumes"].as_array_mut().expect("a list");
        let mut volume = source;
        volume["name"] = json!(format!("v{}", volumes.len()));
        volumes.push(volume);
    };
    if let Some(disk) = spec.disk {
        volume(json!({"gcePersistentDisk": {"pdName": format!("d{disk}")}}));
    }
    if let Some(zone) = spec.volume {
        volume(json!({"persistentVolumeClaim": {"claimName": format!("c{zone}")}}));
    }
    if spec.alone {
        volume(json!({"persistentVolumeClaim": {"claimName": ALONE}}));
    }
    if let Some(zone) = spec.zone_selector {
        more["nodeSelector"] = json!({KEYS[1]: format!("z{zone}")});
    }
    if spec.port {
        more["containers"] = value["spec"]["containers"].clone();
        more["containers"][0]["ports"] = json!([{"containerPort": 1, "hostPort": 1}]);
    }
    if let Some((label, key)) = spec.anti {
        more["affinity"]["podAntiAffinity"][REQUIRED] = json!([one(label, key)]);
    }
    if let Some((label, key)) = spec.near {
        more["affinity"]["podAffinity"][REQUIRED] = json!([one(label, key)]);
    }
    if let Some((label, key, weight)) = spec.rather {
        let kind = if weight > 0 { "podAffinity" } else { "podAntiAffinity" };
        let preferred = json!([{"weight": weight.abs(), "podAffinityTerm": one(label, key)}]);
        more["affinity"][kind][PREFERRED] = preferred;
    }
    if let Some(zone) = spec.prefers {
        let expression = json!({"key": KEYS[1], "operator": "In", "values": [format!("z{zone}")]});
        let preferred = json!([{"weight": 7, "preference": {"matchExpressions": [expression]}}]);
        more["affinity"]["nodeAffinity"][PREFERRED] = preferred;
    }
    if let Some((label, _)) = &spec.spread {
        let constraint = |(key, skew): (usize, i32)| {
            json!({
                "topologyKey": KEYS[key], "maxSkew": skew,
                "whenUnsatisfiable": if spec.soft { "ScheduleAnyway" } else { "DoNotSchedule" },
                "labelSelector": {"matchLabels": {"l": label.to_string()}},
                "nodeAffinityPolicy": "Ignore",
            })
        };
        more["topologySpreadConstraints"] = spec.skews().into_iter().map(constraint).collect();
    }
    if spec.tolerates {
        more["tolerations"] = json!([{"key": "k", "operator": "Exists"}]);
    }
    if let Some(node) = node {
        more["nodeName"] = json!(node);
    }
    merge(&mut value["spec"], more);
    pod_of(value)
}

#[derive(Debug, Clone, Copy)]
struct Machine {
    processors: u64,
    /// In GiB.
    memory: u64,
    gpus: usize,
    zone: Option<u8>,
    /// Keeps Pods away that do not tolerate it.
    tainted: bool,
    /// Is for those Pods only if there is nothing else.
    avoided: bool,
}

fn machine(most: u64) -> impl Strategy<Value = Machine> {
    let zone = proptest::option::weighted(0.8, 0u8..3);
    let taint = || proptest::bool::weighted(0.2);
    (1..most, 1..most, 0usize..3, zone, taint(), taint()).prop_map(
        |(processors, memory, gpus, zone, tainted, avoided)| Machine {
            processors,
            memory,
            gpus,
            zone,
            tainted,
            avoided,
        },
    )
}

/// A node as the oracle sees it.
struct Place {
    name: String,
    labels: BTreeMap<&'static str, String>,
    /// In thousandths.
    cpu: u64,
    /// In MiB.
    memory: u64,
    gpus: usize,
    tainted: bool,
    avoided: bool,
    pods: Vec<Spec>,
}

impl Place {
    /// The sums of CPU and memory, by what counts of a Pod.
    fn used(&self, of: fn(&Spec) -> (u64, u64)) -> (u64, u64) {
        self.pods.iter().map(of).fold((0, 0), |(cpu, memory), pod| (cpu + pod.0, memory + pod.1))
    }

    /// The parts of CPU and memory that are in use, with one more Pod if there
    /// is one; never more than all.
    fn shares(&self, of: fn(&Spec) -> (u64, u64), with: Option<&Spec>) -> (f64, f64) {
        let ((cpu, memory), more) = (self.used(of), with.map_or((0, 0), of));
        let share = |used: u64, total: u64| (used as f64 / total as f64).min(1.0);
        (share(cpu + more.0, self.cpu), share(memory + more.1, self.memory))
    }
}

/// Whether both nodes are in the same domain of a key.
fn same(a: &Place, b: &Place, key: usize) -> bool {
    a.labels.get(KEYS[key]).is_some_and(|value| b.labels.get(KEYS[key]) == Some(value))
}

/// Whether a node admits a Pod, straight from the definitions.
fn admits(places: &[Place], at: usize, pod: &Spec) -> bool {
    let place = &places[at];
    let has = |p: &Place, key: usize| p.labels.get(KEYS[key]).cloned();
    let ((cpu, memory), (own_cpu, own_memory)) = (place.used(Spec::requested), pod.requested());
    if own_cpu > 0 && cpu + own_cpu > place.cpu || own_memory > 0 && memory + own_memory > place.memory {
        return false;
    }
    if pod.gpu && place.pods.iter().filter(|p| p.gpu).count() >= place.gpus {
        return false;
    }
    if place.pods.len() >= 110 || place.tainted && !pod.tolerates {
        return false;
    }
    if pod.port && place.pods.iter().any(|p| p.port) {
        return false;
    }
    if pod.zone_selector.is_some_and(|zone| has(place, 1) != Some(format!("z{zone}"))) {
        return false;
    }
    if pod.disk.is_some() && place.pods.iter().any(|p| p.disk == pod.disk) {
        return false;
    }
    if pod.volume.is_some_and(|zone| has(place, 1) != Some(format!("z{zone}"))) {
        return false;
    }
    if pod.alone && places.iter().any(|p| p.pods.iter().any(|q| q.alone)) {
        return false;
    }
    if let Some((label, key)) = pod.spread.filter(|_| !pod.soft) {
        let Some(own) = has(place, key) else { return false };
        let mut domains: BTreeMap<String, u32> = BTreeMap::new();
        for p in places {
            if let Some(value) = has(p, key) {
                let count = p.pods.iter().filter(|q| q.label == label).count();
                *domains.entry(value).or_default() += u32::try_from(count).unwrap();
            }
        }
        let least = domains.values().min().copied().unwrap_or(0);
        if domains[&own] + u32::from(pod.label == label) > least + 1 {
            return false;
        }
    }
    let same = |p: &Place, key: usize| same(place, p, key);
    if let Some((label, key)) = pod.anti
        && places.iter().any(|p| same(p, key) && p.pods.iter().any(|q| q.label == label))
    {
        return false;
    }
    let refuses =
        |p: &Place| p.pods.iter().any(|q| q.anti.is_some_and(|(label, key)| label == pod.label && same(p, key)));
    if places.iter().any(refuses) {
        return false;
    }
    if let Some((label, key)) = pod.near {
        if has(place, key).is_none() {
            return false;
        }
        let near = places.iter().any(|p| same(p, key) && p.pods.iter().any(|q| q.label == label));
        let anywhere = places.iter().any(|p| has(p, key).is_some() && p.pods.iter().any(|q| q.label == label));
        if !near && (anywhere || label != pod.label) {
            return false;
        }
    }
    true
}

/// How much a Pod at `a` would rather have another one at `b`.
fn pull(pod: &Spec, other: &Spec, a: &Place, b: &Place) -> f64 {
    let concerned = pod.rather.filter(|(label, key, _)| *label == other.label && same(a, b, *key));
    concerned.map_or(0.0, |(_, _, weight)| f64::from(weight))
}

/// What is known of a node before it is compared with others.
struct Mark {
    own: f64,
    avoided: f64,
    preferred: f64,
    /// Pods on the node, or in its domains, that are to be spread, weighted;
    /// `None` if a label is missing.
    near: Option<f64>,
    /// The same in the zone, where only the owner says so.
    zone: f64,
    attraction: f64,
}

/// Weighted points of all nodes that admit a Pod, straight from the definitions;
/// without those that are the same for all of them. An even use of resources
/// has the weight `evenness`.
fn points(places: &[Place], feasible: &[usize], pod: &Spec, evenness: i64) -> Vec<f64> {
    // Only Pods without constraints are spread by their owner.
    let by_owner = pod.owner && pod.spread.is_none();
    let soft = pod.spread.filter(|_| pod.soft);
    let has_keys = |place: &Place| pod.skews().iter().all(|(key, _)| place.labels.contains_key(KEYS[*key]));
    // A key counts the more, the more domains there are to choose from.
    let weight = |key: usize| {
        let compared = feasible.iter().map(|at| &places[*at]).filter(|place| has_keys(place));
        let domains: BTreeSet<&String> = compared.filter_map(|place| place.labels.get(KEYS[key])).collect();
        (domains.len() as f64 + 2.0).ln()
    };
    let weights = [weight(0), weight(1)];
    let even = |(cpu, memory): (f64, f64)| 1.0 - (cpu - memory).abs() / 2.0;
    let mark = |place: &Place| {
        let (cpu, memory) = place.shares(Spec::assumed, Some(pod));
        let fit = 1.0 - f64::midpoint(cpu, memory);
        let gain = even(place.shares(Spec::requested, Some(pod))) - even(place.shares(Spec::requested, None));
        let balance = if pod.requested() == (0, 0) { 0.0 } else { 0.75 + gain / 2.0 };
        let count = |key: usize, counts: &dyn Fn(&Spec) -> bool| {
            let around = places.iter().filter(|other| same(place, other, key));
            around.flat_map(|other| &other.pods).filter(|other| counts(other)).count() as f64
        };
        let near = match soft {
            Some(_) if !has_keys(place) => None,
            Some((label, _)) => {
                let crowd = |(key, skew): (usize, i32)| {
                    count(key, &|other| other.label == label) * weights[key] + f64::from(skew - 1)
                };
                Some(pod.skews().into_iter().map(crowd).sum())
            }
            None => Some(if by_owner { count(0, &|other| other.owner) } else { 0.0 }),
        };
        let mut attraction = 0.0;
        for there in places {
            for other in &there.pods {
                let required = other.near.is_some_and(|(label, key)| label == pod.label && same(place, there, key));
                attraction += pull(pod, other, place, there) + pull(other, pod, place, there);
                attraction += f64::from(required);
            }
        }
        let is_preferred = |zone: u8| place.labels.get(KEYS[1]) == Some(&format!("z{zone}"));
        Mark {
            own: fit + evenness as f64 * balance,
            avoided: f64::from(place.avoided && !pod.tolerates),
            preferred: f64::from(pod.prefers.is_some_and(is_preferred)),
            near,
            zone: if by_owner { count(1, &|other| other.owner) } else { 0.0 },
            attraction,
        }
    };
    let marks: Vec<Mark> = feasible.iter().map(|at| mark(&places[*at])).collect();
    let range = |of: fn(&Mark) -> Option<f64>| {
        let values = marks.iter().filter_map(of);
        values.fold((f64::MAX, f64::MIN), |(least, most), value| (least.min(value), most.max(value)))
    };
    let near_range = range(|mark| mark.near);
    let zone_range = range(|mark| Some(mark.zone));
    let drawn_range = range(|mark| Some(mark.attraction));
    let fewest = |(least, most): (f64, f64), value: f64| if most > 0.0 { (most - value + least) / most } else { 1.0 };
    let total = |mark: &Mark| {
        let near = mark.near.map_or(0.0, |near| fewest(near_range, near));
        let spread = if zone_range.1 > 0.0 { f64::midpoint(near, fewest(zone_range, mark.zone)) } else { near };
        let (least, most) = drawn_range;
        let drawn = if most > least { (mark.attraction - least) / (most - least) } else { 0.0 };
        100.0 * (mark.own - 3.0 * mark.avoided + 2.0 * (mark.preferred + spread + drawn))
    };
    marks.iter().map(total).collect()
}

/// Claims `c0` to `c2` in their zones, and [`ALONE`], which is anywhere.
fn furnish(state: &mut ClusterState) {
    for (name, zone) in [("c0", Some("z0")), ("c1", Some("z1")), ("c2", Some("z2")), (ALONE, None)] {
        let mode = if name == ALONE { "ReadWriteOncePod" } else { "ReadWriteMany" };
        claim_bound_to(state, name, mode, zone.map(|zone| (KEYS[1], zone)));
    }
}

/// Nodes and running Pods, as the oracle and as the scheduler see them.
fn cluster_of(nodes: &[Machine], running: &[(Spec, usize)]) -> (Vec<Place>, Vec<NodeInfo>, Vec<PodInfo>) {
    let mut places = Vec::new();
    let mut infos = Vec::new();
    for (at, machine) in nodes.iter().enumerate() {
        let Machine { processors, memory, gpus, zone, tainted, avoided } = *machine;
        let name = format!("n{at}");
        let mut labels = BTreeMap::from([(KEYS[0], name.clone())]);
        let taints = [(tainted, "NoSchedule"), (avoided, "PreferNoSchedule")].into_iter().filter(|(has, _)| *has);
        let taints: Vec<Value> = taints.map(|(_, effect)| json!({"key": "k", "effect": effect})).collect();
        let allocatable =
            json!({"cpu": processors.to_string(), "memory": format!("{memory}Gi"), GPU: gpus.to_string()});
        let mut more = json!({"status": {"allocatable": allocatable}, "spec": {"taints": taints}});
        if let Some(zone) = zone {
            labels.insert(KEYS[1], format!("z{zone}"));
            more["metadata"] = json!({"labels": {KEYS[1]: format!("z{zone}")}});
        }
        infos.push(node(&name, more));
        let (cpu, memory) = (processors * 1000, memory * 1024);
        places.push(Place { name, labels, cpu, memory, gpus, tainted, avoided, pods: Vec::new() });
    }
    let mut placed = Vec::new();
    for (at, (spec, node)) in running.iter().enumerate() {
        let node = node % places.len();
        placed.push(build(&format!("r{at}"), spec, Some(&places[node].name)));
        places[node].pods.push(spec.clone());
    }
    (places, infos, placed)
}

fn check(nodes: &[Machine], running: &[(Spec, usize)], waiting: &[Spec], evenness: i64, exhaustive: bool) {
    let (mut places, infos, placed) = cluster_of(nodes, running);
    let mut profile = Profile::default();
    for (plugin, weight) in Plugin::SCORES.iter().zip(&mut profile.weights) {
        if *plugin == Plugin::NodeResourcesBalancedAllocation {
            *weight = evenness;
        }
    }
    let mut state = ClusterState::new(Arc::new(Profiles::new(vec![profile])));
    for node in &infos {
        state.set_node(node.clone());
    }
    for pod in &placed {
        state.set_pod(pod.clone());
    }
    furnish(&mut state);
    let queue: Vec<Arc<PodInfo>> =
        waiting.iter().enumerate().map(|(at, spec)| Arc::new(build(&format!("w{at}"), spec, None))).collect();
    let plan = plan(&state, &queue, &PlanOptions { exhaustive, ..PlanOptions::default() });
    assert_eq!(plan.binds.len() + plan.failures.len(), queue.len());
    let bound: BTreeMap<&str, &str> = plan.binds.iter().map(|b| (&*b.pod.name.name, &*b.node)).collect();
    for (at, spec) in waiting.iter().enumerate() {
        let feasible: Vec<usize> = (0..places.len()).filter(|n| admits(&places, *n, spec)).collect();
        match bound.get(format!("w{at}").as_str()) {
            Some(node) => {
                let chosen = places.iter().position(|p| p.name == *node).expect("an existing node");
                let Some(position) = feasible.iter().position(|at| *at == chosen) else {
                    panic!("w{at} {spec:?} was put on {node}, feasible: {feasible:?}");
                };
                let points = points(&places, &feasible, spec, evenness);
                let best = points.iter().copied().fold(f64::MIN, f64::max);
                // The scheduler counts in thousandths, and rounds each score.
                assert!(
                    points[position] + 0.05 >= best,
                    "w{at} {spec:?} was put on {node}, points of {feasible:?}: {points:?}"
                );
                places[chosen].pods.push(spec.clone());
            }
            None => assert!(feasible.is_empty(), "w{at} {spec:?} could go to {feasible:?}"),
        }
    }
    // Every failure accounts for every node.
    for (_, failure) in &plan.failures {
        let counted = failure.hopeless + failure.with_victims + failure.without_victims;
        assert_eq!(counted as usize, places.len(), "{}", failure.message());
    }
    // Assuming, forgetting and removing leave no trace.
    let mut worked = cluster(infos, placed.clone());
    for pod in &queue {
        worked.set_pod(PodInfo::clone(pod));
    }
    for bind in &plan.binds {
        assert!(worked.assume(&bind.pod, &bind.node));
    }
    for bind in &plan.binds {
        assert!(worked.forget(&bind.pod).is_some());
    }
    for place in &places {
        assert_eq!(worked.usage_of(&place.name), state.usage_of(&place.name));
    }
    assert_eq!(counts(&worked), counts(&state));
}

/// One Pod, which may push out others: it does so only where that helps, and
/// nobody goes who could stay.
fn check_preemption(nodes: &[Machine], running: &[(Spec, usize)], pod: &Spec) {
    let (mut places, infos, placed) = cluster_of(nodes, running);
    let mut state = cluster(infos, placed);
    furnish(&mut state);
    let queue = [Arc::new(build("w", pod, None))];
    let plan = plan(&state, &queue, &PlanOptions { preempt: true, ..PlanOptions::default() });
    let feasible = (0..places.len()).any(|at| admits(&places, at, pod));
    assert_eq!(plan.binds.len(), usize::from(feasible));
    if feasible {
        return;
    }
    let without_less = |places: &mut Vec<Place>, at: usize| {
        let all = places[at].pods.clone();
        places[at].pods.retain(|other| other.priority >= pod.priority);
        all
    };
    let Some(preemption) = plan.preemptions.first() else {
        for at in 0..places.len() {
            // Affinity towards Pods that have to go is not looked into.
            if pod.near.is_some() || !places[at].pods.iter().any(|other| other.priority < pod.priority) {
                continue;
            }
            let all = without_less(&mut places, at);
            assert!(!admits(&places, at, pod), "{pod:?} could push others from {at}");
            places[at].pods = all;
        }
        return;
    };
    let at = places.iter().position(|place| place.name == *preemption.node).expect("an existing node");
    let victims: Vec<usize> =
        preemption.victims.iter().map(|victim| victim.name.name[1..].parse().expect("r and a number")).collect();
    assert!(!victims.is_empty());
    for victim in &victims {
        assert!(running[*victim].0.priority < pod.priority && running[*victim].1 % places.len() == at);
    }
    let stay = |gone: &[usize]| {
        let here = running.iter().enumerate().filter(|(i, (_, node))| node % nodes.len() == at && !gone.contains(i));
        here.map(|(_, (spec, _))| spec.clone()).collect::<Vec<_>>()
    };
    places[at].pods = stay(&victims);
    assert!(admits(&places, at, pod), "{pod:?} does not fit on {at} without {victims:?}");
    for spared in 0..victims.len() {
        let mut fewer = victims.clone();
        fewer.remove(spared);
        places[at].pods = stay(&fewer);
        assert!(!admits(&places, at, pod), "r{} had to go for nothing", victims[spared]);
    }
}

fn counts(state: &ClusterState) -> (usize, usize) {
    (state.populations().map(|(_, nodes)| nodes.len()).sum(), state.terms().map(|(_, nodes)| nodes.len()).sum())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 192, ..ProptestConfig::default() })]

    #[test]
    fn a_pod_is_placed_exactly_when_a_node_admits_it(
        nodes in proptest::collection::vec(machine(6), 1..7),
        running in proptest::collection::vec((spec(), 0usize..7), 0..8),
        waiting in proptest::collection::vec(spec(), 1..14),
        evenness in 0i64..4,
        exhaustive in any::<bool>(),
    ) {
        check(&nodes, &running, &waiting, evenness, exhaustive);
    }

    #[test]
    fn nobody_is_pushed_out_for_nothing(
        nodes in proptest::collection::vec(machine(4), 1..5),
        running in proptest::collection::vec((spec(), 0usize..5), 0..12),
        pod in spec(),
    ) {
        check_preemption(&nodes, &running, &pod);
    }
}

/// Prints how long a large plain plan takes.
#[test]
fn ten_thousand_pods_on_five_thousand_nodes() {
    let nodes = (0..5_000).map(|i| node_in(&format!("n{i:04}"), &format!("z{}", i % 3)));
    let state = cluster(nodes, []);
    let owned = |i: usize| -> Value {
        let mut value = pod_json(&format!("p{i:05}"), requests(100, 128));
        value["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r", "controller": true}]);
        value
    };
    let queue = queue((0..10_000).map(|i| pod_of(owned(i))));
    let started = tokio::time::Instant::now();
    let plan = plan(&state, &queue, &PlanOptions::default());
    println!("10,000 Pods on 5,000 nodes: {:?}", started.elapsed());
    assert_eq!(plan.binds.len(), 10_000);
    let mut per_node: BTreeMap<&str, u32> = BTreeMap::new();
    for bind in &plan.binds {
        *per_node.entry(&bind.node).or_default() += 1;
    }
    assert!(per_node.values().all(|pods| *pods == 2), "evenly");
}
