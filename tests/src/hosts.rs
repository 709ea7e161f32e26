//! A cluster on separate hosts, installed by the commands of docs/start/installation.md.
//!
//! Hosts are called `h1`, `h2`, ..., and so are their masters and nodes. Each is
//! in its own zone: `zone-1`, `zone-2`, ...

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

pub use barque_chaos::hosts::NetworkNamespace;
use barque_chaos::hosts::{Bed, BedOptions, HostSpec, WATCHDOG, WATCHDOG_TIMEOUT};
use barque_chaos::{Fault, FaultError, Machines, Program};
use http::Method;
use serde_json::{Value, json};

use crate::client::Client;
use crate::cluster::is_ready;
use crate::kubeconfig::Kubeconfig;
use crate::kubectl::{self, Kubectl, Output};
use crate::wait::{DEADLINE, eventually, eventually_by_command, poll};
use crate::{docker, process, tools};

/// Keeps the state of this machine's disk from making an agent evict Pods or remove images.
pub const NO_EVICTION: &str = "--set=eviction.enabled=false,imageGc.enabled=false";
/// Lines of each log shown when a test fails.
const LOG_LINES: usize = 40;
const LOGS: [&str; 3] = ["dockerd.log", "server.log", "agent.log"];
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);
const TRANSFER_PAUSE: Duration = Duration::from_millis(500);
/// For a request on a kept connection, which may lead to a host that has lost power meanwhile.
const KEPT_CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The first major version of Docker on which agents mount namespaces.
const MOUNTS_NAMESPACES_SINCE: u32 = 24;
/// The first one whose default is the containerd image store.
const CONTAINERD_STORE_SINCE: u32 = 29;

/// A [`Plan::agent_config`] for fencing with the hosts' emulated watchdogs.
pub fn fencing_config(lease: Duration) -> String {
    let (lease, timeout) = (lease.as_secs(), WATCHDOG_TIMEOUT.as_secs());
    format!("fencing: {{watchdog: {WATCHDOG}, watchdogTimeoutSeconds: {timeout}, leaseSeconds: {lease}}}")
}

/// What is installed on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A master, without Docker.
    Master,
    /// A node.
    Node,
    /// Both.
    MasterAndNode,
    /// Docker only, for a later [`Hosts::install`].
    Spare,
    /// Nothing: a client outside the cluster.
    Outside,
}

impl Role {
    fn has_docker(self) -> bool {
        !matches!(self, Self::Master | Self::Outside)
    }
}

/// One of Barque's processes on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Daemon {
    /// `barque server`
    Master,
    /// `barque agent`
    Agent,
}

impl Daemon {
    fn subcommand(self) -> &'static str {
        match self {
            Self::Master => "server",
            Self::Agent => "agent",
        }
    }

    /// Its configuration file, relative to the host's root.
    fn config(self) -> &'static str {
        match self {
            Self::Master => "etc/barque/server.yaml",
            Self::Agent => "etc/barque-agent/agent.yaml",
        }
    }
}

/// What cluster to install.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// The roles of `h1`, `h2`, ... `h1` initializes the cluster.
    pub roles: Vec<Role>,
    /// Whether each host is on a routed subnet of its own.
    pub routed: bool,
    /// Further arguments of `barque init`.
    pub init_arguments: Vec<&'static str>,
    /// Whether the cluster gets the ingress add-on, whose Pods would disturb most tests.
    pub ingress: bool,
    /// YAML merged into each master's configuration before its first start.
    pub master_config: Option<String>,
    /// YAML merged into each agent's configuration before its first start.
    pub agent_config: Option<String>,
    /// Another program than the one under test, such as [`process::previous_barque`].
    pub program: Option<PathBuf>,
    /// Environment variables of all masters and agents.
    pub environment: Vec<(&'static str, &'static str)>,
    /// Whether the hosts have [data disks](BedOptions::data_disks), which disk faults need.
    pub data_disks: bool,
    /// Whether the hosts run the machine's own `dockerd`, which is 20.10 on Debian 12, instead of `$BARQUE_DOCKERD`.
    /// Pods get sandbox containers even if it is newer. Not with data disks or systemd.
    pub old_docker: bool,
}

impl Plan {
    /// Hosts with those roles on one subnet, with default settings.
    pub fn new(roles: &[Role]) -> Self {
        Self { roles: roles.to_vec(), ..Self::default() }
    }
}

