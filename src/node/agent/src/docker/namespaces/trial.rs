//! Finds out whether the engine can run containers in mounted namespaces: by its settings, and then by starting one.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use bollard::models::{
    ContainerCreateBody, HostConfig, HostConfigLogConfig, SystemInfo, SystemInfoCgroupDriverEnum,
    SystemInfoCgroupVersionEnum,
};
use serde_json::Value;

use super::shim;
use crate::cgroups::Resources;
use crate::docker::cgroups::NodeCgroups;
use crate::docker::{create, dockerd, open_files, pause};
use crate::engine::Engine;
use crate::engine::namespaces::{IPC, Mounts, NET, Record};
use crate::hash::stable_hash;
use crate::threads::aside;
use crate::volumes::NAMESPACES;

/// The first version that passes annotations to a runtime.
const MIN_DOCKER: u32 = 24;
/// Of its directory, its cgroup and its host.
const NAME: &str = "trial";

/// What a trial needs of the node.
pub(in crate::docker) struct Host<'a> {
    pub engine: &'a Engine,
    pub cgroups: &'a NodeCgroups,
    pub architecture: &'a str,
    pub socket: String,
}

/// The running dockerd. A verdict holds for as long as this stays the same.
#[derive(Clone, PartialEq)]
pub(super) struct Daemon {
    process: PathBuf,
    pub identity: String,
    /// Its `daemon.json`, which it can reload.
    config: Value,
}

impl Daemon {
    /// Blocks.
    pub fn find(socket: &str) -> Option<Self> {
        let process = dockerd::process(socket)?;
        let (identity, config) = (dockerd::identity(&process).ok()??, dockerd::config(&process)?);
        Some(Self { process, identity, config })
    }
}

