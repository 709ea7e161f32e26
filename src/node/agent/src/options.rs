//! An agent's configuration file.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use barque_api::quantity::Quantity;
use barque_api::sysctls::namespace;
use barque_config::{AgentError, ConfigError, LogConfig, Source, UpgradesConfig, check_provider_id};
use barque_images::ImageOptions;
use barque_input::{Problem, from_value};
use barque_network::addresses::can_be_external;
use barque_network::external::ExternalTraffic;
use barque_node_client::Tls;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::eviction::images::ImageGcOptions;
use crate::eviction::shutdown::ShutdownOptions;
use crate::eviction::thresholds::EvictionOptions;
use crate::watchdog::{FencingOptions, Policy};

/// The default of [`Options::sessions_per_connection`].
pub const SESSIONS_PER_CONNECTION: u16 = 100;

/// An agent's configuration (`barque agent --config FILE`). Field names are the names in a file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Options {
    /// Name of the node; for simulated nodes the prefix, to which `-<number>`
    /// is added.
    pub node_name: String,
    /// Addresses (`host:port`) at which masters serve sessions. One that is
    /// alive is enough: masters tell all others.
    pub masters: Vec<String>,
    /// Directory for the agent's state and the Pods' volumes.
    pub data_dir: PathBuf,
    /// Certificates for the sessions and for the log server.
    pub tls: Tls,
    /// What runs the Pods.
    pub runtime: RuntimeOptions,
    /// Labels of the node, on top of hostname, operating system and
    /// architecture.
    pub labels: BTreeMap<String, String>,
    /// Zone of the node (label `topology.kubernetes.io/zone`). Several make
    /// simulated nodes take turns.
    pub zones: Vec<String>,
    /// Region of the node (label `topology.kubernetes.io/region`).
    pub region: Option<String>,
    /// The node's own address; found from the routing table when absent.
    pub address: Option<IpAddr>,
    /// A DNS name that selects among this machine's addresses when `address` is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address_name: Option<String>,
    /// The address at which clients and other sites reach the node, if that is not `address`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_address: Option<IpAddr>,
    /// Nobody can connect to this node, so it opens every connection itself.
    #[serde(skip_serializing_if = "is_default")]
    pub dial_out: bool,
    /// Where log streams are served. Port 0 lets the system choose; the port
    /// is reported in the Node object.
    pub logs_listen: SocketAddr,
    /// Name servers for Pods with `dnsPolicy: ClusterFirst`. Without any the
    /// agent answers them itself, or, where it cannot, the host's name servers.
    pub cluster_dns: Vec<IpAddr>,
    /// Domain of the cluster, for search paths.
    pub cluster_domain: String,
    /// External CNI plugins that create Pod interfaces instead of the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cni: Option<barque_network::cni::CniOptions>,
    /// Which clients outside the cluster may use node ports, load balancers and host ports.
    #[serde(skip_serializing_if = "is_default")]
    pub external_traffic: ExternalTraffic,
    /// The directory shared with CSI drivers and backup tools; `/var/lib/kubelet` when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubelet_dir: Option<PathBuf>,
    /// Pods the node takes.
    pub max_pods: u32,
    /// Processors kept from Pods, as a quantity (`100m`).
    pub reserved_cpu: Option<String>,
    /// Memory kept from Pods, as a quantity (`256Mi`).
    pub reserved_memory: Option<String>,
    /// Process ids kept from Pods; 1,000 when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reserved_pids: Option<u64>,
    /// When Pods are evicted for lack of memory, disk or process ids.
    #[serde(skip_serializing_if = "is_default")]
    pub eviction: EvictionOptions,
    /// When unused images are removed.
    #[serde(skip_serializing_if = "is_default")]
    pub image_gc: ImageGcOptions,
    /// How Pods stop when the machine shuts down.
    #[serde(skip_serializing_if = "is_default")]
    pub shutdown: ShutdownOptions,
    /// Seconds without any master after which the node stops Pods that must
    /// be unique (those of StatefulSets). Off when absent.
    pub fence_after_seconds: Option<u64>,
    /// The lease and the watchdog for Pods that opt in to automatic failover.
    #[serde(skip_serializing_if = "is_default")]
    pub fencing: FencingOptions,
    /// Whether `barque cluster upgrade` may act on this agent.
    #[serde(skip_serializing_if = "is_default")]
    pub upgrades: UpgradesConfig,
    /// Sessions that share one connection. Servers limit streams on a
    /// connection, commonly to 200.
    pub sessions_per_connection: usize,
    /// Seconds between two questions whether the certificate is due.
    pub certificate_check_seconds: u64,
    /// Log output.
    pub log: LogConfig,
    /// Whether new Pods do without a sandbox container where the engine allows it (RFD 0028).
    #[serde(skip_serializing_if = "Clone::clone")]
    pub mount_namespaces: bool,
    /// The Node's `spec.providerID`, by which a cloud's CSI driver finds the machine.
    #[serde(rename = "providerID", skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Default for Options {
    fn default() -> Self {
        Self {
            node_name: String::new(),
            masters: Vec::new(),
            data_dir: PathBuf::from("/var/lib/barque"),
            tls: Tls::default(),
            runtime: RuntimeOptions::default(),
            labels: BTreeMap::new(),
            zones: Vec::new(),
            region: None,
            address: None,
            address_name: None,
            external_address: None,
            dial_out: false,
            logs_listen: SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
            cluster_dns: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            cni: None,
            external_traffic: ExternalTraffic::default(),
            kubelet_dir: None,
            max_pods: 110,
            reserved_cpu: None,
            reserved_memory: None,
            reserved_pids: None,
            eviction: EvictionOptions::default(),
            image_gc: ImageGcOptions::default(),
            shutdown: ShutdownOptions::default(),
            fence_after_seconds: None,
            fencing: FencingOptions::default(),
            upgrades: UpgradesConfig::default(),
            sessions_per_connection: SESSIONS_PER_CONNECTION.into(),
            certificate_check_seconds: 300,
            log: LogConfig::default(),
            mount_namespaces: true,
            provider_id: None,
        }
    }
}

