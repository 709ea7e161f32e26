//! What is wrong with the claims' backups, for `barque cluster status` and all that shows its findings. Pure.

use barque_admin::findings::{Area, Finding};
use barque_admin::volume_backups::ClaimBackups;
use barque_api::node_volumes;
use barque_api::volume_restore::{Phase, Restore};
use barque_config::VolumeBackupsConfig;
use barque_store::Snapshot;

use crate::claims::{self, Claim};
use crate::schedule;

/// A backup is old after so many periods, and this many seconds more, which it may take itself.
const PERIODS: u64 = 2;
const GRACE_SECONDS: u64 = 5 * 60;
/// Claims that get a finding each.
const MAX_FINDINGS: usize = 10;

fn of_restore(claim: &Claim, restore: &Restore) -> (String, String) {
    let (name, namespace) = (claim.name(), claim.namespace());
    let node = claim.volume.as_ref().and_then(|volume| node_volumes::node(volume)).unwrap_or_default();
    let cancel = format!("`barque volume restore {name} -n {namespace} --cancel`");
    let (state, remedy) = match (restore.phase, &restore.error) {
        (Phase::Failed, _) => {
            ("has failed, and its data is unchanged".to_owned(), format!("restore it again, or run {cancel}"))
        }
        (Phase::Awaiting, Some(_)) => (
            "has not begun".to_owned(),
            format!(
                "start or delete a node that is off. To keep a copy, run {cancel} and `barque volume move {name} -n \
                 {namespace} --to NODE`; to take the backup, `barque volume restore {name} -n {namespace} --yes`"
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
        _ => (format!("is in progress on {node}"), "wait for it".to_owned()),
    };
    let why = restore.error.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    (format!("its restore {state}{why}"), remedy)
}

/// What is wrong with a claim, and the remedy.
fn problem(claim: &Claim, now: i64) -> Option<(String, String)> {
    let (record, name, namespace) = (&claim.record, claim.name(), claim.namespace());
    if let Some(restore) = claim.restore() {
        return Some(of_restore(claim, &restore));
    }
    if record.is_deleting {
        return Some((
            "its backups are half deleted".to_owned(),
            format!("run `barque volume forget {name} -n {namespace} --yes` again"),
        ));
    }
    if !claim.is_scheduled() {
        return None;
    }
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
        Some((format!("{state}; {} is taking one", task.node), "wait for it".to_owned()))
    } else if is_stale {
        Some((state, format!("run `barque volume backup {name} -n {namespace}`")))
    } else {
        record.warning.clone().map(|why| (why, again))
    }
}

/// A claim as the routes show it.
pub(crate) fn view(claim: &Claim, now: i64) -> ClaimBackups {
    let (record, mut view) = (&claim.record, ClaimBackups::default());
    (view.namespace, view.claim) = (claim.namespace().to_owned(), claim.name().to_owned());
    (view.claim_uid, view.repository) = (claim.uid().map(str::to_owned), claim.repository.clone());
    view.every_minutes = claim.is_scheduled().then_some(claim.policy.every_minutes);
    (view.backups, view.running_on) = (record.backups.clone(), record.task.as_ref().map(|task| task.node.clone()));
    (view.requested, view.served, view.failure) = (record.requested, record.served(), record.failure.clone());
    view.restored.clone_from(&record.restored);
    (view.problem, view.restore) = (problem(claim, now).map(|(problem, _)| problem), claim.restore());
    view
}

/// A summary, and the findings. There is no summary if claims hold data and the cluster backs none up.
pub fn findings(snapshot: &Snapshot, config: &VolumeBackupsConfig, now: i64) -> (Option<String>, Vec<Finding>) {
    let finding = |problem: String, remedy: String| Finding::new(Area::VolumeBackups, problem, remedy);
    let all = match claims::all(snapshot, config) {
        Ok(all) => all,
        Err(error) => return (None, vec![finding(error.to_string(), "upgrade this master".to_owned())]),
    };
    let of_claim = |claim: &Claim| {
        let (problem, remedy) = problem(claim, now)?;
        Some(finding(format!("claim {}/{}: {problem}", claim.namespace(), claim.name()), remedy))
    };
    let mut found: Vec<Finding> = all.iter().filter_map(of_claim).collect();
    if found.len() > MAX_FINDINGS {
        let more = format!("{} more claims have problems with their backups", found.len() - MAX_FINDINGS);
        found.truncate(MAX_FINDINGS);
        found.push(finding(more, "see `barque volume backups --all-namespaces`".to_owned()));
    }
    let count = |is_counted: &dyn Fn(&Claim) -> bool| all.iter().filter(|it| it.holds_data() && is_counted(it)).count();
    let backed_up = count(&|it| it.is_scheduled() && it.newest().is_some());
    let live = count(&|it| it.is_scheduled() && it.newest().is_some_and(|backup| backup.consistency == "live"));
    let summary = match count(&|_| true) {
        0 => Some("no claim holds data".to_owned()),
        _ if !config.enabled => None,
        total if live == 0 => Some(format!("{backed_up} of {total} claims are backed up")),
        total => Some(format!("{backed_up} of {total} claims are backed up, {live} as a plain copy while in use")),
    };
    (summary, found)
}
