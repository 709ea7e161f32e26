//! Which tasks begin, and which are given up. Pure.

use std::collections::BTreeSet;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::{Object, node_volumes};
use barque_store::Snapshot;
use barque_teams::limits::OLD_BACKUPS;

use crate::claims::{Claim, command, has_backup_commands};
use crate::copies::switch;
use crate::record::{MAX_BACKUPS, Task};
use crate::{loads, restores, verification};

/// A new claim's Pod gets this long to start, before its commands are run.
const FIRST_DELAY_SECONDS: u64 = 60;
/// After a failure: doubled each time, up to the second.
const RETRY_SECONDS: (u64, u64) = (60, 15 * 60);
/// A backup that somebody has asked for goes before scheduled ones, but only once in this time.
const PRIORITY_SECONDS: u64 = 10 * 60;
/// Each corrupt repository is followed by a full backup, which a bucket that keeps losing objects must not cause forever.
const MAX_CORRUPT: usize = 3;

/// Seconds since the claim was created. Here and below, a time in the future counts as just as long ago:
/// a clock that was ahead must not put off the next backup.
pub fn age(claim: &Claim, now: i64) -> u64 {
    let created =
        claim.object.as_ref().and_then(|it| it.text(&["metadata", "creationTimestamp"]).parse::<Timestamp>().ok());
    now.abs_diff(created.map_or(0, Timestamp::as_second))
}

/// Seconds until its next backup; `None` if none is planned.
pub fn due_in(claim: &Claim, now: i64) -> Option<u64> {
    let record = &claim.record;
    if record.task.is_some() || record.is_deleting || claim.is_in_transit() || claim.state.verification.task.is_some() {
        return None;
    }
    if record.requested > record.served() || (claim.state.is_due && claim.is_scheduled()) {
        return Some(0);
    }
    let period = claim.is_scheduled().then_some(claim.policy.every_minutes * 60)?;
    let Some(last) = record.last.as_ref().filter(|last| Some(last.claim_uid.as_str()) == claim.uid()) else {
        return Some(FIRST_DELAY_SECONDS.saturating_sub(age(claim, now)));
    };
    let retry = (RETRY_SECONDS.0 << record.failures.saturating_sub(1).min(8)).min(RETRY_SECONDS.1);
    Some(if record.failures > 0 { retry.min(period) } else { period }.saturating_sub(now.abs_diff(last.started)))
}

/// Whether a task is still about this claim, on this node.
fn is_valid(claim: &Claim, task: &Task) -> bool {
    let node = claim.volume.as_ref().and_then(|volume| node_volumes::node(volume));
    claim.holds_data()
        && !claim.is_in_transit()
        && claim.uid() == Some(&task.claim_uid)
        && node.is_none_or(|it| it == task.node)
}

/// A namespace that keeps deleting claims must not fill the bucket. A claim that has a backup always gets the next.
fn check_room(snapshot: &Snapshot, claims: &[Claim], claim: &Claim) -> Result<(), String> {
    if claim.corruption().filter(|corruption| !corruption.is_accepted).count() >= MAX_CORRUPT {
        return Err(format!(
            "it has {MAX_CORRUPT} corrupt repositories; repair the bucket, and run {}",
            command(claim, "accept", "")
        ));
    }
    if claim.newest().is_some() {
        return Ok(());
    }
    let old: usize = claims.iter().filter(|it| it.namespace() == claim.namespace()).map(Claim::old_backups).sum();
    let forget = "an administrator can delete them with";
    if claim.old_backups() >= MAX_BACKUPS {
        Err(format!(
            "earlier claims of its name have left {MAX_BACKUPS} backups; {forget} {}",
            command(claim, "forget", "")
        ))
    } else if old >= OLD_BACKUPS.of(snapshot, claim.namespace()).max(1) {
        Err(format!(
            "deleted claims have left {old} backups; {forget} `barque volume forget CLAIM -n {}`, \
             or raise the namespace's {}",
            claim.namespace(),
            OLD_BACKUPS.annotation
        ))
    } else {
        Ok(())
    }
}

