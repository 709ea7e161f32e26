//! From a Pod to what Docker is asked to make. Pure.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::path::Path;

use barque_api::k8s_openapi::api::core::v1::{Container, PodSpec, VolumeMount};
use barque_api::k8s_openapi::jiff::Timestamp;
use barque_api::sysctls::dotted;
use barque_dns::ResolvConf;
use bollard::models::{
    ContainerCreateBody, DeviceMapping, HostConfig, HostConfigLogConfig, Mount, MountBindOptions,
    MountBindOptionsPropagationEnum, MountType, MountVolumeOptions, PortBinding, PortMap,
};

use super::{claims, hosts, labels, resolv, volumes};
use crate::options::DockerOptions;
use crate::pods::env::{ConfigError, Environment};
use crate::pods::expand::expand;
use crate::pods::model::{Desired, Limits, SandboxRecord, spec_hash};
use crate::pods::ports::published;
use crate::pods::qos;
use crate::quantity;

/// Where containers of the Pod leave a message when they end, by default.
const TERMINATION_LOG: &str = "/dev/termination-log";
/// Annotation of a PersistentVolume: the group that may use its files.
const VOLUME_GROUP: &str = "pv.beta.kubernetes.io/gid";
/// Length of one scheduling period, in microseconds.
pub const CPU_PERIOD: i64 = 100_000;
/// Longest host name.
const MAX_HOSTNAME: usize = 63;
/// Longest name that the kernel takes for a machine.
const MAX_NODENAME: usize = 64;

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

/// A volume as containers mount it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A directory or file of the host.
    Path(std::path::PathBuf),
    /// A volume of the engine: in memory, or of a server.
    Named(String),
}

/// The sandbox: holds the namespaces, publishes ports, resolves names.
pub fn sandbox(
    site: &Site,
    desired: &Desired,
    attempt: u32,
    start_time: Timestamp,
    mounted: &[(String, String)],
) -> Result<ContainerCreateBody, ConfigError> {
    let spec = desired.spec();
    let nodename = if desired.host_network() { None } else { Some(nodename(desired, &site.cluster_domain)?) };
    let mut labels = labels::common(desired, &site.cluster, &site.node, labels::SANDBOX, attempt);
    labels.insert(labels::START_TIME.to_owned(), labels::time(start_time));
    let (exposed_ports, port_bindings) = if desired.host_network() { Default::default() } else { ports(spec) };
    let dns = dns(site, desired);
    let security = spec.security_context.as_ref();
    let sysctls = security.and_then(|context| context.sysctls.as_ref());
    let host = HostConfig {
        runtime: runtime(desired),
        network_mode: Some(if desired.host_network() { "host".to_owned() } else { site.docker.network.clone() }),
        ipc_mode: Some(if spec.host_ipc == Some(true) { "host" } else { "shareable" }.to_owned()),
        pid_mode: (spec.host_pid == Some(true)).then(|| "host".to_owned()),
        port_bindings: (!port_bindings.is_empty()).then_some(port_bindings),
        dns: dns.servers,
        dns_search: dns.searches,
        dns_options: dns.options,
        extra_hosts: extra_hosts(spec),
        sysctls: sysctls.map(|list| list.iter().map(|s| (dotted(&s.name), s.value.clone())).collect()),
        readonly_rootfs: Some(mounted.is_empty()),
        log_config: Some(log_config(&site.docker)),
        cpu_shares: Some(2),
        security_opt: Some(vec!["no-new-privileges:true".to_owned()]),
        mounts: Some(mounted.iter().map(|(name, target)| keep_mounted(name, target)).collect()),
        ..HostConfig::default()
    };
    Ok(ContainerCreateBody {
        image: Some(super::pause::IMAGE.to_owned()),
        entrypoint: Some(vec![super::pause::COMMAND.to_owned()]),
        hostname: nodename,
        labels: Some(labels),
        exposed_ports: (!exposed_ports.is_empty()).then_some(exposed_ports),
        host_config: Some(host),
        ..ContainerCreateBody::default()
    })
}

/// What runs a Pod's containers; `None` stands for the engine's default.
fn runtime(desired: &Desired) -> Option<String> {
    // To kubelets, Docker's default was known by this name.
    desired.runtime_handler.clone().filter(|handler| handler != "docker")
}

