//! Commands about copies, and the call that takes them to a node.

use std::time::Duration;

use barque_api::StatusError;
use barque_api::volume_copies::Identity;
use barque_master_core::nodes::NodeStreams;
use barque_proto::v1::agent_copies_client::AgentCopiesClient;
use barque_proto::v1::copy_command::Action;
use barque_proto::v1::{CopyCommand, CopyIdentity, CopyName, SyncCopiesRequest, SyncCopiesResponse};
use tonic::Code;

const TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("its agent is too old or simulated")]
    Unsupported,
    #[error("{}", .0.message)]
    Connection(#[from] StatusError),
    #[error("{}", .0.message())]
    Refused(tonic::Status),
    #[error("it does not respond")]
    Timeout,
}

pub fn identity_message(identity: &Identity) -> CopyIdentity {
    let mut message = CopyIdentity::default();
    (message.id, message.replaces) = (identity.id.clone(), identity.replaces.clone());
    message
}

fn copy_name(volume: &str, id: &str) -> CopyName {
    let mut name = CopyName::default();
    (name.volume, name.id) = (volume.to_owned(), id.to_owned());
    name
}

pub fn command(action: Action, volume: &str, id: &str) -> CopyCommand {
    let mut command = CopyCommand::default();
    command.copy = Some(copy_name(volume, id));
    command.set_action(action);
    command
}

/// A command that gives the copy an identity.
pub fn with_identity(mut command: CopyCommand, identity: &Identity, claim: String) -> CopyCommand {
    (command.identity, command.claim) = (Some(identity_message(identity)), claim);
    command
}

pub fn request(commands: Vec<CopyCommand>) -> SyncCopiesRequest {
    let mut request = SyncCopiesRequest::default();
    request.commands = commands;
    request
}

pub async fn sync(
    nodes: &NodeStreams,
    node: &str,
    request: SyncCopiesRequest,
) -> Result<SyncCopiesResponse, CallError> {
    let call = async {
        match AgentCopiesClient::new(nodes.channel(node).await?).sync(request).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) if status.code() == Code::Unimplemented => Err(CallError::Unsupported),
            Err(status) => Err(CallError::Refused(status)),
        }
    };
    tokio::time::timeout(TIMEOUT, call).await.unwrap_or(Err(CallError::Timeout))
}
