//! The record of a new binary's trial, and the launcher that acts on it at each start.

use std::path::{Path, PathBuf};

use barque_process::files::{self, FileError};
use barque_process::journal::{self, Priority};
use barque_process::pidfile::PidFile;
use barque_process::{errors, program};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::alarm;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::exec::exec;
use crate::staging::Staging;
use crate::system;

/// How far a trial has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TrialState {
    /// The next start runs the new binary.
    Requested,
    /// The new binary was started. The next start rolls it back.
    Started,
    /// It was healthy. Every start runs it.
    Confirmed,
    /// It failed, for this reason.
    RolledBack(String),
    /// An administrator has given it up.
    Discarded,
}

/// A point in time that no change of the wall clock affects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Uptime {
    boot_id: String,
    seconds: i64,
}

impl Uptime {
    fn now() -> Self {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let seconds = clock_gettime(ClockId::CLOCK_MONOTONIC).map_or(0, |time| time.tv_sec());
        Self { boot_id: boot_id.trim().to_owned(), seconds }
    }
}

/// `trial.json`. The old and the new binary both read and write it: add only optional fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Trial {
    /// Where the launcher is installed.
    pub path: PathBuf,
    /// The launcher. With another binary in its place, the record is obsolete.
    pub from: Digest,
    /// The highest feature level that the launcher reads.
    pub feature_level: u32,
    pub to: Digest,
    pub timeout_seconds: u32,
    pub state: TrialState,
    /// When the new binary was started, and as which instance of the service.
    pub started: Uptime,
    pub instance: String,
}

impl Trial {
    /// An unreadable record counts as none, which leaves the installed binary in charge.
    pub fn load(staging: &Staging) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(staging.record()).ok()?).ok()
    }

    pub fn save(&self, staging: &Staging) -> Result<(), FileError> {
        let path = staging.record();
        let text = serde_json::to_vec(self).map_err(std::io::Error::other);
        files::write(&path, &text.map_err(crate::error::failed("encode", &path))?)
    }

    fn at_start(&self, launcher: &Digest, now: &Uptime) -> Start {
        match self.state {
            _ if self.from != *launcher => Start::CleanUp,
            TrialState::Discarded => Start::CleanUp,
            TrialState::RolledBack(_) => Start::Installed,
            TrialState::Requested | TrialState::Confirmed => Start::Staged,
            TrialState::Started if self.started.boot_id != now.boot_id => {
                Start::RollBack("the machine restarted before the new binary was healthy".to_owned())
            }
            TrialState::Started if now.seconds - self.started.seconds >= i64::from(self.timeout_seconds) => {
                Start::RollBack(format!("the new binary was not confirmed healthy within {} s", self.timeout_seconds))
            }
            TrialState::Started => Start::RollBack("the new binary exited before it was healthy".to_owned()),
        }
    }
}

/// What the launcher does.
#[derive(Debug, PartialEq, Eq)]
enum Start {
    Installed,
    Staged,
    RollBack(String),
    CleanUp,
}

/// Replaces this process with the staged binary if an upgrade says so. Otherwise, and after any
/// error, it returns, and the caller runs the service. Call it before any thread starts.
pub fn launch(data_dir: &Path) {
    // Logging is not set up yet. systemd puts this into the journal.
    if let Err(error) = try_launch(data_dir) {
        let warning = format!("barque: warning: running the installed binary: {}", errors::chain(&error));
        journal::print(Priority::Warning, &warning);
    }
}

fn try_launch(data_dir: &Path) -> Result<(), FileError> {
    let staging = Staging::new(data_dir);
    if !staging.record().exists() || program::path().is_ok_and(|path| staging.contains(&path)) {
        return Ok(());
    }
    staging.check_owner()?;
    // A second process must not end the trial of the first. The caller reports the conflict.
    let Ok(_held) = PidFile::take(data_dir) else { return Ok(()) };
    let Some(mut trial) = Trial::load(&staging) else { return staging.clear() };
    let reason = match trial.at_start(&Digest::of_file(Path::new(system::OWN_BINARY))?, &Uptime::now()) {
        Start::Installed => return Ok(()),
        Start::CleanUp => return staging.clear(),
        Start::RollBack(reason) => reason,
        Start::Staged => execute(&staging, &mut trial),
    };
    let warning = format!("barque: warning: rolling back the upgrade to {}: {reason}", trial.to.short());
    journal::print(Priority::Warning, &warning);
    trial.state = TrialState::RolledBack(reason);
    trial.save(&staging)
}

/// Returns only if the staged binary cannot be started, with the reason.
fn execute(staging: &Staging, trial: &mut Trial) -> String {
    let binary = staging.binary(&trial.to);
    match Digest::of_file(&binary) {
        Ok(found) if found == trial.to => {}
        Ok(_) => {
            // So that it is uploaded again. If it stays, the next trial ends here too.
            let _ = files::remove(&binary);
            return "the staged binary is corrupt".to_owned();
        }
        Err(error) => return errors::chain(&error),
    }
    if trial.state == TrialState::Requested {
        (trial.state, trial.started, trial.instance) = (TrialState::Started, Uptime::now(), system::instance());
        if let Err(error) = trial.save(staging) {
            return errors::chain(&error);
        }
        // SIGALRM ends a process, and Barque does not handle it.
        alarm::set(trial.timeout_seconds.max(1));
    }
    let error = exec(&binary);
    alarm::cancel();
    format!("cannot execute {}: {error}", binary.display())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The record as version 0.2.0 writes it.
    fn stored(state: serde_json::Value) -> Trial {
        let record = json!({
            "path": "/usr/local/bin/barque", "from": Digest::of(b"old"), "featureLevel": 3, "to": Digest::of(b"new"),
            "timeoutSeconds": 60, "state": state, "started": {"bootId": "a", "seconds": 100}, "instance": "0f",
        });
        let trial: Trial = serde_json::from_value(record.clone()).unwrap();
        assert_eq!(serde_json::to_value(&trial).unwrap(), record);
        trial
    }

    fn at(boot_id: &str, seconds: i64) -> Uptime {
        Uptime { boot_id: boot_id.to_owned(), seconds }
    }

    #[test]
    fn a_new_binary_gets_one_start_until_it_is_confirmed() {
        for (state, expected) in [
            (json!("requested"), Start::Staged),
            (json!("confirmed"), Start::Staged),
            (json!({"rolledBack": "why"}), Start::Installed),
            (json!("discarded"), Start::CleanUp),
        ] {
            let trial = stored(state);
            assert_eq!(trial.at_start(&Digest::of(b"old"), &at("b", 1)), expected);
            assert_eq!(trial.at_start(&Digest::of(b"installed by hand"), &at("b", 1)), Start::CleanUp);
        }
        for (now, part) in [(at("a", 103), "exited"), (at("a", 162), "within 60 s"), (at("b", 5), "machine restarted")]
        {
            let start = stored(json!("started")).at_start(&Digest::of(b"old"), &now);
            assert!(matches!(&start, Start::RollBack(reason) if reason.contains(part)), "{start:?}");
        }
    }
}