/// The engine keeps its volumes mounted as long as a running container uses
/// them; the sandbox runs as long as the Pod does.
fn keep_mounted(name: &str, target: &str) -> Mount {
    Mount {
        typ: Some(MountType::VOLUME),
        source: Some(name.to_owned()),
        target: Some(target.to_owned()),
        ..Mount::default()
    }
}

/// A Pod's host name, and the domain it is in, if it is in one.
pub fn hostname(desired: &Desired, cluster_domain: &str) -> (String, Option<String>) {
    let spec = desired.spec();
    let given = |name: &Option<String>| name.clone().filter(|name| !name.is_empty());
    let whole = given(&spec.hostname_override);
    let subdomain = given(&spec.subdomain).filter(|_| whole.is_none());
    let name = whole.or_else(|| given(&spec.hostname)).unwrap_or_else(|| desired.name().to_owned());
    let cut: String = name.chars().take(MAX_HOSTNAME).collect();
    let domain = subdomain.map(|subdomain| format!("{subdomain}.{}.svc.{cluster_domain}", desired.namespace()));
    (cut.trim_end_matches(['-', '.']).to_owned(), domain)
}

/// What a Pod's machine is called to those within.
fn nodename(desired: &Desired, cluster_domain: &str) -> Result<String, ConfigError> {
    let (name, domain) = hostname(desired, cluster_domain);
    let Some(domain) = domain.filter(|_| desired.spec().set_hostname_as_fqdn == Some(true)) else { return Ok(name) };
    let full = format!("{name}.{domain}");
    if full.len() > MAX_NODENAME {
        let length = full.len();
        return Err(ConfigError(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {full} is too long \
             ({MAX_NODENAME} characters is the max, {length} characters requested)"
        )));
    }
    Ok(full)
}

fn ports(spec: &PodSpec) -> (Vec<String>, PortMap) {
    let mut exposed = Vec::new();
    let mut bindings = PortMap::new();
    for (host_port, port) in published(spec) {
        let protocol = port.protocol.as_deref().unwrap_or("TCP").to_lowercase();
        let key = format!("{}/{protocol}", port.container_port);
        exposed.push(key.clone());
        let binding = PortBinding { host_ip: port.host_ip.clone(), host_port: Some(host_port.to_string()) };
        bindings.entry(key).or_insert_with(|| Some(Vec::new())).get_or_insert_default().push(binding);
    }
    (exposed, bindings)
}

#[derive(Default)]
struct Dns {
    servers: Option<Vec<String>>,
    searches: Option<Vec<String>>,
    options: Option<Vec<String>>,
}

fn dns(site: &Site, desired: &Desired) -> Dns {
    // The engine fills in the host's settings for whatever is empty.
    let ResolvConf { nameservers: servers, searches, options } = resolv::compose(site, desired, ResolvConf::default());
    let some = |list: Vec<String>| (!list.is_empty()).then_some(list);
    // "." keeps the engine from adding the host's search path.
    let searches = if servers.is_empty() { some(searches) } else { some(searches).or_else(|| Some(vec![".".into()])) };
    Dns { servers: some(servers), searches, options: some(options) }
}

fn extra_hosts(spec: &PodSpec) -> Option<Vec<String>> {
    let aliases = spec.host_aliases.as_ref()?;
    let lines = aliases.iter().flat_map(|alias| {
        alias.hostnames.iter().flatten().map(|name| format!("{name}:{}", alias.ip)).collect::<Vec<_>>()
    });
    Some(lines.collect())
}

fn log_config(docker: &DockerOptions) -> HostConfigLogConfig {
    let config = [
        ("max-size".to_owned(), docker.log_max_bytes.to_string()),
        ("max-file".to_owned(), docker.log_max_files.to_string()),
    ];
    HostConfigLogConfig { typ: Some("json-file".to_owned()), config: Some(HashMap::from(config)) }
}

/// What a container needs beyond its definition.
pub struct Parts<'a> {
    /// Its sandbox.
    pub sandbox: &'a SandboxRecord,
    /// Attempts before this one.
    pub restarts: u32,
    /// Seconds to wait when it ends.
    pub backoff_seconds: u32,
    /// Its variables.
    pub environment: &'a Environment,
    /// Volumes by name.
    pub volumes: &'a HashMap<String, Source>,
    /// File that takes its termination message.
    pub termination_log: &'a Path,
    /// The Pod's hosts file, unless it is on the node's network.
    pub hosts: Option<&'a Path>,
    /// `imageID` of its status.
    pub image_id: &'a str,
    /// User that its image names.
    pub image_user: &'a str,
    /// Id of the container whose processes it is to see.
    pub target: Option<&'a str>,
}

