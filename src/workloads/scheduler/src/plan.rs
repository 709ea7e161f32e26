//! From the state of the cluster and a queue of Pods to a plan: pure,
//! synchronous, and correct for all Pods of the queue together. What a plan leaves
//! with the state saves later ones work, and makes no difference to them.

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use barque_runtime::ObjectName;

use crate::affinity::Terms;
use crate::defaults::with_defaults;
use crate::failure::{Causes, Failure, Missing, Preempting};
use crate::gang::{Group as PodGroup, held_back};
use crate::group::{GeneralGroup, Group, Key, Refusal, SimpleGroup};
use crate::pod::PodInfo;
use crate::preempt::{Offers, Victims};
use crate::room::reject_node;
use crate::selector::Labels;
use crate::state::{ClusterState, Slot};
use crate::storage::Step;
use crate::work::Work;

/// Why a Pod that has made room may not make more of it yet.
pub const WAITS_FOR_VICTIMS: &str = "a terminating pod on the nominated node";
/// Why a Pod never makes room.
const NEVER: &str = "preemptionPolicy=Never";

/// Options of a plan.
#[derive(Debug, Clone, Default)]
pub struct PlanOptions {
    /// Never use the shortcut for Pods whose placement does not depend on
    /// other Pods' labels (for comparing both ways).
    pub exhaustive: bool,
    /// Look at every node for each Pod whose placement depends on others, where
    /// sorted nodes would do, and use nothing of earlier plans (for comparing both
    /// ways).
    pub scan: bool,
    /// Pods may push out others of lower priority, as their profile says.
    pub preempt: bool,
}

/// A decision to run a Pod on a node.
#[derive(Debug, Clone)]
pub struct Bind {
    /// The Pod.
    pub pod: Arc<PodInfo>,
    /// Name of the node.
    pub node: Arc<str>,
    /// The group with which it stands and falls.
    pub gang: Option<ObjectName>,
}

/// A decision to make room for a Pod on a node.
#[derive(Debug, Clone)]
pub struct Preemption {
    /// The Pod.
    pub pod: Arc<PodInfo>,
    /// Name of the node.
    pub node: Arc<str>,
    /// Pods that have to go; none if it is enough to wait.
    pub victims: Vec<Arc<PodInfo>>,
    /// Less important Pods for which room was kept there.
    pub displaced: Vec<Arc<PodInfo>>,
    /// Why it has no place now.
    pub failure: Arc<Failure>,
}

/// A decision to run a Pod on a node when its claims are bound, or have devices.
#[derive(Debug, Clone)]
pub struct Preparation {
    /// The Pod.
    pub pod: Arc<PodInfo>,
    /// Name of the node.
    pub node: Arc<str>,
    /// What has to be written for that; none if it is enough to wait.
    pub steps: Vec<Step>,
}

/// What shall become of the Pods of a queue. Each is in one of the lists.
#[derive(Debug, Default)]
pub struct Plan {
    /// Pods that have a place, in the order in which they were placed.
    pub binds: Vec<Bind>,
    /// Pods for which room is made.
    pub preemptions: Vec<Preemption>,
    /// Pods that have a place and wait for their volumes or devices.
    pub preparations: Vec<Preparation>,
    /// Pods that have none, and why.
    pub failures: Vec<(Arc<PodInfo>, Arc<Failure>)>,
}

/// The share of the largest node that a Pod takes, in thousandths.
fn size(pod: &PodInfo, (cpu, memory): (i64, i64)) -> i64 {
    let request = &pod.shape.requests.resources;
    let share = |part: i64, whole: i64| part.saturating_mul(1000) / whole.max(1);
    share(request.milli_cpu, cpu).max(share(request.memory, memory))
}

/// Where nodes shall be filled, large Pods come before small ones of the same
/// priority: what is left between large ones has room for small ones.
fn in_order(state: &ClusterState, mut queue: Vec<Arc<PodInfo>>) -> Vec<Arc<PodInfo>> {
    if state.profiles().all().any(|profile| profile.packs()) {
        let largest = state.largest();
        queue.sort_by_cached_key(|pod| {
            let size = if state.profile(pod).packs() { size(pod, largest) } else { 0 };
            (Reverse(pod.priority), Reverse(size))
        });
    }
    queue
}

