use barque_api::Object;
use serde_json::Value;

use super::*;
use crate::testing::Cluster;

const SECONDS: fn(u64) -> Duration = Duration::from_secs;
const MINUTE: u64 = 60;

/// Only the CronJob controller runs; tests end the Jobs.
fn cluster() -> Cluster {
    Cluster::with(|indexes| vec![Arc::new(CronJobController::new(Arc::clone(indexes))) as _])
}

/// A CronJob that is due every ten minutes.
fn create(cluster: &mut Cluster, more: Value) {
    let template = json!({
        "metadata": {"labels": {"a": "b"}, "annotations": {"c": "d"}},
        "spec": {"completions": 1, "template": {"spec": {"containers": [{"name": "c", "image": "x"}]}}},
    });
    let mut spec = json!({
        "schedule": "*/10 * * * *", "concurrencyPolicy": "Allow", "suspend": false, "jobTemplate": template,
        "successfulJobsHistoryLimit": 3, "failedJobsHistoryLimit": 1,
    });
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    cluster.create(CRON_JOBS, json!({"metadata": {"name": "tick", "namespace": "default"}, "spec": spec}));
    cluster.settle();
    // From here on a little later than the full minute.
    pass_time(cluster, 1);
}

fn pass_time(cluster: &mut Cluster, seconds: u64) {
    cluster.advance(SECONDS(seconds));
    cluster.settle();
}

fn jobs(cluster: &Cluster) -> Vec<String> {
    cluster.objects(JOBS).iter().map(|job| job.name().to_owned()).collect()
}

/// The name of the Job for a minute of the tests' first hour.
fn job_at(minute: i64) -> String {
    let start = crate::testing::timestamp("2026-01-01T00:00:00Z").as_second() / 60;
    format!("tick-{}", start + minute)
}

fn end(cluster: &mut Cluster, job: &str, kind: &str) {
    let now = cluster.now_text();
    let condition = json!({"type": kind, "status": "True", "lastTransitionTime": now});
    let mut status = json!({"startTime": now, "conditions": [condition]});
    if kind == "Complete" {
        status["completionTime"] = json!(now);
    }
    cluster.patch_status(JOBS, "default", job, status);
    cluster.settle();
}

fn cron_job(cluster: &Cluster) -> Object {
    cluster.object(CRON_JOBS, "default", "tick").unwrap()
}

fn active(cluster: &Cluster) -> Vec<String> {
    let cron_job = cron_job(cluster);
    let active = cron_job.get(&["status", "active"]).and_then(Value::as_array).cloned().unwrap_or_default();
    active.iter().map(|job| job["name"].as_str().unwrap().to_owned()).collect()
}

fn time(cluster: &Cluster, field: &str) -> String {
    cron_job(cluster).text(&["status", field]).to_owned()
}

#[test]
fn jobs_are_made_when_they_are_due() {
    let mut cluster = cluster();
    create(&mut cluster, json!({}));
    pass_time(&mut cluster, 9 * MINUTE);
    assert!(jobs(&cluster).is_empty() && time(&cluster, "lastScheduleTime").is_empty());
    pass_time(&mut cluster, MINUTE + 1);
    assert_eq!(jobs(&cluster), [job_at(10)]);
    let job = cluster.object(JOBS, "default", &job_at(10)).unwrap();
    assert_eq!((job.label("a"), job.annotation("c")), (Some("b"), Some("d")));
    assert_eq!(job.annotation(SCHEDULED), Some("2026-01-01T00:10:00Z"));
    let owner = job.controller().unwrap();
    assert_eq!((owner.kind.as_str(), owner.name.as_str(), owner.block_owner_deletion), ("CronJob", "tick", Some(true)));
    assert_eq!(
        (active(&cluster), time(&cluster, "lastScheduleTime")),
        (jobs(&cluster), "2026-01-01T00:10:00Z".to_owned())
    );
    assert_eq!(cluster.told(), [format!("SuccessfulCreate: Created job {}", job_at(10))]);

    end(&mut cluster, &job_at(10), "Complete");
    assert_eq!((active(&cluster).len(), time(&cluster, "lastSuccessfulTime")), (0, cluster.now_text()));
    assert_eq!(cluster.told()[1], format!("SawCompletedJob: Saw completed job: {}, condition: Complete", job_at(10)));
    let writes = cluster.writes();
    pass_time(&mut cluster, MINUTE);
    assert_eq!(cluster.writes(), writes);
    pass_time(&mut cluster, 9 * MINUTE);
    assert_eq!(jobs(&cluster), [job_at(10), job_at(20)]);
}

#[test]
fn a_job_is_made_once_whoever_leads() {
    for (policy, minutes) in [("Allow", vec![10, 20, 30]), ("Forbid", vec![10]), ("Replace", vec![30])] {
        let expected: Vec<_> = minutes.into_iter().map(job_at).collect();
        for lifetime in 1..6 {
            let mut cluster = cluster();
            cluster.die_every(lifetime);
            create(&mut cluster, json!({"concurrencyPolicy": policy}));
            for _ in 0..6 {
                pass_time(&mut cluster, 5 * MINUTE);
                cluster.new_leader();
                cluster.settle();
            }
            assert_eq!(jobs(&cluster), expected, "{policy} {lifetime}");
            assert_eq!(active(&cluster), expected, "{policy} {lifetime}");
        }
    }
}