/// One attempt of one container.
pub fn container(
    site: &Site,
    desired: &Desired,
    container: &Container,
    parts: &Parts<'_>,
) -> Result<ContainerCreateBody, ConfigError> {
    let spec = desired.spec();
    let lookup = |name: &str| parts.environment.get(name);
    let words = |list: &Option<Vec<String>>| -> Option<Vec<String>> {
        let list = list.as_ref().filter(|list| !list.is_empty())?;
        Some(list.iter().map(|word| expand(word, lookup)).collect())
    };
    let mut labels = labels::common(desired, &site.cluster, &site.node, &container.name, parts.restarts);
    for (key, value) in [
        (labels::SPEC_HASH, spec_hash(container)),
        (labels::BACKOFF, parts.backoff_seconds.to_string()),
        (labels::IMAGE, container.image.clone().unwrap_or_default()),
        (labels::IMAGE_ID, parts.image_id.to_owned()),
        (labels::SANDBOX_ID, parts.sandbox.id.clone()),
    ] {
        labels.insert(key.to_owned(), value);
    }
    let volume = |name: &str| spec.volumes.iter().flatten().find(|volume| volume.name == name);
    let mut mounts = Vec::new();
    for mount in container.volume_mounts.iter().flatten() {
        let volume = volume(&mount.name);
        if volume.is_some_and(|volume| claims::is_device(desired, volume)) {
            return Err(ConfigError(format!("volume {:?} is a device and cannot be mounted", mount.name)));
        }
        let mut bound = bind(mount, parts)?;
        if volume.is_some_and(volumes::is_read_only) {
            bound.read_only = Some(true);
        }
        mounts.push(bound);
    }
    let mut devices = Vec::new();
    for device in container.volume_devices.iter().flatten() {
        let volume = volume(&device.name).filter(|volume| claims::is_device(desired, volume));
        let (Some(volume), Some(Source::Path(path))) = (volume, parts.volumes.get(&device.name)) else {
            return Err(ConfigError(format!("volume {:?} is not a device", device.name)));
        };
        devices.push(DeviceMapping {
            path_on_host: Some(path.display().to_string()),
            path_in_container: Some(device.device_path.clone()),
            cgroup_permissions: Some(if volumes::is_read_only(volume) { "r" } else { "mrw" }.to_owned()),
        });
    }
    if let Some(hosts) = parts.hosts.filter(|_| mounts.iter().all(|mount| mount.target.as_deref() != Some(hosts::PATH)))
    {
        mounts.push(bind_file(hosts, hosts::PATH));
    }
    let message_path = container.termination_message_path.as_deref().unwrap_or(TERMINATION_LOG);
    mounts.push(bind_file(parts.termination_log, message_path));
    let joined = format!("container:{}", parts.sandbox.id);
    let pid_mode = match () {
        () if spec.host_pid == Some(true) => Some("host".to_owned()),
        () if spec.share_process_namespace == Some(true) => Some(joined.clone()),
        () if parts.target.is_some() => parts.target.map(|id| format!("container:{id}")),
        () => None,
    };
    let mut host = HostConfig {
        runtime: runtime(desired),
        devices: (!devices.is_empty()).then_some(devices),
        network_mode: Some(joined.clone()),
        ipc_mode: Some(if spec.host_ipc == Some(true) { "host".to_owned() } else { joined }),
        pid_mode,
        mounts: Some(mounts),
        log_config: Some(log_config(&site.docker)),
        ..HostConfig::default()
    };
    resources(site, desired, container, &mut host);
    let user = security(site, spec, container, parts.image_user, &mut host);
    let groups: Vec<String> = volume_groups(desired).collect();
    if !groups.is_empty() {
        host.group_add.get_or_insert_default().extend(groups);
    }
    let (entrypoint, cmd) = match (words(&container.command), words(&container.args)) {
        // A command without arguments drops the image's own arguments.
        (Some(command), args) => (Some(command), Some(args.unwrap_or_default())),
        (None, args) => (None, args),
    };
    Ok(ContainerCreateBody {
        image: container.image.clone(),
        entrypoint,
        cmd,
        env: Some(parts.environment.lines()),
        working_dir: container.working_dir.clone().filter(|dir| !dir.is_empty()),
        user,
        labels: Some(labels),
        tty: container.tty,
        open_stdin: container.stdin,
        stdin_once: container.stdin_once,
        host_config: Some(host),
        // The Pod's probes are the agent's business, not the image's.
        healthcheck: Some(bollard::models::HealthConfig { test: Some(vec!["NONE".to_owned()]), ..Default::default() }),
        ..ContainerCreateBody::default()
    })
}

