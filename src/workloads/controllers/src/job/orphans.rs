//! Takes the finalizer off Pods that no Job will count any more: their Job is
//! gone, has ended, or has let go of them.

use std::sync::Arc;

use barque_api::k8s_openapi::api::batch::v1::Job;
use barque_api::k8s_openapi::api::core::v1::Pod;
use barque_runtime::{
    Batch, Controller, Event, EventKind, EventSource, ObjectName, Outline, Picture, Reconcile, ReconcileContext,
    Record, Snapshot,
};

use super::{API_VERSION, JOBS, finished, is_managed_elsewhere, is_tracked, remove_finalizer};
use crate::indexes::{Indexes, Typed, decode};
use crate::owners::controller_of;

/// Prefix of the keys of Jobs whose Pods are to be looked at, by uid.
const PODS_OF: &str = ":pods-of/";

/// See the module's documentation.
pub struct JobPodFinalizers {
    indexes: Arc<Indexes>,
}

impl JobPodFinalizers {
    /// A controller that shares look-ups with others.
    pub fn new(indexes: Arc<Indexes>) -> Self {
        Self { indexes }
    }
}

impl Controller for JobPodFinalizers {
    fn name(&self) -> &'static str {
        "job-pod-finalizers"
    }

    fn source(&self) -> EventSource {
        EventSource("job-controller")
    }

    fn watches(&self) -> &'static [&'static str] {
        &[JOBS, "pods"]
    }

    fn keys(&self, event: &Event, snapshot: &Picture) -> Vec<ObjectName> {
        let key = event.record.key();
        if &*key.resource == JOBS {
            let Some(job) = decode::<Job>(Arc::clone(&event.record)) else { return Vec::new() };
            let over = event.kind == EventKind::Deleted || finished(&job.value).is_some();
            return if over {
                let name = format!("{PODS_OF}{}", event.record.uid());
                vec![ObjectName::new(Arc::clone(&key.object.namespace), name)]
            } else {
                Vec::new()
            };
        }
        if event.kind == EventKind::Deleted {
            return Vec::new();
        }
        orphan(&event.record, snapshot).map(|_| key.object.clone()).into_iter().collect()
    }

    fn reconcile(&self, context: &ReconcileContext, key: &ObjectName) -> Reconcile {
        let candidates: Vec<Arc<Record>> = match key.name.strip_prefix(PODS_OF) {
            Some(uid) => self.indexes.pods_managed_by(context, uid).into_iter().map(|pod| pod.record).collect(),
            None => context.snapshot.find("pods", &key.namespace, &key.name).cloned().into_iter().collect(),
        };
        let orphans: Vec<_> = candidates.iter().filter_map(|record| orphan(record, &context.snapshot)).collect();
        if orphans.is_empty() {
            return Reconcile::done();
        }
        Reconcile { batches: vec![Batch::of(orphans.iter().map(remove_finalizer))], ..Reconcile::default() }
    }
}

/// The Pod of a record, if it waits for a Job that will not count it.
fn orphan(record: &Arc<Record>, snapshot: &Snapshot) -> Option<Typed<Pod>> {
    let pod = Outline::of(record).filter(is_tracked)?;
    let Some(owner) = controller_of(&pod.metadata) else { return decode(Arc::clone(record)) };
    if owner.kind != "Job" || owner.api_version != API_VERSION {
        return None;
    }
    let job = snapshot.find(JOBS, &record.key().object.namespace, &owner.name);
    let job = job.filter(|job| job.uid() == owner.uid).and_then(|job| decode::<Job>(Arc::clone(job)));
    let waits = job.is_some_and(|job| is_managed_elsewhere(&job.value) || finished(&job.value).is_none());
    if waits { None } else { decode(Arc::clone(record)) }
}
