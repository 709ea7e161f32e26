//! Why a hook did not succeed.

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;

use crate::cmd::remedy::Remedy;

#[derive(Debug, thiserror::Error)]
pub enum HookError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{task} {outcome}; see `{logs}`")]
    Stopped { task: String, outcome: String, logs: Remedy, has_failed: bool },
    #[error("{0} is still being deleted; repeat the command to wait for it")]
    Terminating(String),
    #[error("{hook} belongs to the release {release}; repeat the apply with --force-conflicts to take it over")]
    Foreign { hook: String, release: String },
    #[error("{0} has an invalid record of its inputs; delete it, and it runs again")]
    Inputs(String, #[source] serde_json::Error),
    #[error("revision {revision} is in place, but its hooks are unfinished; repeat the command to finish them")]
    Unfinished { revision: u64, source: Box<HookError> },
}
