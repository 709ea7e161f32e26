//! What is wrong with the claims' backups, for `barque cluster status` and all that shows its findings. Pure.

use barque_admin::findings::{Area, Finding, Severity};
use barque_admin::network::abridged;
use barque_admin::volume_backups::{age, size};
use barque_api::node_volumes;
use barque_api::volume_restore::{Cause, Phase, Restore};
use barque_config::VolumeBackupsConfig;
use barque_store::Snapshot;

use crate::claims::{self, Claim, command};
use crate::lineage::Entry;
use crate::placement::WAIT_MINUTES;
use crate::record::message;
use crate::{loads, relocation, schedule, uncovered};

/// A backup is old after so many periods, and this many seconds more, which it may take itself.
const PERIODS: u64 = 2;
const GRACE_SECONDS: u64 = 5 * 60;
/// A verification may take so long.
const VERIFY_GRACE_SECONDS: u64 = 12 * 60 * 60;
/// Claims that get a finding each.
const MAX_FINDINGS: usize = 10;
/// The remedy for work in progress.
const WAIT: &str = "wait for it";
/// The end of the remedy for a claim that was replaced.
const MOVED: &str = ". If it was moved to Ceph, its image is newer than any backup: see `barque volume images`";

fn of_restore(claim: &Claim, restore: &Restore) -> (String, String) {
    let (name, namespace) = (claim.name(), claim.namespace());
    let node = claim.volume.as_ref().and_then(|volume| node_volumes::node(volume)).unwrap_or_default();
    let cancel = format!("`barque volume restore {name} -n {namespace} --cancel`");
    let (state, remedy) = match (restore.phase, restore.cause()) {
        (Phase::Failed, Some(Cause::LoadFailed)) => (
            "has failed, and its former data is back".to_owned(),
            format!(
                "run {cancel} to end this finding. Before you restore again, correct the dump or the restore command"
            ),
        ),
        (Phase::Failed, _) => {
            ("has failed, and its data is unchanged".to_owned(), format!("restore it again, or run {cancel}"))
        }
        (_, Some(Cause::Undecided)) => {
            let moved = if claim.state.lineage.of_later_claim().is_some() { MOVED } else { "" };
            let restore = command(claim, "restore", " --backup ID --yes");
            let earlier = claim.succession().filter(|it| !(claim.is_restricted && it.is_of_earlier_namespace()));
            let earlier = earlier.map(|it| format!("; the deleted claim's is {}", it.earlier.id())).unwrap_or_default();
            let empty = if claim.current().is_none() { ". To go on without any data, delete the claim" } else { "" };
            let remedy = format!("run {restore} with the one that you want{earlier}{moved}{empty}");
            ("waits for your choice".to_owned(), remedy)
        }
        (Phase::Awaiting, Some(Cause::NoMachine)) => (
            "has not begun".to_owned(),
            format!(
                "join that machine. If none joins for {WAIT_MINUTES} minutes, the volume goes to a present node; \
                 `barque volume abandon --node {node} --restore` does that now"
            ),
        ),
        (Phase::Awaiting, Some(Cause::Unsaved)) => (
            "has not begun".to_owned(),
            format!("to start its Pods without that data, run {}", command(claim, "accept", "")),
        ),
        (Phase::Filling, Some(Cause::NoRoom)) => (
            "fails, and its Pods wait".to_owned(),
            format!("make room on {node}, or run `kubectl cordon {node}` to restore it on another node"),
        ),
        (Phase::Awaiting, Some(_)) => (
            "has not begun".to_owned(),
            format!(
                "start or delete a node that is off. To keep a copy, run {cancel}, and the status names the next step; \
                 to take the backup, `barque volume restore {name} -n {namespace} --yes`"
            ),
        ),
        (Phase::Awaiting, None) => (
            format!("waits for its node {node}, which may have newer data"),
            format!("start the machine; if it is gone, `kubectl delete node {node}` restores the backup"),
        ),
        (Phase::Unplaced, _) => {
            ("waits for a Pod to be scheduled".to_owned(), "add nodes, or start its Pod".to_owned())
        }
        (Phase::Filling, Some(_)) => (
            "fails, and its Pods wait".to_owned(),
            format!(
                "remove the cause, or restore another backup. If {node} has the volume's directory already, {cancel} \
                 keeps that. To go on without any data, delete the claim"
            ),
        ),
        _ if node.is_empty() => ("is in progress".to_owned(), WAIT.to_owned()),
        _ => (format!("is in progress on {node}"), WAIT.to_owned()),
    };
    let why = restore.error.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    (format!("its restore {state}{why}"), remedy)
}

