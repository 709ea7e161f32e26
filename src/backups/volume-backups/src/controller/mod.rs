//! The leader's loop. It records each task before a node hears of it, so the next leader goes on with the same one.
//! All that it decides is in pure modules; this one and those below it only read, call and write.

mod catalogs;
mod copies;
mod nodes;
mod relocations;
mod volumes;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use barque_api::volume_restore::Restore;
use barque_api::{Object, Reason, StatusError};
use barque_backup::History;
use barque_proto::v1::BackupJob;
use barque_runtime::{Duty, DutyContext, EventSource, Loop, LoopError, Pass, Write, WriteKind, drive};
use barque_store::Snapshot;
use barque_store::tables::registry;
use tokio::time::Instant;
use tracing::warn;

use crate::claims::{self, CLAIMS, Claim, VOLUMES};
use crate::record::RECORDS;
use crate::state::STATES;
use crate::{VolumeBackups, schedule};

const NAME: &str = "volume-backups";
/// While a node has a task, and while a restore waits for something else.
const POLL: Duration = Duration::from_millis(300);
const SLOW_POLL: Duration = Duration::from_secs(2);
/// The wall clock may jump.
const MAX_PAUSE: Duration = Duration::from_mins(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(6);
/// Between two attempts to fill a volume, or to reach a catalog.
const RETRY_PAUSE: Duration = Duration::from_secs(15);

#[async_trait]
impl Duty for VolumeBackups {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, context: DutyContext) {
        let (nodes, sent, paused, joined) = Default::default();
        let backups = drive(Controller { master: self, nodes, sent, paused, joined }, &context);
        tokio::join!(backups, drive(copies::Controller::new(self), &context));
    }
}

struct Controller<'a> {
    master: &'a VolumeBackups,
    /// Those that have or had a task.
    nodes: BTreeMap<String, nodes::Link>,
    /// By id, so that credentials are read once for each.
    sent: BTreeMap<String, BackupJob>,
    /// Until when each restore or catalog that has failed waits.
    paused: BTreeMap<String, Instant>,
    /// While volumes wait for machines: the most that have been there, and since when.
    joined: Option<(usize, Instant)>,
}

impl Loop for Controller<'_> {
    const NAME: &'static str = NAME;
    const WATCHES: &'static [&'static str] =
        &[CLAIMS, VOLUMES, "namespaces", registry::VOLUME_BACKUPS.resource, registry::VOLUME_LINEAGES.resource];
    const REST: Duration = Duration::from_millis(100);

    async fn pass(&mut self, pass: &mut Pass<'_>) -> Result<(), LoopError> {
        let (context, config) = (pass.context, &self.master.config.volumes);
        let (snapshot, now) = (context.store.view().snapshot(), context.world.now().as_second());
        let has_restore = |volume: &std::sync::Arc<barque_store::Record>| Restore::of(volume.object()).is_some();
        let has_records = snapshot.count(RECORDS.resource()) + snapshot.count(STATES.resource()) > 0;
        if !config.enabled && !has_records && !snapshot.list(VOLUMES, None).any(has_restore) {
            return Ok(());
        }
        let (mut history, epoch) = (History::of(&snapshot)?, context.token.term().epoch());
        if history.epoch() != epoch || !History::is_stored(&snapshot) {
            history.enter(epoch, now);
            context.commit(Vec::new(), vec![history.put()]).await?;
            pass.again_after(Duration::ZERO);
            return Ok(());
        }
        let claims = claims::all(&snapshot, config)?;
        self.paused.retain(|_, until| *until > Instant::now());
        if self.follow_bucket(pass, &snapshot, &claims).await? {
            pass.again_after(Duration::ZERO);
            return Ok(());
        }
        let changes = schedule::changes(&snapshot, &claims, config.concurrency, now, || context.world.new_uid());
        for (index, next) in &changes {
            save(context, &snapshot, &claims[*index], next).await?;
        }
        if !changes.is_empty() || self.sync_catalogs(pass, &snapshot, &claims).await? {
            pass.again_after(Duration::ZERO);
            return Ok(());
        }
        for claim in claims.iter().filter(|claim| claim.is_obsolete()) {
            context.commit(claim.unchanged(&snapshot), claim.deletion()).await?;
        }
        self.advance_volumes(pass, &snapshot, &claims).await;
        self.follow_jobs(pass, &snapshot, &claims).await;
        if !self.nodes.is_empty() {
            pass.again_after(POLL);
        }
        if claims.iter().any(|claim| claim.restore().is_some() || claim.loading().is_some()) {
            pass.again_after(SLOW_POLL);
        }
        if let Some(seconds) = claims.iter().filter_map(|claim| schedule::due_in(claim, now)).min() {
            pass.again_after(Duration::from_secs(seconds.max(1)).min(MAX_PAUSE));
        }
        Ok(())
    }
}

/// If the records have changed since the snapshot, that starts another pass.
async fn save(context: &DutyContext, snapshot: &Snapshot, before: &Claim, next: &Claim) -> Result<(), LoopError> {
    let (repository, lineage) = (&before.repository, &next.state.lineage);
    if next.record.failures > before.record.failures {
        warn!(repository, error = next.record.failure, "a volume's backup failed");
    }
    if let Some(corruption) = lineage.corrupt.get(before.state.lineage.corrupt.len()) {
        warn!(repository, error = corruption.why, "a repository of backups is corrupt");
    }
    if let Some((shrunk, _)) = lineage.collapse().filter(|_| before.state.lineage.collapse().is_none()) {
        warn!(repository, backup = shrunk.id(), "a backup is much smaller than the last good one");
    }
    if let Some((_, error)) =
        next.state.load.failure.as_ref().filter(|_| next.state.load.failures > before.state.load.failures)
    {
        warn!(repository, error, "loading a dump failed");
    }
    context.commit(before.unchanged(snapshot), next.writes(before)).await?;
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