/// The groups that may use the files of a Pod's PersistentVolumes.
fn volume_groups(desired: &Desired) -> impl Iterator<Item = String> {
    let annotations = desired.volumes.values().filter_map(|volume| volume.metadata.annotations.as_ref());
    let groups = annotations.filter_map(|all| all.get(VOLUME_GROUP));
    groups.filter(|group| group.parse::<u32>().is_ok()).cloned()
}

/// A file or directory of the host, as it is.
pub fn bind_file(source: &Path, target: &str) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        source: Some(source.display().to_string()),
        target: Some(target.to_owned()),
        ..Mount::default()
    }
}

fn bind(mount: &VolumeMount, parts: &Parts<'_>) -> Result<Mount, ConfigError> {
    let Some(source) = parts.volumes.get(&mount.name) else {
        return Err(ConfigError(format!("cannot find volume {:?} to mount into container", mount.name)));
    };
    let sub_path = match (&mount.sub_path_expr, &mount.sub_path) {
        (Some(text), _) if !text.is_empty() => part_of_volume(text, parts.environment)?,
        (_, Some(path)) => path.clone(),
        _ => String::new(),
    };
    let propagation = match mount.mount_propagation.as_deref() {
        Some("HostToContainer") => Some(MountBindOptionsPropagationEnum::RSLAVE),
        Some("Bidirectional") => Some(MountBindOptionsPropagationEnum::RSHARED),
        _ => None,
    };
    let (typ, source) = match source {
        Source::Path(path) if sub_path.is_empty() => (MountType::BIND, path.display().to_string()),
        Source::Path(path) => (MountType::BIND, volumes::sub_path(path, &sub_path)?.display().to_string()),
        Source::Named(name) if sub_path.is_empty() => (MountType::VOLUME, name.clone()),
        Source::Named(_) => {
            return Err(ConfigError(format!("cannot find subPath {sub_path:?} of volume {:?}", mount.name)));
        }
    };
    let is_bind = typ == MountType::BIND;
    // Without being told, the engine fills new volumes with what the image has
    // at their place.
    let as_it_is = MountVolumeOptions { no_copy: Some(true), ..MountVolumeOptions::default() };
    Ok(Mount {
        typ: Some(typ),
        source: Some(source),
        target: Some(mount.mount_path.clone()),
        read_only: mount.read_only,
        bind_options: propagation
            .filter(|_| is_bind)
            .map(|propagation| MountBindOptions { propagation: Some(propagation), ..MountBindOptions::default() }),
        volume_options: (!is_bind).then_some(as_it_is),
        ..Mount::default()
    })
}

/// The part of a volume that an expression names. Every variable in it must
/// have a value: without one a container would get more than its part.
fn part_of_volume(text: &str, environment: &Environment) -> Result<String, ConfigError> {
    let mut missing = BTreeSet::new();
    let path = expand(text, |name| {
        let value = environment.get(name).filter(|value| !value.is_empty());
        if value.is_none() {
            missing.insert(name.to_owned());
        }
        value
    });
    if missing.is_empty() {
        return Ok(path);
    }
    let missing: Vec<String> = missing.into_iter().collect();
    Err(ConfigError(format!("missing value for {}", missing.join(", "))))
}

/// What a container may use, as its Pod says.
pub fn limits(container: &Container) -> Limits {
    let cpu_request = request(container, "cpu").and_then(quantity::milli).unwrap_or(0);
    let cpu = limit(container, "cpu").and_then(quantity::milli).filter(|milli| *milli > 0);
    Limits {
        cpu_shares: (cpu_request * 1024 / 1000).clamp(2, 262_144),
        cpu_quota: cpu.map_or(0, |milli| (milli * CPU_PERIOD / 1000).max(1000)),
        memory: limit(container, "memory").and_then(quantity::units).filter(|bytes| *bytes > 0).unwrap_or(0),
    }
}

