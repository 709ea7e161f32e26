//! Why a dump was not loaded, and why that fails the drill.

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;
use barque_operations::volume::VolumeError;

/// Why a scratch Pod could reach what is not its own.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Exposure {
    #[error("the claim's Pod has {0}")]
    HostNamespace(&'static str),
    #[error("container {0} is privileged")]
    Privileged(String),
    #[error("container {container} has the capability {capability}")]
    Capability { container: String, capability: String },
    #[error("NetworkPolicy {0} would allow its egress")]
    Egress(String),
    #[error("its NetworkPolicy has been deleted, or does not select it")]
    NoPolicy,
    #[error("NetworkPolicy is not enforced without Barque's Pod network")]
    NotEnforced,
}

/// Why one dump was not loaded. The texts in it are the cluster's.
#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    #[error(transparent)]
    Request(#[from] VolumeError),
    #[error("this cluster does not know the backup")]
    UnknownBackup,
    #[error("no Pod of the claim names a barque.dev/restore-command")]
    NoRestoreCommand,
    #[error("a scratch Pod cannot be isolated")]
    Exposed(#[from] Exposure),
    #[error("cannot create the scratch {kind}")]
    Create { kind: String, source: RemoteError },
    #[error("the scratch claim cannot be restored: {0}")]
    Restore(String),
    #[error("the restore command has failed {attempts} times: {problem}")]
    Command { attempts: u32, problem: String },
    #[error("the cluster has given up the load: {0}")]
    Abandoned(String),
    #[error("the scratch Pod has not started: {0}")]
    NotStarted(String),
    #[error("the scratch Pod has ended: {0}")]
    Ended(String),
    #[error("the scratch Pod has been deleted, perhaps by another drill")]
    Deleted,
    #[error("--load-timeout has passed: {0}")]
    TimedOut(String),
    #[error("the drill was interrupted")]
    Interrupted,
}

/// Why scratch objects remain.
#[derive(Debug, thiserror::Error)]
pub enum CleanupError {
    #[error(transparent)]
    Request(#[from] VolumeError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("{kind} {name} is still being deleted")]
    Terminating { kind: &'static str, name: String },
}

/// Why `--load-dumps` fails the drill.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    #[error("--load-dumps needs the kubeconfig of a running cluster")]
    Kubeconfig(#[source] RemoteError),
    #[error("--load-dumps needs a running cluster, and an administrator's access to it")]
    Cluster(#[source] CallError),
    #[error("cannot listen for signals")]
    Signals(#[source] std::io::Error),
    #[error("the restore drill failed, because these dumps were not loaded: {0}")]
    NotLoaded(String),
    #[error("the restore drill has left scratch objects behind; the next one with --load-dumps deletes them")]
    Leftovers,
}
