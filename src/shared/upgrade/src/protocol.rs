//! What the command asks of a service, and what the service reports. Both sides may be
//! of different versions: add actions and optional fields, and change none.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::trial::TrialState;

/// The size of an upload's chunks, below the API's limit for a body.
pub const CHUNK_BYTES: usize = 2 << 20;
/// The largest binary.
pub const MAX_BINARY_BYTES: u64 = 2 << 30;
/// How long a trial may be.
pub const TIMEOUT_SECONDS: RangeInclusive<u32> = 10..=3_600;

/// One step on one service. Each can be repeated.
///
/// As text it is the end of a URL, `NAME?KEY=VALUE&…`, so the audit log shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Only report.
    Status,
    /// Also report the last lines that a failed trial logged.
    Log,
    /// Fail unless the service can be restarted.
    CheckRestart,
    /// Fail unless its binary can be replaced, too.
    CheckInstall,
    /// Store a chunk. Offset 0 begins anew.
    Upload {
        /// Of the whole binary.
        sha256: Digest,
        /// Of the whole binary, in bytes.
        size: u64,
        /// Of the chunk, in bytes.
        offset: u64,
    },
    /// Check that an uploaded binary, or the installed one, is intact and accepts the configuration.
    Verify(Digest),
    /// Restart into a staged binary.
    Try {
        /// Which binary.
        sha256: Digest,
        /// As in [`Action::Restart`].
        instance: String,
        /// Time until the rollback, unless [`Action::Confirm`] arrives.
        seconds: u32,
    },
    /// Restart, if [`Report::instance`] is still this one.
    Restart(String),
    /// End the trial of the running binary: it is healthy.
    Confirm(Digest),
    /// Make the running binary the installed one.
    Install(Digest),
    /// Drop what is staged. The next start runs the installed binary.
    Discard,
}

/// Text that is not an [`Action`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAction {
    /// There is none of that name.
    #[error("unknown upgrade action")]
    Unknown,
    /// A parameter is wrong.
    #[error("the parameter {0} is missing or invalid")]
    Parameter(&'static str),
}

impl Action {
    /// The action of a name and its decoded parameters.
    pub fn new(name: &str, parameters: &[(String, String)]) -> Result<Self, InvalidAction> {
        let sha256 = || parameter::<Digest>(parameters, "sha256", |_| true);
        let instance =
            || parameter::<String>(parameters, "instance", |text| text.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let bytes = |key| parameter::<u64>(parameters, key, |count| *count <= MAX_BINARY_BYTES);
        Ok(match name {
            "status" => Self::Status,
            "log" => Self::Log,
            "check-restart" => Self::CheckRestart,
            "check-install" => Self::CheckInstall,
            "upload" => Self::Upload { sha256: sha256()?, size: bytes("size")?, offset: bytes("offset")? },
            "verify" => Self::Verify(sha256()?),
            "try" => {
                let seconds = parameter::<u32>(parameters, "seconds", |seconds| TIMEOUT_SECONDS.contains(seconds))?;
                Self::Try { sha256: sha256()?, instance: instance()?, seconds }
            }
            "restart" => Self::Restart(instance()?),
            "confirm" => Self::Confirm(sha256()?),
            "install" => Self::Install(sha256()?),
            "discard" => Self::Discard,
            _ => return Err(InvalidAction::Unknown),
        })
    }

    /// Whether it is worth a line in a log: it changes something, and is not the rest of an upload.
    pub fn is_notable(&self) -> bool {
        !matches!(
            self,
            Self::Status | Self::Log | Self::CheckRestart | Self::CheckInstall | Self::Upload { offset: 1.., .. }
        )
    }
}

fn parameter<T: FromStr>(
    parameters: &[(String, String)],
    key: &'static str,
    is_valid: impl FnOnce(&T) -> bool,
) -> Result<T, InvalidAction> {
    let found = parameters.iter().find(|(name, _)| name == key);
    found.and_then(|(_, value)| value.parse::<T>().ok()).filter(is_valid).ok_or(InvalidAction::Parameter(key))
}

impl fmt::Display for Action {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status => out.write_str("status"),
            Self::Log => out.write_str("log"),
            Self::CheckRestart => out.write_str("check-restart"),
            Self::CheckInstall => out.write_str("check-install"),
            Self::Upload { sha256, size, offset } => write!(out, "upload?sha256={sha256}&size={size}&offset={offset}"),
            Self::Verify(sha256) => write!(out, "verify?sha256={sha256}"),
            Self::Try { sha256, instance, seconds } => {
                write!(out, "try?sha256={sha256}&instance={instance}&seconds={seconds}")
            }
            Self::Restart(instance) => write!(out, "restart?instance={instance}"),
            Self::Confirm(sha256) => write!(out, "confirm?sha256={sha256}"),
            Self::Install(sha256) => write!(out, "install?sha256={sha256}"),
            Self::Discard => out.write_str("discard"),
        }
    }
}

impl FromStr for Action {
    type Err = InvalidAction;

    /// Valid values need no escaping.
    fn from_str(text: &str) -> Result<Self, InvalidAction> {
        let (name, query) = text.split_once('?').unwrap_or((text, ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        Self::new(name, &pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect::<Vec<_>>())
    }
}

/// The response to every action: all that the command needs to derive the remaining steps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// Changes whenever systemd starts the service.
    pub instance: String,
    /// The running binary's version.
    pub version: String,
    /// The running binary.
    pub running: Digest,
    /// The binary that systemd starts.
    pub installed: Digest,
    /// Complete uploads.
    pub staged: Vec<Digest>,
    /// Whether the running binary is a staged copy.
    pub runs_staged: bool,
    /// Whether it keeps the feature level at the previous binary's, until it restarts as installed.
    pub holds_feature_level: bool,
    /// Why it does not serve yet.
    pub unready: Option<String>,
    /// The last trial beside the installed binary.
    pub trial: Option<TrialReport>,
    /// See [`Action::Log`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub log: String,
}

/// A trial, as reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialReport {
    /// Of which binary.
    pub sha256: Digest,
    /// How far it has come.
    pub state: TrialState,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_survive_their_text_form() {
        let sha256 = || Digest::of(b"new");
        for action in [
            Action::Status,
            Action::Log,
            Action::CheckRestart,
            Action::CheckInstall,
            Action::Upload { sha256: sha256(), size: 9, offset: 4 },
            Action::Verify(sha256()),
            Action::Try { sha256: sha256(), instance: "0a".to_owned(), seconds: 60 },
            Action::Restart("0a".to_owned()),
            Action::Confirm(sha256()),
            Action::Install(sha256()),
            Action::Discard,
        ] {
            assert_eq!(action.to_string().parse::<Action>(), Ok(action));
        }
    }

    #[test]
    fn a_bad_parameter_is_named() {
        let sha256 = Digest::of(b"new");
        for (text, key) in [
            ("verify?sha256=../../bin".to_owned(), "sha256"),
            ("restart".to_owned(), "instance"),
            (format!("try?sha256={sha256}&instance=0a&seconds=0"), "seconds"),
            (format!("upload?sha256={sha256}&size=99999999999&offset=0"), "size"),
        ] {
            assert_eq!(text.parse::<Action>(), Err(InvalidAction::Parameter(key)));
        }
    }
}
