//! Asks nodes whether their Docker has an image, and for its archive.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use barque_images::Reference;
use barque_images::cached::Cached;
use barque_proto::v1::cached_images_client::CachedImagesClient;
use barque_proto::v1::{FindImageRequest, ImageBytes, SaveImageRequest};
use barque_store::Snapshot;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tonic::{Code, Streaming};
use tracing::debug;

use crate::agents::{Agent, NodeError};
use crate::nodes::Nodes;
use crate::{Shipping, pods};

/// Short, because a node that has just died still counts as ready.
pub const FIND_TIMEOUT: Duration = Duration::from_secs(3);
/// They are asked at once.
const MAX_NODES: usize = 64;
const REMEMBER_FOR: Duration = Duration::from_secs(5);
const MAX_REMEMBERED: usize = 8_192;

/// A node, and whether it has the image.
pub type Response = (String, Result<Option<Cached>, NodeError>);

impl Agent {
    pub fn cached_images(&self) -> CachedImagesClient<Channel> {
        CachedImagesClient::new(self.channel.clone())
    }

    pub async fn find(&self, image: &Reference) -> Result<Option<Cached>, NodeError> {
        let request = FindImageRequest { image: image.to_string() };
        let json = self.within(FIND_TIMEOUT, self.cached_images().find(request)).await?.into_inner().json;
        let cached = (!json.is_empty()).then(|| serde_json::from_str::<Cached>(&json)).transpose();
        cached.map_err(|error| NodeError::new(&self.node, Code::Internal, &error.to_string()))
    }
}

/// The nodes to ask: first those that seem to run the image in this namespace, then those whose status lists it.
pub fn candidates(snapshot: &Snapshot, nodes: &Nodes, namespace: &str, image: &Reference) -> Vec<String> {
    let mut running = pods::active(snapshot, Some(namespace));
    running.retain(|(record, pod)| pod.phase == "Running" && pods::may_name(record, image));
    let running: BTreeSet<&str> = running.iter().map(|(_, pod)| pod.node_name.as_str()).collect();
    let mut all: Vec<String> = nodes.values().filter(|node| node.is_usable()).map(|node| node.name.clone()).collect();
    all.sort_by_cached_key(|node| {
        let lists = snapshot.find("nodes", "", node).is_some_and(|record| pods::may_name(record, image));
        (!running.contains(node.as_str()), !lists)
    });
    all.truncate(MAX_NODES);
    all
}

pub async fn ask(master: &Shipping, node: String, image: &Reference) -> Response {
    let call = async { Agent::pooled(&master.pool, &master.streams, &node).await?.find(image).await };
    let result = timeout(FIND_TIMEOUT, call).await;
    let result = result.unwrap_or_else(|_| Err(NodeError::new(&node, Code::Unavailable, "the request timed out")));
    (node, result.inspect_err(|error| debug!(%image, %error, "looking for an image failed")))
}

/// Begins a `docker save`, and returns its first bytes.
///
/// It has a connection of its own: a slow reader would use up the flow-control window of a shared one.
pub async fn save(
    master: &Shipping,
    node: &str,
    copy: &Cached,
) -> Result<(Agent, Streaming<ImageBytes>, Bytes), NodeError> {
    let source = Agent::connect(&master.streams, node).await?;
    let request = SaveImageRequest { id: copy.id.clone() };
    let mut archive = source.within(FIND_TIMEOUT, source.cached_images().save(request)).await?.into_inner();
    let first = source.next_chunk(&mut archive).await?;
    Ok((source, archive, first.ok_or_else(|| NodeError::new(node, Code::DataLoss, "its archive is empty"))?))
}

/// Responses by node and image. However many Pods wait for an image, a node is asked once in a few seconds.
#[derive(Default)]
pub struct Recent(Mutex<(Option<Instant>, HashMap<(String, String), Arc<OnceCell<Response>>>)>);

impl Recent {
    pub async fn ask(&self, master: &Shipping, node: String, image: &Reference) -> Response {
        let cell = self.cell((node.clone(), image.to_string()));
        cell.get_or_init(move || ask(master, node, image)).await.clone()
    }

    fn cell(&self, key: (String, String)) -> Arc<OnceCell<Response>> {
        let mut guard = self.0.lock();
        let (since, cells) = &mut *guard;
        if cells.len() >= MAX_REMEMBERED || since.is_none_or(|since| since.elapsed() >= REMEMBER_FOR) {
            (*since, *cells) = (Some(Instant::now()), HashMap::new());
        }
        Arc::clone(cells.entry(key).or_default())
    }
}
