//! The connection to an agent's volume service, and how volumes and errors are translated for it.

use barque_api::node_volumes::{ENFORCE_SIZE, UNUSED};
use barque_api::quantity::Quantity;
use barque_api::{Object, Reason, StatusError};
use barque_master_core::nodes::NodeStreams;
use barque_proto::v1::LocalVolume;
use barque_proto::v1::agent_volumes_client::AgentVolumesClient;
use tonic::transport::Channel;
use tonic::{Code, Status};

pub async fn connect(nodes: &NodeStreams, node: &str) -> Result<AgentVolumesClient<Channel>, StatusError> {
    nodes.channel(node).await.map(AgentVolumesClient::new)
}

/// An agent's refusal. `Conflict` means that the volume is busy.
pub fn refused(node: &str, status: &Status) -> StatusError {
    let (reason, message) = match status.code() {
        Code::Unimplemented => (Reason::NotImplemented, "its agent is too old or simulated; upgrade it"),
        Code::Aborted => (Reason::Conflict, status.message()),
        Code::FailedPrecondition | Code::InvalidArgument => (Reason::BadRequest, status.message()),
        _ => (Reason::ServiceUnavailable, status.message()),
    };
    StatusError::new(reason, format!("node {node}: {message}"))
}

pub fn size_bytes(volume: &Object) -> u64 {
    let size = volume.get(&["spec", "capacity", "storage"]).and_then(|size| Quantity::from_json(size).ok());
    size.and_then(|size| u64::try_from(size.value()).ok()).unwrap_or(0)
}

/// The volume in one of its directories.
pub fn local_volume(volume: &Object, path: &str) -> LocalVolume {
    LocalVolume {
        name: volume.name().to_owned(),
        path: path.to_owned(),
        limit_bytes: (volume.annotation(ENFORCE_SIZE) == Some("true")).then(|| size_bytes(volume)),
        unused: volume.annotation(UNUSED).is_some(),
    }
}
