//! What a node has given to its Pods. A Pod that asks for more while it runs
//! goes on with what it has until there is room.
//!
//! Rules: `pkg/kubelet/allocation`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;

use barque_api::k8s_openapi::api::core::v1::{Container, Node, PodCondition, PodSpec, ResourceRequirements};
use barque_api::k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::kinds::resources::pod_requests;
use barque_api::typed::to_value;

use super::decide::already_terminal;
use super::model::{Desired, Verdict, Waiting};
use super::qos;
use crate::{hugepages, quantity};

/// Condition of a Pod that does not have the resources it asks for.
pub const RESIZE_PENDING: &str = "PodResizePending";

/// The Pods of a node and what they have, by uid.
#[derive(Debug, Default)]
pub struct Allocations(BTreeMap<String, Allocation>);

#[derive(Debug)]
struct Allocation {
    /// The Pod as it is assigned.
    wanted: Arc<Desired>,
    /// The Pod with what it has; the same one if that is what it asks for.
    given: Arc<Desired>,
    /// What that takes of the node.
    taken: Amount,
    /// It has ended, and what it took is free. Noted here, so that a sum need not
    /// look into every Pod.
    has_ended: bool,
}

/// What is scarce on a node.
#[derive(Debug, Clone, Copy, Default)]
struct Amount {
    /// Processors, in thousandths.
    cpu: i64,
    /// Bytes.
    memory: i64,
    /// Bytes on disk.
    storage: i64,
}

impl Allocations {
    /// Takes in Pods that are new or different: first those that are here, of
    /// which some may have ended and make room for the others.
    pub fn assign_all<'a>(&mut self, pods: impl Iterator<Item = &'a Arc<Desired>>, node: &Node) {
        let is_here = |desired: &&Arc<Desired>| desired.accepted() || self.0.contains_key(desired.uid());
        let (here, new): (Vec<_>, Vec<_>) = pods.partition(is_here);
        for desired in here.into_iter().chain(new) {
            self.assign(desired, node);
        }
    }

    /// A new Pod has what it asks for: the scheduler has found room for it. One
    /// that came without the scheduler is refused if there is none.
    fn assign(&mut self, desired: &Arc<Desired>, node: &Node) {
        let refused = |why: Verdict| Arc::new(Desired { refused: Some(why), ..(**desired).clone() });
        let (given, taken) = match self.0.get(desired.uid()) {
            Some(Allocation { given, taken, .. }) => match given.refused.clone() {
                Some(why) => (refused(why), *taken),
                None => (with_resources(desired, given.spec(), given.resize_pending.clone()), *taken),
            },
            None => {
                let reported = reported(desired);
                let given = with_resources(desired, reported.as_ref().unwrap_or(desired.spec()), None);
                let asked = Amount::requested(given.spec());
                match self.no_room(desired, asked, node) {
                    Some(why) => (refused(why), Amount::default()),
                    None => (given, asked),
                }
            }
        };
        let allocation = Allocation { wanted: Arc::clone(desired), given, taken, has_ended: already_terminal(desired) };
        self.0.insert(desired.uid().to_owned(), allocation);
    }

    /// A Pod is no longer assigned.
    pub fn remove(&mut self, uid: &str) {
        self.0.remove(uid);
    }

    /// A Pod with what it has.
    pub fn given(&self, desired: &Arc<Desired>) -> Arc<Desired> {
        Arc::clone(self.0.get(desired.uid()).map_or(desired, |allocation| &allocation.given))
    }

    /// Gives Pods what they ask for as far as there is room. Returns those that
    /// got it, and those that wait for another reason than before.
    pub fn settle(&mut self, node: &Node) -> Vec<Arc<Desired>> {
        let waiting = self.0.iter().filter(|(_, allocation)| allocation.waits());
        let mut waiting: Vec<_> = waiting.map(|(uid, allocation)| (allocation.turn(), uid.clone())).collect();
        waiting.sort();
        let mut changed = Vec::new();
        for (_, uid) in waiting {
            let used = self.used_beside(Some(&uid));
            let Some(allocation) = self.0.get_mut(&uid) else { continue };
            let asked = Amount::requested(allocation.wanted.spec());
            let refusal = refusal(asked, allocation.taken, used, Amount::allocatable(node));
            if refusal.is_some() && refusal == allocation.given.resize_pending {
                continue;
            }
            if refusal.is_some() {
                let given = (*allocation.given).clone();
                allocation.given = Arc::new(Desired { resize_pending: refusal, ..given });
            } else {
                allocation.given = Arc::clone(&allocation.wanted);
                allocation.taken = asked;
            }
            changed.push(Arc::clone(&allocation.given));
        }
        changed
    }

    /// What the Pods take, one of them apart if it is named.
    fn used_beside(&self, uid: Option<&str>) -> Amount {
        let others = self.0.iter().filter(|(other, one)| Some(other.as_str()) != uid && !one.has_ended);
        others.fold(Amount::default(), |sum, (_, Allocation { taken, .. })| Amount {
            cpu: sum.cpu.saturating_add(taken.cpu),
            memory: sum.memory.saturating_add(taken.memory),
            storage: sum.storage.saturating_add(taken.storage),
        })
    }

    /// Why a new Pod does not fit beside the others. One that has run here
    /// before always does.
    fn no_room(&self, desired: &Desired, asked: Amount, node: &Node) -> Option<Verdict> {
        if desired.accepted() || ends(desired) {
            return None;
        }
        node.status.as_ref()?.allocatable.as_ref()?;
        let room = Amount::allocatable(node);
        let asks = asked.cpu > 0 || asked.memory > 0 || asked.storage > 0;
        // Most Pods ask for little or nothing, and nodes have many.
        let used = if asks { self.used_beside(None) } else { Amount::default() };
        let rows = [
            ("cpu", asked.cpu, used.cpu, room.cpu),
            ("memory", asked.memory, used.memory, room.memory),
            ("ephemeral-storage", asked.storage, used.storage, room.storage),
        ];
        let lacks = |(_, asked, used, room): &(&str, i64, i64, i64)| *asked > 0 && asked.saturating_add(*used) > *room;
        let lacking = rows.into_iter().find(lacks).map(|(name, asked, used, room)| out_of(name, asked, used, room));
        lacking.or_else(|| self.no_huge_pages(desired, node))
    }

    fn no_huge_pages(&self, desired: &Desired, node: &Node) -> Option<Verdict> {
        let allocatable = node.status.as_ref()?.allocatable.as_ref()?;
        hugepages::requested(desired.spec()).into_iter().find_map(|(size, asked)| {
            let name = hugepages::resource_name(size);
            let room = allocatable.get(&name).and_then(|amount| quantity::units(&amount.0)).unwrap_or(0);
            let others = self.0.values().filter(|other| !other.has_ended && other.given.refused.is_none());
            let taken = others.filter_map(|other| hugepages::requested(other.given.spec()).get(&size).copied());
            let (asked, used) = (asked.cast_signed(), taken.map(u64::cast_signed).fold(0, i64::saturating_add));
            (asked.saturating_add(used) > room).then(|| out_of(&name, asked, used, room))
        })
    }
}

