//! The timeline's route, and the leader's controller that records leader changes, operations, releases and failovers.

mod addresses;
mod batch;
mod changes;
mod fact;
mod moves;
mod recorder;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use barque_admin::routes::GetTimeline;
use barque_admin::timeline::Timeline;
use barque_api::StatusError;
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_master_core::readiness::Readiness;
use barque_pipeline::auth::User;
use barque_raft::RaftStore;
use barque_runtime::{Duty, DutyContext, Loop, drive};
use barque_store::Store;

use self::recorder::{CURSORS, Recorder};
use crate::leadership;

/// Longer than an election.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves `/barque/v1/cluster/timeline`, and is the duty `timeline`.
pub struct TimelineService {
    store: RaftStore,
    readiness: Arc<Readiness>,
}

fn bound(name: &str, text: &str, default: Timestamp) -> Result<Timestamp, StatusError> {
    if text.is_empty() {
        return Ok(default);
    }
    text.parse().map_err(|_| StatusError::bad_request(format!("{name}={text:?} is not an RFC 3339 time")))
}

impl TimelineService {
    /// Of a replica.
    pub fn new(store: RaftStore, readiness: Arc<Readiness>) -> Self {
        Self { store, readiness }
    }

    /// The handler.
    pub async fn report(&self, _: &User, request: GetTimeline) -> Result<Timeline, StatusError> {
        let period = bound("since", &request.since, Timestamp::MIN)?..=bound("until", &request.until, Timestamp::MAX)?;
        if period.is_empty() {
            return Err(StatusError::bad_request("the period ends before it begins"));
        }
        let is_current = self.store.read_barrier(QUORUM_TIMEOUT).await.is_ok();
        let snapshot = self.store.view().snapshot();
        let since = *period.start();
        let mut timeline = barque_monitor::timeline::read(&snapshot, period);
        barque_monitor::mark_open(&mut timeline, &snapshot, since);
        if !is_current {
            timeline.warnings.push("this master reaches no quorum, so the latest entries may be missing".to_owned());
        }
        if snapshot.count(CURSORS.resource()) == 0 {
            let warning = "no leader has run the controller `timeline` yet: it may be switched off";
            timeline.warnings.push(warning.to_owned());
        }
        Ok(timeline)
    }
}

#[async_trait]
impl Duty for TimelineService {
    fn name(&self) -> &'static str {
        Recorder::NAME
    }

    async fn run(&self, context: DutyContext) {
        let election = leadership::election(&self.store, &self.readiness, context.token.term());
        drive(Recorder::new(election.map(|note| note.message)), &context).await;
    }
}