/// Finds places for Pods, in the given order (by priority).
#[must_use]
pub fn plan(state: &ClusterState, queue: &[Arc<PodInfo>], options: &PlanOptions) -> Plan {
    let queue = &in_order(state, with_defaults(state, queue));
    let mut planner = Planner::new(state, queue, options);
    let mut gangs: HashMap<ObjectName, Vec<Arc<PodInfo>>> = HashMap::new();
    for pod in queue.iter().filter(|pod| pod.group.is_some()) {
        if let Some((name, group, _)) = state.group_of(pod)
            && group.is_none_or(PodGroup::is_gang)
        {
            gangs.entry(name).or_default().push(Arc::clone(pod));
        }
    }
    for pod in queue {
        let gang = state.group_of(pod).filter(|(_, group, _)| group.is_none_or(PodGroup::is_gang));
        match gang {
            None => {
                let outcome = planner.attempt(pod);
                planner.note(pod, outcome, None);
            }
            // All are placed at the turn of the first one.
            Some((name, _, _)) => {
                if let Some(pods) = gangs.remove(&name) {
                    planner.gang(&name, &pods);
                }
            }
        }
    }
    planner.finish()
}

/// Whether two Pods have the same [`Key`], without making one.
pub(crate) fn are_alike(a: &PodInfo, b: &PodInfo) -> bool {
    a.shape == b.shape
        && a.priority == b.priority
        && a.profile == b.profile
        && a.owner == b.owner
        && a.name.namespace == b.name.namespace
        && a.labels == b.labels
}

/// The groups that the plan has met.
#[derive(Default)]
struct Groups {
    known: Vec<Known>,
    by_key: HashMap<Key, usize>,
    /// The last Pod and the number of its group: the next one is often like it.
    last: Option<(Arc<PodInfo>, usize)>,
}

struct Known {
    key: Key,
    group: Group,
    offers: Offers,
    /// The last failure in spite of preemption, and when that was.
    in_vain: Option<((usize, usize, usize), Arc<Failure>)>,
}

enum Outcome {
    Bound(Slot),
    Prepared(Slot, Vec<Step>),
    Preempts { slot: Slot, victims: Vec<Arc<PodInfo>>, displaced: Vec<Arc<PodInfo>>, failure: Arc<Failure> },
    Failed(Arc<Failure>),
}

