//! Deletes Jobs some time after they have ended, if they say so.

use std::sync::Arc;
use std::time::Duration;

use barque_api::k8s_openapi::api::batch::v1::Job;
use barque_runtime::{
    Controller, DeleteOptions, Event, EventKind, EventSource, ObjectName, Picture, Propagation, Reconcile,
    ReconcileContext,
};

use super::{JOBS, finished};
use crate::indexes::decode;
use crate::patch;
use crate::timers::Timers;

/// See the module's documentation.
#[derive(Default)]
pub struct TtlAfterFinished(Timers);

impl Controller for TtlAfterFinished {
    fn name(&self) -> &'static str {
        "ttl-after-finished"
    }

    fn source(&self) -> EventSource {
        EventSource("ttl-after-finished-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[JOBS]
    }

    fn keys(&self, event: &Event, _: &Picture) -> Vec<ObjectName> {
        if event.kind == EventKind::Deleted {
            return Vec::new();
        }
        let Some(job) = decode::<Job>(Arc::clone(&event.record)) else { return Vec::new() };
        retention(&job.value).map(|_| event.record.key().object.clone()).into_iter().collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let Some(record) = context.snapshot.find(JOBS, &key.namespace, &key.name) else { return Reconcile::done() };
        let Some(job) = decode::<Job>(Arc::clone(record)) else { return Reconcile::done() };
        match retention(&job.value).map(|(end, length)| self.0.left(context, end, length)) {
            None => Reconcile::done(),
            Some(Duration::ZERO) => {
                let options = DeleteOptions { propagation: Some(Propagation::Foreground), ..DeleteOptions::default() };
                Reconcile::write(patch::delete_with(JOBS, record, options))
            }
            Some(left) => Reconcile { requeue_after: Some(left), ..Reconcile::default() },
        }
    }
}

/// When a Job ended, and for how long it is kept; `None` if it is not to be deleted.
fn retention(job: &Job) -> Option<(barque_api::k8s_openapi::jiff::Timestamp, Duration)> {
    if job.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let seconds = job.spec.as_ref()?.ttl_seconds_after_finished?;
    let end = finished(job)?.last_transition_time.as_ref()?.0;
    Some((end, Duration::from_secs(u64::try_from(seconds).unwrap_or(0))))
}