#[test]
fn runs_that_were_missed_are_made_up_for_once() {
    let mut cluster = cluster();
    create(&mut cluster, json!({}));
    pass_time(&mut cluster, 45 * MINUTE);
    assert_eq!(jobs(&cluster), [job_at(40)]);
    create_again(&mut cluster, json!({"schedule": "* * * * *"}));
    pass_time(&mut cluster, 200 * MINUTE);
    assert_eq!(jobs(&cluster).len(), 1);
    let text = "TooManyMissedTimes: too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
    assert!(cluster.told().iter().any(|told| told == text), "{:?}", cluster.told());
}

fn create_again(cluster: &mut Cluster, more: Value) {
    *cluster = self::cluster();
    create(cluster, more);
}

#[test]
fn a_deadline_bounds_how_late_a_job_may_start() {
    let mut cluster = cluster();
    create(&mut cluster, json!({"startingDeadlineSeconds": 30}));
    pass_time(&mut cluster, 10 * MINUTE + 31);
    assert!(jobs(&cluster).is_empty());
    pass_time(&mut cluster, 9 * MINUTE + 57);
    assert_eq!(jobs(&cluster), [job_at(20)], "29 seconds are in time");
}

#[test]
fn what_happens_when_a_job_still_runs() {
    for (policy, expected) in
        [("Allow", vec![job_at(10), job_at(20)]), ("Forbid", vec![job_at(10)]), ("Replace", vec![job_at(20)])]
    {
        let mut cluster = cluster();
        create(&mut cluster, json!({"concurrencyPolicy": policy}));
        pass_time(&mut cluster, 10 * MINUTE);
        pass_time(&mut cluster, 10 * MINUTE);
        assert_eq!((jobs(&cluster), active(&cluster)), (expected.clone(), expected), "{policy}");
        let told = cluster.told();
        let told = |text: &str| told.iter().any(|other| other == text);
        let text = "Not starting job because prior execution is running and concurrency policy is Forbid";
        assert_eq!(told(&format!("JobAlreadyActive: {text}")), policy == "Forbid");
        assert_eq!(told(&format!("SuccessfulDelete: Deleted job {}", job_at(10))), policy == "Replace");
        if policy == "Forbid" {
            pass_time(&mut cluster, 4 * MINUTE);
            end(&mut cluster, &job_at(10), "Failed");
            assert_eq!(jobs(&cluster), [job_at(10), job_at(20)], "it starts as soon as it may");
        }
    }
}

#[test]
fn only_so_many_ended_jobs_are_kept() {
    let mut cluster = cluster();
    create(&mut cluster, json!({"successfulJobsHistoryLimit": 2, "failedJobsHistoryLimit": 1}));
    for (minute, kind) in [(10, "Complete"), (20, "Failed"), (30, "Complete"), (40, "Failed"), (50, "Complete")] {
        pass_time(&mut cluster, 10 * MINUTE);
        end(&mut cluster, &job_at(minute), kind);
    }
    assert_eq!(jobs(&cluster), [30, 40, 50].map(job_at));
    assert!(cluster.told().contains(&format!("SuccessfulDelete: Deleted job {}", job_at(20))));
    cluster.patch(
        CRON_JOBS,
        "default",
        "tick",
        json!({"spec": {"successfulJobsHistoryLimit": 0, "failedJobsHistoryLimit": 0}}),
    );
    cluster.settle();
    assert!(jobs(&cluster).is_empty());
}

#[test]
fn ended_jobs_make_room_for_the_next_one() {
    let mut cluster = cluster();
    cluster.limit(JOBS, 1);
    create(&mut cluster, json!({"successfulJobsHistoryLimit": 0}));
    pass_time(&mut cluster, 10 * MINUTE);
    pass_time(&mut cluster, 10 * MINUTE);
    assert_eq!((jobs(&cluster), active(&cluster)), (vec![job_at(10)], vec![job_at(10)]), "the second is refused");
    end(&mut cluster, &job_at(10), "Complete");
    assert_eq!((jobs(&cluster), active(&cluster)), (vec![job_at(20)], vec![job_at(20)]));
}

#[test]
fn suspended_ones_make_no_jobs() {
    let mut cluster = cluster();
    create(&mut cluster, json!({"suspend": true}));
    pass_time(&mut cluster, 25 * MINUTE);
    assert!(jobs(&cluster).is_empty());
    cluster.patch(CRON_JOBS, "default", "tick", json!({"spec": {"suspend": false}}));
    cluster.settle();
    assert_eq!(jobs(&cluster), [job_at(20)]);
}

