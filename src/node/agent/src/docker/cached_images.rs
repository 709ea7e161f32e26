//! The gRPC service through which masters pin the node's images, and copy them to other nodes (RFD 0027).

use std::sync::Arc;
use std::time::Duration;

use barque_images::keyring::Credentials;
use barque_images::shipped::{CHUNK_BYTES, Name};
use barque_images::{Error, Reference};
use barque_node_client::allowed_masters::AllowedMasters;
use barque_proto::v1::cached_images_server::{CachedImages, CachedImagesServer};
use barque_proto::v1::{
    FindImageRequest, FindImageResponse, ImageBytes, RegistryLogin, ResolveImageRequest, ResolveImageResponse,
    SaveImageRequest,
};
use bollard::Docker;
use bollard::query_parameters::ExportImageOptions;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::DockerRuntime;
use crate::engine::{is_status, message};

/// The classic store writes each image to its disk once more while it saves it.
const MAX_SAVES: usize = 2;
/// For a save's turn, and for the engine's next bytes.
const SAVE_TIMEOUT: Duration = Duration::from_mins(5);
/// For a master that has stopped reading.
const SEND_TIMEOUT: Duration = Duration::from_mins(1);
const QUEUED_CHUNKS: usize = 4;

struct Service {
    runtime: Arc<DockerRuntime>,
    allowed: Arc<AllowedMasters>,
    saves: Arc<Semaphore>,
}

pub(super) fn add(routes: Routes, runtime: Arc<DockerRuntime>, allowed: Arc<AllowedMasters>) -> Routes {
    let saves = Arc::new(Semaphore::new(MAX_SAVES));
    routes.add_service(CachedImagesServer::new(Service { runtime, allowed, saves }))
}

fn parse(image: &str) -> Result<Reference, Status> {
    image.parse::<Reference>().map_err(|error| Status::invalid_argument(format!("image {image:?}: {error}")))
}

#[tonic::async_trait]
impl CachedImages for Service {
    type SaveStream = BoxStream<'static, Result<ImageBytes, Status>>;

    async fn find(&self, request: Request<FindImageRequest>) -> Result<Response<FindImageResponse>, Status> {
        self.allowed.admit_listed(&request)?;
        let name = parse(&request.get_ref().image)?;
        let found = self.runtime.shared.images.find(&name).await;
        let mut response = FindImageResponse::default();
        if let Some(cached) = found.map_err(|error| Status::unavailable(error.to_string()))? {
            response.json = serde_json::to_string(&cached).expect("it has no map");
        }
        Ok(Response::new(response))
    }

    async fn resolve(&self, request: Request<ResolveImageRequest>) -> Result<Response<ResolveImageResponse>, Status> {
        self.allowed.admit_listed(&request)?;
        let request = request.into_inner();
        let name = parse(&request.image)?;
        if name.is_id() || Name::is_claimed_by(&name) {
            return Err(Status::invalid_argument("an id or a shipped image has no registry"));
        }
        let login = |RegistryLogin { username, password, identity_token, .. }| Credentials {
            username,
            password,
            identity_token,
            server: name.server().to_owned(),
        };
        let logins: Vec<_> = request.logins.into_iter().map(login).collect();
        let digest = self.runtime.shared.images.resolve(&name, logins).await.map_err(|error| match error {
            Error::Stalled(limit) => {
                Status::deadline_exceeded(format!("the registry did not respond within {}s", limit.as_secs()))
            }
            error => Status::failed_precondition(error.to_string()),
        })?;
        Ok(Response::new(ResolveImageResponse { digest }))
    }

    async fn save(&self, request: Request<SaveImageRequest>) -> Result<Response<Self::SaveStream>, Status> {
        let removed = self.allowed.removed(self.allowed.admit_listed(&request)?);
        let id = request.into_inner().id;
        if !parse(&id)?.is_id() {
            return Err(Status::invalid_argument(format!("{id:?} is not an image id")));
        }
        let (runtime, saves) = (Arc::clone(&self.runtime), Arc::clone(&self.saves));
        let (sender, chunks) = mpsc::channel(QUEUED_CHUNKS);
        let task = AbortOnDropHandle::new(self.runtime.tasks.spawn(async move {
            let shared = &runtime.shared;
            tokio::select! {
                result = shared.images.leasing(&id, export(&shared.engine.docker, &id, &saves, sender)) => result,
                () = removed => Err(Status::permission_denied("the master was removed")),
                () = runtime.shutdown.cancelled() => Err(Status::unavailable("the agent is stopping")),
            }
        }));
        // An archive that was cut short must not end like a whole one.
        let failure = stream::once(task).filter_map(|ended| {
            let result = ended.unwrap_or_else(|error| Err(Status::internal(error.to_string())));
            std::future::ready(result.err().map(Err))
        });
        Ok(Response::new(ReceiverStream::new(chunks).map(Ok).chain(failure).boxed()))
    }
}

async fn export(docker: &Docker, id: &str, saves: &Semaphore, sender: mpsc::Sender<ImageBytes>) -> Result<(), Status> {
    let turn = timeout(SAVE_TIMEOUT, saves.acquire()).await;
    let _slot = turn.map_err(|_| Status::unavailable("the node is busy saving other images"))?;
    let docker = docker.clone().with_timeout(SAVE_TIMEOUT);
    let mut archive = docker.export_image(id, None::<ExportImageOptions>).boxed();
    loop {
        let mut data = match timeout(SAVE_TIMEOUT, archive.try_next()).await {
            Ok(Ok(Some(data))) => data,
            Ok(Ok(None)) => return Ok(()),
            Ok(Err(error)) if is_status(&error, 404) => return Err(Status::not_found(message(&error))),
            Ok(Err(error)) => return Err(Status::unavailable(message(&error))),
            Err(_) => return Err(Status::deadline_exceeded("docker save has stalled")),
        };
        while !data.is_empty() {
            let chunk = ImageBytes { data: data.split_to(data.len().min(CHUNK_BYTES)) };
            sender.send_timeout(chunk, SEND_TIMEOUT).await.map_err(|_| Status::aborted("the image is not read"))?;
        }
    }
}
