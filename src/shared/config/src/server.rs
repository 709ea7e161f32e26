//! A master's whole configuration, and the checks across its sections.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use barque_input::{Problem, from_value};
use barque_model::member::MemberRole;
use barque_raft_model::FEATURE_LEVEL;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::admission::AdmissionConfig;
use crate::autoscaling::AutoscalingConfig;
use crate::connections::ConnectionsConfig;
use crate::duties::{all_duties, switched_off};
use crate::images::ImagesConfig;
use crate::leadership::LeadershipConfig;
use crate::nodes::NodesConfig;
use crate::notifications::NotificationsConfig;
use crate::ports::PortsConfig;
use crate::scheduler::SchedulerConfig;
use crate::{
    AcmeConfig, AddressHookConfig, ApiConfig, AuditConfig, AuthConfig, AuthorizationConfig, BackupConfig,
    ClusterConfig, ConfigError, FailoverConfig, FenceCommandConfig, FrontProxyConfig, IngressConfig,
    LoadBalancersConfig, LogConfig, MemberConfig, PodNetworksConfig, PublishConfig, ServicesConfig, StorageConfig,
    TimingsConfig, TlsConfig, TracingConfig, UpgradesConfig, VolumesConfig, WireGuardConfig, migrate,
};

/// More often than this connections cost more than they are worth; upstream's
/// limit of `--goaway-chance`.
const MAX_GOAWAY_CHANCE: f64 = 0.02;
/// Longest time that a client's connection may be given: a week.
const MAX_CONNECTION_MINUTES: u64 = 7 * 24 * 60;
/// The admission plugin that keeps namespaces apart.
const ISOLATION_PLUGIN: &str = "NamespaceIsolation";

