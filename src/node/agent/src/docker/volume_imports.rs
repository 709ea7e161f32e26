//! The gRPC service by which masters pass on the stream of an [import](barque_api::volume_import).
//!
//! The stream comes in chunks, through any master. So an attempt outlives its requests, until they stop coming.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use barque_node_client::allowed_masters::AllowedMasters;
use barque_process::errors::chain;
use barque_proto::v1::agent_imports_server::{AgentImports, AgentImportsServer};
use barque_proto::v1::{ImportChunk, ImportNeed, ImportRoom, ImportState};
use bytes::Bytes;
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{DockerRuntime, room};
use crate::volumes::make_private;
use crate::volumes::node_volumes::copy::Target;
use crate::volumes::node_volumes::service::{VolumeLock, blocking, target_of};
use crate::volumes::node_volumes::{directory, import};

/// An attempt without a request for so long is given up. A command waits less for a master that hangs.
const IDLE_TIMEOUT: Duration = Duration::from_mins(3);
/// How long a request waits for room in the queue, or for the result.
const WAIT: Duration = Duration::from_secs(5);
/// Chunks between the network and the disk.
const QUEUED_CHUNKS: usize = 4;
/// Unfinished attempts. Each has a thread.
const MAX_RUNNING: usize = 16;

/// `None` while the attempt runs.
type Outcome = Option<Result<(), Status>>;

struct Attempt {
    number: u64,
    chunks: mpsc::Sender<Bytes>,
    /// How much of the stream has entered `chunks`.
    offset: Mutex<u64>,
    outcome: watch::Sender<Outcome>,
    requested: Notify,
    stop: CancellationToken,
}

impl Attempt {
    async fn idle(&self) {
        while timeout(IDLE_TIMEOUT, self.requested.notified()).await.is_ok() {}
    }

    async fn ended(&self) {
        // The sender is a field, and so cannot have gone.
        let _ = self.outcome.subscribe().wait_for(Option::is_some).await;
    }

    /// Takes a chunk if it is the next one. A repeated request therefore changes nothing.
    async fn take(&self, offset: u64, data: Bytes) {
        if !data.is_empty()
            && let Ok(place) = self.chunks.reserve().await
        {
            let mut taken = self.offset.lock();
            if *taken == offset {
                *taken += data.len() as u64;
                place.send(data);
            }
            return;
        }
        self.ended().await;
    }
}

/// The chunks as one stream, for a thread that may block. It ends when the attempt is stopped.
struct Chunks {
    queue: mpsc::Receiver<Bytes>,
    current: Bytes,
    stop: CancellationToken,
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.is_empty() && !self.stop.is_cancelled() {
            let next = Handle::current().block_on(self.stop.run_until_cancelled(self.queue.recv()));
            self.current = next.flatten().unwrap_or_default();
        }
        let length = self.current.len().min(buffer.len());
        buffer[..length].copy_from_slice(&self.current.split_to(length));
        Ok(length)
    }
}

#[derive(Clone)]
struct Service {
    runtime: Arc<DockerRuntime>,
    allowed: Arc<AllowedMasters>,
    /// The latest of each volume, also for a while after its end.
    attempts: Arc<Mutex<BTreeMap<PathBuf, Arc<Attempt>>>>,
}

/// Adds the service to the agent's port.
pub(super) fn add(routes: Routes, runtime: Arc<DockerRuntime>, allowed: Arc<AllowedMasters>) -> Routes {
    let data_dir = runtime.shared.engine.data_dir.clone();
    tokio::task::spawn_blocking(move || {
        if let Err(error) = import::discard_all(&data_dir) {
            tracing::warn!(%error, "cannot remove the incomplete copies of volumes");
        }
    });
    routes.add_service(AgentImportsServer::new(Service { runtime, allowed, attempts: Arc::default() }))
}

fn failed(error: &dyn std::error::Error) -> Status {
    Status::failed_precondition(chain(error))
}

impl Service {
    /// Creates the directory for volumes, which tells their disk.
    async fn disk(&self) -> Result<PathBuf, Status> {
        let volumes = directory(&self.runtime.shared.engine.data_dir);
        blocking(move || make_private(&volumes).map(|()| volumes)).await
    }

