//! The node's part in the backups of volumes; see docs/rfd/0020-volume-backups.md.
//!
//! The leader says again and again which tasks the node has. A task needs no master while it runs, so it
//! outlives a change of leader. After the agent's restart it begins again.

mod commands;
mod load;
mod restore;
mod shell;
mod take;
mod upkeep;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use barque_backup::restic::{Backup, Repository, Restic};
use barque_node_client::allowed_masters::AllowedMasters;
use barque_process::errors::chain;
use barque_proto::v1::agent_backup_jobs_server::{AgentBackupJobs, AgentBackupJobsServer};
use barque_proto::v1::agent_backups_server::{AgentBackups, AgentBackupsServer};
use barque_proto::v1::backup_job::Kind;
use barque_proto::v1::backup_job_state::Failure;
use barque_proto::v1::backup_task::Work;
use barque_proto::v1::backup_task_state::Phase;
use barque_proto::v1::{
    BackupJob, BackupJobState, BackupTask, BackupTaskState, DumpBackupChunk, DumpBackupRequest, ResticRepository,
    RestoreCopies, SyncBackupJobsRequest, SyncBackupJobsResponse, VolumeBackup,
};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{DockerRuntime, room};
use crate::volumes::{BACKUPS, node_volumes};

/// A task that no leader has named for so long is stopped.
const ABANDONED: Duration = Duration::from_mins(10);
/// Restores that copy at once, and as many dumps.
const READERS: usize = 2;
const MAX_MEASURED: usize = 256;
/// In the data directory. What restic keeps there is encrypted.
const CACHE: &str = "agent/restic-cache";
/// Of a backup's id, as restic shows it.
const ID_CHARS: usize = 8;
/// For the Pod's command that follows a backup, when the agent stops. The next one runs it again.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum TaskError {
    #[error(transparent)]
    Restic(#[from] barque_backup::restic::Error),
    #[error(transparent)]
    File(#[from] io::Error),
    #[error("{}", crate::engine::message(.0))]
    Engine(#[from] bollard::errors::Error),
    #[error(transparent)]
    NoRoom(#[from] room::NoRoom),
    #[error("the bucket has no backup of this claim")]
    NoBackup,
    #[error("{0}")]
    Refused(String),
}

impl From<Status> for TaskError {
    fn from(status: Status) -> Self {
        Self::Refused(status.message().to_owned())
    }
}

/// What the tasks of a node share.
struct Node {
    runtime: Arc<DockerRuntime>,
    /// One at a time, so that the commands of a Pod with several claims never overlap.
    backups: Semaphore,
    restores: Semaphore,
    /// By id, the bytes in the holes of backups that did not fit on the disk.
    holes: Mutex<BTreeMap<String, u64>>,
    /// What an earlier run of the agent has left is gone.
    recovered: CancellationToken,
}

impl Node {
    fn data_dir(&self) -> &Path {
        &self.runtime.shared.engine.data_dir
    }

    fn remember_holes(&self, backup: &str, bytes: u64) {
        let mut holes = self.holes.lock();
        if holes.len() >= MAX_MEASURED {
            holes.clear();
        }
        holes.insert(backup.to_owned(), bytes);
    }

    /// A new directory for temporary files and mounts.
    async fn scratch(&self) -> io::Result<PathBuf> {
        self.recovered.cancelled().await;
        let all = self.data_dir().join(BACKUPS);
        let own = all.join(self.runtime.shared.engine.world.new_uid());
        let created = own.clone();
        blocking(move || crate::volumes::make_private(&all).and_then(|()| std::fs::create_dir(created))).await?;
        Ok(own)
    }

    async fn open(
        &self,
        repository: Option<ResticRepository>,
        scratch: &Path,
        create: bool,
    ) -> Result<Restic, TaskError> {
        let (given, mut repository) = (repository.unwrap_or_default(), Repository::default());
        (repository.url, repository.region, repository.ca_pem) = (given.url, given.region, given.ca_pem);
        (repository.access_key_id, repository.secret_access_key) = (given.access_key_id, given.secret_access_key);
        (repository.session_token, repository.passwords) = (given.session_token, given.passwords);
        (repository.cpus, repository.mib_per_second) = (given.cpus, given.mib_per_second);
        Ok(Restic::open(repository, scratch, Some(&self.data_dir().join(CACHE)), create).await?)
    }

    /// Undoes whatever a task has left in its directory.
    async fn clean_up(&self, scratch: PathBuf) {
        let mounts = scratch.clone();
        // First, because a CSI volume may be waiting to be detached.
        let unmounted = blocking(move || barque_mounts::unmount_beneath(&mounts)).await;
        let after = commands::run_pending(&self.runtime.shared.engine, &scratch);
        let stopping = async {
            self.runtime.shutdown.cancelled().await;
            tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
        };
        tokio::select! {
            ran = after => if let Err(error) = ran {
                tracing::warn!(%error, "the command after a backup failed");
            },
            () = stopping => return,
        }
        let removed = blocking(move || barque_mounts::unmount_and_remove(&scratch)).await;
        if let Err(error) = unmounted.and(removed) {
            tracing::warn!(%error, "cannot remove the temporary files of a backup");
        }
    }

    async fn recover(&self) {
        let data_dir = self.data_dir().to_owned();
        for entry in std::fs::read_dir(data_dir.join(BACKUPS)).into_iter().flatten().flatten() {
            self.clean_up(entry.path()).await;
        }
        if let Err(error) = blocking(move || node_volumes::restore::discard_all(&data_dir)).await {
            tracing::warn!(%error, "cannot remove the copy of an interrupted restore");
        }
        self.recovered.cancel();
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

fn described(backup: &Backup) -> VolumeBackup {
    VolumeBackup {
        id: backup.id.chars().take(ID_CHARS).collect(),
        time: backup.time,
        claim_uid: backup.claim_uid.clone(),
        consistency: backup.consistency.name().to_owned(),
        bytes: None,
    }
}

fn ended(phase: Phase, backups: Vec<VolumeBackup>, message: String) -> BackupJobState {
    BackupJobState { task: Some(BackupTaskState { phase: phase.into(), message, backups }), ..Default::default() }
}

fn failed(error: &TaskError) -> BackupJobState {
    let mut state = ended(Phase::Failed, Vec::new(), chain(error));
    state.set_failure(match error {
        TaskError::NoRoom(room::NoRoom::Before { .. } | room::NoRoom::Meanwhile) => Failure::NoRoom,
        TaskError::NoBackup | TaskError::Restic(barque_backup::restic::Error::NoRepository) => Failure::NoBackup,
        _ => Failure::Other,
    });
    state
}

fn done(backups: Vec<VolumeBackup>, warning: String) -> BackupJobState {
    ended(Phase::Done, backups, warning)
}

/// The end of a task, with all that the repository has.
fn listing(restic: &Restic, warning: String) -> BackupJobState {
    let mut state = done(restic.backups.iter().map(described).collect(), warning);
    state.taken_by = restic.backups.iter().filter_map(|it| Some((described(it).id, it.task.clone()?))).collect();
    state
}

/// A task as its work sees it.
struct Task {
    /// As the leader has named it last. The channel closes when it no longer does.
    wanted: watch::Receiver<BackupTask>,
    state: watch::Sender<BackupJobState>,
    shutdown: CancellationToken,
    copies: RestoreCopies,
}

impl Task {
    /// Runs a part of the work, unless the task is stopped first.
    async fn unless_stopped<T>(&self, work: impl Future<Output = Result<T, TaskError>>) -> Result<T, TaskError> {
        let mut wanted = self.wanted.clone();
        let abandoned = async { while matches!(timeout(ABANDONED, wanted.changed()).await, Ok(Ok(()))) {} };
        tokio::select! {
            biased;
            outcome = work => outcome,
            () = abandoned => Err(TaskError::Refused("no leader has asked for it for ten minutes".to_owned())),
            () = self.shutdown.cancelled() => Err(TaskError::Refused("the agent has stopped".to_owned())),
        }
    }

    async fn run(self, node: Arc<Node>, kind: Option<Kind>) {
        let outcome = self.work(&node, kind.as_ref()).await;
        // The next agent does it again.
        if !self.shutdown.is_cancelled() {
            self.state.send_replace(outcome.unwrap_or_else(|error| failed(&error)));
        }
    }

    async fn work(&self, node: &Node, kind: Option<&Kind>) -> Result<BackupJobState, TaskError> {
        let task = self.wanted.borrow().clone();
        if let Some(Work::Restore(options)) = &task.work {
            let leaves_empty = matches!(kind, Some(Kind::Restore(job)) if job.leave_empty);
            return restore::run(node, self, &task, options, leaves_empty).await;
        }
        let begin = async {
            let permit = if task.work.is_some() { Some(node.backups.acquire().await) } else { None };
            Ok((permit, node.scratch().await?))
        };
        let (_permit, scratch) = self.unless_stopped(begin).await?;
        let mut input = None;
        let work = async {
            match (&task.work, kind) {
                (Some(Work::Take(options)), Some(Kind::Take(job))) => {
                    take::run(node, &task, options, job, &scratch).await
                }
                (None, Some(Kind::Prune(job))) => upkeep::prune(node, &task, job, &scratch).await,
                (None, Some(Kind::Verify(job))) => upkeep::verify(node, &task, job, &scratch).await,
                (None, Some(Kind::Load(job))) => load::run(node, &task, job, &scratch, &mut input).await,
                _ => Err(TaskError::Refused("the agent does not know this task; upgrade it".to_owned())),
            }
        };
        let outcome = self.unless_stopped(Box::pin(work)).await;
        node.clean_up(scratch).await;
        drop(input);
        outcome
    }
}

struct Service {
    node: Arc<Node>,
    allowed: Arc<AllowedMasters>,
    /// By id.
    tasks: Mutex<BTreeMap<String, (watch::Sender<BackupTask>, watch::Receiver<BackupJobState>)>>,
    dumps: Arc<Semaphore>,
}

/// Adds the service to the agent's port.
pub(super) fn add(routes: Routes, runtime: Arc<DockerRuntime>, allowed: Arc<AllowedMasters>) -> Routes {
    let (tasks, shutdown) = (runtime.tasks.clone(), runtime.shutdown.clone());
    let (backups, restores) = (Semaphore::new(1), Semaphore::new(READERS));
    let node =
        Arc::new(Node { runtime, backups, restores, holes: Mutex::default(), recovered: CancellationToken::new() });
    let recovering = Arc::clone(&node);
    tasks.spawn(shutdown.run_until_cancelled_owned(async move { recovering.recover().await }));
    let dumps = Arc::new(Semaphore::new(READERS));
    let service = Arc::new(Service { node, allowed, tasks: Mutex::default(), dumps });
    routes
        .add_service(AgentBackupsServer::from_arc(Arc::clone(&service)))
        .add_service(AgentBackupJobsServer::from_arc(service))
}

impl Service {
    /// Makes these the node's tasks, and returns their states.
    fn assign(&self, term: u64, jobs: Vec<BackupJob>) -> Result<Vec<BackupJobState>, Status> {
        let runtime = &self.node.runtime;
        if term < runtime.term.load(Ordering::Relaxed) {
            return Err(Status::failed_precondition("there is a later leader"));
        }
        let (mut tasks, mut states) = (self.tasks.lock(), Vec::new());
        tasks.retain(|id, _| jobs.iter().any(|job| job.task.as_ref().is_some_and(|task| task.id == *id)));
        for job in jobs {
            let (task, kind, copies) = (job.task.unwrap_or_default(), job.kind, job.copies.unwrap_or_default());
            let (wanted, state) = tasks.entry(task.id.clone()).or_insert_with(|| {
                let ((asking, wanted), (state, reported)) =
                    (watch::channel(task.clone()), watch::channel(BackupJobState::default()));
                let work = Task { wanted, state, shutdown: runtime.shutdown.clone(), copies }
                    .run(Arc::clone(&self.node), kind);
                runtime.tasks.spawn(Box::pin(work));
                (asking, reported)
            });
            wanted.send_replace(task);
            states.push(state.borrow().clone());
        }
        Ok(states)
    }
}

#[tonic::async_trait]
impl AgentBackupJobs for Service {
    async fn sync(&self, request: Request<SyncBackupJobsRequest>) -> Result<Response<SyncBackupJobsResponse>, Status> {
        self.allowed.admit(&request)?;
        let SyncBackupJobsRequest { term, jobs } = request.into_inner();
        Ok(Response::new(SyncBackupJobsResponse { states: self.assign(term, jobs)? }))
    }
}

#[tonic::async_trait]
impl AgentBackups for Service {
    type DumpStream = BoxStream<'static, Result<DumpBackupChunk, Status>>;

    async fn dump(&self, request: Request<DumpBackupRequest>) -> Result<Response<Self::DumpStream>, Status> {
        self.allowed.admit(&request)?;
        let busy = |_| Status::aborted("the node is sending other backups; try again later");
        let permit = Arc::clone(&self.dumps).try_acquire_owned().map_err(busy)?;
        let (request, node) = (request.into_inner(), Arc::clone(&self.node));
        let (output, chunks) = mpsc::channel(1);
        let work = self.node.runtime.tasks.spawn(async move {
            let scratch = node.scratch().await?;
            let dump = async {
                let restic = node.open(request.repository, &scratch, false).await?;
                Ok(restic.dump(restore::choose(&restic, &request.backup, "")?, &output).await?)
            };
            let stopped = || Err(TaskError::Refused("it was interrupted".to_owned()));
            let outcome = tokio::select! {
                outcome = dump => outcome,
                () = output.closed() => stopped(),
                () = node.runtime.shutdown.cancelled() => stopped(),
            };
            node.clean_up(scratch).await;
            drop(permit);
            outcome
        });
        let failure = futures::stream::once(work).filter_map(async |outcome| match outcome {
            Ok(outcome) => outcome.err().map(|error| Err(Status::failed_precondition(chain(&error)))),
            Err(error) => Some(Err(Status::internal(error.to_string()))),
        });
        Ok(Response::new(ReceiverStream::new(chunks).map(|data| Ok(DumpBackupChunk { data })).chain(failure).boxed()))
    }
}