fn out_of(name: &str, asked: i64, used: i64, room: i64) -> Verdict {
    Verdict {
        reason: format!("OutOf{name}"),
        message: format!("Pod was rejected: {}", shortage(name, asked, used, room)),
    }
}

fn shortage(name: &str, asked: i64, used: i64, room: i64) -> String {
    format!("Node didn't have enough resource: {name}, requested: {asked}, used: {used}, capacity: {room}")
}

impl Allocation {
    fn waits(&self) -> bool {
        !Arc::ptr_eq(&self.wanted, &self.given) && self.given.refused.is_none() && !ends(&self.wanted)
    }

    /// The least comes first: who asks for no more than it has, who matters
    /// more, who has waited longer.
    fn turn(&self) -> (bool, Reverse<i32>, bool, Timestamp) {
        let spec = self.wanted.spec();
        let asked = Amount::requested(spec);
        let grows = asked.cpu > self.taken.cpu || asked.memory > self.taken.memory;
        let since = condition(&self.wanted).and_then(|condition| condition.last_transition_time.as_ref());
        let since = since.map_or(Timestamp::MAX, |time| time.0);
        (grows, Reverse(spec.priority.unwrap_or(0)), qos::class(spec) != "Guaranteed", since)
    }
}

impl Amount {
    fn requested(spec: &PodSpec) -> Self {
        // Only what counts is made JSON.
        let brief = |container: &Container| Container {
            resources: container.resources.clone(),
            restart_policy: container.restart_policy.clone(),
            ..Container::default()
        };
        let requests = pod_requests(&to_value(&PodSpec {
            containers: spec.containers.iter().map(brief).collect(),
            init_containers: spec.init_containers.as_ref().map(|all| all.iter().map(brief).collect()),
            resources: spec.resources.clone(),
            overhead: spec.overhead.clone(),
            ..PodSpec::default()
        }));
        let amount = |name: &str| requests.get(name).copied().unwrap_or_default();
        Self {
            cpu: amount("cpu").milli_value(),
            memory: amount("memory").value(),
            storage: amount("ephemeral-storage").value(),
        }
    }

