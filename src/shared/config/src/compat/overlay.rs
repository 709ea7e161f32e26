//! The released form of [`MasterOverlay`].

use std::path::Path;

use barque_settings::{
    AcmeConfig, AddressHookConfig, AuditConfig, AuthConfig, BackupConfig, ConfigError, Defaults, FailoverConfig,
    FenceCommandConfig, IngressConfig, LoadBalancersConfig, LogConfig, PodNetworksConfig, PublishConfig,
    ServicesConfig, StorageConfig, TimingsConfig, TracingConfig, VolumesConfig, WireGuardConfig,
};
use serde::{Deserialize, Serialize};

use super::extensions::Extensions;
use crate::admission::AdmissionConfig;
use crate::autoscaling::AutoscalingConfig;
use crate::connections::ConnectionsConfig;
use crate::file::{Failover, Volumes};
use crate::leadership::LeadershipConfig;
use crate::master::MasterConfig;
use crate::overlay::MasterOverlay;
use crate::scheduler::SchedulerConfig;
use crate::server::ServerConfig;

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
    #[serde(alias = "controllers")]
    pub duties: Option<Vec<String>>,
    /// See [`ServerConfig::scheduler`].
    pub scheduler: Option<SchedulerConfig>,
    /// See [`ServerConfig::log`].
    pub log: Option<LogConfig>,
    /// See [`ServerConfig::tracing`].
    pub tracing: Option<TracingConfig>,
    /// See [`ServerConfig::timings`].
    pub timings: Option<TimingsConfig>,
    /// See [`ServerConfig::defaults`].
    pub defaults: Option<Defaults>,
    /// See [`ServerConfig::failover`].
    pub failover: Option<FailoverConfig>,
    /// See [`ServerConfig::fencing`].
    pub fencing: Option<FenceCommandConfig>,
    /// See [`ServerConfig::leadership`].
    pub leadership: Option<LeadershipConfig>,
    /// See [`ServerConfig::services`].
    pub services: Option<ServicesConfig>,
    /// See [`ServerConfig::pod_networks`].
    pub pod_networks: Option<PodNetworksConfig>,
    /// See [`ServerConfig::wireguard`].
    pub wireguard: Option<WireGuardConfig>,
    /// See [`ServerConfig::ingress`].
    pub ingress: Option<IngressConfig>,
    /// See [`ServerConfig::acme`].
    pub acme: Option<AcmeConfig>,
    /// See [`ServerConfig::publish`].
    pub publish: Option<PublishConfig>,
    /// See [`ServerConfig::address_hook`].
    pub address_hook: Option<AddressHookConfig>,
    /// See [`ServerConfig::load_balancers`].
    pub load_balancers: Option<LoadBalancersConfig>,
    /// See [`ServerConfig::autoscaling`].
    pub autoscaling: Option<AutoscalingConfig>,
    /// See [`ServerConfig::storage`].
    pub storage: Option<StorageConfig>,
    /// See [`ServerConfig::volumes`].
    pub volumes: Option<VolumesConfig>,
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
        Ok(Self::read_extended(path)?.0)
    }

    /// As [`Self::read`], with the later options in the file.
    pub fn read_extended(path: &Path) -> Result<(Self, Extensions), ConfigError> {
        let whole = MasterOverlay::read(path)?;
        let failover = whole.failover.clone().unwrap_or_default();
        let extensions = Extensions {
            drain_unfit_masters: failover.drain_unfit_masters,
            rebalance: failover.rebalance,
            replace_stuck_pods: failover.replace_stuck_pods,
            ceph: whole.volumes.as_ref().and_then(|it| it.ceph.clone()),
            images: whole.images,
            nodes: whole.nodes,
            notifications: whole.notifications.clone(),
            releases: whole.releases,
            teams: whole.teams,
            traefik: whole.traefik,
            ports: whole.ports,
            identities: whole.identities,
        };
        Ok((narrow(whole), extensions))
    }

    /// Lays the settings over a configuration.
    pub fn apply(&self, config: &mut ServerConfig) {
        let mut whole = MasterConfig::from(config.clone());
        widen(self.clone()).apply(&mut whole);
        *config = whole.base;
    }
}

macro_rules! conversions {
    ($($shared:ident)*) => {
        fn narrow(from: MasterOverlay) -> Overlay {
            let failover = from.failover.as_ref().map(Failover::base);
            let volumes = from.volumes.map(|it| VolumesConfig { nfs: it.nfs });
            Overlay { $($shared: from.$shared,)* failover, volumes }
        }

        fn widen(from: Overlay) -> MasterOverlay {
            let failover = from.failover.as_ref().map(Failover::new);
            let volumes = from.volumes.map(|it| Volumes { nfs: it.nfs, ceph: None });
            MasterOverlay { $($shared: from.$shared,)* failover, volumes, ..MasterOverlay::default() }
        }
    };
}

conversions! {
    connections auth admission duties scheduler log tracing timings defaults fencing leadership services
    pod_networks wireguard ingress acme publish address_hook load_balancers autoscaling storage audit backup
}