/// Makes a plan, Pod by Pod.
pub(crate) struct Planner<'a> {
    pub(crate) work: Work<'a>,
    options: &'a PlanOptions,
    /// All terms of Pods that may be placed.
    terms: HashSet<Arc<Terms>>,
    /// Whether any of them, or of the placed Pods' terms, speaks of such Pods.
    concerned: HashMap<(Arc<str>, Arc<Labels>), bool>,
    groups: Groups,
    plan: Plan,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(state: &'a ClusterState, queue: &[Arc<PodInfo>], options: &'a PlanOptions) -> Self {
        let terms = queue.iter().chain(state.nominated()).filter_map(|pod| pod.shape.terms.clone()).collect();
        Self {
            work: Work::new(state),
            options,
            terms,
            concerned: HashMap::new(),
            groups: Groups::default(),
            plan: Plan::default(),
        }
    }

    /// Leaves the groups to later plans.
    fn finish(self) -> Plan {
        if !self.options.scan {
            let groups = self.groups.known.into_iter().map(|known| (known.key, known.group));
            self.work.state.kept().keep(&self.work, groups);
        }
        self.plan
    }

    fn key(&mut self, pod: &PodInfo) -> Key {
        let labels = self.options.exhaustive || pod.shape.looks_at_pods() || self.is_concerned(&pod.name, &pod.labels);
        Key {
            shape: Arc::clone(&pod.shape),
            owner: pod.owner.clone(),
            priority: pod.priority,
            profile: pod.profile,
            labels: labels.then(|| (Arc::clone(&pod.name.namespace), Arc::clone(&pod.labels))),
        }
    }

    /// The number of a Pod's group.
    fn group(&mut self, pod: &Arc<PodInfo>) -> usize {
        if let Some((last, number)) = &self.groups.last
            && are_alike(last, pod)
        {
            return *number;
        }
        let key = self.key(pod);
        let number = match self.groups.by_key.entry(key) {
            Entry::Occupied(entry) => *entry.get(),
            Entry::Vacant(entry) => {
                let key = entry.key().clone();
                let group = group_for(&self.work, &key, pod, self.options);
                self.groups.known.push(Known { key, group, offers: Offers::default(), in_vain: None });
                *entry.insert(self.groups.known.len() - 1)
            }
        };
        self.groups.last = Some((Arc::clone(pod), number));
        number
    }

    fn is_concerned(&mut self, name: &ObjectName, labels: &Arc<Labels>) -> bool {
        let state = self.work.state;
        let mut terms = self.terms.iter().chain(state.terms().map(|(terms, _)| terms)).peekable();
        if terms.peek().is_none() {
            return false;
        }
        *self
            .concerned
            .entry((Arc::clone(&name.namespace), Arc::clone(labels)))
            .or_insert_with(|| terms.any(|t| t.concern(&name.namespace, labels, state.namespaces())))
    }

    /// Finds a place for a Pod and takes it.
    fn attempt(&mut self, pod: &Arc<PodInfo>) -> Outcome {
        let kept = self.work.release(pod);
        let number = self.group(pod);
        let (work, known) = (&self.work, &mut self.groups.known[number]);
        let group = &mut known.group;
        let place = match kept.filter(|slot| group.admits(work, pod, *slot)) {
            Some(slot) => Ok(slot),
            None => group.place(work, pod),
        };
        match place {
            Ok(slot) => {
                let steps = group.steps(work, pod, slot);
                self.work.take(pod, slot);
                let Some(steps) = steps else { return Outcome::Bound(slot) };
                if let Some(node) = self.work.state.node(slot) {
                    self.work.taken.add(&steps, &node.name);
                }
                Outcome::Prepared(slot, steps)
            }
            Err(refusal) => {
                let outcome = preempt(&self.work, known, pod, refusal, kept, self.options);
                self.make_room(pod, kept, outcome)
            }
        }
    }

    /// Writes down what preemption has come to.
    fn make_room(
        &mut self,
        pod: &Arc<PodInfo>,
        kept: Option<Slot>,
        outcome: Result<(Slot, Victims, Arc<Failure>), Arc<Failure>>,
    ) -> Outcome {
        match outcome {
            Ok((slot, victims, failure)) => {
                for victim in &victims.pods {
                    self.work.leaving.insert(victim.name.clone());
                    for (name, budget) in self.work.state.budgets() {
                        if name.namespace == victim.name.namespace && budget.protects(victim) {
                            *self.work.spent.entry(name.clone()).or_insert(0) += 1;
                        }
                    }
                }
                let displaced = self.work.displace(slot, pod.priority);
                self.work.reserve(pod, slot);
                Outcome::Preempts { slot, victims: victims.pods, displaced, failure }
            }
            Err(failure) => {
                if let Some(slot) = kept.filter(|_| keeps_nomination(&failure)) {
                    self.work.reserve(pod, slot);
                }
                Outcome::Failed(failure)
            }
        }
    }

    /// Adds what has come of a Pod to the plan.
    fn note(&mut self, pod: &Arc<PodInfo>, outcome: Outcome, gang: Option<&ObjectName>) {
        let state = self.work.state;
        let name = |slot: Slot| state.node(slot).map(|node| Arc::clone(&node.name));
        let pod = Arc::clone(pod);
        match outcome {
            Outcome::Bound(slot) => {
                if let Some(node) = name(slot) {
                    self.plan.binds.push(Bind { pod, node, gang: gang.cloned() });
                }
            }
            Outcome::Prepared(slot, steps) => {
                if let Some(node) = name(slot) {
                    self.plan.preparations.push(Preparation { pod, node, steps });
                }
            }
            Outcome::Preempts { slot, victims, displaced, failure } => {
                if let Some(node) = name(slot) {
                    self.plan.preemptions.push(Preemption { pod, node, victims, displaced, failure });
                }
            }
            Outcome::Failed(failure) => self.plan.failures.push((pod, failure)),
        }
    }

    /// Places the Pods of a group together, or none of them.
    fn gang(&mut self, name: &ObjectName, pods: &[Arc<PodInfo>]) {
        let state = self.work.state;
        let Some((_, group, members)) = pods.first().and_then(|pod| state.group_of(pod)) else { return };
        if let Some(missing) = held_back(name, group, members) {
            return self.refuse_all(pods, missing);
        }
        let Some(group) = group else { return };
        let there: Vec<Slot> =
            members.iter().flat_map(|members| &members.placed).filter_map(|name| state.slot_of_pod(name)).collect();
        let domains = self.domains(group, &there);
        // What others know of the nodes is of no use in a part of the cluster.
        let others = std::mem::take(&mut self.groups);
        let needed = group.min_count.saturating_sub(there.len());
        let mut last = Vec::new();
        for at_least in BTreeSet::from([pods.len(), needed]).into_iter().rev() {
            for domain in &domains {
                let checkpoint = self.work.checkpoint();
                self.work.within.clone_from(domain);
                let outcomes: Vec<Outcome> = pods.iter().map(|pod| self.attempt(pod)).collect();
                self.work.within = None;
                self.groups = Groups::default();
                let placed = outcomes.iter().filter(|outcome| !matches!(outcome, Outcome::Failed(_))).count();
                if placed >= at_least {
                    self.groups = others;
                    return self.note_gang(name, pods, outcomes);
                }
                self.work.undo(checkpoint);
                last = outcomes;
            }
        }
        self.groups = others;
        let text =
            format!("pod group \"{}\" needs {} pods to be scheduled at the same time", name.name, group.min_count);
        let missing = Missing { text, causes: Causes::ALL };
        if last.is_empty() {
            return self.refuse_all(pods, missing);
        }
        // Those that have a reason of their own say it.
        let together = self.failure_of(missing);
        for (pod, outcome) in pods.iter().zip(last) {
            let failure = if let Outcome::Failed(failure) = outcome { failure } else { Arc::clone(&together) };
            self.plan.failures.push((Arc::clone(pod), failure));
        }
    }

    /// Parts of the cluster in which a group may be, as label and value.
    fn domains(&self, group: &PodGroup, there: &[Slot]) -> Vec<Option<(String, String)>> {
        let Some(key) = &group.topology else { return vec![None] };
        let state = self.work.state;
        let value = |slot: Slot| state.node(slot)?.labels.get(key).cloned();
        let values: BTreeSet<String> = match there.iter().find_map(|slot| value(*slot)) {
            Some(value) => BTreeSet::from([value]),
            None => state.nodes().filter_map(|(_, node)| node.labels.get(key).cloned()).collect(),
        };
        values.into_iter().map(|value| Some((key.clone(), value))).collect()
    }

    /// If some have to wait, all do.
    fn note_gang(&mut self, name: &ObjectName, pods: &[Arc<PodInfo>], outcomes: Vec<Outcome>) {
        let waits = outcomes.iter().any(|o| matches!(o, Outcome::Preempts { .. } | Outcome::Prepared(..)));
        for (pod, outcome) in pods.iter().zip(outcomes) {
            let outcome = match outcome {
                Outcome::Bound(slot) if waits => Outcome::Prepared(slot, Vec::new()),
                outcome => outcome,
            };
            self.note(pod, outcome, Some(name));
        }
    }

    fn failure_of(&self, missing: Missing) -> Arc<Failure> {
        let nodes = u32::try_from(self.work.state.node_count()).unwrap_or(u32::MAX);
        Arc::new(Failure { nodes, missing: Some(missing), ..Failure::default() })
    }

    fn refuse_all(&mut self, pods: &[Arc<PodInfo>], missing: Missing) {
        let failure = self.failure_of(missing);
        self.plan.failures.extend(pods.iter().map(|pod| (Arc::clone(pod), Arc::clone(&failure))));
    }
}

