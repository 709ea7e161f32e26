//! What Pods ask for by what else there is in the cluster: to be spread among
//! those that the same Services and the same workload select, and devices that
//! stand for extended resources.
//!
//! Source: upstream's `PodTopologySpread` (`buildDefaultConstraints`) and
//! `helper.DefaultSelector`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use barque_api::k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use barque_api::k8s_openapi::api::core::v1::{ReplicationController, Service};
use barque_runtime::ObjectName;

use crate::plan::are_alike;
use crate::pod::{PodInfo, Shape};
use crate::profile::Plugin;
use crate::selector::{Labels, Requirement, Selector};
use crate::spread::Constraint;
use crate::state::ClusterState;

/// A kind whose selector says which Pods belong together.
pub trait Workload {
    /// Its selector.
    fn selector(&self) -> Selector;
}

impl Workload for ReplicationController {
    fn selector(&self) -> Selector {
        let labels = self.spec.iter().flat_map(|spec| spec.selector.iter().flatten());
        Selector(labels.map(|(key, value)| Requirement::In(key.clone(), vec![value.clone()])).collect())
    }
}

impl Workload for ReplicaSet {
    fn selector(&self) -> Selector {
        Selector::of(self.spec.as_ref().map(|spec| &spec.selector))
    }
}

impl Workload for StatefulSet {
    fn selector(&self) -> Selector {
        Selector::of(self.spec.as_ref().map(|spec| &spec.selector))
    }
}

/// What selects Pods.
#[derive(Debug, Default)]
pub struct Selecting {
    /// Selectors of Services, by namespace and name.
    services: HashMap<Arc<str>, BTreeMap<Arc<str>, Labels>>,
    /// Selectors of workloads, by uid.
    workloads: HashMap<Arc<str>, Selector>,
}

impl Selecting {
    /// Takes a Service in, or out.
    pub fn set_service(&mut self, name: &ObjectName, service: Option<&Service>) {
        let selector = service.and_then(|service| service.spec.as_ref()?.selector.clone()).unwrap_or_default();
        // One without a selector selects nothing.
        if !selector.is_empty() {
            self.services.entry(Arc::clone(&name.namespace)).or_default().insert(Arc::clone(&name.name), selector);
        } else if let Some(services) = self.services.get_mut(&name.namespace) {
            services.remove(&name.name);
            if services.is_empty() {
                self.services.remove(&name.namespace);
            }
        }
    }

    /// Takes a workload in, or out.
    pub fn set_workload(&mut self, uid: &str, workload: Option<&impl Workload>) {
        match workload {
            Some(workload) => self.workloads.insert(Arc::from(uid), workload.selector()),
            None => self.workloads.remove(uid),
        };
    }

    /// The selector of the workload that a Pod belongs to.
    fn workload_of(&self, pod: &PodInfo) -> Option<&Selector> {
        self.workloads.get(pod.owner.as_ref()?)
    }

    /// What selects a Pod, all together; `None` if nothing does.
    fn selector_of(&self, pod: &PodInfo) -> Option<Selector> {
        let mut merged = Labels::new();
        for selector in self.services.get(&pod.name.namespace).into_iter().flat_map(|services| services.values()) {
            if selector.iter().all(|(key, value)| pod.labels.get(key) == Some(value)) {
                merged.extend(selector.iter().map(|(key, value)| (key.clone(), value.clone())));
            }
        }
        let mut all: Vec<_> = merged.into_iter().map(|(key, value)| Requirement::In(key, vec![value])).collect();
        all.extend(self.workload_of(pod).into_iter().flat_map(|selector| selector.0.iter().cloned()));
        (!all.is_empty()).then_some(Selector(all))
    }
}

/// The Pods of a queue, with the constraints that they have by default and the
/// devices that they need for extended resources.
pub fn with_defaults(state: &ClusterState, queue: &[Arc<PodInfo>]) -> Vec<Arc<PodInfo>> {
    // The next Pod is often like the last one.
    let mut last: Option<(&Arc<PodInfo>, Option<Arc<Shape>>)> = None;
    let mut all = Vec::with_capacity(queue.len());
    for pod in queue {
        let shape = match &last {
            Some((other, shape)) if are_alike(other, pod) => shape.clone(),
            _ => default_shape(state, pod),
        };
        last = Some((pod, shape.clone()));
        let shape = with_devices(state, pod, shape.as_ref().unwrap_or(&pod.shape)).or(shape);
        all.push(match shape {
            Some(shape) => Arc::new(PodInfo { shape, ..PodInfo::clone(pod) }),
            None => Arc::clone(pod),
        });
    }
    all
}

/// What a Pod asks for, with a claim for the extended resources that devices
/// provide; `None` if there are none.
fn with_devices(state: &ClusterState, pod: &PodInfo, shape: &Arc<Shape>) -> Option<Arc<Shape>> {
    if !state.profile(pod).filters.has(Plugin::DynamicResources) {
        return None;
    }
    let extended = shape.extended.with_classes(state.devices(), pod)?;
    Some(Arc::new(Shape { extended, ..Shape::clone(shape) }))
}