    /// The attempt that a chunk belongs to. The first chunk of a later one stops the earlier.
    fn attempt(&self, target: Target, chunk: &ImportChunk) -> Result<Arc<Attempt>, Status> {
        let mut attempts = self.attempts.lock();
        let earlier = attempts.get(&target.path).cloned();
        match &earlier {
            Some(known) if known.number == target.attempt => return Ok(Arc::clone(known)),
            Some(known) if known.number > target.attempt => {
                return Err(Status::failed_precondition("another command is importing into the claim"));
            }
            _ if chunk.offset > 0 => {
                return Err(Status::failed_precondition("the agent has restarted, or has given the import up"));
            }
            Some(known) => known.stop.cancel(),
            None => {}
        }
        let is_running = |other: &&Arc<Attempt>| other.outcome.borrow().is_none() && !other.stop.is_cancelled();
        if attempts.values().filter(is_running).count() >= MAX_RUNNING {
            return Err(Status::failed_precondition(format!("{MAX_RUNNING} imports are running there already")));
        }
        let ((chunks, queue), stop) = (mpsc::channel(QUEUED_CHUNKS), self.runtime.shutdown.child_token());
        let input = Chunks { queue, current: Bytes::new(), stop: stop.clone() };
        let (offset, outcome, requested) = (Mutex::new(0), watch::Sender::new(None), Notify::new());
        let attempt = Arc::new(Attempt { number: target.attempt, chunks, offset, outcome, requested, stop });
        attempts.insert(target.path.clone(), Arc::clone(&attempt));
        let (service, own, max_bytes) = (self.clone(), Arc::clone(&attempt), chunk.max_bytes);
        tokio::spawn(async move {
            if let Some(earlier) = earlier {
                earlier.ended().await;
            }
            let path = target.path.clone();
            let outcome = service.receive(&own, target, max_bytes, input).await;
            own.outcome.send_replace(Some(outcome));
            own.idle().await;
            service.attempts.lock().retain(|other, known| *other != path || !Arc::ptr_eq(known, &own));
        });
        Ok(attempt)
    }

    /// Returns when nothing writes any more.
    async fn receive(&self, attempt: &Attempt, target: Target, max_bytes: u64, input: Chunks) -> Result<(), Status> {
        let (disk, stop) = (self.disk().await?, attempt.stop.clone());
        let eviction = self.runtime.eviction.lock().clone();
        let lock = VolumeLock::take(&target.path).map_err(|busy| Status::failed_precondition(busy.message()))?;
        let mut work = tokio::task::spawn_blocking(move || {
            let _lock = lock;
            import::receive(&target, max_bytes, BufReader::new(input), &stop)
        });
        let (received, cause) = tokio::select! {
            received = &mut work => (received, None),
            cause = async {
                tokio::select! {
                    shortage = room::exhausted(&disk, &eviction) => failed(&shortage),
                    () = attempt.idle() => failed(&import::ImportError::Interrupted),
                }
            } => {
                attempt.stop.cancel();
                (work.await, Some(cause))
            }
        };
        let received = received.map_err(|error| failed(&error))?;
        received.map_err(|error| cause.unwrap_or_else(|| failed(&error)))
    }
}

#[tonic::async_trait]
impl AgentImports for Service {
    async fn check(&self, request: Request<ImportNeed>) -> Result<Response<ImportRoom>, Status> {
        self.allowed.admit(&request)?;
        let disk = self.disk().await?;
        let eviction = self.runtime.eviction.lock().clone();
        room::check(&disk, request.get_ref().bytes, &eviction).await.map_err(|shortage| failed(&shortage))?;
        let found = blocking(move || statvfs(&disk).map_err(io::Error::from)).await?;
        let available_bytes = found.blocks_available().saturating_mul(found.fragment_size());
        Ok(Response::new(ImportRoom { available_bytes }))
    }

    async fn write(&self, request: Request<ImportChunk>) -> Result<Response<ImportState>, Status> {
        self.allowed.admit(&request)?;
        let chunk = request.into_inner();
        let target = target_of(&self.runtime.shared.engine.data_dir, chunk.target.clone().unwrap_or_default())?;
        let attempt = self.attempt(target, &chunk)?;
        attempt.requested.notify_one();
        // The response says what has come of it.
        let _ = timeout(WAIT, attempt.take(chunk.offset, chunk.data)).await;
        let outcome = attempt.outcome.borrow().clone();
        let is_done = outcome.transpose()?.is_some();
        let offset = *attempt.offset.lock();
        Ok(Response::new(ImportState { offset, is_done }))
    }
}
