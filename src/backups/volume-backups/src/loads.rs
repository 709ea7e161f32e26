//! When a Pod's restore command is given a restored dump. Pure.

use std::sync::Arc;

use barque_api::Object;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::volume_dumps::{COMMANDS_VOLUME, LOADING, RESTORE_COMMAND};
use barque_api::volume_restore::Phase;
use barque_store::Snapshot;
use serde_json::Value;

use crate::claims::{Claim, check_node};
use crate::record::message;
use crate::state::{Load, LoadTask};

/// The command waits so long for the containers to become ready. Some never do without their data.
const READY_SECONDS: u64 = 30;
/// After a failure: doubled each time, up to the second.
const RETRY_SECONDS: (u64, u64) = (5, 5 * 60);
/// Of a restore in place. Nobody expects the data to go back hours after it was reported as failed.
pub const ATTEMPTS: u32 = 5;

fn items<'a>(object: &'a Object, path: &[&str]) -> impl Iterator<Item = &'a Value> + use<'a> {
    object.get(path).and_then(Value::as_array).into_iter().flatten()
}

fn is_running(pod: &Object) -> bool {
    pod.text(&["status", "phase"]) == "Running" && !pod.is_terminating()
}

/// The claim's Pods that name a restore command for it, with or without a node.
pub fn loaders(snapshot: &Snapshot, claim: &Claim) -> Vec<Arc<Object>> {
    let is_for_other = |pod: &Object| {
        let named = items(pod, &["spec", "volumes"]).find(|it| it["name"].as_str() == pod.annotation(COMMANDS_VOLUME));
        named.and_then(|it| it["persistentVolumeClaim"]["claimName"].as_str()).is_some_and(|it| it != claim.name())
    };
    let mut pods = claim.users(snapshot);
    pods.retain(|pod| pod.annotation(RESTORE_COMMAND).is_some() && !is_for_other(pod));
    pods
}

/// Whether a Pod is to load a dump. The claim gets no backup meanwhile.
pub fn is_pending(snapshot: &Snapshot, claim: &Claim) -> bool {
    claim.loading().is_some() && !loaders(snapshot, claim).is_empty()
}

fn has_started(pod: &Object, now: i64) -> bool {
    let since = |status: &Value| status["state"]["running"]["startedAt"].as_str()?.parse::<Timestamp>().ok();
    let mut starts = items(pod, &["status", "containerStatuses"]).filter_map(since);
    pod.has_condition("ContainersReady", "True") || starts.any(|at| now.abs_diff(at.as_second()) >= READY_SECONDS)
}

/// Whether the last attempt has failed. The Pod stays unready until somebody restores, cancels or accepts.
pub fn has_failed(claim: &Claim) -> bool {
    claim.loading().is_some() && claim.unloaded().is_some_and(|unloaded| unloaded.attempts_left == Some(0))
}

pub fn fail(claim: &mut Claim, why: &str, now: i64) {
    let load = &mut claim.state.load;
    (load.task, load.failures, load.failure) = (None, load.failures.saturating_add(1), Some((now, message(why))));
    // A stored load may have no limit yet.
    let in_place = (!claim.is_local()).then_some(ATTEMPTS);
    if let Some(unloaded) = &mut claim.state.lineage.unloaded {
        unloaded.attempts_left = unloaded.attempts_left.or(in_place).map(|left| left.saturating_sub(1));
    }
}

/// Begins or gives up an attempt.
pub fn advance(snapshot: &Snapshot, claim: &mut Claim, now: i64, new_id: impl Fn() -> String) {
    if claim.restore().is_some_and(|restore| restore.phase == Phase::Copying)
        && let Some(left) = claim.state.lineage.unloaded.as_mut().and_then(|it| it.attempts_left.as_mut())
    {
        // If this restore fails, the one before it must not go on.
        *left = 0;
    }
    if claim.loading().is_some() && claim.is_local() && claim.users(snapshot).len() > loaders(snapshot, claim).len() {
        claim.state.lineage.unloaded.iter_mut().for_each(|unloaded| unloaded.is_shared = true);
    }
    if claim.loading().is_none() || claim.is_in_transit() {
        claim.state.load = Load::default();
        return;
    }
    let mut pods = loaders(snapshot, claim);
    if pods.is_empty() && claim.pods(snapshot).iter().any(|pod| is_running(pod)) {
        // A command that is added months later must not put the dump over what was written since.
        claim.state.lineage.unloaded.iter_mut().for_each(|unloaded| unloaded.is_automatic = false);
    }
    if has_failed(claim) {
        return;
    }
    pods.retain(|pod| is_running(pod));
    let load = &mut claim.state.load;
    if pods.iter().all(|pod| pod.uid() != load.pod_uid) {
        // The next Pod may have a corrected command, and does not wait for the failures of this one.
        *load = Load::default();
    }
    let pause = (RETRY_SECONDS.0 << load.failures.saturating_sub(1).min(8)).min(RETRY_SECONDS.1);
    if load.task.is_some() || load.failure.as_ref().is_some_and(|(at, _)| now.abs_diff(*at) < pause) {
        return;
    }
    let Some(pod) = pods.iter().find(|pod| has_started(pod, now)) else { return };
    let node = pod.text(&["spec", "nodeName"]);
    pod.uid().clone_into(&mut load.pod_uid);
    match check_node(snapshot, node) {
        Err(why) if pod.has_condition("Ready", "True") => {
            // Its agent does not keep clients away.
            fail(claim, &why.to_string(), now);
            claim.state.lineage.unloaded.iter_mut().for_each(|unloaded| unloaded.is_automatic = false);
        }
        Err(why) => fail(claim, &why.to_string(), now),
        // It has not left its Services yet.
        Ok(()) if pod.has_condition("Ready", "True") => {}
        Ok(()) => load.task = Some(LoadTask { id: new_id(), node: node.to_owned() }),
    }
}

/// The volume with the annotation that keeps its Pod unready, or without.
pub fn marked(claim: &Claim, mut volume: Object) -> Object {
    let path = ["metadata", "annotations", LOADING];
    match claim.loading() {
        Some(backup) => volume.set(&path, backup.into()),
        None => drop(volume.remove(&path)),
    }
    volume
}
