//! The Job controller: runs Pods until enough of them have succeeded, or too
//! many have failed.
//!
//! Rules and texts are those of upstream's `pkg/controller/job`. Every Pod of
//! a Job is counted exactly once: it carries a finalizer until its uid stands
//! in `status.uncountedTerminatedPods`, and its uid leaves that list, for a
//! counter, only once the finalizer is gone. A pass may end anywhere on that
//! way; the next one goes on from what is stored.

mod backoff;
mod finish;
mod intervals;
mod manage;
mod orphans;
pub(crate) mod policy;
mod tally;
mod track;
pub mod ttl;

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::batch::v1::{Job, JobCondition, JobSpec, JobStatus};
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use barque_runtime::{
    Batch, Controller, Event, EventNote, EventSource, EventType, ObjectName, Picture, Planned, Reconcile,
    ReconcileContext, Write, WriteKind,
};
pub use orphans::JobPodFinalizers;
use serde_json::json;

use crate::indexes::{Indexes, Typed, decode};
use crate::owners::{self, Claim};
use crate::pods::{Manager, PodView};
use crate::replacement_backoff::ReplacementBackoff;
use crate::timers::Timers;
use crate::{labels, patch};

pub const JOBS: &str = "jobs.batch";
const API_VERSION: &str = "batch/v1";
/// Keeps a Pod until its Job has counted it.
const FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// Annotation and label: which of the completions a Pod works on.
const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// `spec.managedBy` of Jobs that are this controller's.
const OURSELVES: &str = "kubernetes.io/job-controller";

static MANAGER: Manager = Manager { resource: JOBS, api_version: API_VERSION, kind: "Job" };

/// See the module's documentation.
pub struct JobController {
    timers: Timers,
    indexes: Arc<Indexes>,
    replacements: ReplacementBackoff,
}

impl JobController {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { timers: Timers::default(), indexes, replacements: ReplacementBackoff::default() }
    }
}

impl Controller for JobController {
    fn name(&self) -> &'static str {
        "job"
    }

    fn source(&self) -> EventSource {
        EventSource("job-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[JOBS, "pods"]
    }

    fn surveys(&self) -> &'static [&'static str] {
        &[JOBS]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        if &*event.record.key().resource == JOBS {
            return vec![event.record.key().object.clone()];
        }
        self.replacements.observe(event, MANAGER.kind);
        MANAGER.concerned(event, snapshot, &self.indexes)
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(JOBS, &key.namespace, &key.name) else { return Reconcile::done() };
        let Some(job) = decode::<Job>(Arc::clone(record)) else { return Reconcile::done() };
        let Some(spec) = &job.value.spec else { return Reconcile::done() };
        if is_managed_elsewhere(&job.value) || finished(&job.value).is_some() {
            return Reconcile::done();
        }
        let status = job.value.status.clone().unwrap_or_default();
        let pass = Pass {
            context,
            timers: &self.timers,
            replacements: &self.replacements,
            job: &job,
            spec,
            members: Vec::new(),
            status,
            notes: Vec::new(),
            requeue_after: None,
        };
        pass.run(&self.indexes)
    }
}

/// Whether somebody else looks after a Job.
pub fn is_managed_elsewhere(job: &Job) -> bool {
    let manager = job.spec.as_ref().and_then(|spec| spec.managed_by.as_deref());
    manager.is_some_and(|manager| manager != OURSELVES)
}

/// The condition by which a Job has ended, `Complete` or `Failed`.
pub fn finished(job: &Job) -> Option<&JobCondition> {
    let conditions = job.status.as_ref()?.conditions.as_deref()?;
    conditions.iter().find(|c| matches!(c.type_.as_str(), "Complete" | "Failed") && c.status == "True")
}

/// A Pod of the Job.
struct Member {
    pod: Typed<Pod>,
    /// Which completion it works on.
    index: Option<i32>,
    /// Whether it has not been counted yet.
    tracked: bool,
}

impl Member {
    fn new(pod: Typed<Pod>) -> Self {
        let index = pod.value.metadata.annotations.as_ref().and_then(|all| all.get(INDEX));
        let index = index.and_then(|text| text.parse().ok()).filter(|index| *index >= 0);
        Self { index, tracked: is_tracked(&pod.value), pod }
    }

    fn pod(&self) -> &Pod {
        &self.pod.value
    }

    fn uid(&self) -> &str {
        self.pod.record.uid()
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.pod().metadata.annotations.as_ref()?.get(key).map(String::as_str)
    }
}

fn is_tracked(pod: &impl PodView) -> bool {
    pod.meta().finalizers.iter().flatten().any(|finalizer| finalizer == FINALIZER)
}

/// Takes the finalizer off a Pod; fails if the Pod has changed meanwhile.
fn remove_finalizer(pod: &Typed<Pod>) -> Write {
    let rest: Vec<_> = pod.value.metadata.finalizers.iter().flatten().filter(|name| *name != FINALIZER).collect();
    let patch = json!({"metadata": {
        "uid": pod.record.uid(),
        "resourceVersion": pod.record.revision().to_string(),
        "finalizers": if rest.is_empty() { json!(null) } else { json!(rest) },
    }});
    patch::write_to("pods", &pod.record, WriteKind::Patch(patch))
}

