//! The CronJob controller: makes Jobs when they are due.
//!
//! Rules and texts are those of upstream's `pkg/controller/cronjob`. The name
//! of a Job follows from the time for which it is made, so that none is made
//! twice, whoever leads; and the last time for which one was made is read from
//! the Jobs themselves, so that a leader that dies between making a Job and
//! saying so has lost nothing.

mod clean;
mod due;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use barque_api::cron::{self, Schedule};
use barque_api::k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use barque_api::k8s_openapi::api::core::v1::ObjectReference;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::k8s_openapi::jiff::tz::TimeZone;
use barque_api::{Object, Reason};
use barque_model::clock;
use barque_runtime::{
    Batch, Controller, DeleteOptions, Event, EventNote, EventSource, EventType, ObjectName, OnFailure, Picture,
    Planned, Propagation, Reconcile, ReconcileContext, Record,
};
use serde_json::json;

use crate::indexes::{Indexes, Typed, decode};
use crate::job::{JOBS, finished};
use crate::owners::{self, controller_of};
use crate::{namespace, patch};

const CRON_JOBS: &str = "cronjobs.batch";
/// Annotation of a Job: the time for which it was made.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// See the module's documentation.
pub struct CronJobController {
    indexes: Arc<Indexes>,
}

impl CronJobController {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes }
    }
}

impl Controller for CronJobController {
    fn name(&self) -> &'static str {
        "cronjob"
    }

    fn source(&self) -> EventSource {
        EventSource("cronjob-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[CRON_JOBS, JOBS]
    }

    fn keys(&self, event: &Event, _: &Picture) -> Vec<ObjectName> {
        if &*event.record.key().resource == CRON_JOBS {
            return vec![event.record.key().object.clone()];
        }
        let versions = [Some(&event.record), event.previous.as_ref()];
        let mut keys: Vec<_> = versions.into_iter().flatten().filter_map(owner_of).collect();
        keys.dedup();
        keys
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(CRON_JOBS, &key.namespace, &key.name) else {
            return Reconcile::done();
        };
        let Some(cron_job) = decode::<CronJob>(Arc::clone(record)) else { return Reconcile::done() };
        let spec = &cron_job.value.spec;
        let status = cron_job.value.status.clone().unwrap_or_default();
        let jobs = self.indexes.jobs_managed_by(context, record.uid());
        let pass = Pass { context, cron_job: &cron_job, spec, jobs, status, reconcile: Reconcile::default() };
        pass.run()
    }
}

fn owner_of(record: &Arc<Record>) -> Option<ObjectName> {
    let job = decode::<Job>(Arc::clone(record))?;
    let owner = controller_of(&job.value.metadata).filter(|owner| owner.kind == "CronJob")?;
    Some(ObjectName::new(Arc::clone(&record.key().object.namespace), owner.name.as_str()))
}

/// One look at one CronJob.
struct Pass<'a> {
    context: &'a ReconcileContext,
    cron_job: &'a Typed<CronJob>,
    spec: &'a CronJobSpec,
    jobs: Vec<Typed<Job>>,
    status: CronJobStatus,
    reconcile: Reconcile,
}