/// What runs the Pods.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum RuntimeOptions {
    /// Containers of a local Docker engine.
    Docker(DockerOptions),
    /// Nothing: Pods exist in memory only.
    Simulated(SimulatedOptions),
}

impl Default for RuntimeOptions {
    fn default() -> Self {
        Self::Docker(DockerOptions::default())
    }
}

/// Options of the Docker runtime.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DockerOptions {
    /// Path of the engine's socket.
    pub socket: String,
    /// Docker network that Pods join.
    pub network: String,
    /// Largest size of one log file of a container, in bytes.
    pub log_max_bytes: u64,
    /// Log files kept of one container.
    pub log_max_files: u32,
    /// Parameters of the kernel that Pods may set besides the safe ones; `*`
    /// at the end stands for any rest.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Filter the system calls of containers that do not say how
    /// (`seccompProfile`), as Docker does by itself and Kubernetes does not.
    pub seccomp_default: bool,
    /// Directory of `Localhost` seccomp profiles.
    #[serde(skip_serializing_if = "is_default_profile_root")]
    pub seccomp_profile_root: PathBuf,
    /// Create cgroups for Pods and QoS classes.
    #[serde(skip_serializing_if = "Clone::clone")]
    pub pod_cgroups: bool,
    /// The cgroup or systemd slice under which they are created; the engine's `cgroup-parent` when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cgroup_root: Option<String>,
    /// The most processes and threads of one Pod; 0 or less is no limit. When absent, 16,384 or a
    /// quarter of the node's, whichever is less.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_pids_limit: Option<i64>,
    /// On cgroup v2, let an OOM kill end one process instead of its whole container.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub single_process_oom_kill: bool,
    /// How images are pulled.
    #[serde(skip_serializing_if = "ImageOptions::is_default")]
    pub images: ImageOptions,
}

impl Default for DockerOptions {
    fn default() -> Self {
        Self {
            socket: DEFAULT_DOCKER_SOCKET.to_owned(),
            network: "bridge".to_owned(),
            log_max_bytes: 10 * 1024 * 1024,
            log_max_files: 5,
            allowed_unsafe_sysctls: Vec::new(),
            seccomp_default: false,
            seccomp_profile_root: PathBuf::from(SECCOMP_PROFILE_ROOT),
            pod_cgroups: true,
            cgroup_root: None,
            pod_pids_limit: None,
            single_process_oom_kill: false,
            images: ImageOptions::default(),
        }
    }
}

/// The kubelet's directory, into which tools install profiles.
const SECCOMP_PROFILE_ROOT: &str = "/var/lib/kubelet/seccomp";

fn is_default_profile_root(path: &Path) -> bool {
    path.as_os_str() == SECCOMP_PROFILE_ROOT
}

/// Where Docker listens unless told otherwise.
pub const DEFAULT_DOCKER_SOCKET: &str = "/var/run/docker.sock";

