//! Records on a Compose task's Service which of its Jobs have completed, so that nothing waits for one of them after
//! it was deleted.
//!
//! A missing Job alone proves nothing: it may have failed, or kubectl may be about to create it.

use barque_api::Object;
use barque_runtime::{
    Controller, Event, EventSource, ObjectName, Picture, Reconcile, ReconcileContext, Record, WriteKind,
};
use serde_json::json;

use crate::patch;

/// The annotation of a Service that names its workload: `deployment/db`.
pub const WORKLOAD: &str = "barque.dev/workload";
/// The annotation with the record, oldest first: `job/migrate-1,job/migrate-2`.
const COMPLETED: &str = "barque.dev/completed-jobs";
/// A rollback makes the Service name an earlier Job, and a release keeps ten revisions.
const MAX_RECORDED: usize = 20;
const SERVICES: &str = "services";
const JOBS: &str = "jobs.batch";

/// See the module's documentation.
pub struct ComposeCompletions;

/// The Jobs of this Service that have completed, in the form of [`WORKLOAD`].
pub fn completed(service: &Object) -> Vec<&str> {
    service.annotation(COMPLETED).unwrap_or_default().split_terminator(',').collect()
}

/// The name of the Service that a Job may have, or of a Service that has a Job.
fn service_name(record: &Record) -> Option<String> {
    if &*record.key().resource == JOBS {
        let label = record.field(&["spec", "template", "metadata", "labels", "app.kubernetes.io/name"])?;
        return label.as_str().map(str::to_owned);
    }
    let workload = record.field(&["metadata", "annotations", WORKLOAD])?;
    workload.as_str()?.starts_with("job/").then(|| record.key().object.name.to_string())
}

/// The Service's next record, if the Job that it names has completed and is not in the present one.
fn next_record(picture: &Picture, service: &Object) -> Option<String> {
    let (workload, mut jobs) = (service.annotation(WORKLOAD)?, completed(service));
    let job = picture.find(JOBS, service.namespace(), workload.strip_prefix("job/")?)?;
    if jobs.contains(&workload) || !job.object().has_condition("Complete", "True") {
        return None;
    }
    jobs.push(workload);
    Some(jobs[jobs.len().saturating_sub(MAX_RECORDED)..].join(","))
}

impl Controller for ComposeCompletions {
    fn name(&self) -> &'static str {
        "compose-completions"
    }

    fn source(&self) -> EventSource {
        EventSource("compose-dependencies")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[SERVICES, JOBS]
    }

    fn keys(&self, event: &Event, _picture: &Picture) -> Vec<ObjectName> {
        let namespace = &*event.record.key().object.namespace;
        service_name(&event.record).map(|name| ObjectName::new(namespace, name)).into_iter().collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let mut reconcile = Reconcile::done();
        if let Some(service) = context.snapshot.find(SERVICES, &key.namespace, &key.name)
            && let Some(jobs) = next_record(&context.picture, service.object())
        {
            let change = json!({"metadata": {"uid": service.uid(), "annotations": {COMPLETED: jobs}}});
            reconcile.writes.push(patch::write_to(SERVICES, service, WriteKind::Patch(change)));
        }
        reconcile
    }
}
