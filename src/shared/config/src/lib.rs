//! A master's configuration: one documented file with defaults that work, over the settings that live in the
//! cluster. Every option can also be set by flag or environment.

mod acme;
mod admission;
mod agent_error;
mod api;
mod audit;
mod auth;
mod autoscaling;
mod backup;
mod ceph;
mod cluster;
pub mod cluster_settings;
mod connections;
pub mod duties;
mod error;
mod failover;
mod fencing;
mod file;
mod images;
mod ingress;
mod leadership;
mod load_balancers;
pub mod migrate;
mod nodeipam;
mod nodes;
mod notifications;
mod overlay;
pub mod overrides;
mod pod_backend;
mod pod_networks;
mod ports;
mod publish;
mod scheduler;
mod server;
mod services;
pub mod source;
mod storage;
mod telemetry;
mod timings;
mod tls;
mod tree;
mod upgrades;
mod volumes;
mod wireguard;

pub use acme::AcmeConfig;
pub use admission::{
    AdmissionConfig, EventLimitConfig, EventRateLimitConfig, ImagePolicyConfig, PodSecurityConfig, Toleration,
    TolerationsConfig,
};
pub use agent_error::{AgentError, check_provider_id};
pub use api::ApiConfig;
pub use audit::AuditConfig;
pub use auth::{
    AuthConfig, AuthorizationConfig, AuthorizationWebhookConfig, OidcConfig, RequestHeaderConfig, ReviewVersion,
    ServiceAccountsConfig, TokenWebhookConfig,
};
pub use autoscaling::AutoscalingConfig;
pub use backup::{BackupConfig, S3Config, VolumeBackupsConfig};
pub use barque_model::pod_network::Backend as PodNetworkBackend;
pub use ceph::CephConfig;
pub use cluster::{AdvertisedError, ClusterConfig, MemberConfig, advertised};
pub use connections::ConnectionsConfig;
pub use duties::switched_off;
pub use error::ConfigError;
pub use failover::FailoverConfig;
pub use fencing::FenceCommandConfig;
pub use file::document;
pub use images::ImagesConfig;
pub use ingress::{IngressAddon, IngressConfig, TRAEFIK_IMAGE, TraefikOptions};
pub use leadership::LeadershipConfig;
#[cfg(feature = "machine")]
pub use load_balancers::check_vip_segment;
pub use load_balancers::{AddressRange, InvalidAddressRange, LoadBalancersConfig, PoolConfig};
pub use nodeipam::{IndivisibleNetwork, NodeIpamOptions, PodNetwork};
pub use nodes::NodesConfig;
pub use notifications::NotificationsConfig;
pub use overlay::MasterOverlay;
pub use pod_networks::PodNetworksConfig;
pub use ports::PortsConfig;
pub use publish::{AddressHookConfig, DnsUpdateConfig, PublishConfig};
pub use scheduler::SchedulerConfig;
pub use server::ServerConfig;
pub use services::ServicesConfig;
pub use source::Source;
pub use storage::StorageConfig;
pub use telemetry::{LogConfig, TracingConfig};
pub use timings::TimingsConfig;
pub use tls::{FrontProxyConfig, TlsConfig};
pub use upgrades::UpgradesConfig;
pub use volumes::{InvalidNfsExport, NfsExport, VolumesConfig};
pub use wireguard::WireGuardConfig;

#[cfg(test)]
mod source_tests;
#[cfg(test)]
mod tests;
