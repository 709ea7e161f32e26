//! Decides which moves begin and end, and keeps their back-offs for one term. No I/O.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::pod_move::{CAUSE, SPREAD, STUCK};
use barque_model::backoff::Backoff;
use barque_runtime::{EventNote, EventType, Snapshot, Write, WriteKind};
use serde_json::json;
use tokio::time::Instant;

use super::nodes::{Nodes, STEADY, healthy_nodes};
use super::proof;
use super::step::{self, Step};
use super::stuck::{Stage, is_starting, stranding_nodes, stuck};
use super::targets::{self, Spread};
use super::workload::{Obstacle, Replica, Workload};
use crate::profile::Profiles;
use crate::state::ClusterState;

/// Between a workload's moves, unless they succeed.
const RETRY: Backoff = Backoff::new(Duration::from_secs(15), Duration::from_hours(1));
/// How long a workload avoids a node on which one of its Pods has failed.
const AVOID: Backoff = Backoff::new(Duration::from_mins(5), Duration::from_hours(6));
/// After a search that found no node.
const SEARCH_PAUSE: Duration = Duration::from_secs(3);
/// The age from which a stuck Pod is tried on a node for which nothing speaks.
const GUESS_AFTER: Duration = Duration::from_mins(1);
/// Moves at a time. Stuck Pods have twice these limits.
const MAX_MOVES: usize = 16;
const MAX_MOVES_PER_NAMESPACE: usize = 4;
/// In one pass.
const MAX_SEARCHES: usize = 64;
const MAX_STEPS_PER_NAMESPACE: usize = 16;
/// The nodes of one workload from which a pass tries to move a Pod.
const MAX_SOURCES: usize = 3;

/// Writes of which each needs the one before, and the Event that follows them.
#[derive(Debug)]
pub struct Action {
    pub writes: Vec<Write>,
    pub note: Option<EventNote>,
}

impl From<Write> for Action {
    fn from(write: Write) -> Self {
        Self { writes: vec![write], note: None }
    }
}

/// What is remembered of a workload.
struct Attempts {
    /// The moves begun since one succeeded.
    count: u32,
    next: Instant,
    /// Until when each node is avoided.
    avoided: HashMap<String, Instant>,
    /// The node of the stuck Pod that is being moved.
    stuck_on: Option<String>,
    /// The last search was for a stuck Pod.
    was_stuck: bool,
    has_warned: bool,
}

#[derive(Default)]
pub struct Planner {
    pub nodes: Nodes,
    /// Whether some Pod may need attention without changing first.
    pub is_waiting: bool,
    /// By the workload's UID.
    attempts: HashMap<String, Attempts>,
    /// The moves under way, by namespace.
    moving: HashMap<String, usize>,
}

impl Planner {
    /// Completes or undoes the moves under way, whoever began them, and checks those that are complete.
    pub fn advance(&mut self, snapshot: &Snapshot, at: Instant, now: Timestamp) -> Vec<Action> {
        let (surges, failed): (Vec<_>, Vec<_>) = Replica::all(snapshot)
            .filter(|pod| pod.replaces().is_some() || proof::has_failed_late(snapshot, pod, now))
            .partition(|pod| pod.replaces().is_some());
        self.is_waiting = !surges.is_empty();
        self.moving.clear();
        if surges.is_empty() && failed.is_empty() {
            return Vec::new();
        }
        let owners: HashSet<&str> =
            surges.iter().chain(&failed).filter_map(|pod| Some(pod.owner()?.uid.as_str())).collect();
        let workloads = Workload::all(snapshot, |uid| owners.contains(uid));
        let (mut actions, mut changed) = (Vec::new(), HashSet::new());
        let mut steps: HashMap<&str, usize> = HashMap::new();
        let healthy = healthy_nodes(snapshot);
        for new in surges.iter().chain(&failed) {
            let taken = steps.entry(&new.record.key().object.namespace).or_default();
            *taken += 1;
            if *taken > MAX_STEPS_PER_NAMESPACE {
                continue;
            }
            let workload = new.owner().and_then(|owner| workloads.get(owner.uid.as_str()));
            // Anybody can name an owner in another namespace.
            match workload.filter(|it| it.namespace() == &*new.record.key().object.namespace) {
                None if new.replaces().is_none() => {}
                None => actions.push(Action::from(step::keep(new))),
                Some(workload) if new.replaces().is_none() => actions.push(late_failure(workload, new)),
                Some(workload) if changed.contains(workload.set.uid()) || workload.has_label_of_move() => {}
                Some(workload) => {
                    let node = step::target(new);
                    let next = step::next(workload, new, healthy.contains(node.as_str()), now);
                    // Actions of their own, so that a refusal does not keep the failed Pod.
                    if let Step::Fail(why) = &next {
                        actions.push(Action::from(step::record_failure(workload, format!("on {node}, {why}"))));
                    }
                    if let Step::Undo(why) | Step::Fail(why) = &next {
                        actions.push(Action::from(step::record_undo(new, why.clone())));
                    }
                    if let Some(action) = self.step(workload, new, next, at, now) {
                        changed.insert(workload.set.uid());
                        actions.push(action);
                    }
                }
            }
        }
        actions
    }

