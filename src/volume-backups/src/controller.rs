//! The leader's loop. It records each task before a node hears of it, so the next leader goes on with the same one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use barque_api::volume_restore::{Phase, Restore};
use barque_api::{Object, Reason, StatusError, node_volumes};
use barque_process::errors::chain;
use barque_proto::v1::agent_backups_client::AgentBackupsClient;
use barque_proto::v1::agent_volumes_client::AgentVolumesClient;
use barque_proto::v1::backup_task::Work;
use barque_proto::v1::backup_task_state::Phase as Reported;
use barque_proto::v1::restore_volume_backup::Mode;
use barque_proto::v1::{
    BackupTask, BackupTaskState, LocateRequest, Presence, ResticRepository, RestoreVolumeBackup, SyncBackupsRequest,
    TakeVolumeBackup,
};
use barque_runtime::{DeleteOptions, Duty, DutyContext, EventSource, Loop, LoopError, Pass, Write, WriteKind, drive};
use barque_store::Snapshot;
use barque_store::tables::registry;
use futures::future::join_all;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tracing::{info, warn};

use crate::claims::{self, CLAIMS, Claim, VOLUMES, check_node};
use crate::record::{RECORDS, Record};
use crate::repositories::{max_output_bytes, volume_for_node};
use crate::{VolumeBackups, restores, schedule};

const NAME: &str = "volume-backups";
/// While a node has a task, and while a restore waits for something else.
const POLL: Duration = Duration::from_millis(300);
const SLOW_POLL: Duration = Duration::from_secs(2);
/// The wall clock may jump.
const MAX_PAUSE: Duration = Duration::from_mins(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(6);
/// A task outlives a shorter silence of its node, such as the agent's restart.
const SILENCE_TIMEOUT: Duration = Duration::from_mins(1);
/// Between two attempts to fill a volume.
const RETRY_PAUSE: Duration = Duration::from_secs(15);

#[async_trait]
impl Duty for VolumeBackups {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, context: DutyContext) {
        let (nodes, access, paused) = Default::default();
        drive(Controller { master: self, nodes, access, paused }, &context).await;
    }
}

struct Controller<'a> {
    master: &'a VolumeBackups,
    /// Those that have or had a task.
    nodes: BTreeMap<String, Link>,
    /// By task.
    access: BTreeMap<String, ResticRepository>,
    /// Until when each restore that has failed to fill its volume waits.
    paused: BTreeMap<String, Instant>,
}

#[derive(Default)]
struct Link {
    channel: Option<Channel>,
    silent_since: Option<Instant>,
}

/// A task with its claim.
struct Assigned<'a> {
    claim: &'a Claim,
    restore: Option<Restore>,
    task: BackupTask,
}

impl Loop for Controller<'_> {
    const NAME: &'static str = NAME;
    const WATCHES: &'static [&'static str] = &[CLAIMS, VOLUMES, "namespaces", registry::VOLUME_BACKUPS.resource];
    const REST: Duration = Duration::from_millis(100);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let (context, config) = (pass.context, &self.master.config.volumes);
        let (snapshot, now) = (context.store.view().snapshot(), context.world.now().as_second());
        let has_restore = |volume: &std::sync::Arc<barque_store::Record>| Restore::of(volume.object()).is_some();
        if !config.enabled && snapshot.count(RECORDS.resource()) == 0 && !snapshot.list(VOLUMES, None).any(has_restore)
        {
            return Ok(());
        }
        let claims = claims::all(&snapshot, config)?;
        let changes = schedule::changes(&snapshot, &claims, config.concurrency, now, || context.world.new_uid());
        for (index, record) in &changes {
            write_record(context, &snapshot, &claims[*index], record).await?;
        }
        for claim in claims.iter().filter(|claim| claim.is_obsolete()) {
            context
                .commit(vec![RECORDS.unchanged(&snapshot, &claim.repository)], vec![RECORDS.delete(&claim.repository)])
                .await?;
        }
        if !changes.is_empty() {
            pass.again_after(Duration::ZERO);
            return Ok(());
        }
        for claim in claims.iter().filter(|claim| claim.restore().is_some()) {
            pass.again_after(SLOW_POLL);
            if let Err(error) = self.advance(context, &snapshot, claim).await {
                pass.report(&error);
            }
        }
        self.follow_tasks(pass, &snapshot, &claims).await?;
        if !self.nodes.is_empty() {
            pass.again_after(POLL);
        }
        if let Some(seconds) = claims.iter().filter_map(|claim| schedule::due_in(claim, now)).min() {
            pass.again_after(Duration::from_secs(seconds.max(1)).min(MAX_PAUSE));
        }
        Ok(())
    }
}

