//! `/barque/v1/volumes`: the usage of node-local volumes, and the steps of a move that need their agents.
//!
//! Nothing here writes to the store. The command records a move with its user's rights
//! ([`barque_api::volume_move`]), and a master carries out only the step that is recorded.
//! A volume's data passes through the master, and never reaches the client.

mod agents;
mod list;
mod steps;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use barque_admin::volumes::{CheckMove, Progress};
use barque_api::volume_move::{Move, Phase};
use barque_api::{Object, Reason, StatusError, node_volumes};
use barque_apiserver::{Consistency, OwnAnswer, OwnPaths, OwnRequest, Pipeline};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use reqwest::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::nodes::NodeStreams;

const PROGRESS_PERIOD: Duration = Duration::from_secs(1);

/// See the module.
pub struct VolumePaths {
    pipeline: Arc<Pipeline>,
    nodes: Arc<NodeStreams>,
}

impl VolumePaths {
    pub fn new(pipeline: Arc<Pipeline>, nodes: Arc<NodeStreams>) -> Self {
        Self { pipeline, nodes }
    }

    async fn route(&self, request: OwnRequest) -> Result<OwnAnswer, StatusError> {
        let path: Vec<&str> = request.path.iter().map(String::as_str).collect();
        match path.as_slice() {
            ["v1", "volumes"] if request.method == Method::GET => {
                let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
                let volumes = list::by_node(&snapshot);
                drop(snapshot);
                let report = list::report(&self.nodes, volumes).await;
                Ok(OwnAnswer::Json(StatusCode::OK, json!(report)))
            }
            ["v1", "volumes", name, step @ ("check" | "copy" | "cleanup")] if request.method == Method::POST => {
                self.step(name, step, &request).await
            }
            ["v1", "volumes"] | ["v1", "volumes", _, "check" | "copy" | "cleanup"] => Ok(OwnAnswer::WrongMethod),
            _ => Ok(OwnAnswer::NotFound),
        }
    }

    async fn step(&self, name: &str, step: &str, request: &OwnRequest) -> Result<OwnAnswer, StatusError> {
        let snapshot = self.pipeline.snapshot(Consistency::Linearizable).await?;
        let find = |resource: &str, name: &str| snapshot.find(resource, "", name).map(|it| Object::clone(it.object()));
        let volume = find("persistentvolumes", name).filter(|volume| node_volumes::node(volume).is_some());
        let volume = volume.ok_or_else(|| StatusError::bad_request(format!("{name:?} is not a node-local volume")))?;
        if step == "check" {
            let CheckMove { to } = body(request)?;
            let target = find("nodes", &to);
            let target = target.ok_or_else(|| StatusError::bad_request(format!("there is no node {to:?}")))?;
            let planned = steps::plan(&volume, &target, self.pipeline.world().new_uid())?;
            let checked = steps::check(&self.nodes, &volume, planned).await?;
            return Ok(OwnAnswer::Json(StatusCode::OK, json!(checked)));
        }
        let wanted: Move = body(request)?;
        if Move::of(&volume).as_ref() != Some(&wanted) || (step == "copy") != (wanted.phase == Phase::Copying) {
            return Err(StatusError::new(Reason::Conflict, "the volume's move has been changed by another command"));
        }
        let (nodes, copied) = (Arc::clone(&self.nodes), Arc::new(AtomicU64::new(0)));
        let work = match wanted.phase {
            Phase::Copying => steps::copy(nodes, volume, wanted, Arc::clone(&copied)).boxed(),
            // Its directory went with the machine.
            Phase::Switched if find("nodes", &wanted.from).is_none() => std::future::ready(Ok(())).boxed(),
            Phase::Switched => steps::remove_source(nodes, volume, wanted).boxed(),
            Phase::Cancelled => steps::discard_copy(nodes, volume, wanted).boxed(),
        };
        Ok(with_progress(work, copied))
    }
}

impl OwnPaths for VolumePaths {
    fn serves(&self, path: &[String]) -> bool {
        matches!(path, [version, volumes, ..] if version == "v1" && volumes == "volumes")
    }

    fn answer(&self, request: OwnRequest) -> BoxFuture<'_, Result<OwnAnswer, StatusError>> {
        self.route(request).boxed()
    }
}

fn body<T: DeserializeOwned>(request: &OwnRequest) -> Result<T, StatusError> {
    barque_api::json::from_untrusted(&request.body)
        .map_err(|error| StatusError::bad_request(format!("the body is not valid: {error}")))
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
