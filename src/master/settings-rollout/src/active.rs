//! The settings with which this process started, and the local copy for the next start.
//!
//! New settings are a trial until the master has started with them. If it cannot, it starts
//! with the last good ones and reports why. The start after that tries again.

use barque_admin::settings::Failure;
use barque_config::ServerConfig;
use barque_config::cluster_settings::{ClusterSettings, LocalCopy, Trial};
use barque_master_core::error::ServerError;
use barque_process::errors::chain;
use barque_process::files::FileError;
use parking_lot::Mutex;
use tracing::{error, warn};

use super::validation::{self, Loaded, Reload};

/// Starts that may end in a crash or a power cut before a trial counts as failed.
const MAX_STARTS: u32 = 3;

/// The settings that this process runs with, and its copy of them on disk.
pub struct Active {
    /// The effective configuration.
    pub config: ServerConfig,
    /// The trial that failed before this start.
    pub failure: Option<Failure>,
    /// Whether the master started without ever having had the cluster's settings.
    pub is_new: bool,
    running: ClusterSettings,
    loader: Reload,
    /// Also guards the files beside the copy.
    local: Mutex<LocalCopy>,
}

impl Active {
    /// Chooses between a trial and `config`, which has the last good settings.
    /// The caller must hold the data directory.
    pub fn open(mut config: ServerConfig, loader: Reload) -> Self {
        let found = LocalCopy::read(&config.data_dir);
        let mut local = found.clone();
        let (mut running, mut failure) = (local.good.clone().unwrap_or_default(), None);
        if let Some(trial) = local.trial.take() {
            let loaded = match trial.error.clone() {
                Some(error) => Err(error),
                None if trial.starts >= MAX_STARTS => {
                    Err(format!("the master crashed {MAX_STARTS} times while starting"))
                }
                None => loader(&trial.settings).map_err(|error| chain(&error)),
            };
            match loaded {
                Ok(loaded) => {
                    (config, running) = (loaded.config, trial.settings.clone());
                    local.trial = Some(Trial { starts: trial.starts + 1, ..trial });
                }
                Err(error) => {
                    error!(
                        version = trial.version,
                        error, "cannot start with the new settings; using the previous ones"
                    );
                    failure = Some(Failure { version: trial.version, error });
                }
            }
        }
        // Also restores files that were deleted. A full disk must not keep the master from starting.
        if (local != found || !running.files().is_empty())
            && let Err(error) = local.write(&config.data_dir)
        {
            warn!(error = chain(&error), "cannot update the copy of the cluster's settings");
        }
        let is_new = found.good.is_none() && found.trial.is_none();
        Self { config, failure, is_new, running, loader, local: Mutex::new(local) }
    }

    /// Turns the failure of a trial into a restart with the last good settings.
    pub fn end(&self, result: Result<(), ServerError>) -> Result<(), ServerError> {
        let Err(error) = &result else { return result };
        let is_on_trial = self.local.lock().trial.as_ref().is_some_and(|trial| trial.starts > 0);
        if !is_on_trial || matches!(error, ServerError::Restart | ServerError::Superseded(_)) {
            return result;
        }
        self.update(|local| {
            if let Some(trial) = &mut local.trial {
                trial.error = Some(chain(error));
            }
        })?;
        Err(ServerError::Restart)
    }

    /// Changes the local copy durably.
    pub fn update(&self, change: impl FnOnce(&mut LocalCopy)) -> Result<(), FileError> {
        let mut local = self.local.lock();
        let mut changed = local.clone();
        change(&mut changed);
        if changed != *local {
            changed.write(&self.config.data_dir)?;
            changed.prune(&self.config.data_dir, &self.running);
            *local = changed;
        }
        Ok(())
    }

    /// Records that the master has started, so that a trial is good.
    pub fn pass_trial(&self) -> Result<(), FileError> {
        self.update(|local| {
            if let Some(trial) = local.trial.take() {
                local.good = Some(trial.settings);
            }
        })
    }