/// Options of simulated nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct SimulatedOptions {
    /// Nodes this process poses as.
    pub count: u32,
    /// Number of the first node, so that several processes can share a prefix.
    pub first: u32,
    /// Shortest time a container takes to start, in milliseconds.
    pub start_delay_min_ms: u64,
    /// Longest time a container takes to start, in milliseconds.
    pub start_delay_max_ms: u64,
    /// Share of started containers that crash, 0 to 1.
    pub crash_rate: f64,
    /// How long a container that crashes runs before it does, in milliseconds.
    pub crash_after_ms: u64,
    /// Share of image pulls that fail, 0 to 1.
    pub image_failure_rate: f64,
    /// Seconds after which containers of Pods with `restartPolicy` other than
    /// `Always` end successfully; 0 lets them run for ever.
    pub run_seconds: u64,
    /// Processors of each node, as a quantity.
    pub cpu: String,
    /// Memory of each node, as a quantity.
    pub memory: String,
    /// Local storage of each node, as a quantity.
    pub ephemeral_storage: String,
    /// First address given to Pods; later ones count up.
    pub pod_address_base: Ipv4Addr,
    /// Seed of delays and failures.
    pub seed: u64,
    /// Keep each node's assignments on disk, as a real agent does.
    pub keep_state: bool,
    /// As [`DockerOptions::allowed_unsafe_sysctls`].
    pub allowed_unsafe_sysctls: Vec<String>,
}

impl Default for SimulatedOptions {
    fn default() -> Self {
        Self {
            count: 1,
            first: 0,
            start_delay_min_ms: 50,
            start_delay_max_ms: 500,
            crash_rate: 0.0,
            crash_after_ms: 5_000,
            image_failure_rate: 0.0,
            run_seconds: 0,
            cpu: "8".to_owned(),
            memory: "32Gi".to_owned(),
            ephemeral_storage: "100Gi".to_owned(),
            pod_address_base: Ipv4Addr::new(10, 64, 0, 1),
            seed: 0,
            keep_state: false,
            allowed_unsafe_sysctls: Vec::new(),
        }
    }
}

impl Options {
    /// Reads a file, without validating the result.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        Self::load(Source::read(path, &[])?, |_| Ok(()))
    }

    /// Deserializes a file and lets `finish` adjust and validate it.
    pub fn load(source: Source, finish: impl Fn(&mut Self) -> Result<(), ConfigError>) -> Result<Self, ConfigError> {
        source.abbreviating("runtime", &["docker", "simulated"]).parse_with(|document| {
            let mut options = Self::parse(document)?;
            for master in &mut options.masters {
                if let Some(address) = master.strip_prefix("https://") {
                    *master = address.trim_end_matches('/').into();
                }
            }
            finish(&mut options)?;
            Ok(options)
        })
    }

    /// Reads the document of a file.
    pub fn parse(mut document: Value) -> Result<Self, Problem> {
        crate::migrate::options(&mut document);
        from_value(document)
    }

    /// The document of a file.
    pub fn document(&self) -> Value {
        serde_json::to_value(self).expect("options are plain data")
    }

    /// What the node asks of its watchdog.
    pub fn watchdog_policy(&self) -> Policy {
        Policy::new(&self.data_dir)
    }

    /// Finds contradictions before anything is started.
    ///
    /// # Errors
    /// Names the first option that cannot be used.
    pub fn check(&self) -> Result<(), AgentError> {
        let bad = |option, problem: &str| Err(AgentError::Options { option, problem: problem.to_owned() });
        if self.node_name.is_empty() {
            return bad("nodeName", "must not be empty");
        }
        if self.masters.is_empty() {
            return bad("masters", "must name at least one master");
        }
        if self.sessions_per_connection == 0 {
            return bad("sessionsPerConnection", "must be at least 1");
        }
        for (option, value) in [("reservedCpu", &self.reserved_cpu), ("reservedMemory", &self.reserved_memory)] {
            if value.as_deref().is_some_and(|text| Quantity::parse(text).is_err()) {
                return bad(option, "must be a quantity");
            }
        }
        let checks = [
            ("eviction", self.eviction.check()),
            ("imageGc", self.image_gc.check()),
            ("shutdown", self.shutdown.check()),
        ];
        for (option, checked) in checks {
            checked.or_else(|error| bad(option, &error.to_string()))?;
        }
        self.fencing.check().or_else(|(option, problem)| bad(option, &problem))?;
        if self.external_address.is_some_and(|address| !can_be_external(address)) {
            return bad("externalAddress", "must be a unicast address that other machines can reach");
        }
        if self.external_address.is_some() && self.dial_out {
            return bad("dialOut", "cannot be combined with externalAddress: a node that dials out has none");
        }
        for (option, is_set) in [("externalAddress", self.external_address.is_some()), ("dialOut", self.dial_out)] {
            if is_set && !matches!(self.runtime, RuntimeOptions::Docker(_)) {
                return bad(option, "needs the Docker runtime");
            }
        }
        let on_bridge =
            matches!(&self.runtime, RuntimeOptions::Docker(it) if it.network == DockerOptions::default().network);
        if self.cni.is_some() && !on_bridge {
            return bad("cni", "needs the Docker runtime, and cannot be combined with runtime.docker.network");
        }
        if matches!(&self.runtime, RuntimeOptions::Docker(it) if it.cgroup_root.is_some() && !it.pod_cgroups) {
            return bad("runtime.docker.cgroupRoot", "cannot be combined with podCgroups: false");
        }
        let sysctls = match &self.runtime {
            RuntimeOptions::Docker(docker) => &docker.allowed_unsafe_sysctls,
            RuntimeOptions::Simulated(simulated) => &simulated.allowed_unsafe_sysctls,
        };
        if sysctls.iter().any(|pattern| namespace(pattern).is_none()) {
            return bad("runtime.allowedUnsafeSysctls", "must be parameters that the kernel keeps for each Pod");
        }
        if let RuntimeOptions::Simulated(simulated) = &self.runtime {
            if simulated.count == 0 {
                return bad("runtime.simulated.count", "must be at least 1");
            }
            if simulated.start_delay_min_ms > simulated.start_delay_max_ms {
                return bad("runtime.simulated.startDelayMinMs", "must not exceed startDelayMaxMs");
            }
            let rates = [simulated.crash_rate, simulated.image_failure_rate];
            if rates.iter().any(|rate| !(0.0..=1.0).contains(rate)) {
                return bad("runtime.simulated", "rates must be between 0 and 1");
            }
            let amounts = [&simulated.cpu, &simulated.memory, &simulated.ephemeral_storage];
            if amounts.iter().any(|text| Quantity::parse(text).is_err()) {
                return bad("runtime.simulated", "cpu, memory and ephemeralStorage must be quantities");
            }
        }
        check_provider_id(self.provider_id.as_deref())
    }
}

