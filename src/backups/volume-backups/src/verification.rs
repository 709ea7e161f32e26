//! When a claim's backups are read back. Pure.

use std::collections::BTreeSet;

use barque_store::Snapshot;

use crate::claims::Claim;
use crate::lineage::Location;
use crate::state::VerifyTask;

/// A scheduled verification reads one of so many parts of the data, each in turn.
pub const PARTS: u32 = 10;
const RETRY_SECONDS: u64 = 15 * 60;

/// This epoch's repositories, and an inherited one while the claim depends on it. Known corruption is looked at on request.
pub fn locations(claim: &Claim, is_requested: bool) -> Vec<Location> {
    let lineage = &claim.state.lineage;
    let used = lineage.own().filter(|it| it.location.epoch == claim.epoch() || Some(*it) == claim.current());
    let due = used.filter(|entry| !entry.is_elsewhere && (is_requested || lineage.corruption_of(entry).is_none()));
    due.map(|entry| entry.location).collect::<BTreeSet<_>>().into_iter().collect()
}

fn is_due(claim: &Claim, now: i64) -> bool {
    let (state, period) = (&claim.state.verification, claim.policy.verify_minutes * 60);
    let pause = if state.failure.is_some() { period.min(RETRY_SECONDS) } else { period };
    let is_time = period > 0 && claim.is_scheduled() && state.attempted.is_none_or(|at| now.abs_diff(at) >= pause);
    state.is_requested || (is_time && claim.record.requested <= claim.record.served() && !claim.state.is_due)
}

/// Begins or gives up a verification. `busy` are the nodes that have one, of which there may be `concurrency`.
pub fn advance(
    snapshot: &Snapshot,
    claim: &mut Claim,
    busy: &mut BTreeSet<String>,
    concurrency: usize,
    now: i64,
    new_id: impl Fn() -> String,
) {
    if claim.is_in_transit() || claim.record.is_deleting || claim.volume.is_none() || claim.state.load.task.is_some() {
        if let Some(task) = claim.state.verification.task.take() {
            claim.state.verification.is_requested |= task.is_whole;
            claim.state.verification.attempted = None;
        }
        return;
    }
    let is_idle = claim.state.verification.task.is_none() && claim.record.task.is_none();
    if !is_idle || busy.len() >= concurrency || !is_due(claim, now) {
        return;
    }
    let is_whole = claim.state.verification.is_requested;
    let locations = locations(claim, is_whole);
    if locations.is_empty() {
        claim.state.verification.is_requested = false;
        return;
    }
    let node = claim.node(snapshot);
    let state = &mut claim.state.verification;
    match node {
        Ok(node) if busy.insert(node.clone()) => {
            state.task = Some(VerifyTask { id: new_id(), node, locations, is_whole });
        }
        Err(why) if is_whole => state.failure = Some(why.to_string()),
        // It stays due, and is a finding if that lasts.
        _ => return,
    }
    (state.is_requested, state.attempted) = (false, Some(now));
}
