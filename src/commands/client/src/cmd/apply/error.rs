//! Why `barque apply` or `barque diff` failed.

mod move_in;

use std::path::Path;

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;

pub use self::move_in::MoveError;
use super::build::BuildError;
use super::data::error::DataError;
use super::targets::TargetError;
use crate::cmd::docker::DockerError;
use crate::cmd::files::label;
use crate::cmd::image::error::ImageError;
use crate::cmd::release::cluster::ContextsError;
use crate::cmd::release::error::ReleaseError;
use crate::cmd::release::hooks::error::{HookError, see};
use crate::cmd::remedy::Remedy;

#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error("{path}: {problem}")]
    File { path: String, problem: String },
    #[error(transparent)]
    Compose(#[from] barque_compose::Error),
    #[error(transparent)]
    Build(#[from] BuildError),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Data(#[from] DataError),
    #[error(transparent)]
    Move(#[from] MoveError),
    #[error(
        "nothing was applied: your Docker's image of services.{service} is for {image}, not linux/{wanted}; \
         apply without --no-build"
    )]
    BuiltForOther { service: String, image: String, wanted: String },
    #[error(
        "nothing was applied: {image} is for {platform}, but the nodes of {workload} are {nodes}; \
         build or pull it with their --platform"
    )]
    ShippedForOther { image: String, platform: String, workload: String, nodes: String },
    #[error("nothing was applied: cannot ship {image}")]
    Ship { image: String, source: ImageError },
    #[error("nothing was applied: {image} was shipped, but is gone; do all images fit into the namespace's limit?")]
    Evicted { image: String },
    #[error("--ship {image}: no container in the files has this image")]
    Unnamed { image: String },
    #[error("nothing was applied: cannot look up {image} in its registry, as --pull or its pull policy asks: {why}")]
    Unresolved { image: String, why: String },
    #[error("--pull needs --pin-images: without a pin, a new image under the same tag is not deployed")]
    PullWithoutPins,
    #[error("-o yaml uses no cluster, so it neither ships nor pins; add --dry-run to see the images' names")]
    NeedsCluster,
    #[error("nothing was applied: services.{service} has no image here or in the cluster; apply without --no-build")]
    NotBuilt { service: String },
    #[error(
        "nothing was applied: {service} would wait for {orphan}, which is no longer in the files and also writes to \
         {data}. To replace {orphan}, pass --prune, which deletes it. To run both, put it back into the files, or set \
         x-shares-data: true on {service}"
    )]
    SecondWriter { service: String, orphan: String, data: String },
    #[error("--no-cache, --build and --no-build need a Compose file")]
    NothingToBuild,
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
    #[error("{rejected} of {total} objects rejected; nothing was changed")]
    Rejected { rejected: usize, total: usize },
    #[error("the objects were applied, but no revision was recorded that could be waited for")]
    Unrecorded,
    #[error("no response: either all objects were applied or none; to finish, repeat with --idempotency-key {key}")]
    UnknownOutcome { key: String },
    #[error("{job} {outcome}. The rest of the release was not applied{}", see(.logs.as_ref()))]
    FirstJob { job: String, outcome: String, logs: Option<Remedy> },
    #[error("nothing was applied: {workload} needs {service} to be healthy, which was scaled to 0; start it first")]
    StoppedDependency { workload: String, service: String },
    #[error("no cluster was changed: {context}")]
    Preflight { context: String, source: Box<ApplyError> },
    #[error("the release stopped at {context}")]
    Stopped { context: String, source: Box<ApplyError> },
}

impl From<DockerError> for ApplyError {
    fn from(error: DockerError) -> Self {
        Self::Data(error.into())
    }
}

pub fn unreadable(path: &Path, problem: impl ToString) -> ApplyError {
    ApplyError::File { path: label(path), problem: problem.to_string() }
}