/// If the record has changed since the snapshot, that starts another pass.
async fn write_record(
    context: &DutyContext,
    snapshot: &Snapshot,
    claim: &Claim,
    record: &Record,
) -> Result<(), LoopError> {
    let name = &claim.repository;
    if record.failures > claim.record.failures {
        warn!(repository = name, error = record.failure, "a volume's backup failed");
    }
    context.commit(vec![RECORDS.unchanged(snapshot, name)], vec![RECORDS.put(name, record)]).await?;
    Ok(())
}

async fn write(
    context: &DutyContext,
    resource: &'static str,
    object: &Object,
    kind: WriteKind,
) -> Result<(), StatusError> {
    let write = Write { resource, namespace: object.namespace().to_owned(), name: object.name().to_owned(), kind };
    match context.client.write(context.token.term(), EventSource(NAME), write).await {
        Err(error) if !matches!(error.reason, Reason::Conflict | Reason::NotFound) => Err(error),
        _ => Ok(()),
    }
}

/// The node, and what it is to do for a claim.
fn assignment(claim: &Claim, is_read: bool) -> Option<(String, Assigned<'_>)> {
    let volume = claim.volume.as_ref()?;
    let (node, id, work, restore) = if let Some(task) = &claim.record.task {
        // Nothing is removed under a restore.
        let keep = if is_read { 0 } else { claim.keep() };
        let take = TakeVolumeBackup {
            claim_uid: task.claim_uid.clone(),
            time: task.started,
            keep,
            keep_days: claim.policy.keep_days,
            max_output_bytes: max_output_bytes(volume),
        };
        (task.node.as_str(), task.id.clone(), Work::Take(take), None)
    } else {
        let restore = claim.restore()?;
        let mode = match restore.phase {
            Phase::Copying => Mode::Copy,
            Phase::Switching => Mode::Replace,
            Phase::Filling => Mode::Fill,
            _ => return None,
        };
        let (backup, claim_uid) =
            (restores::source(claim, &restore).1.to_owned(), restore.of_claim.clone().unwrap_or_default());
        let work = Work::Restore(RestoreVolumeBackup { backup, claim_uid, mode: mode.into() });
        (node_volumes::node(volume)?, restore.id.clone(), work, Some(restore))
    };
    let task = BackupTask { id, repository: None, volume: Some(volume_for_node(volume)), work: Some(work) };
    Some((node.to_owned(), Assigned { claim, restore, task }))
}

