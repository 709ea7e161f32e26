//! The gRPC service through which masters store, read and remove a node's shipped images (RFD 0027).

mod room;

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use barque_images::depot::{Depot, DepotError, Space};
use barque_images::shipped::{Contents, Invalid, Name};
use barque_node_client::allowed_masters::AllowedMasters;
use barque_process::errors::chain;
use barque_proto::v1::shipped_images_server::{ShippedImages, ShippedImagesServer};
use barque_proto::v1::{
    ImageBytes, MissingFiles, ShippedChunk, ShippedCommit, ShippedContents, ShippedDone, ShippedList,
    ShippedListRequest, ShippedName, ShippedPosition, ShippedState,
};
use bollard::query_parameters::RemoveImageOptions;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status};

use super::DockerRuntime;
use crate::engine::{is_status, message};
use crate::eviction::signals::Signal;
use crate::pods::decide::already_terminal;

/// An upload that has been idle for so long is deleted.
const ABANDONED: Duration = Duration::from_hours(6);
const EXPIRY_PERIOD: Duration = Duration::from_hours(1);
/// Early enough for a machine that is switched off every night.
const FIRST_SCRUB: Duration = Duration::from_hours(1);
const SCRUB_PERIOD: Duration = Duration::from_hours(24);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Docker reports the cause of a failed load only in words.
const FULL_DISK: &[&str] = &["no space left", "disk quota exceeded"];
const NODE_FAULTS: &[&str] = &[
    "cannot allocate memory",
    "connection closed",
    "connection error",
    "connection refused",
    "from connection",
    "context canceled",
    "hyper legacy client",
    "input/output error",
    "read-only file system",
    "not connected",
    "timeout error",
    "too many open files",
];

#[derive(Clone)]
struct Service {
    runtime: Arc<DockerRuntime>,
    allowed: Arc<AllowedMasters>,
    /// The bytes that running loads may take of Docker's disk.
    loads: Arc<Mutex<BTreeMap<Name, u64>>>,
}

/// Adds the service, and starts the upkeep of its files.
pub(super) fn add(routes: Routes, runtime: Arc<DockerRuntime>, allowed: Arc<AllowedMasters>) -> Routes {
    let (tasks, shutdown) = (runtime.tasks.clone(), runtime.shutdown.clone());
    let service = Service { runtime, allowed, loads: Arc::default() };
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(service.clone().run_expiry()));
    tasks.spawn(shutdown.run_until_cancelled_owned(service.clone().run_scrub()));
    routes.add_service(ShippedImagesServer::new(service))
}

impl Service {
    fn depot(&self) -> &Depot {
        self.runtime.shared.images.depot()
    }

    async fn run_expiry(self) {
        loop {
            sleep(EXPIRY_PERIOD).await;
            match self.depot().list().await {
                Ok(all) => {
                    for held in all {
                        if !held.is_whole && held.idle >= ABANDONED && self.check_unused(&held.name).is_ok() {
                            self.abandon(&held.name).await;
                        }
                    }
                }
                Err(error) => tracing::warn!(error = chain(&error), "cannot list shipped images"),
            }
        }
    }

    async fn run_scrub(self) {
        sleep(FIRST_SCRUB).await;
        loop {
            if let Err(error) = self.depot().scrub().await {
                tracing::warn!(error = chain(&error), "cannot verify shipped images");
            }
            sleep(SCRUB_PERIOD).await;
        }
    }

    async fn space(&self, signal: Signal) -> Result<Space, Status> {
        let sensors = self.runtime.sensors.get().ok_or_else(|| Status::unavailable("the agent is starting"))?;
        let seen = sensors.read(None).await;
        Ok(room::space(signal, &seen, &self.runtime.eviction.lock()))
    }

    /// A new image is whole only once Docker has accepted it.
    async fn load_and_commit(self, name: Name) -> Result<(), Status> {
        let contents = self.depot().check(&name).await.map_err(failed)?;
        let loaded = self.load(&contents).await;
        self.loads.lock().remove(&name);
        let Err(status) = loaded else { return self.depot().commit(&name).await.map_err(failed) };
        if matches!(status.code(), Code::InvalidArgument | Code::ResourceExhausted) {
            self.abandon(&name).await;
        }
        Err(status)
    }