fn of_dump(snapshot: &Snapshot, claim: &Claim) -> Option<(String, String)> {
    let (unloaded, load) = (claim.unloaded()?, &claim.state.load);
    let (id, accept) = (&unloaded.backup, command(claim, "accept", ""));
    let is_used = !claim.users(snapshot).is_empty();
    Some(match &load.failure {
        failure if loads::has_failed(claim) => {
            let why = failure.as_ref().map(|(_, why)| format!(": {why}")).unwrap_or_default();
            let go_on = if claim.is_local() { accept } else { command(claim, "restore", " --cancel") };
            let again = command(claim, "restore", &format!(" --backup {id} --yes"));
            (
                format!("its dump {id} fails to load and is not tried again, and its Pod is not ready{why}"),
                format!(
                    "remove the cause, and run {again}. To go on with the data as the attempts left it, run {go_on}"
                ),
            )
        }
        Some((_, why))
            if claim.loading().is_some() && unloaded.former_copy.is_some() && unloaded.attempts_left.is_some() =>
        {
            (
                format!("its dump {id} fails to load, and its Pod is not ready: {why}"),
                "wait; after the last attempt, its former data goes back into service".to_owned(),
            )
        }
        Some((_, why)) if claim.loading().is_some() => (
            format!("its dump {id} fails to load, and its Pod is not ready: {why}"),
            format!(
                "correct the restore command and delete the Pod, or restore another backup. \
                 To go on without it, run {accept}"
            ),
        ),
        _ if load.task.is_some() => (format!("its dump {id} is being loaded"), WAIT.to_owned()),
        _ if loads::is_pending(snapshot, claim) || (unloaded.is_automatic && !unloaded.is_in_volume && !is_used) => (
            format!("its dump {id} waits for a Pod to load it"),
            "start its Pod, or see why that does not run".to_owned(),
        ),
        // Only a backup notices that the file is gone.
        _ if unloaded.is_in_volume && !(is_used && claim.is_scheduled()) => return None,
        _ if unloaded.is_in_volume => {
            let file = claim.state.lineage.find(id).and_then(|entry| entry.file.clone());
            let file = file.unwrap_or_else(|| format!("of backup {id}"));
            (
                format!("the restored file {file} may not have been loaded, so old backups are kept"),
                format!("load it, delete it, and run {}", command(claim, "backup", "")),
            )
        }
        _ => (
            format!("its dump {id} may not have been loaded, so no later backup replaces it"),
            format!(
                "give its Pod a barque.dev/restore-command and run {}; if the data is there, run {accept}",
                command(claim, "restore", " --yes")
            ),
        ),
    })
}