    fn step(
        &mut self,
        workload: &Workload<'_>,
        new: &Replica<'_>,
        next: Step,
        at: Instant,
        now: Timestamp,
    ) -> Option<Action> {
        let (attempts, node) = (attempts_of(&mut self.attempts, workload, at), step::target(new));
        match next {
            Step::Wait | Step::Serve => {
                *self.moving.entry(workload.namespace().to_owned()).or_default() += 1;
                (next == Step::Serve).then(|| Action::from(step::set_serving_since(new, Some(now))))
            }
            Step::Keep => {
                attempts.stuck_on = None;
                Some(Action::from(step::keep(new)))
            }
            Step::Complete(writes) => {
                // A command chooses its next move itself, and its user must get to see the result.
                let pause = if new.annotation(CAUSE).is_empty() { RETRY.initial } else { Duration::ZERO };
                (attempts.count, attempts.next) = (0, at + pause);
                if let Some(from) = attempts.stuck_on.take() {
                    self.nodes.note_failed_start(&from, tenant(workload), at, now);
                    attempts.avoided.insert(from, at + AVOID.initial);
                }
                let message = format!("Pod {} has taken over on {node}", new.name());
                Some(Action { writes, note: Some(workload.note(EventType::Normal, "Moved", message)) })
            }
            Step::Undo(why) | Step::Fail(why) => {
                let note = workload.note(EventType::Warning, "FailedMove", format!("Undid a move to {node}: {why}"));
                let doublings = attempts.count.saturating_sub(1);
                (attempts.next, attempts.stuck_on) = (at + RETRY.delay(doublings), None);
                if workload.snapshot.find("nodes", "", &node).is_some() {
                    attempts.avoided.insert(node, at + AVOID.delay(doublings));
                }
                Some(Action { writes: vec![step::delete(new)], note: Some(note) })
            }
        }
    }

    /// The stuck Pods on ready nodes, by their owner's UID.
    pub fn find_stuck<'a>(&mut self, snapshot: &'a Snapshot, now: Timestamp) -> StuckPods<'a> {
        let mut found = StuckPods::new();
        for pod in Replica::all(snapshot).filter(|pod| is_starting(pod) && pod.replaces().is_none()) {
            let Some(owner) = pod.owner().filter(|_| self.nodes.is_ready(pod.node())) else { continue };
            self.is_waiting = true;
            if let Some(why) = stuck(snapshot, &pod, now) {
                found.entry(owner.uid.clone()).or_default().push((pod.clone(), why));
            }
        }
        found
    }

    /// Begins moves of stuck Pods and, if it `spreads`, of crowded ones. Call it after [`Planner::advance`].
    pub fn begin<'a>(
        &mut self,
        snapshot: &'a Snapshot,
        profiles: &Arc<Profiles>,
        stuck: &StuckPods<'a>,
        spreads: bool,
        at: Instant,
        now: Timestamp,
    ) -> Vec<Action> {
        self.attempts.retain(|_, it| at < it.next + AVOID.max);
        if stuck.is_empty() && !spreads {
            return Vec::new();
        }
        // Failures to spread must not delay a stuck Pod.
        for (_, attempts) in self.attempts.iter_mut().filter(|(uid, it)| !it.was_stuck && stuck.contains_key(*uid)) {
            (attempts.count, attempts.next) = (0, at);
        }
        let next = |uid: &str| self.attempts.get(uid).map(|it| it.next);
        let is_due = |uid: &str| (spreads || stuck.contains_key(uid)) && next(uid).is_none_or(|next| next <= at);
        let mut workloads: Vec<_> = Workload::all(snapshot, is_due).into_values().collect();
        // Those that have waited longest come first, so that the limits starve none.
        workloads.sort_by_cached_key(|it| next(it.set.uid()));
        let (mut state, mut stranding, mut searches, mut actions) = (None, None, 0, Vec::new());
        for workload in &workloads {
            let spread = Spread::of(&workload.pods, &self.nodes);
            let mut failing = stuck.get(workload.set.uid()).cloned().unwrap_or_default();
            failing.retain(|(pod, _)| &*pod.record.key().object.namespace == workload.namespace());
            let mut sources: Vec<_> = failing.iter().map(|(pod, why)| (pod.clone(), Some(*why))).collect();
            if spreads && workload.pods.iter().all(|pod| proof::is_stable(pod, now)) {
                let settled = spread.crowded(&workload.pods).into_iter().filter(|pod| pod.is_older(STEADY, now));
                sources.extend(settled.map(|pod| (pod, None)));
            }
            let factor = if failing.is_empty() { 1 } else { 2 };
            if sources.is_empty()
                || searches >= MAX_SEARCHES
                || !self.has_room(workload, factor)
                || !workload.is_complete()
            {
                continue;
            }
            let attempts = attempts_of(&mut self.attempts, workload, at);
            (attempts.next, attempts.was_stuck) = (at + SEARCH_PAUSE, !failing.is_empty());
            attempts.avoided.retain(|_, until| at < *until);
            let mut seen = HashSet::new();
            for (old, why) in sources.iter().filter(|(pod, _)| seen.insert(pod.node().to_owned())).take(MAX_SOURCES) {
                if let Err(obstacle) = workload.check(old) {
                    if obstacle == Obstacle::InvalidAnnotation && !std::mem::replace(&mut attempts.has_warned, true) {
                        let note = workload.note(EventType::Warning, "FailedMove", obstacle.to_string());
                        actions.push(Action { writes: Vec::new(), note: Some(note) });
                    }
                    continue;
                }
                searches += 1;
                let state = state.get_or_insert_with(|| ClusterState::of(snapshot, profiles));
                let mut closed: HashSet<&str> = failing.iter().map(|(pod, _)| pod.node()).collect();
                closed
                    .extend(stranding.get_or_insert_with(|| stranding_nodes(snapshot, now)).iter().map(String::as_str));
                let is_open = |node: &str| {
                    self.nodes.is_healthy(node) && !closed.contains(node) && !attempts.avoided.contains_key(node)
                };
                // Only this node may have lost its way to the registry. One try shows that.
                let may_guess =
                    |node: &str| attempts.count == 0 && old.is_older(GUESS_AFTER, now) && self.nodes.is_steady(node);
                let target = match why {
                    Some(why) => targets::for_stuck(state, workload, old, *why, is_open, may_guess),
                    None => spread.target(state, old, is_open).map(|node| (node, false)),
                };
                let Some((node, is_in_the_way)) = target else { continue };
                let Ok(mut action) = creation(workload, old, &node, *why) else { continue };
                if is_in_the_way {
                    action.writes.push(step::delete(old));
                    attempts.avoided.insert(old.node().to_owned(), at + AVOID.delay(attempts.count));
                }
                actions.push(action);
                targets::reserve(state, old, &node);
                // It counts as failed until it succeeds: the Pod may be refused, or deleted by somebody else.
                attempts.next = at + RETRY.delay(attempts.count);
                attempts.count += 1;
                attempts.stuck_on = why.map(|_| old.node().to_owned());
                *self.moving.entry(workload.namespace().to_owned()).or_default() += 1;
                break;
            }
        }
        actions
    }

    fn has_room(&self, workload: &Workload<'_>, factor: usize) -> bool {
        // A team that labels its own Pods uses up only its own share.
        let all: usize = self.moving.values().map(|count| MAX_MOVES_PER_NAMESPACE.min(*count)).sum();
        let own = self.moving.get(workload.namespace()).copied().unwrap_or(0);
        all < MAX_MOVES * factor && own < MAX_MOVES_PER_NAMESPACE * factor
    }
}

