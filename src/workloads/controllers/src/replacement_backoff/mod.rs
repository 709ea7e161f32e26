//! Backoff for workloads whose replacements are lost as fast as they are created.
//!
//! A node that rejects a Pod, a `NoExecute` taint, a missing node or a preemption can remove it within milliseconds,
//! and its replacement often meets the same fate. Most of these Pods are deleted, so no snapshot shows how many there
//! were. The controllers therefore count them from the changes that they watch. The count is only a cache: a new
//! leader begins without a pause.
//!
//! What is counted is rounds, not Pods: a round begins when the replacement of a lost Pod is lost too. So one failure
//! that takes many Pods delays none of their replacements. What a user, a drain or a rollout deletes is no loss.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use barque_api::stuck::is_rejected_by_node;
use barque_model::backoff::Backoff;
use barque_model::clock;
use barque_runtime::{Event, EventKind, Outline, Record};
use parking_lot::Mutex;

use crate::owners::controller_of;
use crate::pods;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(5));
/// The loss of a Pod of this age does not count. A loop of such Pods is slow by itself.
const STABLE_AFTER: Duration = Duration::from_mins(1);
/// A streak without a new round is forgotten. Longer than the longest pause and the life of a Pod that counts.
const FORGET_AFTER: Duration = Duration::from_mins(10);

/// Replacements that have to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hold {
    /// How many. Other missing Pods may be created.
    pub pods: usize,
    /// For how long.
    pub left: Duration,
}

/// The losses of one controller's workloads.
///
/// A slot is the part of a workload that backs off by itself: a DaemonSet's node, a StatefulSet's Pod name, or "" for
/// all Pods of a workload.
#[derive(Default)]
pub struct ReplacementBackoff(Mutex<Streaks>);

#[derive(Default)]
struct Streaks {
    /// By the owner's UID and the slot.
    by_slot: HashMap<(String, String), Streak>,
    /// When old streaks were last removed, on the controller's clock.
    swept: Duration,
}

#[derive(Default)]
struct Streak {
    /// Rounds after the first loss.
    rounds: u32,
    /// Lost Pods whose replacements have not been let through.
    lost: usize,
    /// UIDs of the Pods that were created since they were last let through in this round.
    replacements: HashSet<String>,
    /// When a pass first saw this round, on the controller's clock.
    since: Option<Duration>,
    /// The owner's generation when a pass first saw the streak.
    generation: Option<i64>,
}

impl ReplacementBackoff {
    /// Takes note of a change of a Pod, if its controller is of this kind.
    pub fn observe(&self, event: &Event, kind: &str) {
        self.observe_by_slot(event, kind, |_| Some(String::new()));
    }

    /// As [`Self::observe`], for workloads with several slots.
    pub fn observe_by_slot(&self, event: &Event, kind: &str, slot_of: impl FnOnce(&Record) -> Option<String>) {
        let Some(pod) = Outline::of(&event.record) else { return };
        let before = event.previous.as_deref().and_then(Outline::of);
        let owner = controller_of(&pod.metadata).or_else(|| controller_of(&before.as_ref()?.metadata));
        let Some(owner) = owner.filter(|owner| owner.kind == kind) else { return };
        let is_new = event.kind == EventKind::Added;
        let counts = if is_new {
            !self.0.lock().by_slot.is_empty()
        } else {
            before.as_deref().is_some_and(is_staying) && is_early_loss(event, &pod, kind)
        };
        if !counts {
            return;
        }
        let Some(slot) = slot_of(&event.record) else { return };
        let (key, uid) = ((owner.uid.clone(), slot), event.record.uid());
        let mut streaks = self.0.lock();
        if is_new {
            if let Some(streak) = streaks.by_slot.get_mut(&key).filter(|streak| streak.lost == 0) {
                streak.replacements.insert(uid.to_owned());
            }
            return;
        }
        let streak = streaks.by_slot.entry(key).or_default();
        streak.lost += 1;
        if streak.replacements.contains(uid) {
            streak.rounds += 1;
            streak.replacements.clear();
            streak.since = None;
        }
    }

    /// Asks before Pods are created for a slot; `None` lets them all through. `now` is on the controller's clock.
    /// A change of the owner's spec ends the streak, because it may be the remedy.
    pub fn hold(&self, owner: &ObjectMeta, slot: &str, now: Duration) -> Option<Hold> {
        let mut streaks = self.0.lock();
        if now.saturating_sub(streaks.swept) >= STABLE_AFTER {
            streaks.swept = now;
            streaks.by_slot.retain(|_, streak| now.saturating_sub(*streak.since.get_or_insert(now)) < FORGET_AFTER);
        }
        let key = (owner.uid.clone()?, slot.to_owned());
        let streak = streaks.by_slot.get_mut(&key)?;
        if streak.generation.is_some() && streak.generation != owner.generation {
            *streak = Streak::default();
        }
        streak.generation = owner.generation;
        let pause = streak.rounds.checked_sub(1).map_or(Duration::ZERO, |doublings| BACKOFF.delay(doublings));
        let left = pause.saturating_sub(now.saturating_sub(*streak.since.get_or_insert(now)));
        if left.is_zero() {
            streak.lost = 0;
            return None;
        }
        Some(Hold { pods: streak.lost, left })
    }
}

/// Whether this change is the one by which the cluster takes a young Pod away.
fn is_early_loss(event: &Event, pod: &Outline, kind: &str) -> bool {
    // A Job has pauses of its own for Pods that fail.
    let has_failed = pod.phase == "Failed" && kind != "Job";
    // An owner releases each new Pod at once if admission changes the labels that it selects.
    let is_released = controller_of(&pod.metadata).is_none();
    let is_lost = has_failed || is_released || is_disrupted(pod);
    // A Pod that served until its node fell silent has shown that its replacement can work.
    let died_with_node =
        pods::condition(pod, "Ready").is_some_and(|ready| ready.reason.as_deref() == Some("NodeNotReady"));
    is_lost
        && !died_with_node
        // A rejection is dated by the node's clock, which may be wrong.
        && (lifetime(pod) < STABLE_AFTER || is_rejected_by_node(event.record.object()))
}

fn is_staying(pod: &Outline) -> bool {
    pods::is_active(pod) && !is_disrupted(pod)
}

/// Whether the cluster is about to remove the Pod. The Eviction API is how people drain nodes.
fn is_disrupted(pod: &Outline) -> bool {
    pods::condition(pod, "DisruptionTarget")
        .is_some_and(|target| target.status == "True" && target.reason.as_deref() != Some("EvictionByEvictionAPI"))
}

/// The time from the Pod's creation to the last change of a condition.
fn lifetime(pod: &Outline) -> Duration {
    let changes = pod.conditions.iter().filter_map(|condition| condition.last_transition_time.as_ref());
    let span = changes.map(|time| time.0).max().zip(pod.metadata.creation_timestamp.as_ref());
    span.map_or(Duration::ZERO, |(last, created)| clock::since(last, created.0))
}

#[cfg(test)]
mod tests;