/// One look at one Job.
struct Pass<'a> {
    context: &'a ReconcileContext,
    timers: &'a Timers,
    replacements: &'a ReplacementBackoff,
    job: &'a Typed<Job>,
    spec: &'a JobSpec,
    members: Vec<Member>,
    /// Status as it develops during the pass.
    status: JobStatus,
    notes: Vec<EventNote>,
    requeue_after: Option<Duration>,
}

impl Pass<'_> {
    fn run(mut self, indexes: &Indexes) -> Reconcile {
        let claims = self.claim(indexes);
        if !claims.is_empty() {
            // The next pass sees what became of them.
            return Reconcile { batches: vec![Batch::of(claims)], ..Reconcile::default() };
        }
        self.status.uncounted_terminated_pods.get_or_insert_default();
        if self.status.start_time.is_none() && !self.is_suspended() {
            self.status.start_time = Some(self.now());
        }
        let tally = self.tally();
        if let Some(finish) = self.finish(&tally) {
            return if tally.active.is_empty() {
                self.show(&tally);
                self.track(&tally, Some(finish), Vec::new())
            } else {
                self.end_active(&tally, &finish)
            };
        }
        let step =
            if self.job.value.metadata.deletion_timestamp.is_none() { self.manage(&tally) } else { manage::Step::None };
        self.show(&tally);
        if tally.active.is_empty() && !matches!(step, manage::Step::Create(_)) && self.is_done(&tally) {
            return self.track(&tally, Some(finish::Finish::completions_reached()), Vec::new());
        }
        if self.job.value.metadata.deletion_timestamp.is_none() {
            self.show_suspension();
        }
        match step {
            manage::Step::Delete(victims) => self.discard(&tally, &victims),
            manage::Step::Create(pods) => self.track(&tally, None, pods),
            manage::Step::Wait(pause) => {
                self.look_again_in(pause);
                self.track(&tally, None, Vec::new())
            }
            manage::Step::None => self.track(&tally, None, Vec::new()),
        }
    }

    fn now(&self) -> Time {
        Time(self.context.now)
    }

    fn is_suspended(&self) -> bool {
        self.spec.suspend == Some(true)
    }

    fn is_indexed(&self) -> bool {
        self.spec.completion_mode.as_deref() == Some("Indexed")
    }

    fn completions(&self) -> i32 {
        self.spec.completions.unwrap_or(0)
    }

    /// Whether an Indexed Job has such an index; others do not care.
    fn is_valid(&self, index: Option<i32>) -> bool {
        !self.is_indexed() || index.is_some_and(|index| index < self.completions())
    }

    fn look_again_in(&mut self, pause: Duration) {
        self.requeue_after = Some(self.requeue_after.map_or(pause, |before| before.min(pause)));
    }

    fn tell(&mut self, kind: EventType, reason: &'static str, message: impl Into<String>) {
        self.notes.push(self.note(kind, reason, message));
    }

    fn note(&self, kind: EventType, reason: &'static str, message: impl Into<String>) -> EventNote {
        patch::note(JOBS, &self.job.record, kind, reason, message)
    }

    /// Finds the Job's Pods; gives the writes that make them so.
    fn claim(&mut self, indexes: &Indexes) -> Vec<Write> {
        let metadata = &self.job.value.metadata;
        let uid = self.job.record.uid();
        let namespace = &self.job.record.key().object.namespace;
        let selector = self.spec.selector.clone().unwrap_or_default();
        let mut writes = Vec::new();
        for pod in indexes.pods_of(self.context, namespace, uid, &selector) {
            let theirs = &pod.value.metadata;
            let selected = !labels::is_empty(&selector) && labels::matches(&selector, theirs.labels.as_ref());
            match owners::claim(metadata, theirs, selected) {
                Claim::Ours => self.members.push(Member::new(pod)),
                Claim::Adopt => {
                    let owner = owners::controller_reference(API_VERSION, "Job", metadata);
                    let mut write = owners::adopt("pods", &pod.record, theirs, owner);
                    if let WriteKind::Patch(patch) = &mut write.kind
                        && !is_tracked(&pod.value)
                    {
                        let mut finalizers = theirs.finalizers.clone().unwrap_or_default();
                        finalizers.push(FINALIZER.to_owned());
                        patch["metadata"]["finalizers"] = json!(finalizers);
                    }
                    writes.push(write);
                }
                Claim::Release => {
                    let mut write = owners::release("pods", &pod.record, theirs, uid);
                    if let (WriteKind::Patch(patch), WriteKind::Patch(other)) =
                        (&mut write.kind, remove_finalizer(&pod).kind)
                        && is_tracked(&pod.value)
                    {
                        patch["metadata"]["finalizers"] = other["metadata"]["finalizers"].clone();
                    }
                    writes.push(write);
                }
                Claim::Foreign => {}
            }
        }
        writes
    }

    fn deletion(&self, pod: &Typed<Pod>) -> Planned {
        let message = format!("Deleted pod: {}", pod.record.key().object.name);
        let note = self.note(EventType::Normal, "SuccessfulDelete", message);
        Planned { write: patch::delete("pods", &pod.record), notes: vec![note] }
    }
}

#[cfg(test)]
mod tests;