/// A container's limit of a resource, as text.
pub fn limit<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    container.resources.as_ref()?.limits.as_ref()?.get(name).map(|amount| amount.0.as_str())
}

fn request<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    requests.and_then(|requests| requests.get(name)).map(|amount| amount.0.as_str()).or(limit(container, name))
}

fn resources(site: &Site, desired: &Desired, container: &Container, host: &mut HostConfig) {
    let limits = limits(container);
    host.cpu_shares = Some(limits.cpu_shares);
    if limits.cpu_quota > 0 {
        host.cpu_period = Some(CPU_PERIOD);
        host.cpu_quota = Some(limits.cpu_quota);
    }
    if limits.memory > 0 {
        host.memory = Some(limits.memory);
        host.memory_swap = Some(limits.memory);
    }
    host.oom_score_adj = Some(match qos::class(desired.spec()) {
        // Kubernetes goes below zero here; engines without CAP_SYS_RESOURCE
        // (rootless ones) cannot, and the order stays the same.
        "Guaranteed" => 0,
        "BestEffort" => 1000,
        _ => {
            let bytes = request(container, "memory").and_then(quantity::units).unwrap_or(0);
            let share = i128::from(bytes) * 1000 / i128::from(site.memory.max(1));
            i64::try_from((1000 - share).clamp(3, 999)).unwrap_or(999)
        }
    });
}

