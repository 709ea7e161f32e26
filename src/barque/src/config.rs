//! Configuration of a master and of an agent: one documented file each, with
//! defaults that work; every option can also be set by flag or environment.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use barque_api::service_addresses::Block;
use barque_raft::{FEATURE_LEVEL, MemberRole, Placement};
use serde::{Deserialize, Serialize};

use crate::admission::AdmissionConfig;
use crate::files::{self, FileError};
use crate::schedule::SchedulerConfig;

#[path = "config_auth.rs"]
mod auth;
#[path = "config_autoscaling.rs"]
mod autoscaling;
#[path = "config_pod_networks.rs"]
mod pod_networks;

pub use auth::{AuthConfig, AuthorizationConfig, OidcConfig, ReviewVersion, ServiceAccountsConfig};
pub use autoscaling::AutoscalingConfig;
pub use pod_networks::PodNetworksConfig;

/// More often than this connections cost more than they are worth; upstream's
/// limit of `--goaway-chance`.
const MAX_GOAWAY_CHANCE: f64 = 0.02;
/// Longest time that a client's connection may be given: a week.
const MAX_CONNECTION_MINUTES: u64 = 7 * 24 * 60;

/// Why a configuration is refused.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The file is not YAML of the right shape.
    #[error("{} is not a valid configuration", path.display())]
    Syntax {
        /// Which file.
        path: PathBuf,
        /// What is wrong, and where.
        #[source]
        source: serde_yaml::Error,
    },
    /// The file has unknown options, or values of the wrong type.
    #[error("{} is not a valid configuration", path.display())]
    Shape {
        /// Which file.
        path: PathBuf,
        /// What is wrong.
        #[source]
        source: serde_json::Error,
    },
    /// The agent's options contradict each other.
    #[error(transparent)]
    Agent(#[from] barque_agent::AgentError),
    /// An option has a value that makes no sense.
    #[error("option {option}: {problem}")]
    Option {
        /// Path of the option.
        option: &'static str,
        /// What is wrong with it.
        problem: String,
    },
}

/// A master's configuration (`barque server --config FILE`).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ServerConfig {
    /// This master's id in the group; never reused for another one.
    pub id: u64,
    /// This master's name, shown to people.
    pub name: String,
    /// Where it keeps its data.
    pub data_dir: PathBuf,
    /// Failure zone it stands in; "" for the one that `members` says, or none.
    #[serde(default)]
    pub zone: String,
    /// What it is in the group: `voter`, `learner` or `witness`; by default
    /// what `members` says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<MemberRole>,
    /// Towards clients.
    pub api: ApiConfig,
    /// How long clients' connections last, and how much of what they ask is worked on.
    #[serde(default)]
    pub connections: ConnectionsConfig,
    /// Towards other masters and agents.
    pub cluster: ClusterConfig,
    /// All masters of a new cluster, this one included: read when the cluster
    /// is founded, and for addresses. Empty on one that joined later.
    #[serde(default)]
    pub members: Vec<MemberConfig>,
    /// Where leadership shall be.
    #[serde(default)]
    pub leadership: LeadershipConfig,
    /// Certificates.
    pub tls: TlsConfig,
    /// The certificate with which this master vouches for its users towards
    /// extension API servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub front_proxy: Option<FrontProxyConfig>,
    /// Other ways for clients to say who they are.
    #[serde(default)]
    pub auth: AuthConfig,
    /// Admission plugins.
    #[serde(default)]
    pub admission: AdmissionConfig,
    /// Duties that this master does when it leads: `*` for all, `-name`
    /// switches one off.
    #[serde(default = "all_duties")]
    pub duties: Vec<String>,
    /// How Pods are placed.
    #[serde(default)]
    pub scheduler: SchedulerConfig,
    /// Log output.
    #[serde(default)]
    pub log: LogConfig,
    /// Traces of requests.
    #[serde(default)]
    pub tracing: TracingConfig,
    /// Time limits of Raft and of failure detection.
    #[serde(default)]
    pub timings: TimingsConfig,
    /// Addresses that Services get.
    #[serde(default)]
    pub services: ServicesConfig,
    /// Addresses that nodes get for their Pods.
    #[serde(default)]
    pub pod_networks: PodNetworksConfig,
    /// How horizontal autoscalers judge.
    #[serde(default)]
    pub autoscaling: AutoscalingConfig,
    /// Disk use.
    #[serde(default)]
    pub storage: StorageConfig,
    /// The audit log; without it there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditConfig>,
    /// Backups by the clock; without it there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupConfig>,
}

