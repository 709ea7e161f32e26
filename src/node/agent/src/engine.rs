//! Docker as this crate uses it: few, precise calls.

mod api_version;
pub(crate) mod checks;
pub(crate) mod exec;
mod inspect;
pub mod labels;
pub(crate) mod namespaces;
pub(crate) mod ownership;
pub(crate) mod reading;
pub(crate) mod registry;

use std::collections::HashMap;
use std::error::Error as _;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::networks::Network;
use barque_api::world::World;
use barque_config::AgentError;
use barque_images::keyring::Credentials;
use barque_network::attachments;
use barque_process::errors::chain;
use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, ContainerState, ContainerStateStatusEnum, ContainerUpdateBody,
    ImageInspect, VolumeCreateRequest,
};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, InspectContainerOptions, InspectNetworkOptions, KillContainerOptionsBuilder,
    LogsOptionsBuilder, RemoveContainerOptionsBuilder, RemoveVolumeOptions,
};
use futures::StreamExt as _;

pub use self::exec::ExecError;
use self::namespaces::Mounts;
use self::ownership::{Listed, Origin};
use crate::node::address_towards;
use crate::options::DockerOptions;
use crate::pods::model::{ContainerRecord, Exit, Limits, Observed, RunState, SandboxRecord};
use crate::pods::redact::{MARK, redact};
use crate::state::network_directory;
use crate::volumes::{self, MountOptions};

/// Length of one scheduling period, in microseconds.
pub const CPU_PERIOD: i64 = crate::cgroups::CPU_PERIOD.cast_signed();
/// Longest wait for an answer of the engine, in seconds.
const TIMEOUT_SECONDS: u64 = 120;
/// Bytes of a termination message that is taken from a log.
const MAX_LOG_MESSAGE: usize = 2048;
/// Lines of a log that may become a termination message.
const MAX_LOG_LINES: &str = "80";

/// What all containers of a node have in common.
#[derive(Debug, Clone)]
pub struct Site {
    /// Id of the cluster.
    pub cluster: String,
    /// Name of the node.
    pub node: String,
    /// Options of the runtime.
    pub docker: DockerOptions,
    /// Name servers of the cluster.
    pub cluster_dns: Vec<IpAddr>,
    /// Domain of the cluster.
    pub cluster_domain: String,
    /// Memory of the node, in bytes.
    pub memory: i64,
}

/// A connection to the engine; cheap to clone.
#[derive(Clone)]
pub struct Engine {
    /// The client.
    pub docker: Docker,
    /// The agent's directory.
    pub data_dir: PathBuf,
    /// Clock.
    pub world: World,
}

/// Whether the engine answered with this HTTP status.
pub fn is_status(error: &Error, status: u16) -> bool {
    matches!(error, Error::DockerResponseServerError { status_code, .. } if *status_code == status)
}

/// The engine's own words.
pub fn message(error: &Error) -> String {
    match error {
        Error::DockerResponseServerError { message, .. } => message.trim().to_owned(),
        Error::DockerStreamError { error } => error.trim().to_owned(),
        // Its own text is only "client error (Connect)".
        Error::HyperLegacyError { err } => {
            err.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {}", chain(cause)))
        }
        other => other.to_string(),
    }
}

/// Names the socket in an error of its engine.
pub(crate) fn failed(socket: &str) -> impl Fn(Error) -> AgentError {
    move |source| AgentError::Engine { socket: socket.to_owned(), source: Box::new(source) }
}

/// Connects and agrees on an API version.
pub async fn connect(socket: &str) -> Result<Docker, AgentError> {
    let version = api_version::ApiVersion::negotiate(socket).await.map_err(failed(socket))?;
    let docker = api_version::unversioned_client(socket).map_err(failed(socket))?;
    Ok(docker.with_request_modifier(move |mut request| {
        version.apply(request.uri_mut());
        request
    }))
}

/// The host's own IPv4 address in a network of the engine: containers there
/// reach the host by it. `None` if the host has none, as beside an engine in a
/// network namespace of its own.
pub async fn host_address(docker: &Docker, network: &str) -> Option<Ipv4Addr> {
    let network = docker.inspect_network(network, None::<InspectNetworkOptions>).await.ok()?;
    let subnets = network.ipam?.config?.into_iter().filter_map(|config| config.subnet);
    subnets.into_iter().find_map(|subnet| {
        let subnet = subnet.parse::<Network>().ok().filter(Network::is_ipv4)?;
        let neighbour = subnet.nth(2);
        let IpAddr::V4(own) = address_towards(&format!("{neighbour}:9"))? else { return None };
        subnet.contains(own.into()).then_some(own)
    })
}