fn is_current_docker_selected() -> bool {
    std::env::var_os("BARQUE_DOCKERD").is_some_and(|path| Path::new(&path) == tools::DOCKER.path())
}

/// Whether hosts run [`tools::DOCKER`] by default, as under `make`. If not, that is reported with [`crate::missing`].
pub fn has_current_docker() -> bool {
    let needed = format!("BARQUE_DOCKERD={}, which make sets", tools::DOCKER.path().display());
    barque_prerequisites::check(is_current_docker_selected(), &needed)
}

/// A script for `sh -e` on a node. It fails unless Docker has the containerd image store, and the running containers
/// with a label such as `pod=web` or `namespace=shop` all have mounted namespaces. There must be one.
pub fn current_engine_check(label: &str) -> String {
    format!(
        "set -x; docker info -f '{{{{.DriverStatus}}}}' | grep io.containerd.snapshotter
         used=$(docker inspect -f '{{{{.HostConfig.Runtime}}}}' $(docker ps -q -f label=barque.io/{label}) | sort -u)
         test \"$used\" = io.containerd.barque.v2"
    )
}

/// Whether hosts can run here. If not, that is reported with [`crate::missing`].
pub async fn available() -> bool {
    // Without root nothing is fetched, and the next check names the cause.
    if is_current_docker_selected() && Bed::check(false).is_ok() && !tools::DOCKER.available() {
        return false;
    }
    if let Err(error) = Bed::check(true) {
        crate::missing(&format!("test hosts ({error})"));
        return false;
    }
    barque_prerequisites::check(docker::available().await, "Docker and busybox-static")
        && barque_prerequisites::check(kubectl::available(), "kubectl (make clients)")
}

/// A running cluster. Dropping it removes the hosts and, when the test is
/// failing, prints the ends of their logs.
pub struct Hosts {
    bed: Bed,
    plan: Plan,
    programs: Mutex<BTreeMap<String, PathBuf>>,
    pids: Mutex<BTreeMap<(String, Daemon), u32>>,
    /// By host. A TLS handshake for each poll would cost more than the poll.
    kept_clients: Mutex<BTreeMap<String, Client>>,
}

impl Hosts {
    /// Installs the cluster, and waits until all masters vote and all nodes take Pods.
    /// `None` unless hosts are [`available`].
    pub async fn launch(plan: Plan) -> Option<Self> {
        let hosts = Self::bare(plan).await?;
        let with = |only: Role| -> Vec<&str> {
            let all = hosts.bed.names().zip(&hosts.plan.roles);
            all.filter(|(_, role)| [only, Role::MasterAndNode].contains(role)).map(|(name, _)| name).collect()
        };
        let (masters, nodes) = (with(Role::Master), with(Role::Node));
        assert_eq!(masters.first(), Some(&"h1"), "h1 initializes the cluster");
        for master in masters {
            hosts.install(master, Daemon::Master).await;
            hosts.start(master, Daemon::Master);
            hosts.master_ready(master).await;
        }
        for node in &nodes {
            hosts.install(node, Daemon::Agent).await;
            hosts.start(node, Daemon::Agent);
        }
        for node in nodes {
            hosts.node_ready(node).await;
        }
        Some(hosts)
    }

    /// Boots the hosts with [`docker::IMAGE`] on each engine, and installs nothing.
    /// `None` unless hosts are [`available`].
    pub async fn bare(plan: Plan) -> Option<Self> {
        Self::boot(plan, false).await
    }

    /// As [`Self::bare`], with systemd as each host's first process, for `barque install`.
    pub async fn with_systemd(plan: Plan) -> Option<Self> {
        tools::SYSTEMD.available().then_some(())?;
        Self::boot(plan, true).await
    }

    async fn boot(plan: Plan, with_systemd: bool) -> Option<Self> {
        if !available().await {
            return None;
        }
        if plan.old_docker {
            assert!(!plan.data_disks && !with_systemd, "hosts with data disks or systemd run $BARQUE_DOCKERD");
            barque_prerequisites::check(process::on_path("dockerd"), "the machine's own dockerd").then_some(())?;
        }
        if plan.data_disks
            && let Err(error) = Bed::check_data_disks()
        {
            crate::missing(&format!("data disks ({error})"));
            return None;
        }
        let specs = plan.roles.iter().zip(1..).map(|(role, number)| {
            let name = format!("h{number}");
            HostSpec { zone: zone(&name), name, docker: role.has_docker() }
        });
        let options = BedOptions {
            hosts: specs.collect(),
            routed: plan.routed,
            systemd: with_systemd,
            data_disks: plan.data_disks,
            dockerd: plan.old_docker.then(|| "dockerd".into()),
            ..BedOptions::default()
        };
        let bed = Bed::start(options).expect("the hosts boot");
        bed.load_images(&[docker::IMAGE]).expect("the test image loads");
        let program = plan.program.clone().unwrap_or_else(process::barque);
        let hosts =
            Self { bed, plan, programs: Mutex::default(), pids: Mutex::default(), kept_clients: Mutex::default() };
        for host in hosts.bed.names() {
            hosts.set_program(host, &program);
        }
        Some(hosts)
    }

