//! Calls to the agents' `ShippedImages`, each with a timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_admin::images::Position;
use barque_api::{Reason, StatusError};
use barque_images::shipped::{Contents, Digest, Name};
use barque_master_core::connections::Pool;
use barque_master_core::nodes::NodeStreams;
use barque_proto::v1::shipped_images_client::ShippedImagesClient;
use barque_proto::v1::{
    ImageBytes, ShippedChunk, ShippedCommit, ShippedContents, ShippedListRequest, ShippedName, ShippedPosition,
};
use bytes::Bytes;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use crate::records::printable;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(6);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A node may have to hash and sync a whole file first.
const CHUNK_TIMEOUT: Duration = Duration::from_mins(3);
const COMMIT_TIMEOUT: Duration = Duration::from_mins(30);

#[derive(Debug, Clone, thiserror::Error)]
#[error("node {node}: {message}")]
pub struct NodeError {
    pub node: String,
    pub code: Code,
    pub message: String,
}

impl NodeError {
    pub fn new(node: &str, code: Code, message: &str) -> Self {
        Self { node: node.to_owned(), code, message: printable(message) }
    }
}

/// Clients retry only a 503.
impl From<NodeError> for StatusError {
    fn from(error: NodeError) -> Self {
        let reason = match error.code {
            Code::ResourceExhausted | Code::Unimplemented => Reason::Conflict,
            Code::InvalidArgument | Code::DataLoss => Reason::Invalid,
            _ => Reason::ServiceUnavailable,
        };
        Self::new(reason, error.to_string())
    }
}

/// One error for the failures of several nodes. It is final only if all of them are.
pub fn all_failed(what: &str, failures: &[StatusError]) -> StatusError {
    let is_final = failures.iter().all(|failure| failure.reason.code() < 500);
    let reason = failures.first().filter(|_| is_final).map_or(Reason::ServiceUnavailable, |first| first.reason);
    let messages: Vec<&str> = failures.iter().map(|failure| failure.message.as_str()).collect();
    let why = if messages.is_empty() { "none is ready".to_owned() } else { messages.join("; ") };
    StatusError::new(reason, format!("{what}: {why}"))
}

/// What a node says of one image.
#[derive(Debug, Clone, Copy)]
pub struct Held {
    pub is_whole: bool,
    pub idle: Duration,
}

/// All that a node has.
pub type Listing = BTreeMap<Name, Held>;

/// A connection to a node.
#[derive(Clone)]
pub struct Agent {
    pub node: String,
    pub channel: Channel,
}

fn position(name: &Name, at: &Position) -> ShippedPosition {
    ShippedPosition { image: name.to_string(), file: at.file.to_string(), offset: at.offset }
}

impl Agent {
    pub async fn connect(streams: &NodeStreams, node: &str) -> Result<Self, NodeError> {
        match timeout(CONNECT_TIMEOUT, streams.channel(node)).await {
            Ok(Ok(channel)) => Ok(Self { node: node.to_owned(), channel }),
            Ok(Err(error)) => Err(NodeError::new(node, Code::Unavailable, &error.message)),
            Err(_) => Err(NodeError::new(node, Code::Unavailable, "the connection to its agent timed out")),
        }
    }

    /// Over the connection that the chunks of uploads share.
    pub async fn pooled(pool: &Pool, streams: &NodeStreams, node: &str) -> Result<Self, NodeError> {
        let connect = Box::pin(async { Self::connect(streams, node).await.map(|agent| agent.channel) });
        Ok(Self { node: node.to_owned(), channel: pool.get(node, connect).await? })
    }

    fn client(&self) -> ShippedImagesClient<Channel> {
        ShippedImagesClient::new(self.channel.clone())
    }

    pub async fn within<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, NodeError> {
        let result = timeout(limit, call).await.unwrap_or_else(|_| Err(Status::unavailable("the request timed out")));
        result.map_err(|status| NodeError::new(&self.node, status.code(), status.message()))
    }

    /// Names that only a later version understands are left out, and so left alone.
    pub async fn list(&self) -> Result<Listing, NodeError> {
        let list = self.within(CALL_TIMEOUT, self.client().list(ShippedListRequest::default())).await?;
        let images = list.into_inner().images.into_iter().filter_map(|it| {
            let held = Held { is_whole: it.is_whole, idle: Duration::from_secs(it.idle_seconds) };
            Some((it.image.parse::<Name>().ok()?, held))
        });
        Ok(images.collect())
    }

    /// What the node lacks. It can ask for no file of another image.
    pub async fn prepare(&self, contents: &Contents) -> Result<Vec<Position>, NodeError> {
        let request = ShippedContents { json: serde_json::json!(contents).to_string() };
        let missing = self.within(CALL_TIMEOUT, self.client().prepare(request)).await?.into_inner().files;
        let offset = |file: &Digest| missing.iter().find(|it| it.file == file.as_str()).map(|it| it.offset);
        Ok(contents
            .files()
            .into_keys()
            .filter_map(|file| Some(Position { file: file.clone(), offset: offset(file)? }))
            .collect())
    }

    /// How much of the file the node has afterwards.
    pub async fn write(&self, name: &Name, at: &Position, data: Bytes, is_gzip: bool) -> Result<u64, NodeError> {
        let chunk = ShippedChunk { position: Some(position(name, at)), data, is_gzip };
        Ok(self.within(CHUNK_TIMEOUT, self.client().write(chunk)).await?.into_inner().offset)
    }

    pub async fn commit(&self, name: &Name, load: bool) -> Result<(), NodeError> {
        let request = ShippedCommit { image: name.to_string(), load };
        self.within(COMMIT_TIMEOUT, self.client().commit(request)).await.map(drop)
    }

    pub async fn read(&self, name: &Name, from: &Position) -> Result<Streaming<ImageBytes>, NodeError> {
        Ok(self.within(CHUNK_TIMEOUT, self.client().read(position(name, from))).await?.into_inner())
    }

    pub async fn next_chunk(&self, file: &mut Streaming<ImageBytes>) -> Result<Option<Bytes>, NodeError> {
        Ok(self.within(CHUNK_TIMEOUT, file.message()).await?.map(|chunk| chunk.data))
    }

    pub async fn remove(&self, name: &Name) -> Result<(), NodeError> {
        let request = ShippedName { image: name.to_string() };
        self.within(CALL_TIMEOUT, self.client().remove(request)).await.map(drop)
    }
}
