//! What comes next in a move that has begun. It depends only on stored objects and the time.

use std::time::Duration;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::pod_move::{CAUSE, FAILED_MOVE, REPLACES, SERVING_SINCE, SPREAD, STUCK, UNDONE};
use barque_api::world::format_time;
use barque_runtime::{DeleteOptions, Record, Write, WriteKind};
use serde_json::json;

use super::proof;
use super::stuck::stuck;
use super::workload::{BUDGETS, Replica, Workload};
use crate::pod::MOVE_TO;

/// A move is undone if it takes this much longer than the workload's `minReadySeconds`.
pub const TIMEOUT: Duration = Duration::from_mins(10);
const BIND_TIMEOUT: Duration = Duration::from_secs(15);
/// The time for all nodes to learn of the new endpoint.
const MIN_READY: Duration = Duration::from_secs(3);
/// Of a stuck Pod's replacement. That of a working Pod must not restart at all.
const MAX_RESTARTS: i32 = 1;

#[derive(Debug, PartialEq)]
pub enum Step {
    Wait,
    /// The surge Pod begins its trial under traffic.
    Serve,
    /// The workload needs the surge Pod as an ordinary replica.
    Keep,
    /// These writes, in order, remove the old Pod.
    Complete(Vec<Write>),
    /// The surge Pod is deleted, for this reason.
    Undo(String),
    /// Likewise, and the workload's working Pods stay from now on.
    Fail(String),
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
    let annotations = json!({MOVE_TO: null, CAUSE: null, UNDONE: null});
    let metadata = json!({"uid": pod.record.uid(), "labels": {REPLACES: null}, "annotations": annotations});
    write("pods", pod.record, WriteKind::Patch(json!({"metadata": metadata})))
}

fn annotate(resource: &'static str, record: &Record, key: &str, value: Option<String>) -> Write {
    write(resource, record, WriteKind::Patch(json!({"metadata": {"uid": record.uid(), "annotations": {key: value}}})))
}

pub fn set_serving_since(pod: &Replica<'_>, since: Option<Timestamp>) -> Write {
    annotate("pods", pod.record, SERVING_SINCE, since.map(format_time))
}

pub fn record_undo(pod: &Replica<'_>, reason: String) -> Write {
    annotate("pods", pod.record, UNDONE, Some(reason))
}

pub fn record_failure(workload: &Workload<'_>, reason: String) -> Write {
    annotate(workload.resource, workload.set, FAILED_MOVE, Some(reason))
}

pub fn target(pod: &Replica<'_>) -> String {
    pod.annotation(MOVE_TO)
}

pub fn next(workload: &Workload<'_>, new: &Replica<'_>, is_target_healthy: bool, now: Timestamp) -> Step {
    let old = workload.pods.iter().find(|old| Some(old.record.uid()) == new.replaces() && old.name() != new.name());
    let Some(old) = old else {
        // An old Pod that was deleted first may still be in the way.
        return if new.node().is_empty() && !new.is_older(BIND_TIMEOUT, now) { Step::Wait } else { Step::Keep };
    };
    if !is_target_healthy && (workload.surplus() > 0 || new.has_ended()) {
        return Step::Undo("that node is not healthy".to_owned());
    }
    let cause = new.annotation(CAUSE);
    // Any Pod that runs is better than one that cannot start.
    let is_rescue = cause == STUCK || old.outline.phase == "Pending";
    let fail = |why: String| if is_rescue { Step::Undo(why) } else { Step::Fail(why) };
    if new.has_ended() || new.outline.restarts > MAX_RESTARTS || (!is_rescue && proof::has_failed(new)) {
        return fail("the new Pod failed".to_owned());
    }
    match workload.surplus() {
        ..=0 => return Step::Keep,
        1 => {}
        // The ReplicaSet is shrinking, and deletes the new Pod first.
        _ => return Step::Wait,
    }
    if let Err(obstacle) = workload.check(old) {
        return Step::Undo(obstacle.to_string());
    }
    if let Some(why) = stuck(workload.snapshot, new, now) {
        return fail(why.to_string());
    }
    if old.is("Ready") {
        if is_rescue {
            return Step::Undo("the old Pod has started".to_owned());
        }
        let works = |pod: &Replica<'_>| if cause == SPREAD { proof::is_stable(pod, now) } else { pod.is("Ready") };
        if !workload.pods.iter().filter(|pod| pod.name() != new.name()).all(works) {
            return Step::Undo("other Pods of the workload are failing".to_owned());
        }
    }
    if new.node() != target(new) && (!new.node().is_empty() || new.is_older(BIND_TIMEOUT, now)) {
        return Step::Undo("the new Pod was not scheduled there".to_owned());
    }
    if !is_rescue && proof::is_due_for_trial(new, now) {
        return Step::Serve;
    }
    let min_ready = Duration::from_secs(workload.number("minReadySeconds").unwrap_or(0)).max(MIN_READY);
    let is_available =
        new.is("Ready") && new.has_kept("Ready", min_ready, now) && (is_rescue || proof::is_proven(new, now));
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
        _ => fail("the new Pod did not become available".to_owned()),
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
