//! The layout of a master's file. `#[serde(flatten)]` would accept unknown options and lose the path of a wrong one,
//! so every option is listed here, in the order in which files and error messages have them.

use std::net::IpAddr;
use std::path::PathBuf;

use barque_input::{Problem, from_value};
use barque_model::member::MemberRole;
use barque_settings::duties::all_duties;
use barque_settings::{
    AcmeConfig, AddressHookConfig, ApiConfig, AuditConfig, AuthConfig, BackupConfig, ClusterConfig, Defaults,
    FailoverConfig, FenceCommandConfig, FrontProxyConfig, IngressConfig, LoadBalancersConfig, LogConfig, MemberConfig,
    NfsExport, PodNetworksConfig, PublishConfig, ServicesConfig, StorageConfig, TimingsConfig, TlsConfig,
    TracingConfig, UpgradesConfig, WireGuardConfig,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::admission::AdmissionConfig;
use crate::autoscaling::AutoscalingConfig;
use crate::ceph::CephConfig;
use crate::connections::ConnectionsConfig;
use crate::identities::IdentitiesConfig;
use crate::images::ImagesConfig;
use crate::leadership::LeadershipConfig;
use crate::nodes::NodesConfig;
use crate::notifications::NotificationsConfig;
use crate::ports::PortsConfig;
use crate::releases::ReleasesConfig;
use crate::scheduler::SchedulerConfig;
use crate::teams::TeamsConfig;
use crate::traefik::TraefikConfig;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "struct ServerConfig")]
pub(crate) struct MasterFile {
    pub id: u64,
    pub name: String,
    pub data_dir: PathBuf,
    #[serde(default)]
    pub zone: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<MemberRole>,
    pub api: ApiConfig,
    #[serde(default)]
    pub connections: ConnectionsConfig,
    pub cluster: ClusterConfig,
    #[serde(default)]
    pub members: Vec<MemberConfig>,
    #[serde(default)]
    pub leadership: LeadershipConfig,
    pub tls: TlsConfig,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub front_proxy: Option<FrontProxyConfig>,
    #[serde(default)]
    pub auth: AuthConfig,
    #[serde(default)]
    pub admission: AdmissionConfig,
    #[serde(default = "all_duties", alias = "controllers")]
    pub duties: Vec<String>,
    #[serde(default)]
    pub scheduler: SchedulerConfig,
    #[serde(default)]
    pub log: LogConfig,
    #[serde(default)]
    pub tracing: TracingConfig,
    #[serde(default)]
    pub timings: TimingsConfig,
    #[serde(default, skip_serializing_if = "Defaults::is_implied")]
    pub defaults: Defaults,
    #[serde(default, skip_serializing_if = "is_default")]
    pub failover: Failover,
    #[serde(default, skip_serializing_if = "FenceCommandConfig::is_unset")]
    pub fencing: FenceCommandConfig,
    #[serde(default)]
    pub services: ServicesConfig,
    #[serde(default)]
    pub pod_networks: PodNetworksConfig,
    #[serde(default, skip_serializing_if = "WireGuardConfig::is_unset")]
    pub wireguard: WireGuardConfig,
    #[serde(default, skip_serializing_if = "LoadBalancersConfig::is_default")]
    pub load_balancers: LoadBalancersConfig,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vip: Option<IpAddr>,
    #[serde(default, skip_serializing_if = "IngressConfig::is_default")]
    pub ingress: IngressConfig,
    #[serde(default, skip_serializing_if = "AcmeConfig::is_unset")]
    pub acme: AcmeConfig,
    #[serde(default, skip_serializing_if = "PublishConfig::is_unset")]
    pub publish: PublishConfig,
    #[serde(default, skip_serializing_if = "AddressHookConfig::is_unset")]
    pub address_hook: AddressHookConfig,
    #[serde(default, skip_serializing_if = "is_default")]
    pub volumes: Volumes,
    #[serde(default)]
    pub autoscaling: AutoscalingConfig,
    #[serde(default)]
    pub storage: StorageConfig,
    #[serde(default, skip_serializing_if = "UpgradesConfig::is_default")]
    pub upgrades: UpgradesConfig,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupConfig>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub identities: IdentitiesConfig,
    #[serde(default, skip_serializing_if = "is_default")]
    pub images: ImagesConfig,
    #[serde(default, skip_serializing_if = "is_default")]
    pub nodes: NodesConfig,
    #[serde(default, skip_serializing_if = "is_default")]
    pub notifications: NotificationsConfig,
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: PortsConfig,
    #[serde(default, skip_serializing_if = "is_default")]
    pub releases: ReleasesConfig,
    #[serde(default, skip_serializing_if = "is_default")]
    pub teams: TeamsConfig,
    #[serde(default, skip_serializing_if = "is_default")]
    pub traefik: TraefikConfig,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default, expecting = "struct FailoverConfig")]
pub(crate) struct Failover {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub avoid_dead_nodes: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reset_connections: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub termination_delay_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace_pods: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace_after_seconds: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enforce_read_write_once: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain_unfit_masters: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace_stuck_pods: Option<bool>,
}

impl Failover {
    pub fn new(base: &FailoverConfig) -> Self {
        Self {
            avoid_dead_nodes: base.avoid_dead_nodes,
            reset_connections: base.reset_connections,
            termination_delay_ms: base.termination_delay_ms,
            replace_pods: base.replace_pods,
            replace_after_seconds: base.replace_after_seconds,
            enforce_read_write_once: base.enforce_read_write_once,
            ..Self::default()
        }
    }

    pub fn base(&self) -> FailoverConfig {
        FailoverConfig {
            avoid_dead_nodes: self.avoid_dead_nodes,
            reset_connections: self.reset_connections,
            termination_delay_ms: self.termination_delay_ms,
            replace_pods: self.replace_pods,
            replace_after_seconds: self.replace_after_seconds,
            enforce_read_write_once: self.enforce_read_write_once,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "struct VolumesConfig")]
pub(crate) struct Volumes {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nfs: Option<NfsExport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ceph: Option<CephConfig>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Deserializes a document. Serde words a choice of two options differently from released versions.
pub(crate) fn parse<T: DeserializeOwned>(document: Value) -> Result<T, Problem> {
    from_value(document).map_err(|it| Problem::new(it.option, it.message.replace("`nfs` or `ceph`", "`nfs`, `ceph`")))
}
