//! What follows for a claim's records when its job has ended. Pure.

use barque_admin::volume_backups::VolumeBackup;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::volume_copies::Identity;
use barque_proto::v1::backup_job::Kind;
use barque_proto::v1::backup_task_state::Phase as Reported;
use barque_proto::v1::{BackupJobState, BackupTaskState};

use crate::claims::Claim;
use crate::jobs::Job;
use crate::lineage::{Entry, Listed, Location, Verdict};
use crate::record::{MAX_BACKUPS, message};
use crate::state::Load;
use crate::{inventory, loads, migrate, restores};

/// A node's words are shown in terminals.
fn cleaned(listed: &barque_proto::v1::VolumeBackup) -> VolumeBackup {
    let short = |text: &str| text.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(40).collect();
    let mut backup = VolumeBackup::default();
    (backup.id, backup.claim_uid) = (short(&listed.id), short(&listed.claim_uid));
    (backup.consistency, backup.time, backup.bytes) = (short(&listed.consistency), listed.time, listed.bytes);
    backup
}

/// The claim after a node's report, or after the reason why there is none. `None` if its records stay as they are.
pub fn after(claim: &Claim, job: &Job, report: Result<&BackupJobState, &str>, now: i64) -> Option<Claim> {
    let outcome = match report.map(|state| (state, state.task.as_ref())) {
        Ok((state, Some(task))) if task.phase() == Reported::Done => Ok((state, task)),
        Ok((_, Some(task))) if task.phase() == Reported::Failed => Err(task.message.as_str()),
        Ok(_) => return None,
        Err(why) => Err(why),
    };
    let mut next = claim.clone();
    match (&job.kind, outcome) {
        (Kind::Take(_), Ok((state, _))) if !state.corruption.is_empty() => {
            // Any request stays open, and is served in the next repository.
            found_corruption(&mut next, claim.target(), &state.corruption);
            next.record.task = None;
        }
        (Kind::Take(_), Ok((state, task))) => taken(&mut next, state, task),
        (Kind::Take(_), Err(why)) => next.record = claim.record.failed(why),
        (Kind::Prune(_), Ok((_, task))) => {
            next.state.lineage.lost += drop_missing(&mut next, claim.target(), task);
            next.state.attempts.clear();
            next.finish_backup();
        }
        (Kind::Prune(_), Err(why)) => {
            next.record.warning = Some(message(&format!("old backups were not removed: {why}")));
            next.finish_backup();
        }
        (Kind::Verify(_), Ok((state, task))) => verified(&mut next, state, task, now),
        (Kind::Verify(_), Err(why)) => {
            let state = &mut next.state.verification;
            (state.task, state.failure, state.attempted) = (None, Some(message(why)), Some(now));
        }
        (Kind::Load(_), Ok(_)) => (next.state.lineage.unloaded, next.state.load) = (None, Load::default()),
        (Kind::Load(_), Err(why)) => loads::fail(&mut next, why, now),
        (Kind::Restore(_), Ok((state, task))) if !claim.has_finished(&job.id) => restored(&mut next, state, task)?,
        _ => return None,
    }
    Some(next)
}

fn drop_missing(claim: &mut Claim, location: Location, task: &BackupTaskState) -> usize {
    let has = |id: &str| task.backups.iter().any(|backup| backup.id == id);
    for entry in claim.state.lineage.entries.iter_mut().filter(|entry| entry.location == location) {
        entry.is_elsewhere &= !has(&entry.backup.id);
    }
    claim.state.lineage.drop_missing(location, has)
}

fn found_corruption(claim: &mut Claim, location: Location, why: &str) {
    let is_needed = location == claim.target() || claim.current().is_some_and(|entry| entry.is_at(location));
    claim.state.lineage.found_corruption(claim.history.epoch(), location, message(why));
    if is_needed {
        (claim.state.is_due, claim.state.attempts) = (true, Vec::new());
        (claim.state.verification.verified, claim.state.verification.attempted) = (None, None);
    }
}

