//! Deletes the oldest Jobs that have ended, beyond those to be kept.

use barque_api::k8s_openapi::api::batch::v1::Job;
use barque_model::clock;
use barque_runtime::Batch;

use super::Pass;
use crate::indexes::Typed;
use crate::job::finished;

impl Pass<'_> {
    pub fn clean_up(&mut self) {
        for (condition, limit) in
            [("Failed", self.spec.failed_jobs_history_limit), ("Complete", self.spec.successful_jobs_history_limit)]
        {
            let Some(limit) = limit else { continue };
            let mut ended: Vec<&Typed<Job>> = self
                .jobs
                .iter()
                .filter(|job| job.value.metadata.deletion_timestamp.is_none())
                .filter(|job| finished(&job.value).is_some_and(|end| end.type_ == condition))
                .collect();
            let start = |job: &Typed<Job>| Some(job.value.status.as_ref()?.start_time.as_ref()?.0);
            if ended.iter().filter_map(|job| start(job)).any(|time| clock::is_future(self.context.now, time)) {
                ended.sort_by_key(|job| job.record.revision());
            } else {
                ended
                    .sort_by_cached_key(|job| (start(job).is_none(), start(job), job.record.key().object.name.clone()));
            }
            let excess = ended.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
            if excess == 0 {
                continue;
            }
            let writes = ended[..excess].iter().map(|job| self.deletion(job)).collect();
            let on_failure = self.failed("FailedDelete", "Deleted job");
            // The next Job is made even if an old one cannot be deleted.
            self.reconcile.batches.push(Batch { writes, on_failure: Some(on_failure), best_effort: true });
        }
    }
}
