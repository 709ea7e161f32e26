//! What `barque dev` checks before it changes anything. Each refusal names the cause and the fix.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use barque_config::MasterOverlay;
use barque_process::pidfile::{self, PidFileError};
use barque_process::{errln, files, inherited};
use serde_json::Value;
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::args::DevArgs;
use super::layout::LOOPBACK;
use super::remembered::{self, VOTERS_FILE, Voters};
use super::{DOCKER_SOCKET, DevError};

/// The first request may have to start a socket-activated engine.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(30);
const SIMULATE: &str = "To run without containers, pass --agents 0 --simulated-nodes 1";
const START_OVER: &str = "pass --fresh to delete the cluster, or --agents 0 to start only its masters";

/// Why `barque dev` does not begin.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(
        "you have no permission to use Docker at {DOCKER_SOCKET}: join its group with \
         `sudo usermod -aG docker $USER`, and log in again. {SIMULATE}"
    )]
    DockerDenied,
    #[error("Docker does not respond at {DOCKER_SOCKET}: start it with `sudo systemctl start docker`. {SIMULATE}")]
    DockerDown,
    #[error("this cluster was created without Docker, so its nodes and Pods are simulated: {START_OVER}")]
    WasSimulated,
    #[error("this cluster ran on Docker, but there is no {DOCKER_SOCKET} now. Start Docker; otherwise {START_OVER}")]
    WasOnDocker,
    #[error(
        "this cluster was created with --masters {masters} --witnesses {witnesses}: start it the same way, \
         or pass --fresh to delete it"
    )]
    OtherVoters { masters: u16, witnesses: u16 },
    #[error("cannot create network namespaces for the masters: --isolated needs root, so run it with sudo")]
    IsolatedWithoutRoot,
    #[error("cannot create network namespaces for the masters: --isolated needs `ip`, so install iproute2")]
    IsolatedWithoutIp,
    #[error("cannot listen on {0}: {1}; free the port, or choose other ports with --base-port")]
    Port(SocketAddr, io::Error),
}

/// Whether the machine has a Docker engine. One that exists but cannot be used is an error,
/// unless the cluster's nodes are simulated already.
pub async fn has_docker(args: &DevArgs, dir: &Path) -> Result<bool, DevError> {
    if timeout(DOCKER_TIMEOUT, barque_agent::docker_available(DOCKER_SOCKET)).await == Ok(true) {
        return Ok(true);
    }
    match UnixStream::connect(DOCKER_SOCKET).await.map_err(|error| error.kind()) {
        Err(ErrorKind::NotFound) => Ok(false),
        _ if !args.fresh && was_simulated(dir)? == Some(true) => {
            errln!("warning: Docker at {DOCKER_SOCKET} cannot be used; this cluster's nodes stay simulated");
            Ok(false)
        }
        Err(ErrorKind::PermissionDenied) => Err(Refusal::DockerDenied.into()),
        _ => Err(Refusal::DockerDown.into()),
    }
}

/// Whether `DOCKER_HOST` names another engine, such as a rootless or a remote one.
pub fn docker_host_differs() -> bool {
    let same = ["", "unix:///var/run/docker.sock", "unix:///run/docker.sock"];
    std::env::var("DOCKER_HOST").is_ok_and(|host| !same.contains(&host.as_str()))
}

/// Checks the directory, what `--isolated` needs, the configuration and the ports.
pub fn check(args: &DevArgs, dir: &Path, with_docker: bool, containers_reach: Option<IpAddr>) -> Result<(), DevError> {
    if let Some(pid) = pidfile::running(dir) {
        return Err(PidFileError::InUse { path: dir.to_owned(), pid: pid.to_string() }.into());
    }
    if args.isolated && !nix::unistd::geteuid().is_root() {
        return Err(Refusal::IsolatedWithoutRoot.into());
    }
    if args.isolated && !inherited::has_program("ip") {
        return Err(Refusal::IsolatedWithoutIp.into());
    }
    // A pipe can be read only once.
    args.config.as_deref().filter(|path| path.is_file() || !path.exists()).map(MasterOverlay::read).transpose()?;
    if !args.fresh && args.agents() > 0 {
        match (was_simulated(dir)?, with_docker) {
            (Some(true), true) => return Err(Refusal::WasSimulated.into()),
            (Some(false), false) => return Err(Refusal::WasOnDocker.into()),
            _ => {}
        }
    }
    // Further masters would never join, and fewer voters than a quorum elect no leader.
    if !args.fresh
        && !remembered::is_new(dir)
        && let Some(Voters { masters, witnesses }) = remembered::read(&dir.join(VOTERS_FILE))?
        && (args.masters > masters || (args.masters + args.witnesses) * 2 <= masters.saturating_add(witnesses))
    {
        return Err(Refusal::OtherVoters { masters, witnesses }.into());
    }
    let probe = |ip: IpAddr, offset: u16| -> Result<(), DevError> {
        let port = args.base_port.checked_add(offset).ok_or(DevError::Ports { base: args.base_port })?;
        let address = SocketAddr::new(ip, port);
        TcpListener::bind(address).map(drop).map_err(|error| Refusal::Port(address, error).into())
    };
    probe(LOOPBACK, 0)?;
    if args.isolated || args.hosts.is_some() {
        return Ok(());
    }
    let serving = args.masters + args.learners;
    let total = serving + args.witnesses;
    // A master that still runs is adopted, with its ports.
    for id in (1..=total).filter(|id| pidfile::running(&dir.join(format!("m{id}"))).is_none()) {
        if id <= serving {
            probe(containers_reach.unwrap_or(LOOPBACK), id)?;
        }
        probe(LOOPBACK, total + id)?;
    }
    Ok(())
}

/// Whether an earlier start simulated the nodes of `--agents`; `None` if it had none.
fn was_simulated(dir: &Path) -> Result<Option<bool>, DevError> {
    let paths = ["node-1/agent.yaml", "node/agent.yaml"].map(|name| dir.join(name));
    let Some(path) = paths.iter().find(|path| path.exists()) else { return Ok(None) };
    // A corrupt file is no reason to refuse: each start rewrites it.
    let config = serde_yaml::from_str::<Value>(&files::read_text(path)?).ok();
    Ok(config.map(|config| config["runtime"].get("simulated").is_some()))
}
