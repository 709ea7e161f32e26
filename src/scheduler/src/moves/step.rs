//! What comes next in a move that has begun. It depends only on stored objects and the time.

use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::world::format_time;
use barque_runtime::{DeleteOptions, Record, Write, WriteKind};
use serde_json::json;

use super::stuck::stuck;
use super::workload::{BUDGETS, REPLACES, Replica, Workload};
use crate::pod::MOVE_TO;

/// A move is undone if it takes this much longer than the workload's `minReadySeconds`.
pub const TIMEOUT: Duration = Duration::from_mins(10);
const BIND_TIMEOUT: Duration = Duration::from_secs(15);
/// The time for all nodes to learn of the new endpoint.
const MIN_READY: Duration = Duration::from_secs(3);
const MAX_RESTARTS: i32 = 1;

#[derive(Debug, PartialEq)]
pub enum Step {
    Wait,
    /// The workload needs the surge Pod as an ordinary replica.
    Keep,
    /// These writes, in order, remove the old Pod.
    Complete(Vec<Write>),
    /// The surge Pod is deleted, for this reason.
    Undo(String),
}

pub fn write(resource: &'static str, record: &Record, kind: WriteKind) -> Write {
    let object = &record.key().object;
    Write { resource, namespace: object.namespace.to_string(), name: object.name.to_string(), kind }
}

pub fn delete(pod: &Replica<'_>) -> Write {
    let options = DeleteOptions { uid: Some(pod.record.uid().to_owned()), ..DeleteOptions::default() };
    write("pods", pod.record, WriteKind::Delete(options))
}

/// Makes a surge Pod an ordinary one.
pub fn keep(pod: &Replica<'_>) -> Write {
    let metadata = json!({"uid": pod.record.uid(), "labels": {REPLACES: null}, "annotations": {MOVE_TO: null}});
    write("pods", pod.record, WriteKind::Patch(json!({"metadata": metadata})))
}

pub fn target(pod: &Replica<'_>) -> String {
    pod.record.text(&["metadata", "annotations", MOVE_TO])
}

pub fn next(workload: &Workload<'_>, new: &Replica<'_>, now: Timestamp) -> Step {
    let old = workload.pods.iter().find(|old| Some(old.record.uid()) == new.replaces() && old.name() != new.name());
    let Some(old) = old else {
        // An old Pod that was deleted first may still be in the way.
        return if new.node().is_empty() && !new.is_older(BIND_TIMEOUT, now) { Step::Wait } else { Step::Keep };
    };
    if new.has_ended() || new.outline.restarts > MAX_RESTARTS {
        return Step::Undo("the new Pod failed".to_owned());
    }
    match workload.surplus() {
        ..=0 => return Step::Keep,
        1 => {}
        // The ReplicaSet is about to choose among all its Pods.
        _ => return Step::Wait,
    }
    if let Err(obstacle) = workload.check(old) {
        return Step::Undo(obstacle.to_string());
    }
    if let Some(why) = stuck(workload.snapshot, new, now) {
        return Step::Undo(why.to_string());
    }
    if new.node() != target(new) && (!new.node().is_empty() || new.is_older(BIND_TIMEOUT, now)) {
        return Step::Undo("the new Pod was not scheduled there".to_owned());
    }
    let min_ready = Duration::from_secs(workload.number("minReadySeconds").unwrap_or(0)).max(MIN_READY);
    let is_available = new.is("Ready") && new.has_kept("Ready", min_ready, now);
    let is_ahead = old.has_never_run() && new.outline.phase == "Running";
    let charges: Option<Vec<Write>> =
        old.budgets(workload.snapshot).into_iter().map(|it| charge(it, old, now)).collect();
    let is_in_time = !new.is_older(TIMEOUT + min_ready, now);
    match charges {
        Some(mut writes) if is_in_time && (is_available || is_ahead) => {
            writes.extend([delete(old), keep(new)]);
            Step::Complete(writes)
        }
        _ if is_in_time => Step::Wait,
        _ if is_available => Step::Undo("a disruption budget or a policy keeps the old Pod".to_owned()),
        _ => Step::Undo("the new Pod did not become available".to_owned()),
    }
}

/// Charges a budget as an eviction does, so that a concurrent drain cannot spend the same disruption.
fn charge(budget: &Record, pod: &Replica<'_>, now: Timestamp) -> Option<Write> {
    let count = |field: &str| budget.object().integer(&["status", field]).unwrap_or(0);
    let (left, name) = (count("disruptionsAllowed") - 1, pod.name());
    (left >= 0 && count("observedGeneration") >= budget.object().generation()).then(|| {
        let status = json!({"disruptionsAllowed": left, "disruptedPods": {name: format_time(now)}});
        let patch = json!({"metadata": {"resourceVersion": budget.revision().to_string()}, "status": status});
        write(BUDGETS, budget, WriteKind::PatchStatus(patch))
    })
}
