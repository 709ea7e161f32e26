//! Sorted nodes against a look at all of them, and groups of earlier plans against
//! new ones: whatever Pods ask of each other, the plan is the same, node by node
//! and word by word.

use std::sync::Arc;

use proptest::prelude::*;
use serde_json::{Value, json};

use crate::fixtures::*;
use crate::node::NodeInfo;
use crate::plan::{Plan, PlanOptions, plan};
use crate::pod::PodInfo;
use crate::selector::Labels;
use crate::state::ClusterState;

/// Enough that nodes and racks are small domains, and zones large ones.
const NODES: usize = 140;
const KEYS: [&str; 3] = ["kubernetes.io/hostname", "example.com/rack", "topology.kubernetes.io/zone"];

/// What a Pod may ask with regard to others that have a label.
#[derive(Debug, Clone)]
enum Ask {
    Spread {
        hard: bool,
        skew: i32,
    },
    Near,
    Apart,
    /// Rather near, or rather apart.
    Rather(i32),
}

#[derive(Debug, Clone)]
struct Template {
    cpu: u64,
    label: u8,
    owner: bool,
    survivors: bool,
    priority: i32,
    /// Prefers some nodes.
    picky: bool,
    /// With the label of the others, and the place of the topology key.
    asks: Vec<(Ask, u8, usize)>,
}

fn ask() -> impl Strategy<Value = Ask> {
    prop_oneof![
        (any::<bool>(), 1i32..3).prop_map(|(hard, skew)| Ask::Spread { hard, skew }),
        Just(Ask::Near),
        Just(Ask::Apart),
        (-3i32..4).prop_filter("a weight", |weight| *weight != 0).prop_map(Ask::Rather),
    ]
}

fn template() -> impl Strategy<Value = Template> {
    let asks = proptest::collection::vec((ask(), 0u8..3, 0usize..3), 0..4);
    (0u64..8, 0u8..3, any::<bool>(), proptest::bool::weighted(0.2), 0i32..3, any::<bool>(), asks).prop_map(
        |(cpu, label, owner, survivors, priority, picky, asks)| Template {
            cpu: cpu * 500,
            label,
            owner,
            survivors,
            priority,
            picky,
            asks,
        },
    )
}

fn build(name: &str, number: usize, template: &Template, node: Option<usize>) -> PodInfo {
    let mut value = pod_json(name, requests(template.cpu, 1));
    value["metadata"]["labels"] = json!({"l": template.label.to_string()});
    if template.owner {
        let uid = format!("owner-{number}");
        value["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": uid, "controller": true}]);
    }
    if template.survivors {
        value["metadata"]["annotations"] = json!({"scheduling.barque.io/zone-loss-survivors": "2"});
    }
    let mut spread: Vec<Value> = Vec::new();
    let mut affinity = json!({});
    let mut add = |kind: &str, rule: &str, term: Value| {
        let terms = &mut affinity[kind][format!("{rule}DuringSchedulingIgnoredDuringExecution")];
        match terms.as_array_mut() {
            Some(terms) => terms.push(term),
            None => *terms = json!([term]),
        }
    };
    for (ask, label, key) in &template.asks {
        let selector = json!({"matchLabels": {"l": label.to_string()}});
        let mut term = json!({"labelSelector": selector, "topologyKey": KEYS[*key]});
        if *label == 2 {
            // These speak of nobody while the namespace is closed.
            term["namespaceSelector"] = json!({"matchExpressions": [{"key": "closed", "operator": "DoesNotExist"}]});
        }
        match ask {
            Ask::Spread { hard, skew } => spread.push(json!({
                "topologyKey": KEYS[*key], "maxSkew": skew, "labelSelector": selector,
                "whenUnsatisfiable": if *hard { "DoNotSchedule" } else { "ScheduleAnyway" },
            })),
            Ask::Near => add("podAffinity", "required", term),
            Ask::Apart => add("podAntiAffinity", "required", term),
            Ask::Rather(weight) => {
                let kind = if *weight > 0 { "podAffinity" } else { "podAntiAffinity" };
                add(kind, "preferred", json!({"weight": weight.abs(), "podAffinityTerm": term}));
            }
        }
    }
    if template.picky {
        let preference = json!({"matchExpressions": [{"key": "disk", "operator": "Exists"}]});
        affinity["nodeAffinity"] =
            json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": preference}]});
    }
    let more = json!({"priority": template.priority, "topologySpreadConstraints": spread, "affinity": affinity});
    merge(&mut value["spec"], more);
    if let Some(node) = node {
        value["spec"]["nodeName"] = json!(format!("n{node}"));
    }
    pod_of(value)
}