impl Pass<'_> {
    fn run(mut self) -> Reconcile {
        self.follow_jobs();
        // Ended Jobs may take up the room that the next one needs.
        self.clean_up();
        if self.cron_job.value.metadata.deletion_timestamp.is_none() {
            self.schedule();
        }
        self.status.active = self.status.active.filter(|active| !active.is_empty());
        let status = patch::status(CRON_JOBS, &self.cron_job.record, &self.status);
        patch::show(&mut self.reconcile, status);
        self.reconcile
    }

    fn note(&self, kind: EventType, reason: &'static str, message: impl Into<String>) -> EventNote {
        patch::note(CRON_JOBS, &self.cron_job.record, kind, reason, message)
    }

    fn tell(&mut self, kind: EventType, reason: &'static str, message: impl Into<String>) {
        let note = self.note(kind, reason, message);
        self.reconcile.events.push(note);
    }

    /// Brings the status up to date with the Jobs.
    fn follow_jobs(&mut self) {
        let mut active = self.status.active.take().unwrap_or_default();
        for at in 0..self.jobs.len() {
            let job = self.jobs[at].clone();
            let uid = job.record.uid();
            let name = &*job.record.key().object.name;
            let scheduled = self.scheduled(&job.value);
            advance(&mut self.status.last_schedule_time, scheduled, self.context.now);
            let listed = active.iter().position(|job| job.uid.as_deref() == Some(uid));
            match (listed, finished(&job.value)) {
                (None, None) => {
                    if scheduled.is_none() {
                        let text = format!("Saw a job that the controller did not create or forgot: {name}");
                        self.tell_once(&job, EventType::Warning, "UnexpectedJob", text);
                    } else {
                        active.push(reference(&job));
                    }
                }
                (Some(at), Some(condition)) => {
                    active.remove(at);
                    let text = format!("Saw completed job: {name}, condition: {}", condition.type_);
                    self.tell(EventType::Normal, "SawCompletedJob", text);
                    self.note_success(&job.value);
                }
                (None, Some(_)) => self.note_success(&job.value),
                (Some(_), None) => {}
            }
        }
        let existing: HashSet<&str> = self.jobs.iter().map(|job| job.record.uid()).collect();
        let (kept, gone): (Vec<_>, Vec<_>) =
            active.into_iter().partition(|job| job.uid.as_deref().is_some_and(|uid| existing.contains(uid)));
        for job in gone {
            let text = format!("Active job went missing: {}", job.name.unwrap_or_default());
            self.tell(EventType::Normal, "MissingJob", text);
        }
        self.status.active = Some(kept);
    }

    /// Tells something only while the Job is new to the controller: in the
    /// pass that its creation causes.
    fn tell_once(&mut self, job: &Typed<Job>, kind: EventType, reason: &'static str, text: String) {
        if job.value.status.as_ref().is_none_or(|status| status.start_time.is_none()) {
            self.tell(kind, reason, text);
        }
    }

    fn note_success(&mut self, job: &Job) {
        if finished(job).is_none_or(|condition| condition.type_ != "Complete") {
            return;
        }
        let completed = job.status.as_ref().and_then(|status| status.completion_time.clone());
        advance(&mut self.status.last_successful_time, completed.map(|time| time.0), self.context.now);
    }

    /// The time for which this controller made a Job: its annotation says so,
    /// and its name agrees.
    fn scheduled(&self, job: &Job) -> Option<Timestamp> {
        let time: Timestamp = job.metadata.annotations.as_ref()?.get(SCHEDULED)?.parse().ok()?;
        (job.metadata.name.as_deref() == Some(&self.job_name(time))).then_some(time)
    }

    fn job_name(&self, scheduled: Timestamp) -> String {
        format!("{}-{}", self.cron_job.record.key().object.name, scheduled.as_second().div_euclid(60))
    }

    /// Makes the Job that is due, if one is.
    fn schedule(&mut self) {
        let zone_name = self.spec.time_zone.as_deref();
        let Some(zone) = cron::zone(zone_name.unwrap_or_default()) else {
            let name = zone_name.unwrap_or_default();
            let text = format!("invalid timeZone: {name:?}: unknown time zone {name}");
            return self.tell(EventType::Warning, "UnknownTimeZone", text);
        };
        if self.spec.suspend == Some(true) {
            return;
        }
        let text = &self.spec.schedule;
        if text.contains("TZ") {
            let text = format!(
                "CRON_TZ or TZ used in schedule {text:?} is not officially supported, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details"
            );
            self.tell(EventType::Warning, "UnsupportedSchedule", text);
        }
        let schedule = match Schedule::parse(text) {
            Ok(schedule) => schedule,
            Err(why) => {
                let text = format!("unparseable schedule: {text:?} : {why}");
                return self.tell(EventType::Warning, "UnparseableSchedule", text);
            }
        };
        let due = match due::due(self.times(true), &schedule, &zone) {
            Ok(due) => due,
            Err(why) => {
                let text = format!("invalid schedule: {text} : {why}");
                return self.tell(EventType::Warning, "InvalidSchedule", text);
            }
        };
        self.reconcile.requeue_after = due::until_next(self.times(false), &schedule, &zone);
        let Some(time) = due.latest else { return };
        if due.missed == due::Missed::Many {
            let text = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.tell(EventType::Warning, "TooManyMissedTimes", text);
        }
        self.start(time, &zone);
    }

    /// What decides about when a Job is due.
    fn times(&self, with_deadline: bool) -> due::Times {
        let metadata = &self.cron_job.value.metadata;
        let now = self.context.now;
        let edited = metadata.annotations.as_ref().and_then(|all| all.get(cron::SCHEDULE_CHANGED)?.parse().ok());
        let edited: Option<Timestamp> = edited.filter(|time| !clock::is_future(now, *time));
        // After a time from the future, only what has just become due is started.
        let floor = |time: &Time| {
            let time = if clock::is_future(now, time.0) { now - clock::SKEW } else { time.0 };
            time.max(edited.unwrap_or(time))
        };
        due::Times {
            created: metadata.creation_timestamp.as_ref().map_or(now, floor),
            last: self.status.last_schedule_time.as_ref().map(floor),
            deadline_seconds: self.spec.starting_deadline_seconds.filter(|_| with_deadline),
            now: self.context.now,
        }
    }

    fn start(&mut self, time: Timestamp, zone: &TimeZone) {
        if let Some(seconds) = self.spec.starting_deadline_seconds
            && time.as_second().saturating_add(seconds) < self.context.now.as_second()
        {
            let shown = time.strftime("%a, %d %b %Y %H:%M:%S +0000");
            let text = format!("Missed scheduled time to start a job: {shown}");
            return self.tell(EventType::Warning, "MissSchedule", text);
        }
        let name = self.job_name(time);
        let namespace = Arc::clone(&self.cron_job.record.key().object.namespace);
        let active = self.status.active.clone().unwrap_or_default();
        let done = self.status.last_schedule_time.as_ref().is_some_and(|last| last.0 == time);
        let taken = self.context.snapshot.find(JOBS, &namespace, &name).is_some();
        if done || taken || namespace::is_terminating(&self.context.snapshot, &namespace) {
            return;
        }
        match self.spec.concurrency_policy.as_deref() {
            Some("Forbid") if !active.is_empty() => {
                let text = "Not starting job because prior execution is running and concurrency policy is Forbid";
                return self.tell(EventType::Normal, "JobAlreadyActive", text);
            }
            Some("Replace") => {
                let replaced: Vec<_> = active.iter().filter_map(|job| self.job_of(job.uid.as_deref()?)).collect();
                let writes: Vec<_> = replaced.iter().map(|job| self.deletion(job)).collect();
                if !writes.is_empty() {
                    let on_failure = self.failed("FailedDelete", "Deleted job");
                    let batch = Batch { writes, on_failure: Some(on_failure), best_effort: false };
                    self.reconcile.batches.push(batch);
                }
                self.status.active = None;
            }
            _ => {}
        }
        let Some(job) = self.new_job(&name, time, zone) else { return };
        let note = self.note(EventType::Normal, "SuccessfulCreate", format!("Created job {name}"));
        let writes = vec![Planned { write: patch::create(JOBS, job), notes: vec![note] }];
        let on_failure = self.failed("FailedCreate", "Error creating job");
        self.reconcile.batches.push(Batch { writes, on_failure: Some(on_failure), best_effort: false });
    }

    fn job_of(&self, uid: &str) -> Option<Typed<Job>> {
        self.jobs.iter().find(|job| job.record.uid() == uid).cloned()
    }

    fn new_job(&self, name: &str, time: Timestamp, zone: &TimeZone) -> Option<Object> {
        let template = self.cron_job.record.object().get(&["spec", "jobTemplate"])?;
        let owner = owners::controller_reference("batch/v1", "CronJob", &self.cron_job.value.metadata);
        let mut metadata = json!({
            "name": name,
            "namespace": &*self.cron_job.record.key().object.namespace,
            "ownerReferences": [owner],
            "annotations": {},
        });
        for field in ["labels", "annotations"] {
            if let Some(value) = template.get("metadata").and_then(|metadata| metadata.get(field)) {
                metadata[field] = value.clone();
            }
        }
        metadata["annotations"][SCHEDULED] = json!(local(time, zone));
        let spec = template.get("spec")?;
        Object::from_value(json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec})).ok()
    }

    fn deletion(&self, job: &Typed<Job>) -> Planned {
        let options = DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
        let text = format!("Deleted job {}", job.record.key().object.name);
        let note = self.note(EventType::Normal, "SuccessfulDelete", text);
        Planned { write: patch::delete_with(JOBS, &job.record, options), notes: vec![note] }
    }

    /// What to report when a Job cannot be created or deleted.
    fn failed(&self, reason: &'static str, what: &'static str) -> OnFailure {
        // Where somebody was faster, the next pass sees who.
        patch::tell_failure(self.note(EventType::Warning, reason, what), Some(Reason::AlreadyExists))
    }
}

