//! The masters' part in the backups of volumes: the leader's schedule, restores, the routes and the findings.
//! Nodes do the work with restic. It also tracks the copies of node-local volumes. RFDs 0020, 0022 and 0032 in docs/rfd have the design.

mod catalog;
mod claims;
mod controller;
mod copies;
mod deletion;
mod findings;
mod inventory;
mod jobs;
mod lineage;
mod loads;
mod migrate;
mod placement;
mod plan;
mod policy;
mod record;
mod recovery_advice;
#[cfg(test)]
mod release_tests;
#[cfg(test)]
#[path = "../../../../tests/tools/fixtures/released.rs"]
mod released;
mod relocation;
mod reports;
mod repositories;
mod restores;
mod routes;
mod schedule;
mod state;
#[cfg(test)]
mod tests;
mod uncovered;
mod verification;
mod view;

use std::sync::Arc;

use barque_apiserver::Router;
use barque_config::BackupConfig;
use barque_master_core::nodes::NodeStreams;
use barque_pipeline::pipeline::Pipeline;
use barque_raft::RaftStore;
use barque_runtime::Duty;
use parking_lot::Mutex;

pub use crate::copies::findings::copy_findings;
pub use crate::copies::moves::MoveCopies;
pub use crate::findings::findings;
pub use crate::plan::{PlanRequest, RestorePlan};
pub use crate::recovery_advice::RecoveryAdvice;

/// What a master needs for them.
pub struct VolumeBackups {
    config: BackupConfig,
    store: RaftStore,
    pipeline: Arc<Pipeline>,
    nodes: Arc<NodeStreams>,
    /// The id of the recovery key that the bucket's newest backup had at the last look.
    off_site_key: Mutex<Option<String>>,
}

impl VolumeBackups {
    /// Reaches agents through `nodes`.
    pub fn new(config: BackupConfig, store: RaftStore, pipeline: Arc<Pipeline>, nodes: Arc<NodeStreams>) -> Arc<Self> {
        Arc::new(Self { config, store, pipeline, nodes, off_site_key: Mutex::default() })
    }

    /// The leader's controller.
    pub fn duty(self: &Arc<Self>) -> Arc<dyn Duty> {
        Arc::clone(self) as Arc<dyn Duty>
    }

    /// Adds the routes.
    pub fn register(self: &Arc<Self>, router: &mut Router) {
        router.route(self, Self::list);
        router.route(self, Self::take);
        router.route_raw(self, Self::dump);
        router.route(self, Self::restore);
        router.route(self, Self::cancel_restore);
        router.route(self, Self::delete);
        router.route(self, Self::delete_some);
        router.route(self, Self::accept);
        router.route(self, Self::verify);
        router.route(self, Self::use_copy);
        router.route(self, Self::list_copies);
        router.route(self, Self::delete_copy);
    }
}

/// The repositories that should have a backup, each with the UID of its claim.
pub fn repositories(
    snapshot: &barque_store::Snapshot,
    config: &BackupConfig,
) -> Result<Vec<(String, String)>, barque_store::tables::DecodeError> {
    let all = claims::all(snapshot, &config.volumes)?;
    let expected = all.iter().filter(|claim| claim.is_scheduled() || claim.newest().is_some());
    Ok(expected.filter_map(|claim| Some((claim.repository.clone(), claim.uid()?.to_owned()))).collect())
}
