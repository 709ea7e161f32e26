//! Deletes the Jobs of Compose tasks once their revisions have expired. Each would keep a Pod and an image for ever.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_pipeline::pipeline::releases::{RELEASES, replaced_jobs};
use barque_runtime::{
    DeleteOptions, Duty, DutyContext, EventSource, Loop, LoopError, Pass, Propagation, Write, WriteKind, drive,
};
use tracing::{debug, info};

use crate::actions::NAME;

/// The controller that deletes replaced Jobs. It is switched off with `releases`.
pub fn replaced_jobs_duty() -> Arc<dyn Duty> {
    Arc::new(ReplacedJobs)
}

struct ReplacedJobs;

#[async_trait]
impl Duty for ReplacedJobs {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, context: DutyContext) {
        drive(Self, &context).await;
    }
}

impl Loop for ReplacedJobs {
    const NAME: &'static str = "replaced-jobs";
    const WATCHES: &'static [&'static str] = &[RELEASES];
    const REST: Duration = Duration::from_secs(1);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let context = pass.context;
        let planned = context.store.view().snapshot();
        for job in replaced_jobs(&planned) {
            if context.store.view().snapshot().changed(RELEASES) != planned.changed(RELEASES) {
                // An apply may have brought an old Job back. The change starts the next pass.
                break;
            }
            let object = &job.key().object;
            // By default a Job's Pods would stay.
            let options = DeleteOptions {
                uid: Some(job.uid().to_owned()),
                propagation: Some(Propagation::Background),
                ..DeleteOptions::default()
            };
            let write = Write {
                resource: "jobs.batch",
                namespace: object.namespace.to_string(),
                name: object.name.to_string(),
                kind: WriteKind::Delete(options),
            };
            match context.client.write(context.token.term(), EventSource(NAME), write).await {
                Ok(_) => info!(job = %object, "deleted a replaced Job whose revisions have expired"),
                // The next deploy tries again.
                Err(error) => debug!(job = %object, %error, "cannot delete a replaced Job"),
            }
        }
        Ok(())
    }
}
