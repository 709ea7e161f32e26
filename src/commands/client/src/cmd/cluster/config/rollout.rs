//! Submits a change, and shows how the masters apply it. They do so without this
//! command, unless the change could lock its author out and needs a confirmation.

use std::time::Duration;

use barque_admin::call::CallError;
use barque_admin::pace::Pace;
use barque_admin::remote::{Remote, RemoteArgs};
use barque_admin::routes::{ChangeSettings, ConfirmSettings};
use barque_admin::settings::{Accepted, CONFIRM_SECONDS, Change, Confirmation, Progress};
use barque_config::cluster_settings::ClusterSettings;
use barque_process::errln;
use barque_process::errors::chain;
use clap::Args;
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::api::{self, Version};
use super::error::SettingsError;
use crate::cmd::output::Output;
use crate::cmd::remedy::{Remedy, relayed};

/// For one poll. A virtual IP that is gone leaves a connection hanging.
const POLL_TIMEOUT: Duration = Duration::from_secs(8);

/// Options of the commands that change the settings.
#[derive(Debug, Args)]
pub struct ChangeArgs {
    /// Only validate the change on the masters.
    #[arg(long)]
    pub dry_run: bool,
    /// Accept a bucket that cannot be listed, and a virtual IP or pool that seems to be in use.
    #[arg(long)]
    pub skip_checks: bool,
    /// Return once the change is stored, unless it needs a confirmation.
    #[arg(long)]
    pub no_wait: bool,
    /// Seconds to wait for the masters.
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    pub timeout: u32,
}

pub struct Rollout {
    pub connection: RemoteArgs,
    pub change: ChangeArgs,
    pub output: Output,
}

impl Rollout {
    /// Submits settings if they differ from the current ones, and prints the result.
    pub async fn change(
        &self,
        current: &Version,
        mut settings: ClusterSettings,
        note: &str,
    ) -> Result<(), SettingsError> {
        // A master of 0.6.0 would turn off what a retired key stands for, if that were false or left out.
        settings.follow(&current.settings)?;
        if settings.without_secrets() == current.settings {
            warn_of_masters(
                &api::overview(&Remote::open(&self.connection)?, api::LATEST).await?.masters,
                current.version,
            );
            self.output.print(&json!({"version": current.version, "changed": []}), "nothing to change");
            return Ok(());
        }
        let accepted = self.submit(current.version, settings, note).await?;
        warn(&accepted);
        self.wait(&accepted).await?;
        if !accepted.shadowed.is_empty() {
            return Err(SettingsError::Shadowed(accepted.shadowed.join(", ")));
        }
        self.finish(&accepted);
        Ok(())
    }

    /// Has the masters validate settings, and store them unless this is a dry run.
    pub async fn submit(&self, base: u64, settings: ClusterSettings, note: &str) -> Result<Accepted, SettingsError> {
        let body = Change { base, settings: json!(settings), note: note.to_owned(), dry_run: self.change.dry_run };
        let accepted = Remote::open(&self.connection)?
            .call(ChangeSettings { skip_checks: self.change.skip_checks.then_some(true), body })
            .await?
            .body;
        if !accepted.changed.is_empty() {
            let verb = if self.change.dry_run { "would change" } else { "changes" };
            self.output.note(format!("version {} {verb} {}", accepted.version, accepted.changed.join(", ")));
        }
        Ok(accepted)
    }

    fn waits_for(&self, accepted: &Accepted) -> bool {
        !self.change.dry_run && (accepted.unconfirmed || !self.change.no_wait)
    }

    pub fn finish(&self, accepted: &Accepted) {
        let masters = accepted.masters.join(", ");
        let text = if self.change.dry_run {
            format!("valid on {masters}; nothing was changed")
        } else if self.waits_for(accepted) {
            format!("version {} is in effect on {masters}", accepted.version)
        } else {
            format!("the masters apply it one at a time; see `{}`", Remedy::new("barque cluster status", &[]))
        };
        self.output.print(&json!(accepted), text);
    }

    /// Waits until the masters that validated a version run with it, and confirms it if it needs that.
    pub async fn wait(&self, accepted: &Accepted) -> Result<(), SettingsError> {
        if !self.waits_for(accepted) {
            return Ok(());
        }
        if accepted.unconfirmed {
            self.output.note(format!(
                "keep this command running: unless it still has access {CONFIRM_SECONDS} s after the restarts, \
                 the change is undone"
            ));
        }
        let deadline = Instant::now() + Duration::from_secs(self.change.timeout.into());
        let (mut remote, mut state) = (Remote::open(&self.connection)?, "waiting for the masters".to_owned());
        let mut pace = Pace::quick();
        loop {
            let polled = timeout(POLL_TIMEOUT, poll(&remote, accepted)).await;
            let news = match polled {
                Ok(Ok(None)) => return Ok(()),
                Ok(Ok(Some(waiting))) => waiting,
                Ok(Err(SettingsError::Call(CallError::Refused { code: 401 | 403, .. }))) => {
                    "the new settings lock you out; waiting for the masters to undo them".to_owned()
                }
                Ok(Err(SettingsError::Call(error))) => {
                    remote = Remote::open(&self.connection)?;
                    if Instant::now() < deadline { state.clone() } else { chain(&error) }
                }
                Ok(Err(error)) => return Err(error),
                Err(_) => {
                    remote = Remote::open(&self.connection)?;
                    state.clone()
                }
            };
            if Instant::now() >= deadline {
                return Err(SettingsError::Timeout(news));
            }
            if news != state {
                self.output.relay(&news);
                state = news;
            }
            pace.pause().await;
        }
    }
}

pub fn warn(accepted: &Accepted) {
    for warning in &accepted.warnings {
        errln!("warning: {}", relayed(warning));
    }
}

/// Names the masters on which a version is not wholly in effect.
pub fn warn_of_masters(masters: &[Progress], version: u64) {
    for master in masters {
        if let Some(error) = master.error(version) {
            errln!("warning: {} cannot use these settings: {error}", master.name);
        } else if master.version < version {
            errln!("warning: {} has not applied these settings yet", master.name);
        } else if !master.overridden.is_empty() {
            errln!("warning: the file or flags of {} override {}", master.name, master.overridden.join(", "));
        }
    }
}

/// What is still to come, if anything.
async fn poll(remote: &Remote, accepted: &Accepted) -> Result<Option<String>, SettingsError> {
    let mut overview = api::overview(remote, api::LATEST).await?;
    let (version, latest) = (accepted.version, overview.versions.pop().unwrap_or_default());
    if latest.version != version {
        return Err(SettingsError::Replaced { version, user: latest.user, note: latest.note });
    }
    let waiting = remaining(&overview.masters, accepted)?;
    if waiting.is_none() && latest.unconfirmed {
        remote.call(ConfirmSettings { body: Confirmation { version } }).await?;
    }
    Ok(waiting)
}

fn remaining(masters: &[Progress], accepted: &Accepted) -> Result<Option<String>, SettingsError> {
    let mut behind = Vec::new();
    for master in masters.iter().filter(|master| accepted.masters.contains(&master.name)) {
        if let Some(error) = master.error(accepted.version) {
            return Err(SettingsError::Failed { name: master.name.clone(), error: error.to_owned() });
        }
        if master.version < accepted.version {
            let why = master.waiting.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
            behind.push(format!("{}{why}", master.name));
        }
    }
    Ok((!behind.is_empty()).then(|| format!("waiting for {}", behind.join(", "))))
}
