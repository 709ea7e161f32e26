//! A master's configuration: one documented file with defaults that work, over the settings that live in the
//! cluster. Every option can also be set by flag or environment.
//! The file reader and the sections that other crates read are re-exported from `barque-settings`.

mod admission;
mod autoscaling;
pub mod cluster_settings;
mod connections;
mod images;
mod leadership;
pub mod migrate;
mod nodes;
mod notifications;
mod overlay;
pub mod overrides;
mod ports;
mod scheduler;
mod server;

pub use admission::{
    AdmissionConfig, EventLimitConfig, EventRateLimitConfig, ImagePolicyConfig, PodSecurityConfig, Toleration,
    TolerationsConfig,
};
pub use autoscaling::AutoscalingConfig;
#[cfg(feature = "machine")]
pub use barque_settings::check_vip_segment;
pub use barque_settings::duties::switched_off;
pub use barque_settings::{
    AcmeConfig, AddressHookConfig, AddressRange, AdvertisedError, ApiConfig, AuditConfig, AuthConfig,
    AuthorizationConfig, AuthorizationWebhookConfig, BackupConfig, CephConfig, ClusterConfig, ConfigError,
    DnsUpdateConfig, FailoverConfig, FenceCommandConfig, FrontProxyConfig, IngressConfig, InvalidAddressRange,
    InvalidNfsExport, LoadBalancersConfig, LogConfig, MemberConfig, NfsExport, OidcConfig, PodNetworkBackend,
    PodNetworksConfig, PoolConfig, PublishConfig, RequestHeaderConfig, ReviewVersion, S3Config, ServiceAccountsConfig,
    ServicesConfig, Source, StorageConfig, TimingsConfig, TlsConfig, TokenWebhookConfig, TracingConfig, UpgradesConfig,
    VolumeBackupsConfig, VolumesConfig, WireGuardConfig, advertised, document, duties, source,
};
pub use connections::ConnectionsConfig;
pub use images::ImagesConfig;
pub use leadership::LeadershipConfig;
pub use nodes::NodesConfig;
pub use notifications::NotificationsConfig;
pub use overlay::MasterOverlay;
pub use ports::PortsConfig;
pub use scheduler::SchedulerConfig;
pub use server::ServerConfig;

#[cfg(test)]
mod source_tests;
#[cfg(test)]
mod tests;
