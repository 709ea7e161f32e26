//! Carries out the actions of an upgrade on the service of this process.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use barque_process::{errors, program};
use bytes::Bytes;
use nix::unistd::alarm;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tonic::Status;

use crate::digest::{Digest, DigestCache};
use crate::error::Error;
use crate::protocol::{Action, Report, TrialReport};
use crate::staging::Staging;
use crate::system;
use crate::trial::{Trial, TrialState, Uptime};

/// Actions at once. Each takes a blocking thread.
const MAX_ACTIONS: usize = 8;

type HealthCheck = Box<dyn Fn() -> Result<(), String> + Send + Sync>;

/// A service's side of an upgrade.
pub struct Upgrader {
    enabled: bool,
    staging: Staging,
    /// Where this process was started from.
    program: PathBuf,
    /// What systemd starts.
    installed: PathBuf,
    feature_level: u32,
    writable_level: u32,
    health: OnceLock<HealthCheck>,
    digests: DigestCache,
    changing: Mutex<()>,
    slots: Arc<Semaphore>,
    runtime: Handle,
}

impl Upgrader {
    /// `feature_level` is the highest that this binary reads; an agent's is 0.
    /// Actions run on the blocking threads of the current runtime.
    pub fn new(data_dir: &Path, enabled: bool, feature_level: u32) -> Arc<Self> {
        let program = program::path().unwrap_or_else(|_| system::OWN_BINARY.into());
        Self::started_from(program, data_dir, enabled, feature_level)
    }

    fn started_from(program: PathBuf, data_dir: &Path, enabled: bool, feature_level: u32) -> Arc<Self> {
        let staging = Staging::new(data_dir);
        let trial = Trial::load(&staging).filter(|_| staging.contains(&program));
        Arc::new(Self {
            enabled,
            staging,
            feature_level,
            writable_level: trial.as_ref().map_or(feature_level, |trial| trial.feature_level.min(feature_level)),
            installed: trial.map_or_else(|| program.clone(), |trial| trial.path),
            program,
            health: OnceLock::new(),
            digests: DigestCache::default(),
            changing: Mutex::default(),
            slots: Arc::new(Semaphore::new(MAX_ACTIONS)),
            runtime: Handle::current(),
        })
    }

    /// The highest feature level that this process may let the cluster reach: a staged
    /// binary must leave data that the installed one can open.
    pub fn writable_level(&self) -> u32 {
        self.writable_level
    }

    /// Whether this process runs a staged binary that an older, installed one could still replace. It may hash a file.
    pub fn may_roll_back(&self) -> bool {
        self.runs_staged() && !matches!(self.trial(), Ok(None))
    }

    /// Call once the service has started. `check` says why it is not healthy.
    pub fn serving(&self, check: impl Fn() -> Result<(), String> + Send + Sync + 'static) {
        // A second check would be ignored, and no caller has one.
        let _ = self.health.set(Box::new(check));
    }

    /// Carries out an action of an authorized caller, to its end even if the caller leaves.
    /// `data` is the chunk of an upload. A refusal has the code `FailedPrecondition`.
    pub async fn perform(self: Arc<Self>, action: Action, data: Bytes) -> Result<Report, Status> {
        let slot = Arc::clone(&self.slots).try_acquire_owned();
        let slot = slot.map_err(|_| Status::resource_exhausted("too many upgrade requests"))?;
        let runtime = self.runtime.clone();
        let done = runtime.spawn_blocking(move || {
            let _slot = slot;
            self.act(&action, &data)
        });
        let result = done.await.map_err(|error| Status::unavailable(error.to_string()))?;
        result.map_err(|error| Status::failed_precondition(errors::chain(&error)))
    }