    async fn load(&self, contents: &Contents) -> Result<(), Status> {
        let (shared, name) = (&self.runtime.shared, &contents.name);
        if shared.engine.image(&name.to_string()).await.map_err(unavailable)?.is_none() {
            self.reserve(contents).await?;
        }
        let Err(error) = shared.images.load_shipped(name).await else { return Ok(()) };
        let mut code = code_of_load(&error);
        if code != Code::ResourceExhausted {
            self.depot().verify(name).await.map_err(failed)?;
            if !matches!(timeout(PING_TIMEOUT, shared.engine.docker.ping()).await, Ok(Ok(_))) {
                code = Code::Unavailable;
            }
        }
        Err(Status::new(code, format!("Docker cannot load the image: {error}")))
    }

    /// Claims room for a load on Docker's disk.
    async fn reserve(&self, contents: &Contents) -> Result<(), Status> {
        let space = self.space(Signal::ImageFs).await?;
        let unpacked = self.depot().unpacked(&contents.name).await.map_err(failed)?;
        let shared = self.runtime.shared.images.shared_layers(&contents.name).await;
        let mut loads = self.loads.lock();
        loads.insert(contents.name.clone(), room::for_load(contents, &unpacked, shared));
        let checked = space.check(loads.values().sum());
        checked.map_err(|error| Status::resource_exhausted(format!("Docker cannot load the image: {error}")))
    }

    /// Fails while a Pod that runs here, or may yet, names the image.
    fn check_unused(&self, name: &Name) -> Result<(), Status> {
        let (control, name) = (&self.runtime.shared.pressure, name.to_string());
        if control.unreadable().is_none() {
            return Err(Status::unavailable("the agent has not received its Pods yet"));
        }
        let pods: Vec<_> = self.runtime.workers.lock().values().map(|it| it.desired.borrow().clone()).collect();
        for pod in pods.iter().filter(|pod| !already_terminal(pod) && !control.has_ended(pod.uid())) {
            if pod.images().any(|image| image == name) {
                return Err(Status::failed_precondition(format!("Pod {} still uses the image", pod.full_name())));
            }
        }
        Ok(())
    }

    /// Removes an image, unless it was committed.
    async fn abandon(&self, name: &Name) {
        let removed = match self.depot().abandon(name).await {
            Ok(true) => self.untag(name).await,
            Ok(false) => Ok(()),
            Err(error) => Err(failed(error)),
        };
        if let Err(status) = removed {
            tracing::warn!(image = %name, error = status.message(), "cannot remove an unfinished upload");
        }
    }

    /// Ends the removal of a discarded image. Other agents on the same Docker load it again from their own files.
    async fn untag(&self, name: &Name) -> Result<(), Status> {
        let docker = &self.runtime.shared.engine.docker;
        match docker.remove_image(&name.to_string(), None::<RemoveImageOptions>, None).await {
            // A container has it. It stays listed, so that the leader asks again.
            Err(error) if is_status(&error, 409) => Ok(()),
            Err(error) if !is_status(&error, 404) => Err(unavailable(error)),
            _ => self.depot().forget(name).await.map_err(failed),
        }
    }
}

#[tonic::async_trait]
impl ShippedImages for Service {
    type ReadStream = BoxStream<'static, Result<ImageBytes, Status>>;

    async fn list(&self, request: Request<ShippedListRequest>) -> Result<Response<ShippedList>, Status> {
        self.allowed.admit(&request)?;
        let mut list = ShippedList::default();
        for held in self.depot().list().await.map_err(failed)? {
            let mut state = ShippedState::default();
            (state.image, state.is_whole) = (held.name.to_string(), held.is_whole);
            state.idle_seconds = held.idle.as_secs();
            list.images.push(state);
        }
        Ok(Response::new(list))
    }

    async fn prepare(&self, request: Request<ShippedContents>) -> Result<Response<MissingFiles>, Status> {
        self.allowed.admit(&request)?;
        let contents: Contents = serde_json::from_str(&request.get_ref().json)
            .map_err(|error| Status::invalid_argument(format!("invalid image: {error}")))?;
        let (name, space) = (contents.name.clone(), self.space(Signal::NodeFs).await?);
        let mut missing = MissingFiles::default();
        for (file, offset) in self.depot().prepare(contents, space).await.map_err(failed)? {
            let mut position = ShippedPosition::default();
            (position.image, position.file, position.offset) = (name.to_string(), file.to_string(), offset);
            missing.files.push(position);
        }
        Ok(Response::new(missing))
    }

