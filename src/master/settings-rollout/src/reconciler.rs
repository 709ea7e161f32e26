//! The loop in which a master follows the cluster's settings.

use std::sync::Arc;
use std::time::Duration;

use barque_admin::settings::{Failure, Progress};
use barque_api::world::World;
use barque_apiserver::HealthCheck;
use barque_master_core::error::ServerError;
use barque_master_core::records;
use barque_master_core::restart_lock::{self, Blocked};
use barque_process::errors::chain;
use barque_process::files::FileError;
use barque_process::tick;
use barque_raft::RaftStore;
use barque_store::{Snapshot, Store, StoreError};
use barque_upgrade::Upgrader;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::active::Active;
use super::ranges::Ranges;
use super::reports::{self, REPORTS, Report};
use super::versions::{self, AUTHOR, VERSIONS, Version};
use super::{migrate, standby};

const PERIOD: Duration = Duration::from_secs(1);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between reads of the files of `auth`, which a master reloads while it runs.
const DIGEST_PERIOD: Duration = Duration::from_secs(5);
const LOCK_PURPOSE: &str = "settings";
/// Longer than a drain and a start.
const LOCK_TTL: Duration = Duration::from_mins(2);
/// How long the leader lets followers restart first.
const FOLLOWERS_FIRST: Duration = Duration::from_mins(1);

/// Runs on every master. What only the leader decides is in [`undo`](crate::undo).
pub struct Reconciler {
    active: Arc<Active>,
    store: RaftStore,
    world: World,
    readiness: Arc<dyn HealthCheck>,
    /// Kept while it may roll this master back.
    upgrader: Option<Arc<Upgrader>>,
    report: Report,
    digested: Instant,
    /// The latest version that was adopted or found unusable.
    evaluated: u64,
    /// Since when that version has been waiting for a restart.
    pending: Option<Instant>,
    /// A version of the settings, and what this master's file implies beyond it.
    implied: Option<(u64, Vec<String>)>,
}

impl Reconciler {
    /// Of a replica.
    pub fn new(
        active: Arc<Active>,
        store: RaftStore,
        readiness: Arc<dyn HealthCheck>,
        upgrader: Arc<Upgrader>,
        world: World,
    ) -> Self {
        let config = &active.config;
        let progress = Progress { name: config.name.clone(), failure: active.failure.clone(), ..Progress::default() };
        let report = Report {
            progress,
            sections: Some(config.digests()),
            ranges: Ranges::of(config),
            not_backed_up: reports::not_backed_up(config),
            ..Report::default()
        };
        let (digested, upgrader) = (Instant::now(), Some(upgrader));
        Self { active, store, world, readiness, upgrader, report, digested, evaluated: 0, pending: None, implied: None }
    }

    /// To be run once the master listens. It opens the [gate](super::Gate), cancels `restart` for
    /// a graceful restart, and returns if the master must stop serving at once.
    pub async fn run(mut self, gate: watch::Sender<bool>, restart: &CancellationToken) -> ServerError {
        log_failure(self.active.pass_trial());
        let mut changes = self.store.view().subscribe_to(&[VERSIONS, REPORTS]);
        while let Err(error) = self.store.read_barrier(CATCH_UP_TIMEOUT).await {
            if error != StoreError::ReadTimeout {
                sleep(PERIOD).await;
            }
        }
        if self.lacks_settings() {
            info!("restarting to inherit the cluster's settings");
            return ServerError::Restart;
        }
        loop {
            if let Some(reason) = standby::conflict(&self.store, &self.active.config) {
                error!(reason, "this master has stopped serving");
                log_failure(self.active.update(|local| local.has_range_conflict = true));
                return ServerError::Restart;
            }
            gate.send_replace(true);
            match self.step().await {
                Ok(true) => {
                    restart.cancel();
                    // Another step might release the lock.
                    return std::future::pending().await;
                }
                Ok(false) => {}
                Err(error) => debug!(%error, "syncing the cluster's settings failed; retrying"),
            }
            let _ = timeout_at(tick::after(PERIOD), changes.changed()).await;
        }
    }

    /// A master that lost its data, or joined without the settings, does not serve yet.
    /// So it need not wait for its turn.
    fn lacks_settings(&mut self) -> bool {
        if self.active.is_new
            && let Ok(Some(latest)) = versions::latest(&self.store.view().snapshot())
        {
            self.evaluate(&latest);
        }
        self.pending.is_some()
    }

    /// True if the master is to restart now.
    async fn step(&mut self) -> Result<bool, StoreError> {
        if !self.commit_local_copy().await? {
            return Ok(false);
        }
        // An error is in the cluster's status, and the master keeps the settings that it has.
        let snapshot = self.store.view().snapshot();
        let latest = versions::latest(&snapshot)?;
        if let Some(latest) = &latest {
            self.evaluate(latest);
        }
        let latest = latest.unwrap_or_default();
        self.refresh_digest();
        self.refresh_settled(&latest).await;
        self.report.digests = migrate::digests_for_old_masters(&self.store);
        reports::publish(&self.store, &self.world, &self.report).await?;
        self.write_down_implied(&snapshot, &latest).await?;
        if let Some(since) = self.pending
            && self.take_turn(since).await
        {
            return Ok(true);
        }
        if self.readiness.check().is_ok() {
            restart_lock::release(&self.store, &self.world, self.store.id(), LOCK_PURPOSE).await?;
        }
        Ok(false)
    }

