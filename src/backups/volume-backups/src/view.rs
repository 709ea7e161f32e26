//! A claim as the routes show it. Pure.

use std::collections::BTreeSet;

use barque_admin::volume_backups::{BackupLineage, ClaimBackups, ClaimLineage, VolumeBackup};
use barque_store::Snapshot;

use crate::claims::Claim;
use crate::copies::switch;
use crate::findings::problems;
use crate::inventory::Inventories;
use crate::lineage::{Entry, Verdict};
use crate::{loads, restores};

pub fn backup(claim: &Claim, entry: &Entry, is_left_behind: bool) -> VolumeBackup {
    let (mut backup, mut shown) = (entry.backup.clone(), BackupLineage::default());
    let is_inherited = entry.location.epoch != claim.epoch();
    let is_corrupt = claim.state.lineage.corruption_of(entry).is_some();
    let is_given_up = !is_inherited && entry.owner.is_none() && entry.location != claim.target();
    let notes = [
        (matches!(entry.verdict, Verdict::Shrunk | Verdict::Dismissed), "shrunk"),
        (entry.verdict == Verdict::BeforeLoad, "before load"),
        (entry.verdict == Verdict::Foreign, "foreign"),
        (is_left_behind, "left behind"),
        (is_corrupt, "corrupt"),
        (is_given_up && !is_corrupt, "repaired"),
        (is_inherited, "inherited"),
        (entry.is_elsewhere, "other bucket"),
    ];
    shown.notes = notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned()).collect();
    shown.folder = entry.location.folder(entry.owner.as_ref().unwrap_or(&claim.repository));
    (shown.epoch, shown.parent, shown.verified) = (entry.location.epoch, entry.parent.clone(), entry.verified);
    backup.lineage = Some(shown);
    backup
}

fn has_fallback(snapshot: &Snapshot, claim: &Claim) -> bool {
    let Some(volume) = claim.volume.as_ref().filter(|_| loads::has_failed(claim)) else { return false };
    let is_in = |all: Inventories| {
        all.of_volume(snapshot, volume.name()).is_some_and(|it| switch::fallback(&it, claim).is_some())
    };
    Inventories::of(snapshot).is_ok_and(is_in)
}

pub fn claim(snapshot: &Snapshot, claim: &Claim, now: i64) -> ClaimBackups {
    let (record, state, mut view) = (&claim.record, &claim.state, ClaimBackups::default());
    (view.namespace, view.claim) = (claim.namespace().to_owned(), claim.name().to_owned());
    (view.claim_uid, view.repository) = (claim.uid().map(str::to_owned), claim.repository.clone());
    view.every_minutes = claim.is_scheduled().then_some(claim.policy.every_minutes);
    let behind: BTreeSet<&str> = state.lineage.left_behind().map(Entry::id).collect();
    view.backups = state.lineage.own().map(|entry| backup(claim, entry, behind.contains(entry.id()))).collect();
    (view.running_on, view.restored) = (record.task.as_ref().map(|task| task.node.clone()), record.restored.clone());
    (view.requested, view.served, view.failure) = (record.requested, record.served(), record.failure.clone());
    view.restore = claim.restore().map(|mut restore| {
        restore.backup = restores::backup_of(claim, &restore);
        restore
    });

    let (verification, mut shown) = (&state.verification, ClaimLineage::default());
    let joined = problems(snapshot, claim, now).into_iter().reduce(|a, b| (a.0 + "; " + &b.0, a.1 + "; " + &b.1));
    (view.problem, shown.remedy) = joined.unzip();
    shown.current = claim.current().filter(|entry| !entry.is_elsewhere).map(|entry| backup(claim, entry, false));
    shown.choice = claim.choice().map(|it| if claim.is_restricted { it.redacted() } else { it.shown() });
    shown.undecided = state.lineage.undecided().filter(|_| claim.has_line()).count();
    shown.load_attempts_left = claim.unloaded().and_then(|unloaded| unloaded.attempts_left);
    shown.is_provisional = !claim.has_inherited() || state.is_unlisted;
    (shown.folder, shown.verified) = (claim.target().folder(&claim.repository), verification.verified);
    shown.is_verifying = verification.is_requested || verification.task.as_ref().is_some_and(|task| task.is_whole);
    let corruption = claim.corruption().last().map(|corruption| format!("a repository is corrupt: {}", corruption.why));
    let lost = (state.lineage.lost > 0).then(|| format!("the bucket has lost {} backups", state.lineage.lost));
    shown.verification_failure = verification.failure.clone().or(corruption).or(lost);
    (shown.loading, shown.load_failures) = (claim.loading().map(str::to_owned), state.load.failures);
    (shown.has_loader, shown.is_anchor) = (loads::is_pending(snapshot, claim), claim.is_anchor());
    shown.has_fallback = has_fallback(snapshot, claim);
    shown.lacks_current_copy = claim.lacks_current_copy();
    shown.is_switching = claim.current_copy().is_some_and(|current| current.from.is_some());
    view.lineage = shown;
    view
}