/// The host's bridge that connects the containers of a network.
pub async fn bridge(docker: &Docker, network: &str) -> Option<String> {
    let network = docker.inspect_network(network, None::<InspectNetworkOptions>).await.ok()?;
    let named = network.options.and_then(|mut options| options.remove("com.docker.network.bridge.name"));
    named.or_else(|| Some(format!("br-{}", network.id?.get(..12)?)))
}

/// A time as the engine writes it; `None` for its zero time.
fn time(text: Option<&str>) -> Option<Timestamp> {
    text?.parse::<Timestamp>().ok().filter(|time| time.as_second() > 0)
}

fn label<'a>(inspect: &'a ContainerInspectResponse, key: &str) -> &'a str {
    let labels = inspect.config.as_ref().and_then(|config| config.labels.as_ref());
    labels.and_then(|labels| labels.get(key)).map(String::as_str).unwrap_or_default()
}

/// Uses the values that the container was created with: its Secrets may have changed since.
fn without_secrets(inspect: &ContainerInspectResponse, text: &str) -> String {
    let names: Vec<&str> = label(inspect, labels::SECRET_VARIABLES).split('=').collect();
    let lines = inspect.config.iter().flat_map(|config| config.env.iter().flatten());
    let secrets = lines.filter_map(|line| line.split_once('=')).filter(|(name, _)| names.contains(name));
    redact(text, secrets.map(|(_, value)| value), "")
}

/// Labels and id of a container, for finding Pods.
pub struct Found {
    /// Id.
    pub id: String,
    /// Its labels.
    pub labels: HashMap<String, String>,
    /// Whether it runs.
    pub running: bool,
}

impl Engine {
    /// Containers that carry all the given labels, except for copies that others have made of a Pod's.
    pub async fn find(&self, wanted: &[(&str, &str)]) -> Result<Vec<Found>, Error> {
        let listed = self.list_all(wanted).await?.into_iter().filter(|container| container.origin != Origin::Copy);
        let found =
            |container: Listed| Found { running: container.is_running(), id: container.id, labels: container.labels };
        Ok(listed.map(found).collect())
    }

    /// What there is of a Pod. `known` holds containers that had ended before;
    /// they keep that exit.
    pub async fn observe(&self, uid: &str, known: &Observed) -> Result<Observed, Error> {
        Ok(self.read(uid, known).await?.seen)
    }

    fn addresses(&self, sandbox: &str) -> std::io::Result<Vec<String>> {
        let addresses = attachments::addresses(&network_directory(&self.data_dir), sandbox);
        Ok(addresses.map_err(std::io::Error::other)?.iter().map(ToString::to_string).collect())
    }

    /// The file of a sandbox's network namespace. Unlike a pid, it cannot come to mean another one.
    pub(crate) async fn netns(&self, sandbox: &str) -> Result<Option<PathBuf>, Error> {
        if let Some(mounts) = Mounts::of(&self.data_dir, sandbox) {
            return Ok(mounts.is_live().await?.then(|| mounts.0.join(namespaces::NET)));
        }
        let inspected = self.docker.inspect_container(sandbox, None::<InspectContainerOptions>).await?;
        Ok(inspected.network_settings.and_then(|settings| settings.sandbox_key).map(PathBuf::from))
    }

    /// Whether a Pod has a live sandbox or a running container, or a copy of one runs on its data.
    pub(crate) async fn is_active(&self, uid: &str) -> Result<bool, Error> {
        // In this order: no container starts after its sandbox has ended.
        let is_live = namespaces::live(&self.data_dir, uid).await?.is_some();
        Ok(is_live || self.list_with_twins(uid).await?.iter().any(Listed::is_running))
    }