/// Towards clients.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApiConfig {
    /// Address to listen on, as in `0.0.0.0:6443`.
    pub listen: SocketAddr,
    /// Address at which clients reach this master: its URL among the members, and
    /// an endpoint of the Service `default/kubernetes`. By default the address it
    /// listens on or, if it listens on all, the host of `cluster.advertise`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<SocketAddr>,
}

/// How long clients' connections last.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ConnectionsConfig {
    /// At a graceful stop `/readyz` fails for this long, in milliseconds,
    /// while everything is served as before: longer than a load balancer needs
    /// to notice.
    pub drain_delay_ms: u64,
    /// After that, requests that are under way have this long to finish.
    pub drain_timeout_ms: u64,
    /// Chance that the connection of a request is told to go after the answer,
    /// so that clients spread again over masters that have come back.
    pub goaway_chance: f64,
    /// A connection is told to go after this long at most, however little is
    /// asked on it; 0 is no limit.
    pub max_age_minutes: u64,
    /// Seats that the priority levels of this master share out: requests that are
    /// worked on at once.
    pub max_requests_in_flight: usize,
}

impl Default for ConnectionsConfig {
    fn default() -> Self {
        Self {
            drain_delay_ms: 3_000,
            drain_timeout_ms: 10_000,
            goaway_chance: 0.001,
            max_age_minutes: 30,
            max_requests_in_flight: barque_apiserver::ServerOptions::default().max_in_flight,
        }
    }
}

/// Towards other masters and agents.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClusterConfig {
    /// Address to listen on, as in `0.0.0.0:6444`.
    pub listen: SocketAddr,
    /// `host:port` at which others reach it; by default what `members` says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
}

/// Where leadership shall be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LeadershipConfig {
    /// Zones in which the leader shall stand, the best first; empty: anywhere.
    pub preferred_zones: Vec<String>,
    /// A leader whose synced writes take longer on average hands over to one
    /// that is clearly faster.
    pub slow_disk_ms: u64,
    /// The same for its round trips to a majority.
    pub slow_peers_ms: u64,
    /// How long a reason must hold.
    pub settle_ms: u64,
    /// Nothing is done for that long after a change of leader.
    pub pause_ms: u64,
}

impl Default for LeadershipConfig {
    fn default() -> Self {
        let rules = Placement::default();
        let millis = |duration: std::time::Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self {
            preferred_zones: rules.preferred_zones,
            slow_disk_ms: millis(rules.slow_disk),
            slow_peers_ms: millis(rules.slow_peers),
            settle_ms: millis(rules.settle),
            pause_ms: millis(rules.pause),
        }
    }
}

impl LeadershipConfig {
    /// The rules that follow.
    #[must_use]
    pub fn placement(&self) -> Placement {
        let millis = std::time::Duration::from_millis;
        Placement {
            preferred_zones: self.preferred_zones.clone(),
            slow_disk: millis(self.slow_disk_ms),
            slow_peers: millis(self.slow_peers_ms),
            settle: millis(self.settle_ms),
            pause: millis(self.pause_ms),
        }
    }
}

/// One master of a new cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MemberConfig {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `host:port` of its cluster listener, as others reach it.
    pub address: String,
    /// Failure zone it stands in, "" for none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    /// `voter`, `learner` or `witness`.
    #[serde(default)]
    pub role: MemberRole,
}

/// Certificate files, PEM.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TlsConfig {
    /// The cluster's authority.
    pub ca: PathBuf,
    /// The authority's key, with which this master signs certificates of
    /// masters that join; without it `ca.key` next to `ca`, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_key: Option<PathBuf>,
    /// This process's certificate.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
}

/// Certificate files of the front proxy, PEM.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FrontProxyConfig {
    /// Its authority: not the cluster's, as whoever has a certificate of it
    /// may speak for everybody.
    pub ca: PathBuf,
    /// The certificate.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
}

/// Log output.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LogConfig {
    /// A `tracing` filter, as in `info` or `info,barque_raft=debug`.
    pub level: String,
    /// One JSON object a line instead of text.
    pub json: bool,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { level: "info,openraft=error,h2=warn".to_owned(), json: false }
    }
}

