//! Programs and blocking file operations. Each has a timeout, because a lost target blocks its I/O.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use async_trait::async_trait;
use barque_process::run::{Run, RunError};

use super::failure::Failure;
use crate::csi::Error;

/// For all but `mkfs`, `fsck` and `sg_persist`. It exceeds the 120 s for which open-iscsi queues I/O by default.
pub const TIMEOUT: Duration = Duration::from_mins(3);
/// Characters of a program's output that are reported.
const MAX_MESSAGE: usize = 500;

/// Runs programs. Tests replace it.
#[async_trait]
pub trait Runner: Send + Sync {
    async fn output(&self, program: &str, arguments: &[&str], timeout: Duration) -> Result<String, RunError>;
}

pub struct HostRunner;

#[async_trait]
impl Runner for HostRunner {
    async fn output(&self, program: &str, arguments: &[&str], timeout: Duration) -> Result<String, RunError> {
        Run::new(Command::new(program).args(arguments).env("LC_ALL", "C"), timeout).output().await
    }
}

/// The standard output of a program that must succeed.
pub async fn run(runner: &dyn Runner, program: &str, arguments: &[&str], timeout: Duration) -> Result<String, Failure> {
    let result = runner.output(program, arguments, timeout).await;
    let program = program.to_owned();
    result.map_err(|error| match error {
        RunError::TimedOut { .. } => Failure::Timeout(program, timeout),
        RunError::NotFound(_) => Failure::NotInstalled { package: package(&program), program },
        RunError::Failed { status, stdout, stderr } => {
            let words: Vec<&str> = stderr.split_whitespace().chain(stdout.split_whitespace()).collect();
            let message = words.join(" ").chars().take(MAX_MESSAGE).collect();
            Failure::Program { program, status: status.code().unwrap_or(-1), message }
        }
        error @ RunError::Io(_) => Failure::Spawn(program, error.into()),
    })
}

/// Takes further exit statuses for success.
pub fn accept(result: Result<String, Failure>, statuses: &[i32]) -> Result<(), Failure> {
    match result {
        Err(Failure::Program { status, .. }) if statuses.contains(&status) => Ok(()),
        result => result.map(drop),
    }
}

/// Debian's package of a program.
fn package(program: &str) -> &'static str {
    match program {
        "iscsiadm" => "open-iscsi",
        "sg_persist" => "sg3-utils",
        "mkfs.xfs" | "xfs_growfs" => "xfsprogs",
        "mkfs.btrfs" | "btrfs" => "btrfs-progs",
        "mount.ceph" | "rbd" => "ceph-common",
        "ceph-fuse" => "ceph-fuse",
        "mount.glusterfs" => "glusterfs-client",
        "mount" | "umount" => "mount",
        "blkid" | "blockdev" | "wipefs" => "util-linux",
        _ => "e2fsprogs",
    }
}

/// Works on a path off the async threads. `action` names the work in errors.
pub async fn blocking<T: Send + 'static>(
    action: &'static str,
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    let owned = path.to_owned();
    let result = match tokio::time::timeout(TIMEOUT, tokio::task::spawn_blocking(move || work(&owned))).await {
        Ok(joined) => joined.unwrap_or_else(|error| Err(io::Error::other(error))),
        Err(_) => Err(io::Error::from(ErrorKind::TimedOut)),
    };
    Ok(result.map_err(Error::file(action, path))?)
}