/// What holds retention, or makes backups unusable, until somebody acts.
fn of_lineage(claim: &Claim) -> Vec<(String, String)> {
    let (lineage, accept, mut found) = (&claim.state.lineage, command(claim, "accept", ""), Vec::new());
    if let Some((shrunk, before)) = lineage.collapse().filter(|_| claim.has_line()) {
        let of = |entry: &Entry| entry.backup.bytes.map_or_else(|| "more".to_owned(), size);
        let had = before.map(|good| format!(", where {} has {}", good.id(), of(good))).unwrap_or_default();
        let flags = before.map(|good| format!(" --backup {}", good.id())).unwrap_or_default();
        found.push((
            format!("its backup {} has shrunk to {}{had}, so no backup is removed", shrunk.id(), of(shrunk)),
            format!(
                "check the data and any backup command. If data is lost, run {}; if all is right, {accept}",
                command(claim, "restore", &flags)
            ),
        ));
    }
    if let Some(later) = lineage.of_later_claim().filter(|_| claim.has_line()) {
        let (id, restore) = (later.id(), command(claim, "restore", &format!(" --backup {}", later.id())));
        found.push((
            format!("it was replaced after the cluster's backup, so its data may be older than the backup {id}"),
            format!("run {restore}, or keep the present data with {accept}{MOVED}"),
        ));
    }
    if let Some(corruption) = claim.corruption().filter(|corruption| !corruption.is_accepted).last() {
        let count = lineage.own().filter(|entry| entry.location == corruption.location).count();
        let remedy = if claim.current().is_none_or(|entry| lineage.corruption_of(entry).is_some()) {
            format!("run {}, which takes a full backup into a new repository", command(claim, "backup", ""))
        } else {
            format!(
                "its current backup is in a new repository. Put the object back and run {}, keep the corrupt backups \
                 with {accept}, or delete them with {}",
                command(claim, "verify", ""),
                command(claim, "forget", " --corrupt")
            )
        };
        let folder = corruption.location.folder(&claim.repository);
        found.push((
            format!(
                "its repository {folder} is corrupt, so {count} of its backups may not restore: {}",
                corruption.why
            ),
            remedy,
        ));
    }
    if lineage.lost > 0 {
        let remedy = format!("check the bucket's lifecycle rules and who else writes to it, and run {accept}");
        found.push((format!("the bucket has lost its {} earlier backups", lineage.lost), remedy));
    }
    if lineage.has_foreign {
        let problem = "another cluster has written to its repository, so no backup is removed";
        found.push((problem.to_owned(), format!("stop that copy of the cluster, and run {accept}")));
    }
    found
}

/// Only a backup shows that a claim is empty. One that stays without a backup is a finding for that reason.
fn of_successor(claim: &Claim) -> Option<(String, String)> {
    let choice = claim.succession().filter(|_| claim.current().is_some() && claim.record.unrestored.is_none())?;
    let (problem, accept) =
        ("it has begun without the data of a deleted claim of its name", command(claim, "accept", " --yes"));
    if claim.is_restricted && choice.is_of_earlier_namespace() {
        return Some((
            format!("{problem}, in an earlier namespace"),
            format!("an administrator can list and restore that claim's backups; if you need none, run {accept}"),
        ));
    }
    let (id, had) = (choice.earlier.id(), choice.earlier.backup.bytes.map_or_else(|| "more".to_owned(), size));
    let restore = command(claim, "restore", &format!(" --backup {id} --yes"));
    let who = if choice.is_of_earlier_namespace() { " as an administrator" } else { "" };
    Some((
        format!("{problem}, whose backup {id} has {had}"),
        format!("to replace the present data with that, run {restore}{who}; to keep the present data, {accept}"),
    ))
}

fn of_verification(claim: &Claim, now: i64) -> Option<(String, String)> {
    let (state, verify) = (&claim.state.verification, command(claim, "verify", ""));
    if let Some(why) = &state.failure {
        return Some((
            format!("its backups could not be verified: {why}"),
            format!("remove the cause, and run {verify}"),
        ));
    }
    // One that is due begins at once, unless its node cannot run it.
    let since = state.attempted.or(claim.state.lineage.own().last().map(|entry| entry.backup.time))?;
    let period = Some(claim.policy.verify_minutes * 60).filter(|period| *period > 0 && claim.record.task.is_none())?;
    let is_late = now.abs_diff(since) > PERIODS * period + VERIFY_GRACE_SECONDS;
    is_late.then(|| (format!("its backups have not been verified for {}", age(since, now)), format!("run {verify}")))
}

