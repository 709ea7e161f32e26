//! Why a hook did not succeed.

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;
use barque_api::failure_output::FailureOutput;

use crate::cmd::remedy::Remedy;

#[derive(Debug, thiserror::Error)]
pub enum HookError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    /// `logs` reads the task's log, unless that is gone. `output` has been printed.
    #[error("{task} {outcome}{}", see(.logs.as_ref()))]
    Stopped {
        task: String,
        outcome: String,
        logs: Option<Remedy>,
        has_failed: bool,
        output: Option<Box<FailureOutput>>,
    },
    #[error("{0} is still being deleted; repeat the command to wait for it")]
    Terminating(String),
    #[error("{hook} belongs to the release {release}; repeat the apply with --force-conflicts to take it over")]
    Foreign { hook: String, release: String },
    #[error("{0} has an invalid record of its inputs; delete it, and it runs again")]
    Inputs(String, #[source] serde_json::Error),
    #[error("revision {revision} is in place, but its hooks are unfinished; repeat the command to finish them")]
    Unfinished { revision: u64, source: Box<HookError> },
}

/// The end of a message about a task.
pub fn see(logs: Option<&Remedy>) -> String {
    logs.map_or_else(|| "; its log is not kept".to_owned(), |logs| format!("; see `{logs}`"))
}
