//! The gRPC service `ImageSupply`: a node gets only the images of its own Pods.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use barque_api::validation::Fields as _;
use barque_api::{Object, Reason, StatusError};
use barque_images::shipped::Name;
use barque_images::{PullPolicy, Reference};
use barque_pipeline::pipeline::Consistency;
use barque_proto::v1::image_supply_server::{ImageSupply, ImageSupplyServer};
use barque_proto::v1::{SuppliedCopy, SupplyProgress, SupplyRequest};
use barque_store::{Snapshot, aside};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::fetch::{self, Wanted};
use super::{Copies, acquire};
use crate::losses::Loss;
use crate::{Shipping, nodes, pods, records};

const PROGRESS_PERIOD: Duration = Duration::from_secs(5);
const TRANSFER_TIMEOUT: Duration = Duration::from_hours(2);
const QUEUED_MESSAGES: usize = 2;
/// A node can create such a Pod itself, in any namespace.
const MIRROR: &str = "kubernetes.io/config.mirror";

type Messages<T> = BoxStream<'static, Result<T, Status>>;

struct Supply {
    copies: Arc<Copies>,
    is_agent_of: Box<dyn Fn(&[u8], &str) -> bool + Send + Sync>,
}

impl Copies {
    /// Adds the gRPC service. `is_agent_of` says whether a certificate (DER) may act for the node of a name.
    pub fn serve(
        self: &Arc<Self>,
        routes: Routes,
        is_agent_of: impl Fn(&[u8], &str) -> bool + Send + Sync + 'static,
    ) -> Routes {
        let supply = Supply { copies: Arc::clone(self), is_agent_of: Box::new(is_agent_of) };
        routes.add_service(ImageSupplyServer::new(supply))
    }
}

/// After `Unavailable` the agent asks another master.
fn status(error: StatusError) -> Status {
    match error.reason {
        Reason::NotFound => Status::not_found(error.message),
        Reason::Conflict => Status::resource_exhausted(error.message),
        _ => Status::unavailable(error.message),
    }
}

/// The Pods that entitle a node to an image. Only the registry can authorize the policy `Always`.
fn entitling(snapshot: &Snapshot, node: &str, image: &Reference, shipped: Option<&Name>) -> Vec<Arc<Object>> {
    let all = pods::active(snapshot, shipped.map(Name::namespace)).into_iter();
    let own = all.filter(|(record, pod)| pod.node_name == node && pods::may_name(record, image));
    let entitles = |pod: &Arc<Object>| {
        pod.annotation(MIRROR).is_none()
            && pods::policies(pod.at("spec"), image).iter().any(|it| shipped.is_some() || *it != PullPolicy::Always)
    };
    own.map(|(record, _)| record.object_once()).filter(entitles).collect()
}

impl Supply {
    fn admit(&self, request: Request<SupplyRequest>) -> Result<(SupplyRequest, Reference), Status> {
        let chain = request.peer_certs().unwrap_or_default();
        let request = request.into_inner();
        if !chain.first().is_some_and(|caller| (self.is_agent_of)(&caller[..], &request.node_name)) {
            return Err(Status::permission_denied("only a node's agent may request its images"));
        }
        let image = request.image.parse::<Reference>().map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok((request, image))
    }

    /// Linearizable, since the node may have heard of its Pod before this master.
    async fn authorize(
        &self,
        node: &str,
        image: &Reference,
        shipped: Option<&Name>,
    ) -> Result<(Arc<Snapshot>, Vec<Arc<Object>>), Status> {
        let snapshot = self.copies.master.pipeline.snapshot(Consistency::Linearizable).await.map_err(status)?;
        let entitling = aside(|| entitling(&snapshot, node, image, shipped));
        if entitling.is_empty() {
            return Err(Status::permission_denied(format!("no Pod of node {node} may get a copy of {image}")));
        }
        Ok((snapshot, entitling))
    }
}

#[tonic::async_trait]
impl ImageSupply for Supply {
    type DeliverStream = Messages<SupplyProgress>;
    type FetchStream = Messages<SuppliedCopy>;

    async fn deliver(&self, request: Request<SupplyRequest>) -> Result<Response<Self::DeliverStream>, Status> {
        let (request, image) = self.admit(request)?;
        let name = request.image.parse::<Name>().map_err(|error| Status::invalid_argument(error.to_string()))?;
        let _permit = acquire(&self.copies.node_searches).await.map_err(status)?;
        self.authorize(&request.node_name, &image, Some(&name)).await?;
        let master = Arc::clone(&self.copies.master);
        Ok(respond(|sender| deliver(master, name, request.node_name, sender)))
    }