/// What is wrong with a claim, and the remedies.
pub(crate) fn problems(snapshot: &Snapshot, claim: &Claim, now: i64) -> Vec<(String, String)> {
    let mut found: Vec<_> = claim.restore().map(|restore| of_restore(claim, &restore)).into_iter().collect();
    if claim.record.is_deleting {
        let only = claim.state.deleting.as_ref().map(|only| format!(" --{only}")).unwrap_or_default();
        let again = format!("run {} again", command(claim, "forget", &format!("{only} --yes")));
        return vec![("its backups are half deleted".to_owned(), again)];
    }
    if claim.restore().is_some_and(|restore| restore.phase != Phase::Failed) || claim.lacks_current_copy() {
        return found;
    }
    found.extend(of_dump(snapshot, claim));
    if claim.is_scheduled() && !loads::is_pending(snapshot, claim) {
        let of_backups = relocation::problem(claim, WAIT).or_else(|| of_schedule(claim, now));
        found.extend(of_backups.or_else(|| of_verification(claim, now)));
        found.extend(of_lineage(claim));
        found.extend(of_successor(claim));
    }
    found
}

fn of_schedule(claim: &Claim, now: i64) -> Option<(String, String)> {
    let (record, name, namespace) = (&claim.record, claim.name(), claim.namespace());
    if let Some(backup) = &record.unrestored {
        let command = format!("barque volume restore {name} -n {namespace}");
        return Some((
            format!("its volume is new, but the bucket has the earlier backup {}, {}", backup.id, backup.ago(now)),
            format!("run `{command} --backup {}`, or keep the present data with `{command} --cancel`", backup.id),
        ));
    }
    let limit = PERIODS * claim.policy.every_minutes * 60 + GRACE_SECONDS;
    let (state, is_stale) = match claim.newest() {
        Some(newest) => (format!("its last backup is {}", newest.ago(now)), now.abs_diff(newest.time) > limit),
        None => ("it has no backup".to_owned(), schedule::age(claim, now) > GRACE_SECONDS),
    };
    let is_own = record.last.as_ref().is_some_and(|last| Some(last.claim_uid.as_str()) == claim.uid());
    let again = format!("remove the cause, and run `barque volume backup {name} -n {namespace}`");
    if let Some(why) = record.failure.as_ref().filter(|_| is_own) {
        Some((format!("{state}, and the last attempt failed: {why}"), again))
    } else if let Some(why) = &claim.policy.problem {
        Some((why.clone(), "correct the annotation".to_owned()))
    } else if let Some(task) = record.task.as_ref().filter(|_| is_stale) {
        Some((format!("{state}; {} is taking one", task.node), WAIT.to_owned()))
    } else if is_stale {
        Some((state, format!("run `barque volume backup {name} -n {namespace}`")))
    } else if let Some(why) = &claim.state.catalog_failure {
        Some((
            format!("its catalog in the bucket is out of date, so a restored cluster would miss backups: {why}"),
            again,
        ))
    } else {
        // The node's warning about a dump would repeat that finding.
        record.warning.clone().filter(|_| claim.unloaded().is_none()).map(|why| (why, again))
    }
}

/// The claims that have gone back past backups which nobody has given up. That is no fault.
fn of_left_behind(claims: &[Claim]) -> Option<Finding> {
    let has_some = |it: &&Claim| it.is_scheduled() && it.has_line() && it.state.lineage.undecided().next().is_some();
    let claims: Vec<&Claim> = claims.iter().filter(has_some).collect();
    let names = abridged(claims.iter().map(|claim| format!("{}/{}", claim.namespace(), claim.name())));
    let (list, accept) = (command(claims.first()?, "backups", ""), command(claims.first()?, "accept", ""));
    let problem = format!("these claims keep backups that a restore has left behind: {names}");
    let remedy = format!("see {list}; if you need none that is left behind, run {accept}");
    Some(Finding::new(Area::VolumeBackups, problem, remedy).coded("BackupsLeftBehind", Severity::Info))
}

fn is_elsewhere(claim: &Claim) -> bool {
    claim.current().is_some_and(|entry| entry.is_elsewhere)
}