/// Traces of requests, for an OpenTelemetry collector.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TracingConfig {
    /// Where spans are sent (OTLP over HTTP, JSON), as in
    /// `http://collector:4318/v1/traces`; without it none are recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Share of the requests without a `traceparent` that begin a trace;
    /// others are recorded as their header says.
    pub sample_ratio: f64,
}

impl Default for TracingConfig {
    fn default() -> Self {
        Self { endpoint: None, sample_ratio: 0.01 }
    }
}

/// Time limits, in milliseconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TimingsConfig {
    /// Period of the leader's heartbeats to its followers.
    pub heartbeat_ms: u64,
    /// A follower stands for election after silence of at least this long...
    pub election_min_ms: u64,
    /// ... and at most this long, chosen at random each time.
    pub election_max_ms: u64,
    /// A node that is silent for this long is no longer Ready.
    pub node_grace_ms: u64,
    /// Longest time that a write or a linearizable read waits for a quorum.
    pub request_timeout_ms: u64,
}

impl Default for TimingsConfig {
    fn default() -> Self {
        Self {
            heartbeat_ms: 50,
            election_min_ms: 150,
            election_max_ms: 300,
            node_grace_ms: 10_000,
            request_timeout_ms: 30_000,
        }
    }
}

/// Addresses that Services get.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ServicesConfig {
    /// Range of cluster IPs, as in `10.96.0.0/16`, or one of each family, as in
    /// `10.96.0.0/16,fd00:96::/108`: the first is of the default family.
    pub cluster_ip_range: String,
    /// Range of node ports, as in `30000-32767`.
    pub node_port_range: String,
}

impl ServicesConfig {
    /// The address at which Pods reach the API: the range's first one.
    pub fn api_address(&self) -> Option<String> {
        Some(self.blocks().ok()?.0.nth(1).to_string())
    }

    /// The ranges of cluster IPs.
    ///
    /// # Errors
    /// When one cannot be read, or there are others than one of each family.
    pub fn blocks(&self) -> Result<(Block, Option<Block>), ConfigError> {
        let problem = |problem: String| ConfigError::Option { option: "services.clusterIpRange", problem };
        let ranges = self.cluster_ip_range.split(',').map(|range| range.trim().parse::<Block>());
        let ranges = ranges.collect::<Result<Vec<_>, _>>().map_err(|error| problem(error.to_string()))?;
        match ranges.as_slice() {
            [only] => Ok((*only, None)),
            [first, second] if first.family() != second.family() => Ok((*first, Some(*second))),
            _ => Err(problem("must be one range, or one of each family".to_owned())),
        }
    }
}

impl Default for ServicesConfig {
    fn default() -> Self {
        Self { cluster_ip_range: "10.96.0.0/16".to_owned(), node_port_range: "30000-32767".to_owned() }
    }
}

/// Disk use.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct StorageConfig {
    /// Writes are refused when less than this is free, in MiB.
    pub reserve_mib: u64,
    /// A snapshot is made and the log cut after this many entries.
    pub snapshot_entries: u64,
    /// File of keys under which everything stored is encrypted; see
    /// [`barque_raft::KeyRing::parse`] for its form. The same for all masters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption_keys: Option<PathBuf>,
    /// The highest feature level that this master reads, if that is to be less
    /// than its version could: it holds the cluster back, so that an upgrade
    /// can be taken back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_feature_level: Option<u32>,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self { reserve_mib: 64, snapshot_entries: 10_000, encryption_keys: None, max_feature_level: None }
    }
}

/// The audit log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AuditConfig {
    /// An `audit.k8s.io/v1` Policy: what is recorded.
    pub policy_file: PathBuf,
    /// Where it is recorded, one line of JSON for each entry.
    pub log_file: PathBuf,
    /// The file is renamed and begun anew before it gets larger, in MiB.
    #[serde(default = "audit_size")]
    pub max_size_mib: u64,
    /// Renamed files kept; 0 keeps all.
    #[serde(default = "audit_backups")]
    pub max_backups: usize,
    /// Renamed files are removed after so many days; 0 keeps them.
    #[serde(default)]
    pub max_age_days: u32,
}

fn audit_size() -> u64 {
    100
}

fn audit_backups() -> usize {
    10
}