    fn allocatable(node: &Node) -> Self {
        let all = node.status.as_ref().and_then(|status| status.allocatable.as_ref());
        let amount = |name: &str| all.and_then(|all| all.get(name)).map(|amount| amount.0.as_str());
        Self {
            cpu: amount("cpu").and_then(quantity::milli).unwrap_or(0),
            memory: amount("memory").and_then(quantity::units).unwrap_or(0),
            storage: amount("ephemeral-storage").and_then(quantity::units).unwrap_or(0),
        }
    }
}

/// The condition [`RESIZE_PENDING`] as the Pod's object shows it.
pub fn condition(desired: &Desired) -> Option<&PodCondition> {
    let conditions = desired.pod.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == RESIZE_PENDING)
}

/// Why a Pod cannot have what it asks for beside others; `None` if it can. What
/// it asks no more of than it has needs no room.
fn refusal(asked: Amount, taken: Amount, used: Amount, room: Amount) -> Option<Waiting> {
    let growing = [
        ("cpu", asked.cpu, taken.cpu, used.cpu, room.cpu),
        ("memory", asked.memory, taken.memory, used.memory, room.memory),
    ];
    let mut refusal = None;
    for (name, asked, _, used, room) in growing.into_iter().filter(|(_, asked, taken, ..)| asked > taken) {
        if asked > room {
            let message = format!("Node didn't have enough capacity: {name}, requested: {asked}, capacity: {room}");
            return Some(Waiting { reason: "Infeasible".to_owned(), message });
        }
        if refusal.is_none() && asked.saturating_add(used) > room {
            refusal = Some(Waiting { reason: "Deferred".to_owned(), message: shortage(name, asked, used, room) });
        }
    }
    refusal
}

/// Whether a Pod will not be resized any more.
fn ends(desired: &Desired) -> bool {
    desired.deleting() || already_terminal(desired)
}

/// A Pod with the resources of `held`; itself if it asks for the same.
fn with_resources(desired: &Arc<Desired>, held: &PodSpec, pending: Option<Waiting>) -> Arc<Desired> {
    if resources(desired.spec()).eq(resources(held)) {
        return Arc::clone(desired);
    }
    let mut pod = (*desired.pod).clone();
    if let Some(spec) = &mut pod.spec {
        for (asked, held) in resources_mut(spec).zip(resources(held)) {
            *asked = held.cloned();
        }
    }
    let resize_pending = pending.filter(|_| !ends(desired));
    Arc::new(Desired { pod: Arc::new(pod), resize_pending, ..(**desired).clone() })
}

/// Resources of the Pod as a whole and of each container; containers of a Pod
/// stay the same. Empty ones are none.
fn resources(spec: &PodSpec) -> impl Iterator<Item = Option<&ResourceRequirements>> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let all = once(&spec.resources).chain(containers.map(|container| &container.resources));
    all.map(|resources| resources.as_ref().filter(|resources| **resources != ResourceRequirements::default()))
}

/// As [`resources`], in the same order.
fn resources_mut(spec: &mut PodSpec) -> impl Iterator<Item = &mut Option<ResourceRequirements>> {
    let containers = spec.init_containers.iter_mut().flatten().chain(&mut spec.containers);
    once(&mut spec.resources).chain(containers.map(|container| &mut container.resources))
}

/// The Pod with what an earlier process of the agent had given it, as its
/// status says; `None` if it says nothing.
fn reported(desired: &Desired) -> Option<PodSpec> {
    let status = desired.pod.status.as_ref().filter(|status| status.container_statuses.is_some())?;
    let mut spec = desired.spec().clone();
    hold(&mut spec.resources, status.allocated_resources.as_ref(), status.resources.as_ref());
    let lists = [&status.init_container_statuses, &status.container_statuses];
    for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
        let shown = lists.into_iter().flatten().flatten().find(|shown| shown.name == container.name);
        if let Some(shown) = shown {
            hold(&mut container.resources, shown.allocated_resources.as_ref(), shown.resources.as_ref());
        }
    }
    Some(spec)
}