#[test]
fn schedules_have_a_time_zone() {
    let mut cluster = cluster();
    create(&mut cluster, json!({"schedule": "30 5 * * *", "timeZone": "Asia/Kolkata"}));
    pass_time(&mut cluster, 1);
    // 05:30 there is midnight UTC.
    assert!(jobs(&cluster).is_empty());
    pass_time(&mut cluster, 24 * 60 * MINUTE);
    assert_eq!(jobs(&cluster), [job_at(24 * 60)]);
    let job = &cluster.objects(JOBS)[0];
    assert_eq!(job.annotation(SCHEDULED), Some("2026-01-02T05:30:00+05:30"));
    assert_eq!(active(&cluster).len(), 1);
}

#[test]
fn what_cannot_be_scheduled_is_reported() {
    for (spec, text) in [
        (
            json!({"timeZone": "Mars/Olympus"}),
            "UnknownTimeZone: invalid timeZone: \"Mars/Olympus\": unknown time zone Mars/Olympus",
        ),
        (
            json!({"schedule": "* *"}),
            "UnparseableSchedule: unparseable schedule: \"* *\" : expected exactly 5 fields, found 2: [* *]",
        ),
        (
            json!({"schedule": "0 0 31 2 *"}),
            "InvalidSchedule: invalid schedule: 0 0 31 2 * : time difference between two schedules is less than 1 second",
        ),
    ] {
        let mut cluster = cluster();
        create(&mut cluster, spec);
        pass_time(&mut cluster, 60 * MINUTE);
        assert_eq!(cluster.told(), [text]);
    }
    let mut cluster = cluster();
    create(&mut cluster, json!({"schedule": "TZ=UTC */10 * * * *"}));
    pass_time(&mut cluster, 10 * MINUTE);
    assert_eq!(jobs(&cluster), [job_at(10)]);
    assert!(cluster.told()[0].starts_with("UnsupportedSchedule: CRON_TZ or TZ used in schedule \"TZ=UTC"));
}

#[test]
fn jobs_of_others_and_jobs_that_vanish_are_noticed() {
    let mut cluster = cluster();
    create(&mut cluster, json!({}));
    pass_time(&mut cluster, 10 * MINUTE);
    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": "tick", "controller": true,
        "uid": cron_job(&cluster).uid()});
    let metadata = json!({"name": "manual", "namespace": "default", "ownerReferences": [owner]});
    cluster.create(JOBS, json!({"metadata": metadata, "spec": {"template": {}}}));
    cluster.settle();
    let text = "UnexpectedJob: Saw a job that the controller did not create or forgot: manual";
    assert_eq!(cluster.told()[1], text);
    assert_eq!(active(&cluster), [job_at(10)]);
    cluster.delete(JOBS, "default", &job_at(10), DeleteOptions::default());
    cluster.settle();
    assert!(cluster.told().contains(&format!("MissingJob: Active job went missing: {}", job_at(10))));
    assert!(active(&cluster).is_empty());
    assert_eq!(time(&cluster, "lastScheduleTime"), "2026-01-01T00:10:00Z", "it is not made again");
    assert_eq!(jobs(&cluster), ["manual"]);
}

#[test]
fn a_refused_job_is_reported() {
    let mut cluster = cluster();
    create(&mut cluster, json!({}));
    cluster.advance(SECONDS(10 * MINUTE));
    let mut reconcile =
        CronJobController::new(Arc::default()).reconcile(&cluster.context(), &ObjectName::new("default", "tick"));
    let on_failure = reconcile.batches.remove(0).on_failure.unwrap();
    let error = barque_api::StatusError::forbidden("batch", "jobs", "tick-1", "exceeded quota");
    let aftermath = on_failure(&error);
    let text = "Error creating job: jobs.batch \"tick-1\" is forbidden: exceeded quota";
    assert_eq!((aftermath.events[0].reason, aftermath.events[0].message.as_str()), ("FailedCreate", text));
}

#[test]
fn a_wrong_clock_stops_no_schedule_and_keeps_no_place_in_the_history() {
    for days in [365, -365] {
        let mut cluster = cluster();
        create(&mut cluster, json!({"successfulJobsHistoryLimit": 1}));
        for offset in [days, 0] {
            cluster.set_clock_off_by(offset);
            pass_time(&mut cluster, 10 * MINUTE);
            assert!(!active(&cluster).is_empty());
            for job in active(&cluster) {
                end(&mut cluster, &job, "Complete");
            }
        }
        assert_eq!(jobs(&cluster), [job_at(20)], "{days}");
        assert_eq!(time(&cluster, "lastScheduleTime"), "2026-01-01T00:20:00Z");
        assert_eq!(time(&cluster, "lastSuccessfulTime"), cluster.now_text());
    }
}

#[test]
fn an_edit_starts_no_job_for_an_earlier_time() {
    let mut cluster = cluster();
    create(&mut cluster, json!({"schedule": "50 * * * *"}));
    pass_time(&mut cluster, 20 * MINUTE);
    let noted = json!({"annotations": {cron::SCHEDULE_CHANGED: cluster.now_text()}});
    cluster.patch(CRON_JOBS, "default", "tick", json!({"metadata": noted, "spec": {"schedule": "10,30 * * * *"}}));
    cluster.settle();
    pass_time(&mut cluster, 10 * MINUTE);
    assert_eq!(jobs(&cluster), [job_at(30)]);
}