/// Sets what the security contexts say; gives the user.
fn security(
    site: &Site,
    spec: &PodSpec,
    container: &Container,
    image_user: &str,
    host: &mut HostConfig,
) -> Option<String> {
    let pod = spec.security_context.as_ref();
    let own = container.security_context.as_ref();
    let user = own.and_then(|c| c.run_as_user).or(pod.and_then(|c| c.run_as_user));
    let group = own.and_then(|c| c.run_as_group).or(pod.and_then(|c| c.run_as_group));
    host.privileged = own.and_then(|c| c.privileged);
    host.readonly_rootfs = own.and_then(|c| c.read_only_root_filesystem);
    let capabilities = own.and_then(|c| c.capabilities.as_ref());
    host.cap_add = capabilities.and_then(|c| c.add.clone());
    host.cap_drop = capabilities.and_then(|c| c.drop.clone());
    let mut options = Vec::new();
    if own.and_then(|c| c.allow_privilege_escalation) == Some(false) {
        options.push("no-new-privileges:true".to_owned());
    }
    let seccomp = own.and_then(|c| c.seccomp_profile.as_ref()).or(pod.and_then(|c| c.seccomp_profile.as_ref()));
    if seccomp.map_or(!site.docker.seccomp_default, |profile| profile.type_ == "Unconfined") {
        options.push("seccomp=unconfined".to_owned());
    }
    let armor = own.and_then(|c| c.app_armor_profile.as_ref()).or(pod.and_then(|c| c.app_armor_profile.as_ref()));
    if armor.is_some_and(|profile| profile.type_ == "Unconfined") {
        options.push("apparmor=unconfined".to_owned());
    }
    let labels = own.and_then(|c| c.se_linux_options.as_ref()).or(pod.and_then(|c| c.se_linux_options.as_ref()));
    if let Some(labels) = labels {
        let parts = [("user", &labels.user), ("role", &labels.role), ("type", &labels.type_), ("level", &labels.level)];
        options.extend(parts.into_iter().filter_map(|(name, value)| Some(format!("label={name}:{}", value.as_ref()?))));
    }
    host.security_opt = (!options.is_empty()).then_some(options);
    if own.and_then(|c| c.proc_mount.as_deref()) == Some("Unmasked") {
        host.masked_paths = Some(Vec::new());
        host.readonly_paths = Some(Vec::new());
    }
    let mut groups: Vec<String> = pod
        .and_then(|c| c.supplemental_groups.as_ref())
        .map(|groups| groups.iter().map(ToString::to_string).collect())
        .unwrap_or_default();
    groups.extend(pod.and_then(|c| c.fs_group).map(|group| group.to_string()));
    host.group_add = (!groups.is_empty()).then_some(groups);
    match (user, group) {
        (Some(user), Some(group)) => Some(format!("{user}:{group}")),
        (Some(user), None) => Some(user.to_string()),
        (None, Some(group)) => {
            let user = image_user.split(':').next().filter(|user| !user.is_empty()).unwrap_or("0");
            Some(format!("{user}:{group}"))
        }
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::env::{Runtime, environment};
    use crate::pods::testing::{at, desired, sandbox as a_sandbox};
    use barque_api::typed;
    use serde_json::{Value, json};

    fn site() -> Site {
        Site {
            cluster: "c1".into(),
            node: "n1".into(),
            docker: DockerOptions::default(),
            cluster_dns: vec!["10.96.0.10".parse().expect("an address")],
            cluster_domain: "cluster.local".into(),
            memory: 1 << 30,
        }
    }

    fn body(spec: Value) -> ContainerCreateBody {
        let pod = desired(spec);
        let of = &pod.spec().containers[0];
        let environment = environment(&pod, of, &Runtime::default()).expect("resolves");
        let volumes = HashMap::from([
            ("d".to_owned(), Source::Path("/tmp/d".into())),
            ("m".to_owned(), Source::Named("barque_u_m".into())),
        ]);
        let parts = Parts {
            sandbox: &a_sandbox(true),
            restarts: 2,
            backoff_seconds: 20,
            environment: &environment,
            volumes: &volumes,
            termination_log: Path::new("/tmp/t"),
            hosts: Some(Path::new("/tmp/h")),
            image_id: "docker://sha256:1",
            image_user: "www:www",
            target: None,
        };
        container(&site(), &pod, of, &parts).expect("builds")
    }

    #[test]
    fn a_container_joins_its_sandbox_and_carries_its_identity() {
        let made = body(json!({"containers": [{"name": "a", "image": "i",
            "env": [{"name": "X", "value": "1"}], "command": ["run", "$(X)"], "workingDir": "/w"}]}));
        let host = made.host_config.expect("set");
        assert_eq!(host.network_mode.as_deref(), Some("container:sb"));
        assert_eq!(host.ipc_mode.as_deref(), Some("container:sb"));
        assert_eq!(host.cpu_shares, Some(2));
        assert_eq!((made.entrypoint, made.cmd), (Some(vec!["run".into(), "1".into()]), Some(vec![])));
        assert_eq!(made.env, Some(vec!["X=1".to_owned()]));
        let labels = made.labels.expect("set");
        for (key, value) in [
            (labels::CLUSTER, "c1"),
            (labels::NODE, "n1"),
            (labels::UID, "u"),
            (labels::CONTAINER, "a"),
            (labels::RESTART, "2"),
            (labels::BACKOFF, "20"),
            (labels::SANDBOX_ID, "sb"),
        ] {
            assert_eq!(labels[key], value, "{key}");
        }
    }

    #[test]
    fn resources_and_security() {
        let made = body(json!({
            "securityContext": {"runAsUser": 7, "fsGroup": 9, "supplementalGroups": [3]},
            "containers": [{"name": "a", "image": "i",
                "resources": {"requests": {"cpu": "500m", "memory": "512Mi"}, "limits": {"cpu": "1500m", "memory": "1Gi"}},
                "securityContext": {"runAsGroup": 8, "readOnlyRootFilesystem": true, "allowPrivilegeEscalation": false,
                    "seLinuxOptions": {"level": "s0"}, "capabilities": {"add": ["NET_ADMIN"], "drop": ["ALL"]}}}]}));
        let host = made.host_config.expect("set");
        assert_eq!((host.cpu_shares, host.cpu_quota, host.cpu_period), (Some(512), Some(150_000), Some(100_000)));
        assert_eq!((host.memory, host.memory_swap), (Some(1 << 30), Some(1 << 30)));
        assert_eq!(host.oom_score_adj, Some(500));
        assert_eq!(made.user.as_deref(), Some("7:8"));
        assert_eq!(host.group_add, Some(vec!["3".to_owned(), "9".to_owned()]));
        assert_eq!(host.readonly_rootfs, Some(true));
        assert_eq!(host.cap_drop, Some(vec!["ALL".to_owned()]));
        let options = ["no-new-privileges:true", "seccomp=unconfined", "label=level:s0"].map(str::to_owned);
        assert_eq!(host.security_opt, Some(options.to_vec()));
    }

    #[test]
    fn a_group_alone_leaves_the_user_to_the_image() {
        let made = body(json!({"containers": [{"name": "a", "image": "i", "securityContext": {"runAsGroup": 8}}]}));
        assert_eq!(made.user.as_deref(), Some("www:8"));
    }

    #[test]
    fn system_calls_are_filtered_when_somebody_says_so() {
        let options = |seccomp_default: bool, spec: Value| {
            let (pod, mut host) = (desired(spec), HostConfig::default());
            let docker = DockerOptions { seccomp_default, ..DockerOptions::default() };
            security(&Site { docker, ..site() }, pod.spec(), &pod.spec().containers[0], "", &mut host);
            host.security_opt
        };
        let asks =
            |kind: &str| json!({"containers": [{"name": "a", "securityContext": {"seccompProfile": {"type": kind}}}]});
        let unconfined = Some(vec!["seccomp=unconfined".to_owned()]);
        assert_eq!(options(false, json!({"containers": [{"name": "a"}]})), unconfined);
        assert_eq!(options(true, json!({"containers": [{"name": "a"}]})), None);
        assert_eq!(options(false, asks("RuntimeDefault")), None);
        assert_eq!(options(true, asks("Unconfined")), unconfined);
    }

    #[test]
    fn a_class_names_the_runtime() {
        let mut pod = desired(json!({"containers": [{"name": "a"}]}));
        for (handler, runtime) in [(None, None), (Some("runsc"), Some("runsc")), (Some("docker"), None)] {
            pod.runtime_handler = handler.map(str::to_owned);
            let host = sandbox(&site(), &pod, 0, at(0), &[]).expect("builds").host_config.expect("set");
            assert_eq!(host.runtime.as_deref(), runtime);
        }
    }

    #[test]
    fn mounts() {
        let made = body(json!({"containers": [{"name": "a", "image": "i", "volumeMounts": [
            {"name": "d", "mountPath": "/d", "readOnly": true}, {"name": "m", "mountPath": "/m"}]}]}));
        let mounts = made.host_config.and_then(|host| host.mounts).expect("set");
        let shown: Vec<_> =
            mounts.iter().map(|m| (m.source.as_deref().unwrap_or(""), m.target.as_deref().unwrap_or(""))).collect();
        assert_eq!(
            shown,
            [("/tmp/d", "/d"), ("barque_u_m", "/m"), ("/tmp/h", "/etc/hosts"), ("/tmp/t", "/dev/termination-log")]
        );
        assert_eq!(mounts[0].read_only, Some(true));
        assert_eq!(mounts[1].volume_options.as_ref().and_then(|options| options.no_copy), Some(true));
    }

    #[test]
    fn volumes_may_name_a_group_for_their_files() {
        let mut pod = desired(json!({"containers": [{"name": "a", "image": "i"}]}));
        for (claim, group) in [("a", "777"), ("b", "wheel")] {
            let volume = json!({"metadata": {"name": claim, "annotations": {VOLUME_GROUP: group}}});
            pod.volumes.insert(claim.to_owned(), std::sync::Arc::new(typed::from_value(volume).expect("a volume")));
        }
        assert_eq!(volume_groups(&pod).collect::<Vec<_>>(), ["777"]);
    }

    #[test]
    fn block_volumes_are_devices() {
        let volume =
            json!({"metadata": {"name": "d"}, "spec": {"volumeMode": "Block", "local": {"path": "/dev/loop9"}}});
        let volume = std::sync::Arc::new(typed::from_value(volume).expect("a volume"));
        let made = |how: Value| {
            let mut spec = json!({"containers": [{"name": "a", "image": "i"}],
                "volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": "c", "readOnly": true}}]});
            spec["containers"][0].as_object_mut().expect("a map").extend(how.as_object().expect("a map").clone());
            let mut pod = desired(spec);
            pod.volumes.insert("c".to_owned(), std::sync::Arc::clone(&volume));
            let parts = Parts {
                sandbox: &a_sandbox(true),
                restarts: 0,
                backoff_seconds: 0,
                environment: &Environment::default(),
                volumes: &volumes::sources(Path::new("/data"), &pod),
                termination_log: Path::new("/tmp/t"),
                hosts: None,
                image_id: "",
                image_user: "",
                target: None,
            };
            container(&site(), &pod, &pod.spec().containers[0], &parts)
        };
        let body = made(json!({"volumeDevices": [{"name": "d", "devicePath": "/dev/x"}]})).expect("builds");
        let device = DeviceMapping {
            path_on_host: Some("/dev/loop9".to_owned()),
            path_in_container: Some("/dev/x".to_owned()),
            cgroup_permissions: Some("r".to_owned()),
        };
        assert_eq!(body.host_config.and_then(|host| host.devices), Some(vec![device]));
        let refused = made(json!({"volumeMounts": [{"name": "d", "mountPath": "/x"}]})).expect_err("no directory");
        assert_eq!(refused.0, "volume \"d\" is a device and cannot be mounted");
    }

    #[test]
    fn names_of_a_pod() {
        let name = |spec: Value| {
            let made = sandbox(&site(), &desired(spec), 0, at(0), &[]);
            made.map(|made| made.hostname.unwrap_or_default()).map_err(|error| error.0)
        };
        let ok = |name: &str| Ok::<_, String>(name.to_owned());
        assert_eq!(name(json!({"containers": []})), ok("p"));
        assert_eq!(name(json!({"hostname": "h", "subdomain": "s", "containers": []})), ok("h"));
        let mut full = json!({"hostname": "h", "subdomain": "s", "setHostnameAsFQDN": true, "containers": []});
        assert_eq!(name(full.clone()), ok("h.s.ns.svc.cluster.local"));
        full["subdomain"] = json!("s".repeat(50));
        let too_long = name(full).expect_err("too long");
        assert!(too_long.ends_with("(64 characters is the max, 73 characters requested)"), "{too_long}");
        let own = json!({"hostname": "h", "subdomain": "s", "hostnameOverride": "a.b", "containers": []});
        assert_eq!(name(own), ok("a.b"));
    }

    #[test]
    fn parts_of_volumes_need_values() {
        let pod = desired(json!({"containers": [{"name": "a", "image": "i",
            "env": [{"name": "X", "value": "x"}, {"name": "E", "value": ""}]}]}));
        let environment = environment(&pod, &pod.spec().containers[0], &Runtime::default()).expect("resolves");
        let part = |text: &str| part_of_volume(text, &environment).map_err(|error| error.0);
        assert_eq!(part("a/$(X)"), Ok("a/x".to_owned()));
        assert_eq!(part("$(E)/$(X)$(B)"), Err("missing value for B, E".to_owned()));
    }

    #[test]
    fn a_sandbox_publishes_ports_and_resolves_names() {
        let pod = desired(json!({"hostname": "h",
            "dnsConfig": {"options": [{"name": "ndots", "value": "2"}], "searches": ["x.y"]},
            "hostAliases": [{"ip": "1.2.3.4", "hostnames": ["a", "b"]}],
            "securityContext": {"sysctls": [{"name": "net/ipv4/tcp_rmem", "value": "1 2 3"}]},
            "containers": [{"name": "a", "ports": [{"containerPort": 80, "hostPort": 8080}, {"containerPort": 81}]}]}));
        let made = sandbox(&site(), &pod, 0, at(0), &[]).expect("builds");
        assert_eq!(made.hostname.as_deref(), Some("h"));
        assert_eq!(made.exposed_ports, Some(vec!["80/tcp".to_owned()]));
        let host = made.host_config.expect("set");
        assert_eq!(host.dns, Some(vec!["10.96.0.10".to_owned()]));
        let searches = ["ns.svc.cluster.local", "svc.cluster.local", "cluster.local", "x.y"].map(str::to_owned);
        assert_eq!(host.dns_search, Some(searches.to_vec()));
        assert_eq!(host.dns_options, Some(vec!["ndots:2".to_owned()]));
        assert_eq!(host.extra_hosts, Some(vec!["a:1.2.3.4".to_owned(), "b:1.2.3.4".to_owned()]));
        assert_eq!(host.sysctls, Some([("net.ipv4.tcp_rmem".to_owned(), "1 2 3".to_owned())].into()));
        assert_eq!(host.ipc_mode.as_deref(), Some("shareable"));
        let on_host = desired(json!({"hostNetwork": true, "containers": [{"name": "a"}]}));
        let host = sandbox(&site(), &on_host, 0, at(0), &[]).expect("builds").host_config.expect("set");
        assert_eq!((host.network_mode.as_deref(), host.dns), (Some("host"), None));
    }
}
