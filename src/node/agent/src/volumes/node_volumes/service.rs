//! The gRPC service by which masters inspect and move node-local volumes.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use barque_node_client::allowed_masters::AllowedMasters;
use barque_proto::v1::agent_volumes_server::{AgentVolumes, AgentVolumesServer};
use barque_proto::v1::archive_part::Kind;
use barque_proto::v1::{
    ArchivePart, InspectVolumesRequest, InspectVolumesResponse, LocalVolume, LocateRequest, LocateResponse, MoveSource,
    MoveTarget, SourceCheck, TargetCheck, VolumeDone, VolumeState,
};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::copy::{Target, check_vacant};
use super::{archive, quota, usage};
use crate::volumes::{make_private, node_local};

/// How long a request waits for measurements. They continue afterwards, for the next one.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(3);
/// Chunks between tar and the network.
const QUEUED_CHUNKS: usize = 8;

/// The volumes that a move, backup or restore is reading, writing or deleting.
static LOCKED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Excludes other such operations on one volume. It must outlive the blocking work that it covers.
pub(crate) struct VolumeLock(PathBuf);

impl VolumeLock {
    pub fn is_taken(path: &Path) -> bool {
        LOCKED.lock().contains(path)
    }

    pub fn take(path: &Path) -> Result<Self, Status> {
        if !LOCKED.lock().insert(path.to_owned()) {
            return Err(Status::aborted("an earlier operation on the volume has not ended"));
        }
        Ok(Self(path.to_owned()))
    }
}

impl Drop for VolumeLock {
    fn drop(&mut self) {
        LOCKED.lock().remove(&self.0);
    }
}

/// Fails while a container may still write to the volume with this name.
type IdleCheck = dyn Fn(&str) -> Result<(), Status> + Send + Sync;

pub struct Service {
    pub data_dir: PathBuf,
    pub check_idle: Arc<IdleCheck>,
    pub allowed: Arc<AllowedMasters>,
    pub tasks: TaskTracker,
    pub shutdown: CancellationToken,
}

/// Adds the service to the agent's port.
pub fn add(routes: Routes, service: Service) -> Routes {
    routes.add_service(AgentVolumesServer::new(service))
}

fn failed(error: io::Error) -> Status {
    Status::failed_precondition(error.to_string())
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))?.map_err(failed)
}

async fn measure(paths: Vec<PathBuf>) {
    let _ = tokio::time::timeout(MEASURE_TIMEOUT, tokio::task::spawn_blocking(move || usage::refresh(&paths))).await;
}

/// A volume's directory. No request can name anything else on the host.
pub(crate) fn place(data_dir: &Path, volume: &LocalVolume) -> Result<PathBuf, Status> {
    let (name, path) = (&volume.name, super::directory(data_dir).join(&volume.name));
    if name.is_empty() || name.starts_with('.') || name.contains('/') || path != Path::new(&volume.path) {
        return Err(Status::invalid_argument(format!("{:?} is not in this node's directory for volumes", volume.path)));
    }
    Ok(path)
}

fn identity(path: &Path) -> io::Result<String> {
    Ok(node_local::identity(path)?.trim_end().to_owned())
}

/// Fails unless the directory is the one that the move began with.
fn check_identity(path: &Path, expected: &str) -> io::Result<()> {
    let found = identity(path).map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
    if found == expected {
        return Ok(());
    }
    Err(io::Error::other(format!("{} is not the directory that the move began with", path.display())))
}

fn state_of(data_dir: &Path, volume: &LocalVolume) -> VolumeState {
    let with_problem = |problem: &str| VolumeState { problem: problem.to_owned(), ..VolumeState::default() };
    let path = match place(data_dir, volume) {
        Ok(path) if path.exists() => path,
        Ok(_) if volume.unused => return with_problem("no Pod has used the volume yet"),
        Ok(_) => return with_problem("the directory is missing"),
        Err(status) => return with_problem(status.message()),
    };
    let problem = volume
        .limit_bytes
        .and_then(|limit| quota::why_not_enforced(&path, limit).unwrap_or_else(|error| Some(error.to_string())));
    VolumeState {
        used_bytes: usage::latest(&path).map(|used| used.bytes),
        enforced: volume.limit_bytes.is_some() && problem.is_none(),
        problem: problem.unwrap_or_default(),
    }
}

fn part(kind: Kind) -> Result<ArchivePart, Status> {
    Ok(ArchivePart { kind: Some(kind) })
}

/// Sends the archive, and returns the digest.
async fn send_volume(
    check_idle: &IdleCheck,
    shutdown: &CancellationToken,
    name: &str,
    path: PathBuf,
    output: &mpsc::Sender<Result<ArchivePart, Status>>,
) -> Result<Bytes, Status> {
    let stop = shutdown.child_token();
    let _stop_on_drop = stop.clone().drop_guard();
    archive::pack(&path, output, |data| part(Kind::Data(data))).await.map_err(failed)?;
    // The caller notices a closed channel.
    let _ = output.send(part(Kind::EndOfArchive(true))).await;
    let digest = blocking(move || archive::digest(&path, &stop)).await?;
    check_idle(name)?;
    Ok(digest)
}

