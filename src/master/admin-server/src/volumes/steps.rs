//! The steps of a move that involve both agents.
//!
//! Neither directory is deleted unless the other node confirms its own just before. So the last
//! copy survives a node that dies during a move, and a store that is restored to the middle of one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use barque_api::node_volumes::{self, DIRECTORY};
use barque_api::volume_move::{Move, Phase};
use barque_api::{Object, StatusError};
use barque_master_core::nodes::NodeStreams;
use barque_proto::v1::archive_part::Kind;
use barque_proto::v1::{ArchivePart, LocalVolume, MoveSource, MoveTarget, Presence, SourceCheck};
use barque_volume_backups::MoveCopies;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::agents::{connect, local_volume, refused};
use super::locate::on_node;

/// Chunks between the source and the target.
const QUEUED_CHUNKS: usize = 8;

/// Where a node keeps volumes, if it can take one and run its Pods.
pub fn directory_of(node: &Object) -> Result<&str, StatusError> {
    let refuse = |why: &str| StatusError::bad_request(format!("node {} {why}", node.name()));
    let directory = node.annotation(DIRECTORY).filter(|path| !path.is_empty());
    let directory = directory.ok_or_else(|| refuse("does not offer volumes"))?;
    if !node.has_condition("Ready", "True") {
        return Err(refuse("is not Ready"));
    }
    if node.get(&["spec", "unschedulable"]).and_then(Value::as_bool) == Some(true) {
        return Err(refuse("is cordoned, so the volume's Pods could not start there"));
    }
    Ok(directory)
}

/// The move of a volume to `target`, still without its source's identity.
pub fn plan(volume: &Object, target: &Object, id: String) -> Result<Move, StatusError> {
    let (from, to) = (node_volumes::node(volume).unwrap_or_default(), target.name());
    if from == to {
        return Err(StatusError::bad_request(format!("node {to} already has the volume")));
    }
    let directory = directory_of(target)?;
    Ok(Move {
        id,
        attempt: 0,
        phase: Phase::Copying,
        from: from.to_owned(),
        from_path: volume.text(&["spec", "local", "path"]).to_owned(),
        from_identity: String::new(),
        to: to.to_owned(),
        to_path: format!("{}/{}", directory.trim_end_matches('/'), volume.name()),
        to_hostname: target.label("kubernetes.io/hostname").unwrap_or(to).to_owned(),
    })
}

/// Succeeds if the node has the volume's directory.
async fn confirm(nodes: &NodeStreams, node: &str, volume: LocalVolume) -> Result<SourceCheck, StatusError> {
    let mut agent = connect(nodes, node).await?;
    let response = agent.check_source(volume).await.map_err(|status| refused(node, &status))?;
    Ok(response.into_inner())
}

/// Asks both agents whether a planned move can work, and completes it.
pub async fn check(nodes: &NodeStreams, volume: &Object, planned: Move) -> Result<Move, StatusError> {
    let source = confirm(nodes, &planned.from, local_volume(volume, &planned.from_path)).await?;
    MoveCopies::new(nodes, volume, &planned).check_source().await?;
    let mut agent = connect(nodes, &planned.to).await?;
    let target = agent.check_target(local_volume(volume, &planned.to_path)).await;
    let available = target.map_err(|status| refused(&planned.to, &status))?.into_inner().available_bytes;
    if let Some(used) = source.used_bytes.filter(|used| *used > available) {
        let text =
            format!("the volume uses {} MiB, and node {} has {} MiB free", used >> 20, planned.to, available >> 20);
        return Err(StatusError::bad_request(text));
    }
    Ok(Move { from_identity: source.identity, ..planned })
}

fn source_of(volume: &Object, moving: &Move) -> MoveSource {
    MoveSource { volume: Some(local_volume(volume, &moving.from_path)), identity: moving.from_identity.clone() }
}

fn target_of(volume: &Object, moving: &Move) -> MoveTarget {
    let volume = Some(local_volume(volume, &moving.to_path));
    MoveTarget { volume, move_id: moving.id.clone(), attempt: moving.attempt }
}