    async fn container(&self, id: &str, inspect: &ContainerInspectResponse) -> Option<ContainerRecord> {
        let created_at = time(inspect.created.as_deref()).unwrap_or_else(|| self.world.now());
        let state = inspect.state.clone().unwrap_or_default();
        let state = match run_state(&state, created_at)? {
            RunState::Exited(mut exit) => {
                if exit.message.is_empty() {
                    exit.message = self.termination_message(id, inspect, exit.code).await;
                } else {
                    exit.message = without_secrets(inspect, &exit.message);
                }
                RunState::Exited(exit)
            }
            other => other,
        };
        Some(ContainerRecord {
            id: id.to_owned(),
            name: label(inspect, labels::CONTAINER).to_owned(),
            sandbox: label(inspect, labels::SANDBOX_ID).to_owned(),
            restarts: label(inspect, labels::RESTART).parse().unwrap_or(0),
            backoff_seconds: label(inspect, labels::BACKOFF).parse().unwrap_or(0),
            spec_hash: label(inspect, labels::SPEC_HASH).to_owned(),
            image: label(inspect, labels::IMAGE).to_owned(),
            image_id: label(inspect, labels::IMAGE_ID).to_owned(),
            created_at,
            state,
            limits: limits(inspect),
        })
    }

    async fn termination_message(&self, id: &str, inspect: &ContainerInspectResponse, code: i32) -> String {
        let file = self.termination_log(
            label(inspect, labels::UID),
            label(inspect, labels::CONTAINER),
            label(inspect, labels::RESTART),
        );
        if let Ok(text) = crate::pods::messages::read(&file).await
            && !text.is_empty()
        {
            return text;
        }
        // Which Pods want their log instead is written beside the file.
        if code == 0 || !file.with_extension("fallback").exists() {
            return String::new();
        }
        let options = LogsOptionsBuilder::new().stdout(true).stderr(true).tail(MAX_LOG_LINES).build();
        let mut chunks = Box::pin(self.docker.logs(id, Some(options)));
        let mut text = Vec::new();
        while let Some(Ok(chunk)) = chunks.next().await {
            text.extend_from_slice(chunk.as_ref());
        }
        without_secrets(inspect, &String::from_utf8_lossy(&text[text.len().saturating_sub(MAX_LOG_MESSAGE)..]))
    }

    /// A failed command's output without its container's Secrets. If those cannot be read, none of it is shown.
    pub(crate) async fn redact(&self, container: &str, output: &[u8]) -> String {
        if output.is_empty() {
            return String::new();
        }
        match self.docker.inspect_container(container, None::<InspectContainerOptions>).await {
            Ok(inspect) => without_secrets(&inspect, &String::from_utf8_lossy(output)),
            Err(error) => format!("{MARK} ({})", message(&error)),
        }
    }

    /// File on the host that takes a container's termination message.
    pub fn termination_log(&self, uid: &str, container: &str, restarts: impl std::fmt::Display) -> PathBuf {
        volumes::pod_dir(&self.data_dir, uid).join("containers").join(container).join(format!("{restarts}.log"))
    }