/// What a Pod asks for, with constraints that it does not ask for; `None` if
/// there are none.
fn default_shape(state: &ClusterState, pod: &PodInfo) -> Option<Arc<Shape>> {
    let (profile, selecting, shape) = (state.profile(pod), state.selecting(), &pod.shape);
    let asks = !shape.hard_spread.is_empty() || !shape.soft_spread.is_empty();
    let indifferent = if profile.spreads_siblings {
        // The Pods of a workload are counted by their owner, which comes to the
        // same. Those that name their nodes have no choice.
        selecting.workload_of(pod).is_some() || shape.named_nodes().is_some()
    } else {
        profile.default_spread.is_empty()
    };
    if asks || indifferent {
        return None;
    }
    let selector = selecting.selector_of(pod)?;
    let listed = |hard: bool| {
        let wanted = profile.default_spread.iter().filter(|c| (c.when_unsatisfiable == "DoNotSchedule") == hard);
        wanted.map(|c| Constraint::by_default(c, &selector)).collect::<Vec<_>>()
    };
    let (hard_spread, soft_spread) = if profile.spreads_siblings {
        (Vec::new(), Constraint::by_system(&selector))
    } else {
        (listed(true), listed(false))
    };
    Some(Arc::new(Shape { hard_spread, soft_spread, ..Shape::clone(shape) }))
}

#[cfg(test)]
mod tests {
    use barque_api::typed;
    use serde_json::json;

    use super::*;
    use crate::fixtures::*;
    use crate::node::{NodeInfo, ZONE};
    use crate::plan::{PlanOptions, plan};
    use crate::profile::{Profile, Profiles};

    /// All nodes but the first are a little busy, so that without spreading
    /// everything goes to that one.
    fn state(profile: Profile, nodes: Vec<NodeInfo>) -> ClusterState {
        let mut state = ClusterState::new(Arc::new(Profiles::new(vec![profile])));
        for (at, node) in nodes.into_iter().enumerate() {
            if at > 0 {
                let mut busy = requests(400, 64);
                merge(&mut busy, json!({"nodeName": &*node.name}));
                state.set_pod(pod(&format!("busy-{at}"), busy));
            }
            state.set_node(node);
        }
        state
    }

    fn zoned() -> Vec<NodeInfo> {
        vec![node_in("a", "z1"), node_in("b", "z1"), node_in("c", "z2")]
    }

    fn serve(state: &mut ClusterState) {
        let service = typed::from_value(json!({"spec": {"selector": {"app": "web"}}})).expect("a Service");
        state.selecting_mut().set_service(&ObjectName::new("default", "web"), Some(&service));
    }

    /// Where Pods go that do not ask for anything.
    fn places(state: &ClusterState, count: usize, owner: Option<&str>) -> Vec<String> {
        let web = |number: usize| PodInfo {
            owner: owner.map(Arc::from),
            ..labelled(&format!("p{number}"), json!({"app": "web"}), requests(10, 10))
        };
        let plan = plan(state, &queue((0..count).map(web)), &PlanOptions::default());
        let mut nodes: Vec<_> = plan.binds.iter().map(|bind| bind.node.to_string()).collect();
        nodes.sort();
        nodes
    }

    #[test]
    fn pods_behind_a_service_are_spread() {
        let mut state = state(Profile::default(), zoned());
        assert_eq!(places(&state, 3, None), ["a", "a", "a"]);
        serve(&mut state);
        assert_eq!(places(&state, 3, None), ["a", "b", "c"]);
        assert_eq!(places(&state, 3, Some("job")), ["a", "b", "c"], "a Job has no selector of its own here");
        state.selecting_mut().set_service(&ObjectName::new("default", "web"), None);
        assert_eq!(places(&state, 3, None), ["a", "a", "a"]);
    }

    #[test]
    fn nodes_without_a_zone_take_part() {
        let mut state = state(Profile::default(), vec![node("a", json!({})), node("b", json!({}))]);
        serve(&mut state);
        assert_eq!(places(&state, 2, None), ["a", "b"]);
    }

    #[test]
    fn a_list_of_defaults_counts_for_whatever_is_selected() {
        let constraint = json!({"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"});
        let default_spread = vec![serde_json::from_value(constraint).expect("a constraint")];
        let profile = Profile { spreads_siblings: false, default_spread, ..Profile::default() };
        let mut state = state(profile, zoned());
        assert_eq!(places(&state, 3, Some("rs")), ["a", "a", "a"], "nothing selects them");
        let selector = json!({"matchLabels": {"app": "web"}});
        let set: ReplicaSet = typed::from_value(json!({"spec": {"selector": selector}})).expect("a ReplicaSet");
        state.selecting_mut().set_workload("rs", Some(&set));
        assert_eq!(places(&state, 3, Some("rs")), ["a", "a", "c"]);
        assert_eq!(places(&state, 3, None), ["a", "a", "a"]);
        serve(&mut state);
        assert_eq!(places(&state, 3, None), ["a", "a", "c"]);
    }
}
