//! Configuration of a master and of an agent: one documented file each, with
//! defaults that work; every option can also be set by flag or environment.
//! The file reader and the plain sections are re-exported from `barque-settings`.
//! The sections here convert to the options of the components.

mod admission;
mod autoscaling;
mod ceph;
pub mod cluster_settings;
mod compat;
mod connections;
mod file;
mod identities;
mod images;
mod leadership;
mod master;
mod nodes;
mod notifications;
mod overlay;
pub mod overrides;
mod ports;
mod releases;
pub mod scheduler;
mod server;
mod teams;
mod traefik;
pub mod webhook;

pub use admission::{
    AdmissionConfig, EventLimitConfig, EventRateLimitConfig, ImagePolicyConfig, PodSecurityConfig, Toleration,
    TolerationsConfig,
};
pub use autoscaling::AutoscalingConfig;
#[cfg(feature = "machine")]
pub use barque_settings::check_vip_segment;
pub use barque_settings::duties::switched_off;
pub use barque_settings::extensions::AgentExtensions;
pub use barque_settings::{
    AcmeConfig, AddressHookConfig, AddressRange, AdvertisedError, ApiConfig, AuditConfig, AuthConfig,
    AuthorizationConfig, AuthorizationWebhookConfig, BackupConfig, ClusterConfig, ConfigError, Defaults,
    DnsUpdateConfig, FailoverConfig, FenceCommandConfig, FrontProxyConfig, IngressConfig, InvalidAddressRange,
    InvalidNfsExport, LoadBalancersConfig, LogConfig, MemberConfig, NfsExport, OidcConfig, PodNetworkBackend,
    PodNetworksConfig, PoolConfig, PublishConfig, RequestHeaderConfig, ReviewVersion, S3Config, ServiceAccountsConfig,
    ServicesConfig, Source, StorageConfig, TimingsConfig, TlsConfig, TokenWebhookConfig, TracingConfig,
    VolumeBackupsConfig, VolumesConfig, WireGuardConfig, advertised, document, duties, generations, source,
};
pub use ceph::CephConfig;
#[cfg(feature = "machine")]
pub use compat::agent::AgentConfig;
pub use compat::extensions::Extensions;
pub use compat::overlay::Overlay;
pub use connections::ConnectionsConfig;
pub use identities::IdentitiesConfig;
pub use images::ImagesConfig;
pub use leadership::LeadershipConfig;
pub use master::MasterConfig;
pub use nodes::NodesConfig;
pub use notifications::NotificationsConfig;
pub use overlay::MasterOverlay;
pub use ports::PortsConfig;
pub use releases::ReleasesConfig;
pub use scheduler::SchedulerConfig;
pub use server::ServerConfig;
pub use teams::TeamsConfig;
pub use traefik::TraefikConfig;

#[cfg(test)]
mod source_tests;
#[cfg(test)]
mod tests;
