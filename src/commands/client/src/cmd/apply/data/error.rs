//! Why a project's earlier data cannot be brought along.

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;

use super::WAIVER;
use crate::cmd::docker::DockerError;
use crate::cmd::volume::import::ImportError;

#[derive(Debug, thiserror::Error)]
pub enum DataError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Docker(#[from] DockerError),
    #[error("cannot copy {origin}")]
    Copy { origin: String, source: Box<ImportError> },
    #[error("no node can take the data of {claims}")]
    NoRoom { claims: String, source: Box<ImportError> },
    #[error("no node suits {services}: their placement constraints and their data do not meet on one")]
    NoNode { services: String },
    #[error(
        "{service} mounts {path}, which is not copied, and Docker's machine is no node of this cluster that you can \
         see; use a named volume or a ./directory, or set `x-pin: false` on the service if every node has the path"
    )]
    NotANode { service: String, path: String },
    #[error("{origin} holds {size}, more than the x-size of the claim {claim}; raise that, or leave it out")]
    TooSmall { origin: String, size: String, claim: String },
    #[error("the claim {claim} stands for both {first} and {second}; make the containers match the files first")]
    Ambiguous { claim: String, first: String, second: String },
    #[error("another command has just created the claim {claim}")]
    Overtaken { claim: String },
    #[error("nothing was applied: cannot fill the claim of a ./directory; to start it empty, pass {waivers}")]
    Seeding { waivers: String, source: Box<DataError> },
    #[error(
        "your Docker has this project's data, in {origins}, and the cluster would start without it. To stop the \
         project and take the data along, run `{command}`. To go on without it, pass --waive {}",
        WAIVER
    )]
    Beside { origins: String, command: String },
    #[error(
        "a copy into the claims {claims} did not finish, or was given up, so they may be \
         incomplete or stale. Unless a service has written to them, delete them with `{deletion}`, and repeat that \
         command. To use them as they are, \
         pass --waive {}",
        WAIVER
    )]
    Unfinished { claims: String, deletion: String },
    #[error(
        "the project runs in your Docker again, so the claims {claims} lack what it has written since they were \
         copied. If you do not need what the cluster has written to them, delete them with `{deletion}`, and \
         run `{command}`. To use them as they are, pass --waive {}",
        WAIVER
    )]
    Stale { claims: String, deletion: String, command: String },
    #[error("interrupted")]
    Interrupted,
}