/// Why Pods get sandbox containers.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("{0}")]
    Unsupported(&'static str),
    #[error("{0}")]
    Wrong(&'static str),
    #[error("the trial container timed out")]
    Timeout,
    #[error("the trial container failed")]
    Engine(#[from] bollard::errors::Error),
    #[error("cannot prepare or inspect the trial container")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Image(#[from] pause::PauseError),
}

fn require(holds: bool, otherwise: &'static str) -> Result<(), Obstacle> {
    if holds { Ok(()) } else { Err(Obstacle::Unsupported(otherwise)) }
}

fn verify(holds: bool, otherwise: &'static str) -> Result<(), Obstacle> {
    if holds { Ok(()) } else { Err(Obstacle::Wrong(otherwise)) }
}

fn has_systemd_driver(info: &SystemInfo) -> bool {
    info.cgroup_driver == Some(SystemInfoCgroupDriverEnum::SYSTEMD)
}

/// What a trial could miss; RFD 0028 has the reasons.
fn check_settings(info: &SystemInfo, config: &Value, data_dir: &Path) -> Result<(), Obstacle> {
    let major = info.server_version.as_deref().and_then(|it| it.split('.').next()?.parse::<u32>().ok());
    require(major >= Some(MIN_DOCKER), "Docker is older than 24")?;
    // The file may be ahead of the daemon.
    let runtimes = [info.default_runtime.as_deref(), config["default-runtime"].as_str()];
    require(runtimes.into_iter().flatten().all(|it| it == "runc"), "Docker's default runtime is not runc")?;
    let has = |option: &str| info.security_options.iter().flatten().any(|it| it.starts_with(option));
    require(!has("name=selinux"), "Docker uses SELinux")?;
    require(!has("name=userns") && !has("name=rootless"), "Docker uses a user namespace")?;
    let is_v2 = info.cgroup_version == Some(SystemInfoCgroupVersionEnum::_2);
    require(is_v2 || !has_systemd_driver(info), "Docker uses the systemd driver on cgroup v1")?;
    let is_plain = data_dir.to_string_lossy().chars().all(|c| c.is_ascii_alphanumeric() || "/_.-".contains(c));
    require(is_plain, "dataDir has other characters than letters, digits and /_.-")
}

/// Blocks.
fn install_shim(daemon: &Path, containerd_socket: Option<&str>, data_dir: &Path) -> Result<(), Obstacle> {
    let variable = |process: &Path, prefix: &str| {
        let all = dockerd::read(process, "environ")?;
        all.split('\0').find_map(|entry| entry.strip_prefix(prefix)).map(str::to_owned)
    };
    // It becomes an option of the runtime, and ours gets none.
    require(variable(daemon, "DOCKER_RAMDISK=").is_none(), "Docker runs with DOCKER_RAMDISK")?;
    // Older engines do not name the socket.
    let containerd = containerd_socket
        .and_then(dockerd::process)
        .or_else(|| open_files::containerds(Path::new("/proc"), daemon).pop());
    let containerd = containerd.ok_or(Obstacle::Unsupported("cannot find containerd's process"))?;
    let shares_mounts = fs::read_link(containerd.join("ns/mnt"))? == fs::read_link("/proc/self/ns/mnt")?;
    require(shares_mounts, "containerd is in another mount namespace than the agent")?;
    let dir = variable(&containerd, "PATH=").as_deref().and_then(shim::choose);
    let dir = dir.ok_or(Obstacle::Unsupported("containerd's PATH has no writable directory in /usr/local or /run"))?;
    Ok(shim::install(data_dir, &dir)?)
}

/// Returns the size of `/dev/shm` that the engine gives a container, in bytes. [`clean_up`] must follow.
pub(super) async fn run(host: &Host<'_>, daemon: &Daemon) -> Result<i64, Obstacle> {
    let engine = host.engine;
    let info = engine.docker.info().await?;
    check_settings(&info, &daemon.config, &engine.data_dir)?;
    require(host.cgroups.support().shares_kernel, "dockerd does not share the agent's namespaces")?;
    let (cgroup, group) = host.cgroups.claim_spare(NAME).ok_or(Obstacle::Unsupported("the node has no Pod cgroups"))?;
    let (process, data_dir) = (daemon.process.clone(), engine.data_dir.clone());
    let socket = info.containerd.as_ref().and_then(|containerd| containerd.address.clone());
    aside(move || Ok(install_shim(&process, socket.as_deref(), &data_dir))).await??;

    clean_up(engine).await?;
    let (claim, mounts) = (Arc::clone(&cgroup), directory(engine));
    aside(move || claim.apply(Resources::default()).map_err(io::Error::other)).await?;
    mounts.create(Record::default(), NAME.to_owned(), 4096).await?;
    let mut body = container(pause::id(&engine.docker, host.architecture).await?, cgroup.parent());
    create::namespaces::join(&mut body, &mounts, NAME.to_owned());
    let id = engine.create(&container_name(engine), body).await?;
    engine.start(&id).await?;

    let seen = engine.docker.inspect_container(&id, None).await?;
    let pid = seen.state.and_then(|state| u32::try_from(state.pid?).ok());
    let pid = pid.ok_or(Obstacle::Wrong("the trial container has no process"))?;
    for kind in [NET, IPC] {
        let theirs = tokio::fs::metadata(format!("/proc/{pid}/ns/{kind}")).await?;
        let ours = tokio::fs::metadata(mounts.0.join(kind)).await?;
        verify(theirs.ino() == ours.ino(), "the trial container ran in other namespaces")?;
    }
    verify(aside(move || Ok(group.processes().contains(&pid))).await?, "the trial container ran outside its cgroup")?;
    if has_systemd_driver(&info) {
        // runc then runs through the script, and any warning of the shell corrupts its output.
        let listed = engine.docker.top_processes(&id, None).await?.processes;
        verify(listed.is_some_and(|all| !all.is_empty()), "Docker lists no process of the trial container")?;
    }
    let shm_bytes = seen.host_config.and_then(|config| config.shm_size).filter(|bytes| *bytes > 0);
    shm_bytes.ok_or(Obstacle::Unsupported("Docker reports no size for /dev/shm"))
}

/// It has no labels, so nothing takes it for a Pod's.
fn container(image: String, cgroup: &str) -> ContainerCreateBody {
    let host = HostConfig {
        cgroup_parent: Some(cgroup.to_owned()),
        cap_drop: Some(vec!["ALL".to_owned()]),
        readonly_rootfs: Some(true),
        log_config: Some(HostConfigLogConfig { typ: Some("none".to_owned()), config: None }),
        ..HostConfig::default()
    };
    ContainerCreateBody {
        image: Some(image),
        entrypoint: Some(vec![pause::COMMAND.to_owned()]),
        host_config: Some(host),
        ..ContainerCreateBody::default()
    }
}

/// Agents may share an engine.
fn container_name(engine: &Engine) -> String {
    format!("barque-trial-{:016x}", stable_hash(engine.data_dir.to_string_lossy().bytes()))
}

fn directory(engine: &Engine) -> Mounts {
    Mounts(engine.data_dir.join(NAMESPACES).join(NAME))
}

/// Removes what a trial has left, also one of an earlier agent.
pub(super) async fn clean_up(engine: &Engine) -> Result<(), bollard::errors::Error> {
    engine.remove(&container_name(engine)).await?;
    Ok(directory(engine).remove().await?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn settings_that_the_script_would_bypass_keep_sandbox_containers() {
        let passes = |key: &str, value: Value, config: Value, data_dir: &str| {
            let mut info =
                json!({"ServerVersion": "28.5.2+dfsg4", "DefaultRuntime": "runc", "CgroupDriver": "systemd"});
            info["CgroupVersion"] = json!("2");
            info[key] = value;
            check_settings(&serde_json::from_value::<SystemInfo>(info).unwrap(), &config, Path::new(data_dir)).is_ok()
        };
        assert!(passes("SecurityOptions", json!(["name=apparmor", "name=cgroupns"]), Value::Null, "/var/a-b"));
        for (key, value) in [
            ("ServerVersion", json!("20.10.24")),
            ("ServerVersion", json!("dev")),
            ("DefaultRuntime", json!("nvidia")),
            ("SecurityOptions", json!(["name=selinux"])),
            ("SecurityOptions", json!(["name=userns"])),
            ("CgroupVersion", json!("1")),
        ] {
            assert!(!passes(key, value, Value::Null, "/var"), "{key}");
        }
        assert!(!passes("Name", json!("a"), json!({"default-runtime": "runsc"}), "/var"));
        assert!(!passes("Name", json!("a"), Value::Null, "/my data"));
    }
}
