//! Why a command about releases failed.

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;
use barque_admin::routes::releases::RevisionId;

use crate::cmd::remedy::Remedy;

#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Hook(#[from] super::hooks::error::HookError),
    #[error(transparent)]
    Compose(#[from] barque_compose::Error),
    #[error("there is no Compose file in this directory or above it; name the release, as --help shows")]
    NoProject,
    #[error(
        "namespace {namespace} has no release {name} that you may read; pass -n, or see `{remedy}`",
        remedy = Remedy::new("barque history", &[])
    )]
    NoRelease { namespace: String, name: String },
    #[error("the release has no workload {name}; it has: {known}")]
    NoWorkload { name: String, known: String },
    #[error("{0} logs could not be read")]
    Unread(usize),
    #[error("no response: either all objects were removed or none; see `{}`", history(.id))]
    UnknownRemoval { id: RevisionId },
    #[error(
        "revision 1 is the first: `--to 0` restores what it took over, and `{}` deletes the application",
        Remedy::new("barque remove", &[])
    )]
    OnlyRevision,
    #[error("no revision in the history changed anything")]
    NothingToUndo,
    #[error("the newest revision is {newest}; --to must be lower")]
    NotEarlier { newest: u64 },
    #[error(
        "revision {} already undid revision {undone}; choose one from `{}` and pass --to",
        .id.revision, history(.id)
    )]
    AlreadyUndone { id: RevisionId, undone: u64 },
    #[error("no response: either all objects were restored or none; see `{}`", history(.id))]
    UnknownOutcome { id: RevisionId },
    #[error(
        "nothing was changed: {workload} would stop before its replacement starts, and {problem}. \
         {hint}To stop it anyway, add --skip-image-check"
    )]
    NoImage { workload: String, problem: String, hint: String },
    #[error("revision {revision} failed and is still in place: {message}")]
    Failed { revision: u64, message: String, is_preexisting: bool },
    #[error("revision {revision} was rolled back: {message}")]
    RolledBack { revision: u64, message: String },
    #[error("revision {revision} was rolled back ({message}), but the rollback is not healthy")]
    UnhealthyRollback { revision: u64, message: String, source: Box<ReleaseError> },
    #[error(
        "revision {} was superseded by another before it was healthy; see `{}`",
        .id.revision, history(.id)
    )]
    Superseded { id: RevisionId },
    #[error(
        "timed out waiting for revision {}; the leader is still monitoring it: see `{}`",
        .id.revision, history(.id)
    )]
    GaveUp { id: RevisionId },
}

fn history(id: &RevisionId) -> Remedy {
    Remedy::new("barque history {} -n {}", &[&id.name, &id.namespace])
}
