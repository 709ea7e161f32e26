//! Finds a copy that a node's Pod may use, and relays the `docker save` of it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use barque_api::Object;
use barque_api::validation::Fields as _;
use barque_backup::S3Error;
use barque_images::Reference;
use barque_images::cached::Cached;
use barque_images::keyring::PullSecret;
use barque_process::errors::chain;
use barque_proto::v1::{SuppliedCopy, SupplyRequest};
use barque_store::Snapshot;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;
use tracing::{info, warn};

use super::Copies;
use crate::bucket::{self, BucketError, SavedPin};
use crate::placement::few;
use crate::search::{self, FIND_TIMEOUT};
use crate::{Shipping, nodes, pods};

/// How long the other nodes get once one has the right image, so that there is a second source.
const SOURCE_GRACE: Duration = Duration::from_millis(100);
/// The same once one has the tag, of which another may have a better image.
const TAG_GRACE: Duration = Duration::from_secs(1);
const BUCKET_TIMEOUT: Duration = Duration::from_secs(10);
const SEND_TIMEOUT: Duration = Duration::from_mins(1);
const MAX_SOURCES: usize = 3;
const MAX_SIBLINGS: usize = 16;

/// A node and its copy.
type Source = (String, Cached);

/// What a node asks for, with what the cluster knows about its Pods.
pub struct Wanted {
    node: String,
    platform: String,
    image: Reference,
    /// Whose share of the transfers it takes.
    namespace: String,
    logins: Vec<PullSecret>,
    accepts_preloaded: bool,
    /// The digests and ids that the Pod's siblings run.
    running: BTreeSet<String>,
    candidates: Vec<String>,
}

impl Wanted {
    /// `entitling` is not empty.
    pub fn new(snapshot: &Snapshot, request: &SupplyRequest, image: Reference, entitling: &[Arc<Object>]) -> Self {
        let mut logins = Vec::new();
        for pod in entitling {
            let names = pods::secret_names(pod.at("spec").list("imagePullSecrets"));
            logins.extend(pods::logins(snapshot, pod.namespace(), &names, &[], &image));
        }
        logins.retain(|login: &PullSecret| request.secret_uids.contains(&login.uid));
        let pod = entitling.iter().find(|pod| pod.at("status").text("phase") == "Pending").unwrap_or(&entitling[0]);
        let mut others = nodes::all(snapshot);
        // No copy suits a node that was deleted.
        let platform = others.remove(&request.node_name).map(|node| node.platform).unwrap_or_default();
        let candidates = search::candidates(snapshot, &others, pod.namespace(), &image);
        Self {
            node: request.node_name.clone(),
            platform,
            image,
            namespace: pod.namespace().to_owned(),
            logins,
            accepts_preloaded: request.accepts_preloaded,
            running: run_by_siblings(snapshot, pod),
            candidates,
        }
    }

    fn accepts(&self, copy: &Cached) -> bool {
        copy.platform == self.platform
            && self.image.digest().is_none_or(|digest| digest == copy.digest)
            && copy.allows(&self.logins, self.accepts_preloaded)
    }

    /// Whether no other node can have a better one.
    fn prefers(&self, copy: &Cached) -> bool {
        self.image.has_digest() || self.running.contains(&copy.digest) || self.running.contains(&copy.id)
    }
}

fn run_by_siblings(snapshot: &Snapshot, pod: &Object) -> BTreeSet<String> {
    let mut digests = BTreeSet::new();
    let Some(owner) = pod.controller() else { return digests };
    let siblings = pods::active(snapshot, Some(pod.namespace())).into_iter().filter(|(_, other)| {
        other.phase == "Running" && other.metadata.owner_references.iter().flatten().any(|it| it.uid == owner.uid)
    });
    for status in siblings.take(MAX_SIBLINGS).filter_map(|(record, _)| record.field(&["status"])) {
        let containers = status.list("containerStatuses").iter().chain(status.list("initContainerStatuses"));
        digests.extend(containers.filter_map(|it| it.text("imageID").rsplit(['@', '/']).next()).map(str::to_owned));
    }
    digests
}

