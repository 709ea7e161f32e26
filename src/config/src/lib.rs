//! Configuration of a master and of an agent: one documented file each, with
//! defaults that work; every option can also be set by flag or environment.
//! Each section of the file has a module.

mod admission;
mod agent;
mod api;
mod audit;
mod auth;
mod autoscaling;
mod backup;
mod cluster;
mod connections;
mod defaults;
pub mod duties;
mod error;
mod failover;
mod file;
mod ingress;
mod leadership;
mod load_balancers;
mod overlay;
pub mod overrides;
mod pod_backend;
mod pod_networks;
pub mod scheduler;
mod server;
mod services;
pub mod source;
mod storage;
mod telemetry;
mod timings;
mod tls;
pub mod webhook;

pub use admission::{
    AdmissionConfig, EventLimitConfig, EventRateLimitConfig, ImagePolicyConfig, PodSecurityConfig, Toleration,
    TolerationsConfig,
};
pub use agent::AgentConfig;
pub use api::ApiConfig;
pub use audit::AuditConfig;
pub use auth::{
    AuthConfig, AuthorizationConfig, AuthorizationWebhookConfig, OidcConfig, RequestHeaderConfig, ReviewVersion,
    ServiceAccountsConfig, TokenWebhookConfig,
};
pub use autoscaling::AutoscalingConfig;
pub use backup::BackupConfig;
pub use barque_input::{Problem, from_value};
pub use barque_network::records::Backend as PodNetworkBackend;
pub use cluster::{AdvertisedError, ClusterConfig, MemberConfig, advertised};
pub use connections::ConnectionsConfig;
pub use defaults::Defaults;
pub use duties::switched_off;
pub use error::ConfigError;
pub use failover::FailoverConfig;
pub use file::document;
pub use ingress::IngressConfig;
pub use leadership::LeadershipConfig;
pub use load_balancers::{AddressRange, InvalidAddressRange, LoadBalancersConfig, PoolConfig, check_vip_segment};
pub use overlay::Overlay;
pub use pod_networks::PodNetworksConfig;
pub use scheduler::SchedulerConfig;
pub use server::ServerConfig;
pub use services::ServicesConfig;
pub use source::Source;
pub use storage::StorageConfig;
pub use telemetry::{LogConfig, TracingConfig};
pub use timings::TimingsConfig;
pub use tls::{FrontProxyConfig, TlsConfig};

#[cfg(test)]
mod tests;
