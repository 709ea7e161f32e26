//! What masters hear from each other and from agents.

use std::io;
use std::path::PathBuf;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_proto::v1::snapshot_chunk::Body;
use barque_proto::v1::{AgentMessage, SnapshotChunk, agent_message};
use barque_raft::peers::service;
use barque_raft::state::snapshot::Receiver;
use barque_sessions::{node, status};
use prost::Message;
use serde_json::{Map, Value};

/// Contents of requests among masters.
pub fn peer_message(bytes: &[u8]) {
    let _ = service::is_request(bytes);
}

/// Snapshots, message by message: nothing is written beside their directory.
pub fn snapshot(bytes: &[u8]) {
    let root = tempfile::tempdir().expect("a directory");
    let _ = receive(root.path().join("received"), bytes);
    let beside = std::fs::read_dir(root.path()).expect("a directory").flatten();
    assert!(beside.map(|entry| entry.file_name()).all(|name| name == "received"));
}

fn receive(path: PathBuf, mut bytes: &[u8]) -> io::Result<()> {
    let mut receiver = Receiver::new(path)?;
    while let Ok(chunk) = SnapshotChunk::decode_length_delimited(&mut bytes) {
        match chunk.body {
            Some(Body::Piece(piece)) => receiver.piece(&piece)?,
            Some(Body::End(end)) => return receiver.finish(&end).map(drop),
            Some(Body::Header(_)) | None => {}
        }
    }
    Ok(())
}

fn map(json: &[u8]) -> Map<String, Value> {
    serde_json::from_slice(json).unwrap_or_default()
}

/// What agents say of their nodes and Pods, the first time and again.
pub fn agent_message(bytes: &[u8]) {
    let now = Timestamp::UNIX_EPOCH;
    match AgentMessage::decode(bytes).ok().and_then(|message| message.body) {
        Some(agent_message::Body::Hello(hello)) => {
            let Ok(agent) = node::parse(&hello.node, &hello.node_name) else { return };
            let stored = node::create(&agent, now);
            let _ = node::metadata_patch(&stored, &agent);
            let _ = node::status(&node::status_of(&stored), &node::status_of(&agent), now);
        }
        Some(agent_message::Body::Heartbeat(heartbeat)) => {
            let said = map(&heartbeat.node_status.unwrap_or_default());
            let _ = node::status(&node::status(&Map::new(), &said, now), &said, now);
        }
        Some(agent_message::Body::Statuses(batch)) => {
            for pod in batch.pods {
                let said = map(&pod.status);
                let _ = status::merge(&status::merge(&Map::new(), said.clone()), said);
            }
        }
        None => {}
    }
}