    async fn fetch(&self, request: Request<SupplyRequest>) -> Result<Response<Self::FetchStream>, Status> {
        let (request, image) = self.admit(request)?;
        if !self.copies.master.config.copies() {
            return Err(Status::unimplemented("images.copyBetweenNodes is off"));
        }
        if image.is_id() || Name::is_claimed_by(&image) {
            return Err(Status::invalid_argument("ids and shipped images are not copied from Docker"));
        }
        let permit = acquire(&self.copies.node_searches).await.map_err(status)?;
        let (snapshot, entitling) = self.authorize(&request.node_name, &image, None).await?;
        let wanted = aside(|| Wanted::new(&snapshot, &request, image, &entitling));
        let (sources, master) = (self.copies.sources(&wanted).await, Arc::clone(&self.copies.master));
        // A slow bucket must not delay other nodes' searches.
        drop(permit);
        match sources {
            Ok(sources) => Ok(respond(|sender| fetch::relay(master, wanted, sources, sender))),
            Err(absent) => {
                let saved = self.copies.saved(&wanted).await.ok_or(absent)?;
                Ok(respond(|sender| fetch::relay_saved(master, wanted, saved, sender)))
            }
        }
    }
}

/// The messages of some work, and then its error. It has a task of its own, so that its timeouts also run while
/// the node does not read. It is cancelled when the node hangs up.
fn respond<T, F>(work: impl FnOnce(mpsc::Sender<T>) -> F) -> Response<Messages<T>>
where
    T: Send + 'static,
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel::<T>(QUEUED_MESSAGES);
    let mut task = JoinSet::new();
    task.spawn(timeout(TRANSFER_TIMEOUT, work(sender)));
    let messages = stream::unfold((receiver, task), |(mut receiver, mut task)| async move {
        let item = match receiver.recv().await {
            Some(message) => Ok(message),
            None => Err(match task.join_next().await? {
                Ok(Ok(result)) => result.err()?,
                Ok(Err(_)) => Status::deadline_exceeded("the copy timed out"),
                Err(error) => Status::internal(error.to_string()),
            }),
        };
        Some((item, (receiver, task)))
    });
    Response::new(messages.fuse().boxed())
}

async fn deliver(
    master: Arc<Shipping>,
    name: Name,
    node: String,
    sender: mpsc::Sender<SupplyProgress>,
) -> Result<(), Status> {
    let bytes = AtomicU64::new(0);
    let mut delivery = pin!(master.deliver(&name, &node, &bytes));
    loop {
        if let Ok(result) = timeout(PROGRESS_PERIOD, &mut delivery).await {
            return result.map_err(|error| status(explained(&master, &name, error)));
        }
        let progress = SupplyProgress { bytes: bytes.load(Ordering::Relaxed) };
        // A node that has not read the last one needs no other.
        let _ = sender.try_send(progress);
    }
}

/// If the image is lost, the Pod's status says how to get it back.
fn explained(master: &Shipping, name: &Name, mut error: StatusError) -> StatusError {
    let snapshot = master.pipeline.store().view().snapshot();
    if let Ok(record) = records::get(&snapshot, name)
        && !record.as_ref().is_some_and(|image| image.is_saved)
        && let Some(loss) = Loss::of(record.as_ref(), &nodes::all(&snapshot))
    {
        error.message = loss.explain(name, record.as_ref());
    }
    error
}

#[cfg(test)]
mod tests {
    use barque_store::{Draft, Key, Op};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_its_own_unfinished_pods_entitle_a_node() {
        let shipped = format!("{}/shop/web:{}", barque_images::shipped::REGISTRY, "a".repeat(24));
        for (image, namespace, node, policy, phase, annotation, expected) in [
            ("web", "shop", "a", "IfNotPresent", "Pending", "x", 1),
            ("web", "shop", "b", "IfNotPresent", "Pending", "x", 0),
            ("web", "shop", "a", "Always", "Pending", "x", 0),
            ("web", "shop", "a", "IfNotPresent", "Failed", "x", 0),
            (shipped.as_str(), "shop", "a", "Always", "Running", "x", 1),
            (shipped.as_str(), "blog", "a", "Always", "Running", "x", 0),
            (shipped.as_str(), "shop", "a", "Always", "Running", MIRROR, 0),
        ] {
            let pod = json!({
                "metadata": {"name": "p", "namespace": namespace, "annotations": {annotation: "1"}},
                "spec": {"nodeName": node, "containers": [{"image": image, "imagePullPolicy": policy}]},
                "status": {"phase": phase},
            });
            let mut snapshot = Snapshot::default();
            let draft = Draft::encode(&Object::from_value(pod.clone()).unwrap());
            snapshot.stage(&Op::Put(Key::new("pods", namespace, "p"), draft));
            let found = entitling(&snapshot, "a", &image.parse().unwrap(), image.parse::<Name>().ok().as_ref());
            assert_eq!(found.len(), expected, "{pod}");
        }
    }
}