/// Ends a backup that is taken and leaves nothing to remove, and drops one that is no longer valid.
fn review(snapshot: &Snapshot, claim: &mut Claim) {
    let Some(task) = &claim.record.task else { return };
    let is_valid = is_valid(claim, task) && !loads::is_pending(snapshot, claim);
    if claim.state.pruning.as_ref() == Some(&task.id) {
        let has_garbage = !claim.state.lineage.doomed.is_empty() || claim.state.attempts.len() > 1;
        // Pruning rewrites what a restore is reading.
        let prunes = has_garbage && !claim.is_read && snapshot.find("nodes", "", &task.node).is_some();
        if !is_valid || (claim.is_published() && !prunes) {
            claim.state.attempts.retain(|_| has_garbage);
            claim.finish_backup();
        }
    } else if !is_valid {
        claim.record.task = None;
    }
}

/// The claims to write, by their positions.
pub fn changes(
    snapshot: &Snapshot,
    claims: &[Claim],
    concurrency: usize,
    now: i64,
    new_id: impl Fn() -> String,
) -> Vec<(usize, Claim)> {
    let mut next = claims.to_vec();
    let mut verifying =
        claims.iter().filter_map(|it| Some(it.state.verification.task.as_ref()?.node.clone())).collect();
    let is_planned = claims.iter().any(|claim| claim.state.placement.is_some() && claim.restore().is_some());
    for claim in &mut next {
        review(snapshot, claim);
        claim.state.placement.take_if(|_| !is_planned);
        claim.state.prepared = restores::prepare(snapshot, claims, claim);
        restores::switch_in_place(claim);
        if claim.has_inherited() {
            switch::follow(claim);
            claim.settle_succession();
            loads::advance(snapshot, claim, now, &new_id);
            verification::advance(snapshot, claim, &mut verifying, concurrency, now, &new_id);
        }
    }
    begin_backups(snapshot, claims, &mut next, concurrency, now, new_id);
    next.into_iter().enumerate().filter(|(index, claim)| claim.differs_from(&claims[*index])).collect()
}

/// Whether a backup that nobody has requested waits for a new Pod, whose commands would fail while it starts.
fn awaits_pod(snapshot: &Snapshot, claim: &Claim, now: i64) -> bool {
    let is_starting = |pod: &Object| {
        let created = pod.text(&["metadata", "creationTimestamp"]).parse::<Timestamp>();
        has_backup_commands(pod)
            && !pod.has_condition("Ready", "True")
            && created.is_ok_and(|created| now.abs_diff(created.as_second()) < FIRST_DELAY_SECONDS)
    };
    claim.record.requested <= claim.record.served() && claim.users(snapshot).iter().any(|pod| is_starting(pod))
}

fn begin_backups(
    snapshot: &Snapshot,
    claims: &[Claim],
    next: &mut [Claim],
    concurrency: usize,
    now: i64,
    new_id: impl Fn() -> String,
) {
    let mut busy: BTreeSet<String> = next.iter().filter_map(|it| Some(it.record.task.as_ref()?.node.clone())).collect();
    let is_due = |claim: &Claim| {
        due_in(claim, now) == Some(0) && !loads::is_pending(snapshot, claim) && !awaits_pod(snapshot, claim, now)
    };
    let mut due: Vec<&mut Claim> = next.iter_mut().filter(|claim| is_due(claim)).collect();
    due.sort_by_key(|it| {
        let started = it.record.last.as_ref().map(|last| last.started);
        let goes_first =
            it.record.requested > it.record.served() && started.is_none_or(|at| now.abs_diff(at) >= PRIORITY_SECONDS);
        (!goes_first, started)
    });
    for claim in due {
        if busy.len() >= concurrency {
            break;
        }
        let record = &claim.record;
        let node = if claim.holds_data() {
            check_room(snapshot, claims, claim).and_then(|()| claim.node(snapshot).map_err(|why| why.to_string()))
        } else {
            Err("it has no data".to_owned())
        };
        let claim_uid = claim.uid().unwrap_or_default().to_owned();
        let task = Task {
            id: new_id(),
            node: node.clone().unwrap_or_default(),
            claim_uid,
            started: now,
            serves: record.requested,
        };
        match node {
            Ok(node) if !busy.insert(node.clone()) => continue,
            Ok(_) => {
                claim.state.note_attempt(&task.id, now);
                claim.record.task = Some(task);
            }
            Err(why) => {
                claim.record.task = Some(task);
                claim.record = claim.record.failed(&why);
            }
        }
        claim.state.is_due = false;
    }
}
