//! `/barque/v1/volumes`: the usage of node-local volumes, and the steps of a move that need their agents.
//!
//! Nothing here writes to the store. The command records a move with its user's rights
//! ([`barque_api::volume_move`]), and a master carries out only the step that is recorded.
//! A volume's data passes through the master, and never reaches the client.

mod agents;
mod import;
mod list;
mod locate;
mod steps;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use barque_admin::operations::Kind;
use barque_admin::routes::{CheckVolume, CleanUpVolume, CopyVolume, ListVolumes};
use barque_admin::volumes::{Progress, VolumeList};
use barque_api::volume_copies::{Current, new_id};
use barque_api::volume_move::{Move, Phase};
use barque_api::{Object, Reason, StatusError, node_volumes};
use barque_apiserver::{OwnAnswer, Router};
use barque_master_core::connections::Pool;
use barque_master_core::nodes::NodeStreams;
use barque_pipeline::auth::User;
use barque_pipeline::pipeline::{Consistency, Pipeline};
use barque_proto::v1::{Presence, VolumeLocation};
use barque_runtime::fencing::is_ready;
use barque_store::Snapshot;
use barque_volume_backups::MoveCopies;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use serde_json::json;

pub(crate) use self::locate::absent;
use crate::operations::Operations;

const PROGRESS_PERIOD: Duration = Duration::from_secs(1);

/// See the module.
pub struct VolumePaths {
    pipeline: Arc<Pipeline>,
    nodes: Arc<NodeStreams>,
    operations: Operations,
    connections: Pool,
}

impl VolumePaths {
    /// Reaches agents through `nodes`.
    pub fn new(pipeline: Arc<Pipeline>, nodes: Arc<NodeStreams>, operations: Operations) -> Self {
        Self { pipeline, nodes, operations, connections: Pool::default() }
    }

    /// Adds the routes.
    pub fn register(self, router: &mut Router) {
        let paths = &Arc::new(self);
        router.route(paths, Self::list);
        router.route(paths, Self::check);
        router.route_raw(paths, Self::copy);
        router.route_raw(paths, Self::clean_up);
        router.route(paths, Self::check_import);
        router.route(paths, Self::write_import);
    }

    async fn list(&self, _: &User, _: ListVolumes) -> Result<VolumeList, StatusError> {
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let volumes = list::by_node(&snapshot);
        drop(snapshot);
        Ok(list::report(&self.nodes, volumes).await)
    }

    async fn check(&self, _: &User, CheckVolume { name, body }: CheckVolume) -> Result<Move, StatusError> {
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let (volume, target) = (find_volume(&snapshot, &name)?, snapshot.find("nodes", "", &body.to));
        let target = target.ok_or_else(|| StatusError::bad_request(format!("there is no node {:?}", body.to)))?;
        if volume.annotation(barque_api::volume_restore::RESTORE).is_some() {
            return Err(StatusError::bad_request("the volume has an unfinished restore; see `barque volume backups`"));
        }
        if Current::of(&volume).is_some_and(|current| current.from.is_some()) {
            return Err(StatusError::bad_request("the volume is switching to another of its copies"));
        }
        let planned = steps::plan(&volume, target.object(), self.pipeline.world().new_uid())?;
        if self.has_arrived(&snapshot, &volume, &planned, None).await? {
            return Ok(planned);
        }
        self.operations.admit(&snapshot, Kind::VolumeMove)?;
        steps::check(&self.nodes, &volume, planned).await
    }

    async fn has_arrived(
        &self,
        snapshot: &Snapshot,
        volume: &Object,
        moving: &Move,
        begun_with: Option<&str>,
    ) -> Result<bool, StatusError> {
        let source = snapshot.find("nodes", "", &moving.from);
        let is_source_up = source.is_some_and(|node| is_ready(node));
        if let Some(verdict) = MoveCopies::new(&self.nodes, volume, moving).has_arrived(is_source_up).await? {
            return Ok(verdict);
        }
        let target = locate::on_node(&self.nodes, &moving.to, volume).await.presence();
        if !matches!(target, Presence::Copy | Presence::Used) {
            return Ok(false);
        }
        let source = match source {
            Some(_) => locate::on_node(&self.nodes, &moving.from, volume).await,
            None => VolumeLocation { presence: Presence::Absent.into(), identity: String::new() },
        };
        Ok(locate::was_moved(&source, target, begun_with))
    }

    async fn copy(&self, _: &User, request: CopyVolume) -> Result<OwnAnswer, StatusError> {
        self.step(&request.name, request.body, true).await
    }

    async fn clean_up(&self, _: &User, request: CleanUpVolume) -> Result<OwnAnswer, StatusError> {
        self.step(&request.name, request.body, false).await
    }

    async fn step(&self, name: &str, wanted: Move, is_copy: bool) -> Result<OwnAnswer, StatusError> {
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let volume = find_volume(&snapshot, name)?;
        if Move::of(&volume).as_ref() != Some(&wanted) || is_copy != (wanted.phase == Phase::Copying) {
            return Err(StatusError::new(Reason::Conflict, "the volume's move has been changed by another command"));
        }
        let (nodes, copied) = (Arc::clone(&self.nodes), Arc::new(AtomicU64::new(0)));
        let work = match wanted.phase {
            Phase::Copying if self.has_arrived(&snapshot, &volume, &wanted, Some(&wanted.from_identity)).await? => {
                std::future::ready(Ok(())).boxed()
            }
            Phase::Copying => {
                let id = new_id(&self.pipeline.world().new_uid());
                steps::copy(nodes, volume, wanted, id, Arc::clone(&copied)).boxed()
            }
            // Its directory went with the machine.
            Phase::Switched if snapshot.find("nodes", "", &wanted.from).is_none() => std::future::ready(Ok(())).boxed(),
            Phase::Switched => steps::remove_source(nodes, volume, wanted).boxed(),
            Phase::Cancelled => steps::discard_copy(nodes, volume, wanted).boxed(),
        };
        Ok(with_progress(work, copied))
    }
}

fn find_volume(snapshot: &Snapshot, name: &str) -> Result<Object, StatusError> {
    let volume = snapshot.find("persistentvolumes", "", name).map(|it| Object::clone(it.object()));
    let volume = volume.filter(|volume| node_volumes::node(volume).is_some());
    volume.ok_or_else(|| StatusError::bad_request(format!("{name:?} is not a node-local volume")))
}

type Work = BoxFuture<'static, Result<(), StatusError>>;

/// The next line of a response, and the work if it is still running.
async fn next_line(work: Option<Work>, copied: Arc<AtomicU64>) -> Option<(io::Result<Bytes>, Option<Work>)> {
    let mut work = work?;
    let result = tokio::time::timeout(PROGRESS_PERIOD, &mut work).await.ok();
    let running = result.is_none().then_some(work);
    let progress = match result {
        None => Progress::Running { bytes: copied.load(Ordering::Relaxed) },
        Some(Ok(())) => Progress::Done,
        Some(Err(error)) if error.reason == Reason::Conflict => Progress::Busy { message: error.message },
        Some(Err(error)) => Progress::Failed { message: error.message },
    };
    Some((Ok(Bytes::from(format!("{}\n", json!(progress)))), running))
}

/// Does the work inside the response, which has no timeout. It ends when the client leaves.
fn with_progress(work: Work, copied: Arc<AtomicU64>) -> OwnAnswer {
    let lines = futures::stream::unfold(Some(work), move |work| next_line(work, Arc::clone(&copied)));
    OwnAnswer::Stream("application/x-ndjson", lines.boxed())
}