    /// An image, if it is there.
    pub async fn image(&self, name: &str) -> Result<Option<ImageInspect>, Error> {
        match self.inspect_image(&registry::parse(name)?.local_name()).await {
            Ok(image) => Ok(Some(image)),
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Fetches an image from its registry, with the first of these names that
    /// may, or without any if there is none.
    pub async fn pull(&self, image: &str, credentials: Vec<Credentials>) -> Result<(), Error> {
        let mut names = credentials.into_iter();
        let mut result = self.pull_as(image, names.next()).await;
        for name in names {
            if result.is_ok() {
                break;
            }
            result = self.pull_as(image, Some(name)).await;
        }
        result
    }

    async fn pull_as(&self, name: &str, credentials: Option<Credentials>) -> Result<(), Error> {
        let mut progress = registry::pull(&self.docker, &registry::parse(name)?, credentials.as_ref());
        while let Some(step) = progress.next().await {
            step?;
        }
        Ok(())
    }

    /// Makes a container. What is left of an earlier attempt under the same
    /// name is removed first, unless it runs. A container of others keeps the name, and the error names it.
    pub async fn create(&self, name: &str, body: ContainerCreateBody) -> Result<String, Error> {
        Ok(self.create_with_warnings(name, body).await?.id)
    }

    /// As [`Self::create`], with the engine's warnings, such as about a limit that it discarded.
    pub(crate) async fn create_with_warnings(
        &self,
        name: &str,
        mut body: ContainerCreateBody,
    ) -> Result<bollard::models::ContainerCreateResponse, Error> {
        let record = self.assign_record(&mut body);
        let options = || Some(CreateContainerOptionsBuilder::new().name(name).build());
        let made = match self.docker.create_container(options(), body.clone()).await {
            Err(error) if is_status(&error, 409) => {
                let holder = self.docker.inspect_container(name, None::<InspectContainerOptions>).await?;
                if record.is_some() && self.origin_of(&holder) != Origin::Agent {
                    return Err(error);
                }
                let options_of_removal = RemoveContainerOptionsBuilder::new().v(true).build();
                self.docker.remove_container(holder.id.as_deref().unwrap_or(name), Some(options_of_removal)).await?;
                self.docker.create_container(options(), body).await?
            }
            other => other?,
        };
        if let Some(record) = record {
            ownership::write_record(&record, &made.id).await;
        }
        Ok(made)
    }

    /// Gives a running container other limits.
    pub async fn resize(&self, id: &str, limits: Limits) -> Result<(), Error> {
        let body = ContainerUpdateBody {
            cpu_shares: Some(limits.cpu_shares),
            cpu_period: (limits.cpu_quota > 0).then_some(CPU_PERIOD),
            cpu_quota: Some(if limits.cpu_quota > 0 { limits.cpu_quota } else { -1 }),
            memory: (limits.memory > 0).then_some(limits.memory),
            memory_swap: (limits.memory > 0).then_some(limits.memory),
            ..ContainerUpdateBody::default()
        };
        self.docker.update_container(id, body).await
    }

    /// Starts a container.
    pub async fn start(&self, id: &str) -> Result<(), Error> {
        self.docker.start_container(id, None).await.map(drop)
    }

    /// Sends a signal; a container that does not run is fine. Any signal ends a sandbox that is no container.
    pub async fn kill(&self, id: &str, signal: &str) -> Result<(), Error> {
        if let Some(mounts) = Mounts::of(&self.data_dir, id) {
            return Ok(mounts.stop().await?);
        }
        let options = KillContainerOptionsBuilder::new().signal(signal).build();
        match self.docker.kill_container(id, Some(options)).await {
            Err(error) if is_status(&error, 409) || is_status(&error, 404) => Ok(()),
            other => other,
        }
    }

    /// The signal that asks a container to end: its image may name one.
    pub async fn stop_signal(&self, id: &str) -> String {
        let inspect = self.docker.inspect_container(id, None::<InspectContainerOptions>).await.ok();
        let named = inspect.and_then(|inspect| inspect.config?.stop_signal).filter(|signal| !signal.is_empty());
        named.unwrap_or_else(|| "SIGTERM".to_owned())
    }

    /// Removes a container or a sandbox, whatever it does; one that is gone is fine.
    pub async fn remove(&self, id: &str) -> Result<(), Error> {
        if let Some(mounts) = Mounts::of(&self.data_dir, id) {
            return Ok(mounts.remove().await?);
        }
        let options = RemoveContainerOptionsBuilder::new().force(true).v(true).build();
        match self.docker.remove_container(id, Some(options)).await {
            // 409: somebody else removes it just now.
            Err(error) if is_status(&error, 404) || is_status(&error, 409) => Ok(()),
            other => other,
        }
    }

    /// Makes a volume of a Pod that the engine mounts.
    pub async fn create_volume(&self, name: &str, uid: &str, options: MountOptions) -> Result<(), Error> {
        let request = VolumeCreateRequest {
            name: Some(name.to_owned()),
            driver: Some("local".to_owned()),
            driver_opts: Some(options.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()),
            labels: Some(HashMap::from([(labels::UID.to_owned(), uid.to_owned())])),
            ..VolumeCreateRequest::default()
        };
        self.docker.create_volume(request).await.map(|_| ())
    }

    /// Removes all volumes of a Pod that the engine keeps.
    pub async fn remove_volumes(&self, uid: &str) -> Result<(), Error> {
        let filters = HashMap::from([("label".to_owned(), vec![format!("{}={uid}", labels::UID)])]);
        let options = bollard::query_parameters::ListVolumesOptionsBuilder::new().filters(&filters).build();
        for volume in self.docker.list_volumes(Some(options)).await?.volumes.unwrap_or_default() {
            match self.docker.remove_volume(&volume.name, None::<RemoveVolumeOptions>).await {
                Err(error) if is_status(&error, 404) => {}
                other => other?,
            }
        }
        Ok(())
    }

    /// Removes everything of a Pod: containers first, the sandbox last.
    pub async fn clean_up(&self, uid: &str) -> Result<(), Error> {
        let mut found = self.find(&[(labels::UID, uid)]).await?;
        found.sort_by_key(|container| {
            container.labels.get(labels::CONTAINER).is_some_and(|name| name == labels::SANDBOX)
        });
        for container in found {
            self.remove(&container.id).await?;
        }
        // The rest may fail for a long time.
        for sandbox in namespaces::list(&self.data_dir, uid).await? {
            sandbox.mounts.stop().await?;
        }
        self.remove_volumes(uid).await?;
        let dir = volumes::pod_dir(&self.data_dir, uid);
        Ok(volumes::remove(dir).await?)
    }
}

fn sandbox(id: &str, inspect: &ContainerInspectResponse) -> SandboxRecord {
    let networks = inspect.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
    let mut ips = Vec::new();
    for network in networks.into_iter().flat_map(|networks| networks.values()) {
        let both = [network.ip_address.clone(), network.global_ipv6_address.clone()];
        ips.extend(both.into_iter().flatten().filter(|ip| !ip.is_empty()));
    }
    SandboxRecord {
        id: id.to_owned(),
        attempt: label(inspect, labels::RESTART).parse().unwrap_or(0),
        running: inspect.state.as_ref().and_then(|state| state.running).unwrap_or(false),
        ips,
        start_time: time(Some(label(inspect, labels::START_TIME))),
    }
}

fn limits(inspect: &ContainerInspectResponse) -> Limits {
    let host = inspect.host_config.as_ref();
    Limits {
        cpu_shares: host.and_then(|host| host.cpu_shares).unwrap_or(0),
        cpu_quota: host.and_then(|host| host.cpu_quota).unwrap_or(0).max(0),
        memory: host.and_then(|host| host.memory).unwrap_or(0),
    }
}

/// `None` for a container that is being removed.
fn run_state(state: &ContainerState, created_at: Timestamp) -> Option<RunState> {
    let code = i32::try_from(state.exit_code.unwrap_or(0)).unwrap_or(-1);
    let error = state.error.clone().unwrap_or_default();
    let started_at = time(state.started_at.as_deref());
    Some(match state.status.unwrap_or(ContainerStateStatusEnum::EMPTY) {
        ContainerStateStatusEnum::RUNNING | ContainerStateStatusEnum::PAUSED | ContainerStateStatusEnum::RESTARTING => {
            RunState::Running { started_at: started_at.unwrap_or(created_at) }
        }
        ContainerStateStatusEnum::REMOVING => return None,
        ContainerStateStatusEnum::CREATED if error.is_empty() && code == 0 => RunState::Created,
        _ if started_at.is_none() => RunState::Exited(Exit {
            started_at: None,
            finished_at: created_at,
            code: 128,
            oom_killed: false,
            start_error: true,
            message: error,
        }),
        _ => RunState::Exited(Exit {
            started_at,
            finished_at: time(state.finished_at.as_deref()).unwrap_or(created_at),
            code,
            oom_killed: state.oom_killed.unwrap_or(false),
            start_error: false,
            message: String::new(),
        }),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pods::env::{Runtime, environment, secret_variables};
    use crate::pods::testing::{desired, with_secret};

    #[tokio::test]
    async fn a_failed_connection_names_its_cause() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("docker.sock");
        drop(std::os::unix::net::UnixListener::bind(&socket).unwrap());
        let docker = api_version::unversioned_client(socket.to_str().unwrap()).unwrap();
        std::fs::remove_file(&socket).unwrap();
        let text = message(&docker.ping().await.unwrap_err());
        assert!(text.contains("(Connect): No such file or directory"), "{text}");
    }

    #[test]
    fn an_error_loses_the_secrets_of_its_container_and_keeps_other_variables() {
        let mut pod = desired(json!({"containers": [{"name": "a", "image": "i",
            "envFrom": [{"prefix": "DB_", "secretRef": {"name": "db"}}],
            "env": [{"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "api", "key": "key"}}},
                    {"name": "MODE", "value": "production"}]}]}));
        with_secret(&mut pod, "db", &[("PASSWORD", "hunter2")]);
        with_secret(&mut pod, "api", &[("key", "c2VjcmV0cw==")]);
        let container = &pod.spec().containers[0];
        let names: Vec<String> = secret_variables(&pod, container).into_iter().map(|(name, _)| name).collect();
        let config = json!({"Env": environment(&pod, container, &Runtime::default()).unwrap().lines(),
                            "Labels": {(labels::SECRET_VARIABLES): names.join("=")}});
        let inspect: ContainerInspectResponse = serde_json::from_value(json!({"Config": config})).unwrap();
        let text = without_secrets(&inspect, "exec: run production -phunter2 c2VjcmV0cw==: not found");
        assert_eq!(text, "exec: run production -p[redacted] [redacted]: not found");
    }
}
