//! Removes what a stopped agent has left running, for a machine that leaves its cluster.

use std::path::Path;

use barque_api::world::World;
use barque_config::AgentError;
use bollard::query_parameters::StopContainerOptionsBuilder;
use futures::StreamExt as _;

use crate::engine::{self, Engine, failed, labels};
use crate::{csi, volumes};

const MAX_GRACE_SECONDS: i32 = 30;
const PARALLEL_STOPS: usize = 128;

/// The version of the engine at a socket; fails if it does not respond.
pub async fn engine_version(socket: &str) -> Result<String, AgentError> {
    Ok(engine::connect(socket).await?.version().await.map_err(failed(socket))?.version.unwrap_or_default())
}

/// Removes a cluster's containers. They get their stop signal first, because their volumes may be kept.
pub async fn remove_containers(socket: &str, cluster_id: &str) -> Result<(), AgentError> {
    let engine =
        Engine { docker: engine::connect(socket).await?, data_dir: "/nonexistent".into(), world: World::system() };
    let mut found = engine.find(&[(labels::CLUSTER, cluster_id)]).await.map_err(failed(socket))?;
    found.retain(|it| it.running && it.labels.get(labels::CONTAINER).is_some_and(|name| name != labels::SANDBOX));
    let stops = found.iter().map(|container| {
        let grace: Option<i32> = container.labels.get(labels::GRACE).and_then(|text| text.parse().ok());
        let seconds = grace.unwrap_or(MAX_GRACE_SECONDS).clamp(0, MAX_GRACE_SECONDS);
        engine.docker.stop_container(&container.id, Some(StopContainerOptionsBuilder::new().t(seconds).build()))
    });
    // A container that does not stop is killed by its removal.
    futures::stream::iter(stops).buffer_unordered(PARALLEL_STOPS).count().await;
    super::remove_cluster(socket, cluster_id).await
}

/// Removes the script that the agent has installed for containerd, unless a container still needs it.
pub async fn remove_shim(socket: &str, data_dir: &Path) -> Result<(), AgentError> {
    // As the agent knew it. Without the directory there is no record of a script.
    let Ok(data_dir) = data_dir.canonicalize() else { return Ok(()) };
    let engine = Engine { docker: engine::connect(socket).await?, data_dir, world: World::system() };
    super::namespaces::uninstall(&engine).await.map_err(failed(socket))
}

/// Detaches the Pods' volumes, so that CSI volumes can be attached elsewhere.
pub fn unmount(data_dir: &Path) -> Result<(), AgentError> {
    volumes::unmount_all(data_dir).map_err(AgentError::file("unmount volumes in", data_dir))?;
    barque_node_plugins::csi::release_built_in(&data_dir.join(csi::STATE_DIR))
        .map_err(|error| AgentError::Csi(Box::new(error)))?;
    let mounts = barque_node_plugins::csi::recorded_mounts(&data_dir.join(csi::STATE_DIR))
        .map_err(|error| AgentError::Csi(Box::new(error)))?;
    mounts.iter().try_for_each(|path| barque_mounts::unmount(path).map_err(AgentError::file("unmount", path)))
}