#[cfg(test)]
mod file_tests;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_file_may_leave_everything_out_and_must_not_invent_anything() {
        let options: Options = serde_json::from_str(
            r#"{"nodeName":"n","masters":["a:1"],"runtime":{"simulated":{"count":3}},"zones":["a","b"]}"#,
        )
        .expect("parses");
        options.check().expect("valid");
        assert!(matches!(options.runtime, RuntimeOptions::Simulated(SimulatedOptions { count: 3, .. })));
        assert!(serde_json::from_str::<Options>(r#"{"colour":"red"}"#).is_err());
        assert!(Options::default().check().is_err());
        let docker =
            |pattern: &str| DockerOptions { allowed_unsafe_sysctls: vec![pattern.to_owned()], ..Default::default() };
        let with = |pattern| Options { runtime: RuntimeOptions::Docker(docker(pattern)), ..options.clone() };
        with("net.core.*").check().expect("valid");
        assert!(with("vm.swappiness").check().is_err());
    }

    #[test]
    fn the_defaults_are_the_same_whichever_release_wrote_the_file() {
        for document in [json!({}), json!({"defaults": 1}), json!({"defaults": 4, "fencing": {"watchdog": "softdog"}})]
        {
            let options = Options::parse(document).unwrap();
            assert_eq!((options.fencing.lease_seconds, options.mount_namespaces), (10, true));
            assert_eq!(options, Options::default());
        }
    }

    #[test]
    fn options_that_are_set_survive_a_round_trip() {
        let document = json!({"fencing": {"leaseSeconds": 20}, "mountNamespaces": false, "providerID": "p"});
        let options = Options::parse(document).unwrap();
        assert_eq!((options.fencing.lease_seconds, options.mount_namespaces), (20, false));
        assert_eq!(options.provider_id.as_deref(), Some("p"));
        assert_eq!(Options::parse(options.document()).unwrap(), options);
    }

    /// Keeps out a duplicate key in the files of operators who append one.
    #[test]
    fn a_new_file_leaves_out_what_operators_append() {
        let document = Options::default().document();
        assert_eq!((document.get("fencing"), document.get("mountNamespaces")), (None, None));
    }

    #[test]
    fn an_external_address_must_be_reachable() {
        let is_valid = |rest: &str| {
            let text = format!(r#"{{"nodeName":"n","masters":["a:1"],{rest}}}"#);
            serde_json::from_str::<Options>(&text).expect("parses").check().is_ok()
        };
        assert!(is_valid(r#""externalAddress":"203.0.113.1""#) && is_valid(r#""dialOut":true"#));
        assert!(!is_valid(r#""externalAddress":"127.0.0.1""#));
        assert!(!is_valid(r#""externalAddress":"203.0.113.1","dialOut":true"#));
        assert!(!is_valid(r#""dialOut":true,"runtime":{"simulated":{}}"#));
    }
}