/// The group of a Pod that the plan has not met yet: from an earlier plan, or new.
fn group_for(work: &Work<'_>, key: &Key, pod: &PodInfo, options: &PlanOptions) -> Group {
    if !options.scan
        && work.within.is_none()
        && let Some(group) = work.state.kept().recall(work, key, pod)
    {
        return group;
    }
    if key.labels.is_some() {
        Group::General(Box::new(GeneralGroup::new(work, pod, options.scan)))
    } else {
        Group::Simple(Box::new(SimpleGroup::new(work, pod)))
    }
}

/// Whether the room that is kept for a Pod stays so although it has no place.
pub fn keeps_nomination(failure: &Failure) -> bool {
    failure.preempting == Preempting::NotEligible(WAITS_FOR_VICTIMS)
}

/// Looks for a node where less important Pods can go.
fn preempt(
    work: &Work<'_>,
    known: &mut Known,
    pod: &PodInfo,
    refusal: Refusal,
    kept: Option<Slot>,
    options: &PlanOptions,
) -> Result<(Slot, Victims, Arc<Failure>), Arc<Failure>> {
    let profile = work.state.profile(pod);
    let with = |preempting: Preempting| Arc::new(Failure { preempting, ..Failure::clone(&refusal.failure) });
    if !options.preempt || !profile.preempts {
        return Err(refusal.failure);
    }
    if pod.shape.never_preempts {
        return Err(with(Preempting::NotEligible(NEVER)));
    }
    if let Some(slot) = kept
        && let Some(node) = work.state.node(slot)
        && reject_node(profile, &pod.shape, node).is_none()
        && work.state.pods_on(slot).any(|other| {
            // Whoever goes for another reason may take its time: there may be room elsewhere.
            other.terminating && other.preempted && other.priority < pod.priority
        })
    {
        return Err(with(Preempting::NotEligible(WAITS_FOR_VICTIMS)));
    }
    if let Some((stamp, failure)) = &known.in_vain
        && *stamp == work.stamp()
    {
        return Err(Arc::clone(failure));
    }
    let chosen = known.offers.take(work, &mut known.group, pod, &refusal.potential);
    match chosen {
        Ok((slot, victims)) => Ok((slot, victims, with(Preempting::Helps))),
        Err(reasons) => {
            let failure = with(Preempting::InVain(reasons));
            known.in_vain = Some((work.stamp(), Arc::clone(&failure)));
            Err(failure)
        }
    }
}