/// A master's configuration (`barque server --config FILE`). Read a document with [`ServerConfig::parse`].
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
    #[serde(default = "all_duties", alias = "controllers")]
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
    /// How traffic and Pods leave a dead node.
    #[serde(default, skip_serializing_if = "FailoverConfig::is_unset")]
    pub failover: FailoverConfig,
    /// The command that powers a failed node off.
    #[serde(default, skip_serializing_if = "FenceCommandConfig::is_unset")]
    pub fencing: FenceCommandConfig,
    /// Addresses that Services get.
    #[serde(default)]
    pub services: ServicesConfig,
    /// Addresses that nodes get for their Pods.
    #[serde(default)]
    pub pod_networks: PodNetworksConfig,
    /// Encryption of the Pod network.
    #[serde(default, skip_serializing_if = "WireGuardConfig::is_unset")]
    pub wireguard: WireGuardConfig,
    /// Addresses of LoadBalancer Services.
    #[serde(default, skip_serializing_if = "LoadBalancersConfig::is_default")]
    pub load_balancers: LoadBalancersConfig,
    /// The API's virtual IP, which one ready master holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vip: Option<IpAddr>,
    /// The Traefik add-on.
    #[serde(default, skip_serializing_if = "IngressConfig::is_default")]
    pub ingress: IngressConfig,
    /// Certificates for Ingresses.
    #[serde(default, skip_serializing_if = "AcmeConfig::is_unset")]
    pub acme: AcmeConfig,
    /// Names that follow live machines.
    #[serde(default, skip_serializing_if = "PublishConfig::is_unset")]
    pub publish: PublishConfig,
    /// The program that moves an address to a live machine.
    #[serde(default, skip_serializing_if = "AddressHookConfig::is_unset")]
    pub address_hook: AddressHookConfig,
    /// The StorageClasses `nfs` and `ceph`.
    #[serde(default, skip_serializing_if = "VolumesConfig::is_default")]
    pub volumes: VolumesConfig,
    /// How horizontal autoscalers judge.
    #[serde(default)]
    pub autoscaling: AutoscalingConfig,
    /// Disk use.
    #[serde(default)]
    pub storage: StorageConfig,
    /// Whether `barque cluster upgrade` may act on this master.
    #[serde(default, skip_serializing_if = "UpgradesConfig::is_default")]
    pub upgrades: UpgradesConfig,
    /// The audit log; without it there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditConfig>,
    /// Scheduled backups; see [`ServerConfig::backups`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupConfig>,
    /// Copies and pins of images.
    #[serde(default, skip_serializing_if = "is_default")]
    pub images: ImagesConfig,
    /// What joining nodes get.
    #[serde(default, skip_serializing_if = "is_default")]
    pub nodes: NodesConfig,
    /// Where findings are sent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub notifications: NotificationsConfig,
    /// Where nodes serve published ports.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: PortsConfig,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl ServerConfig {
    /// Reads the document of a file of any release, without checking the result.
    /// The cluster's settings must be merged into it first; see [`migrate::master`].
    pub fn parse(mut document: Value) -> Result<Self, Problem> {
        migrate::master(&mut document);
        from_value(document)
    }

    /// The document of a file with this configuration.
    pub fn document(&self) -> Value {
        // Only a path that is not text cannot be encoded, and a configuration file is text.
        serde_json::to_value(self).unwrap_or_default()
    }

    /// The defaults, with placeholders for the options that have none.
    pub(crate) fn blank() -> Self {
        let listen = SocketAddr::from(([0, 0, 0, 0], 0));
        let tls = TlsConfig { ca: PathBuf::new(), ca_key: None, certificate: PathBuf::new(), key: PathBuf::new() };
        let (api, cluster) = (ApiConfig { listen, advertise: None }, ClusterConfig { listen, advertise: None });
        Self::minimal(0, "", PathBuf::new(), api, cluster, tls)
    }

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
            failover: FailoverConfig::default(),
            fencing: FenceCommandConfig::default(),
            services: ServicesConfig::default(),
            pod_networks: PodNetworksConfig::default(),
            wireguard: WireGuardConfig::default(),
            load_balancers: LoadBalancersConfig::default(),
            vip: None,
            ingress: IngressConfig::default(),
            acme: AcmeConfig::default(),
            publish: PublishConfig::default(),
            address_hook: AddressHookConfig::default(),
            volumes: VolumesConfig::default(),
            autoscaling: AutoscalingConfig::default(),
            storage: StorageConfig::default(),
            upgrades: UpgradesConfig::default(),
            audit: None,
            backup: None,
            images: ImagesConfig::default(),
            nodes: NodesConfig::default(),
            notifications: NotificationsConfig::default(),
            ports: PortsConfig::default(),
        }
    }

    /// What it is in the group.
    #[must_use]
    pub fn role(&self) -> MemberRole {
        self.role.unwrap_or_default()
    }

    /// Whether LoadBalancer Services get addresses from Barque.
    #[must_use]
    pub fn serves_load_balancers(&self) -> bool {
        self.load_balancers.is_enabled()
    }

    /// Whether the admission plugin that keeps namespaces apart is on.
    #[must_use]
    pub fn isolates_namespaces(&self) -> bool {
        let lists = |plugins: &[String]| plugins.iter().any(|plugin| plugin == ISOLATION_PLUGIN);
        lists(&self.admission.enable) || !lists(&self.admission.disable)
    }

    /// The `backup` section in effect.
    #[must_use]
    pub fn backups(&self) -> BackupConfig {
        self.backup.clone().unwrap_or_default()
    }

    /// Whether `failover.rebalance` is on.
    pub fn rebalances(&self) -> bool {
        self.failover.rebalance.unwrap_or(true)
    }

    /// Whether `failover.replaceStuckPods` is on.
    pub fn replaces_stuck_pods(&self) -> bool {
        self.failover.replace_stuck_pods.unwrap_or(true)
    }

    /// Whether `failover.drainUnfitMasters` is on.
    pub fn drains_unfit_masters(&self) -> bool {
        self.failover.drain_unfit_masters.unwrap_or(true)
    }

    /// A copy in which the options that may be unset have the value that is in effect. Add-ons that are
    /// off stay unset, because only `false` takes back what other masters have set up.
    pub(crate) fn with_effective_values(&self) -> Self {
        let (for_nodes, replace_after) = (self.failover.for_nodes(), self.failover.replace_after());
        let mut config = self.clone();
        config.failover = FailoverConfig {
            avoid_dead_nodes: Some(for_nodes.avoid_dead_nodes),
            reset_connections: Some(for_nodes.reset_connections),
            termination_delay_ms: Some(for_nodes.termination_delay_ms),
            replace_pods: Some(replace_after.is_some()),
            replace_after_seconds: replace_after.map(|after| after.as_secs()),
            enforce_read_write_once: Some(self.failover.enforces_read_write_once()),
            drain_unfit_masters: Some(self.drains_unfit_masters()),
            rebalance: Some(self.rebalances()),
            replace_stuck_pods: Some(self.replaces_stuck_pods()),
        };
        config.images = ImagesConfig {
            copy_between_nodes: Some(self.images.copies()),
            pin_compose_projects: Some(self.images.pins()),
            back_up: Some(self.images.backs_up()),
            collect_garbage: Some(self.images.collects_garbage()),
        };
        config.nodes.mount_namespaces = Some(self.nodes.mounts_namespaces());
        config.ports.all_addresses = Some(self.ports.serves_all_addresses());
        config.load_balancers.enabled = self.serves_load_balancers().then_some(true).or(self.load_balancers.enabled);
        let volumes = &mut config.backup.get_or_insert_default().volumes;
        volumes.verify_every_minutes = Some(volumes.verify_minutes());
        config
    }

    /// Removes the mentions of the plugin that keeps namespaces apart if it is on, as it is without them.
    pub(crate) fn omit_default_plugin(&mut self) {
        if self.isolates_namespaces() {
            for plugins in [&mut self.admission.enable, &mut self.admission.disable] {
                plugins.retain(|plugin| plugin != ISOLATION_PLUGIN);
            }
        }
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

    /// Checks what the types do not. `barque_master_core::options::check` adds `admission` and `scheduler`,
    /// which only those components can judge.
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
            return fail("timings", "the timeouts must satisfy 0 < heartbeatMs < electionMinMs < electionMaxMs".into());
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
            return fail("auth.authorization.webhook", "must be set together with the mode Webhook".into());
        }
        let alone =
            AuthorizationConfig { config_file: None, ..authorization.clone() } == AuthorizationConfig::default();
        if authorization.config_file.is_some() && !alone {
            return fail("auth.authorization.configFile", "cannot be combined with modes and webhook".into());
        }
        if self.auth.authentication_config.is_some() && (self.auth.oidc.is_some() || self.auth.anonymous) {
            return fail("auth.authenticationConfig", "cannot be combined with auth.oidc and auth.anonymous".into());
        }
        if let Some(headers) = &self.auth.request_header {
            headers.check().map_err(|problem| ConfigError::Option { option: "auth.requestHeader", problem })?;
        }
        if self.auth.oidc.as_ref().is_some_and(|oidc| !oidc.issuer_url.starts_with("https://")) {
            return fail("auth.oidc.issuerUrl", "must begin with https://".into());
        }
        if let Some(backup) = &self.backup {
            backup.check()?;
        }
        switched_off(&self.duties)?;
        self.failover.check()?;
        self.fencing.check()?;
        self.ingress.check()?;
        self.acme.check()?;
        self.publish.check()?;
        self.address_hook.check()?;
        let network = self.pod_networks.settings(&self.services)?;
        self.wireguard.check(&self.pod_networks)?;
        let advertise = self.cluster.advertise.as_deref().unwrap_or_default();
        self.load_balancers.check(self.vip, &network, advertise, self.api.listen)?;
        let own = self.cluster.advertise.iter().map(|address| (&self.name, address));
        for (name, address) in self.members.iter().map(|member| (&member.name, &member.address)).chain(own) {
            self.pod_networks.check_host(name, address)?;
        }
        Ok(())
    }
}