    /// Runs `barque init` (the master of `h1`), `join` or `join-node`. Starts nothing.
    pub async fn install(&self, host: &str, daemon: Daemon) {
        let (address, zone, server) = (self.ipv4(host).to_string(), zone(host), self.url("h1"));
        let identity = ["--name", host, "--address", &address, "--zone", &zone];
        let (join, role, config) = match daemon {
            Daemon::Master => ("join", "voter", &self.plan.master_config),
            Daemon::Agent => ("join-node", "node", &self.plan.agent_config),
        };
        if host == "h1" && daemon == Daemon::Master {
            self.barque(host, &[&["init"][..], &identity[..], &self.plan.init_arguments[..]].concat()).await.ok();
        } else {
            let token = self.barque("h1", &["cluster", "token", "create", "--role", role]).await.ok();
            self.barque(host, &[&[join, token.trim(), "--server", &server][..], &identity[..]].concat()).await.ok();
        }
        // On an older Docker the agent must fall back by itself.
        if daemon == Daemon::Agent && self.plan.old_docker && self.docker_major(host).await >= MOUNTS_NAMESPACES_SINCE {
            self.configure(host, daemon, "mountNamespaces: false");
        }
        if let Some(yaml) = config {
            self.configure(host, daemon, yaml);
        }
    }

    async fn docker_major(&self, host: &str) -> u32 {
        let version = self.sh(host, "docker version -f '{{.Server.Version}}'").await.ok();
        version.split('.').next().and_then(|major| major.parse().ok()).expect("Docker's version begins with a number")
    }

    /// Asserts that a host has the image store that [`Plan::old_docker`] stands for, and that its running Pods with
    /// a [label](current_engine_check) have that kind of sandbox. An agent falls back to containers without failing.
    pub async fn assert_engine(&self, host: &str, label: &str) {
        if self.plan.old_docker {
            let sandboxes = format!("docker ps -q -f label=barque.io/{label} -f label=barque.io/container=POD");
            assert_ne!(self.sh(host, &sandboxes).await.ok(), "", "{label} has no sandbox container on {host}");
            if self.docker_major(host).await < CONTAINERD_STORE_SINCE {
                let store = self.sh(host, "docker info -f '{{.DriverStatus}}'").await.ok();
                assert!(!store.contains("io.containerd.snapshotter"), "{host} lacks the classic image store: {store}");
            } else {
                barque_prerequisites::not_run("the classic image store needs a machine with Docker 28 or older");
            }
        } else if has_current_docker() {
            let output = self.sh(host, &current_engine_check(label)).await;
            if !output.status.success() {
                let doctor = self.barque(host, &["doctor"]).await.stdout;
                panic!("{output:?}\n{doctor}");
            }
        }
    }

    /// The test bed: power, partitions, images, the switch, the hosts' files.
    /// After a boot, daemons must be started again.
    pub fn bed(&self) -> &Bed {
        &self.bed
    }

    /// A host's IPv4 address.
    pub fn ipv4(&self, host: &str) -> Ipv4Addr {
        self.bed.ipv4(host).unwrap()
    }

    /// A host's IPv6 address.
    pub fn ipv6(&self, host: &str) -> Ipv6Addr {
        self.bed.ipv6(host).unwrap()
    }

    /// Where a host's master serves clients.
    pub fn url(&self, host: &str) -> String {
        format!("https://{}:6443", self.ipv4(host))
    }

    /// The administrator's kubeconfig, which names `h1`. All hosts can read it.
    pub fn kubeconfig(&self) -> PathBuf {
        self.disk("h1").join("etc/barque/kubeconfig")
    }

    /// An administrator's client for a host's master.
    pub fn client(&self, host: &str) -> Client {
        Client::at(&Kubeconfig::read(&self.kubeconfig()).unwrap().access(None).unwrap(), &self.url(host))
    }

