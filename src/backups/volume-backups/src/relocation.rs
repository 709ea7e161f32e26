//! Which backups are in today's bucket. Pure.
//!
//! Settings cannot tell a new bucket from a renamed or copied one. So a change of the address only makes every backup
//! count as [elsewhere](Entry::is_elsewhere), until the bucket has listed it. Such a backup keeps its place in the
//! lineage, and is never missed, verified or removed. Records of releases that stored no address get the same listing.

use std::collections::{BTreeMap, BTreeSet};

use barque_config::S3Config;

use crate::claims::{Claim, command};
use crate::lineage::Entry;

/// How to get at a backup that is elsewhere.
const WAY_BACK: &str = "copy the former bucket's contents over, or set backup.s3 back";

/// By a repository's folder, the full ids of its snapshots.
pub type Listing = BTreeMap<String, Vec<String>>;

/// The settings that select a place. Credentials and the region do not.
pub fn address(s3: &S3Config) -> String {
    format!("{} at {}", s3.location(), s3.endpoint.trim_end_matches('/'))
}

fn folder(repository: &str, entry: &Entry) -> String {
    entry.location.folder(entry.owner.as_deref().unwrap_or(repository))
}

/// The repositories that a [`Listing`] has to cover.
pub fn folders(claim: &Claim) -> BTreeSet<String> {
    claim.state.lineage.entries.iter().map(|entry| folder(&claim.repository, entry)).collect()
}

/// A node would finish them in the former bucket, and its report would pass for one about today's.
fn stop_tasks(claim: &mut Claim) {
    if claim.record.task.as_ref().is_some_and(|task| claim.state.pruning.as_ref() == Some(&task.id)) {
        claim.finish_backup();
    }
    claim.record.task = None;
    let verification = &mut claim.state.verification;
    verification.is_requested |= verification.task.take().is_some_and(|task| task.is_whole);
    (verification.verified, verification.attempted, verification.failure) = (None, None, None);
    claim.state.lineage.expects_unknown = true;
}

/// The claim after a change of the address; `None` if there was none. It needs no response from the new bucket.
pub fn after_change(claim: &Claim, address: &str) -> Option<Claim> {
    claim.state.lineage.bucket.as_deref().filter(|known| *known != address && claim.has_inherited())?;
    let mut next = claim.clone();
    stop_tasks(&mut next);
    next.state.lineage.bucket = None;
    for entry in &mut next.state.lineage.entries {
        entry.is_elsewhere = true;
    }
    Some(next)
}

/// Whether the bucket has yet to say which of the claim's backups it has.
pub fn is_unchecked(claim: &Claim) -> bool {
    claim.state.lineage.bucket.is_none() && !claim.state.lineage.entries.is_empty()
}

/// Whether to list the bucket again, because somebody may be copying a backup there that is needed.
pub fn awaits_copy(claim: &Claim) -> bool {
    let is_awaited = claim.is_scheduled() && claim.current().is_some_and(|entry| entry.is_elsewhere);
    is_awaited || (claim.is_read && claim.state.lineage.entries.iter().any(|entry| entry.is_elsewhere))
}

/// The claim after the bucket has listed its [`folders`]. Only the first listing finds backups to be elsewhere:
/// one that disappears later is lost, which backups and verifications report.
pub fn after_listing(claim: &Claim, address: &str, listing: &Listing) -> Claim {
    let (mut next, is_first) = (claim.clone(), is_unchecked(claim));
    let mut has_left = false;
    for entry in &mut next.state.lineage.entries {
        let ids = listing.get(&folder(&claim.repository, entry));
        let is_listed = ids.is_some_and(|ids| ids.iter().any(|id| id.starts_with(entry.id())));
        has_left |= is_first && !is_listed && !entry.is_elsewhere;
        entry.is_elsewhere = !is_listed && (is_first || entry.is_elsewhere);
    }
    if has_left {
        stop_tasks(&mut next);
    }
    if is_first {
        let lacks_head = next.state.lineage.line().next().is_some_and(|head| head.is_elsewhere);
        next.state.is_due |= lacks_head && next.has_line() && next.record.task.is_none();
        next.state.lineage.bucket = Some(address.to_owned());
    }
    next
}

/// Why this backup cannot be read, if it is elsewhere.
pub fn obstacle(entry: &Entry) -> Option<String> {
    entry.is_elsewhere.then(|| format!("the backup {} is not in today's bucket; {WAY_BACK}", entry.id()))
}

/// The same for a copy of an entry, which may be from before a change.
pub fn obstacle_now(claims: &[Claim], claim: &Claim, entry: &Entry) -> Option<String> {
    let owner = entry.owner.as_ref().unwrap_or(&claim.repository);
    let mut holders = claims.iter().filter(|other| other.repository == *owner).chain([claim]);
    holders.find_map(|holder| holder.state.lineage.find(entry.id())).and_then(obstacle)
}

/// The problem and the remedy of a claim whose current backup is elsewhere. `wait` is the remedy for work in progress.
pub fn problem(claim: &Claim, wait: &str) -> Option<(String, String)> {
    let current = claim.current().filter(|entry| entry.is_elsewhere)?;
    let state = format!("it is not backed up: its backup {} is not in today's bucket", current.id());
    let backup = command(claim, "backup", "");
    Some(match (claim.record.failure.as_ref().or(claim.state.catalog_failure.as_ref()), &claim.record.task) {
        (Some(why), _) => (
            format!("{state}, and the last attempt failed: {why}"),
            format!("remove the cause, and run {backup}. If its node is lost, {WAY_BACK}"),
        ),
        (None, Some(task)) => (format!("{state}; {} is taking one", task.node), wait.to_owned()),
        (None, None) if claim.choice().is_some() => {
            (state, format!("if the present data is right, run {}; otherwise {WAY_BACK}", command(claim, "accept", "")))
        }
        (None, None) => (state, format!("run {backup}")),
    })
}
