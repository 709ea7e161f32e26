//! Tells each node its jobs, and records what has become of them.

use std::collections::BTreeMap;
use std::time::Duration;

use barque_api::StatusError;
use barque_api::volume_copies::new_id;
use barque_api::volume_restore::Phase;
use barque_process::errors::chain;
use barque_proto::v1::agent_backup_jobs_client::AgentBackupJobsClient;
use barque_proto::v1::backup_job::Kind;
use barque_proto::v1::backup_job_state::Failure;
use barque_proto::v1::backup_task_state::Phase as Reported;
use barque_proto::v1::{BackupJob, BackupJobState, BackupTask, BackupTaskState, SyncBackupJobsRequest};
use barque_runtime::{DutyContext, LoopError, Pass, WriteKind};
use barque_store::Snapshot;
use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tracing::info;

use super::{CALL_TIMEOUT, Controller, RETRY_PAUSE, save, write};
use crate::claims::{Claim, Unavailable, VOLUMES, check_node};
use crate::jobs::{self, Job, Obstacle};
use crate::lineage::Location;
use crate::repositories::{AccessError, place_for_check, volume_for_node};
use crate::{VolumeBackups, loads, reports, restores};

/// A task outlives a shorter silence of its node, such as the agent's restart.
const SILENCE_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct Link {
    channel: Option<Channel>,
    silent_since: Option<Instant>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum NodeError {
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    #[error("{}", .0.message)]
    Connection(#[from] StatusError),
    #[error("{}", .0.message())]
    Refused(#[from] tonic::Status),
    #[error("it does not respond")]
    Timeout,
    #[error("the node's response is incomplete")]
    Incomplete,
}

impl NodeError {
    fn on(&self, node: &str) -> String {
        match self {
            Self::Refused(_) => format!("node {node}: {self}"),
            Self::Timeout => format!("node {node} does not respond"),
            _ => self.to_string(),
        }
    }
}

impl Controller<'_> {
    pub(super) async fn follow_jobs(&mut self, pass: &mut Pass<'_>, snapshot: &Snapshot, claims: &[Claim]) {
        let (mut known, mut reported) = (std::mem::take(&mut self.sent), Vec::new());
        let mut by_node: BTreeMap<String, Vec<(&Claim, Job)>> =
            self.nodes.keys().map(|node| (node.clone(), Vec::new())).collect();
        for claim in claims {
            let Some(job) = jobs::of(snapshot, claims, claim).filter(|it| !self.paused.contains_key(&it.id)) else {
                continue;
            };
            let message = match (&job.obstacle, known.remove(&job.id)) {
                (Some(Obstacle::Catalog), _) => continue,
                (Some(Obstacle::Failure(why)), _) => Err(why.clone()),
                (None, Some(message)) => Ok(message),
                (None, None) => self.message(snapshot, claim, &job).await.map_err(|error| chain(&error)),
            };
            match message {
                Ok(mut message) => {
                    // A restore goes from copying to replacing.
                    message.task.get_or_insert_default().work.clone_from(&job.work);
                    if message.copies.is_none() && matches!(job.kind, Kind::Restore(_)) {
                        message.copies = Some(jobs::restore_copies(snapshot, claims, claim, &job.node));
                    }
                    self.sent.insert(job.id.clone(), message);
                    by_node.entry(job.node.clone()).or_default().push((claim, job));
                }
                Err(why) => reported.push((claim, job, Err(why))),
            }
        }
        let (master, term, mut calls) = (self.master, pass.context.token.term().0, Vec::new());
        for (node, assigned) in &by_node {
            let messages = assigned.iter().map(|(_, job)| self.sent[&job.id].clone()).collect();
            calls.push(sync(master, snapshot, node, self.nodes.remove(node).unwrap_or_default(), term, messages));
        }
        let outcomes = join_all(calls).await;
        for ((node, assigned), (link, outcome)) in by_node.into_iter().zip(outcomes) {
            let is_given_up = link.silent_since.is_some_and(|since| since.elapsed() >= SILENCE_TIMEOUT);
            // A node that misses the end of its tasks stops them by itself.
            if !assigned.is_empty() {
                self.nodes.insert(node.clone(), link);
            }
            let assigned = assigned.into_iter();
            match outcome {
                Ok(states) => reported.extend(assigned.zip(states).map(|((claim, job), it)| (claim, job, Ok(it)))),
                Err(why) if is_given_up => {
                    reported.extend(assigned.map(|(claim, job)| (claim, job, Err(why.on(&node)))));
                }
                Err(_) => {}
            }
        }
        for (claim, job, report) in reported {
            let report = report.as_ref().map_err(String::as_str);
            if let Err(error) = self.record(pass.context, snapshot, claim, &job, report).await {
                pass.report(&*error);
            }
        }
    }

    /// A job with what opens its repository.
    async fn message(&self, snapshot: &Snapshot, claim: &Claim, job: &Job) -> Result<BackupJob, AccessError> {
        let repository = match &job.repository {
            Some(_) if job.writes() => Some(self.master.access_to_write(snapshot, claim).await?),
            Some((name, location)) => Some(self.master.access(snapshot, name, *location).await?),
            None => None,
        };
        let (mut message, mut kind) = (BackupJob::default(), job.kind.clone());
        if let Kind::Take(take) = &mut kind
            && claim.state.is_unlisted
        {
            take.predecessor = Some(self.master.access(snapshot, &claim.repository, Location::FIRST).await?);
        }
        let is_check = matches!(kind, Kind::Restore(_)) && !claim.is_local();
        let volume = claim.volume.as_deref().map(|volume| match snapshot.find("nodes", "", &job.node) {
            Some(node) if is_check => place_for_check(volume, &node.object_once()),
            _ => volume_for_node(volume),
        });
        (message.task, message.kind) =
            (Some(BackupTask { id: job.id.clone(), repository, volume, work: None }), Some(kind));
        Ok(message)
    }

    async fn record(
        &mut self,
        context: &DutyContext,
        snapshot: &Snapshot,
        claim: &Claim,
        job: &Job,
        report: Result<&BackupJobState, &str>,
    ) -> Result<(), LoopError> {
        // For the rest of a restore, the node repeats its report.
        if let Some(next) = reports::after(claim, job, report, context.world.now().as_second()) {
            return save(context, snapshot, claim, &next).await;
        }
        let (Kind::Restore(_), Some(restore), Some(volume)) = (&job.kind, claim.restore(), &claim.volume) else {
            return Ok(());
        };
        let failure = report.map_or(Failure::Other, BackupJobState::failure);
        let (running, copy) = (BackupTaskState::default(), report.ok().and_then(reports::copy_in));
        let report = report.map(|state| state.task.as_ref().unwrap_or(&running));
        let next = restores::after(&restore, report, failure)
            .map(|next| restores::checked(snapshot, claim, restore.phase, next));
        if restore.phase == Phase::Filling && report.is_ok_and(|state| state.phase() == Reported::Failed) {
            self.paused.insert(restore.id.clone(), Instant::now() + RETRY_PAUSE);
        }
        if next.as_ref() != Some(&restore) {
            let (namespace, phase) = (claim.namespace(), next.as_ref().map(|it| it.phase));
            let backup = restores::backup_of(claim, &restore);
            info!(namespace, claim = claim.name(), ?phase, backup, "a volume's restore has advanced");
            // In one write, so that no Pod is ready before its dump is loaded.
            let next = match &next {
                Some(next) => next.applied_to(volume),
                None => restores::ended(volume, copy, new_id(&context.world.new_uid())),
            };
            let next = loads::marked(claim, next);
            write(context, VOLUMES, volume, WriteKind::Update(next)).await?;
        }
        Ok(())
    }
}

async fn sync(
    master: &VolumeBackups,
    snapshot: &Snapshot,
    node: &str,
    link: Link,
    term: u64,
    jobs: Vec<BackupJob>,
) -> (Link, Result<Vec<BackupJobState>, NodeError>) {
    let attempt = async {
        check_node(snapshot, node)?;
        let channel = match link.channel {
            Some(channel) => channel,
            None => master.nodes.channel(node).await?,
        };
        let count = jobs.len();
        let mut agent = AgentBackupJobsClient::new(channel.clone());
        let mut states = agent.sync(SyncBackupJobsRequest { term, jobs }).await?.into_inner().states;
        for task in states.iter_mut().filter_map(|it| it.task.as_mut()).filter(|it| it.phase() == Reported::Failed) {
            task.message = format!("on {node}: {}", task.message);
        }
        if states.len() == count { Ok((channel, states)) } else { Err(NodeError::Incomplete) }
    };
    match timeout(CALL_TIMEOUT, attempt).await.unwrap_or(Err(NodeError::Timeout)) {
        Ok((channel, states)) => (Link { channel: Some(channel), silent_since: None }, Ok(states)),
        Err(why) => (Link { channel: None, silent_since: link.silent_since.or(Some(Instant::now())) }, Err(why)),
    }
}