/// Backups by the clock.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupConfig {
    /// Where this master's backups go; best on another disk.
    pub directory: PathBuf,
    /// A backup is made this often.
    #[serde(default = "an_hour")]
    pub every_minutes: u64,
    /// The newest so many are kept.
    #[serde(default = "two_days")]
    pub keep: usize,
    /// MiB a second at most; 0 is no limit.
    #[serde(default = "calm")]
    pub mib_per_second: u64,
}

fn an_hour() -> u64 {
    60
}

fn two_days() -> usize {
    48
}

fn calm() -> u64 {
    32
}

fn all_duties() -> Vec<String> {
    vec!["*".to_owned()]
}

/// An address that others cannot reach anything at.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is no host name or address: give it without port, as in 10.0.0.1 or m1.example.com")]
pub struct AdvertisedError(String);

/// `host:port` of a host name or address.
///
/// # Errors
/// When it is neither.
pub fn advertised(host: &str, port: u16) -> Result<String, AdvertisedError> {
    if host.parse::<std::net::Ipv6Addr>().is_ok() {
        return Ok(format!("[{host}]:{port}"));
    }
    let valid = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '.');
    if valid { Ok(format!("{host}:{port}")) } else { Err(AdvertisedError(host.to_owned())) }
}

impl ServerConfig {
    /// A configuration with defaults for everything that has one.
    #[must_use]
    pub fn minimal(
        id: u64,
        name: &str,
        data_dir: PathBuf,
        api: ApiConfig,
        cluster: ClusterConfig,
        tls: TlsConfig,
    ) -> Self {
        Self {
            id,
            name: name.to_owned(),
            data_dir,
            zone: String::new(),
            role: None,
            api,
            connections: ConnectionsConfig::default(),
            cluster,
            members: Vec::new(),
            leadership: LeadershipConfig::default(),
            tls,
            front_proxy: None,
            auth: AuthConfig::default(),
            admission: AdmissionConfig::default(),
            duties: all_duties(),
            scheduler: SchedulerConfig::default(),
            log: LogConfig::default(),
            tracing: TracingConfig::default(),
            timings: TimingsConfig::default(),
            services: ServicesConfig::default(),
            pod_networks: PodNetworksConfig::default(),
            autoscaling: AutoscalingConfig::default(),
            storage: StorageConfig::default(),
            audit: None,
            backup: None,
        }
    }

    /// What it is in the group.
    #[must_use]
    pub fn role(&self) -> MemberRole {
        self.role.unwrap_or_default()
    }

    /// The file with the authority's key, if this master has it.
    #[must_use]
    pub fn authority_key(&self) -> Option<PathBuf> {
        let beside = self.tls.ca.with_file_name("ca.key");
        self.tls.ca_key.clone().or_else(|| beside.exists().then_some(beside))
    }

    /// Fills in what the list of members says of this master.
    pub fn settle(&mut self) {
        let Some(own) = self.members.iter().find(|member| member.id == self.id) else { return };
        if self.zone.is_empty() {
            self.zone.clone_from(&own.zone);
        }
        self.role.get_or_insert(own.role);
        self.cluster.advertise.get_or_insert_with(|| own.address.clone());
    }

