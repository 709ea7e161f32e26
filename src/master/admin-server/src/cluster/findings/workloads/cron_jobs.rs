//! CronJobs that keep failing. By default only one failed Job is kept, so the runs are counted by the schedule.

use barque_admin::findings::{Area, Finding, Severity};
use barque_api::cron::{self, Schedule};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::validation::Fields as _;
use barque_api::world::format_time;
use barque_store::{ObjectName, Record, Snapshot};

use super::cause::START_GRACE;
use super::shortfall::{created_at, has_lasted, time};
use crate::cluster::findings::conditions::quote;

pub const CODE: &str = "CronJobFailing";

/// Each with its namespace.
pub fn check(snapshot: &Snapshot, now: Timestamp) -> Vec<(&str, Finding)> {
    let all = snapshot.list("cronjobs.batch", None);
    all.filter_map(|it| Some((&*it.key().object.namespace, finding(snapshot, it, now)?))).collect()
}

fn finding(snapshot: &Snapshot, record: &Record, now: Timestamp) -> Option<Finding> {
    let status = record.field(&["status"])?;
    let (scheduled, succeeded) = (time(&status, "lastScheduleTime")?, time(&status, "lastSuccessfulTime"));
    if succeeded >= Some(scheduled) {
        return None;
    }
    let spec = record.field(&["spec"])?;
    // The controller reports a schedule that it cannot read.
    let (schedule, zone) = (Schedule::parse(spec.text("schedule")).ok()?, cron::zone(spec.text("timeZone"))?);
    let second_run = schedule.next(schedule.next(succeeded.or_else(|| created_at(record))?, &zone)?, &zone)?;
    if now < second_run || spec.flag("suspend") {
        return None;
    }
    let name = &record.key().object;
    let result =
        succeeded.map_or_else(|| "never succeeded".to_owned(), |at| format!("last succeeded at {}", format_time(at)));
    let remedy =
        format!("see `kubectl -n {} describe cronjob {}`, and the logs of its Jobs", name.namespace, name.name);
    let describe = |detail: &str| {
        let finding =
            Finding::new(Area::Workloads, format!("CronJob {name} keeps failing, and {result}: {detail}"), &remedy);
        finding.coded(CODE, Severity::Warning).about(format!("CronJob {name}"))
    };
    if let Some(detail) = newest_failure(snapshot, record, second_run, now) {
        return Some(describe(&detail));
    }
    if !status.list("active").is_empty() {
        // Only a success ends the finding, or each run would resolve it and page again.
        let running = describe("another run is under way");
        return barque_monitor::is_open(snapshot, &running).then_some(running);
    }
    // Such a Job may be deleted before its success is noted.
    let vanishes = spec.at("jobTemplate").at("spec").int("ttlSecondsAfterFinished") == Some(0);
    (scheduled >= second_run && !vanishes).then(|| describe("its last Job has been deleted"))
}

/// Of a Job that was created at `second_run` or later and failed, or of one that does not get to run.
fn newest_failure(snapshot: &Snapshot, owner: &Record, second_run: Timestamp, now: Timestamp) -> Option<String> {
    let (namespace, prefix) = (&*owner.key().object.namespace, format!("{}-", owner.key().object.name));
    let (start, mut newest) = (ObjectName::new(namespace, prefix.as_str()), None);
    let jobs = snapshot.list_after("jobs.batch", Some(namespace), Some(&start));
    for job in jobs.take_while(|it| it.key().object.name.starts_with(&prefix)) {
        let metadata = job.field(&["metadata"]).unwrap_or_default();
        if metadata.list("ownerReferences").iter().all(|it| it.text("uid") != owner.uid()) {
            continue;
        }
        let (name, created) = (metadata.text("name"), created_at(job));
        let status = job.field(&["status"]).unwrap_or_default();
        let conditions: Vec<_> = status.list("conditions").iter().filter(|it| it.text("status") == "True").collect();
        if let Some(failed) = conditions.iter().find(|it| it.text("type") == "Failed")
            && created >= Some(second_run)
        {
            newest = Some(format!("Job {name} failed ({})", quote(failed.text("reason"))));
        } else if conditions.is_empty()
            && status.int("ready").unwrap_or(0) == 0
            && has_lasted(now, created, START_GRACE)
        {
            newest = Some(format!("Job {name} has no ready Pod"));
        }
    }
    newest
}