    fn act(&self, action: &Action, data: &[u8]) -> Result<Report, Error> {
        if !self.enabled {
            return Err(Error::Disabled);
        }
        if action.is_notable() {
            tracing::info!(%action, "running an upgrade step");
        }
        let _changing = (*action != Action::Status).then(|| self.changing.lock());
        let mut log = String::new();
        match action {
            Action::Status => {}
            Action::Log => log = self.trial()?.map(|trial| system::journal(&trial.instance)).unwrap_or_default(),
            Action::CheckRestart => drop(system::supervisor()?),
            Action::CheckInstall => drop(self.check_install()?),
            Action::Upload { sha256, size, offset } => self.upload(sha256, *size, *offset, data)?,
            Action::Verify(sha256) => self.verify(sha256)?,
            // A repeated request, which the restarted service has got.
            Action::Try { instance, .. } | Action::Restart(instance) if *instance != system::instance() => {}
            Action::Try { sha256, seconds, .. } => self.start_trial(sha256, *seconds)?,
            Action::Restart(_) => system::restart(&system::supervisor()?)?,
            Action::Confirm(sha256) => self.confirm(sha256)?,
            Action::Install(sha256) => self.install(sha256)?,
            Action::Discard => self.discard()?,
        }
        Ok(Report {
            instance: system::instance(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            running: self.running()?,
            installed: self.installed()?,
            staged: self.staging.staged(),
            runs_staged: self.runs_staged(),
            holds_feature_level: self.writable_level < self.feature_level,
            unready: self.health.get().map_or_else(|| Some("it is starting".to_owned()), |check| check().err()),
            trial: self.trial()?.map(|trial| TrialReport { sha256: trial.to, state: trial.state }),
            log,
        })
    }

    fn running(&self) -> Result<Digest, Error> {
        Ok(self.digests.get(Path::new(system::OWN_BINARY))?)
    }

    fn installed(&self) -> Result<Digest, Error> {
        Ok(self.digests.get(&self.installed)?)
    }

    fn runs_staged(&self) -> bool {
        self.staging.contains(&self.program)
    }

    /// The record, unless it is obsolete.
    fn trial(&self) -> Result<Option<Trial>, Error> {
        let installed = self.installed()?;
        Ok(Trial::load(&self.staging).filter(|trial| trial.from == installed))
    }

    /// Returns the service's unit.
    fn check_install(&self) -> Result<String, Error> {
        let unit = system::supervisor()?;
        system::check_replaceable(&self.installed)?;
        self.staging.check_owner()?;
        Ok(unit)
    }

    fn upload(&self, sha256: &Digest, size: u64, offset: u64, chunk: &[u8]) -> Result<(), Error> {
        if offset + chunk.len() as u64 > size {
            return Err(Error::OutOfOrder);
        }
        if offset == 0 {
            self.staging.prune(&self.program)?;
            self.staging.begin(sha256, size)?;
        }
        self.staging.write(sha256, offset, chunk)
    }

    fn verify(&self, sha256: &Digest) -> Result<(), Error> {
        if *sha256 == self.installed()? {
            return system::check_binary(&self.installed);
        }
        let checked = system::check_binary(&self.staging.finish(sha256)?);
        if checked.is_err() {
            self.staging.prune(&self.program)?;
        }
        checked
    }

    fn start_trial(&self, sha256: &Digest, timeout_seconds: u32) -> Result<(), Error> {
        let (unit, from) = (self.check_install()?, self.installed()?);
        if from != self.running()? {
            return Err(Error::NotInstalled);
        }
        if !self.staging.binary(sha256).exists() {
            return Err(Error::NotStaged);
        }
        let trial = Trial {
            path: self.installed.clone(),
            from,
            feature_level: self.feature_level,
            to: sha256.clone(),
            timeout_seconds,
            state: TrialState::Requested,
            started: Uptime::default(),
            instance: String::new(),
        };
        trial.save(&self.staging)?;
        let restarted = system::restart(&unit);
        if restarted.is_err() {
            // Or some later restart would begin a trial that nobody confirms.
            Trial { state: TrialState::Discarded, ..trial }.save(&self.staging)?;
        }
        restarted
    }

    fn confirm(&self, sha256: &Digest) -> Result<(), Error> {
        if *sha256 != self.running()? {
            return Err(Error::NotRunning);
        }
        if let Some(trial) = self.trial()?.filter(|trial| trial.state == TrialState::Started && trial.to == *sha256) {
            Trial { state: TrialState::Confirmed, ..trial }.save(&self.staging)?;
        }
        alarm::cancel();
        Ok(())
    }

    /// The staged copy stays until the next start: this process may execute it again.
    fn install(&self, sha256: &Digest) -> Result<(), Error> {
        if *sha256 == self.installed()? {
            return Ok(());
        }
        if *sha256 != self.running()? || self.trial()?.is_some_and(|trial| trial.state == TrialState::Started) {
            return Err(Error::NotRunning);
        }
        system::check_replaceable(&self.installed)?;
        self.staging.install(sha256, &self.installed)
    }

    fn discard(&self) -> Result<(), Error> {
        if !self.runs_staged() {
            return Ok(self.staging.clear()?);
        }
        if let Some(trial) = self.trial()? {
            Trial { state: TrialState::Discarded, ..trial }.save(&self.staging)?;
        }
        Ok(self.staging.prune(&self.program)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_service_that_has_upgrades_off_stores_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let upload = Action::Upload { sha256: Digest::of(b"new"), size: 3, offset: 0 };
        let upgrader = Upgrader::new(dir.path(), false, 3);
        assert_eq!(upgrader.writable_level(), 3);
        let refused = upgrader.perform(upload, Bytes::from_static(b"new")).await.unwrap_err();
        assert!(refused.message().contains("switched off"), "{refused}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    /// Keeps out a rollback to a binary that refuses the data.
    #[tokio::test]
    async fn a_staged_binary_holds_the_feature_level_of_the_installed_one() {
        let dir = tempfile::tempdir().unwrap();
        let staging = Staging::new(dir.path());
        let (from, to) = (Digest::of(b"old"), Digest::of(b"new"));
        staging.begin(&to, 3).unwrap();
        let (staged, path) = (staging.binary(&to), dir.path().join("barque"));
        let trial = Trial {
            path: path.clone(),
            from,
            feature_level: 3,
            to,
            timeout_seconds: 60,
            state: TrialState::Confirmed,
            started: Uptime::default(),
            instance: String::new(),
        };
        trial.save(&staging).unwrap();
        for (program, level) in [(staged, 3), (path.clone(), 4)] {
            let upgrader = Upgrader::started_from(program, dir.path(), true, 4);
            assert_eq!((upgrader.writable_level(), &upgrader.installed), (level, &path));
        }
    }
}