    /// Checks what the types do not.
    ///
    /// # Errors
    /// Names the first option that makes no sense.
    pub fn check(&self) -> Result<(), ConfigError> {
        let fail = |option, problem: String| Err(ConfigError::Option { option, problem });
        let ids: HashSet<_> = self.members.iter().map(|m| m.id).collect();
        if let Some((option, problem)) = self.autoscaling.problem() {
            return fail(option, problem);
        }
        if self.id == 0 || ids.contains(&0) {
            return fail("id", "must be at least 1".into());
        }
        if ids.len() != self.members.len() {
            return fail("members", "two members have the same id".into());
        }
        if self.members.is_empty() && self.cluster.advertise.is_none() {
            return fail("cluster.advertise", "must be set where `members` is empty".into());
        }
        let own = self.members.iter().find(|member| member.id == self.id);
        match own {
            None if !self.members.is_empty() => {
                return fail("members", format!("this master (id {}) is not among them", self.id));
            }
            Some(own) if self.role.is_some_and(|role| role != own.role) => {
                return fail("role", format!("{} contradicts {} in members", self.role(), own.role));
            }
            Some(own) if !own.zone.is_empty() && !self.zone.is_empty() && own.zone != self.zone => {
                return fail("zone", format!("{:?} contradicts {:?} in members", self.zone, own.zone));
            }
            _ => {}
        }
        let names: HashSet<_> = self.members.iter().map(|m| &m.name).collect();
        if names.len() != self.members.len() {
            return fail("members", "two members have the same name".into());
        }
        if !self.members.is_empty() && self.members.iter().all(|m| m.role != MemberRole::Voter) {
            return fail("members", "at least one must have the role voter".into());
        }
        let is_address = |text: &str| {
            text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        };
        for member in &self.members {
            if !is_address(&member.address) {
                return fail("members", format!("address {:?} of {} is not host:port", member.address, member.name));
            }
        }
        if let Some(advertise) = self.cluster.advertise.as_ref().filter(|text| !is_address(text)) {
            return fail("cluster.advertise", format!("{advertise:?} is not host:port"));
        }
        if self.leadership.slow_disk_ms == 0 || self.leadership.slow_peers_ms == 0 {
            return fail("leadership", "slowDiskMs and slowPeersMs must be above 0".into());
        }
        let t = &self.timings;
        if t.heartbeat_ms == 0 || t.election_min_ms <= t.heartbeat_ms || t.election_max_ms <= t.election_min_ms {
            return fail("timings", "must hold: 0 < heartbeatMs < electionMinMs < electionMaxMs".into());
        }
        if self.storage.max_feature_level.is_some_and(|level| !(1..=FEATURE_LEVEL).contains(&level)) {
            return fail("storage.maxFeatureLevel", format!("must be between 1 and {FEATURE_LEVEL}"));
        }
        let chance = self.connections.goaway_chance;
        if !(0.0..=MAX_GOAWAY_CHANCE).contains(&chance) {
            return fail(
                "connections.goawayChance",
                format!("must be between 0 and {MAX_GOAWAY_CHANCE}, not {chance}"),
            );
        }
        if self.connections.max_age_minutes > MAX_CONNECTION_MINUTES {
            return fail("connections.maxAgeMinutes", format!("must be at most {MAX_CONNECTION_MINUTES}"));
        }
        if self.connections.max_requests_in_flight == 0 {
            return fail("connections.maxRequestsInFlight", "must be at least 1".into());
        }
        if self.tracing.endpoint.as_ref().is_some_and(|url| !url.starts_with("http://") && !url.starts_with("https://"))
        {
            return fail("tracing.endpoint", "must begin with http:// or https://".into());
        }
        if !(0.0..=1.0).contains(&self.tracing.sample_ratio) {
            return fail("tracing.sampleRatio", "must be between 0 and 1".into());
        }
        let accounts = &self.auth.service_accounts;
        if accounts.issuer.is_empty() {
            return fail("auth.serviceAccounts.issuer", "must not be empty".into());
        }
        if accounts.max_expiration_seconds.is_some_and(|most| most < 3_600) {
            return fail("auth.serviceAccounts.maxExpirationSeconds", "must be at least 3600".into());
        }
        let authorization = &self.auth.authorization;
        for (index, mode) in authorization.modes.iter().enumerate() {
            if !matches!(mode.as_str(), "Node" | "RBAC" | "Webhook") {
                return fail("auth.authorization.modes", format!("{mode:?} is not one of Node, RBAC, Webhook"));
            }
            if authorization.modes[..index].contains(mode) {
                return fail("auth.authorization.modes", format!("{mode:?} is named twice"));
            }
        }
        if authorization.modes.iter().any(|mode| mode == "Webhook") != authorization.webhook.is_some() {
            return fail("auth.authorization.webhook", "goes together with the mode Webhook".into());
        }
        let alone =
            AuthorizationConfig { config_file: None, ..authorization.clone() } == AuthorizationConfig::default();
        if authorization.config_file.is_some() && !alone {
            return fail("auth.authorization.configFile", "stands in place of modes and webhook".into());
        }
        if self.auth.authentication_config.is_some() && (self.auth.oidc.is_some() || self.auth.anonymous) {
            return fail("auth.authenticationConfig", "stands in place of auth.oidc and auth.anonymous".into());
        }
        if let Some(headers) = &self.auth.request_header {
            headers.check().map_err(|problem| ConfigError::Option { option: "auth.requestHeader", problem })?;
        }
        if self.auth.oidc.as_ref().is_some_and(|oidc| !oidc.issuer_url.starts_with("https://")) {
            return fail("auth.oidc.issuerUrl", "must begin with https://".into());
        }
        if let Some(backup) = &self.backup {
            if !(1..=60 * 24 * 366).contains(&backup.every_minutes) {
                return fail("backup.everyMinutes", "must be between 1 and a year".into());
            }
            if backup.keep == 0 {
                return fail("backup.keep", "must be at least 1".into());
            }
            if backup.mib_per_second > 1 << 20 {
                return fail("backup.mibPerSecond", "must be at most 1048576".into());
            }
        }
        switched_off(&self.duties)?;
        self.scheduler.options()?;
        self.services.blocks()?;
        self.pod_networks.options(&self.services)?;
        self.admission.options(false)?;
        Ok(())
    }
}