/// The end of the summary.
fn verified(claims: &[Claim], now: i64) -> String {
    let backed_up =
        || claims.iter().filter(|claim| claim.is_scheduled() && claim.newest().is_some() && !is_elsewhere(claim));
    let never = || backed_up().filter(|claim| claim.state.verification.verified.is_none());
    let oldest = backed_up().filter_map(|claim| claim.state.verification.verified).min();
    let mut text =
        oldest.map(|time| format!("; the oldest verification is {} old", age(time, now))).unwrap_or_default();
    if never().next().is_some() {
        text.push_str(&format!("; {} not verified yet", never().count()));
    }
    if never().any(|claim| claim.policy.verify_minutes == 0) {
        text.push_str(" (see backup.volumes.verifyEveryMinutes)");
    }
    text
}

/// A summary, and the findings. There is no summary if claims hold data and the cluster backs none up.
pub fn findings(snapshot: &Snapshot, config: &VolumeBackupsConfig, now: i64) -> (Option<String>, Vec<Finding>) {
    let finding = |problem: String, remedy: String| {
        let severity = if remedy == WAIT { Severity::Info } else { Severity::Warning };
        Finding::new(Area::VolumeBackups, problem, remedy).coded("VolumeBackupProblem", severity)
    };
    let all = match claims::all(snapshot, config) {
        Ok(all) => all,
        Err(error) => {
            return (
                None,
                vec![
                    finding(error.to_string(), "upgrade this master".to_owned())
                        .coded(Finding::NOT_CHECKED, Severity::Warning),
                ],
            );
        }
    };
    let of_claim = |claim: &Claim| -> Vec<Finding> {
        let name = format!("{}/{}", claim.namespace(), claim.name());
        let named = |(problem, remedy)| finding(format!("claim {name}: {problem}"), remedy).about(&name);
        problems(snapshot, claim, now).into_iter().map(named).collect()
    };
    let mut troubled = all.iter().map(of_claim).filter(|found| !found.is_empty());
    let mut found: Vec<Finding> = troubled.by_ref().take(MAX_FINDINGS).flatten().collect();
    let rest: Vec<String> = troubled.map(|found| found[0].subject.clone()).collect();
    if let more @ 1.. = rest.len() {
        let more = format!("{more} more claims have problems with their backups");
        found.push(finding(more, "see `barque volume backups --all-namespaces`".to_owned()).shared_by(rest));
    }
    found.extend(of_left_behind(&all));
    for (namespace, places) in config.enabled.then(|| uncovered::all(snapshot)).into_iter().flatten().take(MAX_FINDINGS)
    {
        let places = message(&Vec::from_iter(places).join(", "));
        let opt_out = format!("`kubectl annotate namespace {namespace} {}=PLACE,...`", uncovered::IGNORE);
        found.push(
            finding(
                format!(
                    "namespace {namespace}: Pods write to places that are no claims, and so are in no backup: {places}"
                ),
                format!("keep that data in claims, or opt out with {opt_out}"),
            )
            .coded("DataOutsideClaims", Severity::Info)
            .about(&namespace),
        );
    }
    let count = |is_counted: &dyn Fn(&Claim) -> bool| all.iter().filter(|it| it.holds_data() && is_counted(it)).count();
    let is_sound =
        |claim: &Claim| claim.current().is_some_and(|entry| claim.state.lineage.corruption_of(entry).is_none());
    let backed_up = count(&|it| it.is_scheduled() && is_sound(it) && !is_elsewhere(it));
    let live = count(&|it| {
        it.is_scheduled() && !is_elsewhere(it) && it.newest().is_some_and(|backup| backup.consistency == "live")
    });
    let summary = match count(&|_| true) {
        0 => Some("no claim holds data".to_owned()),
        _ if !config.enabled => None,
        total if live == 0 => Some(format!("{backed_up} of {total} claims are backed up")),
        total => Some(format!("{backed_up} of {total} claims are backed up, {live} as a plain copy while in use")),
    };
    (summary.map(|summary| summary + &verified(&all, now)), found)
}