impl Controller<'_> {
    async fn advance(&self, context: &DutyContext, snapshot: &Snapshot, claim: &Claim) -> Result<(), StatusError> {
        let is_awaiting = claim.restore().is_some_and(|restore| restore.phase == Phase::Awaiting);
        let (mut presence, mut obstacle) = (None, None);
        if let Some(volume) = claim.volume.as_ref().filter(|_| is_awaiting) {
            presence = self.locate(snapshot, node_volumes::node(volume).unwrap_or_default(), volume).await;
            if restores::is_node_gone(snapshot, volume, presence) {
                let others = self.locate_elsewhere(snapshot, context.token.term().epoch(), volume).await;
                obstacle = restores::against_refilling(&others);
            }
        }
        if let Some(volume) = restores::advanced(snapshot, claim, presence, obstacle) {
            return write(context, VOLUMES, &volume, WriteKind::Update(volume.clone())).await;
        }
        for pod in restores::pods_to_delete(snapshot, claim) {
            let options = DeleteOptions { uid: Some(pod.uid().to_owned()), ..DeleteOptions::default() };
            write(context, "pods", &pod, WriteKind::Delete(options)).await?;
        }
        Ok(())
    }

    /// `None` if the node does not say.
    async fn locate(&self, snapshot: &Snapshot, node: &str, volume: &Object) -> Option<Presence> {
        check_node(snapshot, node).ok()?;
        let call = async {
            let mut agent = AgentVolumesClient::new(self.master.nodes.channel(node).await.ok()?);
            let located = agent.locate(LocateRequest { names: vec![volume.name().to_owned()] }).await.ok()?;
            Some(located.into_inner().locations.first()?.presence())
        };
        timeout(CALL_TIMEOUT, call).await.ok()?
    }

    /// Asks the other nodes that are ready, or have not been heard of since the cluster's restore.
    async fn locate_elsewhere(
        &self,
        snapshot: &Snapshot,
        epoch: u32,
        volume: &Object,
    ) -> Vec<(String, Option<Presence>)> {
        let names = snapshot.list("nodes", None).map(|node| node.key().object.name.to_string());
        let mut nodes: BTreeSet<String> = names.filter(|node| check_node(snapshot, node).is_ok()).collect();
        nodes.extend(barque_runtime::epoch::awaited(snapshot, epoch));
        nodes.remove(node_volumes::node(volume).unwrap_or_default());
        let mut calls = Vec::new();
        for node in &nodes {
            calls.push(self.locate(snapshot, node, volume));
        }
        let found = join_all(calls).await;
        nodes.into_iter().zip(found).collect()
    }

    /// Tells each node its tasks, and records what has become of them.
    async fn follow_tasks(
        &mut self,
        pass: &mut Pass<'_>,
        snapshot: &Snapshot,
        claims: &[Claim],
    ) -> Result<(), LoopError> {
        let (context, now) = (pass.context, Instant::now());
        let restores = claims.iter().filter_map(Claim::restore).filter(|restore| restore.phase != Phase::Failed);
        let read: BTreeSet<String> = restores.map(|restore| restore.repository).collect();
        self.paused.retain(|_, until| *until > now);
        let mut known = std::mem::take(&mut self.access);
        let mut by_node: BTreeMap<String, Vec<Assigned<'_>>> =
            self.nodes.keys().map(|node| (node.clone(), Vec::new())).collect();
        for (node, mut assigned) in
            claims.iter().filter_map(|claim| assignment(claim, read.contains(&claim.repository)))
        {
            let id = assigned.task.id.clone();
            if self.paused.contains_key(&id) {
                continue;
            }
            let access = match (known.remove(&id), &assigned.restore) {
                (Some(access), _) => Ok(access),
                (None, Some(restore)) => {
                    self.master.access(snapshot, restores::source(assigned.claim, restore).0).await
                }
                (None, None) => self.master.access_to_write(snapshot, &assigned.claim.repository).await,
            };
            match access {
                Ok(access) => {
                    self.access.insert(id, access.clone());
                    assigned.task.repository = Some(access);
                    by_node.entry(node).or_default().push(assigned);
                }
                Err(error) => self.record(context, snapshot, &assigned, Err(&chain(&error))).await?,
            }
        }
        let (master, mut calls) = (self.master, Vec::new());
        for (node, assigned) in &by_node {
            let tasks = assigned.iter().map(|it| it.task.clone()).collect();
            let request = SyncBackupsRequest { term: context.token.term().0, tasks };
            calls.push(sync(master, snapshot, node, self.nodes.remove(node).unwrap_or_default(), request));
        }
        for ((node, assigned), (link, outcome)) in by_node.iter().zip(join_all(calls).await) {
            let is_given_up = link.silent_since.is_some_and(|since| since.elapsed() >= SILENCE_TIMEOUT);
            // A node that misses the end of its tasks stops them by itself.
            if !assigned.is_empty() {
                self.nodes.insert(node.clone(), link);
            }
            for (index, assigned) in assigned.iter().enumerate() {
                let report = match &outcome {
                    Ok(states) => states.get(index).ok_or("the node's response is incomplete"),
                    Err(why) if is_given_up => Err(why.as_str()),
                    Err(_) => continue,
                };
                let on_node = |state: &BackupTaskState| match state.phase() {
                    Reported::Failed => {
                        BackupTaskState { message: format!("on {node}: {}", state.message), ..state.clone() }
                    }
                    _ => state.clone(),
                };
                if let Err(error) =
                    self.record(context, snapshot, assigned, report.map(on_node).as_ref().map_err(|why| *why)).await
                {
                    pass.report(&*error);
                }
            }
        }
        Ok(())
    }

    async fn record(
        &mut self,
        context: &DutyContext,
        snapshot: &Snapshot,
        Assigned { claim, restore, .. }: &Assigned<'_>,
        report: Result<&BackupTaskState, &str>,
    ) -> Result<(), LoopError> {
        let Some((restore, volume)) = restore.as_ref().zip(claim.volume.as_ref()) else {
            let record = match report.map(|state| (state.phase(), state)) {
                Ok((Reported::Done, state)) => claim.backed_up(state.backups.clone(), &state.message),
                Ok((Reported::Failed, state)) => claim.record.failed(&state.message),
                Ok(_) => return Ok(()),
                Err(why) => claim.record.failed(why),
            };
            return write_record(context, snapshot, claim, &record).await;
        };
        // First, so that the end of a restore can be told from its cancellation. The node repeats its report.
        if let Ok(state) = report
            && state.phase() == Reported::Done
            && claim.record.restored.as_ref() != Some(&restore.id)
        {
            let is_own = restores::source(claim, restore).0 == claim.repository;
            let record =
                claim.record.after_restore(&restore.id, if is_own { state.backups.clone() } else { Vec::new() });
            return write_record(context, snapshot, claim, &record).await;
        }
        let next = restores::after(restore, report).map(|next| restores::checked(snapshot, claim, restore.phase, next));
        if restore.phase == Phase::Filling && report.is_ok_and(|state| state.phase() == Reported::Failed) {
            self.paused.insert(restore.id.clone(), Instant::now() + RETRY_PAUSE);
        }
        if next.as_ref() != Some(restore) {
            let (phase, backup) =
                (next.as_ref().map(|it| it.phase), report.ok().and_then(|it| it.backups.first()).map(|it| &it.id));
            info!(
                namespace = claim.namespace(),
                claim = claim.name(),
                ?phase,
                backup,
                "a volume's restore has advanced"
            );
            write(context, VOLUMES, volume, WriteKind::Update(restores::with(volume, next.as_ref()))).await?;
        }
        Ok(())
    }
}

async fn sync(
    master: &VolumeBackups,
    snapshot: &Snapshot,
    node: &str,
    link: Link,
    request: SyncBackupsRequest,
) -> (Link, Result<Vec<BackupTaskState>, String>) {
    let call = async {
        check_node(snapshot, node).map_err(|why| why.to_string())?;
        let channel = match link.channel {
            Some(channel) => channel,
            None => master.nodes.channel(node).await.map_err(|error| error.message)?,
        };
        let response = AgentBackupsClient::new(channel.clone()).sync(request).await;
        Ok((channel, response.map_err(|status| format!("node {node}: {}", status.message()))?.into_inner().states))
    };
    match timeout(CALL_TIMEOUT, call).await.unwrap_or_else(|_| Err(format!("node {node} does not respond"))) {
        Ok((channel, states)) => (Link { channel: Some(channel), silent_since: None }, Ok(states)),
        Err(why) => (Link { channel: None, silent_since: link.silent_since.or(Some(Instant::now())) }, Err(why)),
    }
}