    /// The local settings, and the note under which they must be committed, if any.
    pub fn local(&self) -> (Option<ClusterSettings>, Option<String>) {
        let local = self.local.lock();
        (local.good.clone(), local.proposal.clone())
    }

    /// Whether the master last stopped because of its address ranges.
    pub fn had_range_conflict(&self) -> bool {
        self.local.lock().has_range_conflict
    }

    /// The configuration that this master would have with other settings, or why it cannot use them.
    pub fn validate(&self, settings: &ClusterSettings) -> Result<Loaded, String> {
        self.validate_then(settings, |loaded| loaded)
    }

    /// As [`Active::validate`]. The files that the configuration names exist while `then` runs.
    pub fn validate_then<T>(&self, settings: &ClusterSettings, then: impl FnOnce(Loaded) -> T) -> Result<T, String> {
        let local = self.local.lock();
        let loaded =
            validation::validate(&self.config, &self.loader, settings).map(then).map_err(|error| chain(&*error));
        local.prune(&self.config.data_dir, &self.running);
        loaded
    }

    /// Makes a version the local copy. Returns the options that the file overrides if it is
    /// in effect already, and `None` if that takes a restart.
    pub fn adopt(&self, version: u64, settings: &ClusterSettings) -> Result<Option<Vec<String>>, String> {
        let Loaded { config, overridden } = self.validate(settings)?;
        let is_in_effect = config.has_same_settings(&self.config);
        let settings = settings.clone();
        let written = self.update(|local| {
            if is_in_effect {
                (local.good, local.trial) = (Some(settings), None);
            } else {
                local.trial = Some(Trial { version, settings, starts: 0, error: None });
            }
        });
        written.map_err(|error| chain(&error))?;
        Ok(is_in_effect.then_some(overridden))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::json;

    use super::*;

    fn load(data_dir: &Path, settings: &ClusterSettings) -> ServerConfig {
        let mut document = json!({
            "id": 1, "name": "m1", "dataDir": data_dir, "api": {"listen": "0.0.0.0:1"},
            "cluster": {"listen": "0.0.0.0:2", "advertise": "m1:2"}, "tls": {"ca": "a", "certificate": "b", "key": "c"},
        });
        settings.underlay(&mut document, data_dir);
        ServerConfig::parse(document).unwrap()
    }

    fn start(data_dir: &Path) -> Active {
        let own = data_dir.to_owned();
        let loader: Reload =
            Box::new(move |settings: &ClusterSettings| Ok(Loaded { config: load(&own, settings), overridden: vec![] }));
        Active::open(load(data_dir, &barque_config::cluster_settings::local(data_dir)), loader)
    }

    fn anonymous() -> ClusterSettings {
        serde_json::from_value(json!({"auth": {"anonymous": true}})).unwrap()
    }

    #[test]
    fn settings_are_good_once_the_master_has_started_with_them() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(start(dir.path()).adopt(1, &anonymous()), Ok(None));
        let active = start(dir.path());
        active.pass_trial().unwrap();
        assert_eq!(active.adopt(2, &anonymous()), Ok(Some(Vec::new())));
        assert!(matches!(active.end(Err(ServerError::Stopped(String::new()))), Err(ServerError::Stopped(_))));
        assert!(start(dir.path()).config.auth.anonymous);
    }

    #[test]
    fn a_failed_start_falls_back_and_says_why() {
        let dir = tempfile::tempdir().unwrap();
        start(dir.path()).adopt(1, &anonymous()).unwrap();
        let ended = start(dir.path()).end(Err(ServerError::Stopped("the cause".to_owned())));
        assert!(matches!(ended, Err(ServerError::Restart)));
        let active = start(dir.path());
        assert!(!active.config.auth.anonymous);
        assert!(active.failure.unwrap().error.contains("the cause"));
    }

    #[test]
    fn repeated_crashes_end_a_trial() {
        let dir = tempfile::tempdir().unwrap();
        start(dir.path()).adopt(1, &anonymous()).unwrap();
        let tried = [(); 4].map(|()| start(dir.path()).config.auth.anonymous);
        assert_eq!(tried, [true, true, true, false]);
    }
}