fn taken(claim: &mut Claim, report: &BackupJobState, task: &BackupTaskState) {
    let Some((new, others)) = task.backups.split_first() else {
        claim.record = claim.record.failed("the node has named no backup");
        return;
    };
    let (location, min_percent) = (claim.target(), claim.policy.min_percent);
    if std::mem::take(&mut claim.state.is_unlisted) {
        let earlier: Vec<VolumeBackup> = report.predecessor_backups.iter().take(MAX_BACKUPS).map(cleaned).collect();
        migrate::repository(&mut claim.state, Some(&new.claim_uid), &earlier, min_percent);
    }
    note_unrestored(claim);
    let missing = drop_missing(claim, location, task);
    let state = &mut claim.state;
    state.lineage.lost += missing;
    let listed = |backup: &barque_proto::v1::VolumeBackup| {
        let taken_by = report.taken_by.get(&backup.id);
        let is_by = |(id, time): &(String, i64)| taken_by.map_or(*time == backup.time, |task| task.starts_with(id));
        Listed { backup: cleaned(backup), is_ours: state.attempts.iter().any(is_by) }
    };
    let others: Vec<Listed> = others.iter().map(listed).collect();
    state.lineage.add_unknown(location.epoch, &others);

    let has_file = report.has_restored_file;
    let entry = Entry {
        backup: cleaned(new),
        location,
        verdict: if has_file { Verdict::BeforeLoad } else { Verdict::Good },
        file: (!report.dump_file.is_empty()).then(|| message(&report.dump_file)),
        is_loadable: report.is_loadable,
        ..Entry::default()
    };
    // The node has looked for the file only if it knew its name.
    let has_looked = entry.is_dump() || state.lineage.current().is_some_and(|it| it.file.is_some());
    state.lineage.unloaded.take_if(|unloaded| unloaded.is_in_volume && has_looked && !has_file);
    if !state.lineage.own().any(|known| known.is_at(location)) {
        // What was read back so far was in another repository.
        (state.verification.verified, state.verification.attempted) = (None, None);
    }
    state.lineage.append(entry, min_percent);
    state.pruning = claim.record.task.as_ref().map(|task| task.id.clone());
    claim.record.warning = (!task.message.is_empty()).then(|| message(&task.message));
    let rule = claim.retention();
    claim.state.lineage.expire(location.epoch, &rule);
}

/// A backup from before the present volume, of which the cluster knew nothing: it was restored to an earlier time.
fn note_unrestored(claim: &mut Claim) {
    let created = claim.volume.as_ref().and_then(|it| it.text(&["metadata", "creationTimestamp"]).parse().ok());
    let found = claim.state.discovered.take().and_then(|id| claim.state.lineage.find(&id));
    if let Some(entry) = found.filter(|it| created.is_some_and(|at: Timestamp| it.backup.time < at.as_second())) {
        claim.record.unrestored = Some(entry.backup.clone());
    }
}

fn verified(claim: &mut Claim, report: &BackupJobState, task: &BackupTaskState, now: i64) {
    let Some(mut running) = claim.state.verification.task.take() else { return };
    let Some(location) = running.locations.pop() else { return };
    (claim.state.verification.failure, claim.state.verification.attempted) = (None, Some(now));
    if report.corruption.is_empty() {
        let current = claim.current().cloned();
        let missing = drop_missing(claim, location, task);
        claim.state.is_due |= claim.current().map(Entry::id) != current.as_ref().map(Entry::id);
        // An inherited repository may be that of an original which goes on.
        claim.state.lineage.lost += if location.epoch == claim.epoch() { missing } else { 0 };
        claim.state.lineage.found_sound(location, running.is_whole, now);
        if current.is_none_or(|it| it.is_at(location) || it.owner.is_some()) {
            claim.state.verification.verified = Some(now);
        }
    } else {
        found_corruption(claim, location, &report.corruption);
    }
    let state = &mut claim.state.verification;
    state.round = state.round.wrapping_add(u32::from(running.locations.is_empty()));
    state.task = (!running.locations.is_empty()).then_some(running);
}

/// The copy that a restore has put in place.
pub fn copy_in(report: &BackupJobState) -> Option<Identity> {
    report.copy.as_ref().map(inventory::identity)
}

fn restored(claim: &mut Claim, report: &BackupJobState, task: &BackupTaskState) -> Option<()> {
    let reported = task.backups.first().map(|backup| Entry { backup: cleaned(backup), ..Entry::default() });
    // That it has happened before is all that a node says at the end.
    restores::finish(claim, reported, copy_in(report), !task.message.is_empty())
}
