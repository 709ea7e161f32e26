//! Which backups begin, and which are given up. Pure.

use std::collections::BTreeSet;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::node_volumes;
use barque_store::Snapshot;
use barque_teams::limits::OLD_BACKUPS;

use crate::claims::Claim;
use crate::record::{MAX_BACKUPS, Record, Task};

/// A new claim's Pod gets this long to start, before its commands are run.
const FIRST_DELAY_SECONDS: u64 = 60;
/// After a failure: doubled each time, up to the second.
const RETRY_SECONDS: (u64, u64) = (60, 15 * 60);
/// A backup that somebody has asked for goes before scheduled ones, but only once in this time.
const PRIORITY_SECONDS: u64 = 10 * 60;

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
    if record.task.is_some() || record.is_deleting || claim.is_in_transit() {
        return None;
    }
    if record.requested > record.served() {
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
    if claim.newest().is_some() {
        return Ok(());
    }
    let old: usize = claims.iter().filter(|it| it.namespace() == claim.namespace()).map(Claim::old_backups).sum();
    let forget = "an administrator can delete them with `barque volume forget`";
    if claim.old_backups() >= MAX_BACKUPS {
        Err(format!("earlier claims of its name have left {MAX_BACKUPS} backups; {forget}"))
    } else if old >= OLD_BACKUPS.of(snapshot, claim.namespace()).max(1) {
        Err(format!(
            "deleted claims have left {old} backups; {forget}, or raise the namespace's {}",
            OLD_BACKUPS.annotation
        ))
    } else {
        Ok(())
    }
}

/// The records to write, by the claims' positions.
pub fn changes(
    snapshot: &Snapshot,
    claims: &[Claim],
    concurrency: usize,
    now: i64,
    new_id: impl Fn() -> String,
) -> Vec<(usize, Record)> {
    let (mut changes, mut busy) = (Vec::new(), BTreeSet::new());
    for (index, claim) in claims.iter().enumerate() {
        match &claim.record.task {
            Some(task) if is_valid(claim, task) => drop(busy.insert(task.node.clone())),
            Some(_) => changes.push((index, Record { task: None, ..claim.record.clone() })),
            None => {}
        }
    }
    let mut due: Vec<(usize, &Claim)> =
        claims.iter().enumerate().filter(|(_, it)| due_in(it, now) == Some(0)).collect();
    due.sort_by_key(|(_, it)| {
        let started = it.record.last.as_ref().map(|last| last.started);
        let goes_first =
            it.record.requested > it.record.served() && started.is_none_or(|at| now.abs_diff(at) >= PRIORITY_SECONDS);
        (!goes_first, started)
    });
    for (index, claim) in due {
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
        let begun = Record { task: Some(task), ..record.clone() };
        match node {
            Ok(node) => changes.extend(busy.insert(node).then_some((index, begun))),
            Err(why) => changes.push((index, begun.failed(&why))),
        }
    }
    changes
}