/// Replaces resources that are asked for by those there are, unless the
/// requests have been granted.
fn hold(
    asked: &mut Option<ResourceRequirements>,
    allocated: Option<&BTreeMap<String, Quantity>>,
    actual: Option<&ResourceRequirements>,
) {
    let requests = asked.as_ref().and_then(|asked| asked.requests.as_ref());
    if allocated.is_some() && allocated != requests {
        *asked = actual.cloned();
    }
}

#[cfg(test)]
mod tests {
    use barque_api::typed;
    use serde_json::{Value, json};

    use super::*;
    use crate::pods::testing::desired;

    /// A Pod that requests so many thousandths of a processor.
    fn pod(uid: &str, cpu: i64, change: impl FnOnce(&mut Value)) -> Arc<Desired> {
        let requests = json!({"requests": {"cpu": format!("{cpu}m")}});
        let mut pod = desired(json!({"containers": [{"name": "a", "image": "i", "resources": requests}]}));
        let mut object = to_value(&*pod.pod);
        object["metadata"]["uid"] = json!(uid);
        change(&mut object);
        pod.pod = Arc::new(typed::from_value(object).expect("a pod"));
        Arc::new(pod)
    }

    fn plain(uid: &str, cpu: i64) -> Arc<Desired> {
        pod(uid, cpu, |_| {})
    }

    /// A node with two processors.
    fn node() -> Node {
        let status = json!({"allocatable": {"cpu": "2", "memory": "1Gi"}});
        typed::from_value(json!({"metadata": {}, "status": status})).expect("a node")
    }

    fn holding(pods: &[&Arc<Desired>]) -> Allocations {
        let mut allocations = Allocations::default();
        for pod in pods {
            allocations.assign(pod, &node());
        }
        assert!(allocations.settle(&node()).is_empty(), "what is new has what it asks for");
        allocations
    }

    /// Uids of Pods that changed, with what they have and why it is not more.
    fn settled(allocations: &mut Allocations) -> Vec<(String, i64, String)> {
        let row = |pod: Arc<Desired>| {
            let reason = pod.resize_pending.as_ref().map(|waiting| waiting.reason.clone());
            (pod.uid().to_owned(), Amount::requested(pod.spec()).cpu, reason.unwrap_or_default())
        };
        allocations.settle(&node()).into_iter().map(row).collect()
    }

    fn row(uid: &str, cpu: i64, reason: &str) -> (String, i64, String) {
        (uid.to_owned(), cpu, reason.to_owned())
    }

    #[test]
    fn a_pod_requests_what_all_its_parts_do() {
        let pod = pod("a", 100, |pod| {
            let resources = json!({"requests": {"cpu": "20m"}});
            pod["spec"]["initContainers"] = json!([{"name": "s", "restartPolicy": "Always", "resources": resources}]);
            pod["spec"]["resources"] = json!({"requests": {"memory": "1Ki"}});
            pod["spec"]["overhead"] = json!({"cpu": "3m"});
        });
        let asked = Amount::requested(pod.spec());
        assert_eq!((asked.cpu, asked.memory), (123, 1024));
    }

    #[test]
    fn a_pod_keeps_what_it_has_until_there_is_room() {
        let mut allocations = holding(&[&plain("a", 500), &plain("b", 1000)]);
        let wish = plain("a", 1500);
        allocations.assign(&wish, &node());
        assert_eq!(settled(&mut allocations), [row("a", 500, "Deferred")]);
        let waiting = allocations.given(&wish).resize_pending.clone().expect("it waits");
        assert_eq!(
            waiting.message,
            "Node didn't have enough resource: cpu, requested: 1500, used: 1000, capacity: 2000"
        );
        assert!(settled(&mut allocations).is_empty(), "nothing has changed");
        allocations.assign(&plain("b", 500), &node());
        assert_eq!(settled(&mut allocations), [row("b", 500, ""), row("a", 1500, "")]);
        assert!(Arc::ptr_eq(&allocations.given(&wish), &wish));
    }

    #[test]
    fn what_no_node_like_this_has_is_infeasible() {
        let mut allocations = holding(&[&plain("a", 500)]);
        let wish = plain("a", 2001);
        allocations.assign(&wish, &node());
        assert_eq!(settled(&mut allocations), [row("a", 500, "Infeasible")]);
        let waiting = allocations.given(&wish).resize_pending.clone().expect("it waits");
        assert_eq!(waiting.message, "Node didn't have enough capacity: cpu, requested: 2001, capacity: 2000");
        let before = plain("a", 500);
        allocations.assign(&before, &node());
        assert!(settled(&mut allocations).is_empty(), "it has what it asks for again");
        assert_eq!(allocations.given(&before).resize_pending, None);
    }