/// Relays the source's archive to the target, and counts its bytes in `copied`. The copy gets the id `copy_id`.
pub async fn copy(
    nodes: Arc<NodeStreams>,
    volume: Object,
    moving: Move,
    copy_id: String,
    copied: Arc<AtomicU64>,
) -> Result<(), StatusError> {
    let (from, to) = (moving.from.as_str(), moving.to.as_str());
    let copies = MoveCopies::new(&nodes, &volume, &moving);
    copies.check_source().await?;
    let mut source = connect(&nodes, from).await?;
    let mut target = connect(&nodes, to).await?;
    // The source accepts first, because the target then removes an earlier attempt's copy.
    let exported = source.export(source_of(&volume, &moving)).await;
    let mut parts = exported.map_err(|status| refused(from, &status))?.into_inner();
    let (output, input) = mpsc::channel::<ArchivePart>(QUEUED_CHUNKS);
    let first = ArchivePart { kind: Some(Kind::Target(target_of(&volume, &moving))) };
    let relay = async move {
        let mut next = Some(first);
        while let Some(part) = next {
            if let Some(Kind::Data(data)) = &part.kind {
                copied.fetch_add(data.len() as u64, Ordering::Relaxed);
            }
            if output.send(part).await.is_err() {
                // The target has ended, and says why.
                break;
            }
            next = parts.message().await.map_err(|status| refused(from, &status))?;
        }
        Ok::<(), StatusError>(())
    };
    let import = async move {
        let imported = target.import(ReceiverStream::new(input)).await;
        imported.map(drop).map_err(|status| refused(to, &status))
    };
    tokio::try_join!(relay, import)?;
    copies.identify_target(copy_id).await
}

/// Deletes the source's directory after the switch.
pub async fn remove_source(nodes: Arc<NodeStreams>, volume: Object, moving: Move) -> Result<(), StatusError> {
    // A restore has taken the cluster back to a move that others have followed. Nothing of it is left to delete.
    let source = on_node(&nodes, &moving.from, &volume).await;
    let is_superseded =
        source.presence() == Presence::Moved || !["", &moving.from_identity].contains(&&*source.identity);
    if is_superseded || on_node(&nodes, &moving.to, &volume).await.presence() == Presence::Moved {
        return Ok(());
    }
    // The leader sets the source aside instead.
    if MoveCopies::new(&nodes, &volume, &moving).is_overtaken().await? {
        return Ok(());
    }
    confirm(&nodes, &moving.to, local_volume(&volume, &moving.to_path)).await?;
    let mut agent = connect(&nodes, &moving.from).await?;
    let removed = agent.remove_source(source_of(&volume, &moving)).await;
    removed.map(drop).map_err(|status| refused(&moving.from, &status))
}

/// Deletes what a cancelled move has copied.
pub async fn discard_copy(nodes: Arc<NodeStreams>, volume: Object, moving: Move) -> Result<(), StatusError> {
    let source = confirm(&nodes, &moving.from, local_volume(&volume, &moving.from_path)).await?;
    if source.identity != moving.from_identity {
        let text = format!("node {}: the volume's directory was replaced during the move", moving.from);
        return Err(StatusError::bad_request(text));
    }
    let mut agent = connect(&nodes, &moving.to).await?;
    let discarded = agent.discard_copy(target_of(&volume, &moving)).await;
    discarded.map(drop).map_err(|status| refused(&moving.to, &status))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_target_must_be_able_to_run_the_pods() {
        let volume = json!({"metadata": {"name": "v", "annotations": {(node_volumes::NODE): "a"}}});
        let volume = Object::from_value(volume).unwrap();
        let planned = |path: &[&str], value: Value| {
            let metadata = json!({"name": "b", "annotations": {DIRECTORY: "/data/volumes/"}});
            let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            let mut node = Object::from_value(json!({"metadata": metadata, "status": status})).unwrap();
            node.set(path, value);
            plan(&volume, &node, "1".to_owned()).map_or_else(|error| error.message, |moving| moving.to_path)
        };
        assert_eq!(planned(&["spec", "unschedulable"], json!(false)), "/data/volumes/v");
        assert!(planned(&["spec", "unschedulable"], json!(true)).starts_with("node b is cordoned"));
        assert_eq!(planned(&["status"], json!({})), "node b is not Ready");
        assert_eq!(planned(&["metadata", "name"], json!("a")), "node a already has the volume");
        assert_eq!(planned(&["metadata", "annotations"], json!({})), "node b does not offer volumes");
    }
}
