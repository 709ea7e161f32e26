//! Why an upgrade stops.

use std::path::PathBuf;

use barque_admin::call::CallError;
use barque_admin::remote::RemoteError;
use barque_upgrade::Digest;

/// Why an upgrade does not begin, or stops.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum UpgradeError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    #[error("{} is empty or larger than 2 GiB", .0.display())]
    Size(PathBuf),
    #[error("{} has the checksum {found}, not {expected}; nothing was changed", path.display())]
    Checksum { path: PathBuf, found: Digest, expected: Digest },
    #[error("{} is a macOS program: pass the Linux build for your machines; nothing was changed", .0.display())]
    NotLinux(PathBuf),
    #[error("there is no member or node {0:?} to skip")]
    UnknownSkip(String),
    #[error("the cluster is not healthy: {0}. Run the command again once it is")]
    Unhealthy(String),
    #[error(
        "nothing was changed, because of:\n  {}\nFix these, or leave a machine out with --skip NAME",
        .0.join("\n  ")
    )]
    Obstacles(Vec<String>),
    #[error("the backup failed, so the upgrade stops (--skip-backup continues without one)")]
    Backup(#[source] CallError),
    #[error("{member}: {reason}")]
    Member { member: String, reason: String },
    #[error(
        "{member} was rolled back: {reason}{log}\nThe upgrade has stopped. Run the command again to resume, or \
         `barque cluster upgrade --abort` to roll back the other machines too"
    )]
    RolledBack { member: String, reason: String, log: String },
}
