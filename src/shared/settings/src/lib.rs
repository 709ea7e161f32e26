//! The configuration as plain data: the file reader, and the sections that crates
//! other than the server read, each with its defaults and validation.
//!
//! `barque-config` assembles the sections into a master's file.

mod acme;
mod agent_error;
mod api;
mod audit;
mod auth;
mod backup;
mod ceph;
mod cluster;
pub mod duties;
mod error;
mod failover;
mod fencing;
mod file;
mod ingress;
mod load_balancers;
mod master;
mod nodeipam;
mod pod_backend;
mod pod_networks;
mod publish;
mod services;
pub mod source;
mod storage;
mod telemetry;
mod timings;
mod tls;
mod upgrades;
mod volumes;
mod wireguard;

pub use acme::AcmeConfig;
pub use agent_error::{AgentError, check_provider_id};
pub use api::ApiConfig;
pub use audit::AuditConfig;
pub use auth::{
    AuthConfig, AuthorizationConfig, AuthorizationWebhookConfig, OidcConfig, RequestHeaderConfig, ReviewVersion,
    ServiceAccountsConfig, TokenWebhookConfig,
};
pub use backup::{BackupConfig, S3Config, VolumeBackupsConfig};
pub use barque_model::pod_network::Backend as PodNetworkBackend;
pub use ceph::CephConfig;
pub use cluster::{AdvertisedError, ClusterConfig, MemberConfig, advertised};
pub use error::ConfigError;
pub use failover::FailoverConfig;
pub use fencing::FenceCommandConfig;
pub use file::document;
pub use ingress::{IngressAddon, IngressConfig, TRAEFIK_IMAGE, TraefikOptions};
#[cfg(feature = "machine")]
pub use load_balancers::check_vip_segment;
pub use load_balancers::{AddressRange, InvalidAddressRange, LoadBalancersConfig, PoolConfig};
pub use master::{BalancerSettings, CertificateSettings};
pub use nodeipam::{IndivisibleNetwork, NodeIpamOptions, PodNetwork};
pub use pod_networks::PodNetworksConfig;
pub use publish::{AddressHookConfig, DnsUpdateConfig, PublishConfig};
pub use services::ServicesConfig;
pub use source::Source;
pub use storage::StorageConfig;
pub use telemetry::{LogConfig, TracingConfig};
pub use timings::TimingsConfig;
pub use tls::{FrontProxyConfig, TlsConfig};
pub use upgrades::UpgradesConfig;
pub use volumes::{InvalidNfsExport, NfsExport, VolumesConfig};
pub use wireguard::WireGuardConfig;
