//! Why `barque apply` or `barque diff` failed.

use std::path::Path;

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;

use super::build::BuildError;
use crate::cmd::files::label;
use crate::cmd::release::cluster::ContextsError;
use crate::cmd::release::error::ReleaseError;
use crate::cmd::release::hooks::error::HookError;

#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error("{path}: {problem}")]
    File { path: String, problem: String },
    #[error(transparent)]
    Compose(#[from] barque_compose::Error),
    #[error(transparent)]
    Build(#[from] BuildError),
    #[error("--env-file, --profile, --waive and --registry need a Compose file")]
    NoComposeFile,
    #[error("there is no Compose file in this directory or above it; name the files with -f")]
    NoProject,
    #[error("the files hold no objects")]
    Empty,
    #[error("--prune deletes the objects of a release that the files lack: name the release with --release")]
    PruneWithoutName,
    #[error("--timeout and --stable-for need --wait or --rollback-on-failure")]
    NothingToTime,
    #[error("-o yaml prints the manifests of one cluster: name one context")]
    YamlOfSeveral,
    #[error(transparent)]
    Contexts(#[from] ContextsError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
    #[error(transparent)]
    Hook(#[from] HookError),
    #[error("this cluster cannot record Helm's hooks; upgrade all of its masters, or use the command of their version")]
    NoHooks,
    #[error("{rejected} of {total} objects rejected; nothing was changed")]
    Rejected { rejected: usize, total: usize },
    #[error("this cluster has no atomic apply; upgrade it, or pipe the output of `-o yaml` to `kubectl apply -f -`")]
    Unsupported,
    #[error("this cluster cannot start services in order; upgrade all of its masters, or pass --waive depends_on")]
    NoStartOrder,
    #[error("the objects were applied, but no revision was recorded that could be waited for")]
    Unrecorded,
    #[error("no response: either all objects were applied or none; to finish, repeat with --idempotency-key {key}")]
    UnknownOutcome { key: String },
    #[error("{job} {outcome}. The rest of the release was not applied; see `{logs}`")]
    FirstJob { job: String, outcome: String, logs: String },
    #[error("no cluster was changed: {context}")]
    Preflight { context: String, source: Box<ApplyError> },
    #[error("the release stopped at {context}")]
    Stopped { context: String, source: Box<ApplyError> },
}

pub fn unreadable(path: &Path, problem: impl ToString) -> ApplyError {
    ApplyError::File { path: label(path), problem: problem.to_string() }
}