    /// `kubectl` on this machine, for a host's master. [`Self::sh`] runs it on a host.
    pub fn kubectl(&self, host: &str) -> Kubectl {
        let path = self.disk(host).join("kubeconfig");
        if !path.exists() {
            let text = std::fs::read_to_string(self.kubeconfig()).unwrap();
            std::fs::write(&path, text.replace(&self.url("h1"), &self.url(host))).unwrap();
        }
        Kubectl::with_kubeconfig(&path, self.bed.dir())
    }

    /// Runs a shell script (`sh -e`) on a host, with `KUBECONFIG` set.
    pub async fn sh(&self, host: &str, script: &str) -> Output {
        self.run(host, Path::new("sh"), &["-ec", script]).await
    }

    /// Repeats a shell script until it succeeds, and returns its output.
    pub async fn until(&self, host: &str, script: &str) -> String {
        eventually_by_command(script, || async {
            let output = self.sh(host, script).await;
            if output.status.success() { Ok(output.stdout) } else { Err(output.stdout + &output.stderr) }
        })
        .await
    }

    /// Copies an image between the engines of two hosts. Unlike a second build, that keeps its id.
    pub async fn copy_image(&self, image: &str, from: &str, to: &str) {
        let archive = self.disk(to).join("image.tar");
        self.sh(from, &format!("docker save -o '{}' {image}", archive.display())).await.ok();
        self.sh(to, &format!("docker load -i '{}'", archive.display())).await.ok();
    }

    /// Runs a host's `barque` there, with `KUBECONFIG` set.
    pub async fn barque(&self, host: &str, arguments: &[&str]) -> Output {
        self.run(host, &self.program(host), arguments).await
    }

    async fn run(&self, host: &str, program: &Path, arguments: &[&str]) -> Output {
        self.try_run(host, program, arguments, DEADLINE).await.unwrap()
    }

