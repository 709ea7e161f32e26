//! Commands about copies, and the call that takes them to a node.

use std::time::Duration;

use barque_api::StatusError;
use barque_api::volume_copies::Identity;
use barque_master_core::nodes::NodeStreams;
use barque_proto::v1::agent_copies_client::AgentCopiesClient;
use barque_proto::v1::copy_command::Action;
use barque_proto::v1::{CopyCommand, CopyIdentity, CopyName, SyncCopiesRequest, SyncCopiesResponse};

const TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("{}", .0.message)]
    Connection(#[from] StatusError),
    #[error("{}", .0.message())]
    Refused(#[from] tonic::Status),
    #[error("it does not respond")]
    Timeout,
}

pub fn identity_message(identity: &Identity) -> CopyIdentity {
    CopyIdentity { id: identity.id.clone(), replaces: identity.replaces.clone() }
}

pub fn command(action: Action, volume: &str, id: &str) -> CopyCommand {
    let copy = Some(CopyName { volume: volume.to_owned(), id: id.to_owned() });
    CopyCommand { copy, action: action.into(), ..CopyCommand::default() }
}

/// A command that gives the copy an identity.
pub fn with_identity(mut command: CopyCommand, identity: &Identity, claim: String) -> CopyCommand {
    (command.identity, command.claim) = (Some(identity_message(identity)), claim);
    command
}

pub fn request(commands: Vec<CopyCommand>) -> SyncCopiesRequest {
    SyncCopiesRequest { commands, ..SyncCopiesRequest::default() }
}

pub async fn sync(
    nodes: &NodeStreams,
    node: &str,
    request: SyncCopiesRequest,
) -> Result<SyncCopiesResponse, CallError> {
    let call = async { Ok(AgentCopiesClient::new(nodes.channel(node).await?).sync(request).await?.into_inner()) };
    tokio::time::timeout(TIMEOUT, call).await.unwrap_or(Err(CallError::Timeout))
}