impl Copies {
    /// The nodes that have the best copy. One that the Pod may not use changes neither the error nor its timing.
    pub(super) async fn sources(&self, wanted: &Wanted) -> Result<Vec<Source>, Status> {
        let mut calls = FuturesUnordered::new();
        for node in &wanted.candidates {
            calls.push(self.recent.ask(&self.master, node.clone(), &wanted.image));
        }
        let (mut sources, mut silent) = (Vec::<Source>::new(), wanted.candidates.clone());
        // Later than the calls' own timeout, so that a silent node is remembered as such.
        let mut deadline = Instant::now() + FIND_TIMEOUT + SOURCE_GRACE;
        while let Ok(Some((node, response))) = timeout_at(deadline, calls.next()).await {
            let Ok(copy) = response else { continue };
            silent.retain(|other| *other != node);
            if let Some(copy) = copy.filter(|copy| wanted.accepts(copy)) {
                let grace = if wanted.prefers(&copy) { SOURCE_GRACE } else { TAG_GRACE };
                deadline = deadline.min(Instant::now() + grace);
                sources.push((node, copy));
            }
        }
        sources.sort_by_key(|(_, copy)| Reverse((wanted.prefers(copy), copy.created, copy.digest.clone())));
        let Some(best) = sources.first().map(|(_, copy)| copy.digest.clone()) else {
            let silent = few(silent.iter().map(String::as_str));
            let doubt = if silent.is_empty() { silent } else { format!(" ({silent} did not respond)") };
            return Err(Status::not_found(format!("no other node has a copy that the Pod may use{doubt}")));
        };
        sources.retain(|(_, copy)| copy.digest == best);
        sources.truncate(MAX_SOURCES);
        Ok(sources)
    }

    /// The bucket's copy of a pinned image, if the Pod may use it.
    pub(super) async fn saved(&self, wanted: &Wanted) -> Option<SavedPin> {
        let found = timeout(BUCKET_TIMEOUT, self.master.saved_pin(&wanted.image)).await;
        let found = found.unwrap_or_else(|_| Err(S3Error::Timeout.into()));
        let log =
            |error: &BucketError| warn!(image = %wanted.image, error = %chain(error), "searching the bucket failed");
        found.inspect_err(log).ok()?.filter(|saved| wanted.accepts(&saved.copy))
    }
}

/// Sends the archive of the first source that yields any bytes.
pub async fn relay(
    master: Arc<Shipping>,
    wanted: Wanted,
    sources: Vec<Source>,
    sender: mpsc::Sender<SuppliedCopy>,
) -> Result<(), Status> {
    let _slot = master.slots.take(&wanted.namespace).await;
    let mut failures = Vec::new();
    for (node, copy) in sources {
        let (source, mut archive, first) = match search::save(&master, &node, &copy).await {
            Ok(opened) => opened,
            Err(error) => {
                failures.push(error.to_string());
                continue;
            }
        };
        let (mut message, mut next) = (SuppliedCopy::default(), Some(first));
        (message.node_name, message.json) = (node, serde_json::json!(copy).to_string());
        while let Some(data) = next {
            message.data = data;
            send(&sender, std::mem::take(&mut message)).await?;
            next = source.next_chunk(&mut archive).await.map_err(|error| Status::unavailable(error.to_string()))?;
        }
        info!(image = %wanted.image, from = %source.node, to = %wanted.node, "copied an image");
        return Ok(());
    }
    Err(Status::unavailable(format!("no node can send its copy: {}", failures.join("; "))))
}

/// Sends the archive that the bucket has.
pub async fn relay_saved(
    master: Arc<Shipping>,
    wanted: Wanted,
    saved: SavedPin,
    sender: mpsc::Sender<SuppliedCopy>,
) -> Result<(), Status> {
    let _slot = master.slots.take(&wanted.namespace).await;
    let json = serde_json::json!(saved.copy).to_string();
    let mut message = SuppliedCopy { node_name: "bucket".to_owned(), json, ..SuppliedCopy::default() };
    for number in 0..saved.stream.parts().unwrap_or(0) {
        let part = saved.store.part(&saved.stream, number).await.map_err(|error| Status::unavailable(chain(&error)))?;
        for data in bucket::chunks(part) {
            message.data = data;
            send(&sender, std::mem::take(&mut message)).await?;
        }
    }
    info!(image = %wanted.image, to = %wanted.node, "copied an image from the bucket");
    Ok(())
}

async fn send(sender: &mpsc::Sender<SuppliedCopy>, message: SuppliedCopy) -> Result<(), Status> {
    let sent = sender.send_timeout(message, SEND_TIMEOUT).await;
    sent.map_err(|_| Status::aborted("the node has stopped reading the copy"))
}