/// Reads a duty list: the names that are switched off.
///
/// # Errors
/// When an entry is neither `*`, nor a known duty, nor `-` and a known duty.
pub fn switched_off(duties: &[String]) -> Result<HashSet<String>, ConfigError> {
    let mut off = HashSet::new();
    let named: Vec<_> = duties.iter().filter(|d| *d != "*" && !d.starts_with('-')).collect();
    for duty in duties {
        let name = duty.strip_prefix('-').unwrap_or(duty);
        if name != "*" && !crate::duties::NAMES.contains(&name) {
            let known = crate::duties::NAMES.join(", ");
            return Err(ConfigError::Option {
                option: "duties",
                problem: format!("there is no duty {name:?}; known are: {known}"),
            });
        }
        if duty.starts_with('-') {
            off.insert(name.to_owned());
        }
    }
    // A list that names duties without `*` means: only these.
    if !named.is_empty() && !duties.iter().any(|d| d == "*") {
        off.extend(crate::duties::NAMES.iter().filter(|n| !named.iter().any(|d| d == *n)).map(|n| (*n).to_owned()));
    }
    Ok(off)
}

/// An agent's configuration (`barque agent --config FILE`).
#[derive(Debug, Clone, PartialEq)]
pub struct AgentConfig {
    /// Everything but the log; its fields stand at the top of the file.
    pub options: barque_agent::Options,
    /// Log output, `log` in the file.
    pub log: LogConfig,
}

/// What runs Pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum RuntimeKind {
    /// The Docker engine of this machine.
    Docker,
    /// Nothing runs; Pods only seem to.
    Simulated,
}

impl AgentConfig {
    /// Reads what stands in a file.
    ///
    /// # Errors
    /// When a field is unknown or has the wrong type.
    pub fn from_document(mut document: serde_json::Value) -> Result<Self, serde_json::Error> {
        let log = document.as_object_mut().and_then(|map| map.remove("log"));
        Ok(Self {
            options: serde_json::from_value(document)?,
            log: log.map(serde_json::from_value).transpose()?.unwrap_or_default(),
        })
    }

    /// The document of a file with this configuration.
    #[must_use]
    pub fn to_document(&self) -> serde_json::Value {
        let mut document = serde_json::to_value(&self.options).expect("options are plain data");
        document["log"] = serde_json::to_value(&self.log).expect("options are plain data");
        document
    }
}

/// Reads a YAML file as a JSON document: the shapes of configurations are
/// described in JSON's terms.
pub(crate) fn document(path: &Path) -> Result<serde_json::Value, ConfigError> {
    let text = files::read_text(path)?;
    serde_yaml::from_str(&text).map_err(|source| ConfigError::Syntax { path: path.into(), source })
}

fn parse<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, ConfigError> {
    serde_json::from_value(document(path)?).map_err(|source| ConfigError::Shape { path: path.into(), source })
}