    #[test]
    fn who_matters_more_is_resized_first() {
        let important = |cpu| pod("z", cpu, |object| object["spec"]["priority"] = json!(5));
        let mut allocations = holding(&[&plain("a", 500), &plain("b", 1000), &important(500)]);
        allocations.assign(&plain("a", 1000), &node());
        allocations.assign(&important(1500), &node());
        assert_eq!(settled(&mut allocations), [row("z", 500, "Deferred"), row("a", 500, "Deferred")]);
        allocations.remove("b");
        assert_eq!(settled(&mut allocations), [row("z", 1500, "")], "as much is used beside the other as before");
    }

    #[test]
    fn pods_that_have_ended_take_nothing_and_wait_for_nothing() {
        let mut allocations = holding(&[&plain("a", 500), &plain("b", 1500)]);
        allocations.assign(&plain("a", 1000), &node());
        assert_eq!(settled(&mut allocations), [row("a", 500, "Deferred")]);
        let end = |object: &mut Value| object["status"] = json!({"phase": "Succeeded"});
        let ended = pod("a", 1000, end);
        allocations.assign(&ended, &node());
        assert!(settled(&mut allocations).is_empty());
        assert_eq!(allocations.given(&ended).resize_pending, None);
        allocations.assign(&plain("a", 1000), &node());
        allocations.assign(&pod("b", 1500, end), &node());
        assert_eq!(settled(&mut allocations), [row("a", 1000, "")]);
    }

    #[test]
    fn who_comes_without_the_scheduler_is_refused_if_there_is_no_room() {
        let mut allocations = holding(&[&plain("a", 1500)]);
        let reason = |allocations: &Allocations, pod: &Arc<Desired>| {
            allocations.given(pod).refused.clone().map(|verdict| (verdict.reason, verdict.message))
        };
        let late = plain("b", 501);
        allocations.assign(&late, &node());
        let message =
            "Pod was rejected: Node didn't have enough resource: cpu, requested: 501, used: 1500, capacity: 2000";
        let refused = Some(("OutOfcpu".to_owned(), message.to_owned()));
        assert_eq!(reason(&allocations, &late), refused);
        // Whatever happens to it, and it is in nobody's way.
        allocations.remove("a");
        allocations.assign(&late, &node());
        assert!(settled(&mut allocations).is_empty());
        assert_eq!(reason(&allocations, &late), refused);
        let next = plain("c", 2000);
        allocations.assign(&next, &node());
        assert_eq!(reason(&allocations, &next), None);
        let runs = pod("d", 500, |object| object["status"] = json!({"startTime": "2024-01-01T00:00:00Z"}));
        allocations.assign(&runs, &node());
        assert_eq!(reason(&allocations, &runs), None);
    }

    /// Keeps out Pods that are refused because a change of one that has ended is
    /// newer than they are.
    #[test]
    fn what_has_ended_makes_room_for_what_was_told_before() {
        let mut allocations = holding(&[&plain("a", 1500)]);
        let ended = pod("a", 1500, |object| object["status"] = json!({"phase": "Succeeded"}));
        let next = plain("b", 2000);
        allocations.assign_all([&next, &ended].into_iter(), &node());
        assert_eq!(allocations.given(&next).refused, None);
    }

    #[test]
    fn a_restarted_agent_knows_what_it_had_given() {
        let resized = |allocated: &str| {
            pod("a", 1500, |object| {
                let given = json!({"cpu": allocated});
                object["status"] = json!({"startTime": "2024-01-01T00:00:00Z", "containerStatuses": [{
                    "name": "a", "image": "i", "imageID": "", "ready": true, "restartCount": 0,
                    "allocatedResources": given, "resources": {"requests": given},
                }]});
            })
        };
        let mut allocations = Allocations::default();
        allocations.assign(&plain("b", 1000), &node());
        allocations.assign(&resized("500m"), &node());
        assert_eq!(settled(&mut allocations), [row("a", 500, "Deferred")]);
        let granted = resized("1500m");
        assert!(Arc::ptr_eq(&holding(&[&granted]).given(&granted), &granted));
    }
}