async fn next_part(input: &mut Streaming<ArchivePart>) -> io::Result<Kind> {
    let message = input.message().await.map_err(|status| io::Error::other(status.message().to_owned()))?;
    message.and_then(|message| message.kind).ok_or_else(|| io::Error::other("the stream ended early"))
}

/// The chunks up to the end of the archive.
fn chunks(input: &mut Streaming<ArchivePart>) -> BoxStream<'_, io::Result<Bytes>> {
    let chunks = futures::stream::try_unfold(input, |input| async move {
        match next_part(input).await? {
            Kind::Data(data) => Ok(Some((data, input))),
            Kind::EndOfArchive(_) => Ok(None),
            _ => Err(io::Error::other("the archive is incomplete")),
        }
    });
    chunks.boxed()
}

/// Writes, syncs and verifies the copy, and puts it in place.
async fn receive_volume(
    target: Target,
    mut input: Streaming<ArchivePart>,
    stop: CancellationToken,
) -> Result<(), Status> {
    let (staging, beginning) = (target.staging(), target.clone());
    blocking(move || beginning.begin()).await?;
    archive::unpack(&staging, chunks(&mut input)).await.map_err(failed)?;
    let verify = move || {
        nix::unistd::syncfs(File::open(&staging)?)?;
        archive::digest(&staging, &stop)
    };
    let digest = blocking(verify).await?;
    if next_part(&mut input).await.map_err(failed)? != Kind::Digest(digest) {
        let text = "the copy differs from the source; can this file system store all its owners and attributes?";
        return Err(Status::data_loss(text));
    }
    blocking(move || target.commit()).await
}

pub(crate) fn target_of(data_dir: &Path, target: MoveTarget) -> Result<Target, Status> {
    let (data_dir, volume) = (data_dir.to_owned(), target.volume.unwrap_or_default());
    let path = place(&data_dir, &volume)?;
    Ok(Target { data_dir, path, limit: volume.limit_bytes, move_id: target.move_id, attempt: target.attempt })
}

#[tonic::async_trait]
impl AgentVolumes for Service {
    type ExportStream = ReceiverStream<Result<ArchivePart, Status>>;

    async fn inspect(
        &self,
        request: Request<InspectVolumesRequest>,
    ) -> Result<Response<InspectVolumesResponse>, Status> {
        self.allowed.admit(&request)?;
        let (data_dir, asked) = (self.data_dir.clone(), request.into_inner().volumes);
        let paths: Vec<PathBuf> = asked.iter().filter_map(|volume| place(&data_dir, volume).ok()).collect();
        measure(paths).await;
        let volumes: Vec<VolumeState> =
            blocking(move || Ok(asked.iter().map(|volume| state_of(&data_dir, volume)).collect())).await?;
        Ok(Response::new(InspectVolumesResponse { volumes }))
    }

    async fn locate(&self, request: Request<LocateRequest>) -> Result<Response<LocateResponse>, Status> {
        self.allowed.admit(&request)?;
        let data_dir = self.data_dir.clone();
        let place = |name: String| {
            let path = super::directory(&data_dir).join(&name).display().to_string();
            place(&data_dir, &LocalVolume { name, path, ..LocalVolume::default() })
        };
        let paths: Vec<PathBuf> = request.into_inner().names.into_iter().map(place).collect::<Result<_, _>>()?;
        let locations = blocking(move || paths.iter().map(|path| super::locate(&data_dir, path)).collect()).await?;
        Ok(Response::new(LocateResponse { locations }))
    }

    async fn check_source(&self, request: Request<LocalVolume>) -> Result<Response<SourceCheck>, Status> {
        self.allowed.admit(&request)?;
        let (data_dir, volume) = (self.data_dir.clone(), request.into_inner());
        let path = place(&data_dir, &volume)?;
        archive::check_tar().await.map_err(failed)?;
        let (directory, unused) = (path.clone(), volume.unused);
        let check = move || {
            make_private(&super::directory(&data_dir))?;
            // A lost directory must not arrive as an empty volume.
            node_local::ensure(&data_dir, &directory, unused)?;
            if let Some(point) = barque_mounts::mount_points(&directory)?.first() {
                return Err(io::Error::other(format!("{} is a mount point inside the volume", point.display())));
            }
            identity(&directory)
        };
        let identity = blocking(check).await?;
        measure(vec![path.clone()]).await;
        Ok(Response::new(SourceCheck { identity, used_bytes: usage::latest(&path).map(|used| used.bytes) }))
    }