    async fn write(&self, request: Request<ShippedChunk>) -> Result<Response<ShippedPosition>, Status> {
        self.allowed.admit(&request)?;
        let ShippedChunk { position, data, is_gzip, .. } = request.into_inner();
        let mut at = position.ok_or_else(|| Status::invalid_argument("the chunk has no position"))?;
        let (name, space) = (parse::<Name>(&at.image)?, self.space(Signal::NodeFs).await?);
        let written = self.depot().write(&name, parse(&at.file)?, at.offset, data.into(), is_gzip, space);
        at.offset = written.await.map_err(failed)?;
        Ok(Response::new(at))
    }

    async fn commit(&self, request: Request<ShippedCommit>) -> Result<Response<ShippedDone>, Status> {
        self.allowed.admit(&request)?;
        let name: Name = parse(&request.get_ref().image)?;
        if request.get_ref().load {
            // Docker goes on when the caller is gone, so its result must still be acted on.
            let work = self.runtime.shutdown.clone().run_until_cancelled_owned(self.clone().load_and_commit(name));
            let ended = self.runtime.tasks.spawn(work).await.map_err(|error| Status::internal(error.to_string()))?;
            ended.ok_or_else(|| Status::unavailable("the agent is stopping"))??;
        } else {
            self.depot().commit(&name).await.map_err(failed)?;
        }
        Ok(Response::new(ShippedDone::default()))
    }

    async fn read(&self, request: Request<ShippedPosition>) -> Result<Response<Self::ReadStream>, Status> {
        self.allowed.admit(&request)?;
        let at = request.into_inner();
        let name: Name = parse(&at.image)?;
        let chunks = self.depot().read(&name, parse(&at.file)?, at.offset).await.map_err(failed)?;
        let messages = chunks.map_err(failed).map_ok(|data| ImageBytes { data: data.into() });
        Ok(Response::new(messages.boxed()))
    }

    async fn remove(&self, request: Request<ShippedName>) -> Result<Response<ShippedDone>, Status> {
        self.allowed.admit(&request)?;
        let name: Name = parse(&request.get_ref().image)?;
        self.check_unused(&name)?;
        // The files go first: Docker needs some room to remove a name.
        self.depot().discard(&name).await.map_err(failed)?;
        self.untag(&name).await?;
        Ok(Response::new(ShippedDone::default()))
    }
}

fn parse<T: FromStr<Err = Invalid>>(text: &str) -> Result<T, Status> {
    text.parse::<T>().map_err(|error| failed(error.into()))
}

fn failed(error: DepotError) -> Status {
    let code = match error {
        DepotError::Invalid(_) | DepotError::Config(_) => Code::InvalidArgument,
        DepotError::Missing(_) => Code::NotFound,
        DepotError::Corrupt(_) => Code::DataLoss,
        DepotError::NoRoom { .. } | DepotError::Full(_) => Code::ResourceExhausted,
        _ => Code::Unavailable,
    };
    Status::new(code, chain(&error))
}

fn unavailable(error: bollard::errors::Error) -> Status {
    Status::unavailable(format!("Docker failed: {}", message(&error)))
}

/// Whether a load has failed because of the disk, the node or the image.
fn code_of_load(error: &barque_images::Error) -> Code {
    let text = error.to_string().to_lowercase();
    let says = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    match error {
        _ if says(FULL_DISK) => Code::ResourceExhausted,
        barque_images::Error::Engine(_) if !says(NODE_FAULTS) => Code::InvalidArgument,
        _ => Code::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use barque_images::Error;

    use super::*;

    #[test]
    fn a_fault_of_the_node_is_not_blamed_on_the_image() {
        for (error, code) in [
            (Error::Engine("archive/tar: invalid tar header".into()), Code::InvalidArgument),
            (Error::Engine("write /busybox: no space left on device".into()), Code::ResourceExhausted),
            (Error::Records("No space left on device (os error 28)".into()), Code::ResourceExhausted),
            (Error::Engine("mkdir /var/lib/docker/tmp/1: read-only file system".into()), Code::Unavailable),
            (Error::Vanished, Code::Unavailable),
        ] {
            assert_eq!(code_of_load(&error), code, "{error}");
        }
    }
}