fn nodes(full: usize) -> ClusterState {
    let node = |number: usize| {
        let mut labels = json!({KEYS[1]: format!("r{}", number / 2), KEYS[2]: format!("z{}", number % 3)});
        if number.is_multiple_of(7) {
            // Some have no zone, and what others prefer.
            labels = json!({KEYS[1]: format!("r{}", number / 2), "disk": "ssd"});
        }
        let taints =
            if number.is_multiple_of(5) { json!([{"key": "k", "effect": "PreferNoSchedule"}]) } else { json!([]) };
        // So few have room that some Pods find none.
        let cpu = if number < full { 0 } else { 1 + number % 4 };
        let status = json!({"allocatable": {"cpu": cpu.to_string(), "memory": "1Ti"}});
        node(
            &format!("n{number}"),
            json!({"metadata": {"labels": labels}, "spec": {"taints": taints}, "status": status}),
        )
    };
    let mut state = cluster((0..NODES).map(node), []);
    state.set_namespace(&Arc::from("default"), Some(Labels::new()));
    state
}

/// Everything that is decided, in words.
fn told(plan: &Plan) -> Vec<String> {
    let binds = plan.binds.iter().map(|bind| format!("{} on {}", bind.pod.name, bind.node));
    let preemptions = plan.preemptions.iter().map(|preemption| {
        let victims: Vec<_> = preemption.victims.iter().map(|pod| pod.name.to_string()).collect();
        format!("{} on {} instead of {victims:?}", preemption.pod.name, preemption.node)
    });
    let failures = plan.failures.iter().map(|(pod, failure)| format!("{}: {}", pod.name, failure.message()));
    binds.chain(preemptions).chain(failures).collect()
}

/// What happens to a cluster. Pods are known by numbers, of which there are so few
/// that they meet; nodes are counted from the last one, and the one with 0 is not there.
#[derive(Debug, Clone)]
enum Event {
    /// Pods of these templates come, and all that wait are planned. The plan comes
    /// true, or not.
    Plan(Vec<usize>, bool),
    /// A Pod of a template is there, on a node.
    Runs(usize, usize, usize),
    /// Room is kept for a new Pod of a template on a node.
    Nominated(usize, usize),
    Terminates(usize),
    Goes(usize),
    BindFails(usize),
    Cordoned(usize),
    Moves(usize),
    Pulls(usize),
    NodeGoes(usize),
    NodeComes(usize),
    NamespaceIsClosed(bool),
}

fn event() -> impl Strategy<Value = Event> {
    let (template, pod, node) = (|| 0usize..12, || 0usize..64, || prop_oneof![0usize..10, 0..NODES]);
    let of_nodes = prop_oneof![
        node().prop_map(Event::Cordoned),
        node().prop_map(Event::Moves),
        node().prop_map(Event::Pulls),
        node().prop_map(Event::NodeGoes),
        node().prop_map(Event::NodeComes),
    ];
    let plans = (proptest::collection::vec(template(), 1..4), proptest::bool::weighted(0.8));
    prop_oneof![
        12 => plans.prop_map(|(templates, comes_true)| Event::Plan(templates, comes_true)),
        4 => (pod(), template(), node()).prop_map(|(pod, template, node)| Event::Runs(pod, template, node)),
        2 => (template(), node()).prop_map(|(template, node)| Event::Nominated(template, node)),
        2 => pod().prop_map(Event::Terminates),
        4 => pod().prop_map(Event::Goes),
        2 => pod().prop_map(Event::BindFails),
        2 => of_nodes,
        1 => any::<bool>().prop_map(Event::NamespaceIsClosed),
    ]
}

/// A cluster to which events happen.
struct Story {
    state: ClusterState,
    templates: Vec<Template>,
    /// All Pods that there have been.
    pods: Vec<PodInfo>,
}

impl Story {
    fn add(&mut self, template: usize) -> PodInfo {
        let number = template % self.templates.len();
        let pod = build(&format!("p{}", self.pods.len()), number, &self.templates[number], None);
        self.state.set_pod(pod.clone());
        self.pods.push(pod.clone());
        pod
    }

    fn pod(&self, number: usize) -> &PodInfo {
        &self.pods[number % self.pods.len()]
    }

    fn change_node(&mut self, number: usize, change: impl FnOnce(&mut NodeInfo)) {
        let known = self.state.slot(&node_name(number)).and_then(|slot| self.state.node(slot));
        if let Some(mut node) = known.cloned() {
            change(&mut node);
            self.state.set_node(node);
        }
    }

    fn come_true(&mut self, plan: &Plan) {
        for bind in &plan.binds {
            self.state.assume(&bind.pod, &bind.node);
        }
        for preemption in &plan.preemptions {
            self.state.nominate(&preemption.pod, &preemption.node);
            for victim in &preemption.victims {
                self.state.set_pod(PodInfo { terminating: true, preempted: true, ..PodInfo::clone(victim) });
            }
        }
    }