    /// Fails if the host is off, or the program outlasts the timeout.
    pub(crate) async fn try_run(
        &self,
        host: &str,
        program: &Path,
        arguments: &[&str],
        timeout: Duration,
    ) -> Result<Output, String> {
        let path = format!("{}:{}", std::env::var("PATH").unwrap_or_default(), tools::directory().display());
        let mut command = self.bed.host(host).map_err(|error| error.to_string())?.command(program);
        command.args(arguments).env("KUBECONFIG", self.kubeconfig()).env("HOME", self.disk(host)).env("PATH", path);
        command.envs((!self.plan.ingress).then_some(process::NO_INGRESS));
        let output = process::run(command.into(), b"", timeout).await?;
        Ok(Output {
            call: format!("on {host}: {} {}", program.display(), arguments.join(" ")),
            status: output.status,
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }

    /// Replaces a host's `barque`, for commands and daemons that start from now on.
    pub fn set_program(&self, host: &str, program: &Path) {
        self.programs.lock().unwrap().insert(host.to_owned(), program.to_owned());
    }

    /// Merges YAML into a daemon's configuration file; `null` removes a key.
    pub fn configure(&self, host: &str, daemon: Daemon, yaml: &str) {
        let path = self.disk(host).join(daemon.config());
        let mut config: Value = serde_yaml::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap();
        json_patch::merge(&mut config, &serde_yaml::from_str(yaml).unwrap());
        std::fs::write(path, serde_yaml::to_string(&config).unwrap()).unwrap();
    }

    /// Starts a daemon, without waiting for it. An agent gets [`NO_EVICTION`] unless it is configured with `eviction`.
    pub fn start(&self, host: &str, daemon: Daemon) {
        assert_eq!(self.pid(host, daemon), None, "{daemon:?} of {host} is already running");
        let mut command = Command::new(self.program(host));
        command.args([daemon.subcommand(), "--config"]).arg(Path::new("/").join(daemon.config()));
        command.envs(self.plan.environment.iter().copied());
        let config = std::fs::read_to_string(self.disk(host).join(daemon.config())).unwrap_or_default();
        if daemon == Daemon::Agent && !config.contains("eviction:") {
            command.arg(NO_EVICTION);
        }
        let pid = self.bed.host(host).unwrap().spawn(&command, &self.log_path(host, daemon)).unwrap();
        self.pids.lock().unwrap().insert((host.to_owned(), daemon), pid);
    }

    /// Boots a host if it is off, and starts whatever has run there and does not now. Blocks.
    pub fn revive(&self, host: &str) -> Result<(), FaultError> {
        let has_docker = self.bed.names().zip(&self.plan.roles).any(|(name, role)| name == host && role.has_docker());
        if self.bed.host(host).is_err() {
            self.bed.boot(host)?;
        } else if has_docker && self.bed.pids(host, Program::Docker)?.is_empty() {
            self.bed.start_docker(host)?;
        }
        for daemon in [Daemon::Master, Daemon::Agent] {
            let has_run = self.pids.lock().unwrap().contains_key(&(host.to_owned(), daemon));
            if has_run && self.pid(host, daemon).is_none() {
                self.start(host, daemon);
            }
        }
        Ok(())
    }

    /// Sends a daemon SIGTERM, and waits until it is gone.
    pub async fn stop(&self, host: &str, daemon: Daemon) {
        self.end(host, daemon, Fault::Terminate).await;
    }

    /// Sends a daemon SIGKILL, and waits until it is gone.
    pub async fn kill(&self, host: &str, daemon: Daemon) {
        self.end(host, daemon, Fault::Kill).await;
    }

    async fn end(&self, host: &str, daemon: Daemon, fault: fn(Program) -> Fault) {
        let program = if daemon == Daemon::Master { Program::Master } else { Program::Agent };
        barque_chaos::inject(self, fault(program), &[host]).unwrap();
        eventually(&format!("{daemon:?} of {host} ends"), || async { self.pid(host, daemon).map_or(Ok(()), Err) })
            .await;
    }

    /// This machine's PID for a daemon, while it runs.
    pub fn pid(&self, host: &str, daemon: Daemon) -> Option<u32> {
        let pid = *self.pids.lock().unwrap().get(&(host.to_owned(), daemon))?;
        self.bed.host(host).ok()?.runs(pid).then_some(pid)
    }

    /// Everything that a daemon has printed, over all its starts.
    pub fn log(&self, host: &str, daemon: Daemon) -> String {
        std::fs::read_to_string(self.log_path(host, daemon)).unwrap_or_default()
    }

    /// Copies the logs of all hosts into a directory.
    pub fn keep_logs(&self, directory: &Path) -> std::io::Result<()> {
        for (host, log) in self.bed.names().flat_map(|host| LOGS.map(|log| (host, log))) {
            let path = self.disk(host).join(log);
            if path.exists() {
                std::fs::copy(path, directory.join(format!("{host}-{log}")))?;
            }
        }
        Ok(())
    }

    /// Waits until a host's master is ready and votes.
    pub async fn master_ready(&self, host: &str) {
        eventually(&format!("master {host} is ready"), || async {
            assert!(self.pid(host, Daemon::Master).is_some(), "the master of {host} has exited");
            self.get_from(host, "/readyz").await?;
            let status = self.get_from(host, "/barque/v1/cluster").await?.json();
            let mut members = status["members"].as_array().into_iter().flatten();
            let votes = members.any(|member| member["name"] == host && member["voter"] == true);
            if votes { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
    }

    /// Waits until a host's node is `Ready`, and not `NetworkUnavailable`.
    pub async fn node_ready(&self, host: &str) {
        eventually(&format!("node {host} is ready"), || async {
            assert!(self.pid(host, Daemon::Agent).is_some(), "the agent of {host} has exited");
            let node = self.get(&format!("/api/v1/nodes/{host}")).await?;
            let conditions = &node["status"]["conditions"];
            let unavailable = |found: &Value| found["type"] == "NetworkUnavailable" && found["status"] == "True";
            let ready = is_ready(&node) && !conditions.as_array().into_iter().flatten().any(unavailable);
            if ready { Ok(()) } else { Err(conditions.to_string()) }
        })
        .await;
    }

    /// Waits until a Pod is `Ready`, and returns it.
    pub async fn pod_ready(&self, namespace: &str, name: &str) -> Value {
        eventually(&format!("Pod {namespace}/{name} is ready"), || async {
            let pod = self.get(&format!("/api/v1/namespaces/{namespace}/pods/{name}")).await?;
            if is_ready(&pod) { Ok(pod) } else { Err(pod["status"].to_string()) }
        })
        .await
    }

    /// Waits until a running master leads, and returns its host.
    pub async fn leader(&self) -> String {
        eventually("a master leads", || async {
            let status = self.get("/barque/v1/cluster").await?;
            let leader = status["leader"].as_str().filter(|host| self.pid(host, Daemon::Master).is_some());
            leader.map(str::to_owned).ok_or_else(|| status.to_string())
        })
        .await
    }

    /// Tries to make a host's master the leader, and returns who leads. A transfer may be refused.
    pub async fn lead_from(&self, host: &str) -> String {
        let transferred = poll(TRANSFER_TIMEOUT, TRANSFER_PAUSE, || async {
            let leader = self.leader().await;
            if leader != host {
                let _ = self.client(&leader).post("/barque/v1/cluster/leader", &json!({"to": host})).await;
                return Err(());
            }
            Ok(leader)
        });
        if let Ok(leader) = transferred.await { leader } else { self.leader().await }
    }

    /// Reads JSON from the first running master that serves it.
    pub async fn get(&self, path: &str) -> Result<Value, String> {
        let masters: Vec<&str> = self.bed.names().filter(|host| self.pid(host, Daemon::Master).is_some()).collect();
        let mut problem = "no master is running".to_owned();
        for host in masters {
            match self.get_from(host, path).await {
                Ok(response) => return Ok(response.json()),
                Err(error) => problem = error,
            }
        }
        Err(problem)
    }

    async fn get_from(&self, host: &str, path: &str) -> Result<crate::Response, String> {
        let kept = self.kept_clients.lock().unwrap().get(host).cloned();
        let request = kept.map(|client| client.request(Method::GET, path).timeout(KEPT_CONNECTION_TIMEOUT).send());
        let response = match futures::future::OptionFuture::from(request).await {
            Some(Ok(response)) if response.status != 401 => response,
            // The kubeconfig may have changed too.
            _ => {
                let client = self.client(host);
                self.kept_clients.lock().unwrap().insert(host.to_owned(), client.clone());
                client.get(path).await.map_err(|error| error.to_string())?
            }
        };
        if response.status.is_success() { Ok(response) } else { Err(response.text()) }
    }

    /// A host's network namespace.
    pub fn network(&self, host: &str) -> NetworkNamespace {
        self.bed.host(host).unwrap().network()
    }

    /// The network namespace of a running Pod, valid while its first container runs.
    pub async fn pod_network(&self, pod: &Value) -> NetworkNamespace {
        let host = pod["spec"]["nodeName"].as_str().expect("the Pod is scheduled");
        let container = docker::container_ids(pod).into_iter().next().expect("the Pod has a container");
        let pid = self.run(host, Path::new("docker"), &["inspect", "--format={{.State.Pid}}", &container]).await.ok();
        self.bed.host(host).unwrap().network_of(pid.trim().parse().unwrap())
    }

    fn program(&self, host: &str) -> PathBuf {
        self.programs.lock().unwrap()[host].clone()
    }

    fn disk(&self, host: &str) -> PathBuf {
        self.bed.disk(host).unwrap()
    }

    fn log_path(&self, host: &str, daemon: Daemon) -> PathBuf {
        self.disk(host).join(format!("{}.log", daemon.subcommand()))
    }
}

impl Machines for Hosts {
    fn bed(&self) -> Result<&Bed, FaultError> {
        Ok(&self.bed)
    }

    fn pids(&self, host: &str, program: Program) -> Result<Vec<u32>, FaultError> {
        // Only the daemons themselves, and not what they have started under the same name.
        let daemons: &[Daemon] = match program {
            Program::Barque => &[Daemon::Master, Daemon::Agent],
            Program::Master => &[Daemon::Master],
            Program::Agent => &[Daemon::Agent],
            _ => return self.bed.pids(host, program),
        };
        Ok(daemons.iter().filter_map(|daemon| self.pid(host, *daemon)).collect())
    }

    fn start_program(&self, host: &str, _: Program) -> Result<(), FaultError> {
        self.revive(host)
    }

    fn restore_power(&self, hosts: &[&str]) -> Result<(), FaultError> {
        hosts.iter().try_for_each(|host| self.revive(host))
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for host in self.bed.names() {
            for log in LOGS {
                let Ok(text) = std::fs::read_to_string(self.disk(host).join(log)) else { continue };
                // Docker's routine messages would bury the rest.
                let lines: Vec<&str> = text.lines().filter(|line| !line.contains(" level=info ")).collect();
                eprintln!("----- {host}: {log}\n{}", lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
            }
        }
    }
}

fn zone(host: &str) -> String {
    format!("zone-{}", host.trim_start_matches('h'))
}
