//! Removes what a killed `barque dev` leaves: containers, rules, mounts, network namespaces and processes.
//!
//! SIGKILL cannot be handled, so a second process reads a pipe from `barque dev`, and cleans up
//! when that closes. An orderly stop kills this process instead.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use barque_admin::pace::Pace;
use barque_process::pidfile::{self, PidFile};
use barque_process::run::SpawnUnbounded as _;
use barque_process::{errln, errors};
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::time::Instant;

use super::layout::CLEANUP_DIRECTORY;
use super::{DOCKER_SOCKET, DevError, hosts, network, process, user_command};

/// Makes `barque dev` the cleanup process.
pub const VARIABLE: &str = "BARQUE_DEV_CLEANUP";
const EXIT_TIMEOUT: Duration = Duration::from_mins(1);

/// The value of [`VARIABLE`]: what the cleanup process cannot read from the directory.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Scope {
    pub local_docker: bool,
    pub run_id: u64,
}

/// Starts the cleanup process, which acts once the result is dropped.
pub fn spawn(dir: &Path, scope: Scope) -> Result<Child, DevError> {
    let failed = |source| DevError::Start { name: "the cleanup process".to_owned(), source };
    let mut command = Command::new(barque_process::program::path().map_err(failed)?);
    command.args(["dev", "--dir"]).arg(dir).env(VARIABLE, serde_json::json!(scope).to_string()).process_group(0);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn_unbounded().map_err(failed)
}

/// The body of the cleanup process.
pub async fn run(dir: &Path, scope: &str) -> Result<(), DevError> {
    let scope: Scope =
        serde_json::from_str(scope).map_err(|error| DevError::Refused(format!("{VARIABLE}: {error}")))?;
    let _held = PidFile::take(&dir.join(CLEANUP_DIRECTORY))?;
    // Nothing is ever written, so this returns when the pipe closes.
    let _ = tokio::io::stdin().read_u8().await;
    user_command::terminate(scope.run_id);
    sweep(dir, scope.local_docker).await
}

/// Waits for the cleanup after an earlier start, which would remove this start's containers too.
pub async fn wait(dir: &Path) -> Result<(), DevError> {
    if pidfile::running(dir).is_some() { Ok(()) } else { wait_for_exit(&dir.join(CLEANUP_DIRECTORY)).await }
}

/// Removes the containers of a cluster that `--fresh` is about to delete. A power cut, for one, leaves some.
pub async fn before_fresh(dir: &Path, local_docker: bool) -> Result<(), DevError> {
    if !dir.join("pki/ca.crt").exists() {
        return Ok(());
    }
    let _held = PidFile::take(dir)?;
    sweep(dir, local_docker).await
}

async fn sweep(dir: &Path, local_docker: bool) -> Result<(), DevError> {
    // Hosts end with `barque dev`, and their pid files do not hold this machine's PIDs.
    if dir.join(hosts::FILE).exists() {
        return Ok(());
    }
    let failed = |source| DevError::Directory { path: dir.to_owned(), source };
    let mut members: Vec<PathBuf> = std::fs::read_dir(dir).map_err(failed)?.flatten().map(|it| it.path()).collect();
    let is_agent = |path: &Path| path.join("agent.yaml").exists();
    members.retain(|path| !path.is_symlink() && (is_agent(path) || path.join("server.yaml").exists()));
    for member in &members {
        if let Some(pid) = pidfile::running(member) {
            process::signal(pid, Signal::SIGKILL);
            wait_for_exit(member).await?;
        }
    }
    if let Err(error) = network::remove(dir) {
        errln!("the cluster's network namespaces could not be removed: {error}");
    }
    if !local_docker {
        return Ok(());
    }
    let cluster_id = barque_pki::cluster_id(&barque_pki::read_pem(&dir.join("pki/ca.crt"))?);
    remove_containers(DOCKER_SOCKET, &cluster_id).await;
    for agent in members.iter().filter(|path| is_agent(path)) {
        barque_agent::services::dns::stop(agent);
        barque_agent::docker::volumes::unmount_all(agent).map_err(failed)?;
    }
    Ok(())
}

/// Removes a cluster's containers and Service rules, or says how to do that later.
pub async fn remove_containers(socket: &str, cluster_id: &str) {
    if let Err(error) = barque_agent::remove_cluster_containers(socket, cluster_id).await {
        errln!("the cluster's containers could not be removed: {}", errors::chain(&error));
        errln!("To remove them, start and stop this cluster again once Docker works.");
    }
}

async fn wait_for_exit(dir: &Path) -> Result<(), DevError> {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    let mut pace = Pace::quick();
    while let Some(pid) = pidfile::running(dir) {
        if Instant::now() > deadline {
            return Err(pidfile::PidFileError::InUse { path: dir.to_owned(), pid: pid.to_string() }.into());
        }
        pace.pause().await;
    }
    Ok(())
}
