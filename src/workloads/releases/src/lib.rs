//! The leader's controller that watches rollouts and undoes those that fail: `revisions.rs` for
//! [releases], and `workloads.rs` for annotated workloads.
//!
//! Everything that decides is in the store, except how long a rollout has been healthy: a new
//! leader starts that again.

mod actions;
mod baseline;
mod jobs;
mod judge;
mod output;
mod revisions;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use actions::NAME;
use async_trait::async_trait;
use barque_apiserver::NodeProxy;
use barque_pipeline::pipeline::releases::{Phase, RELEASES, UNWATCHED};
use barque_pipeline::pipeline::{Pipeline, releases};
use barque_runtime::{Duty, DutyContext, Loop, LoopError, Pass, drive};
use barque_store::{Op, Snapshot, Term};
pub use jobs::replaced_jobs_duty;
use revisions::Revisions;
use workloads::Workloads;

const DELETIONS_PER_TRANSACTION: usize = 100;

/// For the cluster's status: armed releases that the leader of this term would not roll back.
pub fn problem(snapshot: &Snapshot, term: u64) -> Option<String> {
    if releases::is_watched(snapshot, Term(term)) {
        return None;
    }
    let heads = releases::read_heads(snapshot);
    let armed = heads.iter().flatten().filter(|head| head.phase == Phase::Progressing && head.policy.rollback).count();
    (armed > 0).then(|| format!("{armed} progressing releases would not be rolled back, because {UNWATCHED}"))
}

/// The controller.
pub struct Releases {
    pipeline: Arc<Pipeline>,
    nodes: Option<Arc<dyn NodeProxy>>,
}

impl Releases {
    /// With `nodes`, a failed revision keeps the end of the failed container's log.
    pub fn new(pipeline: Arc<Pipeline>, nodes: Option<Arc<dyn NodeProxy>>) -> Self {
        Self { pipeline, nodes }
    }
}

#[async_trait]
impl Duty for Releases {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, context: DutyContext) {
        let revisions = Revisions::new(Arc::clone(&self.pipeline), self.nodes.clone(), context.clone());
        let workloads = Workloads::new(Arc::clone(&self.pipeline), context.clone());
        tokio::join!(drive(revisions, &context), drive(workloads, &context), drive(Trim, &context));
    }
}

/// Deletes the revisions that are no longer kept.
struct Trim;

impl Loop for Trim {
    const NAME: &'static str = "release-history";
    const WATCHES: &'static [&'static str] = &[RELEASES, "namespaces"];
    /// Short, because an expired revision keeps its images.
    const REST: Duration = Duration::from_secs(1);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let expired = releases::expired(&pass.context.store.view().snapshot());
        for keys in expired.chunks(DELETIONS_PER_TRANSACTION) {
            pass.context.commit(Vec::new(), keys.iter().cloned().map(Op::Delete).collect()).await?;
        }
        Ok(())
    }
}