    /// Commits the settings of an installation or a restore. So too those that a restored backup
    /// predates: dropping them could open the cluster. False if that must be tried again.
    async fn commit_local_copy(&self) -> Result<bool, StoreError> {
        let snapshot = self.store.view().snapshot();
        let (Some(settings), proposal) = self.active.local() else { return Ok(true) };
        if proposal.is_none() && snapshot.count(VERSIONS) > 0 {
            return Ok(true);
        }
        let is_current = versions::latest(&snapshot)?.is_some_and(|it| it.settings == settings && !it.unconfirmed);
        if !is_current {
            // The masters of `barque dev` start together, so any may be the first to commit.
            let proposal = proposal.or_else(|| settings.is_seed().then(|| "install".to_owned()));
            let note = proposal.unwrap_or_else(|| format!("recovered from {}", self.active.config.name));
            let version = versions::next(&snapshot, &self.world, AUTHOR, &note, settings)?;
            let (preconditions, ops) = versions::append(&snapshot, &version);
            if !records::commit(&self.store, &self.world, preconditions, ops).await? {
                return Ok(false);
            }
        }
        log_failure(self.active.update(|local| local.proposal = None));
        Ok(false)
    }

    fn evaluate(&mut self, latest: &Version) {
        let (version, progress) = (latest.version, &mut self.report.progress);
        if std::mem::replace(&mut self.evaluated, version) == version || progress.error(version).is_some() {
            return;
        }
        (self.pending, progress.failure, progress.waiting) = (None, None, None);
        match self.active.adopt(version, &latest.settings) {
            Ok(Some(overridden)) => {
                info!(version, ?overridden, "the cluster's settings are in effect");
                (progress.version, progress.overridden) = (version, overridden);
            }
            Ok(None) => self.pending = Some(Instant::now()),
            Err(error) => {
                error!(version, error, "cannot use the cluster's settings; keeping the previous ones");
                // An earlier version may be waiting for a restart, and nobody wants it any more.
                log_failure(self.active.update(|local| local.trial = None));
                progress.failure = Some(Failure { version, error });
            }
        }
    }

    fn refresh_digest(&mut self) {
        if self.digested.elapsed() >= DIGEST_PERIOD {
            self.digested = Instant::now();
            self.report.sections.get_or_insert_default().extend(self.active.config.digests().remove_entry("auth"));
        }
    }

    async fn refresh_settled(&mut self, latest: &Version) {
        if let Some(upgrader) = self.upgrader.clone() {
            if tokio::task::spawn_blocking(move || upgrader.may_roll_back()).await.unwrap_or(true) {
                return;
            }
            self.upgrader = None;
        }
        self.report.settled = migrate::settled(&self.active.config, &latest.settings);
    }

    /// See [`migrate`]. A version that follows an unconfirmed one would keep that from being undone.
    async fn write_down_implied(&mut self, snapshot: &Snapshot, latest: &Version) -> Result<(), StoreError> {
        if self.report.settled.is_empty() || latest.unconfirmed {
            return Ok(());
        }
        self.implied.take_if(|(version, _)| *version != latest.version);
        let (_, implied) =
            self.implied.get_or_insert_with(|| (latest.version, migrate::implied(&self.active, &latest.settings)));
        let masters: Vec<_> = reports::all(&self.store).into_iter().map(|(_, report)| report).collect();
        let Some(settings) = migrate::written_down(&latest.settings, latest.version, implied, &masters) else {
            return Ok(());
        };
        let version = versions::next(snapshot, &self.world, AUTHOR, migrate::NOTE, settings)?;
        let (preconditions, ops) = versions::append(snapshot, &version);
        if records::commit(&self.store, &self.world, preconditions, ops).await? {
            info!(version = version.version, options = ?version.changed, "recorded options in the cluster's settings");
        }
        Ok(())
    }

    fn is_leader(&self) -> bool {
        self.store.status().leader == Some(self.store.id())
    }

    /// Whether another master that is up has yet to apply the latest version.
    fn is_another_behind(&self) -> bool {
        reports::behind(&self.store, self.evaluated).iter().any(|id| *id != self.store.id())
    }

    /// A master that cannot use the latest version. The rollout stops there.
    fn failed_master(&self) -> Option<String> {
        reports::failed_master(&reports::published(&self.store), self.evaluated)
    }

    /// The leader goes last, so that leadership moves once.
    async fn take_turn(&mut self, since: Instant) -> bool {
        self.report.progress.waiting = self.failed_master().map(|name| format!("{name} cannot use this version"));
        if self.report.progress.waiting.is_some() {
            return false;
        }
        if self.is_leader() && since.elapsed() < FOLLOWERS_FIRST && self.is_another_behind() {
            return false;
        }
        let changed_at = self.store.view().snapshot().list(VERSIONS, None).last().map(|record| record.revision());
        let turn =
            restart_lock::acquire(&self.store, &self.world, self.store.id(), LOCK_PURPOSE, LOCK_TTL, changed_at).await;
        // The previous holder may have reported a failure just before it released the lock.
        if self.failed_master().is_some() {
            return false;
        }
        self.report.progress.waiting = match &turn {
            Ok(()) => {
                info!(version = self.evaluated, "restarting to apply the cluster's settings");
                None
            }
            Err(Blocked::Contended | Blocked::Store(_)) => None,
            Err(blocked) => Some(blocked.to_string()),
        };
        turn.is_ok()
    }
}

fn log_failure(written: Result<(), FileError>) {
    if let Err(error) = written {
        warn!(error = chain(&error), "cannot update the copy of the cluster's settings");
    }
}