    async fn check_target(&self, request: Request<LocalVolume>) -> Result<Response<TargetCheck>, Status> {
        self.allowed.admit(&request)?;
        let data_dir = self.data_dir.clone();
        let path = place(&data_dir, request.get_ref())?;
        archive::check_tar().await.map_err(failed)?;
        let check = move || -> io::Result<u64> {
            let volumes = super::directory(&data_dir);
            make_private(&volumes)?;
            check_vacant(&path)?;
            let disk = statvfs(&volumes)?;
            Ok(disk.blocks_available().saturating_mul(disk.fragment_size()))
        };
        Ok(Response::new(TargetCheck { available_bytes: blocking(check).await? }))
    }

    async fn export(&self, request: Request<MoveSource>) -> Result<Response<Self::ExportStream>, Status> {
        let master = self.allowed.admit(&request)?;
        let MoveSource { volume, identity } = request.into_inner();
        let volume = volume.unwrap_or_default();
        let path = place(&self.data_dir, &volume)?;
        let lock = VolumeLock::take(&path)?;
        (self.check_idle)(&volume.name)?;
        check_identity(&path, &identity).map_err(failed)?;
        let (output, parts) = mpsc::channel(QUEUED_CHUNKS);
        let (check_idle, shutdown) = (Arc::clone(&self.check_idle), self.shutdown.clone());
        let removed = self.allowed.removed(master);
        self.tasks.spawn(async move {
            let work = async {
                let digest = send_volume(&*check_idle, &shutdown, &volume.name, path, &output).await;
                drop(lock);
                // The stream is over either way.
                let _ = output.send(digest.and_then(|digest| part(Kind::Digest(digest)))).await;
            };
            tokio::select! {
                () = work => {}
                () = output.closed() => {}
                () = removed => {}
                () = shutdown.cancelled() => {}
            }
        });
        Ok(Response::new(ReceiverStream::new(parts)))
    }

    async fn import(&self, request: Request<Streaming<ArchivePart>>) -> Result<Response<VolumeDone>, Status> {
        self.allowed.admit(&request)?;
        let mut input = request.into_inner();
        let Kind::Target(target) = next_part(&mut input).await.map_err(failed)? else {
            return Err(Status::invalid_argument("the first message must name the volume"));
        };
        let target = target_of(&self.data_dir, target)?;
        let lock = VolumeLock::take(&target.path)?;
        let stop = self.shutdown.child_token();
        let _stop_on_drop = stop.clone().drop_guard();
        // A task of its own keeps the lock and cleans up when the request is dropped. A shutdown
        // does not wait for it: the next attempt removes what is left.
        let work = tokio::spawn(async move {
            let received = receive_volume(target.clone(), input, stop).await;
            if received.is_err()
                && let Err(error) = blocking(move || target.remove_staging()).await
            {
                tracing::warn!(error = error.message(), "cannot remove an incomplete copy of a volume");
            }
            drop(lock);
            received
        });
        work.await.map_err(|error| Status::internal(error.to_string()))??;
        Ok(Response::new(VolumeDone {}))
    }

    async fn remove_source(&self, request: Request<MoveSource>) -> Result<Response<VolumeDone>, Status> {
        self.allowed.admit(&request)?;
        let MoveSource { volume, identity } = request.into_inner();
        let (data_dir, volume) = (self.data_dir.clone(), volume.unwrap_or_default());
        let path = place(&data_dir, &volume)?;
        let lock = VolumeLock::take(&path)?;
        (self.check_idle)(&volume.name)?;
        let remove = move || {
            let _lock = lock;
            match check_identity(&path, &identity) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
                _ => super::remove(&data_dir, &path).and_then(|()| node_local::record_move(&data_dir, &path)),
            }
        };
        blocking(remove).await?;
        Ok(Response::new(VolumeDone {}))
    }

    async fn discard_copy(&self, request: Request<MoveTarget>) -> Result<Response<VolumeDone>, Status> {
        self.allowed.admit(&request)?;
        let target = target_of(&self.data_dir, request.into_inner())?;
        let lock = VolumeLock::take(&target.path)?;
        let discard = move || {
            let _lock = lock;
            target.discard()
        };
        blocking(discard).await?;
        Ok(Response::new(VolumeDone {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_name_only_volumes() {
        let is_accepted = |name: &str, path: &str| {
            let volume = LocalVolume { name: name.to_owned(), path: path.to_owned(), ..LocalVolume::default() };
            place(Path::new("/data"), &volume).is_ok()
        };
        assert!(is_accepted("pvc-1", "/data/volumes/pvc-1"));
        assert!(!is_accepted("pvc-1", "/other/volumes/pvc-1"));
        for name in ["", "..", ".pvc-1.partial", "pvc-1/rows"] {
            assert!(!is_accepted(name, &format!("/data/volumes/{name}")), "{name}");
        }
    }
}