    /// Everything but the plan itself.
    fn tell(&mut self, event: &Event) {
        match event {
            Event::Plan(templates, _) => {
                for template in templates {
                    self.add(*template);
                }
            }
            Event::Runs(pod, template, node) => {
                let number = template % self.templates.len();
                let pod = build(&self.pod(*pod).name.name, number, &self.templates[number], Some(NODES - node));
                self.state.set_pod(pod);
            }
            Event::Nominated(template, node) => {
                let pod = self.add(*template);
                self.state.nominate(&pod, &node_name(*node));
            }
            Event::Terminates(pod) => {
                let name = &self.pod(*pod).name;
                let placed = self.state.placed().find(|(pod, _)| pod.name == *name);
                let going = placed.map(|(pod, _)| PodInfo { terminating: true, ..PodInfo::clone(pod) });
                if let Some(pod) = going {
                    self.state.set_pod(pod);
                }
            }
            Event::Goes(pod) => {
                let name = self.pod(*pod).name.clone();
                self.state.remove_pod(&name);
            }
            Event::BindFails(pod) => {
                let pod = self.pod(*pod).clone();
                self.state.forget(&pod);
            }
            Event::Cordoned(number) => self.change_node(*number, |node| node.unschedulable = !node.unschedulable),
            Event::Moves(number) => self.change_node(*number, |node| {
                node.labels.insert(KEYS[2].to_owned(), "z0".to_owned());
            }),
            Event::Pulls(number) => self.change_node(*number, |node| {
                // So large that it counts although few nodes have it.
                node.images.insert(Arc::from("i:latest"), 1 << 40);
            }),
            Event::NodeGoes(number) => {
                self.state.remove_node(&node_name(*number));
            }
            Event::NodeComes(number) => {
                self.state.set_node(node_in(&node_name(*number), "z1"));
            }
            Event::NamespaceIsClosed(closed) => {
                let labels: Labels = closed.then(|| ("closed".to_owned(), String::new())).into_iter().collect();
                self.state.set_namespace(&Arc::from("default"), Some(labels));
            }
        }
    }
}

fn node_name(from_last: usize) -> Arc<str> {
    Arc::from(format!("n{}", NODES - from_last))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: barque_prerequisites::cases(96), ..ProptestConfig::default() })]

    #[test]
    fn groups_of_earlier_plans_give_the_same_plan(
        full in prop_oneof![Just(0), Just(NODES - 9)],
        mut templates in proptest::collection::vec(template(), 1..5),
        plain in 0usize..5,
        events in proptest::collection::vec(event(), 1..40),
        preempt in any::<bool>(),
    ) {
        for template in templates.iter_mut().take(plain) {
            template.asks.clear();
        }
        let mut story = Story { state: nodes(full), templates, pods: Vec::new() };
        story.add(0);
        for event in &events {
            story.tell(event);
            let Event::Plan(_, comes_true) = event else { continue };
            let queue = story.state.queue();
            let options = |scan| PlanOptions { exhaustive: false, scan, preempt };
            let kept = plan(&story.state, &queue, &options(false));
            prop_assert_eq!(told(&kept), told(&plan(&story.state, &queue, &options(true))));
            if *comes_true {
                story.come_true(&kept);
            }
        }
    }

    #[test]
    fn sorted_nodes_give_the_same_plan(
        full in prop_oneof![Just(0), Just(NODES - 9)],
        templates in proptest::collection::vec(template(), 1..5),
        running in proptest::collection::vec((any::<prop::sample::Index>(), 0..NODES), 0..40),
        waiting in proptest::collection::vec(any::<prop::sample::Index>(), 1..40),
        preempt in any::<bool>(),
    ) {
        let mut state = nodes(full);
        let pick = |index: &prop::sample::Index| index.index(templates.len());
        for (at, (index, node)) in running.iter().enumerate() {
            let number = pick(index);
            // Where there is room for some, some run.
            let node = if full > 0 { full + node % (NODES - full) } else { *node };
            state.set_pod(build(&format!("r{at}"), number, &templates[number], Some(node)));
        }
        for (at, index) in waiting.iter().enumerate() {
            let number = pick(index);
            let pod = build(&format!("w{at}"), number, &templates[number], None);
            state.set_pod(pod.clone());
            // Room is kept for some.
            if at.is_multiple_of(3) {
                state.nominate(&pod, &Arc::from(format!("n{}", NODES - 1 - at)));
            }
        }
        let queue: Vec<Arc<PodInfo>> = state.queue();
        let options = |scan| PlanOptions { exhaustive: true, scan, preempt };
        let (sorted, scanned) = (plan(&state, &queue, &options(false)), plan(&state, &queue, &options(true)));
        prop_assert_eq!(told(&sorted), told(&scanned));
    }
}