/// Keeps the later time, of those that are not in the future.
fn advance(last: &mut Option<Time>, seen: Option<Timestamp>, now: Timestamp) {
    if let Some(time) = seen.filter(|time| !clock::is_future(now, *time))
        && last.as_ref().is_none_or(|last| last.0 < time || clock::is_future(now, last.0))
    {
        *last = Some(Time(time));
    }
}

/// A time as people in a zone write it: `2026-01-01T10:00:00+01:00`.
fn local(time: Timestamp, zone: &TimeZone) -> String {
    let zoned = time.to_zoned(zone.clone());
    let utc = zoned.offset().seconds() == 0;
    zoned.strftime(if utc { "%Y-%m-%dT%H:%M:%SZ" } else { "%Y-%m-%dT%H:%M:%S%:z" }).to_string()
}

fn reference(job: &Typed<Job>) -> ObjectReference {
    let name = &job.record.key().object;
    ObjectReference {
        api_version: Some("batch/v1".to_owned()),
        kind: Some("Job".to_owned()),
        name: Some(name.name.to_string()),
        namespace: Some(name.namespace.to_string()),
        uid: Some(job.record.uid().to_owned()),
        resource_version: Some(job.record.revision().to_string()),
        field_path: None,
    }
}

/// Time left of which the next look may come too early.
const SLACK: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests;