/// Settings that `barque dev --config FILE` lays over each master's own.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Overlay {
    /// See [`ServerConfig::connections`].
    pub connections: Option<ConnectionsConfig>,
    /// See [`ServerConfig::auth`].
    pub auth: Option<AuthConfig>,
    /// See [`ServerConfig::admission`].
    pub admission: Option<AdmissionConfig>,
    /// See [`ServerConfig::duties`].
    pub duties: Option<Vec<String>>,
    /// See [`ServerConfig::scheduler`].
    pub scheduler: Option<SchedulerConfig>,
    /// See [`ServerConfig::log`].
    pub log: Option<LogConfig>,
    /// See [`ServerConfig::tracing`].
    pub tracing: Option<TracingConfig>,
    /// See [`ServerConfig::timings`].
    pub timings: Option<TimingsConfig>,
    /// See [`ServerConfig::leadership`].
    pub leadership: Option<LeadershipConfig>,
    /// See [`ServerConfig::services`].
    pub services: Option<ServicesConfig>,
    /// See [`ServerConfig::pod_networks`].
    pub pod_networks: Option<PodNetworksConfig>,
    /// See [`ServerConfig::autoscaling`].
    pub autoscaling: Option<AutoscalingConfig>,
    /// See [`ServerConfig::storage`].
    pub storage: Option<StorageConfig>,
    /// See [`ServerConfig::audit`]; each master logs into its own directory
    /// when the path is relative.
    pub audit: Option<AuditConfig>,
    /// See [`ServerConfig::backup`]; a relative directory lies in each
    /// master's own.
    pub backup: Option<BackupConfig>,
}

impl Overlay {
    /// Reads a file; relative paths in it are relative to its directory.
    ///
    /// # Errors
    /// When it cannot be read or has another shape.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let mut overlay: Self = parse(path)?;
        let mut named: Vec<&mut PathBuf> = Vec::new();
        if let Some(auth) = overlay.auth.as_mut() {
            let accounts = &mut auth.service_accounts;
            named.extend(
                auth.token_file
                    .iter_mut()
                    .chain(&mut accounts.signing_key)
                    .chain(&mut accounts.verification_keys)
                    .chain(auth.oidc.iter_mut().flat_map(|oidc| &mut oidc.ca_file))
                    .chain(&mut auth.authentication_config)
                    .chain(&mut auth.authorization.config_file)
                    .chain(auth.request_header.iter_mut().map(|headers| &mut headers.ca))
                    .chain(auth.token_webhook.iter_mut().map(|webhook| &mut webhook.kubeconfig))
                    .chain(auth.authorization.webhook.iter_mut().map(|webhook| &mut webhook.kubeconfig)),
            );
        }
        let policy = overlay.admission.as_mut().and_then(|admission| admission.image_policy.as_mut());
        named.extend(policy.map(|policy| &mut policy.kubeconfig));
        named.extend(overlay.storage.as_mut().and_then(|storage| storage.encryption_keys.as_mut()));
        named.extend(overlay.scheduler.as_mut().and_then(|scheduler| scheduler.config_file.as_mut()));
        named.extend(overlay.audit.as_mut().map(|audit| &mut audit.policy_file));
        for file in named {
            let base = path.parent().unwrap_or(Path::new(".")).join(&*file);
            *file = std::path::absolute(&base).unwrap_or(base);
        }
        Ok(overlay)
    }

    /// Lays the settings over a configuration.
    pub fn apply(&self, config: &mut ServerConfig) {
        fn set<T: Clone>(slot: &mut T, value: Option<&T>) {
            if let Some(value) = value {
                slot.clone_from(value);
            }
        }
        set(&mut config.connections, self.connections.as_ref());
        set(&mut config.auth, self.auth.as_ref());
        set(&mut config.admission, self.admission.as_ref());
        set(&mut config.duties, self.duties.as_ref());
        set(&mut config.scheduler, self.scheduler.as_ref());
        set(&mut config.log, self.log.as_ref());
        set(&mut config.tracing, self.tracing.as_ref());
        set(&mut config.timings, self.timings.as_ref());
        set(&mut config.leadership, self.leadership.as_ref());
        set(&mut config.services, self.services.as_ref());
        set(&mut config.pod_networks, self.pod_networks.as_ref());
        set(&mut config.autoscaling, self.autoscaling.as_ref());
        set(&mut config.storage, self.storage.as_ref());
        if let Some(audit) = &self.audit {
            let log_file = config.data_dir.join(&audit.log_file);
            config.audit = Some(AuditConfig { log_file, ..audit.clone() });
        }
        if let Some(backup) = &self.backup {
            let directory = config.data_dir.join(&backup.directory);
            config.backup = Some(BackupConfig { directory, ..backup.clone() });
        }
    }
}

#[cfg(test)]
#[path = "config_tests.rs"]
mod tests;