pub type StuckPods<'a> = HashMap<String, Vec<(Replica<'a>, Stage)>>;

fn attempts_of<'a>(all: &'a mut HashMap<String, Attempts>, workload: &Workload<'_>, at: Instant) -> &'a mut Attempts {
    let new = || Attempts {
        count: 0,
        next: at,
        avoided: HashMap::new(),
        stuck_on: None,
        was_stuck: false,
        has_warned: false,
    };
    all.entry(workload.set.uid().to_owned()).or_insert_with(new)
}

fn creation(workload: &Workload<'_>, old: &Replica<'_>, node: &str, why: Option<Stage>) -> Result<Action, Obstacle> {
    let (mut pod, cause) = (workload.surge(old, node)?, if why.is_some() { STUCK } else { SPREAD });
    pod.set(&["metadata", "annotations", CAUSE], json!(cause));
    let kind = WriteKind::Create(pod);
    let write = Write { resource: "pods", namespace: workload.namespace().to_owned(), name: String::new(), kind };
    let why = why.map_or_else(|| "the replicas are not spread".to_owned(), |why| why.to_string());
    let message = format!("Moving Pod {} from {} to {node}: {why}", old.name(), old.node());
    Ok(Action { writes: vec![write], note: Some(workload.note(EventType::Normal, "Moving", message)) })
}

/// The Pod loses its mark, so that its failure counts once.
fn late_failure(workload: &Workload<'_>, pod: &Replica<'_>) -> Action {
    let reason = format!("Pod {} failed after its move to {}", pod.name(), pod.node());
    let note = workload.note(EventType::Warning, "FailedMove", format!("{reason}; the other Pods stay"));
    Action {
        writes: vec![step::record_failure(workload, reason), step::set_serving_since(pod, None)],
        note: Some(note),
    }
}

/// A namespace, or in the administrators' namespaces a workload with all its revisions.
fn tenant(workload: &Workload<'_>) -> String {
    match workload.namespace() {
        "default" | "kube-system" => {
            workload.set.object_once().controller().map_or_else(|| workload.set.uid().to_owned(), |it| it.uid)
        }
        namespace => namespace.to_owned(),
    }
}
