//! Whether a new Pod works as well as the one that it replaces. It depends only on stored objects and the time.

use std::time::Duration;

use barque_api::clock;
use barque_api::k8s_openapi::api::core::v1::{Node, Pod};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::machine::UNFIT;
use barque_api::node_health::Verdict;
use barque_api::pod_move::{CAUSE, SERVING_SINCE, SPREAD, is_probed};
use barque_runtime::Snapshot;

use super::workload::Replica;

/// How long a new Pod must be ready if no probe vouches for it, or if nobody has asked for it.
const PROOF: Duration = Duration::from_mins(1);
/// How long both Pods get traffic.
const TRIAL: Duration = Duration::from_secs(10);
/// From the start of the trial, a failure counts against the move for so long.
const WATCH: Duration = Duration::from_mins(15);
/// A container that has run for so long is no longer in a crash loop, as for the kubelet's back-off.
const RECOVERY: Duration = Duration::from_mins(10);

fn has_passed(length: Duration, since: Timestamp, now: Timestamp) -> bool {
    clock::pause_left(now, since, length).is_zero()
}

fn serving_since(pod: &Replica<'_>) -> Option<Timestamp> {
    pod.annotation(SERVING_SINCE).parse().ok()
}

fn has_restarted(pod: &Replica<'_>) -> bool {
    pod.outline.restarts > 0 || pod.outline.sidecar_restarts > 0
}

/// The age counts too, because the condition's time is by the node's clock.
fn has_lasted(pod: &Replica<'_>, now: Timestamp) -> bool {
    pod.has_kept("Ready", PROOF, now) && pod.is_older(PROOF, now)
}

pub fn is_due_for_trial(new: &Replica<'_>, now: Timestamp) -> bool {
    new.is("Ready")
        && serving_since(new).is_none()
        && (has_lasted(new, now) || new.record.typed_once::<Pod>().is_ok_and(|pod| is_probed(&pod)))
}

pub fn is_proven(new: &Replica<'_>, now: Timestamp) -> bool {
    serving_since(new).is_some_and(|since| has_passed(TRIAL, since, now))
        && (new.annotation(CAUSE) != SPREAD || has_lasted(new, now))
}

pub fn has_failed(new: &Replica<'_>) -> bool {
    new.has_ended() || has_restarted(new) || (!new.is("Ready") && serving_since(new).is_some())
}

/// Whether it has failed soon after it took over, and not because its node went down or was unfit.
pub fn has_failed_late(snapshot: &Snapshot, pod: &Replica<'_>, now: Timestamp) -> bool {
    if pod.replaces().is_some() || !has_failed(pod) {
        return false;
    }
    let Some(since) = serving_since(pod).filter(|since| !has_passed(WATCH, *since, now)) else { return false };
    let Some(node) = snapshot.find("nodes", "", pod.node()).and_then(|it| it.typed::<Node>().ok()) else {
        return false;
    };
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut relevant = conditions.filter(|it| it.type_ == "Ready" || it.type_ == UNFIT);
    Verdict::of(&node).runs_pods() && relevant.all(|it| it.last_transition_time.as_ref().is_none_or(|at| at.0 <= since))
}

/// Whether it is ready, and not just between two crashes.
pub fn is_stable(pod: &Replica<'_>, now: Timestamp) -> bool {
    pod.is("Ready") && (!has_restarted(pod) || last_start(pod).is_some_and(|at| has_passed(RECOVERY, at, now)))
}

fn last_start(pod: &Replica<'_>) -> Option<Timestamp> {
    let status = pod.record.field(&["status"])?;
    let lists = ["initContainerStatuses", "containerStatuses"].into_iter().filter_map(|list| status[list].as_array());
    lists.flatten().filter_map(|it| it["state"]["running"]["startedAt"].as_str()?.parse::<Timestamp>().ok()).max()
}
